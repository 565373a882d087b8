//! Simulated clients. They write records and do linearizable reads through any running node. For
//! some writes they never learn the outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;
use stegcluster_cluster::state::NodeState;
use stegcluster_cluster::submit::{ClusterLedger, LedgerAccess, SubmitError};
use stegcluster_platform::clock;
use stegcluster_platform::sim::{self, process, random};
use stegcluster_types::Digest;

use crate::cluster::Cluster;
use crate::host::Host;
use crate::properties::{PutOutcome, ReadSet};
use crate::trace;

/// The request timeout. Some reads use [`SHORT_TIMEOUT`] instead.
const TIMEOUT: Duration = Duration::from_secs(9);
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Percentage of embeds that use a shared id, which changes every [`SHARED_ID_PERIOD`] embeds.
const SHARED_ID_PERCENT: u64 = 15;
const SHARED_ID_PERIOD: u32 = 6;

/// Set when the run ends, so that the clients stop.
pub type StopFlag = Arc<AtomicBool>;

fn random_host(cluster: &Cluster) -> &Arc<Host> {
    random::draw(|rng| rng.pick(&cluster.hosts))
}

async fn pause(min_ms: u64, max_ms: u64) {
    let ms = random::draw(|rng| rng.range(min_ms..=max_ms));
    sim::advance(Duration::from_millis(ms)).await;
}

/// Returns a record for an embed. `embed` distinguishes embeds that use the same id.
pub fn record(id: RecordId, embed: &str, node: &Host) -> Record {
    let digest = Digest::sha256(format!("{id} {embed}").as_bytes());
    Record {
        cover_sha256: digest,
        stego_sha256: digest,
        ..Record::blank(id, node.name.clone(), clock::unix_ms())
    }
}

/// Writes records in a loop. Retries some indeterminate writes on a random node. Some embeds share
/// an id, to cause conflicts across partitions.
pub async fn write(cluster: Arc<Cluster>, client: u32, stop: StopFlag) {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        pause(20, 150).await;
        let host = random_host(&cluster);
        if host.running().is_none() {
            continue;
        }
        number += 1;
        let shared = random::draw(|r| r.chance(SHARED_ID_PERCENT));
        let id = if shared {
            format!("both-{:05}", number / SHARED_ID_PERIOD)
        } else {
            format!("c{client}-{number:05}")
        };
        let embed = format!("{client} {number}");
        let record = process::enter(host.ip, || record(id.parse().unwrap(), &embed, host));
        cluster.checks.lock().records.submit(&record);
        let mut done = put(&cluster, host, record.clone()).await.is_some();
        while !done && !stop.load(Ordering::Relaxed) && random::draw(|r| r.chance(50)) {
            pause(1, 100).await;
            // As with a real retry, the record names the node that handles it.
            let other = random_host(&cluster);
            let repeated = Record { node: other.name.clone(), ..record.clone() };
            cluster.checks.lock().records.submit(&repeated);
            done = put(&cluster, other, repeated).await.is_some();
        }
    }
}

/// Writes `records` records concurrently through one node, without retries.
pub async fn write_many(cluster: Arc<Cluster>, records: usize) {
    let host = random_host(&cluster);
    let puts = (0..records).map(|number| {
        let id = format!("many-{number:05}").parse().unwrap();
        let record = process::enter(host.ip, || record(id, "", host));
        cluster.checks.lock().records.submit(&record);
        put(&cluster, host, record)
    });
    futures_util::future::join_all(puts).await;
}

/// Tries once to write a record. Returns `None` if the host is down or the outcome is unknown.
pub async fn put(cluster: &Cluster, host: &Arc<Host>, record: Record) -> Option<PutOutcome> {
    let ledger = host.running()?.ledger;
    let submitted = record.clone();
    let task = process::spawn_on(host.ip, async move { LedgerAccess::put(&ledger, record).await });
    // As with a real client disconnect, the timeout does not cancel the write.
    let response = tokio::time::timeout(TIMEOUT, task).await;
    let mut checks = cluster.checks.lock();
    let name = host.name.as_str();
    let id = &submitted.id;
    // After an error, crash or timeout, the record may still have been stored.
    let Ok(Ok(Ok(response))) = response else {
        trace::line(format_args!("{name} put {id}: unknown"));
        checks.records.unknown += 1;
        checks.solo.rejected_writes +=
            u32::from(matches!(response, Ok(Ok(Err(SubmitError::Solo)))));
        checks.reads.unknown(id);
        return None;
    };
    let (outcome, violations) = checks.records.check_response(name, &submitted, &response);
    trace::line(format_args!("{name} put {id}: {outcome:?}"));
    checks.report(violations);
    checks.reads.visible(id);
    Some(outcome)
}

