//! Types the core commands on three hosts, without flags or configuration that name the cluster.
//! The first test is the owner's deployment guide with its four test scenarios.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use stegcluster::api::cluster::{ClusterStatus, Role};
use stegcluster::clock;
use tempfile::TempDir;

use crate::netns::{Lan, address, skip};
use crate::support::{BINARY, PATIENCE, leaders, poll, turn};

const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";
const AS_OTHER: &str = "setpriv --reuid 4711 --regid 4711 --clear-groups";

/// Three hosts. Each has its own home directory.
struct Hosts {
    lan: Lan,
    directory: TempDir,
    processes: Vec<Child>,
}

fn on_three_hosts(test: impl FnOnce(&mut Hosts)) {
    let _turn = turn();
    let lan = match Lan::lay("commands") {
        Ok(lan) => lan,
        Err(why) => return skip("commands", &why),
    };
    let directory = TempDir::new().expect("a directory");
    for name in ["", "0", "1", "2"] {
        let path = directory.path().join(name);
        fs::create_dir_all(&path).expect("a directory");
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).expect("it is ours");
    }
    // Other users may not be able to reach the build directory.
    let binary = directory.path().join("stegcluster");
    fs::hard_link(BINARY, &binary)
        .or_else(|_| fs::copy(BINARY, &binary).map(drop))
        .expect("a copy");
    test(&mut Hosts { lan, directory, processes: Vec::new() });
}

/// Returns the guide's command for a node.
fn serve(host: usize) -> String {
    let peers = [0, 1, 2].map(|at| format!("n{}={}:{}", at + 1, address(at), 8081 + at));
    format!("stegcluster serve --id n{} --peers {}", host + 1, peers.join(","))
}

