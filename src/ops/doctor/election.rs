//! Reports the current leader, or diagnoses why there is none.

use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, DenialReason, NodeStatus};
use stegcluster_api::ident::LogPosition;
use stegcluster_api::machine::{LEFTOVER_ADVICE, has_leftover_cluster, unreached_advice};

use super::findings::Findings;
use super::probe::NodeProbe;
use crate::client::{missing_files_advice, recovery_advice};
use crate::health::{Health, classify, most_current};

/// Reports the leader and how many more nodes may fail, or what prevents an election.
pub fn check(probes: &[NodeProbe], findings: &mut Findings) {
    let statuses = probes.iter().filter_map(|probe| probe.status.as_ref().ok()).collect_vec();
    let sources = probes.iter().filter(|probe| probe.is_source);
    let Some(best) = most_current(sources.filter_map(|probe| probe.status.as_ref().ok())) else {
        let advice = "start them. Other members may still work: see `stegcluster status`";
        findings.problem("leader", "unknown: no node responds, of those that were asked", advice);
        return;
    };
    match classify(best, &statuses) {
        Health::Conflict => findings.problem(
            "leader",
            "two leaders of one term, nodes of different clusters, or different ledgers",
            "see stegcluster status; back up a node before you give it an empty data directory",
        ),
        Health::Healthy | Health::Degraded => report_leader(best, findings),
        Health::NoQuorum | Health::Unreachable => report_no_leader(best, &statuses, findings),
    }
}

fn report_leader(best: &ClusterStatus, findings: &mut Findings) {
    let leader = best.leader_id.as_ref().map_or("nobody", |leader| leader.as_str());
    let voters = best.nodes.iter().filter(|node| node.voter).count();
    let ClusterStatus { term, can_lose, .. } = best;
    let text = match voters {
        1 => format!("{leader}, a single node: no redundancy"),
        _ => {
            format!("{leader} leads, in term {term}; {voters} voters, {can_lose} more may be lost")
        }
    };
    if !best.healthy {
        let advice = "repair the nodes and links that `stegcluster status` names, unless they are catching up";
        findings.warn("leader", text, advice);
    } else {
        findings.ok("leader", text);
    }
    if voters > 1 && voters.is_multiple_of(2) {
        let text = format!("{voters}, which is no safer than {}", voters - 1);
        findings.warn("number of voters", text, "1, 3 or 5 are usual: add or remove one");
    }
}

fn report_no_leader(best: &ClusterStatus, statuses: &[&ClusterStatus], findings: &mut Findings) {
    let nodes: Vec<&NodeStatus> = statuses.iter().filter_map(|status| status.own()).collect();
    if let Some(advice) = missing_files_advice(nodes.iter().copied()) {
        findings.problem("leader", "no quorum", advice);
        return;
    }
    if let Some(advice) =
        statuses.iter().copied().find_map(recovery_advice).or(unreached_advice(best))
    {
        findings.problem("leader", "no quorum", advice);
        return;
    }
    if statuses.iter().copied().any(has_leftover_cluster) {
        let text =
            "no quorum: a data directory belongs to another cluster, which ran on one machine";
        findings.problem("leader", text, LEFTOVER_ADVICE);
        return;
    }
    let refused = statuses.iter().filter(|status| status.refused);
    let refused = refused.filter_map(|status| status.node.as_ref()).join(", ");
    if !refused.is_empty() {
        let text = format!("no quorum: a node at a member's address refuses {refused}");
        findings.problem(
            "leader",
            text,
            "see its warning above, and start any member that is down",
        );
        return;
    }
    if let [only] = &best.nodes[..]
        && !only.voter
    {
        let text = format!("unknown: {} has not joined its cluster yet", only.id);
        findings.problem("leader", text, "fix the cause in its warning; see above");
        return;
    }
    if statuses.iter().all(|status| status.cluster_uuid.is_none()) {
        let up = statuses.len();
        let all = best.nodes.len();
        let text = format!("no cluster yet: {up} of {all} configured nodes respond");
        let advice = "start all of them, each with the same list of nodes; if one of them will \
                      never start, use stegcluster members form";
        findings.problem("leader", text, advice);
        return;
    }
    // The votes may have moved while a node was away, so the newest log counts.
    let informed = statuses.iter().filter(|status| status.nodes.iter().any(|node| node.voter));
    let newest = informed.max_by_key(|status| status.own().map(|own| own.last_log));
    let voters = newest.unwrap_or(&best).nodes.iter().filter(|node| node.voter).collect_vec();
    let (up, down): (Vec<_>, Vec<_>) =
        voters.iter().map(|voter| &voter.id).partition(|id| nodes.iter().any(|own| own.id == **id));
    let quorum = voters.len() / 2 + 1;
    if up.len() < quorum {
        let down = down.iter().join(", ");
        let text = format!(
            "no quorum: {} of {} voters respond, {quorum} are needed",
            up.len(),
            voters.len()
        );
        let advice = "if a majority of the disks is lost permanently, use stegcluster recover";
        findings.problem("leader", text, format!("start {down}; {advice}"));
        return;
    }
    let text = format!("no leader, though {} of {} voters respond", up.len(), voters.len());
    let advice = "an election may be running, so run this again first; the reasons are below";
    findings.problem("leader", text, advice);
    denials(&nodes, findings);
    newest_log(&nodes, findings);
}

