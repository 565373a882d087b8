//! Tests that each command keeps to the ledger that it was told, whatever else runs on the machine.
//! `tests/it/choice.rs` has the table of all decisions.

use super::commands::{AS_NOBODY, on_shared_machines};
use crate::support::machines::{FOUNDERS, Machines, on_machines};

const NODE_DIR: &str = ".local/share/stegcluster/node";
const MARK: &str = "stegcluster mark photo.jpg --for Ida";
const FORGET: &str = "stegcluster records forget --for Ida --yes";
const LIST_AT_PORT: &str = "stegcluster records list --servers 127.0.0.1";

/// Starts `serve` with `flags`, and waits until it serves at the default port.
fn serve(machines: &mut Machines, flags: &str) {
    machines.start_node("n1", &format!("stegcluster serve {flags} >>log"));
    machines.wait("n1", "curl -sf 127.0.0.1:8081/readyz", 0, &[]);
}

/// Starts a `mark` of many copies with `flags`, and freezes it after the first one. Then kills its
/// node.
fn interrupt_batch(machines: &mut Machines, flags: &str) {
    let mark = format!("stegcluster mark photo.jpg --for-file names --out copies {flags}");
    let script = format!(
        "seq -f Reader%g 2000 >names; {mark} >batch.log 2>&1 & echo $! >batch.pid
         wait $!; echo exit $? >>batch.log"
    );
    machines.start_background("n1", &script);
    machines.wait("n1", "ls copies/*.jpg; kill -STOP $(cat batch.pid)", 0, &[]);
    machines.kill_nodes("n1");
}

/// Lets the batch of [`interrupt_batch`] go on, which must fail. Returns its output.
fn finish_batch(machines: &mut Machines) -> String {
    machines.check("n1", "kill -CONT $(cat batch.pid)", 0, &[]);
    machines.join_background();
    let log = machines.check("n1", "cat batch.log", 0, &["exit "]);
    assert!(!log.contains("exit 0"), "{log}");
    log
}

#[test]
fn ledger_gives_way_until_it_has_a_copy_and_then_only_to_use() {
    on_machines(1, &[], |machines| {
        machines.check("n1", "stegcluster use", 0, &["no current ledger"]);
        machines.check("n1", "stegcluster init --data-dir experiment", 0, &["your new ledger"]);
        serve(machines, "--init --data-dir work");
        machines.wait_logged(&["your current ledger is now in", "experiment has no copies"]);
        machines.check("n1", MARK, 0, &[]);
        assert!(machines.stop_nodes("n1"));

        serve(machines, "--data-dir experiment");
        machines.wait_logged(&["keep to your current ledger"]);
        machines.check(
            "n1",
            "stegcluster records list",
            0,
            &["using the ledger in", "work", "Ida"],
        );
        machines.check("n1", "stegcluster stop", 1, &["your current ledger is not that of"]);
        machines.check("n1", "stegcluster use typo", 1, &["has no ledger"]);
        let advice = machines.advice("n1", "cat log", "use");
        machines.check("n1", &advice, 0, &["Your current ledger is in", "experiment"]);
        machines.check("n1", FORGET, 0, &["nothing was erased", "experiment"]);
        machines.check("n1", &format!("stegcluster use work; {FORGET}"), 0, &["recipients 1"]);
    });
}

#[test]
fn ledger_does_not_give_way_after_a_node_that_did_not_register() {
    on_machines(1, &[], |machines| {
        let unregistered = format!("HOME=$PWD/guest STEGCLUSTER_DATA_DIR=work {MARK}");
        machines.check("n1", &format!("stegcluster init --data-dir work; {unregistered}"), 0, &[]);
        let experiment = "stegcluster init --data-dir experiment; stegcluster records list";
        machines.check("n1", experiment, 0, &["keep to your current ledger", "Ida"]);
    });
}

#[test]
fn commands_about_copies_pass_by_another_ledger_that_runs() {
    for flags in ["--local 2 --data-dir kept", "--init --data-dir other"] {
        on_machines(1, &[], |machines| {
            machines.check("n1", &format!("{MARK} --init"), 0, &[]);
            serve(machines, flags);
            for (command, result) in [
                ("mark photo.jpg --for Tom", "photo.Tom.jpg"),
                ("trace photo.Ida.jpg", "made for Ida"),
                ("backup create --out ledger.jsonl", "2 records"),
                ("backup restore ledger.jsonl", "2 already there"),
                ("keys rotate", "active"),
                ("records forget --for Ida --yes", "recipients 1"),
            ] {
                let parts = ["using the ledger in", NODE_DIR, result];
                machines.check("n1", &format!("stegcluster {command}"), 0, &parts);
            }
            let other = machines.check("n1", LIST_AT_PORT, 0, &[]);
            assert!(!other.contains("Tom"), "{other}");
        });
    }
}

#[test]
fn named_directory_counts_and_not_the_ledger_in_its_subdirectory() {
    on_machines(1, &[], |machines| {
        machines.check("n1", &format!("STEGCLUSTER_DATA_DIR=outer {MARK} --init"), 0, &[]);
        serve(machines, "--init --data-dir outer/n1");
        machines.check("n1", "stegcluster use outer/n1", 0, &[]);
        machines.check("n1", &format!("STEGCLUSTER_DATA_DIR=outer {FORGET}"), 0, &["recipients 1"]);
    });
}

