//! `stegcluster embed`: embeds a file in a cover image, on this machine.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use stegcluster_delivery::selection::has_image_extension;
use stegcluster_imaging::decode::CoverFile;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_imaging::metadata::{MetadataPolicy, OutputKind};
use stegcluster_ops::advice::warning_text;
use stegcluster_platform::process;
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use stegcluster_stego::{
    Codec, CoverCache, CoverNeeds, EmbedKind, EmbedOutcome, EmbedParams, EmbedWarning, Passphrase,
    Risk, StegoError, choose_cover, default_cover,
};
use stegcluster_types::{EmbedSummary, Metadata, Method, OutputFormat};
use zeroize::Zeroizing;

use super::failure;
use super::passphrase::{self, NewPassphrase, PassphraseArgs, PassphraseSource};
use crate::exit;
use crate::files::{self, EscapedPath as _, is_stdio};
use crate::output;
use crate::output::destination::Destination;

/// The size of the random seed, from which the salt and the nonce derive.
const SEED_BYTES: usize = 32;

const NEEDS_PASSPHRASE: &str = "there is no terminal to ask for a passphrase; give one with \
    --passphrase-file FILE, or add --no-passphrase if anybody may extract the secret";
const ROBUST_NEEDS_PASSPHRASE: &str = "--robust needs a passphrase, and there is no terminal to \
    ask for one; give one with --passphrase-file FILE";
const SEND_IN_ZIP: &str =
    "Send the image in a ZIP file. A messenger recompresses images, which destroys the secret.";
const GET_READER: &str =
    "The receiver needs only a browser, and the page that `stegcluster reader` writes.";

/// Hide a file in a cover image (steganography)
///
/// The file that you hide is called the secret, and the image that hides it is the cover. The
/// result is the stego image, which looks like the cover.
///
/// The secret is encrypted with a passphrase. On a terminal, the command asks for one, and Enter
/// makes a random one. A script passes --passphrase-file, or --no-passphrase.
///
/// Needs no server, and records nothing. A node makes a record only if it embeds the file itself,
/// for the dashboard or the HTTP API. To hide several files, pack them into one archive first.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster embed letter.pdf --cover photo.jpg --out holiday.jpg
  stegcluster embed letter.pdf --passphrase-file key.txt --out holiday.png
  stegcluster embed letter.pdf --cover phone.heic --out holiday.jpg
  stegcluster embed note.txt --cover photo.jpg --robust --out holiday.jpg
  stegcluster embed letter.pdf --no-passphrase --method lsb --out holiday.png
  tar c letters | stegcluster embed - --cover photo.jpg --passphrase-file key.txt --out holiday.jpg
  echo 'meet at noon' | stegcluster embed - --no-passphrase --out - > holiday.png")]
pub struct EmbedArgs {
    /// The file to embed, or `-` for standard input
    secret: PathBuf,
    /// The stego image to write, or `-` for standard output
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// Overwrite an existing file
    #[arg(long, short)]
    force: bool,
    /// Cover image [default: a built-in photo, which is public]
    #[arg(long, value_name = "FILE")]
    cover: Option<PathBuf>,
    /// Output format: png, jpeg or auto [default: from the extension of --out]
    ///
    /// auto follows the extension of --out. If there is none, it normally chooses jpeg for a lossy
    /// cover without transparency, such as a JPEG or HEIC photo, and png for other covers.
    #[arg(long, value_name = "FORMAT")]
    format: Option<OutputFormat>,
    /// Steganography method: lsb, adaptive or jpeg [default: jpeg for JPEG output; otherwise
    /// adaptive with a passphrase, lsb without]
    ///
    /// lsb changes the lowest bits of one pixel after another. It is the fastest, and the easiest
    /// to detect. adaptive prefers regions with much detail, where changes are harder to detect.
    /// jpeg does the same in the DCT coefficients, the numbers that a JPEG file stores instead of
    /// pixels.
    #[arg(long, value_name = "METHOD")]
    method: Option<Method>,
    /// Hidden bits per sample (one colour value of a pixel), 1 to 4. More bits hold more, but are
    /// easier to detect. Only lsb supports more than 1
    #[arg(long, value_name = "N", hide_short_help = true)]
    bits: Option<u8>,
    /// Hide up to 4 KiB so that it survives being sent as a photo in a messenger
    ///
    /// The secret survives scaling and recompression, but not cropping. The result is a JPEG. An
    /// analysis can detect that the image hides something, but cannot read it without the
    /// passphrase. The passphrase must be hard to guess: press Enter at the prompt to get a random
    /// one.
    #[arg(long, conflicts_with_all = ["method", "bits"])]
    robust: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// Do not encrypt the secret. Anybody who has the image can then extract it, or replace it
    #[arg(long, conflicts_with_all = ["passphrase", "passphrase_file", "robust"])]
    no_passphrase: bool,
    /// The cover's metadata to keep: none, no-location or all [default: none]
    ///
    /// none keeps only what is needed to show the image: its colours, orientation and resolution.
    /// no-location also keeps the creator, copyright, credit, title, caption, keywords and date.
    ///
    /// With all, a JPEG that is made from a JPEG looks untouched. It keeps the GPS position, the
    /// camera's serial number, previews and any video clip.
    #[arg(long, value_name = "WHICH")]
    metadata: Option<Metadata>,
    /// Print a line of JSON
    #[arg(long)]
    json: bool,
}

