//! Runs the core commands on three machines, relying on cluster discovery instead of flags.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_fixtures::skip;

use crate::support::machines::{FOUNDERS, Machines, index_of, on_machines, peers_of};
use crate::support::netns::address;

pub const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";
const AS_OTHER: &str = "setpriv --reuid 4711 --regid 4711 --clear-groups";

/// Runs `test` on three machines, in whose home directories every user may write.
pub fn on_shared_machines(test: impl FnOnce(&mut Machines)) {
    on_machines(FOUNDERS.len(), &["script", "setpriv"], |machines| {
        if !machines.command("n1", &format!("{AS_OTHER} true")).status().unwrap().success() {
            return skip("only the real root can act as other users");
        }
        for machine in FOUNDERS {
            machines.check(machine, "chmod 777 .", 0, &[]);
        }
        test(machines);
    });
}

/// Returns the examples in the help of `command` and its subcommands, each as one line.
fn examples(command: &clap::Command) -> BTreeSet<String> {
    let helps = [command.get_after_help(), command.get_after_long_help()];
    let join_lines = |help: String| help.replace("\\\n", "").replace("&&\n", "&&");
    let helps: Vec<String> =
        helps.iter().flatten().map(|help| join_lines(help.to_string())).collect();
    let sections = helps.iter().flat_map(|help| help.split("\n\n"));
    let own = sections.filter_map(|section| section.strip_prefix("Examples:\n"));
    let own = own.flat_map(str::lines).map(|line| line.trim().to_owned());
    own.chain(command.get_subcommands().flat_map(examples)).collect()
}

#[test]
#[ignore = "takes two minutes with a development build; `make release` runs it"]
fn every_example_of_every_help_runs() {
    on_machines(1, &["script"], |machines| {
        let examples = Vec::from_iter(examples(&stegcluster::reference::public_command()));
        assert!(examples.len() > 80, "{examples:?}");
        let list = machines.home("n1").join("examples");
        fs::write(&list, examples.join("\n")).unwrap();
        let root = env!("CARGO_MANIFEST_DIR");
        let files = format!("{} '{root}/assets/dandelions.jpg'", list.display());
        let line = format!("bash '{root}/tests/cluster/cli/help_examples.sh' {files}");
        machines.check("n1", &line, 0, &[&format!("{} examples, 0 failed", examples.len())]);
    });
}

