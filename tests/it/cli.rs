//! Tests the output of the command line, and its exit codes.

use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};

use stegcluster_fixtures::{is_one_error, known_command};

use crate::workspace::Workspace;

/// Runs the binary in a known environment, without a home directory.
pub(crate) fn stegcluster(args: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = known_command(env!("CARGO_BIN_EXE_stegcluster"));
    command.args(args).envs(environment.iter().copied()).output().unwrap()
}

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Asserts that the command exits with 2 and prints one error to stderr. Returns that error.
fn usage_error(args: &[&str], environment: &[(&str, &str)]) -> String {
    let output = stegcluster(args, environment);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
    assert!(is_one_error(&text), "{args:?}: {text}");
    assert_eq!(stdout(&output), "", "{args:?}");
    text.trim_end().to_owned()
}

/// The arguments, the environment variables, and the expected message.
type ErrorCase<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], &'a str);

#[test]
fn version_names_version_commit_and_target() {
    for flag in ["--version", "-V"] {
        let output = stegcluster(&[flag], &[]);
        let text = stdout(&output);
        let rest =
            text.strip_prefix(concat!("stegcluster ", env!("CARGO_PKG_VERSION"), " (commit "));
        let (commit, target) = rest.unwrap().trim_end().split_once(", ").unwrap();
        let is_commit = commit.len() == 12 && commit.chars().all(|c| c.is_ascii_hexdigit());
        assert!(is_commit || commit == "unknown", "{text}");
        assert!(target.contains(std::env::consts::ARCH) && target.ends_with(')'), "{text}");
        assert!(output.status.success());
    }
}

#[test]
fn each_command_has_help_with_examples() {
    let help = stdout(&stegcluster(&["--help"], &[]));
    let commands = crate::cli_output::commands(&help);
    assert!(commands.iter().any(|command| command == "serve"), "{help}");
    assert!(!help.contains("_freeze") && !help.contains("generate"), "{help}");
    for command in commands {
        let output = stegcluster(&[&command, "--help"], &[]);
        let text = stdout(&output);
        assert!(output.status.success(), "{command}");
        assert!(text.contains(&format!("Usage: stegcluster {command}")), "{text}");
        assert!(text.contains("Examples:"), "{command} has no examples: {text}");
    }
}

#[test]
fn short_help_of_the_five_main_commands_fits_on_30_lines() {
    for command in ["serve", "status", "kill-leader", "bench", "failover-drill"] {
        let help = stdout(&stegcluster(&[command, "-h"], &[("COLUMNS", "80")]));
        assert!(help.lines().count() <= 30, "{help}");
        assert!(help.contains(&format!("Examples:\n  stegcluster {command}")), "{help}");
    }
}

#[test]
fn usage_error_exits_with_2_and_a_hint() {
    let table: &[(&[&str], &str)] = &[
        (&["serv"], "'serve'"),
        (&["serve", "--peer", "x"], "a similar argument exists: '--peers'"),
        (&["serve", "--nonsense"], "unexpected argument '--nonsense'"),
        (&["serve", "--listen"], "a value is required for '--listen"),
        (&[], "Usage: stegcluster"),
    ];
    for (args, expected) in table {
        let output = stegcluster(args, &[]);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
        assert!(text.contains(expected), "{args:?}: {text}");
    }
}

