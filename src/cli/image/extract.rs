//! `stegcluster extract`: extracts embedded files from stego images.

use std::path::{Path, PathBuf};

use stegcluster_api::record::strip_invisible;
use stegcluster_stego::Passphrase;

use super::backend::{Backend, BackendArgs, ExtractOutput, is_no_payload, report_error};
use super::directory;
use super::passphrase::{self, PassphraseArgs};
use crate::files::{self, EscapedPath as _, base_name, check_overwrite, expand, is_stdio, read};
use crate::{exit, output, process};

/// Extract the embedded file from a stego image
///
/// The file or directory is written to the current directory, under its original name. Existing
/// files are not overwritten. If an image has no unencrypted file, the command asks for a passphrase
/// on the terminal.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster extract holiday.png
  stegcluster extract holiday.png --passphrase-file key.txt --out letter.pdf
  stegcluster extract --offline 'images/*.png' --out letters/
  stegcluster extract letters.png --out - | tar t")]
pub struct ExtractArgs {
    #[command(flatten)]
    backend: BackendArgs,
    /// Stego images; accepts glob patterns, and `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<PathBuf>,
    /// Where to write the file: a name, an existing directory, or `-` for standard output. An
    /// embedded directory stays a tar archive with `-`, or a name that ends in .tar
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Overwrite existing files, but never a directory
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Print the response as JSON, without the file
    #[arg(long)]
    json: bool,
}

/// Extracts and writes the file in each image. A failure does not stop the remaining images.
///
/// # Errors
/// The passphrase cannot be read, the output file exists, or the backend cannot be opened.
pub fn run(args: ExtractArgs) -> anyhow::Result<exit::Code> {
    process::disable_core_dumps();
    let images = expand(&args.images)?;
    files::check_stdin(&[
        ("the passphrase", args.passphrase.passphrase_file.as_slice()),
        ("an image", &images),
    ])?;
    // The output directory, or `None` if --out is a file.
    let dir = match &args.out {
        None => Some(Path::new("")),
        Some(out) if files::is_out_dir(out, images.len()) => Some(out.as_path()),
        Some(out) => {
            anyhow::ensure!(
                images.len() == 1,
                "{} images need a directory for the files, and {} is not a directory",
                images.len(),
                out.escaped()
            );
            check_overwrite(out, args.force)?;
            None
        }
    };
    // A single directory becomes a new `--out DIR/`, instead of a directory within it.
    let new_dir = args.out.as_ref().filter(|out| images.len() == 1 && !out.exists());
    let backend = args.backend.open()?;
    let given = args.passphrase.for_extracting(&backend.stop_signal())?;
    let stdin_has_image = images.iter().any(|image| files::is_stdin(image));
    let may_ask = given.is_none() && passphrase::can_ask(stdin_has_image);
    let mut extractor = Extractor { backend, given, may_ask, typed: None };
    let mut code = exit::OK;
    let mut written = Vec::new();
    for image in &images {
        let extract = |bytes: Vec<u8>| {
            let extracted = extractor.extract(&bytes, image)?;
            let target = match (dir, new_dir) {
                (_, Some(out)) if extracted.is_directory => out.clone(),
                (Some(dir), _) => dir.join(output_name(&extracted, image)),
                (None, _) => args.out.clone().unwrap_or_default(),
            };
            anyhow::ensure!(
                !written.contains(&target),
                "{} was just written for another image; name another file with --out",
                target.escaped()
            );
            let keeps_archive =
                dir.is_none() && (is_stdio(&target) || files::extension(&target) == "tar");
            let summary = if extracted.is_directory && !keeps_archive {
                files::create_dir(files::parent_dir(&target))?;
                let count = directory::unpack(&extracted.secret, &target, args.force)?;
                format!("a directory with {}", output::count(count, "file", "files"))
            } else {
                files::write_private(&target, &extracted.secret, args.force)?;
                format!("{} bytes ({})", extracted.secret.len(), extracted.mime)
            };
            let text = if args.json {
                output::json(&extracted.json)?
            } else {
                format!("{summary} written to {}\n", target.escaped())
            };
            output::print_summary(&target, &text);
            extracted.warnings.iter().for_each(|warning| output::warn(image, warning));
            written.push(target);
            Ok(())
        };
        if let Err(error) = read(image).and_then(extract) {
            code = report_error(&image.escaped(), &error);
        }
        if code == exit::INTERRUPTED {
            break;
        }
    }
    Ok(code)
}

/// Extracts from one image after another, and asks for a passphrase at most once.
struct Extractor {
    backend: Backend,
    /// The passphrase from the flags. With it, unencrypted payloads are rejected.
    given: Option<Passphrase>,
    may_ask: bool,
    /// The answer to the prompt, for the images that have no unencrypted payload.
    typed: Option<Passphrase>,
}

impl Extractor {
    fn extract(&mut self, image: &[u8], path: &Path) -> anyhow::Result<ExtractOutput> {
        let result = self.backend.extract(image, self.given.as_ref());
        if !result.as_ref().is_err_and(is_no_payload) {
            return result;
        }
        if std::mem::take(&mut self.may_ask) {
            let prompt = format!("Passphrase for {}: ", path.escaped());
            self.typed = passphrase::ask(&prompt, &self.backend.stop_signal())?;
        }
        self.typed.as_ref().map_or(result, |typed| self.backend.extract(image, Some(typed)))
    }
}

/// Returns the embedded file name, or one derived from the image's name. Strips leading dots and
/// dashes, so that an untrusted image cannot write to `.profile` or to `-` (stdout). Strips
/// invisible characters, which could disguise the extension.
fn output_name(extracted: &ExtractOutput, image: &Path) -> String {
    let sanitize = |name: &str| {
        let name = stegcluster_stego::sanitise_name(&strip_invisible(name))?;
        let name = name.trim_start_matches(['.', '-']).to_owned();
        (!name.is_empty()).then_some(name)
    };
    let suffix = if extracted.is_directory { ".tar" } else { "" };
    let name = extracted.name.as_deref().map(|name| name.strip_suffix(suffix).unwrap_or(name));
    name.and_then(sanitize).unwrap_or_else(|| {
        let image = strip_invisible(&base_name(image));
        // Strip the extension that `embed` appended, as in `letter.pdf.png`.
        let secret = image.strip_suffix(".png").or_else(|| image.strip_suffix(".jpg"));
        secret.and_then(sanitize).unwrap_or_else(|| format!("{image}.out"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_file_names_are_sanitized() {
        for (name, image, expected) in [
            (Some("letter.pdf"), "a.png", "letter.pdf"),
            (Some("x/.profile"), "a.png", "profile"),
            (Some("-"), "letter.pdf.png", "letter.pdf"),
            (Some("-"), "-.png", "-.png.out"),
            (None, "photo.webp", "photo.webp.out"),
            (Some("a\u{202e}fdp.exe"), "a.png", "afdp.exe"),
            (Some("\u{200b}.profile"), "a.png", "profile"),
            (None, "a\u{2067}\n.webp", "a.webp.out"),
            (None, "-", "stdin.out"),
        ] {
            let (secret, mime) = (Vec::new(), String::new());
            let name = name.map(str::to_owned);
            let json = serde_json::Value::Null;
            let extracted = ExtractOutput {
                secret,
                mime,
                name,
                is_directory: false,
                warnings: Vec::new(),
                json,
            };
            assert_eq!(output_name(&extracted, Path::new(image)), expected, "{:?}", extracted.name);
        }
    }
}
