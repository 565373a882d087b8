//! Turns the result of a trace into one printable web page, without scripts or external resources.
//!
//! Names, titles and messages are untrusted. `maud` escapes their markup. They must also pass
//! [`escape_invisible`], because an invisible character could reorder a line.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use maud::{Html, html};
use stegcluster_api::codec::RecordView;
use stegcluster_api::ident::counted;
use stegcluster_api::record::{Recipient, TIME_MS_MAX, escape_invisible};
use stegcluster_api::trace::{CopyScore, DetectionMode, MatchKind, TraceResponse, TracedImage};
use stegcluster_imaging::preview::Preview;
use stegcluster_types::{Digest, ForgeryCheck};

use super::frame::{self, facts};
use super::redaction::without_other_recipients;
use super::text::{Entry, Summary, changes, odds, percent, recipient, summary};
use crate::plot::{Axis, Figure, Series, SeriesStyle, colours};

const LEAK_SIDE_PIXELS_MAX: u32 = 1600;
/// An original has no watermark, so the page shows it too small to be of use.
const ORIGINAL_SIDE_PIXELS_MAX: u32 = 128;
/// An original is also scaled down by at least this factor, because it may be small itself.
const ORIGINAL_REDUCTION_MIN: u32 = 4;
/// Up to this many copies, the plot has a label for each on its axis.
const AXIS_NAMES_MAX: usize = 8;
/// The table lists this many of the best scores, and every named copy.
const TABLE_SCORES: usize = 10;

const LIMITS: [&str; 7] = [
    "A match shows that the image has the watermark of the recipient's copy. It may come from the \
     copy itself, or from a version of it that somebody published. It does not prove who leaked it.",
    "Anybody who has the recipient's copy, or a large version of it that was published, can pass \
     it on. They can also forge an image that is traced to that recipient. A trace cannot detect \
     a forgery that was made from the copy or from a large version.",
    "The content may have been changed, and a trace compares colours only if it has the original. \
     A watermark can also be moved into an image that looks alike. So compare the leak with the \
     original yourself.",
    "Whoever has the cluster's watermark key can forge any recipient's copy.",
    "The probabilities say only how likely a match is by pure coincidence. They are not the \
     probability that a recipient is innocent.",
    "A lead is not proof. A recipient who is not named may still have leaked the image, because \
     edits can remove a watermark.",
    "This page is not signed. To check it, trace the same file again. The SHA-256 above \
     identifies that file.",
];

/// The evidence for one traced file.
pub struct Report<'a> {
    /// The name of the traced file.
    pub name: &'a str,
    /// The bytes of the traced file, from which the page makes a preview.
    pub file: &'a [u8],
    /// The originals that the user passed, by their digest.
    pub originals: &'a BTreeMap<Digest, &'a [u8]>,
    /// The result of tracing `file`.
    pub response: &'a TraceResponse,
    /// The recipients in the ledger that one of [`crate::possible_recipients`] selects.
    pub recipients_in_titles: &'a [Recipient],
    /// True if the ledger was read without a quorum check.
    pub is_stale: bool,
    /// The time of the trace, in milliseconds since 1970.
    pub time_ms: u64,
}