#[test]
fn connection_flags_work_in_any_position_and_are_never_ignored() {
    let environment = [("STEGCLUSTER_TOKEN_FILE", "/nowhere/token")];
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "0123456789abcdef0123\n").unwrap();
    let token_flag = format!("--token-file={}", token_file.display());
    for (line, code, expected) in [
        ("TOKEN --servers 127.0.0.1:1 status", 4, "127.0.0.1:1"),
        ("TOKEN keys --servers 127.0.0.1:1 list", 4, "127.0.0.1:1"),
        ("--servers 127.0.0.1:1 records list TOKEN", 4, "127.0.0.1:1"),
        ("--servers 127.0.0.1:1 status", 1, "STEGCLUSTER_TOKEN_FILE"),
        ("--ca /nowhere/ca.pem status", 1, "/nowhere/ca.pem"),
        ("--config /nowhere/cluster.yaml serve", 2, "/nowhere/cluster.yaml"),
        ("extract /nowhere/a.png", 1, "/nowhere/a.png"),
        ("--servers a bench --local 3", 2, "'--local <N>' cannot be used with '--servers <LIST>'"),
        ("--config c serve --local 3", 2, "'--local <N>' cannot be used with '--config <FILE>'"),
        ("--servers a serve", 2, "unexpected argument '--servers'"),
        ("capacity a.png --servers a", 2, "unexpected argument '--servers'"),
        ("extract a.png --servers a", 2, "unexpected argument '--servers'"),
        ("backup --ca a verify b", 2, "unexpected argument '--ca'"),
    ] {
        let words = line.split(' ').map(|word| if word == "TOKEN" { &token_flag } else { word });
        let output = stegcluster(&words.collect::<Vec<_>>(), &environment);
        let text = stdout(&output) + &stderr(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        assert!(text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn invalid_config_prints_one_error_and_exits_with_2() {
    let table: &[ErrorCase] = &[
        (
            &["serve", "--listen", "8081"],
            &[],
            "error: --listen: listen: \"8081\" is not HOST or HOST:PORT, such as 10.0.0.1:8081",
        ),
        (
            &["serve", "--solo-after", "5"],
            &[],
            "error: --solo-after: solo_after: \"5\" is not a duration, such as 5s or 1500ms, or never",
        ),
        (
            &["serve"],
            &[("STEGCLUSTER_LISTEN", "8081")],
            "error: STEGCLUSTER_LISTEN: listen: \"8081\" is not HOST or HOST:PORT, such as 10.0.0.1:8081",
        ),
        (
            &["serve", "--config", "/nowhere/cluster.yaml"],
            &[],
            "error: /nowhere/cluster.yaml: No such file or directory (os error 2)\n\
             hint: check the path given with --config or STEGCLUSTER_CONFIG",
        ),
        (
            &["serve", "--timings", "wan", "--solo-after", "5s"],
            &[],
            "error: --solo-after: solo_after: must be longer than 10s, because otherwise nodes would enter solo mode during an ordinary election",
        ),
        (
            &["serve"],
            &[],
            "error: HOME is not set, so there is no default data directory\nhint: name one with --data-dir",
        ),
    ];
    for (args, environment, expected) in table {
        assert_eq!(usage_error(args, environment), *expected);
    }
}

#[test]
fn unreachable_servers_give_code_4_and_are_named() {
    for command in ["status", "kill-leader"] {
        let output = stegcluster(&[command, "--servers", "127.0.0.1:1"], &[]);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(4), "{command}: {text}");
        assert!(text.contains("127.0.0.1:1") && !text.contains("panicked"), "{command}: {text}");
    }
}

#[test]
fn error_names_the_uncreatable_data_dir() {
    let text = usage_error(&["serve", "--init", "--data-dir", "/dev/null/x"], &[]);
    assert!(text.contains("cannot create data directory /dev/null/x"), "{text}");
}

#[test]
fn plain_serve_creates_nothing_and_names_the_ways_to_begin() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().to_str().unwrap();
    for args in
        [&["serve"][..], &["serve", "--data-dir", home], &["serve", "--listen", "127.0.0.1:0"]]
    {
        let output = stegcluster(args, &[("HOME", home)]);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {text}");
        for way in ["--local 3", "--init", "--peers", "members invite"] {
            assert!(text.contains(way), "{args:?}: {text}");
        }
        assert_eq!(std::fs::read_dir(home).unwrap().count(), 0, "{args:?}");
    }
}

#[test]
fn foreign_dir_is_not_modified() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("thesis.txt"), "mine").unwrap();
    let path = dir.path().to_str().unwrap();
    let text =
        usage_error(&["serve", "--init", "--listen", "127.0.0.1:0", "--data-dir", path], &[]);
    assert!(text.contains("is not empty and not a data directory"), "{text}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn extract_continues_after_a_failure_and_keeps_each_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    for name in ["one", "two"] {
        std::fs::create_dir(path(name)).unwrap();
        let secret = path(&format!("{name}/letter.txt"));
        std::fs::write(&secret, name).unwrap();
        let image = path(&format!("{name}.png"));
        let output = stegcluster(&["embed", &secret, "--no-passphrase", "--out", &image], &[]);
        assert!(output.status.success(), "{}", stderr(&output));
    }
    let images = ["missing.png", "one.png", "two.png"].map(path);
    let [missing, one, two] = images.each_ref().map(String::as_str);
    let out = path("");
    let args = ["extract", "--force", "--out", &out, missing, one, two];
    let output = stegcluster(&args, &[]);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("cannot read") && text.contains("was just written"), "{text}");
    assert_eq!(std::fs::read_to_string(path("letter.txt")).unwrap(), "one");
}

