//! Runs the shell examples of the documentation on hosts in network namespaces, and compares
//! their output with the documented output. Numbers are ignored. To update a page, copy its output
//! from a run with `--nocapture` and the static binary.
//!
//! Attributes after `sh` in a code fence control where and how the block runs:
//!
//! - `n1` to `n3`: the machines. `all` stands for all three.
//! - `stays`: starts a node, which keeps running. The block has one line, or one for each machine.
//! - `stops`: first stop all nodes.
//! - `pastes`: each printed line starts a node on the next machine, from `n2` on.
//! - `beside`: the command is a load, which runs in the background during the next `sh` block.
//! - `until`: repeat the block until it prints the content of the next `text` block.
//! - `diagnoses`: `status` may exit with 5, because there is no quorum.
//!
//! In a `text` block, a line `…` stands for any lines.
//!
//! All commands on one machine share variables, functions and the current directory, as in one
//! terminal.

use std::fs;

use stegcluster_fixtures::known_command;
use tempfile::TempDir;

use crate::pages::{Block, blocks};
use crate::support::machines::{FOUNDERS, Machines, on_machines, static_binary};
use crate::support::{BINARY, TIMEOUT, poll, serial_lock};

const README: &str = include_str!("../../../README.md");
const CLUSTER: &str = include_str!("../../../docs/cluster.md");
const LEARN_RAFT: &str = include_str!("../../../docs/learn-raft.md");

/// Output fragments that must match exactly, including their numbers.
const EXACT_OUTPUT: [&str; 5] =
    ["PASS: all", "lost 0,", "duplicated 0", "can lose 1 more", r#""can_lose":1"#];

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
    let page = &block.text;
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

/// A block of commands, with the output that its page shows.
struct Example<'a> {
    commands: &'a Block,
    output: Option<&'a Block>,
}

impl Example<'_> {
    fn machines(&self) -> impl Iterator<Item = &'static str> {
        FOUNDERS.into_iter().filter(|machine| self.commands.is(machine) || self.commands.is("all"))
    }

    fn matches(&self, stdout: &str) -> bool {
        self.output.is_none_or(|page| output_matches(page, stdout))
    }

    #[allow(clippy::print_stderr, reason = "the source of the pages' example output")]
    fn assert_output(&self, machines: &Machines, stdout: &str) {
        eprintln!("---- {}{stdout}", self.commands.text);
        let expected = self.output.map_or("", |page| &page.text);
        let line = self.commands.line;
        let logs = machines.logs();
        assert!(self.matches(stdout), "line {line} of the section expects:\n{expected}\n{logs}");
    }

    fn start_nodes(&self, machines: &mut Machines) {
        for (machine, line) in self.machines().zip(self.commands.text.lines().cycle()) {
            // Only standard error goes to the log.
            machines.start_node(machine, &format!("{line} >&2"));
        }
        poll(TIMEOUT, || self.matches(&machines.logs()).then_some(()));
        self.assert_output(machines, &machines.logs());
    }

    /// Starts the load in the background, and waits for its first record.
    fn start_load(&self, machines: &mut Machines) {
        let machine = self.machines().next().unwrap();
        let command = self.commands.text.trim();
        machines.start_background(machine, &format!("exec {command} > load.txt"));
        let has_records = "stegcluster status --json | jq -e 'any(.nodes[]; .test_records > 0)'";
        machines.wait(machine, has_records, 0, &[]);
    }

    fn finish_load(&self, machines: &mut Machines) {
        machines.join_background();
        let home = machines.home(self.machines().next().unwrap());
        self.assert_output(machines, &fs::read_to_string(home.join("load.txt")).unwrap());
    }

    /// Runs the commands to their end, and asserts that they print no warning.
    fn run(&self, machines: &mut Machines, machine: &str) {
        let mut script = self.commands.text.clone();
        if self.commands.is("diagnoses") {
            script = format!("{} || [ $? = 5 ]", script.trim());
        }
        let mut last = None;
        poll(TIMEOUT, || {
            let output = last.insert(machines.run(machine, &script));
            let stdout = String::from_utf8_lossy(&output.stdout);
            let has_passed = output.status.success() && self.matches(&stdout);
            (has_passed || !self.commands.is("until")).then_some(())
        });
        let output = last.expect("it ran at least once");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let printed = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{machine}: {script}{printed}\n{}", machines.logs());
        self.assert_output(machines, &stdout);
        assert_no_warning(&printed);
        if self.commands.is("pastes") {
            for (machine, line) in FOUNDERS[1..].iter().zip(stdout.lines()) {
                machines.start_node(machine, line);
            }
        }
    }
}

