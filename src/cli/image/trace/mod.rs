//! `stegcluster trace`: finds the recipients of leaked images. Begin with [`run`]. `originals` sends
//! the requests, and `stegcluster_report` words the result.

mod originals;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use stegcluster_api::codec::Consistency;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::trace::only_ranked;
use stegcluster_ops::advice;
use stegcluster_platform::clock;
use stegcluster_report::{Report, summary};

use self::originals::Originals;
use super::batch::{Batch, Job, Messages, Processed};
use crate::exit;
use crate::shared::destination::Destination;
use crate::shared::files::{self, EscapedPath as _};
use crate::shared::output;
use crate::shared::servers::ServersArgs;

/// Trace a leaked image, or a crop of it, to its recipient
///
/// Locates marked images in the file, and scores all their copies. Names every recipient whose
/// copy is proved to be in the file. Anything less is labelled as a lead, and is not proof.
///
/// Pass --original if you can. It traces much smaller, photographed or attacked leaks.
///
/// Reads JPEG, PNG, WebP, HEIC, AVIF, JPEG XL, TIFF, GIF and BMP. In a directory, it recognises
/// images by their content, and names the files that it skips.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster trace leaked.png
  stegcluster trace leaked.png --original photo.jpg --report leak.html
  stegcluster trace --recursive downloads/ --original photos/
  stegcluster trace --json - < leaked.png")]
pub struct TraceArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images or directories, or `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The file that was marked, even with new keywords, or a directory of such files; may be repeated
    ///
    /// Up to three files are all searched. A directory, or more files, are first ranked on this
    /// machine, and only the likely ones are sent to a node.
    #[arg(long = "original", value_name = "PATH")]
    originals: Vec<PathBuf>,
    /// Also search subdirectories, for images and for originals
    #[arg(long, short)]
    recursive: bool,
    /// Write the evidence for one image as a self-contained web page
    ///
    /// The page shows the image, the scores with the recipients' names, and the records. With
    /// --original, it also contains a small version of the original, which has no watermark.
    #[arg(long, value_name = "FILE.html", value_parser = output::html_path)]
    report: Option<PathBuf>,
    /// Overwrite an existing report
    #[arg(long, short, requires = "report")]
    force: bool,
    /// Allow a stale read from the first node that responds, even without a quorum
    #[arg(long)]
    stale: bool,
    /// Print a line of JSON for each image
    #[arg(long)]
    json: bool,
}

/// Traces each image. A failure does not stop the rest.
///
/// # Errors
/// An original is unknown, or the report would overwrite a file.
pub fn run(args: &TraceArgs) -> anyhow::Result<exit::Code> {
    let mut batch = Batch::new(&args.files, args.recursive, args.json)?;
    let images = batch.take_images();
    if args.report.is_some() && images.len() != 1 {
        return Ok(output::fail(exit::USAGE, &"--report needs exactly one image"));
    }
    let client = args.servers.watermark_client()?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let originals = Originals::find(&client, &args.originals, args.recursive, consistency)?;
    let inputs = images.iter().map(|image| image.path.as_path()).chain(originals.paths());
    let open = |path| open_report(path, inputs, args.force);
    let report = args.report.as_deref().map(open).transpose()?;
    let has_left_out_originals = AtomicBool::new(false);
    let trace = |path: &Path, (), messages: &mut Messages| {
        let session = client.session();
        let file = files::read_image(path, FILES_BYTES_MAX)?;
        for unused in originals.too_large(file.len() as u64) {
            messages
                .warn(unused, "not used, because it does not fit into a request with the image");
        }
        let response = originals
            .trace(&file, |originals| Ok(session.trace(&file, originals, consistency)?.value))?;
        let summary = summary(&response, !args.originals.is_empty());
        messages.print(if args.json {
            output::json_line(Some(path), None, &response)?
        } else {
            let mut lines = summary.lines();
            lines.extend(summary.remedy.map(|remedy| advice::describe(remedy).to_owned()));
            format!("{}: {}\n", path.escaped(), lines.join("\n  "))
        });
        for warning in &response.warnings {
            // A batch says this only once.
            if *warning == only_ranked() {
                has_left_out_originals.store(true, Ordering::Relaxed);
            } else {
                messages.warn(path, &advice::warning_text(warning));
            }
        }
        if let Some(target) = &report {
            let located = originals.read_located(&response)?;
            let page = Report {
                name: &files::base_name(path),
                file: &file,
                originals: &located.iter().map(|(sha256, file)| (*sha256, &**file)).collect(),
                response: &response,
                summary: &summary,
                is_stale: args.stale,
                time_ms: clock::unix_ms(),
            };
            target.write(page.html().as_bytes())?;
            let written = format!("report written to {}", target.describe());
            if args.json { messages.progress(written) } else { messages.print(written + "\n") }
        }
        Ok(Processed::Done(response.is_traced()))
    };
    let jobs = images.into_iter().map(|image| Job { path: image.path, input: () }).collect();
    let results = batch.run(&client, jobs, trace);
    let traced = results.iter().filter(|&&is_traced| is_traced).count();
    let untraced = results.len() - traced;
    if has_left_out_originals.into_inner() {
        output::error(&format!("--original: {}", only_ranked().message));
    }
    let code = batch.finish(&format!("{traced} traced, {untraced} not traced"));
    Ok(exit::worst(code, if untraced > 0 { exit::NEGATIVE } else { exit::OK }))
}

/// Opens the report's file. Fails if it would overwrite an input, or without `force` any file.
fn open_report<'a>(
    report: &Path,
    mut inputs: impl Iterator<Item = &'a Path>,
    force: bool,
) -> anyhow::Result<Destination> {
    let is_input = report
        .canonicalize()
        .is_ok_and(|report| inputs.any(|input| input.canonicalize().is_ok_and(|it| it == report)));
    anyhow::ensure!(!is_input, "{} is an input; choose another name", report.escaped());
    Destination::open(report, force)
}
