//! `stegcluster trace`: finds the recipients of leaked images.
//!
//! `originals` traces with the files that the user has named, and `remembered` with those that
//! `mark` has listed. `stegcluster_report` words the result.

mod originals;
mod remembered;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::codec::Consistency;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::trace::TraceResponse;
use stegcluster_ops::advice;
use stegcluster_ops::client::{Client, Servers};
use stegcluster_ops::discovery::Cluster;
use stegcluster_platform::clock;
use stegcluster_report::{Report, Summary, summary};

use self::originals::{Caveat, Originals, Traced};
use self::remembered::Remembered;
use super::batch::{Batch, Job, Messages, Processed};
use super::original_list::OriginalList;
use crate::exit;
use crate::files::{self, EscapedPath as _};
use crate::flags::servers::{ServersArgs, watermark_client};
use crate::output;
use crate::output::destination::Destination;

/// Trace a leaked image, or a crop of it, to its recipient
///
/// `trace` looks for your marked images in the file, which may be a screenshot that shows several.
/// It compares the watermark with each copy in the ledger, the cluster's database of who got which
/// copy. If the evidence for one copy is strong enough, it names that copy's recipient. This does
/// not prove who leaked it: anybody who has the copy, or a published version of it, can forge such
/// a leak. Weaker evidence is labelled as a "lead", which is only a hint.
///
/// Your unmarked original helps to trace leaks that are small, photographed from a screen, or
/// heavily edited. `trace` searches the originals from which `stegcluster mark` has made copies on
/// this machine, and sends the likely ones to your own node, the node on this machine. Pass
/// --original if you marked the image in the dashboard, or if you trace with a node on another
/// machine. The first search of a large archive is slow, and later ones use a cache. Ctrl-C ends a
/// search.
///
/// Reads JPEG, PNG, WebP, HEIC, AVIF, JPEG XL, TIFF, GIF and BMP. In a directory, it recognises
/// images by their content, and names the files that it skips.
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
    /// The pixels must be unchanged, but metadata such as keywords may differ. If you give at most
    /// three files, all of them are sent to a node. If you give more, or a directory, this machine
    /// first compares them with the leak, and sends only the likely ones [default: the files that
    /// you have marked on this machine]
    #[arg(long = "original", value_name = "PATH")]
    originals: Vec<PathBuf>,
    /// Use no original, not even those that this machine remembers from `mark`
    ///
    /// This is much faster if you check many images, and most of them are not yours. But it misses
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

/// Where the originals come from.
enum OriginalSource {
    Named(Originals),
    Remembered(Box<Remembered>),
    /// The user wants no original.
    Blind,
    /// This user has no list of originals, or no node may get them.
    Unavailable,
}

/// What the end of a batch needs to know about one image.
struct ImageResult {
    verdict: Verdict,
    caveat: Option<Caveat>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// A recipient is named.
    Traced,
    NotTraced,
}

/// The JSON for one image.
#[derive(Serialize)]
struct TraceOutput<'a> {
    #[serde(flatten)]
    response: &'a TraceResponse,
    /// The paths of the originals that were used.
    originals: Vec<Cow<'a, str>>,
}

/// Traces each image. A failure does not stop the rest.
///
/// # Errors
/// An original is unknown, or the report would overwrite a file.
pub fn run(args: &TraceArgs) -> Result<exit::Code> {
    files::check_stdin(&[("an image", &args.files)])?;
    let mut batch = Batch::new(&args.files, args.recursive, args.json);
    let images = batch.take_images();
    if args.report.is_some() && images.len() != 1 {
        return Ok(output::fail(exit::USAGE, &"--report needs exactly one image"));
    }
    let cluster = args.servers.ledger_cluster()?;
    let servers = cluster.watermark_servers()?;
    let client = watermark_client(servers.clone());
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let source = if args.blind {
        OriginalSource::Blind
    } else if args.originals.is_empty() {
        OriginalSource::of_this_machine(&cluster, &servers, consistency)
    } else {
        OriginalSource::Named(Originals::find(
            &client,
            &args.originals,
            args.recursive,
            consistency,
        )?)
    };
    let named = source.named();
    let inputs = images.iter().map(|image| image.path.as_path());
    let inputs = inputs.chain(named.into_iter().flat_map(Originals::paths));
    let open = |path| open_report(path, inputs, args.force);
    let report = args.report.as_deref().map(open).transpose()?;
    let trace = |path: &Path, (), messages: &mut Messages| {
        let file = files::read_image(path, FILES_BYTES_MAX)?;
        for unused in named.iter().flat_map(|named| named.too_large(file.len() as u64)) {
            messages.warn(
                unused,
                "this original was not used, because it and the leak together are \
                    too large to send to a node",
            );
        }
        let traced = source.trace(&file, &client.session(), consistency)?;
        let response = &traced.public_response();
        let has_originals = named.is_some() || !traced.used.is_empty();
        let summary = summary(response, has_originals);
        messages.print(if args.json {
            json(path, &traced)?
        } else {
            text(path, &traced, &summary)
        });
        for warning in traced.response.warnings.iter().chain(&traced.private_warnings) {
            messages.warn(path, &advice::warning_text(warning));
        }
        if let Some(target) = &report {
            // A report may be passed on, so it shows an unmarked image only on request.
            let located = match named {
                Some(named) => named.read_located(response)?,
                None => BTreeMap::new(),
            };
            let page = Report {
                name: &files::base_name(path),
                file: &file,
                originals: &located.iter().map(|(sha256, file)| (*sha256, &**file)).collect(),
                response,
                has_originals,
                is_stale: args.stale,
                time_ms: clock::unix_ms(),
            };
            target.write(page.html().as_bytes())?;
            let written = format!("report written to {}", target.describe());
            if args.json { messages.progress(written) } else { messages.print(written + "\n") }
        }
        let verdict = if response.is_traced() { Verdict::Traced } else { Verdict::NotTraced };
        Ok(Processed::Done(ImageResult { verdict, caveat: traced.caveat }))
    };
    let jobs = images.into_iter().map(|image| Job { path: image.path, input: () }).collect();
    let results = batch.run(&client, jobs, trace);
    Ok(finish(batch, &results))
}

