//! `stegcluster extract`: extracts embedded files from stego images.

use std::path::{Path, PathBuf};

use rustix::fs::{FileType, fstat};
use stegcluster_ops::advice::warning_text;
use stegcluster_stego::{Passphrase, output_name};

use super::backend::{Backend, ExtractOutput, LocalFirstArgs, is_no_payload};
use super::failure;
use super::passphrase::{self, PassphraseArgs};
use super::prompt::{self, Terminal};
use crate::destination::Destination;
use crate::files::{self, EscapedPath as _, base_name, expand, read_image};
use crate::{exit, output, process};

/// Extract the embedded file from a stego image
///
/// Needs no server, and records nothing.
///
/// The file is written to the current directory, under its original name. Existing files are not
/// overwritten. An embedded directory is written as a tar archive. If an image has no unencrypted
/// file, the command asks for a passphrase on the terminal. Once it has a passphrase, it rejects
/// images without one.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster extract holiday.png
  stegcluster extract holiday.png --passphrase-file key.txt --out letter.pdf
  stegcluster extract 'images/*.png' --out letters/
  stegcluster extract letters.png --out - | tar t")]
pub struct ExtractArgs {
    #[command(flatten)]
    backend: LocalFirstArgs,
    /// Stego images; accepts glob patterns, and `-` for standard input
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
/// The passphrase cannot be read, the output file exists, or the backend cannot be opened.
pub fn run(args: ExtractArgs) -> anyhow::Result<exit::Code> {
    process::disable_core_dumps();
    let source = args.passphrase.source()?;
    let stdin_has_image = args.images.iter().any(|image| files::is_stdin(image));
    let may_ask = source.is_none() && passphrase::can_ask(stdin_has_image);
    // A pager at the end of a pipe changes the terminal too, and might restore it without echo.
    let may_mute = may_ask && prompt::is_echoing() && !is_stdout_a_pipe();
    let muted = if may_mute { Terminal::mute() } else { None };
    let images = expand(&args.images)?;
    files::check_stdin(&[
        ("the passphrase", args.passphrase.passphrase_file.as_slice()),
        ("an image", &images),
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
    let backend = args.backend.open()?;
    let bytes_max = backend.image_bytes_max();
    let key = match source {
        Some(source) => Key::Given(source.for_extracting(&backend.stop_signal())?),
        None if may_ask => Key::NotYetAsked(muted),
        None => Key::None,
    };
    let mut extractor = Extractor { backend, key };
    let mut code = exit::OK;
    let mut written = Vec::new();
    for image in &images {
        if code == exit::INTERRUPTED {
            if args.json {
                failure::print_not_tried(image);
            }
            continue;
        }
        let extract = |bytes: Vec<u8>| {
            let extracted = extractor.extract(&bytes, image)?;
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
            destination.write(&extracted.secret)?;
            let target = destination.path().to_owned();
            let text = if args.json {
                output::json_line(Some(image), Some(&target), &extracted.json)?
            } else {
                summary(&extracted, &target)
            };
            output::print(&text);
            extracted
                .warnings
                .iter()
                .for_each(|warning| output::warn(image, &warning_text(warning)));
            written.push(target);
            Ok(())
        };
        if let Err(error) = read_image(image, bytes_max).and_then(extract) {
            code = exit::worst(code, failure::report(image, &error, args.json));
        }
    }
    Ok(code)
}

/// What `--out` names.
enum Out<'a> {
    /// Each file gets its embedded name in this directory.
    Directory(&'a Path),
    File(Destination),
}

/// Extracts from one image after another, and asks for a passphrase at most once.
struct Extractor {
    backend: Backend,
    key: Key,
}

/// The passphrase for the next image.
enum Key {
    /// From a flag or from the prompt. An image without a passphrase is rejected, because anybody
    /// could have made it.
    Given(Passphrase),
    /// The user is asked once an image needs one. The terminal may be muted already.
    NotYetAsked(Option<Terminal>),
    None,
}

impl Extractor {
    fn extract(&mut self, image: &[u8], path: &Path) -> anyhow::Result<ExtractOutput> {
        if let Key::Given(passphrase) = &self.key {
            return self.backend.extract(image, Some(passphrase));
        }
        let result = self.backend.extract(image, None);
        if !result.as_ref().is_err_and(is_no_payload) {
            return result;
        }
        let Key::NotYetAsked(muted) = std::mem::replace(&mut self.key, Key::None) else {
            return result;
        };
        let Some(mut terminal) = muted.or_else(Terminal::mute) else { return result };
        let prompt = format!("Passphrase for {}: ", path.escaped());
        let typed = passphrase::ask(&mut terminal, &prompt, &self.backend.stop_signal())?;
        drop(terminal);
        let Some(typed) = typed else { return result };
        self.key = Key::Given(typed);
        self.extract(image, path)
    }
}

fn is_stdout_a_pipe() -> bool {
    fstat(std::io::stdout()).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Fifo)
}

/// Tells the receiver what was written.
fn summary(extracted: &ExtractOutput, target: &Path) -> String {
    let ExtractOutput { secret, mime, is_encrypted, .. } = extracted;
    let mut text = format!("{} bytes ({mime}) written to {}", secret.len(), target.escaped());
    if mime == "application/x-tar" {
        text += "; list it with `tar tvf` before you unpack it";
    }
    if !is_encrypted {
        text += "; no passphrase protected it, so anybody could have embedded it";
    }
    text + "\n"
}
