//! Tests peer authentication with the cluster's secret.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc::RecvTimeoutError;

use http_body_util::{BodyExt as _, Full};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use stegcluster_api::admin::{MembersAction, MembersRequest};
use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::{FORMAT, NodeName, RaftId, RecordId};
use stegcluster_cluster::ledger::export::export;
use stegcluster_cluster::peer::envelope::{LocalPeer, put_checksum};
use stegcluster_cluster::store::MemoryStore;
use stegcluster_config::datadir::{BOOTSTRAP_FILE, DataDir};
use stegcluster_ops::client::{Client, EmbedRequest, RetryPolicy, StopSignal};
use stegcluster_ops::fleet::{Fleet, FleetConfig};
use stegcluster_platform::auth::{ClusterSecret, Keyring, PeerAuth, SecretText};
use stegcluster_platform::clock;
use stegcluster_platform::net::TrafficClass;
use stegcluster_platform::net::dial::{self, Connection};
use stegcluster_platform::rt::RaftRt;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{
    BINARY, Process, Reply, TIMEOUT, command, find_node, free_port, poll, serial_lock,
    write_private,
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

/// A program that sends a node's messages to Raft ports.
struct Impostor {
    sender: LocalPeer,
    keyring: Keyring,
    runtime: Runtime,
}

impl Impostor {
    /// Claims to be `node`, without any credential.
    fn guest(node: &str) -> Self {
        let sender = LocalPeer::new(name(node));
        Self { sender, keyring: Keyring::default(), runtime: Runtime::new().unwrap() }
    }

    /// Claims to be `node`, with the secret from its disk.
    fn with_secret(fleet: &Fleet, node: &str) -> Self {
        let this = Self::guest(node);
        this.keyring.set(&secret_of(fleet, node));
        this
    }

    /// Also claims the cluster and the Raft id that `node` has in `status`.
    fn member(fleet: &Fleet, node: &str, status: &ClusterStatus) -> Self {
        let this = Self::with_secret(fleet, node);
        let raft_id = find_node(status, node).unwrap().raft_id.unwrap();
        this.sender.join(status.cluster_uuid.unwrap(), RaftId(raft_id));
        this
    }

    /// Returns `None` if the connection fails.
    fn post(&self, address: &str, path: &str, body: &str) -> Option<Reply> {
        let mut connection = self.connect(address, || {})?;
        self.post_on(&mut connection, path, body)
    }

    fn connect(
        &self,
        address: &str,
        on_reset: impl FnOnce() + Send + 'static,
    ) -> Option<Connection> {
        let rt = RaftRt::new(self.runtime.handle().clone());
        let auth = PeerAuth::Secret(self.keyring.clone());
        let dialling = dial::http(&rt, address, TrafficClass::Signalling, TIMEOUT, &auth, on_reset);
        self.runtime.block_on(dialling).ok()
    }

    fn post_on(&self, connection: &mut Connection, path: &str, body: &str) -> Option<Reply> {
        let content = Full::from(body.to_owned()).map_err(|never| match never {}).boxed_unsync();
        let mut request = http::Request::post(path).header("host", "x").body(content).unwrap();
        self.sender.write_envelope(request.headers_mut(), None);
        put_checksum(request.headers_mut(), crc32fast::hash(body.as_bytes()));
        self.runtime.block_on(async {
            let (head, body) = connection.sender.send_request(request).await.ok()?.into_parts();
            let body = body.collect().await.ok()?.to_bytes().into();
            Some(Reply { status: head.status.as_u16(), headers: head.headers, body })
        })
    }
}

fn secret_of(fleet: &Fleet, node: &str) -> SecretText {
    SecretText::read(&fleet.dir().join(node).join("cluster.secret")).unwrap()
}

fn read_json(fleet: &Fleet, file: &str) -> Value {
    serde_json::from_slice(&std::fs::read(fleet.dir().join(file)).unwrap()).unwrap()
}

/// Returns the request of a new data directory for a Raft id.
fn join_request(node: &str, status: &ClusterStatus) -> Value {
    serde_json::json!({
        "name": node, "instance": "00000000-0000-4000-8000-000000000000",
        "http_addr": "127.0.0.1:1", "raft_addr": "127.0.0.1:2", "cluster_name": status.cluster_name,
        "has_tokens": false,
    })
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
pub fn send_garbage(addresses: &[&str], hello: &[u8]) {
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
fn cluster_with_a_secret_admits_only_nodes_that_know_it() {
    let _lock = serial_lock();
    let dir = TempDir::new().unwrap();
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    write_private(&ours, "the secret of this cluster, long enough\n");
    write_private(&theirs, "the secret of another one\n");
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
    wait_logged(&fleet, "it does not know this cluster's secret");
    drop(intruder);
    assert_eq!(members(&fleet, &client), ["n1", "n2", "n3"]);

    let temp = TempDir::new().unwrap();
    let (without, log_path) = start_extra_node(&fleet, "n4", &temp, &[]);
    wait_in_log(&log_path, "it requires a secret that this node lacks; add --cluster-secret-file");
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
    let (mut fleet, client) = start_fleet(FleetConfig::new(3));
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let gone = (0..3).find(|node| Some(fleet.name(*node)) != status.leader_id.as_ref()).unwrap();
    let from = fleet.name(gone).to_string();
    change_members(&client, MembersAction::Remove, &from);
    let removed = Impostor::member(&fleet, &from, &status);
    // The node may have exited already.
    let _ = fleet.kill(gone);
    let is_forbidden = |node: usize, path: &str, body: &str| {
        removed.post(fleet.raft_address(node), path, body).is_some_and(|reply| reply.status == 403)
    };
    let paths = "/raft/append /raft/append-all /raft/vote /raft/pre-vote /raft/transfer /raft/check \
        /raft/follows /raft/snapshot /detector/probe /detector/suspect /service/propose \
        /service/read-index /service/end-test-run /node/admin /node/leader-admin /node/status";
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

#[test]
fn only_a_crash_resets_the_connections_of_the_peers() {
    let _lock = serial_lock();
    let (mut fleet, client) = start_fleet(FleetConfig::new(3));
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let member = Impostor::member(&fleet, "n3", &status);
    for (node, crashes) in [(0, false), (1, true)] {
        let (reset, resets) = std::sync::mpsc::sync_channel(1);
        let on_reset = move || reset.send(()).unwrap();
        let mut connection = member.connect(fleet.raft_address(node), on_reset).unwrap();
        assert_eq!(member.post_on(&mut connection, "/detector/probe", "null").unwrap().status, 200);
        if crashes {
            fleet.kill(node).unwrap();
        } else {
            assert!(fleet.stop(node, TIMEOUT).unwrap());
        }
        let expected = if crashes { Ok(()) } else { Err(RecvTimeoutError::Disconnected) };
        assert_eq!(resets.recv_timeout(TIMEOUT), expected);
    }
}

/// A founder fetches the secret with its instance id, which a guest may have overheard.
#[test]
fn guest_with_the_instance_id_of_a_founder_gets_no_secret_after_the_formation() {
    const HANDED_OUT: &str = "handed out the cluster's secret";
    const FOUNDERS: [&str; 3] = ["n1", "n2", "n3"];
    let _lock = serial_lock();
    let (mut fleet, client) = start_fleet(FleetConfig::new(3));
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let secret = secret_of(&fleet, "n1");
    let assert_gets_nothing = |fleet: &Fleet, member: usize| {
        for founder in FOUNDERS {
            let guest = Impostor::guest(founder);
            let post = |path: &str, body: &Value| {
                let send = || guest.post(fleet.raft_address(member), path, &body.to_string());
                poll(TIMEOUT, || send().filter(|reply| reply.status != 503)).expect(path)
            };
            let instance = &read_json(fleet, &format!("{founder}/identity.json"))["instance"];
            let hello = post("/bootstrap/hello", instance).ok::<Value>().to_string();
            assert!(!hello.contains(secret.expose()), "{hello}");
            assert!(!hello.contains(instance.as_str().unwrap()), "{hello}");
            let config: Value = post("/bootstrap/fetch", instance).ok();
            assert_eq!(config, Value::Null, "{founder} at {}", fleet.name(member));
            let mut join = join_request(founder, &status);
            join["instance"] = instance.clone();
            assert_eq!(post("/bootstrap/join", &join).status, 403);
        }
    };
    (0..3).for_each(|member| assert_gets_nothing(&fleet, member));
    for founder in ["n2", "n3"] {
        wait_logged(&fleet, &format!("{HANDED_OUT} peer={founder} source=127.0.0.1"));
    }

    // Each member restarts alone, so only its disk knows that the other founders have the secret.
    for founder in FOUNDERS {
        let pending = || read_json(&fleet, &format!("{founder}/bootstrap.json"))["pending"].take();
        poll(TIMEOUT, || pending().as_array()?.is_empty().then_some(())).expect(founder);
    }
    (0..3).for_each(|member| fleet.kill(member).unwrap());
    for member in 0..3 {
        fleet.start(member).unwrap();
        assert_gets_nothing(&fleet, member);
        fleet.kill(member).unwrap();
    }

    // n1 has missed that n3 became a member, and n3 stays away.
    let datadir = DataDir::open(&fleet.dir().join("n1"), fleet.name(0)).unwrap();
    let mut state: Value = datadir.load(BOOTSTRAP_FILE).unwrap().unwrap();
    state["pending"] = vec![3].into();
    datadir.save(BOOTSTRAP_FILE, &state).unwrap();
    drop(datadir);
    fleet.start(0).unwrap();
    let instance = read_json(&fleet, "n3/identity.json")["instance"].to_string();
    let fetch = || {
        let reply =
            Impostor::guest("n3").post(fleet.raft_address(0), "/bootstrap/fetch", &instance)?;
        assert_eq!(reply.status, 503);
        String::from_utf8_lossy(&reply.body).contains("does not find n3").then_some(())
    };
    poll(TIMEOUT, fetch).expect("n1 calls back");
    fleet.start(1).unwrap();
    assert_gets_nothing(&fleet, 0);
}

#[test]
fn cluster_is_not_healthy_if_a_successor_dies_with_its_new_raft_id() {
    let _lock = serial_lock();
    let (mut fleet, client) = start_fleet(FleetConfig::new(3));
    fleet.kill(2).unwrap();
    let status = |fleet: &Fleet| client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let body = join_request("n3", &status(&fleet)).to_string();
    let successor = Impostor::with_secret(&fleet, "n3");
    let is_granted = |node: usize| {
        let reply = successor.post(fleet.raft_address(node), "/bootstrap/join", &body);
        reply.is_some_and(|reply| reply.text().contains("granted"))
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

#[test]
fn forged_messages_neither_take_over_a_raft_id_nor_delete_records() {
    let _lock = serial_lock();
    let (fleet, client) = start_fleet(FleetConfig::new(3));
    round_trip(&client);
    let status = client.status(fleet.servers().nth(0), TIMEOUT).unwrap();
    let records =
        || client.records(&Default::default(), None, 100, Default::default()).unwrap().value.total;
    let before = records();
    let member = Impostor::member(&fleet, "n2", &status);
    let post =
        |node, path: &str, body: &str| member.post(fleet.raft_address(node), path, body).unwrap();
    // Even for a member, the Raft port serves only its own routes.
    let reply = post(0, "/api/v1/records", "");
    assert!(reply.status == 404 && reply.text().contains("this is a Raft port"), "{reply:?}");
    let leader = status.leader_id.clone().unwrap();
    let leader = (0..3).find(|node| fleet.name(*node) == &leader).unwrap();

    // Try to take over n3's Raft id, first as n2 and then as n3.
    let third = status.nodes.iter().find(|node| node.id.as_str() == "n3").unwrap();
    for name in ["n2", "n3"] {
        let mut join = join_request(name, &status);
        join["raft_id"] = third.raft_id.into();
        let reply = post(leader, "/bootstrap/join", &join.to_string());
        assert_eq!(reply.status, 403, "{}", reply.text());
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
        let text = post(node, "/raft/snapshot", &forged).text();
        assert!(text.contains("it does not begin with the"), "{text}");
    }
    assert_eq!(records(), before);
    round_trip(&client);
}
