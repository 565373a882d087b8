//! Sends the references of a backup to a node, in pages.

use anyhow::Result;
use stegcluster_api::backup::RestoreReferencesResponse;
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{REFERENCE_BYTES_MAX, RESTORE_REFERENCES_BYTES_MAX};
use stegcluster_cluster::ledger::backup::{BackupOpener, ReferenceLine};
use stegcluster_cluster::peer::parts;
use stegcluster_ops::client::Client;

/// A page is sent once it has this size. The largest line of a backup still fits in after that.
const PAGE_BYTES: usize = RESTORE_REFERENCES_BYTES_MAX - REFERENCE_BYTES_MAX * 5 / 4;

/// The unsent references, and what the node has said about the others.
pub struct ReferenceUpload {
    opener: BackupOpener,
    page: Vec<u8>,
    total: RestoreReferencesResponse,
}

impl ReferenceUpload {
    pub fn new(opener: BackupOpener) -> Self {
        Self { opener, page: Vec::new(), total: RestoreReferencesResponse::default() }
    }

    /// Adds a reference to the page, and sends the page if it is full.
    pub fn push(&mut self, client: &Client, line: &ReferenceLine<'_>) -> Result<()> {
        let Some(data) = self.opener.reference(line) else {
            self.total.invalid += 1;
            return Ok(());
        };
        for part in [&line.id.0[..], &data] {
            self.page.extend(parts::length_of(part));
            self.page.extend_from_slice(part);
        }
        if self.page.len() >= PAGE_BYTES { self.flush(client) } else { Ok(()) }
    }

    /// Sends the page, unless it is empty.
    pub fn flush(&mut self, client: &Client) -> Result<()> {
        if self.page.is_empty() {
            return Ok(());
        }
        let are_sealed = matches!(self.opener, BackupOpener::Sealed);
        let response = client.restore_references(&self.page, are_sealed)?;
        self.page.clear();
        self.total.stored += response.stored;
        self.total.invalid += response.invalid;
        self.total.refused += response.refused;
        self.total.refusal = response.refusal.or(self.total.refusal.take());
        Ok(())
    }

    /// Returns how many of the references the cluster has now.
    pub fn stored(&self) -> u64 {
        self.total.stored
    }

    /// Says which references were not restored, if any.
    pub fn problem(&self) -> Option<String> {
        let RestoreReferencesResponse { invalid, refused, refusal, .. } = &self.total;
        match refusal {
            Some(refusal) => Some(format!(
                "the node has not kept {}, because {refusal}; change that, and repeat the command",
                counted(refused, "reference")
            )),
            None if *invalid > 0 => Some(format!(
                "skipped {} that could not be read: the backup was changed, or their secret is missing",
                counted(invalid, "reference")
            )),
            None => None,
        }
    }
}
