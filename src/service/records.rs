//! Reads, searches, exports and adds records. Reads are linearizable unless the client asks for
//! less.

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use super::{Service, ServiceError};
use crate::api::cluster::RestoreResponse;
use crate::api::codec::Consistency;
use crate::clock;
use crate::consensus::solo::KnownRecords;
use crate::consensus::submit::{SubmitError, Submitted};
use crate::host::store::StoreError;
use crate::ident::{RecordId, TokenName};
use crate::limits;
use crate::record::{Digest, Durability, Method, Record};

/// How many records a search reads at a time.
const SCAN_PAGE: usize = 1000;

/// How many pieces of an export may wait for the client, some 256 KiB each. At this limit, reading
/// the ledger pauses.
const CHUNKS_MAX: usize = 4;
/// How many records are restored at once. They share the ledger's fsyncs.
const RESTORED_AT_ONCE: usize = 64;

/// One page of the ledger, in order of id.
#[derive(Debug, Clone)]
pub struct RecordsPage {
    pub records: Vec<Record>,
    /// The next page's `after`; `None` if nothing follows. After a search, the next page may still
    /// be empty.
    pub next: Option<RecordId>,
    /// All records in the ledger at the moment of the read.
    pub total: u64,
}

/// A piece of an export.
pub type Chunk = io::Result<Bytes>;

impl Service {
    /// # Errors
    /// [`ServiceError::RecordNotFound`], or the barrier or the store failed.
    pub async fn record(
        &self,
        id: RecordId,
        consistency: Consistency,
    ) -> Result<Record, ServiceError> {
        let wanted = id.clone();
        let found = self.read(consistency, move |books| books.get(&wanted)).await?;
        found.ok_or(ServiceError::RecordNotFound { id })
    }

