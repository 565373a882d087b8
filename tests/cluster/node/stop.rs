//! Tests `stegcluster stop` and `serve --restart`.

use crate::support::machines::{Machines, on_machines};

const NODE_DIR: &str = ".local/share/stegcluster/node";

/// Returns the id of the process that has the default data directory, once it serves.
fn node_pid(machines: &Machines) -> String {
    machines.wait_healthy("n1");
    machines.check("n1", &format!("cat {NODE_DIR}/LOCK"), 0, &[]).trim().to_owned()
}

/// Runs `script`. When it ends, no port may be open, not even that of a supervisor.
#[track_caller]
fn assert_stops_all(machines: &Machines, script: &str) {
    machines.check("n1", &format!("{script}; test -z \"$(ss -Htln)\""), 0, &["Stopped the node"]);
}

#[test]
fn stop_ends_the_node_with_its_supervisor_even_if_both_are_frozen() {
    on_machines(1, &[], |machines| {
        machines.check("n1", "env -u HOME stegcluster stop", 0, &["No node runs"]);
        for flags in ["--init", "--supervise", "--init --data-dir other", "--local 3 >>log"] {
            machines.start_node("n1", &format!("stegcluster serve {flags}"));
            machines.wait_healthy("n1");
            assert_stops_all(machines, "stegcluster stop");
            assert!(machines.stop_nodes("n1"), "{flags}: {}", machines.logs());
        }
        machines.start_node("n1", &format!("stegcluster serve --supervise --data-dir {NODE_DIR}"));
        let node = node_pid(machines);
        let freeze = format!("kill -STOP {node} $(cut -d ' ' -f 4 /proc/{node}/stat)");
        assert_stops_all(machines, &format!("{freeze}; stegcluster stop"));
    });
}

#[test]
fn stop_ends_a_supervisor_whose_node_keeps_failing() {
    on_machines(1, &[], |machines| {
        machines.start_node("n1", "stegcluster serve --init --supervise --cover photo.jpg");
        let node = node_pid(machines);
        machines.check("n1", &format!("rm photo.jpg; kill -KILL {node}"), 0, &[]);
        machines.wait_logged(&["attempt=5"]);
        assert_stops_all(machines, "stegcluster stop");
        machines.check("n1", "stegcluster stop", 0, &["No node runs"]);
    });
}

#[test]
fn stop_spares_other_nodes_and_the_last_copy_of_a_ledger() {
    on_machines(1, &[], |machines| {
        for (dir, port) in [("a", 9001), ("b", 9002)] {
            let flags = format!("--init --data-dir {dir} --listen 127.0.0.1:{port}");
            machines.start_node("n1", &format!("stegcluster serve {flags}"));
            machines.wait("n1", &format!("curl -sf 127.0.0.1:{port}/readyz"), 0, &[]);
        }
        let without_current = "HOME=$PWD/elsewhere stegcluster stop";
        machines.check("n1", without_current, 1, &["several nodes run", "stop --data-dir"]);
        machines.check("n1", "stegcluster stop --data-dir typo", 1, &["check --data-dir"]);
        // Its lock names a process that this command must not take for the node.
        let in_container = "unshare --net stegcluster stop --data-dir a";
        machines.check("n1", in_container, 1, &["nothing was stopped"]);
        machines.check("n1", "stegcluster stop --data-dir a", 0, &["Stopped", "still runs"]);

        machines.check("n1", "rm -r b", 0, &[]);
        for command in ["stop", "serve --restart --data-dir b --peers n2=10.0.0.2"] {
            let line = format!("timeout 60 stegcluster {command}");
            machines.check("n1", &line, 1, &["may have the last copy", "backup create"]);
        }
        assert_stops_all(machines, "stegcluster stop --accept-loss");
    });
}

