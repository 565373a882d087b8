//! Estimates the memory for filtering a file's metadata, without parsing or inflating it.

use super::budget::{inflated_profile_bytes, inflated_text_bytes, xmp_bytes};
use super::chunks::{ChunkIter, SIGNATURE};
use super::jpeg::RawMetadata;

/// Inflated data is in memory this many times: in a buffer that doubles, and in its copies.
const INFLATED_COPIES: u64 = 4;

/// Returns the peak memory for filtering the metadata of `file`, apart from copies of its bytes.
/// `xmp` is the packet from its header, which counts for formats other than JPEG and PNG.
pub(crate) fn filtering_bytes(file: &[u8], xmp: Option<&[u8]>) -> u64 {
    if let Some(chunks) = file.strip_prefix(&SIGNATURE) {
        let inflated_text = inflated_text_bytes(chunks);
        let mut profile = 0;
        let mut largest_text = inflated_text;
        for chunk in ChunkIter::new(chunks) {
            match &chunk.kind {
                b"iCCP" => profile = profile.max(inflated_profile_bytes(chunk.content)),
                b"tEXt" | b"iTXt" => largest_text = largest_text.max(chunk.content.len()),
                _ => {}
            }
        }
        INFLATED_COPIES * (profile + inflated_text) as u64 + xmp_bytes(largest_text)
    } else if file.starts_with(b"\xff\xd8") {
        let raw = RawMetadata::new(file);
        let extended = raw.extended_xmp.iter().map(|(_, part)| part.len()).sum();
        xmp_bytes(raw.xmp.iter().map(|packet| packet.len()).fold(extended, usize::max))
    } else {
        xmp_bytes(xmp.map_or(0, <[u8]>::len))
    }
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
