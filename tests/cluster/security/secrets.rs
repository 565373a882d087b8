//! Tests that secrets do not leak. Sends canary values through a cluster that logs at trace level,
//! then searches all output and files for them.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stegcluster_cluster::ledger::backup::BackupHeader;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_platform::auth::{ClusterSecret, SecretText};
use tempfile::TempDir;

use crate::support::steps::{expect, run};
use crate::support::{
    Client, Cluster, Field, Node, Process, Reply, TIMEOUT, command, commit_all, free_port,
    multipart, poll, write_private,
};

const SECRET: &str = "S3CR3T-content-that-nobody-may-read-but-its-owner";
const PASSPHRASE: &str = "p4ssphr4se-of-the-one-who-hides";
const FILE_NAME: &str = "n4me-of-the-hidden-file.pdf";
const CLUSTER_SECRET: &str = "cl0st3r-secret-of-all-its-nodes";
const READ: &str = "r3ad-token-of-who-may-look";
const EMBED: &str = "emb3d-token-of-who-may-hide";
const ADMIN: &str = "adm1n-token-of-who-may-fail-nodes";
/// A token that this cluster does not know.
const UNKNOWN: &str = "unkn0wn-token-that-no-node-has";
/// A token sent in a query string.
const MISPLACED: &str = "m1splaced-token-in-a-query";
/// A token on an invalid line of the token file.
const BROKEN: &str = "br0ken-token-in-a-line-that-is-none";

/// Returns `canary` in every encoding in which it could leak.
fn encodings(canary: &[u8]) -> Vec<Vec<u8>> {
    let mut encodings = vec![canary.to_vec()];
    let hex: String = canary.iter().map(|byte| format!("{byte:02x}")).collect();
    encodings.push(hex.to_uppercase().into());
    encodings.push(hex.into());
    // The format of byte slices in Rust's `Debug`.
    let list: Vec<String> = canary.iter().map(u8::to_string).collect();
    encodings.push(list.join(", ").into());
    // And in JSON.
    encodings.push(list.join(",").into());
    for skipped in 0..3 {
        // Cover all three base64 alignments. Trim both ends, which depend on adjacent bytes.
        let bytes = [&b"###"[..skipped], canary].concat();
        for engine in [&STANDARD, &URL_SAFE_NO_PAD] {
            let text = engine.encode(&bytes);
            let text = text.trim_end_matches('=');
            encodings.push(text.as_bytes()[4..text.len() - 4].to_vec());
        }
    }
    encodings
}

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    haystack.windows(needle.len()).any(|window| window == needle)
}

/// Adds the path and content of every file below `dir` to `outputs`.
fn collect_files(dir: &Path, outputs: &mut Vec<(String, Vec<u8>)>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect_files(&path, outputs);
        } else if let Ok(bytes) = std::fs::read(&path) {
            outputs.push((path.display().to_string(), bytes));
        }
    }
}

/// Fails if `outputs` contains any of `canaries` in any encoding.
fn assert_no_leak(canaries: &[impl AsRef<[u8]>], outputs: &[(String, Vec<u8>)]) {
    for canary in canaries {
        let needles = encodings(canary.as_ref());
        let canary = String::from_utf8_lossy(canary.as_ref());
        for needle in needles {
            for (source, bytes) in outputs {
                let shown = String::from_utf8_lossy(&needle);
                assert!(!contains(bytes, &needle), "{canary} is in {source}, as {shown}");
            }
        }
    }
}

/// Asserts that `outputs` includes trace-level logs and a data directory.
fn assert_has_trace_logs(outputs: &[(String, Vec<u8>)]) {
    let traced = |bytes: &[u8]| contains(bytes, b"TRACE") && contains(bytes, b"DEBUG");
    assert!(outputs.iter().any(|(source, bytes)| source.ends_with(".log") && traced(bytes)));
    assert!(
        outputs.iter().any(|(source, _)| source.contains("/n1/")),
        "the data directory is searched"
    );
}

