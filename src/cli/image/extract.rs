//! `stegcluster extract`: extracts embedded files from stego images.

use std::path::{Path, PathBuf};

use serde_json::json;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::advice::warning_text;
use stegcluster_platform::process;
use stegcluster_stego::{
    Codec, CoverCache, Passphrase, Secret, StegoError, output_name, sniff_mime,
};
use stegcluster_types::Warning;

use super::failure;
use super::passphrase::{self, PassphraseArgs};
use crate::exit;
use crate::files::{self, EscapedPath as _, base_name, read_image};
use crate::output;
use crate::output::destination::Destination;

/// Extract the embedded file from a stego image
///
/// Needs no server, and records nothing.
///
/// The file is written to the current directory, under its original name. Existing files are not
/// overwritten. An archive is not unpacked.
///
/// The command first looks for a file that is not encrypted. If it finds none, it asks for a
/// passphrase on the terminal. If you give a passphrase, the command extracts only encrypted files
/// for the rest of this run. It rejects images that were made without a passphrase, because anybody
/// could have made those.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster extract holiday.png
  stegcluster extract holiday.png --passphrase-file key.txt --out letter.pdf
  stegcluster extract images/*.png --out letters/
  stegcluster extract letters.png --out - | tar t")]
pub struct ExtractArgs {
    /// Stego images, or `-` for standard input
    #[arg(value_name = "IMAGE", required = true)]
    images: Vec<PathBuf>,
    /// Where to write the file: a name, an existing directory, or `-` for standard output
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Print a line of JSON for each image
    #[arg(long)]
    json: bool,
}

/// Extracts and writes the file in each image. A failure does not stop the remaining images.
///
/// # Errors
/// The passphrase cannot be read, or the output file exists.
pub fn run(args: ExtractArgs) -> anyhow::Result<exit::Code> {
    process::disable_core_dumps();
    let source = args.passphrase.source()?;
    let stdin_has_image = args.images.iter().any(|image| files::is_stdin(image));
    let may_ask = source.is_none() && passphrase::can_ask(stdin_has_image);
    let images = &args.images;
    files::check_stdin(&[
        ("the passphrase", args.passphrase.passphrase_file.as_slice()),
        ("an image", images),
    ])?;
    let open = |path: &Path| Destination::open(path, args.force).map(Destination::private);
    let out = match &args.out {
        None => Out::Directory(Path::new("")),
        Some(out) if files::is_out_dir(out, images.len()) => Out::Directory(out),
        Some(out) => {
            anyhow::ensure!(
                images.len() == 1,
                "{} images need a directory for the files, and {} is not a directory",
                images.len(),
                out.escaped()
            );
            Out::File(open(out)?)
        }
    };
    let mut key = match source {
        Some(source) => Key::Given(source.for_extracting()?),
        None if may_ask => Key::NotYetAsked,
        None => Key::None,
    };
    let mut written = Vec::new();
    let extract = |image: &Path| {
        let extracted = key.extract(&read_image(image, DECODE_BYTES_MAX)?, image)?;
        let destination = match &out {
            Out::File(file) => file,
            Out::Directory(dir) => {
                let path = dir.join(output_name(extracted.name.as_deref(), &base_name(image)));
                anyhow::ensure!(
                    !written.contains(&path),
                    "{} was just written for another image; name another file with --out",
                    path.escaped()
                );
                &open(&path)?
            }
        };
        destination.write(&extracted.bytes)?;
        let target = destination.path().to_owned();
        let is_encrypted = matches!(key, Key::Given(_));
        let warnings: Vec<Warning> = extracted.warning.iter().map(Warning::from).collect();
        let text = if args.json {
            let fields = json!({
                "recovered_size_bytes": extracted.bytes.len(),
                "recovered_mime": sniff_mime(&extracted.bytes),
                "recovered_name": extracted.name,
                "encrypted": is_encrypted,
                "warnings": warnings,
            });
            output::json_line(Some(image), Some(&target), &fields)?
        } else {
            summary(&extracted.bytes, is_encrypted, destination)
        };
        output::print(&text);
        warnings.iter().for_each(|warning| output::warn(image, &warning_text(warning)));
        written.push(target);
        Ok(())
    };
    Ok(failure::for_each(images, args.json, extract))
}

/// What `--out` names.
enum Out<'a> {
    /// Each file gets its embedded name in this directory.
    Directory(&'a Path),
    File(Destination),
}

/// The passphrase for the next image.
enum Key {
    /// From a flag or from the prompt. An image without a passphrase is rejected, because anybody
    /// could have made it.
    Given(Passphrase),
    /// The user is asked once an image needs one.
    NotYetAsked,
    None,
}

impl Key {
    /// Extracts the secret from `image`. Asks for a passphrase at most once for all images.
    fn extract(&mut self, image: &[u8], path: &Path) -> anyhow::Result<Secret> {
        let codec = Codec::new(CoverCache::new(0));
        if let Self::Given(passphrase) = self {
            return Ok(codec.extract(image, Some(passphrase))?);
        }
        let result = codec.extract(image, None);
        if !matches!(result, Err(StegoError::NoPayload)) || !matches!(self, Self::NotYetAsked) {
            return Ok(result?);
        }
        *self = Self::None;
        let prompt = format!("Passphrase for {}: ", path.escaped());
        let Some(typed) = passphrase::ask(&prompt)? else { return Ok(result?) };
        *self = Self::Given(typed);
        self.extract(image, path)
    }
}

/// Tells the receiver what was written.
fn summary(secret: &[u8], is_encrypted: bool, target: &Destination) -> String {
    let mime = sniff_mime(secret);
    let mut text = format!("{} bytes ({mime}) written to {}", secret.len(), target.describe());
    if mime == "application/x-tar" {
        text += "; list it with `tar tvf` before you unpack it";
    }
    if !is_encrypted {
        text += "; no passphrase protected it, so anybody could have embedded it";
    }
    text + "\n"
}
