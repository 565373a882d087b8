//! Tests that the commands run a single node by themselves, and when they must not.

use crate::support::machines::{FOUNDERS, Machines, on_machines};
use crate::support::service::Services;

const NODE_DIR: &str = ".local/share/stegcluster/node";
const STATE_DIR: &str = ".local/state/stegcluster";
const MARK: &str = "stegcluster mark photo.jpg --for Ida";
const TRACE: &str = "stegcluster trace photo.Ida.jpg";
/// Prints the processes of our program on this machine.
const PROCESSES: &str = "for pid in $(pgrep -x stegcluster); do
    [ \"$(readlink /proc/$pid/ns/net)\" != \"$(readlink /proc/self/ns/net)\" ] || echo $pid; done";

/// Leaves the ledger of a stopped single node that has run with `flags`.
fn leave_ledger(machines: &mut Machines, flags: &str) {
    machines.start_node("n1", &format!("stegcluster serve --init {flags}"));
    machines.wait("n1", "stegcluster use", 0, &["Your current ledger is in"]);
    assert!(machines.stop_nodes("n1"));
}

/// Starts a `mark` that keeps its node until the FIFO `gate` is read.
fn start_blocked_mark(machines: &mut Machines) {
    machines.check("n1", "rm -f gate; mkfifo gate", 0, &[]);
    let mark = "stegcluster mark photo.jpg --for Tom --out -";
    machines.start_background("n1", &format!("exec {mark} 1<>gate"));
    machines.wait("n1", "stegcluster records list", 0, &["Tom"]);
}

/// Runs `script`, which must fail with `code` and all `parts`, and must start no node.
#[track_caller]
fn assert_starts_nothing(machines: &Machines, script: &str, code: i32, parts: &[&str]) {
    // Each start writes its process id into the lock file.
    let locks =
        || machines.transcript("n1", "find . -name LOCK | sort | xargs -r grep -H ^ || true").text;
    let before = locks();
    machines.check("n1", script, code, parts);
    assert_eq!(locks(), before, "{script}");
}

#[track_caller]
fn assert_no_process(machines: &Machines) {
    assert_eq!(machines.transcript("n1", PROCESSES).text, "");
}

#[test]
fn every_ledger_command_works_without_a_node_and_leaves_no_trace_of_one() {
    on_machines(1, &["pgrep"], |machines| {
        leave_ledger(machines, "--listen 10.0.0.1:9000 --solo-after never");
        machines.set_address("n1", "192.168.43.11");
        // Another node has the default ports.
        machines.start_node("n1", "stegcluster serve --local 1 >>log");
        machines.wait_healthy("n1");
        let settings = format!(
            "cat {NODE_DIR}/settings.json; sed 's/\"has_copies\":[a-z]*//' {STATE_DIR}/*.json"
        );
        let before = machines.check("n1", &settings, 0, &[]);
        machines.check("n1", MARK, 0, &["using the ledger in", NODE_DIR]);
        assert!(machines.stop_nodes("n1"));
        for (command, result) in [
            ("trace photo.Ida.jpg", "made for Ida"),
            ("records list", "Ida"),
            ("keys rotate", "key"),
            ("keys list", "active"),
            ("backup create --out b.jsonl", "written to"),
            ("backup restore b.jsonl", "0 added"),
            ("records forget --for Ida --yes", "erased the name"),
        ] {
            let line = format!(
                "RUST_LOG=debug STEGCLUSTER_TOKEN=0123456789abcdef0123 stegcluster {command}"
            );
            let text = machines.check("n1", &line, 0, &[result]);
            assert!(!text.contains("INFO") && !text.contains("DEBUG"), "{text}");
            assert_no_process(machines);
        }
        assert_eq!(machines.check("n1", &settings, 0, &[]), before);
    });
}

#[test]
fn commands_share_the_node_and_serve_waits_for_them() {
    on_machines(1, &["pgrep"], |machines| {
        let at_once = "for name in a b c d; do stegcluster mark photo.jpg --for $name --init & done
                       for job in $(jobs -p); do wait $job; done";
        machines.check("n1", at_once, 0, &[]);
        let nested = "stegcluster backup create --out - | stegcluster backup restore -";
        machines.check("n1", &format!("set -o pipefail; {nested}"), 0, &["4 already there"]);

        start_blocked_mark(machines);
        assert_eq!(machines.check("n1", "ss -Htln", 0, &[]), "");
        machines.check("n1", "stegcluster stop", 1, &["ends with that command"]);
        machines.check("n1", "stegcluster members invite", 4, &["no node runs"]);
        machines.start_node("n1", "stegcluster serve");
        machines.wait_logged(&["this node starts when that command ends"]);
        machines.check("n1", MARK, 0, &[]);
        machines.check("n1", TRACE, 0, &["made for Ida"]);
        machines.check("n1", &format!("STEGCLUSTER_DATA_DIR=typo {TRACE}"), 4, &["has no ledger"]);
        machines.check("n1", "cat gate >copy.jpg", 0, &[]);
        machines.join_background();
        assert_eq!(machines.wait_healthy("n1").own().unwrap().http_port, 8081);
        machines.check("n1", "stegcluster trace copy.jpg", 0, &["made for Tom"]);
    });
}

#[test]
fn killed_command_loses_no_record_and_leaves_no_process() {
    on_machines(1, &["pgrep"], |machines| {
        machines.check("n1", &format!("{MARK} --init"), 0, &[]);
        let are_gone = format!(
            "test -z \"$(for pid in $({PROCESSES}); do grep -L 'State:.Z' /proc/$pid/status; done)\""
        );
        start_blocked_mark(machines);
        machines.kill_background();
        machines.wait("n1", &are_gone, 0, &[]);
        // These kills hit the command before, during and after the start of its node.
        for delay in ["0.02", "0.05", "0.1", "0.2", "0.4"] {
            machines.transcript("n1", &format!("timeout -s KILL {delay} stegcluster records list"));
            machines.wait("n1", &are_gone, 0, &[]);
        }
        machines.check("n1", "stegcluster records list", 0, &["Ida", "Tom"]);
    });
}

#[test]
fn ledger_begins_only_after_a_yes_or_with_init_and_then_grows_to_a_cluster() {
    on_machines(2, &["script"], |machines| {
        let on_terminal = |answer: &str| format!("echo {answer} | script -qec '{MARK}' /dev/null");
        assert_starts_nothing(machines, MARK, 4, &["--init"]);
        assert_starts_nothing(machines, &format!("echo y | {MARK}"), 4, &["--init"]);
        for answer in ["", "n"] {
            assert_starts_nothing(machines, &on_terminal(answer), 4, &["[y/N]"]);
        }
        for command in ["trace photo.jpg", "records list", "keys rotate", "backup create -o b"] {
            let line = format!("echo y | script -qec 'stegcluster {command}' /dev/null");
            assert_starts_nothing(machines, &line, 4, &["no node runs", "No ledger is found"]);
        }
        machines.check("n1", "echo 'init: true' > node.yaml", 0, &[]);
        assert_starts_nothing(machines, &format!("{MARK} --config node.yaml"), 4, &["--init"]);
        assert_starts_nothing(machines, &format!("{MARK} --init --servers 127.0.0.1"), 4, &[]);
        assert_starts_nothing(machines, &format!("SUDO_USER=u {MARK} --init"), 4, &["sudo"]);
        machines.check("n1", "test ! -e .local/share", 0, &[]);

        // A temporary trial does not count.
        machines.start_node("n1", "stegcluster serve --local 1 >>log");
        machines.wait_healthy("n1");
        machines.check("n1", &on_terminal("y"), 0, &["your new ledger is in"]);
        assert!(machines.stop_nodes("n1"));
        machines.check(
            "n1",
            "stegcluster backup create --out ../n2/b.jsonl; cp *.Ida.jpg ../n2",
            0,
            &[],
        );
        machines.check("n2", "stegcluster backup restore b.jsonl", 4, &["--init"]);
        machines.check("n2", "stegcluster backup restore b.jsonl --init", 0, &["1 added"]);
        machines.check("n2", &format!("{TRACE}; stegcluster start-over"), 0, &["made for Ida"]);

        machines.start_node("n1", "stegcluster serve --listen 0.0.0.0");
        machines.wait_healthy("n1");
        let invitation = machines.run("n1", "stegcluster members invite n2").stdout;
        machines.start_node("n2", String::from_utf8(invitation).unwrap().trim());
        machines.wait("n2", TRACE, 0, &["made for Ida"]);
    });
}

#[test]
fn no_ledger_begins_beside_the_current_one() {
    on_machines(1, &[], |machines| {
        leave_ledger(machines, "--data-dir usb");
        machines.check("n1", &format!("{MARK} --init; test ! -e {NODE_DIR}"), 0, &[]);
        machines.check("n1", "STEGCLUSTER_DATA_DIR=usb stegcluster records list", 0, &["Ida"]);
        machines.check("n1", "stegcluster start-over", 0, &["usb.old-"]);

        machines.start_node("n1", "stegcluster serve --local 2 --data-dir kept >>log");
        machines.wait_healthy("n1");
        assert!(machines.stop_nodes("n1"));
        for line in [MARK, &format!("{MARK} --init")] {
            assert_starts_nothing(machines, line, 4, &["serve --local 2 --data-dir"]);
        }
        machines.check("n1", "rm -r kept; stegcluster start-over", 0, &[]);

        machines.check("n1", &format!("{MARK} --init --force"), 0, &["your new ledger"]);
        machines.check("n1", "stegcluster backup create --out b.jsonl", 0, &[]);
        let in_editor = "XDG_DATA_HOME=$HOME/other XDG_STATE_HOME=$HOME/other";
        let restore = "stegcluster backup restore b.jsonl --init";
        let line = format!("{in_editor} {restore}; test ! -e other/stegcluster/node");
        machines.check("n1", &line, 0, &["1 already there"]);
        machines.check("n1", &format!("mv {NODE_DIR} moved"), 0, &[]);
        for line in [MARK, &format!("{MARK} --init"), restore] {
            assert_starts_nothing(machines, line, 4, &["data of n1 is gone", "No ledger is found"]);
        }
        machines.check("n1", &format!("stegcluster use moved; {TRACE}"), 0, &["made for Ida"]);
    });
}

#[test]
fn member_of_a_cluster_is_never_started() {
    on_machines(2, &[], |machines| {
        leave_ledger(machines, "--listen 0.0.0.0");
        machines.check("n1", &format!("cp -a {NODE_DIR} alone"), 0, &[]);
        machines.start_node("n1", "stegcluster serve");
        machines.wait_healthy("n1");
        let invitation = machines.run("n1", "stegcluster members invite n2").stdout;
        machines.start_node("n2", String::from_utf8(invitation).unwrap().trim());
        machines.wait("n1", &format!("grep 10.0.0.2 {STATE_DIR}/*.json"), 0, &[]);
        assert!(FOUNDERS[..2].iter().all(|machine| machines.stop_nodes(machine)));

        let assert_refused = |cause: &str| {
            for line in [MARK, &format!("{MARK} --init"), "stegcluster records list --stale"] {
                assert_starts_nothing(machines, line, 4, &[cause]);
            }
        };
        assert_refused("to start n1, run this: stegcluster serve");
        // Only the directory knows of the peer.
        machines.check("n1", &format!("mv {STATE_DIR} memory"), 0, &[]);
        assert_refused("to start n1, run this: stegcluster serve");
        // Only the machine's memory knows of it.
        let restore = format!("mv memory {STATE_DIR}; rm -r {NODE_DIR}; mv alone {NODE_DIR}");
        machines.check("n1", &restore, 0, &[]);
        assert_refused("to start n1, run this: stegcluster serve");
        machines.check("n1", &format!("rm -r {NODE_DIR}"), 0, &[]);
        assert_refused("the data of n1 is gone");
    });
}

#[test]
fn protected_node_and_named_servers_start_nothing() {
    on_machines(1, &[], |machines| {
        let files =
            "umask 077; openssl rand -hex 32 >secret; echo admin a $(cat secret) >tokens; mkdir tls
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x \
              -addext subjectAltName=IP:127.0.0.1 -keyout tls/node.key -out tls/node.pem";
        machines.check("n1", files, 0, &[]);
        for (flag, variable) in [
            ("--tokens tokens", "STEGCLUSTER_TOKENS=tokens"),
            ("--cluster-secret-file secret", "STEGCLUSTER_SECRET_FILE=secret"),
            ("--tls-dir tls", "STEGCLUSTER_TLS_DIR=tls"),
        ] {
            leave_ledger(machines, flag);
            for prefix in ["", variable, "STEGCLUSTER_ALLOW_LESS_PROTECTION=true"] {
                assert_starts_nothing(machines, &format!("{prefix} {MARK}"), 4, &["to start n1"]);
            }
            machines.check("n1", "stegcluster start-over", 0, &[]);
        }
        machines.check("n1", &format!("{MARK} --init"), 0, &[]);
        for line in [
            &format!("{TRACE} --servers 127.0.0.1"),
            &format!("STEGCLUSTER_SERVERS=127.0.0.1 {TRACE}"),
        ] {
            assert_starts_nothing(machines, line, 4, &["cannot reach the cluster"]);
        }
    });
}

#[test]
fn node_of_the_package_is_left_to_systemd() {
    on_machines(3, &["unshare"], |machines| {
        let services = Services::install(machines);
        let in_system = |script: &str| services.script("n1", script);
        let init = "sudo -u stegcluster stegcluster init --config /etc/stegcluster/cluster.yaml";
        machines.check(
            "n1",
            &in_system(&format!("{init}; systemctl start stegcluster@n1")),
            0,
            &[],
        );
        machines.wait("n1", &in_system("stegcluster status"), 0, &["healthy"]);
        for (command, verb) in [
            ("stop", "stop"),
            ("serve --restart", "restart"),
            ("serve --restart --data-dir /var/lib/stegcluster/n1", "restart"),
            ("serve --restart --config /etc/stegcluster/cluster.yaml", "restart"),
        ] {
            let advice = format!(": sudo systemctl {verb} stegcluster@n1");
            machines.check(
                "n1",
                &in_system(&format!("timeout 60 stegcluster {command}")),
                1,
                &[&advice],
            );
        }
        machines.check(
            "n1",
            &in_system("stegcluster status; systemctl stop stegcluster@n1"),
            0,
            &[],
        );

        let experiment = in_system("stegcluster init --data-dir experiment");
        machines.check("n1", &experiment, 0, &["keep to the ledger of the installed package"]);
        for line in [
            MARK,
            &format!("{MARK} --init"),
            &format!("sudo {MARK} --init"),
            &format!("sudo -u stegcluster {MARK} --init"),
            &format!("STEGCLUSTER_DATA_DIR=/var/lib/stegcluster/n1 {MARK} --init"),
            "stegcluster records list --config /etc/stegcluster/cluster.yaml",
        ] {
            assert_starts_nothing(
                machines,
                &in_system(line),
                4,
                &["systemctl start stegcluster@n1"],
            );
        }
    });
}

#[test]
fn one_ledger_begins_and_only_if_there_is_something_to_mark() {
    on_machines(1, &[], |machines| {
        for image in ["nope.jpg", "empty"] {
            let line = format!("mkdir -p empty; stegcluster mark {image} --for A --init");
            assert_starts_nothing(machines, &line, 1, &[]);
        }
        let at_once = "for name in a b c d; do stegcluster mark photo.jpg --for $name --init & done
                       for job in $(jobs -p); do wait $job; done";
        let text = machines.check("n1", at_once, 0, &[]);
        assert_eq!(text.matches("your new ledger").count(), 1, "{text}");
    });
}

#[test]
fn pending_erasure_reaches_the_disk_before_the_node_stops() {
    on_machines(2, &[], |machines| {
        let backups = "stegcluster mark photo.jpg --for Quillfeather --init
                       stegcluster backup create --out ../n2/before.jsonl
                       stegcluster records forget --for Quillfeather --yes
                       stegcluster backup create --out ../n2/after.jsonl";
        machines.check("n1", backups, 0, &[]);
        let has_name = format!("grep -rqa Quillfeather {NODE_DIR}");
        let restore = "stegcluster backup restore --init";
        machines.check("n2", &format!("{restore} before.jsonl; {has_name}"), 0, &[]);
        // Unlike `records forget`, a restore does not wait for the files to be rewritten.
        machines.check("n2", &format!("{restore} after.jsonl"), 0, &[]);
        machines.check("n2", &has_name, 1, &[]);
    });
}

#[test]
fn lock_of_another_program_blocks_neither_serve_nor_its_commands() {
    on_machines(1, &["flock"], |machines| {
        machines.check("n1", &format!("{MARK} --init"), 0, &[]);
        machines.start_node("n1", &format!("flock --no-fork {NODE_DIR} stegcluster serve"));
        machines.wait_logged(&["keeps a lock on"]);
        machines.wait_healthy("n1");
        machines.check("n1", TRACE, 0, &["made for Ida"]);
    });
}

#[test]
fn command_passes_on_why_its_node_does_not_start() {
    on_machines(1, &[], |machines| {
        let damage = format!("stegcluster init; echo junk > {NODE_DIR}/store/CURRENT");
        machines.check("n1", &damage, 0, &[]);
        let parts = ["error: cannot start your node: ", "is corrupt", "hint: restore a backup"];
        machines.check("n1", "stegcluster records list", 1, &parts);
    });
}
