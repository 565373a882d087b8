//! Tests nodes that serve HTTPS with the operator's certificate.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;

use serde_json::{Value, json};
use stegcluster_cluster::bootstrap::stored_secret;
use stegcluster_config::datadir::{BOOTSTRAP_FILE, DataDir};
use stegcluster_config::ledger::current::Current;
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_fixtures::certs::{TestCa, write_self_signed};
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::auth::tls::read_certificate;

use super::peer_auth::send_garbage;
use crate::node::startup_errors::assert_fails;
use crate::support::machines::{FOUNDERS, on_machines};
use crate::support::steps::{expect, expect_output, run};
use crate::support::{Cluster, command, copy_dir, tls_handshake, write_private};

const TOKEN: &str = "admin-token-0123456789";

/// Starts all nodes with a certificate of `ca`, and returns its directory.
pub fn start(cluster: &mut Cluster, ca: &TestCa) -> PathBuf {
    let dir = cluster.dir().join("tls");
    ca.write_node(&dir, &["127.0.0.1"]);
    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].env.push(("STEGCLUSTER_TLS_DIR", dir.clone()));
        cluster.start(index);
    }
    dir
}

/// Repeats a command until its output has `part`, and returns that output.
fn wait_for_output(cluster: &Cluster, args: &[&str], part: &str) -> String {
    cluster.wait(part, |cluster| Some(run(cluster, args).1).filter(|text| text.contains(part)))
}

#[test]
fn certificate_is_checked_and_reloaded_and_the_node_never_falls_back() {
    let mut cluster = Cluster::configured(1, &[]);
    let ca = TestCa::default();
    let home = cluster.dir().to_owned();
    cluster.nodes[0].env.push(("HOME", home.clone()));
    let dir = start(&mut cluster, &ca);
    let ca_flag = format!("--ca={}/ca.pem", dir.display());
    wait_for_output(&cluster, &["status", &ca_flag], "healthy:");

    let reply = cluster.nodes[0].client.get("/api/v1/status").unwrap();
    assert!(reply.status == 400 && reply.text().contains("this port speaks TLS"), "{reply:?}");
    expect_output(&cluster, &["records", "list"], 1, "write https:// before the address");
    let other_ca = cluster.dir().join("other.pem");
    fs::write(&other_ca, TestCa::default().pem()).unwrap();
    let list = ["records", "list", "--ca", other_ca.to_str().unwrap()];
    expect_output(&cluster, &list, 4, "not issued by a trusted CA");

    let address = format!("127.0.0.1:{}", cluster.nodes[0].http_port);
    let roots = RootCerts::read(&dir.join("ca.pem")).unwrap();
    let config = roots.clone().client_config().into();
    let connection = rustls::ClientConnection::new(config, "localhost".try_into().unwrap());
    let mut hello = Vec::new();
    connection.unwrap().write_tls(&mut hello).unwrap();
    send_garbage(&[&address], &hello);

    let served = || {
        let stream = tls_handshake(&roots, TcpStream::connect(&address).unwrap()).unwrap();
        stream.conn.peer_certificates().unwrap()[0].to_vec()
    };
    let first = served();
    write_private(&dir.join("node.pem"), "no certificate\n");
    let warning = "holds no certificate in PEM form; the previous certificate stays in use";
    wait_for_output(&cluster, &["status", "--json", &ca_flag], warning);
    assert_eq!(served(), first);
    ca.write_node(&dir, &["127.0.0.1"]);
    cluster.wait_for_log(0, "reloaded the certificate");
    assert_eq!(served(), read_certificate(&dir.join("node.pem")).unwrap());
    // Commands trust this one at the peers' addresses while the node is down.
    let user = UserDirs { home: Some(home), ..UserDirs::default() };
    assert_eq!(Current::load(&user, None).ledgers()[0].nodes[0].certificate, Some(served()));

    cluster.kill(0);
    let without_tls = cluster.args(0);
    assert_fails(&without_tls, &["--tls-dir", "--allow-less-protection"]);
    let with_tls = [without_tls, vec![format!("--tls-dir={}", dir.display())]].concat();
    // A founder repairs a lost secret from its copy in `bootstrap.json`.
    let generated = cluster.nodes[0].data_dir.join("cluster.secret");
    let before = fs::read(&generated).unwrap();
    fs::remove_file(&generated).unwrap();
    cluster.start(0);
    wait_for_output(&cluster, &["status", &ca_flag], "healthy:");
    assert_eq!(fs::read(&generated).unwrap(), before);
    cluster.kill(0);

    // With certificates, version 0.5.0 had only that copy, and never used it.
    fs::remove_file(&generated).unwrap();
    let data_dir = DataDir::open(&cluster.nodes[0].data_dir, &"n1".parse().unwrap()).unwrap();
    let state: Value = data_dir.load(BOOTSTRAP_FILE).unwrap().unwrap();
    data_dir.save(BOOTSTRAP_FILE, &json!({ "chosen": state["chosen"] })).unwrap();
    drop(data_dir);
    assert!(stored_secret(&cluster.nodes[0].data_dir).is_some());
    assert_fails(&with_tls, &["has no secret", "--cluster-secret-file"]);
    let secret = cluster.dir().join("secret");
    write_private(&secret, "the new secret of this cluster, long enough");
    cluster.nodes[0].env.push(("STEGCLUSTER_SECRET_FILE", secret));
    cluster.start(0);
    wait_for_output(&cluster, &["status", &ca_flag], "healthy:");

    cluster.kill(0);
    fs::remove_file(dir.join("node.pem")).unwrap();
    assert_fails(&[with_tls, vec!["--allow-less-protection".to_owned()]].concat(), &["node.pem"]);
}