impl Report<'_> {
    /// Returns the page, which can be handed to the accused: it has only the recipients that the
    /// trace names. An image that cannot be decoded is replaced by a note.
    pub fn html(&self) -> String {
        Report {
            response: &without_other_recipients(self.response, self.recipients_in_titles),
            ..*self
        }
        .render()
    }

    fn render(&self) -> String {
        let response = self.response;
        let summary = summary(response);
        let (other_images, entries): (Vec<_>, Vec<_>) =
            summary.entries.iter().partition(|entry| entry.is_other_image);
        let body = html! {
            (self.header(&summary))
            main {
                (self.figures())
                h2 { "The evidence" }
                div class="evidence" { (paragraphs(&entries)) }
                @if !other_images.is_empty() {
                    h2 { "Other images in the file" }
                    (paragraphs(&other_images))
                }
                @for (number, image) in (1..).zip(&response.images) {
                    (image_section(number, image))
                }
                @if response.is_traced() {
                    h2 { "Records" }
                    @for view in &response.records { (record_table(view)) }
                }
                @if !response.warnings.is_empty() {
                    h2 { "Warnings" }
                    (list(&response.warnings.iter().map(|it| &it.message).collect::<Vec<_>>()))
                }
                h2 { "This trace" }
                (self.provenance())
                h2 { "Limits" }
                (list(&LIMITS))
            }
        };
        frame::page(&format!("Trace of {}", self.name), &body)
    }

    /// Returns the verdict, and what it does not mean.
    fn header(&self, summary: &Summary) -> Html {
        let response = self.response;
        let copies = response.records.iter().filter(|view| view.record.mark.is_some());
        let names = copies.map(recipient).collect_vec();
        let verdict = match (response.is_traced(), &names[..], response.matched) {
            (true, [], _) => "Made by this cluster, without a recipient".to_owned(),
            (true, ..) => capitalised(summary.entries.first().map_or("", |it| &it.headline)),
            (false, _, MatchKind::Forgery) => {
                "Nobody is named: the watermark does not match the image".to_owned()
            }
            (false, _, MatchKind::Lead) => "Nobody is named: a lead, not proof".to_owned(),
            (false, ..) => "Nobody is named".to_owned(),
        };
        let caution = match (response.is_traced(), names.is_empty()) {
            (true, true) => "Its record names nobody.",
            (true, false) => {
                "This does not prove who leaked it. Read the evidence and the limits below before you act."
            }
            (false, _) => {
                "A recipient may still have leaked the image, because edits can remove a watermark."
            }
        };
        html! {
            header class=(if response.is_traced() { "traced" } else { "untraced" }) {
                p class="quiet" { "Trace of " (escape_invisible(self.name)) }
                h1 { (escape_invisible(&verdict)) }
                p { (caution) }
            }
        }
    }

    /// Returns the traced file with the outline of each image, and beside it the originals.
    fn figures(&self) -> Html {
        let images = &self.response.images;
        let outlines = |size: [u32; 2]| {
            html! {
                @for (number, image) in (1..).zip(images) {
                    (polygon(&image.outline))
                    @if images.len() > 1 { (label(number, &image.outline, size)) }
                }
            }
        };
        let size = self.response.size.unwrap_or_default();
        let has_outline = images.iter().any(|image| is_visible(&image.outline, size));
        let note = if has_outline { ". An outline shows where an image lies." } else { "" };
        let caption = format!("The traced file, {}{note}", self.name);
        // A recorded image without anybody's watermark may be the original.
        let side_pixels_max = match self.response.matched {
            MatchKind::Similar => original_side_pixels(size),
            _ => LEAK_SIDE_PIXELS_MAX,
        };
        let traced_file = figure(self.file, side_pixels_max, &caption, outlines);
        html! {
            div class="figures" {
                (traced_file)
                @for (number, image) in (1..).zip(images) {
                    @if let Some(original) = self.originals.get(&image.original_sha256) {
                        (original_figure(number, image, original))
                    }
                }
            }
        }
    }

    fn provenance(&self) -> Html {
        let TraceResponse { sha256, head, size, .. } = self.response;
        let size = size.map_or_else(String::new, |[x, y]| format!(", {x} × {y} pixels"));
        let now = UNIX_EPOCH + Duration::from_millis(self.time_ms.min(TIME_MS_MAX));
        let stale = if self.is_stale { "; a stale read, so records may be missing" } else { "" };
        let rows = [
            ("File", format!("{}, {}{size}", self.name, counted(self.file.len(), "byte"))),
            ("File's SHA-256", sha256.to_string()),
            ("Ledger", format!("{}{stale}", counted(head.records, "record"))),
            ("Head of its hash chain", head.hash.to_string()),
            ("Date", humantime::format_rfc3339_seconds(now).to_string()),
            ("Written by", format!("stegcluster {}", env!("CARGO_PKG_VERSION"))),
        ];
        facts(None, &rows)
    }
}

/// Returns the original of an image, and highlights the part that the traced file shows.
fn original_figure(number: usize, image: &TracedImage, original: &[u8]) -> Html {
    let corners = image.view.corners;
    let overlay = |[width, height]: [u32; 2]| {
        let Some(corners) = corners else { return Html::default() };
        let outside = format!("M0,0H{width}V{height}H0Z M{}Z", points(&corners));
        html! {
            path d=(outside) {}
            (polygon(&corners))
        }
    };
    let note = corners.map_or("", |_| " Parts outside the traced file are pale.");
    let caption = format!("The original of image {number}, at a very low resolution.{note}");
    figure(original, original_side_pixels([image.width, image.height]), &caption, overlay)
}

