//! Traces a file to the copies from which it was made.

use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::{ChainHead, Record, WatermarkId};
use stegcluster_api::trace::{
    CopyScore, DetailObjection, DetectionMode, Lead, LeadKind, MatchKind, TraceGeometry,
    TraceResponse, TracedImage, caveat,
};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::ImageInfo;
use stegcluster_platform::clock;
use stegcluster_report::Report;
use stegcluster_types::{Digest, Warning};
use stegcluster_watermark::{
    CopyIndex as _, Effort, Findings, Geometry, LocatedImage, Original, Outcome, Query, Stray,
    SuspectImage,
};

use super::copies::LedgerCopies;
use super::upload::InspectedImage;
use super::{Result, Service, ServiceError, cost};
use crate::scheduler::{Reservation, SchedulerError};

/// The most similar images that a response lists.
const SIMILAR_MAX: usize = 10;
/// The most scores that a response lists for one image.
const SCORES_MAX: usize = 1000;
/// A fingerprint with a lower score than this looks absent, not weak.
const NOISE_SCORE_MAX: f32 = 3.0;
const IS_ORIGINAL: &str = "this file is the original";
const IS_SUBTRACTED: &str = "somebody seems to have subtracted another copy's watermark from this \
    image, as a forger with two copies might. The named recipient may be innocent, so do not act \
    on the name alone: find out who could have had this recipient's copy and a second one";
const IS_UNRECORDED: &str =
    "the watermark matches a key of this cluster, but the ledger has no record of it";

/// A request to trace an image.
#[derive(Clone)]
pub struct TraceRequest {
    pub image: Bytes,
    /// Files from which copies may have been made.
    pub originals: Vec<Bytes>,
    pub consistency: Consistency,
}

/// A file that a request offers as an original.
struct OfferedFile {
    upload: Arc<InspectedImage>,
    pixel_digest: Digest,
}

/// An upload from whose pixels copies were marked.
#[derive(Clone)]
struct KnownOriginal {
    upload: Arc<InspectedImage>,
    /// The SHA-256 that the file had then.
    marked_as: Digest,
}

impl KnownOriginal {
    fn open(&self) -> Result<Original, ImageError> {
        Original::from_file(self.upload.file.open()?, self.marked_as)
    }

    /// Includes the upload's own digest, so that no file can take the place of another in the
    /// cache.
    fn cache_key(&self) -> Digest {
        if self.upload.sha256 == self.marked_as {
            self.marked_as
        } else {
            Digest::sha256_parts([self.upload.sha256.0, self.marked_as.0])
        }
    }
}

/// What a search needs besides the originals.
struct SearchInput {
    image: InspectedImage,
    /// The watermark of the record of this file.
    exact: Option<WatermarkId>,
    index: LedgerCopies,
}

/// The result of a trace.
struct Traced {
    response: TraceResponse,
    /// The header of the traced file, unless it cannot be read.
    info: Option<ImageInfo>,
    /// See [`Lookup::originals`].
    originals: Vec<KnownOriginal>,
}

impl Service {
    /// Looks up the exact file, and searches the image for watermarks.
    pub async fn trace(&self, request: TraceRequest) -> Result<TraceResponse> {
        Ok(self.trace_files(request).await?.response)
    }

    /// Like [`Self::trace`], but returns a web page about the file `name`, and the page's memory.
    pub async fn report(
        &self,
        request: TraceRequest,
        name: String,
    ) -> Result<(String, Reservation)> {
        let Traced { response, info, mut originals } = self.trace_files(request.clone()).await?;
        let TraceRequest { image, consistency, .. } = request;
        let has_originals = !originals.is_empty();
        originals
            .retain(|file| response.images.iter().any(|it| it.original_sha256 == file.marked_as));
        let mut infos = infos_of(&originals);
        infos.extend(info);
        let write = move |memory: Reservation| {
            let report = Report {
                name: &name,
                file: &image,
                originals: &originals
                    .iter()
                    .map(|it| (it.marked_as, &**it.upload.file.bytes()))
                    .collect(),
                response: &response,
                has_originals,
                is_stale: consistency == Consistency::Stale,
                time_ms: clock::unix_ms(),
            };
            let mut page = report.html();
            page.shrink_to_fit();
            (page, memory)
        };
        self.run_job(cost::report(&infos), write).await
    }

