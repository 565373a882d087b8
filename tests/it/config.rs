//! Tests `serve --config` and `--print-config` with the real binary.

use std::process::Output;

use stegcluster_fixtures::known_command;

use crate::cli::{stderr, stdout};

fn serve(args: &[&str]) -> Output {
    let mut command = known_command(env!("CARGO_BIN_EXE_stegcluster"));
    command.env("HOME", "/nonexistent").arg("serve").args(args).output().unwrap()
}

const FILE: &str = "\
cluster: demo
nodes:
  n1: {address: 127.0.0.1:8081, raft: 127.0.0.1:5001}
  n2: 127.0.0.1:8082
  n3: 127.0.0.1:8083
solo_after: never
timings:
  preset: wan
";

#[test]
fn the_printed_configuration_shows_values_and_sources_and_can_be_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.yaml");
    std::fs::write(&file, FILE).unwrap();
    let path = file.to_str().unwrap();
    let output =
        serve(&["--config", path, "--id", "n2", "--set", "codec_threads=3", "--print-config"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    let entries: Vec<(String, String)> = text
        .lines()
        .filter_map(|line| line.split_once(" # "))
        .map(|(value, source)| (value.trim().to_owned(), source.replace(path, "FILE")))
        .collect();
    for (value, source) in [
        ("cluster: demo", "FILE line 1"),
        ("id: n2", "--id"),
        ("listen: 127.0.0.1:8082", "FILE line 2"),
        ("raft_listen: 127.0.0.1:5002", "FILE line 2"),
        ("nodes:", "FILE line 2"),
        ("data_dir: /nonexistent/.local/share/stegcluster/node-n2", "default"),
        ("solo_after: never", "FILE line 6"),
        ("codec_threads: 3", "--set"),
        ("preset: wan", "FILE line 8"),
        ("queue_timeout_s: 30", "default"),
    ] {
        assert!(entries.contains(&(value.to_owned(), source.to_owned())), "{value}: {text}");
    }
    let printed = dir.path().join("again.yaml");
    std::fs::write(&printed, &text).unwrap();
    let output = serve(&["--config", printed.to_str().unwrap(), "--print-config"]);
    let values = |text: &str| -> Vec<String> {
        text.lines()
            .filter_map(|line| line.split(" #").next())
            .map(|s| s.trim_end().to_owned())
            .collect()
    };
    assert_eq!(values(&String::from_utf8(output.stdout).unwrap()), values(&text));
}

#[test]
fn invalid_file_is_reported_with_line_and_field() {
    let table = [
        ("cluster: a\n  id: b\n", "line 2: this is not valid YAML"),
        (
            "cluster: a\nlisten_on: b\n",
            "line 2: unknown key `listen_on`\nhint: the keys here are cluster, id,",
        ),
        ("nodes:\n  n1: 10.0.0.1:x\n", "line 2: nodes.n1: \"10.0.0.1:x\" is not HOST or"),
        (
            "snapshots:\n  every_entries: none\n",
            "line 2: snapshots.every_entries: \"none\" is not an integer",
        ),
        (
            "id: n7\nnodes:\n  n1: a:8081\n",
            "line 1: id: node `n7` is not among the configured nodes (n1)",
        ),
    ];
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.yaml");
    for (yaml, expected) in table {
        std::fs::write(&file, yaml).unwrap();
        let output = serve(&["--config", file.to_str().unwrap()]);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{yaml:?}: {text}");
        let expected = format!("error: {} {expected}", file.display());
        assert!(text.starts_with(&expected), "{yaml:?}: {text}");
        assert!(stegcluster_fixtures::is_one_error(&text), "{text}");
    }
}

/// Returns a file of phase1-steg-cluster. Each node is given by its other keys, in flow style.
fn phase1_file(nodes: &[&str], rest: &str) -> String {
    let nodes = (1..).zip(nodes).map(|(number, keys)| format!("  - {{id: n{number}, {keys}}}\n"));
    format!("nodes:\n{}{rest}", nodes.collect::<String>())
}

fn print_config(yaml: &str) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, yaml).unwrap();
    serve(&["--config", file.path().to_str().unwrap(), "--print-config"])
}

