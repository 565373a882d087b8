//! Builds the response to a trace from what the search has found. Begin with [`describe`].

use itertools::Itertools as _;
use stegcluster_api::record::{Record, WatermarkId};
use stegcluster_api::trace::{
    CopyScore, DetailObjection, DetectionMode, Lead, LeadKind, MatchKind, TraceGeometry,
    TraceResponse, TracedImage, caveat,
};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_types::{Digest, Signal, Warning};
use stegcluster_watermark::{Findings, Geometry, LocatedImage, Outcome, Stray, SuspectImage};

use super::Result;
use super::copies::LedgerCopies;

/// The most similar images that a response lists.
const SIMILAR_MAX: usize = 10;
/// The most scores that a response lists for one image.
const SCORES_MAX: usize = 1000;
/// A fingerprint with a lower score than this looks absent, not weak.
const NOISE_SCORE_MAX: f32 = 3.0;
const IS_ORIGINAL: &str = "this file is the original";
const IS_SUBTRACTED: &str = "somebody seems to have subtracted another copy's watermark from this image, as a forger with \
     two copies might, so the named recipient may be innocent; do not act on the name alone: find \
     out who could have had this recipient's copy and a second one";
const IS_UNRECORDED: &str =
    "the watermark matches a key of this cluster, but the ledger has no record of it";

/// The record with the digest of the traced file.
pub(super) struct ExactMatch {
    pub(super) record: Record,
    pub(super) origin: Origin,
}

/// Where a record comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A node of this cluster has computed the record's digest.
    ThisCluster,
    /// The record may come from a backup, which can claim any digest.
    MaybeBackup,
}

impl ExactMatch {
    pub(super) fn find(ledger: &Ledger, digest: &Digest) -> Result<Option<Self>> {
        let Some(record) = ledger.by_stego_digest(digest)? else { return Ok(None) };
        let origin = if ledger.may_be_restored(&record)? {
            Origin::MaybeBackup
        } else {
            Origin::ThisCluster
        };
        Ok(Some(Self { record, origin }))
    }

    /// Returns true if a reference could add no name and withdraw none: this cluster has made the
    /// file from a photo with no earlier watermark on record, and has read its watermark blind.
    pub(super) fn is_settled(&self) -> bool {
        self.origin == Origin::ThisCluster
            && self.record.signal() == Some(Signal::TwoBands)
            && self.record.parents().is_empty()
    }
}

pub(super) fn response(sha256: Digest) -> TraceResponse {
    TraceResponse { sha256, ..TraceResponse::default() }
}

/// If a record is missing from `traced`, says that other nodes may have it. They may also have a
/// newer watermark key, so that no watermark is found.
pub(super) fn mention_unread_nodes(traced: &mut TraceResponse) {
    let hint = "this node has no quorum, so it may lack the copy's record; trace it again when the \
                cluster is healthy";
    let is_unrecorded = |lead: &Lead| lead.kind == LeadKind::Unrecorded;
    if !traced.is_traced() && !traced.leads.iter().any(is_unrecorded) {
        traced.warnings.push(Warning::new("nodes_not_read", hint));
    }
    for lead in traced.leads.iter_mut().filter(|lead| is_unrecorded(lead)) {
        lead.message = format!("{IS_UNRECORDED}; {hint}");
    }
}

/// Adds the record that has the traced file's digest. If it may come from a backup, the image
/// overrules it: by the watermark of somebody else, or by being an original.
pub(super) fn with_exact_record(mut traced: TraceResponse, exact: ExactMatch) -> TraceResponse {
    let ExactMatch { record, origin } = exact;
    let is_named = traced.records.iter().any(|named| named.record.id == record.id);
    let is_original = traced.leads.iter().any(|lead| lead.kind == LeadKind::Original);
    let is_overruled = match record.mark {
        Some(_) => {
            !is_named && origin == Origin::MaybeBackup && (traced.is_traced() || is_original)
        }
        // The cover of a stego image may have been a watermarked copy.
        None => traced.is_traced(),
    };
    if is_overruled {
        return TraceResponse { file_record: Some(record.into()), ..traced };
    }
    let mark = record.mark.as_ref().map(|mark| mark.id);
    traced.leads.retain(|lead| lead.mark.is_some() && lead.mark != mark);
    traced.records.extend((!is_named).then(|| record.into()));
    TraceResponse { matched: MatchKind::Exact, ledger_empty: false, ..traced }
}

