//! `stegcluster mark`: creates a watermarked copy of an image for each recipient.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::codec::{Consistency, MarkResponse, copy_name};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::limits::RECORDS_PAGE;
use stegcluster_api::record::{Durability, Recipient, Title};
use stegcluster_host::clock;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_imaging::format::FileFormat;
use stegcluster_ops::client::{Client, MarkRequest};
use stegcluster_types::{Background, CopyFormat, Digest, Robustness};

use super::backend::decode_base64;
use super::batch::{Batch, BatchImage};
use crate::files::{self, EscapedPath as _, is_stdio, read};
use crate::servers::ServersArgs;
use crate::{exit, output};

/// Watermark a copy of an image for each recipient, so that leaks can be traced
///
/// Each copy gets an invisible watermark, and a ledger record that names the recipient. If a copy
/// leaks, `stegcluster trace` finds the record, even after scaling, cropping or a screenshot.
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
    /// A file with a recipient on each line
    #[arg(long, value_name = "FILE")]
    for_file: Option<PathBuf>,
    /// Name of the image in the ledger [default: its file name]
    #[arg(long, value_name = "TEXT")]
    title: Option<Title>,
    /// The directory for the copies [default: the image's directory]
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
    /// Overwrite existing files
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

/// The state of one run of the command.
struct Marker<'a> {
    args: &'a MarkArgs,
    client: Client,
    recipients: Vec<Recipient>,
    names: NameAllocator,
    /// The canonical paths of all input files.
    inputs: HashSet<PathBuf>,
    /// The number of images with a copy for every recipient.
    marked: usize,
    /// The robustness of each copy that was written.
    copies: Vec<Robustness>,
}

/// Writes a watermarked copy of each image for each recipient. A failure does not stop the other
/// images.
///
/// # Errors
/// The recipients cannot be read, or a pattern matches nothing.
pub fn run(args: &MarkArgs) -> anyhow::Result<exit::Code> {
    let recipients = recipients(args)?;
    if let Some(out) = &args.out {
        anyhow::ensure!(out.is_dir(), "{} is not a directory", out.escaped());
    }
    let mut batch = Batch::new(&args.images, args.recursive)?;
    let client = args.servers.image_client()?;
    let names = NameAllocator::default();
    let inputs = batch.paths().filter_map(|path| path.canonicalize().ok()).collect();
    let mut marker =
        Marker { args, client, recipients, names, inputs, marked: 0, copies: Vec::new() };
    batch.run(|batch, image| marker.mark(batch, image));
    let weak = marker.copies.iter().filter(|&&copy| copy == Robustness::Weak).count();
    let copies = output::count(marker.copies.len(), "copy", "copies");
    let results = format!("{} marked ({copies}, {weak} weak)", marker.marked);
    let code = batch.finish(&results, args.json);
    Ok(code.max(if marker.marked == 0 { exit::FAILED } else { exit::OK }))
}

impl Marker<'_> {
    /// Watermarks one image for each recipient. Lists the copies that it wrote, also after an error.
    fn mark(&mut self, batch: &mut Batch, image: &BatchImage) -> anyhow::Result<()> {
        let bytes = read(&image.path)?;
        if image.root.is_some() && self.is_copy(&bytes)? {
            batch.skip(&image.path, "it is a watermarked copy");
            return Ok(());
        }
        let dir = self.output_dir(image)?;
        let first_copy = self.copies.len();
        let mut written = Vec::new();
        let result = self.write_copies(&image.path, &bytes, &dir, &mut written);
        if !self.args.json && !written.is_empty() {
            let is_weak = self.copies[first_copy..].contains(&Robustness::Weak);
            let robustness = if is_weak { Robustness::Weak } else { Robustness::Strong };
            output::print(&format!("{}: {robustness} watermark\n", written.join(", ")));
        }
        result.inspect(|()| self.marked += 1)
    }

    /// Returns true if the ledger knows this file as a watermarked copy. A second run on a directory
    /// must not mark the results of the first.
    fn is_copy(&self, file: &[u8]) -> anyhow::Result<bool> {
        let sha256 = Digest::sha256(file);
        let filter = RecordFilter { image: Some(sha256), ..RecordFilter::default() };
        let page = self.client.records(0, &filter, None, RECORDS_PAGE, Consistency::Stale)?.value;
        let mut records = page.records.iter().map(|view| &view.record);
        Ok(records.any(|record| record.mark.is_some() && record.stego_sha256 == sha256))
    }

    /// Returns the directory for the copies of `image`, and creates it below `--out` if needed.
    fn output_dir(&self, image: &BatchImage) -> anyhow::Result<PathBuf> {
        let parent = image.path.parent().unwrap_or(Path::new(""));
        let Some(out) = &self.args.out else { return Ok(parent.to_owned()) };
        let below_root = image.root.as_ref().and_then(|root| parent.strip_prefix(root).ok());
        let dir = out.join(below_root.unwrap_or(Path::new("")));
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.escaped()))?;
        Ok(dir)
    }

    /// Returns a path like `wanted` that no other copy has. Never returns the path of an original
    /// of this batch, which `--force` would overwrite.
    fn free_path(&mut self, wanted: &Path) -> anyhow::Result<PathBuf> {
        loop {
            let path = self.names.first_unused(wanted);
            let is_input = path.canonicalize().is_ok_and(|path| self.inputs.contains(&path));
            if !is_input || self.is_copy(&read(&path)?)? {
                return Ok(path);
            }
            self.names.allocate(wanted);
        }
    }

    fn write_copies(
        &mut self,
        image: &Path,
        bytes: &[u8],
        dir: &Path,
        written: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let MarkArgs { format, background, keep_metadata, force, .. } = *self.args;
        let name = image.file_name().filter(|_| !is_stdio(image)).map(|it| it.to_string_lossy());
        let title = self.args.title.clone().or_else(|| Title::from_file_name(name.as_ref()?));
        let name = name.as_deref().unwrap_or("image");
        let wanted = |recipient: &Recipient, kind: &str| dir.join(copy_name(name, recipient, kind));
        let media_types = possible_media_types(bytes, format);
        let recipients = self.recipients.clone();
        let mut warnings = HashSet::new();
        let mut blocked = Vec::new();
        for (index, recipient) in recipients.iter().enumerate() {
            // Fail before the ledger records a copy that cannot be written.
            let paths = media_types.iter().map(|kind| self.free_path(&wanted(recipient, kind)));
            let paths: Vec<PathBuf> = paths.try_collect()?;
            if let Err(error) = paths.iter().try_for_each(|path| check_writable(path, force)) {
                blocked.push(format!("{error:#}"));
                continue;
            }
            let title = title.as_ref();
            let request =
                MarkRequest { image: bytes, recipient, title, format, background, keep_metadata };
            let context = || match recipients.len() - index - 1 {
                0 => format!("no copy for {recipient}"),
                more => format!("no copy for {recipient} and {more} more"),
            };
            let response = self.client.mark(0, &clock::uuid_v7().into(), &request);
            let mut response = response.with_context(context)?.value;
            let path = self.save(&wanted(recipient, &response.media_type), &mut response)?;
            written.push(path.escaped());
            let new = response.warnings.iter().filter(|&it| warnings.insert(it.clone()));
            new.for_each(|warning| output::warn(image, warning));
        }
        anyhow::ensure!(blocked.is_empty(), "{}", blocked.join("\n  "));
        Ok(())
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
        if self.args.json {
            let line = MarkOutput { file: path.display().to_string(), response };
            output::print(&(serde_json::to_string(&line)? + "\n"));
        }
        Ok(path)
    }
}

