//! Checks the rules of `docs/stability.md` for every command, also for new ones.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Arg, Command};
use serde_json::Value;
use stegcluster::{exit, reference};

use crate::cli::stdout;
use crate::workspace::Workspace;

/// These commands run in a supervisor or a container, which reads only their exit code.
const SUPERVISED: [&str; 2] = ["serve", "healthcheck"];

/// Each flag that several commands have, and words that its help has in all of them. A new command
/// must use such a flag for the same purpose, or else choose another name.
const SHARED_FLAGS: [(&str, &[&str]); 33] = [
    ("allow-outage", &["quorum"]),
    ("bits", &["bits per sample"]),
    ("ca", &["the CA"]),
    ("clients", &["number of clients"]),
    ("cluster-secret-file", &["secret"]),
    ("config", &["cluster.yaml"]),
    ("cover", &["cover"]),
    ("data-dir", &["data directory"]),
    ("for", &["recipient"]),
    ("force", &["overwrite"]),
    ("format", &["jpeg"]),
    ("id", &["node's name"]),
    ("init", &["begin a ledger"]),
    ("json", &["JSON"]),
    ("keep", &["local nodes"]),
    ("listen", &["for clients"]),
    ("local", &["nodes on this machine"]),
    ("metadata", &["metadata to keep"]),
    ("method", &["steganography method"]),
    ("out", &["write", "output"]),
    ("passphrase", &["ask for the passphrase"]),
    ("passphrase-file", &["passphrase"]),
    ("peers", &["all nodes"]),
    ("raft-listen", &["for peers"]),
    ("recursive", &["subdirectories"]),
    ("report", &["web page"]),
    ("robust", &["robust", "survive"]),
    ("seed", &["seed"]),
    ("servers", &["nodes"]),
    ("stale", &["without a quorum"]),
    ("timeout", &["how long to wait"]),
    ("token-file", &["token"]),
    ("wait", &["wait"]),
];
/// Shared flags whose name says all.
const GENERIC_FLAGS: [&str; 4] = ["help", "valid-for", "verbose", "yes"];

/// Returns each command that does work, with its whole name, such as `backup create`.
fn commands() -> Vec<(String, Command)> {
    let mut commands = Vec::new();
    for command in reference::public_command().get_subcommands() {
        let name = command.get_name();
        if !command.has_subcommands() {
            commands.push((name.to_owned(), command.clone()));
        }
        commands.extend(
            command.get_subcommands().map(|it| (format!("{name} {}", it.get_name()), it.clone())),
        );
    }
    commands
}

/// Returns the flags that the help shows, by their name, each with its command.
fn flags() -> BTreeMap<String, Vec<(String, Arg)>> {
    let mut flags = BTreeMap::<_, Vec<_>>::new();
    for (name, command) in commands() {
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            if let Some(long) = arg.get_long() {
                flags.entry(long.to_owned()).or_default().push((name.clone(), arg.clone()));
            }
        }
    }
    flags
}

fn help(arg: &Arg) -> String {
    arg.get_help().map(ToString::to_string).unwrap_or_default().to_lowercase()
}

