//! `stegcluster embed`: hide a file in a picture.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use zeroize::Zeroizing;

use super::backend::{Embedded, WorkerArgs, complain};
use super::files::{self, check_free, expand, is_std, read, targets};
use super::{analyze, exit, output, process};
use crate::api::analysis::Quality;
use crate::api::codec::WantedFormat;
use crate::clock;
use crate::ident::RecordId;
use crate::imaging::decode::is_jpeg;
use crate::record::Method;
use crate::stego;
use crate::tools::client::{CallError, EmbedRequest};

/// Hide a file in a picture, and add a record of this to the ledger
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster embed letter.pdf --out holiday.png
  stegcluster embed letter.pdf --cover photo.jpg --passphrase-file key.txt --out holiday.jpg
  stegcluster embed letter.pdf --method lsb --bits 2 --out holiday.png
  stegcluster embed letter.pdf --cover photo.jpg --report --out holiday.jpg
  stegcluster embed --offline 'letters/*.pdf' --out pictures/
  tar cz letters | stegcluster embed - --cover photo.jpg --out - > holiday.jpg")]
pub struct EmbedArgs {
    #[command(flatten)]
    worker: WorkerArgs,
    /// The file to hide, or several. `-` is standard input; patterns such as '*.pdf' are expanded
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<PathBuf>,
    /// Where to write the picture; `-` is standard output. To hide several files, give an existing
    /// folder: each picture gets the name of its file, with .png or .jpg added
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// The picture to hide the file in [default: the node's own picture]
    #[arg(long, value_name = "FILE")]
    cover: Option<PathBuf>,
    /// The format of the result: png, jpeg, or auto (a JPEG if the cover is one). By default the
    /// ending of --out decides. The result can be a JPEG only if the cover is one
    #[arg(long, value_name = "FORMAT")]
    format: Option<WantedFormat>,
    /// How to hide the file: lsb (in the lowest bits, in order; fastest), spread (all over the
    /// picture, in an order that depends on a key), adaptive (where the picture's texture hides it
    /// best) or jpeg (like adaptive, inside a JPEG) [default: jpeg for a JPEG; for others adaptive
    /// with a passphrase, and lsb without]
    #[arg(long, value_name = "METHOD")]
    method: Option<Method>,
    /// Low bits of each colour sample to use, 1 to 4; more than 1 for lsb only
    #[arg(long, value_name = "N")]
    bits: Option<u8>,
    /// Encrypt with the passphrase on the first line of this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Id of the new record. Use it to repeat an embed whose outcome is unknown
    #[arg(long, value_name = "ID")]
    id: Option<RecordId>,
    /// Keep the cover's texts, camera data (such as the location) and dates. By default a JPEG
    /// keeps them and a PNG does not; --keep-metadata=false removes them from a JPEG
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_metadata: Option<bool>,
    /// Also say what was changed, and how well a steganalyst could detect it
    #[arg(long)]
    report: bool,
    /// Print the answer as JSON, without the picture
    #[arg(long)]
    json: bool,
}