/// Turns the `findings` in `suspect`, whose file has this digest, into a response.
pub(super) fn describe(
    findings: &Findings,
    suspect: &SuspectImage,
    sha256: Digest,
    index: &LedgerCopies,
) -> Result<TraceResponse> {
    let originals = &findings.originals;
    let ledger = &index.ledger;
    let warnings = suspect.warnings.iter().map(Warning::from).collect();
    let mut traced = TraceResponse {
        size: Some(suspect.size()),
        explained: findings.is_explained,
        warnings,
        ..response(sha256)
    };
    traced.warnings.extend(findings.limits.iter().map(|limit| Warning::new(limit.code(), limit)));
    let mut named = Vec::new();
    for image in &findings.images {
        describe_image(image, originals, ledger, &mut traced, &mut named)?;
    }
    traced.records = in_chain_order(named).into_iter().map(Into::into).collect();
    let is_named =
        |lead: &Lead| findings.named().any(|(it, _)| Some(WatermarkId(it.id)) == lead.mark);
    traced.leads.retain(|lead| !is_named(lead));
    for &(id, stray) in &findings.strays {
        traced.leads.push(stray_lead(WatermarkId(id), stray, originals, ledger)?);
    }
    if traced.records.is_empty()
        && let Some(record) = index.copy_of(sha256)?
    {
        traced.leads.retain(|lead| lead.kind != LeadKind::Similar);
        traced.leads.push(lead(LeadKind::Original, record, IS_ORIGINAL));
    } else if traced.records.is_empty() && traced.leads.is_empty() {
        let similar = index.resembling(suspect, SIMILAR_MAX)?;
        let describe = |record: Record| {
            let next_step = next_step(originals.contains(&record.cover_sha256));
            let message = "a recorded image looks similar, but no watermark was found";
            match record.mark {
                _ if record.cover_sha256 == sha256 => lead(LeadKind::Original, record, IS_ORIGINAL),
                Some(_) => lead(LeadKind::Similar, record, format!("{message}; {next_step}")),
                None => lead(LeadKind::Similar, record, message),
            }
        };
        traced.leads.extend(similar.into_iter().unique_by(|it| it.cover_sha256).map(describe));
        traced.ledger_empty = traced.leads.is_empty() && ledger.head()?.records == 0;
    }
    Ok(TraceResponse { matched: verdict(&traced), ..traced })
}

/// Returns the strongest kind of match in `traced`.
fn verdict(traced: &TraceResponse) -> MatchKind {
    let has = |kind| traced.leads.iter().any(|lead| lead.kind == kind);
    if !traced.records.is_empty() {
        MatchKind::Mark
    } else if has(LeadKind::Forgery) {
        MatchKind::Forgery
    } else if has(LeadKind::Unconfirmed) || has(LeadKind::Unrecorded) {
        MatchKind::Lead
    } else if traced.leads.is_empty() {
        MatchKind::None
    } else {
        MatchKind::Similar
    }
}

/// A copy that a trace names.
struct NamedCopy {
    /// The score of its fingerprint.
    fingerprint: f32,
    record: Record,
}

