//! Reads, searches, exports and commits records. Reads are linearizable by default.

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use super::{Result, Service, ServiceError};
use crate::api::cluster::RestoreResponse;
use crate::api::codec::Consistency;
use crate::clock;
use crate::consensus::solo::KnownRecords;
use crate::consensus::submit::{Receipt, SubmitError};
use crate::host::store::StoreError;
use crate::ident::{RecordId, TokenName};
use crate::limits;
use crate::record::{Digest, Durability, Record};

/// How many records a search reads at a time.
const SCAN_PAGE: usize = 1000;

/// Number of export chunks (about 256 KiB each) to buffer before applying backpressure.
const CHUNKS_MAX: usize = 4;
/// Number of records restored concurrently, so that they share fsyncs.
const RESTORE_CONCURRENCY: usize = 64;

/// One page of the ledger, in order of id.
#[derive(Debug, Clone)]
pub struct RecordsPage {
    pub records: Vec<Record>,
    /// The cursor to pass as `after` for the next page, or `None` on the last page. In a search,
    /// the next page may turn out to be empty.
    pub next: Option<RecordId>,
    /// Number of records in the ledger at the time of the read.
    pub total: u64,
}

/// A chunk of an export stream.
pub type ExportChunk = io::Result<Bytes>;

impl Service {
    /// Returns the record with this id.
    ///
    /// # Errors
    /// [`ServiceError::RecordNotFound`], or the read barrier or the store failed.
    pub async fn record(&self, id: RecordId, consistency: Consistency) -> Result<Record> {
        let key = id.clone();
        let found = self.read(consistency, move |ledger| ledger.get(&key)).await?;
        found.ok_or(ServiceError::RecordNotFound { id })
    }

