//! Streams backups, and restores their records. `keys` restores their watermark keys.

use std::io::{self, BufReader, Write as _};

use bytes::Bytes;
use stegcluster_api::admin::RestoreResponse;
use stegcluster_api::backup::BackupReport;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::backup::{self, BackupError, BackupInput, ReferenceWriter};
use stegcluster_cluster::ledger::export::Sink;
use stegcluster_cluster::ledger::{Command, Outcome, RestoreStatus};
use stegcluster_config::datadir::is_in_a_data_dir;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;
use tokio::sync::mpsc;

use super::backup_references::write_references;
use super::{NodeSettings, Result, Service, ServiceError};

/// Number of export chunks (about 256 KiB each) to buffer before applying backpressure.
const CHUNKS_MAX: usize = 4;

/// A chunk of an export stream.
pub type ExportChunk = io::Result<Bytes>;

/// What an export stream has besides the records and the keys.
#[derive(Debug, Clone, Copy)]
pub struct ExportOptions {
    pub references: bool,
    /// True to end the stream with a line that has the [`BackupReport`] of the file.
    pub report: bool,
}

impl Service {
    /// Streams a backup of this node's ledger, keys and references. A linearizable export first waits for the
    /// read barrier. The keys are sealed with `offered`, if the client has sent a secret. Dropping
    /// the receiver cancels the export.
    ///
    /// # Errors
    /// The read barrier failed, or the keys cannot be sealed. After a later failure, the stream
    /// ends with an error.
    pub async fn export(
        &self,
        consistency: Consistency,
        offered: Option<ClusterSecret>,
        options: ExportOptions,
    ) -> Result<mpsc::Receiver<ExportChunk>> {
        self.require_lasting_ledger()?;
        let ledger = self.ledger_view(consistency).await?;
        let secret = match offered {
            Some(secret) => secret,
            None => self.backup_secret().await?,
        };
        let template =
            Record::blank(clock::uuid_v7().into(), self.deps().node.clone(), clock::unix_ms());
        let references = self.deps().references.clone();
        let has_references = options.references && self.has_references_to_save().await?;
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.deps().rt.clone();
        let indexer = self.deps().indexer.clone();
        self.deps().rt.spawn("export", async move {
            rt.produce(sender, move |send| {
                let write_file = |sink: Sink<'_>| {
                    let writer = ReferenceWriter::new(&secret);
                    let input =
                        BackupInput { secret: Some(secret), template, indexer, has_references };
                    ledger.backup(input, sink)?;
                    if has_references {
                        write_references(&references, &ledger, writer, sink)?;
                    }
                    Ok(())
                };
                let mut sink = |chunk: Vec<u8>| send(Ok(chunk.into()));
                let written = if options.report {
                    write_with_report(write_file, &mut sink)
                } else {
                    write_file(&mut sink)
                };
                if let Err(error) = written {
                    tracing::error!(cause = %error, "failed to export the ledger");
                    send(Err(error));
                }
            })
            .await;
        });
        Ok(chunks)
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
        let has_copies = records.iter().any(|record| record.mark.is_some());
        let commands = records.into_iter().map(|record| Command::Restore { record });
        let outcomes = self.propose(commands.collect()).await?;
        if has_copies {
            self.note_copy().await;
        }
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

/// Writes a backup, reads it meanwhile as `backup create` does, and appends the report. Stops when
/// `write` returns false.
fn write_with_report(
    write_file: impl FnOnce(Sink<'_>) -> io::Result<()>,
    write: Sink<'_>,
) -> io::Result<()> {
    let (reader, mut writer) = io::pipe()?;
    let check = || backup::read::<BackupError>(&mut BufReader::new(reader), &mut |_, _| Ok(()));
    let (mut bytes, mut is_wanted) = (0, true);
    let checked = std::thread::scope(|scope| {
        let checking = std::thread::Builder::new().spawn_scoped(scope, check)?;
        let written = write_file(&mut |chunk: Vec<u8>| {
            bytes += chunk.len() as u64;
            let is_read = writer.write_all(&chunk).is_ok();
            is_wanted = write(chunk);
            is_read && is_wanted
        });
        drop(writer);
        written?;
        checking.join().map_err(|_| io::Error::other("the check of the backup has panicked"))
    })?;
    if !is_wanted {
        return Ok(());
    }
    let summary = checked.map_err(io::Error::other)?;
    let header = &summary.header;
    let report = BackupReport {
        bytes,
        records: header.state.head.records,
        references: summary.references.present,
        head: header.saved_head().to_string(),
        committed: header.committed,
        needed_secret: header.needed_secret().map(str::to_owned),
        defect: summary.problems().into_iter().next(),
    };
    write(format!("{}\n", serde_json::to_string(&report)?).into_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::mark_record;

    use super::*;
    use crate::service::testing::TestService;

    async fn report_of(service: &Service) -> BackupReport {
        let export = service.export(
            Consistency::Stale,
            None,
            ExportOptions { references: true, report: true },
        );
        let (mut chunks, mut text) = (export.await.unwrap(), Vec::new());
        while let Some(chunk) = chunks.recv().await {
            text.extend(chunk.unwrap());
        }
        let last = str::from_utf8(&text).unwrap().lines().last().unwrap();
        let report: BackupReport = serde_json::from_str(last).unwrap();
        let mut file = &text[..usize::try_from(report.bytes).unwrap()];
        let summary = backup::read::<BackupError>(&mut file, &mut |_, _| Ok(())).unwrap();
        assert_eq!(report.head, summary.header.saved_head().to_string());
        report
    }

    #[tokio::test]
    async fn report_names_a_missing_key_and_no_secret_without_keys() {
        let fixture = TestService::new();
        let empty = report_of(&fixture.service).await;
        assert_eq!((empty.records, empty.needed_secret, empty.defect), (0, None, None));
        fixture.ledger.insert(mark_record("r", "anna")).await;
        let defect = report_of(&fixture.service).await.defect.unwrap();
        assert!(defect.starts_with("it lacks the watermark key"), "{defect}");
    }
}
