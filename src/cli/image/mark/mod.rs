//! `stegcluster mark`: creates a watermarked copy of an image for each recipient. Begin with [`run`].
//!
//! Several nodes work at once, each on one image. An image waits for the earlier ones that may want its
//! names, so the names do not depend on which node is faster.

mod manifest;
mod names;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, MarkResponse, RecordView, copy_name, delivered_name};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_api::limits::RECORDS_PAGE;
use stegcluster_api::problem::Code;
use stegcluster_api::recipients::{ListedRecipient, RecipientList};
use stegcluster_api::record::{MarkOptions, Recipient, Record, Title};
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::format::FileFormat;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::advice::warning_text;
use stegcluster_ops::client::{Client, ClientError, MarkRequest, RetryError};
use stegcluster_platform::clock;
use stegcluster_types::{Background, CopyFormat, Digest, Metadata, Robustness, Warning};

use self::manifest::Manifest;
use self::names::{Claim, NameAllocator, NameClaims};
use super::batch::{Batch, BatchImage, Processed};
use super::dispatch::Worker;
use crate::exit;
use crate::shared::destination::Destination;
use crate::shared::files::{self, EscapedPath as _, is_stdio, read};
use crate::shared::output;
use crate::shared::servers::ServersArgs;

/// Watermark a copy of an image for each recipient
///
/// Each copy gets an invisible watermark, and a ledger record that names the recipient. If a copy
/// leaks, `stegcluster trace` finds the record, even after scaling, cropping or a screenshot.
/// Without a quorum, no copy is made.
///
/// A copy of one image is named like photo.press.jpg. With several images, each recipient gets a
/// directory, in which the copies keep their names; only a single --for without --out puts them
/// beside the images. With directories or --for-file, manifest.csv lists recipient, address, file
/// and record. Repeating a command makes only the missing copies.
///
/// Several images are shared among the nodes that you name in --servers, that you run on this host, or
/// that use TLS. A node on another machine needs a token.
///
/// The watermark is checked as a viewer shows it, after a typical upload, and after a change of
/// brightness. A weak watermark gets a warning. If it is unreadable, no copy is made.
///
/// Copies keep colour profile, orientation, credit, caption and camera settings. They lose all
/// other metadata, such as unmarked previews, the GPS position and place names.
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
    /// Recipient of a copy; may be repeated
    #[arg(long = "for", value_name = "NAME", required_unless_present = "for_file")]
    recipients: Vec<Recipient>,
    /// A list of recipients; `-` is standard input
    ///
    /// One name on each line, or CSV with a header such as name,email. Any other list is rejected.
    #[arg(long, value_name = "FILE")]
    for_file: Option<PathBuf>,
    /// Name of the image in the ledger [default: its file name]
    #[arg(long, value_name = "TEXT")]
    title: Option<Title>,
    /// The directory for the copies; `-` writes a single copy to standard output [default: the image's directory]
    #[arg(long, short, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also mark the images in subdirectories; --out gets the same subdirectories
    #[arg(long, short)]
    recursive: bool,
    /// Format of the copies: jpeg, png, webp, or auto (a JPEG stays a JPEG, other lossy images
    /// become JPEG or WebP, lossless ones PNG)
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: CopyFormat,
    /// Fill transparent areas: white or black
    #[arg(long, value_name = "COLOUR")]
    background: Option<Background>,
    /// The image's metadata to keep: all, no-location or none. Previews are always removed [default:
    /// no-location]
    #[arg(long, value_name = "WHICH")]
    metadata: Option<Metadata>,
    /// Make all copies again, and overwrite existing files
    #[arg(long, short)]
    force: bool,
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

/// Where the copies go.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Side by side, with the recipient in each name.
    Flat,
    /// Into a directory for each recipient.
    ByRecipient,
    /// The only copy goes to standard output.
    Stdout,
}

/// An image that is being marked.
struct Source {
    place: Place,
    bytes: Vec<u8>,
    sha256: Digest,
    /// The media types that its copies may get.
    media_types: &'static [&'static str],
}

