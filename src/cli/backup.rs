//! `stegcluster backup` and `stegcluster restore`: online export and import of the ledger.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use indicatif::ProgressBar;

use super::servers::{ServersArgs, require_quorum};
use super::{exit, files, output};
use crate::api::cluster::{RestoreResponse, WatermarkKeysRequest};
use crate::api::codec::Consistency;
use crate::auth::{ClusterSecret, WatermarkKey};
use crate::consensus::ledger::backup::{self, BackupSummary};
use crate::limits::RECORDS_PAGE_MAX;
use crate::tools::client::ClientError;

/// Back up the ledger to a file
///
/// The cluster stays online. The backup contains every record that was committed before the backup
/// started. It ends with a checksum, which both backup and restore verify. Like the ledger, it
/// contains no images or secrets.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster backup --out ledger.jsonl
  stegcluster backup --stale --servers 10.0.0.2:8081 --out n2.jsonl")]
pub struct BackupArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Where to write the backup
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
    /// Overwrite an existing file
    #[arg(long, short)]
    force: bool,
    /// Allow a stale read from the first node that responds, even without a quorum
    #[arg(long)]
    stale: bool,
}

/// Restore records from a backup into a running cluster
///
/// Existing records are not changed, so it is safe to rerun the command after an interruption. The
/// whole file is verified before the first record is added. Run this on the host of a member.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster verify ledger.jsonl
  stegcluster restore ledger.jsonl
  stegcluster restore ledger.jsonl --secret-file old/cluster.secret")]
pub struct RestoreArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The file that stegcluster backup wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The secret of the cluster that wrote the backup (its cluster.secret or --secret-file).
    /// Needed to decrypt the watermark key when restoring into a different cluster
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// Timeout for the start of the backup stream, and for restoring one page of records.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Downloads a backup and verifies it.
///
/// # Errors
/// No server sent its whole ledger, or the file could not be written.
pub fn run_backup(args: &BackupArgs) -> Result<exit::Code> {
    files::check_overwrite(&args.out, args.force)?;
    let (client, stop) = args.servers.client(ATTEMPT_TIMEOUT)?;
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);
    if !args.stale {
        require_quorum(client.servers(), &stop)?;
    }
    let context = || format!("cannot write {}", args.out.display());
    // Write to a temporary file, and rename it only after verification.
    let mut temporary = files::temp_sibling(&args.out, 0o600).with_context(context)?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut copied = Err(ClientError::Stopped);
    for server in client.servers().iter() {
        temporary.as_file_mut().set_len(0).with_context(context)?;
        temporary.rewind().with_context(context)?;
        copied = client.ledger(server, consistency, &mut temporary);
        if !copied.as_ref().is_err_and(ClientError::is_retryable) {
            break;
        }
    }
    let bytes = copied?;
    temporary.as_file().sync_all().with_context(context)?;
    let mut reader = BufReader::new(temporary.reopen().with_context(context)?);
    let BackupSummary { head, watermark_keys } = backup::read(&mut reader, &mut |_, _| Ok(()))
        .map_err(|error| anyhow!("the backup is corrupt: {error}"))?;
    files::persist(temporary, &args.out, args.force).with_context(context)?;
    let (records, out) = (head.records, args.out.display());
    let hash = head.hash;
    output::print(&format!("{records} records, {bytes} bytes, written to {out}; head {hash}\n"));
    if watermark_keys.contains(&None) {
        output::error(
            &"the watermark key was omitted, because these nodes have no secret to seal it with; \
              start them with --secret-file, or watermarks cannot be traced after a restore",
        );
    } else if !watermark_keys.is_empty() {
        output::eprint(
            "the backup contains the watermark key, sealed with the cluster's secret; also keep \
             a copy of that secret (cluster.secret in a data directory, or your --secret-file)",
        );
    }
    Ok(exit::OK)
}

/// Verifies the backup, then adds its records to the ledger.
///
/// # Errors
/// The file is unreadable or corrupt, or no server accepted the records.
pub fn run_restore(args: &RestoreArgs) -> Result<exit::Code> {
    let file = args.file.display();
    let context = || format!("cannot read {file}");
    let open = || File::open(&args.file).map(BufReader::new).with_context(context);
    let backup = backup::read(&mut open()?, &mut |_, _| Ok(()))
        .map_err(|error| anyhow!("{file}: {error}"))?;
    let records = backup.head.records;
    let keys = open_keys(backup.watermark_keys, args.secret_file.as_deref())?;
    let (client, stop) = args.servers.admin_client(ATTEMPT_TIMEOUT)?;
    require_quorum(client.servers(), &stop)?;
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);
    // indicatif hides the bar if standard error is not a terminal.
    let bar = ProgressBar::new(records);
    let mut total = RestoreResponse::default();
    // Skip the header. Each following line is one record.
    let mut lines = open()?.split(b'\n').skip(1).take(records as usize);
    loop {
        let page: io::Result<Vec<Vec<u8>>> = lines.by_ref().take(RECORDS_PAGE_MAX).collect();
        let page = page.with_context(context)?;
        if page.is_empty() {
            break;
        }
        let retry_hint = || format!("{} records were added; repeat the command", total.added);
        ensure!(!stop.is_triggered(), "interrupted: {}", retry_hint());
        let response = client.restore_records(page.join(&b'\n')).with_context(retry_hint)?;
        total.added += response.added;
        total.present += response.present;
        total.conflicts.extend(response.conflicts);
        bar.inc(page.len() as u64);
    }
    bar.finish_and_clear();
    output::emit(args.json, &total, |total| {
        format!(
            "{records} records: {} added, {} already there, {} different in the ledger\n",
            total.added,
            total.present,
            total.conflicts.len()
        )
    })?;
    for id in &total.conflicts {
        output::error(&format!("skipped record {id}: it conflicts with the ledger"));
    }
    let mut code = if total.conflicts.is_empty() { exit::OK } else { exit::FAILED };
    if !keys.sealed.is_empty() || !keys.plain.is_empty() {
        let restored = client.restore_watermark_keys(&keys);
        if let Err(error) = restored {
            code = exit::FAILED;
            output::error(&format!(
                "the records are restored, but earlier watermarks cannot be traced: {error}"
            ));
        }
    }
    Ok(code)
}

/// Decrypts a backup's watermark keys with the cluster secret in the file `secret`. If `secret` is
/// `None`, leaves the keys encrypted for the cluster to decrypt.
fn open_keys(keys: Vec<Option<String>>, secret: Option<&Path>) -> Result<WatermarkKeysRequest> {
    let sealed: Vec<String> = keys.into_iter().flatten().collect();
    let Some(file) = secret else {
        return Ok(WatermarkKeysRequest { sealed, plain: Vec::new() });
    };
    let secret = ClusterSecret::read_any(file)?;
    let open = |sealed: &String| WatermarkKey::open(sealed, &secret).map(String::from);
    let opened: Option<Vec<String>> = sealed.iter().map(open).collect();
    let context =
        || format!("{} is not the secret of the cluster that wrote the backup", file.display());
    Ok(WatermarkKeysRequest { sealed: Vec::new(), plain: opened.with_context(context)? })
}