impl Hosts {
    fn command(&self, host: usize, line: &str) -> Command {
        let home = self.directory.path().join(host.to_string());
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.lan.spokes[host], "sh", "-c"]);
        command.arg(format!("exec 2>&1; {line}")).env_clear().env("HOME", &home);
        command.env("PATH", format!("{}:{path}", self.directory.path().display()));
        command.current_dir(home).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// Starts a process in the background, and returns its index in `processes`.
    fn start(&mut self, host: usize, line: &str) -> usize {
        let index = self.processes.len();
        let log = File::create(self.directory.path().join(format!("{index}.log"))).expect("a log");
        let process = self.command(host, &format!("exec {line}")).stdout(log).spawn();
        self.processes.push(process.expect("ip starts"));
        index
    }

    fn log(&self, process: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("{process}.log"))).expect("a log")
    }

    fn run(&self, host: usize, line: &str, code: i32, parts: &[&str]) -> Result<String, String> {
        let output = self.command(host, line).output().expect("ip starts");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let flat = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if output.status.code() == Some(code) && parts.iter().all(|part| flat.contains(part)) {
            return Ok(text);
        }
        Err(format!(
            "host {host}: {line}: {}, expected {code} and {parts:?}\n{text}",
            output.status
        ))
    }

    /// Runs `line`, which must exit with `code` and print all `parts`. Returns its output.
    #[track_caller]
    fn check(&self, host: usize, line: &str, code: i32, parts: &[&str]) -> String {
        match self.run(host, line, code, parts) {
            Ok(text) => text,
            Err(problem) => panic!("{problem}"),
        }
    }

    /// Like `check`, but repeats the command until it has this result.
    #[track_caller]
    fn wait(&self, host: usize, line: &str, code: i32, parts: &[&str]) -> String {
        match poll(PATIENCE, || self.run(host, line, code, parts).ok()) {
            Some(text) => text,
            None => self.check(host, line, code, parts),
        }
    }

    #[track_caller]
    fn healthy(&self, host: usize) -> ClusterStatus {
        let json = self.wait(host, "cd / && stegcluster status --json", 0, &[]);
        serde_json::from_str(&json).expect("a status")
    }

    fn leader(&self) -> usize {
        self.healthy(0).nodes.iter().position(|node| node.role == Role::Leader).expect("a leader")
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Ignore errors: the process may have ended.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[track_caller]
fn assert_fits(text: &str) {
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

#[test]
fn deployment_guide_passes_its_four_tests() {
    on_three_hosts(|hosts| {
        let curl = |path| format!("curl -sf http://{}:8081{path}", address(0));
        // Test 1: a single node starts alone.
        hosts.start(0, &serve(0));
        hosts.wait(
            1,
            &curl("/cluster/status"),
            0,
            &[r#""role":"Leader","responds":true,"healthy":true"#],
        );
        hosts.check(1, &curl("/healthz"), 0, &["ok"]);

        // Test 2: the nodes form a cluster. Two of them wait for the third.
        hosts.start(1, &serve(1));
        let waiting = ["not formed yet, waiting for n3", "8081 Unknown solo", "8082 Unknown solo"];
        assert_fits(&hosts.wait(1, "stegcluster status", 2, &waiting));
        hosts.start(2, &serve(2));
        for host in 0..3 {
            assert_fits(&hosts.wait(host, "stegcluster status", 0, &["healthy", "can lose 1"]));
            assert_eq!(leaders(&hosts.healthy(host)).len(), 1);
            hosts.check(
                host,
                "cd / && stegcluster doctor; test $? -le 1",
                0,
                &["runs on this host"],
            );
        }

        // Test 3: the leader crashes under load. The command comes from a follower's host.
        let old = hosts.leader();
        let follower = (old + 1) % 3;
        let bench = hosts.start(old, "stegcluster bench --clients 20 --reqs 200");
        hosts.wait(old, "stegcluster status | grep -E 'ledger: [0-9]{3}'", 0, &[]);
        hosts.check(follower, "stegcluster kill-leader", 0, &["writes resume"]);
        let ended = hosts.processes[bench].wait().expect("a child");
        let report = hosts.log(bench);
        assert!(ended.success() && report.contains("ok 4000, failed 0"), "{report}");
        assert!(
            ["\nn1 ", "\nn2 ", "\nn3 ", "leads from"].iter().all(|it| report.contains(it)),
            "{report}"
        );

        // The dead node's host still finds the cluster, and no command gives up the quorum.
        assert_fits(&hosts.check(old, "cd / && stegcluster status", 1, &["DEGRADED", "DOWN"]));
        hosts.check(old, "stegcluster failover-drill", 3, &["target: cluster", "--force"]);
        hosts.check(follower, "stegcluster kill-leader", 1, &["lose its quorum", "--force"]);
        hosts.start(old, &serve(old));

        // Test 4: five failovers. The first one hits the node on the command's own host.
        let (leader, term) = (hosts.leader(), hosts.healthy(old).term);
        let drill = "stegcluster failover-drill --iterations 5";
        let report = hosts.check(leader, drill, 0, &["PASS: 5 of 5", "lost 0, doubled 0"]);
        assert_fits(&report);
        assert!(report.starts_with("target: cluster stegcluster, n1="), "{report}");
        assert_eq!(report.matches(" -> ").count(), 5, "{report}");
        assert!(hosts.healthy(0).term >= term + 5);
        hosts.check(hosts.leader(), "stegcluster kill-leader", 0, &["writes resume"]);
    });
}

#[test]
fn only_root_and_the_nodes_user_may_administer_and_drills_leave_all_nodes_running() {
    on_three_hosts(|hosts| {
        let peers = [0, 1, 2].map(|at| format!("n{at}={}:9100", address(at))).join(",");
        for host in 0..3 {
            let listen = format!("--listen {}:9100", address(host));
            hosts.start(
                host,
                &format!("{AS_NOBODY} stegcluster serve --id n{host} --peers {peers} {listen}"),
            );
        }
        // An unrelated node has the usual port.
        hosts.start(2, &format!("{AS_NOBODY} stegcluster serve --data-dir other"));
        hosts.wait(2, "curl -sf localhost:8081/readyz", 0, &[]);
        hosts.wait(2, &format!("{AS_NOBODY} stegcluster status"), 0, &["can lose 1"]);
        hosts.check(2, "stegcluster kill-leader", 1, &["different clusters", "--servers"]);
        hosts.check(2, "stegcluster kill-leader --servers localhost:8081", 1, &["--force"]);
        // This is how nginx forwards a request by default.
        hosts.check(2, "curl -s --http1.0 -d {} localhost:8081/admin/restore", 0, &["forbidden"]);

        let seeds = format!("--servers {}:1,{}:9100", address(0), address(1));
        hosts.wait(0, &format!("stegcluster status {seeds}"), 0, &["can lose 1"]);
        let transfer = "stegcluster transfer-leader";
        hosts.check(0, &format!("{AS_OTHER} {transfer}"), 1, &["403", "as root"]);
        for host in [0, 1] {
            let curl = format!("curl -s -d {{}} {}:9100/admin/restore", address(0));
            hosts.check(host, &curl, 0, &["forbidden"]);
        }
        hosts.check(0, &format!("{AS_NOBODY} {transfer}"), 0, &["handed over"]);
        hosts.healthy(0);
        hosts.check(2, &format!("{transfer} {seeds}"), 0, &["handed over"]);

        let term = hosts.healthy(0).term;
        let on_terminal = "echo n | script -qec 'stegcluster failover-drill' /dev/null";
        hosts.check(0, on_terminal, 3, &["[y/N]", "cancelled"]);
        assert_eq!(hosts.healthy(0).term, term);
        let drill = "stegcluster failover-drill --load 1 --faults term,freeze,isolate --rounds 1";
        hosts.check(0, drill, 0, &["PASS"]);

        let drill = "exec stegcluster failover-drill --iterations 99";
        let mut drill = hosts.command(1, drill).spawn().expect("ip starts");
        // Interrupt the drill while a node is down.
        let probes = [0, 1, 2].map(|host| format!("curl -s {}:9100/healthz", address(host)));
        hosts.wait(0, &format!("! ({})", probes.join(" && ")), 0, &[]);
        kill_process(Pid::from_child(&drill), Signal::INT).expect("it runs");
        let lines = BufReader::new(drill.stdout.take().expect("a pipe")).lines();
        let last = lines.map_while(Result::ok).last().unwrap_or_default();
        assert!(
            drill.wait().expect("a child").code() == Some(3) && last.starts_with("INTERRUPTED"),
            "{last}"
        );
        hosts.healthy(0);
    });
}

#[test]
fn commands_name_the_missing_quorum_within_15_s_although_hosts_are_silent() {
    on_three_hosts(|hosts| {
        for host in 0..3 {
            hosts.start(host, &format!("{} --solo-after never", serve(host)));
        }
        let last = hosts.leader();
        hosts.check(last, "echo x > x && stegcluster embed x --out a.png", 0, &[]);
        (1..3).for_each(|step| hosts.lan.cable((last + step) % 3, "down"));
        let (hosts, started) = (&*hosts, clock::now());
        std::thread::scope(|scope| {
            for (command, code) in [
                ("embed x --out b.png", 1),
                ("mark a.png --for a --for b --for c", 1),
                ("trace a.png", 1),
                ("backup --out backup", 1),
                ("members remove n2", 1),
                ("transfer-leader", 1),
                ("kill-leader", 1),
                ("failover-drill", 3),
                ("bench --clients 20 --reqs 200", 1),
            ] {
                let parts = ["no quorum: 1 of 3 voters respond", "Start or reconnect n"];
                scope.spawn(move || {
                    hosts.check(last, &format!("stegcluster {command}"), code, &parts)
                });
            }
        });
        assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    });
}

#[test]
fn drill_starts_temporary_nodes_only_if_no_cluster_is_configured_or_running() {
    on_three_hosts(|hosts| {
        let drill = "stegcluster failover-drill --iterations 1";
        hosts.check(0, drill, 0, &["target: 3 temporary nodes", "PASS"]);
        let configured =
            format!("echo 'nodes: {{n1: \"127.0.0.1:1\"}}' > c; STEGCLUSTER_CONFIG=c {drill}");
        hosts.check(0, &configured, 3, &["cannot reach the cluster"]);

        // A member has run on this host, and now no node responds.
        let member = hosts.start(1, &serve(1));
        hosts.wait(1, "stegcluster status", 2, &["waiting for"]);
        hosts.processes[member].kill().expect("a child");
        hosts.processes[member].wait().expect("a child");
        hosts.check(1, drill, 3, &["cannot reach the cluster"]);

        // Five nodes on one host can spare the leader even if one of them is down.
        let peers = [1, 2, 3, 4, 5].map(|n| format!("n{n}=127.0.0.1:900{n}")).join(",");
        for number in 1..=5 {
            hosts.start(0, &format!("stegcluster serve --id n{number} --peers {peers}"));
        }
        hosts.healthy(0);
        hosts.check(0, "stegcluster kill-leader", 0, &["writes resume"]);
        hosts.check(0, drill, 0, &["target: cluster", "PASS", "on 4 nodes"]);
        hosts.check(0, "stegcluster kill-leader", 0, &["writes resume"]);
        hosts.check(0, drill, 3, &["--force"]);
        hosts.check(0, &format!("{drill} --force"), 0, &["PASS", "on 3 nodes"]);
        hosts.check(0, "stegcluster kill-leader --force", 1, &["there is no quorum without"]);
    });
}

#[test]
fn bench_fails_without_a_quorum() {
    on_three_hosts(|hosts| {
        hosts.start(0, &serve(0));
        hosts.wait(0, "echo x > x && stegcluster embed x --out a.png", 0, &[]);
        for mode in ["commit", "embed"] {
            let bench = format!("stegcluster bench --mode {mode} --clients 2 --reqs 2");
            hosts.check(0, &bench, 1, &["ok 0, failed 4", "no quorum"]);
        }
    });
}