fn denials(nodes: &[&NodeStatus], findings: &mut Findings) {
    for candidate in nodes {
        for denial in &candidate.denied {
            let by = &denial.by;
            let id = &candidate.id;
            let term = denial.term;
            let advice = match denial.reason {
                DenialReason::NewerLog => format!(
                    "{id} lacks log entries that {by} has; find out why {by} is not elected"
                ),
                DenialReason::HasLeader => {
                    format!("{by} still follows a leader; stegcluster status shows which")
                }
                DenialReason::NewerTerm | DenialReason::VotedForAnother => {
                    "the votes were split; the next election should succeed".to_owned()
                }
                DenialReason::NoResponse => format!(
                    "if {by} is down, start it; otherwise check its Raft port, and what {id} logs"
                ),
            };
            let text = format!("{by} {denial} {id}: {}", denial.cause);
            findings.problem(format!("votes of term {term}"), text, advice);
        }
    }
}

fn newest_log(nodes: &[&NodeStatus], findings: &mut Findings) {
    let Some(newest) = nodes.iter().max_by_key(|node| node.last_log) else { return };
    if nodes.iter().any(|node| node.last_log < newest.last_log) {
        let NodeStatus { id, last_log: LogPosition { index, term }, .. } = newest;
        let text = format!("{id} has the newest log, which ends with entry {index} of term {term}");
        let advice =
            format!("{id} votes for no node with an older log; do not delete the data of {id}");
        findings.warn("logs", text, advice);
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::{NodeMode, Role, VoteDenial};
    use stegcluster_api::ident::ClusterUuid;

    use super::super::findings::Severity;
    use super::*;

    /// Returns the probe of node `name` in a leaderless three-node cluster.
    fn probe(name: &str, index: u64, denied: &[(&str, &str)]) -> NodeProbe {
        let node = |id: &str| {
            let mut node = NodeStatus::unknown(id.parse().unwrap(), "127.0.0.1:1", "127.0.0.1:2");
            (node.voter, node.mode, node.term) = (true, NodeMode::Normal, 3);
            node.role = Role::Candidate;
            if id == name {
                node.last_log = LogPosition { term: 2, index };
                node.denied = denied
                    .iter()
                    .map(|(by, cause)| VoteDenial {
                        by: by.parse().unwrap(),
                        term: 3,
                        reason: DenialReason::NewerLog,
                        cause: (*cause).to_owned(),
                    })
                    .collect();
            }
            node
        };
        let status = ClusterStatus {
            node: name.parse().ok(),
            cluster_uuid: Some(ClusterUuid(uuid::Uuid::nil())),
            term: 3,
            nodes: ["n1", "n2", "n3"].map(node).into(),
            ..ClusterStatus::default()
        };
        NodeProbe {
            is_source: true,
            server: "127.0.0.1:1".parse().unwrap(),
            status: Ok(status),
            report: None,
        }
    }

    fn findings_for(probes: &[NodeProbe]) -> Vec<(Severity, String)> {
        let mut findings = Findings::new("cluster");
        check(probes, &mut findings);
        findings.list.into_iter().map(|finding| (finding.level, finding.text)).collect()
    }

    #[test]
    fn distinguishes_lost_quorum_from_failed_election() {
        let single = findings_for(&[probe("n1", 9, &[])]);
        assert_eq!(single.len(), 1);
        assert_eq!(single[0].1, "no quorum: 1 of 3 voters respond, 2 are needed");

        let newer = "its log is newer (it ends with entry 12 of term 2)";
        let split = findings_for(&[probe("n1", 9, &[("n2", newer)]), probe("n2", 12, &[])]);
        let texts: Vec<&str> = split.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts[0], "no leader, though 2 of 3 voters respond");
        assert_eq!(texts[1], format!("n2 denied n1: {newer}"));
        assert_eq!(texts[2], "n2 has the newest log, which ends with entry 12 of term 2");
    }

    #[test]
    fn two_healthy_voters_get_only_the_warning_about_their_number() {
        let mut status = probe("n1", 9, &[]).status.unwrap();
        status.nodes.pop();
        status.healthy = true;
        let mut findings = Findings::new("cluster");
        report_leader(&status, &mut findings);
        let warnings = findings.list.iter().filter(|finding| finding.level != Severity::Ok);
        let texts = warnings.map(|finding| finding.text.as_str()).collect_vec();
        assert_eq!(texts, ["2, which is no safer than 1"]);
    }

    #[test]
    fn reports_missing_nodes_during_bootstrap() {
        let mut single = probe("n1", 0, &[]);
        if let Ok(status) = &mut single.status {
            status.cluster_uuid = None;
        }
        assert_eq!(findings_for(&[single])[0].1, "no cluster yet: 1 of 3 configured nodes respond");
    }

    #[test]
    fn voters_are_those_of_the_newest_log() {
        let mut newest = probe("n2", 12, &[]);
        newest.status.as_mut().unwrap().nodes[0].voter = false;
        let findings = findings_for(&[newest, probe("n1", 9, &[])]);
        assert_eq!(findings[0].1, "no quorum: 1 of 2 voters respond, 2 are needed");
    }
}
