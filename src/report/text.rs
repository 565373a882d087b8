//! Words the result of a trace, for the terminal and for the report. It says what is proved, and
//! labels everything else. Begin with [`summary`].

use itertools::Itertools as _;
use stegcluster_api::codec::RecordView;
pub use stegcluster_api::trace::recipient;
use stegcluster_api::trace::{
    COPY_SUBTRACTED, CopyScore, DetectionMode, Finding, Lead, LeadKind, TraceGeometry,
    TraceResponse, TracedImage, caveat,
};
use stegcluster_types::Remedy;

/// Smaller probabilities are shown as this one.
const CHANCE_MIN: f64 = 1e-9;
/// A lower similarity is shown: the rest of the image may have been added by somebody else.
/// This is the lowest value that is rounded to 80 %.
const SIMILARITY_SHOWN: f64 = 0.795;

const NOT_COMPARED: &str = "not compared with its original";

/// The result of a trace, in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The first one has the names, if there are any.
    pub entries: Vec<Entry>,
    /// Present if another trace could say more.
    pub remedy: Option<Remedy>,
}

/// One statement about the traced file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// The statement, in one line. It may contain untrusted names.
    pub headline: String,
    /// The lines below the headline, with evidence and caveats. May be empty.
    pub details: Vec<String>,
    /// True if somebody is named, but not for the image that this entry is about.
    pub is_other_image: bool,
}

impl Entry {
    fn new(headline: impl Into<String>) -> Self {
        Self { headline: headline.into(), ..Self::default() }
    }
}

impl Summary {
    /// Returns the lines for a terminal. The details are indented, except for those of the first
    /// entry.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let indent = if index == 0 { "" } else { "  " };
            lines.push(entry.headline.clone());
            lines.extend(entry.details.iter().map(|detail| format!("{indent}{detail}")));
        }
        lines
    }
}

/// The named copies of one image in the file, and the copies that were made from them.
struct ProvedFinding<'a> {
    image: Option<&'a TracedImage>,
    copies: Vec<&'a RecordView>,
    /// `None` for a stego image, which has no recipient.
    headline: Option<String>,
    needs_original: bool,
}

/// Words `response`. It asks for an original only if the response has that remedy.
pub fn summary(response: &TraceResponse) -> Summary {
    let findings = proved_findings(response);
    let mut entries = Vec::new();
    if findings.len() > 1 {
        let copies = findings.iter().flat_map(|finding| &finding.copies).collect_vec();
        let latest = copies.iter().filter(|view| !copies.iter().any(|it| view.is_parent_of(it)));
        let names = latest.map(|view| recipient(view)).unique().join(", ");
        let mut entry = Entry::new(format!(
            "shows {} marked images, with the watermarks of the copies made for {names}",
            findings.len()
        ));
        if response.remedy.is_some() {
            entry.details.push("add the originals to find more".to_owned());
        }
        entries.push(entry);
    }
    entries.extend(findings.iter().map(|finding| finding.entry(response)));
    let mut lead_entries: Vec<Entry> = Vec::new();
    for finding in &response.findings {
        let is_unproved_image = response.is_traced() && finding.records.is_empty();
        let leads = finding.leads.iter().filter_map(|&lead| response.leads.get(lead));
        for lead in leads {
            let entry = lead_entry(lead, is_unproved_image && lead.kind != LeadKind::Unrecorded);
            match lead_entries.last_mut() {
                // Many files of one image give the same lead.
                Some(last) if last.headline == entry.headline => last.details.extend(entry.details),
                Some(_) | None => lead_entries.push(entry),
            }
        }
    }
    entries.extend(lead_entries);
    let tampering = response.warnings.iter().find(|warning| warning.code == COPY_SUBTRACTED);
    entries.extend(tampering.map(|warning| Entry::new(format!("caution: {}", warning.message))));
    if entries.is_empty() {
        entries.push(Entry::new(match (response.ledger_empty, response.remedy) {
            (true, _) => {
                "the ledger is empty; check that this is the right cluster and data directory, or \
                 restore a backup"
            }
            (false, Some(_)) => {
                "no marked image found; add your unmarked original, or crop the \
                leak so that it shows only the image"
            }
            (false, None) => {
                "no marked image found; crop the leak so that it shows only the \
                image, or try a better version of the leak"
            }
        }));
    }
    entries.extend(response.file_record.iter().map(|view| {
        Entry::new(match view.record.mark {
            Some(_) => {
                format!(
                    "not proof: a record has the checksum of this exact file, but the watermark \
                     does not confirm that record. It may come from a backup that somebody has \
                     changed, so rely on the watermark, and not on this record: {}",
                    describe(view)
                )
            }
            None => format!("this exact file was {}", describe(view)),
        })
    }));
    Summary { entries, remedy: response.remedy }
}

