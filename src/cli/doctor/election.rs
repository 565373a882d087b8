//! Reports who leads, or why there is no leader.

use itertools::Itertools as _;

use super::{Findings, Seen};
use crate::api::cluster::{ClusterStatus, DenialReason, NodeStatus};
use crate::cli::health::{Health, judge_seen};

/// Reports the leader and how many more nodes may fail, or what prevents an election.
pub fn look(seen: &[Seen], findings: &mut Findings) {
    let said: Vec<&ClusterStatus> =
        seen.iter().filter_map(|seen| seen.status.as_ref().ok()).collect();
    let Some((health, best)) = judge_seen(&said) else {
        findings.problem(
            "leader",
            "no node answers, so nothing is known",
            "start the nodes; a majority of them is enough",
        );
        return;
    };
    match health {
        Health::Conflict => findings.problem(
            "leader",
            "two leaders of one term, nodes of different clusters, or different ledgers",
            "see stegcluster status; back up a node before you give it a new data directory",
        ),
        Health::Healthy | Health::Degraded => led(best, findings),
        Health::NoQuorum | Health::Unreachable => unled(best, &said, findings),
    }
}

fn led(best: &ClusterStatus, findings: &mut Findings) {
    let leader = best.leader_id.as_ref().map_or("nobody", |leader| leader.as_str());
    let voters = best.nodes.iter().filter(|node| node.voter).count();
    let text = match voters {
        1 => format!("{leader}, a single node: no redundancy"),
        _ => format!(
            "{leader} leads, in term {}; {voters} voters, {} more may be lost",
            best.term, best.can_lose
        ),
    };
    if !best.healthy || (voters > 1 && best.can_lose == 0) {
        let advice = "repair the nodes and links that `stegcluster status` names";
        findings.warn("leader", text, advice);
    } else {
        findings.ok("leader", text);
    }
    if voters > 1 && voters.is_multiple_of(2) {
        let text = format!("{voters}, which survive no more failures than {}", voters - 1);
        findings.warn("number of voters", text, "1, 3 or 5 are usual: add or remove one");
    }
}

fn unled(best: &ClusterStatus, said: &[&ClusterStatus], findings: &mut Findings) {
    let words: Vec<&NodeStatus> = said.iter().filter_map(|status| status.own()).collect();
    if said.iter().all(|status| status.cluster_uuid.is_none()) {
        let (up, all) = (said.len(), best.nodes.len());
        let text = format!("no cluster yet: {up} of {all} configured nodes answer here");
        let advice = "start all of them, each with the same list of nodes; if one of them will \
                      never start, use stegcluster members form";
        findings.problem("leader", text, advice);
        return;
    }
    // Use the longest list of voters that any node reports.
    let lists = said.iter().map(|status| status.nodes.iter().filter(|node| node.voter));
    let voters = lists.map(Vec::from_iter).max_by_key(Vec::len).unwrap_or_default();
    let (up, down): (Vec<_>, Vec<_>) =
        voters.iter().map(|voter| &voter.id).partition(|id| words.iter().any(|own| own.id == **id));
    let quorum = voters.len() / 2 + 1;
    if up.len() < quorum {
        let (up, all, down) = (up.len(), voters.len(), down.iter().join(", "));
        findings.problem(
            "leader",
            format!("nobody can lead: {up} of {all} voters answer, {quorum} are needed"),
            format!(
                "start {down}; if a majority of the disks is lost for good, use \
                 stegcluster recover"
            ),
        );
        return;
    }
    findings.problem(
        "leader",
        format!("nobody leads, though {} of {} voters answer", up.len(), voters.len()),
        "an election may be running, so run this again first; the reasons are below",
    );
    denials(&words, findings);
    newest_log(&words, findings);
}

fn denials(words: &[&NodeStatus], findings: &mut Findings) {
    for candidate in words {
        for denial in &candidate.denied {
            let (by, id, term) = (&denial.by, &candidate.id, denial.term);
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
                DenialReason::NoAnswer => {
                    format!("start {by}, or open its Raft port for {id}")
                }
            };
            let text = format!("{by} {denial} {id}: {}", denial.cause);
            findings.problem(format!("votes of term {term}"), text, advice);
        }
    }
}

fn newest_log(words: &[&NodeStatus], findings: &mut Findings) {
    let Some(newest) = words.iter().max_by_key(|node| node.last_log) else { return };
    let behind = words.iter().any(|node| node.last_log < newest.last_log);
    if behind {
        let (id, log) = (&newest.id, newest.last_log);
        findings.warn(
            "logs",
            format!(
                "{id} has the newest log, which ends with entry {} of term {}",
                log.index, log.term
            ),
            format!("{id} votes for no node with an older log; do not delete the data of {id}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;
    use crate::api::cluster::{Denial, Mode, Role};
    use crate::ident::{ClusterUuid, LogPosition};

    /// Returns the answer of node `name` in a cluster of three nodes without a leader.
    fn said(name: &str, index: u64, denied: &[(&str, &str)]) -> Seen {
        let node = |id: &str| {
            let mut node = NodeStatus::unknown(id.parse().unwrap(), "127.0.0.1:1", "127.0.0.1:2");
            (node.voter, node.mode, node.term) = (true, Mode::Normal, 3);
            node.role = Role::Candidate;
            if id == name {
                node.last_log = LogPosition { term: 2, index };
                node.denied = denied
                    .iter()
                    .map(|(by, cause)| Denial {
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
        Seen {
            server: "127.0.0.1:1".parse().unwrap(),
            status: Ok(status),
            report: None,
            rtt_ms: None,
            skew_ms: None,
        }
    }

    fn found(seen: &[Seen]) -> Vec<(Level, String)> {
        let mut findings = Findings::new("cluster");
        look(seen, &mut findings);
        findings.list.into_iter().map(|finding| (finding.level, finding.text)).collect()
    }

    #[test]
    fn a_lost_majority_is_told_from_a_lost_election() {
        let lone = found(&[said("n1", 9, &[])]);
        assert_eq!(lone.len(), 1);
        assert_eq!(lone[0].1, "nobody can lead: 1 of 3 voters answer, 2 are needed");

        let newer = "its log is newer (it ends with entry 12 of term 2)";
        let split = found(&[said("n1", 9, &[("n2", newer)]), said("n2", 12, &[])]);
        let texts: Vec<&str> = split.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts[0], "nobody leads, though 2 of 3 voters answer");
        assert_eq!(texts[1], format!("n2 denied n1: {newer}"));
        assert_eq!(texts[2], "n2 has the newest log, which ends with entry 12 of term 2");
    }

    #[test]
    fn nodes_that_still_form_are_told_how_many_are_missing() {
        let mut lone = said("n1", 0, &[]);
        if let Ok(status) = &mut lone.status {
            status.cluster_uuid = None;
        }
        assert_eq!(found(&[lone])[0].1, "no cluster yet: 1 of 3 configured nodes answer here");
    }
}
