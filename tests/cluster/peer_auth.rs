//! Tests peer authentication with TLS certificates or a cluster secret.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use stegcluster_api::admin::{MembersAction, MembersRequest};
use stegcluster_api::ident::{FORMAT, NodeName, RecordId};
use stegcluster_cluster::ledger::export::export;
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::peer::link::{Lane, LinkPool};
use stegcluster_cluster::store::MemoryStore;
use stegcluster_ops::client::{
    Client, ClientError, EmbedRequest, RetryPolicy, Servers, StopSignal,
};
use stegcluster_ops::fleet::{Fleet, FleetConfig};
use stegcluster_platform::auth::issue::{self, CertAuthority};
use stegcluster_platform::auth::{
    ClusterSecret, Keyring, PeerAuth, RootCerts, Tls, TlsFiles, tls_errors,
};
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::rt::RaftRt;
use tempfile::TempDir;

use crate::support::{
    BINARY, Process, TIMEOUT, command, free_port, poll, serial_lock, tls_handshake,
};

fn start_fleet(plan: FleetConfig) -> (Fleet, Client) {
    let plan = FleetConfig { binary: Some(BINARY.into()), ..plan };
    let mut fleet = Fleet::new(plan, &StopSignal::new()).unwrap();
    fleet.start_all().unwrap();
    fleet.wait_formed(TIMEOUT, &StopSignal::new()).unwrap();
    let client = Client::new(fleet.admin_servers(), RetryPolicy::default(), StopSignal::new());
    (fleet, client)
}

fn name(name: &str) -> NodeName {
    name.parse().unwrap()
}

fn log(fleet: &Fleet, node: &str) -> String {
    std::fs::read_to_string(fleet.dir().join(format!("{node}.log"))).unwrap_or_default()
}

/// Waits until the log of any node contains `text`.
fn wait_logged(fleet: &Fleet, text: &str) -> String {
    let nodes = ["n1", "n2", "n3"];
    let line = poll(TIMEOUT, || {
        let logs: String = nodes.map(|node| log(fleet, node)).concat();
        logs.lines().find(|line| line.contains(text)).map(str::to_owned)
    });
    line.unwrap_or_else(|| {
        panic!("no {text:?} in\n{}", nodes.map(|node| log(fleet, node)).concat())
    })
}

/// Sends a plaintext request, and returns the response.
fn send_plain(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // Ignore a reset: everything before it has been read.
    let _ = stream.read_to_string(&mut response);
    response
}

/// Builds a peer request that claims `from` as its sender.
fn message(from: &str) -> String {
    let crc = crc32fast::hash(b"null");
    format!(
        "POST /node/status HTTP/1.1\r\nHost: localhost\r\nx-stegcluster-wire: {FORMAT}\r\nx-stegcluster-from: {from}\r\n\
         x-stegcluster-crc32: {crc}\r\nContent-Length: 4\r\nConnection: close\r\n\r\nnull"
    )
}

/// Sends a request over TLS as `node`, with the certificate in `dir`. Returns the response.
fn send_as(dir: &Path, node: &str, address: &str, request: &str) -> Result<String, String> {
    let files = TlsFiles {
        ca: dir.join(issue::CA_CERT),
        cert: dir.join(issue::NODE_CERT),
        key: dir.join(issue::NODE_KEY),
        client: None,
    };
    let tls = Tls::read(name(node), files).map_err(|error| error.to_string())?;
    send_tls(tls.peer_client(), address, request)
}

fn send_tls(
    config: std::sync::Arc<rustls::ClientConfig>,
    address: &str,
    request: &str,
) -> Result<String, String> {
    let host = "localhost".try_into().unwrap();
    let connection = rustls::ClientConnection::new(config, host).unwrap();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut stream = rustls::StreamOwned::new(connection, stream);
    let describe =
        |error: std::io::Error| tls_errors::explain(&error).unwrap_or_else(|| error.to_string());
    stream.write_all(request.as_bytes()).map_err(describe)?;
    let mut response = String::new();
    match stream.read_to_string(&mut response) {
        Err(error) if response.is_empty() => Err(describe(error)),
        _ => Ok(response),
    }
}

