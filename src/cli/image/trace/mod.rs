//! `stegcluster trace`: finds the recipients of leaked images.
//!
//! The node searches. `originals` gives it the files that the user has named, and `listed` those
//! that an earlier version has listed. `stegcluster_report` words each result, and `overview` ends
//! the output for several images.

mod listed;
mod originals;
mod overview;
mod references;

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::trace::{MatchKind, TraceResponse};
use stegcluster_delivery::selection::ChosenImage;
use stegcluster_imaging::format;
use stegcluster_ops::advice;
use stegcluster_ops::client::Client;
use stegcluster_platform::clock;
use stegcluster_report::possible_recipients;
use stegcluster_report::{Report, summary};
use stegcluster_types::{Remedy, Warning};

use self::originals::Originals;
use self::overview::ImageResult;
use super::batch::{Batch, Job, Messages, NOT_AN_IMAGE, Processed, Scope};
use crate::exit;
use crate::files::{self, EscapedPath as _};
use crate::flags::servers::{ServersArgs, watermark_client};
use crate::output;
use crate::output::destination::Destination;

const BLIND_CAVEAT: &str = "no original was used, so the check for forgeries was skipped; before you accuse anybody, \
     trace again without --blind";

/// Trace a leaked image, or a crop of it, to its recipient
///
/// `trace` looks for your marked images in the file, which may be a screenshot that shows several.
/// It compares the watermark with each copy in the ledger, the cluster's database of who got which
/// copy. If the evidence for one copy is strong enough, it names that copy's recipient. This does
/// not prove who leaked it: anybody who has the copy, or a published version of it, can forge such
/// a leak. Weaker evidence is labelled as a "lead", which is only a hint.
///
/// Every node keeps a reference of each marked image, which is a reduced version of the original.
/// That helps to trace leaks that are small, photographed from a screen, or heavily edited. If the
/// cluster lacks a reference, the result asks for --original.
///
/// Reads JPEG, PNG, WebP, HEIC, AVIF, JPEG XL, TIFF, GIF and BMP. In a directory, it recognises
/// images by their content, and names the files that it skips. It only counts the images in which
/// it finds nothing, and prints those with a recipient last.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster trace leaked.png
  stegcluster trace leaked.png --original photo.jpg --report leak.html
  stegcluster trace --recursive downloads/ --original photos/
  stegcluster trace --blind --json downloads/
  stegcluster trace --json - < leaked.png")]