/// Returns the findings that have a proved copy.
fn proved_findings(response: &TraceResponse) -> Vec<ProvedFinding<'_>> {
    if !response.is_traced() {
        return Vec::new();
    }
    let resolve = |finding: &Finding| ProvedFinding {
        image: finding.images.first().and_then(|&image| response.images.get(image)),
        copies: finding.records.iter().filter_map(|&record| response.records.get(record)).collect(),
        headline: response.headline(finding),
        needs_original: finding.remedy.is_some(),
    };
    response.findings.iter().map(resolve).filter(|finding| !finding.copies.is_empty()).collect()
}

impl ProvedFinding<'_> {
    fn entry(&self, response: &TraceResponse) -> Entry {
        let is_file = |view: &&RecordView| response.is_file_of(view);
        let file = self.copies.iter().copied().find(is_file);
        if let (Some(file), 1) = (file, self.copies.len()) {
            let headline = self.headline.clone();
            let headline = headline.unwrap_or_else(|| format!("{}, unchanged", subject(file)));
            let details = [Some(origin(file)), image_fact(file)].into_iter().flatten().collect();
            return Entry { details, ..Entry::new(headline) };
        }
        let scores =
            || response.images.iter().flat_map(TracedImage::named).filter(|score| self.has(score));
        let mut details = match self.copies[..] {
            [only] => vec![origin(only)],
            _ => self.copies.iter().map(|view| self.describe(view)).collect(),
        };
        let partial = self.image.filter(|image| image.similarity < SIMILARITY_SHOWN);
        let facts = [
            self.copies.first().copied().and_then(image_fact),
            self.image.and_then(|image| changes(&image.view)),
            partial.map(|image| {
                format!("only {} of it matches the recorded image", percent(image.similarity))
            }),
        ];
        details.extend(facts.into_iter().flatten());

        let is_informed = self.image.is_some_and(|it| it.detection == DetectionMode::Informed);
        let is_blind = !is_informed && file.is_none();
        if self.needs_original && partial.is_some() {
            details.push("add the original to confirm this before you act on it".into());
        } else if is_blind {
            details.push(NOT_COMPARED.into());
        } else if is_informed && partial.is_some() {
            details.push(
                "the recipient is named only for the part that matches; somebody else may have \
                 added the rest"
                    .into(),
            );
        }
        let advice =
            if self.needs_original { "; add the original for stronger evidence" } else { "" };
        for view in &self.copies {
            let own = || scores().filter(|score| score.record == view.record.id);
            let shares: Option<Vec<f32>> = own().map(|score| score.marked_share).collect();
            if let Some(share) = shares.into_iter().flatten().reduce(f32::max) {
                details.push(format!(
                    "only about {} of the image carries the watermark for {}",
                    percent(share.into()),
                    recipient(view)
                ));
            }
            let chance = own().filter_map(|score| score.chance_if_forged).reduce(f64::min);
            if chance.is_some_and(|it| it > CHANCE_MIN) && !is_file(view) {
                details.push(format!(
                    "the evidence for {} partly relies on the watermark's periodic pattern, which \
                     can be forged{advice}",
                    recipient(view)
                ));
            }
        }
        if file.is_none() {
            details.push(self.caveat(response));
        }
        Entry { details, ..Entry::new(self.headline.clone().unwrap_or_default()) }
    }

    /// Returns true if `score` belongs to one of these copies.
    fn has(&self, score: &CopyScore) -> bool {
        self.copies.iter().any(|view| view.record.id == score.record)
    }

    /// Returns what the names do not prove. In a chain, each copy has an image of its own, and the
    /// weakest evidence counts.
    fn caveat(&self, response: &TraceResponse) -> String {
        let is_own = |image: &&TracedImage| image.named().any(|score| self.has(score));
        caveat(&response.images.iter().filter(is_own).collect_vec())
    }

    /// Describes one of the copies, with its parents.
    fn describe(&self, view: &RecordView) -> String {
        let parents = self.copies.iter().filter(|parent| parent.is_parent_of(view));
        match parents.map(|parent| recipient(parent)).join(" and ").as_str() {
            "" => describe(view),
            parents => format!(
                "the copy for {parents}, marked again for {} {}",
                recipient(view),
                origin(view)
            ),
        }
    }
}

