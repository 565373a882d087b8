//! Streams backups, and restores their records. `keys` restores their watermark keys.

use std::io;

use bytes::Bytes;
use stegcluster_api::admin::RestoreResponse;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::backup::BackupInput;
use stegcluster_cluster::ledger::{Command, Outcome, RestoreStatus};
use stegcluster_config::datadir::is_in_a_data_dir;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use tokio::sync::mpsc;

use super::{NodeSettings, Result, Service, ServiceError};

/// Number of export chunks (about 256 KiB each) to buffer before applying backpressure.
const CHUNKS_MAX: usize = 4;

/// A chunk of an export stream.
pub type ExportChunk = io::Result<Bytes>;

/// A backup that is being written.
pub struct Export {
    /// Dropping this cancels the export.
    pub chunks: mpsc::Receiver<ExportChunk>,
    /// The fingerprint of the secret that seals the keys, unless the file is enough for a restore.
    pub needed_secret: Option<String>,
}

impl Service {
    /// Streams a backup of this node's ledger and keys. A linearizable export first waits for the
    /// read barrier. The keys are sealed with `offered`, if the client has sent a secret.
    ///
    /// # Errors
    /// The read barrier failed, or the keys cannot be sealed. After a later failure, the stream
    /// ends with an error.
    pub async fn export(
        &self,
        consistency: Consistency,
        offered: Option<ClusterSecret>,
    ) -> Result<Export> {
        self.require_lasting_ledger()?;
        let ledger = self.ledger_view(consistency).await?;
        let secret = match offered {
            Some(secret) => secret,
            None => self.backup_secret().await?,
        };
        let fingerprint = secret.fingerprint();
        let needed_secret =
            (fingerprint != ClusterSecret::public().fingerprint()).then_some(fingerprint);
        let template =
            Record::blank(clock::uuid_v7().into(), self.deps().node.clone(), clock::unix_ms());
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.deps().rt.clone();
        let indexer = self.deps().indexer.clone();
        self.deps().rt.spawn("export", async move {
            rt.produce(sender, move |send| {
                let input = BackupInput { secret: Some(secret), template, indexer };
                let mut write = |chunk: Vec<u8>| send(Ok(chunk.into()));
                if let Err(error) = ledger.backup(input, &mut write) {
                    tracing::error!(cause = %error, "failed to export the ledger");
                    send(Err(error.into()));
                }
            })
            .await;
        });
        Ok(Export { chunks, needed_secret })
    }

    /// Returns the secret that seals the keys in a backup. That is the cluster's secret only if the
    /// operator keeps it outside the data directory, whose loss the backup must outlive.
    async fn backup_secret(&self) -> Result<ClusterSecret> {
        let keyring = &self.deps().secret;
        let has_keys = !self.watermark_keys().await?.is_empty();
        if !keyring.is_configured() || !has_keys {
            return Ok(ClusterSecret::public());
        }
        let secret = keyring.secret().ok_or(ServiceError::NoSecret)?;
        let NodeSettings { secret_file: file, data_dir, .. } = self.deps().info.clone();
        self.blocking(move || {
            // Only the operator knows what has fed a pipe, such as a password manager.
            let is_pipe = ["/dev/fd", "/dev/stdin", "/proc"].iter().any(|it| file.starts_with(it));
            if file.starts_with(data_dir) || is_in_a_data_dir(&file) {
                Ok(ClusterSecret::public())
            } else if is_pipe || (file.exists() && !file.is_file()) {
                Ok(secret)
            } else {
                ClusterSecret::read_matching(&file, &secret.fingerprint())
                    .map_err(|error| ServiceError::SecretFileChanged { cause: error.to_string() })
            }
        })
        .await
    }

    /// Adds the `records` that the ledger lacks, in order; see
    /// [`stegcluster_cluster::ledger::restore`]. Safe to repeat, and to cancel.
    ///
    /// # Errors
    /// A record is invalid, and none was added. Or there is no quorum,
    /// and a prefix of the records may be in the ledger.
    pub async fn restore(&self, mut records: Vec<Record>) -> Result<RestoreResponse> {
        self.require_lasting_ledger()?;
        records.iter().try_for_each(Record::validate)?;
        let ledger = self.ledger_view(Consistency::Linearizable).await?;
        let ids: Vec<_> = records.iter().map(|record| record.id.clone()).collect();
        let prepare = move || {
            ledger.replace_retried(&mut records)?;
            ledger.repeat_erasures(&mut records).map(|()| records)
        };
        let records = self.blocking(prepare).await?;
        let commands = records.into_iter().map(|record| Command::Restore { record });
        let outcomes = self.propose(commands.collect()).await?;
        let head = self.read(Consistency::Stale, |ledger| ledger.head()).await?.hash;
        let mut response = RestoreResponse { head, ..RestoreResponse::default() };
        for (original, outcome) in ids.into_iter().zip(outcomes) {
            match outcome {
                Outcome::Restored { id, status } if status != RestoreStatus::Conflict => {
                    response.added += u64::from(status == RestoreStatus::Added);
                    response.present += u64::from(status == RestoreStatus::Present);
                    response.renamed.extend((id != original).then_some((original, id)));
                }
                _ => response.conflicts.push(original),
            }
        }
        Ok(response)
    }
}