/// Ignores the warnings about what this machine lacks, such as Landlock.
#[track_caller]
fn assert_no_warning(text: &str) {
    let mut lines = text.lines().filter(|line| !line.contains("machine_lacks="));
    assert!(!lines.any(|line| line.to_lowercase().contains("warn")), "{text}");
}

/// Returns the `sh` blocks that name a machine.
fn examples(blocks: &[Block]) -> impl Iterator<Item = Example<'_>> {
    let is_output = |block: &&Block| block.language == "text" && block.words.is_empty();
    let runnable = blocks.iter().enumerate();
    let runnable = runnable.filter(|(_, block)| block.language == "sh" && !block.words.is_empty());
    runnable.map(move |(index, commands)| Example {
        commands,
        output: blocks.get(index + 1).filter(is_output),
    })
}

/// Adapts the commands in `text` to the binary under test.
fn for_this_build(text: &str) -> String {
    match static_binary() {
        Some(_) => text.to_owned(),
        // A development build cannot be installed on other machines. It also needs a minute for
        // the whole load, which `deployment_guide` already sends.
        None => text.replace("invite --install", "invite").replace("--reqs 200", "--reqs 20"),
    }
}

/// Runs the examples in `text`, of which there must be some.
fn run_examples(machines: &mut Machines, text: &str) {
    let blocks = blocks(&for_this_build(text));
    assert!(examples(&blocks).next().is_some(), "no example in {text}");
    let mut load = None;
    for example in examples(&blocks) {
        if example.commands.is("stops") {
            stop_nodes(machines);
        }
        if example.commands.is("beside") {
            example.start_load(machines);
            load = Some(example);
            continue;
        }
        if example.commands.is("stays") {
            example.start_nodes(machines);
        } else {
            example.machines().for_each(|machine| example.run(machines, machine));
        }
        if let Some(load) = load.take() {
            load.finish_load(machines);
        }
    }
}

/// Returns the text from the heading `title` to the next heading of any level.
pub fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let mut sections = page.split("\n##").map(|text| text.trim_start_matches(['#', ' ']));
    sections.find(|text| text.lines().next() == Some(title)).expect(title)
}

/// Makes the home directory of n1 look like a clone.
fn link_assets(machines: &Machines) {
    let assets = concat!(env!("CARGO_MANIFEST_DIR"), "/assets");
    std::os::unix::fs::symlink(assets, machines.home("n1").join("assets")).unwrap();
}

fn stop_nodes(machines: &mut Machines) {
    assert!(FOUNDERS.iter().all(|machine| machines.stop_nodes(machine)), "{}", machines.logs());
}

/// Stops the nodes, and gives the machines the addresses 192.168.43.11 to 192.168.43.13.
fn move_to_another_network(machines: &mut Machines) {
    stop_nodes(machines);
    for (machine, number) in FOUNDERS.iter().zip(11..) {
        machines.set_address(machine, &format!("192.168.43.{number}"));
    }
}

/// A new section with commands needs a test below.
#[test]
fn every_block_is_run() {
    let readme = ["Trace a leak", "Hide a file"];
    let cluster =
        ["Three laptops", "Test the failover", "Invite laptops", "The next day", "New addresses"];
    // The README's four commands have no tag.
    for (page, titles, untagged) in [(README, &readme[..], 1), (CLUSTER, &cluster[..], 0)] {
        let tested = titles.iter().map(|title| examples(&blocks(section(page, title))).count());
        let is_for_us = |block: &&Block| block.language == "sh" && !block.text.starts_with("make ");
        assert_eq!(tested.sum::<usize>() + untagged, blocks(page).iter().filter(is_for_us).count());
    }
}

/// Returns the README's commands `serve`, `status`, `bench` and `failover-drill`.
fn four_commands() -> [String; 4] {
    let text = for_this_build(&blocks(README)[1].text);
    text.lines().map(str::to_owned).collect::<Vec<_>>().try_into().unwrap()
}

/// Runs the README's commands after `serve`.
fn check_load_and_drill(machines: &Machines, machine: &str) {
    let [_, status, bench, drill] = four_commands();
    machines.wait(machine, &status, 0, &["healthy: ", "can lose 1 more"]);
    assert_no_warning(&machines.check(machine, &bench, 0, &["PASS: all"]));
    assert_no_warning(&machines.check(machine, &drill, 0, &["PASS: 5/5", "lost 0,"]));
}

