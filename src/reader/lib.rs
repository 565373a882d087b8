//! The WebAssembly module of the reader: one HTML file that extracts a secret in a browser.
//!
//! `page/worker.js` calls [`extract`], and `page/main.js` shows the result.
//! `packaging/scripts/reader.py` puts them into one file.

#![warn(missing_docs)]

use stegcluster_stego::{
    Codec, CoverCache, ExtractWarning, ImageError, Passphrase, StegoError, output_name, sniff_mime,
};
#[cfg(target_arch = "wasm32")]
use wasm_bindgen::prelude::wasm_bindgen;

/// An extracted secret.
#[cfg_attr(target_arch = "wasm32", wasm_bindgen(getter_with_clone))]
pub struct Extracted {
    /// The content of the file.
    pub bytes: Vec<u8>,
    /// The name under which `stegcluster extract` would write it.
    pub name: String,
    /// The media type, guessed from the content.
    pub mime: String,
    /// True if an old version has used only a part of the key, or a guessable form of it.
    pub has_weak_key: bool,
}

/// Extracts the secret from the file `image`, whose name is `image_name`. `key` is a passphrase in
/// UTF-8, or the content of a key file.
///
/// # Errors
/// The name of a failure. `page/main.js` has its message.
#[cfg_attr(target_arch = "wasm32", wasm_bindgen)]
pub fn extract(image: &[u8], image_name: &str, key: Option<Vec<u8>>) -> Result<Extracted, String> {
    let failure = |error: StegoError| failure_name(&error, image).to_owned();
    let passphrase = key.map(Passphrase::from_file).transpose().map_err(failure)?;
    let secret =
        Codec::new(CoverCache::new(0)).extract(image, passphrase.as_ref()).map_err(failure)?;
    Ok(Extracted {
        name: output_name(secret.name.as_deref(), image_name),
        mime: sniff_mime(&secret.bytes).to_owned(),
        has_weak_key: matches!(
            secret.warning,
            Some(ExtractWarning::FirstLineOnly | ExtractWarning::KeyChecksum)
        ),
        bytes: secret.bytes,
    })
}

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
