//! `stegcluster trace`: finds out which records pictures belong to.

use std::path::PathBuf;
use std::process::ExitCode;

use serde::Serialize;

use super::backend::complain;
use super::files::{expand, is_picture, list, read};
use super::servers::ServersArgs;
use super::{exit, output};
use crate::api::codec::{Consistency, Match, RecordView, TraceResponse, TraceView};

/// Find out whose copy a picture is, even from a part or a screenshot
///
/// Looks for the exact file first, then for an invisible mark, which `stegcluster mark` makes. If
/// it finds neither, it lists records of similar pictures, which proves nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster trace leaked.png
  stegcluster trace --recursive downloads/
  stegcluster trace --json - < leaked.png")]
pub struct TraceArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Pictures, or folders of pictures. `-` is standard input; patterns such as '*.png' are
    /// expanded
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also search subfolders
    #[arg(long, short)]
    recursive: bool,
    /// Ask the first node that answers, even without a quorum
    #[arg(long)]
    stale: bool,
    /// Print a line of JSON for each picture
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Line<'a> {
    file: &'a str,
    #[serde(flatten)]
    answer: &'a TraceResponse,
}

/// Traces each picture.
///
/// # Errors
/// A pattern matches nothing, or a folder cannot be read.
pub fn run(args: &TraceArgs) -> anyhow::Result<ExitCode> {
    let mut pictures = Vec::new();
    for path in expand(&args.files)? {
        if path.is_dir() {
            let before = pictures.len();
            pictures.extend(list(&path, args.recursive, is_picture)?);
            anyhow::ensure!(pictures.len() > before, "{} has no pictures", path.display());
        } else {
            pictures.push(path);
        }
    }
    let client = args.servers.client_for_pictures()?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut code = exit::OK;
    for path in pictures {
        let file = path.display().to_string();
        let traced = read(&path).and_then(|picture| Ok(client.trace(0, &picture, consistency)?));
        let answer = match traced {
            Ok(answer) => answer.value,
            Err(error) => {
                code = complain(&file, &error);
                continue;
            }
        };
        output::print(&if args.json {
            serde_json::to_string(&Line { file: &file, answer: &answer })? + "\n"
        } else {
            format!("{file}: {}\n", sentence(&answer))
        });
        if !matches!(answer.matched, Match::Exact | Match::Mark) {
            code = code.max(exit::FAILED);
        }
    }
    Ok(ExitCode::from(code))
}

fn sentence(answer: &TraceResponse) -> String {
    let first = answer.records.first().map(named);
    match (answer.matched, first) {
        (Match::Exact, Some(first)) => format!("{first}; unchanged"),
        (Match::Mark, Some(first)) => {
            let changes = answer.view.as_ref().map_or_else(String::new, changes);
            format!("{first}; {changes}by chance: {}", odds(answer.chance.unwrap_or(1.0)))
        }
        (Match::Mark, None) => {
            "has a mark of this cluster, but the ledger has no record of it".to_owned()
        }
        (Match::LooksLike, Some(first)) => {
            let is_cover = |view: &RecordView| view.record.cover_sha256 == answer.sha256;
            let verdict = match answer.records.iter().any(is_cover) {
                true => "no copy, but the original of",
                false => "no mark was found; looks like",
            };
            match &answer.records[..] {
                [_] => format!("{verdict} {first}"),
                all => {
                    all.iter().fold(verdict.to_owned(), |text, view| text + "\n  " + &named(view))
                }
            }
        }
        (Match::Exact | Match::LooksLike | Match::None, _) => "not in the ledger".to_owned(),
    }
}

/// Describes a record's picture: for whom it was made, and when.
fn named(view: &RecordView) -> String {
    let (record, id) = (&view.record, &view.record.id);
    let day = view.time.split('T').next().unwrap_or_default();
    match &record.mark {
        Some(mark) => format!("the copy made for {} on {day} (record {id})", mark.recipient),
        None => format!("made by {} with {} on {day} (record {id})", record.node, record.method),
    }
}

/// Lists what was done to the marked picture, with a semicolon at the end. Returns an empty text if
/// nothing was done.
fn changes(view: &TraceView) -> String {
    let percent = |share: f64| format!("{:.0} %", share * 100.0);
    let is_changed = |factor: f64, least: f64| (factor - 1.0).abs() > least;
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
        changes.push(format!("turned by {:.0}°", view.degrees));
    }
    if changes.is_empty() { String::new() } else { changes.join(", ") + "; " }
}

/// Returns an upper limit of a probability in words: `less than 1 in 1,000,000,000`.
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
    fn changes_are_named_if_they_can_be_seen() {
        let view = TraceView {
            part: 1.0,
            scale: 1.001,
            degrees: 0.1,
            mirrored: false,
            aspect: 1.0,
            corners: None,
        };
        assert_eq!(changes(&view), "");
        let view = TraceView { part: 0.4, scale: 0.5, ..view };
        assert_eq!(changes(&view), "cropped to 40 %, scaled to 50 %; ");
        let view = TraceView { part: 1.0, scale: 1.0, degrees: -90.2, mirrored: true, ..view };
        assert_eq!(changes(&view), "mirrored, turned by -90°; ");
    }
}
