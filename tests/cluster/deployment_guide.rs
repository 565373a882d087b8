//! Runs the four tests of the old deployment guide (see docs/MIGRATE.md) on three machines.

use crate::laptops::invite;
use crate::machines::{FOUNDERS, Machines, on_machines, peers_of};
use crate::support::leaders;

/// All that a bare laptop has: a shell, curl, and a part of coreutils.
const BARE_TOOLS: &str = "sh curl cat chmod cut head mkdir mv rm sha256sum sync tee uname";

/// Returns the guide's `serve` command for a machine.
pub fn serve(machine: &str) -> String {
    let peers = "n1=10.0.0.1:8081,n2=10.0.0.2:8082,n3=10.0.0.3:8083";
    format!("stegcluster serve --id {machine} --peers {peers}")
}

#[track_caller]
fn assert_80_cols(text: &str) {
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

/// Test 1.
fn assert_single_node_leads(machines: &Machines) {
    let leader = r#""role":"Leader","responds":true,"healthy":true"#;
    machines.wait("n2", "curl -sf 10.0.0.1:8081/cluster/status", 0, &[leader]);
    machines.check("n2", "curl -sf 10.0.0.1:8081/healthz", 0, &["ok"]);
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
    let old = machines.leader();
    let [follower, _] = peers_of(old);
    let nodes = machines.wait_healthy(old).nodes;
    let urls = Vec::from_iter(nodes.iter().map(|it| format!("http://{}:{}", it.ip, it.http_port)));
    let flags = "--mode embed --num-clients 20 --reqs-per-client 200";
    let load = format!(
        "set -o pipefail; stegcluster bench {flags} --server-list {} | tee bench.txt",
        urls.join(",")
    );
    machines.start_background(old, &load);
    machines.wait("n1", "stegcluster status --json | grep -E 'test_records.: ?[0-9]{3}'", 0, &[]);
    machines.check(follower, "stegcluster kill-leader", 0, &["writes resume"]);
    machines.wait_logged(&[
        &format!("failed to reach leader {old} (attempt 1)"),
        "is unreachable (3+ failed probes), triggering immediate election",
        "detected leader timeout, starting election for term",
        "received vote from n",
        "won election and became LEADER for term",
    ]);
    machines.join_background();
    let report = machines.check(old, "cat bench.txt", 0, &["ok 4000, failed 0", "leads from"]);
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
    assert!(machines.wait_healthy("n1").term >= term + 5);
}

#[test]
fn nodes_with_a_list_pass_the_four_tests() {
    on_machines(3, &[], |machines| {
        machines.start_node("n1", &serve("n1"));
        assert_single_node_leads(machines);
        machines.wait_logged(&[
            "did not win election for term 1 (1/3 votes)",
            "is isolated (no peers responding)",
            "grace period passed. Becoming LEADER anyway",
        ]);

        // Two nodes wait for the third.
        machines.start_node("n2", &serve("n2"));
        let waiting = ["not formed yet, waiting for n3", "8081 Leader solo", "8082 Candidate solo"];
        assert_80_cols(&machines.wait("n2", "stegcluster status", 5, &waiting));
        let count = ["2 of 3 nodes respond, and all 3 are needed"];
        machines.check("n2", "stegcluster records list", 5, &count);
        machines.start_node("n3", &serve("n3"));
        assert_cluster_forms(machines);
        for machine in FOUNDERS {
            // The limits and the disk of the test's machine may cause warnings.
            let doctor = "cd / && stegcluster doctor || test $? = 3";
            machines.check(machine, doctor, 0, &["runs on this host"]);
        }
        machines.wait_logged(&["discovered peer n1", "discovered peer n3", "became LEADER"]);

        let old = kill_leader_under_load(machines);
        // `status` still works on the dead node's machine. Breaking the quorum needs `--allow-outage`.
        let parts = ["DEGRADED", "DOWN", "could not verify"];
        assert_80_cols(&machines.check(old, "cd / && stegcluster status", 3, &parts));
        machines.check(old, "stegcluster failover-drill", 4, &["nobody can verify"]);
        let [other, _] = peers_of(old);
        machines.check(
            other,
            "stegcluster failover-drill",
            1,
            &["target: cluster", "--allow-outage"],
        );
        machines.check(other, "stegcluster kill-leader", 1, &["lose its quorum", "--allow-outage"]);
        machines.start_node(old, &serve(old));

        assert_five_failovers_pass(machines);
        machines.check(machines.leader(), "stegcluster kill-leader", 0, &["writes resume"]);
    });
}

#[test]
#[ignore = "needs the static binary; `make test-static` runs it"]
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
        machines.start_node("n1", "stegcluster serve --init");
        assert_single_node_leads(machines);
        machines.check("n2", download, 0, &["404"]);

        let other_build =
            "cp $(type -P stegcluster) other; echo >>other; ./other members invite --install";
        machines.check("n1", other_build, 1, &["runs another binary"]);
        for (machine, line) in bare.into_iter().zip(invite(machines, "--install")) {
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
