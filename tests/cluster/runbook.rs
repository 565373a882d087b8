//! Runs every procedure of RUNBOOK.md and operate.md on the machines of `guide`. Each must end in
//! `healthy`. The faults are in `runbook/scenarios.md`, which also explains its format.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::guide::{GETTING_STARTED, expected_output, run};
use crate::machines::{FOUNDERS, Machines, on_machines};
use crate::pages::{Block, blocks};
use crate::support::{TIMEOUT, poll};

const PAGES: [&str; 2] = ["RUNBOOK.md", "operate.md"];
const SCENARIOS: &str = "tests/cluster/runbook/scenarios.md";
const PROFILE: &str = "tests/cluster/runbook/profile.sh";
const MACHINES: usize = 5;

/// Makes the long examples shorter. `drills` tests each fault.
const SHORTER: [(&str, &str); 4] = [
    ("--faults all --iterations 10", "--faults crash --iterations 1"),
    ("--iterations 5", "--iterations 1"),
    ("--reqs 200", "--reqs 5"),
    ("--rate 300 --duration 60s", "--rate 30 --duration 1s"),
];

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The part of a page from one heading to the next.
struct Section {
    level: usize,
    title: String,
    prose: String,
    blocks: Vec<Block>,
}

impl Section {
    /// Returns the title in the form of a link's anchor.
    fn anchor(&self) -> String {
        self.title.to_lowercase().replace(' ', "-")
    }

    /// Returns the positions of the `sh` blocks.
    fn commands(&self) -> Vec<usize> {
        (0..self.blocks.len()).filter(|index| self.blocks[*index].language == "sh").collect()
    }

    /// Returns the first cell of each row in the tables that say what to do.
    fn advice_rows(&self) -> Vec<&str> {
        let is_advice = |table: &&str| {
            let header = table.lines().next().unwrap_or_default();
            header.ends_with("| do |") || header.contains("| what to do")
        };
        let rows = self.prose.split("\n\n").filter(is_advice).flat_map(|it| it.lines().skip(2));
        rows.filter_map(|row| row.split('|').nth(1)).map(str::trim).collect()
    }
}

fn sections(page: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut blocks = blocks(page).into_iter();
    let mut is_code = false;
    for line in page.lines() {
        if line.starts_with("```") {
            is_code = !is_code;
            if is_code {
                sections.last_mut().unwrap().blocks.extend(blocks.next());
            }
        } else if !is_code && line.starts_with('#') {
            let (marks, title) = line.split_once(' ').unwrap();
            let title = title.to_owned();
            let level = marks.len();
            sections.push(Section { level, title, prose: String::new(), blocks: Vec::new() });
        } else if !is_code {
            sections.last_mut().unwrap().prose += &format!("{line}\n");
        }
    }
    sections
}

/// Returns the section that a `follow`, `covers` or `explains` block refers to.
fn target(block: &Block) -> Section {
    let (page, anchor) = block.words[0].split_once('#').unwrap();
    let mut sections = sections(&read(&format!("docs/{page}"))).into_iter();
    let section = sections.find(|section| section.anchor() == anchor);
    section.unwrap_or_else(|| panic!("{SCENARIOS} line {}: no such section", block.line))
}

/// Returns the positions of the commands in `section` that a `follow` block runs.
fn followed(block: &Block, section: &Section) -> Vec<usize> {
    let commands = section.commands();
    let numbers = block.words[1..].iter().map(|word| word.parse::<usize>().unwrap());
    let chosen: Vec<usize> = numbers.map(|number| commands[number - 1]).collect();
    if chosen.is_empty() { commands } else { chosen }
}

fn follow(machines: &mut Machines, block: &Block) {
    let mut section = target(block);
    for example in &mut section.blocks {
        for (long, short) in SHORTER {
            example.text = example.text.replace(long, short);
        }
        let file = machines.home("n1").join("example").with_extension(&example.language);
        fs::write(file, &example.text).unwrap();
    }
    let page = &block.words[0];
    let mut printed = String::new();
    for index in followed(block, &section) {
        let expected = expected_output(&section.blocks, index);
        printed += &run(machines, page, &section.blocks[index], expected);
    }
    for part in block.text.lines() {
        assert!(printed.contains(part), "{page} did not print {part:?}:\n{printed}");
    }
}

fn assert_healthy(machines: &Machines, procedure: &str) {
    let check = || machines.run("n1", "stegcluster status; commit");
    let is_healthy = || {
        let output = check();
        (output.status.success() && output.stdout.starts_with(b"healthy: ")).then_some(())
    };
    if poll(TIMEOUT, is_healthy).is_none() {
        let output = check();
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        panic!("\"{procedure}\" does not end in healthy:\n{printed}\n{}", machines.logs());
    }
}

/// Kills all processes in these network namespaces when it is dropped.
struct Processes(Vec<String>);

