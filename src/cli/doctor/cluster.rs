//! Checks the nodes, using their reports about themselves and about each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use itertools::Itertools as _;

use super::host::{FSYNCS_OF_A_FAILOVER, open_files, room};
use super::{Findings, Level, Seen, election};
use crate::api::cluster::{ClusterStatus, Condition, Mode, NodeReport};
use crate::cli::discovery::Cluster;
use crate::cli::health::address;
use crate::cli::output::span;
use crate::clock;
use crate::host::datadir::Space;
use crate::tools::client::{Client, ClientError, Server};

/// Each node is asked this many times. The fastest answer gives the best estimate of the node's
/// clock and round trip.
const QUESTIONS: usize = 3;
/// Warn if two clocks differ by more than this. Each record has the time of the node that made it,
/// so if the clocks differ, these times do not show which record came first.
const SKEW_MAX_MS: f64 = 1000.0;
/// Warn if a round trip takes more than this share of the probe timeout: a short delay would then
/// make probes fail.
const RTT_SHARE_MAX: f64 = 0.5;
/// An fsync on a healthy disk takes less than this.
const FSYNC_SLOW_MS: f64 = 50.0;

/// Asks all servers at the same time. Each question may take at most `within`.
pub fn ask(client: &Client, cluster: &Cluster, within: Duration) -> Vec<Seen> {
    std::thread::scope(|scope| {
        let servers = client.servers().iter();
        let asking: Vec<_> = servers
            .map(|server| scope.spawn(move || ask_one(client, cluster, server, within)))
            .collect();
        // Ignore threads that panicked: the panic was printed, and the other answers still count.
        asking.into_iter().filter_map(|asked| asked.join().ok()).collect()
    })
}

fn ask_one(client: &Client, cluster: &Cluster, server: &Server, within: Duration) -> Seen {
    let status = cluster.nodes.iter().find(|(known, _)| known == server);
    let failure = cluster.failures.iter().find(|(known, _)| known == server);
    let status = match (status, failure) {
        (Some((_, status)), _) => Ok(status.clone()),
        (_, Some((_, error))) if !matches!(error, ClientError::Untrusted { .. }) => {
            Err(error.clone())
        }
        // Discovery drops the responses of other programs and other clusters.
        _ => client.status(server, within),
    };
    let mut seen =
        Seen { server: server.clone(), status, report: None, rtt_ms: None, skew_ms: None };
    if seen.status.is_err() {
        return seen;
    }
    for _ in 0..QUESTIONS {
        let (asked, asked_unix) = (clock::now(), clock::unix_ms());
        let Ok(report) = client.report(server, within) else { break };
        let rtt = clock::millis(asked.elapsed());
        if seen.rtt_ms.is_none_or(|best| rtt < best) {
            // Assume that the server read its clock in the middle of the round trip, as NTP does
            // (RFC 5905, section 8).
            seen.skew_ms = Some(report.time_ms as f64 - asked_unix as f64 - rtt / 2.0);
            seen.rtt_ms = Some(rtt);
        }
        seen.report = Some(report);
    }
    seen
}

/// Checks the answers of all servers.
pub fn look(seen: &[Seen], findings: &mut Findings) {
    let names = names(seen);
    seen.iter().for_each(|seen| answers(seen, &names, findings));
    raft_ports(seen, findings);
    distances(seen, findings);
    clocks(seen, findings);
    versions(seen, findings);
    settings(seen, findings);
    warnings(seen, findings);
    seen.iter().for_each(|seen| machines(seen, findings));
    election::look(seen, findings);
}

/// Returns the name and the status of each node that responded.
fn statuses(seen: &[Seen]) -> impl Iterator<Item = (&str, &ClusterStatus)> {
    seen.iter().filter_map(|seen| Some((seen.name()?, seen.status.as_ref().ok()?)))
}

/// Returns the name of the node at each client address, as the nodes report it.
fn names(seen: &[Seen]) -> BTreeMap<String, String> {
    let nodes = statuses(seen).flat_map(|(_, status)| &status.nodes);
    nodes.map(|node| (address(node, node.http_port), node.id.to_string())).collect()
}