fn check_writable(path: &Path, force: bool) -> anyhow::Result<()> {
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

/// Returns the recipients from `--for` and `--for-file`. Warns about repeated names, and returns
/// them only once.
fn recipients(args: &MarkArgs) -> anyhow::Result<Vec<Recipient>> {
    let mut recipients = args.recipients.clone();
    if let Some(file) = &args.for_file {
        let context = || format!("cannot read {} as UTF-8 text", file.escaped());
        let text = fs::read_to_string(file).with_context(context)?;
        // Windows programs begin a file with a byte order mark, which survives concatenation.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}'));
        for (number, line) in lines.enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let context = || format!("{}, line {}", file.escaped(), number + 1);
            recipients.push(line.parse().with_context(context)?);
        }
    }
    let mut seen = HashSet::new();
    let mut repeated = HashSet::new();
    recipients.retain(|recipient| {
        let is_new = seen.insert(recipient.to_string());
        if !is_new && repeated.insert(recipient.to_string()) {
            output::error(&format!(
                "the name {recipient} is repeated, and gets one copy; give different people \
                 different names"
            ));
        }
        is_new
    });
    anyhow::ensure!(!recipients.is_empty(), "there is no recipient");
    Ok(recipients)
}

/// Assigns a unique file name to each copy.
#[derive(Default)]
struct NameAllocator {
    /// Assigned paths, lowercased because some file systems are case-insensitive.
    used: HashSet<String>,
}

impl NameAllocator {
    /// Returns `path`, with a number if it was already assigned.
    fn first_unused(&self, path: &Path) -> PathBuf {
        let stem = path.file_stem().unwrap_or_default().display();
        let extension = path.extension().unwrap_or_default().display();
        let numbered = |number: u32| match number {
            1 => path.to_owned(),
            _ => path.with_file_name(format!("{stem}-{number}.{extension}")),
        };
        let is_new = |path: &PathBuf| !self.used.contains(&path.to_string_lossy().to_lowercase());
        (1..).map(numbered).find(is_new).unwrap_or_default()
    }

    /// Like [`Self::first_unused`], and assigns the result.
    fn allocate(&mut self, path: &Path) -> PathBuf {
        let path = self.first_unused(path);
        self.used.insert(path.to_string_lossy().to_lowercase());
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_names_are_safe_and_unique() {
        let mut names = NameAllocator::default();
        for (image, recipient, media_type, expected) in [
            ("photo.JPG", "press", "image/jpeg", "photo.press.JPG"),
            ("photo.JPG", "Press", "image/jpeg", "photo.Press-2.JPG"),
            ("photo.heic", "press", "image/jpeg", "photo.press-3.jpg"),
            ("photo.avif", "press", "image/webp", "photo.press.webp"),
            ("C:\\a\\photo.tif", "Die Zeit", "image/png", "photo.Die_Zeit.png"),
            ("photo", "../../etc", "image/jpeg", "photo..._.._etc.jpg"),
            ("photo", "..\\..\\etc", "image/jpeg", "photo..._.._etc-2.jpg"),
            ("photo.png", "Müller", "image/png", "photo.Müller.png"),
        ] {
            let name = copy_name(image, &recipient.parse().unwrap(), media_type);
            assert_eq!(names.allocate(Path::new(&name)), Path::new(expected));
        }
    }
}