/// Returns the longer side of the picture of an unmarked image of this size.
fn original_side_pixels([width, height]: [u32; 2]) -> u32 {
    (width.max(height) / ORIGINAL_REDUCTION_MIN).clamp(1, ORIGINAL_SIDE_PIXELS_MAX)
}

fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

/// Returns an image with a caption. `overlay` gets its upright size, and returns SVG in its pixels.
fn figure(
    file: &[u8],
    side_pixels_max: u32,
    caption: &str,
    overlay: impl FnOnce([u32; 2]) -> Html,
) -> Html {
    let caption = escape_invisible(caption);
    let content = match Preview::new(file, side_pixels_max) {
        Ok(Preview { jpeg, source_size: [width, height] }) => {
            let view_box = format!("0 0 {width} {height}");
            let url = format!("data:image/jpeg;base64,{}", STANDARD.encode(jpeg));
            html! {
                svg viewBox=(view_box) role="img" aria-label=(caption) {
                    svg width=(width) height=(height) {
                        image width=(width) height=(height) preserveAspectRatio="none" href=(url) {}
                        (overlay([width, height]))
                    }
                }
            }
        }
        Err(error) => html! {
            p { "This image cannot be shown: " (escape_invisible(&error.to_string())) }
        },
    };
    html! { figure { (content) figcaption { (caption) } } }
}

fn points(corners: &[[f64; 2]; 4]) -> String {
    corners.iter().map(|[x, y]| format!("{x:.1},{y:.1}")).join(" ")
}

/// Returns true if a side of the outline runs through the traced file, and not along its edge.
fn is_visible(corners: &[[f64; 2]; 4], size: [u32; 2]) -> bool {
    /// The share of the file's side within which a line counts as its edge.
    const MARGIN: f64 = 0.01;
    let is_beyond_an_edge = |(from, to): (&[f64; 2], &[f64; 2])| {
        [0, 1].into_iter().any(|axis| {
            let shares = [from[axis], to[axis]].map(|value| value / f64::from(size[axis]));
            shares.iter().all(|share| *share < MARGIN)
                || shares.iter().all(|share| *share > 1.0 - MARGIN)
        })
    };
    !corners.iter().circular_tuple_windows().all(is_beyond_an_edge)
}

/// Returns an outline that is visible on light and on dark pixels.
fn polygon(corners: &[[f64; 2]; 4]) -> Html {
    let points = points(corners);
    html! {
        polygon class="halo" points=(points) {}
        polygon points=(points) {}
    }
}

/// Returns the number of an image, in the middle of its visible part.
fn label(number: usize, corners: &[[f64; 2]; 4], size: [u32; 2]) -> Html {
    let [x, y] = [0, 1].map(|axis| {
        corners.iter().map(|corner| corner[axis].clamp(0.0, size[axis].into()) / 4.0).sum::<f64>()
    });
    let font_size = f64::from(size[0].max(size[1])) / 16.0;
    let rounded = |value: f64| format!("{value:.1}");
    html! { text x=(rounded(x)) y=(rounded(y)) font-size=(rounded(font_size)) { (number) } }
}

fn image_section(number: usize, image: &TracedImage) -> Html {
    let title = image.title.as_ref().map_or_else(String::new, |title| format!(": {title}"));
    let detection = match image.detection {
        DetectionMode::Blind => "blind: without the original",
        DetectionMode::Informed => "informed: the file was compared with the original",
    };
    let unchanged = || "neither cropped, scaled nor rotated".to_owned();
    let names = image.named().map(score_name).join("; ");
    let result = if names.is_empty() { "nobody is named".into() } else { format!("names {names}") };
    let mut rows = vec![
        ("Result", result),
        ("Original", format!("{} × {} pixels", image.width, image.height)),
        ("Original's SHA-256", image.original_sha256.to_string()),
        ("Detection", detection.to_owned()),
        ("Changes", changes(&image.view).unwrap_or_else(unchanged)),
        ("Similarity", format!("{} of the visible part matches", percent(image.similarity))),
    ];
    rows.extend(
        image.forgery_check.map(|check| ("Fine detail", describe_detail(check).to_owned())),
    );
    let explanation = format!(
        "The watermark of each copy has two parts: a fingerprint, and a periodic pattern that is \
         easier to forge. A score says how clearly that part was found, in standard deviations, \
         so an uninvolved copy scores near 0. A recipient is named if the fingerprint scores at \
         least {:.1}. If the pattern points at the same copy, a fingerprint score of {:.1} is \
         enough.",
        image.threshold, image.confirmation_threshold
    );
    html! {
        h2 { "Image " (number) (escape_invisible(&title)) }
        (facts(None, &rows))
        figure {
            (plot(image).html())
            figcaption { (explanation) }
        }
        (score_table(&image.scores))
    }
}

