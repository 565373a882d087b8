//! The WebAssembly program of the reader: one HTML file that hides and extracts a secret in a
//! browser.
//!
//! `page/worker.js` runs it as a WASI command, which needs neither generated bindings nor `unsafe`.
//! `packaging/scripts/reader.py` puts both into the page.
//!
//! Standard input has a [`Request`] as JSON, and then the files that its variant lists. Standard
//! output has a [`Response`] as JSON, and then the secret or the stego image, if there is one. Each
//! of these fields begins with its length, in four bytes, little-endian.

use std::io::{self, Read as _, Write as _};

use serde::{Deserialize, Serialize};
use stegcluster_stego::{
    Codec, CoverCache, CoverFile, Digest, EmbedKind, EmbedParams, ExtractWarning, Format,
    ImageError, MetadataPolicy, Method, MethodCapacity, OutputFormat, Passphrase, StegoError,
    Warning, embed_robust, output_name, sniff_mime,
};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    /// Makes a passphrase from these random bytes.
    Generate([u8; 12]),
    /// Checks the size of a secret. The files are the cover, the secret and a passphrase.
    Check(EmbedOptions),
    /// The files are the cover, the secret and the passphrase.
    Embed(EmbedOptions),
    /// The files are the image, and the key unless there is none.
    Extract { image_name: String },
}

#[derive(Deserialize)]
struct EmbedOptions {
    /// The secret's file name.
    name: String,
    robust: bool,
    method: Option<Method>,
    bits: Option<u8>,
    /// True if the browser has decoded the cover. The original was then probably a lossy photo.
    is_decoded: bool,
    /// Random bytes.
    seed: [u8; 32],
}

#[derive(Serialize)]
#[serde(untagged)]
enum Response {
    Generated { passphrase: String },
    Checked { capacity_bytes: u64 },
    Embedded { format: Format, warnings: Vec<Warning> },
    Extracted { name: String, mime: String, has_weak_key: bool },
    Failed(Failure),
}

/// The sizes have the names that they have in an error of the HTTP API, so that the reader and the
/// dashboard share their advice.
#[derive(Default, Serialize)]
struct Failure {
    /// The name under which the page has the message.
    failure: &'static str,
    needed_bytes: Option<u64>,
    available_bytes: Option<u64>,
    fits: Vec<MethodCapacity>,
}

