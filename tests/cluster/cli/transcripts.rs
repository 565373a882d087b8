//! Shows the whole output of the five commands at 80 columns, in a healthy cluster and in each common
//! fault, and pastes the commands of their hints.
//!
//! After you change an output, update its snapshot with `INSTA_UPDATE=always`, and read it.

use std::fs;

use stegcluster_api::shell_word;

use crate::support::machines::{FOUNDERS, Machines, commands_in, index_of, on_machines};
use crate::support::netns::address;

/// Gives each home directory the same path, whose length decides where lines are broken.
const ENVIRONMENT: &str = "mount --bind . /mnt; export HOME=/mnt PWD=/mnt COLUMNS=80";
/// A script for `sed -E`, which hides what differs between runs.
const MASKS: &str = r"
/^ +[0-9.]+ ms  /d
/^(NODE|#)  /s/ +/ /g
s/^(n[123] +[0-9.]+:.* (yes|no)) .*/\1 …/
s/^(n[123]) +[0-9]+  .*/\1 …/
s/^1  crash .*/1 crash …/
s/n[23] leads/nN leads/
s/[0-9.]+ (ms|s\b|a second|acknowledged|records on|of 1 election|requests failed)/N \1/g
s/term [0-9]+/term N/g
s/token=.*/token=…/
/by process$/{N;s/\n +/ /}
s/by process [0-9]+/by process N/
";
const STATUS: &str = "stegcluster status";
const BENCH: &str = "stegcluster bench --clients 1 --reqs 6";
const KILL_LEADER: &str = "stegcluster kill-leader";
const DRILL: &str = "stegcluster failover-drill --iterations 1 --clients 1";

/// Runs commands on three laptops, and keeps what they print.
struct Terminals<'a> {
    machines: &'a mut Machines,
    text: String,
}

fn compare(snapshot: &str, scenario: impl FnOnce(&mut Terminals<'_>)) {
    on_machines(3, &["mount", "pkill", "script"], |machines| {
        for machine in FOUNDERS {
            fs::write(machines.home(machine).join(".environment"), ENVIRONMENT).unwrap();
            fs::write(machines.home(machine).join("masks"), MASKS).unwrap();
        }
        let mut terminals = Terminals { machines, text: String::new() };
        scenario(&mut terminals);
        for line in terminals.text.lines().filter(|line| !line.contains("stegcluster serve")) {
            assert!(line.chars().count() <= 80, "{line}");
        }
        insta::assert_snapshot!(snapshot, terminals.text);
    });
}

impl Terminals<'_> {
    fn heading(&mut self, title: &str) {
        self.text += &format!("# {title}\n\n");
    }

    /// Adds `line` and its output. Returns the commands of its hints.
    fn show(&mut self, machine: &str, line: &str) -> Vec<String> {
        let script = format!("({line} || echo exit code $?) 2>&1 </dev/null | sed -E -f masks");
        let output = self.machines.check(machine, &script, 0, &[]);
        self.add(machine, line, &output);
        commands_in(&output).into_iter().filter(|it| it.contains("stegcluster")).collect()
    }

    fn add(&mut self, machine: &str, line: &str, output: &str) {
        let mut text = format!("{machine}$ {line}\n{output}\n");
        for index in 0..FOUNDERS.len() {
            text = text.replace(&address(index), &format!("10.0.0.{}", index + 1));
        }
        self.text += &text;
    }

    /// Waits until `status` has `cause`, and shows the commands that need a cluster.
    fn show_fault(&mut self, machine: &str, cause: &str) -> Vec<String> {
        self.machines.wait_for_output(machine, STATUS, cause);
        let lines = [STATUS, BENCH, KILL_LEADER, DRILL];
        lines.into_iter().flat_map(|line| self.show(machine, line)).collect()
    }

    /// Starts a node with the command of a hint, on which all `hints` must agree.
    fn paste(&mut self, machine: &str, hints: &[String]) {
        assert!(hints.iter().all(|hint| *hint == hints[0]), "{hints:?}");
        self.machines.start_node(machine, &format!("bash -c {}", shell_word(&hints[0])));
        self.add(machine, &hints[0], "…\n");
    }

    /// Forms the cluster or waits for it, and makes n1 its leader.
    fn settle(&mut self) {
        self.machines.wait_formed();
        self.lead("n1");
    }

    fn lead(&self, machine: &str) {
        self.machines.wait(machine, &format!("stegcluster transfer-leader --to {machine}"), 0, &[]);
        self.machines.wait_for_output(machine, STATUS, &format!("leader {machine},"));
    }

    fn form(&mut self) {
        for machine in FOUNDERS {
            self.machines.start_listed_node(machine);
        }
        self.settle();
    }
}