/// Prints the caveats and the summary of `batch`, and returns the exit code.
fn finish(batch: Batch, results: &[ImageResult]) -> exit::Code {
    for caveat in results.iter().filter_map(|result| result.caveat).unique() {
        output::error(&format!("{}: {}", caveat.flag(), caveat.warning().message));
    }
    let traced = results.iter().filter(|result| result.verdict == Verdict::Traced).count();
    let untraced = results.len() - traced;
    let code = batch.finish(&format!("{traced} traced, {untraced} not traced"));
    exit::worst(code, if untraced > 0 { exit::NEGATIVE } else { exit::OK })
}

impl OriginalSource {
    /// Returns the originals that `mark` has listed, if the own node is one of `servers`. The user
    /// has not asked to send them, so no other server gets them. Any server can claim to belong to
    /// the user's cluster.
    fn of_this_machine(cluster: &Cluster, servers: &Servers, consistency: Consistency) -> Self {
        let listed = match OriginalList::of_this_user().map(|list| list.read()) {
            Some(Ok(listed)) => listed,
            Some(Err(error)) => {
                output::eprint(&format!("warning: tracing without originals: {error:#}"));
                return Self::Unavailable;
            }
            None => return Self::Unavailable,
        };
        match servers.with_list(servers.iter().filter_map(|server| cluster.own_node_at(server))) {
            Some(own_nodes) => {
                let client = watermark_client(own_nodes);
                Self::Remembered(Box::new(Remembered::new(listed, client, consistency)))
            }
            None => Self::Unavailable,
        }
    }

    fn named(&self) -> Option<&Originals> {
        match self {
            Self::Named(originals) => Some(originals),
            Self::Remembered(_) | Self::Blind | Self::Unavailable => None,
        }
    }

    fn trace(
        &self,
        image: &[u8],
        session: &Client,
        consistency: Consistency,
    ) -> Result<Traced<'_>> {
        let send = |originals: &[Vec<u8>]| Ok(session.trace(image, originals, consistency)?.value);
        match self {
            Self::Named(originals) => originals.trace(image, send),
            Self::Unavailable => Ok(Traced::blind(send(&[])?)),
            Self::Blind => Ok(Traced { caveat: Some(Caveat::Blind), ..Traced::blind(send(&[])?) }),
            Self::Remembered(remembered) => remembered.refine(image, &send(&[])?),
        }
    }
}

/// Returns the result for the image at `path`, as a line of JSON.
fn json(path: &Path, traced: &Traced) -> Result<String> {
    let mut response = traced.public_response();
    response.warnings.extend_from_slice(&traced.private_warnings);
    let originals = traced.used.iter().map(|original| original.path.to_string_lossy()).collect();
    output::json_line(Some(path), None, &TraceOutput { response: &response, originals })
}

/// Returns the result for the image at `path`, as lines for a person.
fn text(path: &Path, traced: &Traced, summary: &Summary) -> String {
    let mut lines = summary.lines();
    if !traced.used.is_empty() {
        let paths = traced.used.iter().map(|original| original.path.escaped()).join(", ");
        lines.push(format!("original: {paths}"));
    }
    lines.extend(summary.remedy.map(|remedy| advice::describe(remedy).to_owned()));
    format!("{}: {}\n", path.escaped(), lines.join("\n  "))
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