impl Drop for Processes {
    fn drop(&mut self) {
        for netns in &self.0 {
            let Ok(listed) = Command::new("ip").args(["netns", "pids", netns]).output() else {
                continue;
            };
            let listed = String::from_utf8_lossy(&listed.stdout);
            for pid in listed.lines().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
                // Ignore errors: the process may have exited already.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

/// Prepares the machines as in cluster.md, and runs the procedures of the scenario `name`.
#[allow(clippy::print_stderr, reason = "shown by the test harness, for a failed test only")]
fn run_scenario(name: &str, tools: &[&str]) {
    let scenarios = sections(&read(SCENARIOS));
    // The profile finds a supervised node through this file.
    if !stegcluster_fixtures::has_kernel_file("/proc/thread-self/children") {
        return;
    }
    let start = scenarios.iter().position(|section| section.title == name).unwrap();
    on_machines(MACHINES, tools, |machines| {
        let _processes = Processes(machines.lan().spokes.clone());
        machines.profile = Some(path(PROFILE));
        let (_, setup) = GETTING_STARTED.split_once("\n## TLS and tokens").unwrap();
        let setup = blocks(setup).into_iter().take_while(|block| !block.is("stays"));
        for block in setup.filter(|block| !block.words.is_empty()) {
            run(machines, "cluster.md", &block, None);
        }
        for machine in FOUNDERS {
            machines.check(machine, "echo 'data_dir: data/{id}' >> cluster.yaml", 0, &[]);
        }
        for procedure in scenarios[start + 1..].iter().take_while(|section| section.level == 3) {
            eprintln!("{name}: {}", procedure.title);
            for (index, block) in procedure.blocks.iter().enumerate() {
                if block.language == "sh" {
                    run(machines, SCENARIOS, block, expected_output(&procedure.blocks, index));
                } else if block.language == "follow" {
                    follow(machines, block);
                }
            }
            assert_healthy(machines, &procedure.title);
        }
    });
}

/// Defines a test for each scenario, with the tools that it needs besides the usual ones.
macro_rules! scenarios {
    ($($name:ident $($tool:literal)*,)*) => {
        const TESTS: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            run_scenario(stringify!($name), &[$($tool),*]);
        })*
    };
}

scenarios! {
    outages,
    faulty_nodes,
    daily_work,
    certificates,
    members,
    laptops,
    lost_data,
    diverged_ledgers,
    without_certificates,
    drill_and_measure,
    prometheus "prometheus",
    nginx "nginx",
    haproxy "haproxy",
}

/// Returns what `section` asks an operator to do, and no block of `claims` runs.
fn untested(section: &Section, claims: &[&Block]) -> Vec<String> {
    let of_kind = |kind: &'static str| claims.iter().filter(move |claim| claim.language == kind);
    let mut gaps = Vec::new();
    let is_procedure = section.prose.contains("**Do:**");
    if claims.iter().all(|claim| is_procedure && claim.language == "explains") {
        gaps.push("no scenario runs this section".to_owned());
    }
    let run: BTreeSet<usize> = of_kind("follow").flat_map(|it| followed(it, section)).collect();
    for (index, block) in section.blocks.iter().enumerate() {
        let has_prompt = block.text.lines().any(|line| line.starts_with("$ "));
        let is_run = run.contains(&index) && !block.words.is_empty();
        if has_prompt || (block.language == "sh" && !is_run) {
            gaps.push(format!("no scenario runs the commands in line {}", block.line));
        }
    }
    let covered: Vec<&str> = of_kind("covers").flat_map(|claim| claim.text.lines()).collect();
    let rows = section.advice_rows().into_iter().filter(|row| !covered.contains(row));
    gaps.extend(rows.map(|row| format!("no scenario covers the row {row}")));
    gaps
}

#[test]
fn every_procedure_has_a_scenario() {
    let scenarios = sections(&read(SCENARIOS));
    let mut scenario = "";
    let mut claims = Vec::new();
    for section in &scenarios {
        if section.level < 3 {
            scenario = &section.title;
        }
        let is_claim = |it: &&Block| ["follow", "covers", "explains"].contains(&&*it.language);
        for claim in section.blocks.iter().filter(is_claim) {
            target(claim);
            let location = format!("{SCENARIOS} line {}", claim.line);
            if let ("covers", Some(test)) = (&*claim.language, claim.words.get(1)) {
                let (module, name) = test.split_once("::").unwrap();
                let source = read(&format!("tests/cluster/{module}.rs"));
                assert!(source.contains(&format!("\nfn {name}(")), "{location}: no {test}");
            } else if claim.language != "explains" {
                let is_run = section.level == 3 && TESTS.contains(&scenario);
                assert!(is_run, "{location}: no test runs this");
            }
            claims.push(claim);
        }
    }
    let mut gaps = Vec::new();
    for page in PAGES {
        for section in sections(&read(&format!("docs/{page}"))) {
            let link = format!("{page}#{}", section.anchor());
            let own: Vec<&Block> =
                claims.iter().copied().filter(|it| it.words[0] == link).collect();
            gaps.extend(untested(&section, &own).iter().map(|gap| format!("{link}: {gap}")));
        }
    }
    assert!(gaps.is_empty(), "add these to {SCENARIOS}:\n{}", gaps.join("\n"));
}

#[test]
fn each_kind_of_untested_procedure_is_found() {
    let explains = "```explains a#b\n```\n";
    let follows_first = "```follow a#b 1\n```\n";
    let table = "\n| code | do |\n|---|---|\n| 0 | start it |\n";
    let commands = "```sh n1\na\n```\n";
    let two_commands = commands.repeat(2);
    for (text, claims, gaps) in [
        ("Restart it.\n", "", 1),
        ("Nodes restart.\n", explains, 0),
        ("**Do:** restart it.\n", explains, 1),
        ("```\n$ a\n```\n", explains, 1),
        ("```sh\na\n```\n", follows_first, 1),
        (commands, explains, 1),
        (commands, follows_first, 0),
        (two_commands.as_str(), follows_first, 1),
        (table, explains, 1),
        (table, "```covers a#b\n0\n```\n", 0),
    ] {
        let section = &sections(&format!("# B\nText.\n{text}"))[0];
        let claims = blocks(claims);
        assert_eq!(untested(section, &Vec::from_iter(&claims)).len(), gaps, "{text}");
    }
}
