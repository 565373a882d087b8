//! Marks a photo for two recipients, crops and recompresses one copy, and traces that leak.
//!
//! Run it with `cargo run -p stegcluster-watermark --example mark_and_trace`.

#![allow(clippy::print_stdout, reason = "the example shows its results")]

use std::error::Error;

use image::codecs::jpeg::JpegEncoder;
use stegcluster_watermark::{
    CopyOptions, Digest, Embedder, HostImage, Key, MemoryIndex, Query, RecordedCopy, SuspectImage,
    trace,
};

/// A photo of 512 × 512 pixels.
const ORIGINAL: &[u8] = include_bytes!("../../../assets/astronaut.png");

/// The ids of the recipients' copies. Draw real ones at random, and store who got which.
const ANNA: u64 = 0x9e37_79b9_7f4a_7c15;
const BOB: u64 = 0xbf58_476d_1ce4_e5b9;

fn main() -> Result<(), Box<dyn Error>> {
    // A real key must be random and secret.
    let key = Key::new([7; 32]);
    let embedder = Embedder::new(&key);
    let mut index = MemoryIndex::new(&key);

    // Prepare the original once. Then make and record a copy for each recipient.
    let host = HostImage::open(ORIGINAL, CopyOptions::default(), &embedder)?;
    let digest = Digest::sha256(ORIGINAL);
    let annas_copy = host.embed(&embedder, ANNA)?;
    index.insert(RecordedCopy::new(ANNA, digest, &host));
    let bobs_copy = host.embed(&embedder, BOB)?;
    index.insert(RecordedCopy::new(BOB, digest, &host));
    println!("Anna's copy {ANNA:016x} has {} bytes.", annas_copy.file.len());
    println!("Bob's copy {BOB:016x} has {} bytes.", bobs_copy.file.len());

    // Bob leaks a part of his copy. The trace needs neither the original nor the copies.
    let leak = crop_and_recompress(&bobs_copy.file)?;
    let suspect = SuspectImage::open(&leak)?;
    let findings = trace(&index, Query::new(&suspect))?;
    for (copy, image) in findings.named() {
        println!(
            "The leak shows {:.0} % of copy {:016x}. Its score is {:.1}, and {:.1} is enough.",
            100.0 * image.geometry.part,
            copy.id,
            copy.fingerprint,
            image.scores.threshold,
        );
    }

    let named: Vec<u64> = findings.named().map(|(copy, _)| copy.id).collect();
    if named != [BOB] {
        return Err(format!("the trace should name only Bob's copy, but named {named:x?}").into());
    }
    println!("Bob leaked the photo.");
    Ok(())
}

/// Returns a part of an image file as a JPEG.
fn crop_and_recompress(file: &[u8]) -> Result<Vec<u8>, image::ImageError> {
    let part = image::load_from_memory(file)?.crop_imm(70, 40, 400, 360);
    let mut jpeg = Vec::new();
    part.to_rgb8().write_with_encoder(JpegEncoder::new_with_quality(&mut jpeg, 85))?;
    Ok(jpeg)
}

#[test]
fn leak_is_traced_to_its_recipient() -> Result<(), Box<dyn Error>> {
    main()
}