/// Returns a lead with its label, and below it what it refers to.
fn lead_entry(lead: &Lead, is_other_image: bool) -> Entry {
    let scope = if is_other_image { "for another image, " } else { "" };
    let label = match lead.kind {
        LeadKind::Unconfirmed | LeadKind::Unrecorded | LeadKind::Similar => "lead, not proof",
        LeadKind::Forgery => "mismatch, not proof",
        LeadKind::Original => "not a copy",
    };
    let subject = match (lead.kind, &lead.record) {
        (LeadKind::Unconfirmed, Some(view)) => {
            let facts = [Some(describe(view)), image_fact(view)];
            Some(format!("unconfirmed: {}", facts.into_iter().flatten().join("; ")))
        }
        (LeadKind::Forgery, Some(view)) => Some(format!(
            "no evidence against the recipient, because somebody else may have put this watermark \
             into the image: it is from {}",
            describe(view)
        )),
        // The record stands only for its image. Its id would point at an uninvolved recipient.
        (_, Some(view)) if view.record.mark.is_some() => image_fact(view)
            .or_else(|| Some(format!("the original's SHA-256: {}", view.record.cover_sha256))),
        (_, Some(view)) => Some(format!("image: as in record {}", view.record.id)),
        (_, None) => lead.mark.map(|id| format!("watermark {id}")),
    };
    let headline = format!("{scope}{label}: {}", lead.message);
    Entry { headline, details: subject.into_iter().collect(), is_other_image }
}

/// Describes a record by its recipient or method, its date and its id.
fn describe(view: &RecordView) -> String {
    format!("{} {}", subject(view), origin(view))
}

/// Describes a record by its recipient or method.
fn subject(view: &RecordView) -> String {
    match view.record.mark {
        Some(_) => format!("the copy made for {}", recipient(view)),
        None => format!("made by {} with {}", view.record.node, view.record.method),
    }
}

/// Names the image of a copy, if it has a title.
fn image_fact(view: &RecordView) -> Option<String> {
    Some(format!("image: {}", view.record.mark.as_ref()?.title.as_ref()?))
}

fn origin(view: &RecordView) -> String {
    format!(
        "on {} UTC (record {})",
        view.time.split('T').next().unwrap_or_default(),
        view.record.id
    )
}

/// Formats a share of 0 to 1, such as `40 %`.
pub fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// Lists the detected geometric transforms. Returns `None` if there are none.
pub fn changes(view: &TraceGeometry) -> Option<String> {
    let is_changed = |factor: f64, tolerance: f64| (factor - 1.0).abs() > tolerance;
    let mut changes = Vec::new();
    if view.part < 0.97 {
        changes.push(format!("cropped to {}", percent(view.part)));
    }
    if is_changed(view.scale, 0.02) {
        changes.push(format!("scaled to {}", percent(view.scale)));
    }
    if is_changed(view.aspect, 0.015) {
        changes.push(format!("stretched to {} of its width", percent(view.aspect)));
    }
    if view.mirrored {
        changes.push("mirrored".to_owned());
    }
    if view.degrees.abs() > 0.5 {
        changes.push(format!("rotated by {:.0}°", view.degrees));
    }
    (!changes.is_empty()).then(|| changes.join(", "))
}

