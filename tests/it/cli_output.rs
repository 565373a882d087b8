//! Tests the width of the help texts, and common errors. The man pages pin the words of the help.
//!
//! After you change an error, update its snapshot with `INSTA_UPDATE=always`, and review the diff.

use std::fmt::Write as _;
use std::fs;

use stegcluster_fixtures::has_terminal;
use stegcluster_fixtures::images::PHOTO;

use crate::cli::{stderr, stdout, stegcluster};
use crate::passphrases::on_terminal;
use crate::workspace::Workspace;

/// Returns the subcommands listed in a help text.
pub(crate) fn commands(help: &str) -> Vec<String> {
    let is_list =
        |section: &&str| section.lines().next().is_some_and(|it| it.ends_with("ommands:"));
    help.split("\n\n")
        .filter(is_list)
        .flat_map(str::lines)
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_help_fits_into_80_columns() {
    let mut todo: Vec<Vec<String>> = vec![Vec::new()];
    while let Some(path) = todo.pop() {
        let mut args: Vec<&str> = path.iter().map(String::as_str).collect();
        args.push("--help");
        let output = stegcluster(&args, &[]);
        assert!(output.status.success(), "{path:?}: {}", stderr(&output));
        let help = stdout(&output);
        let short = stdout(&stegcluster(&[&args[..args.len() - 1], &["-h"]].concat(), &[]));
        for line in help.lines().chain(short.lines()) {
            assert!(line.chars().count() <= 80, "{path:?} has a line of over 80 columns: {line}");
        }
        for command in commands(&help) {
            todo.push([path.clone(), vec![command]].concat());
        }
    }
}

#[test]
fn mistyped_command_gets_no_hidden_suggestion() {
    assert!(!stderr(&stegcluster(&["start"], &[])).contains("_restart"));
}

/// Points the client at a port on which nothing listens.
const NO_SERVER: &str = "--servers=127.0.0.1:1";

#[test]
fn every_command_exits_with_4_if_no_node_responds() {
    // `mark` asks no node unless it can read an image.
    let dir = tempfile::tempdir().unwrap();
    let image = dir.path().join("photo.png");
    fs::write(&image, PHOTO).unwrap();
    let commands = [
        "status",
        "kill-leader",
        "transfer-leader",
        "bench",
        "failover-drill",
        "members invite",
        "records list",
        "keys list",
        "backup create --out -",
        "trace -",
    ];
    let mark = vec!["mark", image.to_str().unwrap(), "--for", "anna"];
    for mut args in commands.map(|line| line.split(' ').collect()).into_iter().chain([mark]) {
        args.push(NO_SERVER);
        assert_eq!(stegcluster(&args, &[]).status.code(), Some(4), "{args:?}");
    }
}

#[test]
fn common_errors_match_snapshot() {
    let workspace = Workspace::new();
    workspace.write("there.png", "no image");
    workspace.write("cluster.yaml", "nodes:\n  n1: 10.0.0.1:8081\nnode: n1\n");
    workspace.write("old files/note.txt", "noon");
    let (existing, absent) = ("there.png", "absent.png");
    let (taken, out) = ("--out=there.png", "--out=out.bin");
    let cases: &[&[&str]] = &[
        &["statsu"],
        &["status", "--server", "x"],
        &["status", "--servers", "ftp://a:1"],
        &["status", "--servers", "8081"],
        &["status", "--timeout", "5"],
        &["status", NO_SERVER],
        &["serve", "--print-config", "--id", "n9", "--peers", "n1=127.0.0.1:8081"],
        &["bench", "--max-failed", "200"],
        &["bench", NO_SERVER],
        &["failover-drill", NO_SERVER],
        &["failover-drill", "--local", "3", "--report", "old files/absent/drill.html"],
        &["kill-leader", "--signal", "hup"],
        &["kill-leader", NO_SERVER],
        &["transfer-leader", NO_SERVER],
        &["members", "remvoe", "n2"],
        &["members", "add", "n4"],
        &["members", "remove", NO_SERVER, "n2"],
        &["embed", existing, out],
        &["embed", existing, "--no-passphrase", taken],
        &["embed", absent, "--no-passphrase", out],
        &["embed", existing, existing, out],
        &["embed", "--cover", existing, existing, "--no-passphrase", out],
        &["extract", existing, out],
        &["extract", absent, out],
        &["capacity", existing],
        &["extract", "cover.png", out],
        &["embed", "--cover", "cover.png", "cover.png", "--no-passphrase", "--out=out.png"],
        &["mark", "cover.png"],
        &["mark", "cover.png", "--for", "Ida", NO_SERVER],
        &["trace", "old files/a leak that is not there, and whose name is long.png", NO_SERVER],
        &["records", "get", "a b", NO_SERVER],
        &["use", "old files"],
        &["backup", "restore", NO_SERVER, existing],
        &["backup", "create", NO_SERVER, taken],
        &["backup", "create", NO_SERVER, out],
        &["recover", "--data-dir=/dev"],
        &["recover"],
        &["serve", "--config", "cluster.yaml"],
    ];
    let mut actual = String::new();
    for args in cases {
        let output = workspace.command("stegcluster").args(*args).env("COLUMNS", "80").output();
        let (command, output) = (args.join(" "), output.unwrap());
        let (code, errors) = (output.status.code().unwrap(), stderr(&output));
        assert!(!errors.contains("panicked"), "{command}: {errors}");
        writeln!(actual, "$ stegcluster {command}\n{errors}exit code {code}\n").unwrap();
    }
    insta::assert_snapshot!("errors", actual);
}

#[test]
fn servers_come_from_the_flag_the_environment_the_file_or_the_default() {
    let dir = tempfile::tempdir().unwrap();
    let yaml = dir.path().join("cluster.yaml");
    fs::write(&yaml, "nodes:\n  n1: 127.0.0.1:2\n  n2: 127.0.0.1:3\n").unwrap();
    let file = ("STEGCLUSTER_CONFIG", yaml.to_str().unwrap());
    let variable = ("STEGCLUSTER_SERVERS", "127.0.0.1:4");
    let status_errors = |args: &[&str], environment: &[(&str, &str)]| {
        let args = [&["status", "--timeout=200ms"], args].concat();
        stderr(&stegcluster(&args, environment))
    };
    let flag = status_errors(&["--servers=127.0.0.1:5"], &[variable, file]);
    assert!(flag.contains(":5: ") && !flag.contains(":4: "), "{flag}");
    let by_variable = status_errors(&[], &[variable, file]);
    assert!(by_variable.contains(":4: ") && !by_variable.contains(":2: "), "{by_variable}");
    let by_file = status_errors(&[], &[file]);
    assert!(by_file.contains(":2: ") && by_file.contains(":3: "), "{by_file}");
    let by_flag = status_errors(&["--config", file.1], &[variable]);
    assert!(by_flag.contains(":2: ") && !by_flag.contains(":4: "), "{by_flag}");
    let without_nodes = dir.path().join("empty.yaml");
    fs::write(&without_nodes, "solo_after: never\n").unwrap();
    let fallback = status_errors(&["--config", without_nodes.to_str().unwrap()], &[variable]);
    assert!(fallback.contains(":4: "), "{fallback}");
    let before_command = stderr(&stegcluster(&["--servers", "n1=127.0.0.1:6/7", "status"], &[]));
    assert!(before_command.contains(":6: "), "{before_command}");
    let invalid = dir.path().join("wrong.yaml");
    fs::write(&invalid, "nodes: 7\n").unwrap();
    let invalid = status_errors(&[], &[("STEGCLUSTER_CONFIG", invalid.to_str().unwrap())]);
    assert!(invalid.contains("wrong.yaml") && invalid.contains("nodes"), "{invalid}");
}

#[test]
fn colours_are_for_terminals_only() {
    if !has_terminal() {
        return;
    }
    let dir = Workspace::new();
    for (args, code, text) in
        [(format!("status {NO_SERVER}"), 4, "127.0.0.1:1"), ("--help".to_owned(), 0, "Usage:")]
    {
        let command = format!("TERM=xterm-256color $S {args}");
        let output = dir.run(&command);
        let piped = stdout(&output) + &stderr(&output);
        assert_eq!(output.status.code(), Some(code), "{command}: {piped}");
        assert!(piped.contains(text) && !piped.contains('\x1b'), "{command}: {piped}");

        for (script, is_coloured) in [
            (command, true),
            (format!("NO_COLOR=1 TERM=xterm-256color $S {args}"), false),
            (format!("TERM=dumb $S {args}"), false),
        ] {
            let screen = on_terminal(&dir, &script, &[]);
            assert!(screen.contains(text), "{script}: {screen}");
            assert!(screen.ends_with(&format!("exit {code}")), "{script}: {screen}");
            assert_eq!(screen.contains('\x1b'), is_coloured, "{script}: {screen:?}");
        }
    }
}
