//! Tests that strangers cannot use the ports of clusters that have certificates or a secret.

#![allow(clippy::unwrap_used, reason = "a panic is how a test says that something went wrong")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use stegcluster::auth::issue::{self, Authority};
use stegcluster::auth::{ClusterSecret, Keyring, PeerTrust, Roots, Tls, TlsFiles, tls_errors};
use stegcluster::clock;
use stegcluster::consensus::ledger::export::export;
use stegcluster::consensus::peer::envelope::Sender;
use stegcluster::consensus::peer::link::{Lane, Links};
use stegcluster::host::net::faults::Gate;
use stegcluster::host::rt::RaftRt;
use stegcluster::host::store::MemoryStore;
use stegcluster::ident::{NodeName, RecordId};
use stegcluster::tools::client::{Client, ClientError, EmbedRequest, Patience, Servers, Stop};
use stegcluster::tools::fleet::{Fleet, FleetPlan};
use tempfile::TempDir;

use crate::support::{BINARY, PATIENCE, Process, command, free_port, poll, tls_handshake, turn};

fn started(plan: FleetPlan) -> (Fleet, Client) {
    let plan = FleetPlan { binary: Some(BINARY.into()), ..plan };
    let mut fleet = Fleet::new(plan, &Stop::new()).unwrap();
    fleet.start_all().unwrap();
    fleet.wait_formed(PATIENCE, &Stop::new()).unwrap();
    let client = Client::new(fleet.servers().clone(), Patience::default(), Stop::new());
    (fleet, client)
}

fn name(name: &str) -> NodeName {
    name.parse().unwrap()
}

fn log(fleet: &Fleet, node: &str) -> String {
    std::fs::read_to_string(fleet.folder().join(format!("{node}.log"))).unwrap_or_default()
}

/// Waits until the log of any node contains `text`.
fn wait_logged(fleet: &Fleet, text: &str) -> String {
    let nodes = ["n1", "n2", "n3"];
    let line = poll(PATIENCE, || {
        let logs: String = nodes.map(|node| log(fleet, node)).concat();
        logs.lines().find(|line| line.contains(text)).map(str::to_owned)
    });
    line.unwrap_or_else(|| {
        panic!("no {text:?} in\n{}", nodes.map(|node| log(fleet, node)).concat())
    })
}

/// Sends bytes without TLS, and returns the answer.
fn plainly(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    // Ignore a reset: everything before it has been read.
    let _ = stream.read_to_string(&mut answer);
    answer
}

/// Returns a message to a Raft port that claims to come from the node `from`.
fn message(from: &str) -> String {
    let crc = crc32fast::hash(b"null");
    format!(
        "POST /node/status HTTP/1.1\r\nHost: x\r\nx-stegcluster-wire: 1\r\nx-stegcluster-from: {from}\r\n\
         x-stegcluster-crc32: {crc}\r\nContent-Length: 4\r\nConnection: close\r\n\r\nnull"
    )
}

/// Sends a request over TLS with the certificate in `folder`, as node `bearer`. Returns the answer.
fn as_bearer(folder: &Path, bearer: &str, address: &str, request: &str) -> Result<String, String> {
    let files = TlsFiles {
        ca: folder.join(issue::CA_CERT),
        cert: folder.join(issue::NODE_CERT),
        key: folder.join(issue::NODE_KEY),
        client: None,
    };
    let tls = Tls::read(name(bearer), files).map_err(|error| error.to_string())?;
    over(tls.peer_client(), address, request)
}

fn over(
    config: std::sync::Arc<rustls::ClientConfig>,
    address: &str,
    request: &str,
) -> Result<String, String> {
    let host = "localhost".try_into().unwrap();
    let connection = rustls::ClientConnection::new(config, host).unwrap();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut stream = rustls::StreamOwned::new(connection, stream);
    let said = |error: std::io::Error| tls_errors::of(&error).unwrap_or_else(|| error.to_string());
    stream.write_all(request.as_bytes()).map_err(said)?;
    let mut answer = String::new();
    match stream.read_to_string(&mut answer) {
        Err(error) if answer.is_empty() => Err(said(error)),
        _ => Ok(answer),
    }
}

