//! Tests admin requests from web pages: which pages a node accepts, and that it forwards a request
//! that is meant for another node.

use std::fs;

use stegcluster::api::cluster::AdminResponse;

use crate::support::{Client, Cluster, Node, named};

const JSON: (&str, &str) = ("content-type", "application/json");

/// Returns the `Authorization` header that the dashboard of `node` sends.
pub fn bearer(node: &Node) -> String {
    let token = fs::read_to_string(node.data_dir.join("admin.token")).expect("made at the start");
    format!("Bearer {}", token.trim())
}

fn origin(node: &Node) -> String {
    format!("http://{}:{}", node.host.ip, node.http_port)
}

fn order(client: &Client, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let headers: Vec<_> = headers.iter().copied().chain([JSON]).collect();
    let reply = client.post(path, &headers, body.as_bytes()).expect("an answer");
    (reply.status, reply.text())
}

#[test]
fn page_of_a_node_may_isolate_another_node_and_foreign_pages_may_not() {
    let cluster = Cluster::formed(3, &[]);
    let leader = cluster.whole();
    let asked = &cluster.nodes[0];
    let target = (1..3).find(|index| *index != leader).expect("two others");
    let name = cluster.nodes[target].name.clone();
    // The page comes from a third node, because it must keep working when the target is cut off.
    let third = &cluster.nodes[3 - target];
    let (page, token) = (origin(third), bearer(asked));
    let (page, own) = (("origin", page.as_str()), ("authorization", token.as_str()));
    let isolate = format!(r#"{{"action":"isolate","node":"{name}"}}"#);

    let evil = ("origin", "http://evil.example");
    for (headers, expected) in [
        (&[evil][..], 403),
        (&[evil, own], 403),
        (&[page], 401),
        (&[page, ("authorization", "Bearer wrong")], 401),
        (&[page, ("authorization", &bearer(third))], 401),
    ] {
        let (status, text) = order(&asked.client, "/admin/fail", headers, &isolate);
        assert_eq!(status, expected, "{headers:?}: {text}");
    }

    let preflight = [page, ("access-control-request-method", "POST")];
    let reply = asked.client.ask("OPTIONS", "/admin/fail", &preflight).expect("an answer");
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (204, page.1));
    assert!(reply.header("access-control-allow-headers").contains("authorization"));
    let reply = asked.client.ask("GET", "/cluster/status", &[page]).expect("an answer");
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, page.1));
    let reply = asked.client.ask("GET", "/cluster/status", &[evil]).expect("an answer");
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, ""));
    let policy = asked.client.ask("GET", "/", &[]).expect("an answer");
    let policy = policy.header("content-security-policy").to_owned();
    assert!(policy.contains(page.1), "{policy}");

    let (status, text) = order(&asked.client, "/admin/fail", &[page, own], &isolate);
    assert_eq!(status, 200, "{text}");
    let done: AdminResponse = serde_json::from_str(&text).expect("an AdminResponse");
    assert_eq!(done.node.as_str(), name);
    cluster.wait("the node is cut off", |cluster| {
        let status = cluster.nodes[0].client.status()?;
        named(&status, &name).filter(|node| !node.healthy).map(drop)
    });
    let restore = format!(r#"{{"node":"{name}"}}"#);
    let (status, text) = order(&asked.client, "/admin/restore", &[page, own], &restore);
    assert_eq!(status, 200, "an isolated node must still obey orders: {text}");
    cluster.whole();

    let (status, text) = order(&asked.client, "/admin/restore", &[own], r#"{"node":"n9"}"#);
    assert_eq!(status, 400, "{text}");
    assert!(text.contains("n9 is no peer of this node"), "{text}");
    for node in &cluster.nodes {
        let log = node.log();
        assert!(!log.contains(bearer(asked).trim_start_matches("Bearer ")), "the log has a token");
        assert!(log.contains("admin.token"), "the log says where the token is");
    }
}

#[test]
fn loopback_grants_nothing_behind_a_proxy() {
    let cluster = Cluster::formed(1, &["public_url=https://example.com/steg/"]);
    let client = cluster.nodes[0].client.without_token();
    let json = [("content-type", "application/json")];
    assert_eq!(client.post("/admin/restore", &json, b"{}").unwrap().status, 403);
}