/// Starts a new node with the nodes of `fleet` as its peers. Returns the process and its log path.
fn start_extra_node(fleet: &Fleet, id: &str, dir: &TempDir, extra: &[&str]) -> (Process, PathBuf) {
    let (client, raft) = (free_port(), free_port());
    let mut peers = vec![format!("{id}=127.0.0.1:{client}/{raft}")];
    let others = fleet.servers().iter().enumerate();
    for (number, server) in others.filter(|(number, _)| fleet.name(*number).as_str() != id) {
        let raft = fleet.raft_address(number).rsplit(':').next().unwrap();
        peers.push(format!("{}={}/{raft}", fleet.name(number), server.address()));
    }
    let data = dir.path().join("data").display().to_string();
    let args = ["serve", "--id", id, "--data-dir", &data, "--peers", &peers.join(",")];
    let args: Vec<String> = args.iter().chain(extra).map(|arg| (*arg).to_owned()).collect();
    let log = dir.path().join("log");
    (Process::start(&args, &log, None, &[]), log)
}

fn wait_in_log(log: &Path, text: &str) {
    let found = poll(TIMEOUT, || {
        let log = std::fs::read_to_string(log).unwrap_or_default();
        log.contains(text).then_some(())
    });
    let log = std::fs::read_to_string(log).unwrap_or_default();
    found.unwrap_or_else(|| panic!("no {text:?} in\n{log}"));
}

/// Fuzzes the ports with random bytes, and with copies of `hello` that have one bit flipped.
fn send_garbage(addresses: &[&str], hello: &[u8]) {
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
                let garbage = (0..length).map(|_| draw(256) as u8);
                std::iter::once(first).chain(garbage).collect()
            };
            let mut stream = TcpStream::connect(address).unwrap();
            // Ignore errors: the node may have closed the connection already.
            let _ = stream.write_all(&bytes);
            if round % 7 == 0 {
                let _ = stream.shutdown(std::net::Shutdown::Write);
                let _ = stream.set_read_timeout(Some(TIMEOUT));
                let _ = stream.read_to_end(&mut Vec::new());
            }
        }
    }
}

fn terms(client: &Client) -> Vec<u64> {
    client.statuses(TIMEOUT).into_iter().map(|status| status.unwrap().term).collect()
}

fn members(fleet: &Fleet, client: &Client) -> Vec<String> {
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    status.nodes.iter().map(|node| node.id.to_string()).collect()
}

fn change_members(client: &Client, action: MembersAction, node: &str) {
    client.members(&MembersRequest { action, node: name(node) }).unwrap();
}

/// Embeds through each node, and extracts through the next one. The nodes take turns.
fn round_trip(client: &Client) {
    for _ in 0..3 {
        let request = EmbedRequest { secret: b"a secret", ..EmbedRequest::default() };
        let image = client.embed_image(&RecordId::from(clock::uuid_v7()), &request).unwrap().value;
        assert_eq!(client.extract_bytes(&image, None).unwrap().value, b"a secret");
    }
}

