//! Simulates several machines in one network. Each has a network namespace, a home directory and a
//! shell. Begin with [`on_machines`]. Without namespaces, [`on_network`] can put them on loopback.
//!
//! The machines run the development build, or the binary that `STEGCLUSTER_TEST_BINARY` names. In a
//! script, `10.0.0.1` stands for the address of `n1`, and so on.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output};

use itertools::Itertools as _;
use rustix::process::{Pid, Signal, kill_process};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_fixtures::{has_tools, known_command};
use tempfile::TempDir;

use crate::support::netns::{Lan, address, in_netns, skip_without_lan};
use crate::support::{BINARY, Client, Reply, TIMEOUT, free_port, poll, serial_lock};

const MACHINES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The machines of an ordinary cluster.
pub const FOUNDERS: [&str; 3] = ["n1", "n2", "n3"];
/// The `photo.jpg` in each home directory.
const PHOTO: &[u8] = include_bytes!("../../../assets/dandelions.jpg");
/// External tools that any script may use.
const TOOLS: [&str; 4] = ["curl", "jpegtran", "jq", "openssl"];

/// Runs `test` on `count` fresh machines. Skips it if the usual tools, the other `tools` or
/// namespaces are unavailable.
pub fn on_machines(count: usize, tools: &[&str], test: impl FnOnce(&mut Machines)) {
    let _lock = serial_lock();
    if !has_tools(&[&TOOLS, tools].concat()) {
        return;
    }
    match Lan::with_hosts("machines", count) {
        Ok(lan) => on_network(Network::Lan(lan), test),
        Err(reason) => skip_without_lan(&reason),
    }
}

/// Runs `test` on fresh machines in `network`. The caller holds the [`serial_lock`].
pub fn on_network(network: Network, test: impl FnOnce(&mut Machines)) {
    let count = match &network {
        Network::Lan(lan) => lan.spokes.len(),
        Network::Loopback(ports) => ports.len(),
    };
    // Some tests run commands as other users, who may be unable to reach the build directory.
    let dir = TempDir::new().unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    let binary = static_binary().unwrap_or_else(|| BINARY.to_owned());
    let link = dir.path().join("stegcluster");
    fs::hard_link(&binary, &link).or_else(|_| fs::copy(&binary, &link).map(drop)).unwrap();

    let mut machines = Machines { network, dir, nodes: Vec::new(), background: None };
    for machine in &MACHINES[..count] {
        fs::create_dir(machines.home(machine)).unwrap();
        fs::write(machines.home(machine).join("photo.jpg"), PHOTO).unwrap();
    }
    test(&mut machines);
}

/// Returns the path of the static binary, if the tests run that one.
pub fn static_binary() -> Option<String> {
    std::env::var("STEGCLUSTER_TEST_BINARY").ok()
}

/// Returns the position of `machine` in the [`Lan`].
pub fn index_of(machine: &str) -> usize {
    MACHINES.iter().position(|name| *name == machine).unwrap()
}

/// Returns the two other [`FOUNDERS`].
pub fn peers_of(machine: &str) -> [&'static str; 2] {
    [1, 2].map(|step| FOUNDERS[(index_of(machine) + step) % FOUNDERS.len()])
}

/// The result of a script.
pub struct Transcript {
    pub code: Option<i32>,
    /// Standard output and standard error.
    pub text: String,
}

impl Transcript {
    /// Returns true if the text has `part`, wherever its lines are broken.
    pub fn has(&self, part: &str) -> bool {
        self.text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part)
    }

    fn matches(&self, code: i32, parts: &[&str]) -> bool {
        self.code == Some(code) && parts.iter().all(|part| self.has(part))
    }
}

/// What connects the machines.
pub enum Network {
    Lan(Lan),
    /// The [`FOUNDERS`] share this machine's loopback interface, each with ports of its own.
    Loopback([Ports; 3]),
}

impl Network {
    pub fn loopback() -> Self {
        Self::Loopback(FOUNDERS.map(|_| Ports { http: free_port(), raft: free_port() }))
    }
}

pub struct Ports {
    http: u16,
    raft: u16,
}

/// The machines and their processes.
pub struct Machines {
    network: Network,
    dir: TempDir,
    /// The processes that keep running, each with its machine.
    nodes: Vec<(String, Child)>,
    background: Option<Child>,
}

impl Machines {
    pub fn lan(&self) -> &Lan {
        match &self.network {
            Network::Lan(lan) => lan,
            Network::Loopback(_) => panic!("this test needs `on_machines`"),
        }
    }

    /// Returns the deployment guide's `serve` command for a machine.
    pub fn serve_line(&self, machine: &str) -> String {
        let peers = match &self.network {
            Network::Lan(_) => "n1=10.0.0.1:8081,n2=10.0.0.2:8082,n3=10.0.0.3:8083".to_owned(),
            Network::Loopback(ports) => {
                let peers = FOUNDERS.iter().zip(ports);
                peers
                    .map(|(name, it)| format!("{name}=127.0.0.1:{}/{}", it.http, it.raft))
                    .join(",")
            }
        };
        format!("stegcluster serve --id {machine} --peers {peers}")
    }