#[derive(Debug)]
enum Error {
    Io(io::Error),
    Stego(StegoError),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<StegoError> for Error {
    fn from(error: StegoError) -> Self {
        Self::Stego(error)
    }
}

fn main() -> io::Result<()> {
    let request = serde_json::from_slice(&read_field()?)?;
    let image = if matches!(request, Request::Generate(_)) { Vec::new() } else { read_field()? };
    let outcome = match request {
        Request::Generate(random) => generate(random),
        Request::Check(options) => with_params(&image, &options, check),
        Request::Embed(options) => with_params(&image, &options, embed),
        Request::Extract { image_name } => extract(&image, &image_name),
    };
    match outcome {
        Ok(()) => {}
        Err(Error::Stego(error)) => respond(&Response::Failed(failure(error, &image)))?,
        Err(Error::Io(error)) => return Err(error),
    }
    io::stdout().flush()
}

fn generate(random: [u8; 12]) -> Result<(), Error> {
    let passphrase = Passphrase::generate(random).as_str().to_owned();
    Ok(respond(&Response::Generated { passphrase })?)
}

/// Reads the rest of an embed's files, and calls `work` with the defaults of `stegcluster embed`.
fn with_params(
    cover: &[u8],
    options: &EmbedOptions,
    work: fn(EmbedKind, &EmbedParams<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let secret = read_field()?;
    let passphrase = Passphrase::from_file(read_field()?)?;
    let needs_jpeg = options.is_decoded && options.method.is_none();
    let params = EmbedParams {
        // Nothing is cached, so the digest does not matter.
        cover: CoverFile::with_digest(cover, Digest([0; 32])),
        secret: &secret,
        name: Some(&options.name),
        passphrase: Some(&passphrase),
        method: options.method,
        format: if needs_jpeg { OutputFormat::Jpeg } else { OutputFormat::Auto },
        bits: options.bits,
        seed: &options.seed,
        metadata: MetadataPolicy::Drop,
        is_common: false,
    };
    work(if options.robust { EmbedKind::Robust } else { EmbedKind::Ordinary }, &params)
}

fn check(kind: EmbedKind, params: &EmbedParams<'_>) -> Result<(), Error> {
    let info = params.cover.open().map_err(StegoError::Image)?.info();
    let capacity_bytes = Codec::plan(params, kind, &info)?.check_size(params)?;
    Ok(respond(&Response::Checked { capacity_bytes })?)
}

fn embed(kind: EmbedKind, params: &EmbedParams<'_>) -> Result<(), Error> {
    let stego = match kind {
        EmbedKind::Robust => embed_robust(params)?,
        EmbedKind::Ordinary => Codec::new(CoverCache::new(0)).embed(params)?,
    };
    let warnings = stego.warnings.iter().map(Into::into).collect();
    respond(&Response::Embedded { format: Format::for_method(stego.method), warnings })?;
    Ok(write_field(&stego.file)?)
}

fn extract(image: &[u8], image_name: &str) -> Result<(), Error> {
    let passphrase = read_field().ok().map(Passphrase::from_file).transpose()?;
    let secret = Codec::new(CoverCache::new(0)).extract(image, passphrase.as_ref())?;
    respond(&Response::Extracted {
        name: output_name(secret.name.as_deref(), image_name),
        mime: sniff_mime(&secret.bytes).to_owned(),
        // An old version has used only a part of the key, or a guessable form of it.
        has_weak_key: matches!(
            secret.warning,
            Some(ExtractWarning::FirstLineOnly | ExtractWarning::KeyChecksum)
        ),
    })?;
    Ok(write_field(&secret.bytes)?)
}

fn read_field() -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    io::stdin().read_exact(&mut length)?;
    let mut field = vec![0; u32::from_le_bytes(length) as usize];
    io::stdin().read_exact(&mut field)?;
    Ok(field)
}

fn write_field(field: &[u8]) -> io::Result<()> {
    io::stdout().write_all(&(field.len() as u32).to_le_bytes())?;
    io::stdout().write_all(field)
}

fn respond(response: &Response) -> io::Result<()> {
    write_field(&serde_json::to_vec(response)?)
}

/// Describes `error`, which is about `image`, for the page.
fn failure(error: StegoError, image: &[u8]) -> Failure {
    let named = |failure| Failure { failure, ..Failure::default() };
    let sized = |failure, needed_bytes, available_bytes| Failure {
        needed_bytes: Some(needed_bytes),
        available_bytes,
        ..named(failure)
    };
    match error {
        StegoError::CoverTooSmall { needed_bytes, available_bytes, fits, .. } => {
            Failure { fits, ..sized("coverTooSmall", needed_bytes, Some(available_bytes)) }
        }
        StegoError::RobustTooLarge { needed_bytes, available_bytes } => {
            sized("coverTooSmall", needed_bytes, Some(available_bytes))
        }
        StegoError::RobustTooWeak { needed_bytes } => sized("coverTooSmall", needed_bytes, None),
        StegoError::SecretTooLarge { bytes, max_bytes } => {
            sized("secretTooLarge", bytes, Some(max_bytes))
        }
        StegoError::GuessablePassphrase => named("guessable"),
        StegoError::NoPayload => named("notFound"),
        StegoError::Image(ImageError::NotAnImage { .. }) if image.starts_with(b"\x89PNG") => {
            named("corrupt")
        }
        StegoError::Image(ImageError::NotAnImage { .. } | ImageError::Unsupported { .. })
        | StegoError::UnsuitableJpeg { .. } => named("unreadable"),
        StegoError::Image(ImageError::Corrupt { .. }) => named("corrupt"),
        StegoError::Image(
            ImageError::TooManyPixels { .. }
            | ImageError::SideTooLong { .. }
            | ImageError::TooLarge { .. },
        )
        | StegoError::TooLongForJpeg { .. } => named("tooLarge"),
        StegoError::UnsupportedVersion { .. } => named("newer"),
        StegoError::DecompressionBomb => named("bomb"),
        StegoError::PassphraseLength { .. } => named("keyLength"),
        _ => named("stopped"),
    }
}