#[test]
fn tls_cluster_admits_only_its_own_nodes() {
    let _lock = serial_lock();
    let (fleet, client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    round_trip(&client);
    let server = fleet.servers().nth(0).address().to_owned();
    let (raft, tls) = (fleet.raft_address(0).to_owned(), fleet.dir().join("tls"));

    // Try both ports without TLS.
    let get = "GET /cluster/status HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let text = send_plain(&server, get);
    assert!(text.starts_with("HTTP/1.1 400") && text.contains("this port speaks TLS"), "{text}");
    let text = send_plain(&raft, &message("n2"));
    assert!(text.starts_with("HTTP/1.1 403") && text.contains("it speaks TLS"), "{text}");
    let servers: Servers = format!("http://{server}").parse().unwrap();
    let plain = Client::new(servers.clone(), RetryPolicy::default(), StopSignal::new());
    let error = plain.status(servers.nth(0), TIMEOUT).unwrap_err().to_string();
    assert!(error.contains("write https:// before the address"), "{error}");

    // Try the Raft port with no certificate, a non-node certificate, another node's certificate,
    // and a certificate from another CA.
    let roots = RootCerts::read(&tls.join(issue::CA_CERT)).unwrap();
    let stream = TcpStream::connect(&raft).unwrap();
    let mut stream = tls_handshake(&roots, stream).unwrap();
    let result = stream.write_all(message("n2").as_bytes()).and_then(|()| {
        let mut response = String::new();
        stream.read_to_string(&mut response)
    });
    let text = tls_errors::explain(&result.unwrap_err());
    assert_eq!(text.as_deref(), Some("it requires a node certificate"));

    let ca = CertAuthority::open(&tls).unwrap();
    let temp = TempDir::new().unwrap();
    let host = temp.path().join("host");
    issue::write_node(&host, ca.cert(), &ca.host("proxy", &[], 1).unwrap()).unwrap();
    let error = send_as(&host, "n2", &raft, &message("n2")).unwrap_err();
    assert!(error.contains("this certificate names no node, and this node is n2"), "{error}");
    let text = send_tls(bare_client(&host), &raft, &message("n2")).unwrap_err();
    assert_eq!(text, "it does not accept our certificate");
    // The node logs at most one rejected connection per second.
    let line = poll(TIMEOUT, || {
        send_tls(bare_client(&host), &raft, &message("n2")).unwrap_err();
        let log = log(&fleet, "n1");
        log.lines().find(|line| line.contains("names no node")).map(str::to_owned)
    });
    let line = line.expect("the rejection is logged");
    assert!(line.contains("a connection to the Raft port was rejected"), "{line}");

    let cert_dir = |node: &str| tls.join(node);
    let text = send_as(&cert_dir("n2"), "n2", &raft, &message("n2")).unwrap();
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    let text = send_as(&cert_dir("n2"), "n2", &raft, &message("n3")).unwrap();
    assert!(text.starts_with("HTTP/1.1 403"), "{text}");
    assert!(text.contains("the sender claims to be n3, but its certificate is for n2"), "{text}");
    // Even with a member's certificate, each port serves only its own routes.
    let records = "GET /api/records HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let text = send_as(&cert_dir("n2"), "n2", &raft, records).unwrap();
    assert!(text.starts_with("HTTP/1.1 404") && text.contains("this is a Raft port"), "{text}");
    let text = send_as(&cert_dir("n2"), "n2", &server, &message("n2")).unwrap();
    assert!(text.starts_with("HTTP/1.1 404"), "{text}");

    let (other, issued) = CertAuthority::new("another", 1).unwrap();
    let foreign = temp.path().join("foreign");
    issue::write_node(&foreign, other.cert(), &other.node(&name("n4"), &[], 1).unwrap()).unwrap();
    let dir = foreign.display().to_string();
    let (_intruder, log_path) = start_extra_node(&fleet, "n4", &temp, &["--tls-dir", &dir]);
    wait_in_log(&log_path, "its certificate is not issued by a trusted CA");
    let file = temp.path().join("other.pem");
    std::fs::write(&file, issued.cert).unwrap();
    let wrong_ca = fleet.servers().clone().with_roots(RootCerts::read(&file).unwrap());
    let wrong_ca = Client::new(wrong_ca, RetryPolicy::default(), StopSignal::new());
    let error = wrong_ca.records(&Default::default(), None, 1, Default::default()).unwrap_err();
    assert!(matches!(error.last, ClientError::Untrusted { .. }) && error.attempts == 3, "{error}");
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let before = terms(&client);
    let host = "localhost".try_into().unwrap();
    let mut connection = rustls::ClientConnection::new(bare_client(&cert_dir("n2")), host).unwrap();
    let mut hello = Vec::new();
    connection.write_tls(&mut hello).unwrap();
    send_garbage(&[&raft, &server], &hello);
    assert_eq!(terms(&client), before);
    round_trip(&client);

    // `recover` must detect running peers that use TLS.
    let mut fleet = fleet;
    fleet.kill(2).unwrap();
    let recover = |extra: &[&str]| {
        let dir = fleet.dir().join("n3").display().to_string();
        let args = [&["recover", "--majority-is-lost", "--data-dir", &dir], extra].concat();
        let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
        let output = command(&args).stderr(Stdio::piped()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, stderr) = recover(&[]);
    assert!(code == Some(1) && stderr.contains("may still run"), "{stderr}");
    let (code, stderr) = recover(&["--ca", &tls.join(issue::CA_CERT).display().to_string()]);
    assert!(code == Some(1) && stderr.contains("2 of 3 voters respond"), "{stderr}");
}

/// Returns a TLS client config that presents the certificate in `dir` and trusts its CA.
fn bare_client(dir: &Path) -> std::sync::Arc<rustls::ClientConfig> {
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};

    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join(issue::CA_CERT)).unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_file(dir.join(issue::NODE_CERT)).unwrap()];
    let key = PrivateKeyDer::from_pem_file(dir.join(issue::NODE_KEY)).unwrap();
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
    let _lock = serial_lock();
    let (fleet, client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    let tls = fleet.dir().join("tls");
    let ca = CertAuthority::open(&tls).unwrap();
    let roots = RootCerts::read(&tls.join(issue::CA_CERT)).unwrap();
    let served_cert = |number: usize| {
        let address = fleet.servers().nth(number).address().to_owned();
        let stream = TcpStream::connect(address).unwrap();
        let stream = tls_handshake(&roots, stream).unwrap();
        stream.conn.peer_certificates().unwrap()[0].to_vec()
    };
    let replace = |file: PathBuf, content: &[u8]| {
        let temp = file.with_extension("new");
        std::fs::write(&temp, content).unwrap();
        std::fs::rename(&temp, &file).unwrap();
    };
    let initial_terms = terms(&client);
    let before: Vec<_> = (0..3).map(served_cert).collect();
    for (number, node) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let issued = ca.node(&name(node), &[], 1).unwrap();
        replace(tls.join(node).join(issue::NODE_KEY), issued.key.as_bytes());
        replace(tls.join(node).join(issue::NODE_CERT), issued.cert.as_bytes());
        poll(TIMEOUT, || (served_cert(number) != before[number]).then_some(()))
            .unwrap_or_else(|| panic!("{node} still serves its old certificate"));
    }
    round_trip(&client);
    // A node must report a certificate that it cannot use, and keep the old one.
    let newest = served_cert(0);
    replace(tls.join("n1").join(issue::NODE_CERT), b"no certificate\n");
    let line = wait_logged(&fleet, "the old ones stay");
    assert!(line.contains("holds no certificate in PEM form"), "{line}");
    assert_eq!(served_cert(0), newest);
    round_trip(&client);
    assert_eq!(terms(&client), initial_terms);
}

