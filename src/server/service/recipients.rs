//! Parses a list of recipients on a codec thread, because a hostile list takes long.

use bytes::Bytes;
use stegcluster_api::recipients::{ListError, RecipientList};

use super::{Permit, Result, Service, cost};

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
        let cost = cost::recipients(list.len());
        self.run_job(cost, permit.timeout(), move |_| RecipientList::parse(&list, &[])).await
    }
}
