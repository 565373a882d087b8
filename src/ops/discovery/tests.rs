use itertools::Itertools as _;
use stegcluster_api::cluster::{AuthMode, ClusterStatus, NodeStatus};
use stegcluster_platform::clock;

use super::cluster::SeedOrigin;
use super::{Cluster, STATUS_TIMEOUT};
use crate::client::{ClientError, Provenance, Server, TransportError};
use crate::diagnosis::ClientPort;
use crate::health::Health;

const LOCAL: &str = "http://127.0.0.1:8081";
const REMOTE: &str = "http://203.0.113.2:8081";
const OTHER: &str = "http://203.0.113.3:8081";
const SECURE: &str = "https://203.0.113.4:8081";

/// Returns a cluster whose seeds are the `named` nodes, or else the first one. Each node is a
/// URL, and whether it has a quorum.
fn cluster(nodes: &[(&str, bool)], named: &[&str]) -> Cluster {
    let mut cluster = match named.join(",").parse() {
        Ok(seeds) => Cluster::new(seeds, SeedOrigin::Named),
        Err(_) => Cluster::new(nodes[0].0.parse().unwrap(), SeedOrigin::LocalNode),
    };
    let cluster_uuid = Some(stegcluster_api::ident::ClusterUuid(clock::uuid_v4()));
    for &(url, quorum) in nodes {
        let mut server: Server = url.parse().unwrap();
        if !cluster.seeds.iter().contains(&server) {
            server = cluster.server_at(server.address()).unwrap();
        }
        cluster.nodes.push((server, ClusterStatus { quorum, cluster_uuid, ..Default::default() }));
    }
    cluster
}

#[test]
fn peer_without_a_cluster_gets_no_work() {
    let mut forming = cluster(&[(LOCAL, false), (REMOTE, false)], &[]);
    assert_eq!(forming.members().len(), 2);
    forming.nodes.iter_mut().for_each(|(_, status)| status.cluster_uuid = None);
    assert_eq!(forming.members().to_string(), LOCAL);
}

#[test]
fn quorum_is_preferred_unless_the_user_named_only_nodes_without_one() {
    let first = |named| {
        let cluster = cluster(&[(LOCAL, false), (REMOTE, true)], named);
        cluster.prefer_quorum(&cluster.members()).nth(0).to_string()
    };
    assert_eq!(first(&[]), REMOTE);
    assert_eq!(first(&[LOCAL, REMOTE]), REMOTE);
    assert_eq!(first(&[LOCAL]), LOCAL);
}

#[test]
fn only_own_and_named_nodes_and_those_with_tls_are_trusted() {
    let trusted = |nodes, named| cluster(nodes, named).trusted().unwrap();
    assert_eq!(trusted(&[(LOCAL, false), (REMOTE, true)], &[]).to_string(), LOCAL);
    assert_eq!(trusted(&[(REMOTE, true), (OTHER, true)], &[REMOTE]).to_string(), REMOTE);
    assert_eq!(trusted(&[(REMOTE, true), (OTHER, true)], &[REMOTE, OTHER]).len(), 2);
    assert_eq!(trusted(&[(SECURE, true), (OTHER, true)], &[]).len(), 2);

    let mut foreign = cluster(&[(SECURE, true)], &[]);
    foreign.nodes[0].0 = foreign.nodes[0].0.clone().told_by(Provenance::Stranger);
    assert!(!foreign.server_at("203.0.113.5:8081").unwrap().is_trusted());
    assert!(foreign.trusted().unwrap_err().to_string().ends_with(&format!("--servers {SECURE}")));
}

#[test]
fn member_that_needs_the_token_must_be_named() {
    let mut cluster = cluster(&[(LOCAL, true)], &[]);
    let member = NodeStatus::unknown("n2".parse().unwrap(), "203.0.113.2:8081", "");
    cluster.nodes[0].1.nodes.push(NodeStatus { responds: true, ..member });
    assert!(cluster.require_all_members().is_ok());
    cluster.nodes[0].1.access = AuthMode::Tokens;
    let error = cluster.require_all_members().unwrap_err().to_string();
    assert!(error.ends_with("--servers 203.0.113.2:8081"), "{error}");
}

#[test]
fn cluster_is_degraded_if_a_follower_cannot_reach_its_healthy_leader() {
    let mut cluster = cluster(&[(LOCAL, true), (REMOTE, true)], &[]);
    let rows = ["n1", "n2"].map(|name| NodeStatus {
        responds: true,
        ..NodeStatus::unknown(name.parse().unwrap(), "203.0.113.9:8081", "")
    });
    for ((_, status), own) in cluster.nodes.iter_mut().zip(&rows) {
        status.node = Some(own.id.clone());
        status.leader_id = Some(rows[0].id.clone());
        status.healthy = true;
        status.nodes = rows.to_vec();
    }
    let health = |it: &Cluster| it.observe(it, STATUS_TIMEOUT).report.health;
    assert_eq!(health(&cluster), Health::Healthy);
    let leader = &mut cluster.nodes[1].1.nodes[0];
    leader.responds = false;
    leader.link_failure = Some(stegcluster_api::cluster::LinkFailure::Silent);
    assert_eq!(health(&cluster), Health::Degraded);
}

#[test]
fn error_of_a_member_is_not_that_of_a_stray_server() {
    let mut cluster = cluster(&[(LOCAL, true)], &[]);
    let down = NodeStatus::unknown("n2".parse().unwrap(), REMOTE.trim_start_matches("http://"), "");
    cluster.nodes[0].1.nodes.push(down.clone());
    for url in [REMOTE, OTHER] {
        let error = ClientError::NotSent { server: url.to_owned(), cause: TransportError::Refused };
        cluster.failures.push((url.parse().unwrap(), error));
    }
    let seen = cluster.observe(&cluster, STATUS_TIMEOUT);
    assert_eq!(seen.client_ports, [(down.id, ClientPort::Refuses)].into());
    assert_eq!(seen.stray_server.unwrap().to_string(), format!("{OTHER}: connection refused"));
}
