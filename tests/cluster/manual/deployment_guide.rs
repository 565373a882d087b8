//! Runs the four tests of the old deployment guide (see docs/cluster.md) on three machines.

use stegcluster_api::cluster::ClusterStatus;

use crate::support::machines::{FOUNDERS, Machines, Network, on_machines, on_network, peers_of};
use crate::support::netns::Lan;
use crate::support::{TIMEOUT, leaders, poll, serial_lock};

/// All that a bare laptop has: a shell, curl, and a part of coreutils.
const BARE_TOOLS: &str = "sh curl cat chmod cut head mkdir mv rm sha256sum sync tee uname";

/// Waits until the load has added some more records on `machine`.
fn wait_for_load(machines: &Machines, machine: &str) {
    const RECORDS: u64 = 100;
    let count = || {
        let status: ClusterStatus = machines.get(machine, "/cluster/status").unwrap().ok();
        status.own().unwrap().test_records
    };
    let wanted = count() + RECORDS;
    assert!(poll(TIMEOUT, || (count() >= wanted).then_some(())).is_some(), "{}", machines.logs());
}

#[track_caller]
fn assert_80_cols(text: &str) {
    // A path cannot be wrapped, and this machine's temporary directory may have a long one.
    let text = text.replace(std::env::temp_dir().to_str().unwrap(), "/tmp");
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

/// Test 1.
fn assert_single_node_leads(machines: &Machines) {
    let leader = r#""role":"Leader","responds":true,"healthy":true"#;
    let status = poll(TIMEOUT, || {
        let reply = machines.get("n1", "/cluster/status").ok()?;
        String::from_utf8_lossy(&reply.body).contains(leader).then_some(reply.status)
    });
    assert_eq!(status, Some(200), "{}", machines.logs());
    let health = machines.get("n1", "/healthz").unwrap();
    assert!(health.status == 200 && health.text().contains("ok"), "{health:?}");
}

/// Test 2.
fn assert_cluster_forms(machines: &Machines) {
    for machine in FOUNDERS {
        assert_80_cols(&machines.wait(
            machine,
            "stegcluster status",
            0,
            &["healthy", "can lose 1"],
        ));
        assert_eq!(leaders(&machines.wait_healthy(machine)).len(), 1);
    }
}

/// Test 3. Returns the machine of the killed leader, whose node stays down.
fn kill_leader_under_load(machines: &mut Machines) -> &'static str {
    let first = machines.leader();
    let nodes = machines.wait_healthy(first).nodes;
    let urls = Vec::from_iter(nodes.iter().map(|it| format!("http://{}:{}", it.ip, it.http_port)));
    let flags = format!(
        "--mode embed --num-clients 20 --reqs-per-client 200 --server-list {}",
        urls.join(",")
    );
    machines.start_background(first, &format!("exec stegcluster bench {flags} > bench.txt"));
    wait_for_load(machines, "n1");
    // On a slow machine, the load may have caused an election.
    let text = machines.check(peers_of(first)[0], "stegcluster kill-leader", 0, &["writes resume"]);
    let was_killed = |name: &&str| text.contains(&format!("{name} was lost"));
    let old = FOUNDERS.into_iter().find(was_killed).expect(&text);
    machines.wait_logged(&[
        &format!("failed to reach leader {old} (attempt 1)"),
        "is unreachable (3+ failed probes), triggering immediate election",
        "detected leader timeout, starting election for term",
        "received vote from n",
        "won election and became LEADER for term",
    ]);
    machines.join_background();
    let report = machines.check(
        first,
        "cat bench.txt",
        0,
        &["PASS: all 4000 requests succeeded", "leads from"],
    );
    assert!(["\nn1 ", "\nn2 ", "\nn3 "].iter().all(|row| report.contains(row)), "{report}");
    old
}

/// Test 4. The first failover hits the node on the command's own machine.
fn assert_five_failovers_pass(machines: &Machines) {
    machines.wait_formed();
    let term = machines.wait_healthy("n1").term;
    let drill = "stegcluster failover-drill --iterations 5";
    let report =
        machines.check(machines.leader(), drill, 0, &["PASS: 5/5", "lost 0, duplicated 0"]);
    assert_80_cols(&report);
    assert!(report.starts_with("target: cluster stegcluster, n1="), "{report}");
    assert_eq!(report.matches(" -> ").count(), 5, "{report}");
    for part in ["n1 -> ", "n2 -> ", "n3 -> ", "took at most 100 ms; a round trip takes"] {
        assert!(report.contains(part), "{report}");
    }
    assert!(machines.wait_healthy("n1").term >= term + 5);
}

