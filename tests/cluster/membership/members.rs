//! Tests who is in the cluster: replaced and copied machines, nodes that their peers refuse, and
//! non-voting nodes. The simulation has these faults together with partitions and lost leaders.

use std::fs;

use super::bootstrap::form_without_last_node;
use crate::consensus::solo::{SHORT_SOLO, assert_records_need_a_quorum};
use crate::support::steps::expect_output;
use crate::support::{Cluster, Process, TIMEOUT, commit_all, find_node, free_port};

/// The exit code of a node that was removed or replaced.
const DISMISSED: Option<i32> = Some(7);
const INVITATION_DIGITS: usize = 48;

/// Asserts that the node names the `cause` for which its peers refuse it, and that it acknowledges
/// no record and hands out no marked copy.
#[track_caller]
fn assert_refused(cluster: &Cluster, index: usize, cause: &str) {
    let client = &cluster.nodes[index].client;
    let is_refusal = |warning: &String| {
        warning.contains("another node refuses this one") && warning.contains(cause)
    };
    cluster.wait(cause, |_| client.status().filter(|it| it.warnings.iter().any(is_refusal)));
    cluster.wait_solo(index);
    assert_records_need_a_quorum(cluster, index, "another node refuses this one");
    assert_eq!(client.get("/readyz").unwrap().status, 503);
}

/// Returns the command line of a second machine for the node `index`, with other ports and the data
/// directory `dir`.
fn second_machine(cluster: &mut Cluster, index: usize, dir: &str) -> Vec<String> {
    let dir = cluster.dir().join(dir);
    let node = &mut cluster.nodes[index];
    let http_port = std::mem::replace(&mut node.http_port, free_port());
    let raft_port = std::mem::replace(&mut node.raft_port, free_port());
    let data_dir = std::mem::replace(&mut node.data_dir, dir);
    let args = cluster.args(index);
    let node = &mut cluster.nodes[index];
    node.http_port = http_port;
    node.raft_port = raft_port;
    node.data_dir = data_dir;
    args
}

/// Starts an empty second machine for n3 that knows the cluster's secret.
fn start_empty_n3(cluster: &mut Cluster) -> Process {
    let dir = cluster.dir().join("second");
    fs::create_dir(&dir).unwrap();
    fs::copy(cluster.nodes[0].data_dir.join("cluster.secret"), dir.join("cluster.secret")).unwrap();
    let args = second_machine(cluster, 2, "second");
    Process::start(&args, &cluster.dir().join("second.log"), None, &[])
}

#[test]
fn replaced_machine_stops_and_its_successor_stays() {
    let mut cluster = Cluster::formed(3, &[]);
    let old_id = cluster.own_status(2).unwrap().raft_id;
    let acknowledged = commit_all(&[&cluster.nodes[2].client], "before", 5);
    cluster.kill(2);
    let _successor = start_empty_n3(&mut cluster);
    let successor_id = |cluster: &Cluster| {
        let status = cluster.nodes[0].client.status().filter(|status| status.healthy)?;
        find_node(&status, "n3")?.raft_id.filter(|id| Some(*id) != old_id)
    };
    let new_id = cluster.wait("the successor is a voter", successor_id);

    cluster.start(2);
    assert_eq!(cluster.wait_exit(2), DISMISSED);
    let log = cluster.nodes[2].log();
    assert!(log.contains("this node was replaced"), "{log}");
    assert_eq!(cluster.caught_up(0), acknowledged);
    assert_eq!(cluster.wait("the successor stays", successor_id), new_id);
}

#[test]
fn replaced_machine_with_corrupt_data_does_not_take_its_name_back() {
    let mut cluster = Cluster::formed(3, &[]);
    let old_id = cluster.own_status(2).unwrap().raft_id;
    cluster.kill(2);
    let mut successor = start_empty_n3(&mut cluster);
    cluster.wait("the successor is a voter", |cluster| {
        let status = cluster.nodes[0].client.status().filter(|status| status.healthy)?;
        find_node(&status, "n3")?.raft_id.filter(|id| Some(*id) != old_id)
    });
    successor.kill();
    fs::write(cluster.nodes[2].data_dir.join("store/CURRENT"), "corrupt").unwrap();
    cluster.start(2);
    assert_eq!(cluster.wait_exit(2), DISMISSED);
    let log = cluster.nodes[2].log();
    assert!(log.contains("this node was replaced"), "{log}");
}

#[test]
fn member_whose_directory_was_deleted_rejoins_and_loses_nothing() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let acknowledged = commit_all(&[&cluster.nodes[leader].client], "before", 5);
    cluster.kill(leader);
    cluster.wipe(leader);
    cluster.start(leader);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn member_that_is_down_is_removed_in_one_step() {
    let mut cluster = Cluster::formed(3, &[]);
    let acknowledged = commit_all(&[&cluster.nodes[2].client], "before", 5);
    cluster.kill(2);
    cluster.wait_healthy();
    expect_output(&cluster, &["members", "remove", "n3"], 0, "n3 is removed");
    cluster.assert_replicated(&acknowledged);
    cluster.start(2);
    assert_eq!(cluster.wait_exit(2), DISMISSED);
    let log = cluster.nodes[2].log();
    assert!(log.contains("was removed") && log.contains("start-over --data-dir"), "{log}");
}

#[test]
fn wiped_nodes_without_the_secret_are_refused_even_without_a_leader() {
    let mut cluster = Cluster::formed(3, SHORT_SOLO);
    for index in [1, 2] {
        cluster.kill(index);
        fs::remove_dir_all(&cluster.nodes[index].data_dir).unwrap();
    }
    cluster.wait_solo(0);
    for index in [1, 2] {
        cluster.start(index);
        assert_eq!(cluster.wait_exit(index), Some(2));
        let log = cluster.nodes[index].log();
        let advice = format!("\n  stegcluster members invite n{}\n", index + 1);
        assert!(log.matches(&advice).count() == 1 && !log.contains("does not know"), "{log}");
    }
}

