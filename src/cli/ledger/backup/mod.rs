//! `stegcluster backup`: creates, verifies and restores backups. Each subcommand has its own
//! module.

mod create;
mod reference_upload;
mod restore;
mod verify;

use stegcluster_api::record::ChainHead;
use stegcluster_ops::client::Client;

use crate::exit;

/// Create, verify or restore a backup of the ledger
///
/// The ledger is the cluster's database, with a record of who got each marked copy.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster backup create --out ledger.jsonl
  stegcluster backup verify ledger.jsonl
  stegcluster backup restore ledger.jsonl")]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, clap::Subcommand)]
enum BackupCommand {
    Create(create::CreateArgs),
    Verify(verify::VerifyArgs),
    Restore(restore::RestoreArgs),
}

/// Runs the subcommand.
pub fn run(args: &BackupArgs) -> anyhow::Result<exit::Code> {
    match &args.command {
        BackupCommand::Create(args) => create::run(args),
        BackupCommand::Verify(args) => Ok(verify::run(args)),
        BackupCommand::Restore(args) => restore::run(args),
    }
}

/// Tells the node that a backup with this `head` exists.
fn note_backup(client: &Client, head: ChainHead) {
    // Ignore errors: the file is good, and the node only asks for another backup.
    let _ = client.note_backup(head);
}