#[test]
fn no_secret_is_found_in_logs_data_metrics_records_or_errors() {
    let dir = TempDir::new().unwrap();
    let secret_file = dir.path().join("cluster-secret");
    write_private(&secret_file, CLUSTER_SECRET);
    let secret_file = format!("secret_file={}", secret_file.display());
    let mut cluster = Cluster::formed(3, &["log.filter=trace", &secret_file]);
    let mut outputs: Vec<(String, Vec<u8>)> = Vec::new();
    let client = |number: usize| cluster.nodes[number].client.clone();
    let copy = crate::support::steps::mark(&client(0).with_timeout(TIMEOUT * 4), "anna");
    let key = exercise_watermark_key(&client(0), &mut outputs);
    for number in 0..cluster.nodes.len() {
        outputs.extend(exercise_node(number, &client(number)));
    }
    // Core dumps must be disabled, because they would contain secrets.
    #[cfg(target_os = "linux")]
    for node in &cluster.nodes {
        let limits = format!("/proc/{}/limits", node.pid());
        let limits = std::fs::read_to_string(limits).unwrap();
        let core = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
        assert_eq!(core.split_whitespace().nth(4), Some("0"), "{core}");
    }
    outputs.push(("status".to_owned(), run(&cluster, &["status", "--json"]).1.into()));
    (0..3).for_each(|index| assert_eq!(cluster.terminate(index), Some(0)));
    collect_files(cluster.dir(), &mut outputs);
    assert_has_trace_logs(&outputs);
    assert_no_leak(&[SECRET, PASSPHRASE, FILE_NAME, CLUSTER_SECRET], &outputs);
    let images = [stegcluster_stego::default_cover(), &copy];
    assert_no_leak(&images.map(|file| &file[file.len() / 2..][..48]), &outputs);
    // Only the ledger may have the watermark key.
    outputs.retain(|(source, _)| !source.contains("/store/"));
    assert_no_leak(&[key.as_bytes().to_vec(), String::from(key).into_bytes()], &outputs);
}

