//! Reads and deletes the test records of benchmarks and drills. All reads are linearizable.

use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use stegcluster_api::record::Record;

use super::{Result, Service, ServiceError};

impl Service {
    /// Returns one record of a test run.
    pub async fn test_record(&self, run: RecordId, id: RecordId) -> Result<Record> {
        let key = id.clone();
        let found =
            self.read(Consistency::Linearizable, move |ledger| ledger.test_record(&run, &key));
        found.await?.ok_or(ServiceError::RecordNotFound { id })
    }

    /// Returns up to [`RECORDS_PAGE_MAX`] records of a test run after the id `after`, ordered by
    /// id.
    pub async fn test_records(
        &self,
        run: RecordId,
        after: Option<RecordId>,
    ) -> Result<Vec<Record>> {
        self.read(Consistency::Linearizable, move |ledger| {
            ledger.test_records(&run, after.as_ref(), RECORDS_PAGE_MAX)
        })
        .await
    }

    /// Deletes the records of a test run, and returns their number. Runs to completion even if this
    /// future is dropped.
    ///
    /// # Errors
    /// No quorum acknowledged the deletion. A retry is safe.
    pub async fn end_test_run(&self, run: RecordId) -> Result<u64> {
        let service = self.clone();
        let end = async move { Ok(service.deps().ledger.end_test_run(run).await?) };
        self.detached("end test run", end).await
    }
}
