//! Cluster-wide checks, based on the status and report of each node.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeMode, NodeReport};
use stegcluster_api::failover::format_ms;
use stegcluster_api::machine::has_leftover_cluster;
use stegcluster_config::datadir::DiskSpace;

use super::election;
use super::findings::{Findings, Severity};
use super::host::{free_space, open_files, sandbox};
use super::probe::NodeProbe;
use crate::client::{ClientError, TransportError};
use crate::health::address;

/// Warn above this round-trip time, as a fraction of Raft's election timeout. A vote must arrive
/// within that timeout, which does not follow the network.
const RTT_SHARE_MAX: f64 = 0.7;
/// Number of sequential fsyncs on the critical path of a failover.
const FSYNCS_PER_FAILOVER: f64 = 5.0;
/// On a healthy disk, the p99 that a running node reports is less than this.
const FSYNC_SLOW_MS: f64 = 50.0;

/// Runs all cluster checks, and adds their results to `findings`.
pub fn check(probes: &[NodeProbe], findings: &mut Findings) {
    // The members of such a cluster do not matter, and every other finding would be about them.
    if statuses(probes).any(|(_, status)| has_leftover_cluster(status)) {
        warnings(probes, findings);
        return election::check(probes, findings);
    }
    let names = names(probes);
    let has_quorum = statuses(probes).any(|(_, status)| status.quorum);
    for probe in probes {
        let address = probe.server.address();
        let is_down = matches!(probe.status, Err(ClientError::NotSent { .. }));
        if has_quorum && is_down && !names.contains_key(address) {
            let advice = "if its node was removed or has moved, correct cluster.yaml, --peers or \
                          --servers";
            findings.warn(address, "does not respond, and is not the address of a member", advice);
        } else {
            reachability(probe, &names, findings);
        }
    }
    raft_ports(probes, findings);
    peer_rtts(probes, findings);
    versions(probes, findings);
    settings(probes, findings);
    warnings(probes, findings);
    probes.iter().for_each(|probe| node_health(probe, findings));
    election::check(probes, findings);
}

/// Returns the name and the status of each node that responded.
fn statuses(probes: &[NodeProbe]) -> impl Iterator<Item = (&str, &ClusterStatus)> {
    probes.iter().filter_map(|probe| Some((probe.name()?, probe.status.as_ref().ok()?)))
}

/// Maps client addresses to node names.
fn names(probes: &[NodeProbe]) -> BTreeMap<String, String> {
    let nodes = statuses(probes).flat_map(|(_, status)| &status.nodes);
    nodes.map(|node| (address(node, node.http_port), node.id.to_string())).collect()
}

fn reachability(probe: &NodeProbe, names: &BTreeMap<String, String>, findings: &mut Findings) {
    match &probe.status {
        Ok(status) => {
            let name = status.node.as_ref().map_or("a node", |node| node.as_str());
            findings.ok(format!("{name} at {}", probe.server.address()), "responds");
        }
        Err(error) => {
            let advice = match error {
                ClientError::NotSent { cause: TransportError::Refused, .. } => {
                    "nothing is listening: start the node, or correct the address"
                }
                ClientError::NotSent { .. } => {
                    "is the machine up, and does a firewall let the client port through? A hotspot \
                     that isolates its clients has the same effect"
                }
                ClientError::NoResponse { .. } => {
                    "the process is frozen or overloaded, or something else listens there"
                }
                ClientError::Untrusted { .. } => {
                    "check --ca. If the node has a new address, issue it a certificate for that one: \
                     stegcluster certs node NAME --host ADDRESS --out DIR"
                }
                _ => "is this a stegcluster node, and of the same version?",
            };
            let address = probe.server.address();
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
        ClientError::NotSent { cause, .. } | ClientError::NoResponse { cause, .. } => {
            cause.to_string()
        }
        other => other.to_string(),
    }
}

/// Checks Raft port connectivity, as reported by the nodes.
fn raft_ports(probes: &[NodeProbe], findings: &mut Findings) {
    let mut unreachable: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut reached = BTreeSet::new();
    // The ports of a node that its peers refuse are open. Its own finding has the advice.
    let refused = statuses(probes).filter(|(_, status)| status.refused);
    let refused: BTreeSet<&str> = refused.map(|(name, _)| name).collect();
    for (reporter, status) in statuses(probes).filter(|(reporter, _)| !refused.contains(reporter)) {
        for node in status.nodes.iter().filter(|node| node.id.as_str() != reporter) {
            if refused.contains(node.id.as_str()) {
                continue;
            }
            let port = format!("{}, {}", node.id, address(node, node.raft_port));
            if let Some(last_error) = &node.last_error {
                unreachable.entry(port).or_default().push(format!("{reporter} ({last_error})"));
            } else if node.rtt_ms.is_some() {
                reached.insert((port, node.id.as_str()));
            }
        }
    }
    for (port, by) in &unreachable {
        let text = format!("not reached by {}", by.join(", "));
        let advice = "start that node, or open this port between the nodes; the client port \
                      alone is not enough. If another node responds there, check the address and the secret. \
                      If the node has lost its data, use stegcluster members invite NAME";
        findings.problem(format!("Raft port of {port}"), text, advice);
    }
    reached.retain(|(port, _)| !unreachable.contains_key(port));
    if !reached.is_empty() {
        let names = reached.iter().map(|(_, id)| id).join(", ");
        findings.ok("Raft ports", format!("the other nodes reach {names}"));
    }
}

fn peer_rtts(probes: &[NodeProbe], findings: &mut Findings) {
    let round_trips = statuses(probes).flat_map(|(reporter, status)| {
        let healthy = status.nodes.iter().filter(|node| node.healthy);
        healthy.filter_map(move |node| Some((node.link?, reporter, &node.id)))
    });
    let slowest = round_trips.max_by(|a, b| a.0.srtt_ms.total_cmp(&b.0.srtt_ms));
    let Some((link, from, to)) = slowest else { return };
    let timeout = probes
        .iter()
        .filter_map(|probe| probe.report.as_ref()?.settings.get("timings.election_timeout_min_ms"))
        .find_map(|text| text.parse::<f64>().ok());
    let text = format!(
        "at most {} with a jitter of {}, from {from} to {to}; a leader may be silent for {}",
        format_ms(link.srtt_ms),
        format_ms(link.rttvar_ms),
        format_ms(link.silence_max_ms)
    );
    match timeout {
        Some(timeout) if link.srtt_ms > timeout * RTT_SHARE_MAX => findings.warn(
            "round trips",
            format!("{text}; an election fails if a vote takes {timeout:.0} ms"),
            "find the busy machine or link; if the link is always this slow, start all nodes with \
             --timings wan",
        ),
        _ => findings.ok("round trips", text),
    }
}

fn versions(probes: &[NodeProbe], findings: &mut Findings) {
    let mut versions =
        probes.iter().filter_map(|probe| Some((&*probe.own()?.version, probe.name()?)));
    if let Some(mismatch) = mismatch(versions.clone()) {
        let advice = "upgrade all nodes to one version, one after the other, the leader last";
        findings.warn("versions", mismatch, advice);
    } else if let Some((version, _)) = versions.next() {
        findings.ok("versions", format!("all run {version}"));
    }
}

fn settings(probes: &[NodeProbe], findings: &mut Findings) {
    let reports: Vec<(&str, &NodeReport)> =
        probes.iter().filter_map(|probe| Some((probe.name()?, probe.report.as_ref()?))).collect();
    if reports.len() < 2 {
        return;
    }
    let keys = reports.iter().flat_map(|(_, report)| report.settings.keys()).sorted().dedup();
    let mut equal = true;
    // Version 0.4.0 also reports its node list.
    for key in keys.filter(|key| *key != "nodes") {
        let values = reports.iter().map(|(name, report)| {
            (report.settings.get(key).map_or("nothing", String::as_str), *name)
        });
        if let Some(mismatch) = mismatch(values) {
            equal = false;
            let advice = "use the same value on all nodes, ideally with one cluster.yaml for all";
            findings.warn(format!("setting {key}"), mismatch, advice);
        }
    }
    if equal {
        findings.ok("settings", "consistent across all nodes");
    }
}

/// Formats `(value, node)` pairs as `a on n1; b on n2, n3`. Returns `None` if all values are equal.
fn mismatch<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let groups = values.into_group_map().into_iter().sorted();
    let mut list = groups.map(|(value, nodes)| format!("{value} on {}", nodes.join(", ")));
    (list.len() > 1).then(|| list.join("; "))
}