#[test]
fn stopped_member_stays_current_while_status_serves_another_cluster() {
    on_machines(3, &[], |machines| {
        for machine in FOUNDERS {
            machines.start_listed_node(machine);
        }
        machines.wait_formed();
        machines.check("n1", MARK, 0, &[]);
        assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)));
        serve(machines, "--local 2 --data-dir kept");
        machines.check("n1", FORGET, 4, &["to start n1"]);
        let status = machines.wait("n1", "stegcluster status", 0, &[]);
        assert!(status.lines().next().unwrap().contains("not your current ledger"), "{status}");
        let named = format!("STEGCLUSTER_DATA_DIR=kept {FORGET}");
        machines.check("n1", &named, 0, &["nothing was erased"]);
    });
}

#[test]
fn batch_never_moves_to_a_ledger_that_takes_the_port() {
    for flags in ["", "--servers 127.0.0.1"] {
        on_machines(1, &[], |machines| {
            serve(machines, "--init --data-dir work");
            interrupt_batch(machines, flags);
            // Even the directory is the same, and with it the name of the Unix socket.
            machines.check("n1", "stegcluster start-over", 0, &[]);
            serve(machines, "--init --data-dir work");
            let log = finish_batch(machines);
            assert!(log.contains("another cluster"), "{log}");
            let other = machines.check("n1", LIST_AT_PORT, 0, &[]);
            assert!(!other.contains("Reader"), "{other}");
        });
    }
}

#[test]
fn account_that_takes_the_port_of_a_dead_node_gets_no_request() {
    on_shared_machines(|machines| {
        serve(machines, "--init --data-dir work");
        interrupt_batch(machines, "");
        machines.check("n1", "mv work moved", 0, &[]);
        let stranger = "stegcluster serve --init --data-dir work --open --log debug";
        machines.start_node("n1", &format!("{AS_NOBODY} {stranger} 2>stranger.log"));
        machines.wait("n1", "curl -sf 127.0.0.1:8081/readyz", 0, &[]);
        finish_batch(machines);
        let log = machines.check("n1", "cat stranger.log", 0, &["readyz"]);
        assert!(!log.contains("watermark"), "{log}");
    });
}

#[test]
fn init_begins_one_ledger_and_never_replaces_a_lost_one() {
    on_machines(1, &[], |machines| {
        let json = |command: &str| {
            let output = machines.run("n1", &format!("stegcluster {command} --json")).stdout;
            serde_json::from_slice::<serde_json::Value>(&output).unwrap()
        };
        let (first, second) = (json("init"), json("init"));
        assert_eq!((&first["begun"], &second["begun"]), (&true.into(), &false.into()));
        assert_eq!(first["cluster_uuid"], second["cluster_uuid"]);
        assert_eq!(first["cluster_uuid"], json("use")["cluster_uuid"]);

        machines.check("n1", &format!("rm -r {NODE_DIR}"), 0, &[]);
        machines.check("n1", "stegcluster init", 2, &["none was begun"]);
    });
}

#[test]
fn look_into_an_old_ledger_does_not_make_it_current() {
    on_machines(1, &[], |machines| {
        let trace_in = |dir: &str| {
            format!(
                "STEGCLUSTER_DATA_DIR=$(echo {dir}) stegcluster trace photo.Ida.jpg; stegcluster use"
            )
        };
        let unmount = format!("{MARK} --init; cp -a {NODE_DIR} copy; mv {NODE_DIR} unmounted");
        machines.check("n1", &unmount, 0, &[]);
        machines.check("n1", &trace_in("copy"), 0, &["made for Ida", "ledger was in", NODE_DIR]);

        machines.check("n1", &format!("mv unmounted {NODE_DIR}; stegcluster start-over"), 0, &[]);
        let set_aside = format!("{NODE_DIR}.old-*");
        machines.check("n1", &trace_in(&set_aside), 0, &["made for Ida", "no current ledger"]);
    });
}

#[test]
fn ledger_in_the_place_of_the_current_one_is_left_alone() {
    on_machines(1, &[], |machines| {
        let swap = format!(
            "{MARK} --init; stegcluster init --data-dir other; mv {NODE_DIR} own; mv other {NODE_DIR}"
        );
        machines.check("n1", &swap, 0, &[]);
        for (command, code) in [("records list", 4), ("start-over", 1), ("recover --dry-run", 1)] {
            machines.check(
                "n1",
                &format!("stegcluster {command}"),
                code,
                &["now has another ledger"],
            );
        }
    });
}

#[test]
fn ledger_in_the_temporary_directory_never_becomes_current_by_itself() {
    on_machines(1, &[], |machines| {
        let script = "mkdir ../tmp; export TMPDIR=$(realpath ../tmp)
                      stegcluster init --data-dir $TMPDIR/ledger; stegcluster use";
        machines.check("n1", script, 0, &["no current ledger"]);
    });
}

#[test]
fn recovered_member_stays_current_under_its_new_id() {
    on_machines(3, &[], |machines| {
        for machine in FOUNDERS {
            machines.start_listed_node(machine);
        }
        machines.wait_formed();
        let before = machines.check("n1", &format!("{MARK} >log 2>&1; stegcluster use"), 0, &[]);
        assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)));
        machines.check("n1", "stegcluster recover --majority-is-lost", 0, &[]);
        serve(machines, "");
        assert_ne!(machines.check("n1", "stegcluster use", 0, &[NODE_DIR]), before);
        machines.wait("n1", "stegcluster trace photo.Ida.jpg", 0, &["made for Ida"]);
    });
}