/// Formats an upper bound on a probability, such as `less than 1 in 1,000,000,000`.
pub fn odds(chance: f64) -> String {
    let zeros = (-chance.max(CHANCE_MIN).log10() + 1e-6).floor().max(0.0) as usize;
    format!("less than 1 in 1{}{}", "0".repeat(zeros % 3), ",000".repeat(zeros / 3))
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::MatchKind;
    use stegcluster_fixtures::records::child_record;
    use stegcluster_types::ForgeryCheck;

    use super::*;
    use stegcluster_fixtures::traces::{UNCHANGED, copy, lead, naming, with_findings};

    /// Words `response` with the findings that a node would add.
    fn summary(response: &TraceResponse, has_originals: bool) -> Summary {
        super::summary(&with_findings(response, has_originals))
    }

    /// Returns the summary without the lines that say what a name proves.
    fn findings_in(response: &TraceResponse, has_originals: bool) -> Vec<String> {
        let mut lines = summary(response, has_originals).lines();
        lines.retain(|line| !line.trim_start().starts_with("this does not prove"));
        lines.retain(|line| line.trim_start() != NOT_COMPARED);
        lines
    }

    /// Returns those lines without their dates.
    fn text(response: &TraceResponse) -> String {
        let text = findings_in(response, false).join("\n");
        text.replace(" on 1970-01-01 UTC", "").replace("on 1970-01-01 UTC ", "")
    }

    #[test]
    fn chain_is_one_line_in_order() {
        let anna = copy("anna", "a");
        let bob = child_record("bob", "bob", &anna);
        let chain = "has the watermark of the copy made for anna, marked again for bob
the copy made for anna (record anna)
the copy for anna, marked again for bob (record bob)
image: anna.jpg";
        assert_eq!(text(&naming(&[&[&anna, &bob]])), chain);
        let mut exact = naming(&[&[&anna], &[&bob]]);
        (exact.matched, exact.sha256) = (MatchKind::Exact, bob.stego_sha256);
        let (_, details) = chain.split_once('\n').unwrap();
        let expected = format!(
            "the copy made for bob, unchanged, marked again from the copy made for anna\n{details}"
        );
        assert_eq!(text(&exact), expected);
        exact.records.remove(0);
        assert_eq!(text(&exact), "the copy made for bob, unchanged\n(record bob)\nimage: bob.jpg");
    }

    #[test]
    fn collusion_and_collage_name_everybody() {
        let [anna, bob, carl] = [copy("anna", "a"), copy("bob", "a"), copy("carl", "c")];
        let mut response = naming(&[&[&anna, &bob], &[&carl]]);
        response.images[1].view.scale = 0.5;
        response.images[1].scores[0].chance_if_forged = Some(1e-4);
        let expected =
            "shows 2 marked images, with the watermarks of the copies made for anna, bob, carl
add the originals to find more
has the watermarks of the copies made for anna and bob, mixed in one image
  the copy made for anna (record anna)
  the copy made for bob (record bob)
  image: anna.jpg
has the watermark of the copy made for carl
  (record carl)
  image: carl.jpg
  scaled to 50 %
  the evidence for carl partly relies on the watermark's periodic pattern, which can be forged; \
add the original for stronger evidence";
        assert_eq!(text(&response), expected);
    }

    #[test]
    fn collage_that_was_marked_again_has_all_its_parents() {
        let [anna, bob] = [copy("anna", "a"), copy("bob", "b")];
        let mut carl = child_record("carl", "carl", &anna);
        let second = child_record("carl", "carl", &bob).parents()[0];
        carl.mark.as_mut().unwrap().parents.push(second);
        let text = text(&naming(&[&[&anna], &[&bob], &[&carl]]));
        let headline = "has the watermark of the copy made for carl, marked again from the copies \
                        made for anna and bob\n";
        assert!(text.starts_with(headline), "{text}");
        assert!(text.contains("for anna and bob, marked again for carl (record carl)"), "{text}");
    }

    #[test]
    fn partial_match_is_shown() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.images[0].similarity = 0.4;
        let text = text(&response);
        assert!(text.contains("\nonly 40 % of it matches the recorded image\n"), "{text}");
        assert!(text.ends_with("add the original to confirm this before you act on it"), "{text}");
    }

    #[test]
    fn partial_match_with_the_original_is_no_confirmation() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.images[0].detection = DetectionMode::Informed;
        let mut lines = |similarity| {
            response.images[0].similarity = similarity;
            findings_in(&response, true).join("\n")
        };
        let partial = lines(0.794);
        assert!(partial.contains("\nonly 79 % of it matches"), "{partial}");
        assert!(
            partial.contains("the recipient is named only for the part that matches"),
            "{partial}"
        );
        let whole = lines(0.796);
        assert!(!whole.contains("only"), "{whole}");
    }

    #[test]
    fn watermark_in_a_part_is_stated_without_a_cause() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.images[0].scores[0].marked_share = Some(0.11);
        let text = text(&response);
        assert!(
            text.ends_with("only about 11 % of the image carries the watermark for anna"),
            "{text}"
        );
    }

    #[test]
    fn name_without_its_original_says_so() {
        let lines = summary(&naming(&[&[&copy("anna", "a")]]), true).lines();
        assert!(lines.iter().any(|line| line == NOT_COMPARED), "{lines:?}");
    }

    #[test]
    fn original_that_was_searched_is_never_asked_for() {
        let [anna, bob] = [copy("anna", "a"), copy("bob", "b")];
        let mut collage = naming(&[&[&anna], &[&bob]]);
        collage.images[0].similarity = 0.4;
        collage.images[1].scores[0].chance_if_forged = Some(1e-4);
        let files = vec![anna.cover_sha256, bob.cover_sha256];
        let searched = stegcluster_api::trace::SearchedOriginals { files, are_all: true };
        for response in [collage, lead(LeadKind::Similar, &anna), naming(&[])] {
            let summary = super::summary(&response.with_findings(&searched));
            assert!(summary.remedy.is_none(), "{summary:?}");
            assert!(!summary.lines().concat().contains("add "), "{summary:?}");
        }
    }

    #[test]
    fn leads_are_labelled_and_accuse_nobody() {
        let record = stegcluster_fixtures::records::mark_record("r1", "anna");
        let text = |kind| text(&lead(kind, &record));
        assert!(text(LeadKind::Unconfirmed).starts_with("lead, not proof: MESSAGE\nunconfirmed"));
        assert!(text(LeadKind::Forgery).starts_with("mismatch, not proof: MESSAGE\nno evidence"));
        let similar = "lead, not proof: MESSAGE\nimage: r1.jpg";
        assert_eq!(text(LeadKind::Similar), similar);
    }

    #[test]
    fn lead_below_a_name_says_if_it_is_about_another_image() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        for (original, start) in [("a", "lead, not proof"), ("b", "for another image, lead")] {
            response.leads = lead(LeadKind::Unconfirmed, &copy("bob", original)).leads;
            let entry = &summary(&response, false).entries[1];
            assert!(entry.headline.starts_with(start), "{entry:?}");
            assert_eq!(entry.is_other_image, original == "b");
        }
    }

    #[test]
    fn no_match_gives_the_next_step() {
        let step = "add your unmarked original, or crop the leak so that it shows only the image";
        assert!(text(&naming(&[])).ends_with(step));
        assert_eq!(summary(&naming(&[]), false).remedy, Some(Remedy::AddOriginal));
        assert_eq!(summary(&naming(&[]), true).remedy, None);
    }

    #[test]
    fn odds_are_round_numbers() {
        assert_eq!(odds(1e-30), "less than 1 in 1,000,000,000");
        assert_eq!(odds(3e-9), "less than 1 in 100,000,000");
        assert_eq!(odds(0.001), "less than 1 in 1,000");
    }

    #[test]
    fn only_significant_changes_are_listed() {
        assert_eq!(changes(&UNCHANGED), None);
        let view = TraceGeometry { part: 0.4, scale: 0.5, ..UNCHANGED };
        assert_eq!(changes(&view).unwrap(), "cropped to 40 %, scaled to 50 %");
        let view = TraceGeometry { degrees: -90.2, mirrored: true, ..UNCHANGED };
        assert_eq!(changes(&view).unwrap(), "mirrored, rotated by -90°");
    }

    #[test]
    fn each_name_says_what_it_proves() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        for (detection, check, limit) in [
            (DetectionMode::Blind, ForgeryCheck::NotChecked, "or from even a small version of it"),
            (
                DetectionMode::Informed,
                ForgeryCheck::Thumbnail,
                "or from even a small version of it",
            ),
            (DetectionMode::Informed, ForgeryCheck::LargerPost, "or from a large version of it"),
        ] {
            response.images[0].detection = detection;
            response.images[0].forgery_check = Some(check);
            let summary = summary(&response, false);
            let proves = summary.entries[0].details.last().unwrap();
            assert!(proves.starts_with("this does not prove who leaked it"), "{proves}");
            assert!(proves.contains(limit), "{proves}");
            assert_eq!(summary.remedy.is_some(), detection == DetectionMode::Blind);
        }
    }

    #[test]
    fn each_image_is_a_finding_and_a_lead_stays_with_its_image() {
        let [anna, bob, carl, dora] = [("anna", "a"), ("bob", "b"), ("carl", "c"), ("dora", "a")]
            .map(|(name, image)| copy(name, image));
        let mut response = naming(&[&[&bob], &[&anna]]);
        response.images[0].scores[0].named = false;
        response.records.remove(0);
        for record in [&carl, &bob, &dora] {
            response.leads.extend(lead(LeadKind::Unconfirmed, record).leads);
        }
        let groups = |finding: Finding| [finding.records, finding.images, finding.leads];
        let findings =
            with_findings(&response, false).findings.into_iter().map(groups).collect_vec();
        let expected: [[&[usize]; 3]; 3] =
            [[&[0], &[1], &[2]], [&[], &[0], &[1]], [&[], &[], &[0]]];
        assert_eq!(findings, expected);
    }

    #[test]
    fn lead_stays_with_its_own_copy_if_the_file_shows_an_image_twice() {
        let [anna, bob, carl] = ["anna", "bob", "carl"].map(|name| copy(name, "a"));
        let mut response = naming(&[&[&anna], &[&bob]]);
        response.leads = lead(LeadKind::Unconfirmed, &carl).leads;
        response.leads[0].image = Some(0);
        let findings = with_findings(&response, false).findings;
        assert_eq!(findings.iter().map(|finding| finding.leads.len()).collect_vec(), [1, 0]);
    }
}