/// Starts a node that belongs to no cluster and names the nodes of `fleet` as its peers.
fn fourth(fleet: &Fleet, id: &str, folder: &TempDir, more: &[&str]) -> (Process, PathBuf) {
    let (client, raft) = (free_port(), free_port());
    let mut peers = vec![format!("{id}=127.0.0.1:{client}/{raft}")];
    let others = fleet.servers().iter().enumerate();
    for (number, server) in others.filter(|(number, _)| fleet.name(*number).as_str() != id) {
        let raft = fleet.raft_address(number).rsplit(':').next().unwrap();
        peers.push(format!("{}={}/{raft}", fleet.name(number), server.address()));
    }
    let data = folder.path().join("data").display().to_string();
    let args = ["serve", "--id", id, "--data-dir", &data, "--peers", &peers.join(",")];
    let args: Vec<String> = args.iter().chain(more).map(|arg| (*arg).to_owned()).collect();
    let log = folder.path().join("log");
    (Process::start(&args, &log, None, &[]), log)
}

fn wait_in(log: &Path, text: &str) {
    let found = poll(PATIENCE, || {
        let log = std::fs::read_to_string(log).unwrap_or_default();
        log.contains(text).then_some(())
    });
    let log = std::fs::read_to_string(log).unwrap_or_default();
    found.unwrap_or_else(|| panic!("no {text:?} in\n{log}"));
}