    /// Returns the client port that [`Self::serve_line`] gives to a machine.
    pub fn http_port(&self, machine: &str) -> u16 {
        match &self.network {
            Network::Lan(_) => 8081 + index_of(machine) as u16,
            Network::Loopback(ports) => ports[index_of(machine)].http,
        }
    }

    /// Requests `path` from the node of a machine, as another device in the network would.
    pub fn get(&self, machine: &str, path: &str) -> Result<Reply, String> {
        let get = |ip: &str| Client::new(ip, self.http_port(machine)).get(path);
        match &self.network {
            Network::Lan(lan) => in_netns(&lan.hub, || get(&address(index_of(machine)))),
            Network::Loopback(_) => get("127.0.0.1"),
        }
    }

    pub fn home(&self, machine: &str) -> PathBuf {
        self.dir.path().join(machine)
    }

    pub fn command(&self, machine: &str, script: &str) -> Command {
        let mut script = script.to_owned();
        for index in 0..MACHINES.len() {
            script = script.replace(&format!("10.0.0.{}", index + 1), &address(index));
        }
        let restore_env = "[ ! -f .environment ] || { . ./.environment; cd \"$PWD\"; }";
        let script = format!("{restore_env}\n{script}");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = known_command("env");
        match &self.network {
            Network::Lan(lan) => {
                command.args(["ip", "netns", "exec", &lan.spokes[index_of(machine)]])
            }
            // Otherwise a command could discover the user's real cluster, and kill its leader.
            Network::Loopback(_) => {
                command.arg(format!("STEGCLUSTER_SERVERS=127.0.0.1:{}", self.http_port(machine)))
            }
        };
        command
            .args(["bash", "-c", &script])
            .current_dir(self.home(machine))
            .env("PATH", format!("{}:{path}", self.dir.path().display()))
            .env("HOME", self.home(machine));
        command
    }

    /// Runs `script` as in a terminal: later scripts get its variables, functions and directory.
    pub fn run(&self, machine: &str, script: &str) -> Output {
        let environment = self.home(machine).join(".environment");
        // `-a` exports every variable, so that `export -p` shows it.
        let script = format!(
            "set -ea\n{script}\n{{ export -p; declare -f; }} > '{}'",
            environment.display()
        );
        self.command(machine, &script).output().unwrap()
    }

    /// Runs `script` in a shell of its own.
    pub fn transcript(&self, machine: &str, script: &str) -> Transcript {
        let output =
            self.command(machine, &format!("set -e; exec 2>&1\n{script}")).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Transcript { code: output.status.code(), text }
    }

    /// Runs `script`, which must exit with `code` and print all `parts`. Returns its output.
    #[track_caller]
    pub fn check(&self, machine: &str, script: &str, code: i32, parts: &[&str]) -> String {
        let result = self.transcript(machine, script);
        assert!(
            result.matches(code, parts),
            "{machine}: {script}: expected {code} and {parts:?}, got {:?}\n{}\n{}",
            result.code,
            result.text,
            self.logs()
        );
        result.text
    }

    /// Runs the `serve` command in `line`, which must exit with a usage error that has `cause`.
    #[track_caller]
    pub fn check_refused(&self, machine: &str, line: &str, cause: &str) -> String {
        self.check(machine, &format!("timeout {} {line}", TIMEOUT.as_secs()), 2, &[cause])
    }

    /// Repeats `line` until it advises a command that begins with `stegcluster SUBCOMMAND`.
    /// Returns that command.
    #[track_caller]
    pub fn advice(&self, machine: &str, line: &str, subcommand: &str) -> String {
        let start = format!("stegcluster {subcommand}");
        let line = format!("timeout {} {line}", TIMEOUT.as_secs());
        let text = self.wait_for_output(machine, &line, &start);
        commands_in(&text).into_iter().find(|command| command.starts_with(&start)).expect(&text)
    }

    /// Like [`Self::check`], but repeats `script` until it gives the expected result.
    #[track_caller]
    pub fn wait(&self, machine: &str, script: &str, code: i32, parts: &[&str]) -> String {
        self.repeat_until(machine, script, |result| result.matches(code, parts))
    }

    /// Repeats `script` until its output has `part`, whatever its exit code.
    #[track_caller]
    pub fn wait_for_output(&self, machine: &str, script: &str, part: &str) -> String {
        self.repeat_until(machine, script, |result| result.has(part))
    }

    #[track_caller]
    fn repeat_until(
        &self,
        machine: &str,
        script: &str,
        is_done: impl Fn(&Transcript) -> bool,
    ) -> String {
        let mut last = Transcript { code: None, text: String::new() };
        let done = poll(TIMEOUT, || {
            last = self.transcript(machine, script);
            is_done(&last).then_some(())
        });
        let Transcript { code, text } = last;
        assert!(done.is_some(), "{machine}: {script}: still {code:?}\n{text}\n{}", self.logs());
        text
    }

