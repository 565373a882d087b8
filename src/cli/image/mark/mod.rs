//! `stegcluster mark`: creates a watermarked copy of an image for each recipient.
//!
//! `plan` and `places` decide the path of every copy. Each image is then one job of a batch, which
//! fetches the copies that are missing, and lists them in a `manifest`. `existing` decides what
//! happens if a file already has a copy's path.

mod existing;
mod manifest;
mod places;
mod plan;

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, MarkResponse, RecordView};
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::limits::IMAGE_BYTES_MAX;
use stegcluster_api::problem::Code;
use stegcluster_api::record::in_message;
use stegcluster_api::record::{Recipient, Record, Title};
use stegcluster_delivery::paths::{Layout, Original};
use stegcluster_delivery::recipients::{
    LIST_BYTES_MAX, ListFormat, ListedRecipient, RecipientList,
};
use stegcluster_delivery::selection::has_image_extension;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_ops::client::{Client, ClientError, MarkRequest};
use stegcluster_platform::clock;
use stegcluster_types::{Background, CopyFormat, Digest, Metadata, Robustness};
use stegcluster_watermark::CopyOptions;

use self::existing::{Conflict, CopyAction, Existing, WantedCopy, record_of_copy};
use self::manifest::Manifest;
use self::places::Manifests;
use self::plan::{CopyPath, Delivery, ImageContent, ImageJob, ImagePlan};
use super::batch::{Batch, Messages, Processed, Scope};
use crate::exit;
use crate::files::{self, EscapedPath as _, is_stdio, read};
use crate::flags::servers::{ServersArgs, connection_flags, watermark_client};
use crate::on_demand::InitArgs;
use crate::output;
use crate::output::destination::Destination;

const EARLIER_METADATA: &str = "its metadata has changed, and the copies of an earlier run keep the old \
    metadata; --force makes all copies again";

/// Watermark a copy of an image for each recipient
///
/// Each copy gets an invisible watermark, and a record in the ledger, the cluster's database of who
/// got which copy. If a copy leaks, `stegcluster trace` finds the record, even after scaling,
/// cropping or a screenshot. To store the record, the cluster needs a quorum: more than half of its
/// voting nodes must run and reach each other. Without a quorum, no copy is made.
///
/// Every node keeps a reference of each image, which is a reduced version that makes traces stronger.
///
/// On one machine, you need no server. If it has no ledger yet, the command asks whether to begin one.
///
/// If you mark one image, each copy is named after its recipient: `--for press` turns photo.jpg
/// into photo.press.jpg. If you mark several images, each recipient gets a directory, in which the
/// copies have the names of the originals. There is one exception: with a single --for and no
/// --out, the copies are saved beside the images, and are named like photo.press.jpg.
///
/// An animation, or a file with several pages, is refused, because its copy would lack a part.
///
/// If `mark` makes directories for the recipients, or if you use --for-file, it also writes
/// manifest.csv. That file lists each copy with its recipient, email address and record. If two
/// copies would get the same path, the command makes no copies at all.
///
/// A recipient who has a copy of an image, with the same options, gets that copy again, and the
/// ledger gets no new record. In a directory, `mark` skips hidden files, and the trash, versions and
/// thumbnails of other programs.
///
/// Your images go only to your own node on this machine, to nodes that you have named (as with
/// --servers), and to nodes that use HTTPS. To use a node on another machine, you normally need a
/// token (--token-file).
///
/// `mark` tests whether it can read each watermark: in the copy as an image viewer displays it,
/// after a simulated upload, and after a change of brightness. If the watermark is weak, the copy
/// can still be traced, and a warning says how to improve it. If the watermark is unreadable, no
/// copy is made.
///
/// By default, copies keep this metadata of the image: the colour profile, the author's credit, the
/// caption, the keywords, the date, and any terms of use, such as a licence or instructions. They
/// lose IPTC's release date, so write an embargo into the instructions. They also lose the GPS
/// position, the camera settings, and embedded preview images, which would have no watermark. A RAW
/// file is skipped if its JPEG is among the images.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster mark slides/*.png --for-file newsrooms.txt --out copies/
  stegcluster mark shoot/ --for press --format jpeg --out copies/")]