/// Opens connections that do not speak the port's protocol. They send random bytes after different
/// first bytes, or `hello` with one changed byte.
fn make_noise(addresses: &[&str], hello: &[u8]) {
    const ROUNDS: u64 = 300;
    const FIRST: [u8; 6] = [0x16, 0x01, b'G', b'P', 0, 0xff];
    let mut rng = SmallRng::seed_from_u64(1);
    let mut draw = move |below: u64| rng.random_range(0..below);
    for round in 0..ROUNDS {
        for address in addresses {
            let bytes = if round % 3 == 0 {
                let mut hello = hello.to_vec();
                let at = draw(hello.len() as u64) as usize;
                hello[at] ^= 1 << draw(8);
                hello
            } else {
                let (first, length) = (FIRST[draw(6) as usize], draw(400));
                let noise = (0..length).map(|_| draw(256) as u8);
                std::iter::once(first).chain(noise).collect()
            };
            let mut stream = TcpStream::connect(address).unwrap();
            // Ignore errors: the node may have closed the connection already.
            let _ = stream.write_all(&bytes);
            if round % 7 == 0 {
                let _ = stream.shutdown(std::net::Shutdown::Write);
                let _ = stream.set_read_timeout(Some(PATIENCE));
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
    }
}

fn terms(client: &Client) -> Vec<u64> {
    client.statuses(PATIENCE).into_iter().map(|status| status.unwrap().term).collect()
}

fn members(fleet: &Fleet, client: &Client) -> Vec<String> {
    let status = client.status(fleet.servers().nth(0), PATIENCE).unwrap();
    status.nodes.iter().map(|node| node.id.to_string()).collect()
}

/// Embeds through each node, and extracts through the next one.
fn hide_and_find(client: &Client) {
    for first in 0..3 {
        let request = EmbedRequest { secret: b"a secret", ..EmbedRequest::default() };
        let picture = client
            .embed_picture(first, &RecordId::from(clock::fresh_time_ordered_uuid()), &request)
            .unwrap()
            .value;
        assert_eq!(client.extract_bytes(first + 1, &picture, None).unwrap().value, b"a secret");
    }
}

#[test]
fn a_cluster_with_certificates_lets_in_its_nodes_and_nobody_else() {
    let _turn = turn();
    let (fleet, client) = started(FleetPlan { tls: true, ..FleetPlan::new(3) });
    hide_and_find(&client);
    let server = fleet.servers().nth(0).address().to_owned();
    let (raft, tls) = (fleet.raft_address(0).to_owned(), fleet.folder().join("tls"));

    // Try both ports without TLS.
    let get = "GET /cluster/status HTTP/1.1\r\nHost: x\r\n\r\n";
    let said = plainly(&server, get);
    assert!(said.starts_with("HTTP/1.1 400") && said.contains("this port speaks TLS"), "{said}");
    let said = plainly(&raft, &message("n2"));
    assert!(said.starts_with("HTTP/1.1 403") && said.contains("it speaks TLS"), "{said}");
    let here: Servers = format!("http://{server}").parse().unwrap();
    let plain = Client::new(here.clone(), Patience::default(), Stop::new());
    let refused = plain.status(here.nth(0), PATIENCE).unwrap_err().to_string();
    assert!(refused.contains("write https:// before the address"), "{refused}");

    // Try the Raft port without a certificate, with a client's certificate, with one from another
    // CA, and as another node.
    let roots = Roots::read(&tls.join(issue::CA_CERT)).unwrap();
    let stream = TcpStream::connect(&raft).unwrap();
    let mut stream = tls_handshake(&roots, stream).unwrap();
    let ended = stream.write_all(message("n2").as_bytes()).and_then(|()| {
        let mut answer = String::new();
        stream.read_to_string(&mut answer)
    });
    let said = tls_errors::of(&ended.unwrap_err());
    assert_eq!(said.as_deref(), Some("it asks for a node's certificate, and we showed none"));

    let ca = Authority::open(&tls).unwrap();
    let outside = TempDir::new().unwrap();
    let host = outside.path().join("host");
    issue::write_node(&host, ca.cert(), &ca.host("proxy", &[], 1).unwrap()).unwrap();
    let refused = as_bearer(&host, "n2", &raft, &message("n2")).unwrap_err();
    assert!(refused.contains("this certificate names no node, and this node is n2"), "{refused}");
    let said = over(bare_client(&host), &raft, &message("n2")).unwrap_err();
    assert_eq!(said, "it does not accept our certificate");
    // The node logs at most one refused connection each second.
    let told = poll(PATIENCE, || {
        over(bare_client(&host), &raft, &message("n2")).unwrap_err();
        let log = log(&fleet, "n1");
        log.lines().find(|line| line.contains("names no node of stegcluster")).map(str::to_owned)
    });
    let told = told.expect("the leader or a follower tells of it");
    assert!(told.contains("a connection to the Raft port was refused"), "{told}");

    let own = |node: &str| tls.join(node);
    let said = as_bearer(&own("n2"), "n2", &raft, &message("n2")).unwrap();
    assert!(said.starts_with("HTTP/1.1 200"), "{said}");
    let said = as_bearer(&own("n2"), "n2", &raft, &message("n3")).unwrap();
    assert!(said.starts_with("HTTP/1.1 403"), "{said}");
    assert!(said.contains("the sender calls itself n3, and its certificate is for n2"), "{said}");
    // A member's certificate must not make the Raft port answer client requests, or the reverse.
    let records = "GET /api/records HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let said = as_bearer(&own("n2"), "n2", &raft, records).unwrap();
    assert!(said.starts_with("HTTP/1.1 404") && said.contains("this is a Raft port"), "{said}");
    let said = as_bearer(&own("n2"), "n2", &server, &message("n2")).unwrap();
    assert!(said.starts_with("HTTP/1.1 404"), "{said}");

    let (other, issued) = Authority::new("another", 1).unwrap();
    let strange = outside.path().join("strange");
    issue::write_node(&strange, other.cert(), &other.node(&name("n4"), &[], 1).unwrap()).unwrap();
    let folder = strange.display().to_string();
    let (_stranger, said) = fourth(&fleet, "n4", &outside, &["--tls-dir", &folder]);
    wait_in(&said, "its certificate is not of the CA that is trusted here");
    let file = outside.path().join("other.pem");
    std::fs::write(&file, issued.cert).unwrap();
    let mistaken = fleet.servers().clone().trusting(Roots::read(&file).unwrap());
    let mistaken = Client::new(mistaken, Patience::default(), Stop::new());
    let error = mistaken.records(0, None, 1, Default::default()).unwrap_err();
    assert!(matches!(error.last, ClientError::Untrusted { .. }) && error.attempts == 3, "{error}");
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let before = terms(&client);
    let host = "localhost".try_into().unwrap();
    let mut connection = rustls::ClientConnection::new(bare_client(&own("n2")), host).unwrap();
    let mut hello = Vec::new();
    connection.write_tls(&mut hello).unwrap();
    make_noise(&[&raft, &server], &hello);
    assert_eq!(terms(&client), before);
    hide_and_find(&client);

    // `recover` must recognise that nodes with TLS still run.
    let mut fleet = fleet;
    fleet.kill(2).unwrap();
    let recover = |more: &[&str]| {
        let folder = fleet.folder().join("n3").display().to_string();
        let arguments = [&["recover", "--majority-is-lost", "--data-dir", &folder], more].concat();
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
        let output = command(&arguments).stderr(Stdio::piped()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, said) = recover(&[]);
    assert!(code == Some(1) && said.contains("may still run"), "{said}");
    let (code, said) = recover(&["--ca", &tls.join(issue::CA_CERT).display().to_string()]);
    assert!(code == Some(1) && said.contains("2 of 3 voters answer"), "{said}");
}

/// Returns a TLS client that shows the certificate in `folder` and accepts any node of the same CA.
fn bare_client(folder: &Path) -> std::sync::Arc<rustls::ClientConfig> {
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};

    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(folder.join(issue::CA_CERT)).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_file(folder.join(issue::NODE_CERT)).unwrap()];
    let key = PrivateKeyDer::from_pem_file(folder.join(issue::NODE_KEY)).unwrap();
    let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key);
    std::sync::Arc::new(config.unwrap())
}

