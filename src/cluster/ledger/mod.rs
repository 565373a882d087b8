//! The ledger: the replicated state machine and its queries. Independent of Raft and the network.
//! Begin with [`Command`]. Then read `apply`, which is deterministic: it uses no clock, no random
//! numbers and no environment.

pub mod apply;
pub mod backup;
pub mod chain;
mod command;
pub mod export;
pub mod index;
pub mod listing;
pub mod membership;
pub mod namesakes;
pub mod query;
pub mod restore;
pub mod state;
mod test_runs;

pub use self::command::{Command, Outcome, RestoreStatus};

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{KeyId, Record, WatermarkId};
use stegcluster_types::Digest;

/// Keys in [`crate::store::Column::Ledger`].
///
/// All keys of one copy of the ledger start with its *generation*. A snapshot from the leader is
/// loaded into a new generation, which then becomes current in one batch. So a crash at any moment
/// leaves one complete ledger.
pub(crate) mod keys {
    use stegcluster_api::record::Recipient;

    use super::{Digest, KeyId, Record, RecordId, WatermarkId};
    use crate::store::prefix_end;

    /// Test records, by run and id: see [`super::test_runs`].
    pub const TEST_RECORD: u8 = b'T';
    /// The number of records of each test run.
    pub const TEST_RUN: u8 = b'U';
    const RECORD: u8 = b'r';
    const DIGEST: u8 = b'd';
    /// Hash chain links, by sequence number.
    const LINK: u8 = b'p';
    const WATERMARK: u8 = b'm';
    const KEY_USE: u8 = b'K';
    const TOMBSTONE: u8 = b'E';
    /// The saved segments of [`super::index`].
    const INDEX_SEGMENT: u8 = b'I';
    // Do not reuse `l` or `S`: versions up to 0.5.0 wrote such keys, which nothing reads.
    /// The index for [`super::listing`].
    const LISTING: u8 = b'q';

    /// Returns the prefix of all keys of one ledger copy: `generation` as four big-endian bytes.
    pub fn generation(generation: u32) -> Vec<u8> {
        generation.to_be_bytes().to_vec()
    }

    /// Returns the end of the range of keys that start with `prefix`.
    pub(super) fn range_end(prefix: &[u8]) -> Vec<u8> {
        prefix_end(prefix).expect("our prefixes contain a letter, which is below 255")
    }

    /// Returns the common prefix of all record keys.
    pub fn records(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[RECORD]].concat()
    }

    pub fn record(generation: u32, id: &RecordId) -> Vec<u8> {
        [records(generation).as_slice(), id.as_str().as_bytes()].concat()
    }

    /// Returns the keys of all index entries for `record`. Their values are empty.
    pub fn indexes(generation: u32, record: &Record) -> Vec<Vec<u8>> {
        let id = &record.id;
        let mut keys = Vec::new();
        if record.has_image() {
            keys.push(digest(generation, &record.stego_sha256, id));
        }
        keys.extend(record.mark.as_ref().map(|mark| watermark(generation, mark.id, id)));
        let recipient = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
        for image in std::iter::once(None).chain(record.images().map(Some)) {
            let entry = |recipient| listing_entry(&listing(generation, recipient, image), record);
            keys.push(entry(None));
            if recipient.is_some() {
                keys.push(entry(recipient));
            }
        }
        let used = record.mark.iter().map(|mark| key_uses(generation, mark.key));
        let erased = record.erasure.iter().flat_map(|it| it.recipients.iter().chain(&it.titles));
        for prefix in used.chain(erased.map(|erased| tombstones(generation, *erased))) {
            keys.push([&prefix, id.as_str().as_bytes()].concat());
        }
        keys
    }

    /// Returns the common prefix of the listing entries for a recipient and an image; `None` means
    /// any. It ends with 8 bytes of their hash, so that no key contains a name.
    pub fn listing(
        generation: u32,
        recipient: Option<&Recipient>,
        image: Option<Digest>,
    ) -> Vec<u8> {
        let name = recipient.map(Recipient::folded).unwrap_or_default();
        let image = image.as_ref().map_or(&[][..], |image| &image.0);
        let hash = Digest::sha256_parts([name.as_bytes(), &[0], image]);
        [&generation.to_be_bytes()[..], &[LISTING], &hash.0[..8]].concat()
    }

    /// Returns the common prefix of the entries under `listing` with this time.
    pub fn listing_time(listing: &[u8], time_ms: u64) -> Vec<u8> {
        [listing, &(!time_ms).to_be_bytes()].concat()
    }

    /// Returns a key under `listing`: the big-endian time, the id and a zero byte. All their bits
    /// are inverted, so that a scan begins with the newest record.
    pub fn listing_entry(listing: &[u8], record: &Record) -> Vec<u8> {
        let mut key = listing_time(listing, record.time_ms);
        key.extend(record.id.as_str().bytes().chain([0]).map(|byte| !byte));
        key
    }

    /// Returns the record id in a key from [`listing_entry`].
    pub fn listing_id(listing: &[u8], key: &[u8]) -> Vec<u8> {
        let id = key.iter().skip(listing.len() + size_of::<u64>()).map(|byte| !byte);
        id.take_while(|byte| *byte != 0).collect()
    }

    /// Returns the common prefix of the index keys for records with this watermark key.
    pub fn key_uses(generation: u32, key: KeyId) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[KEY_USE], &key.0.to_be_bytes()].concat()
    }

    /// Returns the common prefix of the index keys for erasure records that list `erased`.
    pub fn tombstones(generation: u32, erased: WatermarkId) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[TOMBSTONE], &erased.0.to_be_bytes()].concat()
    }

    /// Returns the common prefix of all links of the chain: see [`super::chain`].
    pub fn links(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[LINK]].concat()
    }

    /// Returns the key of a hash chain link. Links are numbered from 1.
    pub fn link(generation: u32, link: u64) -> Vec<u8> {
        [links(generation).as_slice(), &link.to_be_bytes()].concat()
    }

    /// Returns the key of the saved segment that begins with the record at this position.
    pub fn index_segment(generation: u32, first: u64) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[INDEX_SEGMENT], &first.to_be_bytes()].concat()
    }

    pub fn watermark_prefix(generation: u32, watermark: WatermarkId) -> Vec<u8> {
        [watermarks(generation).as_slice(), &watermark.0.to_be_bytes()].concat()
    }

    /// Returns the common prefix of all keys of the watermark index.
    pub fn watermarks(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[WATERMARK]].concat()
    }

    /// Returns a key of the watermark index: prefix, big-endian watermark id, record id.
    pub fn watermark(generation: u32, watermark: WatermarkId, id: &RecordId) -> Vec<u8> {
        [watermark_prefix(generation, watermark).as_slice(), id.as_str().as_bytes()].concat()
    }

    /// Returns the common prefix of the index keys for stego images with this SHA-256.
    pub fn digests(generation: u32, digest: &Digest) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[DIGEST], &digest.0].concat()
    }

    pub fn digest(generation: u32, digest: &Digest, id: &RecordId) -> Vec<u8> {
        [digests(generation, digest).as_slice(), id.as_str().as_bytes()].concat()
    }
}