#[test]
fn a_node_does_not_start_with_the_certificate_of_another() {
    let _lock = serial_lock();
    let dir = TempDir::new().unwrap();
    let (ca, _) = CertAuthority::new("test", 1).unwrap();
    let wrong = dir.path().join("n2");
    issue::write_node(&wrong, ca.cert(), &ca.node(&name("n2"), &[], 1).unwrap()).unwrap();
    let args = ["serve", "--id", "n1", "--tls-dir", &wrong.display().to_string()];
    let output = command(&args.map(str::to_owned)).env("HOME", dir.path()).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("this certificate names node n2, and this node is n1"), "{stderr}");
    assert!(stderr.contains("stegcluster certs node n1"), "{stderr}");
}

#[test]
fn tls_cluster_fails_over_under_load() {
    let _lock = serial_lock();
    let (fleet, _client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    let args = format!(
        "failover-drill --iterations 3 --clients 4 --json --servers {} --ca {dir}/tls/{} --token-file {dir}/n1/admin.token",
        fleet.servers().nth(0).url(),
        issue::CA_CERT,
        dir = fleet.dir().display(),
    );
    let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
    let output = command(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{e}: {stderr}"));
    assert_eq!(output.status.code(), Some(0), "{report:#}\n{stderr}");
    let summary = &report["summary"];
    for key in ["lost", "duplicated", "failed", "spurious_elections"] {
        assert_eq!(summary[key], 0, "{key}: {summary:#}");
    }
    // The followers must detect the crash without waiting for the election timeout.
    let worst = summary["pause_ms"]["max"].as_f64().unwrap();
    assert!(worst < 1000.0, "{summary:#}");
}

#[test]
fn cluster_with_a_secret_admits_only_nodes_that_know_it() {
    let _lock = serial_lock();
    let dir = TempDir::new().unwrap();
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    issue::write_new(&ours, b"the secret of this cluster, long enough\n", 0o600).unwrap();
    issue::write_new(&theirs, b"the secret of another one\n", 0o600).unwrap();
    let secret = |file: &Path| ["--cluster-secret-file".to_owned(), file.display().to_string()];
    let extra_args = secret(&ours).map(Into::into).to_vec();
    let (fleet, client) = start_fleet(FleetConfig { extra_args, ..FleetConfig::new(3) });
    round_trip(&client);

    let text = send_plain(fleet.raft_address(0), &message("n2"));
    assert!(text.starts_with("HTTP/1.1 403"), "{text}");
    assert!(text.contains("for nodes only"), "{text}");

    let before = terms(&client);
    let mut hello = vec![0x01];
    hello.extend(
        ClusterSecret::from_bytes(b"the secret of this cluster, long enough")
            .unwrap()
            .handshake(true)
            .write_message(),
    );
    send_garbage(&[fleet.raft_address(0), fleet.raft_address(1)], &hello);
    // Replay a handshake message. The node responds, but must accept no further messages.
    let mut replayed = TcpStream::connect(fleet.raft_address(0)).unwrap();
    replayed.write_all(&hello).unwrap();
    let mut response = [0; 49];
    replayed.read_exact(&mut response).unwrap();
    assert_eq!(response[0], 0x02);
    replayed.write_all(&[&[0, 40][..], &[7; 40]].concat()).unwrap();
    let mut rest = Vec::new();
    let _ = replayed.read_to_end(&mut rest);
    assert_eq!(rest, b"");
    assert_eq!(terms(&client), before);

    let [flag, file] = secret(&theirs);
    let (intruder, log_path) = start_extra_node(&fleet, "n4", &dir, &[&flag, &file]);
    wait_in_log(&log_path, "it does not know the secret of this node's cluster");
    wait_logged(&fleet, "it does not know this cluster's secret (secret_file)");
    drop(intruder);
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let temp = TempDir::new().unwrap();
    let (without, log_path) = start_extra_node(&fleet, "n4", &temp, &[]);
    wait_in_log(&log_path, "it requires a secret that this node lacks (secret_file)");
    drop(without);
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let temp = TempDir::new().unwrap();
    let [flag, file] = secret(&ours);
    change_members(&client, MembersAction::Add, "n4");
    let (_member, _) = start_extra_node(&fleet, "n4", &temp, &[&flag, &file]);
    let joined =
        poll(TIMEOUT, || members(&fleet, &client).contains(&"n4".to_owned()).then_some(()));
    joined.expect("a node that knows the secret joins");
    round_trip(&client);
    let statuses = client.statuses(TIMEOUT);
    let warned = statuses.into_iter().flatten().find(|status| !status.warnings.is_empty());
    assert_eq!(warned.map(|status| status.warnings), None);
}

/// The new node lists the members as its peers, but is not in their configuration.
#[test]
fn formed_cluster_admits_no_unknown_nodes() {
    let _lock = serial_lock();
    let (fleet, client) = start_fleet(FleetConfig::new(3));
    round_trip(&client);
    let before = terms(&client);
    // An unauthenticated node must not join, under a new name or a member's name.
    for name in ["n4", "n3"] {
        let dir = TempDir::new().unwrap();
        let (intruder, log_path) = start_extra_node(&fleet, name, &dir, &[]);
        wait_in_log(&log_path, &format!("stegcluster members invite {name}"));
        drop(intruder);
        assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);
    }
    assert_eq!(terms(&client), before);
    let secret = fleet.dir().join("n1/cluster.secret");
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&secret).unwrap());
    assert_eq!(mode & 0o777, 0o600);

    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::copy(&secret, data.join("cluster.secret")).unwrap();
    let (member, log_path) = start_extra_node(&fleet, "n4", &dir, &[]);
    wait_in_log(&log_path, "no member of this cluster has n4 in its --peers");
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);
    change_members(&client, MembersAction::Add, "n4");
    let joined =
        poll(TIMEOUT, || members(&fleet, &client).contains(&"n4".to_owned()).then_some(()));
    joined.expect("a node that was given the secret joins after `members add`");
    round_trip(&client);

    // An unused invitation is listed until it is withdrawn.
    let members_command = |args: &str| {
        let servers = format!("--servers={}", fleet.servers().nth(0));
        let args: Vec<String> = args.split(' ').map(str::to_owned).chain([servers]).collect();
        let output = command(&args).stdout(Stdio::piped()).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    let invitations = || {
        let args = ["status".to_owned(), format!("--servers={}", fleet.servers().nth(0))];
        let output = command(&args).stdout(Stdio::piped()).output().unwrap();
        String::from_utf8(output.stdout).unwrap().matches("is invited").count()
    };
    change_members(&client, MembersAction::Add, "n5");
    poll(TIMEOUT, || (invitations() == 1).then_some(())).expect("only n5 is listed as invited");
    assert!(members_command("members remove n5").unwrap().contains("n5 may no longer join"));
    assert_eq!(invitations(), 0);
    assert_eq!(members_command("members remove n5"), None);
    let dir = TempDir::new().unwrap();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    std::fs::copy(&secret, dir.path().join("data/cluster.secret")).unwrap();
    let (withdrawn, log_path) = start_extra_node(&fleet, "n5", &dir, &[]);
    wait_in_log(&log_path, "n5 was removed from this cluster");
    drop(withdrawn);

    // A removal ends the invitation.
    change_members(&client, MembersAction::Remove, "n4");
    drop(member);
    let dir = TempDir::new().unwrap();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    std::fs::copy(&secret, dir.path().join("data/cluster.secret")).unwrap();
    let (_removed, log_path) = start_extra_node(&fleet, "n4", &dir, &[]);
    wait_in_log(&log_path, "n4 was removed from this cluster");
}

