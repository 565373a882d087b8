//! `stegcluster extract`: extracts embedded files from stego images.

use std::path::{Path, PathBuf};

use stegcluster_api::record::strip_invisible;

use super::backend::{BackendArgs, ExtractOutput, report_error};
use super::embed::passphrase;
use crate::files::{self, EscapedPath as _, base_name, check_overwrite, expand, read};
use crate::{exit, output, process};

/// Extract the embedded file from a stego image
///
/// The file is written to the current directory, under its original name. Existing files are not
/// overwritten.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster extract holiday.png
  stegcluster extract holiday.png --passphrase-file key.txt --out letter.pdf
  stegcluster extract --offline 'images/*.png' --out letters/
  stegcluster extract holiday.png --out - | tar tz")]
pub struct ExtractArgs {
    #[command(flatten)]
    backend: BackendArgs,
    /// Stego images; accepts glob patterns, and `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<PathBuf>,
    /// Where to write the file: a name, an existing directory, or `-` for standard output
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// Decrypt with the passphrase on the first line of this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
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
    // The output directory, or `None` if --out is a file.
    let dir = match &args.out {
        None => Some(Path::new("")),
        Some(out) if out.is_dir() => Some(out.as_path()),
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
    let backend = args.backend.open()?;
    let passphrase = passphrase(args.passphrase_file.as_ref())?;
    let mut code = exit::OK;
    let mut written = Vec::new();
    for image in &images {
        let extract = |bytes: Vec<u8>| {
            let passphrase = passphrase.as_ref().map(|text| text.as_str());
            let extracted = backend.extract(&bytes, passphrase)?;
            let target = match dir {
                Some(dir) => dir.join(output_name(&extracted, image)),
                None => args.out.clone().unwrap_or_default(),
            };
            anyhow::ensure!(
                !written.contains(&target),
                "{} was just written for another image; name another file with --out",
                target.escaped()
            );
            files::write_private(&target, &extracted.secret, args.force)?;
            let text = if args.json {
                output::json(&extracted.json)?
            } else {
                let bytes = extracted.secret.len();
                let mime = &extracted.mime;
                format!("{bytes} bytes ({mime}) written to {}\n", target.escaped())
            };
            output::print_summary(&target, &text);
            written.push(target);
            Ok(())
        };
        if let Err(error) = read(image).and_then(extract) {
            code = report_error(&image.escaped(), &error);
        }
    }
    Ok(code)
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
    extracted.name.as_deref().and_then(sanitize).unwrap_or_else(|| {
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
            let extracted = ExtractOutput { secret, mime, name, json: serde_json::Value::Null };
            assert_eq!(output_name(&extracted, Path::new(image)), expected, "{:?}", extracted.name);
        }
    }
}