    /// Returns the first records with ids greater than `after`. `limit` is reduced to
    /// [`limits::RECORDS_PAGE_MAX`] if it is larger.
    ///
    /// # Errors
    /// The barrier or the store failed.
    pub async fn records(
        &self,
        after: Option<RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Result<RecordsPage, ServiceError> {
        let limit = limit.clamp(1, limits::RECORDS_PAGE_MAX);
        // Read one record more than asked for, to learn whether there is a next page.
        let read = move |books: &KnownRecords| books.page(after.as_ref(), limit + 1);
        let (mut records, total) = self.read(consistency, read).await?;
        let more = records.len() > limit;
        records.truncate(limit);
        let next = if more { records.last().map(|record| record.id.clone()) } else { None };
        Ok(RecordsPage { records, next, total })
    }

    /// Returns records with ids greater than `after` that match `wanted`: the beginning of the id,
    /// of the picture's digest, of the cover's digest or of the recipient's name, or the whole name
    /// of the node or method. If `wanted` is a whole id or a picture's whole digest, returns only
    /// that record.
    ///
    /// Reads at most [`limits::SEARCH_RECORDS_MAX`] records. If there are more, `next` says where
    /// to continue, even if nothing was found.
    ///
    /// # Errors
    /// The barrier or the store failed.
    pub async fn search(
        &self,
        wanted: String,
        after: Option<RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Result<RecordsPage, ServiceError> {
        let limit = limit.clamp(1, limits::RECORDS_PAGE_MAX);
        self.read(consistency, move |books| find(books, &wanted, after, limit)).await
    }

    /// Runs `read` on this node's copy of the ledger, on a blocking thread. A linearizable read
    /// first waits until the copy is up to date. A stale read also sees what this node acknowledged
    /// alone.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&KnownRecords) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let books = self.books(consistency).await?;
        Ok(self.parts().rt.blocking(move || read(&books)).await?)
    }

    /// Returns this node's copy of the ledger, once the copy is as fresh as `consistency` requires.
    pub(super) async fn books(
        &self,
        consistency: Consistency,
    ) -> Result<KnownRecords, ServiceError> {
        if consistency == Consistency::Linearizable {
            self.parts().ledger.barrier().await?;
        }
        let ledger = self.parts().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let stale = consistency == Consistency::Stale;
        let journal = if stale { self.parts().ledger.journal() } else { None };
        Ok(KnownRecords::new(ledger, journal))
    }

    /// Gets `record` acknowledged, or returns the existing record with the same id. `least` is the
    /// weakest durability that the caller accepts. Runs to its end, even if this future is dropped.
    ///
    /// # Errors
    /// [`ServiceError::IdempotencyConflict`] if the existing record describes another embed. After
    /// an error of the ledger, the outcome is unknown, and a retry under the same id is safe.
    pub(super) async fn enter(
        &self,
        record: Record,
        least: Durability,
    ) -> Result<Submitted, ServiceError> {
        let (service, wanted) = (self.clone(), record.clone());
        let entering = async move { Ok(service.parts().ledger.put(record, least).await?) };
        let submitted = self.detached("record", entering).await?;
        if !submitted.record.same_embed(&wanted) {
            return Err(ServiceError::IdempotencyConflict { id: submitted.record.id });
        }
        Ok(submitted)
    }

    /// Enters a record without a picture. `least` is the weakest durability that the caller
    /// accepts. Runs to its end, even if this future is dropped.
    ///
    /// # Errors
    /// After an error of the ledger, the outcome is unknown, and a retry under the same id is safe.
    pub async fn commit(
        &self,
        id: Option<RecordId>,
        least: Durability,
        by: Option<TokenName>,
    ) -> Result<Submitted, ServiceError> {
        let record = Record {
            id: id.unwrap_or_else(|| clock::fresh_time_ordered_uuid().into()),
            time_ms: clock::unix_ms(),
            node: self.parts().node.clone(),
            method: Method::None,
            secret_bytes: 0,
            cover_bytes: 0,
            stego_bytes: 0,
            cover_sha256: Digest::of(b""),
            stego_sha256: Digest::of(b""),
            durability: Durability::Quorum,
            by,
            looks: None,
            mark: None,
        };
        self.enter(record, least).await
    }

    /// Streams the ledger as of one moment, in the format of
    /// [`crate::consensus::ledger::transfer`]. A linearizable export first waits until this node's
    /// copy is up to date. Dropping the receiver ends the export.
    ///
    /// # Errors
    /// The barrier failed. After a later failure, the stream ends with an error.
    pub async fn export(
        &self,
        consistency: Consistency,
    ) -> Result<mpsc::Receiver<Chunk>, ServiceError> {
        if consistency == Consistency::Linearizable {
            self.parts().ledger.barrier().await?;
        }
        let ledger = self.parts().ledger.ledger().ok_or(SubmitError::NotReady)?;
        let secret = self.parts().secret.secret().cloned();
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.parts().rt.clone();
        self.parts().rt.spawn("export", async move {
            rt.produce(sender, move |give| {
                if let Err(error) =
                    ledger.back_up(secret.as_ref(), &mut |chunk| give(Ok(chunk.into())))
                {
                    tracing::error!(cause = %error, "the ledger could not be read to its end");
                    give(Err(error.into()));
                }
            })
            .await;
        });
        Ok(chunks)
    }

    /// Adds each of `records` whose id is not in the ledger yet. Existing records stay unchanged.
    /// Runs to its end, even if this future is dropped, and is safe to repeat.
    ///
    /// # Errors
    /// A record was not acknowledged by a quorum. Some of the others may be in the ledger.
    pub async fn restore(&self, records: Vec<Record>) -> Result<RestoreResponse, ServiceError> {
        let service = self.clone();
        self.detached("restore", async move {
            let put = async |record: Record| {
                let put = service.parts().ledger.put(record.clone(), Durability::Quorum);
                Ok::<_, ServiceError>((put.await?, record))
            };
            let mut outcomes = stream::iter(records).map(put).buffer_unordered(RESTORED_AT_ONCE);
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
    books: &KnownRecords,
    wanted: &str,
    mut after: Option<RecordId>,
    limit: usize,
) -> Result<RecordsPage, StoreError> {
    let at_once = match (wanted.parse::<RecordId>(), wanted.parse::<Digest>()) {
        (_, Ok(digest)) => books.by_stego_digest(&digest)?,
        (Ok(id), _) => books.get(&id)?,
        _ => None,
    };
    if let Some(record) = at_once {
        let total = books.page(None, 1)?.1;
        let records = if after.is_none() { vec![record] } else { Vec::new() };
        return Ok(RecordsPage { records, next: None, total });
    }
    let prefix = wanted.to_lowercase();
    let mut found = Vec::new();
    for _ in 0..limits::SEARCH_RECORDS_MAX / SCAN_PAGE {
        let (page, total) = books.page(after.as_ref(), SCAN_PAGE)?;
        let whole = page.len() == SCAN_PAGE;
        for record in page {
            after = Some(record.id.clone());
            if matches(&record, wanted, &prefix) {
                found.push(record);
                if found.len() == limit {
                    return Ok(RecordsPage { records: found, next: after, total });
                }
            }
        }
        if !whole {
            return Ok(RecordsPage { records: found, next: None, total });
        }
    }
    let total = books.page(None, 1)?.1;
    Ok(RecordsPage { records: found, next: after, total })
}

/// `prefix` is `wanted` in lower case, like digests. Capitals in a recipient's name do not matter.
fn matches(record: &Record, wanted: &str, prefix: &str) -> bool {
    record.id.as_str().starts_with(wanted)
        || record.node.as_str() == wanted
        || record.method.to_string() == prefix
        || record.stego_sha256.to_string().starts_with(prefix)
        || record.cover_sha256.to_string().starts_with(prefix)
        || record
            .mark
            .as_ref()
            .is_some_and(|mark| mark.recipient.as_str().to_lowercase().starts_with(prefix))
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::ident::NodeName;
    use crate::service::testing::Bench;

    /// Returns the ids that a search finds, and whether there is more to search.
    async fn search(
        bench: &Bench,
        wanted: &str,
        after: Option<&str>,
        limit: usize,
    ) -> (String, bool) {
        let after = after.map(|after| after.parse().unwrap());
        let stale = Consistency::Stale;
        let page = bench.service.search(wanted.into(), after, limit, stale).await.unwrap();
        let ids: Vec<&str> = page.records.iter().map(|record| record.id.as_str()).collect();
        (ids.join(" "), page.next.is_some())
    }

    #[tokio::test]
    async fn records_are_found_by_id_digest_node_and_method() {
        let bench = Bench::new();
        for (id, content, node) in [("a1", "x", "n1"), ("a2", "y", "n2"), ("b1", "z", "n1")] {
            let node: NodeName = node.parse().unwrap();
            let record = Record { node, ..record(id, content) };
            bench.ledger.enter(record).await;
        }
        let digest = record("a2", "y").stego_sha256.to_string();
        for (wanted, expected) in [
            ("a1", "a1"),
            ("a", "a1 a2"),
            ("n1", "a1 b1"),
            (&digest, "a2"),
            (&digest[..12], "a2"),
            (&digest[..12].to_uppercase(), "a2"),
            ("nothing", ""),
        ] {
            assert_eq!(
                search(&bench, wanted, None, 10).await,
                (expected.into(), false),
                "{wanted}"
            );
        }
        assert_eq!(search(&bench, "n1", None, 1).await, ("a1".into(), true));
        assert_eq!(search(&bench, "n1", Some("a1"), 10).await, ("b1".into(), false));
        let method = record("a1", "x").method.to_string();
        assert_eq!(search(&bench, &method, None, 10).await.0, "a1 a2 b1");
    }
}