    async fn inspect_original(&self, file: Bytes) -> Result<OfferedFile> {
        let upload = Arc::new(self.inspect(file).await?);
        Ok(OfferedFile { pixel_digest: self.pixel_digest(&upload).await?, upload })
    }

    async fn trace_files(&self, request: TraceRequest) -> Result<Traced> {
        let TraceRequest { image, originals, consistency } = request;
        let has_originals = !originals.is_empty();
        let sha256 = self.digest(&image).await;
        let index = self.copy_index(consistency).await?;
        let mut offered = Vec::new();
        for file in originals {
            match self.inspect_original(file).await {
                Err(error) if !is_unreadable(&error) => return Err(error),
                inspected => offered.push(inspected),
            }
        }
        // Records without an image have the digest of an empty file. An empty request must not
        // match them.
        let digest = (!image.is_empty()).then_some(sha256);
        let (index, lookup) = self
            .blocking(move || Lookup::new(&index, digest, offered).map(|lookup| (index, lookup)))
            .await?;
        let Lookup { head, exact, originals, unknown } = lookup;
        let probed = self.probe(image).await;
        let info = probed.as_ref().ok().map(|file| *file.info());
        let searched = match probed {
            Ok(_) if exact.is_some() && index.keys() == 0 => Ok(response(sha256)),
            Ok(file) => {
                let image = InspectedImage { file, sha256 };
                let exact = exact.as_ref().and_then(|exact| Some(exact.record.mark.as_ref()?.id));
                self.search(SearchInput { image, exact, index }, originals.clone()).await
            }
            Err(error) => Err(error),
        };
        let mut response = match searched {
            Ok(response) => response,
            Err(error) if exact.is_none() => return Err(error),
            // A file that cannot be decoded has no readable watermark.
            Err(error) if is_unreadable(&error) => response(sha256),
            Err(error @ ServiceError::Scheduler(SchedulerError::TooLarge { .. }))
                if exact.as_ref().is_some_and(|it| it.origin == Origin::ThisCluster) =>
            {
                let message = format!("the file was not searched for watermarks: {error}");
                let warning = Warning::new("not_searched", message);
                TraceResponse { warnings: vec![warning], ..response(sha256) }
            }
            Err(error) => return Err(error),
        };
        if let Some(exact) = exact {
            response = with_exact_record(response, exact);
        }
        response
            .warnings
            .extend(unknown.iter().map(|error| Warning::new("unknown_original", error)));
        if consistency == Consistency::Stale && !self.status().quorum {
            mention_unread_nodes(&mut response);
        }
        Ok(Traced {
            response: TraceResponse { head, ..response }.with_findings(has_originals),
            info,
            originals,
        })
    }

    /// Searches the image on a codec thread, with each of the `originals`.
    async fn search(
        &self,
        input: SearchInput,
        originals: Vec<KnownOriginal>,
    ) -> Result<TraceResponse> {
        let cost = cost::trace(input.image.file.info(), &infos_of(&originals));
        let cache = self.deps().covers.clone();
        let search = move |_: Reservation| {
            let SearchInput { image, exact, index } = &input;
            let given: Vec<Digest> = originals.iter().map(|original| original.marked_as).collect();
            let open = |it: &KnownOriginal| cache.get_or_load(it.cache_key(), || it.open());
            let opened: Vec<_> = originals.iter().map(open).try_collect()?;
            let suspect = match originals.is_empty() {
                true => SuspectImage::without_colours(image.file.open()?)?,
                false => SuspectImage::from_file(image.file.open()?)?,
            };
            let query = Query {
                suspect: &suspect,
                originals: &opened.iter().map(Arc::as_ref).collect_vec(),
                exact: exact.map(|id| id.0),
                effort: Effort::Full,
            };
            let findings = stegcluster_watermark::trace(index, query)?;
            describe(&findings, &suspect, image.sha256, &given, index)
        };
        let response = self.run_job(cost, search).await;
        self.update_cache_metrics();
        response?
    }
}

