//! Reads and commits records. Reads are linearizable by default.

use std::sync::Arc;

use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::{Receipt, SubmitError};
use stegcluster_platform::clock;

use super::{Clearance, Result, Service, ServiceError};

impl Service {
    /// Returns the record with this id.
    pub async fn record(&self, id: RecordId, consistency: Consistency) -> Result<Record> {
        let key = id.clone();
        let found = self.read(consistency, move |ledger| ledger.get(&key)).await?;
        found.ok_or(ServiceError::RecordNotFound { id })
    }

    /// Runs `read` against the local ledger on a blocking thread. A linearizable read first waits
    /// for the read barrier.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Ledger) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T> {
        let ledger = self.ledger_view(consistency).await?;
        Ok(self.blocking(move || read(&ledger)).await?)
    }

    /// Returns this node's copy of the ledger, once the copy is as fresh as `consistency` requires.
    pub(super) async fn ledger_view(&self, consistency: Consistency) -> Result<Ledger> {
        if consistency == Consistency::Linearizable {
            self.deps().ledger.barrier().await?;
        }
        Ok(self.deps().ledger.ledger().ok_or(SubmitError::NotReady)?)
    }

    /// Commits `record`, or returns the existing record with the same id. Runs to completion
    /// even if this future is dropped.
    ///
    /// # Errors
    /// [`ServiceError::IdempotencyConflict`] if the existing record describes another embed. After
    /// a ledger error, the outcome is unknown, and a retry with the same id is safe.
    pub(super) async fn submit(&self, record: Record) -> Result<Receipt> {
        let receipt = self.put(record.clone()).await?;
        let expected = Record { id: receipt.record.id.clone(), ..record };
        if !receipt.record.is_same_embed(&expected) {
            return Err(ServiceError::IdempotencyConflict { id: expected.id });
        }
        Ok(receipt)
    }

    /// Makes sure that this ledger, which now has a copy, no longer gives way to another one.
    pub(super) async fn note_copy(&self) {
        let on_copy = Arc::clone(&self.deps().on_copy);
        self.deps().rt.blocking(move || on_copy()).await;
    }

    /// Fails in a trial cluster, whose ledger is deleted when it stops. A backup or an erasure would
    /// only seem to succeed there.
    pub(super) fn require_lasting_ledger(&self) -> Result<()> {
        if self.status().temporary { Err(ServiceError::TemporaryLedger) } else { Ok(()) }
    }

    /// Like [`Self::submit`], but leaves the comparison with an existing record to the caller.
    pub(super) async fn put(&self, record: Record) -> Result<Receipt> {
        let service = self.clone();
        self.detached("record", async move {
            match service.clearance {
                Clearance::Visitor => service.put_for_visitor(record).await,
                Clearance::Reader | Clearance::Operator => service.put_unlimited(record).await,
            }
        })
        .await
    }

    /// Commits `record`, or returns the existing record with the same id.
    ///
    /// Idempotency keys are scoped to their token: this never returns another token's record. If
    /// another token has the id, the record gets the id from [`Record::scoped_to_token`].
    pub(super) async fn put_unlimited(&self, record: Record) -> Result<Receipt> {
        let ledger = &self.deps().ledger;
        let by = record.by.clone();
        let mut receipt = ledger.put(record.clone()).await?;
        if receipt.record.by != by {
            receipt = ledger.put(record.scoped_to_token()).await?;
        }
        if receipt.record.by != by {
            return Err(ServiceError::IdempotencyConflict { id: receipt.record.id });
        }
        Ok(receipt)
    }

    /// Commits a record without an image. Runs to completion even if this future is dropped.
    ///
    /// # Errors
    /// After a ledger error, the outcome is unknown, and a retry with the same id is safe.
    pub async fn commit(
        &self,
        id: Option<RecordId>,
        by: Option<TokenName>,
        test_run: Option<RecordId>,
    ) -> Result<Receipt> {
        let id = id.unwrap_or_else(|| clock::uuid_v7().into());
        let record = Record {
            by,
            test_run,
            ..Record::blank(id, self.deps().node.clone(), clock::unix_ms())
        };
        self.submit(record).await
    }
}