#[test]
fn restart_replaces_the_node_unless_its_settings_are_wrong() {
    on_machines(1, &[], |machines| {
        machines
            .start_node("n1", "stegcluster serve --restart --init --supervise --solo-after never");
        let old = node_pid(machines);
        machines.start_node("n1", "stegcluster serve --local 1 >>log");
        machines.wait_logged(&["STEGCLUSTER_SERVERS="]);
        let logs = machines.logs();
        let taken = logs.split("STEGCLUSTER_SERVERS=").nth(1).unwrap().lines().next().unwrap();
        for (flags, cause) in [
            ("--solo-aftr 5s", "unexpected argument"),
            ("--log inof", "not a log level"),
            ("--tokens missing", "tokens missing"),
            ("--tls-dir missing", "missing"),
            ("--cluster-secret-file missing", "missing"),
            ("--cover log", "cover log"),
            ("--solo-after 9s", "less protection"),
            ("--listen 203.0.113.7", "does not have that address"),
            (&format!("--listen {taken}"), "Address already in use"),
            (&format!("--id n2 --data-dir {NODE_DIR}"), "belongs to n1"),
            ("--data-dir typo --init", "Address already in use"),
        ] {
            machines.check_refused("n1", &format!("stegcluster serve --restart {flags}"), cause);
        }
        machines.check(
            "n1",
            &format!("test ! -e typo; curl -sf 127.0.0.1:8081/readyz; grep {old} {NODE_DIR}/LOCK"),
            0,
            &[],
        );

        // The new supervisor's child has the flag too, and must not act on it.
        machines.start_node("n1", "stegcluster serve --restart --supervise");
        let is_replaced = |pid: &str| {
            format!("test $(cat {NODE_DIR}/LOCK) != {pid}; curl -sf 127.0.0.1:8081/readyz")
        };
        machines.wait("n1", &is_replaced(&old), 0, &[]);
        let new = machines.check(
            "n1",
            &format!("cat {NODE_DIR}/LOCK; kill -KILL $(cat {NODE_DIR}/LOCK)"),
            0,
            &[],
        );
        machines.wait("n1", &is_replaced(new.trim()), 0, &[]);
        assert!(machines.stop_nodes("n1"), "{}", machines.logs());
    });
}

#[test]
fn stop_ends_a_node_in_and_around_an_injected_crash() {
    on_machines(1, &[], |machines| {
        for (action, pause) in [("crash", "0"), ("crash", "0.5"), ("term", "0")] {
            machines.start_node("n1", "stegcluster serve --init");
            let node = node_pid(machines);
            let script = format!(
                r#"curl -sf 127.0.0.1:8081/admin/faults -H "Authorization: Bearer $(cat {NODE_DIR}/admin.token)" \
                     -H 'Content-Type: application/json' -d '{{"action":"{action}","restart_after_ms":20000}}'
                   sleep {pause}; timeout 15 stegcluster stop; ! grep -s '^State:.[^Z]' /proc/{node}/status"#
            );
            machines.check("n1", &script, 0, &["Stopped the node"]);
            machines.stop_nodes("n1");
        }
    });
}

#[test]
fn frozen_node_is_stopped_only_if_a_lock_places_it() {
    on_machines(1, &[], |machines| {
        for (dir, port) in [("a", 9001), ("b", 9002)] {
            let flags = format!("--init --data-dir {dir} --listen 127.0.0.1:{port}");
            machines.start_node("n1", &format!("stegcluster serve {flags}"));
            machines.wait("n1", &format!("curl -sf 127.0.0.1:{port}/readyz"), 0, &[]);
        }
        let third = "stegcluster serve --init --data-dir c --listen 127.0.0.1:9002";
        machines.check_refused("n1", third, "serve --restart --data-dir");
        machines.check("n1", "cp b/LOCK pid; kill -STOP $(cat a/LOCK) $(cat pid); rm -r b", 0, &[]);
        machines.check("n1", "stegcluster stop", 1, &["does not respond", "kill -CONT"]);
        machines.check("n1", "stegcluster stop --data-dir a", 0, &["Stopped the node"]);
        machines.check("n1", "stegcluster stop", 1, &["does not respond"]);
        machines.check("n1", "kill -CONT $(cat pid); stegcluster stop", 1, &["the last copy"]);
        assert_stops_all(machines, "stegcluster stop --accept-loss");
    });
}