#[test]
fn removed_node_is_rejected_on_every_route() {
    let _lock = serial_lock();
    let (mut fleet, client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let cluster = status.cluster_uuid.unwrap();
    let gone = (0..3).find(|node| Some(fleet.name(*node)) != status.leader_id.as_ref()).unwrap();
    let from = fleet.name(gone).to_string();
    change_members(&client, MembersAction::Remove, &from);
    let cert_dir = fleet.dir().join("tls").join(&from);
    // The node may have exited already.
    let _ = fleet.kill(gone);
    let is_forbidden = |node: usize, path: &str, body: &str| {
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nx-stegcluster-wire: {FORMAT}\r\n\
             x-stegcluster-from: {from}\r\nx-stegcluster-cluster: {cluster}\r\n\
             x-stegcluster-crc32: {}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            crc32fast::hash(body.as_bytes()),
            body.len()
        );
        let response = send_as(&cert_dir, &from, fleet.raft_address(node), &request);
        response.is_ok_and(|text| text.starts_with("HTTP/1.1 403"))
    };
    let paths = "/raft/append /raft/append-all /raft/vote /raft/pre-vote /raft/transfer /raft/check \
        /raft/follows /raft/snapshot /detector/probe /detector/suspect /service/propose \
        /service/read-index /service/end-test-run /node/admin /node/leader-admin /node/status \
        /bootstrap/prepare /bootstrap/accept";
    let record = serde_json::to_string(&[stegcluster_fixtures::records::record("a", "a")]).unwrap();
    for node in (0..3).filter(|node| *node != gone) {
        for path in paths.split_whitespace() {
            let rejected = poll(TIMEOUT, || is_forbidden(node, path, "").then_some(()));
            assert!(rejected.is_some(), "{path}");
        }
        assert!(is_forbidden(node, "/service/put-all", &record));
        assert!(is_forbidden(node, "/service/put-all", "[]"));
    }
}