fn answers(seen: &Seen, names: &BTreeMap<String, String>, findings: &mut Findings) {
    match &seen.status {
        Ok(status) => {
            let name = status.node.as_ref().map_or("a node", |node| node.as_str());
            let rtt = seen.rtt_ms.map_or(String::new(), |ms| format!(" in {}", span(Some(ms))));
            findings.ok(format!("{name} at {}", seen.server.address()), format!("answers{rtt}"));
        }
        Err(error) => {
            let advice = match error {
                ClientError::NotSent { cause, .. } if cause.contains("refused") => {
                    "nobody listens there: start the node, or correct the address"
                }
                ClientError::NotSent { .. } => {
                    "is the machine up, and does a firewall let the client port through?"
                }
                ClientError::NoAnswer { .. } => {
                    "the process is frozen or overloaded, or something else listens there"
                }
                _ => "is this a stegcluster node, and of the same version?",
            };
            let address = seen.server.address();
            let subject = match names.get(address) {
                Some(name) => format!("{name} at {address}"),
                None => address.to_owned(),
            };
            findings.problem(subject, cause(error), advice);
        }
    }
}

fn cause(error: &ClientError) -> String {
    match error {
        ClientError::NotSent { cause, .. } | ClientError::NoAnswer { cause, .. } => cause.clone(),
        other => other.to_string(),
    }
}

/// Checks whether the nodes report that they reach each other's Raft ports.
fn raft_ports(seen: &[Seen], findings: &mut Findings) {
    let mut silent: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut reached = BTreeSet::new();
    for (reporter, status) in statuses(seen) {
        for node in status.nodes.iter().filter(|node| node.id.as_str() != reporter) {
            let port = format!("{}, {}", node.id, address(node, node.raft_port));
            if let Some(trouble) = &node.trouble {
                silent.entry(port).or_default().push(format!("{reporter} ({trouble})"));
            } else if node.rtt_ms.is_some() {
                reached.insert((port, node.id.as_str()));
            }
        }
    }
    for (port, by) in &silent {
        let text = format!("not reached by {}", by.join(", "));
        let advice = "start that node, or open this port between the nodes; the client port \
                      alone is not enough";
        findings.problem(format!("Raft port of {port}"), text, advice);
    }
    let well = reached.iter().filter(|(port, _)| !silent.contains_key(port)).map(|(_, id)| *id);
    let well: Vec<&str> = well.collect();
    if !well.is_empty() {
        findings.ok("Raft ports", format!("the other nodes reach {}", well.join(", ")));
    }
}

fn distances(seen: &[Seen], findings: &mut Findings) {
    let round_trips = statuses(seen).flat_map(|(reporter, status)| {
        let healthy = status.nodes.iter().filter(|node| node.healthy);
        healthy.filter_map(move |node| Some((node.rtt_ms?, reporter, &node.id)))
    });
    let Some((rtt, from, to)) = round_trips.max_by(|a, b| a.0.total_cmp(&b.0)) else { return };
    let timeout = seen
        .iter()
        .filter_map(|seen| seen.report.as_ref()?.settings.get("timings.probe_timeout_ms"))
        .find_map(|text| text.parse::<f64>().ok());
    let text = format!("at most {}, from {from} to {to}", span(Some(rtt)));
    match timeout {
        Some(timeout) if rtt > timeout * RTT_SHARE_MAX => findings.warn(
            "round trips",
            format!("{text}; a probe times out after {timeout:.0} ms"),
            "if the nodes are far apart, start all with --timings wan; else find the busy machine",
        ),
        _ => findings.ok("round trips", text),
    }
}

fn clocks(seen: &[Seen], findings: &mut Findings) {
    let skews = seen.iter().filter_map(|seen| Some((seen.skew_ms?, seen.name()?)));
    let Some((least, most)) = skews.minmax().into_option() else { return };
    let apart = most.0 - least.0;
    if apart > SKEW_MAX_MS {
        let text = format!("{} is {} ahead of {}", most.1, span(Some(apart)), least.1);
        let advice = "run an NTP client on every machine; elections work without it, but the times \
                      in the records are wrong";
        findings.warn("clocks", text, advice);
    } else {
        findings.ok("clocks", format!("within {} of each other", span(Some(apart.max(1.0)))));
    }
}

