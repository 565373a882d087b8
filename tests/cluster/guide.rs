//! Runs the shell examples of the documentation on hosts in network namespaces, and compares
//! their output with the documented output. Numbers are ignored.
//!
//! Attributes after `sh` in a code fence control where and how the block runs:
//!
//! - `n1` to `n5`: the machine. `all` stands for the first three.
//! - `stays`: each line starts a node, which keeps running.
//! - `stops`: first stop all nodes.
//! - `pastes`: each printed line starts a node on the next machine, from `n2` on.
//! - `afresh`: an alternative for machines without a cluster. Only `runbook.rs` runs it.
//! - `beside`: the command runs in the background while the next blocks run.
//! - `joins`: first wait for the background command to exit.
//! - `until`: repeat the block until it prints the content of the next `text` block.
//! - `diagnoses`: `status` and `doctor` may report problems with their exit codes.
//!
//! In a `text` block, a line `…` stands for any lines.
//!
//! A block that begins with `text as logged by n2` lists messages that must be in the logs.
//!
//! All commands on one machine share variables, functions and the current directory, as in one terminal.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use stegcluster_fixtures::skip;
use tempfile::TempDir;

use crate::netns::{Lan, address, skip_without_lan};
use crate::pages::{Block, blocks};
use crate::support::{BINARY, TIMEOUT, poll, serial_lock};

pub const GETTING_STARTED: &str = include_str!("../../docs/GETTING_STARTED.md");
const README: &str = include_str!("../../README.md");
const LEARN_RAFT: &str = include_str!("../../docs/LEARN_RAFT.md");
/// The `photo.jpg` of the examples.
const PHOTO: &[u8] = include_bytes!("../../assets/dandelions.jpg");
const MACHINES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The machines that `all` stands for.
const FOUNDERS: [&str; 3] = ["n1", "n2", "n3"];
/// External tools that the examples use.
const TOOLS: [&str; 4] = ["curl", "jpegtran", "jq", "openssl"];

/// Output fragments that must match exactly, including their numbers.
const EXACT_OUTPUT: [&str; 4] =
    ["failed 0 ", "lost 0,", "duplicated 0", "0 records not linearizable"];

/// Masks the parts that vary between runs: ids, numbers and whitespace.
fn masked(text: &str) -> Vec<String> {
    let word = |word: &str| {
        let is_id = word.len() >= 36 && word.chars().filter(|c| *c == '-').count() >= 4;
        if is_id {
            return "ID".to_owned();
        }
        let mut out = String::new();
        let mut rest = word.chars().peekable();
        while let Some(next) = rest.next() {
            if !next.is_ascii_digit() {
                out.push(next);
                continue;
            }
            // Treat 12, 1.2 and 10.0.0.3 as one number each.
            while rest.next_if(|c| c.is_ascii_digit() || *c == '.').is_some() {}
            out.push('#');
        }
        out
    };
    let line = |line: &str| line.split_whitespace().map(word).collect::<Vec<_>>().join(" ");
    text.lines().map(line).collect()
}

fn output_matches(page: &str, stdout: &str) -> bool {
    let exact = EXACT_OUTPUT.iter().filter(|part| page.contains(*part));
    lines_match(&masked(page), &masked(stdout)) && exact.into_iter().all(|it| stdout.contains(it))
}

fn lines_match(page: &[String], output: &[String]) -> bool {
    match page.split_first() {
        None => output.is_empty(),
        Some((line, rest)) if line == "…" => {
            (0..=output.len()).any(|skipped| lines_match(rest, &output[skipped..]))
        }
        Some((line, rest)) => output.first() == Some(line) && lines_match(rest, &output[1..]),
    }
}

/// The machines and their processes.
pub struct Machines<'a> {
    pub lan: &'a Lan,
    /// A script that each shell reads first.
    pub profile: Option<PathBuf>,
    dir: TempDir,
    /// The processes that keep running, each with its machine.
    nodes: Vec<(String, Child)>,
    background: Option<Child>,
}

