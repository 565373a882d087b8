//! Embeds an encrypted secret in the built-in cover, and extracts it again.
//!
//! Run it with `cargo run -p stegcluster-stego --example round_trip`.

use std::error::Error;
use std::process::ExitCode;

use stegcluster_stego::{
    Codec, CoverCache, CoverFile, EmbedParams, MetadataPolicy, OutputFormat, Passphrase,
    StegoError, default_cover, subprocess,
};

const SECRET: &[u8] = b"Meet at noon.";
const CACHE_BYTES: u64 = 16 << 20;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    // Covers other than PNG and JPEG are then decoded in a child process. The child is this program
    // again, so this check must come first.
    if let Some(code) = subprocess::run_if_child() {
        return Ok(code);
    }
    subprocess::enable(subprocess::own_executable()?);
    round_trip()?;
    Ok(ExitCode::SUCCESS)
}

#[expect(clippy::print_stdout, reason = "prints the example's result")]
fn round_trip() -> Result<(), StegoError> {
    let codec = Codec::new(CoverCache::new(CACHE_BYTES));
    let passphrase = Passphrase::new("correct horse".to_owned())?;
    let stego = codec.embed(&EmbedParams {
        cover: CoverFile::new(default_cover()),
        secret: SECRET,
        name: Some("note.txt"),
        passphrase: Some(&passphrase),
        method: None,
        format: OutputFormat::Auto,
        bits: None,
        seed: b"example 1",
        metadata: MetadataPolicy::Drop,
        is_common: true,
    })?;

    let secret = codec.extract(&stego.file, Some(&passphrase))?;
    assert_eq!(secret.bytes, SECRET);
    assert_eq!(secret.name.as_deref(), Some("note.txt"));
    assert_eq!(codec.extract(&stego.file, None), Err(StegoError::NoPayload));

    println!(
        "{} bytes embedded with the {} method, and extracted again",
        SECRET.len(),
        stego.method
    );
    Ok(())
}

#[test]
fn only_the_passphrase_extracts_the_secret() -> Result<(), StegoError> {
    round_trip()
}