#[test]
fn only_root_and_the_nodes_user_may_administer_and_drills_leave_all_nodes_running() {
    on_shared_machines(|machines| {
        let peers = [0, 1, 2].map(|at| format!("n{}={}:9100", at + 1, address(at))).join(",");
        for machine in FOUNDERS {
            let listen = format!("--listen {}:9100", address(index_of(machine)));
            machines.start_node(
                machine,
                &format!("{AS_NOBODY} stegcluster serve --id {machine} --peers {peers} {listen}"),
            );
        }
        machines.wait("n3", &format!("{AS_NOBODY} stegcluster status"), 0, &["can lose 1"]);
        // An unrelated node listens on the default port.
        machines
            .start_node("n3", &format!("{AS_NOBODY} stegcluster serve --init --data-dir other"));
        machines.wait("n3", "curl -sf localhost:8081/readyz", 0, &[]);
        machines.wait("n3", &format!("{AS_NOBODY} stegcluster status"), 0, &["can lose 1"]);
        // Root has the home directory of the nodes' user, as under `sudo -E`.
        machines.check("n3", "stegcluster status", 0, &["can lose 1"]);
        let without_ledger = "HOME=$PWD/root stegcluster status";
        machines.check("n3", without_ledger, 0, &["can lose 1"]);
        machines.check(
            "n3",
            "stegcluster kill-leader --servers localhost:8081",
            1,
            &["--allow-outage"],
        );
        // Even root needs the token.
        machines.check("n3", "curl -s -d {} localhost:8081/admin/faults/end", 0, &["forbidden"]);

        let seeds = format!("--servers {}:1,{}:9100", address(0), address(1));
        machines.wait("n1", &format!("stegcluster status {seeds}"), 0, &["can lose 1"]);
        let backup = "stegcluster backup create --force --out backup";
        machines.check("n1", &format!("{AS_OTHER} {backup}"), 1, &["needs an admin token"]);
        machines.check("n1", &format!("{backup} {seeds}"), 0, &["0 records"]);
        // A stale backup comes from the named node, and not from the one on this host.
        machines.check("n1", &format!("{backup} --stale {seeds}"), 1, &["403"]);
        machines.check("n2", &format!("{backup} --stale {seeds}"), 0, &["0 records"]);
        let transfer = "stegcluster transfer-leader";
        machines.check(
            "n1",
            &format!("{AS_OTHER} {transfer} {seeds}"),
            1,
            &["403", "as the user who started the node, or as root"],
        );
        let kill = format!("{AS_OTHER} stegcluster kill-leader");
        assert!(!machines.check("n1", &kill, 1, &["needs an admin token"]).contains("SIGKILL"));
        // Everybody trusts the node of the package's service user, but needs its token.
        let list = format!("{AS_OTHER} stegcluster records list");
        machines.check("n1", &list, 1, &["belongs to another user"]);
        let install = "mount -t tmpfs none /var/lib && install -d -o 65534 /var/lib/stegcluster";
        machines.check("n1", &format!("unshare --mount sh -c '{install} && {list}'"), 1, &["401"]);
        for machine in ["n1", "n2"] {
            let curl = format!("curl -s -d {{}} {}:9100/admin/faults/end", address(0));
            machines.check(machine, &curl, 0, &["forbidden"]);
        }
        machines.check("n1", &format!("{AS_NOBODY} {transfer}"), 0, &["stepped down"]);
        machines.wait_healthy("n1");
        machines.check("n3", &format!("{transfer} {seeds}"), 0, &["stepped down"]);

        let term = machines.wait_healthy("n1").term;
        let on_terminal = "echo n | script -qec 'stegcluster failover-drill' /dev/null";
        machines.check("n1", on_terminal, 1, &["[y/N]", "cancelled"]);
        assert_eq!(machines.wait_healthy("n1").term, term);
        let drill =
            "stegcluster failover-drill --clients 1 --faults term,freeze,isolate --iterations 3";
        machines.check("n1", drill, 0, &["PASS"]);

        let drill = "exec stegcluster failover-drill --iterations 99 2>&1";
        let mut drill = machines.command("n2", drill).stdout(Stdio::piped()).spawn().unwrap();
        // Interrupt the drill while a node is down.
        let probes = [0, 1, 2].map(|at| format!("curl -s {}:9100/healthz", address(at)));
        machines.wait("n1", &format!("! ({})", probes.join(" && ")), 0, &[]);
        kill_process(Pid::from_child(&drill), Signal::INT).unwrap();
        let lines = BufReader::new(drill.stdout.take().unwrap()).lines();
        let lines: Vec<String> = lines.map_while(Result::ok).collect();
        let is_reported = lines.iter().any(|line| line.starts_with("INTERRUPTED"));
        assert!(drill.wait().unwrap().code() == Some(130) && is_reported, "{lines:?}");
        machines.wait_healthy("n1");
    });
}

#[test]
fn commands_report_lost_quorum_despite_unreachable_hosts() {
    on_shared_machines(|machines| {
        for machine in FOUNDERS {
            machines.start_node(
                machine,
                &format!("{} --solo-after never", machines.serve_line(machine)),
            );
        }
        let last = machines.leader();
        machines.check(last, "echo x | stegcluster embed - --no-passphrase --out a.png", 0, &[]);
        for peer in peers_of(last) {
            machines.lan().set_link(index_of(peer), "down");
        }
        let machines = &*machines;
        std::thread::scope(|scope| {
            let code = 5;
            for command in [
                "mark a.png --for a --for b --for c",
                "trace a.png",
                "backup create --out backup",
                "members remove n2",
                "transfer-leader",
                "kill-leader",
                "failover-drill",
                "bench --clients 20 --reqs 200",
            ] {
                let parts = [
                    "no quorum: 1 of 3 nodes responds, and 2 are needed",
                    "hint: to see what is wrong with n",
                ];
                scope.spawn(move || {
                    machines.check(last, &format!("stegcluster {command}"), code, &parts)
                });
            }
        });
    });
}

