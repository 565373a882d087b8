//! Tests a partition in which both sides embed. Afterwards, every acknowledged embed must be on
//! every node exactly once, with the digest that its client received.
//!
//! The partition lasts until both sides have acknowledged enough embeds. To make it longer, set a
//! number of seconds:
//! `STEGCLUSTER_PARTITION_SECONDS=60 cargo test --no-default-features --test cluster partition:: -- --nocapture`

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::Value;
use stegcluster_api::cluster::NodeMode;
use stegcluster_api::codec::RecordsResponse;
use stegcluster_api::ledger_check::{AckedWrite, LedgerDump, check};
use stegcluster_platform::clock;

#[cfg(target_os = "linux")]
use crate::netns::{in_netns, with_lan};
use crate::support::{Client, Cluster, TIMEOUT, poll};

/// Embeds that each side must have acknowledged.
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
    local: usize,
    /// Number of failed requests, each retried with the same id.
    retries: usize,
}

impl ClientHistory {
    /// Embeds `secret`, retrying until it is acknowledged.
    fn embed(&mut self, client: &Client, id: &str, secret: &[u8]) {
        let response = poll(TIMEOUT, || {
            let reply = client.form("/api/embed", &[("idempotency-key", id)], &[("file", secret)]);
            let reply = reply.ok().filter(|reply| reply.status == 200);
            self.retries += usize::from(reply.is_none());
            reply
        });
        let body: Value = response.unwrap_or_else(|| panic!("{id} is not acknowledged")).ok();
        let text = |key: &str| body[key].as_str().unwrap();
        self.local += usize::from(text("durability") == "local");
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
        let acknowledged = [AtomicUsize::new(0), AtomicUsize::new(0)];
        let started = clock::now();
        let is_done = || {
            let enough = acknowledged.iter().all(|side| side.load(Ordering::Relaxed) >= EMBEDS_MIN);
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
                acknowledged[usize::from(isolated)].fetch_add(1, Ordering::Relaxed);
            }
            history
        };
        (self.split)();
        std::thread::scope(|scope| {
            let client = |index: usize| {
                let netns = self.netns.filter(|_| index == self.isolated);
                scope.spawn(move || match netns {
                    #[cfg(target_os = "linux")]
                    Some(netns) => in_netns(netns, || embed(index)),
                    _ => embed(index),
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
        let histories = self.run_workload(cluster);
        let duration = started.elapsed();
        (self.heal)();
        let healing = clock::now();
        wait_drained(cluster);
        let elapsed = healing.elapsed();
        let listings: Vec<_> = (0..cluster.nodes.len()).map(|n| listing(cluster, n)).collect();
        let (minority, majority): (Vec<_>, Vec<_>) =
            histories.iter().enumerate().partition(|(index, _)| *index == self.isolated);
        let count = |side: &[(usize, &ClientHistory)]| {
            side.iter().map(|(_, h)| h.acked.len()).sum::<usize>()
        };
        let (isolated, others) = (count(&minority), count(&majority));
        let local: usize = minority.iter().map(|(_, history)| history.local).sum();
        let retries: usize = histories.iter().map(|history| history.retries).sum();
        println!(
            "{:.1} s partition: the majority acknowledged {others} embeds, the isolated node \
             {isolated} ({local} in solo mode); {retries} retries; healed after {:.0} ms",
            duration.as_secs_f64(),
            clock::millis(elapsed)
        );
        assert!(local >= EMBEDS_MIN, "{local}");
        assert_eq!(majority.iter().map(|(_, history)| history.local).sum::<usize>(), 0);
        let acked: Vec<AckedWrite> =
            histories.into_iter().flat_map(|history| history.acked).collect();
        let verdict = check(&acked, &listings);
        assert!(verdict.is_clean(), "{verdict:?}");
        for listing in &listings {
            let extra = listing.entries.len() - acked.len();
            assert_eq!(extra, 0, "{} lists {extra} records that no client knows", listing.node);
        }
    }
}

/// Waits until the cluster is healthy and all journals are empty.
fn wait_drained(cluster: &Cluster) {
    cluster.wait_healthy();
    cluster.wait("the journals are empty", |cluster| {
        let mut nodes = 0..cluster.nodes.len();
        let drained = |index| {
            cluster
                .own_status(index)
                .is_some_and(|own| own.journal == 0 && own.mode == NodeMode::Normal)
        };
        nodes.all(drained).then_some(())
    });
}

/// Waits until a node has caught up, and returns all its records.
fn listing(cluster: &Cluster, index: usize) -> LedgerDump {
    cluster.caught_up(index);
    let node = &cluster.nodes[index];
    let mut entries = Vec::new();
    let mut after = String::new();
    loop {
        let path = format!("/api/records?limit={PAGE_SIZE}{after}");
        let page: RecordsResponse = node.client.get(&path).unwrap().ok();
        entries.extend(page.records.into_iter().map(|r| (r.record.id, r.record.stego_sha256)));
        match page.next {
            Some(next) => after = format!("&after={next}"),
            None => return LedgerDump { node: node.name.clone(), entries },
        }
    }
}

#[test]
fn embeds_on_both_sides_of_a_partition_are_stored_exactly_once() {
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

#[cfg(target_os = "linux")]
#[test]
fn embeds_on_both_sides_of_a_failed_link_are_stored_exactly_once() {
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
