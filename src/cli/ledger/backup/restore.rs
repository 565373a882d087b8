//! `stegcluster backup restore`: adds a backup's keys, records and references to a ledger.

use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;
use serde::Serialize;
use stegcluster_api::admin::{RestoreResponse, WatermarkKeysRequest};
use stegcluster_api::ident::counted;
use stegcluster_api::limits::{RECORDS_PAGE_MAX, RESTORE_BYTES_MAX};
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::backup::{self, BackupHeader, BackupOpener, BackupSummary, Entry};
use stegcluster_ops::client::Client;

use super::note_backup;
use super::reference_upload::ReferenceUpload;
use crate::exit;
use crate::files::{EscapedPath as _, is_stdio, pipe_buffer};
use crate::flags::servers::{ServersArgs, connect, require_quorum};
use crate::on_demand::InitArgs;
use crate::{interrupt, output};

/// Restore keys, records and references from a backup
///
/// The whole file is verified first. The command then adds the keys and records that the cluster
/// lacks, in their original order. So an empty cluster ends up with the same records as the backup.
/// The references come last, and one node passes them on to the others.
///
/// Records that the cluster already has stay as they are, with one exception: if the backup says
/// that a recipient's name was erased, the cluster erases it too. It is safe to rerun the command
/// after an interruption. Run this on the host of a member.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster backup verify ledger.jsonl
  stegcluster backup restore ledger.jsonl
  stegcluster backup restore ledger.jsonl \\
      --cluster-secret-file kept/secret")]
pub struct RestoreArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The file that `backup create` wrote; `-` is standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The secret that decrypts the watermark keys, if `backup verify` says that they need one
    ///
    /// You do not need this flag if this cluster has the same secret.
    #[arg(long = "cluster-secret-file", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Restore as much as possible, even if the secret or a key is lost, or references are damaged
    ///
    /// This also continues if two records in the backup describe the same marked copy; only the
    /// first is restored. If anything is left out, the exit code is 1, even with this flag.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    init: InitArgs,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct Restored<'a> {
    #[serde(flatten)]
    records: &'a RestoreResponse,
    /// The references of the backup that the cluster has now.
    references: u64,
}

/// Timeout for adding one page of records.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Verifies the backup, then adds its keys, its records and its references.
pub fn run(args: &RestoreArgs) -> Result<exit::Code> {
    let file = args.file.escaped();
    let context = || format!("cannot read {file}");
    let mut reader = BufReader::new(open_seekable(&args.file).with_context(context)?);
    let BackupSummary { header, defect, references } =
        backup::read(&mut reader, &mut |_, _| anyhow::Ok(())).context(file.clone())?;
    reader.rewind().with_context(context)?;
    let mut code = exit::OK;
    let mut require = |result: Result<()>| match result {
        Err(error) if args.partial => {
            code =
                output::fail(exit::FAILED, &format!("restoring only the rest, because {error:#}"));
            Ok(())
        }
        result => result.context("no record was restored, because --partial is not given"),
    };
    require(defect.map_or(Ok(()), Err).context(file.clone()))?;
    let cluster = args.servers.ledger_cluster_or_new(args.init)?;
    let client = connect(cluster.private_admin_servers()?, ATTEMPT_TIMEOUT);
    require_quorum(&client)?;
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);
    // With --partial, a wrong secret leaves the references to the cluster.
    let mut opener = BackupOpener::Sealed;
    let opened = BackupOpener::new(&header, &args.file, args.secret_file.as_deref());
    require(opened.map_err(anyhow::Error::from).and_then(|new| {
        opener = new;
        restore_keys(&client, &header, &opener)
    }))?;
    let mut reference_upload = ReferenceUpload::new(opener);

    let head = header.state.head;
    // indicatif hides the bar if standard error is not a terminal.
    let bar = ProgressBar::new(head.records + references.present);
    let mut upload = RecordUpload::default();
    let sent = backup::read_entries(&mut reader, &mut |_, entry| {
        ensure!(!interrupt::is_raised(), interrupt::error());
        bar.inc(1);
        match entry {
            Entry::Record(record, _) => upload.push(&client, *record),
            Entry::Reference(line) => {
                // A node keeps only the references whose records it has.
                if upload.page_records > 0 {
                    upload.flush(&client)?;
                }
                reference_upload.push(&client, &line)
            }
        }
    });
    let sent = sent.and_then(|_| upload.flush(&client));
    sent.and_then(|()| reference_upload.flush(&client)).with_context(|| {
        format!(
            "the restore has stopped after at least {}, and can be repeated",
            counted(upload.total.added, "record")
        )
    })?;
    bar.finish_and_clear();
    if let Some(problem) = reference_upload.problem() {
        code = output::fail(exit::FAILED, &problem);
    }
    if code == exit::OK && upload.total.head == head.hash {
        note_backup(&client, head);
    }
    let restored = Restored { records: &upload.total, references: reference_upload.stored() };
    output::emit(args.json, &restored, |restored| summary(&header, restored))?;
    if upload.erased_names > 0 {
        let names = counted(upload.erased_names, "name");
        output::eprint(&format!("the backup records the erasure of {names}"));
    }
    upload.print_exceptions();
    Ok(if upload.total.conflicts.is_empty() { code } else { exit::FAILED })
}

