//! The WebAssembly program of the reader: one HTML file that extracts a secret in a browser.
//!
//! `page/worker.js` runs it as a WASI command, which needs neither generated bindings nor `unsafe`.
//! `packaging/scripts/reader.py` puts both into the page.
//!
//! Standard input has three fields: the image's name, the image, and the key unless there is none.
//! Standard output has either the name of a failure, or four fields: the secret's name, its media
//! type, a byte that is 1 if its key is weak, and the secret. Each field begins with its length, in
//! four bytes, little-endian.

use std::io::{self, Read as _, Write as _};

use stegcluster_stego::{
    Codec, CoverCache, ExtractWarning, ImageError, Passphrase, StegoError, output_name, sniff_mime,
};

fn main() -> io::Result<()> {
    let image_name = String::from_utf8_lossy(&read_field()?).into_owned();
    let image = read_field()?;
    let key = read_field().ok();
    let codec = Codec::new(CoverCache::new(0));
    let passphrase = key.map(Passphrase::from_file).transpose();
    match passphrase.and_then(|passphrase| codec.extract(&image, passphrase.as_ref())) {
        Ok(secret) => {
            // An old version has used only a part of the key, or a guessable form of it.
            let has_weak_key = matches!(
                secret.warning,
                Some(ExtractWarning::FirstLineOnly | ExtractWarning::KeyChecksum)
            );
            write_field(output_name(secret.name.as_deref(), &image_name).as_bytes())?;
            write_field(sniff_mime(&secret.bytes).as_bytes())?;
            write_field(&[u8::from(has_weak_key)])?;
            write_field(&secret.bytes)?;
        }
        Err(error) => write_field(failure_name(&error, &image).as_bytes())?,
    }
    io::stdout().flush()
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

/// Returns the name under which `page/main.js` has the message for `error`.
fn failure_name(error: &StegoError, image: &[u8]) -> &'static str {
    match error {
        StegoError::NoPayload => "notFound",
        StegoError::Image(ImageError::NotAnImage { .. }) if image.starts_with(b"\x89PNG") => {
            "corrupt"
        }
        StegoError::Image(ImageError::NotAnImage { .. } | ImageError::Unsupported { .. }) => {
            "unreadable"
        }
        StegoError::Image(ImageError::Corrupt { .. }) => "corrupt",
        StegoError::Image(
            ImageError::TooManyPixels { .. }
            | ImageError::SideTooLong { .. }
            | ImageError::TooLarge { .. },
        ) => "tooLarge",
        StegoError::UnsupportedVersion { .. } => "newer",
        StegoError::DecompressionBomb => "bomb",
        StegoError::PassphraseLength { .. } => "keyLength",
        _ => "stopped",
    }
}