/// Adds the warnings that the nodes themselves report.
fn warnings(probes: &[NodeProbe], findings: &mut Findings) {
    for (name, status) in statuses(probes) {
        for warning in &status.warnings {
            findings.add(Severity::Warning, format!("{name} warns"), warning);
        }
    }
}

/// Checks a node's disk, open files and health.
fn node_health(probe: &NodeProbe, findings: &mut Findings) {
    let Some(name) = probe.name() else { return };
    let Some(own) = probe.own() else { return };
    if let Some(report) = &probe.report {
        if let (Some(free), Some(total)) = (report.disk_free_bytes, report.disk_bytes) {
            free_space(&format!("free space of {name}"), DiskSpace { free, total }, findings);
        }
        let os = &report.os;
        open_files(&format!("open files of {name}"), os, report.open_files_max, findings);
        if let Some(lacks) = &report.sandbox_lacks {
            sandbox(&format!("decoder sandbox of {name}"), os, lacks, findings);
        }
    }
    if let Some(p99) = own.fsync_p99_ms {
        let failover = format_ms(p99 * FSYNCS_PER_FAILOVER);
        let subject = format!("fsync of {name}");
        // `p99` is the upper end of a histogram bucket; the true value is lower.
        let text = format!("p99 up to {}; a failover waits for five: {failover}", format_ms(p99));
        if p99 > FSYNC_SLOW_MS {
            findings.warn(subject, text, "see what else uses this disk, or use a faster one");
        } else {
            findings.ok(subject, text);
        }
    }
    if let Some(condition) = own.condition.filter(|condition| *condition != NodeCondition::Healthy)
    {
        let advice = match condition {
            NodeCondition::NotReplicating => {
                "check its link to the leader (MTU, firewall) and its log"
            }
            NodeCondition::MissingFiles => {
                "do not stop it yet: first run `stegcluster backup create --out FILE` on its machine, \
                 then see \"Missing files\" in RUNBOOK.md"
            }
            NodeCondition::StuckRuntime => "restart this node; SIGTERM ends it within seconds",
            NodeCondition::NoQuorum => "check its links to the other voters, and that they run",
            _ => "check its disk; see its log and the kernel log",
        };
        findings.problem(format!("health of {name}"), condition, advice);
    }
    if own.mode == NodeMode::Faulted || !own.faults.is_empty() {
        let advice = format!(
            "press Restore in the dashboard, or POST /admin/faults/end on {name} with an admin token"
        );
        findings.problem(format!("health of {name}"), "a fault is injected", advice);
    }
    if probe.status.as_ref().is_ok_and(|status| status.refused) {
        let advice = "see its warnings";
        findings.problem(format!("membership of {name}"), "another node refuses it", advice);
    }
}
