//! Tests a partition in which both sides embed. Afterwards, every embed of the majority must be on
//! every node exactly once, with the digest that its client received. The isolated node's embeds
//! make no records.
//!
//! The partition lasts until both sides have served enough embeds. To make it longer, set a
//! number of seconds:
//! `STEGCLUSTER_PARTITION_SECONDS=60 cargo test --no-default-features --test cluster partition:: --
//! --nocapture`

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::Value;
use stegcluster_analysis::ledger_check::{AckedWrite, LedgerDump, check};
use stegcluster_api::codec::RecordsResponse;
use stegcluster_platform::clock;

use crate::support::netns::{in_netns, with_lan};
use crate::support::{Client, Cluster, TIMEOUT, poll};

/// Embeds that each side must have served.
const EMBEDS_MIN: usize = 40;
const PAGE_SIZE: usize = 1000;

/// Returns the partition's minimum duration, from the environment.
fn min_duration() -> Duration {
    let seconds = std::env::var("STEGCLUSTER_PARTITION_SECONDS").unwrap_or_default();
    Duration::from_secs(if seconds.is_empty() { 0 } else { seconds.parse().unwrap() })
}

/// The responses that one client received.
#[derive(Default)]
struct ClientHistory {
    acked: Vec<AckedWrite>,
    /// The ids of the embeds that made no record.
    unrecorded: Vec<String>,
    /// Number of failed requests, each retried with the same id.
    retries: usize,
}

impl ClientHistory {
    /// Embeds `secret`, retrying until it succeeds.
    fn embed(&mut self, client: &Client, id: &str, secret: &[u8]) {
        let response = poll(TIMEOUT, || {
            let reply =
                client.form("/api/v1/embed", &[("idempotency-key", id)], &[("file", secret)]);
            let reply = reply.ok().filter(|reply| reply.status == 200);
            self.retries += usize::from(reply.is_none());
            reply
        });
        let body: Value = response.unwrap_or_else(|| panic!("{id} fails")).ok();
        let text = |key: &str| body[key].as_str().unwrap();
        if text("durability") == "none" {
            self.unrecorded.push(id.to_owned());
            return;
        }
        let digest = text("sha256").parse().unwrap();
        self.acked.push(AckedWrite { id: id.parse().unwrap(), digest });
    }
}

/// A partition that isolates one node.
struct Partition<'a> {
    isolated: usize,
    split: &'a (dyn Fn() + Sync),
    heal: &'a (dyn Fn() + Sync),
    /// The network namespace from which a client can reach the isolated node.
    netns: Option<&'a str>,
}

impl Partition<'_> {
    /// Starts the partition and embeds through all nodes concurrently.
    fn run_workload(&self, cluster: &Cluster) -> Vec<ClientHistory> {
        let duration = min_duration();
        let served = [AtomicUsize::new(0), AtomicUsize::new(0)];
        let started = clock::now();
        let is_done = || {
            let enough = served.iter().all(|side| side.load(Ordering::Relaxed) >= EMBEDS_MIN);
            enough && started.elapsed() >= duration
        };
        let embed = |index: usize| {
            let node = &cluster.nodes[index];
            let isolated = index == self.isolated;
            let mut history = ClientHistory::default();
            for number in 0.. {
                if is_done() {
                    break;
                }
                let id = format!("{}-{number:05}", node.name);
                // Requests to the isolated node block until it enters solo mode.
                history.embed(&node.client, &id, id.as_bytes());
                served[usize::from(isolated)].fetch_add(1, Ordering::Relaxed);
            }
            history
        };
        (self.split)();
        std::thread::scope(|scope| {
            let client = |index: usize| {
                let netns = if index == self.isolated { self.netns } else { None };
                scope.spawn(move || match netns {
                    Some(netns) => in_netns(netns, || embed(index)),
                    None => embed(index),
                })
            };
            let clients: Vec<_> = (0..cluster.nodes.len()).map(client).collect();
            let join = |client: std::thread::ScopedJoinHandle<'_, ClientHistory>| {
                client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            clients.into_iter().map(join).collect()
        })
    }

    /// Runs the workload, heals the partition, and verifies every node's ledger.
    #[allow(clippy::print_stdout, reason = "reports statistics")]
    fn test(&self, cluster: &Cluster) {
        let started = clock::now();
        let mut histories = self.run_workload(cluster);
        let duration = started.elapsed();
        (self.heal)();
        let healing = clock::now();
        cluster.wait_healthy();
        let elapsed = healing.elapsed();
        let listings: Vec<_> = (0..cluster.nodes.len()).map(|n| listing(cluster, n)).collect();
        let retries: usize = histories.iter().map(|history| history.retries).sum();
        let minority = histories.remove(self.isolated);
        assert_eq!(minority.acked.len(), 0);
        assert!(histories.iter().all(|history| history.unrecorded.is_empty()));
        let acked: Vec<AckedWrite> =
            histories.into_iter().flat_map(|history| history.acked).collect();
        println!(
            "{:.1} s partition: the majority acknowledged {} records, the isolated node served {} \
             embeds; {retries} retries; healed after {:.0} ms",
            duration.as_secs_f64(),
            acked.len(),
            minority.unrecorded.len(),
            clock::millis(elapsed)
        );
        let verdict = check(&acked, &listings);
        assert!(verdict.is_clean(), "{verdict:?}");
        // The first embed was waiting for its commit when solo mode began, and may still commit.
        let first = minority.unrecorded[0].as_str();
        for listing in &listings {
            let ids = listing.entries.iter().map(|(id, _)| id.to_string());
            let extra = ids.filter(|id| id != first).count() - acked.len();
            assert_eq!(extra, 0, "{} lists {extra} records that no client knows", listing.node);
        }
    }
}

/// Waits until a node has caught up, and returns all its records.
fn listing(cluster: &Cluster, index: usize) -> LedgerDump {
    cluster.caught_up(index);
    let node = &cluster.nodes[index];
    let mut entries = Vec::new();
    let mut after = String::new();
    loop {
        let path = format!("/api/v1/records?limit={PAGE_SIZE}{after}");
        let page: RecordsResponse = node.client.get(&path).unwrap().ok();
        entries.extend(page.records.into_iter().map(|r| (r.record.id, r.record.stego_sha256)));
        match page.next {
            Some(next) => after = format!("&after={next}"),
            None => return LedgerDump { node: node.name.clone(), entries },
        }
    }
}

#[test]
fn partition_stores_only_the_embeds_of_the_majority() {
    let cluster = Cluster::formed(3, &[]);
    let isolated = cluster.wait_healthy();
    let client = &cluster.nodes[isolated].client;
    let partition = Partition {
        isolated,
        split: &|| client.fail(r#"{"action":"isolate"}"#),
        heal: &|| client.restore(),
        netns: None,
    };
    partition.test(&cluster);
}

#[test]
fn failed_link_stores_only_the_embeds_of_the_majority() {
    with_lan("sides", &[], |lan, cluster| {
        let isolated = (cluster.wait_healthy() + 1) % 3;
        let partition = Partition {
            isolated,
            split: &|| lan.set_link(isolated, "down"),
            heal: &|| lan.set_link(isolated, "up"),
            netns: Some(&lan.spokes[isolated]),
        };
        partition.test(cluster);
    });
}
