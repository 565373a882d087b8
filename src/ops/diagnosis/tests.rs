//! Tests which problem `status` names.

use stegcluster_api::admin::FaultAction;
use stegcluster_api::cluster::{LinkFailure, NodeMode, Obstacle, Role};
use stegcluster_api::ident::ClusterUuid;

use super::*;
use crate::health::{self, StatusResult};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

/// Returns the status of `own` in a cluster of three, in which the `failures` happen to its
/// requests.
fn status(own: &str, failures: &[(&str, LinkFailure)]) -> ClusterStatus {
    stegcluster_advice::install();
    let row = |id: &str| {
        let link_failure = failures.iter().find(|(to, _)| *to == id).map(|(_, failure)| *failure);
        NodeStatus {
            role: if id == "n1" { Role::Leader } else { Role::Follower },
            mode: NodeMode::Normal,
            voter: true,
            responds: link_failure.is_none(),
            healthy: link_failure.is_none(),
            link_failure,
            ..NodeStatus::unknown(name(id), "10.0.0.9:8081", "10.0.0.9:5001")
        }
    };
    ClusterStatus {
        cluster_uuid: Some(ClusterUuid(uuid::Uuid::nil())),
        node: Some(name(own)),
        leader_id: Some(name("n1")),
        quorum: failures.len() < 2,
        healthy: failures.is_empty(),
        nodes: NAMES.map(row).into(),
        ..ClusterStatus::default()
    }
}

/// Returns the observations on the machine of the first of `statuses`.
fn observed(statuses: &[ClusterStatus], ports: &[(&str, ClientPort)]) -> Observations {
    let results: Vec<StatusResult> = statuses.iter().cloned().map(Ok).collect();
    Observations {
        statuses: statuses.to_vec(),
        client_ports: ports.iter().map(|(id, port)| (name(id), port.clone())).collect(),
        ..Observations::new(health::assess(statuses.first(), &results))
    }
}

fn text(statuses: &[ClusterStatus], ports: &[(&str, ClientPort)]) -> String {
    diagnose(&observed(statuses, ports)).map_or(String::new(), |it| it.to_string())
}

fn responds(status: ClusterStatus) -> ClientPort {
    ClientPort::Responds(Some(Box::new(status)))
}

#[track_caller]
fn assert_begins(text: &str, start: &str) {
    assert!(text.starts_with(start), "{text}");
}

#[test]
fn healthy_cluster_has_no_diagnosis() {
    assert_eq!(text(&NAMES.map(|own| status(own, &[])), &[]), "");
}

#[test]
fn each_node_with_an_injected_fault_is_named_once() {
    let mut statuses = NAMES.map(|own| status(own, &[]));
    for index in [1, 2] {
        statuses[index].nodes[index].faults = vec![FaultAction::Isolate];
    }
    assert_begins(
        &text(&statuses, &[]),
        "n2 has the injected fault isolate and n3 has the injected fault isolate; to end",
    );
}

#[test]
fn only_a_node_whose_machine_refuses_connections_is_to_be_started() {
    use LinkFailure::{Refused, Rejected, Silent};
    let mut stuck = status("n3", &[]);
    stuck.nodes[2].condition = Some(NodeCondition::StuckRuntime);
    for (raft_port, client_port, start) in [
        (Refused, ClientPort::Refuses, "n3 is down"),
        (Silent, ClientPort::Refuses, "n3 is down"),
        (Refused, responds(status("n3", &[])), "n3 runs, but no other node reaches its Raft port"),
        (Silent, responds(status("n3", &[])), "n3 runs, but"),
        (Silent, ClientPort::Responds(None), "n3 runs, but"),
        (Silent, responds(stuck), "n3 is frozen"),
        (Silent, ClientPort::Hangs, "n3 is frozen"),
        (Silent, ClientPort::Silent, "n3 is silent: its machine may be off"),
        (Silent, ClientPort::Foreign, "Something responds at the address of n3"),
        (Rejected, ClientPort::Responds(None), "Something responds at the address of n3"),
    ] {
        let others = ["n1", "n2"].map(|own| status(own, &[("n3", raft_port)]));
        let text = text(&others, &[("n3", client_port)]);
        assert_begins(&text, start);
        assert_eq!(text.contains("to start"), start == "n3 is down", "{text}");
    }
}

