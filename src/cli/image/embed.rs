//! `stegcluster embed`: embeds files in cover images.

use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::Result;
use parking_lot::Mutex;
use stegcluster_api::codec::NO_RECORD;
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_imaging::decode::probe;
use stegcluster_imaging::limits::DECODE_BYTES_MAX;
use stegcluster_ops::advice::warning_text;
use stegcluster_ops::client::{EmbedRequest, RetryError};
use stegcluster_platform::clock;
use stegcluster_stego::MethodOptions;
use stegcluster_stego::Passphrase;
use stegcluster_stego::limits::SECRET_BYTES_MAX;
use stegcluster_types::analysis::StegoQuality;
use stegcluster_types::{Metadata, Method, OutputFormat, Warning};

use super::backend::{Backend, EmbedOutput};
use super::dispatch::{self, Worker};
use super::passphrase::PassphraseArgs;
use super::{analyze, directory, failure};
use crate::exit;
use crate::shared::destination::Destination;
use crate::shared::files::{self, EscapedPath as _, expand, is_stdio, read, targets};
use crate::shared::servers::ServersArgs;
use crate::shared::{output, process};

const SEND_AS_FILE: &str =
    "Send the image as a file. A messenger recompresses photos, which destroys the secret.";
const GET_READER: &str =
    "The receiver needs only a browser, and the page that `stegcluster reader` writes.";

/// Hide a file in a cover image (steganography)
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster embed letter.pdf --out holiday.png
  stegcluster embed letter.pdf --cover photo.jpg -p --out holiday.jpg
  stegcluster embed letter.pdf --passphrase-file key.txt --out holiday.png
  stegcluster embed letter.pdf --cover phone.heic --out holiday.jpg
  stegcluster embed note.txt --cover photo.jpg --robust -p --out holiday.jpg
  stegcluster embed letter.pdf --method lsb --out holiday.png
  stegcluster embed letter.pdf --cover photo.jpg --verbose --out holiday.jpg
  stegcluster embed --offline 'letters/*.pdf' --out images/
  stegcluster embed letters/ --cover photo.jpg --out holiday.jpg
  echo 'meet at noon' | stegcluster embed - --out - > holiday.png")]
pub struct EmbedArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Run locally without a server; nothing is recorded in the ledger
    #[arg(long)]
    offline: bool,
    /// Files to embed, or directories, which become tar archives; accepts glob patterns, and `-` for
    /// standard input
    #[arg(value_name = "SECRET", required = true)]
    secrets: Vec<PathBuf>,
    /// Output file, or `-` for standard output. For several secrets, give an existing directory:
    /// each stego image is named after its secret, plus .png or .jpg
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// Overwrite existing files
    #[arg(long, short)]
    force: bool,
    /// Cover image [default: the node's default cover]
    #[arg(long, value_name = "FILE")]
    cover: Option<PathBuf>,
    /// Output format: png, jpeg, or auto (jpeg for a lossy cover without alpha, such as a JPEG or
    /// HEIC) [default: from the extension of --out]
    #[arg(long, value_name = "FORMAT")]
    format: Option<OutputFormat>,
    /// Steganography method: lsb (sequential low bits; fastest), adaptive
    /// (prefers textured regions) or jpeg (adaptive, in DCT coefficients)
    /// [default: jpeg for JPEG output; otherwise adaptive with a passphrase, lsb without]
    #[arg(long, value_name = "METHOD")]
    method: Option<Method>,
    /// Payload bits per sample, 1 to 4; only lsb supports more than 1
    #[arg(long, value_name = "N", hide_short_help = true)]
    bits: Option<u8>,
    /// Make a secret of up to 4 KiB survive scaling and recompression, as by a messenger, but not
    /// cropping. Needs a strong passphrase, gives a JPEG, and is detectable
    #[arg(long, conflicts_with_all = ["method", "bits"])]
    robust: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    /// The id of the new record. Use the same key again to retry an embed whose outcome is unknown
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<RecordId>,
    /// The cover's metadata to keep: all, no-location or none [default: all if cover and result are
    /// JPEGs, so that the file looks untouched, but no-location with --robust; otherwise none]
    ///
    /// no-location keeps the credit, caption, dates and camera settings. It rewrites the header without
    /// the position, place names, the maker note, the thumbnail and private data.
    #[arg(long, value_name = "WHICH")]
    metadata: Option<Metadata>,
    /// Also show distortion and steganalysis estimates
    #[arg(long, short)]
    verbose: bool,
    /// Print a line of JSON for each secret
    #[arg(long)]
    json: bool,
}

