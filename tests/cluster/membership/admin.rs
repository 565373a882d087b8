//! Runs the admin commands against real nodes, and checks their output and exit codes.

use std::path::Path;
use std::process::{Output, Stdio};

use serde_json::Value;

use super::bootstrap::form_without_last_node;
use crate::support::{Cluster, command, commit_all};

/// Runs a command against all nodes of the cluster.
fn run(cluster: &Cluster, args: &[&str]) -> Output {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
    let mut all: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    all.push(format!("--servers={}", servers.join(",")));
    output(&all)
}

fn output(args: &[String]) -> Output {
    let mut command = command(args);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap()
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[track_caller]
fn check(output: &Output, code: i32, parts: &[&str]) {
    let text = output_text(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn last_node_is_recovered_after_two_lost_disks_and_new_nodes_join() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let clients: Vec<_> = cluster.nodes.iter().map(|node| node.client.clone()).collect();
    let before = commit_all(&clients.iter().collect::<Vec<_>>(), "before", 30);
    // Replace n3, so that the ledger has assigned its name.
    cluster.kill(2);
    cluster.wipe(2);
    cluster.start(2);
    cluster.wait_healthy();
    cluster.caught_up(0);
    let dir = cluster.nodes[0].data_dir.clone();
    let recover = |flags: &[&str]| {
        let mut args = vec!["recover".to_owned(), format!("--data-dir={}", dir.display())];
        args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        output(&args)
    };
    // `recover` must fail while the node is running or could still reach a majority.
    check(&recover(&["--majority-is-lost"]), 1, &["because a node runs in"]);
    cluster.kill(0);
    let majority = "2 of 3 voters respond, and with this node they are a majority";
    check(&recover(&["--majority-is-lost"]), 1, &[majority]);

    for lost in [1, 2] {
        cluster.kill(lost);
        cluster.wipe(lost);
    }
    check(&recover(&["--dry-run"]), 0, &["dry run: nothing was changed"]);
    check(&recover(&[]), 1, &["nothing was changed", "--majority-is-lost"]);
    let backup = dir.with_file_name("backup-of-n1");
    let to = format!("--backup={}", backup.display());
    check(
        &recover(&["--majority-is-lost", &to]),
        0,
        &["n1 is the only member of cluster", "with 30 records"],
    );
    assert!(backup.join("identity.json").is_file() && backup.join("store").is_dir());
    check(
        &recover(&["--majority-is-lost"]),
        1,
        &["n1 is already a single-node cluster\nhint: start it"],
    );

    cluster.start(0);
    assert_eq!(cluster.wait_healthy(), 0);
    assert_eq!(cluster.caught_up(0), before);
    let after = commit_all(&[&clients[0]], "after", 5);
    cluster.start(1);
    cluster.start(2);
    cluster.wait("the two new nodes are voters", |cluster| {
        let status = cluster.nodes[0].client.status()?;
        (status.nodes.iter().filter(|node| node.voter && node.healthy).count() == 3).then_some(())
    });
    cluster.wait_healthy();
    let all = before.union(&after).cloned().collect();
    cluster.assert_replicated(&all);
    // The recovered cluster must work normally.
    cluster.kill(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&all);
}

#[test]
fn replaced_node_without_the_secret_exits_and_names_the_invitation() {
    let mut cluster = Cluster::formed(3, &["solo_after=2500ms"]);
    (0..3).for_each(|index| cluster.kill(index));
    std::fs::remove_dir_all(&cluster.nodes[2].data_dir).unwrap();
    cluster.start(2);
    cluster.wait_solo(2);
    (0..2).for_each(|index| cluster.start(index));
    assert_eq!(cluster.wait_exit(2), Some(2));
    assert!(cluster.nodes[2].log().contains("stegcluster members invite n3"));
}

#[test]
fn members_are_added_and_removed_safely() {
    let mut cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let removed = cluster.nodes[leader].name.clone();
    // A leader that is removed transfers leadership and then exits.
    check(
        &run(&cluster, &["members", "remove", &removed]),
        0,
        &["leads: transferring leadership", &format!("{removed} was removed"), "is removed"],
    );
    assert_eq!(cluster.wait_exit(leader), Some(7));
    assert!(cluster.nodes[leader].log().contains("was removed from its cluster"));
    // The cluster must not admit the node again with its old disk.
    cluster.start(leader);
    assert_eq!(cluster.wait_exit(leader), Some(7));
    // One of the two remaining voters is down, so the other cannot be removed.
    let rest: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let (up, down) = (rest[0], rest[1]);
    cluster.kill(down);
    let name = cluster.nodes[up].name.clone();
    let rejected = run(&cluster, &["members", "remove", &name]);
    assert_eq!(rejected.status.code(), Some(5), "{}", output_text(&rejected));
    cluster.start(down);
    cluster.wait_healthy();

    // After a wipe, the node joins as a new member. `members add` reports its progress.
    cluster.wipe(leader);
    cluster.start(leader);
    let new = format!("{removed}=127.0.0.1:{}", cluster.nodes[leader].http_port);
    check(&run(&cluster, &["members", "add", &new]), 0, &[&format!("{removed} is a voter")]);
    check(&run(&cluster, &["members", "remove", "n9"]), 1, &["n9 is not a member"]);
    let list = run(&cluster, &["status", "--json"]);
    let list: Value = serde_json::from_slice(&list.stdout).unwrap();
    let voters = list["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true);
    assert_eq!(voters.count(), 3, "{list:#}");

    // The cluster still has a quorum, but would lose it without the follower that runs.
    let leader = cluster.wait_healthy();
    cluster.kill((leader + 1) % 3);
    let name = &cluster.nodes[(leader + 2) % 3].name;
    check(&run(&cluster, &["members", "remove", name]), 1, &["only 1 of them respond"]);
}

#[test]
fn bootstrap_waits_for_all_nodes_or_a_shorter_list() {
    let mut cluster = Cluster::configured(3, &[]);
    cluster.start(0);
    cluster.start(1);
    let missing = "still waits for n3";
    for index in [0, 1] {
        cluster.wait("the status names the missing node", |cluster| {
            let status = cluster.nodes[index].client.status()?;
            status.warnings.iter().any(|warning| warning.contains(missing)).then_some(())
        });
        cluster.wait_for_log(index, missing);
    }
    check(&run(&cluster, &["status"]), 5, &["NO QUORUM", "yet from n3", "repair.md"]);
    (0..2).for_each(|index| cluster.kill(index));
    form_without_last_node(&mut cluster);
    let early = commit_all(&[&cluster.nodes[0].client, &cluster.nodes[1].client], "early", 20);

    let [member, late] = [0, 2].map(|index| cluster.nodes[index].data_dir.clone());
    std::fs::create_dir_all(&late).unwrap();
    std::fs::copy(member.join("cluster.secret"), late.join("cluster.secret")).unwrap();
    cluster.start(2);
    let new = format!("n3=127.0.0.1:{}", cluster.nodes[2].http_port);
    check(&run(&cluster, &["members", "add", &new]), 0, &["n3 is a voter"]);
    cluster.wait_healthy();
    let uuid = |index: usize| cluster.nodes[index].client.status().and_then(|s| s.cluster_uuid);
    assert_eq!(uuid(0), uuid(2));
    let late = commit_all(&[&cluster.nodes[2].client], "late", 5);
    cluster.assert_replicated(&early.union(&late).cloned().collect());
}

#[test]
fn backup_restores_into_another_cluster_idempotently() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ledger.jsonl");
    let ids = {
        let cluster = Cluster::formed(3, &[]);
        let clients: Vec<_> = cluster.nodes.iter().map(|node| &node.client).collect();
        let ids = commit_all(&clients, "kept", 40);
        let out = format!("--out={}", path_str(&file));
        check(&run(&cluster, &["backup", "create", &out]), 0, &["40 records"]);
        check(
            &run(&cluster, &["backup", "create", &out]),
            1,
            &["exists already\nhint: --force overwrites it"],
        );
        let lines =
            String::from_utf8(run(&cluster, &["records", "list", "--all", "--json"]).stdout)
                .unwrap();
        let first: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
        assert_eq!(
            (lines.lines().count(), first["record"]["id"].as_str()),
            (40, Some("kept-0039"))
        );
        ids
    };
    let cluster = Cluster::formed(1, &[]);
    check(
        &run(&cluster, &["backup", "restore", path_str(&file)]),
        0,
        &["40 added, 0 already there"],
    );
    check(
        &run(&cluster, &["backup", "restore", path_str(&file)]),
        0,
        &["0 added, 40 already there"],
    );
    assert_eq!(cluster.caught_up(0), ids);

    let bytes = std::fs::read(&file).unwrap();
    let truncated = dir.path().join("cut.jsonl");
    std::fs::write(&truncated, &bytes[..bytes.len() - 20]).unwrap();
    check(&run(&cluster, &["backup", "restore", path_str(&truncated)]), 1, &["it is truncated"]);
}

#[test]
fn kill_leader_reports_each_step() {
    let mut cluster = Cluster::formed(3, &[]);
    let old = cluster.wait_healthy();
    let stopped =
        run(&cluster, &["kill-leader", "--signal=freeze", "--freeze-for=4s", "--wait", "--json"]);
    assert_eq!(stopped.status.code(), Some(0), "{}", output_text(&stopped));
    let report: Value = serde_json::from_slice(&stopped.stdout).unwrap();
    assert_eq!(report["old_leader"], cluster.nodes[old].name.as_str());
    assert_ne!(report["new_leader"], report["old_leader"]);
    let ms = |key: &str| report[key].as_f64().unwrap_or_else(|| panic!("no {key}: {report:#}"));
    // A new leader must accept writes before the old leader is back.
    for key in ["elected_ms", "pause_ms"] {
        assert!((1.0..ms("caught_up_ms")).contains(&ms(key)), "{key}: {report:#}");
    }
    assert!(ms("caught_up_ms") > 3000.0, "{report:#}");
    let old = cluster.wait_healthy();
    let killed = run(&cluster, &["kill-leader"]);
    check(&killed, 0, &["SIGKILL to", "stands for election", "writes resume", ", pause "]);
    cluster.kill(old);
    cluster.start(old);
    let terminated = cluster.wait_healthy();
    check(&run(&cluster, &["kill-leader", "--signal=term"]), 0, &["SIGTERM to", "writes resume"]);
    // A node stopped by fault injection exits with the code that requests a restart.
    assert_eq!(cluster.wait_exit(terminated), Some(6));
}

#[test]
fn status_reports_stopped_nodes_and_what_helps() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let healthy = run(&cluster, &["status"]);
    check(&healthy, 0, &["healthy: ", "can lose 1 more"]);

    let leader = cluster.wait_healthy();
    let (dead, survivor) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(dead);
    cluster.wait("the leader notices that the node is down", |cluster| {
        let status = cluster.nodes[leader].client.status()?;
        (status.can_lose == 0).then_some(())
    });
    let name = cluster.nodes[dead].name.clone();
    let down = format!("{name} is down: ");
    check(&run(&cluster, &["status"]), 3, &["DEGRADED", "can lose 0 more", &down, "to start it"]);

    cluster.kill(leader);
    cluster.wait("the last node notices that it has no quorum", |cluster| {
        let status = cluster.nodes[survivor].client.status()?;
        (!status.quorum).then_some(())
    });
    check(&run(&cluster, &["status"]), 5, &["NO QUORUM", " are down: ", "to start them"]);
    cluster.kill(survivor);
    check(
        &run(&cluster, &["status"]),
        4,
        &["UNREACHABLE", "connection refused", "if the addresses are right"],
    );
}