#[test]
fn certificates_are_renewed_without_a_restart() {
    let _turn = turn();
    let (fleet, client) = started(FleetPlan { tls: true, ..FleetPlan::new(3) });
    let tls = fleet.folder().join("tls");
    let ca = Authority::open(&tls).unwrap();
    let roots = Roots::read(&tls.join(issue::CA_CERT)).unwrap();
    let shown = |number: usize| {
        let address = fleet.servers().nth(number).address().to_owned();
        let stream = TcpStream::connect(address).unwrap();
        let stream = tls_handshake(&roots, stream).unwrap();
        stream.conn.peer_certificates().unwrap()[0].to_vec()
    };
    let replace = |file: PathBuf, content: &[u8]| {
        let beside = file.with_extension("new");
        std::fs::write(&beside, content).unwrap();
        std::fs::rename(&beside, &file).unwrap();
    };
    let at_first = terms(&client);
    let before: Vec<_> = (0..3).map(shown).collect();
    for (number, node) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let issued = ca.node(&name(node), &[], 1).unwrap();
        replace(tls.join(node).join(issue::NODE_KEY), issued.key.as_bytes());
        replace(tls.join(node).join(issue::NODE_CERT), issued.cert.as_bytes());
        poll(PATIENCE, || (shown(number) != before[number]).then_some(()))
            .unwrap_or_else(|| panic!("{node} still shows its old certificate"));
    }
    hide_and_find(&client);
    // A node must report a certificate that it cannot use, and keep the old one.
    let newest = shown(0);
    replace(tls.join("n1").join(issue::NODE_CERT), b"no certificate\n");
    let told = wait_logged(&fleet, "the old ones stay");
    assert!(told.contains("holds no certificate in PEM form"), "{told}");
    assert_eq!(shown(0), newest);
    hide_and_find(&client);
    assert_eq!(terms(&client), at_first);
}

#[test]
fn a_node_does_not_start_with_the_certificate_of_another() {
    let _turn = turn();
    let folder = TempDir::new().unwrap();
    let (ca, _) = Authority::new("test", 1).unwrap();
    let wrong = folder.path().join("n2");
    issue::write_node(&wrong, ca.cert(), &ca.node(&name("n2"), &[], 1).unwrap()).unwrap();
    let args = ["serve", "--id", "n1", "--tls-dir", &wrong.display().to_string()];
    let output = command(&args.map(str::to_owned)).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("this certificate names node n2, and this node is n1"), "{said}");
    assert!(said.contains("stegcluster certs node n1"), "{said}");
}

#[test]
fn a_leader_of_a_cluster_with_certificates_may_crash_under_load() {
    let _turn = turn();
    let args = "failover-drill --local 3 --tls --iterations 3 --load 4 --json -";
    let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
    let output = command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{e}: {errors}"));
    assert_eq!(output.status.code(), Some(0), "{report:#}\n{errors}");
    let summary = &report["summary"];
    for key in ["lost", "duplicated", "failed", "spurious_elections"] {
        assert_eq!(summary[key], 0, "{key}: {summary:#}");
    }
    // The followers must notice the crash itself, and not wait for the election timeout.
    let worst = summary["first_commit_ms"]["max"].as_f64().unwrap();
    assert!(worst < 1000.0, "{summary:#}");
}

