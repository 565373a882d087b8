//! Words the result of a trace, for the terminal and for the report. It says what is proved, and
//! labels everything else. Begin with [`summary`].

use itertools::Itertools as _;
use stegcluster_api::codec::RecordView;
use stegcluster_api::trace::{
    CopyScore, DetectionMode, Lead, LeadKind, MatchKind, TraceGeometry, TraceResponse, TracedImage,
    what_names_prove,
};

/// Smaller probabilities are shown as this one.
const CHANCE_MIN: f64 = 1e-9;
/// A lower similarity is shown: the rest of the image may have been added by somebody else.
/// This is the lowest value that is rounded to 80 %.
const SIMILARITY_SHOWN: f64 = 0.795;

/// Each advice to use the original contains this.
const ADD_ORIGINAL: &str = "add the original";
/// A line of the summary begins with this if it is about an image for which nobody is named.
pub(crate) const OTHER_IMAGE: &str = "for another image, ";

/// The named copies of one image in the file, and the copies that were made from them.
struct Finding<'a> {
    image: Option<&'a TracedImage>,
    copies: Vec<&'a RecordView>,
}

/// Returns the result as lines. A line that begins with spaces belongs to the one before it.
/// `has_originals` is true if the user passed originals.
pub fn summary(response: &TraceResponse, has_originals: bool) -> Vec<String> {
    let findings = findings(response);
    let mut lines = Vec::new();
    if findings.len() > 1 {
        let advice = if has_originals { "" } else { "; add the originals to find more" };
        lines.push(format!("shows {} marked images{advice}", findings.len()));
    }
    lines.extend(findings.iter().flat_map(|finding| finding.lines(response, has_originals)));
    lines.extend(response.leads.iter().flat_map(|lead| lead_lines(lead, response)));
    if lines.is_empty() {
        let line = match (response.ledger_empty, has_originals) {
            (true, _) => {
                "the ledger is empty; check that this is the right cluster and data directory, or \
                 restore a backup"
            }
            (false, false) => "no marked image found; add the original, or crop to the image",
            (false, true) => "no marked image found; crop to the image, or try a better version",
        };
        lines.push(line.to_owned());
    }
    lines.extend(response.file_record.iter().map(|view| match view.record.mark {
        Some(_) => format!("not proof: another record claims this exact file: {}", describe(view)),
        None => format!("this exact file was {}", describe(view)),
    }));
    lines
}

/// Returns true if a trace with the original could say more than the `summary` of `response` does.
pub fn needs_original(response: &TraceResponse, summary: &[String]) -> bool {
    let is_blind_name = |image: &TracedImage| {
        image.detection == DetectionMode::Blind && image.named().next().is_some()
    };
    response.matched == MatchKind::Mark && response.images.iter().any(is_blind_name)
        || summary.iter().any(|line| line.contains(ADD_ORIGINAL))
}

/// Groups the named records. A copy that was marked again stays with its parent.
fn findings(response: &TraceResponse) -> Vec<Finding<'_>> {
    let mut findings: Vec<Finding<'_>> = Vec::new();
    for view in response.records.iter().filter(|_| response.is_traced()) {
        let names_it = |image: &&TracedImage| image.named().any(|it| it.record == view.record.id);
        let image = response.images.iter().find(names_it);
        let has_parent = |it: &Finding<'_>| it.copies.iter().any(|copy| is_parent(copy, view));
        let has_image = |it: &Finding<'_>| image.is_some() && it.image == image;
        let has_parents = findings.iter().any(has_parent);
        let is_related =
            |it: &Finding<'_>| if has_parents { has_parent(it) } else { has_image(it) };
        let position = findings.iter().position(is_related).unwrap_or(findings.len());
        // A collage that was marked again joins the findings of all its parents.
        let related = findings.extract_if(.., |it| is_related(it)).collect_vec();
        let mut images = related.iter().map(|it| it.image).chain([image]).flatten();
        let image = if related.len() > 1 { image } else { images.next() };
        let copies = related.into_iter().flat_map(|it| it.copies).chain([view]).collect();
        findings.insert(position, Finding { image, copies });
    }
    findings
}

fn is_parent(parent: &RecordView, child: &RecordView) -> bool {
    let id = parent.record.mark.as_ref().map(|mark| mark.id);
    child.record.parents().iter().any(|it| Some(it.id) == id)
}