/// Where an image is, and where its copies go.
struct Place {
    path: PathBuf,
    /// True if the image was found in a directory, and not named by the user.
    is_in_directory: bool,
    /// The directory with the manifest and the recipients' directories.
    root: PathBuf,
    /// The image's directory, relative to the directory argument.
    subdirectory: PathBuf,
}

/// What became of the copies of one image.
#[derive(Default)]
struct Outcome {
    written: Vec<PathBuf>,
    is_weak: bool,
    warnings: HashSet<Warning>,
    /// The errors of the copies whose files cannot be written.
    blocked: Vec<String>,
}

/// The state of one run of the command, which all workers share.
struct Marker<'a> {
    args: &'a MarkArgs,
    client: Client,
    /// For lookups. If several nodes work, one of them may not have the records of another yet.
    consistency: Consistency,
    recipients: &'a [ListedRecipient],
    layout: Layout,
    /// By their directory.
    manifests: Mutex<BTreeMap<PathBuf, Manifest>>,
    names: Mutex<NameAllocator>,
    claims: NameClaims,
    /// The canonical paths of all input files.
    inputs: HashSet<PathBuf>,
    counts: Mutex<CopyCounts>,
}

/// The copies of one run.
#[derive(Clone, Copy, Default)]
struct CopyCounts {
    written: usize,
    /// How many of the written copies have a weak watermark.
    weak: usize,
    /// The copies that an earlier run made.
    existing: usize,
    /// How many of the existing copies have a record without options.
    unchecked: usize,
}

/// Writes a watermarked copy of each image for each recipient, unless that copy exists. A failure
/// does not stop the other images.
///
/// # Errors
/// The recipients cannot be read, a pattern matches nothing, or `--out` is unusable.
pub fn run(args: &MarkArgs) -> anyhow::Result<exit::Code> {
    files::check_stdin(&[("the list", args.for_file.as_slice()), ("an image", &args.images)])?;
    let recipients = recipients(args)?;
    let mut batch = Batch::new(&args.images, args.recursive, args.json)?;
    let layout = prepare_layout(args, &batch, recipients.len())?;
    let client = args.servers.watermark_client()?;
    let server_count = client.servers().len();
    let marker = Marker {
        args,
        client,
        consistency: if server_count > 1 { Consistency::Linearizable } else { Consistency::Stale },
        recipients: &recipients,
        layout,
        manifests: Mutex::default(),
        names: Mutex::default(),
        inputs: batch.paths().filter_map(|path| path.canonicalize().ok()).collect(),
        counts: Mutex::default(),
        claims: NameClaims::default(),
    };
    let claim = |image: &BatchImage| marker.claim(image);
    let marked =
        batch.run(server_count, claim, |(place, _claim), worker| marker.mark(place, worker)).len();
    let counts = *marker.counts.lock();
    marker.print_notes(counts);
    let copies = counted(counts.written, "copy");
    let code = batch.finish(&format!("{marked} marked ({copies}, {} weak)", counts.weak));
    Ok(exit::worst(code, if marked == 0 { exit::FAILED } else { exit::OK }))
}

/// Chooses the layout, and checks that `--out` can take it.
fn prepare_layout(args: &MarkArgs, batch: &Batch, recipients: usize) -> anyhow::Result<Layout> {
    match &args.out {
        Some(out) if is_stdio(out) => {
            let is_single = !batch.is_several() && recipients == 1;
            anyhow::ensure!(is_single, "--out - takes only one copy; name a directory");
            // Reject a terminal before any node is asked.
            Destination::open_binary(out, args.force)?;
            return Ok(Layout::Stdout);
        }
        Some(out) => {
            let is_file_name = !out.is_dir() && files::has_image_extension(out);
            anyhow::ensure!(!is_file_name, "--out takes a directory, not {}", out.escaped());
            files::create_dir(out)?;
        }
        None => {}
    }
    // A list may grow, and its earlier copies must then stay where they are.
    let is_delivery = args.out.is_some() || args.for_file.is_some() || recipients > 1;
    Ok(if batch.is_several() && is_delivery { Layout::ByRecipient } else { Layout::Flat })
}

