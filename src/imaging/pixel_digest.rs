//! The *pixel digest*, which identifies an image whatever its other metadata.
//!
//! It covers the size, the orientation and the samples. Lossy decoders differ between processors
//! and versions, so the samples are hashed as the file codes them, unless the format is always
//! lossless. Records hold this digest, so **it must never change.**

use stegcluster_types::Digest;

use crate::codecs::Header;
use crate::format::FileFormat;
use crate::jpeg::segments::{APP0, APP14, COMMENT, EOI, SOS, next_segment};
use crate::raster::Shape;
use crate::riff::webp_chunks;

const APP15: u8 = 0xef;
const JPEG_SIGNATURE_BYTES: usize = 2;
/// The offset of the colour transform in Adobe's APP14 segment, and the value that decoders assume.
const TRANSFORM_OFFSET: usize = 11;
const TRANSFORM_YCBCR: u8 = 1;

/// Returns the pixel digest. `orientation` is an EXIF value.
pub(crate) fn combine(shape: Shape, orientation: u8, samples: Digest) -> Digest {
    let size = [shape.width, shape.height].map(u32::to_be_bytes);
    Digest::sha256_parts([b"pixels", size.as_flattened(), &[orientation], &samples.0])
}

/// Returns the digest of the coded samples, or `None` if the decoded ones count.
pub(crate) fn coded_samples(format: FileFormat, file: &[u8], header: &Header) -> Option<Digest> {
    match format {
        FileFormat::Png | FileFormat::Bmp | FileFormat::Gif => None,
        FileFormat::Jpeg => Some(Digest::sha256_parts(jpeg_parts(file, header.shape.colours > 1))),
        FileFormat::WebP => Some(Digest::sha256_parts(webp_parts(file))),
        FileFormat::Tiff | FileFormat::Avif | FileFormat::Heic | FileFormat::JpegXl => {
            Some(header.coded_sha256.unwrap_or_else(|| Digest::sha256(file)))
        }
    }
}

/// Iterates over the tables, headers and scans of the first image.
fn jpeg_parts(file: &[u8], has_colours: bool) -> impl Iterator<Item = &[u8]> {
    let mut position = Some(JPEG_SIGNATURE_BYTES);
    let mut has_scan = false;
    let steps = std::iter::from_fn(move || {
        let from = position.take()?;
        let Some(segment) = next_segment(file, from) else { return Some([file.get(from..)?, &[]]) };
        let entropy_coded = if has_scan { &file[from..segment.bytes.start] } else { &[] };
        let content = segment.content(file);
        let own = match segment.kind {
            EOI if has_scan => return Some([entropy_coded, &[]]),
            APP14 if has_colours && content.starts_with(b"Adobe") => {
                match content.get(TRANSFORM_OFFSET) {
                    Some(&TRANSFORM_YCBCR) | None => &[],
                    Some(transform) => std::slice::from_ref(transform),
                }
            }
            APP0..=APP15 | COMMENT => &[],
            _ => &file[segment.bytes.start..segment.bytes.end.min(file.len())],
        };
        has_scan |= segment.kind == SOS;
        position = Some(segment.bytes.end);
        Some([entropy_coded, own])
    });
    steps.flatten()
}

fn webp_parts(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    webp_chunks(file)
        .filter(|(kind, _)| matches!(*kind, b"VP8 " | b"VP8L" | b"ALPH" | b"ANMF"))
        .map(|(_, content)| content)
}
