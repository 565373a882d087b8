//! Estimates the memory for reading a file's metadata, without parsing or inflating it.

use super::chunks::{self, SIGNATURE};
use super::jpeg::RawMetadata;
use super::{exif, xmp};

/// Returns the peak memory for reading the metadata of `file`, apart from copies of its bytes.
/// `xmp` is the packet from its header, which counts for formats other than JPEG and PNG.
pub(crate) fn reading_bytes(file: &[u8], xmp: Option<&[u8]>) -> u64 {
    let bytes = if file.starts_with(&SIGNATURE) {
        chunks::reading_bytes(file)
    } else if file.starts_with(b"\xff\xd8") {
        RawMetadata::new(file).blocks.reading_bytes()
    } else {
        exif::PARSER_BYTES_MAX.max(xmp::reading_bytes(xmp.map_or(0, <[u8]>::len)))
    };
    bytes as u64
}

/// Returns the size of a PNG without its image data.
pub(crate) fn png_metadata_bytes(file: &[u8]) -> u64 {
    let (mut rest, mut total) = (file.get(8..).unwrap_or_default(), 0);
    while let Some((size, after)) = rest.split_first_chunk() {
        let size = (u32::from_be_bytes(*size) as usize).saturating_add(12).min(rest.len());
        if !after.starts_with(b"IDAT") && !after.starts_with(b"fdAT") {
            total += size as u64;
        }
        rest = &rest[size..];
    }
    total
}
