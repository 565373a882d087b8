//! The ledger: applies the commands of the replicated log, and reads the result. Knows nothing of
//! Raft or the network. Begin with [`Command`]. Then read `apply`, which is deterministic: it uses
//! no clock, no random numbers and no environment.

pub mod apply;
pub mod backup;
pub mod chain;
mod command;
pub mod export;
pub mod query;

pub use self::command::{Command, Outcome};

use crate::ident::RecordId;
use crate::record::{Digest, Fingerprint, MarkId};

/// Keys in [`crate::host::store::Column::Ledger`].
///
/// All keys of one copy of the ledger start with its *generation*. A snapshot from the leader is
/// loaded into a new generation, which then becomes current in one batch. So a crash at any moment
/// leaves one complete ledger.
pub(crate) mod keys {
    use super::{Digest, Fingerprint, MarkId, RecordId};

    const RECORD: u8 = b'r';
    const DIGEST: u8 = b'd';
    /// The links of the chain, by number.
    const PLACE: u8 = b'p';
    const MARK: u8 = b'm';
    /// The index of the pictures' fingerprints.
    const LOOKS: u8 = b'l';

    pub fn generation(generation: u32) -> Vec<u8> {
        generation.to_be_bytes().to_vec()
    }

    pub fn records(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[RECORD]].concat()
    }

    pub fn record(generation: u32, id: &RecordId) -> Vec<u8> {
        [records(generation).as_slice(), id.as_str().as_bytes()].concat()
    }

    /// Returns the common prefix of all links of the chain: see [`super::chain`].
    pub fn places(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[PLACE]].concat()
    }

    /// Returns the key of the chain's link number `place`. The first one is number 1.
    pub fn place(generation: u32, place: u64) -> Vec<u8> {
        [places(generation).as_slice(), &place.to_be_bytes()].concat()
    }

    pub fn marks(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[MARK]].concat()
    }

    pub fn marked(generation: u32, mark: MarkId) -> Vec<u8> {
        [marks(generation).as_slice(), &mark.0.to_be_bytes()].concat()
    }

    pub fn mark(generation: u32, mark: MarkId, id: &RecordId) -> Vec<u8> {
        [marked(generation, mark).as_slice(), id.as_str().as_bytes()].concat()
    }

    pub fn all_looks(generation: u32) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[LOOKS]].concat()
    }

    pub fn looks(generation: u32, looks: &Fingerprint, id: &RecordId) -> Vec<u8> {
        [all_looks(generation).as_slice(), &looks.0.0, id.as_str().as_bytes()].concat()
    }

    pub fn digests(generation: u32, digest: &Digest) -> Vec<u8> {
        [self::generation(generation).as_slice(), &[DIGEST], &digest.0].concat()
    }

    pub fn digest(generation: u32, digest: &Digest, id: &RecordId) -> Vec<u8> {
        [digests(generation, digest).as_slice(), id.as_str().as_bytes()].concat()
    }
}