#[test]
fn log_of_the_messages_shows_an_election_and_nothing_private() {
    const RECIPIENT: &str = "R3cipient-of-the-marked-copy";
    const TITLE: &str = "T1tle-of-the-marked-image";
    let settings = [
        "log.filter=info,messages=trace",
        "snapshots.every_entries=20",
        "snapshots.keep_entries=5",
    ];
    let mut cluster = Cluster::formed(3, &settings);
    // The follower forwards the record to the leader.
    let follower = cluster.nodes[(cluster.wait_healthy() + 1) % 3].client.with_timeout(TIMEOUT * 4);
    let fields: [(&str, &[u8]); 3] = [
        ("file", stegcluster_stego::default_cover()),
        ("for", RECIPIENT.as_bytes()),
        ("title", TITLE.as_bytes()),
    ];
    assert_eq!(follower.form("/api/v1/mark", &[], &fields).unwrap().status, 200);
    expect(&cluster, 0, &["keys", "rotate"]);

    // A fourth node joins with an invitation. The log is compacted by then, so it gets a snapshot.
    commit_all(&[&follower], "filler", 60);
    let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[0].http_port);
    let invite = ["members", "invite", "n4", &servers].map(str::to_owned);
    let line = String::from_utf8(command(&invite).output().unwrap().stdout).unwrap();
    let mut args: Vec<String> = line.split_whitespace().skip(1).map(str::to_owned).collect();
    let invitation =
        args.iter().skip_while(|word| *word != "--invitation").nth(1).expect(&line).clone();
    args.extend([
        format!("--listen=127.0.0.1:{}", free_port()),
        format!("--raft-listen=127.0.0.1:{}", free_port()),
        format!("--data-dir={}", cluster.dir().join("n4").display()),
        "--log=info,messages=trace".to_owned(),
    ]);
    let invited_log = cluster.dir().join("n4.log");
    let mut invited = Process::start(&args, &invited_log, None, &[]);
    cluster.wait("the leader logs the snapshot", |cluster| {
        let is_sent = |node: &Node| node.log().contains("route=/raft/snapshot status=200");
        cluster.nodes.iter().any(is_sent).then_some(())
    });
    invited.kill();

    let secret_text = SecretText::read(&cluster.nodes[0].data_dir.join("cluster.secret")).unwrap();
    let backup = cluster.nodes[0].client.get("/admin/backup").unwrap().body;
    let header: BackupHeader =
        serde_json::from_slice(backup.split(|byte| *byte == b'\n').next().unwrap()).unwrap();
    let public = ClusterSecret::public();
    let keys = WatermarkKey::open_all(&header.watermark_keys, &header.key_ids, &public).unwrap();
    assert_eq!(keys.len(), 2);
    (0..3).for_each(|index| assert_eq!(cluster.terminate(index), Some(0)));

    let log = cluster.nodes.iter().map(Node::log).collect::<String>()
        + &std::fs::read_to_string(invited_log).unwrap();
    for part in [
        r#""vote_granted":true"#,
        "route=/raft/vote status=200 request={",
        "route=/service/put-all status=200",
        "route=/bootstrap/join status=200",
        r#""kinds":["put"]"#,
        r#""kinds":["rotate_watermark_key"]"#,
    ] {
        assert!(log.contains(part), "no line has {part}");
    }
    let outputs = [("the logs".to_owned(), log.into_bytes())];
    assert_no_leak(&[RECIPIENT, TITLE, &invitation, secret_text.expose()], &outputs);
    for key in keys {
        assert_no_leak(&[key.as_bytes().to_vec(), String::from(key).into_bytes()], &outputs);
    }
}

#[test]
fn rust_log_adds_lines_unless_the_node_has_a_filter_of_its_own() {
    for (settings, shows_messages) in [(&[][..], true), (&["log.filter=info"][..], false)] {
        let mut cluster = Cluster::configured(2, settings);
        for index in 0..2 {
            cluster.nodes[index].env.push(("RUST_LOG", "error,a=b=c,messages=debug".into()));
            cluster.start(index);
        }
        let leader = cluster.wait_healthy();
        assert_eq!(cluster.terminate(leader), Some(0));
        let log = cluster.nodes[leader].log();
        assert!(log.contains("node started"), "{log}");
        assert_eq!(log.contains("route=/raft/vote"), shows_messages, "{log}");
        assert!(!log.contains("route=/raft/check status=200"), "{log}");
    }
}

/// Adds a backup and the list of keys to `outputs`. Returns the watermark key.
fn exercise_watermark_key(client: &Client, outputs: &mut Vec<(String, Vec<u8>)>) -> WatermarkKey {
    let [backup, keys] = ["/admin/backup", "/api/keys"].map(|path| {
        let reply = client.get(path).unwrap();
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        (path.to_owned(), reply.body)
    });
    let first_line = backup.1.split(|byte| *byte == b'\n').next().unwrap();
    let header: BackupHeader = serde_json::from_slice(first_line).unwrap();
    outputs.extend([backup, keys]);
    let secret = ClusterSecret::from_bytes(CLUSTER_SECRET.as_bytes()).unwrap();
    WatermarkKey::open_all(&header.watermark_keys, &header.key_ids, &secret).unwrap().remove(0)
}

