//! Writes the references of a backup, and restores them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use stegcluster_api::backup::RestoreReferencesResponse;
use stegcluster_api::codec::Consistency;
use stegcluster_api::limits::REFERENCE_FETCH_TIMEOUT;
use stegcluster_cluster::ledger::backup::{ReferenceWriter, open_reference};
use stegcluster_cluster::ledger::export::Sink;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_types::Digest;
use tokio::runtime::Handle;

use super::{Result, Service};
use crate::references::wanted::is_wanted;
use crate::references::{ReferenceFile, References, WRITES_MAX};

impl Service {
    /// Returns true if a backup would have a reference. Without keys, nothing would seal one.
    pub(super) async fn has_references_to_save(&self) -> Result<bool> {
        let references = &self.deps().references;
        Ok(!self.watermark_keys().await?.is_empty()
            && (!references.held().await.is_empty()
                || !references.survey().await?.fetchable().is_empty()))
    }

    /// Stores those of the `files` that the ledger wants. Each has the id of its reference. If they
    /// `are_sealed`, the cluster's secret must decrypt them.
    pub async fn restore_references(
        &self,
        files: Vec<(Digest, Bytes)>,
        are_sealed: bool,
    ) -> Result<RestoreReferencesResponse> {
        self.require_lasting_ledger()?;
        self.ledger_view(Consistency::Linearizable).await?;
        let restore = async |(id, bytes): (Digest, Bytes)| {
            let secrets = self.deps().secret.secrets();
            let open = move || {
                let opened = || secrets.iter().find_map(|it| open_reference(id, &bytes, it));
                let bytes = if are_sealed { opened()?.into() } else { bytes };
                ReferenceFile::parse(id, bytes).ok()
            };
            Some(self.deps().references.restore(self.blocking(open).await?).await)
        };
        let restores: Vec<_> = files.into_iter().map(restore).collect();
        let mut results = stream::iter(restores).buffer_unordered(WRITES_MAX);
        let mut response = RestoreReferencesResponse::default();
        while let Some(result) = results.next().await {
            match result {
                Some(Ok(is_stored)) => response.stored += u64::from(is_stored),
                Some(Err(refusal)) => {
                    response.refused += 1;
                    response.refusal = Some(refusal.to_string());
                }
                None => response.invalid += 1,
            }
        }
        Ok(response)
    }
}

/// Writes each reference that `ledger` wants, and the trailer. Fetches those that this node lacks, as
/// long as some arrive. Stops when `sink` returns false. Runs on a blocking thread of a runtime.
pub(super) fn write_references(
    references: &References,
    ledger: &Ledger,
    mut writer: ReferenceWriter,
    sink: Sink<'_>,
) -> Result<(), StoreError> {
    let runtime = Handle::current();
    // A reference that arrives between these two lines is in both sets.
    let mut waiting = Arc::unwrap_or_clone(runtime.block_on(references.missing())?);
    waiting.extend(&*runtime.block_on(references.held()));
    let mut count_before = usize::MAX;
    loop {
        let mut unread = BTreeSet::new();
        for id in waiting {
            if !is_wanted(ledger, id)? {
                continue;
            }
            match references.store().and_then(|store| store.read(id)) {
                Some(file) if !sink(writer.line(id, file.bytes())) => return Ok(()),
                Some(_) => {}
                None => _ = unread.insert(id),
            }
        }
        let mut survey = runtime.block_on(references.survey())?;
        let elsewhere = &survey.fetchable() & &unread;
        if unread.is_empty() || unread.len() == count_before {
            sink(writer.finish(elsewhere.len() as u64));
            return Ok(());
        }
        runtime.block_on(references.fetch(&mut survey, REFERENCE_FETCH_TIMEOUT))?;
        count_before = unread.len();
        waiting = unread;
    }
}
