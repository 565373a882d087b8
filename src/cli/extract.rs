//! `stegcluster extract`: get hidden files back.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::backend::{Found, WorkerArgs, complain};
use super::embed::passphrase;
use super::files::{self, check_free, expand, name_of, read};
use super::{exit, output, process};
use crate::stego;

/// Get back the file that is hidden in a picture
///
/// The file is written to the current folder, under its original name. Existing files are not
/// overwritten.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster extract holiday.png
  stegcluster extract holiday.png --passphrase-file key.txt --out letter.pdf
  stegcluster extract --offline 'pictures/*.png' --out letters/
  stegcluster extract holiday.png --out - | tar tz")]
pub struct ExtractArgs {
    #[command(flatten)]
    worker: WorkerArgs,
    /// The picture, or several. `-` is standard input; patterns such as '*.png' are expanded
    #[arg(value_name = "PICTURE", required = true)]
    pictures: Vec<PathBuf>,
    /// Where to write the file: a name, an existing folder, or `-` for standard output
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// Decrypt with the passphrase on the first line of this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Print the answer as JSON, without the file
    #[arg(long)]
    json: bool,
}

/// Extracts the file that is hidden in each picture, and writes it. If one fails, continues with
/// the next.
///
/// # Errors
/// The passphrase cannot be read, `--out` would overwrite a file, or Ctrl-C could not be caught.
pub fn run(args: ExtractArgs) -> anyhow::Result<ExitCode> {
    process::keep_memory_private();
    let pictures = expand(&args.pictures)?;
    // `None` if --out names the file to write.
    let folder = match &args.out {
        None => Some(Path::new("")),
        Some(out) if out.is_dir() => Some(out.as_path()),
        Some(out) => {
            anyhow::ensure!(
                pictures.len() == 1,
                "{} pictures need a folder for the files, and {} is not a folder",
                pictures.len(),
                out.display()
            );
            check_free(out, args.force)?;
            None
        }
    };
    let worker = args.worker.worker()?;
    let passphrase = passphrase(args.passphrase_file.as_ref())?;
    let mut code = exit::OK;
    let mut written = Vec::new();
    for picture in &pictures {
        let extract = |bytes: Vec<u8>| {
            let passphrase = passphrase.as_ref().map(|text| text.as_str());
            let found = worker.extract(&bytes, passphrase)?;
            let target = match folder {
                Some(folder) => folder.join(name_for(&found, picture)),
                None => args.out.clone().unwrap_or_default(),
            };
            anyhow::ensure!(
                !written.contains(&target),
                "{} was just written for another picture; name another file with --out",
                target.display()
            );
            files::write(&target, &found.secret, args.force)?;
            let text = if args.json {
                output::json(&found.json)?
            } else {
                let (bytes, mime) = (found.secret.len(), &found.mime);
                format!("{bytes} bytes ({mime}) written to {}\n", target.display())
            };
            output::print_beside(&target, &text);
            written.push(target);
            Ok(())
        };
        if let Err(error) = read(picture).and_then(extract) {
            code = complain(&picture.display().to_string(), &error);
        }
    }
    Ok(ExitCode::from(code))
}

/// Returns the file's original name, or a name made from the picture's name. Removes leading dots
/// and dashes, so that a stranger's picture cannot create a file such as `.profile`, or write to
/// the terminal: `-` stands for standard output.
fn name_for(found: &Found, picture: &Path) -> String {
    let plain = |name: &str| {
        let name = stego::plain_name(name)?.trim_start_matches(['.', '-']).to_owned();
        (!name.is_empty()).then_some(name)
    };
    found.name.as_deref().and_then(plain).unwrap_or_else(|| {
        let picture = name_of(picture);
        // `embed` adds an ending to the secret's name, as in `letter.pdf.png`. Remove it again.
        let secret = picture.strip_suffix(".png").or_else(|| picture.strip_suffix(".jpg"));
        secret.and_then(plain).unwrap_or_else(|| format!("{picture}.out"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_names_become_names_of_ordinary_files() {
        for (name, picture, expected) in [
            (Some("letter.pdf"), "a.png", "letter.pdf"),
            (Some("x/.profile"), "a.png", "profile"),
            (Some("-"), "letter.pdf.png", "letter.pdf"),
            (Some("-"), "-.png", "-.png.out"),
            (None, "photo.webp", "photo.webp.out"),
            (None, "-", "stdin.out"),
        ] {
            let (secret, mime) = (Vec::new(), String::new());
            let name = name.map(str::to_owned);
            let found = Found { secret, mime, name, json: serde_json::Value::Null };
            assert_eq!(name_for(&found, Path::new(picture)), expected, "{:?}", found.name);
        }
    }
}
