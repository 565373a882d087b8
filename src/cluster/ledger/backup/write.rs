//! Writes a backup.

use std::collections::BTreeMap;

use stegcluster_api::record::{Erasure, Record};
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_types::{Digest, Method};

use super::{BackupHeader, BackupState, UnlistedErasures};
use crate::ledger::export::{Sink, write_stream};
use crate::ledger::index::Indexer;
use crate::ledger::query::{Ledger, record_at};
use crate::store::StoreError;
use crate::watermark_key::WatermarkKey;

/// What a backup needs besides the ledger.
pub struct BackupInput {
    /// Seals the keys. Without it the file has no keys, and does not verify if a record needs one.
    pub secret: Option<ClusterSecret>,
    /// A blank record with a unique id: the template for erasure records in the tail.
    pub template: Record,
    /// Knows what the header says about the records, so that it can be sent before they are read.
    pub indexer: Indexer,
    /// True if the caller goes on with a [`ReferenceWriter`](super::ReferenceWriter).
    pub has_references: bool,
}

impl Ledger {
    /// Streams a point-in-time backup to `sink`. Stops when `sink` returns false.
    pub fn backup(&self, input: BackupInput, sink: Sink<'_>) -> Result<(), StoreError> {
        input.indexer.view(self, &mut |view, state, index| {
            let mut unlisted = UnlistedErasures::default();
            for position in index.erasures() {
                unlisted.visit(&record_at(view, state.generation, position)?.1);
            }
            let tail = missing_erasures(unlisted, &input.template);
            let keys = &state.watermark_keys;
            let head = tail.iter().fold(state.head, |head, record| head.next(record));
            let mut header = BackupHeader {
                format: index.format(),
                state: BackupState { head },
                committed: state.head,
                secret_fingerprint: None,
                key_ids: Vec::new(),
                watermark_keys: Vec::new(),
                references: input.has_references,
                sha256: Digest::default(),
            };
            if let Some(secret) = &input.secret
                && !keys.is_empty()
            {
                header.secret_fingerprint = Some(secret.fingerprint());
                header.key_ids = keys.iter().map(WatermarkKey::id).collect();
                header.watermark_keys = WatermarkKey::seal_all(keys, secret);
            }
            header.sha256 = header.digest();
            write_stream(view, state, &header, &tail, false, sink)
        })
    }
}

/// Returns erasure records for the erased fields that have none. An interrupted restore can
/// leave such fields.
fn missing_erasures(mut unlisted: UnlistedErasures, template: &Record) -> Vec<Record> {
    let take = |ids: &mut BTreeMap<_, _>| {
        std::iter::from_fn(|| ids.pop_first()).map(|(id, _)| id).take(Erasure::IDS_MAX).collect()
    };
    let mut records = Vec::new();
    while unlisted.first().is_some() {
        let recipients = take(&mut unlisted.recipients);
        let titles = take(&mut unlisted.titles);
        records.push(Record {
            id: template.derived_id("backup", &records.len().to_string()),
            method: Method::Erasure,
            erasure: Some(Erasure { recipients, titles }),
            ..template.clone()
        });
    }
    records
}
