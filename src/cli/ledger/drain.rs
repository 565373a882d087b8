//! `stegcluster drain`: adds a stopped node's journal and watermark keys to a running cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use stegcluster_api::admin::{RestoreResponse, WatermarkKeysRequest};
use stegcluster_api::codec::Consistency;
use stegcluster_api::ident::{RecordId, counted};
use stegcluster_api::record::{KeyId, Record};
use stegcluster_host::local_node;
use stegcluster_ops::client::{Client, ClientError, RetryError};
use stegcluster_ops::discovery::{Cluster, SeedServers};
use stegcluster_server::node::stranded::{StrandedData, used_keys};

use super::upload::{ATTEMPT_TIMEOUT, RecordUpload};
use crate::files::EscapedPath as _;
use crate::servers::{ServersArgs, connect, require_quorum};
use crate::{exit, interrupt, output};

/// Add a stopped node's journal and watermark key to a running cluster
///
/// Records that a node acknowledged in solo mode are only in its data directory. Run this command
/// before you give that directory up. It works for a node that was removed or replaced, that belongs
/// to another cluster or to none, or whose data is corrupt. It changes nothing in the directory, and
/// you can repeat it. It exits with 0 only if the cluster needs nothing more from the directory.
///
/// If the nodes use --tokens, the command needs an admin token. Otherwise copy the directory to the
/// host of a member, and run the command there, as root or as the node's user.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster drain --data-dir data/n3
  stegcluster drain --data-dir data/n3 --servers 10.0.0.1:8081 --json")]
pub struct DrainArgs {
    /// The data directory of a stopped node, or a copy of it
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    servers: ServersArgs,
}

/// The result of the command, and its JSON.
#[derive(Serialize)]
struct DrainReport {
    /// True if the cluster needs nothing more from the directory.
    complete: bool,
    /// The number of records in the journal.
    records: usize,
    #[serde(flatten)]
    restored: RestoreResponse,
    added_keys: Vec<KeyId>,
    /// The keys that the records need, and that neither the directory nor the cluster has.
    missing_keys: Vec<KeyId>,
    /// The stores that could be read only in part.
    corrupt_stores: Vec<String>,
    /// The last record of the directory's own ledger, if the cluster lacks it.
    missing_ledger_record: Option<RecordId>,
}

/// Reads the directory, then adds its keys, and then its records.
///
/// # Errors
/// The directory is in use or unreadable, or no server accepted the keys or the records.
pub fn run(args: &DrainArgs) -> Result<exit::Code> {
    let data = StrandedData::read(&args.data_dir)?;
    let report = drain(args, &data).map_err(|error| {
        let dir = args.data_dir.escaped();
        let advice = match error.downcast_ref::<ClientError>() {
            Some(error) if error.is_access_denied() => {
                "; pass an admin token with --token-file, or if the nodes have no tokens, copy \
                 the directory to the host of a member and run this command there"
            }
            _ => "",
        };
        error.context(format!("{dir} is not drained yet, so keep it{advice}"))
    })?;
    output::emit(args.json, &report, |report| summary(&args.data_dir, report))?;
    if data.records.iter().any(|record| record.mark.is_some()) {
        output::eprint(
            "the journal has marked copies, which may bring an erased name back; repeat each \
             `stegcluster records forget` that this node has missed",
        );
    }
    print_gaps(&args.data_dir, &data, &report);
    Ok(if report.complete { exit::OK } else { exit::FAILED })
}

