//! The backup file. `write` makes one, `read` verifies one, and `opener` decrypts it.
//!
//! The framing is that of [`super::export`]: a header, one line per record, and a trailer. The
//! committed records come first. An uncommitted tail may continue their hash chain: erasure records
//! for names whose own erasure record was lost. Earlier versions also put a node's journal there.
//!
//! If the header says so, the `references` follow the trailer.

mod opener;
mod read;
mod references;
mod saved_head;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::opener::{BackupOpener, OpenError};
pub use self::read::{BackupError, BackupSummary, Entry, read, read_entries};
pub use self::references::{ReferenceCounts, ReferenceLine, ReferenceWriter, open_reference};
pub use self::saved_head::SavedHead;
pub use self::write::BackupInput;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{KeyId, Record, WatermarkId};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_types::Digest;

use super::chain::ChainHead;

/// The first line of a backup.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupHeader {
    /// The oldest format that has all fields of the records. So an older release reads the file if
    /// it can, and otherwise says why not.
    pub format: u32,
    /// What an empty ledger has after it has restored this file.
    pub state: BackupState,
    /// The head of the committed records. The ledger's later backups contain this head.
    pub committed: ChainHead,
    /// The fingerprint of the secret that sealed the keys, which may be [`ClusterSecret::public`].
    /// `None` if there are no keys.
    pub secret_fingerprint: Option<String>,
    /// The id of each of `watermark_keys`.
    pub key_ids: Vec<KeyId>,
    /// The sealed keys, the active one first.
    pub watermark_keys: Vec<String>,
    /// True if references follow the records. They are sealed if the keys need a secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub references: bool,
    /// Covers the fields that the hash chain does not.
    sha256: Digest,
}

/// The state of an empty ledger after the restore.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupState {
    /// The head of all records in the file.
    pub head: ChainHead,
}

impl BackupHeader {
    /// Returns the fingerprint of the secret that a restore needs, or `None` if the file is enough.
    pub fn needed_secret(&self) -> Option<&str> {
        let public = ClusterSecret::public().fingerprint();
        self.secret_fingerprint.as_deref().filter(|fingerprint| *fingerprint != public)
    }

    /// Returns the head that an operator should write down.
    pub fn saved_head(&self) -> SavedHead {
        SavedHead { hash: self.committed.hash, keys: self.key_ids.clone() }
    }

    fn digest(&self) -> Digest {
        let fields =
            (self.committed, &self.secret_fingerprint, &self.key_ids, &self.watermark_keys);
        let json = serde_json::to_vec(&fields).expect("a header is plain data");
        let references: &[u8] = if self.references { b"references" } else { b"" };
        Digest::sha256_parts([&json, references])
    }
}

/// The records with an erased field that no later erasure record lists. The hash chain ignores
/// erasures, so only this check exposes a name that a forger has removed.
#[derive(Default)]
struct UnlistedErasures {
    recipients: BTreeMap<WatermarkId, RecordId>,
    titles: BTreeMap<WatermarkId, RecordId>,
}

impl UnlistedErasures {
    /// Processes the next record of the chain.
    fn visit(&mut self, record: &Record) {
        if let Some(mark) = &record.mark {
            if mark.recipient.is_none() {
                self.recipients.insert(mark.id, record.id.clone());
            }
            if mark.is_title_erased() {
                self.titles.insert(mark.id, record.id.clone());
            }
        }
        if let Some(erasure) = &record.erasure {
            erasure.recipients.iter().for_each(|id| _ = self.recipients.remove(id));
            erasure.titles.iter().for_each(|id| _ = self.titles.remove(id));
        }
    }

    fn first(&self) -> Option<&RecordId> {
        self.recipients.values().chain(self.titles.values()).next()
    }
}
