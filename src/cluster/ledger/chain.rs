//! The ledger's hash chain: `hash[n] = SHA-256(hash[n-1] || record[n])`, in commit order. The last
//! hash, the head, changes if any record is modified, removed or reordered.

use stegcluster_api::ident::RecordId;
pub use stegcluster_api::record::ChainHead;
use stegcluster_types::Digest;

use super::keys;
use crate::store::{Column, Reader, StoreError};

/// Encodes `head` as a stored link: the hash, a space, and the id of the last record.
pub(super) fn encode_link(head: ChainHead, id: &RecordId) -> Vec<u8> {
    format!("{} {id}", head.hash).into_bytes()
}

/// Parses a link that [`encode_link`] made.
pub(super) fn parse_link(link: &[u8]) -> Result<(Digest, RecordId), StoreError> {
    let corrupt = |cause: &dyn std::fmt::Display| StoreError::corrupt("the hash chain", cause);
    let link = String::from_utf8_lossy(link);
    let (hash, id) = link.split_once(' ').ok_or_else(|| corrupt(&"a link is truncated"))?;
    let hash = hash.parse().map_err(|error| corrupt(&error))?;
    Ok((hash, id.parse().map_err(|error| corrupt(&error))?))
}

/// Returns the head that the ledger had when it contained `records` records. Returns `None` if it
/// has fewer.
pub(super) fn head_at(
    reader: &dyn Reader,
    generation: u32,
    records: u64,
) -> Result<Option<ChainHead>, StoreError> {
    if records == 0 {
        return Ok(Some(ChainHead::default()));
    }
    let link = reader.get(Column::Ledger, &keys::link(generation, records))?;
    link.map(|link| Ok(ChainHead { records, hash: parse_link(&link)?.0 })).transpose()
}
