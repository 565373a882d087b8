//! Remembers the last backup, so that `mark` and the dashboard can say which copies it lacks.
//!
//! A download is no backup yet, because the client's disk may be full. So the client reports the
//! backup's head once it has saved the file.

use std::path::Path;
use std::time::UNIX_EPOCH;

use stegcluster_api::backup::LastBackup;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::ChainHead;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_config::datadir::{IDENTITY_FILE, LAST_BACKUP_FILE, load_json, save_json};

use super::{Result, Service, ServiceError};

/// Sets the time of the last backup of the node in `dir`. Blocks on the disk.
pub(super) fn update_metric(dir: &Path, metrics: &Metrics) {
    let noted = dir.join(LAST_BACKUP_FILE).metadata().and_then(|file| file.modified());
    let age = noted.ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    metrics.last_backup_timestamp_seconds.set(age.as_secs().cast_signed());
}

impl Service {
    /// Compares this node's ledger with its last backup.
    pub async fn last_backup(&self) -> Result<LastBackup> {
        let file = self.deps().info.data_dir.join(LAST_BACKUP_FILE);
        let indexer = self.deps().indexer.clone();
        self.read(Consistency::Stale, move |ledger| {
            // A damaged file proves no backup, and neither does one about an earlier ledger.
            let head = match load_json::<ChainHead>(&file) {
                Ok(Some(head)) if ledger.contains_head(head)? => Some(head),
                Ok(_) | Err(_) => None,
            };
            let (index, records) = (indexer.update(ledger)?, head.unwrap_or_default().records);
            Ok(LastBackup {
                exists: head.is_some(),
                newer_copies: index.copies_after(records).count() as u64,
                has_erased_name: head.is_some() && index.erasures().any(|at| at > records),
            })
        })
        .await
    }

    /// Notes that a client has a backup with this `head`.
    ///
    /// # Errors
    /// The ledger never had this head, or the data directory cannot be written.
    pub async fn note_backup(&self, head: ChainHead) -> Result<LastBackup> {
        if !self.read(Consistency::Stale, move |ledger| ledger.contains_head(head)).await? {
            return Err(ServiceError::UnknownHead);
        }
        let dir = self.deps().info.data_dir.clone();
        let metrics = self.deps().metrics.clone();
        let save = move || {
            // In an emptied directory, this file would keep a new node from starting.
            if !dir.join(IDENTITY_FILE).exists() {
                return Err("the files of its data directory are missing".to_owned());
            }
            save_json(&dir, LAST_BACKUP_FILE, &head).map_err(|error| error.to_string())?;
            update_metric(&dir, &metrics);
            Ok(())
        };
        self.blocking(save).await.map_err(|cause| ServiceError::BackupNotNoted { cause })?;
        self.last_backup().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::testing::TestService;

    #[tokio::test]
    async fn backup_is_not_noted_for_another_ledger_or_without_a_data_directory() {
        let fixture = TestService::new();
        let foreign = fixture.service.note_backup(ChainHead { records: 1, ..Default::default() });
        assert!(matches!(foreign.await, Err(ServiceError::UnknownHead)));
        let own = fixture.service.note_backup(ChainHead::default());
        assert!(matches!(own.await, Err(ServiceError::BackupNotNoted { .. })));
        assert!(!fixture.service.last_backup().await.unwrap().exists);
    }
}
