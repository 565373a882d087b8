//! Reads the RIFF container of a WebP (RFC 9649, section 2).

/// The type and the content of a chunk.
pub(crate) type Chunk<'a> = (&'a [u8; 4], &'a [u8]);

/// Iterates over the top-level chunks of a WebP file.
pub(crate) fn webp_chunks(file: &[u8]) -> impl Iterator<Item = Chunk<'_>> {
    chunks(file.get(8..).and_then(|rest| rest.strip_prefix(b"WEBP")).unwrap_or_default())
}

/// Iterates over a sequence of chunks. A truncated last chunk has the content that is left.
pub(crate) fn chunks(mut rest: &[u8]) -> impl Iterator<Item = Chunk<'_>> {
    std::iter::from_fn(move || {
        let (kind, after) = rest.split_first_chunk()?;
        let (size, after) = after.split_first_chunk()?;
        let (content, after) = after.split_at(after.len().min(u32::from_le_bytes(*size) as usize));
        rest = after.get(content.len() % 2..).unwrap_or_default();
        Some((kind, content))
    })
}

/// Returns the width and height in the content of a `VP8 ` chunk, or `None` if that is no key frame
/// (RFC 6386, section 9.1).
pub(crate) fn lossy_frame_size(content: &[u8]) -> Option<(u32, u32)> {
    const INTERFRAME: u8 = 1;
    const SIZE_MASK: u32 = 0x3fff;
    if content.first()? & INTERFRAME != 0 {
        return None;
    }
    let bits = u32::from_le_bytes(*content.get(6..)?.first_chunk()?);
    Some((bits & SIZE_MASK, bits >> 16 & SIZE_MASK))
}