/// Embeds each file and writes its stego image. A failure does not stop the remaining files.
///
/// # Errors
/// The cover or passphrase cannot be read, an output file exists, or the backend cannot be opened.
pub fn run(args: EmbedArgs) -> Result<exit::Code> {
    process::disable_core_dumps();
    let has_key = !args.robust || args.passphrase.is_given();
    anyhow::ensure!(has_key, "--robust needs a passphrase; add -p or --passphrase-file");
    let source = args.passphrase.source()?;
    let secrets = expand(&args.secrets)?;
    files::check_stdin(&[
        ("the passphrase", args.passphrase.passphrase_file.as_slice()),
        ("the cover", args.cover.as_slice()),
        ("a secret", &secrets),
    ])?;
    let bytes_max = if args.offline { DECODE_BYTES_MAX } else { FILES_BYTES_MAX };
    let read_cover = |path| files::read_image(path, bytes_max);
    let cover = args.cover.as_deref().map(read_cover).transpose()?;
    if files::is_out_dir(&args.out, secrets.len()) {
        files::create_dir(&args.out)?;
    }
    let format = output_format(&args)?;
    let is_jpeg_allowed = !args.robust || format != OutputFormat::Png;
    anyhow::ensure!(
        is_jpeg_allowed,
        "--robust gives a JPEG; name the output .jpg, and request no PNG"
    );
    // Only the names in a directory depend on this. The backend reports an invalid cover.
    let info = match cover.as_deref() {
        Some(cover) if args.out.is_dir() => probe(cover).ok(),
        Some(_) | None => None,
    };
    let EmbedArgs { method, bits, robust, .. } = args;
    let options =
        MethodOptions { method, bits, format, robust, encrypted: args.passphrase.is_given() };
    let extension =
        if options.method_for(info.as_ref()) == Ok(Method::Jpeg) { "jpg" } else { "png" };
    let targets = targets(&secrets, &args.out, |name| format!("{name}.{extension}"))?;
    if args.idempotency_key.is_some() && secrets.len() != 1 {
        anyhow::bail!(
            "--idempotency-key works with one file only, and {} are given",
            secrets.len()
        );
    }
    // The output falls back to PNG if the secret exceeds the JPEG capacity.
    let may_become_png = extension == "jpg" && !args.robust && args.out.is_dir();
    let open = |path: &Path| Destination::open_binary(path, args.force);
    let to_secret = |(path, target): (PathBuf, PathBuf)| {
        Ok(Secret {
            path,
            target: open(&target)?,
            png_target: may_become_png.then(|| open(&target.with_extension("png"))).transpose()?,
            id: args.idempotency_key.clone().unwrap_or_else(|| clock::uuid_v7().into()),
        })
    };
    let secrets: Vec<Secret> =
        secrets.into_iter().zip(targets).map(to_secret).collect::<Result<_>>()?;
    let backend = if args.offline {
        Backend::offline()
    } else {
        match args.servers.image_client() {
            Ok(nodes) => Backend::Cluster(Box::new(nodes)),
            Err(error) if exit::from_error(&error) == exit::UNREACHABLE => {
                let message = format!("{error:#}. To embed without a node, add --offline");
                return Ok(output::fail(exit::UNREACHABLE, &message));
            }
            Err(error) => return Err(error),
        }
    };
    let passphrase = source.map(|it| it.for_embedding(args.robust)).transpose()?;
    let request = EmbedRequest {
        secret: &[],
        name: None,
        cover: cover.as_deref(),
        passphrase: passphrase.as_ref().map(Passphrase::as_str),
        method: args.method,
        format,
        bits: args.bits,
        metadata: args.metadata,
        report: args.verbose,
        robust: args.robust,
    };
    Ok(Embedder { args: &args, backend, request }.embed_all(&secrets))
}

/// A file or directory to embed.
struct Secret {
    path: PathBuf,
    /// Where its stego image goes.
    target: Destination,
    /// Where that image goes instead, if it was to be a JPEG and is a PNG.
    png_target: Option<Destination>,
    id: RecordId,
}

/// What all secrets of one run have in common.
struct Embedder<'a> {
    args: &'a EmbedArgs,
    backend: Backend,
    /// It lacks the secret and its name.
    request: EmbedRequest<'a>,
}