#[test]
fn readme_works_on_one_machine() {
    on_machines(1, &[], |machines| {
        link_assets(machines);
        let serve = "stegcluster serve --local 3";
        assert!(README.contains(serve));
        machines.start_node("n1", serve);
        check_load_and_drill(machines, "n1");
        for title in ["Trace a leak", "Hide a file"] {
            run_examples(machines, section(README, title));
        }
        assert!(machines.stop_nodes("n1"));
        assert_no_warning(&machines.logs());
        machines.check("n1", "stegcluster trace try/leak.jpg", 0, &["the copy made for Ida"]);
    });
}

#[test]
fn readme_works_on_three_laptops_and_traces_the_next_day() {
    on_machines(3, &[], |machines| {
        link_assets(machines);
        let [serve, ..] = four_commands();
        let start = |machines: &mut Machines, line: &str| {
            for machine in FOUNDERS {
                machines.start_node(machine, &line.replace("--id n1", &format!("--id {machine}")));
            }
            machines.wait_formed();
        };
        start(machines, &serve);
        check_load_and_drill(machines, "n2");
        run_examples(machines, section(README, "Trace a leak"));

        move_to_another_network(machines);
        start(machines, &serve.replace("10.0.0.", "192.168.43.1"));
        assert_eq!(machines.wait_healthy("n1").warnings, [""; 0]);
        machines.check("n1", "stegcluster trace try/leak.jpg", 0, &["the copy made for Ida"]);
    });
}

#[test]
fn readme_hides_without_a_node_and_traces_with_a_running_one() {
    on_machines(1, &[], |machines| {
        link_assets(machines);
        run_examples(machines, section(README, "Hide a file"));
        fs::remove_dir_all(machines.home("n1").join("try")).unwrap();
        machines.start_node("n1", "stegcluster serve --init");
        machines.wait_healthy("n1");
        run_examples(machines, section(README, "Trace a leak"));
        assert_no_warning(&machines.logs());
    });
}

#[test]
fn listed_laptops_restart_and_follow_new_addresses() {
    on_machines(3, &[], |machines| {
        run_examples(machines, section(CLUSTER, "Three laptops"));
        run_examples(machines, section(CLUSTER, "The next day"));
        machines.wait_formed();
        move_to_another_network(machines);
        run_examples(machines, section(CLUSTER, "New addresses"));
        machines.wait_formed();
    });
}

#[test]
fn invited_laptops_form_a_cluster_without_a_warning() {
    on_machines(3, &[], |machines| {
        run_examples(machines, section(CLUSTER, "Invite laptops"));
        assert_no_warning(&machines.logs());
        machines.wait_formed();
        assert_eq!(machines.wait_healthy("n1").warnings, [""; 0]);
    });
}

#[test]
fn four_tests_work_as_documented() {
    on_machines(3, &[], |machines| {
        run_examples(machines, section(CLUSTER, "Three laptops"));
        run_examples(machines, section(CLUSTER, "Test the failover"));
        assert!(machines.home("n2").join("drill.html").exists());
    });
}

/// The script checks its own results. `.ci/run` runs the demo with all tools.
#[test]
fn demo_passes_without_its_optional_tools_and_says_so() {
    const NEEDED: &str = "bash cat cmp cp dirname env grep mkdir mktemp printenv rm seq sleep tee";
    let _lock = serial_lock();
    let dir = TempDir::new().unwrap();
    let demo = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/scripts/demo.sh");
    let script = format!(r#"mkdir bin; ln -s $(type -P {NEEDED}) bin; PATH=$PWD/bin "$@""#);
    let mut shell = known_command("bash");
    shell.args(["-ec", &script, "bash", demo, BINARY, "."]).current_dir(&dir);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(dir.path().join("leak.html").exists() && dir.path().join("drill.html").exists());
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("these tools are missing: curl djpeg jpegtran."), "{text}");

    let export = text.lines().find(|line| line.contains("export PATH=")).unwrap();
    let found =
        known_command("bash").args(["-c", &format!("{export}; type -P stegcluster")]).output();
    assert_eq!(String::from_utf8_lossy(&found.unwrap().stdout).trim(), BINARY);
}

/// A browser test plays the exercises.
#[test]
fn learn_raft_examples_work() {
    assert!(examples(&blocks(LEARN_RAFT)).count() >= 2);
    on_machines(1, &[], |machines| run_examples(machines, LEARN_RAFT));
}