#[test]
fn node_that_sends_requests_runs_although_both_of_its_ports_refuse() {
    let mut own = status("n1", &[("n3", LinkFailure::Refused)]);
    own.nodes[2].sends_requests = true;
    let text = text(&[own], &[("n3", ClientPort::Refuses)]);
    assert_begins(&text, "n3 runs, but");
    assert!(text.contains("TCP ports 5001 and 8081"), "{text}");
}

#[test]
fn blocked_node_is_named_on_its_own_machine() {
    let silent = |id| (id, LinkFailure::Silent);
    let [n1, n2] = ["n1", "n2"].map(|own| status(own, &[silent("n3")]));
    let inbound_only = text(&[status("n3", &[]), n1.clone(), n2.clone()], &[]);
    assert_begins(&inbound_only, "n3 runs, but");

    let alone = [status("n3", &[silent("n1"), silent("n2")])];
    assert_begins(&text(&alone, &[("n1", responds(n1)), ("n2", responds(n2))]), "n3 runs, but");
    // The others need a token, so any of the three firewalls may be the cause.
    let ports = ["n1", "n2"].map(|id| (id, ClientPort::Responds(None)));
    assert_begins(&text(&alone, &ports), "n1, n2 and n3 run, but");
}

#[test]
fn two_blocked_nodes_or_a_blocked_and_a_stopped_one_are_both_named() {
    let silent = |id| (id, LinkFailure::Silent);
    let n1 = [status("n1", &[silent("n2"), silent("n3")])];
    let n2 = responds(status("n2", &[silent("n3")]));
    let n3 = responds(status("n3", &[silent("n2")]));
    assert_begins(&text(&n1, &[("n2", n2), ("n3", n3.clone())]), "n2 and n3 run, but");
    let mixed = text(&n1, &[("n2", ClientPort::Refuses), ("n3", n3)]);
    assert_begins(&mixed, "n3 runs, but");
    assert!(mixed.ends_with("Also start n2, which is down"), "{mixed}");
}

#[test]
fn single_broken_link_is_named() {
    let n1 = status("n1", &[("n3", LinkFailure::Silent)]);
    let text = text(&[n1, status("n2", &[]), status("n3", &[])], &[]);
    assert_begins(&text, "n1 cannot reach n3 at 10.0.0.9:5001, although both run;");
    assert!(text.contains("firewalls"), "{text}");
}

#[test]
fn guess_of_a_lone_node_counts_only_if_all_others_are_silent() {
    let mut own = status("n1", &[("n2", LinkFailure::Silent), ("n3", LinkFailure::Silent)]);
    let ports = |port: ClientPort| [("n2", port.clone()), ("n3", port)];
    for (kind, port, start) in [
        (ObstacleKind::Guessed, ClientPort::Silent, "n1: the node's text"),
        (ObstacleKind::Guessed, ClientPort::Refuses, "n2 and n3 are down"),
        (ObstacleKind::Waiting, ClientPort::Silent, "n2 and n3 are silent"),
        (ObstacleKind::Known, ClientPort::Refuses, "n1: the node's text"),
    ] {
        own.obstacle = Some(Obstacle { kind, text: "the node's text".to_owned() });
        assert_begins(&text(std::slice::from_ref(&own), &ports(port)), start);
    }
}

#[test]
fn failed_disk_explains_a_stopped_node() {
    let mut own = status("n1", &[("n3", LinkFailure::Refused)]);
    own.nodes[2].condition = Some(NodeCondition::FailedDisk);
    assert_begins(
        &text(&[own], &[("n3", ClientPort::Refuses)]),
        "n3 reports a problem: failed disk;",
    );
}