fn describe_detail(check: ForgeryCheck) -> &'static str {
    match check {
        ForgeryCheck::NotChecked => "not examined, because that needs the original",
        ForgeryCheck::Thumbnail => {
            "the watermark was found only in coarse detail, which a thumbnail of the copy has \
             too. So somebody who had only a thumbnail could have forged this image"
        }
        ForgeryCheck::LargerPost => {
            "the watermark was also found in fine detail that a thumbnail of 400 pixels lacks. So \
             a forger would have needed more than such a thumbnail: a larger version of the copy, \
             or a crop of it"
        }
    }
}

fn score_name(score: &CopyScore) -> &str {
    if !score.named {
        return "not disclosed";
    }
    score.recipient.as_ref().map_or(Recipient::ERASED, Recipient::as_str)
}

/// The x axis of the plot of the scores.
struct ScoreAxis {
    axis: Axis,
    /// The position of the best score.
    first_x: f64,
    /// Where the lines of the thresholds begin and end.
    ends: [f64; 2],
}

impl ScoreAxis {
    fn by_name(scores: &[CopyScore]) -> Self {
        let label = |(rank, score): (usize, &CopyScore)| {
            if score.named { score_name(score).to_owned() } else { format!("#{rank}") }
        };
        let names = (1..).zip(scores).map(label).collect();
        Self {
            axis: Axis::categorical("Copies, best first", names),
            first_x: 0.0,
            ends: [-0.6, scores.len().max(1) as f64 - 0.4],
        }
    }

    /// Returns a logarithmic axis, which keeps the best of `count` scores apart.
    fn by_rank(count: usize) -> Self {
        Self {
            axis: Axis::logarithmic("Copies by rank, best first"),
            first_x: 1.0,
            ends: [1.0, count as f64],
        }
    }
}

/// Plots the fingerprint scores.
fn plot(image: &TracedImage) -> Figure {
    let count = image.scores.len();
    let has_names = count <= AXIS_NAMES_MAX;
    let layout =
        if has_names { ScoreAxis::by_name(&image.scores) } else { ScoreAxis::by_rank(count) };
    let dots = |name: &str, named: bool, colour| {
        let scores = image.scores.iter().enumerate().filter(|(_, score)| score.named == named);
        let points =
            scores.map(|(index, it)| (layout.first_x + index as f64, it.fingerprint.into()));
        let style = if named || has_names { SeriesStyle::LargeDots } else { SeriesStyle::Dots };
        Series { name: name.to_owned(), colour, style, points: points.collect() }
    };
    let level = |name: &str, level: f32, colour| Series {
        name: format!("{name}: {level:.1}"),
        colour,
        style: SeriesStyle::Line,
        points: layout.ends.map(|x| (x, level.into())).into(),
    };
    let series = vec![
        level("threshold", image.threshold, colours::GREY),
        level("threshold with the pattern", image.confirmation_threshold, colours::ORANGE),
        dots("not named", false, colours::BLUE),
        dots("named", true, colours::RED),
    ];
    let scored = format!("{} {}", image.copies, if image.copies == 1 { "copy" } else { "copies" });
    let is_cut = image.copies > count as u64;
    let shown = if is_cut { format!(", the best {count} shown") } else { String::new() };
    let title =
        format!("Fingerprint scores: {scored} scored{shown}, {} named", image.named().count());
    let y = Axis { min: Some(-3.0), ..Axis::from_zero(title) };
    Figure { x: layout.axis, y, series, events: Vec::new() }
}

// A phone shows these two columns of the scores as labelled lines below each row.
const CHANCE: &str = "Chance of a coincidence";
const CHANCE_IF_FORGED: &str = "If the pattern was forged";

