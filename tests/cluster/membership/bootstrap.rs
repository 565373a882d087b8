//! Tests automatic cluster bootstrap.

use std::fs;
use std::net::TcpListener;

use serde_json::{Value, json};
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::peer::link::{Lane, Link, Links};
use stegcluster_config::datadir::DataDir;
use stegcluster_platform::auth::{Keyring, PeerAuth};
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::rt::RaftRt;
use tokio::runtime::Runtime;

use crate::support::{Cluster, Host, Process, TIMEOUT, free_port, leaders};

#[test]
fn three_nodes_form_one_healthy_cluster_with_one_leader() {
    let cluster = Cluster::formed(3, &[]);
    let uuids: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| {
            let status = node.client.status().unwrap();
            assert_eq!(leaders(&status).len(), 1, "{status:#?}");
            assert_eq!(status.can_lose, 1, "{status:#?}");
            status.cluster_uuid.expect("a formed cluster has an id")
        })
        .collect();
    assert!(uuids.iter().all(|uuid| *uuid == uuids[0]), "{uuids:?}");
    for node in &cluster.nodes {
        for path in ["/healthz", "/readyz"] {
            cluster.wait(path, |_| node.client.get(path).ok().filter(|reply| reply.status == 200));
        }
    }
}

/// Scripts read the status with `.nodes[] | {id, healthy, role}`, so these fields must exist.
#[test]
fn the_status_lists_each_node_with_id_health_and_role() {
    let cluster = Cluster::formed(3, &[]);
    let status: Value = cluster.nodes[1].client.get("/api/v1/status").unwrap().ok();
    let nodes = status["nodes"].as_array().unwrap();
    let mut roles: Vec<&str> = nodes.iter().filter_map(|node| node["role"].as_str()).collect();
    roles.sort_unstable();
    assert_eq!(roles, ["Follower", "Follower", "Leader"], "{status:#}");
    let ids: Vec<&str> = nodes.iter().filter_map(|node| node["id"].as_str()).collect();
    assert_eq!(ids, ["n1", "n2", "n3"], "{status:#}");
    assert!(nodes.iter().all(|node| node["healthy"] == Value::Bool(true)), "{status:#}");
}

/// Starts a second n1 on the host of the real one, but on other ports.
fn start_impostor(cluster: &Cluster) -> Process {
    let (real, http, raft) = (&cluster.nodes[0], free_port(), free_port());
    let dir = cluster.dir().join("impostor");
    let change = |arg: String| match arg.starts_with("--data-dir") {
        true => format!("--data-dir={}", dir.display()),
        false => arg
            .replace(&real.http_port.to_string(), &http.to_string())
            .replace(&real.raft_port.to_string(), &raft.to_string()),
    };
    let args: Vec<String> = cluster.args(0).into_iter().map(change).collect();
    Process::start(&args, &dir.with_extension("log"), None, &[])
}

/// Returns a link from a node called `name` that has no credential.
fn anonymous_link(runtime: &Runtime, name: &str, raft_port: u16) -> Link {
    let sender = LocalPeer::new(name.parse().unwrap());
    Links::new(RaftRt::new(runtime.handle().clone()), sender, FaultGate::default())
        .with_trust(PeerAuth::Secret(Keyring::default()))
        .to(format!("127.0.0.1:{raft_port}"), Lane::Service)
}

fn wait_for_rejection(cluster: &Cluster, reason: &str) {
    cluster.wait(reason, |cluster| {
        fs::read_to_string(cluster.dir().join("impostor.log")).ok().filter(|it| it.contains(reason))
    });
    assert!(!cluster.dir().join("impostor/cluster.secret").exists());
}

#[test]
fn only_the_node_at_the_configured_address_becomes_a_founder() {
    // On Linux, a connection to 127.0.0.11 has the source address 127.0.0.1.
    for ip in ["localhost", "127.0.0.11", "[::1]"] {
        if let Err(error) = TcpListener::bind(format!("{ip}:0")) {
            return stegcluster_fixtures::skip(&format!(
                "this machine lacks the address {ip}: {error}"
            ));
        }
        let mut cluster = Cluster::on_hosts(&vec![Host { ip: ip.into(), netns: None }; 3], &[]);
        (1..3).for_each(|index| cluster.start(index));
        let _impostor = start_impostor(&cluster);
        wait_for_rejection(&cluster, "n1 and each of them must reach each other");
        cluster.start(0);
        cluster.wait_healthy();
        wait_for_rejection(&cluster, "a node list admits nobody");
    }
}

/// Starts all nodes but the last, with a list that leaves it out. Waits for their cluster.
pub fn form_without_last_node(cluster: &mut Cluster) {
    let last = cluster.nodes.pop().unwrap();
    (0..cluster.nodes.len()).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    cluster.nodes.push(last);
}

#[test]
fn listed_node_that_is_no_founder_needs_a_credential() {
    let mut cluster = Cluster::configured(3, &[]);
    // The late node is n1, which would found the cluster of the whole list.
    cluster.nodes.rotate_left(1);
    form_without_last_node(&mut cluster);
    // The members get the whole list too.
    (0..2).for_each(|index| cluster.kill(index));
    (0..2).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    cluster.start(2);
    assert_eq!(cluster.wait_exit(2), Some(2));

    // An attacker sends the requests all the same.
    let runtime = Runtime::new().unwrap();
    let addr = format!("127.0.0.1:{}", cluster.nodes[2].raft_port);
    let instance = DataDir::peek(&cluster.nodes[2].data_dir).unwrap().unwrap().instance;
    let request = json!({
        "name": "n1", "instance": instance, "http_addr": addr, "raft_addr": addr,
        "cluster_name": "stegcluster", "has_tokens": false,
    });
    for member in &cluster.nodes[..2] {
        let call = |path: &'static str, body: &Value| {
            let link = anonymous_link(&runtime, "n1", member.raft_port);
            runtime.block_on(link.call::<_, Value>(path, body, TIMEOUT))
        };
        assert_eq!(call("/bootstrap/fetch", &request["instance"]).unwrap(), Value::Null);
        let refusal = call("/bootstrap/join", &request).unwrap_err().to_string();
        assert!(refusal.contains("only an invitation or the secret admits a node"), "{refusal}");
    }

    let [secret, copy] = [0, 2].map(|index| cluster.nodes[index].data_dir.join("cluster.secret"));
    assert!(!copy.exists());
    fs::copy(secret, copy).unwrap();
    cluster.start(2);
    cluster.wait_healthy();
}
