//! Causes the usual faults, does exactly what the messages say, and ends with a healthy cluster.

use std::fs;

use itertools::Itertools as _;
use stegcluster_api::shell_word;
use stegcluster_platform::step::PACKAGE_CONFIG;

use crate::support::machines::{FOUNDERS, Machines, commands_in, on_machines};
use crate::support::service::Services;
use crate::support::{TIMEOUT, write_private};

const LIST: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
const NEW_LIST: [&str; 3] = ["192.168.43.11", "192.168.43.12", "192.168.43.13"];
const SECRET: &str = "the secret of this cluster, which is long enough";
const STOCK_CONFIG: &str = include_str!("../../../packaging/systemd/cluster.yaml");
const STATUS: &str = "stegcluster status";

type Scenario = fn(&mut Lab<'_>);

/// Each scenario marks a copy, causes its fault, and follows the advice.
const FAULTS: [(&str, Scenario); 6] = [
    ("stopped", stopped),
    ("lost its data", lost_its_data),
    ("began a second ledger", began_a_second_ledger),
    ("wrong address", wrong_address),
    ("wrong secret", wrong_secret),
    ("single, but meant to grow", meant_to_grow),
];

#[test]
fn advice_works_for_nodes_in_terminals() {
    follow_all(|_| None);
}

#[test]
fn advice_works_for_packaged_nodes() {
    follow_all(|machines| Some(Services::install(machines)));
}

#[allow(clippy::print_stderr, reason = "shown by the test harness, for a failed test only")]
fn follow_all(install: fn(&Machines) -> Option<Services>) {
    for (fault, scenario) in FAULTS {
        on_machines(3, &["unshare"], |machines| {
            eprintln!("---- {fault}");
            let mut lab = Lab { services: install(machines), machines };
            scenario(&mut lab);
            lab.wait_healthy();
            let copy = fs::read(lab.machines.home("n1").join("photo.Ida.jpg")).unwrap();
            fs::write(lab.machines.home("n3").join("leak.jpg"), copy).unwrap();
            lab.wait("n3", "stegcluster trace leak.jpg", "the copy made for Ida");
        });
    }
}

fn stopped(lab: &mut Lab<'_>) {
    lab.form(None);
    lab.stop("n3");
    let on_other_machine = lab.wait("n1", STATUS, "n3 is down");
    let on_own_machine = lab.wait("n3", STATUS, "hint: to start");
    let start = lab.start_command();
    assert_eq!(command(&on_own_machine, start), command(&on_other_machine, start));
    if lab.is_packaged() {
        // These commands look for the user's own node, and must not touch the package's.
        for (line, code, advice) in [
            ("stegcluster serve", 2, ": sudo systemctl start stegcluster@n3"),
            ("sudo stegcluster serve", 2, ": sudo systemctl start stegcluster@n3"),
            ("stegcluster start-over", 1, "start-over --data-dir /var/lib/stegcluster/n3"),
            ("stegcluster recover --dry-run", 1, "--data-dir /var/lib/stegcluster/n3 --dry-run"),
        ] {
            lab.machines.check("n3", &lab.script("n3", line), code, &[advice]);
        }
    }
    lab.follow("n3", &on_other_machine, start);
}

fn lost_its_data(lab: &mut Lab<'_>) {
    lab.form(None);
    lab.lose_data("n3");
    let advice = lab.wait("n1", STATUS, "n3 is down");
    if lab.is_packaged() {
        // A new installation brings back the package's own file, which must begin no ledger.
        lab.run("n3", &format!("echo {} >{PACKAGE_CONFIG}", shell_word(STOCK_CONFIG)));
    }
    lab.follow("n3", &advice, lab.start_command());
    lab.wait("n3", lab.log_command("n3").as_str(), "that `members invite` prints");
    lab.invite(&lab.invite_command("n3"), &["n3"]);
}

fn began_a_second_ledger(lab: &mut Lab<'_>) {
    lab.form(None);
    lab.lose_data("n3");
    lab.start_with("n3", "init: true\nlisten: 0.0.0.0:8081\n");
    let warning = lab.wait("n3", STATUS, "may have lost its data and begun a second ledger");
    let advice = lab.wait("n1", STATUS, "belongs to another cluster");
    assert!([warning, advice].iter().all(|it| it.contains(r#""A second ledger" in repair.md"#)));
    lab.set_aside("n3");
    lab.invite(&lab.invite_command("n3"), &["n3"]);
}

fn wrong_address(lab: &mut Lab<'_>) {
    let mistyped = ["10.231.0.111", LIST[1], LIST[2]];
    for (machine, list) in FOUNDERS.into_iter().zip([LIST, mistyped, LIST]) {
        lab.start_listed(machine, list, None);
    }
    for machine in FOUNDERS {
        let advice = lab.wait(machine, STATUS, "n2 cannot reach n1 at 10.231.0.111:5001");
        assert!(
            advice.contains("both run\nhint: compare the addresses in the node list"),
            "{advice}"
        );
    }
    lab.stop("n2");
    lab.start_listed("n2", LIST, None);
    lab.wait_healthy();
    lab.mark();

    // The next day, the machines have other addresses, and the nodes have the old list.
    FOUNDERS.iter().for_each(|machine| lab.stop(machine));
    for (machine, address) in FOUNDERS.into_iter().zip(NEW_LIST) {
        lab.machines.set_address(machine, address);
        lab.start_listed(machine, LIST, None);
    }
    let status = if lab.is_packaged() {
        command(&lab.wait("n2", STATUS, "to ask the node on this machine"), "--servers")
    } else {
        STATUS.to_owned()
    };
    let advice = lab.wait("n2", &status, "If all addresses have changed");
    assert!(advice.contains("192.168.43.12:8081"), "{advice}");
    if lab.is_packaged() {
        assert!(advice.contains("put the real addresses into the node list"), "{advice}");
        for machine in FOUNDERS {
            lab.stop(machine);
            lab.start_listed(machine, NEW_LIST, None);
        }
    } else {
        for machine in ["n1", "n3"] {
            lab.follow(machine, &advice, "serve --restart --join");
        }
    }
}

fn wrong_secret(lab: &mut Lab<'_>) {
    lab.form(Some(SECRET));
    lab.stop("n3");
    lab.start_listed("n3", LIST, Some("another secret, which is long enough too"));
    lab.wait("n3", STATUS, "every node needs the same secret");
    lab.write_secret("n3", SECRET);
    let advice = lab.wait("n3", STATUS, "corrected a setting or the secret file");
    if lab.is_packaged() {
        lab.follow("n3", &advice, "systemctl restart");
    } else {
        assert!(advice.contains("\n  stegcluster serve --restart\n"), "{advice}");
        lab.stop("n3");
        lab.start_listed("n3", LIST, Some(SECRET));
    }
}

fn meant_to_grow(lab: &mut Lab<'_>) {
    lab.start_with("n1", "init: true\n");
    lab.wait("n1", STATUS, "healthy: ");
    lab.mark();
    let add = lab.script("n1", "stegcluster members add n2=10.0.0.2");
    let listen = if lab.is_packaged() { "`listen: 0.0.0.0:8081`" } else { "--listen 0.0.0.0:8081" };
    lab.machines.check("n1", &add, 1, &["listens only on loopback", listen]);

    lab.stop("n1");
    lab.start_listed("n1", LIST, None);
    let refusal = lab.wait("n1", &lab.log_command("n1"), "is a single node with its own ledger");
    if lab.is_packaged() {
        assert!(refusal.contains("add `secret_file:` with its path and the list"), "{refusal}");
        // The service of n2 has also run once before the edit.
        lab.start_with("n2", "init: true\n");
        lab.wait("n2", STATUS, "healthy: ");
        lab.stop("n2");
        ["n1", "n2"].iter().for_each(|machine| lab.start_listed(machine, LIST, Some(SECRET)));
        let advice = lab.wait("n1", STATUS, "belong to different clusters");
        assert!(advice.contains("n1 has 1 record, while n2 has 0 records"), "{advice}");
        lab.set_aside("n2");
        ["n2", "n3"].iter().for_each(|machine| lab.start_listed(machine, LIST, Some(SECRET)));
    } else {
        lab.follow("n1", &refusal, "stegcluster serve --restart --listen");
        lab.wait("n1", STATUS, "healthy: ");
        lab.invite(&command(&refusal, "members invite"), &["n2", "n3"]);
    }
}

/// Returns the last command in `text` that has `part`.
#[track_caller]
fn command(text: &str, part: &str) -> String {
    let found = commands_in(text).into_iter().rfind(|command| command.contains(part));
    found.unwrap_or_else(|| panic!("no command with {part:?} in: {text}"))
}

/// Three machines, whose nodes run in terminals or as services.
struct Lab<'a> {
    /// `None` if the nodes run in terminals.
    services: Option<Services>,
    machines: &'a mut Machines,
}

impl Lab<'_> {
    fn is_packaged(&self) -> bool {
        self.services.is_some()
    }

    fn start_command(&self) -> &'static str {
        if self.is_packaged() { "systemctl start" } else { "stegcluster serve" }
    }

    fn script(&self, machine: &str, script: &str) -> String {
        match &self.services {
            Some(services) => services.script(machine, script),
            None => script.to_owned(),
        }
    }

    #[track_caller]
    fn run(&self, machine: &str, script: &str) -> String {
        self.machines.check(machine, &self.script(machine, script), 0, &[])
    }

    /// Repeats `script` until it prints `part`. Returns its output.
    #[track_caller]
    fn wait(&self, machine: &str, script: &str, part: &str) -> String {
        self.machines.wait_for_output(machine, &self.script(machine, script), part)
    }

    #[track_caller]
    fn wait_healthy(&self) {
        for machine in FOUNDERS {
            self.machines.wait(machine, &self.script(machine, STATUS), 0, &["can lose 1 more"]);
        }
    }

    fn mark(&self) {
        self.run("n1", "stegcluster mark photo.jpg --for Ida");
    }

    /// Forms a cluster from a node list, and marks a copy.
    fn form(&mut self, secret: Option<&str>) {
        FOUNDERS.iter().for_each(|machine| self.start_listed(machine, LIST, secret));
        self.wait_healthy();
        self.mark();
    }

    fn write_secret(&self, machine: &str, secret: &str) {
        write_private(&self.machines.home(machine).join("secret"), secret);
        if self.is_packaged() {
            // An imitated system has no such user.
            let owner = "chown stegcluster /etc/stegcluster/secret || true";
            self.run(machine, &format!("install -m 600 secret /etc/stegcluster/secret; {owner}"));
        }
    }

    fn start_listed(&mut self, machine: &str, list: [&str; 3], secret: Option<&str>) {
        let nodes = FOUNDERS.iter().zip(list).map(|(name, address)| format!("{name}: {address}"));
        let mut settings = format!("nodes: {{{}}}\n", nodes.format(", "));
        if let Some(secret) = secret {
            self.write_secret(machine, secret);
            settings += "secret_file: secret\n";
        }
        self.start_with(machine, &settings);
    }

    /// Starts the node of `machine` with these lines of a `cluster.yaml`.
    fn start_with(&mut self, machine: &str, settings: &str) {
        if self.is_packaged() {
            let settings = format!("{settings}data_dir: /var/lib/stegcluster/{{id}}");
            let write = format!("echo '{settings}' >{PACKAGE_CONFIG}");
            self.run(machine, &format!("{write}; systemctl enable --now stegcluster@{machine}"));
        } else {
            self.run(machine, &format!("echo '{settings}' >cluster.yaml"));
            let line = format!("stegcluster serve --id {machine} --config cluster.yaml");
            self.machines.start_node(machine, &line);
        }
    }

    fn stop(&mut self, machine: &str) {
        if self.is_packaged() {
            self.run(machine, &format!("systemctl stop stegcluster@{machine}"));
        } else {
            self.machines.stop_nodes(machine);
        }
    }

    /// Deletes all that the machine knows of its node, as a new installation does.
    fn lose_data(&mut self, machine: &str) {
        self.stop(machine);
        let home = if self.is_packaged() { "/var/lib/stegcluster" } else { "." };
        self.run(machine, &format!("rm -rf {home}/.local {home}/{machine}"));
    }

    /// Runs the command in `advice` that has `part`.
    #[track_caller]
    fn follow(&mut self, machine: &str, advice: &str, part: &str) {
        let line = command(advice, part);
        if line.starts_with("stegcluster serve") {
            self.machines.start_node(machine, &line);
        } else {
            self.run(machine, &line);
        }
    }

    /// Takes the steps of "A second ledger" in repair.md, and follows the hints of those that refuse.
    fn set_aside(&mut self, machine: &str) {
        if self.is_packaged() {
            let refusal = self.wait(machine, "stegcluster start-over", "for the package's node");
            self.follow(machine, &refusal, "systemctl stop");
            self.follow(machine, &refusal, "start-over");
        } else {
            self.stop(machine);
            self.run(machine, "stegcluster start-over");
        }
    }

    fn log_command(&self, machine: &str) -> String {
        let journal = format!("journalctl -u stegcluster@{machine}");
        if self.is_packaged() { journal } else { "cat log".to_owned() }
    }

    fn invite_command(&self, machine: &str) -> String {
        let sudo = if self.is_packaged() { "sudo " } else { "" };
        format!("{sudo}stegcluster members invite {machine}")
    }

    /// Runs this `members invite` on n1, and does what it prints on the `invited` machines.
    fn invite(&mut self, line: &str, invited: &[&str]) {
        let printed = self.run("n1", line);
        let start = if self.is_packaged() { "printf" } else { "stegcluster serve --join" };
        let lines = printed.lines().map(str::trim).filter(|line| line.starts_with(start));
        for (machine, line) in invited.iter().zip_eq(lines) {
            if self.is_packaged() {
                self.run(machine, line);
            } else {
                self.machines.start_node(machine, line);
            }
        }
    }
}

#[test]
fn added_node_joins_with_a_copy_of_the_file_that_the_command_names() {
    for flags in ["", "--cluster-secret-file own.secret"] {
        on_machines(2, &[], |machines| {
            write_private(&machines.home("n1").join("own.secret"), SECRET);
            machines
                .start_node("n1", &format!("stegcluster serve --init --listen 0.0.0.0 {flags}"));
            machines.wait_healthy("n1");
            machines.check("n1", "stegcluster mark photo.jpg --for Ida", 0, &[]);
            let add = "stegcluster members add n2=10.0.0.2";
            let advice =
                machines.check("n1", &format!("{add} --timeout 1s"), 1, &["run this there"]);
            let between =
                |start, end| advice.split_once(start).unwrap().1.split_once(end).unwrap().0;
            fs::copy(between("secret, ", " on n1"), machines.home("n2").join("secret")).unwrap();
            machines.start_node("n2", between("run this there: ", "\n"));
            machines.check("n1", &format!("{add} --timeout {}s", TIMEOUT.as_secs()), 0, &[]);
            machines.check("n1", "stegcluster members add n2=10.0.0.3", 1, &["n2 is a member"]);

            // Both nodes seal a backup with the same secret.
            machines.wait("n2", "stegcluster backup create --force --out saved.jsonl", 0, &[]);
            let restore = "stegcluster backup restore ../n2/saved.jsonl";
            machines.check("n1", restore, 0, &[]);
        });
    }
}

#[test]
fn node_behind_the_nat_of_wsl2_says_so_before_it_blames_a_firewall() {
    on_machines(3, &["unshare"], |machines| {
        machines.start_listed_node("n1");
        machines.start_listed_node("n2");
        let kernel = "echo 6.6-microsoft-standard-WSL2 >release";
        let in_wsl = "mount --bind release /proc/sys/kernel/osrelease";
        // As behind a NAT, the node calls the others, and none of them reaches its Raft port.
        let line = format!("{} --raft-listen 0.0.0.0:5999", machines.serve_line("n3"));
        machines.start_node("n3", &format!("unshare -m sh -ec '{kernel}; {in_wsl}; exec {line}'"));
        let text = machines.wait_for_output("n3", STATUS, "networkingMode=mirrored");
        assert!(!text.contains("First"), "{text}");
    });
}