/// Embeds the file, and writes its stego image.
///
/// # Errors
/// The flags conflict, the cover or the passphrase cannot be read, or the output file exists.
pub fn run(args: &EmbedArgs) -> Result<exit::Code> {
    process::disable_core_dumps();
    let mut source = args.passphrase.source()?;
    if source.is_none() && !args.no_passphrase {
        let mut inputs = args.cover.iter().chain([&args.secret]);
        if !passphrase::can_ask(inputs.any(|input| files::is_stdin(input))) {
            let advice = if args.robust { ROBUST_NEEDS_PASSPHRASE } else { NEEDS_PASSPHRASE };
            return Ok(output::fail(exit::USAGE, &advice));
        }
        source = Some(PassphraseSource::Prompt);
    }
    files::check_stdin(&[
        ("the passphrase", args.passphrase.passphrase_file.as_slice()),
        ("the cover", args.cover.as_slice()),
        ("the secret", std::slice::from_ref(&args.secret)),
    ])?;
    let format = output_format(args)?;
    let out = Destination::open_binary(&args.out, args.force)?;
    let read_cover = |path| files::read_image(path, DECODE_BYTES_MAX);
    let cover = args.cover.as_deref().map(read_cover).transpose()?;
    let secret = read_secret(&args.secret)?;
    let passphrase = source.map(|it| it.for_embedding(args.robust)).transpose()?;
    let key = passphrase.as_ref().map(NewPassphrase::get);
    let outcome = match embed(args, format, &secret, cover.as_deref(), key) {
        Ok(outcome) => outcome,
        Err(error) => {
            return Ok(failure::report(&args.secret, args.cover.as_deref(), &error, args.json));
        }
    };
    // Only now is it certain that the secret fits.
    passphrase.as_ref().map_or(Ok(()), NewPassphrase::show_if_generated)?;
    out.write(&outcome.stego.file)?;
    print_result(args, &outcome.summary())?;
    Ok(exit::OK)
}

fn read_secret(path: &Path) -> Result<Vec<u8>> {
    anyhow::ensure!(
        is_stdio(path) || !path.is_dir(),
        "{} is a directory; pack it into one file with `tar` or `zip`, and embed that file",
        path.escaped()
    );
    files::read(path, SECRET_BYTES_MAX)
}

fn embed(
    args: &EmbedArgs,
    format: OutputFormat,
    secret: &[u8],
    cover: Option<&[u8]>,
    passphrase: Option<&Passphrase>,
) -> Result<EmbedOutcome> {
    let name = (!is_stdio(&args.secret)).then(|| files::base_name(&args.secret));
    let needs = CoverNeeds {
        secret_bytes: secret.len() as u64,
        name: name.as_deref(),
        encrypted: passphrase.is_some(),
        method: args.method,
        bits: args.bits,
        format,
    };
    // A robust secret gains nothing from an enlarged default cover.
    let chosen = choose_cover(cover.or(args.robust.then(default_cover)), &needs)?;
    let mut seed = Zeroizing::new([0; SEED_BYTES]);
    getrandom::fill(seed.as_mut_slice())
        .map_err(anyhow::Error::msg)
        .context("cannot get random numbers")?;
    let params = EmbedParams {
        cover: CoverFile::new(&chosen.file),
        secret,
        name: name.as_deref(),
        passphrase,
        method: chosen.method,
        format,
        bits: chosen.bits,
        seed: seed.as_slice(),
        metadata: MetadataPolicy::new(OutputKind::StegoImage, args.metadata),
        is_common: chosen.is_common,
    };
    let kind = if args.robust { EmbedKind::Robust } else { EmbedKind::Ordinary };
    let info = params.cover.open().map_err(StegoError::Image)?.info();
    let job = Codec::plan(&params, kind, &info)?;
    let mut outcome = Codec::new(CoverCache::new(0)).run(job, &params)?;
    // The user has declined a passphrase.
    outcome.stego.warnings.retain(|warning| *warning != EmbedWarning::Risk(Risk::NoPassphrase));
    Ok(outcome)
}

fn print_result(args: &EmbedArgs, summary: &EmbedSummary) -> Result<()> {
    output::print(&if args.json {
        output::json_line(Some(&args.secret), Some(&args.out), summary)?
    } else {
        format!(
            "{} bytes embedded in {} ({} bytes) with the {} method\n",
            summary.secret_size_bytes,
            args.out.escaped(),
            summary.payload_size_bytes,
            if summary.robust { "robust".to_owned() } else { summary.method.to_string() },
        )
    });
    summary.warnings.iter().for_each(|warning| output::warn(&args.out, &warning_text(warning)));
    if !args.robust {
        output::eprint(SEND_IN_ZIP);
    }
    output::eprint(GET_READER);
    Ok(())
}

/// Returns `--format`, or else the format that the extension of `--out` names. Rejects an extension
/// that would misstate the file's format.
fn output_format(args: &EmbedArgs) -> Result<OutputFormat> {
    let out = &args.out;
    let requested = args.format.unwrap_or_default();
    let format = match files::extension(out).as_str() {
        _ if !has_image_extension(out) => requested,
        "png" => OutputFormat::Png,
        "jpg" | "jpeg" | "jpe" | "jfif" => OutputFormat::Jpeg,
        _ => anyhow::bail!("cannot write {}: a stego image is a .png or a .jpg", out.escaped()),
    };
    let agrees = requested == OutputFormat::Auto || requested == format;
    anyhow::ensure!(agrees, "--format {requested} does not match the name {}", out.escaped());
    anyhow::ensure!(
        !args.robust || format != OutputFormat::Png,
        "--robust gives a JPEG; name the output .jpg, and request no PNG"
    );
    Ok(format)
}