#[test]
fn file_of_the_old_system_is_translated() {
    let nodes = [
        "ip: 10.1.0.1, http_port: 8081, raft_port: 6001",
        "ip: host-b, http_port: 8082, raft_port: 8082",
        "ip: 'fd00::3', http_port: 8083, raft_port: 5003",
    ];
    let rest =
        "cluster_name: lab\nstego: {compress: false}\ngui: {}\nloadgen:\nsolo_after: never\n";
    let output = print_config(&phase1_file(&nodes, rest));
    let text = stdout(&output);
    let warnings = stderr(&output);
    for line in [
        "cluster: lab ",
        "n1: {address: 10.1.0.1:8081, raft: 10.1.0.1:6001}",
        "n2: {address: host-b:8082, raft: host-b:5002}",
        r#"n3: {address: "[fd00::3]:8083", raft: "[fd00::3]:5003"}"#,
        "solo_after: never ",
    ] {
        assert!(text.contains(line), "{line}: {text}{warnings}");
    }
    assert!(
        warnings.contains(
            "(phase1-steg-cluster), and these sections are ignored: stego, gui, loadgen\n"
        ),
        "{warnings}"
    );
    assert!(warnings.contains("n2 uses 5002 instead of 8082"), "{warnings}");

    for equivalent in [text, phase1_file(&nodes[..1], "")] {
        let output = print_config(&equivalent);
        assert!(stdout(&output).contains("raft: 10.1.0.1:6001"), "{equivalent}");
        assert_eq!(stderr(&output), "");
    }
}

#[test]
fn mistakes_in_a_file_of_the_old_system_are_reported() {
    let valid = "ip: a, http_port: 8081";
    for (yaml, expected) in [
        (phase1_file(&[valid, "ip: b"], ""), "line 1: nodes: entry 2: missing field `http_port`"),
        (phase1_file(&[valid, valid], "").replace("n2", "n1"), "node n1 is listed twice"),
        (phase1_file(&["ip: a, http_port: 80, raft_port: 80"], ""), "raft_port that is not 80"),
        (phase1_file(&[valid], "stegoo: {}\n"), "line 3: unknown key `stegoo`"),
        ("cluster: new\nstego: {}\n".to_owned(), "line 2: unknown key `stego`"),
    ] {
        let output = print_config(&yaml);
        assert_eq!(output.status.code(), Some(2), "{yaml}");
        assert!(stderr(&output).contains(expected), "{yaml}: {}", stderr(&output));
    }
}

#[test]
fn paths_in_a_file_are_relative_to_that_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.yaml");
    let yaml = "data_dir: state/{id}\ntls: {dir: ., ca: /ca.pem}\ntokens: ../t\nsecret_file: s\n";
    std::fs::write(&file, yaml).unwrap();
    let output = serve(&["--config", file.to_str().unwrap(), "--cover=c.png", "--print-config"]);
    let text = String::from_utf8(output.stdout).unwrap();
    // A path with a space has quotes.
    let text = text.replace(dir.path().to_str().unwrap(), "DIR").replace('"', "");
    for setting in [
        "data_dir: DIR/state/n1 ",
        " dir: DIR ",
        "ca: /ca.pem ",
        "tokens: DIR/../t ",
        "secret_file: DIR/s ",
        "cover: c.png ",
    ] {
        assert!(text.contains(setting), "{setting}: {text}");
    }
}

#[test]
fn the_systemd_unit_respects_data_dir() {
    let unit = include_str!("../../packaging/systemd/stegcluster@.service").replace("%i", "n1");
    let values = |key: &'static str| unit.lines().filter_map(move |line| line.strip_prefix(key));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cluster.yaml"), "data_dir: /srv/steg/{id}\n").unwrap();
    let start = values("ExecStart=").next().unwrap();
    let start = start.replace("/etc/stegcluster/", "");
    let mut command = known_command(env!("CARGO_BIN_EXE_stegcluster"));
    command.current_dir(&dir).envs(values("Environment=").filter_map(|pair| pair.split_once('=')));
    let output = command.args(start.split(' ').skip(1)).arg("--print-config").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("data_dir: /srv/steg/n1 "), "{text}");
    assert_eq!(values("ProtectSystem=").next(), Some("full"), "strict makes /srv read-only");
}