/// Sends valid and invalid embed and extract requests to a node. Returns the responses that must
/// not contain secrets.
fn exercise_node(number: usize, client: &Client) -> Vec<(String, Vec<u8>)> {
    let (secret, passphrase) = (SECRET.as_bytes(), PASSPHRASE.as_bytes());
    let post = |path: &str, accept: &str, fields: &[(&str, &str, &[u8])]| {
        let (content_type, body) = multipart(fields);
        let headers = [("content-type", content_type.as_str()), ("accept", accept)];
        client.post(path, &headers, &body).unwrap()
    };
    let embed = [("file", FILE_NAME, secret), ("passphrase", "", passphrase)];
    let embedded = post("/api/v1/embed", "image/png", &embed);
    assert_eq!(embedded.status, 200, "{}", embedded.text());
    let image = embedded.body.as_slice();
    let extract = [("file", FILE_NAME, image), ("passphrase", "", passphrase)];
    let extracted = post("/api/v1/extract", "application/octet-stream", &extract);
    assert_eq!(extracted.body, secret, "the canary must pass through the node");
    // Random data, which cannot be compressed.
    let large: Vec<u8> = SmallRng::seed_from_u64(1).random_iter().take(4 << 20).collect();
    let wrong = [PASSPHRASE, "-and-more"].concat();
    let cases: [(&str, u16, &[Field<'_>]); 6] = [
        ("/api/v1/embed", 200, &embed),
        // Without a passphrase, the secret takes another path through the code.
        ("/api/v1/embed", 200, &[("file", FILE_NAME, secret)]),
        (
            "/api/v1/embed",
            413,
            &[
                ("file", FILE_NAME, &large),
                ("passphrase", "", passphrase),
                ("cover", FILE_NAME, image),
            ],
        ),
        ("/api/v1/embed", 415, &[("file", FILE_NAME, secret), ("cover", FILE_NAME, secret)]),
        (
            "/api/v1/extract",
            422,
            &[("file", FILE_NAME, image), ("passphrase", "", wrong.as_bytes())],
        ),
        ("/api/v1/extract", 415, &[("file", FILE_NAME, secret), ("passphrase", "", passphrase)]),
    ];
    let mut outputs = Vec::new();
    for (case, (path, status, fields)) in cases.iter().enumerate() {
        let reply = post(path, "application/json", fields);
        assert_eq!(reply.status, *status, "{path}, case {case}: {}", reply.text());
        // An image without a passphrase contains its secret, so do not search it.
        if case != 1 {
            outputs.push((format!("{path} of n{}, case {case}", number + 1), reply.body));
        }
    }
    for path in ["/metrics", "/api/v1/records?limit=1000", "/api/v1/status", "/cluster/node"] {
        outputs.push((path.to_owned(), client.get(path).unwrap().body));
    }
    outputs
}

#[test]
fn no_token_is_found_in_logs_data_metrics_or_errors() {
    let dir = TempDir::new().unwrap();
    let tokens = dir.path().join("tokens");
    let lines = format!("read r {READ}\nembed e {EMBED}\nadmin a {ADMIN}\n");
    write_private(&tokens, &lines);
    let setting = format!("tokens={}", tokens.display());
    let mut cluster = Cluster::configured(3, &[&setting, "log.filter=trace"]);
    for index in 0..3 {
        cluster.nodes[index].client = cluster.nodes[index].client.with_token(READ);
        cluster.start(index);
    }
    cluster.wait_healthy();
    let mut outputs = Vec::new();
    for node in &cluster.nodes {
        outputs.extend(exercise_tokens(&node.name, &node.client));
    }
    outputs.extend(exercise_admin(&cluster));
    for (token, subcommand) in [
        (READ, &["status", "--json"][..]),
        (EMBED, &["records", "list"]),
        (UNKNOWN, &["status"]),
        (UNKNOWN, &["records", "list"]),
        (READ, &["transfer-leader"]),
        (ADMIN, &["transfer-leader"]),
    ] {
        let servers: Vec<_> =
            cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.http_port)).collect();
        let args: Vec<String> = subcommand.iter().map(|arg| (*arg).to_owned()).collect();
        let mut command =
            command(&[args, vec![format!("--servers={}", servers.join(","))]].concat());
        let output = command.env("STEGCLUSTER_TOKEN", token).output().unwrap();
        outputs.push((format!("{subcommand:?}"), [output.stdout, output.stderr].concat()));
    }
    // Add an invalid line. The old tokens must stay valid, and no message may show the line.
    std::fs::write(&tokens, format!("{lines}root x {BROKEN}\n")).unwrap();
    for node in &cluster.nodes {
        let warned = || node.client.status().filter(|status| !status.warnings.is_empty());
        let status = poll(TIMEOUT, warned).expect("the status warns about the token file");
        outputs.push(("a warning".to_owned(), serde_json::to_vec(&status).unwrap()));
    }
    (0..3).for_each(|index| assert_eq!(cluster.terminate(index), Some(0)));
    collect_files(cluster.dir(), &mut outputs);
    assert_has_trace_logs(&outputs);
    assert_no_leak(&[READ, EMBED, ADMIN, UNKNOWN, MISPLACED, BROKEN], &outputs);
}