#[test]
fn drill_starts_temporary_nodes_only_if_no_cluster_is_configured_or_running() {
    on_shared_machines(|machines| {
        let drill = "stegcluster failover-drill --iterations 1";
        // A node whose cluster never formed counts as no node.
        machines.start_listed_node("n1");
        machines.wait("n1", "stegcluster status", 5, &["waiting for"]);
        assert!(machines.stop_nodes("n1"));
        for command in ["status", "bench --clients 2 --reqs 5", "kill-leader"] {
            let parts = ["no node runs on this host", "run this: stegcluster serve --local 3"];
            machines.check("n1", &format!("stegcluster {command}"), 4, &parts);
        }
        machines.check("n1", drill, 0, &["target: 3 temporary nodes", "PASS"]);
        let configured =
            format!("echo 'nodes: {{n1: \"127.0.0.1:1\"}}' > c; STEGCLUSTER_CONFIG=c {drill}");
        machines.check("n1", &configured, 4, &["cannot reach the cluster"]);

        // A member has run on this host, and now no node responds.
        for id in ["n2", "n3"] {
            let line = format!("stegcluster serve --id {id} --peers n2=10.0.0.2,n3=10.0.0.3");
            machines.start_node(id, &line);
        }
        machines.wait_healthy("n2");
        assert!(machines.stop_nodes("n2"));
        machines.kill_nodes("n3");
        machines.check("n2", drill, 4, &["your own node does not respond"]);

        // Five nodes tolerate the loss of the leader while another node is down.
        let peers = [1, 2, 3, 4, 5].map(|n| format!("n{n}=127.0.0.1:900{n}")).join(",");
        for number in 1..=5 {
            machines.start_node("n1", &format!("stegcluster serve --id n{number} --peers {peers}"));
        }
        machines.wait_healthy("n1");
        machines.check("n1", "stegcluster kill-leader", 0, &["writes resume"]);
        machines.check("n1", drill, 0, &["target: cluster", "PASS", "on 4 nodes"]);
        machines.check("n1", "stegcluster kill-leader", 0, &["writes resume"]);
        machines.wait("n1", drill, 1, &["would lose its quorum", "hint: to start n"]);
        machines.check("n1", &format!("{drill} --allow-outage"), 0, &["PASS", "on 3 nodes"]);
        machines.check(
            "n1",
            "stegcluster kill-leader --allow-outage",
            5,
            &["no leader can be elected without"],
        );
    });
}

#[test]
fn command_waits_for_a_node_that_is_starting() {
    on_shared_machines(|machines| {
        machines.check("n1", "mkfifo slow.yaml", 0, &[]);
        // This node does not listen until it has read its settings.
        machines.start_node("n1", "stegcluster serve --config slow.yaml");
        // The limit is below the time for which the command waits.
        machines.wait("n1", "timeout 2 stegcluster records list", 124, &[]);
        machines.check("n2", "stegcluster records list", 4, &["no node runs on this host"]);
        let hide = "echo noon | stegcluster embed - --no-passphrase --out - | stegcluster extract - --out -";
        machines.check("n2", hide, 0, &["noon"]);
        machines.check("n2", "stegcluster capacity", 0, &["at most"]);
        machines.kill_nodes("n1");
    });
}

#[test]
fn bench_on_a_solo_node_embeds_but_cannot_commit() {
    on_shared_machines(|machines| {
        machines.start_listed_node("n1");
        machines.wait("n1", "stegcluster status", 5, &["solo"]);
        let bench = |mode| format!("stegcluster bench --mode {mode} --clients 2 --reqs 2");
        machines.check("n1", &bench("commit"), 5, &["FAIL: no quorum", "1 of 3 nodes responds"]);
        machines.check("n1", &bench("embed"), 5, &["all 4 requests were served, but none stored"]);
    });
}

#[test]
fn discovery_sends_no_token_to_the_node_of_another_user() {
    on_shared_machines(|machines| {
        machines.check("n1", "echo admin me token-0123456789ab > tokens; chmod 644 tokens", 0, &[]);
        machines.start_node(
            "n1",
            &format!("{AS_NOBODY} stegcluster serve --init --tokens tokens --data-dir data"),
        );
        let list = "env STEGCLUSTER_TOKEN=token-0123456789ab stegcluster records list";
        machines.wait("n1", &format!("{AS_NOBODY} {list}"), 0, &[]);
        machines.check(
            "n1",
            &format!("{AS_OTHER} {list}"),
            1,
            &["belongs to another user", "add --servers http://127.0.0.1:8081"],
        );
        machines.check("n1", &format!("{AS_OTHER} {list} --servers 127.0.0.1:8081"), 0, &[]);
    });
}

