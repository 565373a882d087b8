//! Parses a list of recipients on a codec thread, because a hostile list takes long.

use std::io;

use bytes::Bytes;
use stegcluster_delivery::recipients::{LIST_BYTES_MAX, ListError, RecipientList};
use stegcluster_platform::text_file;

use super::{Result, Service, cost};
use crate::scheduler::Reservation;

/// Why an uploaded list was rejected.
#[derive(Debug, thiserror::Error)]
pub enum UploadedListError {
    #[error(transparent)]
    Text(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] ListError),
}

impl Service {
    /// Returns the parsed list, and the memory for the response.
    pub async fn recipients(
        &self,
        list: Bytes,
    ) -> Result<(Result<RecipientList, UploadedListError>, Reservation)> {
        let cost = cost::recipients(list.len());
        let parse =
            move || Ok(RecipientList::parse(&text_file::read(&list[..], LIST_BYTES_MAX)?, &[])?);
        self.run_job(cost, move |memory| (parse(), memory)).await
    }
}
