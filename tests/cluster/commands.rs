//! Runs the core commands on three hosts, relying on cluster discovery instead of flags. The first
//! test follows the four scenarios of the deployment guide.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_api::cluster::{ClusterStatus, Role};
use stegcluster_platform::clock;
use tempfile::TempDir;

use crate::netns::{Lan, address, skip_without_lan};
use crate::support::{BINARY, TIMEOUT, leaders, poll, serial_lock};

const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";
const AS_OTHER: &str = "setpriv --reuid 4711 --regid 4711 --clear-groups";

/// Three hosts. Each has its own home directory.
struct Hosts {
    lan: Lan,
    dir: TempDir,
    processes: Vec<Child>,
}

fn on_three_hosts(test: impl FnOnce(&mut Hosts)) {
    let _lock = serial_lock();
    let lan = match Lan::new("commands") {
        Ok(lan) => lan,
        Err(reason) => return skip_without_lan(&reason),
    };
    let dir = TempDir::new().unwrap();
    for name in ["", "0", "1", "2"] {
        let path = dir.path().join(name);
        fs::create_dir_all(&path).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
    }
    // Other users may not be able to reach the build directory.
    let binary = dir.path().join("stegcluster");
    fs::hard_link(BINARY, &binary).or_else(|_| fs::copy(BINARY, &binary).map(drop)).unwrap();
    test(&mut Hosts { lan, dir, processes: Vec::new() });
}

/// Returns the examples in the help of `command` and its subcommands, each as one line.
fn examples(command: &clap::Command) -> BTreeSet<String> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let help = help.replace("\\\n", "");
    let own = help.lines().skip(1).map(|line| line.trim().to_owned());
    own.chain(command.get_subcommands().flat_map(examples)).collect()
}

#[test]
fn every_example_of_every_help_runs() {
    on_three_hosts(|hosts| {
        let examples = Vec::from_iter(examples(&stegcluster::reference::public_command()));
        let list = hosts.dir.path().join("examples");
        fs::write(&list, examples.join("\n")).unwrap();
        let root = env!("CARGO_MANIFEST_DIR");
        let files = format!("{} '{root}/assets/dandelions.jpg'", list.display());
        let line = format!("bash '{root}/tests/cluster/help_examples.sh' {files}");
        hosts.check(0, &line, 0, &[&format!("{} examples, 0 failed", examples.len())]);
    });
}

/// Returns the deployment guide's `serve` command for a host.
fn serve(host: usize) -> String {
    let peers = [0, 1, 2].map(|at| format!("n{}={}:{}", at + 1, address(at), 8081 + at));
    format!("stegcluster serve --id n{} --peers {}", host + 1, peers.join(","))
}