/// Performs linearizable reads in a loop.
pub async fn read(cluster: Arc<Cluster>, stop: StopFlag) {
    while !stop.load(Ordering::Relaxed) {
        pause(20, 200).await;
        let timeout = random::draw(|r| if r.chance(50) { TIMEOUT } else { SHORT_TIMEOUT });
        read_with_timeout(timeout, &cluster, random_host(&cluster)).await;
    }
}

/// Performs one linearizable read. Returns true on success.
pub async fn read_once(cluster: &Cluster, host: &Arc<Host>) -> bool {
    read_with_timeout(TIMEOUT, cluster, host).await
}

async fn read_with_timeout(timeout: Duration, cluster: &Cluster, host: &Arc<Host>) -> bool {
    let Some(running) = host.running() else { return false };
    let expected = cluster.checks.lock().reads.begin();
    let ledger = running.ledger;
    let state = running.replica.state;
    let task = process::spawn_on(host.ip, async move {
        LedgerAccess::barrier(&ledger).await?;
        let is_solo = state.get() == NodeState::Solo;
        Ok(read_ledger(&ledger, &expected).map(|read| (is_solo, read)))
    });
    let Ok(Ok(read)) = tokio::time::timeout(timeout, task).await else {
        return false;
    };
    let name = host.name.as_str();
    let mut checks = cluster.checks.lock();
    let (is_solo, ReadResult { missing, found }) = match read {
        Ok(Some(read)) => read,
        Ok(None) => return false,
        Err::<_, SubmitError>(error) => {
            checks.solo.rejected_reads += u32::from(matches!(error, SubmitError::Solo));
            return false;
        }
    };
    trace::line(format_args!("{name} served a read"));
    if is_solo {
        checks.report([format!("{name} served a read as linearizable in solo mode")]);
    }
    let violation = checks.reads.finish(name, &missing, &found);
    checks.report(violation);
    true
}

struct ReadResult {
    /// Expected records that the read did not return.
    missing: Vec<RecordId>,
    /// Records with an unknown write outcome that the read returned.
    found: Vec<RecordId>,
}

/// Looks up the expected records in this node's ledger. Returns `None` on a disk error.
fn read_ledger(ledger: &ClusterLedger, expected: &ReadSet) -> Option<ReadResult> {
    let ledger = LedgerAccess::ledger(ledger)?;
    let mut read = ReadResult { missing: Vec::new(), found: Vec::new() };
    for id in &expected.visible {
        if ledger.get(id).ok()?.is_none() {
            read.missing.push(id.clone());
        }
    }
    for id in &expected.unknown {
        if ledger.get(id).ok()?.is_some() {
            read.found.push(id.clone());
        }
    }
    Some(read)
}

/// Writes a new record through `host`. Returns true if it was acknowledged.
pub async fn put_new(cluster: &Cluster, host: &Arc<Host>) -> bool {
    let number = cluster.checks.lock().records.submitted();
    let id: RecordId = format!("new-{}-{number:05}", host.name).parse().unwrap();
    let record = process::enter(host.ip, || record(id, "", host));
    cluster.checks.lock().records.submit(&record);
    put(cluster, host, record).await == Some(PutOutcome::Acknowledged)
}

/// Returns a node's stored record count, and all records in its ledger.
pub fn ledger_of(host: &Host) -> Option<(u64, Vec<Record>)> {
    let running = host.running()?;
    process::enter(host.ip, || {
        let ledger = running.replica.submitter().ledger()?;
        let mut all: Vec<Record> = Vec::new();
        loop {
            let after = all.last().map(|record| record.id.clone());
            let (page, _) = ledger.page(after.as_ref(), 1000).ok()?;
            if page.is_empty() {
                return Some((ledger.head().ok()?.records, all));
            }
            all.extend(page);
        }
    })
}
