//! `stegcluster analyze`: runs LSB steganalysis on local images.

use std::path::PathBuf;

use serde::Serialize;
use stegcluster_api::record::escape_invisible;
use stegcluster_imaging::decode::probe;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_stego::analysis;
use stegcluster_types::analysis::{Analysis, RateEstimates, Verdict};

use super::failure;
use crate::exit;
use crate::shared::{files, output};

/// Run steganalysis on images, and estimate their LSB payload
///
/// Needs neither the cover nor a server. Finds every secret that `extract` reads without a
/// passphrase. In addition, four published estimators compute the fraction of samples
/// that carry payload bits: sample pairs, RS, weighted stego image (WS), and WS for a sequential
/// payload. They detect LSB replacement but not LSB matching (changes by plus or minus one), so
/// "nothing found" does not prove that an image is clean. They look at pixels, so a JPEG gets no verdict
/// about the secrets of other programs.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster analyze holiday.png
  stegcluster analyze --json *.png | jq .estimates.verdict")]
pub struct AnalyzeArgs {
    /// Images, or `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Print a line of JSON for each image, with the estimates of each colour channel
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct FileAnalysis {
    #[serde(skip)]
    file: String,
    #[serde(flatten)]
    analysis: Analysis,
    /// The rates mean nothing for a lossy image.
    #[serde(skip)]
    is_lossy: bool,
    /// What the result does not rule out, if it is negative.
    #[serde(skip_serializing_if = "Option::is_none")]
    caveat: Option<&'static str>,
}

/// Analyzes each file. Reports files that cannot be read, and continues with the others.
///
/// # Errors
/// A pattern matches nothing.
pub fn run(args: &AnalyzeArgs) -> anyhow::Result<exit::Code> {
    let mut results = Vec::new();
    let mut code = exit::OK;
    let failures = failure::for_each(&args.files, args.json, |file| {
        let bytes = files::read_image(file, DECODE_BYTES_MAX)?;
        let analysis = analysis::analyze(&bytes)?;
        let is_lossy = probe(&bytes)?.is_lossy;
        let is_found = analysis.estimates.verdict == Verdict::Found;
        if is_found {
            code = exit::NEGATIVE;
        }
        let caveat = (!is_lossy && !is_found).then_some(analysis::NEGATIVE_RESULT_CAVEAT);
        let result = FileAnalysis { file: file.display().to_string(), analysis, is_lossy, caveat };
        if args.json {
            output::print(&output::json_line(Some(file), None, &result)?);
        } else {
            results.push(result);
        }
        Ok(())
    });
    if !results.is_empty() {
        output::print(&table(&results));
        if let Some(caveat) = results.iter().find_map(|result| result.caveat) {
            output::print(&format!("\n{caveat}\n"));
        }
    }
    Ok(exit::worst(code, failures))
}

/// Headers of the columns that [`estimates_row`] appends.
pub(super) const ESTIMATES_HEADER: &[&str] = &["PAIRS", "RS", "WS", "FROM TOP", "VERDICT"];

fn table(results: &[FileAnalysis]) -> String {
    let header = [&["FILE", "SIZE", "SAMPLES"], ESTIMATES_HEADER].concat();
    let rows: Vec<Vec<String>> = results.iter().map(row).collect();
    output::table(&header, &rows)
}

fn row(result: &FileAnalysis) -> Vec<String> {
    let Analysis { width, height, channels, bits_per_sample, was_jpeg, estimates } =
        &result.analysis;
    let colour = if *channels == 1 { "grey" } else { "RGB" };
    let origin = if *was_jpeg { ", was a JPEG" } else { "" };
    let cells = vec![
        escape_invisible(&result.file),
        format!("{width}x{height}"),
        format!("{colour} {bits_per_sample}-bit{origin}"),
    ];
    estimates_row(cells, estimates, result.is_lossy)
}

/// Returns `cells` followed by the estimates.
pub(super) fn estimates_row(
    mut cells: Vec<String>,
    estimates: &RateEstimates,
    is_lossy: bool,
) -> Vec<String> {
    let rates =
        [estimates.sample_pairs.rate, estimates.rs.rate, estimates.ws.rate, estimates.ws_from_top];
    cells.extend(rates.map(|rate| if is_lossy { "-".to_owned() } else { percent(rate) }));
    cells.push(verdict(estimates));
    cells
}

fn verdict(estimates: &RateEstimates) -> String {
    match (estimates.verdict, estimates.likely_rate) {
        _ if estimates.extractable => {
            "found: `extract` reads a secret without a passphrase".to_owned()
        }
        (Verdict::Found, Some(rate)) if rate == estimates.ws_from_top => {
            format!("about {} of samples carry bits, starting at the top", percent(rate))
        }
        (Verdict::Found, rate) => {
            format!("about {} of samples carry bits", percent(rate.unwrap_or(estimates.ws.rate)))
        }
        (Verdict::Nothing, _) => "nothing found".to_owned(),
        (Verdict::Doubtful, _) => "doubtful: the estimates disagree".to_owned(),
        (Verdict::Unknown, _) => "no verdict: a lossy image may hide any secret".to_owned(),
        (Verdict::Unreadable, _) => "too few usable samples".to_owned(),
    }
}

/// Formats a rate as a percentage, with one decimal below 10 %.
fn percent(rate: f64) -> String {
    let percent = rate * 100.0;
    // Avoid `-0.0 %`.
    if percent.abs() < 0.05 {
        "0.0 %".to_owned()
    } else if percent.abs() < 9.95 {
        format!("{percent:.1} %")
    } else {
        format!("{percent:.0} %")
    }
}
