//! Runs the shell examples of the documentation on hosts in network namespaces, and compares
//! their output with the documented output. Numbers are ignored. To update a page, copy its output
//! from a run with `--nocapture` and the static binary.
//!
//! Attributes after `sh` in a code fence control where and how the block runs:
//!
//! - `n1` to `n5`: the machine. `all` stands for the first three.
//! - `stays`: each line starts a node, which keeps running. With `all`, a block of three lines has one for each machine.
//! - `stops`: first stop all nodes.
//! - `pastes`: each printed line starts a node on the next machine, from `n2` on.
//! - `afresh`: only for machines without a cluster, so a run of the whole page leaves it out.
//! - `beside`: the command runs in the background while the next blocks run.
//! - `joins`: first wait for the background command to exit.
//! - `until`: repeat the block until it prints the content of the next `text` block.
//! - `diagnoses`: `status` may exit with 3.
//!
//! In a `text` block, a line `…` stands for any lines. Of a block `text begins`, only the first line must match.
//!
//! A block that begins with `text as logged by n2` lists messages that must be in the logs.
//!
//! All commands on one machine share variables, functions and the current directory, as in one terminal.

use std::process::{Command, Output};

use stegcluster_fixtures::has_tools;
use tempfile::TempDir;

use crate::machines::{FOUNDERS, MACHINES, Machines, on_machines, static_binary};
use crate::pages::{Block, blocks};
use crate::support::{BINARY, TIMEOUT, poll, serial_lock};

pub const GETTING_STARTED: &str = include_str!("../../docs/cluster.md");
const README: &str = include_str!("../../README.md");
const LEARN_RAFT: &str = include_str!("../../docs/learn-raft.md");

/// Output fragments that must match exactly, including their numbers.
const EXACT_OUTPUT: [&str; 6] = [
    "failed 0 ",
    "lost 0,",
    "duplicated 0",
    "0 records not linearizable",
    "can lose 1 more",
    r#""can_lose":1"#,
];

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
        // A table shows a long time in seconds.
        if out == "ms" { "s".to_owned() } else { out }
    };
    let line = |line: &str| line.split_whitespace().map(word).collect::<Vec<_>>().join(" ");
    text.lines().map(line).collect()
}