impl Finding<'_> {
    fn lines(&self, response: &TraceResponse, has_originals: bool) -> Vec<String> {
        let is_file = |view: &&RecordView| {
            response.matched == MatchKind::Exact && view.record.stego_sha256 == response.sha256
        };
        let file = self.copies.iter().copied().find(is_file);
        if let (Some(file), 1) = (file, self.copies.len()) {
            let facts = [Some(describe(file)), image_fact(file), Some("unchanged".into())];
            return vec![facts.into_iter().flatten().join("; ")];
        }
        let scores =
            || response.images.iter().flat_map(TracedImage::named).filter(|score| self.has(score));
        let chance = scores().filter_map(|score| score.chance).reduce(f64::max).or(response.chance);

        let is_chain = self.copies.windows(2).all(|pair| is_parent(pair[0], pair[1]));
        let mut copies = self.copies.iter().map(|view| self.describe(view, is_chain));
        let subject =
            if is_chain { copies.join(", ") } else { "the image combines several copies".into() };
        let partial = self.image.filter(|image| image.similarity < SIMILARITY_SHOWN);
        let facts = [
            Some(subject),
            self.copies.first().copied().and_then(image_fact),
            file.map(|file| format!("this exact file is the copy for {}", recipient(file))),
            self.image.and_then(|image| changes(&image.view)),
            partial.map(|image| {
                format!("only {} of it matches the recorded image", percent(image.similarity))
            }),
            chance.map(|chance| format!("by chance: {}", odds(chance))),
        ];
        let mut lines = vec![facts.into_iter().flatten().join("; ")];
        // The line of a chain has used up `copies`.
        lines.extend(copies.map(|copy| format!("  {copy}")));

        let is_informed = self.image.is_some_and(|it| it.detection == DetectionMode::Informed);
        let is_blind = !is_informed && file.is_none();
        if file.is_none() {
            lines.push(format!("  {}", self.proves(response)));
        }
        if is_blind && has_originals {
            lines.push("  not compared with its original, which was not among those given".into());
        } else if is_blind && partial.is_some() {
            lines.push("  add the original to confirm this before you act on it".into());
        } else if is_informed && partial.is_some() {
            lines.push("  the name holds only for that part; the rest was changed or added".into());
        }
        let advice = if is_informed { "" } else { "; add the original for stronger evidence" };
        for view in &self.copies {
            let own = scores().filter(|score| score.record == view.record.id);
            let chance = own.filter_map(|score| score.chance_if_forged).reduce(f64::min);
            if let Some(chance) = chance.filter(|it| *it > CHANCE_MIN && !is_file(view)) {
                let name = recipient(view);
                let odds = odds(chance);
                lines.push(format!("  for {name}, if the pattern was forged: {odds}{advice}"));
            }
        }
        lines
    }

    /// Returns true if `score` belongs to one of these copies.
    fn has(&self, score: &CopyScore) -> bool {
        self.copies.iter().any(|view| view.record.id == score.record)
    }

    /// Returns what the names prove. In a chain, each copy has an image of its own, and the weakest
    /// evidence counts.
    fn proves(&self, response: &TraceResponse) -> String {
        let images =
            || response.images.iter().filter(|image| image.named().any(|score| self.has(score)));
        let is_blind = images().any(|image| image.detection == DetectionMode::Blind);
        let detection = if is_blind { DetectionMode::Blind } else { DetectionMode::Informed };
        let evidence_pixels = images().map(|image| image.evidence_pixels).min().flatten();
        what_names_prove(self.copies.len(), detection, evidence_pixels)
    }

    /// Describes one of the copies. In a chain, its parent is the copy before it.
    fn describe(&self, view: &RecordView, is_chain: bool) -> String {
        let parents = self.copies.iter().filter(|parent| is_parent(parent, view));
        match parents.map(|parent| recipient(parent)).join(" and ").as_str() {
            "" => describe(view),
            _ if is_chain => format!("marked again for {} {}", recipient(view), origin(view)),
            parents => format!(
                "the copy for {parents}, marked again for {} {}",
                recipient(view),
                origin(view)
            ),
        }
    }
}

