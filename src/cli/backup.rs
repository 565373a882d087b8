//! `stegcluster backup` writes the ledger to a file. `stegcluster restore` adds the records of such
//! a file to a ledger. Both work while the cluster runs.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use indicatif::ProgressBar;

use super::servers::{ServersArgs, require_quorum};
use super::{exit, files, output};
use crate::api::cluster::{MarkKeysRequest, RestoreResponse};
use crate::api::codec::Consistency;
use crate::auth::{ClusterSecret, MarkKey};
use crate::consensus::ledger::backup::{self, Backup};
use crate::limits::RECORDS_PAGE_MAX;
use crate::tools::client::ClientError;

/// Write a copy of the whole ledger to a file
///
/// The cluster keeps running. The backup contains every record that a quorum acknowledged before
/// the backup began. The file ends with a checksum, which this command and restore both check. The
/// backup contains no pictures and no secrets, because the ledger has none.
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
    /// Read from the first node that answers, even without a quorum
    #[arg(long)]
    stale: bool,
}

/// Add the records of a backup to the ledger of a running cluster
///
/// Records that the ledger already has are not changed. So you can repeat the command safely, for
/// instance after an interruption. The whole file is checked before the first record is added. Run
/// it on the machine of one of the servers.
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
    /// If another cluster wrote the backup: the secret of that cluster, from its cluster.secret or
    /// its --secret-file. It decrypts the key of the marks
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Print JSON instead of a sentence
    #[arg(long)]
    json: bool,
}

/// How long a server may take to begin its answer, or to add a thousand records.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);

/// Writes a backup and checks it.
///
/// # Errors
/// No server sent its whole ledger, or the file could not be written.
pub fn run_backup(args: &BackupArgs) -> anyhow::Result<ExitCode> {
    files::check_free(&args.out, args.force)?;
    let (client, stop) = args.servers.client(ATTEMPT_MAX)?;
    let client = client.with_attempt_max(ATTEMPT_MAX);
    if !args.stale {
        require_quorum(client.servers(), &stop)?;
    }
    let named = || format!("cannot write {}", args.out.display());
    // Write to a temporary file first. The file gets its name when it is complete and checked.
    let mut temporary = files::temporary_beside(&args.out, 0o600).with_context(named)?;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    let mut copied = Err(ClientError::Stopped);
    for server in client.servers().iter() {
        temporary.as_file_mut().set_len(0).with_context(named)?;
        temporary.rewind().with_context(named)?;
        copied = client.ledger(server, consistency, &mut temporary);
        if !copied.as_ref().is_err_and(ClientError::is_retryable) {
            break;
        }
    }
    let bytes = copied?;
    temporary.as_file().sync_all().with_context(named)?;
    let mut reader = BufReader::new(temporary.reopen().with_context(named)?);
    let Backup { head, mark_keys } = backup::read(&mut reader, &mut |_, _| Ok(()))
        .map_err(|error| anyhow!("the backup is damaged: {error}"))?;
    files::keep(temporary, &args.out, args.force).with_context(named)?;
    let (records, out) = (head.records, args.out.display());
    output::print(&format!(
        "{records} records, {bytes} bytes, written to {out}; head {}\n",
        head.hash
    ));
    if mark_keys.contains(&None) {
        output::complain(
            &"the key of the marks was left out, because these nodes have no secret to seal it with; \
              start them with --secret-file, or marks cannot be traced after a restore",
        );
    } else if !mark_keys.is_empty() {
        output::say(
            "the backup contains the key of the marks, sealed with the cluster's secret; also keep \
             a copy of that secret (cluster.secret in a data folder, or your --secret-file)",
        );
    }
    Ok(ExitCode::from(exit::OK))
}

/// Checks the whole file, then adds its records to the ledger.
///
/// # Errors
/// The file could not be read or is damaged, or no server took the records.
pub fn run_restore(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let file = args.file.display();
    let named = || format!("cannot read {file}");
    let open = || File::open(&args.file).map(BufReader::new).with_context(named);
    let backup = backup::read(&mut open()?, &mut |_, _| Ok(()))
        .map_err(|error| anyhow!("{file}: {error}"))?;
    let records = backup.head.records;
    let mark_keys = opened(backup.mark_keys, args.secret_file.as_deref())?;
    let (client, stop) = args.servers.admin_client(ATTEMPT_MAX)?;
    require_quorum(client.servers(), &stop)?;
    let client = client.with_attempt_max(ATTEMPT_MAX);
    // indicatif hides the bar if standard error is not a terminal.
    let bar = ProgressBar::new(records);
    let mut total = RestoreResponse::default();
    // The first line describes the ledger. The records follow, a line each.
    let mut lines = open()?.split(b'\n').skip(1).take(records as usize);
    loop {
        let page: io::Result<Vec<Vec<u8>>> = lines.by_ref().take(RECORDS_PAGE_MAX).collect();
        let page = page.with_context(named)?;
        if page.is_empty() {
            break;
        }
        let again = || format!("{} records were added; repeat the command", total.added);
        ensure!(!stop.is_tripped(), "interrupted: {}", again());
        let answer = client.restore_records(page.join(&b'\n')).with_context(again)?;
        total.added += answer.added;
        total.present += answer.present;
        total.conflicts.extend(answer.conflicts);
        bar.inc(page.len() as u64);
    }
    bar.finish_and_clear();
    output::answer(args.json, &total, |total| {
        format!(
            "{records} records: {} added, {} already there, {} different in the ledger\n",
            total.added,
            total.present,
            total.conflicts.len()
        )
    })?;
    for id in &total.conflicts {
        output::complain(&format!("the ledger has another record {id}, and keeps it"));
    }
    let mut code = if total.conflicts.is_empty() { exit::OK } else { exit::FAILED };
    if !mark_keys.sealed.is_empty() || !mark_keys.opened.is_empty() {
        let restored = client.restore_mark_keys(&mark_keys);
        if let Err(error) = restored {
            code = exit::FAILED;
            output::complain(&format!(
                "the records are restored, but marks made before cannot be traced: {error}"
            ));
        }
    }
    Ok(ExitCode::from(code))
}

/// Decrypts the keys of a backup's marks with the secret in `secret_file`. Without that file,
/// returns them encrypted, and the cluster decrypts them.
fn opened(
    keys: Vec<Option<String>>,
    secret_file: Option<&Path>,
) -> anyhow::Result<MarkKeysRequest> {
    let sealed: Vec<String> = keys.into_iter().flatten().collect();
    let Some(file) = secret_file else {
        return Ok(MarkKeysRequest { sealed, opened: Vec::new() });
    };
    let secret = ClusterSecret::read_any(file)?;
    let open = |sealed: &String| MarkKey::open(sealed, &secret).map(String::from);
    let opened: Option<Vec<String>> = sealed.iter().map(open).collect();
    let wrong =
        || format!("{} is not the secret of the cluster that wrote the backup", file.display());
    Ok(MarkKeysRequest { sealed: Vec::new(), opened: opened.with_context(wrong)? })
}