#[test]
fn unverified_status_supplies_no_text_and_no_advice_to_replace_a_node() {
    let mut device = status("n3", &[]);
    device.warnings = vec!["run this".to_owned()];
    device.obstacle = Some(Obstacle { kind: ObstacleKind::Known, text: "run this".to_owned() });
    device.lost_data = vec![name("n2")];
    let own = status("n1", &[("n3", LinkFailure::Refused)]);
    assert_begins(&text(&[own], &[("n3", responds(device))]), "n3 runs, but");
}

#[test]
fn node_without_data_advises_no_recovery_while_the_others_are_a_majority() {
    let mut wiped = status("n3", &[("n1", LinkFailure::Refused)]);
    wiped.quorum = false;
    wiped.nodes.iter_mut().for_each(|node| node.voter = false);
    wiped.lost_data = vec![name("n3")];
    assert!(!wiped.needs_recovery());
    assert_begins(&text(&[wiped.clone()], &[]), "n1 is down");
    wiped.lost_data.push(name("n2"));
    assert!(text(&[wiped], &[]).contains("The majority is lost"));
}

#[test]
fn text_of_a_node_is_shown_whole() {
    let mut own = status("n1", &[]);
    let long = ["A sentence"; 9].join(". ");
    own.obstacle = Some(Obstacle { kind: ObstacleKind::Known, text: long.clone() });
    assert_eq!(text(&[own], &[]), format!("n1: {long}"));
}

#[test]
fn stopped_member_is_started_without_a_flag_that_begins_a_ledger() {
    let mut own = status("n1", &[("n3", LinkFailure::Refused)]);
    let ports = [("n3", ClientPort::Refuses)];
    let on_one_machine = text(std::slice::from_ref(&own), &ports);
    assert!(on_one_machine.ends_with("run `stegcluster serve --id n3`"), "{on_one_machine}");
    for (node, number) in own.nodes.iter_mut().zip(1..) {
        node.ip = format!("10.0.0.{number}");
    }
    let on_three = text(&[own], &ports);
    assert!(on_three.ends_with("run `stegcluster serve` on its machine"), "{on_three}");
}

#[test]
fn member_that_responds_as_another_cluster_is_sent_to_the_manual() {
    let own = status("n1", &[("n3", LinkFailure::Rejected)]);
    let mut single = status("n3", &[]);
    single.cluster_uuid = Some(ClusterUuid(uuid::Uuid::max()));
    single.nodes.drain(..2);
    let unverified = text(std::slice::from_ref(&own), &[("n3", ClientPort::OtherCluster)]);
    // If the user has named both, either may be the most current one.
    for text in [unverified, text(&[own.clone(), single.clone()], &[]), text(&[single, own], &[])] {
        assert_begins(&text, "The node at the address of n3 belongs to another cluster");
        assert!(text.ends_with("see \"A second ledger\" in repair.md"), "{text}");
    }
}

#[test]
fn cluster_that_does_not_form_is_sent_to_its_list_with_the_address_that_was_tried() {
    use LinkFailure::{Refused, Rejected, Silent};
    let unformed = |own, failures: &[_]| {
        let mut status = ClusterStatus { cluster_uuid: None, ..status(own, failures) };
        (status.quorum, status.leader_id) = (false, None);
        for node in status.nodes.iter_mut().filter(|node| !node.responds) {
            node.ip = "10.0.0.11".to_owned();
        }
        status
    };
    for failure in [Silent, Refused, Rejected] {
        let mistyped = unformed("n2", &[("n1", failure)]);
        let mut texts = vec![text(std::slice::from_ref(&mistyped), &[])];
        if failure != Rejected {
            // On n3, and on n1 while n3 is off.
            texts.push(text(&[unformed("n3", &[])], &[("n2", responds(mistyped.clone()))]));
            texts.push(text(&[unformed("n1", &[]), mistyped], &[]));
        }
        for text in texts {
            let (cause, advice) = text.split_once("; ").unwrap();
            if cause.starts_with("No response has come yet") {
                assert_begins(advice, "run `serve` on each missing machine");
            } else {
                assert_begins(advice, "compare the addresses in the node list");
            }
            assert!(cause.contains("n1 at 10.0.0.11:5001"), "{text}");
        }
    }
}