/// Returns a lead with its label, and below it what it refers to.
fn lead_lines(lead: &Lead, response: &TraceResponse) -> Vec<String> {
    let has_name = |view: &RecordView| {
        response.records.iter().any(|named| named.record.cover_sha256 == view.record.cover_sha256)
    };
    let is_other_image =
        response.is_traced() && lead.record.as_ref().is_some_and(|it| !has_name(it));
    let scope = if is_other_image { OTHER_IMAGE } else { "" };
    let label = match lead.kind {
        LeadKind::Unconfirmed | LeadKind::Unrecorded | LeadKind::Similar => "lead, not proof",
        LeadKind::Forgery => "probable forgery",
        LeadKind::Original => "not a copy",
    };
    let subject = match (lead.kind, &lead.record) {
        (LeadKind::Unconfirmed, Some(view)) => {
            let facts = [Some(describe(view)), image_fact(view)];
            Some(format!("unconfirmed: {}", facts.into_iter().flatten().join("; ")))
        }
        (LeadKind::Forgery, Some(view)) => Some(format!(
            "no evidence against the recipient: the misused watermark is from {}",
            describe(view)
        )),
        // The record stands only for its image. Its id would point at an uninvolved recipient.
        (_, Some(view)) if view.record.mark.is_some() => image_fact(view)
            .or_else(|| Some(format!("the original's SHA-256: {}", view.record.cover_sha256))),
        (_, Some(view)) => Some(format!("image: as in record {}", view.record.id)),
        (_, None) => lead.mark.map(|id| format!("watermark {id}")),
    };
    let subject = subject.map(|subject| format!("  {subject}"));
    [format!("{scope}{label}: {}", lead.message)].into_iter().chain(subject).collect()
}

/// Returns the recipient of a copy, or `nobody` for a record without a watermark.
pub fn recipient(view: &RecordView) -> &str {
    view.record.mark.as_ref().map_or("nobody", |mark| mark.display_recipient())
}

/// Describes a record by its recipient or method, its date and its id.
fn describe(view: &RecordView) -> String {
    match view.record.mark {
        Some(_) => format!("the copy made for {} {}", recipient(view), origin(view)),
        None => {
            format!("made by {} with {} {}", view.record.node, view.record.method, origin(view))
        }
    }
}

/// Names the image of a copy, if it has a title.
fn image_fact(view: &RecordView) -> Option<String> {
    Some(format!("image: {}", view.record.mark.as_ref()?.title.as_ref()?))
}