pub struct MarkArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images or directories, or `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<PathBuf>,
    /// Recipient of a copy: a name, or `Name <address>`; may be repeated
    #[arg(long = "for", value_name = "NAME", required_unless_present = "for_file")]
    recipients: Vec<Recipient>,
    /// A list of recipients; `-` is standard input
    ///
    /// One recipient on each line, or CSV with a header such as name,email. The ledger gets each
    /// name with its mail address. A list that can be read in two ways is rejected.
    #[arg(long, value_name = "FILE")]
    for_file: Option<PathBuf>,
    /// Name of the image in the ledger [default: its path below the directory argument, or its
    /// file name]
    ///
    /// Images that would share a title also get the directories that tell them apart, or else a
    /// number. Those directories are arguments, or are below the working directory.
    #[arg(long, value_name = "TEXT")]
    title: Option<Title>,
    /// The directory for the copies; `-` writes a single copy to standard output [default: the
    /// image's directory]
    #[arg(long, short, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also mark the images in subdirectories; --out gets the same subdirectories
    #[arg(long, short)]
    recursive: bool,
    /// Format of the copies: jpeg, png, webp, or auto (a JPEG or a HEIC gives a JPEG, a lossy WebP
    /// or AVIF a WebP, and a lossless image a PNG)
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: CopyFormat,
    /// Fill transparent areas: white or black
    #[arg(long, value_name = "COLOUR")]
    background: Option<Background>,
    /// The image's metadata to keep: all, no-location or none. Previews are always removed
    /// [default: no-location]
    #[arg(long, value_name = "WHICH")]
    metadata: Option<Metadata>,
    /// Make new copies, also for recipients who have one, and overwrite existing files
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    init: InitArgs,
    /// Print a line of JSON for each copy
    #[arg(long)]
    json: bool,
}

/// The JSON for a copy that an earlier run made.
#[derive(Serialize)]
struct ExistingOutput<'a> {
    record: &'a RecordView,
    existed: bool,
}

/// An image that is being marked.
struct Source<'a> {
    path: &'a Path,
    title: Option<Title>,
    /// The media type that the extensions of its copies promise.
    media_type: String,
    bytes: Vec<u8>,
    sha256: Digest,
    /// This is computed only if a copy was made from a file with another SHA-256.
    pixel_digest: OnceCell<Option<Digest>>,
    /// Sends the requests for all copies to one node, which then prepares the image only once.
    session: Client,
}

/// What became of one recipient's copy of an image.
enum CopyOutcome {
    Written(Box<MarkResponse>),
    /// An earlier run has made it.
    Kept(Box<RecordView>),
    /// Another file has its path. The image's other copies are made all the same.
    Blocked(Conflict),
    /// Its path is unusable. This does not stop the other copies either.
    Unwritable(anyhow::Error),
}

impl CopyOutcome {
    /// Returns the record of the copy, if it exists.
    fn record(&self) -> Option<&Record> {
        match self {
            Self::Written(response) => Some(&response.record.record),
            Self::Kept(view) => Some(&view.record),
            Self::Blocked(_) | Self::Unwritable(_) => None,
        }
    }

    /// Returns the line of JSON about the copy of `image` at `path`, if that copy exists.
    fn json_line(&self, image: &Path, path: &Path) -> Result<Option<String>> {
        match self {
            Self::Written(response) => {
                output::json_line(Some(image), Some(path), response).map(Some)
            }
            Self::Kept(record) => {
                let fields = ExistingOutput { record, existed: true };
                output::json_line(Some(image), Some(path), &fields).map(Some)
            }
            Self::Blocked(_) | Self::Unwritable(_) => Ok(None),
        }
    }

    /// Explains why `path` does not have the copy for `to`, unless it does.
    fn problem(&self, path: &Path, to: &Recipient) -> Option<String> {
        match self {
            Self::Written(_) | Self::Kept(_) => None,
            Self::Blocked(conflict) => Some(conflict.describe(path, to)),
            Self::Unwritable(error) => Some(format!("{error:#}")),
        }
    }
}

/// The state of one run of the command, which all jobs share.
struct Marker<'a> {
    args: &'a MarkArgs,
    client: &'a Client,
    delivery: &'a Delivery<'a>,
    manifests: Manifests,
    counts: Mutex<CopyCounts>,
}

/// The copies of one run.
#[derive(Clone, Copy, Default)]
struct CopyCounts {
    /// The copies with a new record.
    new: usize,
    /// How many of those have a weak watermark.
    weak: usize,
    /// The copies that their recipients had already, and that were written again.
    existing: usize,
    /// The copies that an earlier run made.
    kept: usize,
    /// How many of the kept copies have a record without options.
    unchecked: usize,
}

/// Writes a watermarked copy of each image for each recipient, unless that copy exists. A failure
/// does not stop the other images.
///
/// # Errors
/// The recipients cannot be read or contradict a manifest, two copies would get the same path, or
/// `--out` is unusable.
pub fn run(args: &MarkArgs) -> Result<exit::Code> {
    files::check_stdin(&[("the list", args.for_file.as_slice()), ("an image", &args.images)])?;
    let recipients = recipients(args)?;
    let scope = Scope { is_recursive: args.recursive, has_unseen: false };
    let mut batch = Batch::new(&args.images, scope, args.json);
    batch.skip_raw_twins();
    let MarkArgs { format, background, metadata, .. } = *args;
    let mut delivery = Delivery {
        layout: prepare_layout(args, &batch, recipients.len())?,
        recipients,
        out: args.out.as_deref(),
        options: CopyOptions {
            format,
            background,
            metadata: MetadataPolicy::new(OutputKind::MarkedCopy, metadata),
        },
    };
    let mut jobs = plan::plan(batch.take_images(), &delivery)?;
    if jobs.iter().all(|job| job.input.is_err()) {
        // With nothing to mark, no node is asked, and no ledger is begun.
        for job in jobs {
            if let Err(error) = job.input {
                batch.fail(&job.path, &error);
            }
        }
        return Ok(finish(batch, 0, CopyCounts::default()));
    }
    let cluster = args.servers.ledger_cluster_or_new(args.init)?;
    let client = watermark_client(&cluster)?;
    places::rename_copies_of_copies(&mut jobs, &delivery, &client)?;
    let manifests = open_manifests(args, &delivery, &jobs)?;
    places::separate_namesakes(&mut jobs, &mut delivery, &manifests, &client)?;
    places::use_listed_paths(&mut jobs, &delivery, &manifests);
    for (root, manifest) in &manifests {
        let is_replaced = |path: &&Path| args.force || !path.exists();
        manifest.lock().withhold(targets_in(root, &jobs).filter(is_replaced))?;
    }
    let marker =
        Marker { args, client: &client, delivery: &delivery, manifests, counts: Mutex::default() };
    let marked = batch
        .run(&client, jobs, |path, plan, session, out| marker.mark(path, plan?, session, out))
        .len();
    let counts = *marker.counts.lock();
    marker.manifests.values().try_for_each(|manifest| manifest.lock().finish())?;
    marker.print_notes(counts);
    let code = finish(batch, marked, counts);
    if marked > 0 && cluster.best().is_some_and(|status| status.nodes.len() == 1) {
        remind_of_backup(&client);
    }
    Ok(code)
}

/// Says in one line how many copies only the disk of a single node has.
fn remind_of_backup(client: &Client) {
    // The copies are made, so a node that has just stopped is no error.
    let Ok(last) = client.last_backup() else { return };
    if last.value.newer_copies > 0 {
        let copies = counted(last.value.newer_copies, "copy");
        let flags = connection_flags();
        let time = std::time::UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
        let time = humantime::format_rfc3339_seconds(time).to_string().replace(['-', ':'], "");
        output::eprint(&format!(
            "{copies} in no backup: stegcluster backup create -o {time}.jsonl{flags}"
        ));
    }
}

/// Prints the summary of a run that has `marked` this many images, and returns its exit code.
fn finish(batch: Batch, marked: usize, counts: CopyCounts) -> exit::Code {
    let copies = counted(counts.new, "copy");
    let existing = match counts.existing {
        0 => String::new(),
        count => format!(", {count} existing"),
    };
    let code = batch.finish(&format!("{marked} marked ({copies}, {} weak{existing})", counts.weak));
    exit::worst(code, if marked == 0 { exit::FAILED } else { exit::OK })
}

/// Chooses the layout, and checks that `--out` can take it.
fn prepare_layout(args: &MarkArgs, batch: &Batch, recipients: usize) -> Result<Option<Layout>> {
    match &args.out {
        Some(out) if is_stdio(out) => {
            let is_single = !batch.is_several() && recipients == 1;
            ensure!(is_single, "--out - takes only one copy; name a directory");
            // Reject a terminal before any node is asked.
            Destination::open_binary(out, args.force)?;
            return Ok(None);
        }
        Some(out) => {
            let is_file_name = !out.is_dir() && has_image_extension(out);
            ensure!(!is_file_name, "--out takes a directory, not {}", out.escaped());
            files::create_dir(out)?;
        }
        None => {}
    }
    // A list may grow, and its earlier copies must then stay where they are.
    let is_delivery = args.out.is_some() || args.for_file.is_some() || recipients > 1;
    Ok(Some(if batch.is_several() && is_delivery { Layout::ByRecipient } else { Layout::Flat }))
}

/// Opens the manifest of each directory that gets copies, if this run needs one there.
fn open_manifests(args: &MarkArgs, delivery: &Delivery, jobs: &[ImageJob]) -> Result<Manifests> {
    let roots =
        jobs.iter().flat_map(|job| &job.input).map(|plan| &plan.original.destination).unique();
    let mut manifests = Manifests::new();
    // All runs take their locks in the same order, so none waits for another in a cycle.
    for root in roots.sorted_by_key(|root| plan::resolved(root)) {
        let manifest = match delivery.layout {
            None => None,
            // A manifest of an earlier run must not list a path that gets another copy.
            Some(Layout::Flat) if args.for_file.is_none() => {
                Manifest::open_if_it_lists(root, targets_in(root, jobs))?
            }
            Some(_) => Some(Manifest::open(root)?),
        };
        let Some(manifest) = manifest else { continue };
        manifest.check_names(&delivery.recipients)?;
        manifests.insert(root.clone(), Mutex::new(manifest));
    }
    Ok(manifests)
}

/// Returns the paths of the copies that belong into the manifest of `root`.
fn targets_in<'a>(root: &'a Path, jobs: &'a [ImageJob]) -> impl Iterator<Item = &'a Path> {
    let plans = jobs
        .iter()
        .flat_map(|job| &job.input)
        .filter(move |plan| plan.original.destination == root);
    plans.flat_map(|plan| &plan.targets).map(|target| target.path.as_path())
}

impl Marker<'_> {
    /// Makes the missing copies of one image. Lists those that exist, also after an error.
    fn mark(
        &self,
        path: &Path,
        plan: ImagePlan,
        session: Client,
        messages: &mut Messages,
    ) -> Result<Processed<()>> {
        let ImagePlan { original, content, title, may_be_copy, targets } = plan;
        let Original { destination: root, media_type, .. } = original;
        let bytes = match content {
            ImageContent::Piped(bytes) => bytes,
            ImageContent::OnDisk => files::read_image(path, IMAGE_BYTES_MAX)?,
        };
        let sha256 = Digest::sha256(&bytes);
        if may_be_copy && record_of_copy(self.client, sha256)?.is_some() {
            return Ok(Processed::Skipped { reason: "it is a watermarked copy" });
        }
        let source = Source {
            path,
            title,
            media_type,
            bytes,
            sha256,
            pixel_digest: OnceCell::new(),
            session,
        };
        let mut outcomes = Vec::new();
        let result = self.delivery.recipients.iter().zip(&targets).try_for_each(|(to, target)| {
            outcomes.push(self.provide_copy(&source, &to.recipient, &root, target)?);
            anyhow::Ok(())
        });
        if let Some(manifest) = self.manifests.get(&root) {
            let manifest = manifest.lock();
            for (to, outcome) in self.delivery.recipients.iter().zip(&mut outcomes) {
                if let Some(Err(error)) =
                    outcome.record().map(|it| manifest.check_owner(to, &it.id))
                {
                    *outcome = CopyOutcome::Unwritable(error);
                }
            }
        }
        self.report(&source, &targets, &outcomes, messages)?;
        if let Some(manifest) = self.manifests.get(&root)
            && !outcomes.is_empty()
        {
            let mut manifest = manifest.lock();
            self.list_copies(&mut manifest, &targets, &outcomes);
            manifest.save()?;
        }
        let mut errors = itertools::izip!(&self.delivery.recipients, &targets, &outcomes)
            .filter_map(|(to, target, outcome)| outcome.problem(&target.path, &to.recipient))
            .collect_vec();
        if let Err(error) = result {
            errors.push(self.no_copy_from(outcomes.len()));
            return Err(error.context(errors.join("\n")));
        }
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        source.renew_reference(&outcomes)?;
        Ok(Processed::Done(()))
    }

    /// Says that the recipients from `index` onwards get no copy.
    fn no_copy_from(&self, index: usize) -> String {
        let name = in_message(&self.delivery.recipients[index].name);
        match self.delivery.recipients.len() - index - 1 {
            0 => format!("no copy for {name}"),
            more => format!("no copy for {name} and {more} more"),
        }
    }

    /// Keeps the copy that an earlier run has made, or else makes it.
    fn provide_copy(
        &self,
        source: &Source,
        to: &Recipient,
        root: &Path,
        target: &CopyPath,
    ) -> Result<CopyOutcome> {
        let MarkArgs { format, background, metadata, force, .. } = *self.args;
        let action = if existing::overwrites_anything(target, force) {
            CopyAction::Write
        } else {
            let existing = self.inspect(source, target)?;
            let listed_address = match (&existing, self.manifests.get(root)) {
                (
                    Existing::CopyOfThisImage(view) | Existing::CopyOfOtherImage(view),
                    Some(manifest),
                ) => manifest.lock().address_of(&view.record.id),
                _ => None,
            };
            let wanted = WantedCopy { recipient: to, listed_address, format, background, metadata };
            existing::judge(existing, &wanted, force)
        };
        match action {
            CopyAction::Keep(view) => Ok(CopyOutcome::Kept(view)),
            CopyAction::Block(conflict) => Ok(CopyOutcome::Blocked(conflict)),
            // Check first that the file can be written, or the ledger would record a useless copy.
            CopyAction::Write => {
                let opened = Destination::open(&target.path, force);
                match opened.and_then(|destination| destination.prepare().map(|()| destination)) {
                    Ok(destination) => {
                        let manifest = self.manifests.get(root);
                        let listed = manifest.and_then(|it| it.lock().record_at(to, &target.path));
                        self.write_copy(source, to, listed.as_ref(), &destination)
                    }
                    Err(error) => Ok(CopyOutcome::Unwritable(error)),
                }
            }
        }
    }

    /// Reads the file at `target`, and looks it up in the ledger.
    fn inspect(&self, source: &Source, target: &CopyPath) -> Result<Existing> {
        if is_stdio(&target.path) || !target.path.is_file() {
            return Ok(Existing::Nothing);
        }
        let sha256 = Digest::sha256(&read(&target.path, DECODE_BYTES_MAX)?);
        Ok(match record_of_copy(self.client, sha256)?.map(Box::new) {
            Some(view) if source.is_original_of(&view.record) => Existing::CopyOfThisImage(view),
            Some(view) => Existing::CopyOfOtherImage(view),
            None if target.is_input => Existing::Input,
            None if sha256 == source.sha256 => Existing::Original,
            None => Existing::Unknown,
        })
    }

    /// Requests a copy, and writes it to `destination`.
    fn write_copy(
        &self,
        source: &Source,
        recipient: &Recipient,
        listed: Option<&RecordId>,
        destination: &Destination,
    ) -> Result<CopyOutcome> {
        let MarkArgs { format, background, metadata, force, .. } = *self.args;
        let title = self.args.title.as_ref().or(source.title.as_ref());
        let request = MarkRequest {
            image: &source.bytes,
            recipient,
            title,
            format,
            background,
            metadata,
            wants_existing: !force,
            listed,
        };
        let send_with_new_id = || source.session.mark(&clock::uuid_v7().into(), &request);
        // After a lost response, the client repeats the request on another node, with the same id. A
        // node of another version may be unable to make the same bytes. It then reports a conflict,
        // and the copy needs a new record.
        let response = match send_with_new_id() {
            Err(error)
                if matches!(
                    error.last,
                    ClientError::Rejected { code: Some(Code::IdempotencyConflict), .. }
                ) =>
            {
                send_with_new_id()
            }
            response => response,
        };
        let mut response = response?.value;
        ensure!(
            response.media_type == source.media_type,
            "the node made {} instead of {}; choose one with --format",
            response.media_type,
            source.media_type
        );
        let copy = STANDARD.decode(std::mem::take(&mut response.image_b64));
        destination.write(&copy.context("the response is not valid base64")?)?;
        Ok(CopyOutcome::Written(Box::new(response)))
    }

    fn list_copies(&self, manifest: &mut Manifest, targets: &[CopyPath], outcomes: &[CopyOutcome]) {
        for (to, target, outcome) in itertools::izip!(&self.delivery.recipients, targets, outcomes)
        {
            let path = &target.path;
            match outcome {
                CopyOutcome::Written(new) => manifest.insert(to, path, &new.record.record.id),
                CopyOutcome::Kept(view) => manifest.insert(to, path, &view.record.id),
                // A mail merge must send neither somebody else's copy nor the original.
                CopyOutcome::Blocked(conflict) => match conflict {
                    Conflict::WrongCopy { record, .. } => {
                        manifest.unlist_if_swapped(path, Some(record))
                    }
                    Conflict::Original => manifest.unlist_if_swapped(path, None),
                    Conflict::Input | Conflict::Unknown => {}
                },
                CopyOutcome::Unwritable(_) => {}
            }
        }
    }

    /// Counts the copies of one image, and describes them.
    fn report(
        &self,
        source: &Source,
        targets: &[CopyPath],
        outcomes: &[CopyOutcome],
        messages: &mut Messages,
    ) -> Result<()> {
        let mut written = Vec::new();
        let mut kept = Vec::new();
        for (CopyPath { path, .. }, outcome) in targets.iter().zip(outcomes) {
            match outcome {
                CopyOutcome::Written(response) => written.push((path, response)),
                CopyOutcome::Kept(view) => kept.push(&view.record),
                CopyOutcome::Blocked(_) | CopyOutcome::Unwritable(_) => {}
            }
            if self.args.json
                && let Some(line) = outcome.json_line(source.path, path)?
            {
                messages.print(line);
            }
        }
        for warning in written.iter().flat_map(|(_, response)| &response.warnings).unique() {
            messages.pass_on(source.path, warning);
        }
        if kept.iter().any(|record| record.cover_sha256 != source.sha256) {
            messages.warn(source.path, EARLIER_METADATA);
        }
        let weak = written.iter().filter(|(_, it)| it.robustness == Robustness::Weak);
        let existing = written.iter().filter(|(_, response)| response.existed).count();
        if !self.args.json && !written.is_empty() {
            let robustness = weak.clone().next().map_or(Robustness::Strong, |_| Robustness::Weak);
            let subject = if self.delivery.layout == Some(Layout::ByRecipient) {
                format!("{}: {},", source.path.escaped(), counted(written.len(), "copy"))
            } else {
                written.iter().map(|(path, _)| path.escaped()).join(", ") + ":"
            };
            messages.print(format!("{subject} {robustness} watermark\n"));
        }
        let mut counts = self.counts.lock();
        counts.new += written.len() - existing;
        counts.weak += weak.filter(|(_, response)| !response.existed).count();
        counts.existing += existing;
        counts.kept += kept.len();
        let marks = kept.iter().flat_map(|record| &record.mark);
        counts.unchecked += marks.filter(|mark| mark.options.is_none()).count();
        Ok(())
    }

    fn print_notes(&self, counts: CopyCounts) {
        let print = |line: String| match self.args.json {
            true => output::progress(&line),
            false => output::print(&(line + "\n")),
        };
        if counts.existing > 0 {
            let copies = counted(counts.existing, "existing copy");
            let line = format!("wrote {copies} again, without a new record");
            if self.delivery.layout.is_some() { print(line) } else { output::eprint(&line) }
        }
        if counts.kept > 0 {
            print(format!("kept {} of an earlier run", counted(counts.kept, "copy")));
        }
        if counts.unchecked > 0 {
            output::warning(&format!(
                "the ledger does not say which options, such as --metadata, were used for {}, so \
                 they may differ from those of this run; --force makes all copies again, and \
                 those that you have sent stay traceable",
                counted(counts.unchecked, "older copy")
            ));
        }
        for manifest in self.manifests.values().map(Mutex::lock).filter(|it| !it.is_empty()) {
            print(format!("the copies are listed in {}", manifest.path().escaped()));
            if let count @ 1.. = manifest.duplicates() {
                let warning = format!(
                    "it lists {} under several paths; delete the files that a mail merge should not send",
                    counted(count, "copy")
                );
                output::warn(&manifest.path(), &warning);
            }
            let others = manifest.other_names(&self.delivery.recipients).join(", ");
            if !others.is_empty() {
                output::warn(
                    &manifest.path(),
                    &format!("it also lists earlier copies for {}", in_message(&others)),
                );
            }
        }
    }
}

impl Source<'_> {
    /// Sends the image if all its copies were kept, and the node lacks its reference.
    fn renew_reference(&self, outcomes: &[CopyOutcome]) -> Result<()> {
        let is_kept = |outcome: &CopyOutcome| matches!(outcome, CopyOutcome::Kept(_));
        let id = outcomes.first().and_then(|outcome| outcome.record()?.reference_id());
        if let Some(id) = id
            && outcomes.iter().all(is_kept)
            && !self.session.missing_references(&[id], true, Consistency::Stale)?.value.is_empty()
        {
            self.session.add_reference(&self.bytes, Consistency::Stale)?;
        }
        Ok(())
    }

    /// Returns true if `record` is that of a copy of this image, whatever has happened to its
    /// metadata since.
    fn is_original_of(&self, record: &Record) -> bool {
        if record.cover_sha256 == self.sha256 {
            return true;
        }
        let compute = || ImageFile::open(&self.bytes).and_then(ImageFile::pixel_digest).ok();
        let pixel_digest = *self.pixel_digest.get_or_init(compute);
        pixel_digest.is_some() && pixel_digest == record.pixel_digest()
    }
}

/// Returns the recipients from `--for` and `--for-file`, and prints how they were read.
fn recipients(args: &MarkArgs) -> Result<Vec<ListedRecipient>> {
    let file = args.for_file.as_deref();
    let text =
        file.map(|file| files::read_text(file, LIST_BYTES_MAX)).transpose()?.unwrap_or_default();
    let context = || file.map_or_else(|| "--for".to_owned(), Path::escaped);
    let list = RecipientList::parse(&text, &args.recipients).with_context(context)?;
    if list.format == ListFormat::Csv {
        output::eprint(&format!("{}: {}", context(), describe_columns(&list)));
    }
    list.warnings.iter().for_each(|warning| output::warning(warning));
    for name in args.recipients.iter().filter(|name| name.as_str().contains(',')) {
        output::warning(&format!(
            "\"{}\" counts as one recipient, who gets one copy; for several, repeat --for",
            in_message(name)
        ));
    }
    Ok(list.recipients)
}

/// Says which columns of a table were used.
fn describe_columns(list: &RecipientList) -> String {
    let names = match &list.name_columns[..] {
        [] => "no column has names".to_owned(),
        [title] => format!("the names are from the column \"{title}\""),
        titles => format!("the names are from the columns \"{}\"", titles.join("\" and \"")),
    };
    match list.address_columns.join("\" or \"").as_str() {
        "" if list.recipients.iter().any(|it| it.email.is_some()) => names,
        "" => format!("{names}, and no column has addresses"),
        titles => format!("{names}, and the addresses are from the column \"{titles}\""),
    }
}
