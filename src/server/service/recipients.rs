//! Parses a list of recipients on a codec thread, because a hostile list takes long.

use bytes::Bytes;
use stegcluster_api::recipients::{LIST_BYTES_MAX, RecipientList};
use stegcluster_platform::text_file;

use super::{Result, Service, cost};
use crate::scheduler::Reservation;

impl Service {
    /// Returns the list, or the message that says why it was rejected, and the memory for the
    /// response.
    pub async fn recipients(
        &self,
        list: Bytes,
    ) -> Result<(Result<RecipientList, String>, Reservation)> {
        let cost = cost::recipients(list.len());
        let parse = move || {
            let text = text_file::read(&list[..], LIST_BYTES_MAX).map_err(|it| it.to_string())?;
            RecipientList::parse(&text, &[]).map_err(|error| error.to_string())
        };
        self.run_job(cost, move |memory| (parse(), memory)).await
    }
}
