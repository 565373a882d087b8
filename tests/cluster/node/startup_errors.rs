//! Tests startup errors: the node must exit with code 2 and a one-line explanation.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;

use stegcluster_fixtures::is_one_error;
use tempfile::TempDir;

use crate::security::admin_origin::bearer;
use crate::support::{Cluster, EnvVar, TIMEOUT, command, free_port, poll};

/// Runs the command until it exits. Returns its exit code and its standard error.
fn run(args: &[String]) -> (Option<i32>, String) {
    let mut child = command(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let exited = poll(TIMEOUT, || child.try_wait().unwrap());
    if exited.is_none() {
        child.kill().unwrap();
    }
    let mut stderr = String::new();
    let mut pipe = child.stderr.take().unwrap();
    pipe.read_to_string(&mut stderr).unwrap();
    let status = exited.unwrap_or_else(|| panic!("{args:?} keeps running: {stderr}"));
    (status.code(), stderr)
}

/// Asserts that the command exits with code 2 and one error that contains all `parts`.
pub fn assert_fails(args: &[String], parts: &[&str]) {
    let (code, stderr) = run(args);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(is_one_error(&stderr), "{stderr}");
    for part in parts {
        assert!(stderr.contains(part), "no {part:?} in: {stderr}");
    }
}

fn serve(data_dir: &Path, client_port: u16, raft_port: u16) -> Vec<String> {
    vec![
        "serve".to_owned(),
        "--init".to_owned(),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen=127.0.0.1:{client_port}"),
        format!("--raft-listen=127.0.0.1:{raft_port}"),
    ]
}

fn temp_dir() -> TempDir {
    tempfile::Builder::new().prefix("stegcluster-").tempdir().unwrap()
}

#[test]
fn address_in_use_is_reported_with_its_port() {
    let dir = temp_dir();
    let (taken, free) = (free_port(), free_port());
    let _listener = TcpListener::bind(("127.0.0.1", taken)).unwrap();
    let address = format!("127.0.0.1:{taken}");
    assert_fails(&serve(&dir.path().join("a"), taken, free), &[&address, "client port"]);
    assert_fails(&serve(&dir.path().join("b"), free, taken), &[&address, "Raft port"]);
}

#[test]
fn locked_data_dir_is_rejected_and_its_owner_keeps_running() {
    let mut cluster = Cluster::configured(1, &[]);
    cluster.start(0);
    cluster.wait_healthy();
    let data_dir = &cluster.nodes[0].data_dir;
    let path = data_dir.display().to_string();
    let token = bearer(&cluster.nodes[0]);
    assert_fails(&serve(data_dir, free_port(), free_port()), &[&path, "in use by process"]);
    assert_eq!(bearer(&cluster.nodes[0]), token, "admin.token has changed");
    cluster.wait_healthy();
}

#[test]
fn foreign_dir_is_rejected_and_unmodified() {
    let dir = temp_dir();
    fs::write(dir.path().join("thesis.txt"), "do not touch").unwrap();
    let path = dir.path().display().to_string();
    assert_fails(&serve(dir.path(), free_port(), free_port()), &[&path, "--data-dir"]);
    let entries = fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(entries, 1);
}

#[test]
fn data_dir_of_another_node_is_rejected() {
    let mut cluster = Cluster::configured(1, &[]);
    cluster.start(0);
    cluster.wait_healthy();
    cluster.kill(0);
    let mut args = serve(&cluster.nodes[0].data_dir, free_port(), free_port());
    args.push("--id=other".to_owned());
    assert_fails(&args, &["belongs to n1", "other"]);
}

#[test]
fn forgotten_protection_stops_the_node_until_a_flag_allows_it() {
    let mut cluster = Cluster::configured(1, &[]);
    let data_dir = cluster.nodes[0].data_dir.clone();
    // The node first generates a secret, which stays in its directory.
    cluster.start(0);
    cluster.wait_healthy();
    cluster.kill(0);
    let token = "admin-token-0123456789";
    let tokens = cluster.dir().join("tokens");
    let secret = cluster.dir().join("secret");
    fs::write(&tokens, format!("admin a {token}\n")).unwrap();
    fs::write(&secret, "the secret of this cluster").unwrap();
    let tokens = ("STEGCLUSTER_TOKENS", tokens);
    let secret = ("STEGCLUSTER_SECRET_FILE", secret);
    let allow = ("STEGCLUSTER_ALLOW_LESS_PROTECTION", "true".into());
    cluster.nodes[0].client = cluster.nodes[0].client.with_token(token);
    let plain = cluster.args(0);
    let mut run_with = |env: &[&EnvVar]| {
        cluster.nodes[0].env = env.iter().copied().cloned().collect();
        cluster.start(0);
        cluster.wait_healthy();
        cluster.kill(0);
    };
    run_with(&[&tokens, &secret]);
    assert_fails(&plain, &["with --cluster-secret-file and --tokens,", "--allow-less-protection"]);
    run_with(&[&secret, &allow]);
    run_with(&[&secret]);
    assert_fails(&plain, &["with --cluster-secret-file,"]);

    // No flag lets a member run without any secret.
    for file in ["cluster.secret", "bootstrap.json"] {
        fs::remove_file(data_dir.join(file)).unwrap();
    }
    let allowed = [plain.clone(), vec!["--allow-less-protection".to_owned()]].concat();
    assert_fails(&allowed, &["has no secret"]);
    // Nor does the loss of the saved restrictions.
    for file in ["settings.json", "settings.copy.json"] {
        fs::remove_file(data_dir.join(file)).unwrap();
    }
    assert_fails(&plain, &["has no secret", "--cluster-secret-file"]);
}

#[test]
fn unreadable_config_is_reported_by_name() {
    let dir = temp_dir();
    let missing = dir.path().join("missing.yaml").display().to_string();
    assert_fails(&["serve".into(), format!("--config={missing}")], &[&missing]);
    let wrong = dir.path().join("cluster.yaml");
    fs::write(&wrong, "timings:\n  preset: soon\n").unwrap();
    assert_fails(
        &["serve".into(), format!("--config={}", wrong.display())],
        &["cluster.yaml line 2"],
    );
}

/// The message comes from clap and has several lines, because it also shows the usage.
#[test]
fn unknown_flag_is_reported_by_name() {
    let (code, stderr) = run(&["serve".into(), "--no-such-flag".into()]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.lines().next().is_some_and(|line| line.contains("--no-such-flag")), "{stderr}");
}