impl Marker<'_> {
    /// Decides where the copies of `image` go, and waits until no earlier image competes for their names.
    fn claim(&self, image: &BatchImage) -> (Place, Claim<'_>) {
        let parent = image.path.parent().unwrap_or(Path::new(""));
        let input_root = image.root.as_deref().unwrap_or(parent);
        let place = Place {
            path: image.path.clone(),
            is_in_directory: image.root.is_some(),
            root: self.args.out.as_deref().unwrap_or(input_root).to_owned(),
            subdirectory: parent.strip_prefix(input_root).unwrap_or(Path::new("")).to_owned(),
        };
        // A claim covers all extensions.
        let wanted = self.recipients.iter().map(|to| self.wanted_path(&place, to, "image/png"));
        let claim = self.claims.claim(wanted);
        (place, claim)
    }

    /// Makes the missing copies of one image. Lists the copies that it wrote, also after an error.
    fn mark(&self, place: Place, worker: &Worker) -> anyhow::Result<Processed<()>> {
        let bytes = files::read_image(&place.path, FILES_BYTES_MAX)?;
        let sha256 = Digest::sha256(&bytes);
        if place.is_in_directory && self.record_of_copy(sha256, worker)?.is_some() {
            return Ok(Processed::Skipped { reason: "it is a watermarked copy" });
        }
        self.open_manifest(&place.root)?;
        let media_types = possible_media_types(&bytes, self.args.format);
        let source = Source { place, bytes, sha256, media_types };
        let mut outcome = Outcome::default();
        let result = self.recipients.iter().enumerate().try_for_each(|(index, to)| {
            self.provide_copy(&source, to, &mut outcome, worker)
                .with_context(|| self.no_copy_from(index))
        });
        if !self.args.json && !outcome.written.is_empty() {
            worker.print(self.describe(&source, &outcome));
        }
        self.with_manifest(&source, |manifest| manifest.save()).transpose()?;
        result?;
        anyhow::ensure!(outcome.blocked.is_empty(), "{}", outcome.blocked.join("\n  "));
        Ok(Processed::Done(()))
    }

    /// Says that the recipients from `index` onwards get no copy.
    fn no_copy_from(&self, index: usize) -> String {
        let name = &self.recipients[index].name;
        match self.recipients.len() - index - 1 {
            0 => format!("no copy for {name}"),
            more => format!("no copy for {name} and {more} more"),
        }
    }

    fn open_manifest(&self, root: &Path) -> anyhow::Result<()> {
        let mut manifests = self.manifests.lock();
        if self.has_manifests() && !manifests.contains_key(root) {
            let manifest = Manifest::open(root, self.args.force)?;
            manifest.check_addresses(self.recipients)?;
            manifests.insert(root.to_owned(), manifest);
        }
        Ok(())
    }

    /// Calls `access` with the manifest that lists the copies of `source`, if there is one.
    fn with_manifest<T>(
        &self,
        source: &Source,
        access: impl FnOnce(&mut Manifest) -> T,
    ) -> Option<T> {
        self.manifests.lock().get_mut(&source.place.root).map(access)
    }

    fn has_manifests(&self) -> bool {
        match self.layout {
            Layout::Flat => self.args.for_file.is_some(),
            Layout::ByRecipient => true,
            Layout::Stdout => false,
        }
    }

    /// Returns the line about the new copies of an image.
    fn describe(&self, source: &Source, outcome: &Outcome) -> String {
        let robustness = if outcome.is_weak { Robustness::Weak } else { Robustness::Strong };
        if self.layout == Layout::ByRecipient {
            let copies = counted(outcome.written.len(), "copy");
            return format!("{}: {copies}, {robustness} watermark\n", source.place.path.escaped());
        }
        let paths = outcome.written.iter().map(|path| path.escaped()).join(", ");
        format!("{paths}: {robustness} watermark\n")
    }

    fn print_notes(&self, counts: CopyCounts) {
        let print = |line: String| match self.args.json {
            true => output::progress(&line),
            false => output::print(&(line + "\n")),
        };
        if counts.existing > 0 {
            print(format!("kept {} of an earlier run", counted(counts.existing, "copy")));
        }
        if counts.unchecked > 0 {
            output::eprint(&format!(
                "warning: the ledger lacks the options of {}, which may differ from those of this \
                 run; --force makes all copies again",
                counted(counts.unchecked, "older copy")
            ));
        }
        for manifest in self.manifests.lock().values() {
            print(format!("the copies are listed in {}", manifest.path().escaped()));
            let others = manifest.other_names(self.recipients).join("; ");
            if !others.is_empty() {
                output::warn(
                    &manifest.path(),
                    &format!("it also lists earlier copies for {others}"),
                );
            }
        }
    }

    /// Returns the record of the file with this digest, if it is a watermarked copy.
    fn record_of_copy(
        &self,
        sha256: Digest,
        worker: &Worker,
    ) -> anyhow::Result<Option<RecordView>> {
        let filter = RecordFilter { image: Some(sha256), ..RecordFilter::default() };
        let page = worker.send(|first| {
            self.client.records(first, &filter, None, RECORDS_PAGE, self.consistency)
        })?;
        let is_copy = |record: &Record| record.mark.is_some() && record.stego_sha256 == sha256;
        Ok(page.records.into_iter().find(|view| is_copy(&view.record)))
    }

    /// Returns the path that a copy gets, unless another file needs it.
    fn wanted_path(&self, place: &Place, to: &ListedRecipient, media_type: &str) -> PathBuf {
        let name = place.file_name().unwrap_or_else(|| "image".into());
        let dir = |dir: &Path| dir.join(&place.subdirectory);
        match self.layout {
            Layout::Flat => dir(&place.root).join(copy_name(&name, &to.name, media_type)),
            Layout::ByRecipient => {
                dir(&place.root.join(&to.directory)).join(delivered_name(&name, media_type))
            }
            Layout::Stdout => files::STDIO.into(),
        }
    }

    /// Returns a path like `wanted` that no other copy has. Never returns the path of an original
    /// of this batch, which `--force` would overwrite.
    fn free_path(&self, wanted: &Path, worker: &Worker) -> anyhow::Result<PathBuf> {
        loop {
            let path = self.names.lock().first_unused(wanted);
            let is_input = path.canonicalize().is_ok_and(|path| self.inputs.contains(&path));
            if !is_input || self.record_of_copy(file_digest(&path)?, worker)?.is_some() {
                return Ok(path);
            }
            self.names.lock().reserve(&path);
        }
    }

    /// Keeps the copy for `to` that an earlier run has made, or else makes it. Adds the result to `outcome`.
    fn provide_copy(
        &self,
        source: &Source,
        to: &ListedRecipient,
        outcome: &mut Outcome,
        worker: &Worker,
    ) -> anyhow::Result<()> {
        let mut paths = Vec::new();
        for media_type in source.media_types {
            let path = self.free_path(&self.wanted_path(&source.place, to, media_type), worker)?;
            if let Some(record) = self.existing_copy(source, &to.name, &path, worker)? {
                self.names.lock().reserve(&path);
                self.check_options(&record.record, &path)?;
                self.counts.lock().existing += 1;
                self.add_to_manifest(source, to, &path, &record.record.id);
                return self.print_json(
                    source,
                    &path,
                    &ExistingOutput { record: &record, existed: true },
                    worker,
                );
            }
            // A file that was swapped or edited must not stay listed for this recipient.
            self.with_manifest(source, |manifest| manifest.remove(&to.name, &path));
            paths.push(path);
        }
        // Fail before the ledger records a copy that cannot be written.
        match paths.iter().map(|path| Destination::open(path, self.args.force)).collect() {
            Ok(candidates) => self.write_copy(source, to, candidates, outcome, worker)?,
            Err(error) => outcome.blocked.push(format!("{error:#}")),
        }
        Ok(())
    }

    fn add_to_manifest(
        &self,
        source: &Source,
        to: &ListedRecipient,
        path: &Path,
        record: &RecordId,
    ) {
        self.with_manifest(source, |manifest| {
            manifest.clear_pending(record);
            manifest.insert(to, path, record);
        });
    }

    /// Requests a copy, and writes it to one of `candidates`, or else under a free name.
    fn write_copy(
        &self,
        source: &Source,
        to: &ListedRecipient,
        candidates: Vec<Destination>,
        outcome: &mut Outcome,
        worker: &Worker,
    ) -> anyhow::Result<()> {
        let paths: Vec<PathBuf> = candidates.iter().map(|it| it.path().to_owned()).collect();
        let mut response = self.request_copy(source, to, &paths, worker)?;
        let copy = STANDARD.decode(std::mem::take(&mut response.image_b64))?;
        let path =
            self.final_path(&self.wanted_path(&source.place, to, &response.media_type), worker)?;
        let destination = match candidates.into_iter().find(|it| it.path() == path) {
            Some(destination) => destination,
            None => Destination::open(&path, self.args.force)?,
        };
        destination.write(&copy)?;
        self.add_to_manifest(source, to, &path, &response.record.record.id);

        let is_weak = response.robustness == Robustness::Weak;
        outcome.is_weak |= is_weak;
        {
            let mut counts = self.counts.lock();
            counts.written += 1;
            counts.weak += usize::from(is_weak);
        }
        self.print_json(source, &path, &response, worker)?;
        outcome.written.push(path);
        let new = response.warnings.iter().filter(|&it| outcome.warnings.insert(it.clone()));
        new.for_each(|warning| worker.warn(&source.place.path, &warning_text(warning)));
        Ok(())
    }

    /// Returns the record of the file at `path`, if the ledger proves that it is the wanted copy.
    fn existing_copy(
        &self,
        source: &Source,
        recipient: &Recipient,
        path: &Path,
        worker: &Worker,
    ) -> anyhow::Result<Option<RecordView>> {
        if self.args.force || is_stdio(path) || !path.is_file() {
            return Ok(None);
        }
        let Some(view) = self.record_of_copy(file_digest(path)?, worker)? else {
            return Ok(None);
        };
        if source.has_copy(&view.record, recipient) {
            return Ok(Some(view));
        }
        let owner = view.record.mark.as_ref().map_or("nobody", |mark| mark.display_recipient());
        let difference = if owner == recipient.as_str() {
            "this is a copy of another file, or the image or its metadata has changed since"
                .to_owned()
        } else {
            format!("this is a copy for {owner}; do not send it to {recipient}")
        };
        worker.warn(path, &difference);
        Ok(None)
    }

    /// Fails if the copy at `path` was made with other options. It may have a GPS position, for
    /// example. If its `record` has no options, fails only if the user has asked to remove metadata.
    fn check_options(&self, record: &Record, path: &Path) -> anyhow::Result<()> {
        let MarkArgs { format, background, metadata, .. } = *self.args;
        let keep_metadata = metadata.and_then(Metadata::to_keep);
        let wanted = MarkOptions { format, background, keep_metadata };
        let path = path.escaped();
        match record.mark.as_ref().and_then(|mark| mark.options) {
            Some(options) => anyhow::ensure!(
                options == wanted,
                "{path} exists already, from other options ({}); --force overwrites it",
                output::mark_flags(options)
            ),
            None if matches!(metadata, Some(Metadata::NoLocation | Metadata::None)) => {
                anyhow::bail!(
                    "{path} exists already, and its record is too old to show which metadata it has; \
                 --force overwrites it"
                )
            }
            None => self.counts.lock().unchecked += 1,
        }
        Ok(())
    }

    fn send(
        &self,
        source: &Source,
        recipient: &Recipient,
        id: &RecordId,
        worker: &Worker,
    ) -> Result<MarkResponse, RetryError> {
        let MarkArgs { format, background, metadata, .. } = *self.args;
        let title =
            self.args.title.clone().or_else(|| Title::from_file_name(&source.place.file_name()?));
        let title = title.as_ref();
        let request =
            MarkRequest { image: &source.bytes, recipient, title, format, background, metadata };
        worker.send(|first| self.client.mark(first, id, &request))
    }

    /// Asks a node for the copy that will get one of `paths`. An earlier run may have been
    /// interrupted after the ledger recorded that copy. Repeating its request then gives the same
    /// file, and no second record.
    fn request_copy(
        &self,
        source: &Source,
        to: &ListedRecipient,
        paths: &[PathBuf],
        worker: &Worker,
    ) -> anyhow::Result<MarkResponse> {
        let new_id = RecordId::from(clock::uuid_v7());
        let Some(path) = paths.first() else {
            return Ok(self.send(source, &to.name, &new_id, worker)?);
        };
        let send = |id: &RecordId| -> anyhow::Result<MarkResponse> {
            self.with_manifest(source, |manifest| manifest.set_pending(to, path, id))
                .transpose()?;
            let result = self.send(source, &to.name, id, worker);
            if result.as_ref().is_err_and(is_rejection) {
                self.with_manifest(source, |manifest| manifest.clear_pending(id));
            }
            Ok(result?)
        };
        if self.args.force {
            return send(&new_id);
        }
        let earlier_id = self.with_manifest(source, |manifest| {
            paths.iter().find_map(|path| manifest.missing_record(to, path))
        });
        match earlier_id.flatten().as_ref().map(send) {
            // That copy was made from another image, or with other options.
            Some(Err(error)) if error.downcast_ref().is_some_and(is_conflict) => send(&new_id),
            Some(result) => result,
            None => send(&new_id),
        }
    }

    /// Reserves a path like `wanted` for a new copy. If the name is taken after all, tries another: the
    /// ledger has already recorded the copy.
    fn final_path(&self, wanted: &Path, worker: &Worker) -> anyhow::Result<PathBuf> {
        loop {
            let path = self.free_path(wanted, worker)?;
            let is_new = self.names.lock().reserve(&path);
            if is_new && Destination::open(&path, self.args.force).is_ok() {
                return Ok(path);
            }
        }
    }

    fn print_json(
        &self,
        source: &Source,
        copy: &Path,
        fields: &impl Serialize,
        worker: &Worker,
    ) -> anyhow::Result<()> {
        if self.args.json {
            worker.print(output::json_line(Some(&source.place.path), Some(copy), fields)?);
        }
        Ok(())
    }
}

