//! Parses a list of recipients on a codec thread, because a hostile list takes long.

use bytes::Bytes;
use stegcluster_api::recipients::{LIST_BYTES_MAX, ListError, RecipientList};
use stegcluster_imaging::cost::{BASE_WORK, JobCost};

use super::{Permit, Result, Service};

impl Service {
    /// Returns the result of [`RecipientList::parse`].
    ///
    /// # Errors
    /// The node is too busy.
    pub async fn recipients(
        &self,
        list: Bytes,
        permit: Permit,
    ) -> Result<Result<RecipientList, ListError>> {
        let cost = parsing_cost(list.len());
        self.run_job(cost, permit.timeout(), move |_| RecipientList::parse(&list, &[])).await
    }
}

/// Estimates the parsing of a list of recipients.
fn parsing_cost(list_bytes: usize) -> JobCost {
    /// A line of two bytes becomes an entry with a string of its own, in vectors that double.
    const BYTES_PER_BYTE: u64 = 96;
    let bytes = list_bytes.min(LIST_BYTES_MAX) as u64;
    JobCost { bytes: BYTES_PER_BYTE * bytes, work: BASE_WORK + 16 * bytes }
}
