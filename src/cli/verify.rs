//! `stegcluster verify`: verifies the integrity of backups.

use std::path::PathBuf;

use anyhow::Context as _;

use super::files::{expand, read};
use super::{exit, output};
use crate::consensus::ledger::backup;
use crate::record::Digest;

/// Verify the integrity of a backup
///
/// Works without a server. The records form a hash chain, which exposes any modified, missing or
/// reordered record. For images, use `stegcluster trace`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster verify ledger.jsonl
  stegcluster verify ledger.jsonl --head 5f0c...")]
pub struct VerifyArgs {
    /// Backup files; accepts glob patterns, and `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also check that the hash chain includes this head, as printed by `status` or `backup`
    #[arg(long, value_name = "HASH")]
    head: Option<Digest>,
}

/// Checks each backup.
///
/// # Errors
/// A pattern matches nothing.
pub fn run(args: &VerifyArgs) -> anyhow::Result<exit::Code> {
    let mut code = exit::OK;
    for path in expand(&args.files)? {
        let file = path.display().to_string();
        let checked = read(&path).and_then(|bytes| {
            let is_backup = bytes.starts_with(BACKUP_PREFIX);
            anyhow::ensure!(is_backup, "{file}: this is not a backup; for an image, use trace");
            check_backup(&file, &bytes, args.head)
        });
        if let Err(error) = checked {
            output::error(&format!("{error:#}"));
            code = exit::FAILED;
        }
    }
    Ok(code)
}

/// The first bytes of every backup, used to reject other files such as images.
const BACKUP_PREFIX: &[u8] = b"{\"format\":";

/// Verifies a backup's hash chain. If `expected` is given, it must be one of the chain's hashes.
fn check_backup(file: &str, bytes: &[u8], expected: Option<Digest>) -> anyhow::Result<()> {
    let mut matched_at = None;
    let read = backup::read(&mut &*bytes, &mut |_, head| {
        if Some(head.hash) == expected {
            matched_at = Some(head.records);
        }
        Ok(())
    });
    let head = read.map_err(|error| anyhow::anyhow!("{file}: {error}"))?.head;
    output::print(&format!("{file}: {} records, unchanged; head {}\n", head.records, head.hash));
    if let Some(expected) = expected {
        let records = matched_at.with_context(|| {
            format!(
                "{file}: its chain never had the head {expected}: it comes from another ledger, is \
                 older than that head, or was forged"
            )
        })?;
        output::print(&format!("{file}: the given head covers the first {records} records\n"));
    }
    Ok(())
}