/// Adds `image` and its leads to `traced`, and its named copies with their scores to `named`.
fn describe_image(
    image: &LocatedImage,
    originals: &[Digest],
    ledger: &Ledger,
    traced: &mut TraceResponse,
    named: &mut Vec<NamedCopy>,
) -> Result<()> {
    let next_step = next_step(image.is_informed || originals.contains(&image.original));
    let mut scores = Vec::new();
    let mut newest: Option<Record> = None;
    // The best named copy, or else the best lead, gives the title. Others may be of another mailing.
    let mut best: Option<Record> = None;
    let leads_before = traced.leads.len();
    let is_anybody_named = image.named().next().is_some();
    for copy in image.scores.copies.iter().take(SCORES_MAX) {
        let Some(record) = ledger.by_watermark(WatermarkId(copy.id))? else { continue };
        let mut score = CopyScore {
            record: record.id.clone(),
            recipient: record.mark.as_ref().and_then(|mark| mark.recipient.clone()),
            fingerprint: copy.fingerprint,
            pattern: copy.pattern,
            named: copy.is_named(),
            chance: None,
            chance_if_forged: None,
            marked_share: None,
        };
        if let Outcome::Named { chance, chance_if_forged } = copy.outcome {
            score.chance = Some(chance);
            score.chance_if_forged = Some(chance_if_forged);
            score.marked_share = copy.marked_share;
            traced.chance = Some(traced.chance.map_or(chance, |other| other.max(chance)));
            named.push(NamedCopy { fingerprint: copy.fingerprint, record: record.clone() });
        }
        let unproved = unproved(copy, is_anybody_named, next_step);
        if score.named || !is_anybody_named && unproved.is_some() {
            best.get_or_insert_with(|| record.clone());
        }
        if let Some((kind, message)) = unproved {
            let detail = match copy.outcome {
                Outcome::UnmarkedDetail => Some(DetailObjection::Unmarked),
                Outcome::ForeignDetail => Some(DetailObjection::Foreign),
                _ => None,
            };
            traced.leads.push(Lead { detail, ..lead(kind, record.clone(), message) });
        }
        scores.push(score);
        // The copy with the best score would look like a suspect.
        newest = newest.into_iter().chain([record]).max_by_key(|record| record.time_ms);
    }
    let Some((mark, newest)) = newest.and_then(|it| Some((it.mark.clone()?, it))) else {
        return Ok(());
    };
    if !is_anybody_named && traced.leads.len() == leads_before {
        let message = format!(
            "this is one of your images, but no recipient's watermark could be read; \
                 {next_step}"
        );
        traced.leads.push(lead(LeadKind::Similar, newest, message));
    }
    for lead in &mut traced.leads[leads_before..] {
        lead.image = Some(traced.images.len());
    }
    let Geometry { outline, corners, part, scale, degrees, is_mirrored, aspect } = image.geometry;
    let detection = if image.is_informed { DetectionMode::Informed } else { DetectionMode::Blind };
    let title = match best {
        Some(record) => record.mark.and_then(|mark| mark.title),
        None => mark.title,
    };
    let mut described = TracedImage {
        original_sha256: image.original,
        title,
        width: mark.width,
        height: mark.height,
        detection,
        view: TraceGeometry { part, scale, degrees, mirrored: is_mirrored, aspect, corners },
        outline,
        similarity: image.similarity.into(),
        copies: image.scores.copies.len() as u64,
        threshold: image.scores.threshold,
        confirmation_threshold: image.scores.confirmation_threshold,
        forgery_check: None,
        proves: None,
        scores,
    };
    if is_anybody_named {
        described.forgery_check = Some(image.scores.forgery_check);
        described.proves = Some(caveat(&[&described]));
        if image.scores.has_subtracted_copy() {
            traced
                .warnings
                .push(Warning::new(stegcluster_api::trace::COPY_SUBTRACTED, IS_SUBTRACTED));
        }
    }
    traced.images.push(described);
    Ok(())
}

fn next_step(has_original: bool) -> &'static str {
    match has_original {
        true => "look for a larger or less edited version of the leak",
        false => "add your unmarked original, or crop the leak so that it shows only the image",
    }
}