impl Machines<'_> {
    pub fn home(&self, machine: &str) -> PathBuf {
        self.dir.path().join(machine)
    }

    fn command(&self, machine: &str, script: &str) -> Command {
        let index = MACHINES.iter().position(|name| *name == machine).unwrap();
        // The machines share a disk, so `cp` does what `scp` would do.
        let mut script = script.replace("scp ", "cp ");
        for (index, machine) in MACHINES.iter().enumerate() {
            let host = format!("10.0.0.{}", &machine[1..]);
            let dir = self.home(machine).join("stegcluster").display().to_string();
            script = script.replace(&format!("{host}:stegcluster"), &dir);
            script = script.replace(&host, &address(index));
        }
        let restore_env = "[ ! -f .environment ] || { . ./.environment; cd \"$PWD\"; }";
        let script = format!("{restore_env}\n{script}");
        let bin = Path::new(BINARY).parent().unwrap();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("ip");
        stegcluster_fixtures::without_user_settings(&mut command)
            .args(["netns", "exec", &self.lan.spokes[index]])
            .args(["bash", "-c", &script])
            .current_dir(self.home(machine))
            .env("PATH", format!("{}:{path}", bin.display()))
            .env("NO_COLOR", "1")
            .env("HOME", self.home(machine))
            .envs(self.profile.iter().map(|profile| ("BASH_ENV", profile)))
            .stdin(Stdio::null());
        command
    }

    pub fn run(&self, machine: &str, script: &str) -> Output {
        let environment = self.home(machine).join(".environment");
        // `-a` exports every variable, so that `export -p` shows it.
        let script =
            format!("set -ea\n{script}\n{{ export -p; declare -f; }} > {}", environment.display());
        self.command(machine, &script).output().unwrap()
    }

    pub fn start_node(&mut self, machine: &str, script: &str) {
        let log = File::options().create(true).append(true).open(self.home(machine).join("log"));
        // `exec` replaces the shell, so that a signal to the process reaches the node.
        let mut command = self.command(machine, &format!("exec {}", script.trim_end_matches('&')));
        self.nodes.push((machine.to_owned(), command.stderr(log.unwrap()).spawn().unwrap()));
    }

    /// Stops the nodes on `machine` with SIGTERM. Returns true if all of them exit with code 0.
    pub fn stop_nodes(&mut self, machine: &str) -> bool {
        let mut is_clean = true;
        for (_, mut child) in self.nodes.extract_if(.., |(name, _)| name == machine) {
            let _ = kill_process(Pid::from_child(&child), Signal::TERM);
            is_clean &= child.wait().unwrap().success();
        }
        is_clean
    }

    fn join(&mut self) {
        let mut load = self.background.take().expect("a background command is running");
        let status = load.wait().unwrap();
        assert!(status.success(), "the background command exited with {status}: {}", self.logs());
    }

    pub fn logs(&self) -> String {
        let read = |machine| fs::read_to_string(self.home(machine).join("log"));
        MACHINES.iter().filter_map(|machine| read(machine).ok()).collect()
    }
}

impl Drop for Machines<'_> {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().map(|(_, child)| child).chain(&mut self.background) {
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
        for child in self.nodes.iter_mut().map(|(_, child)| child).chain(&mut self.background) {
            let _ = child.wait();
        }
    }
}

/// Runs the block on its machines, and compares what it prints with `expected`. Returns all output.
pub fn run(
    machines: &mut Machines<'_>,
    page: &str,
    block: &Block,
    expected: Option<&Block>,
) -> String {
    let line = block.line;
    let mut printed = String::new();
    // Exit codes 3 and 5 report on the cluster.
    let lenient = "set +e; trap '[[ $? = [35] ]] || exit' ERR\n";
    let script = format!("{}{}", if block.is("diagnoses") { lenient } else { "" }, block.text);
    if block.is("joins") {
        machines.join();
    }
    if block.is("stops") {
        assert!(MACHINES.iter().all(|machine| machines.stop_nodes(machine)), "{}", machines.logs());
    }
    let is_target =
        |machine: &&str| block.is(machine) || (block.is("all") && FOUNDERS.contains(machine));
    for machine in MACHINES.into_iter().filter(is_target) {
        if block.is("stays") {
            block.text.lines().for_each(|line| machines.start_node(machine, line));
        } else if block.is("beside") {
            let load = machines.command(machine, &block.text).spawn();
            machines.background = Some(load.unwrap());
        } else {
            let mut last = None;
            let is_expected = |output: &Output| {
                let stdout = String::from_utf8_lossy(&output.stdout);
                output.status.success()
                    && expected.is_none_or(|page| output_matches(&page.text, &stdout))
            };
            let mut attempt = || {
                let output = machines.run(machine, &script);
                let done = is_expected(&output);
                last = Some(output);
                done.then_some(())
            };
            let done = if block.is("until") { poll(TIMEOUT, attempt) } else { attempt() };
            let Some(last) = last else { unreachable!("it ran at least once") };
            let stderr = String::from_utf8_lossy(&last.stderr).into_owned();
            let stdout = String::from_utf8_lossy(&last.stdout);
            let logs = machines.logs();
            assert!(
                done.is_some(),
                "{page} line {line} on {machine}: {}\n{stdout}{stderr}\nexpected:\n{}\n{logs}",
                last.status,
                expected.map_or("", |expected| &expected.text)
            );
            if block.is("pastes") {
                for (machine, line) in MACHINES[1..].iter().zip(stdout.lines()) {
                    machines.start_node(machine, line);
                }
            }
            printed = printed + &stdout + &stderr;
        }
    }
    printed
}

