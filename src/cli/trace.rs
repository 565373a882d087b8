//! `stegcluster trace`: matches images to ledger records.

use std::path::PathBuf;

use itertools::Itertools as _;
use serde::Serialize;

use super::batch::Batch;
use super::files::{EscapedPath as _, read};
use super::servers::ServersArgs;
use super::{exit, output};
use crate::api::codec::{Consistency, MatchKind, RecordView, TraceGeometry, TraceResponse};

/// Trace a watermarked image to its recipient, even from a crop or a screenshot
///
/// Tries an exact match first, then the watermark that `stegcluster mark` embeds. If both fail,
/// lists the records of similar images. Similarity is not evidence of origin.
///
/// Reads JPEG, PNG, WebP, HEIC, AVIF, JPEG XL, TIFF, GIF and BMP. In a directory, it recognises
/// images by their content, and names the files that it skips.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster trace leaked.png
  stegcluster trace --recursive downloads/
  stegcluster trace --json - < leaked.png")]
pub struct TraceArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images or directories; accepts glob patterns, and `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also search subdirectories
    #[arg(long, short)]
    recursive: bool,
    /// Allow a stale read from the first node that responds, even without a quorum
    #[arg(long)]
    stale: bool,
    /// Print a line of JSON for each image
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct TraceOutput<'a> {
    file: &'a str,
    #[serde(flatten)]
    response: &'a TraceResponse,
}

/// Traces each image. A failure does not stop the rest.
///
/// # Errors
/// A pattern matches nothing.
pub fn run(args: &TraceArgs) -> anyhow::Result<exit::Code> {
    let mut batch = Batch::new(&args.files, args.recursive)?;
    let client = args.servers.image_client()?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let (mut traced, mut untraced) = (0, 0);
    batch.run(|_, image| {
        let path = &image.path;
        let response = client.trace(0, &read(path)?, consistency)?.value;
        output::print(&if args.json {
            let file = &path.to_string_lossy();
            serde_json::to_string(&TraceOutput { file, response: &response })? + "\n"
        } else {
            format!("{}: {}\n", path.escaped(), summary(&response))
        });
        response.warnings.iter().for_each(|warning| output::warn(path, warning));
        let is_match = matches!(response.matched, MatchKind::Exact | MatchKind::Mark);
        *(if is_match && !response.records.is_empty() { &mut traced } else { &mut untraced }) += 1;
        Ok(())
    });
    let code = batch.finish(&format!("{traced} traced, {untraced} not traced"), args.json);
    Ok(code.max(if untraced > 0 { exit::FAILED } else { exit::OK }))
}

fn summary(response: &TraceResponse) -> String {
    let first = response.records.first().map(describe);
    match (response.matched, first) {
        (MatchKind::Exact, Some(first)) => format!("{first}; unchanged"),
        (MatchKind::Mark, Some(first)) => {
            let changes = response.view.as_ref().map_or_else(String::new, changes);
            let odds = odds(response.chance.unwrap_or(1.0));
            let claim = response.records.get(1).map_or_else(String::new, |other| {
                let intro = match other.record.mark {
                    Some(_) => "another record claims this exact file:",
                    None => "this exact file was",
                };
                format!("\n  {intro} {}", describe(other))
            });
            format!("{first}; {changes}by chance: {odds}{claim}")
        }
        (MatchKind::Mark, None) => {
            "has a watermark of this cluster, but the ledger has no record of it".to_owned()
        }
        (MatchKind::Similar, Some(_)) => {
            let is_cover = |view: &RecordView| view.record.cover_sha256 == response.sha256;
            let verdict = match response.records.iter().any(is_cover) {
                true => "not a copy, but the original of",
                false => "no watermark found; similar to",
            };
            let separator = if response.records.len() == 1 { " " } else { "\n  " };
            let records = response.records.iter().map(describe).join(separator);
            format!("{verdict}{separator}{records}")
        }
        (MatchKind::None, _) if response.ledger_empty => {
            "the ledger is empty; check --servers and the node's --data-dir, or restore a backup"
                .to_owned()
        }
        (MatchKind::Exact | MatchKind::Similar | MatchKind::None, _) => {
            "not in the ledger".to_owned()
        }
    }
}

/// Describes a record by its recipient or method, its date and its id.
fn describe(view: &RecordView) -> String {
    let (record, id) = (&view.record, &view.record.id);
    let day = view.time.split('T').next().unwrap_or_default();
    match &record.mark {
        Some(mark) => {
            format!("the copy made for {} on {day} (record {id})", mark.display_recipient())
        }
        None => format!("made by {} with {} on {day} (record {id})", record.node, record.method),
    }
}

/// Lists the detected geometric transforms, followed by `; `. Empty if there are none.
fn changes(view: &TraceGeometry) -> String {
    let percent = |share: f64| format!("{:.0} %", share * 100.0);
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
    if changes.is_empty() { String::new() } else { changes.join(", ") + "; " }
}

/// Formats an upper bound on a probability, such as `less than 1 in 1,000,000,000`.
fn odds(chance: f64) -> String {
    let zeros = (-chance.max(1e-9).log10() + 1e-6).floor().max(0.0) as usize;
    format!("less than 1 in 1{}{}", "0".repeat(zeros % 3), ",000".repeat(zeros / 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odds_are_round_numbers() {
        assert_eq!(odds(1e-30), "less than 1 in 1,000,000,000");
        assert_eq!(odds(3e-9), "less than 1 in 100,000,000");
        assert_eq!(odds(0.001), "less than 1 in 1,000");
    }

    #[test]
    fn only_significant_changes_are_listed() {
        let view = TraceGeometry {
            part: 1.0,
            scale: 1.001,
            degrees: 0.1,
            mirrored: false,
            aspect: 1.0,
            corners: None,
        };
        assert_eq!(changes(&view), "");
        let view = TraceGeometry { part: 0.4, scale: 0.5, ..view };
        assert_eq!(changes(&view), "cropped to 40 %, scaled to 50 %; ");
        let view = TraceGeometry { part: 1.0, scale: 1.0, degrees: -90.2, mirrored: true, ..view };
        assert_eq!(changes(&view), "mirrored, rotated by -90°; ");
    }
}