impl Embedder<'_> {
    /// Embeds the secrets, reports their errors, and returns the exit code.
    fn embed_all(&self, secrets: &[Secret]) -> exit::Code {
        let mut code = exit::OK;
        let mut has_result = false;
        let progress = (secrets.len() > 1).then(|| output::progress_bar(secrets.len()));
        let finish = |secret: &Secret, result: Result<()>| {
            progress.inspect(|bar| bar.inc(1));
            let Err(error) = result else {
                has_result = true;
                return;
            };
            let cover = self.args.cover.as_deref();
            let failed = failure::report(&secret.path, cover, &error, self.args.json);
            code = exit::worst(code, failed);
        };
        let server_count = self.backend.server_count();
        // A node warns if another record has the cover of an encrypted secret. The first secret goes alone,
        // so that the warnings do not depend on which node is faster.
        let mut goes_alone = self.request.cover.is_some() && self.request.passphrase.is_some();
        let turn = Mutex::new(());
        let wait_for_first = |secret| {
            let turn = turn.lock();
            (secret, std::mem::take(&mut goes_alone).then_some(turn))
        };
        let embed = |(secret, _turn), worker: &Worker| self.embed(secret, worker);
        let not_tried = dispatch::run(secrets, server_count, wait_for_first, embed, finish);
        progress.inspect(|bar| bar.finish_and_clear());
        if self.args.json {
            not_tried.iter().for_each(|secret| failure::print_not_tried(&secret.path));
        }
        if !not_tried.is_empty() {
            output::error(&format!("{} not tried", counted(not_tried.len(), "secret")));
        }
        if has_result && !self.args.robust {
            output::eprint(SEND_AS_FILE);
        }
        if has_result {
            output::eprint(GET_READER);
        }
        code
    }

    /// Embeds one secret, and writes its stego image.
    fn embed(&self, secret: &Secret, worker: &Worker) -> Result<()> {
        let Secret { path, target, png_target, id } = secret;
        let is_directory = !is_stdio(path) && path.is_dir();
        let name = match files::base_name(path) {
            name if is_directory => Some(format!("{name}.tar")),
            name => (!is_stdio(path)).then(|| name.into_owned()),
        };
        let bytes =
            if is_directory { directory::pack(path)? } else { read(path, SECRET_BYTES_MAX)? };
        let request = EmbedRequest { secret: &bytes, name: name.as_deref(), ..self.request };
        let embedded = self.backend.embed(id, &request, worker).inspect_err(|error| {
            // A retry with another id could create a second record.
            if error.downcast_ref().is_some_and(|error: &RetryError| error.outcome_unknown) {
                worker.warn(
                    path,
                    &format!("the record may exist already; repeat with --idempotency-key {id}"),
                );
            }
        })?;
        let target = match png_target {
            Some(png_target) if embedded.summary.method != Method::Jpeg => png_target,
            Some(_) | None => target,
        };
        target.write(&embedded.image)?;
        let target = target.path().to_owned();
        let text = if self.args.json {
            output::json_line(Some(path), Some(&target), &embedded.json)?
        } else {
            describe(&embedded, bytes.len(), &target)
        };
        let warnings = embedded.summary.warnings;
        worker.defer(move || {
            output::print(&text);
            warnings.iter().for_each(|warning| print_warning(&target, warning));
        });
        Ok(())
    }
}

/// Prints a warning about the stego image `target`. A batch says only once that a node has no quorum.
fn print_warning(target: &Path, warning: &Warning) {
    static NO_RECORD_PRINTED: Once = Once::new();
    let print = || output::warn(target, &warning_text(warning));
    if warning.code == NO_RECORD {
        NO_RECORD_PRINTED.call_once(print);
    } else {
        print();
    }
}

/// Returns `--format`, or else the format that the extension of `--out` names. Rejects an extension
/// that would misstate the file's format.
fn output_format(args: &EmbedArgs) -> Result<OutputFormat> {
    let (out, requested) = (&args.out, args.format.unwrap_or_default());
    if out.is_dir() || !files::has_image_extension(out) {
        return Ok(requested);
    }
    let named = match files::extension(out).as_str() {
        "png" => OutputFormat::Png,
        "jpg" | "jpeg" | "jpe" | "jfif" => OutputFormat::Jpeg,
        _ => anyhow::bail!("cannot write {}: a stego image is a .png or a .jpg", out.escaped()),
    };
    let agrees = requested == OutputFormat::Auto || requested == named;
    anyhow::ensure!(agrees, "--format {requested} does not match the name {}", out.escaped());
    Ok(named)
}

/// Returns the text about a stego image. `size` is that of its secret, in bytes.
fn describe(embedded: &EmbedOutput, size: usize, target: &Path) -> String {
    let EmbedOutput { image, summary, record_note, .. } = embedded;
    let mut text = format!(
        "{size} bytes embedded in {} ({} bytes) with the {} method; {record_note}\n",
        target.escaped(),
        image.len(),
        if summary.robust { "robust".to_owned() } else { summary.method.to_string() },
    );
    if let Some(quality) = &summary.quality {
        text += &report(quality, summary.method == Method::Jpeg);
    }
    text
}

/// Renders the quality report as text.
fn report(quality: &StegoQuality, is_jpeg: bool) -> String {
    let changed = format!(
        "{} samples changed ({:.3} %), {:.4} bits per pixel, PSNR {}\n\n",
        quality.changed_samples,
        quality.changed_fraction * 100.0,
        quality.bits_per_pixel,
        quality.psnr_db.map_or_else(|| "infinite".to_owned(), |psnr| format!("{psnr:.1} dB")),
    );
    let rows = [("cover", &quality.before), ("result", &quality.after)]
        .map(|(name, estimates)| analyze::estimates_row(vec![name.to_owned()], estimates, is_jpeg));
    let header = [&["IMAGE"], analyze::ESTIMATES_HEADER].concat();
    let advice: String = quality.advice.iter().map(|line| format!("\n{line}\n")).collect();
    changed + &output::table(&header, &rows) + &advice
}
