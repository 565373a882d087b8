//! `stegcluster mark`: makes a copy of a picture for each recipient, with an invisible mark.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use serde::Serialize;

use super::backend::{complain, decoded};
use super::files::{self, expand, is_std, read};
use super::servers::ServersArgs;
use super::{exit, output};
use crate::api::codec::MarkResponse;
use crate::clock;
use crate::imaging::decode::is_jpeg;
use crate::record::{Durability, Recipient};
use crate::tools::client::Client;
use crate::watermark::copy_name;

/// Make a copy of a picture for each recipient, to trace it later
///
/// Each copy has an invisible mark, and a record in the ledger that names the recipient. If a copy
/// leaks, `stegcluster trace` finds the record, even if the copy was scaled or cropped, or is a
/// screenshot.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster mark photo.jpg --for press --for legal
  stegcluster mark 'slides/*.png' --for-file newsrooms.txt --out copies/")]
pub struct MarkArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The pictures to mark. `-` is standard input; patterns such as '*.jpg' are expanded
    #[arg(value_name = "PICTURE", required = true)]
    pictures: Vec<PathBuf>,
    /// Who gets the copy; may be repeated
    #[arg(long = "for", value_name = "NAME", required_unless_present = "for_file")]
    recipients: Vec<Recipient>,
    /// A file with a recipient on each line
    #[arg(long, value_name = "FILE")]
    for_file: Option<PathBuf>,
    /// The folder for the copies [default: the picture's folder]
    #[arg(long, short, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// Print a line of JSON for each copy
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Line<'a> {
    file: String,
    #[serde(flatten)]
    answer: &'a MarkResponse,
}

/// Marks each picture for each recipient, and writes the copies. If one fails, continues with the
/// next.
///
/// # Errors
/// The recipients cannot be read, or a pattern matches nothing.
pub fn run(args: &MarkArgs) -> anyhow::Result<ExitCode> {
    let recipients = recipients(args)?;
    let pictures = expand(&args.pictures)?;
    if let Some(out) = &args.out {
        anyhow::ensure!(out.is_dir(), "{} is not a folder", out.display());
    }
    let client = args.servers.client_for_pictures()?;
    let mut names = Names::default();
    let mut code = exit::OK;
    for picture in &pictures {
        match mark(args, &client, picture, &recipients, &mut names) {
            Ok(exit::OK) => {}
            Ok(failed) => code = failed,
            Err(error) => code = complain(&picture.display().to_string(), &error),
        }
    }
    Ok(ExitCode::from(code))
}

/// Marks one picture for each recipient. Returns the exit code.
fn mark(
    args: &MarkArgs,
    client: &Client,
    picture: &Path,
    recipients: &[Recipient],
    names: &mut Names,
) -> anyhow::Result<u8> {
    let bytes = read(picture)?;
    let expected = if is_jpeg(&bytes) { "image/jpeg" } else { "image/png" };
    let mut target = |recipient: &Recipient, media_type: &str| {
        names.fresh(&args.out, picture, recipient, media_type)
    };
    let targets: Vec<PathBuf> =
        recipients.iter().map(|recipient| target(recipient, expected)).collect();
    targets.iter().try_for_each(|target| files::check_free(target, args.force))?;
    let (mut code, mut written, mut warnings) = (exit::OK, Vec::new(), HashSet::new());
    for (recipient, mut path) in recipients.iter().zip(targets) {
        let id = clock::fresh_time_ordered_uuid().into();
        let mut answer = match client.mark(0, &id, &bytes, recipient.as_str()) {
            Ok(answer) => answer.value,
            Err(error) => {
                let subject = format!("{} for {recipient}", picture.display());
                code = complain(&subject, &error.into());
                continue;
            }
        };
        let copy = decoded(&std::mem::take(&mut answer.picture_b64))?;
        if answer.media_type != expected {
            // The ledger already has a record of this copy, so the copy must be written. If its
            // file name is taken, try the next name.
            let mut names = std::iter::repeat_with(|| target(recipient, &answer.media_type));
            let is_free = |path: &PathBuf| files::check_free(path, args.force).is_ok();
            path = names.find(is_free).unwrap_or_default();
        }
        files::write(&path, &copy, args.force)?;
        if answer.durability == Durability::Local {
            let node = &answer.record.record.node;
            answer.warnings.push(format!("only {node} keeps the record until it reaches a quorum"));
        }
        for warning in &answer.warnings {
            if warnings.insert(warning.clone()) {
                output::complain(&format!("{}: {warning}", picture.display()));
            }
        }
        let file = path.display().to_string();
        if args.json {
            let line = Line { file, answer: &answer };
            output::print(&(serde_json::to_string(&line)? + "\n"));
        } else {
            written.push(file);
        }
    }
    if !written.is_empty() {
        output::print(&format!("{}\n", written.join(", ")));
    }
    Ok(code)
}

