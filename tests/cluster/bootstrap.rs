//! Tests automatic cluster bootstrap.

use serde_json::Value;

use crate::support::{Cluster, leaders};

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
            assert_eq!(node.client.get(path).map(|reply| reply.status), Ok(200), "{path}");
        }
    }
}

/// Scripts read the status with `.nodes[] | {id, healthy, role}`, so these fields must exist.
#[test]
fn the_status_lists_each_node_with_id_health_and_role() {
    let cluster = Cluster::formed(3, &[]);
    let status: Value = cluster.nodes[1].client.get("/cluster/status").unwrap().ok();
    let nodes = status["nodes"].as_array().unwrap();
    let mut roles: Vec<&str> = nodes.iter().filter_map(|node| node["role"].as_str()).collect();
    roles.sort_unstable();
    assert_eq!(roles, ["Follower", "Follower", "Leader"], "{status:#}");
    let ids: Vec<&str> = nodes.iter().filter_map(|node| node["id"].as_str()).collect();
    assert_eq!(ids, ["n1", "n2", "n3"], "{status:#}");
    assert!(nodes.iter().all(|node| node["healthy"] == Value::Bool(true)), "{status:#}");
}