fn versions(seen: &[Seen], findings: &mut Findings) {
    let mut versions = seen.iter().filter_map(|seen| Some((&*seen.own()?.version, seen.name()?)));
    if let Some(differing) = differing(versions.clone()) {
        let advice = "upgrade all nodes to one version, one after the other, the leader last";
        findings.warn("versions", differing, advice);
    } else if let Some((version, _)) = versions.next() {
        findings.ok("versions", format!("all run {version}"));
    }
}

fn settings(seen: &[Seen], findings: &mut Findings) {
    let reports: Vec<(&str, &NodeReport)> =
        seen.iter().filter_map(|seen| Some((seen.name()?, seen.report.as_ref()?))).collect();
    if reports.len() < 2 {
        return;
    }
    let keys: BTreeSet<&String> =
        reports.iter().flat_map(|(_, report)| report.settings.keys()).collect();
    let mut equal = true;
    for key in keys {
        let values = reports.iter().map(|(name, report)| {
            (report.settings.get(key).map_or("nothing", String::as_str), *name)
        });
        if let Some(differing) = differing(values) {
            equal = false;
            let advice = "use the same value on all nodes, ideally with one cluster.yaml for all";
            findings.warn(format!("setting {key}"), differing, advice);
        }
    }
    if equal {
        findings.ok("settings", "equal on all nodes, where they must be");
    }
}

/// Takes pairs of a value and the node that has it. If the values differ, returns a text that says
/// which nodes have which value.
fn differing<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let groups = values.into_group_map().into_iter().sorted();
    let mut list = groups.map(|(value, nodes)| format!("{value} on {}", nodes.join(", ")));
    (list.len() > 1).then(|| list.join("; "))
}

/// Adds the warnings that the nodes themselves report.
fn warnings(seen: &[Seen], findings: &mut Findings) {
    for (name, status) in statuses(seen) {
        for warning in &status.warnings {
            findings.add(Level::Warning, format!("{name} warns"), warning, None);
        }
    }
}

/// Checks a node's disk, open files, health and journal.
fn machines(seen: &Seen, findings: &mut Findings) {
    let (Some(name), Some(own)) = (seen.name(), seen.own()) else { return };
    if let Some(report) = &seen.report {
        if let (Some(free), Some(total)) = (report.disk_free_bytes, report.disk_bytes) {
            room(format!("free space of {name}"), Space { free, total }, findings);
        }
        open_files(format!("open files of {name}"), report.open_files_max, findings);
    }
    if let Some(p99) = own.fsync_p99_ms {
        let failover = span(Some(p99 * FSYNCS_OF_A_FAILOVER));
        let subject = format!("fsync of {name}");
        // `p99` is the upper end of a histogram bucket; the true value is lower.
        let text = format!("p99 up to {}; a failover waits for five: {failover}", span(Some(p99)));
        if p99 > FSYNC_SLOW_MS {
            findings.warn(subject, text, "see what else uses this disk, or use a faster one");
        } else {
            findings.ok(subject, text);
        }
    }
    if let Some(condition) = own.condition.filter(|condition| *condition != Condition::Well) {
        let advice = match condition {
            Condition::NotReplicating => "check its link to the leader (MTU, firewall) and its log",
            _ => "see its log and the kernel log; until it is well, other nodes lead",
        };
        findings.problem(format!("health of {name}"), condition.to_string(), advice);
    }
    if own.mode == Mode::Faulted {
        let advice = format!("POST /admin/restore on {name} ends faults made on purpose");
        findings.problem(format!("health of {name}"), "faulted on purpose", advice);
    }
    if own.journal > 0 {
        let text = format!("{} records are only on this node's disk", own.journal);
        let advice = "the node adds them to the ledger once it reaches a quorum; until then, do \
                      not lose its disk";
        findings.warn(format!("journal of {name}"), text, advice);
    }
}
