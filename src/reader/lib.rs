//! The WebAssembly module of the reader: one HTML file that extracts a secret in a browser.
//!
//! `page/worker.js` calls [`extract`], and `page/main.js` shows the result. `packaging/reader.py` puts
//! them into one file.

#![warn(missing_docs)]

use stegcluster_stego::{Codec, CoverCache, Passphrase, StegoError, output_name, sniff_mime};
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
    /// What the user should know about the image.
    pub warning: Option<String>,
}

/// Extracts the secret from the file `image`, whose name is `image_name`. `key` is a passphrase in
/// UTF-8, or the content of a key file.
///
/// # Errors
/// The message that `stegcluster extract` prints.
#[cfg_attr(target_arch = "wasm32", wasm_bindgen)]
pub fn extract(image: &[u8], image_name: &str, key: Option<Vec<u8>>) -> Result<Extracted, String> {
    let message = |error: StegoError| error.to_string();
    let passphrase = key.map(Passphrase::from_file).transpose().map_err(message)?;
    let secret =
        Codec::new(CoverCache::new(0)).extract(image, passphrase.as_ref()).map_err(message)?;
    Ok(Extracted {
        name: output_name(secret.name.as_deref(), image_name),
        mime: sniff_mime(&secret.bytes).to_owned(),
        warning: secret.warning.map(|warning| warning.to_string()),
        bytes: secret.bytes,
    })
}
