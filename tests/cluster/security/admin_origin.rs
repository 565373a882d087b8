//! Tests admin requests from browsers: origin checks, and forwarding to the target node.

use std::fs;

use stegcluster_api::admin::AdminResponse;

use crate::support::{Client, Cluster, Node, find_node};

const JSON: (&str, &str) = ("content-type", "application/json");

/// Returns the `Authorization` header that the dashboard of `node` sends.
pub fn bearer(node: &Node) -> String {
    let token = fs::read_to_string(node.data_dir.join("admin.token")).unwrap();
    format!("Bearer {}", token.trim())
}

fn origin(node: &Node) -> String {
    format!("http://{}:{}", node.host.ip, node.http_port)
}

fn post_json(client: &Client, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let headers: Vec<_> = headers.iter().copied().chain([JSON]).collect();
    let reply = client.without_token().post(path, &headers, body.as_bytes()).unwrap();
    (reply.status, reply.text())
}

#[test]
fn admin_requests_are_accepted_only_from_member_origins() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.wait_healthy();
    let node = &cluster.nodes[0];
    let target = (1..3).find(|index| *index != leader).unwrap();
    let name = cluster.nodes[target].name.clone();
    // Use a third node's origin: the dashboard must keep working while the target is isolated.
    let third = &cluster.nodes[3 - target];
    let (page, token) = (origin(third), bearer(node));
    let (page, auth) = (("origin", page.as_str()), ("authorization", token.as_str()));
    let isolate = format!(r#"{{"action":"isolate","node":"{name}"}}"#);

    let evil = ("origin", "http://evil.example");
    for (headers, expected) in [
        (&[evil][..], 403),
        (&[evil, auth], 403),
        (&[], 403),
        (&[page], 403),
        (&[page, ("authorization", "Bearer wrong")], 401),
        (&[page, ("authorization", &bearer(third))], 401),
    ] {
        let (status, text) = post_json(&node.client, "/admin/faults", headers, &isolate);
        assert_eq!(status, expected, "{headers:?}: {text}");
    }

    let preflight = [page, ("access-control-request-method", "POST")];
    let reply =
        node.client.without_token().request("OPTIONS", "/admin/faults", &preflight).unwrap();
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (204, page.1));
    assert!(reply.header("access-control-allow-headers").contains("authorization"));
    let reply = node.client.request("GET", "/api/v1/status", &[page]).unwrap();
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, page.1));
    let reply = node.client.request("GET", "/api/v1/status", &[evil]).unwrap();
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, ""));
    let policy = node.client.request("GET", "/", &[]).unwrap();
    let policy = policy.header("content-security-policy").to_owned();
    assert!(policy.contains("connect-src 'self' http:;"), "{policy}");

    let (status, text) = post_json(&node.client, "/admin/faults", &[page, auth], &isolate);
    assert_eq!(status, 200, "{text}");
    let response: AdminResponse = serde_json::from_str(&text).unwrap();
    assert_eq!(response.node.as_str(), name);
    cluster.wait("the node is isolated", |cluster| {
        let status = cluster.nodes[0].client.status()?;
        find_node(&status, &name).filter(|member| !member.healthy).map(drop)
    });
    let restore = format!(r#"{{"node":"{name}"}}"#);
    let (status, text) = post_json(&node.client, "/admin/faults/end", &[page, auth], &restore);
    assert_eq!(status, 200, "an isolated node must still accept admin requests: {text}");
    cluster.wait_healthy();

    let (status, text) = post_json(&node.client, "/admin/faults/end", &[auth], r#"{"node":"n9"}"#);
    assert_eq!(status, 400, "{text}");
    assert!(text.contains("n9 is not a peer of this node"), "{text}");
    for member in &cluster.nodes {
        let log = member.log();
        assert!(!log.contains(bearer(node).trim_start_matches("Bearer ")), "the log has a token");
        assert!(log.contains("admin.token"), "the log has no token path");
    }
}
