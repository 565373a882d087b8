//! `stegcluster drain`: adds a stopped node's journal and watermark keys to a running cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use stegcluster_api::admin::{RestoreResponse, WatermarkKeysRequest};
use stegcluster_api::codec::Consistency;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::{FORMAT_OLDEST, RecordId, counted};
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use stegcluster_api::record::{KeyId, Record};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::restore::{CONFLICT_IDS_MAX, conflict_id};
use stegcluster_ops::client::{Client, ClientError};
use stegcluster_ops::discovery::{Cluster, SeedServers};
use stegcluster_platform::local_node;
use stegcluster_server::node::stranded::{StrandedData, used_keys};
use stegcluster_types::Digest;

use super::upload::{ATTEMPT_TIMEOUT, RecordUpload};
use crate::files::EscapedPath as _;
use crate::servers::{ServersArgs, confirm_format, connect, require_quorum};
use crate::{exit, interrupt, output};

/// Add a stopped node's journal and key to a running cluster
///
/// Records that a node acknowledged in solo mode are only in its data directory, and those at the
/// end of its Raft log may be. Run this command before you give that directory up. It works for a
/// node that was removed or replaced, that belongs to another cluster or to none, or whose data is
/// corrupt. It changes nothing in the directory, and you can repeat it. It exits with 0 only if the
/// cluster needs nothing more from the directory.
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
    /// The number of records in the journal, and of those that only the node's Raft log has.
    records: usize,
    #[serde(flatten)]
    restored: RestoreResponse,
    added_keys: Vec<KeyId>,
    /// The keys that the records need, and that neither the directory nor the cluster has.
    missing_keys: Vec<KeyId>,
    /// The stores that could be read only in part.
    corrupt_stores: Vec<String>,
    /// A record of the directory's own ledger that the cluster lacks, if there is one.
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
    if data.records.iter().chain(&data.unapplied).any(|record| record.mark.is_some()) {
        output::eprint(
            "the directory has marked copies, which may bring an erased name back; repeat each \
             `stegcluster records forget` that this node has missed",
        );
    }
    print_gaps(&args.data_dir, &data, &report);
    Ok(if report.complete { exit::OK } else { exit::FAILED })
}