#[test]
fn bench_and_drill_work_with_https_and_tokens() {
    let mut cluster = Cluster::configured(3, &[]);
    let tokens = cluster.dir().join("tokens");
    write_private(&tokens, format!("admin operator {TOKEN}"));
    write_private(&cluster.dir().join("token"), TOKEN);
    cluster.nodes.iter_mut().for_each(|node| node.env.push(("STEGCLUSTER_TOKENS", tokens.clone())));
    let dir = start(&mut cluster, &TestCa::default());
    let ca = format!("--ca={}/ca.pem", dir.display());
    let token = format!("--token-file={}/token", cluster.dir().display());
    wait_for_output(&cluster, &["status", &ca, &token], "can lose 1 more");

    let bench = ["bench", "--clients=3", "--reqs=2", "--mode=roundtrip", &ca, &token];
    expect_output(&cluster, &bench, 0, "PASS: all");
    let drill = ["failover-drill", "--iterations=2", "--clients=4", "--json", &ca, &token];
    let output = expect(&cluster, 0, &drill);
    // The standard error follows the report.
    let report: Value =
        serde_json::Deserializer::from_str(&output).into_iter().next().unwrap().unwrap();
    let summary = &report["summary"];
    // The simulation checks the length of the pause, and that no other election takes place.
    for key in ["lost", "duplicated", "failed"] {
        assert_eq!(summary[key], 0, "{key}: {summary:#}");
    }
    assert!(summary["acked"].as_u64().unwrap() > 0, "{summary:#}");
    assert_eq!(report["iterations"].as_array().unwrap().len(), 2, "{report:#}");

    // `recover` must detect running peers that serve HTTPS.
    cluster.kill(2);
    for (flags, cause) in [(&[][..], "may still run"), (&[&ca, &token], "2 of 3 voters respond")] {
        let mut recover =
            command(&["recover", "--majority-is-lost", "--data-dir"].map(str::to_owned));
        let output = recover.arg(&cluster.nodes[2].data_dir).args(flags).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && stderr.contains(cause), "{stderr}");
    }
}

/// The nodes share a self-signed certificate that names none of their addresses, not even
/// 127.0.0.1.
#[test]
fn invitations_work_with_a_secret_file_tokens_and_https() {
    const HANDED_OUT: &str = "handed out the cluster's secret";
    on_machines(3, &[], |machines| {
        let tls = tempfile::tempdir().unwrap();
        write_self_signed(tls.path(), &["ledger.example"]);
        for home in FOUNDERS.map(|machine| machines.home(machine)) {
            copy_dir(tls.path(), &home.join("tls"));
            write_private(&home.join("tokens"), format!("admin operator {TOKEN}"));
            fs::write(home.join(".environment"), format!("export STEGCLUSTER_TOKEN={TOKEN}"))
                .unwrap();
        }
        // This secret is not UTF-8, and has a NUL and a line break.
        write_private(&machines.home("n1").join("secret"), Vec::from_iter(0..=u8::MAX));
        let flags = "--data-dir data --tls-dir tls --tokens tokens";
        let init = "stegcluster serve --init --listen 0.0.0.0 --cluster-secret-file secret";
        machines.start_node("n1", &format!("{init} {flags}"));
        machines.wait_for_output("n1", "stegcluster status", "healthy:");
        let by_ca = "stegcluster records list --servers 10.0.0.1 --ca tls/node.pem";
        machines.check("n2", by_ca, 4, &["not valid for name"]);

        let advice = ["copy the tokens file", "--tokens FILE", "--tls-dir DIR"];
        machines.check("n1", "stegcluster members invite n2 > line", 0, &advice);
        let line = fs::read_to_string(machines.home("n1").join("line")).unwrap();
        let line = line.trim();
        let without_tokens = format!("{line} --data-dir data --tls-dir tls");
        machines.check_refused("n2", &without_tokens, "this cluster requires tokens");
        assert!(!machines.home("n2").join("data/cluster.secret").exists());
        assert!(!machines.logs().contains(HANDED_OUT));
        machines.start_node("n2", &format!("{line} {flags}"));
        machines.wait_logged(&[&format!("{HANDED_OUT} peer=n2")]);

        // A joiner keeps the secret over a restart, and invites the next node with it.
        machines.wait("n2", "stegcluster keys rotate", 0, &[]);
        assert!(machines.stop_nodes("n2"));
        machines.start_node("n2", &format!("stegcluster serve {flags}"));
        let line =
            machines.wait("n2", "stegcluster members invite n3 2>/dev/null", 0, &["--invitation"]);
        machines.start_node("n3", &format!("{} {flags}", line.trim()));
        machines.wait_formed();

        // Without n1, the backup must come from a joiner, whose secret is in its data directory.
        assert!(machines.stop_nodes("n1"));
        machines.wait(
            "n3",
            "stegcluster backup create --force --out backup",
            0,
            &["the file is enough"],
        );
        machines.wait_logged(&["handing out a backup"]);
        let sealed = "stegcluster backup create --out sealed --cluster-secret-file ../n1/secret";
        machines.check("n3", sealed, 0, &["sealed with a secret"]);
        let verify = "stegcluster backup verify ../n3/sealed --cluster-secret-file secret";
        machines.check("n1", verify, 0, &["decrypted"]);
    });
}
