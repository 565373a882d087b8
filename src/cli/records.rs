//! `stegcluster records`: reads the ledger.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;

use super::servers::ServersArgs;
use super::{exit, files, output};
use crate::api::codec::{Consistency, RecordView};
use crate::ident::RecordId;
use crate::limits::{RECORDS_PAGE, RECORDS_PAGE_MAX};
use crate::tools::client::Client;

/// List, show or export the records in the ledger
#[derive(Debug, clap::Args)]
#[command(
    mut_args(|arg| arg.global(true)),
    after_help = "Examples:
  stegcluster records list --limit 20
  stegcluster records list --all --json
  stegcluster records export --out records.jsonl
  stegcluster records get 01980f5e-0000-7000-8000-000000000000"
)]
pub struct RecordsArgs {
    #[command(flatten)]
    servers: ServersArgs,
    #[command(subcommand)]
    action: RecordsCommand,
}

#[derive(Debug, clap::Subcommand)]
enum RecordsCommand {
    /// List records, sorted by id
    List {
        /// Maximum number of records to list
        #[arg(long, value_name = "N", default_value_t = RECORDS_PAGE)]
        limit: usize,
        /// List every record
        #[arg(long, conflicts_with = "limit")]
        all: bool,
        #[command(flatten)]
        scan: ScanArgs,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Show one record
    Get {
        /// The record's id
        #[arg(value_name = "ID")]
        id: RecordId,
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Write every record as a line of JSON
    ///
    /// Use this as input for jq or a database. Records are read page by page, so concurrent writes
    /// may be missing. For a consistent snapshot that can be restored, use stegcluster backup.
    #[command(after_help = "Examples:
  stegcluster records export | jq -r .node | sort | uniq -c
  stegcluster records export --out records.jsonl")]
    Export {
        /// Where to write the records
        #[arg(long, short, value_name = "FILE", default_value = files::STDIO)]
        out: PathBuf,
        /// Overwrite an existing file
        #[arg(long, short)]
        force: bool,
        #[command(flatten)]
        scan: ScanArgs,
    },
}

/// The start position and read consistency of a scan.
#[derive(Debug, clap::Args)]
struct ScanArgs {
    /// List only records after this id
    #[arg(long, value_name = "ID")]
    after: Option<RecordId>,
    /// Allow a stale read from the first node that responds, even without a quorum
    #[arg(long)]
    stale: bool,
}

/// Lists, shows or exports records.
///
/// # Errors
/// No server responded, or the file could not be written.
pub fn run(args: RecordsArgs) -> anyhow::Result<exit::Code> {
    let (client, _) = args.servers.client(Duration::from_secs(30))?;
    match args.action {
        RecordsCommand::List { limit, all, scan, json } => {
            let mut records = Vec::new();
            for_each_page(&client, scan, if all { usize::MAX } else { limit }, |page| {
                records.extend(page);
                Ok(())
            })?;
            output::emit(json, &records, |records| render(records))?;
        }
        RecordsCommand::Get { id, json } => {
            let record = client.record(0, &id)?.value;
            output::emit(json, &vec![record], |records| render(records))?;
        }
        RecordsCommand::Export { out, force, scan } => {
            let written = if files::is_stdio(&out) {
                export(&client, scan, io::stdout().lock())
            } else {
                export(&client, scan, files::create(&out, force)?)
            };
            let closed = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
            match written {
                Ok(_) if files::is_stdio(&out) => {}
                Ok(written) => {
                    output::print(&format!("{written} records written to {}\n", out.display()));
                }
                // The reader has closed the pipe, as `head` does.
                Err(error) if error.downcast_ref().is_some_and(closed) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(exit::OK)
}

/// Reads up to `limit` records, and passes them to `sink` page by page.
fn for_each_page(
    client: &Client,
    scan: ScanArgs,
    limit: usize,
    mut sink: impl FnMut(Vec<RecordView>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let consistency = if scan.stale { Consistency::Stale } else { Consistency::Linearizable };
    let (mut after, mut count) = (scan.after, 0);
    while count < limit {
        let page = (limit - count).min(RECORDS_PAGE_MAX);
        let response = client.records(0, after.as_ref(), page, consistency)?.value;
        count += response.records.len();
        sink(response.records)?;
        // Stop if the cursor does not advance, to avoid an infinite loop.
        let Some(next) = response.next.filter(|next| after.as_ref() != Some(next)) else { break };
        after = Some(next);
    }
    Ok(())
}

/// Writes each record as a line of JSON, and returns the number of records.
fn export(client: &Client, scan: ScanArgs, mut out: impl Write) -> anyhow::Result<usize> {
    let mut written = 0;
    for_each_page(client, scan, usize::MAX, |page| {
        let mut lines = Vec::new();
        for record in &page {
            serde_json::to_writer(&mut lines, record)?;
            lines.push(b'\n');
        }
        written += page.len();
        out.write_all(&lines).context("cannot write the records")
    })?;
    Ok(written)
}

fn render(records: &[RecordView]) -> String {
    let row = |view: &RecordView| {
        let record = &view.record;
        vec![
            record.id.to_string(),
            view.time.clone(),
            record.node.to_string(),
            record.method.to_string(),
            record.secret_bytes.to_string(),
            record.stego_bytes.to_string(),
            record.stego_sha256.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = records.iter().map(row).collect();
    output::table(&["ID", "TIME", "NODE", "METHOD", "SECRET", "IMAGE", "SHA-256"], &rows)
}