#[test]
fn extracted_file_is_private_and_has_a_visible_name() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let secret = path("a\u{202e}fdp.exe");
    let image = path("image.png");
    std::fs::write(&secret, "noon").unwrap();
    assert!(
        stegcluster(&["embed", &secret, "--no-passphrase", "--out", &image], &[]).status.success()
    );
    let output = stegcluster(&["extract", &image, "--out", &path("")], &[]);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(std::fs::metadata(path("afdp.exe")).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn address_in_use_prints_one_error_and_exits_with_2() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("n1");
    let args =
        ["serve", "--init", "--listen", &address, "--raft-listen", "127.0.0.1:0", "--data-dir"];
    let args = [&args[..], &[path.to_str().unwrap()]].concat();
    let text = usage_error(&args, &[]);
    let start = format!("error: cannot listen on {address}");
    for part in [&start, "Address already in use", "ss -ltnp", "--listen"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn only_a_node_that_starts_warns_of_its_machine_and_its_settings() {
    const WARNINGS: [&str; 3] = ["may open only 200 files", "can be read by", "--open"];
    let dir = Workspace::new();
    dir.write("bad-tokens", "nonsense");
    let serve = "ulimit -n 200; echo 'a secret that is long enough' >secret; chmod 644 secret
        exec $S serve --init --open --listen 127.0.0.1:0 --raft-listen 127.0.0.1:0 \
        --cluster-secret-file secret";
    for (flags, reason) in [
        ("--data-dir /dev/null/x", "/dev/null/x"),
        ("--data-dir n1 --tokens bad-tokens", "bad-tokens"),
        ("--data-dir n2 --tokens bad-tokens --supervise", "bad-tokens"),
    ] {
        let output = dir.run(&format!("{serve} {flags}"));
        let text = stderr(&output);
        assert_eq!((output.status.code(), is_one_error(&text)), (Some(2), true), "{flags}: {text}");
        assert!(text.contains(reason), "{flags}: {text}");
    }

    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let serve = serve.replace("--listen 127.0.0.1:0", &format!("--listen {address}"));
    let mut shell = dir.command("sh");
    shell.args(["-ec", &format!("{serve} --data-dir n3")]).stderr(Stdio::piped());
    let mut node = shell.spawn().unwrap();
    let mut lines = BufReader::new(node.stderr.take().unwrap()).lines().map(Result::unwrap);
    let log: String = lines.by_ref().take_while(|line| !line.contains("node started")).collect();
    let status = dir.run(&format!(
        "for _ in $(seq 300); do $S status --servers {address} && break; sleep 0.1; done"
    ));
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(WARNINGS.iter().all(|warning| log.contains(warning)), "{log}");
    // So few files must still leave the node some connections.
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("cluster stegcluster"),
        "{log}{status:?}"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn decoder_process_cannot_exceed_its_memory_limit() {
    let decode = |file_bytes: u64| {
        let task = serde_json::json!({
            "format": "Heic", "file_bytes": file_bytes, "memory_bytes": 512 << 20, "cpu_s": 10,
        });
        stegcluster(&["--internal-image-decoder", &task.to_string()], &[])
    };
    // The decoder allocates a buffer for the file, and then finds that its input is empty.
    assert_eq!(decode(16).status.code(), Some(1));
    let aborted = stderr(&decode(1 << 30));
    assert!(aborted.contains("memory allocation of 1073741824 bytes failed"), "{aborted}");
}