/// Returns all recipients, each once.
fn recipients(args: &MarkArgs) -> anyhow::Result<Vec<Recipient>> {
    let mut recipients = args.recipients.clone();
    if let Some(file) = &args.for_file {
        let named = || format!("cannot read {}", file.display());
        let text = fs::read_to_string(file).with_context(named)?;
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let named = || format!("{}, line {}", file.display(), number + 1);
            recipients.push(line.parse().with_context(named)?);
        }
    }
    let mut seen = HashSet::new();
    recipients.retain(|recipient| seen.insert(recipient.to_string()));
    anyhow::ensure!(!recipients.is_empty(), "there is no recipient");
    Ok(recipients)
}

/// Gives each copy a name of its own.
#[derive(Default)]
struct Names {
    /// The paths so far, in lower case because some file systems ignore case.
    given: HashSet<String>,
}

impl Names {
    fn fresh(
        &mut self,
        out: &Option<PathBuf>,
        picture: &Path,
        recipient: &Recipient,
        media_type: &str,
    ) -> PathBuf {
        let name = picture.file_name().filter(|_| !is_std(picture));
        let name = name.map_or("picture".into(), |name| name.to_string_lossy());
        let folder = out.as_deref().or(picture.parent()).unwrap_or(Path::new(""));
        let path = folder.join(copy_name(&name, recipient, media_type));
        let numbered = |number: u32| match number {
            1 => path.clone(),
            _ => {
                let (stem, extension) = (path.file_stem(), path.extension());
                let [stem, extension] =
                    [stem, extension].map(|part| part.unwrap_or_default().to_string_lossy());
                path.with_file_name(format!("{stem}-{number}.{extension}"))
            }
        };
        let is_new = |path: &PathBuf| self.given.insert(path.to_string_lossy().to_lowercase());
        (1..).map(numbered).find(is_new).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_never_share_a_name() {
        let mut names = Names::default();
        let mut of = |picture: &str, recipient: &str, out: Option<&str>| {
            let recipient = recipient.parse().unwrap();
            let path =
                names.fresh(&out.map(PathBuf::from), Path::new(picture), &recipient, "image/jpeg");
            path.display().to_string()
        };
        assert_eq!(of("a/photo.JPG", "press", None), "a/photo.press.JPG");
        assert_eq!(of("a/photo.JPG", "Press", None), "a/photo.Press-2.JPG");
        assert_eq!(of("a/photo.JPG", "../x: y", None), "a/photo..._x__y.JPG");
        assert_eq!(of("a/photo.JPG", "..\\x/ y", None), "a/photo..._x__y-2.JPG");
        assert_eq!(of("b/photo.webp", "press", Some("out")), "out/photo.press.jpg");
        assert_eq!(of("a/photo.jpg", "press", Some("out")), "out/photo.press-2.jpg");
        assert_eq!(of("-", "press", None), "picture.press.jpg");
    }
}