fn origin(view: &RecordView) -> String {
    format!("on {} (record {})", view.time.split('T').next().unwrap_or_default(), view.record.id)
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
    use stegcluster_fixtures::records::child_record;

    use super::*;
    use stegcluster_fixtures::traces::{UNCHANGED, copy, lead, naming};

    /// Returns the summary without the lines that say what a name proves.
    fn findings_in(response: &TraceResponse, has_originals: bool) -> Vec<String> {
        let mut lines = summary(response, has_originals);
        lines.retain(|line| !line.starts_with("  the image was made from"));
        lines
    }

    /// Returns those lines without their dates, and with the smallest odds shortened to `tiny`.
    fn text(response: &TraceResponse) -> String {
        let text = findings_in(response, false).join("\n");
        text.replace(" on 1970-01-01", "").replace(&odds(0.0), "tiny")
    }

    #[test]
    fn chain_is_one_line_in_order() {
        let anna = copy("anna", "a");
        let bob = child_record("bob", "bob", &anna);
        let chain = "the copy made for anna (record anna), marked again for bob (record bob); \
                     image: anna.jpg; ";
        assert_eq!(text(&naming(&[&[&anna, &bob]])), format!("{chain}by chance: tiny"));
        let mut exact = naming(&[&[&anna], &[&bob]]);
        (exact.matched, exact.sha256) = (MatchKind::Exact, bob.stego_sha256);
        let expected = format!("{chain}this exact file is the copy for bob; by chance: tiny");
        assert_eq!(text(&exact), expected);
        exact.records.remove(0);
        assert_eq!(text(&exact), "the copy made for bob (record bob); image: bob.jpg; unchanged");
    }

    #[test]
    fn collusion_and_collage_name_everybody() {
        let [anna, bob, carl] = [copy("anna", "a"), copy("bob", "a"), copy("carl", "c")];
        let mut response = naming(&[&[&anna, &bob], &[&carl]]);
        response.images[1].view.scale = 0.5;
        response.images[1].scores[0].chance_if_forged = Some(1e-4);
        let expected = "shows 2 marked images; add the originals to find more
the image combines several copies; image: anna.jpg; by chance: tiny
  the copy made for anna (record anna)
  the copy made for bob (record bob)
the copy made for carl (record carl); image: carl.jpg; scaled to 50 %; by chance: tiny
  for carl, if the pattern was forged: less than 1 in 10,000; add the original for stronger evidence";
        assert_eq!(text(&response), expected);
    }

    #[test]
    fn collage_that_was_marked_again_has_all_its_parents() {
        let [anna, bob] = [copy("anna", "a"), copy("bob", "b")];
        let mut carl = child_record("carl", "carl", &anna);
        let second = child_record("carl", "carl", &bob).parents()[0];
        carl.mark.as_mut().unwrap().parents.push(second);
        let text = text(&naming(&[&[&anna], &[&bob], &[&carl]]));
        assert!(text.starts_with("the image combines several copies; "), "{text}");
        assert!(text.ends_with("for anna and bob, marked again for carl (record carl)"), "{text}");
    }

    #[test]
    fn partial_match_is_shown() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.images[0].similarity = 0.4;
        let text = text(&response);
        assert!(text.contains("; only 40 % of it matches the recorded image; "), "{text}");
        assert!(text.ends_with("add the original to confirm this before you act on it"), "{text}");
    }

    #[test]
    fn partial_match_with_the_original_is_no_confirmation() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.images[0].detection = DetectionMode::Informed;
        let mut lines = |similarity| {
            response.images[0].similarity = similarity;
            findings_in(&response, true)
        };
        let partial = lines(0.794);
        assert!(partial[0].contains("; only 79 % of it matches"), "{partial:?}");
        assert!(partial[1].contains("the name holds only for that part"), "{partial:?}");
        let whole = lines(0.796);
        assert!(whole.len() == 1 && !whole[0].contains("only"), "{whole:?}");
    }

    #[test]
    fn name_without_its_original_says_so() {
        let lines = findings_in(&naming(&[&[&copy("anna", "a")]]), true);
        assert!(lines[1].contains("not compared with its original"), "{lines:?}");
    }

    #[test]
    fn leads_are_labelled_and_accuse_nobody() {
        let record = stegcluster_fixtures::records::mark_record("r1", "anna");
        let text = |kind| text(&lead(kind, &record));
        assert!(text(LeadKind::Unconfirmed).starts_with("lead, not proof: MESSAGE\n  unconfirmed"));
        assert!(text(LeadKind::Forgery).starts_with("probable forgery: MESSAGE\n  no evidence"));
        let similar = "lead, not proof: MESSAGE\n  image: r1.jpg";
        assert_eq!(text(LeadKind::Similar), similar);
    }

    #[test]
    fn lead_below_a_name_says_if_it_is_about_another_image() {
        let mut response = naming(&[&[&copy("anna", "a")]]);
        for (original, start) in [("a", "lead, not proof"), ("b", "for another image, lead")] {
            response.leads = lead(LeadKind::Unconfirmed, &copy("bob", original)).leads;
            assert!(findings_in(&response, false)[1].starts_with(start), "{}", text(&response));
        }
    }

    #[test]
    fn no_match_gives_the_next_step() {
        assert!(text(&naming(&[])).ends_with("add the original, or crop to the image"));
        assert!(!summary(&naming(&[]), true)[0].contains(ADD_ORIGINAL));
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
        for (detection, pixels, limit) in [
            (DetectionMode::Blind, None, "only a trace with the original checks for forgery"),
            (DetectionMode::Informed, None, "a thumbnail may have been enough"),
            (DetectionMode::Informed, Some(450), "reaches up to 450 pixels"),
        ] {
            response.images[0].detection = detection;
            response.images[0].evidence_pixels = pixels;
            let lines = summary(&response, false);
            assert!(
                lines[1].contains("from a smaller image of it that somebody published"),
                "{lines:?}"
            );
            assert!(lines[1].contains(limit), "{lines:?}");
            assert_eq!(needs_original(&response, &lines), detection == DetectionMode::Blind);
        }
    }
}
