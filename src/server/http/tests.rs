//! Tests whole requests in memory, without a socket: first the routes, their description and their
//! access rules, then the handlers with a real ledger and codec ([`Fixture`]).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER};
use http::{Method, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::Frame;
use serde_json::Value;
use stegcluster_api::cluster::{ClusterStatus, NodeStatus};
use stegcluster_api::ident::{RecordId, Term};
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::{Command, Outcome};
use stegcluster_cluster::observe::events::{EventBus, EventKind};
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::observe::traffic::TrafficCounters;
use stegcluster_cluster::submit::{LedgerAccess, LedgerFuture, Receipt};
use stegcluster_imaging::cache::CoverCache;
use stegcluster_platform::auth::Keyring;
use stegcluster_platform::observe::activity::ActivityFlag;
use stegcluster_platform::rt::ClientRt;
use tokio::sync::watch;
use warp::Filter;

use super::openapi::description;
use super::*;
use crate::scheduler::Requester;
use crate::service::admin::AdminHandle;
use crate::service::testing::TestService;
use crate::service::{RequestStats, ServiceDeps};

/// A ledger that acknowledges every record and stores none.
struct NullLedger;

impl LedgerAccess for NullLedger {
    fn put(&self, record: Record) -> LedgerFuture<'_, Receipt> {
        Box::pin(async move { Ok(Receipt { record, replayed: false }) })
    }

    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>> {
        Box::pin(async move { Ok(vec![Outcome::Empty; commands.len()]) })
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn end_test_run(&self, _run: RecordId) -> LedgerFuture<'_, u64> {
        Box::pin(async { Ok(0) })
    }

    fn ledger(&self) -> Option<Ledger> {
        None
    }
}

/// Returns the routes without a running node, so authorized admin requests get 503.
fn router(pause: &PauseGate) -> ClientService {
    router_with_exposure(pause, Exposure::Private)
}

fn router_with_exposure(pause: &PauseGate, exposure: Exposure) -> ClientService {
    router_with_access(pause, default_access(), exposure)
}

fn router_with_access(
    pause: &PauseGate,
    access: AccessControl,
    exposure: Exposure,
) -> ClientService {
    let metrics = Arc::new(Metrics::new());
    let node: stegcluster_api::ident::NodeName = "n1".parse().unwrap();
    let other = NodeStatus::unknown("n2".parse().unwrap(), "192.0.2.2:8082", "192.0.2.2:5002");
    let absent = NodeStatus::unknown("n3".parse().unwrap(), "192.0.2.3:8083", "192.0.2.3:5003");
    let nodes =
        vec![NodeStatus { raft_id: Some(2), ..other }, NodeStatus { raft_id: Some(3), ..absent }];
    let status = ClusterStatus { node: Some(node.clone()), nodes, ..Default::default() };
    let status = Arc::new(status);
    let rt = ClientRt::new(tokio::runtime::Handle::current());
    let service = Service::new(ServiceDeps {
        indexer: Default::default(),
        scheduler: crate::service::testing::scheduler(&rt, &metrics),
        references: crate::references::References::new(
            None,
            Arc::new(NullLedger),
            Default::default(),
            rt.clone(),
        ),
        rt,
        node: node.clone(),
        ledger: Arc::new(NullLedger),
        default_cover: Bytes::from_static(stegcluster_stego::default_cover()),
        covers: CoverCache::new(1024 * 1024),
        metrics,
        stats: RequestStats::default(),
        status: watch::channel(status).1,
        status_reads: ActivityFlag::new(std::time::Duration::from_secs(3)),
        status_refreshes: ActivityFlag::new(crate::service::testing::STATUS_LIFETIME),
        is_caught_up: Arc::default(),
        admin: AdminHandle::channel(1).0,
        history: stegcluster_cluster::observe::history::HistoryRecorder::new(node.clone()),
        histories: tokio::sync::mpsc::channel(1).0,
        events: EventBus::new(node),
        traffic: TrafficCounters::default(),
        info: crate::service::NodeSettings::default(),
        secret: Keyring::default(),
        has_tls: false,
        on_copy: Arc::new(|| {}),
    });
    make_service(service, pause.clone(), access, exposure)(local_caller())
}

fn local_caller() -> ConnInfo {
    let addr = "127.0.0.1:5555".parse().unwrap();
    ConnInfo { addr, local: addr, key: Default::default(), disconnect: Default::default() }
}

/// Returns the header with the admin token of [`default_access`].
fn as_admin() -> (&'static str, &'static str) {
    (
        "authorization",
        format!("Bearer {}", stegcluster_platform::auth::access::local_token()).leak(),
    )
}

/// Returns the access control of a node without `--tokens`.
fn default_access() -> AccessControl {
    let dir = tempfile::tempdir().unwrap();
    AccessControl::open(None, dir.path(), Default::default()).unwrap()
}

/// Returns the headers that a local client needs for `target`.
fn credentials(target: &str) -> Vec<(&'static str, &'static str)> {
    if target.starts_with("/admin/") || auth::is_private(target.split('?').next().unwrap()) {
        vec![as_admin()]
    } else {
        Vec::new()
    }
}

async fn send(routes: &ClientService, method: &str, target: &str) -> Response {
    send_from(routes, method, target, &credentials(target), routes.client).await
}

async fn send_from(
    routes: &ClientService,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    client: SocketAddr,
) -> Response {
    let method = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
    let mut request = Request::builder().method(method).uri(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Empty::<Bytes>::new()).unwrap();
    ClientService { client, ..routes.clone() }.handle(request).await
}

async fn status_of(routes: &ClientService, method: &str, target: &str) -> StatusCode {
    send(routes, method, target).await.status()
}

/// Returns an example URL for each path in the OpenAPI description, with the path's operations by
/// HTTP method.
fn described() -> Vec<(String, serde_json::Map<String, Value>)> {
    let example = |(path, operations): (&String, &Value)| {
        let target = path.replace("{index}", "0").replace("{id}", "some-record");
        let target = target.replace("{run}", "some-run");
        (target.replace("{name}", "main.js"), operations.as_object().unwrap().clone())
    };
    description()["paths"].as_object().unwrap().iter().map(example).collect()
}