fn assert_four_tests_pass(network: Network) {
    on_network(network, |machines| {
        machines.start_listed_node("n1");
        assert_single_node_leads(machines);
        machines.wait_logged(&[
            "could not reach n2 (attempt ",
            "no election can begin until all 3 nodes of the list respond",
            "is isolated (no peers responding)",
            "grace period passed. Becoming LEADER anyway",
        ]);

        machines.check("n1", "grep -E 'election for term|/3 votes' log", 1, &[]);

        // Two nodes wait for the third.
        machines.start_listed_node("n2");
        let first = format!("{} Leader solo", machines.http_port("n1"));
        let second = format!("{} Candidate solo", machines.http_port("n2"));
        let waiting = ["not formed yet, waiting for n3", &first, &second];
        assert_80_cols(&machines.wait("n2", "stegcluster status", 5, &waiting));
        let count = ["2 of 3 nodes respond, and all 3 are needed"];
        machines.check("n2", "stegcluster records list", 5, &count);
        machines.check("n2", "grep -E 'election for term|/3 votes' log", 1, &[]);
        machines.start_listed_node("n3");
        assert_cluster_forms(machines);
        machines.wait_logged(&["discovered peer n1", "discovered peer n3", "became LEADER"]);

        let old = kill_leader_under_load(machines);
        // Another fault would break the quorum. On a busy machine, a request to the killed node may
        // time out before it is refused, and the hint then makes no guess.
        let start = format!("hint: to start {old}");
        let [other, _] = peers_of(old);
        machines.wait(other, "stegcluster failover-drill", 1, &["target: cluster", &start]);
        machines.wait(other, "stegcluster kill-leader", 1, &["lose its quorum", &start]);
        machines.start_listed_node(old);

        assert_five_failovers_pass(machines);
        machines.check(machines.leader(), "stegcluster kill-leader", 0, &["writes resume"]);
    });
}

#[test]
fn nodes_with_a_list_pass_the_four_tests() {
    let _lock = serial_lock();
    let network = Lan::new("guide").map_or_else(|_| Network::loopback(), Network::Lan);
    assert_four_tests_pass(network);
}

/// On a machine with namespaces, nothing else would test the way without them.
#[test]
fn four_tests_pass_on_loopback() {
    let _lock = serial_lock();
    assert_four_tests_pass(Network::loopback());
}

/// The guide's deployment runs its script on one machine after the other.
#[cfg(target_os = "linux")]
#[test]
fn restart_of_each_running_machine_fails_no_request() {
    on_machines(4, &[], |machines| {
        let restart = |machines: &mut Machines, machine| {
            machines.start_node(machine, &format!("{} --restart", machines.serve_line(machine)));
        };
        FOUNDERS.iter().for_each(|machine| restart(machines, machine));
        machines.wait_formed();
        let servers = "--servers 10.0.0.1:8081,10.0.0.2:8082,10.0.0.3:8083";
        let bench = format!("stegcluster bench {servers} --clients 20 --rate 100 --duration 1h");
        machines.start_background("n4", &format!("exec {bench} > bench.txt"));
        for machine in FOUNDERS {
            wait_for_load(machines, machine);
            let lock = "cat .local/share/stegcluster/node/LOCK";
            let old = machines.check(machine, lock, 0, &[]);
            restart(machines, machine);
            machines.wait(machine, &format!("test \"$({lock})\" != {old}"), 0, &[]);
            machines.wait_formed();
        }
        wait_for_load(machines, "n3");
        machines.interrupt_background();
        machines.check("n4", "cat bench.txt", 0, &["requests succeeded", "leads from"]);

        // `stop` also takes the leader, which first hands over.
        let leader = machines.leader();
        machines.check(leader, "stegcluster stop", 0, &["Stopped the node"]);
        machines.wait(peers_of(leader)[0], "stegcluster status", 3, &["DEGRADED"]);
        assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)), "{}", machines.logs());
    });
}

#[test]
fn commands_find_the_node_of_their_machine_even_after_its_crash() {
    on_machines(3, &[], |machines| {
        FOUNDERS.iter().for_each(|machine| machines.start_listed_node(machine));
        machines.wait_formed();
        for machine in FOUNDERS {
            machines.wait_healthy(machine);
        }
        let old = machines.leader();
        machines.check(peers_of(old)[0], "stegcluster kill-leader", 0, &["writes resume"]);
        let parts = ["DEGRADED", "DOWN", "could not verify"];
        assert_80_cols(&machines.wait(old, "cd / && stegcluster status", 3, &parts));
        machines.check(old, "stegcluster failover-drill", 4, &["your own node does not respond"]);
    });
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs the static binary; `make release` runs it"]
fn bare_laptops_get_the_program_and_pass_the_four_tests() {
    on_machines(3, &[], |machines| {
        let bare = ["n2", "n3"];
        for machine in bare {
            let script =
                format!("mkdir bin; ln -s $(type -P {BARE_TOOLS}) bin; PATH=~/.local/bin:~/bin");
            assert!(machines.run(machine, &script).status.success());
            machines.check(machine, "stegcluster --version", 127, &[]);
        }
        let download = "curl -so /dev/null -w '%{http_code}' 10.0.0.1:8081/cluster/program";
        machines.start_node("n1", "stegcluster serve --init --listen 0.0.0.0");
        assert_single_node_leads(machines);
        machines.check("n2", download, 0, &["404"]);

        let other_build =
            "cp $(type -P stegcluster) other; echo >>other; ./other members invite --install";
        machines.check("n1", other_build, 1, &["runs another binary"]);
        for (machine, line) in bare.into_iter().zip(super::laptops::invite(machines, "--install")) {
            machines.start_node(machine, &line);
        }
        assert_cluster_forms(machines);
        machines.check("n2", download, 0, &["404"]);
        machines.check("n2", "stegcluster reader", 0, &["stegcluster-reader.html"]);

        let old = kill_leader_under_load(machines);
        machines.start_node(old, "stegcluster serve");
        assert_five_failovers_pass(machines);
    });
}