fn score_table(scores: &[CopyScore]) -> Html {
    const HEADER: [&str; 7] =
        ["Rank", "Recipient", "Fingerprint", "Pattern", "Named", CHANCE, CHANCE_IF_FORGED];
    let listed = (1..).zip(scores).filter(|(rank, score)| *rank <= TABLE_SCORES || score.named);
    html! {
        div class="scores" role="group" aria-label="The best scores" tabindex="0" {
            table {
                caption { "The best scores" }
                thead { tr { @for name in HEADER { th { (name) } } } }
                @for (rank, score) in listed { (score_row(rank, score)) }
            }
        }
    }
}

fn score_row(rank: usize, score: &CopyScore) -> Html {
    html! {
        tr class=[score.named.then_some("named")] {
            td { (rank) }
            td { (escape_invisible(score_name(score))) }
            td { (format!("{:.1}", score.fingerprint)) }
            td { (format!("{:.1}", score.pattern)) }
            td { @if score.named { "yes" } @else { "no" } }
            td data-label=(CHANCE) { (score.chance.map(odds).unwrap_or_default()) }
            td data-label=(CHANCE_IF_FORGED) { (score.chance_if_forged.map(odds).unwrap_or_default()) }
        }
    }
}

fn record_table(view: &RecordView) -> Html {
    let record = &view.record;
    let token = record.by.as_ref().map_or_else(String::new, |by| format!(" with the token {by}"));
    let mut rows = vec![
        ("Record", record.id.to_string()),
        ("Created", format!("{} on {}{token}", view.time, record.node)),
    ];
    if let Some(mark) = &record.mark {
        rows.extend(mark.title.as_ref().map(|title| ("Title", title.to_string())));
        rows.push(("Watermark", format!("{}, made with the key {}", mark.id, mark.key)));
        let parents = mark.parents.iter().map(|it| format!("the copy with watermark {}", it.id));
        rows.extend(parents.map(|parent| ("Marked again from", parent)));
    }
    rows.push(("Original's SHA-256", record.cover_sha256.to_string()));
    rows.push(("Result's SHA-256", record.stego_sha256.to_string()));
    let caption = match record.mark {
        Some(_) => format!("The copy for {}", recipient(view)),
        None => format!("An image made with {}", record.method),
    };
    facts(Some(&caption), &rows)
}

/// Returns entries of the summary. Each is a line, followed by its details.
fn paragraphs(entries: &[&Entry]) -> Html {
    html! {
        @for entry in entries {
            p { (escape_invisible(&entry.headline)) }
            @for detail in &entry.details { p class="detail" { (escape_invisible(detail)) } }
        }
    }
}