#[tokio::test]
async fn the_description_lists_every_route_and_no_other() {
    let mut targets: BTreeSet<_> = described().into_iter().map(|(target, _)| target).collect();
    for (index, route) in routes::all().enumerate() {
        let mut route = warp::service(route.map(|_| StatusCode::OK));
        let mut matches = 0;
        for target in targets.clone() {
            // No route allows PUT, so no handler runs.
            let Ok(response) = route.call(Request::put(&target).body(String::new()).unwrap()).await;
            if response.status() == StatusCode::OK {
                targets.remove(&target);
                matches += 1;
            }
        }
        assert_eq!(matches, 1, "described paths of route {index} in routes::all");
    }
    assert!(targets.is_empty(), "described, but without a route: {targets:?}");
    assert_eq!(description()["openapi"], "3.1.0");
    assert_eq!(description()["info"]["title"], "stegcluster");
    assert_eq!(description()["info"]["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn every_public_route_below_api_has_a_version() {
    let api = openapi::public_description();
    let paths = api["paths"].as_object().unwrap().keys();
    let promised: Vec<_> = paths.filter_map(|path| path.strip_prefix("/api/")).collect();
    let expected = "v1/capacity v1/embed v1/extract v1/mark v1/records v1/records/{id} v1/report v1/status v1/trace";
    assert_eq!(promised.join(" "), expected);
    assert!(api["components"]["schemas"].get("CommitResponse").is_none());
}

#[tokio::test]
async fn aliases_respond_like_their_routes() {
    let routes = router(&PauseGate::default());
    let described: BTreeSet<_> = described().into_iter().map(|(path, _)| path).collect();
    for (old, current) in aliases::ALIASES {
        assert!(described.contains(current), "{current}");
        for client in [routes.client, "192.0.2.9:9".parse().unwrap()] {
            for (method, rest) in [("get", ""), ("post", ""), ("get", "/"), ("get", "?limit=0")] {
                let status = async |path| {
                    send_from(&routes, method, &format!("{path}{rest}"), &[], client).await.status()
                };
                assert_eq!(
                    status(old).await,
                    status(current).await,
                    "{method} {old}{rest} from {client}"
                );
            }
        }
    }
    assert_eq!(status_of(&routes, "get", "/api/embeds").await, StatusCode::NOT_FOUND);
}

#[test]
fn operation_ids_are_unique() {
    let mut ids = BTreeSet::new();
    for operation in described().iter().flat_map(|(_, operations)| operations.values()) {
        assert!(ids.insert(operation["operationId"].to_string()), "{operation}");
    }
}

#[test]
fn every_reference_in_the_description_resolves() {
    fn check(value: &Value, root: &Value) {
        match value {
            Value::Object(fields) => {
                if let Some(target) = fields.get("$ref").and_then(Value::as_str) {
                    let pointer = target.strip_prefix('#').unwrap();
                    assert!(root.pointer(pointer).is_some(), "{target} is not there");
                }
                fields.values().for_each(|value| check(value, root));
            }
            Value::Array(values) => values.iter().for_each(|value| check(value, root)),
            _ => {}
        }
    }
    for description in [description(), openapi::public_description()] {
        check(&description, &description);
    }
}

#[test]
fn the_description_avoids_what_generators_cannot_read() {
    let text = description().to_string();
    for keyword in [r#""prefixItems""#, r#""items":false"#, r#""items":true"#] {
        assert!(!text.contains(keyword), "{keyword}");
    }
    let api = description();
    for (name, schema) in api["components"]["schemas"].as_object().unwrap() {
        for part in schema["allOf"].as_array().into_iter().flatten() {
            let target = part["$ref"].as_str().and_then(|target| api.pointer(&target[1..]));
            assert!(target.unwrap_or(part).get("oneOf").is_none(), "{name} is allOf a oneOf");
        }
    }
    let is_known = |name: &String| {
        ["application/json", "application/octet-stream", "multipart/form-data"].contains(&&**name)
    };
    for (path, operations) in described() {
        for operation in operations.values() {
            if let Some(body) = operation["requestBody"]["content"].as_object() {
                assert!(body.len() == 1 && body.keys().all(is_known), "the request of {path}");
            }
            let form = &operation["requestBody"]["content"]["multipart/form-data"]["schema"];
            assert!(!form.to_string().contains(r#""null""#), "{path} has a nullable field");
            if let Some(body) = operation["responses"]["200"]["content"].as_object() {
                let is_readable = body.keys().any(|it| is_known(it) || it.starts_with("text/"));
                assert!(is_readable, "the response of {path}");
            }
        }
    }
}

#[tokio::test]
async fn described_routes_exist_and_reject_other_methods() {
    let routes = router(&PauseGate::default());
    for (path, operations) in described() {
        let expected: Vec<_> = operations.keys().map(|method| method.to_uppercase()).collect();
        for method in ["get", "head", "post", "put", "delete", "patch"] {
            let response = send(&routes, method, &path).await;
            let status = response.status();
            assert!(status != StatusCode::NOT_FOUND, "{method} {path}");
            let rejected = status == StatusCode::METHOD_NOT_ALLOWED;
            assert_eq!(rejected, !operations.contains_key(method), "{method} {path}: {status}");
            let allowed = response.headers().get(ALLOW).map(|methods| methods.to_str().unwrap());
            assert_eq!(
                allowed,
                rejected.then_some(expected.join(", ")).as_deref(),
                "{method} {path}"
            );
        }
    }
    for unknown in ["/api", "/api/v1/embed/x", "/cluster", "/index.html", "/healthz/x"] {
        assert_eq!(status_of(&routes, "get", unknown).await, StatusCode::NOT_FOUND, "{unknown}");
    }
}

#[tokio::test]
async fn bad_requests_get_400_on_paths_with_several_methods() {
    let routes = router(&PauseGate::default());
    for (method, target) in [
        ("post", "/api/v1/capacity"),
        ("get", "/api/v1/capacity?bits=many"),
        ("get", "/api/v1/capacity?unknown=1"),
        ("get", "/api/v1/records?limit=0"),
        ("get", "/api/v1/records?consistency=maybe"),
        ("post", "/api/v1/embed"),
    ] {
        let status = status_of(&routes, method, target).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{method} {target}");
    }
}

#[tokio::test]
async fn admin_routes_need_the_token_and_the_own_machine_unless_the_node_is_open() {
    for exposure in [Exposure::Private, Exposure::Open] {
        let routes = router_with_exposure(&PauseGate::default(), exposure);
        for client in [routes.client, "192.0.2.2:9".parse().unwrap()] {
            for (method, target) in [("post", "/admin/faults/end"), ("get", "/admin/backup")] {
                let is_admitted = exposure == Exposure::Open || client == routes.client;
                let with_token = if is_admitted { 503 } else { 403 };
                for (headers, expected) in [(&[][..], 403), (&[as_admin()][..], with_token)] {
                    let response = send_from(&routes, method, target, headers, client).await;
                    assert_eq!(response.status(), expected, "{target} {client} {headers:?}");
                }
            }
        }
    }
}

/// Returns the paths in the OpenAPI description that `client` may not use, except admin routes.
async fn forbidden_paths(routes: &ClientService, client: &str, headers: &[(&str, &str)]) -> String {
    let mut forbidden = Vec::new();
    for path in openapi::description()["paths"].as_object().unwrap().keys() {
        // No route has this method, so a request that is allowed gets 405.
        let target = path.replace(['{', '}'], "");
        let response = send_from(routes, "put", &target, headers, client.parse().unwrap()).await;
        let is_admin = auth::required_role(&Method::GET, path)
            == Some(stegcluster_platform::auth::access::Role::Admin);
        if matches!(response.status().as_u16(), 401 | 403) && !is_admin {
            forbidden.push(path.clone());
        }
    }
    forbidden.join(" ")
}

#[tokio::test]
async fn routes_with_names_need_the_token_and_the_own_machine() {
    let private = "/api/delivery/files /api/delivery/image /api/delivery/plan /api/keys /api/last-backup /api/pixel-digest /api/recipients /api/references \
                   /api/references/missing /api/v1/mark /api/v1/records /api/v1/records/{id} /api/v1/report /api/v1/trace";
    let host = ("host", "127.0.0.1:8081");
    let members_page = ("origin", "http://192.0.2.2:8082");
    let proxied = &[("x-forwarded-for", "192.0.2.9")][..];
    let routes = router(&PauseGate::default());
    let container = router_with_exposure(&PauseGate::default(), Exposure::Container);
    // The last two columns say whether the token works, on a laptop and in our container.
    for (client, headers, on_laptop, in_container) in [
        ("192.0.2.9:9", &[][..], false, true),
        ("192.0.2.3:9", &[], false, true),
        ("127.0.0.1:9", proxied, false, false),
        ("192.0.2.2:9", proxied, false, false),
        ("127.0.0.1:9", &[], true, true),
        ("[::ffff:127.0.0.1]:9", &[], true, true),
        ("127.0.0.1:9", &[host, ("origin", "http://localhost:8081")], true, true),
        ("127.0.0.1:9", &[host, members_page], false, false),
        ("127.0.0.1:9", &[host, members_page, ("x-requested-with", "stegcluster")], false, false),
        ("127.0.0.1:9", &[host, ("sec-fetch-site", "cross-site")], false, false),
    ] {
        for (routes, is_admitted) in [(&routes, on_laptop), (&container, in_container)] {
            assert_eq!(forbidden_paths(routes, client, headers).await, private, "{client}");
            let wrong = [headers, &[("authorization", "Bearer 0123456789abcdef0123")]].concat();
            assert_eq!(forbidden_paths(routes, client, &wrong).await, private, "{client}");
            let right = [headers, &[as_admin()]].concat();
            let expected = if is_admitted { "" } else { private };
            assert_eq!(forbidden_paths(routes, client, &right).await, expected, "{client}");
        }
    }
    let open = router_with_exposure(&PauseGate::default(), Exposure::Open);
    assert_eq!(forbidden_paths(&open, "192.0.2.9:9", proxied).await, "");
}

#[tokio::test]
async fn event_streams_of_visitors_do_not_block_a_backup() {
    let Fixture { node: _node, server: routes } = Fixture::new();
    let mut streams = Vec::new();
    for number in 0..=limits::STREAMS_MAX {
        let visitor = format!("192.0.2.{}:9", 100 + number % 3).parse().unwrap();
        streams.push(send_from(&routes, "get", "/cluster/events", &[], visitor).await);
    }
    assert_eq!(streams.last().unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(status_of(&routes, "get", "/admin/backup").await, StatusCode::OK);
}

#[tokio::test]
async fn admin_requests_from_pages_need_the_nodes_token() {
    let dir = tempfile::tempdir().unwrap();
    let access = AccessControl::open(None, dir.path(), Default::default()).unwrap();
    let token = std::fs::read_to_string(access.local_token_path()).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let routes = router_with_access(&PauseGate::default(), access, Exposure::Private);
    let (own, member) = ("http://localhost:8081", "http://192.0.2.2:8082");
    let local = routes.client;
    let remote = "192.0.2.7:9".parse().unwrap();
    for (origin, token, client, expected) in [
        (None, None, local, 403),
        (None, None, remote, 403),
        (None, Some(&*bearer), local, 503),
        (None, Some(&*bearer), remote, 403),
        (None, Some("Bearer wrong"), local, 401),
        (None, Some("Bearer wrong"), remote, 403),
        (Some(own), None, local, 403),
        (Some(own), Some(&*bearer), local, 503),
        (Some(own), Some(&*bearer), remote, 403),
        (Some(member), None, local, 403),
        (Some(member), Some(&*bearer), local, 403),
        (Some("http://evil.example"), None, local, 403),
        (Some("http://evil.example"), Some(&*bearer), local, 403),
        (Some("null"), Some(&*bearer), local, 403),
    ] {
        let mut headers = vec![("host", "127.0.0.1:8081")];
        headers.extend(origin.map(|origin| ("origin", origin)));
        headers.extend(token.map(|token| ("authorization", token)));
        let response = send_from(&routes, "post", "/admin/faults/end", &headers, client).await;
        assert_eq!(response.status(), expected, "{origin:?} {token:?} {client}");
        let challenged = response.headers().contains_key("www-authenticate");
        assert_eq!(challenged, expected == 401);
    }
}

#[tokio::test]
async fn only_pages_of_members_may_read_responses() {
    let routes = router(&PauseGate::default());
    let local = "127.0.0.1:9".parse().unwrap();
    let member = "http://192.0.2.2:8082";
    let preflight = ("access-control-request-method", "POST");
    for (method, target, origin, expected, is_allowed) in [
        ("get", "/api/v1/status", member, 200, true),
        ("get", "/api/v1/records?limit=0", member, 403, true),
        ("post", "/api/commit", member, 403, true),
        ("post", "/api/test-runs/some-run/end", member, 200, true),
        ("options", "/api/v1/embed", member, 204, true),
        ("options", "/admin/faults", member, 204, true),
        ("get", "/api/v1/status", "http://evil.example", 200, false),
        ("post", "/api/commit", "http://evil.example", 403, false),
        ("options", "/api/v1/embed", "http://evil.example", 403, false),
    ] {
        let headers = [("host", "127.0.0.1:8081"), ("origin", origin), preflight];
        let response = send_from(&routes, method, target, &headers, local).await;
        assert_eq!(response.status(), expected, "{method} {target} {origin}");
        let headers = response.headers();
        let allowed = headers.get("access-control-allow-origin").map(|v| v.to_str().unwrap());
        assert_eq!(allowed, is_allowed.then_some(origin), "{method} {target}");
        if method == "options" && is_allowed {
            let get = |name: &str| headers[name].to_str().unwrap().to_owned();
            assert!(get("access-control-allow-headers").contains("authorization"));
            assert!(get("access-control-allow-methods").contains("POST"));
        }
        if is_allowed {
            assert_eq!(headers["vary"], "origin");
            assert!(
                headers["access-control-expose-headers"].to_str().unwrap().contains("retry-after")
            );
        }
    }
    let cookie = [("origin", "http://evil.example"), ("authorization", "Bearer x")];
    let response = send_from(&routes, "get", "/api/v1/status", &cookie, local).await;
    assert_eq!(response.status(), 403, "credentials of a foreign page");
}

/// The roles in ascending order, and the routes that each one adds. The first row is public.
const ROLES: [(&str, &str); 5] = [
    ("", "/ /page/main.js /openapi.json /healthz /readyz /leaderz /cluster/program"),
    (
        "monitor",
        "/metrics /api/v1/status /cluster/node /cluster/events /cluster/history /cluster/failover",
    ),
    (
        "read",
        "/api/v1/records /api/v1/records/some-record /api/v1/trace /api/v1/capacity /api/dataset/0 \
         /api/keys /api/test-runs/some-run/records /api/test-runs/some-run/records/some-record \
         /api/v1/report /api/recipients /api/pixel-digest /api/references /api/references/missing \
         /api/last-backup /api/delivery/files /api/delivery/image /api/delivery/plan",
    ),
    (
        "embed",
        "/api/v1/embed /api/v1/extract /api/v1/mark /api/compare /api/commit /api/test-runs/some-run/end",
    ),
    (
        "admin",
        "/admin/backup /admin/keys /admin/backup/restore /admin/keys/restore /admin/keys/rotate /admin/forget /admin/faults \
         /admin/faults/end /admin/invite /admin/members /admin/transfer-leader /admin/backup/saved \
         /admin/backup/references",
    ),
];

#[tokio::test]
async fn with_tokens_each_route_needs_its_role() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens");
    let line = |(role, _): &(&str, &str)| format!("{role} {role} {role}-token-0123456789\n");
    std::fs::write(&file, ROLES[1..].iter().map(line).collect::<String>()).unwrap();
    let access = AccessControl::open(Some(&file), dir.path(), Default::default()).unwrap();
    let own = std::fs::read_to_string(access.local_token_path()).unwrap();
    let routes = router_with_access(&PauseGate::default(), access, Exposure::Open);
    let local = routes.client;
    let status_as = async |role: &str, method: &str, target: &str| {
        let bearer = format!("Bearer {role}-token-0123456789");
        let headers = Vec::from_iter((!role.is_empty()).then_some(("authorization", &*bearer)));
        send_from(&routes, method, target, &headers, local).await.status().as_u16()
    };
    for (target, operations) in described() {
        let needs = ROLES.iter().position(|(_, paths)| paths.split(' ').any(|path| path == target));
        let needs = needs.unwrap_or_else(|| panic!("add {target} to ROLES"));
        for (method, operation) in &operations {
            assert_eq!(operation["x-role"].as_str().unwrap_or(""), ROLES[needs].0, "{target}");
            assert_eq!(operation.get("security").is_some(), needs > 0, "{target}");
            for (has, (role, _)) in ROLES.into_iter().enumerate() {
                let status = status_as(role, method, &target).await;
                let expected = (has < needs).then_some(if has == 0 { 401 } else { 403 });
                let rejection = [401, 403].contains(&status).then_some(status);
                assert_eq!(rejection, expected, "{method} {target} as {role}");
            }
        }
    }
    for target in [
        "/admin/backup/",
        "/api/v1/backup",
        "/%61dmin/backup",
        "/cluster/../admin/backup",
        "/api/v1/embed/../../admin/backup",
        "//admin//backup",
    ] {
        assert!([403, 404].contains(&status_as("embed", "get", target).await), "{target}");
    }
    let own = format!("Bearer {}", own.trim());
    let headers = [("authorization", &*own)];
    let response = send_from(&routes, "post", "/admin/faults/end", &headers, local).await;
    assert_eq!(response.status(), 401, "a token file disables the admin token");
}

#[tokio::test]
async fn paused_node_serves_only_status_and_admin_routes() {
    let pause = PauseGate::default();
    pause.pause();
    let routes = router(&pause);
    for target in ["/healthz", "/metrics", "/api/v1/status"] {
        assert_eq!(status_of(&routes, "get", target).await, StatusCode::OK, "{target}");
    }
    for (method, target) in [("post", "/api/commit"), ("get", "/"), ("get", "/cluster/events")] {
        let response = send(&routes, method, target).await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{target}");
        assert!(response.headers().contains_key("retry-after"), "{target}");
    }
    pause.resume();
    assert_eq!(status_of(&routes, "get", "/").await, StatusCode::OK);
}

#[tokio::test]
async fn headers_of_a_commit_are_checked() {
    let routes = router(&PauseGate::default());
    let client = (Ipv4Addr::LOCALHOST, 9).into();
    for (name, value, expected) in [
        ("idempotency-key", "my-id", StatusCode::OK),
        ("idempotency-key", "\"my/id\"", StatusCode::OK),
        ("idempotency-key", "", StatusCode::BAD_REQUEST),
        ("x-test-run", "", StatusCode::BAD_REQUEST),
        ("x-durability", "quorum", StatusCode::OK),
        ("x-durability", "local", StatusCode::OK),
        ("x-durability", "none", StatusCode::OK),
        ("x-durability", "all", StatusCode::BAD_REQUEST),
    ] {
        let response = send_from(&routes, "post", "/api/commit", &[(name, value)], client).await;
        assert_eq!(response.status(), expected, "{name}: {value}");
    }
}

#[tokio::test]
async fn dashboard_has_a_strict_content_security_policy() {
    let routes = router(&PauseGate::default());
    let page = send(&routes, "get", "/").await;
    let policy = page.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert!(policy.contains("script-src 'self';") && policy.contains("connect-src 'self' http:;"));
}

#[tokio::test]
async fn development_build_offers_no_file_as_the_reader() {
    let response =
        send(&router(&PauseGate::default()), "get", "/page/stegcluster-reader.html").await;
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
    assert!(!response.headers().contains_key("content-disposition"));
}

const BOUNDARY: &str = "x-test-boundary";

struct Fixture {
    node: TestService,
    server: ClientService,
}

/// A form field's name and content.
type Field<'a> = (&'a str, &'a [u8]);

/// A response with its whole body.
struct TestResponse {
    head: http::Response<()>,
    body: Bytes,
}

impl TestResponse {
    fn status(&self) -> u16 {
        self.head.status().as_u16()
    }

    fn header(&self, name: impl http::header::AsHeaderName) -> &str {
        self.head.headers().get(name).map_or("", |value| value.to_str().unwrap())
    }

    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    /// Returns the status, code and message of an error response.
    #[track_caller]
    fn problem(&self) -> (u16, String, String) {
        let json = self.json();
        let text = |key: &str| json[key].as_str().unwrap_or_default().to_owned();
        (self.status(), text("code"), text("error"))
    }
}

impl Fixture {
    fn new() -> Self {
        let node = TestService::new();
        let server = make_service(
            node.service.clone(),
            PauseGate::default(),
            default_access(),
            Exposure::Open,
        );
        Self { node, server: server(local_caller()) }
    }

    async fn send(&self, request: Request<BoxBody<Bytes, Infallible>>) -> TestResponse {
        let (parts, body) = self.server.clone().handle(request).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        TestResponse { head: http::Response::from_parts(parts, ()), body }
    }

    async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> TestResponse {
        let body = Full::new(Bytes::copy_from_slice(body)).boxed();
        self.send(request(method, path, headers, body)).await
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.request("GET", path, &credentials(path), b"").await
    }

    async fn form(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        fields: &[Field<'_>],
    ) -> TestResponse {
        let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
        let mut headers = headers.to_vec();
        headers.push(("content-type", &content_type));
        self.request("POST", path, &headers, &form(fields)).await
    }
}

#[tokio::test]
async fn visitor_past_the_limit_embeds_without_a_record() {
    let Fixture { node, .. } = Fixture::new();
    let access = default_access();
    let server =
        make_service(node.service.clone(), PauseGate::default(), access, Exposure::Private);
    let fixture = Fixture { node, server: server(local_caller()) };
    let embed = async |headers: &[(&str, &str)], secret: &[u8]| {
        fixture.form("/api/v1/embed", headers, &[("file", secret)]).await
    };
    let first = [("idempotency-key", "first")];
    assert_eq!(embed(&first, b"noon").await.json()["durability"], "quorum");
    fixture.node.service.use_up_quota(None);

    let past = embed(&[], b"noon").await.json();
    assert_eq!((&past["record"], &past["durability"]), (&Value::Null, &"none".into()));
    assert!(past["warnings"].to_string().contains("as they may in a day"), "{}", past["warnings"]);
    let demanding = embed(&[("x-durability", "quorum")], b"noon").await;
    assert_eq!((demanding.status(), demanding.header("retry-after").len()), (429, "86400".len()));
    assert_eq!(embed(&first, b"noon").await.json()["replayed"], true);
    assert_eq!(embed(&first, b"dusk").await.status(), 409);
    assert_eq!(embed(&[as_admin()], b"noon").await.json()["durability"], "quorum");
    assert_eq!(fixture.get("/api/v1/records").await.json()["total"], 2);
}

fn request(
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: BoxBody<Bytes, Infallible>,
) -> Request<BoxBody<Bytes, Infallible>> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body).unwrap()
}

fn form(fields: &[Field<'_>]) -> Vec<u8> {
    let mut body = Vec::new();
    for (name, content) in fields {
        let head =
            format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n");
        body.extend_from_slice(head.as_bytes());
        body.extend_from_slice(content);
        body.extend_from_slice(b"\r\n");
    }
    body.extend_from_slice(format!("--{BOUNDARY}--\r\n").as_bytes());
    body
}

#[tokio::test]
async fn embed_and_extract_round_trip() {
    let fixture = Fixture::new();
    let fields: &[Field<'_>] = &[("file", b"hidden"), ("passphrase", b"open")];
    let embedded = fixture.form("/api/v1/embed", &[("idempotency-key", "k1")], fields).await;
    let json = embedded.json();
    assert_eq!(embedded.status(), 200, "{json}");
    assert_eq!(
        (json["request_id"].as_str(), json["secret_size_bytes"].as_u64()),
        (Some("k1"), Some(6))
    );
    assert_eq!(
        (json["durability"].as_str(), json["method"].as_str()),
        (Some("quorum"), Some("adaptive"))
    );
    assert_eq!(json["cover_info"]["width"], 320);

    let headers = [("idempotency-key", "k1"), ("accept", "image/png")];
    let again = fixture.form("/api/v1/embed", &headers, fields).await;
    assert_eq!((again.header(CONTENT_TYPE), again.header("x-request-id")), ("image/png", "k1"));
    assert_eq!((again.header("x-durability"), again.header("x-replayed")), ("quorum", "true"));
    assert_eq!(again.header("x-cover-width"), "320");
    assert_eq!(again.header("x-content-type-options"), "nosniff");
    assert_eq!(again.header("x-stego-sha256"), json["sha256"].as_str().unwrap());
    assert_eq!(BASE64_STANDARD.encode(&again.body), json["stego_image_b64"].as_str().unwrap());

    let fields: &[Field<'_>] = &[("file", &again.body), ("passphrase", b"open")];
    let found =
        fixture.form("/api/v1/extract", &[("accept", "application/octet-stream")], fields).await;
    assert_eq!((found.status(), &found.body[..]), (200, &b"hidden"[..]));
    assert_eq!(found.header("content-disposition"), "attachment");
    let found = fixture.form("/api/v1/extract", &[], fields).await.json();
    assert_eq!(found["recovered_b64"], BASE64_STANDARD.encode(b"hidden"));
    let wrong: &[Field<'_>] = &[("file", &again.body), ("passphrase", b"wrong")];
    let rejected = fixture.form("/api/v1/extract", &[], wrong).await.problem();
    assert_eq!((rejected.0, &*rejected.1), (422, "no_payload"));

    let by_form = fixture.form("/api/v1/trace", &[], &[("file", &again.body)]).await.json();
    let by_body = fixture.request("POST", "/api/v1/trace", &[], &again.body).await.json();
    assert_eq!(by_form, by_body);
    assert_eq!((&by_form["match"], &by_form["records"][0]["id"]), (&"exact".into(), &"k1".into()));
    let rejected = fixture.request("POST", "/api/v1/trace", &[], b"something else").await.problem();
    assert_eq!((rejected.0, &*rejected.1), (415, "not_an_image"));
}

#[tokio::test]
async fn mark_returns_an_image_or_json() {
    let fixture = Fixture::new();
    let image = stegcluster_stego::default_cover();
    let fields: &[Field<'_>] = &[("file", image), ("for", "Die Zeit é".as_bytes())];
    let headers = [("idempotency-key", "m1"), ("accept", "image/*")];
    let copy = fixture.form("/api/v1/mark", &headers, fields).await;
    assert_eq!((copy.status(), copy.header(CONTENT_TYPE)), (200, "image/png"));
    assert_eq!((copy.header("x-request-id"), copy.header("x-replayed")), ("m1", "false"));

    let headers = [("idempotency-key", "m1"), ("accept", "application/json")];
    let json = fixture.form("/api/v1/mark", &headers, fields).await.json();
    assert_eq!(json["image_b64"], BASE64_STANDARD.encode(&copy.body));
    assert_eq!(
        (&json["replayed"], &json["record"]["mark"]["for"]),
        (&true.into(), &"Die Zeit é".into())
    );

    let small = fixture.get("/api/dataset/0").await.body;
    let fields: &[Field<'_>] = &[("file", &copy.body), ("original", &small), ("original", image)];
    let traced = fixture.form("/api/v1/trace", &[], fields).await.json();
    assert_eq!(traced["records"][0]["id"], "m1");
    assert_eq!(traced["warnings"].as_array().unwrap().len(), 1, "one original is unknown");
    let unknown = fixture.form("/api/v1/trace", &[], &fields[..2]).await.problem();
    assert_eq!((unknown.0, &*unknown.1), (422, "unknown_original"));

    let nobody = fixture.form("/api/v1/mark", &[], &[("file", image)]).await.problem();
    assert_eq!((nobody.0, nobody.2.contains("`for`")), (400, true));
    let two_lines = fixture.form("/api/v1/mark", &[], &[("file", image), ("for", b"a\nb")]).await;
    assert_eq!(two_lines.problem().0, 400);
    let mut tiny = std::io::Cursor::new(Vec::new());
    let pixels = image::load_from_memory(&small).unwrap().crop_imm(0, 0, 200, 100);
    pixels.write_to(&mut tiny, image::ImageFormat::Png).unwrap();
    let tiny = fixture.form("/api/v1/mark", &[], &[("file", tiny.get_ref()), ("for", b"a")]).await;
    assert_eq!((tiny.problem().0, &*tiny.problem().1), (422, "image_too_small"));
}

#[tokio::test]
async fn all_routes_negotiate_alike() {
    const JSON: &str = "application/json";
    const BYTES: &str = "application/octet-stream";
    let fixture = Fixture::new();
    let photo = jpeg_photo();
    let embed: &[Field<'_>] = &[("file", b"hidden"), ("cover", &photo)];
    let stego = fixture.form("/api/v1/embed", &[("accept", "image/*")], embed).await.body;
    let extract: &[Field<'_>] = &[("file", &stego)];
    // With about one key in forty, the small photo cannot hold a readable watermark.
    let large = jpeg_crop(512, 384);
    let mark: &[Field<'_>] = &[("file", &large), ("for", b"anna")];
    for (accept, of_image, of_secret) in [
        (None, JSON, JSON),
        (Some("*/*"), JSON, JSON),
        (Some("application/xml"), JSON, JSON),
        (Some("image/*;q=0.5, application/json"), JSON, JSON),
        (Some("image/*"), "image/jpeg", BYTES),
        (Some(BYTES), "image/jpeg", BYTES),
        (Some("image/png"), "image/png", JSON),
    ] {
        let headers = Vec::from_iter(accept.map(|accept| ("accept", accept)));
        for (path, fields, expected) in [
            ("/api/v1/embed", embed, of_image),
            ("/api/v1/mark", mark, of_image),
            ("/api/v1/extract", extract, of_secret),
        ] {
            let response = fixture.form(path, &headers, fields).await;
            let actual =
                (response.status(), response.header(CONTENT_TYPE), response.header("vary"));
            assert_eq!(actual, (200, expected, "accept"), "{path} {accept:?}");
        }
    }
}

#[tokio::test]
async fn only_a_backup_has_thumbnails_and_monitoring_has_no_record() {
    let fixture = Fixture::new();
    let image = Bytes::from_static(stegcluster_stego::default_cover());
    let fields: &[Field<'_>] = &[("file", &image), ("for", b"anna b"), ("title", b"plan b")];
    let headers = [("idempotency-key", "some-record"), ("accept", "application/json")];
    let marked = fixture.form("/api/v1/mark", &headers, fields).await;
    let copy = BASE64_STANDARD.decode(marked.json()["image_b64"].as_str().unwrap()).unwrap();
    let traced = fixture.request("POST", "/api/v1/trace", &[], &copy).await;
    let mut responses =
        vec![("/api/v1/mark".to_owned(), marked), ("/api/v1/trace".to_owned(), traced)];
    // The event stream never ends.
    for (target, _) in described().into_iter().filter(|(target, _)| target != "/cluster/events") {
        responses.push((target.clone(), fixture.get(&target).await));
    }
    let routes_with = |text: &str| -> Vec<&str> {
        let has_text =
            |(_, it): &&(_, TestResponse)| String::from_utf8_lossy(&it.body).contains(text);
        responses.iter().filter(has_text).map(|(target, _)| target.as_str()).collect()
    };
    let thumbnail = fixture.node.ledger.records().remove(0).mark.unwrap().thumbnail;
    for text in [thumbnail.as_str(), r#""salt""#, r#""watermark_keys":["#] {
        assert_eq!(routes_with(text), ["/admin/backup"], "{text}");
    }
    for text in ["anna b", "plan b", "some-record"] {
        let routes = routes_with(text);
        let may_have_names = |path: &&str| {
            *path != "/api/v1/status" && (path.starts_with("/api/") || *path == "/admin/backup")
        };
        assert!(routes.len() >= 5 && routes.iter().all(may_have_names), "{routes:?}");
    }
}

#[tokio::test]
async fn cover_metadata_is_kept_only_if_requested() {
    let fixture = Fixture::new();
    let mut cover = Vec::new();
    let mut encoder = png::Encoder::new(&mut cover, 64, 64);
    encoder.set_color(png::ColorType::Rgb);
    encoder.add_text_chunk("Author".into(), "somebody known".into()).unwrap();
    let mut writer = encoder.write_header().unwrap();
    writer.write_image_data(&[7; 64 * 64 * 3]).unwrap();
    writer.finish().unwrap();
    for (keep, kept) in [(None, false), (Some("none"), false), (Some("all"), true)] {
        let mut fields: Vec<Field<'_>> = vec![("file", b"hidden"), ("cover", &cover)];
        fields.extend(keep.map(|keep| ("metadata", keep.as_bytes())));
        let response = fixture.form("/api/v1/embed", &[("accept", "image/png")], &fields).await;
        let found = response.body.windows(14).any(|bytes| bytes == b"somebody known");
        assert_eq!(found, kept, "{keep:?}");
    }
}

/// Returns a 256x256 photo as a JPEG.
fn jpeg_photo() -> Vec<u8> {
    jpeg_crop(256, 256)
}

fn jpeg_crop(width: u32, height: u32) -> Vec<u8> {
    let image = image::load_from_memory(stegcluster_stego::default_cover()).unwrap();
    let mut file = std::io::Cursor::new(Vec::new());
    image.crop_imm(0, 0, width, height).write_to(&mut file, image::ImageFormat::Jpeg).unwrap();
    file.into_inner()
}

#[tokio::test]
async fn a_jpeg_cover_gives_a_jpeg() {
    let fixture = Fixture::new();
    let photo = jpeg_photo();
    let fields: &[Field<'_>] = &[("file", b"hidden"), ("cover", &photo)];
    let json = fixture.form("/api/v1/embed", &[("idempotency-key", "k1")], fields).await.json();
    assert_eq!((&json["format"], &json["method"]), (&"jpeg".into(), &"jpeg".into()), "{json}");
    let image = BASE64_STANDARD.decode(json["stego_image_b64"].as_str().unwrap()).unwrap();
    assert!(image.starts_with(b"\xff\xd8\xff"));
    for (accept, content_type) in [
        ("image/*", "image/jpeg"),
        ("image/jpeg", "image/jpeg"),
        ("image/png, image/jpeg", "image/jpeg"),
        ("application/octet-stream", "image/jpeg"),
        ("image/png", "image/png"),
    ] {
        let response = fixture.form("/api/v1/embed", &[("accept", accept)], fields).await;
        assert_eq!(
            (response.status(), response.header(CONTENT_TYPE)),
            (200, content_type),
            "{accept}"
        );
        let found = fixture.form("/api/v1/extract", &[], &[("file", &response.body)]).await.json();
        assert_eq!(found["recovered_b64"], BASE64_STANDARD.encode(b"hidden"), "{accept}");
    }
    let again = [("idempotency-key", "k1"), ("accept", "image/*")];
    assert!(fixture.form("/api/v1/embed", &again, fields).await.body == image);

    let large: Vec<u8> = (0..3000_u32).map(|at| (at.wrapping_mul(at) >> 5) as u8).collect();
    let fields: &[Field<'_>] = &[("file", &large), ("cover", &photo), ("passphrase", b"open")];
    let json = fixture.form("/api/v1/embed", &[], &fields[..2]).await.json();
    assert_eq!((&json["format"], &json["method"]), (&"png".into(), &"lsb".into()));
    assert_eq!(json["warnings"][0]["code"], "became_png", "{json}");
    let (status, code, error) = fixture.form("/api/v1/embed", &[], fields).await.problem();
    assert_eq!((status, &*code), (413, "cover_too_small"));
    assert!(error.contains("reveals that it was changed"), "{error}");

    // The default cover is a PNG, and is too small for this secret as a JPEG.
    let secret = stegcluster_fixtures::images::noise(2, 6000);
    let fields: &[Field<'_>] = &[("file", &secret), ("format", b"jpeg")];
    for (accept, fields) in [("image/*", fields), ("image/jpeg", &fields[..1])] {
        let response = fixture.form("/api/v1/embed", &[("accept", accept)], fields).await;
        assert_eq!(response.header(CONTENT_TYPE), "image/jpeg", "{accept}");
        let found = fixture.form("/api/v1/extract", &[], &[("file", &response.body)]).await.json();
        assert_eq!(found["recovered_b64"], BASE64_STANDARD.encode(&secret), "{accept}");
    }
    let fields: &[Field<'_>] = &[("cover", &photo), ("encrypted", b"true")];
    let json = fixture.form("/api/v1/capacity", &[], fields).await.json();
    assert_eq!((&json["method"], &json["methods"][0]["method"]), (&"jpeg".into(), &"jpeg".into()));
    let expected = stegcluster_stego::safe_capacity(&photo, None, None, true).unwrap();
    assert_eq!(json, serde_json::to_value(expected).unwrap());
}

#[tokio::test]
async fn the_ledger_is_read_in_pages_and_by_id() {
    let fixture = Fixture::new();
    for id in ["a", "b:1", "c"] {
        let committed =
            fixture.request("POST", "/api/commit", &[("idempotency-key", id)], b"{}").await;
        assert_eq!(
            (committed.status(), committed.json()["replayed"].as_bool()),
            (200, Some(false))
        );
    }
    let again =
        fixture.request("POST", "/api/commit", &[("idempotency-key", "a")], b"").await.json();
    assert_eq!((&again["replayed"], &again["method"]), (&true.into(), &"none".into()));
    let page = fixture.get("/api/v1/records?limit=2").await.json();
    assert_eq!((&page["next"], &page["total"]), (&"b:1".into(), &3.into()));
    assert_eq!(page["consistency"], "linearizable");
    let page = fixture.get("/api/v1/records?limit=2&after=b%3A1&consistency=stale").await.json();
    assert_eq!(page["records"][0]["id"], "a");
    assert_eq!(page.get("next"), None);
    assert_eq!(fixture.get("/api/v1/records/b%3A1").await.json()["id"], "b:1");
    assert_eq!(fixture.get("/api/v1/records/zzz").await.problem().0, 404);
    assert_eq!(fixture.get("/api/v1/records?after=zzz").await.problem().0, 404);
    for (name, value) in [("for", ""), ("image", "a.jpg"), ("since", "soon")] {
        let problem = fixture.get(&format!("/api/v1/records?{name}={value}")).await.problem();
        assert!(problem.0 == 400 && problem.2.contains(name), "{problem:?}");
    }
    for bad in ["?limit=0", "?limit=1001", "?limit=x", "?consistency=soon", "?afer=a", "?after="] {
        let problem = fixture.get(&format!("/api/v1/records{bad}")).await.problem();
        assert_eq!((problem.0, &*problem.1), (400, "bad_request"), "{bad}: {}", problem.2);
    }
}

#[tokio::test]
async fn bad_record_of_a_backup_is_named_by_its_line() {
    let rejected = Fixture::new()
        .request("POST", "/admin/backup/restore", &[as_admin()], b"\n\nx")
        .await
        .problem();
    assert_eq!((rejected.0, rejected.2.contains("line 3: ")), (400, true), "{}", rejected.2);
}

#[tokio::test]
async fn form_errors_name_the_field() {
    let fixture = Fixture::new();
    let long = vec![b'x'; stegcluster_api::limits::FIELD_BYTES_MAX + 1];
    let file = ("file", &b"hidden"[..]);
    let table: &[(&[Field<'_>], &str)] = &[
        (&[("bits", b"1")], "the field `file` is missing"),
        (&[file, ("colour", b"red")], "no field \"colour\" here; known: file, cover"),
        (&[file, file], "`file` was given twice"),
        (&[file, ("bits", b"nine")], "the field `bits`"),
        (&[file, ("bits", b"9")], "9 bits per sample"),
        (&[file, ("method", b"none")], "unknown method \"none\""),
        (&[file, ("method", b"spread")], "unknown method \"spread\""),
        (
            &[file, ("method", b"adaptive"), ("bits", b"2")],
            "adaptive uses one bit of a sample, not 2",
        ),
        (&[file, ("method", &long)], "longer than 4096 bytes"),
        (&[file, ("passphrase", b"\xff")], "UTF-8"),
    ];
    for (fields, expected) in table {
        let (status, code, message) = fixture.form("/api/v1/embed", &[], fields).await.problem();
        assert_eq!((status, &*code), (400, "bad_request"), "{expected}");
        assert!(message.contains(expected), "{message:?} lacks {expected:?}");
    }
    let not_an_image = fixture.form("/api/v1/embed", &[], &[file, ("cover", b"text")]).await;
    assert_eq!(
        (not_an_image.status(), not_an_image.json()["code"].as_str()),
        (415, Some("not_an_image"))
    );
    let no_form =
        fixture.request("POST", "/api/v1/embed", &[("content-type", "text/plain")], b"x").await;
    assert_eq!(no_form.problem().0, 400);
    assert_eq!(fixture.request("POST", "/api/v1/embed", &[], b"x").await.problem().0, 400);
    for header in [("idempotency-key", "\"\""), ("x-durability", "maybe")] {
        let problem = fixture.form("/api/v1/embed", &[header], &[file]).await.problem();
        assert_eq!(problem.0, 400, "{}", problem.2);
    }
    let mut truncated = form(&[file]);
    truncated.truncate(truncated.len() - 12);
    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    let truncated = fixture
        .request("POST", "/api/v1/embed", &[("content-type", &content_type)], &truncated)
        .await;
    assert_eq!(truncated.problem().0, 400);
    assert!(fixture.node.ledger.records().is_empty());
}

#[tokio::test]
async fn body_with_an_oversized_part_header_is_drained() {
    let body =
        format!("--{BOUNDARY}\r\nContent-Disposition: {}\r\n--{BOUNDARY}--", "x".repeat(50_000));
    let (response, read_count, chunks) = send_in_chunks(&Fixture::new(), body.as_bytes()).await;
    let problem = response.problem();
    assert_eq!((problem.0, response.header(CONNECTION)), (400, ""), "{}", problem.2);
    assert!(problem.2.contains("header of a form's part"), "{}", problem.2);
    assert_eq!(read_count, chunks);
}

#[tokio::test]
async fn oversized_body_is_rejected_and_drained() {
    let (response, read_count, chunks) = send_in_chunks(&Fixture::new(), &vec![7; 33 << 20]).await;
    let problem = response.problem();
    assert_eq!((problem.0, &*problem.1), (413, "too_large"), "{}", problem.2);
    assert_eq!(read_count, chunks, "the body was drained");
    assert_eq!(response.header(CONNECTION), "", "the connection stays open");
}

/// Sends `body` in chunks, without a length. Returns the response, the number of chunks that were
/// read, and the number of all chunks.
async fn send_in_chunks(fixture: &Fixture, body: &[u8]) -> (TestResponse, usize, usize) {
    let chunks: Vec<Bytes> = body.chunks(4096).map(Bytes::copy_from_slice).collect();
    let count = chunks.len();
    let read_count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&read_count);
    let frames = stream::iter(chunks).map(move |chunk| {
        counter.fetch_add(1, Ordering::SeqCst);
        Ok(Frame::data(chunk))
    });
    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    let headers = [("content-type", &*content_type)];
    let body = BoxBody::new(StreamBody::new(frames));
    let response = fixture.send(request("POST", "/api/v1/embed", &headers, body)).await;
    (response, read_count.load(Ordering::SeqCst), count)
}

#[tokio::test]
async fn request_for_another_cluster_is_refused_before_its_token_and_its_body_matter() {
    const OWN: &str = "00000000-0000-4000-8000-000000000001";
    const OTHER: &str = "00000000-0000-4000-8000-000000000002";
    let fixture = Fixture::new();
    let send = async |method, path, cluster| {
        let body = b"this is no form";
        fixture.request(method, path, &[("x-cluster-id", cluster)], body).await
    };
    assert_eq!(send("GET", "/api/v1/status", OWN).await.status(), 200);
    assert_eq!(send("POST", "/api/commit", OWN).await.problem().1, "not_ready");

    fixture.node.status.send_modify(|it| Arc::make_mut(it).cluster_uuid = OWN.parse().ok());
    assert_eq!(send("POST", "/api/commit", OWN).await.status(), 200);
    assert_eq!(send("POST", "/api/commit", "mine").await.status(), 400);
    for (method, path) in
        [("POST", "/api/v1/mark"), ("POST", "/admin/forget"), ("GET", "/api/v1/status")]
    {
        let (status, code, message) = send(method, path, OTHER).await.problem();
        assert_eq!((status, &*code), (421, "other_cluster"), "{path}");
        assert!(!message.contains(OWN), "{message}");
    }
}

#[tokio::test]
async fn only_uploads_wait_for_memory() {
    let fixture = Fixture::new();
    let all = fixture.node.service.reserve_body(64 << 20).await.unwrap();
    let mut waiting = std::pin::pin!(fixture.form("/api/v1/embed", &[], &[("file", b"x")]));
    let timeout = Duration::from_millis(50);
    assert!(tokio::time::timeout(timeout, waiting.as_mut()).await.is_err(), "it did not wait");
    for path in ["/api/v1/records", "/api/v1/capacity", "/healthz", "/metrics"] {
        assert_eq!(fixture.get(path).await.status(), 200, "{path}");
    }
    drop(all);
    assert_eq!(waiting.await.status(), 200);
}

#[tokio::test]
async fn empty_cover_is_an_error_only_with_a_file_name() {
    let fixture = Fixture::new();
    let body = |file_name: &str| {
        format!(
            "--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"cover\"; \
             filename=\"{file_name}\"\r\n\r\n\r\n--{BOUNDARY}\r\nContent-Disposition: form-data; \
             name=\"file\"; filename=\"a.txt\"\r\n\r\nx\r\n--{BOUNDARY}--\r\n"
        )
    };
    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    let headers = [("content-type", &*content_type)];
    for (file_name, status) in [("", 200), ("photo.jpg", 400)] {
        let body = Full::new(Bytes::from(body(file_name))).map_err(|never| match never {}).boxed();
        let response = fixture.send(request("POST", "/api/v1/embed", &headers, body)).await;
        assert_eq!(response.status(), status, "{file_name:?}");
    }
}

#[tokio::test]
async fn health_readiness_and_leadership_are_distinct() {
    let fixture = Fixture::new();
    let statuses = async |fixture: &Fixture| {
        let get = async |path| fixture.get(path).await.status();
        [get("/healthz").await, get("/readyz").await, get("/leaderz").await]
    };
    assert_eq!(statuses(&fixture).await, [200, 503, 503]);
    fixture.node.set_leader(Some("n2"));
    assert_eq!(statuses(&fixture).await, [200, 200, 503]);
    let response = fixture.get("/leaderz").await;
    let json = response.json();
    assert_eq!((&json["code"], &json["current_leader"]), (&"not_leader".into(), &"n2".into()));
    assert_eq!(json["leader_address"], "127.0.0.1:9999");
    fixture.node.set_leader(Some("n1"));
    assert_eq!(statuses(&fixture).await, [200, 200, 200]);
}

#[tokio::test]
async fn solo_node_embeds_without_a_record_and_rejects_all_that_needs_one() {
    let fixture = Fixture::new();
    fixture.node.status.send_modify(|status| {
        let node = |name: &str| stegcluster_api::cluster::NodeStatus {
            voter: true,
            responds: name == "n1",
            ..stegcluster_api::cluster::NodeStatus::unknown(name.parse().unwrap(), "a:1", "a:2")
        };
        std::sync::Arc::make_mut(status).nodes = ["n1", "n2", "n3"].map(node).into();
    });
    fixture.node.ledger.is_solo.store(true, std::sync::atomic::Ordering::SeqCst);
    let secret: &[Field<'_>] = &[("file", b"secret")];
    let json = fixture.form("/api/v1/embed", &[], secret).await.json();
    assert_eq!(json.get("record"), Some(&serde_json::Value::Null), "{json}");
    assert_eq!(json["durability"], "none");
    assert_eq!(json["warnings"].as_array().unwrap().last().unwrap()["code"], "no_record");
    let image = fixture.form("/api/v1/embed", &[("accept", "image/png")], secret).await;
    assert_eq!(image.header("x-durability"), "none");
    assert!(image.header("x-warning").contains("made no record"));

    let copy: &[Field<'_>] = &[("file", &image.body), ("for", b"anna")];
    for (path, durability, fields) in [
        ("/api/v1/embed", "quorum", secret),
        ("/api/v1/mark", "local", copy),
        ("/api/commit", "none", secret),
    ] {
        let rejected = fixture.form(path, &[("x-durability", durability)], fields).await;
        let json = rejected.json();
        assert_eq!((rejected.status(), json["code"].as_str()), (503, Some("no_quorum")));
        let error = json["error"].as_str().unwrap();
        assert!(error.contains("1 of 3 nodes responds, and 2 are needed"), "{path}: {error}");
    }
    assert_eq!(fixture.node.ledger.records(), []);
}

#[tokio::test]
async fn only_a_caught_up_member_is_ready_unless_solo_mode_is_accepted() {
    use stegcluster_api::cluster::NodeMode::{Forming, Joining, Normal, Solo};
    let fixture = Fixture::new();
    let cluster = Some(stegcluster_api::ident::ClusterUuid(clock::uuid_v4()));
    for (mode, cluster_uuid, voter, is_caught_up, expected) in [
        (Normal, cluster, true, true, [200, 200]),
        (Normal, cluster, true, false, [503, 503]),
        (Joining, cluster, false, false, [503, 503]),
        (Forming, None, false, false, [503, 503]),
        (Solo, cluster, true, false, [503, 200]),
        (Solo, None, false, false, [503, 200]),
        (Normal, cluster, false, true, [200, 200]),
    ] {
        fixture.node.set_leader(matches!(mode, Normal | Joining).then_some("n2"));
        fixture.node.status.send_modify(|status| {
            let status = std::sync::Arc::make_mut(status);
            status.cluster_uuid = cluster_uuid;
            status.nodes[0].mode = mode;
            status.nodes[0].voter = voter;
        });
        let deps = fixture.node.service.deps();
        deps.is_caught_up.store(is_caught_up, std::sync::atomic::Ordering::Relaxed);
        let get = async |path| fixture.get(path).await.status();
        let statuses = [get("/readyz").await, get("/readyz?solo=true").await];
        assert_eq!(statuses, expected, "{mode}, {cluster_uuid:?}, voter: {voter}");
    }
}

#[tokio::test(start_paused = true)]
async fn status_of_a_stuck_runtime_expires_on_every_route() {
    let fixture = Fixture::new();
    fixture.node.set_leader(Some("n1"));
    let deps = fixture.node.service.deps();
    deps.metrics.cluster_quorum.set(1);
    deps.metrics.peer_healthy.with_label_values(&["n2"]).set(1);
    let events = request("GET", "/cluster/events", &[], Full::new(Bytes::new()).boxed());
    let mut frames = fixture.server.clone().handle(events).await.into_body().into_data_stream();
    let mut check = async |is_current: bool| {
        for path in ["/healthz", "/readyz", "/leaderz"] {
            assert_eq!(fixture.get(path).await.status() == 200, is_current, "{path}");
        }
        let status = fixture.get("/api/v1/status").await.json();
        assert_eq!(status["quorum"], is_current);
        assert_eq!(status["nodes"][0]["healthy"], is_current);
        assert_eq!(status["leader_id"] == "n1", is_current);
        let metrics = String::from_utf8(fixture.get("/metrics").await.body.to_vec()).unwrap();
        for series in ["cluster_quorum", "peer_healthy{peer=\"n2\"}"] {
            let line = format!("\nstegcluster_{series} {}\n", u8::from(is_current));
            assert!(metrics.contains(&line), "{line}");
        }
        let mut frame = String::new();
        while !frame.starts_with("event:status") {
            frame = String::from_utf8(frames.next().await.unwrap().unwrap().to_vec()).unwrap();
        }
        assert_eq!(frame.contains("stuck runtime"), !is_current, "{frame}");
    };
    check(true).await;
    tokio::time::advance(crate::service::testing::STATUS_LIFETIME).await;
    check(false).await;
    deps.status_refreshes.touch();
    check(true).await;
}

#[tokio::test]
async fn event_stream_starts_with_the_status_and_ends_on_shutdown() {
    let fixture = Fixture::new();
    fixture.node.set_leader(Some("n1"));
    let body = Full::new(Bytes::new()).boxed();
    let request = request("GET", "/cluster/events", &[], body);
    let response = fixture.server.clone().handle(request).await;
    assert_eq!(response.headers()[CONTENT_TYPE], "text/event-stream");
    let mut frames = response.into_body().into_data_stream();
    let first = String::from_utf8(frames.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(first.starts_with("event:status\ndata:{"), "{first}");
    assert!(first.contains("\"leader_id\":\"n1\""), "{first}");
    let node = fixture.node.service.deps().node.clone();
    fixture.node.service.deps().events.emit(Term(4), EventKind::SteppedDown { node });
    let next = String::from_utf8(frames.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(next.starts_with("event:change\ndata:{"), "{next}");
    assert!(next.contains("\"kind\":\"stepped_down\""), "{next}");
    assert!(next.contains("\nid:"), "{next}");
    fixture.node.rt.stop().await;
    assert!(frames.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn read_that_times_out_counts_as_rejected() {
    let fixture = Fixture::new();
    let service = &fixture.node.service;
    let pages = &service.deps().scheduler.pages;
    let _all = pages.reserve(&Requester::Own, pages.bytes()).await.unwrap();
    assert_eq!(fixture.get("/api/v1/records").await.status(), 503);
    let rejected = &service.deps().metrics.requests_rejected_total;
    assert_eq!(rejected.with_label_values(&["timeout"]).get(), 1);
}

#[tokio::test(start_paused = true)]
async fn temporary_errors_are_503_with_retry_after() {
    let fixture = Fixture::new();
    let _all = fixture.node.service.reserve_body(64 << 20).await.unwrap();
    let response = fixture.form("/api/v1/embed", &[], &[("file", b"x")]).await;
    assert_eq!((response.status(), response.header(RETRY_AFTER)), (503, "1"));
    let metrics = &fixture.node.service.deps().metrics;
    assert_eq!(metrics.http_in_progress.get(), 0);
    assert_eq!(metrics.http_requests_total.with_label_values(&["api_embed", "503"]).get(), 1);
    assert!(fixture.node.service.deps().stats.p95_ms() > 0.0);
}
