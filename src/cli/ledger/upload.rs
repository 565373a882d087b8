//! Adds records to a running cluster, for `backup restore` and `drain`. Begin with [`RecordUpload`].

use std::time::Duration;

use anyhow::Result;
use stegcluster_api::admin::RestoreResponse;
use stegcluster_api::limits::{RECORDS_PAGE_MAX, RESTORE_BYTES_MAX};
use stegcluster_api::record::Record;
use stegcluster_ops::client::Client;

use crate::output;

/// Timeout for adding one page of records.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends records in pages, one page at a time.
#[derive(Default)]
pub struct RecordUpload {
    /// The unsent records, as JSON lines.
    page: Vec<u8>,
    page_records: usize,
    /// The number of recipients that the erasure records list.
    pub erased_names: usize,
    pub total: RestoreResponse,
}

impl RecordUpload {
    /// Adds a record to the page, and sends the page if it is full.
    pub fn push(&mut self, client: &Client, record: Record) -> Result<()> {
        if let Some(erasure) = &record.erasure {
            self.erased_names += erasure.recipients.len();
        }
        serde_json::to_writer(&mut self.page, &record)?;
        self.page.push(b'\n');
        self.page_records += 1;
        // A valid record is far smaller than the other half.
        if self.page_records == RECORDS_PAGE_MAX || self.page.len() > RESTORE_BYTES_MAX / 2 {
            self.flush(client)?;
        }
        Ok(())
    }

    /// Sends the page, even if it is empty.
    pub fn flush(&mut self, client: &Client) -> Result<()> {
        let response = client.restore_records(std::mem::take(&mut self.page))?;
        self.page_records = 0;
        self.total.added += response.added;
        self.total.present += response.present;
        self.total.conflicts.extend(response.conflicts);
        self.total.renamed.extend(response.renamed);
        self.total.head = response.head;
        Ok(())
    }

    /// Names the records that got another id, and those that were skipped.
    pub fn print_exceptions(&self) {
        for (id, new) in &self.total.renamed {
            output::eprint(&format!("record {id} has the id {new} in this ledger"));
        }
        for id in &self.total.conflicts {
            output::error(&format!(
                "skipped record {id}: the ledger has another record of its copy"
            ));
        }
    }
}