#[test]
fn each_flag_has_one_meaning() {
    let mut errors = Vec::new();
    let mut long_by_short = BTreeMap::new();
    for (flag, uses) in flags() {
        let meaning = SHARED_FLAGS.iter().find(|(name, _)| *name == flag);
        if uses.len() > 1 && meaning.is_none() && !GENERIC_FLAGS.contains(&flag.as_str()) {
            errors.push(format!("add --{flag} to SHARED_FLAGS"));
        }
        for (command, arg) in &uses {
            if meaning.is_some_and(|(_, words)| {
                !words.iter().any(|it| help(arg).contains(&it.to_lowercase()))
            }) {
                errors.push(format!("--{flag} means something else in {command}"));
            }
            let values = arg.get_num_args().unwrap();
            // Only the time limit of `status --wait` is optional, so the bare flag works everywhere.
            let is_optional = values.min_values() != values.max_values();
            let needs_value = |arg: &Arg| arg.get_num_args().unwrap().min_values() > 0;
            if needs_value(arg) != needs_value(&uses[0].1)
                || (is_optional && (command.as_str(), flag.as_str()) != ("status", "wait"))
            {
                errors.push(format!("--{flag} takes another number of values in {command}"));
            }
            if let Some(short) = arg.get_short()
                && *long_by_short.entry(short).or_insert(flag.clone()) != flag
            {
                errors.push(format!("-{short} means something else in {command}"));
            }
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

#[test]
fn each_time_has_a_unit() {
    let mut times = 0;
    for (flag, uses) in flags() {
        assert!(!flag.ends_with("-ms") && !flag.ends_with("-s"), "--{flag}");
        for (command, arg) in uses {
            let value = arg.get_value_names().map_or("", |names| names[0].as_str());
            assert!(!["MS", "S", "SECONDS", "DAYS"].contains(&value), "{command} --{flag}");
            // `serve` parses its settings later, together with those from its file.
            if value == "TIME" && command != "serve" {
                let alone = Arg::new("time").value_parser(arg.get_value_parser().clone());
                let accepts = |time| {
                    Command::new("").arg(alone.clone()).try_get_matches_from(["", time]).is_ok()
                };
                assert!(accepts("2d") && !accepts("2"), "{command} --{flag}");
                times += 1;
            }
        }
    }
    assert!(times >= 10, "only {times} flags take a time");
}

#[test]
fn each_command_has_json_the_connection_flags_and_the_common_exit_codes() {
    for (name, command) in commands() {
        if SUPERVISED.contains(&name.as_str()) {
            continue;
        }
        let flags: BTreeSet<_> = command.get_arguments().filter_map(Arg::get_long).collect();
        assert!(flags.contains("json"), "{name} has no --json");
        let codes: BTreeSet<_> = exit::codes(&command, name.split(' ').next().unwrap())
            .iter()
            .map(|(code, _)| *code)
            .collect();
        let mut expected = vec![exit::OK, exit::FAILED, exit::USAGE, exit::INTERRUPTED];
        if flags.contains("servers") {
            assert!(
                ["config", "token-file", "ca"].iter().all(|flag| flags.contains(flag)),
                "{name}"
            );
            expected.extend([exit::UNREACHABLE, exit::NO_QUORUM]);
        }
        assert!(expected.iter().all(|code| codes.contains(code)), "{name}: {codes:?}");
        assert!(
            codes.iter().all(|&code| code <= exit::NO_QUORUM || code == exit::INTERRUPTED),
            "{name}"
        );
    }
}

#[test]
fn commands_about_files_print_one_line_for_each_input() {
    let dir = Workspace::new();
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/0.2.0/backup.jsonl");
    dir.write("backup.jsonl", std::fs::read(backup).unwrap());
    dir.ok("$EMBED_PLAIN note.txt --out stego/note.txt.png");
    for (command, input, file) in [
        ("extract --out secrets/", "stego/note.txt.png", "secrets/note.txt"),
        ("capacity", "cover.png", "cover.png"),
        ("backup verify", "backup.jsonl", "backup.jsonl"),
    ] {
        let output = dir.run(&format!("$S {command} --json missing {input}"));
        assert_eq!(output.status.code(), Some(exit::FAILED.into()), "{command}");
        let lines: Vec<Value> =
            stdout(&output).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let [failed, done] = &lines[..] else { panic!("{command}: {lines:?}") };
        assert!(
            failed["input"] == "missing"
                && failed["error"].is_string()
                && failed["code"] == "unreadable",
            "{failed}"
        );
        assert!(
            done["input"] == input && done["file"] == file && done.get("error").is_none(),
            "{done}"
        );
    }
}

#[test]
fn stable_fields_of_a_node_exist() {
    let page = include_str!("../../docs/stability.md");
    let list = page.split("nine stable fields:").nth(1).unwrap().split(". ").next().unwrap();
    let fields: Vec<&str> = list.split('`').skip(1).step_by(2).collect();
    let node = stegcluster_api::cluster::NodeStatus::unknown("n1".parse().unwrap(), "a:1", "a:2");
    let node = serde_json::to_value(node).unwrap();
    assert_eq!(fields.iter().filter(|field| node.get(field).is_some()).count(), 9, "{fields:?}");
}