/// Hides each file in a picture, and writes the pictures. If one fails, continues with the next.
///
/// # Errors
/// The cover or the passphrase cannot be read, a result would overwrite a file, or Ctrl-C could not
/// be caught.
pub fn run(args: EmbedArgs) -> anyhow::Result<ExitCode> {
    process::keep_memory_private();
    let secrets = expand(&args.secrets)?;
    let cover = args.cover.as_deref().map(read).transpose()?;
    let format = args.format.unwrap_or(format_of(&args.out));
    let is_jpeg = cover.as_deref().is_some_and(is_jpeg);
    let encrypted = args.passphrase_file.is_some();
    let method = stego::method_for(is_jpeg, args.method, args.bits, format, encrypted);
    let ending = if method == Ok(Method::Jpeg) { "jpg" } else { "png" };
    let targets = targets(&secrets, &args.out, |name| format!("{name}.{ending}"))?;
    anyhow::ensure!(
        args.id.is_none() || secrets.len() == 1,
        "--id works with one file only, and {} are given",
        secrets.len()
    );
    targets.iter().try_for_each(|target| check_free(target, args.force))?;
    // If a file does not fit into a JPEG, the result is a PNG.
    let may_become_png = ending == "jpg" && args.out.is_dir();
    for target in targets.iter().filter(|_| may_become_png) {
        check_free(&target.with_extension("png"), args.force)?;
    }
    let worker = args.worker.worker()?;
    let passphrase = passphrase(args.passphrase_file.as_ref())?;
    let mut code = exit::OK;
    for (secret, target) in secrets.iter().zip(&targets) {
        let id = args.id.clone().unwrap_or_else(|| clock::fresh_time_ordered_uuid().into());
        let name =
            secret.file_name().filter(|_| !is_std(secret)).map(|name| name.to_string_lossy());
        let hide = |bytes: Vec<u8>| {
            let request = EmbedRequest {
                secret: &bytes,
                name: name.as_deref(),
                cover: cover.as_deref(),
                passphrase: passphrase.as_ref().map(|text| text.as_str()),
                method: args.method,
                format,
                bits: args.bits,
                keep_metadata: args.keep_metadata,
                report: args.report,
            };
            let embedded = worker.embed(&id, &request)?;
            let became_png = may_become_png && embedded.method != Method::Jpeg;
            let target = if became_png { &target.with_extension("png") } else { target };
            files::write(target, &embedded.picture, args.force)?;
            tell(&args, &embedded, bytes.len(), target)
        };
        if let Err(error) = read(secret).and_then(hide) {
            code = complain(&secret.display().to_string(), &error);
            // A retry with another id could create a second record.
            if error.downcast_ref().is_some_and(|error: &CallError| error.outcome_unknown) {
                output::complain(&format!("the record may exist already; repeat with --id {id}"));
            }
        }
    }
    Ok(ExitCode::from(code))
}

/// Returns the format that belongs to the ending of a file name.
fn format_of(out: &Path) -> WantedFormat {
    let ending = out.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match &*ending {
        "png" => WantedFormat::Png,
        "jpg" | "jpeg" => WantedFormat::Jpeg,
        _ => WantedFormat::Auto,
    }
}

/// Prints the result of one embed.
fn tell(
    args: &EmbedArgs,
    embedded: &Embedded,
    secret_bytes: usize,
    target: &Path,
) -> anyhow::Result<()> {
    let mut text = if args.json {
        output::json(&embedded.json)?
    } else {
        format!(
            "{secret_bytes} bytes hidden by {} in {} ({} bytes); {}\n",
            embedded.method,
            target.display(),
            embedded.picture.len(),
            embedded.entered
        )
    };
    if let (false, Some(quality)) = (args.json, &embedded.quality) {
        text += &report(quality);
    }
    output::print_beside(target, &text);
    if let Some(note) = &embedded.note {
        output::complain(&format!("{}: {note}", target.display()));
    }
    Ok(())
}

/// Renders the quality report as text.
fn report(quality: &Quality) -> String {
    let changed = format!(
        "{} samples changed ({:.3} %), {:.4} bits per pixel, PSNR {}\n\n",
        quality.changed_samples,
        quality.changed_fraction * 100.0,
        quality.bits_per_pixel,
        quality.psnr_db.map_or_else(|| "infinite".to_owned(), |psnr| format!("{psnr:.1} dB")),
    );
    let rows = [("cover", &quality.before), ("result", &quality.after)]
        .map(|(name, estimates)| analyze::estimates_row(vec![name.to_owned()], estimates));
    let head = [&["PICTURE"], analyze::ESTIMATES_HEAD].concat();
    let advice: String = quality.advice.iter().map(|line| format!("\n{line}\n")).collect();
    changed + &output::table(&head, &rows) + &advice
}

/// Reads the passphrase from the first line of a file.
///
/// # Errors
/// The file cannot be read, or its first line is empty.
pub(super) fn passphrase(path: Option<&PathBuf>) -> anyhow::Result<Option<Zeroizing<String>>> {
    let Some(path) = path else { return Ok(None) };
    let line = files::first_line(path)?;
    anyhow::ensure!(!line.is_empty(), "{} has no passphrase on its first line", path.display());
    Ok(Some(line))
}
