//! Tests bearer-token authentication in the server and the CLI.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::support::{Client, Cluster, command};

const MONITOR: &str = "monitor-token-7d20c1f3";
const READ: &str = "read-token-5f1c9a7e";
const EMBED: &str = "embed-token-b2d8e0c4";
const ADMIN: &str = "admin-token-93a6f1d5";
const JSON: (&str, &str) = ("content-type", "application/json");

fn write(file: &Path, tokens: &[(&str, &str)]) {
    let lines: Vec<String> =
        tokens.iter().map(|(role, token)| format!("{role} {role}er {token}\n")).collect();
    fs::write(file, format!("# who may do what\n{}", lines.concat())).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

fn code(client: &Client, path: &str, body: Option<&str>) -> u16 {
    let reply = match body {
        None => client.get(path),
        Some(body) => client.post(path, &[JSON], body.as_bytes()),
    };
    reply.unwrap().status
}

fn run(cluster: &Cluster, args: &[&str], token: Option<&str>) -> Output {
    let servers: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
    let args = args.iter().map(|arg| (*arg).to_owned());
    let args: Vec<String> = args.chain([format!("--servers={}", servers.join(","))]).collect();
    let mut command = command(&args);
    if let Some(token) = token {
        command.env("STEGCLUSTER_TOKEN", token);
    }
    command.output().unwrap()
}

#[test]
fn roles_are_enforced_and_the_token_file_is_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens");
    let all = [("read", READ), ("embed", EMBED), ("admin", ADMIN), ("monitor", MONITOR)];
    write(&file, &all);
    let tokens = format!("tokens={}", file.display());
    let mut cluster = Cluster::configured(3, &[&tokens, "log.filter=stegcluster=debug"]);
    for index in 0..3 {
        cluster.nodes[index].client = cluster.nodes[index].client.with_token(READ);
        cluster.start(index);
    }
    cluster.wait_healthy();
    let reader = cluster.nodes[0].client.clone();
    let status = reader.status().unwrap();
    assert_eq!(serde_json::to_value(status.access).unwrap(), "tokens");

    let anonymous = reader.without_token();
    for (client, expected) in [
        (&anonymous, [200, 401, 401, 401]),
        (&reader.with_token("no-such-token-0123456789"), [200, 401, 401, 401]),
        (&reader.with_token(MONITOR), [200, 403, 403, 403]),
        (&reader, [200, 200, 403, 403]),
        (&reader.with_token(EMBED), [200, 200, 200, 403]),
        (&reader.with_token(ADMIN), [200, 200, 200, 200]),
    ] {
        let actual = [
            code(client, "/healthz", None),
            code(client, "/api/v1/records", None),
            code(client, "/api/commit", Some("")),
            code(client, "/admin/faults/end", Some("")),
        ];
        assert_eq!(actual, expected, "{client:?}");
    }

    // Commands read a token from a file or from the environment.
    let token_file = dir.path().join("mine");
    fs::write(&token_file, format!("{READ}\n")).unwrap();
    let from_file = format!("--token-file={}", token_file.display());
    let listed = run(&cluster, &["records", "list", "--json", &from_file], None);
    assert!(listed.status.success(), "{listed:?}");
    let rejected = run(&cluster, &["records", "list"], None);
    let stderr = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(!rejected.status.success() && stderr.contains("needs a token"), "{rejected:?}");
    let rejected = run(&cluster, &["transfer-leader"], Some(EMBED));
    let stderr = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(!rejected.status.success() && stderr.contains("has the role embed"), "{rejected:?}");
    let transferred = run(&cluster, &["transfer-leader"], Some(ADMIN));
    assert!(transferred.status.success(), "{transferred:?}");

    // Records and the log of admin requests identify the client by its token's name.
    let records: Value = reader.get("/api/v1/records?limit=1000").unwrap().ok();
    let records = records["records"].as_array().unwrap();
    assert!(records.iter().all(|record| record["by"].is_string()), "{records:?}");
    let by_embedder = |record: &Value| record["by"] == "embeder" && record["id"] != Value::Null;
    assert!(records.iter().any(by_embedder), "{records:?}");
    let logged = cluster.nodes.iter().any(|node| {
        let log = node.log();
        log.lines().any(|line| {
            line.contains("executing an admin request") && line.contains("by=\"adminer\"")
        })
    });
    assert!(logged, "the admin request was not logged");

    let events = format!("http://127.0.0.1:{}/cluster/events", cluster.nodes[0].http_port);
    let agent = crate::support::agent(crate::support::TIMEOUT);
    let events = agent.get(events).header("authorization", format!("Bearer {READ}")).call();
    let mut events = events.unwrap().into_body();
    write(&file, &all[1..]);
    assert!(events.read_to_string().expect("the stream ends").contains("event:status"));
    cluster.wait("the removed token is rejected", |_| {
        (code(&reader, "/api/v1/records", None) == 401).then_some(())
    });
    assert_eq!(code(&reader.with_token(EMBED), "/api/v1/records", None), 200);
    for node in &cluster.nodes {
        let log = node.log();
        for token in [READ, EMBED, ADMIN] {
            assert!(!log.contains(token), "{} logs a token", node.name);
        }
    }
}

#[test]
fn monitor_sees_the_status_and_only_admin_makes_backups() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens");
    write(&file, &[("monitor", MONITOR), ("embed", EMBED), ("admin", ADMIN)]);
    let mut cluster = Cluster::configured(1, &[&format!("tokens={}", file.display())]);
    cluster.nodes[0].client = cluster.nodes[0].client.with_token(MONITOR);
    cluster.start(0);
    cluster.wait_healthy();
    let out = format!("--out={}", dir.path().join("backup").display());
    for (args, token, is_allowed) in [
        (&["status"][..], MONITOR, true),
        (&["records", "list"], MONITOR, false),
        (&["backup", "create", &out], EMBED, false),
        (&["backup", "create", &out], ADMIN, true),
    ] {
        let output = run(&cluster, args, Some(token));
        let is_rejected = String::from_utf8_lossy(&output.stderr).contains("has the role");
        assert_eq!((output.status.success(), is_rejected), (is_allowed, !is_allowed), "{output:?}");
    }
}

#[test]
fn node_does_not_start_with_an_invalid_token_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens");
    write(&file, &[("root", ADMIN)]);
    let tokens = format!("tokens={}", file.display());
    let mut cluster = Cluster::configured(1, &[&tokens]);
    cluster.start(0);
    assert_eq!(cluster.wait_exit(0), Some(2));
    let log = cluster.nodes[0].log();
    assert!(log.contains("line 2: the role must be monitor, read, embed or admin"), "{log}");
    assert!(!log.contains(ADMIN), "{log}");
}

#[test]
fn listed_nodes_form_no_cluster_until_all_have_tokens() {
    let mut cluster = Cluster::configured(2, &[]);
    let file = cluster.dir().join("tokens");
    write(&file, &[("read", READ)]);
    let start_with_tokens = |cluster: &mut Cluster, index: usize| {
        let node = &mut cluster.nodes[index];
        node.env.push(("STEGCLUSTER_TOKENS", file.clone()));
        node.client = node.client.with_token(READ);
        cluster.start(index);
    };
    start_with_tokens(&mut cluster, 0);
    cluster.start(1);
    (0..2).for_each(|index| cluster.wait_for_log(index, "n2 needs --tokens"));
    assert!(cluster.nodes.iter().all(|node| !node.data_dir.join("cluster.secret").exists()));
    cluster.kill(1);
    start_with_tokens(&mut cluster, 1);
    cluster.wait_healthy();
}