/// Sends valid and invalid tokens to a node, and returns the responses.
fn exercise_tokens(node: &str, client: &Client) -> Vec<(String, Vec<u8>)> {
    let mut outputs = Vec::new();
    let mut check = |what: &str, expected: u16, reply: Reply| {
        assert_eq!(reply.status, expected, "{what}: {}", reply.text());
        let mut bytes = reply.body;
        for (name, value) in &reply.headers {
            bytes.extend([name.as_str().as_bytes(), value.as_bytes()].concat());
        }
        outputs.push((format!("{what} of {node}"), bytes));
    };
    for (token, read, commit, admin) in [
        (READ, 200, 403, 403),
        (EMBED, 200, 200, 403),
        (ADMIN, 200, 200, 200),
        (UNKNOWN, 401, 401, 401),
    ] {
        let client = client.with_token(token);
        check("/api/v1/records", read, client.get("/api/v1/records").unwrap());
        check("/metrics", read, client.get("/metrics").unwrap());
        check("/api/commit", commit, client.post("/api/commit", &[], &[]).unwrap());
        check("/admin/faults/end", admin, client.post("/admin/faults/end", &[], &[]).unwrap());
        let path = format!("/api/v1/records?q={MISPLACED}");
        check("a query", read, client.get(&path).unwrap());
    }
    let anonymous = client.without_token();
    for header in [
        ("authorization", format!("Basic {ADMIN}")),
        ("authorization", ADMIN.to_owned()),
        ("authorization", format!("Bearer {ADMIN} {ADMIN}")),
        ("cookie", format!("token={ADMIN}")),
        ("x-token", ADMIN.to_owned()),
    ] {
        let headers = [(header.0, header.1.as_str())];
        check("a header", 401, anonymous.request("GET", "/api/v1/records", &headers).unwrap());
    }
    let headers = [("origin", "http://evil.example"), ("authorization", "Bearer x")];
    check("a page", 403, anonymous.request("GET", "/api/v1/records", &headers).unwrap());
    outputs
}

/// Sends one invalid and two forwarded admin requests. Returns the responses.
fn exercise_admin(cluster: &Cluster) -> Vec<(String, Vec<u8>)> {
    let admin = cluster.nodes[0].client.with_token(ADMIN);
    let json = [("content-type", "application/json")];
    let mut outputs = Vec::new();
    for body in [&br#"{"action":"isolate","node":"n2"}"#[..], br#"{"action":"nonsense"}"#] {
        outputs.push((
            "/admin/faults".to_owned(),
            admin.post("/admin/faults", &json, body).unwrap().body,
        ));
    }
    let restore = admin.post("/admin/faults/end", &json, br#"{"node":"n2"}"#).unwrap();
    assert_eq!(restore.status, 200, "{}", restore.text());
    outputs.push(("/admin/faults/end".to_owned(), restore.body));
    cluster.wait_healthy();
    outputs
}
