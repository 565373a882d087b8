//! Protects a reference, or an entry of the index, with a CRC-32.
//!
//! The checksum also covers the version of the format and the reference's id. So content of another
//! version, or under another id, counts as damaged.

use stegcluster_types::Digest;

pub const CHECKSUM_BYTES: usize = 4;

/// Returns `content` after its checksum.
pub fn prepended(content: &[u8], version: u32, id: Digest) -> Vec<u8> {
    [&checksum(content, version, id), content].concat()
}

/// Returns the content of a result of [`prepended`], unless it is damaged.
pub fn verified(bytes: &[u8], version: u32, id: Digest) -> Option<&[u8]> {
    let (stored, content) = bytes.split_first_chunk()?;
    (*stored == checksum(content, version, id)).then_some(content)
}

fn checksum(content: &[u8], version: u32, id: Digest) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new_with_initial(version);
    hasher.update(&id.0);
    hasher.update(content);
    hasher.finalize().to_le_bytes()
}
