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
    Codec, CoverCache, CoverFile, Digest, EmbedParams, ExtractWarning, Format, ImageError,
    MetadataPolicy, Method, MethodCapacity, OutputFormat, Passphrase, StegoError, Warning,
    embed_robust, output_name, robust_capacity, sniff_mime,
};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    /// Makes a passphrase from these random bytes.
    Generate([u8; 12]),
    /// Finds what a cover holds with a passphrase. The file is the cover. The fields are those of
    /// [`EmbedOptions`].
    Capacity { robust: bool, is_decoded: bool },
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
    Capacity { capacity_bytes: u64, methods: Vec<MethodCapacity> },
    Embedded { format: Format, warnings: Vec<Warning> },
    Extracted { name: String, mime: String, has_weak_key: bool },
    Failed(Failure),
}

#[derive(Serialize)]
struct Failure {
    /// The name under which the page has the message.
    failure: &'static str,
    /// The name of a format that the program cannot read.
    format: Option<String>,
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
        Request::Capacity { robust, is_decoded } => capacity(&image, robust, is_decoded),
        Request::Embed(options) => embed(&image, &options),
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

/// Returns `bytes` as a cover. Nothing is cached, so its digest does not matter.
fn cover_file(bytes: &[u8]) -> CoverFile<'_> {
    CoverFile::with_digest(bytes, Digest([0; 32]))
}

fn capacity(cover: &[u8], robust: bool, is_decoded: bool) -> Result<(), Error> {
    let method = is_decoded.then_some(Method::Jpeg);
    let ordinary = stegcluster_stego::capacity(cover, method, None, true)?;
    let capacity_bytes = if robust {
        robust_capacity(cover_file(cover).open().map_err(StegoError::Image)?)?.capacity_bytes
    } else {
        ordinary.cover.capacity_bytes
    };
    Ok(respond(&Response::Capacity { capacity_bytes, methods: ordinary.methods })?)
}

/// Reads the rest of an embed's files, and embeds with the defaults of `stegcluster embed`.
fn embed(cover: &[u8], options: &EmbedOptions) -> Result<(), Error> {
    let secret = read_field()?;
    let passphrase = Passphrase::from_file(read_field()?)?;
    let needs_jpeg = options.is_decoded && options.method.is_none();
    let params = EmbedParams {
        cover: cover_file(cover),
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
    let stego = if options.robust {
        embed_robust(&params)?
    } else {
        Codec::new(CoverCache::new(0)).embed(&params)?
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
    let named = |failure| Failure { failure, format: None };
    let unsupported = |format| Failure { failure: "unsupported", format: Some(format) };
    match error {
        StegoError::CoverTooSmall { .. }
        | StegoError::RobustTooLarge { .. }
        | StegoError::RobustTooWeak { .. }
        | StegoError::SecretTooLarge { .. } => named("doesNotFit"),
        StegoError::GuessablePassphrase => named("guessable"),
        StegoError::CoverHasRobustSecret => named("hasSecret"),
        StegoError::NoPayload => named("notFound"),
        StegoError::Image(ImageError::NotAnImage { .. }) if image.starts_with(b"\x89PNG") => {
            named("corrupt")
        }
        StegoError::Image(ImageError::NotAnImage { .. }) => named("unreadable"),
        StegoError::Image(ImageError::Unsupported { format, .. }) => unsupported(format),
        StegoError::UnsuitableJpeg { .. } => unsupported("JPEG".to_owned()),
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