fn drain(args: &DrainArgs, data: &StrandedData) -> Result<DrainReport> {
    let seeds = args.servers.seeds()?;
    let cluster = find_cluster(&seeds, data)?;
    let servers = cluster.servers().with_relays(cluster.relays());
    let (client, stop) = connect(servers, ATTEMPT_TIMEOUT);
    require_quorum(client.servers(), &stop)?;
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);

    let mut missing_ledger_record = None;
    if let Some(last) = &data.last_committed
        && !has_record(&client, last)?
    {
        // Records cannot be taken back, so do not add them to an unrelated cluster on this host.
        let own = data.dir.identity.as_ref().and_then(|identity| identity.cluster_uuid);
        ensure!(
            seeds.configured.is_some() || cluster.status()?.cluster_uuid == own,
            "the cluster at {} has another id, and lacks the directory's ledger; if it is the right \
             one, name it with --servers",
            client.servers()
        );
        missing_ledger_record = Some(last.id.clone());
    }

    let known = key_ids(&client)?;
    let new_keys: Vec<_> = data.keys.iter().filter(|key| !known.contains(&key.id())).collect();
    for key in &new_keys {
        // A cluster rotates its active key if a request lists that key after another one.
        let plain = vec![String::from((*key).clone())];
        client.restore_watermark_keys(&WatermarkKeysRequest { plain, ..Default::default() })?;
    }
    let missing_keys = Vec::from_iter(&used_keys(&data.records) - &key_ids(&client)?);

    let bar = output::progress_bar(data.records.len());
    let mut upload = RecordUpload::default();
    for record in &data.records {
        ensure!(!stop.is_triggered(), interrupt::error());
        upload.push(&client, record.clone())?;
        bar.inc(1);
    }
    upload.flush(&client)?;
    bar.finish_and_clear();
    upload.print_exceptions();

    let restored = upload.total;
    let complete = restored.added + restored.present == data.records.len() as u64
        && missing_keys.is_empty()
        && data.corrupt.is_empty()
        && missing_ledger_record.is_none();
    Ok(DrainReport {
        complete,
        records: data.records.len(),
        restored,
        added_keys: new_keys.iter().map(|key| key.id()).collect(),
        missing_keys,
        corrupt_stores: data.corrupt.iter().map(|(dir, _)| dir.display().to_string()).collect(),
        missing_ledger_record,
    })
}

/// Finds the cluster as every command does. If that fails, tries the members that the node knew.
fn find_cluster(seeds: &SeedServers, data: &StrandedData) -> Result<Cluster> {
    let error = match seeds.wait_for_cluster() {
        Ok(cluster) => return Ok(cluster),
        Err(error) if seeds.configured.is_some() => bail!(error),
        Err(error) => error,
    };
    // The node that last ran on this host knows the CA.
    let last = local_node::last_saved().unwrap_or_default();
    if let Some(members) = seeds.for_node(&last, data.member_addrs.iter())
        && let Ok(cluster) =
            (SeedServers { configured: Some(members), ..seeds.clone() }).wait_for_cluster()
    {
        return Ok(cluster);
    }
    Err(error).context("name a running member with --servers")
}

/// Returns true if the cluster's ledger has `record`, or a retry of its request.
fn has_record(client: &Client, record: &Record) -> Result<bool, ClientError> {
    match client.record(0, &record.id) {
        Ok(found) => Ok(found.value.record.stego_sha256 == record.stego_sha256),
        Err(RetryError { last: ClientError::Rejected { status: 404, .. }, .. }) => Ok(false),
        Err(error) => Err(error.last),
    }
}

fn key_ids(client: &Client) -> Result<BTreeSet<KeyId>, ClientError> {
    let keys = client.keys(Consistency::Linearizable).map_err(|error| error.last)?.value.keys;
    Ok(keys.iter().map(|key| key.id).collect())
}

fn summary(dir: &Path, report: &DrainReport) -> String {
    let RestoreResponse { added, present, conflicts, .. } = &report.restored;
    let mut text = format!(
        "{} from solo mode: {added} added, {present} already there, {} in conflict\n",
        counted(report.records, "record"),
        conflicts.len()
    );
    for key in &report.added_keys {
        text += &format!("added the watermark key {key}; it only traces\n");
    }
    if report.complete {
        text += &format!("{} has nothing more that the cluster needs\n", dir.escaped());
    }
    text
}

/// Explains what the cluster may still lack. The upload has named the conflicts.
fn print_gaps(dir: &Path, data: &StrandedData, report: &DrainReport) {
    for (store, cause) in &data.corrupt {
        let warning = format!(
            "{cause}. Every readable record was used, but the store may have had more, and they \
             cannot be counted"
        );
        output::warn(store, &warning);
    }
    for key in &report.missing_keys {
        output::error(&format!(
            "the watermark key {key} is missing, so its copies trace only as unchanged files; \
             restore a backup that has it"
        ));
    }
    if let Some(id) = &report.missing_ledger_record {
        let warning = format!(
            "its ledger has records that this cluster lacks, such as {id}, and this command adds \
             only the journal. Start the node, run `stegcluster backup --stale` on it, and restore \
             that file"
        );
        output::warn(dir, &warning);
    }
    if !report.complete {
        output::warn(dir, "keep this directory: the cluster may lack some of its data");
    }
}