/// Returns the documented output of `blocks[index]`.
pub fn expected_output(blocks: &[Block], index: usize) -> Option<&Block> {
    blocks.get(index + 1).filter(|next| next.language == "text" && next.words.is_empty())
}

/// Runs every block that specifies a machine. Returns the output of each.
fn run_page(machines: &mut Machines<'_>, name: &str, page: &str) -> Vec<String> {
    let blocks = blocks(page);
    let mut outputs = Vec::new();
    for (index, block) in blocks.iter().enumerate() {
        if block.language == "sh" && !block.words.is_empty() && !block.is("afresh") {
            outputs.push(run(machines, name, block, expected_output(&blocks, index)));
        } else if block.is("logged") {
            let logs = masked(&machines.logs());
            for line in masked(&block.text) {
                let found = logs.iter().any(|logged| logged.ends_with(&line));
                assert!(found, "{name} line {}: no node logged {line:?}", block.line);
            }
        }
    }
    outputs
}

fn on_three_machines(test: impl FnOnce(&mut Machines<'_>)) {
    on_machines(FOUNDERS.len(), &[], test);
}

/// Runs `test` on `count` fresh machines. Skips it if the usual tools, the other `tools` or
/// namespaces are unavailable.
pub fn on_machines(count: usize, tools: &[&str], test: impl FnOnce(&mut Machines<'_>)) {
    let _lock = serial_lock();
    let has = |tool: &&str| Command::new(tool).arg("--version").output().is_ok();
    if let Some(missing) = TOOLS.iter().chain(tools).find(|tool| !has(tool)) {
        return skip(&format!("{missing} is not installed"));
    }
    let lan = match Lan::with_hosts("guide", count) {
        Ok(lan) => lan,
        Err(reason) => return skip_without_lan(&reason),
    };
    let dir = TempDir::new().unwrap();
    let mut machines =
        Machines { lan: &lan, profile: None, dir, nodes: Vec::new(), background: None };
    for machine in &MACHINES[..count] {
        fs::create_dir(machines.home(machine)).unwrap();
        fs::write(machines.home(machine).join("photo.jpg"), PHOTO).unwrap();
    }
    test(&mut machines);
}

#[test]
fn getting_started_examples_work() {
    on_three_machines(|machines| {
        let commands = run_page(machines, "GETTING_STARTED.md", GETTING_STARTED).len();
        assert!(commands >= 16, "only {commands} blocks of commands were found");

        // With its certificate, a laptop that has lost its data needs no invitation.
        assert!(machines.stop_nodes("n3"));
        assert!(machines.run("n3", "rm -r ~/.local/share/stegcluster").status.success());
        machines.start_node("n3", "stegcluster serve");
        let script =
            "stegcluster status --json | jq -e '.can_lose == 1 and .nodes[2].raft_id == 4'";
        let is_back = poll(TIMEOUT, || machines.run("n3", script).status.success().then_some(()));
        assert!(is_back.is_some(), "{}", machines.logs());
    });
}

#[test]
fn readme_examples_work_in_their_order_without_a_warning() {
    on_machines(1, &[], |machines| {
        let assets = concat!(env!("CARGO_MANIFEST_DIR"), "/assets");
        std::os::unix::fs::symlink(assets, machines.home("n1").join("assets")).unwrap();
        let outputs = run_page(machines, "README.md", README);
        assert!(outputs.len() >= 9, "only {} blocks of commands were found", outputs.len());
        let script = "stegcluster status --json | jq -e '.warnings == []'; cat serve.log";
        let last = machines.run("n1", script);
        assert!(last.status.success(), "{last:?}");
        let logs = [machines.logs(), String::from_utf8(last.stdout).unwrap()];
        for line in outputs.iter().chain(&logs).flat_map(|text| text.lines()) {
            // The deployment guide wants every election at the level WARN.
            assert!(
                !line.to_lowercase().contains("warn") || line.contains("won election"),
                "{line}"
            );
        }
    });
}

/// The script checks its own results.
#[test]
fn demo_passes() {
    let _lock = serial_lock();
    if Command::new("jpegtran").arg("-version").output().is_err() {
        return skip("jpegtran is not installed");
    }
    let dir = TempDir::new().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/demo.sh");
    let output = Command::new(script).arg(BINARY).arg(dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(dir.path().join("leak.html").exists());
}

#[test]
fn learn_raft_examples_work() {
    on_three_machines(|machines| {
        let commands = run_page(machines, "LEARN_RAFT.md", LEARN_RAFT).len();
        assert!(commands >= 12, "only {commands} blocks of commands were found");
    });
}
