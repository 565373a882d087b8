//! Parses a list of recipients on a codec thread, because a hostile list takes long.

use bytes::Bytes;
use stegcluster_api::recipients::{ListError, RecipientList};

use super::{Result, Service, cost};
use crate::scheduler::Reservation;

impl Service {
    /// Returns the result of [`RecipientList::parse`], and the memory for the response.
    pub async fn recipients(
        &self,
        list: Bytes,
    ) -> Result<(Result<RecipientList, ListError>, Reservation)> {
        let cost = cost::recipients(list.len());
        self.run_job(cost, move |memory| (RecipientList::parse(&list, &[]), memory)).await
    }
}