/// Returns true if the file is the cause of `error`, and not this node.
fn is_unreadable(error: &ServiceError) -> bool {
    matches!(error, ServiceError::Image(error) if !matches!(error, ImageError::DecoderUnavailable { .. }))
}

fn infos_of(images: &[KnownOriginal]) -> Vec<ImageInfo> {
    images.iter().map(|image| *image.upload.file.info()).collect()
}

/// The record with the digest of the traced file.
struct ExactMatch {
    record: Record,
    origin: Origin,
}

/// Where a record comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A node of this cluster has computed the record's digest.
    ThisCluster,
    /// The record may come from a backup, which can claim any digest.
    MaybeBackup,
}

impl ExactMatch {
    fn find(ledger: &Ledger, digest: &Digest) -> Result<Option<Self>> {
        let Some(record) = ledger.by_stego_digest(digest)? else { return Ok(None) };
        let origin = if ledger.may_be_restored(&record)? {
            Origin::MaybeBackup
        } else {
            Origin::ThisCluster
        };
        Ok(Some(Self { record, origin }))
    }
}

/// What the ledger says about the files of a request.
struct Lookup {
    head: ChainHead,
    exact: Option<ExactMatch>,
    /// An image that was marked before and after a change of its metadata is here twice.
    originals: Vec<KnownOriginal>,
    /// An error for each other original.
    unknown: Vec<ServiceError>,
}

impl Lookup {
    fn new(
        index: &LedgerCopies,
        digest: Option<Digest>,
        offered: Vec<Result<OfferedFile>>,
    ) -> Result<Self> {
        let mut originals = Vec::new();
        let mut unknown = Vec::new();
        for file in offered {
            match file {
                Ok(OfferedFile { upload, pixel_digest }) => {
                    let marked = index.marked_files(upload.sha256, pixel_digest)?;
                    if marked.is_empty() {
                        unknown.push(ServiceError::UnknownOriginal { sha256: upload.sha256 });
                    }
                    for marked_as in marked {
                        originals.push(KnownOriginal { upload: Arc::clone(&upload), marked_as });
                    }
                }
                Err(error) => {
                    unknown.push(ServiceError::UnreadableOriginal { cause: error.to_string() })
                }
            }
        }
        let originals = originals.into_iter().unique_by(|it| it.marked_as).collect_vec();
        if originals.is_empty()
            && let Some(error) = unknown.first()
        {
            return Err(error.clone());
        }
        let ledger = &index.ledger;
        let exact = match digest {
            Some(digest) => ExactMatch::find(ledger, &digest)?,
            None => None,
        };
        Ok(Self { head: ledger.head()?, exact, originals, unknown })
    }
}

fn response(sha256: Digest) -> TraceResponse {
    TraceResponse { sha256, ..TraceResponse::default() }
}

/// If a record is missing from `traced`, says that other nodes may have it. They may also have a
/// newer watermark key, so that no watermark is found.
fn mention_unread_nodes(traced: &mut TraceResponse) {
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
fn with_exact_record(mut traced: TraceResponse, exact: ExactMatch) -> TraceResponse {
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

/// Turns the `findings` in `suspect`, whose file has this digest, into a response. `originals` has
/// the digests of the originals that were used.
fn describe(
    findings: &Findings,
    suspect: &SuspectImage,
    sha256: Digest,
    originals: &[Digest],
    index: &LedgerCopies,
) -> Result<TraceResponse> {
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
        describe_image(image, ledger, &mut traced, &mut named)?;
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
    ledger: &Ledger,
    traced: &mut TraceResponse,
    named: &mut Vec<NamedCopy>,
) -> Result<()> {
    let next_step = next_step(image.is_informed);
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
        evidence_pixels: image.scores.evidence_pixels,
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
                detail. Somebody may have forged this image from a thumbnail of that copy";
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
            format!("{IS_UNRECORDED}; the copy may be newer than a restored backup, or forged");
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