fn list(items: &[impl AsRef<str>]) -> Html {
    html! { ul { @for item in items { li { (escape_invisible(item.as_ref())) } } } }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::trace::LeadKind;
    use stegcluster_fixtures::images::PHOTO;
    use stegcluster_fixtures::traces::{copy, lead, naming};

    use super::*;

    fn html(name: &str, file: &[u8], response: &TraceResponse) -> String {
        let originals = &BTreeMap::from([(Digest::sha256(b"a"), PHOTO)]);
        let response = &stegcluster_fixtures::traces::with_findings(response, true);
        Report {
            name,
            file,
            originals,
            response,
            recipients_in_titles: &[],
            is_stale: false,
            time_ms: 0,
        }
        .html()
    }

    #[test]
    fn untrusted_text_is_escaped_everywhere() {
        const HOSTILE: &str = "\"><script>&";
        let mut record = copy("anna", "a");
        let mark = record.mark.as_mut().unwrap();
        (mark.recipient, mark.title) = (HOSTILE.parse().ok(), HOSTILE.parse().ok());
        let mut response = naming(&[&[&record]]);
        response.leads = lead(LeadKind::Forgery, &record).leads;
        response.leads[0].message = format!("{HOSTILE}\u{202e}");
        response
            .warnings
            .push(stegcluster_types::Warning::new("hostile", format!("{HOSTILE}\u{202e}")));
        let page = html(&format!("{HOSTILE}\u{202e}"), PHOTO, &response);
        assert!(!page.contains("<script") && !page.contains('\u{202e}'));
        assert!(page.contains(
            "<h1>Has the watermark of the copy made for &quot;&gt;&lt;script&gt;&amp;</h1>"
        ));
        let links = page.split("href=").skip(1).collect_vec();
        assert!(links.len() == 2 && links.iter().all(|link| link.starts_with("\"data:image/")));
    }

    #[test]
    fn forgery_names_nobody_and_a_corrupt_file_gets_a_note() {
        let page = html("leak.png", b"corrupt", &lead(LeadKind::Forgery, &copy("anna", "a")));
        assert!(
            page.contains("<h1>Nobody is named: the watermark does not match the image</h1>"),
            "{page}"
        );
        assert!(page.contains("cannot be shown") && !page.contains("<h2>Records"), "{page}");
    }

    #[test]
    fn lead_for_another_image_is_not_part_of_the_verdict() {
        let mut other = copy("bob", "other");
        other.cover_sha256 = Digest::sha256(b"other");
        let mut response = naming(&[&[&copy("anna", "a")]]);
        response.leads = lead(LeadKind::Similar, &other).leads;
        let page = html("leak.png", b"", &response);
        let (verdict, rest) = page.split_once("Other images in the file").unwrap();
        assert!(!verdict.contains("not proof") && rest.contains("lead, not proof"), "{page}");
        assert!(!page.contains(&format!("record {}", other.id)), "{page}");
    }

    #[test]
    fn page_has_only_the_named_recipients() {
        let mut response =
            naming(&[&[&copy("anna", "a"), &copy("bob", "a")], &[&copy("eve", "e")]]);
        response.records.truncate(1);
        response.images[0].scores[1].named = false;
        response.images[1].scores[0].named = false;
        for (kind, name) in [(LeadKind::Unconfirmed, "carl"), (LeadKind::Forgery, "dora")] {
            response.leads.extend(lead(kind, &copy(name, "a")).leads);
        }
        response.file_record = Some(copy("fritz", "a").into());
        let page = html("leak.png", b"", &response);
        let text = page.split("data:image").map(|it| it.split_once('"').unwrap().1).join("");
        assert!(text.contains("made for anna") && text.contains("lead, not proof"), "{text}");
        for name in ["bob", "carl", "dora", "eve.", ">eve", "fritz"] {
            assert!(!text.contains(name), "{name}: {text}");
        }
    }

    #[test]
    fn unmarked_image_is_only_a_thumbnail() {
        let sides = |response: &TraceResponse| {
            let page = html("leak.png", PHOTO, response);
            let images = page.split("base64,").skip(1).map(|it| it.split('"').next().unwrap());
            let files = images.map(|it| STANDARD.decode(it).unwrap());
            files.map(|it| Preview::new(&it, u32::MAX).unwrap().source_size[0]).collect_vec()
        };
        let mut named = naming(&[&[&copy("anna", "a")]]);
        (named.images[0].width, named.images[0].height) = (4000, 3000);
        assert_eq!(sides(&named), [512, 128]);
        let mut original = lead(LeadKind::Original, &copy("anna", "a"));
        (original.matched, original.size) = (MatchKind::Similar, Some([512, 512]));
        assert_eq!(sides(&original), [128]);
        assert_eq!(original_side_pixels([200, 160]), 50);
    }

    #[test]
    fn page_opens_with_its_verdict_and_its_picture() {
        let page = html("leak.png", PHOTO, &naming(&[&[&copy("anna", "a")]]));
        let (beginning, rest) = page.split_once("<figure").unwrap();
        assert_eq!(beginning.matches("anna").count(), 1, "{beginning}");
        assert!(
            beginning.contains("does not prove who leaked it") && rest.contains("made for anna")
        );
    }

    #[test]
    fn outline_is_visible_only_if_it_crosses_the_file() {
        let outline = |left, right| [[left, 0.0], [right, 0.0], [right, 100.0], [left, 100.0]];
        let is_shown = |left, right| is_visible(&outline(left, right), [200, 100]);
        assert!(!is_shown(0.0, 200.0) && !is_shown(-50.0, 300.0) && is_shown(-50.0, 120.0));
    }

    #[test]
    fn plot_shows_every_score_and_the_table_only_the_best() {
        let mut image = naming(&[&[&copy("anna", "a")]]).images.remove(0);
        let other = CopyScore { named: false, fingerprint: -1.0, ..image.scores[0].clone() };
        image.scores.resize(1000, other);
        let widths = 2;
        assert_eq!(plot(&image).html().into_string().matches("<circle").count(), 1000 * widths);
        let table = score_table(&image.scores).into_string();
        assert_eq!(table.matches("<tr").count(), 1 + TABLE_SCORES);
        image.scores.clear();
        assert!(plot(&image).html().into_string().contains("threshold: 6.5"));
    }
}