/// Opens a backup, which is read twice. Copies standard input or a pipe to a temporary file.
fn open_seekable(path: &Path) -> io::Result<File> {
    if !is_stdio(path) && path.is_file() {
        return File::open(path);
    }
    let mut stream: Box<dyn io::Read> =
        if is_stdio(path) { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut file = pipe_buffer()?;
    io::copy(&mut stream, &mut file)?;
    file.rewind()?;
    Ok(file)
}

/// Sends the keys. If their secret is not at hand, leaves them sealed for the cluster to decrypt.
fn restore_keys(client: &Client, header: &BackupHeader, opener: &BackupOpener) -> Result<()> {
    let mut request = WatermarkKeysRequest::default();
    match opener.keys(header)? {
        Some(keys) => request.plain = keys.into_iter().map(String::from).collect(),
        None => {
            request.sealed = header.watermark_keys.clone();
            request.ids = header.key_ids.clone();
        }
    }
    client.restore_watermark_keys(&request)?;
    Ok(())
}

fn summary(header: &BackupHeader, restored: &Restored<'_>) -> String {
    let RestoreResponse { added, present, conflicts, head, .. } = restored.records;
    let references = match header.references {
        true => format!("{} restored\n", counted(restored.references, "reference")),
        false => String::new(),
    };
    let verdict = match *head == header.state.head.hash {
        true => "as in the backup",
        false => "not the backup's, because the ledger was not empty or has other records now",
    };
    format!(
        "{}: {added} added, {present} already there, {} in conflict\n\
         {references}head {head}, {verdict}\n",
        counted(header.state.head.records, "record"),
        conflicts.len()
    )
}

/// Sends records in pages, one page at a time.
#[derive(Default)]
struct RecordUpload {
    /// The unsent records, as JSON lines.
    page: Vec<u8>,
    page_records: usize,
    /// The number of recipients that the erasure records list.
    erased_names: usize,
    total: RestoreResponse,
}

impl RecordUpload {
    /// Adds a record to the page, and sends the page if it is full.
    fn push(&mut self, client: &Client, record: Record) -> Result<()> {
        if let Some(erasure) = &record.erasure {
            self.erased_names += erasure.recipients.len();
        }
        serde_json::to_writer(&mut self.page, &record)?;
        self.page.push(b'\n');
        self.page_records += 1;
        // A valid record is far smaller than the other half.
        if self.page_records == RECORDS_PAGE_MAX || self.page.len() > RESTORE_BYTES_MAX / 2 {
            self.flush(client)?;
        }
        Ok(())
    }

    /// Sends the page, even if it is empty.
    fn flush(&mut self, client: &Client) -> Result<()> {
        let response = client.restore_records(std::mem::take(&mut self.page))?;
        self.page_records = 0;
        self.total.added += response.added;
        self.total.present += response.present;
        self.total.conflicts.extend(response.conflicts);
        self.total.renamed.extend(response.renamed);
        self.total.head = response.head;
        Ok(())
    }

    /// Names the records that got another id, and those that were skipped.
    fn print_exceptions(&self) {
        for (id, new) in &self.total.renamed {
            output::eprint(&format!("record {id} has the id {new} in this ledger"));
        }
        for id in &self.total.conflicts {
            output::error(&format!(
                "skipped record {id}: the ledger has another record of its copy"
            ));
        }
    }
}