#[test]
fn cluster_with_a_secret_admits_only_nodes_that_know_it() {
    let _turn = turn();
    let folder = TempDir::new().unwrap();
    let (ours, theirs) = (folder.path().join("ours"), folder.path().join("theirs"));
    issue::write_new(&ours, b"the secret of this cluster\n", 0o600).unwrap();
    issue::write_new(&theirs, b"the secret of another one\n", 0o600).unwrap();
    let secret = |file: &Path| ["--secret-file".to_owned(), file.display().to_string()];
    let extra_args = secret(&ours).map(Into::into).to_vec();
    let (fleet, client) = started(FleetPlan { extra_args, ..FleetPlan::new(3) });
    hide_and_find(&client);

    let said = plainly(fleet.raft_address(0), &message("n2"));
    assert!(said.starts_with("HTTP/1.1 403"), "{said}");
    assert!(said.contains("for nodes only"), "{said}");

    let before = terms(&client);
    let mut hello = vec![0x01];
    hello.extend(ClusterSecret::of(b"the secret of this cluster").unwrap().shake(true).say());
    make_noise(&[fleet.raft_address(0), fleet.raft_address(1)], &hello);
    // Replay a recorded greeting. The node answers it, but must not accept any message after it.
    let mut replayed = TcpStream::connect(fleet.raft_address(0)).unwrap();
    replayed.write_all(&hello).unwrap();
    let mut answer = [0; 49];
    replayed.read_exact(&mut answer).unwrap();
    assert_eq!(answer[0], 0x02);
    replayed.write_all(&[&[0, 40][..], &[7; 40]].concat()).unwrap();
    let mut rest = Vec::new();
    let _ = replayed.read_to_end(&mut rest);
    assert_eq!(rest, b"");
    assert_eq!(terms(&client), before);

    let [flag, file] = secret(&theirs);
    let (stranger, said) = fourth(&fleet, "n4", &folder, &[&flag, &file]);
    wait_in(&said, "it does not know the secret of this node's cluster");
    wait_logged(&fleet, "it does not know this cluster's secret (secret_file)");
    drop(stranger);
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let outside = TempDir::new().unwrap();
    let (without, said) = fourth(&fleet, "n4", &outside, &[]);
    wait_in(&said, "it asks for a secret that this node lacks (secret_file)");
    drop(without);
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let outside = TempDir::new().unwrap();
    let [flag, file] = secret(&ours);
    let (_friend, _) = fourth(&fleet, "n4", &outside, &[&flag, &file]);
    let joined =
        poll(PATIENCE, || members(&fleet, &client).contains(&"n4".to_owned()).then_some(()));
    joined.expect("a node that knows the secret joins");
    hide_and_find(&client);
    let statuses = client.statuses(Duration::from_secs(2));
    let warned = statuses.into_iter().flatten().find(|status| !status.warnings.is_empty());
    assert_eq!(warned.map(|status| status.warnings), None);
}

/// The new node's configuration names the members, but no member knows the new node.
#[test]
fn formed_cluster_admits_no_unknown_nodes() {
    let _turn = turn();
    let (fleet, client) = started(FleetPlan::new(3));
    hide_and_find(&client);
    let before = terms(&client);
    // A stranger must not get in, neither with a new name nor with the name of a member.
    for name in ["n4", "n3"] {
        let folder = TempDir::new().unwrap();
        let (stranger, said) = fourth(&fleet, name, &folder, &[]);
        wait_in(&said, &format!("this cluster does not know {name}"));
        drop(stranger);
        assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);
    }
    assert_eq!(terms(&client), before);
    let secret = fleet.folder().join("n1/cluster.secret");
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&secret).unwrap());
    assert_eq!(mode & 0o777, 0o600);

    let folder = TempDir::new().unwrap();
    let data = folder.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::copy(&secret, data.join("cluster.secret")).unwrap();
    let (_friend, _) = fourth(&fleet, "n4", &folder, &[]);
    let joined =
        poll(PATIENCE, || members(&fleet, &client).contains(&"n4".to_owned()).then_some(()));
    joined.expect("a node that was given the secret joins");
    hide_and_find(&client);
}