#[test]
fn node_that_no_cluster_has_admitted_hands_out_no_copy() {
    let cluster = Cluster::configured(1, SHORT_SOLO);
    // Nothing listens at this address.
    let join = format!("--join=127.0.0.1:{}/{}", free_port(), free_port());
    let invitation = format!("--invitation={}", "1".repeat(INVITATION_DIGITS));
    let mut args = [cluster.args(0), vec![join, invitation]].concat();
    args.retain(|arg| arg != "--init");
    let _node = Process::start(&args, &cluster.dir().join("n1.log"), None, &[]);
    cluster.wait_solo(0);
    assert_records_need_a_quorum(&cluster, 0, "no cluster has admitted it yet");
}

#[test]
fn second_machine_with_the_name_of_a_running_member_stops() {
    let mut cluster = Cluster::formed(3, &[]);
    let raft_id = cluster.own_status(2).unwrap().raft_id;
    let mut second = start_empty_n3(&mut cluster);
    assert_eq!(second.wait_exit(TIMEOUT).and_then(|status| status.code()), DISMISSED);
    let log = fs::read_to_string(cluster.dir().join("second.log")).unwrap();
    assert!(log.contains("another machine runs as the member with this node's name"), "{log}");
    cluster.wait_healthy();
    assert_eq!(cluster.own_status(2).unwrap().raft_id, raft_id);
}

#[test]
fn node_with_another_secret_is_refused_until_it_has_the_right_one() {
    let mut cluster = Cluster::formed(3, SHORT_SOLO);
    cluster.kill(2);
    let file = cluster.nodes[2].data_dir.join("cluster.secret");
    let secret = fs::read(&file).unwrap();
    fs::write(&file, "0123456789abcdef".repeat(4)).unwrap();
    cluster.start(2);
    assert_refused(&cluster, 2, "secret");

    // A node that has exited refuses nobody.
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait("the warning ends", |cluster| {
        cluster.nodes[2].client.status().filter(|status| !status.refused)
    });

    cluster.kill(2);
    fs::write(&file, secret).unwrap();
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
}

#[test]
fn nodes_with_different_cluster_names_never_merge() {
    let mut cluster = Cluster::configured(3, SHORT_SOLO);
    let config = cluster.dir().join("other.yaml");
    fs::write(&config, "cluster: other\n").unwrap();
    cluster.nodes[2].env.push(("STEGCLUSTER_CONFIG", config));
    (0..3).for_each(|index| cluster.start(index));
    assert_refused(&cluster, 2, "its cluster is called stegcluster");

    // The node does not join the formed cluster either.
    (0..2).for_each(|index| cluster.kill(index));
    form_without_last_node(&mut cluster);
    commit_all(&[&cluster.nodes[0].client], "formed", 1);
    assert_refused(&cluster, 2, "its cluster is called stegcluster");
    assert_eq!(cluster.nodes[2].client.status().unwrap().cluster_uuid, None);
    assert!(!cluster.nodes[2].data_dir.join("cluster.secret").exists());
}

#[test]
fn single_node_grows_with_members_add() {
    let mut cluster = Cluster::configured(3, &[]);
    let others = cluster.nodes.split_off(1);
    cluster.start(0);
    cluster.wait_healthy();
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "alone", 3);

    cluster.nodes.extend(others);
    for index in [1, 2] {
        let dir = &cluster.nodes[index].data_dir;
        fs::create_dir_all(dir).unwrap();
        fs::copy(cluster.nodes[0].data_dir.join("cluster.secret"), dir.join("cluster.secret"))
            .unwrap();
        cluster.start(index);
        let node = &cluster.nodes[index];
        let new = format!("{}=127.0.0.1:{}", node.name, node.http_port);
        expect_output(&cluster, &["members", "add", &new], 0, "is a voter");
    }
    // The node has peers now, so it accepts their list.
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn five_of_seven_nodes_vote_and_the_first_three_survive_the_others() {
    let mut cluster = Cluster::configured(7, SHORT_SOLO);
    (0..7).for_each(|index| cluster.start(index));
    let voters = |cluster: &Cluster| {
        let status = cluster.nodes[0].client.status().filter(|status| status.healthy)?;
        let voters: Vec<bool> = status.nodes.iter().map(|node| node.voter).collect();
        voters.contains(&false).then_some(voters)
    };
    let expected = [true, true, true, true, true, false, false];
    cluster.wait("five nodes vote", |cluster| voters(cluster).filter(|voters| *voters == expected));
    let non_voter = cluster.nodes[6].client.clone();
    cluster.wait("a non-voter is ready", |_| {
        non_voter.get("/readyz").ok().filter(|it| it.status == 200)
    });
    let mut acknowledged = commit_all(&[&non_voter], "non-voter", 3);
    let table = expect_output(&cluster, &["status"], 0, "VOTER");
    let says_no = |row: &&str| row.split_whitespace().nth(4) == Some("no");
    assert_eq!(table.lines().filter(says_no).count(), 2, "{table}");

    (3..7).for_each(|index| cluster.kill(index));
    acknowledged.extend(commit_all(&[&cluster.nodes[0].client], "first-three", 3));
    assert_eq!(cluster.caught_up(1), acknowledged);

    // A non-voting node has solo mode too.
    (0..3).for_each(|index| cluster.kill(index));
    cluster.start(6);
    cluster.wait_solo(6);
}