impl Place {
    /// Returns `None` for standard input.
    fn file_name(&self) -> Option<String> {
        if is_stdio(&self.path) {
            return None;
        }
        let name = self.path.file_name()?;
        Some(name.to_string_lossy().into_owned())
    }
}

impl Source {
    /// Returns true if `record` is that of a copy of this image for `recipient`.
    fn has_copy(&self, record: &Record, recipient: &Recipient) -> bool {
        let recorded = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
        record.cover_sha256 == self.sha256 && recorded == Some(recipient)
    }
}

fn is_rejection(error: &RetryError) -> bool {
    match error.last {
        ClientError::Rejected { status: 400..500, .. } => true,
        // A larger node may have made the record.
        ClientError::NodeTooSmall { .. } => !error.outcome_unknown,
        _ => false,
    }
}

fn is_conflict(error: &RetryError) -> bool {
    matches!(error.last, ClientError::Rejected { code: Some(Code::IdempotencyConflict), .. })
}

/// Returns the media types that the node may choose for a copy of `image`.
fn possible_media_types(image: &[u8], format: CopyFormat) -> &'static [&'static str] {
    match format {
        CopyFormat::Jpeg => &["image/jpeg"],
        CopyFormat::Png => &["image/png"],
        CopyFormat::WebP => &["image/webp"],
        CopyFormat::Auto => match ImageFile::open(image) {
            Ok(file) if !file.is_lossy() => &["image/png"],
            Ok(file) if file.format() == FileFormat::WebP => &["image/webp"],
            Ok(file) if file.format() == FileFormat::Jpeg => &["image/jpeg"],
            Ok(_) => &["image/jpeg", "image/webp"],
            // The node will explain the error.
            Err(_) => &[],
        },
    }
}

/// Returns the recipients from `--for` and `--for-file`, and prints the warnings about them.
fn recipients(args: &MarkArgs) -> anyhow::Result<Vec<ListedRecipient>> {
    let file = args.for_file.as_deref();
    let text = file.map(|file| read(file, FILES_BYTES_MAX)).transpose()?.unwrap_or_default();
    let context = || file.map_or_else(|| "--for".to_owned(), Path::escaped);
    let list = RecipientList::parse(&text, &args.recipients).with_context(context)?;
    list.warnings.iter().for_each(|warning| output::error(warning));
    Ok(list.recipients)
}

fn file_digest(path: &Path) -> anyhow::Result<Digest> {
    Ok(Digest::sha256(&read(path, DECODE_BYTES_MAX)?))
}