pub struct TraceArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images or directories, or `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Your unmarked original, or a directory of originals; may be repeated
    ///
    /// The pixels must be unchanged, but metadata such as keywords may differ. The cluster keeps a
    /// reference of each file from which a copy was marked, so later traces do not need this flag.
    /// Of more than three files, it searches only for those that the leak resembles. A node that
    /// keeps no references takes at most 16.
    #[arg(long = "original", value_name = "PATH")]
    originals: Vec<PathBuf>,
    /// Use none of the node's references
    ///
    /// This is faster if you check many images, and most of them are not yours. But it misses
    /// leaks that are small or heavily edited. It also skips the check for forgeries, which are
    /// images that somebody made to blame a recipient. Trace again without this flag before you
    /// accuse anybody.
    #[arg(long, conflicts_with = "originals")]
    blind: bool,
    /// Also search subdirectories, for images and for originals
    #[arg(long, short)]
    recursive: bool,
    /// Write the evidence for one image as a self-contained web page
    ///
    /// The page shows the image, the scores and the records, and with --original a thumbnail of
    /// the original. You can hand it to the accused: it has only the recipients that the trace
    /// names.
    #[arg(long, value_name = "FILE.html", value_hint = clap::ValueHint::AnyPath, value_parser = output::html_path)]
    report: Option<Arc<Path>>,
    /// Overwrite an existing report
    #[arg(long, short, requires = "report")]
    force: bool,
    /// Read from the first node that responds, even without a quorum (more than half of the
    /// voting nodes). That node may lack the newest changes
    #[arg(long)]
    stale: bool,
    /// Print a line of JSON for each image
    #[arg(long)]
    json: bool,
}

/// The JSON for one image.
#[derive(Serialize)]
struct TraceOutput<'a> {
    #[serde(flatten)]
    response: &'a TraceResponse,
    /// The paths of those files of `--original` that the result is about.
    originals: Vec<Cow<'a, str>>,
}

/// Traces each image. A failure does not stop the rest.
///
/// # Errors
/// An original is unknown, or the report would overwrite a file.
pub fn run(args: &TraceArgs) -> Result<exit::Code> {
    files::check_stdin(&[("an image", &args.files)])?;
    let mut batch = Batch::new(
        &args.files,
        Scope { is_recursive: args.recursive, has_unseen: true },
        args.json,
    );
    let images = batch.take_images();
    if args.report.is_some() && images.len() != 1 {
        return Ok(output::fail(exit::USAGE, &"--report needs exactly one image"));
    }
    let cluster = args.servers.ledger_cluster()?;
    let client = watermark_client(&cluster)?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut originals = match args.originals.is_empty() {
        true => Originals::default(),
        false => Originals::find(&client, &args.originals, args.recursive, consistency)?,
    };
    let inputs = images.iter().map(|image| image.path.as_path()).chain(originals.paths());
    let report =
        args.report.as_deref().map(|it| open_report(it, inputs, args.force)).transpose()?;
    originals.send_references(&client, consistency)?;
    if !args.blind {
        listed::send_to_own_node(&cluster, &client, consistency)?;
    }
    let has_overview = batch.is_several() && !args.json;
    let tracer = Tracer { args, client: &client, consistency, originals, report, has_overview };
    let job = |image: ChosenImage| {
        let source = if image.root.is_some() { Source::Directory } else { Source::Argument };
        Job { path: image.path, input: source }
    };
    let jobs = images.into_iter().map(job).collect();
    let results = batch.run(&client, jobs, |path, source, session, out| {
        // Without a quorum, the nodes may have different records, so one of them does all.
        tracer.trace(path, source, if args.stale { &client } else { &session }, out)
    });
    if args.blind && !results.is_empty() {
        output::warning(&format!("--blind: {BLIND_CAVEAT}"));
    }
    Ok(overview::finish(batch, results))
}

/// How the command has come to a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Argument,
    Directory,
}

/// What the traces of one command share.
struct Tracer<'a> {
    args: &'a TraceArgs,
    client: &'a Client,
    consistency: Consistency,
    originals: Originals,
    report: Option<Destination>,
    /// True if the output is for a person, and about several images.
    has_overview: bool,
}

impl Tracer<'_> {
    fn trace(
        &self,
        path: &Path,
        source: Source,
        session: &Client,
        messages: &mut Messages,
    ) -> Result<Processed<ImageResult>> {
        let args = self.args;
        // A saved web page has error pages and scripts with the extensions of images.
        if source == Source::Directory && files::head(path).is_ok_and(|it| !format::is_image(&it)) {
            return Ok(Processed::Skipped { reason: NOT_AN_IMAGE });
        }
        let file = files::read_image(path, IMAGE_BYTES_MAX)?;
        let attached = self.originals.attachments(file.len() as u64, messages)?;
        let mut response = session.trace(&file, &attached, args.blind, self.consistency)?.value;
        if response.findings.is_empty() && !args.originals.is_empty() {
            // The node does not know of the originals that were sent beforehand.
            response.remedy = None;
        }
        let mut result = ImageResult::new(&response);
        let is_miss = response.matched == MatchKind::None && !response.ledger_empty;
        let is_only_counted = self.has_overview && source == Source::Directory && is_miss;
        let warnings = response.warnings.clone();
        if is_only_counted {
            result.advice.extend(self.remedy(&response).map(overview::advice_for_misses));
        }
        if args.blind {
            response.warnings.push(Warning::new("blind", BLIND_CAVEAT));
        }
        let is_deferred = self.has_overview && response.is_traced();
        let messages = if is_deferred { &mut result.deferred } else { messages };
        if args.json {
            messages.print(self.json(path, &response)?);
        } else if !is_only_counted {
            messages.print(format!("{}: {}\n", path.escaped(), self.lines(&response).join("\n  ")));
        }
        for warning in &warnings {
            messages.pass_on(path, warning);
        }
        if let Some(target) = &self.report {
            target.write(self.report_page(path, &file, &response)?.as_bytes())?;
            let written = format!("report written to {}", target.describe());
            if args.json { messages.progress(written) } else { messages.print(written + "\n") }
        }
        Ok(Processed::Done(result))
    }

    /// Returns the result for the image at `path`, as a line of JSON.
    fn json(&self, path: &Path, response: &TraceResponse) -> Result<String> {
        let originals = self.originals.paths_in(response);
        let originals = originals.into_iter().map(Path::to_string_lossy).collect();
        output::json_line(Some(path), None, &TraceOutput { response, originals })
    }

    /// Returns the result for one image, as lines for a person.
    fn lines(&self, response: &TraceResponse) -> Vec<String> {
        let mut lines = summary(response).lines();
        let originals = self.originals.paths_in(response);
        if !originals.is_empty() {
            lines.push(format!("original: {}", originals.iter().map(|it| it.escaped()).join(", ")));
        }
        lines.extend(self.remedy(response).map(|remedy| advice::describe(remedy).to_owned()));
        lines
    }

    /// With `--blind`, the next step is a trace without that flag, which its caveat says.
    fn remedy(&self, response: &TraceResponse) -> Option<Remedy> {
        if self.args.blind { None } else { response.remedy }
    }

    fn report_page(&self, path: &Path, file: &[u8], response: &TraceResponse) -> Result<String> {
        // A report may be passed on, so it shows an unmarked image only on request.
        let located = self.originals.read_located(response)?;
        let mut recipients_in_titles = Vec::new();
        for name in possible_recipients(response) {
            let filter = RecordFilter { recipient: Some(name), ..RecordFilter::default() };
            let page = self.client.records(&filter, None, 1, self.consistency)?.value;
            let marks = page.records.into_iter().filter_map(|view| view.record.mark);
            recipients_in_titles.extend(marks.filter_map(|mark| mark.recipient));
        }
        let page = Report {
            name: &files::base_name(path),
            file,
            originals: &located.iter().map(|(sha256, file)| (*sha256, &**file)).collect(),
            response,
            recipients_in_titles: &recipients_in_titles,
            is_stale: self.args.stale,
            time_ms: clock::unix_ms(),
        };
        Ok(page.html())
    }
}

/// Opens the report's file. Fails if it would overwrite an input, or without `force` any file.
fn open_report<'a>(
    report: &Path,
    mut inputs: impl Iterator<Item = &'a Path>,
    force: bool,
) -> Result<Destination> {
    let is_input = report
        .canonicalize()
        .is_ok_and(|report| inputs.any(|input| input.canonicalize().is_ok_and(|it| it == report)));
    anyhow::ensure!(!is_input, "{} is an input; choose another name", report.escaped());
    Ok(Destination::open(report, force)?.private())
}