    /// Returns the first records with ids greater than `after`. `limit` is reduced to
    /// [`limits::RECORDS_PAGE_MAX`] if it is larger.
    ///
    /// # Errors
    /// The read barrier or the store failed.
    pub async fn records(
        &self,
        after: Option<RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Result<RecordsPage> {
        let limit = limit.clamp(1, limits::RECORDS_PAGE_MAX);
        // Read one extra record to detect whether there is a next page.
        let read = move |ledger: &KnownRecords| ledger.page(after.as_ref(), limit + 1);
        let (mut records, total) = self.read(consistency, read).await?;
        let more = records.len() > limit;
        records.truncate(limit);
        let next = if more { records.last().map(|record| record.id.clone()) } else { None };
        Ok(RecordsPage { records, next, total })
    }

    /// Returns matching records with ids greater than `after`. `query` matches a prefix of the id,
    /// image digest, cover digest or recipient, or the exact node or method. An exact id or image
    /// digest returns only that record.
    ///
    /// Scans at most [`limits::SEARCH_RECORDS_MAX`] records, so even an empty page may have a
    /// `next` cursor.
    ///
    /// # Errors
    /// The read barrier or the store failed.
    pub async fn search(
        &self,
        query: String,
        after: Option<RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Result<RecordsPage> {
        let limit = limit.clamp(1, limits::RECORDS_PAGE_MAX);
        self.read(consistency, move |ledger| find(ledger, &query, after, limit)).await
    }

    /// Runs `read` against the local ledger on a blocking thread. A linearizable read first waits
    /// for the read barrier. A stale read also sees the solo journal.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&KnownRecords) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T> {
        let ledger = self.ledger_view(consistency).await?;
        Ok(self.deps().rt.blocking(move || read(&ledger)).await?)
    }

    /// Returns this node's copy of the ledger, once the copy is as fresh as `consistency` requires.
    pub(super) async fn ledger_view(&self, consistency: Consistency) -> Result<KnownRecords> {
        if consistency == Consistency::Linearizable {
            self.deps().ledger.barrier().await?;
        }
        let ledger = self.deps().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let stale = consistency == Consistency::Stale;
        let journal = if stale { self.deps().ledger.journal() } else { None };
        Ok(KnownRecords::new(ledger, journal))
    }

    /// Stores `record` with at least `min_durability`, or returns the existing record with the same
    /// id. Runs to completion even if this future is dropped.
    ///
    /// # Errors
    /// [`ServiceError::IdempotencyConflict`] if the existing record describes another embed. After
    /// a ledger error, the outcome is unknown, and a retry with the same id is safe.
    pub(super) async fn submit(
        &self,
        record: Record,
        min_durability: Durability,
    ) -> Result<Receipt> {
        let receipt = self.put(record.clone(), min_durability).await?;
        let expected = Record { id: receipt.record.id.clone(), ..record };
        if !receipt.record.is_same_embed(&expected) {
            return Err(ServiceError::IdempotencyConflict { id: expected.id });
        }
        Ok(receipt)
    }

    /// Like [`Self::submit`], but leaves the comparison with an existing record to the caller.
    ///
    /// Idempotency keys are scoped to their token: this never returns another token's record. If
    /// another token has the id, the record gets the id from [`Record::scoped_to_token`].
    pub(super) async fn put(&self, record: Record, min_durability: Durability) -> Result<Receipt> {
        let service = self.clone();
        self.detached("record", async move {
            let (ledger, by) = (&service.deps().ledger, record.by.clone());
            let mut receipt = ledger.put(record.clone(), min_durability).await?;
            if receipt.record.by != by {
                receipt = ledger.put(record.scoped_to_token(), min_durability).await?;
            }
            if receipt.record.by != by {
                return Err(ServiceError::IdempotencyConflict { id: receipt.record.id });
            }
            Ok(receipt)
        })
        .await
    }

    /// Commits a record without an image. Runs to completion even if this future is dropped.
    ///
    /// # Errors
    /// After a ledger error, the outcome is unknown, and a retry with the same id is safe.
    pub async fn commit(
        &self,
        id: Option<RecordId>,
        min_durability: Durability,
        by: Option<TokenName>,
    ) -> Result<Receipt> {
        let id = id.unwrap_or_else(|| clock::uuid_v7().into());
        let record = Record { by, ..Record::blank(id, self.deps().node.clone()) };
        self.submit(record, min_durability).await
    }

    /// Streams a snapshot of the ledger in the format of [`crate::consensus::ledger::export`]. A
    /// linearizable export first waits for the read barrier. Dropping the receiver cancels it.
    ///
    /// # Errors
    /// The read barrier failed. After a later failure, the stream ends with an error.
    pub async fn export(&self, consistency: Consistency) -> Result<mpsc::Receiver<ExportChunk>> {
        if consistency == Consistency::Linearizable {
            self.deps().ledger.barrier().await?;
        }
        let ledger = self.deps().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let secret = self.deps().secret.secret().cloned();
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.deps().rt.clone();
        self.deps().rt.spawn("export", async move {
            rt.produce(sender, move |send| {
                let mut write = |chunk: Vec<u8>| send(Ok(chunk.into()));
                if let Err(error) = ledger.backup(secret.as_ref(), &mut write) {
                    tracing::error!(cause = %error, "failed to export the ledger");
                    send(Err(error.into()));
                }
            })
            .await;
        });
        Ok(chunks)
    }

    /// Adds each of `records` whose id is not in the ledger yet. Existing records stay unchanged.
    /// Runs to completion even if this future is dropped, and is safe to repeat.
    ///
    /// # Errors
    /// A record was not acknowledged by a quorum. Some of the others may be in the ledger.
    pub async fn restore(&self, records: Vec<Record>) -> Result<RestoreResponse> {
        let service = self.clone();
        self.detached("restore", async move {
            let put = async |record: Record| {
                let put = service.deps().ledger.put(record.clone(), Durability::Quorum);
                Ok::<_, ServiceError>((put.await?, record))
            };
            let mut outcomes = stream::iter(records).map(put).buffer_unordered(RESTORE_CONCURRENCY);
            let mut response = RestoreResponse::default();
            while let Some(outcome) = outcomes.next().await {
                let (submitted, record) = outcome?;
                if submitted.record != record {
                    response.conflicts.push(record.id);
                } else if submitted.replayed {
                    response.present += 1;
                } else {
                    response.added += 1;
                }
            }
            response.conflicts.sort();
            Ok(response)
        })
        .await
    }
}

/// See [`Service::search`].
fn find(
    ledger: &KnownRecords,
    query: &str,
    mut after: Option<RecordId>,
    limit: usize,
) -> Result<RecordsPage, StoreError> {
    let exact = match (query.parse::<RecordId>(), query.parse::<Digest>()) {
        (_, Ok(digest)) => ledger.by_stego_digest(&digest)?,
        (Ok(id), _) => ledger.get(&id)?,
        _ => None,
    };
    if let Some(record) = exact {
        let total = ledger.page(None, 1)?.1;
        let records = if after.is_none() { vec![record] } else { Vec::new() };
        return Ok(RecordsPage { records, next: None, total });
    }
    let prefix = query.to_lowercase();
    let mut found = Vec::new();
    for _ in 0..limits::SEARCH_RECORDS_MAX / SCAN_PAGE {
        let (page, total) = ledger.page(after.as_ref(), SCAN_PAGE)?;
        let is_full = page.len() == SCAN_PAGE;
        for record in page {
            after = Some(record.id.clone());
            if matches(&record, query, &prefix) {
                found.push(record);
                if found.len() == limit {
                    return Ok(RecordsPage { records: found, next: after, total });
                }
            }
        }
        if !is_full {
            return Ok(RecordsPage { records: found, next: None, total });
        }
    }
    let total = ledger.page(None, 1)?.1;
    Ok(RecordsPage { records: found, next: after, total })
}

/// Returns true if `record` matches. `prefix` is `query` in lower case, for case-insensitive
/// fields.
fn matches(record: &Record, query: &str, prefix: &str) -> bool {
    let recipient = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
    record.id.as_str().starts_with(query)
        || record.node.as_str() == query
        || record.method.to_string() == prefix
        || record.stego_sha256.to_string().starts_with(prefix)
        || record.cover_sha256.to_string().starts_with(prefix)
        || recipient.is_some_and(|name| name.folded().starts_with(prefix))
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::ident::NodeName;
    use crate::service::testing::TestService;

    /// Returns the ids that a search finds, and whether there is more to search.
    async fn search(
        fixture: &TestService,
        query: &str,
        after: Option<&str>,
        limit: usize,
    ) -> (String, bool) {
        let after = after.map(|after| after.parse().unwrap());
        let stale = Consistency::Stale;
        let page = fixture.service.search(query.into(), after, limit, stale).await.unwrap();
        let ids: Vec<&str> = page.records.iter().map(|record| record.id.as_str()).collect();
        (ids.join(" "), page.next.is_some())
    }

    #[tokio::test]
    async fn records_are_found_by_id_digest_node_and_method() {
        let fixture = TestService::new();
        for (id, content, node) in [("a1", "x", "n1"), ("a2", "y", "n2"), ("b1", "z", "n1")] {
            let node: NodeName = node.parse().unwrap();
            let record = Record { node, ..record(id, content) };
            fixture.ledger.insert(record).await;
        }
        let digest = record("a2", "y").stego_sha256.to_string();
        for (query, expected) in [
            ("a1", "a1"),
            ("a", "a1 a2"),
            ("n1", "a1 b1"),
            (&digest, "a2"),
            (&digest[..12], "a2"),
            (&digest[..12].to_uppercase(), "a2"),
            ("nothing", ""),
        ] {
            assert_eq!(
                search(&fixture, query, None, 10).await,
                (expected.into(), false),
                "{query}"
            );
        }
        assert_eq!(search(&fixture, "n1", None, 1).await, ("a1".into(), true));
        assert_eq!(search(&fixture, "n1", Some("a1"), 10).await, ("b1".into(), false));
        let method = record("a1", "x").method.to_string();
        assert_eq!(search(&fixture, &method, None, 10).await.0, "a1 a2 b1");
    }
}