    /// Waits until `status` on `machine` says that its cluster is healthy.
    #[track_caller]
    pub fn wait_healthy(&self, machine: &str) -> ClusterStatus {
        let json = self.wait(machine, "cd / && stegcluster status --json", 0, &[]);
        serde_json::from_str(&json).unwrap()
    }

    /// Waits until each of the [`FOUNDERS`] is in a healthy cluster that can lose one node.
    #[track_caller]
    pub fn wait_formed(&self) {
        for machine in FOUNDERS {
            self.wait(machine, "stegcluster status --wait 10s", 0, &["can lose 1 more"]);
        }
    }

    /// Waits for a healthy cluster, and returns the machine with its leader's name.
    pub fn leader(&self) -> &'static str {
        MACHINES[index_of(self.wait_healthy("n1").leader_id.unwrap().as_str())]
    }

    /// Starts a node with [`Self::serve_line`].
    pub fn start_listed_node(&mut self, machine: &str) {
        self.start_node(machine, &self.serve_line(machine));
    }

    /// Starts a process that keeps running. Its standard error goes to the file `log`.
    pub fn start_node(&mut self, machine: &str, script: &str) {
        let log = File::options().create(true).append(true).open(self.home(machine).join("log"));
        // `exec` replaces the shell, so that a signal to the process reaches the node.
        let mut command = self.command(machine, &format!("exec {}", script.trim_end_matches('&')));
        self.nodes.push((machine.to_owned(), command.stderr(log.unwrap()).spawn().unwrap()));
    }

    /// Stops the nodes on `machine` with SIGTERM. Returns true if all of them exit with code 0.
    pub fn stop_nodes(&mut self, machine: &str) -> bool {
        self.end_nodes(machine, Signal::TERM)
    }

    pub fn kill_nodes(&mut self, machine: &str) {
        self.end_nodes(machine, Signal::KILL);
    }

    fn end_nodes(&mut self, machine: &str, signal: Signal) -> bool {
        let mut is_clean = true;
        for (_, mut child) in self.nodes.extract_if(.., |(name, _)| name == machine) {
            let _ = kill_process(Pid::from_child(&child), signal);
            is_clean &= child.wait().unwrap().success();
        }
        is_clean
    }

    pub fn start_background(&mut self, machine: &str, script: &str) {
        self.background = Some(self.command(machine, script).spawn().unwrap());
    }

    /// Waits for the script of [`Self::start_background`], which must succeed.
    pub fn join_background(&mut self) {
        let mut load = self.background.take().expect("a background command is running");
        let status = load.wait().unwrap();
        assert!(status.success(), "the background command exited with {status}: {}", self.logs());
    }

    /// Ends the command of [`Self::start_background`] as Ctrl-C would.
    pub fn interrupt_background(&mut self) {
        let mut load = self.background.take().expect("a background command is running");
        kill_process(Pid::from_child(&load), Signal::INT).unwrap();
        assert_eq!(load.wait().unwrap().code(), Some(130), "{}", self.logs());
    }

    /// Ends the command of [`Self::start_background`] with SIGKILL.
    pub fn kill_background(&mut self) {
        let mut command = self.background.take().expect("a background command is running");
        command.kill().unwrap();
        command.wait().unwrap();
    }

    pub fn logs(&self) -> String {
        let read = |machine| fs::read_to_string(self.home(machine).join("log"));
        MACHINES.iter().filter_map(|machine| read(machine).ok()).collect()
    }

    /// Waits until each of `phrases` is in the log of some machine.
    #[track_caller]
    pub fn wait_logged(&self, phrases: &[&str]) {
        for phrase in phrases {
            let found = poll(TIMEOUT, || self.logs().contains(phrase).then_some(()));
            assert!(found.is_some(), "no {phrase:?} in:\n{}", self.logs());
        }
    }

    pub fn set_address(&self, machine: &str, ip: &str) {
        self.check(machine, &format!("ip addr flush eth0; ip addr add {ip}/24 dev eth0"), 0, &[]);
        // A hotspot's clients announce their new addresses, which has the same effect.
        for machine in &MACHINES[..self.lan().spokes.len()] {
            self.check(machine, "ip neigh flush all", 0, &[]);
        }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().map(|(_, child)| child).chain(&mut self.background) {
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
            // A test may have failed while the process was frozen.
            let _ = kill_process(Pid::from_child(child), Signal::CONT);
        }
        for child in self.nodes.iter_mut().map(|(_, child)| child).chain(&mut self.background) {
            let _ = child.wait();
        }
    }
}

/// Returns the commands of the hints in `text`, which have lines of their own, and those of a log,
/// which stand between backticks.
pub fn commands_in(text: &str) -> Vec<String> {
    let of_line = |line: &str| match line.strip_prefix("  ") {
        Some(command) => vec![command.to_owned()],
        None => line.split('`').skip(1).step_by(2).map(str::to_owned).collect(),
    };
    text.lines().flat_map(of_line).collect()
}