/// A founding node that missed the bootstrap decision fetches the secret with its instance id. No
/// response may leak that id to an unauthenticated peer.
#[test]
fn unauthenticated_peer_cannot_obtain_the_secret() {
    let _lock = serial_lock();
    let (fleet, _client) = start_fleet(FleetConfig::new(3));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let rt = RaftRt::new(runtime.handle().clone());
    let links = LinkPool::new(rt, LocalPeer::new(name("n9")), FaultGate::default())
        .with_trust(PeerAuth::Secret(Keyring::default()));
    let link = links.to(fleet.raft_address(0).to_owned(), Lane::Service);
    let send_hello = |instance: Value| -> Result<Value, String> {
        let response = runtime.block_on(link.call("/bootstrap/hello", &instance, TIMEOUT));
        response.map_err(|error| error.to_string())
    };
    let hello = send_hello("00000000-0000-4000-8000-000000000000".into()).unwrap();
    assert_eq!((&hello["name"], &hello["chosen"]), (&"n1".into(), &Value::Null));
    let path = fleet.dir().join("n1/identity.json");
    let identity: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let instance = identity["instance"].clone();
    let text = hello.to_string();
    assert!(!text.contains(instance.as_str().unwrap()), "{text}");
    for value in hello.as_object().unwrap().values() {
        let response = send_hello(value.clone());
        assert!(!response.is_ok_and(|hello| !hello["chosen"].is_null()), "{value}");
    }
    // Positive control: a founding node's instance id does obtain the secret.
    assert!(send_hello(instance).unwrap()["chosen"]["secret"].is_string());
}

