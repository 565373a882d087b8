//! Bounds the time and memory that a file's metadata may cost, whatever its content.
//!
//! The readers of EXIF, IPTC and ICC data take linear time. Two things need more care: compressed
//! chunks can grow a thousandfold, and the XML parser's time is quadratic in several counts.

use memchr::{memchr, memchr_iter, memchr2, memmem};

use super::chunks::{Chunk, ChunkIter};
use crate::limits::{DECODER_BASE_BYTES, IMAGE_METADATA_BYTES_MAX};

/// Maximum size of an XMP packet that is parsed.
pub(super) const PACKET_BYTES_MAX: usize = 8 << 20;
/// An XMP packet up to this size is parsed in this process, and a larger one in a child.
pub(crate) const SMALL_PACKET_BYTES_MAX: usize = 256 << 10;
/// Maximum number of larger packets that are parsed for one file.
pub(super) const LARGE_PACKETS_MAX: usize = 2;
/// Maximum [`parser_steps`] for all small packets of a file. One element with 1,000 attributes of
/// 40 bytes takes two thirds of it.
pub(super) const SMALL_PACKET_STEPS_MAX: u64 = 1 << 26;
/// Maximum [`parser_steps`] for a large packet. Photoshop's list of 90,000 document ancestors, with
/// 1.5 kB of namespaces, takes about a third of it.
pub(super) const LARGE_PACKET_STEPS_MAX: u64 = 1 << 30;
/// Maximum memory of the XML parser for each byte of a packet. An element can have only 4 bytes.
const PARSER_BYTES_PER_BYTE: u64 = 32;
/// Compressed chunks may grow by this factor, or to [`SMALL_PACKET_BYTES_MAX`].
const INFLATION_MAX: usize = 64;
/// Maximum compressed size of a profile, and of all texts that are read. A megabyte of empty deflate
/// blocks has no output, but took 2.5 s in a development build.
pub(super) const DEFLATED_PROFILE_BYTES_MAX: usize = 2 << 20;
pub(super) const DEFLATED_TEXT_BYTES_MAX: usize = 1 << 20;

/// How many bytes may still be inflated, before and after decompression.
pub(super) struct InflateBudget {
    pub input_bytes: usize,
    pub output_bytes: usize,
}

/// Returns an upper bound of the bytes that the XML parser compares, or `None` if that exceeds
/// `steps_max`. Takes time linear in the size of `xml` and in `steps_max`.
///
/// The parser compares each attribute with the others of its element. It also compares the names of
/// each element and attribute with the declared prefixes and namespaces.
pub(super) fn parser_steps(xml: &[u8], steps_max: u64) -> Option<u64> {
    let add = |sum: u64, steps: u64| sum.checked_add(steps).filter(|sum| *sum <= steps_max);
    let declaration_bytes = |at: usize| {
        let rest = &xml[at..];
        let end = memchr2(b'"', b'\'', rest)
            .and_then(|open| Some(open + memchr(rest[open], &rest[open + 1..])?));
        end.unwrap_or(rest.len()) as u64
    };
    let declared = memmem::find_iter(xml, b"xmlns").map(declaration_bytes).try_fold(0, add)?;
    let tag_steps = |tag: &[u8]| {
        let names = 1 + memchr_iter(b'=', tag).count() as u64;
        names * (tag.len() as u64 + declared)
    };
    // An attribute's value cannot contain `<`, but it can contain `>`.
    xml.split(|byte| *byte == b'<').map(tag_steps).try_fold(0, add)
}

/// Returns the memory for parsing an XMP packet, in this process and its child together.
pub(super) fn xmp_bytes(packet_bytes: usize) -> u64 {
    let own = PARSER_BYTES_PER_BYTE * packet_bytes.min(SMALL_PACKET_BYTES_MAX) as u64;
    own + if packet_bytes > SMALL_PACKET_BYTES_MAX { xmp_child_bytes(packet_bytes) } else { 0 }
}

/// Returns the memory limit of the child that parses an XMP packet.
pub(crate) fn xmp_child_bytes(packet_bytes: usize) -> u64 {
    DECODER_BASE_BYTES + 8 * packet_bytes.min(PACKET_BYTES_MAX) as u64
}

/// Returns the size to which an `iCCP` chunk with this content may be inflated.
pub(super) fn inflated_profile_bytes(content: &[u8]) -> usize {
    inflated_bytes(content.len()).min(IMAGE_METADATA_BYTES_MAX)
}

/// Returns the total size to which the compressed texts among `chunks` may be inflated.
pub(super) fn inflated_text_bytes(chunks: &[u8]) -> usize {
    let is_compressed = |chunk: &Chunk<'_>| match &chunk.kind {
        b"zTXt" => true,
        // The flag follows the keyword.
        b"iTXt" => memchr(0, chunk.content).is_some_and(|at| chunk.content.get(at + 1) != Some(&0)),
        _ => false,
    };
    let sizes = ChunkIter::new(chunks).filter(is_compressed).map(|chunk| chunk.content.len());
    inflated_bytes(sizes.sum()).min(PACKET_BYTES_MAX)
}

fn inflated_bytes(compressed_bytes: usize) -> usize {
    match compressed_bytes {
        0 => 0,
        _ => compressed_bytes.saturating_mul(INFLATION_MAX).max(SMALL_PACKET_BYTES_MAX),
    }
}