fn drain(args: &DrainArgs, data: &StrandedData) -> Result<DrainReport> {
    let seeds = args.servers.seeds()?;
    let cluster = find_cluster(&seeds, data)?;
    let servers = cluster.servers_for_secrets()?.with_relays(cluster.relays());
    let (client, stop) = connect(servers, ATTEMPT_TIMEOUT);
    require_quorum(client.servers(), &stop)?;
    let client = client.with_attempt_timeout(ATTEMPT_TIMEOUT);

    let present = ClusterRecords::fetch(&client)?;
    let LedgerComparison { shared, first_missing } = present.compare(&data.ledgers)?;
    if first_missing.is_some() && shared == 0 {
        // Records cannot be taken back, so do not add them to an unrelated cluster on this host.
        let own = data.dir.identity.as_ref().and_then(|identity| identity.cluster_uuid);
        ensure!(
            seeds.configured.is_some() || cluster.status()?.cluster_uuid == own,
            "the cluster at {} has another id, and lacks the directory's ledger; if it is the right \
             one, name it with --servers",
            client.servers()
        );
    }

    let mut records = data.records.clone();
    records.extend(data.unapplied.iter().filter(|record| !present.contains(record)).cloned());
    let format = records.iter().map(Record::format).max().unwrap_or(FORMAT_OLDEST);
    ensure!(
        confirm_format(&client, &stop, format)?,
        "its records have format {format}, and no node confirms that the cluster has it; upgrade \
         all nodes first"
    );

    let known = key_ids(&client)?;
    let new_keys: Vec<_> = data.keys.iter().filter(|key| !known.contains(&key.id())).collect();
    for key in &new_keys {
        // A cluster rotates its active key if a request lists that key after another one.
        let plain = vec![String::from((*key).clone())];
        client.restore_watermark_keys(&WatermarkKeysRequest { plain, ..Default::default() })?;
    }
    let missing_keys = Vec::from_iter(&used_keys(&records) - &key_ids(&client)?);

    let bar = output::progress_bar(records.len());
    let mut upload = RecordUpload::default();
    for record in &records {
        ensure!(!stop.is_triggered(), interrupt::error());
        upload.push(&client, record.clone())?;
        bar.inc(1);
    }
    upload.flush(&client)?;
    bar.finish_and_clear();
    upload.print_exceptions();

    let restored = upload.total;
    let complete = restored.added + restored.present == records.len() as u64
        && missing_keys.is_empty()
        && data.corrupt.is_empty()
        && first_missing.is_none();
    Ok(DrainReport {
        complete,
        records: records.len(),
        restored,
        added_keys: new_keys.iter().map(|key| key.id()).collect(),
        missing_keys,
        corrupt_stores: data.corrupt.iter().map(|(dir, _)| dir.display().to_string()).collect(),
        missing_ledger_record: first_missing,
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

/// The id and the image's hash of each record in the cluster's ledger.
struct ClusterRecords(BTreeSet<(RecordId, Digest)>);

/// Which records of a directory's own ledgers the cluster has.
#[derive(Debug, Default, PartialEq)]
struct LedgerComparison {
    shared: u64,
    first_missing: Option<RecordId>,
}

impl ClusterRecords {
    fn fetch(client: &Client) -> Result<Self, ClientError> {
        let all = RecordFilter::default();
        let mut records = BTreeSet::new();
        let mut after = None;
        loop {
            let page = client.records(
                0,
                &all,
                after.as_ref(),
                RECORDS_PAGE_MAX,
                Consistency::Linearizable,
            );
            let page = page.map_err(|error| error.last)?.value;
            records.extend(
                page.records.into_iter().map(|view| (view.record.id, view.record.stego_sha256)),
            );
            after = page.next;
            if after.is_none() {
                return Ok(Self(records));
            }
        }
    }

    /// Returns true if the cluster has `record` or a retry of its request, perhaps under the id that
    /// it got after a conflict.
    fn contains(&self, record: &Record) -> bool {
        let conflict_ids = (0..=CONFLICT_IDS_MAX).map(|attempt| conflict_id(record, attempt));
        let mut ids = std::iter::once(record.id.clone()).chain(conflict_ids);
        ids.any(|id| self.0.contains(&(id, record.stego_sha256)))
    }

    fn compare(&self, ledgers: &[Ledger]) -> Result<LedgerComparison> {
        let mut comparison = LedgerComparison::default();
        for ledger in ledgers {
            let mut after = None;
            loop {
                let (records, _) = ledger.page(after.as_ref(), RECORDS_PAGE_MAX)?;
                let Some(last) = records.last() else { break };
                after = Some(last.id.clone());
                for record in records {
                    if self.contains(&record) {
                        comparison.shared += 1;
                    } else {
                        comparison.first_missing.get_or_insert(record.id);
                    }
                }
            }
        }
        Ok(comparison)
    }
}

fn key_ids(client: &Client) -> Result<BTreeSet<KeyId>, ClientError> {
    let keys = client.keys(Consistency::Linearizable).map_err(|error| error.last)?.value.keys;
    Ok(keys.iter().map(|key| key.id).collect())
}

fn summary(dir: &Path, report: &DrainReport) -> String {
    let RestoreResponse { added, present, conflicts, .. } = &report.restored;
    let mut text = format!(
        "{}: {added} added, {present} already there, {} in conflict\n",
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
            "its ledger has records that this cluster lacks, such as {id}, and this command does \
             not add a ledger. Start this node and no other old one, run `stegcluster backup create \
             --stale` on its machine, stop it, and restore that file"
        );
        output::warn(dir, &warning);
    }
    if !report.complete {
        output::warn(dir, "keep this directory: the cluster may lack some of its data");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stegcluster_cluster::ledger::Command;
    use stegcluster_cluster::ledger::apply::Applier;
    use stegcluster_cluster::ledger::state::LedgerState;
    use stegcluster_cluster::store::{MemoryStore, Store as _, WriteDurability};
    use stegcluster_fixtures::records::record;

    use super::*;

    #[test]
    fn every_record_of_the_directory_is_looked_for_in_the_cluster() {
        let [lost, renamed, last] = ["lost", "renamed", "last"].map(|id| record(id, id));
        let store = MemoryStore::default();
        let mut applier = Applier::new(&store, LedgerState::load(&store).unwrap());
        for record in [&lost, &renamed, &last] {
            applier.apply(Command::Put { record: record.clone() }).unwrap();
        }
        store.write(applier.finish().unwrap().0, WriteDurability::Synced).unwrap();
        let cluster = ClusterRecords(BTreeSet::from([
            (lost.id.clone(), last.stego_sha256),
            (conflict_id(&renamed, 1), renamed.stego_sha256),
            (last.id, last.stego_sha256),
        ]));
        let comparison = cluster.compare(&[Ledger::new(Arc::new(store))]).unwrap();
        assert_eq!(comparison, LedgerComparison { shared: 2, first_missing: Some(lost.id) });
    }
}