#[test]
fn cluster_is_not_healthy_if_a_successor_dies_with_its_new_raft_id() {
    let _lock = serial_lock();
    let (mut fleet, client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    fleet.kill(2).unwrap();
    let status = |fleet: &Fleet| client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let body = serde_json::json!({
        "name": "n3", "instance": "00000000-0000-4000-8000-000000000000",
        "http_addr": "127.0.0.1:1", "raft_addr": "127.0.0.1:2",
        "cluster_name": status(&fleet).cluster_name,
    })
    .to_string();
    let request = format!(
        "POST /bootstrap/join HTTP/1.1\r\nHost: x\r\nx-stegcluster-wire: {FORMAT}\r\n\
         x-stegcluster-from: n3\r\nx-stegcluster-crc32: {}\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        crc32fast::hash(body.as_bytes()),
        body.len()
    );
    let is_granted = |node: usize| {
        let response =
            send_as(&fleet.dir().join("tls/n3"), "n3", fleet.raft_address(node), &request);
        response.is_ok_and(|response| response.contains("granted"))
    };
    crate::support::poll(TIMEOUT, || (0..2).find(|node| is_granted(*node))).unwrap();
    let shrunk = crate::support::poll(TIMEOUT, || {
        let status = status(&fleet);
        let voters = status.nodes.iter().filter(|node| node.voter).count();
        let has_warning = status.warnings.concat().contains("not running as a member: n3");
        Some(status).filter(|status| status.quorum && voters == 2 && has_warning)
    });
    assert!(!shrunk.expect("the old voter is dropped, and a warning names n3").healthy);
}

/// An attacker with n2's certificate can forge messages from n2, but must not be able to replace
/// another member or delete records.
#[test]
fn compromised_member_cannot_replace_others_or_delete_records() {
    let _lock = serial_lock();
    let (fleet, client) = start_fleet(FleetConfig { tls: true, ..FleetConfig::new(3) });
    round_trip(&client);
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let cluster = status.cluster_uuid.unwrap();
    let records =
        || client.records(&Default::default(), None, 100, Default::default()).unwrap().value.total;
    let before = records();
    let cert_dir = fleet.dir().join("tls/n2");
    let post = |node: usize, path: &str, body: &str| {
        let crc = crc32fast::hash(body.as_bytes());
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nx-stegcluster-wire: {FORMAT}\r\nx-stegcluster-from: n2\r\n\
             x-stegcluster-cluster: {cluster}\r\nx-stegcluster-member: 2\r\nx-stegcluster-crc32: {crc}\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        send_as(&cert_dir, "n2", fleet.raft_address(node), &request).unwrap()
    };
    let leader = status.leader_id.unwrap();
    let leader = (0..3).find(|node| fleet.name(*node) == &leader).unwrap();

    // Try to take over n3's Raft id, first as n2 and then as n3.
    let third = status.nodes.iter().find(|node| node.id.as_str() == "n3").unwrap();
    for name in ["n2", "n3"] {
        let join = serde_json::json!({
            "name": name, "instance": "00000000-0000-4000-8000-000000000000",
            "http_addr": "127.0.0.1:1", "raft_addr": "127.0.0.1:2", "raft_id": third.raft_id,
            "cluster_name": status.cluster_name,
        });
        let text = post(leader, "/bootstrap/join", &join.to_string());
        assert!(text.starts_with("HTTP/1.1 403"), "{text}");
    }

    // Send the other two nodes a forged, empty snapshot from a later term.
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
        let text = post(node, "/raft/snapshot", &forged);
        assert!(text.contains("it does not begin with the"), "{text}");
    }
    assert_eq!(records(), before);
    round_trip(&client);
}
