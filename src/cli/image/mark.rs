//! `stegcluster mark`: creates a watermarked copy of an image for each recipient.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, MarkResponse, RecordView, copy_name, delivered_name};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::RECORDS_PAGE;
use stegcluster_api::problem::Code;
use stegcluster_api::recipients::{ListedRecipient, RecipientList};
use stegcluster_api::record::{Durability, MarkOptions, Recipient, Record, Title};
use stegcluster_host::clock;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::format::FileFormat;
use stegcluster_ops::client::{Client, ClientError, MarkRequest, RetryError};
use stegcluster_types::{Background, CopyFormat, Digest, Robustness};

use super::backend::decode_base64;
use super::batch::{Batch, BatchImage};
use super::manifest::Manifest;
use super::names::NameAllocator;
use crate::files::{self, EscapedPath as _, is_stdio, read};
use crate::servers::ServersArgs;
use crate::{exit, output};

/// Watermark a copy of an image for each recipient, so that leaks can be traced
///
/// Each copy gets an invisible watermark, and a ledger record that names the recipient. If a copy
/// leaks, `stegcluster trace` finds the record, even after scaling, cropping or a screenshot.
///
/// A copy of one image is named like photo.press.jpg. With several images, each recipient gets a
/// directory, in which the copies keep their names; only a single --for without --out puts them
/// beside the images. With directories or --for-file, manifest.csv lists recipient, address, file
/// and record. Repeating a command makes only the missing copies.
///
/// The watermark is checked as a viewer shows it, after a typical upload, and after a change of
/// brightness. A weak watermark gets a warning. If it is unreadable, no copy is made.
///
/// Copies keep colour profile, orientation, credit, caption and camera settings. They lose all
/// other metadata, such as unmarked previews and the GPS position.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster mark 'slides/*.png' --for-file newsrooms.txt --out copies/
  stegcluster mark shoot/ --for press --format jpeg --out copies/")]