fn output_matches(block: &Block, stdout: &str) -> bool {
    let page = match block.text.split_once('\n') {
        Some((first, _)) if block.is("begins") => &format!("{first}\n…"),
        _ => &block.text,
    };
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

/// Runs the block on its machines, and compares what it prints with `expected`. Returns all output.
#[allow(clippy::print_stderr, reason = "the source of the pages' example output")]
pub fn run(machines: &mut Machines, page: &str, block: &Block, expected: Option<&Block>) -> String {
    let line = block.line;
    let mut printed = String::new();
    // Exit code 3 reports a degraded cluster.
    let lenient = "set +e; trap '[[ $? = 3 ]] || exit' ERR\n";
    let script = format!("{}{}", if block.is("diagnoses") { lenient } else { "" }, block.text);
    if block.is("joins") {
        machines.join_background();
    }
    if block.is("stops") {
        assert!(MACHINES.iter().all(|machine| machines.stop_nodes(machine)), "{}", machines.logs());
    }
    let is_target =
        |machine: &&str| block.is(machine) || (block.is("all") && FOUNDERS.contains(machine));
    let lines = Vec::from_iter(block.text.lines());
    for (index, machine) in MACHINES.into_iter().filter(is_target).enumerate() {
        if block.is("stays") && block.is("all") && lines.len() == FOUNDERS.len() {
            machines.start_node(machine, lines[index]);
        } else if block.is("stays") {
            lines.iter().for_each(|line| machines.start_node(machine, line));
        } else if block.is("beside") {
            machines.start_background(machine, &block.text);
        } else {
            let mut last = None;
            let is_expected = |output: &Output| {
                let stdout = String::from_utf8_lossy(&output.stdout);
                output.status.success() && expected.is_none_or(|page| output_matches(page, &stdout))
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
            eprintln!("---- {page} line {line} on {machine}\n{stdout}");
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
    blocks
        .get(index + 1)
        .filter(|next| next.language == "text" && (next.words.is_empty() || next.is("begins")))
}

/// Runs every block that specifies a machine. Returns the output of each.
fn run_page(machines: &mut Machines, name: &str, page: &str) -> Vec<String> {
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

#[test]
fn getting_started_examples_work() {
    on_machines(3, &[], |machines| {
        let commands = run_page(machines, "cluster.md", GETTING_STARTED).len();
        assert!(commands >= 16, "only {commands} blocks of commands were found");

        // With the secret file, a laptop that has lost its data needs no invitation.
        assert!(machines.stop_nodes("n3"));
        assert!(machines.run("n3", "rm -r ~/.local/share/stegcluster").status.success());
        machines.start_node("n3", "stegcluster serve --id n3");
        let script =
            "stegcluster status --json | jq -e '.can_lose == 1 and .nodes[2].raft_id == 4'";
        let is_back = poll(TIMEOUT, || machines.run("n3", script).status.success().then_some(()));
        assert!(is_back.is_some(), "{}", machines.logs());
    });
}

/// Runs a part of the README on fresh machines, and asserts that nothing warns. Returns the number of blocks.
fn run_readme(machines: &mut Machines, text: &str) -> usize {
    let assets = concat!(env!("CARGO_MANIFEST_DIR"), "/assets");
    std::os::unix::fs::symlink(assets, machines.home("n1").join("assets")).unwrap();
    let outputs = run_page(machines, "README.md", text);
    for line in outputs.iter().chain([&machines.logs()]).flat_map(|text| text.lines()) {
        assert!(!line.to_lowercase().contains("warn"), "{line}");
    }
    outputs.len()
}

/// Returns the README, as far as the binary under test can run it.
fn readme() -> String {
    match static_binary() {
        Some(_) => README.to_owned(),
        // A development build cannot be installed on other machines. It also needs a minute for
        // the whole load, which `deployment_guide` already sends.
        None => README.replace("invite --install", "invite").replace("--reqs 200", "--reqs 20"),
    }
}

#[test]
fn readme_five_commands_work_with_the_list() {
    let readme = readme();
    let section = readme.split("\n## ").find(|it| it.starts_with("Five commands")).unwrap();
    let section = section.replace("sh n1 stays", "sh").replace(" afresh", "");
    on_machines(3, &[], |machines| assert_eq!(run_page(machines, "README.md", &section).len(), 5));
}

#[test]
fn readme_examples_work_in_their_order_without_a_warning() {
    on_machines(3, &[], |machines| {
        assert_eq!(run_readme(machines, &readme()), 9);
        machines.wait_formed();
        assert_eq!(machines.wait_healthy("n1").warnings, [""; 0]);
    });
}

#[test]
fn readme_sections_about_images_depend_on_no_other() {
    for (title, block_count) in [("Hide a file", 1), ("Trace a leak", 2)] {
        let section = README.split("\n## ").find(|section| section.starts_with(title)).unwrap();
        on_machines(1, &[], |machines| {
            assert_eq!(run_readme(machines, &section.replace(" afresh", "")), block_count);
        });
    }
}

/// The script checks its own results.
#[test]
fn demo_passes() {
    let _lock = serial_lock();
    if !has_tools(&["jpegtran", "djpeg", "cjpeg"]) {
        return;
    }
    let dir = TempDir::new().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/scripts/demo.sh");
    let output = Command::new(script).arg(BINARY).arg(dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(dir.path().join("leak.html").exists() && dir.path().join("drill.html").exists());
}

#[test]
fn learn_raft_examples_work() {
    on_machines(3, &[], |machines| {
        let commands = run_page(machines, "learn-raft.md", LEARN_RAFT).len();
        assert!(commands >= 12, "only {commands} blocks of commands were found");
    });
}