/// Returns the lead for a copy whose scores are no coincidence, but do not name it.
fn unproved(
    copy: &stegcluster_watermark::CopyScore,
    is_another_named: bool,
    next_step: &str,
) -> Option<(LeadKind, String)> {
    match copy.outcome {
        Outcome::Unconfirmed if is_another_named && copy.fingerprint < NOISE_SCORE_MAX => {
            let message = "the image has the watermark of another copy, whose recipient is \
                named. It also has one part of a second copy's watermark: its periodic pattern, \
                which can be forged, without its fingerprint. That is no evidence against the \
                second copy's recipient";
            Some((LeadKind::Forgery, message.to_owned()))
        }
        Outcome::Unconfirmed => {
            let message = "one part of a copy's watermark was found: its periodic pattern, which \
                can be forged. The other part, its fingerprint, is too weak to confirm that copy";
            Some((LeadKind::Unconfirmed, format!("{message}; {next_step}")))
        }
        Outcome::Faint => {
            let message = "a copy's watermark was found, but it is too faint to name the recipient";
            Some((LeadKind::Unconfirmed, message.to_owned()))
        }
        Outcome::UnmarkedDetail => {
            let message = "a copy's watermark is in the coarse structure, but not in the fine \
                detail. An AI editor may have redrawn that copy, or somebody may have forged this \
                image from a thumbnail of it";
            Some((LeadKind::Unconfirmed, message.to_owned()))
        }
        Outcome::ForeignDetail => {
            let message = "a copy's watermark is in the coarse structure, but the fine detail \
                comes from another copy. Somebody may have forged this image from a thumbnail of \
                the copy whose watermark is in the coarse structure";
            Some((LeadKind::Unconfirmed, message.to_owned()))
        }
        Outcome::Named { .. } | Outcome::Absent => None,
    }
}

fn lead(kind: LeadKind, record: Record, message: impl Into<String>) -> Lead {
    let has_watermark = !matches!(kind, LeadKind::Similar | LeadKind::Original);
    let mark = if has_watermark { record.mark.as_ref().map(|mark| mark.id) } else { None };
    Lead {
        kind,
        image: None,
        detail: None,
        mark,
        record: Some(record.into()),
        message: message.into(),
    }
}

fn stray_lead(
    id: WatermarkId,
    stray: Stray,
    originals: &[Digest],
    ledger: &Ledger,
) -> Result<Lead> {
    let stored = ledger.by_watermark(id)?;
    let record = if stray == Stray::Unrecorded { None } else { stored };
    let Some(record) = record else {
        let message =
            format!("{IS_UNRECORDED}, so the copy may be newer than a restored backup, or forged");
        return Ok(Lead {
            kind: LeadKind::Unrecorded,
            image: None,
            detail: None,
            mark: Some(id),
            record: None,
            message,
        });
    };
    let next_step = next_step(originals.contains(&record.cover_sha256));
    Ok(match stray {
        Stray::WrongImage => {
            let message =
                "the file has the watermark of a copy, but does not show that copy's image";
            let message = format!("{message}; if that image was heavily edited, {next_step}");
            lead(LeadKind::Forgery, record, message)
        }
        Stray::ForeignColours => {
            let message = "the brightness matches the original and has a fingerprint, but the \
                           colours show another picture; compare the file with the original";
            lead(LeadKind::Unconfirmed, record, message)
        }
        Stray::Unverified | Stray::Unrecorded => {
            let message = "the file has a watermark, but too little of it matches the image that \
                           it belongs to";
            lead(LeadKind::Unconfirmed, record, format!("{message}; {next_step}"))
        }
    })
}

/// Orders records by descending score, except that a copy comes after its parents.
fn in_chain_order(mut named: Vec<NamedCopy>) -> Vec<Record> {
    named.sort_by(|a, b| b.fingerprint.total_cmp(&a.fingerprint));
    let records = named.into_iter().map(|copy| copy.record);
    let mut waiting: Vec<Record> = records.unique_by(|record| record.id.clone()).collect();
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let is_waiting = |id| waiting.iter().any(|it| it.mark.as_ref().map(|it| it.id) == Some(id));
        let is_next = |record: &Record| !record.parents().iter().any(|it| is_waiting(it.id));
        // Only forged records can form a cycle.
        ordered.push(waiting.remove(waiting.iter().position(is_next).unwrap_or(0)));
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_record_is_attributed_to_the_lack_of_a_quorum() {
        let mut nothing = response(Digest::sha256(b""));
        let message = "forged".to_owned();
        let lead = Lead {
            kind: LeadKind::Unrecorded,
            image: None,
            detail: None,
            mark: None,
            record: None,
            message,
        };
        let mut unrecorded = TraceResponse { leads: vec![lead], ..nothing.clone() };
        mention_unread_nodes(&mut unrecorded);
        let message = &unrecorded.leads[0].message;
        assert!(message.contains("has no quorum") && !message.contains("forged"), "{message}");
        mention_unread_nodes(&mut nothing);
        assert!(nothing.warnings[0].message.contains("has no quorum"));
    }
}