pub struct MarkArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images or directories; accepts glob patterns, and `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<PathBuf>,
    /// Recipient of a copy; may be repeated
    #[arg(long = "for", value_name = "NAME", required_unless_present = "for_file")]
    recipients: Vec<Recipient>,
    /// A list of recipients; `-` is standard input
    ///
    /// One name on each line, CSV with a header such as name,email, or addresses from a mail
    /// program. An ambiguous list is rejected.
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
    /// true also keeps the GPS position; false keeps only colour profile and orientation. Previews
    /// are always removed
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_metadata: Option<bool>,
    /// Make all copies again, and overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// Print a line of JSON for each copy
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct MarkOutput<'a> {
    file: String,
    #[serde(flatten)]
    response: &'a MarkResponse,
}

/// The JSON for a copy that an earlier run made.
#[derive(Serialize)]
struct ExistingOutput<'a> {
    file: String,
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
struct Source<'a> {
    path: &'a Path,
    bytes: &'a [u8],
    sha256: Digest,
    /// The directory with the manifest and the recipients' directories.
    root: &'a Path,
    /// The image's directory, relative to the directory argument.
    subdirectory: &'a Path,
    /// The media types that its copies may get.
    media_types: &'static [&'static str],
}

/// What became of the copies of one image.
#[derive(Default)]
struct Outcome {
    written: Vec<PathBuf>,
    is_weak: bool,
    warnings: HashSet<String>,
    /// The errors of the copies whose files cannot be written.
    blocked: Vec<String>,
}

/// The state of one run of the command.
struct Marker<'a> {
    args: &'a MarkArgs,
    client: Client,
    recipients: &'a [ListedRecipient],
    layout: Layout,
    /// By their directory.
    manifests: BTreeMap<PathBuf, Manifest>,
    names: NameAllocator,
    /// The canonical paths of all input files.
    inputs: HashSet<PathBuf>,
    /// The number of images with a copy for every recipient.
    marked: usize,
    /// The robustness of each copy that was written.
    copies: Vec<Robustness>,
    /// The number of copies that an earlier run made.
    existing: usize,
    /// How many of those have a record without options.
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
    let mut batch = Batch::new(&args.images, args.recursive)?;
    let layout = prepare_layout(args, &batch, recipients.len())?;
    let mut marker = Marker {
        args,
        client: args.servers.image_client()?,
        recipients: &recipients,
        layout,
        manifests: BTreeMap::new(),
        names: NameAllocator::default(),
        inputs: batch.paths().filter_map(|path| path.canonicalize().ok()).collect(),
        marked: 0,
        copies: Vec::new(),
        existing: 0,
        unchecked: 0,
    };
    batch.run(|batch, image| marker.mark(batch, image));
    marker.print_notes();
    let weak = marker.copies.iter().filter(|&&copy| copy == Robustness::Weak).count();
    let copies = output::count(marker.copies.len(), "copy", "copies");
    let results = format!("{} marked ({copies}, {weak} weak)", marker.marked);
    let code = batch.finish(&results, args.json);
    Ok(code.max(if marker.marked == 0 { exit::FAILED } else { exit::OK }))
}

/// Chooses the layout, and checks that `--out` can take it.
fn prepare_layout(args: &MarkArgs, batch: &Batch, recipients: usize) -> anyhow::Result<Layout> {
    match &args.out {
        Some(out) if is_stdio(out) => {
            let is_single = !batch.is_several() && recipients == 1;
            anyhow::ensure!(is_single, "--out - takes only one copy; name a directory");
            files::check_not_terminal(out)?;
            output::reserve_stdout_for(out);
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
    /// Watermarks one image for each recipient. Lists the copies that it wrote, also after an error.
    fn mark(&mut self, batch: &mut Batch, image: &BatchImage) -> anyhow::Result<()> {
        let bytes = read(&image.path)?;
        if image.root.is_some() && self.record_of_copy(&bytes)?.is_some() {
            batch.skip(&image.path, "it is a watermarked copy");
            return Ok(());
        }
        let parent = image.path.parent().unwrap_or(Path::new(""));
        let input_root = image.root.as_deref().unwrap_or(parent);
        let source = Source {
            path: &image.path,
            bytes: &bytes,
            sha256: Digest::sha256(&bytes),
            root: self.args.out.as_deref().unwrap_or(input_root),
            subdirectory: parent.strip_prefix(input_root).unwrap_or(Path::new("")),
            media_types: possible_media_types(&bytes, self.args.format),
        };
        if self.has_manifests() && !self.manifests.contains_key(source.root) {
            let manifest = Manifest::open(source.root, self.args.force)?;
            manifest.check_addresses(self.recipients)?;
            self.manifests.insert(source.root.to_owned(), manifest);
        }
        let mut outcome = Outcome::default();
        let result = self.write_copies(&source, &mut outcome);
        if !self.args.json && !outcome.written.is_empty() {
            output::print(&self.describe(&source, &outcome));
        }
        self.manifests.get(source.root).map_or(Ok(()), Manifest::save)?;
        result?;
        anyhow::ensure!(outcome.blocked.is_empty(), "{}", outcome.blocked.join("\n  "));
        self.marked += 1;
        Ok(())
    }

    fn has_manifests(&self) -> bool {
        match self.layout {
            Layout::Flat => self.args.for_file.is_some(),
            Layout::ByRecipient => true,
            Layout::Stdout => false,
        }
    }

    /// Returns the line about the new copies of an image.
    fn describe(&self, source: &Source<'_>, outcome: &Outcome) -> String {
        let robustness = if outcome.is_weak { Robustness::Weak } else { Robustness::Strong };
        if self.layout == Layout::ByRecipient {
            let copies = output::count(outcome.written.len(), "copy", "copies");
            return format!("{}: {copies}, {robustness} watermark\n", source.path.escaped());
        }
        let paths = outcome.written.iter().map(|path| path.escaped()).join(", ");
        format!("{paths}: {robustness} watermark\n")
    }

    fn print_notes(&self) {
        let print = |line: String| match self.args.json {
            true => output::progress(&line),
            false => output::print(&(line + "\n")),
        };
        if self.existing > 0 {
            print(format!(
                "kept {} of an earlier run",
                output::count(self.existing, "copy", "copies")
            ));
        }
        if self.unchecked > 0 {
            output::eprint(&format!(
                "warning: the ledger lacks the options of {}, which may differ from those of this \
                 run; --force makes all copies again",
                output::count(self.unchecked, "older copy", "older copies")
            ));
        }
        for manifest in self.manifests.values() {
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

    /// Returns the newest record of a watermarked copy that matches `filter` and `is_wanted`.
    fn find_record(
        &self,
        filter: &RecordFilter,
        is_wanted: impl Fn(&Record) -> bool,
    ) -> anyhow::Result<Option<RecordView>> {
        let page = self.client.records(0, filter, None, RECORDS_PAGE, Consistency::Stale)?.value;
        Ok(page.records.into_iter().find(|it| it.record.mark.is_some() && is_wanted(&it.record)))
    }

    /// Returns the record of `file`, if it is a watermarked copy.
    fn record_of_copy(&self, file: &[u8]) -> anyhow::Result<Option<RecordView>> {
        let sha256 = Digest::sha256(file);
        let filter = RecordFilter { image: Some(sha256), ..RecordFilter::default() };
        self.find_record(&filter, |record| record.stego_sha256 == sha256)
    }

    /// Returns the path that a copy gets, unless another file needs it.
    fn wanted_path(&self, source: &Source<'_>, to: &ListedRecipient, media_type: &str) -> PathBuf {
        let name = source.file_name().unwrap_or_else(|| "image".into());
        let dir = |dir: &Path| dir.join(source.subdirectory);
        match self.layout {
            Layout::Flat => dir(source.root).join(copy_name(&name, &to.name, media_type)),
            Layout::ByRecipient => {
                dir(&source.root.join(&to.directory)).join(delivered_name(&name, media_type))
            }
            Layout::Stdout => files::STDIO.into(),
        }
    }

    /// Returns a path like `wanted` that no other copy has. Never returns the path of an original
    /// of this batch, which `--force` would overwrite.
    fn free_path(&mut self, wanted: &Path) -> anyhow::Result<PathBuf> {
        loop {
            let path = self.names.first_unused(wanted);
            let is_input = path.canonicalize().is_ok_and(|path| self.inputs.contains(&path));
            if !is_input || self.record_of_copy(&read(&path)?)?.is_some() {
                return Ok(path);
            }
            self.names.allocate(wanted);
        }
    }

    fn write_copies(&mut self, source: &Source<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
        for (index, recipient) in self.recipients.iter().enumerate() {
            let more = self.recipients.len() - index - 1;
            let others = if more == 0 { String::new() } else { format!(" and {more} more") };
            let result = self.write_copy(source, recipient, outcome);
            result.with_context(|| format!("no copy for {}{others}", recipient.name))?;
        }
        Ok(())
    }

    fn write_copy(
        &mut self,
        source: &Source<'_>,
        to: &ListedRecipient,
        outcome: &mut Outcome,
    ) -> anyhow::Result<()> {
        let mut paths = Vec::new();
        for media_type in source.media_types {
            let wanted = self.wanted_path(source, to, media_type);
            let path = self.free_path(&wanted)?;
            if let Some(record) = self.existing_copy(source, &to.name, &path)? {
                self.names.allocate(&wanted);
                self.check_options(&record.record, &path)?;
                self.existing += 1;
                self.add_to_manifest(source, to, &path, &record.record.id);
                let file = path.display().to_string();
                return self.print_json(&ExistingOutput { file, record: &record, existed: true });
            }
            // A file that was swapped or edited must not stay listed for this recipient.
            if let Some(manifest) = self.manifests.get_mut(source.root) {
                manifest.remove(&to.name, &path);
            }
            paths.push(path);
        }
        // Fail before the ledger records a copy that cannot be written.
        if let Err(error) = paths.iter().try_for_each(|path| check_writable(path, self.args.force))
        {
            outcome.blocked.push(format!("{error:#}"));
            return Ok(());
        }
        let mut response = self.request_copy(source, to, &paths)?;
        let path = self.save(&self.wanted_path(source, to, &response.media_type), &mut response)?;
        if let Some(manifest) = self.manifests.get(source.root) {
            manifest.clear_pending();
        }
        self.add_to_manifest(source, to, &path, &response.record.record.id);
        outcome.written.push(path);
        outcome.is_weak |= response.robustness == Robustness::Weak;
        let new = response.warnings.iter().filter(|&it| outcome.warnings.insert(it.clone()));
        new.for_each(|warning| output::warn(source.path, warning));
        Ok(())
    }

    /// Returns the record of the file at `path`, if the ledger proves that it is the wanted copy.
    fn existing_copy(
        &self,
        source: &Source<'_>,
        recipient: &Recipient,
        path: &Path,
    ) -> anyhow::Result<Option<RecordView>> {
        if self.args.force || is_stdio(path) || !path.is_file() {
            return Ok(None);
        }
        let Some(view) = self.record_of_copy(&read(path)?)? else { return Ok(None) };
        if source.has_copy(&view.record, recipient) {
            return Ok(Some(view));
        }
        let owner = view.record.mark.as_ref().map_or("nobody", |mark| mark.display_recipient());
        if owner != recipient.as_str() {
            output::warn(
                path,
                &format!("this is a copy for {owner}; do not send it to {recipient}"),
            );
        }
        Ok(None)
    }

    /// Fails if the copy at `path` was made with other options. It may have a GPS position, for
    /// example. If its `record` has no options, fails only if this run must remove all metadata.
    fn check_options(&mut self, record: &Record, path: &Path) -> anyhow::Result<()> {
        let MarkArgs { format, background, keep_metadata, .. } = *self.args;
        let wanted = MarkOptions { format, background, keep_metadata };
        let path = path.escaped();
        match record.mark.as_ref().and_then(|mark| mark.options) {
            Some(options) => anyhow::ensure!(
                options == wanted,
                "{path} exists already, from other options ({}); --force overwrites it",
                output::mark_flags(options)
            ),
            None if keep_metadata == Some(false) => anyhow::bail!(
                "{path} exists already, and its record is too old to show that it has no metadata; \
                 --force overwrites it"
            ),
            None => self.unchecked += 1,
        }
        Ok(())
    }

    fn send(
        &self,
        source: &Source<'_>,
        recipient: &Recipient,
        id: &RecordId,
    ) -> Result<MarkResponse, RetryError> {
        let MarkArgs { format, background, keep_metadata, .. } = *self.args;
        let title = self.args.title.clone().or_else(|| Title::from_file_name(&source.file_name()?));
        let title = title.as_ref();
        let request = MarkRequest {
            image: source.bytes,
            recipient,
            title,
            format,
            background,
            keep_metadata,
        };
        Ok(self.client.mark(0, id, &request)?.value)
    }

    /// Asks a node for the copy that will get one of `paths`. An earlier run may have been
    /// interrupted after the ledger recorded that copy. Repeating its request then gives the same
    /// file, and no second record.
    fn request_copy(
        &self,
        source: &Source<'_>,
        to: &ListedRecipient,
        paths: &[PathBuf],
    ) -> anyhow::Result<MarkResponse> {
        let new_id = RecordId::from(clock::uuid_v7());
        let Some((manifest, path)) = self.manifests.get(source.root).zip(paths.first()) else {
            return Ok(self.send(source, &to.name, &new_id)?);
        };
        let send = |id: &RecordId| -> anyhow::Result<MarkResponse> {
            manifest.set_pending(to, path, id)?;
            let result = self.send(source, &to.name, id);
            if result.as_ref().is_err_and(is_rejection) {
                manifest.clear_pending();
            }
            Ok(result?)
        };
        let earlier_id = paths.iter().find_map(|path| manifest.missing_record(to, path));
        match earlier_id.filter(|_| !self.args.force).as_ref().map(send) {
            // That copy was made from another image, or with other options.
            Some(Err(error)) if error.downcast_ref().is_some_and(is_conflict) => send(&new_id),
            Some(result) => result,
            None => send(&new_id),
        }
    }

    /// Moves the copy from `response` to a file like `wanted`, and returns its path.
    fn save(&mut self, wanted: &Path, response: &mut MarkResponse) -> anyhow::Result<PathBuf> {
        let copy = decode_base64(&std::mem::take(&mut response.image_b64))?;
        // If the name is taken after all, try another: the ledger has already recorded the copy.
        let path = loop {
            self.free_path(wanted)?;
            let path = self.names.allocate(wanted);
            if files::check_overwrite(&path, self.args.force).is_ok() {
                break path;
            }
        };
        files::write(&path, &copy, self.args.force)?;
        self.copies.push(response.robustness);
        if response.durability == Durability::Local {
            let node = &response.record.record.node;
            response.warnings.push(format!("only {node} has the record until a quorum returns"));
        }
        self.print_json(&MarkOutput { file: path.display().to_string(), response })?;
        Ok(path)
    }

    fn add_to_manifest(
        &mut self,
        source: &Source<'_>,
        to: &ListedRecipient,
        path: &Path,
        record: &RecordId,
    ) {
        if let Some(manifest) = self.manifests.get_mut(source.root) {
            manifest.insert(to, path, record);
        }
    }

    fn print_json(&self, line: &impl Serialize) -> anyhow::Result<()> {
        if self.args.json {
            output::print(&(serde_json::to_string(line)? + "\n"));
        }
        Ok(())
    }
}

impl Source<'_> {
    /// Returns `None` for standard input.
    fn file_name(&self) -> Option<String> {
        let name = self.path.file_name().filter(|_| !is_stdio(self.path))?;
        Some(name.to_string_lossy().into_owned())
    }

    /// Returns true if `record` is that of a copy of this image for `recipient`.
    fn has_copy(&self, record: &Record, recipient: &Recipient) -> bool {
        let recorded = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
        record.cover_sha256 == self.sha256 && recorded == Some(recipient)
    }
}

fn is_rejection(error: &RetryError) -> bool {
    matches!(error.last, ClientError::Rejected { status: 400..500, .. })
}

fn is_conflict(error: &RetryError) -> bool {
    matches!(error.last, ClientError::Rejected { code: Some(Code::IdempotencyConflict), .. })
}

fn check_writable(path: &Path, force: bool) -> anyhow::Result<()> {
    if is_stdio(path) {
        return Ok(());
    }
    files::check_overwrite(path, force)?;
    let context = || format!("cannot write {}", path.escaped());
    files::temp_sibling(path, 0o600).map(drop).with_context(context)
}

/// Returns the media types that the node may choose for a copy of `image`.
fn possible_media_types(image: &[u8], format: CopyFormat) -> &'static [&'static str] {
    match format {
        CopyFormat::Jpeg => &["image/jpeg"],
        CopyFormat::Png => &["image/png"],
        CopyFormat::WebP => &["image/webp"],
        CopyFormat::Auto => match ImageFile::open(image).map(|it| (it.format(), it.is_lossy())) {
            Ok((_, false)) => &["image/png"],
            Ok((FileFormat::Jpeg, _)) => &["image/jpeg"],
            Ok((FileFormat::WebP, _)) => &["image/webp"],
            Ok(_) => &["image/jpeg", "image/webp"],
            // The node will explain the error.
            Err(_) => &[],
        },
    }
}

/// Returns the recipients from `--for` and `--for-file`, and prints the warnings about them.
fn recipients(args: &MarkArgs) -> anyhow::Result<Vec<ListedRecipient>> {
    let file = args.for_file.as_deref();
    let text = file.map(read).transpose()?.unwrap_or_default();
    let context = || file.map_or_else(|| "--for".to_owned(), Path::escaped);
    let list = RecipientList::parse(&text, &args.recipients).with_context(context)?;
    list.warnings.iter().for_each(|warning| output::error(warning));
    Ok(list.recipients)
}
