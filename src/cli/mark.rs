//! `stegcluster mark`: creates a watermarked copy of an image for each recipient.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;

use super::backend::{decode_base64, report_error};
use super::files::{self, EscapedPath as _, expand, is_stdio, read};
use super::servers::ServersArgs;
use super::{exit, output};
use crate::api::codec::MarkResponse;
use crate::clock;
use crate::imaging::decode::is_jpeg;
use crate::record::{Durability, Recipient, Title};
use crate::tools::client::Client;
use crate::watermark::copy_name;

/// Watermark a copy of an image for each recipient, so that leaks can be traced
///
/// Each copy gets an invisible watermark, and a ledger record that names the recipient. If a copy
/// leaks, `stegcluster trace` finds the record, even after scaling, cropping or a screenshot.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster mark 'slides/*.png' --for-file newsrooms.txt --out copies/")]
pub struct MarkArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Images to watermark; accepts glob patterns, and `-` for standard input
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

/// Writes a watermarked copy of each image for each recipient. A failure does not stop the rest.
///
/// # Errors
/// The recipients cannot be read, or a pattern matches nothing.
pub fn run(args: &MarkArgs) -> anyhow::Result<exit::Code> {
    let recipients = recipients(args)?;
    let images = expand(&args.images)?;
    if let Some(out) = &args.out {
        anyhow::ensure!(out.is_dir(), "{} is not a directory", out.escaped());
    }
    let client = args.servers.image_client()?;
    let mut names = NameAllocator::default();
    let mut code = exit::OK;
    for image in &images {
        match mark(args, &client, image, &recipients, &mut names) {
            Ok(exit::OK) => {}
            Ok(failed) => code = failed,
            Err(error) => code = report_error(&image.escaped(), &error),
        }
    }
    Ok(code)
}

/// Watermarks one image for each recipient. Returns the exit code.
fn mark(
    args: &MarkArgs,
    client: &Client,
    image: &Path,
    recipients: &[Recipient],
    names: &mut NameAllocator,
) -> anyhow::Result<exit::Code> {
    let bytes = read(image)?;
    let name = image.file_name().filter(|_| !is_stdio(image));
    let title = args.title.clone().or_else(|| Title::from_file_name(&name?.to_string_lossy()));
    let expected = if is_jpeg(&bytes) { "image/jpeg" } else { "image/png" };
    let mut target = |recipient: &Recipient, media_type: &str| {
        names.allocate(&args.out, image, recipient, media_type)
    };
    let targets: Vec<PathBuf> =
        recipients.iter().map(|recipient| target(recipient, expected)).collect();
    targets.iter().try_for_each(|target| files::check_overwrite(target, args.force))?;
    let (mut code, mut written, mut warnings) = (exit::OK, Vec::new(), HashSet::new());
    for (recipient, mut path) in recipients.iter().zip(targets) {
        let id = clock::uuid_v7().into();
        let mut response = match client.mark(0, &id, &bytes, recipient.as_str(), title.as_ref()) {
            Ok(response) => response.value,
            Err(error) => {
                let subject = format!("{} for {recipient}", image.escaped());
                code = report_error(&subject, &error.into());
                continue;
            }
        };
        let copy = decode_base64(&std::mem::take(&mut response.image_b64))?;
        if response.media_type != expected {
            // If the file name is taken, try another. Failing here would lose a copy that the
            // ledger has already recorded.
            let mut names = std::iter::repeat_with(|| target(recipient, &response.media_type));
            let is_free = |path: &PathBuf| files::check_overwrite(path, args.force).is_ok();
            path = names.find(is_free).unwrap_or_default();
        }
        files::write(&path, &copy, args.force)?;
        if response.durability == Durability::Local {
            let node = &response.record.record.node;
            let warning = format!("only {node} has the record until a quorum returns");
            response.warnings.push(warning);
        }
        for warning in &response.warnings {
            if warnings.insert(warning.clone()) {
                output::error(&format!("{}: {warning}", image.escaped()));
            }
        }
        if args.json {
            let line = MarkOutput { file: path.display().to_string(), response: &response };
            output::print(&(serde_json::to_string(&line)? + "\n"));
        } else {
            written.push(path.escaped());
        }
    }
    if !written.is_empty() {
        output::print(&format!("{}\n", written.join(", ")));
    }
    Ok(code)
}

/// Returns the recipients from `--for` and `--for-file`, without duplicates.
fn recipients(args: &MarkArgs) -> anyhow::Result<Vec<Recipient>> {
    let mut recipients = args.recipients.clone();
    if let Some(file) = &args.for_file {
        let context = || format!("cannot read {}", file.escaped());
        let text = fs::read_to_string(file).with_context(context)?;
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let context = || format!("{}, line {}", file.escaped(), number + 1);
            recipients.push(line.parse().with_context(context)?);
        }
    }
    let mut seen = HashSet::new();
    recipients.retain(|recipient| seen.insert(recipient.to_string()));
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
    fn allocate(
        &mut self,
        out: &Option<PathBuf>,
        image: &Path,
        recipient: &Recipient,
        media_type: &str,
    ) -> PathBuf {
        let name = image.file_name().filter(|_| !is_stdio(image));
        let name = name.map_or("image".into(), |name| name.to_string_lossy());
        let dir = out.as_deref().or(image.parent()).unwrap_or(Path::new(""));
        let path = dir.join(copy_name(&name, recipient, media_type));
        let stem = path.file_stem().unwrap_or_default().display();
        let extension = path.extension().unwrap_or_default().display();
        let numbered = |number: u32| match number {
            1 => path.clone(),
            _ => path.with_file_name(format!("{stem}-{number}.{extension}")),
        };
        let is_new = |path: &PathBuf| self.used.insert(path.to_string_lossy().to_lowercase());
        (1..).map(numbered).find(is_new).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_names_are_unique() {
        let mut names = NameAllocator::default();
        let mut name = |image: &str, recipient: &str, out: Option<&str>| {
            let recipient = recipient.parse().unwrap();
            let path =
                names.allocate(&out.map(PathBuf::from), Path::new(image), &recipient, "image/jpeg");
            path.display().to_string()
        };
        assert_eq!(name("a/photo.JPG", "press", None), "a/photo.press.JPG");
        assert_eq!(name("a/photo.JPG", "Press", None), "a/photo.Press-2.JPG");
        assert_eq!(name("a/photo.JPG", "../x: y", None), "a/photo..._x__y.JPG");
        assert_eq!(name("a/photo.JPG", "..\\x/ y", None), "a/photo..._x__y-2.JPG");
        assert_eq!(name("b/photo.webp", "press", Some("out")), "out/photo.press.jpg");
        assert_eq!(name("a/photo.jpg", "press", Some("out")), "out/photo.press-2.jpg");
        assert_eq!(name("-", "press", None), "image.press.jpg");
    }
}
