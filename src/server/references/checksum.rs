//! Protects a reference, or an entry of the index, with a CRC-32.
//!
//! The checksum also covers the version of the format and the reference's id. So content under
//! another id counts as damaged.

use std::ops::RangeInclusive;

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

/// Returns true if `bytes` are a result of [`prepended`] for one of the `versions`.
pub fn has_version(bytes: &[u8], mut versions: RangeInclusive<u32>, id: Digest) -> bool {
    let Some((stored, content)) = bytes.split_first_chunk() else { return false };
    // The version is only the CRC's initial value, so the content is read once for all versions.
    let mut rest = crc32fast::Hasher::new();
    rest.update(&id.0);
    rest.update(content);
    versions.any(|version| {
        let mut hasher = crc32fast::Hasher::new_with_initial(version);
        hasher.combine(&rest);
        hasher.finalize().to_le_bytes() == *stored
    })
}

fn checksum(content: &[u8], version: u32, id: Digest) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new_with_initial(version);
    hasher.update(&id.0);
    hasher.update(content);
    hasher.finalize().to_le_bytes()
}