impl Hosts {
    fn command(&self, host: usize, line: &str) -> Command {
        let home = self.dir.path().join(host.to_string());
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.lan.spokes[host], "sh", "-c"]);
        command.arg(format!("exec 2>&1; {line}")).env_clear().env("HOME", &home);
        command.env("PATH", format!("{}:{path}", self.dir.path().display()));
        command.current_dir(home).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// Starts a process in the background, and returns its index in `processes`.
    fn start(&mut self, host: usize, line: &str) -> usize {
        let index = self.processes.len();
        let log = File::create(self.dir.path().join(format!("{index}.log"))).unwrap();
        let process = self.command(host, &format!("exec {line}")).stdout(log).spawn();
        self.processes.push(process.unwrap());
        index
    }

    fn stop(&mut self, process: usize) {
        kill_process(Pid::from_child(&self.processes[process]), Signal::TERM).unwrap();
        self.processes[process].wait().unwrap();
    }

    fn log(&self, process: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("{process}.log"))).unwrap()
    }

    /// Waits until each of `phrases` is in the log of some process.
    #[track_caller]
    fn wait_logged(&self, phrases: &[&str]) {
        let logs = || (0..self.processes.len()).map(|index| self.log(index)).collect::<String>();
        for phrase in phrases {
            let found = poll(TIMEOUT, || logs().contains(phrase).then_some(()));
            assert!(found.is_some(), "no {phrase:?} in:\n{}", logs());
        }
    }

    fn run(&self, host: usize, line: &str, code: i32, parts: &[&str]) -> Result<String, String> {
        let output = self.command(host, line).output().unwrap();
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

    /// Like `check`, but retries until the command gives the expected result.
    #[track_caller]
    fn wait(&self, host: usize, line: &str, code: i32, parts: &[&str]) -> String {
        match poll(TIMEOUT, || self.run(host, line, code, parts).ok()) {
            Some(text) => text,
            None => self.check(host, line, code, parts),
        }
    }

    #[track_caller]
    fn wait_healthy(&self, host: usize) -> ClusterStatus {
        let json = self.wait(host, "cd / && stegcluster status --json", 0, &[]);
        serde_json::from_str(&json).unwrap()
    }

    fn set_address(&self, host: usize, ip: &str) {
        self.check(host, &format!("ip addr flush eth0 && ip addr add {ip}/24 dev eth0"), 0, &[]);
    }

    fn leader(&self) -> usize {
        self.wait_healthy(0).nodes.iter().position(|node| node.role == Role::Leader).unwrap()
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // Ignore errors: the process may have exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[track_caller]
fn assert_80_cols(text: &str) {
    assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
}

#[test]
fn deployment_guide_passes_its_four_tests() {
    on_three_hosts(|hosts| {
        let curl = |path| format!("curl -sf http://{}:8081{path}", address(0));
        // Test 1: a single node starts in solo mode.
        hosts.start(0, &serve(0));
        hosts.wait(
            1,
            &curl("/cluster/status"),
            0,
            &[r#""role":"Leader","responds":true,"healthy":true"#],
        );
        hosts.check(1, &curl("/healthz"), 0, &["ok"]);
        hosts.wait_logged(&[
            "did not win election for term 1 (1/3 votes)",
            "is isolated (no peers responding)",
            "grace period passed. Becoming LEADER anyway",
        ]);

        // Test 2: the nodes form a cluster. Two of them wait for the third.
        hosts.start(1, &serve(1));
        let waiting = ["not formed yet, waiting for n3", "8081 Leader solo", "8082 Candidate solo"];
        assert_80_cols(&hosts.wait(1, "stegcluster status", 5, &waiting));
        let count = ["2 of 3 nodes respond, and all 3 are needed"];
        hosts.check(1, "stegcluster records list", 5, &count);
        hosts.start(2, &serve(2));
        for host in 0..3 {
            assert_80_cols(&hosts.wait(host, "stegcluster status", 0, &["healthy", "can lose 1"]));
            assert_eq!(leaders(&hosts.wait_healthy(host)).len(), 1);
            hosts.check(
                host,
                "cd / && stegcluster doctor || test $? = 3",
                0,
                &["runs on this host"],
            );
        }

        hosts.wait_logged(&["discovered peer n1", "discovered peer n3", "became LEADER"]);

        // Test 3: the leader crashes under load. The command comes from a follower's host.
        let old = hosts.leader();
        let follower = (old + 1) % 3;
        let urls = [0, 1, 2].map(|at| format!("http://{}:{}", address(at), 8081 + at)).join(",");
        let flags = "--mode embed --num-clients 20 --reqs-per-client 200";
        let load = format!("stegcluster bench {flags} --server-list {urls}");
        let bench = hosts.start(old, &load);
        hosts.wait(old, "stegcluster status --json | grep -E 'test_records.: ?[0-9]{3}'", 0, &[]);
        hosts.check(follower, "stegcluster kill-leader", 0, &["writes resume"]);
        hosts.wait_logged(&[
            &format!("failed to reach leader n{} (attempt 1)", old + 1),
            "is unreachable (3+ failed probes), triggering immediate election",
            "detected leader timeout, starting election for term",
            "received vote from n",
            "won election and became LEADER for term",
        ]);
        let status = hosts.processes[bench].wait().unwrap();
        let report = hosts.log(bench);
        assert!(status.success() && report.contains("ok 4000, failed 0"), "{report}");
        assert!(
            ["\nn1 ", "\nn2 ", "\nn3 ", "leads from"].iter().all(|it| report.contains(it)),
            "{report}"
        );

        // `status` still works on the dead node's host. Breaking the quorum needs `--allow-outage`.
        let parts = ["DEGRADED", "DOWN", "could not verify"];
        assert_80_cols(&hosts.check(old, "cd / && stegcluster status", 3, &parts));
        hosts.check(old, "stegcluster failover-drill", 4, &["nobody can verify"]);
        hosts.check(
            follower,
            "stegcluster failover-drill",
            1,
            &["target: cluster", "--allow-outage"],
        );
        hosts.check(follower, "stegcluster kill-leader", 1, &["lose its quorum", "--allow-outage"]);
        hosts.start(old, &serve(old));

        // Test 4: five failovers. The first one hits the node on the command's own host.
        let (leader, term) = (hosts.leader(), hosts.wait_healthy(old).term);
        let drill = "stegcluster failover-drill --iterations 5";
        let report = hosts.check(leader, drill, 0, &["PASS: 5/5", "lost 0, duplicated 0"]);
        assert_80_cols(&report);
        assert!(report.starts_with("target: cluster stegcluster, n1="), "{report}");
        assert_eq!(report.matches(" -> ").count(), 5, "{report}");
        assert!(hosts.wait_healthy(0).term >= term + 5);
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
        // An unrelated node listens on the default port.
        hosts.start(2, &format!("{AS_NOBODY} stegcluster serve --data-dir other"));
        hosts.wait(2, "curl -sf localhost:8081/readyz", 0, &[]);
        hosts.wait(2, &format!("{AS_NOBODY} stegcluster status"), 0, &["can lose 1"]);
        hosts.check(2, "stegcluster kill-leader", 5, &["different clusters", "--servers"]);
        hosts.check(2, "stegcluster kill-leader --servers localhost:8081", 1, &["--allow-outage"]);
        // This is how nginx forwards a request by default.
        hosts.check(2, "curl -s --http1.0 -d {} localhost:8081/admin/restore", 0, &["forbidden"]);

        let seeds = format!("--servers {}:1,{}:9100", address(0), address(1));
        hosts.wait(0, &format!("stegcluster status {seeds}"), 0, &["can lose 1"]);
        let backup = "stegcluster backup create --force --out backup";
        hosts.check(0, &format!("{AS_OTHER} {backup}"), 1, &["403", "only from root"]);
        hosts.check(0, &format!("{backup} {seeds}"), 0, &["0 records"]);
        // A stale backup comes from the named node, and not from the one on this host.
        hosts.check(0, &format!("{backup} --stale {seeds}"), 1, &["403"]);
        hosts.check(1, &format!("{backup} --stale {seeds}"), 0, &["0 records"]);
        let transfer = "stegcluster transfer-leader";
        hosts.check(0, &format!("{AS_OTHER} {transfer}"), 1, &["403", "only from root"]);
        for host in [0, 1] {
            let curl = format!("curl -s -d {{}} {}:9100/admin/restore", address(0));
            hosts.check(host, &curl, 0, &["forbidden"]);
        }
        hosts.check(0, &format!("{AS_NOBODY} {transfer}"), 0, &["stepped down"]);
        hosts.wait_healthy(0);
        hosts.check(2, &format!("{transfer} {seeds}"), 0, &["stepped down"]);

        let term = hosts.wait_healthy(0).term;
        let on_terminal = "echo n | script -qec 'stegcluster failover-drill' /dev/null";
        hosts.check(0, on_terminal, 1, &["[y/N]", "cancelled"]);
        assert_eq!(hosts.wait_healthy(0).term, term);
        let drill =
            "stegcluster failover-drill --load 1 --faults term,freeze,isolate --iterations 3";
        hosts.check(0, drill, 0, &["PASS"]);

        let drill = "exec stegcluster failover-drill --iterations 99";
        let mut drill = hosts.command(1, drill).spawn().unwrap();
        // Interrupt the drill while a node is down.
        let probes = [0, 1, 2].map(|host| format!("curl -s {}:9100/healthz", address(host)));
        hosts.wait(0, &format!("! ({})", probes.join(" && ")), 0, &[]);
        kill_process(Pid::from_child(&drill), Signal::INT).unwrap();
        let lines = BufReader::new(drill.stdout.take().unwrap()).lines();
        let lines: Vec<String> = lines.map_while(Result::ok).collect();
        let is_reported = lines.iter().any(|line| line.starts_with("INTERRUPTED"));
        assert!(drill.wait().unwrap().code() == Some(130) && is_reported, "{lines:?}");
        hosts.wait_healthy(0);
    });
}

#[test]
fn commands_report_lost_quorum_within_15_s_despite_unreachable_hosts() {
    on_three_hosts(|hosts| {
        for host in 0..3 {
            hosts.start(host, &format!("{} --solo-after never", serve(host)));
        }
        let last = hosts.leader();
        hosts.check(last, "echo x > x && stegcluster embed x --out a.png", 0, &[]);
        (1..3).for_each(|step| hosts.lan.set_link((last + step) % 3, "down"));
        let (hosts, started) = (&*hosts, clock::now());
        std::thread::scope(|scope| {
            let code = 5;
            for command in [
                "embed x --out b.png",
                "mark a.png --for a --for b --for c",
                "trace a.png",
                "backup create --out backup",
                "members remove n2",
                "transfer-leader",
                "kill-leader",
                "failover-drill",
                "bench --clients 20 --reqs 200",
            ] {
                let parts =
                    ["no quorum: 1 of 3 nodes responds, and 2 are needed", "Start or reconnect n"];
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
        hosts.check(0, &configured, 4, &["cannot reach the cluster"]);

        // A member has run on this host, and now no node responds.
        let member = hosts.start(1, &serve(1));
        hosts.wait(1, "stegcluster status", 5, &["waiting for"]);
        hosts.processes[member].kill().unwrap();
        hosts.processes[member].wait().unwrap();
        hosts.check(1, drill, 4, &["the node on this host does not respond"]);

        // Five nodes tolerate the loss of the leader while another node is down.
        let peers = [1, 2, 3, 4, 5].map(|n| format!("n{n}=127.0.0.1:900{n}")).join(",");
        for number in 1..=5 {
            hosts.start(0, &format!("stegcluster serve --id n{number} --peers {peers}"));
        }
        hosts.wait_healthy(0);
        hosts.check(0, "stegcluster kill-leader", 0, &["writes resume"]);
        hosts.check(0, drill, 0, &["target: cluster", "PASS", "on 4 nodes"]);
        hosts.check(0, "stegcluster kill-leader", 0, &["writes resume"]);
        hosts.check(0, drill, 1, &["--allow-outage"]);
        hosts.check(0, &format!("{drill} --allow-outage"), 0, &["PASS", "on 3 nodes"]);
        hosts.check(
            0,
            "stegcluster kill-leader --allow-outage",
            5,
            &["no leader can be elected without"],
        );
    });
}

#[test]
fn embed_waits_only_for_a_node_that_is_starting() {
    on_three_hosts(|hosts| {
        // The limit is below the time for which the command would wait.
        let embed = "echo noon | timeout 2 stegcluster embed - --out a.png";
        hosts.check(0, "mkfifo slow.yaml", 0, &[]);
        // This node does not listen until it has read its settings.
        hosts.start(0, "stegcluster serve --config slow.yaml");
        hosts.wait(0, embed, 124, &[]);
        hosts.check(1, embed, 4, &["--offline", "no node runs on this host"]);
        hosts.check(
            1,
            &format!("{embed} --offline && stegcluster extract a.png --out -"),
            0,
            &["noon"],
        );
        hosts.check(1, "stegcluster capacity", 0, &["at most"]);
    });
}

#[test]
fn bench_on_a_solo_node_embeds_but_cannot_commit() {
    on_three_hosts(|hosts| {
        hosts.start(0, &serve(0));
        hosts.wait(0, "echo x > x && stegcluster embed x --out a.png", 0, &[]);
        let bench = |mode| format!("stegcluster bench --mode {mode} --clients 2 --reqs 2");
        hosts.check(0, &bench("commit"), 5, &["ok 0, failed", "1 of 3 nodes responds"]);
        hosts.check(0, &bench("embed"), 0, &["ok 4, failed 0", "4 embeds made no record"]);
    });
}

#[test]
fn discovery_sends_no_token_to_the_node_of_another_user() {
    on_three_hosts(|hosts| {
        hosts.check(0, "echo admin me token-0123456789ab > tokens; chmod 644 tokens", 0, &[]);
        hosts.start(0, &format!("{AS_NOBODY} stegcluster serve --tokens tokens --data-dir data"));
        let list = "env STEGCLUSTER_TOKEN=token-0123456789ab stegcluster records list";
        hosts.wait(0, &format!("{AS_NOBODY} {list}"), 0, &[]);
        hosts.check(0, &format!("{AS_OTHER} {list}"), 1, &["token was not sent", "needs a token"]);
        hosts.check(0, &format!("{AS_OTHER} {list} --servers 127.0.0.1:8081"), 0, &[]);
    });
}

#[test]
fn node_and_doctor_name_files_that_root_left_behind() {
    on_three_hosts(|hosts| {
        let serve = format!("{AS_NOBODY} stegcluster serve");
        let doctor = format!("{AS_NOBODY} stegcluster doctor");
        hosts.check(0, "mkdir -p .local/share", 0, &[]);
        let root = hosts.start(0, "stegcluster serve");
        hosts.wait_healthy(0);
        hosts.stop(root);
        let parent = hosts.dir.path().join("0/.local/share/stegcluster").display().to_string();
        let check_in_parent = |script| hosts.check(0, &format!("cd {parent}; {script}"), 0, &[]);
        let advice = format!("sudo chown -R 65534 {parent}");
        for (setup, cause) in [
            ("true", "stegcluster belongs to root"),
            ("chown 65534 .", "stegcluster/node belongs to root"),
            ("chown -R 65534 .; chown 0 node/store/CURRENT", "CURRENT belongs to root"),
        ] {
            check_in_parent(setup);
            hosts.check(0, &serve, 2, &[cause, &advice]);
            hosts.check(0, &doctor, 4, &[cause, &advice]);
        }
        hosts.check(0, "stegcluster doctor", 4, &["CURRENT belongs to root, so user 65534"]);
        check_in_parent("chown -R 65534 node; chmod 400 node/store.seq");
        hosts.check(0, &serve, 2, &["store.seq", &format!("chmod -R u+rwX {parent}/node")]);
        check_in_parent("chmod -R u+rwX node");

        // Root could use these files, but their owner may have planted them.
        hosts.check(0, "stegcluster serve", 2, &["stegcluster belongs to user 65534"]);
        hosts.check(0, "mkdir other; echo 0123456789abcdef >other/cluster.secret", 0, &[]);
        hosts.check(0, "chown 65534 other/cluster.secret", 0, &[]);
        for flags in
            ["--data-dir other", "--data-dir new --cluster-secret-file other/cluster.secret"]
        {
            let line = format!("stegcluster serve {flags}");
            hosts.check(0, &line, 2, &["other/cluster.secret belongs to user 65534"]);
        }
        hosts.start(0, &serve);
        hosts.wait_healthy(0);
    });
}

#[test]
fn node_keeps_one_ledger_in_every_working_directory_and_names_any_other() {
    on_three_hosts(|hosts| {
        // An earlier version kept its ledger in the working directory.
        hosts.check(0, "mkdir first other", 0, &[]);
        let mut run = |line: &str| {
            let node = hosts.start(0, line);
            let status = hosts.wait_healthy(0);
            hosts.stop(node);
            (status, hosts.log(node))
        };
        let (earlier, _) = run("stegcluster serve --data-dir first/data/n1");
        for dir in ["first", "other"] {
            let (status, log) = run(&format!("env -C {dir} stegcluster serve"));
            assert_eq!((status.cluster_uuid, status.warnings), (earlier.cluster_uuid, vec![]));
            assert!(log.contains("opened the data directory"), "{log}");
        }

        run("stegcluster serve --data-dir other/data/n1");
        let (status, log) = run("env -C other stegcluster serve");
        let cause = "and not the ledger in";
        assert!(status.warnings[0].contains(cause) && log.contains(cause), "{log}");
        assert_eq!(status.cluster_uuid, earlier.cluster_uuid);
        hosts.check(0, "cd other && stegcluster doctor", 4, &[cause]);

        hosts.check(0, "stegcluster start-over", 0, &["first/data/n1.old-"]);
        hosts.check(0, "test -f first/data/n1.old-*/identity.json", 0, &[]);
        hosts.start(0, "env -C first stegcluster serve");
        let status = hosts.wait_healthy(0);
        assert!(status.cluster_uuid != earlier.cluster_uuid && status.warnings.is_empty());
        hosts.check(0, "stegcluster start-over", 1, &["is in use by process"]);
    });
}

#[test]
fn nodes_with_a_list_follow_new_addresses_and_name_an_earlier_ledger() {
    on_three_hosts(|hosts| {
        let [second, third, spare] = [1, 2, 76].map(address);
        let nodes = [0, 1, 2].map(|host| hosts.start(host, &serve(host)));
        hosts.wait_healthy(0);

        hosts.set_address(1, &spare);
        hosts.wait(0, "stegcluster status", 0, &[&format!("n2 {spare}:8082")]);
        hosts.set_address(2, &second);
        hosts.set_address(1, &third);
        let swapped = [format!("n2 {third}:8082"), format!("n3 {second}:8083")];
        for host in [0, 1, 2] {
            hosts.wait(host, "stegcluster status", 0, &[&swapped[0], &swapped[1]]);
        }

        hosts.stop(nodes[0]);
        hosts.check(0, "stegcluster serve", 2, &["in a cluster that still runs", "0/data/n1"]);
        hosts.check(0, "mkdir other", 0, &[]);
        hosts.start(0, &format!("env -C other {}", serve(0)));
        hosts.wait_logged(&["and not the ledger in"]);
    });
}