#[test]
fn first_day() {
    compare("first_day", |terminals| {
        terminals.heading("No node has ever run");
        let hints = [STATUS, BENCH, KILL_LEADER, "stegcluster serve"];
        let hints = hints.map(|line| terminals.show("n3", line)).concat();
        terminals.show("n3", DRILL);
        terminals.paste("n3", &hints);
        terminals.machines.check("n3", "stegcluster status --wait 1m", 0, &["can lose 1 more"]);
        terminals.machines.stop_nodes("n3");

        terminals.heading("The ledger needs no server");
        let mark = "stegcluster mark --init photo.jpg --for Ida";
        terminals.machines.check("n3", mark, 0, &[]);
        let hints = [STATUS, BENCH].map(|line| terminals.show("n3", line)).concat();
        terminals.paste("n3", &hints);
        terminals.show("n3", "stegcluster status --wait 1m");
        terminals.show("n3", KILL_LEADER);
        terminals.machines.check("n3", "stegcluster stop; stegcluster start-over", 0, &[]);

        terminals.heading("The guide's test 1: one node of three runs");
        let serve = terminals.machines.serve_line("n1");
        let on_terminal =
            format!("script -E never -qfc 'exec {serve}' screen >/dev/null </dev/null");
        terminals.machines.start_node("n1", &format!("env NO_COLOR=1 {on_terminal}"));
        terminals.machines.wait("n1", "cat screen", 0, &["Becoming LEADER anyway"]);
        let greeting = r"tr -d '\r' <screen | sed -n '2,/^Ctrl-C/p' | sed -E -f masks";
        let greeting = terminals.machines.check("n1", greeting, 0, &[]);
        terminals.add("n1", &serve, &greeting);
        terminals.show_fault("n1", "solo");
        terminals.show("n1", "stegcluster serve");
        terminals.show("n1", "stegcluster status --wait 1s");

        terminals.heading("The cluster is healthy");
        for machine in ["n2", "n3"] {
            terminals.machines.start_listed_node(machine);
        }
        terminals.settle();
        terminals.show("n2", STATUS);
        terminals.show("n2", BENCH);
        let hints = terminals.show("n1", &serve);
        let old = terminals.machines.check("n1", "cat .local/share/stegcluster/node/LOCK", 0, &[]);
        terminals.paste("n1", &hints);
        let is_replaced = format!("test $(cat .local/share/stegcluster/node/LOCK) != {old}");
        terminals.machines.wait("n1", &is_replaced, 0, &[]);
        terminals.settle();
        terminals.show("n2", DRILL);
    });
}

#[test]
fn stopped_nodes() {
    compare("stopped_nodes", |terminals| {
        terminals.form();
        terminals.heading("The user kills the leader, which is the user's own node");
        let hints = terminals.show("n1", KILL_LEADER);
        terminals.lead("n2");
        terminals.show_fault("n1", "own node does not respond");
        terminals.paste("n1", &hints);
        terminals.settle();

        terminals.heading("A follower is stopped");
        terminals.machines.stop_nodes("n3");
        let hints = terminals.show_fault("n1", "n3 is down");

        terminals.heading("Two nodes are stopped");
        terminals.machines.stop_nodes("n2");
        let more_hints = terminals.show_fault("n1", "solo");

        terminals.heading("All nodes are stopped");
        terminals.machines.check("n1", "stegcluster stop", 0, &[]);
        let own_hints = terminals.show_fault("n1", "UNREACHABLE");
        for (machine, hints) in [("n1", own_hints), ("n2", more_hints), ("n3", hints)] {
            terminals.paste(machine, &hints);
        }
        terminals.machines.wait_formed();
    });
}

#[test]
fn silent_nodes() {
    compare("silent_nodes", |terminals| {
        terminals.form();
        terminals.heading("A follower is frozen");
        let node = "$(cat .local/share/stegcluster/node/LOCK)";
        terminals.machines.check("n3", &format!("kill -STOP {node}"), 0, &[]);
        let hints = terminals.show_fault("n1", "n3 is frozen");
        // The laptops share their processes, and those of other tests must get no signal.
        let only_own = format!("{} --ns {node} --nslist net", hints[0]);
        terminals.machines.check("n3", &only_own, 0, &[]);
        terminals.settle();

        terminals.heading("A laptop has no network");
        terminals.machines.check("n3", "ip addr flush eth0", 0, &[]);
        terminals.show_fault("n1", "n3 is silent");
        terminals.machines.wait_for_output("n3", STATUS, "(solo)");
        terminals.show_fault("n3", "has no network");
        terminals.machines.set_address("n3", &address(index_of("n3")));
        terminals.machines.wait_formed();
    });
}