/// A founder that missed the decision may fetch the cluster's secret. Strangers must not learn
/// enough about a founder to do the same.
#[test]
fn no_answer_to_a_stranger_helps_to_get_the_secret() {
    let _turn = turn();
    let (fleet, _client) = started(FleetPlan::new(3));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let rt = RaftRt::new(runtime.handle().clone());
    let links = Links::new(rt, Sender::new(name("n9")), Gate::default())
        .trusting(PeerTrust::Secret(Keyring::default()));
    let link = links.to(fleet.raft_address(0).to_owned(), Lane::Service);
    let ask = |instance: Value| -> Result<Value, String> {
        let answer = runtime.block_on(link.call("/formation/hello", &instance, PATIENCE));
        answer.map_err(|error| error.to_string())
    };
    let hello = ask("00000000-0000-4000-8000-000000000000".into()).unwrap();
    assert_eq!((&hello["name"], &hello["charter"]), (&"n1".into(), &Value::Null));
    let folder = fleet.folder().join("n1/identity.json");
    let identity: Value = serde_json::from_slice(&std::fs::read(folder).unwrap()).unwrap();
    let instance = identity["instance"].clone();
    let said = hello.to_string();
    assert!(!said.contains(instance.as_str().unwrap()), "{said}");
    for learned in hello.as_object().unwrap().values() {
        let answer = ask(learned.clone());
        assert!(!answer.is_ok_and(|hello| !hello["charter"].is_null()), "{learned}");
    }
    // Founders do get the secret, so this shows that the test asks in the right way.
    assert!(ask(instance).unwrap()["charter"]["secret"].is_string());
}

/// An attacker has the certificate of n2. They can send lies as n2, but must not take another
/// member's place or delete records.
#[test]
fn compromised_member_cannot_replace_others_or_delete_records() {
    let _turn = turn();
    let (fleet, client) = started(FleetPlan { tls: true, ..FleetPlan::new(3) });
    hide_and_find(&client);
    let status = client.status(fleet.servers().nth(0), PATIENCE).unwrap();
    let cluster = status.cluster_uuid.unwrap();
    let records = || client.records(0, None, 100, Default::default()).unwrap().value.total;
    let before = records();
    let own = fleet.folder().join("tls/n2");
    let say = |node: usize, path: &str, body: &str| {
        let crc = crc32fast::hash(body.as_bytes());
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nx-stegcluster-wire: 1\r\nx-stegcluster-from: n2\r\n\
             x-stegcluster-cluster: {cluster}\r\nx-stegcluster-crc32: {crc}\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        as_bearer(&own, "n2", fleet.raft_address(node), &request).unwrap()
    };
    let leader = status.leader_id.unwrap();
    let leader = (0..3).find(|node| fleet.name(*node) == &leader).unwrap();

    // Try to take the place of n3, under both names.
    let third = status.nodes.iter().find(|node| node.id.as_str() == "n3").unwrap();
    for name in ["n2", "n3"] {
        let join = serde_json::json!({
            "name": name, "instance": "00000000-0000-4000-8000-000000000000",
            "http_addr": "127.0.0.1:1", "raft_addr": "127.0.0.1:2", "raft_id": third.raft_id,
        });
        let said = say(leader, "/formation/join", &join.to_string());
        assert!(said.starts_with("HTTP/1.1 403"), "{said}");
    }

    // Try to send an empty ledger of a later term to both other nodes.
    let second = status.nodes.iter().find(|node| node.id.as_str() == "n2").unwrap();
    let members: serde_json::Map<String, Value> = (status.nodes.iter())
        .map(|node| {
            let addr = |port| format!("{}:{port}", node.ip);
            let member = serde_json::json!({
                "name": node.id, "http_addr": addr(node.http_port), "raft_addr": addr(node.raft_port),
            });
            (node.raft_id.unwrap().to_string(), member)
        })
        .collect();
    let ids: Vec<u64> = status.nodes.iter().filter_map(|node| node.raft_id).collect();
    let last = serde_json::json!({ "leader_id": 99, "index": 1_000_000 });
    let head = serde_json::json!({
        "vote": { "leader_id": { "term": 99, "voted_for": second.raft_id }, "committed": true },
        "meta": {
            "last_log_id": last,
            "last_membership":
                { "log_id": last, "membership": { "configs": [ids], "nodes": members } },
            "snapshot_id": "",
        },
    });
    let mut ledger = Vec::new();
    export(&MemoryStore::default(), &mut |chunk| {
        ledger.extend(chunk);
        true
    })
    .unwrap();
    let forged = format!("{head}\n{}", String::from_utf8(ledger).unwrap());
    for node in [0, 2] {
        let said = say(node, "/raft/snapshot", &forged);
        assert!(said.contains("it does not begin with the"), "{said}");
    }
    assert_eq!(records(), before);
    hide_and_find(&client);
}