#[test]
fn node_names_files_that_root_left_behind() {
    on_shared_machines(|machines| {
        let serve = format!("{AS_NOBODY} stegcluster serve");
        machines.check("n1", "mkdir -p .local/share", 0, &[]);
        machines.start_node("n1", "stegcluster serve --init");
        machines.wait_healthy("n1");
        assert!(machines.stop_nodes("n1"));
        let parent = machines.home("n1").join(".local/share/stegcluster").display().to_string();
        let check_in_parent =
            |script: &str| machines.check("n1", &format!("cd {parent}; {script}"), 0, &[]);
        for setup in ["true", "chown 65534 ."] {
            check_in_parent(setup);
            machines.check("n1", &serve, 2, &[&parent, "Permission denied", "sudo chown -R"]);
        }
        // The node must not take an unreadable file for a corrupt one.
        for file in ["store/CURRENT", "store.seq"] {
            check_in_parent(&format!("chown -R 65534 .; chown 0 node/{file}"));
            machines.check("n1", &serve, 2, &[file, "Permission denied"]);
        }
        check_in_parent("chown -R 65534 .");

        // Root could use these files, but their owner may have planted them.
        machines.check("n1", "stegcluster serve", 2, &["stegcluster belongs to user 65534"]);
        machines.check("n1", "mkdir other; echo 0123456789abcdef >other/cluster.secret", 0, &[]);
        machines.check("n1", "chown 65534 other/cluster.secret", 0, &[]);
        for flags in
            ["--data-dir other", "--data-dir new --cluster-secret-file other/cluster.secret"]
        {
            let line = format!("stegcluster serve --init {flags}");
            machines.check("n1", &line, 2, &["other/cluster.secret belongs to user 65534"]);
        }
        machines.start_node("n1", &serve);
        machines.wait_healthy("n1");
    });
}

#[test]
fn machine_keeps_one_ledger_until_it_starts_over() {
    on_shared_machines(|machines| {
        let ledger_of = |machines: &mut Machines, line: &str| {
            machines.start_node("n1", line);
            let status = machines.wait_healthy("n1");
            machines.check("n1", "stegcluster start-over", 1, &["is in use by process"]);
            assert!(machines.stop_nodes("n1"));
            status.cluster_uuid
        };
        let first = ledger_of(machines, "stegcluster serve --init --data-dir project/data/n1");
        let advice = machines.advice("n1", "stegcluster status", "serve");
        let init = "stegcluster serve --init";
        let in_editor = "env XDG_DATA_HOME=$PWD/snap XDG_STATE_HOME=$PWD/snap";
        for line in [&advice, "env -C project stegcluster serve", &format!("{in_editor} {init}")] {
            assert_eq!(ledger_of(machines, line), first);
        }
        machines.check("n1", "stegcluster start-over", 0, &["n1.old-"]);

        let second = ledger_of(machines, init);
        assert_ne!(second, first);
        assert_eq!(ledger_of(machines, init), second);
        machines.check("n1", "stegcluster start-over", 0, &["node.old-"]);
        machines.check("n1", "test -f .local/share/stegcluster/node.old-*/identity.json", 0, &[]);
        machines.check_refused("n1", "stegcluster serve", "add --init for a single node");
        assert_ne!(ledger_of(machines, init), second);
    });
}

#[test]
fn group_of_the_packages_node_gets_its_token() {
    on_shared_machines(|machines| {
        let in_package = |user: &str, groups: &str, command: &str| {
            format!(
                "unshare --mount sh -c 'mount --bind lib /var/lib && exec env -u XDG_STATE_HOME \
                 setpriv --reuid {user} --regid {user} {groups} stegcluster {command}'"
            )
        };
        machines.check("n1", "install -d -m 750 -o 4700 -g 4700 lib/stegcluster", 0, &[]);
        let serve = "serve --init --data-dir /var/lib/stegcluster/n1";
        machines.start_node("n1", &in_package("4700", "--clear-groups", serve));
        machines.wait("n1", &in_package("4711", "--groups 4700", "keys rotate"), 0, &["active"]);
        let list = in_package("4711", "--clear-groups", "keys list");
        machines.check("n1", &list, 1, &["need the node's token"]);
    });
}
