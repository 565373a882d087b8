//! Tests whole requests in memory, without a socket: first the routes, their description and their
//! access rules, then the handlers with a real ledger and codec ([`Fixture`]).

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::LazyLock;
use std::sync::atomic::AtomicUsize;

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
use tokio::sync::watch;
use warp::Filter;

use super::openapi::description;
use super::*;
use crate::api::cluster::{ClusterStatus, NodeStatus};
use crate::auth::{Keyring, MarkKey};
use crate::consensus::ledger::query::Ledger;
use crate::consensus::solo::Journal;
use crate::consensus::submit::{LedgerAccess, LedgerFuture, Submitted};
use crate::host::rt::ClientRt;
use crate::ident::Term;
use crate::imaging::cache::Covers;
use crate::limits::PAGES_AT_ONCE_MAX;
use crate::observe::activity::Recent;
use crate::observe::events::{Change, Events};
use crate::observe::metrics::Metrics;
use crate::observe::traffic::Traffic;
use crate::pool::Pool;
use crate::record::{Durability, Record};
use crate::service::admin::Operator;
use crate::service::testing::Bench;
use crate::service::{Kind, RequestStats, ServiceParts};

/// A ledger that acknowledges every record and stores none.
struct Forgetful;

impl LedgerAccess for Forgetful {
    fn put(&self, record: Record, durability: Durability) -> LedgerFuture<'_, Submitted> {
        Box::pin(async move { Ok(Submitted { record, replayed: false, durability }) })
    }

    fn keep_mark_key(&self, _key: MarkKey, _first: bool) -> LedgerFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn ledger(&self) -> Option<Ledger> {
        None
    }

    fn journal(&self) -> Option<Journal> {
        None
    }
}

/// Returns the routes without a running node. Operator commands fail, because the node looks
/// stopped.
fn mounted(pause: &PauseGate) -> ClientService {
    mounted_with(pause, false)
}

fn mounted_with(pause: &PauseGate, remote_admin: bool) -> ClientService {
    let folder = tempfile::tempdir().unwrap();
    let access = Access::open(None, folder.path(), Default::default()).unwrap();
    mounted_for(pause, access, remote_admin)
}

fn mounted_for(pause: &PauseGate, access: Access, remote_admin: bool) -> ClientService {
    let metrics = Arc::new(Metrics::new());
    let node: crate::ident::NodeName = "n1".parse().unwrap();
    let other = NodeStatus::unknown("n2".parse().unwrap(), "192.0.2.2:8082", "192.0.2.2:5002");
    let status =
        ClusterStatus { node: Some(node.clone()), nodes: vec![other], ..Default::default() };
    let status = Arc::new(status);
    let service = Service::new(ServiceParts {
        rt: ClientRt::new(tokio::runtime::Handle::current()),
        node: node.clone(),
        ledger: Arc::new(Forgetful),
        pool: Pool::new(1, 64 << 20, Arc::clone(&metrics)),
        default_cover: Bytes::from_static(crate::stego::default_cover()),
        covers: Covers::new(1024 * 1024),
        body_bytes: 64 * 1024 * 1024,
        patience: std::time::Duration::from_secs(10),
        metrics,
        stats: RequestStats::default(),
        status: watch::channel(status).1,
        readers: Recent::new(std::time::Duration::from_secs(3)),
        operator: Operator::channel(1).0,
        events: Events::new(node),
        traffic: Traffic::default(),
        about: crate::service::About::default(),
        secret: Keyring::default(),
        ca: None,
    });
    service_for(service, pause.clone(), access, remote_admin)(near())
}

/// Returns a caller that belongs to this process's user.
fn near() -> Caller {
    static CONNECTION: LazyLock<(TcpListener, TcpStream)> = LazyLock::new(|| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (listener, client)
    });
    let (listener, client) = &*CONNECTION;
    let (addr, local) = (client.local_addr().unwrap(), listener.local_addr().unwrap());
    Caller { addr, local, proven: None, stranger: false }
}

async fn call(routes: &ClientService, method: &str, target: &str) -> Response {
    call_from(routes, method, target, &[], routes.client).await
}

async fn call_from(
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
    ClientService { client, ..routes.clone() }.answer(request).await
}

async fn status_of(routes: &ClientService, method: &str, target: &str) -> StatusCode {
    call(routes, method, target).await.status()
}

/// Returns a valid target for each described path, with its operations by method.
fn described() -> Vec<(String, serde_json::Map<String, Value>)> {
    let example = |(path, operations): (&String, &Value)| {
        let target = path.replace("{index}", "0").replace("{id}", "some-record");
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
    assert_eq!(description()["info"]["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn operation_ids_are_unique() {
    let mut ids = BTreeSet::new();
    for operation in described().iter().flat_map(|(_, operations)| operations.values()) {
        assert!(ids.insert(operation["operationId"].to_string()), "{operation}");
    }
}

#[tokio::test]
async fn every_route_needs_a_token_unless_it_is_public() {
    const PUBLIC: [&str; 6] =
        ["/", "/page/main.js", "/openapi.json", "/healthz", "/readyz", "/leaderz"];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens");
    std::fs::write(&file, "embed alice alice-token-0123456789").unwrap();
    let access = Access::open(Some(&file), directory.path(), Default::default()).unwrap();
    let routes = mounted_for(&PauseGate::default(), access, true);
    for (target, operations) in described() {
        for (method, operation) in &operations {
            let is_refused = status_of(&routes, method, &target).await == StatusCode::UNAUTHORIZED;
            assert_eq!(is_refused, !PUBLIC.contains(&target.as_str()), "{method} {target}");
            assert_eq!(is_refused, operation.get("security").is_some(), "{method} {target}");
        }
    }
    let token = [("authorization", "Bearer alice-token-0123456789")];
    let response = call_from(&routes, "post", "/api/commit", &token, routes.client).await;
    let body = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(serde_json::from_slice::<Record>(&body).unwrap().by, "alice".parse().ok());
}

#[test]
fn every_reference_in_the_description_resolves() {
    fn check(value: &Value, whole: &Value) {
        match value {
            Value::Object(fields) => {
                if let Some(target) = fields.get("$ref").and_then(Value::as_str) {
                    let pointer = target.strip_prefix('#').unwrap();
                    assert!(whole.pointer(pointer).is_some(), "{target} is not there");
                }
                fields.values().for_each(|value| check(value, whole));
            }
            Value::Array(values) => values.iter().for_each(|value| check(value, whole)),
            _ => {}
        }
    }
    let description = description();
    check(&description, &description);
}

#[tokio::test]
async fn described_routes_exist_and_refuse_other_methods() {
    let routes = mounted(&PauseGate::default());
    for (path, operations) in described() {
        let taken: Vec<_> = operations.keys().map(|method| method.to_uppercase()).collect();
        for method in ["get", "head", "post", "put", "delete", "patch"] {
            let answer = call(&routes, method, &path).await;
            let status = answer.status();
            assert!(status != StatusCode::NOT_FOUND, "{method} {path}");
            let refused = status == StatusCode::METHOD_NOT_ALLOWED;
            assert_eq!(refused, !operations.contains_key(method), "{method} {path}: {status}");
            let allowed = answer.headers().get(ALLOW).map(|methods| methods.to_str().unwrap());
            assert_eq!(allowed, refused.then_some(taken.join(", ")).as_deref(), "{method} {path}");
        }
    }
    for unknown in ["/api", "/api/embed/x", "/cluster", "/index.html", "/healthz/x"] {
        assert_eq!(status_of(&routes, "get", unknown).await, StatusCode::NOT_FOUND, "{unknown}");
    }
}

#[tokio::test]
async fn bad_requests_get_400_on_paths_with_several_methods() {
    let routes = mounted(&PauseGate::default());
    for (method, target) in [
        ("post", "/api/capacity"),
        ("get", "/api/capacity?bits=many"),
        ("get", "/api/capacity?unknown=1"),
        ("get", "/api/records?limit=0"),
        ("get", "/api/records?consistency=maybe"),
        ("post", "/api/embed"),
    ] {
        let status = status_of(&routes, method, target).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{method} {target}");
    }
}

#[tokio::test]
async fn admin_calls_are_for_this_machine_only() {
    let routes = mounted(&PauseGate::default());
    let port = routes.client.port();
    // No socket has this address, so its user is unknown, as if the client had hung up.
    let unknown = if cfg!(target_os = "linux") { 403 } else { 503 };
    for (client, expected) in [
        (format!("127.0.0.1:{port}"), 503),
        (format!("[::ffff:127.0.0.1]:{port}"), 503),
        ("127.0.0.1:9".to_owned(), unknown),
        ("192.0.2.1:9".to_owned(), 403),
        ("[2001:db8::1]:9".to_owned(), 403),
    ] {
        let response =
            call_from(&routes, "post", "/admin/restore", &[], client.parse().unwrap()).await;
        assert_eq!(response.status(), expected, "{client}");
    }
}

#[tokio::test]
async fn remote_admin_accepts_programs_but_not_pages() {
    let routes = mounted_with(&PauseGate::default(), true);
    let member = ("origin", "http://192.0.2.2:8082");
    let foreign = ("origin", "http://192.0.2.1");
    for (headers, expected) in [
        (&[][..], StatusCode::SERVICE_UNAVAILABLE),
        (&[member], StatusCode::UNAUTHORIZED),
        (&[foreign], StatusCode::FORBIDDEN),
    ] {
        let client = "192.0.2.1:9".parse().unwrap();
        let response = call_from(&routes, "post", "/admin/restore", headers, client).await;
        assert_eq!(response.status(), expected, "{headers:?}");
    }
}

#[tokio::test]
async fn admin_requests_from_pages_need_the_nodes_token() {
    let folder = tempfile::tempdir().unwrap();
    let access = Access::open(None, folder.path(), Default::default()).unwrap();
    let token = std::fs::read_to_string(access.own_path()).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let routes = mounted_for(&PauseGate::default(), access, false);
    let (own, member) = ("http://localhost:8081", "http://192.0.2.2:8082");
    let near = routes.client;
    let far = "192.0.2.7:9".parse().unwrap();
    for (origin, token, client, expected) in [
        (None, None, near, 503),
        (None, None, far, 403),
        (None, Some(&*bearer), far, 503),
        (None, Some("Bearer wrong"), near, 503),
        (None, Some("Bearer wrong"), far, 401),
        (Some(own), None, near, 401),
        (Some(own), Some(&*bearer), far, 503),
        (Some(member), None, near, 401),
        (Some(member), Some(&*bearer), near, 503),
        (Some("http://evil.example"), None, near, 403),
        (Some("http://evil.example"), Some(&*bearer), near, 403),
        (Some("null"), Some(&*bearer), near, 403),
    ] {
        let mut headers = vec![("host", "127.0.0.1:8081")];
        headers.extend(origin.map(|origin| ("origin", origin)));
        headers.extend(token.map(|token| ("authorization", token)));
        let response = call_from(&routes, "post", "/admin/restore", &headers, client).await;
        assert_eq!(response.status(), expected, "{origin:?} {token:?} {client}");
        let challenged = response.headers().contains_key("www-authenticate");
        assert_eq!(challenged, expected == 401);
    }
}

#[tokio::test]
async fn only_pages_of_members_may_read_answers() {
    let routes = mounted(&PauseGate::default());
    let near = "127.0.0.1:9".parse().unwrap();
    let member = "http://192.0.2.2:8082";
    let ask = ("access-control-request-method", "POST");
    for (method, target, origin, expected, welcome) in [
        ("get", "/cluster/status", member, 200, true),
        ("get", "/api/records?limit=0", member, 400, true),
        ("post", "/api/commit", member, 200, true),
        ("options", "/api/embed", member, 204, true),
        ("options", "/admin/fail", member, 204, true),
        ("get", "/cluster/status", "http://evil.example", 200, false),
        ("post", "/api/commit", "http://evil.example", 403, false),
        ("options", "/api/embed", "http://evil.example", 403, false),
    ] {
        let headers = [("host", "127.0.0.1:8081"), ("origin", origin), ask];
        let response = call_from(&routes, method, target, &headers, near).await;
        assert_eq!(response.status(), expected, "{method} {target} {origin}");
        let headers = response.headers();
        let allowed = headers.get("access-control-allow-origin").map(|v| v.to_str().unwrap());
        assert_eq!(allowed, welcome.then_some(origin), "{method} {target}");
        if method == "options" && welcome {
            let of = |name: &str| headers[name].to_str().unwrap().to_owned();
            assert!(of("access-control-allow-headers").contains("authorization"));
            assert!(of("access-control-allow-methods").contains("POST"));
        }
        if welcome {
            assert_eq!(headers["vary"], "origin");
            assert!(
                headers["access-control-expose-headers"].to_str().unwrap().contains("retry-after")
            );
        }
    }
    let cookie = [("origin", "http://evil.example"), ("authorization", "Bearer x")];
    let response = call_from(&routes, "get", "/cluster/status", &cookie, near).await;
    assert_eq!(response.status(), 403, "credentials of a foreign page");
}

#[tokio::test]
async fn with_tokens_each_call_needs_its_role() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens");
    let token = |role: &str| format!("{role}-token-0123456789");
    let line = |role: &&str| format!("{role} {role} {}\n", token(role));
    std::fs::write(&file, ["read", "embed", "admin"].iter().map(line).collect::<String>()).unwrap();
    let access = Access::open(Some(&file), folder.path(), Default::default()).unwrap();
    let own = std::fs::read_to_string(access.own_path()).unwrap();
    let routes = mounted_for(&PauseGate::default(), access, true);
    let near = "127.0.0.1:9".parse().unwrap();
    for (method, target, needs) in [
        ("get", "/healthz", None),
        ("get", "/", None),
        ("get", "/openapi.json", None),
        ("get", "/cluster/status", Some(0)),
        ("get", "/metrics", Some(0)),
        ("post", "/api/commit", Some(1)),
        ("post", "/admin/restore", Some(2)),
    ] {
        let roles = [None, Some("read"), Some("embed"), Some("admin"), Some("nobody")];
        for (has, role) in roles.into_iter().enumerate() {
            let bearer = role.map(|role| format!("Bearer {}", token(role)));
            let headers: Vec<_> = bearer.iter().map(|token| ("authorization", &**token)).collect();
            let status = call_from(&routes, method, target, &headers, near).await.status().as_u16();
            let refused = match needs {
                None => None,
                Some(_) if has == 0 || role == Some("nobody") => Some(401),
                Some(needs) if has - 1 < needs => Some(403),
                Some(_) => None,
            };
            match refused {
                Some(expected) => assert_eq!(status, expected, "{method} {target} {role:?}"),
                None => {
                    assert!(![401, 403].contains(&status), "{method} {target} {role:?}: {status}")
                }
            }
        }
    }
    let own = format!("Bearer {}", own.trim());
    let headers = [("authorization", &*own)];
    let response = call_from(&routes, "post", "/admin/restore", &headers, near).await;
    assert_eq!(response.status(), 401, "the node's own token counts without a file only");
}

#[tokio::test]
async fn a_paused_node_answers_only_status_checks_and_admin_calls() {
    let pause = PauseGate::default();
    pause.shut();
    let routes = mounted(&pause);
    for target in ["/healthz", "/metrics", "/cluster/status"] {
        assert_eq!(status_of(&routes, "get", target).await, StatusCode::OK, "{target}");
    }
    for (method, target) in [("post", "/api/commit"), ("get", "/"), ("get", "/cluster/events")] {
        let response = call(&routes, method, target).await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{target}");
        assert!(response.headers().contains_key("retry-after"), "{target}");
    }
    pause.open();
    assert_eq!(status_of(&routes, "get", "/").await, StatusCode::OK);
}

#[tokio::test]
async fn headers_of_a_commit_are_checked() {
    let routes = mounted(&PauseGate::default());
    let client = (Ipv4Addr::LOCALHOST, 9).into();
    for (name, value, expected) in [
        ("idempotency-key", "my-id", StatusCode::OK),
        ("idempotency-key", "my/id", StatusCode::BAD_REQUEST),
        ("x-durability", "quorum", StatusCode::OK),
        ("x-durability", "local", StatusCode::OK),
        ("x-durability", "none", StatusCode::BAD_REQUEST),
    ] {
        let response = call_from(&routes, "post", "/api/commit", &[(name, value)], client).await;
        assert_eq!(response.status(), expected, "{name}: {value}");
    }
}

#[tokio::test]
async fn the_page_may_load_nothing_from_elsewhere() {
    let routes = mounted(&PauseGate::default());
    let page = call(&routes, "get", "/").await;
    let policy = page.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
}

const BOUNDARY: &str = "x-test-boundary";

struct Fixture {
    bench: Bench,
    port: ClientService,
}

/// A form field's name and content.
type Field<'a> = (&'a str, &'a [u8]);

/// A response with its whole body.
struct Answer {
    head: http::Response<()>,
    body: Bytes,
}

impl Answer {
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
        let bench = Bench::new();
        let folder = tempfile::tempdir().unwrap();
        let access = Access::open(None, folder.path(), Default::default()).unwrap();
        let port = service_for(bench.service.clone(), PauseGate::default(), access, true);
        let addr = "127.0.0.1:5555".parse().unwrap();
        let caller = Caller { addr, local: addr, proven: None, stranger: false };
        Self { bench, port: port(caller) }
    }

    fn bounded(bytes_max: u64) -> Self {
        let mut fixture = Self::new();
        fixture.port.bounds =
            BodyBounds { bytes_max, discard_max: Duration::from_secs(5), ..super::body_bounds() };
        fixture
    }

    async fn send(&self, request: Request<BoxBody<Bytes, Infallible>>) -> Answer {
        let (parts, body) = self.port.clone().answer(request).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Answer { head: http::Response::from_parts(parts, ()), body }
    }

    async fn call(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer {
        let body = Full::new(Bytes::copy_from_slice(body)).boxed();
        self.send(request(method, path, headers, body)).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.call("GET", path, &[], b"").await
    }

    async fn form(&self, path: &str, headers: &[(&str, &str)], fields: &[Field<'_>]) -> Answer {
        let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
        let mut headers = headers.to_vec();
        headers.push(("content-type", &content_type));
        self.call("POST", path, &headers, &form(fields)).await
    }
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
async fn a_secret_goes_in_and_comes_out() {
    let fixture = Fixture::new();
    let fields: &[Field<'_>] = &[("file", b"hidden"), ("passphrase", b"open")];
    let embedded = fixture.form("/api/embed", &[("idempotency-key", "k1")], fields).await;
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
    let again = fixture.form("/api/embed", &headers, fields).await;
    assert_eq!((again.header(CONTENT_TYPE), again.header("x-request-id")), ("image/png", "k1"));
    assert_eq!((again.header("x-durability"), again.header("x-replayed")), ("quorum", "true"));
    assert_eq!(again.header("x-cover-width"), "320");
    assert_eq!(again.header("x-content-type-options"), "nosniff");
    assert_eq!(again.header("x-stego-sha256"), json["sha256"].as_str().unwrap());
    assert_eq!(BASE64_STANDARD.encode(&again.body), json["stego_image_b64"].as_str().unwrap());

    let fields: &[Field<'_>] = &[("file", &again.body), ("passphrase", b"open")];
    let found =
        fixture.form("/api/extract", &[("accept", "application/octet-stream")], fields).await;
    assert_eq!((found.status(), &found.body[..]), (200, &b"hidden"[..]));
    assert_eq!(found.header("content-disposition"), "attachment");
    let found = fixture.form("/api/extract", &[], fields).await.json();
    assert_eq!(found["recovered_b64"], BASE64_STANDARD.encode(b"hidden"));
    let wrong: &[Field<'_>] = &[("file", &again.body), ("passphrase", b"wrong")];
    let refused = fixture.form("/api/extract", &[], wrong).await.problem();
    assert_eq!((refused.0, &*refused.1), (422, "no_payload"));

    let by_form = fixture.form("/api/trace", &[], &[("file", &again.body)]).await.json();
    let by_body = fixture.call("POST", "/api/trace", &[], &again.body).await.json();
    assert_eq!(by_form, by_body);
    assert_eq!((&by_form["match"], &by_form["records"][0]["id"]), (&"exact".into(), &"k1".into()));
    let refused = fixture.call("POST", "/api/trace", &[], b"something else").await.problem();
    assert_eq!((refused.0, &*refused.1), (415, "not_a_picture"));
}

#[tokio::test]
async fn marked_copy_comes_as_a_picture_or_as_json() {
    let fixture = Fixture::new();
    let picture = crate::stego::default_cover();
    let fields: &[Field<'_>] = &[("file", picture), ("for", "Die Zeit é".as_bytes())];
    let headers = [("idempotency-key", "m1"), ("accept", "*/*")];
    let copy = fixture.form("/api/mark", &headers, fields).await;
    assert_eq!((copy.status(), copy.header(CONTENT_TYPE)), (200, "image/png"));
    assert_eq!((copy.header("x-request-id"), copy.header("x-replayed")), ("m1", "false"));

    let headers = [("idempotency-key", "m1"), ("accept", "application/json")];
    let json = fixture.form("/api/mark", &headers, fields).await.json();
    assert_eq!(json["picture_b64"], BASE64_STANDARD.encode(&copy.body));
    assert_eq!(
        (&json["replayed"], &json["record"]["mark"]["for"]),
        (&true.into(), &"Die Zeit é".into())
    );

    let small = fixture.get("/api/dataset/0").await.body;
    let nobody = fixture.form("/api/mark", &[], &[("file", picture)]).await.problem();
    assert_eq!((nobody.0, nobody.2.contains("`for`")), (400, true));
    let two_lines = fixture.form("/api/mark", &[], &[("file", picture), ("for", b"a\nb")]).await;
    assert_eq!(two_lines.problem().0, 400);
    let mut tiny = std::io::Cursor::new(Vec::new());
    let pixels = image::load_from_memory(&small).unwrap().crop_imm(0, 0, 200, 100);
    pixels.write_to(&mut tiny, image::ImageFormat::Png).unwrap();
    let tiny = fixture.form("/api/mark", &[], &[("file", tiny.get_ref()), ("for", b"a")]).await;
    assert_eq!((tiny.problem().0, &*tiny.problem().1), (422, "picture_too_small"));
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
    for (keep, kept) in [(None, false), (Some("false"), false), (Some("true"), true)] {
        let mut fields: Vec<Field<'_>> = vec![("file", b"hidden"), ("cover", &cover)];
        fields.extend(keep.map(|keep| ("keep_metadata", keep.as_bytes())));
        let answer = fixture.form("/api/embed", &[("accept", "image/png")], &fields).await;
        let found = answer.body.windows(14).any(|bytes| bytes == b"somebody known");
        assert_eq!(found, kept, "{keep:?}");
    }
}

/// Returns a photograph as a JPEG of 256 x 256 pixels.
fn photograph() -> Vec<u8> {
    let picture = image::load_from_memory(crate::stego::default_cover()).unwrap();
    let mut file = std::io::Cursor::new(Vec::new());
    picture.crop_imm(0, 0, 256, 256).write_to(&mut file, image::ImageFormat::Jpeg).unwrap();
    file.into_inner()
}

#[tokio::test]
async fn a_jpeg_cover_gives_a_jpeg() {
    let fixture = Fixture::new();
    let photograph = photograph();
    let fields: &[Field<'_>] = &[("file", b"hidden"), ("cover", &photograph)];
    let json = fixture.form("/api/embed", &[("idempotency-key", "k1")], fields).await.json();
    assert_eq!((&json["format"], &json["method"]), (&"jpeg".into(), &"jpeg".into()), "{json}");
    let picture = BASE64_STANDARD.decode(json["stego_image_b64"].as_str().unwrap()).unwrap();
    assert!(picture.starts_with(b"\xff\xd8\xff"));
    for (accept, content_type) in [
        ("image/*", "image/jpeg"),
        ("image/jpeg", "image/jpeg"),
        ("image/png, image/jpeg", "image/jpeg"),
        ("application/octet-stream", "image/jpeg"),
        ("image/png", "image/png"),
    ] {
        let answer = fixture.form("/api/embed", &[("accept", accept)], fields).await;
        assert_eq!((answer.status(), answer.header(CONTENT_TYPE)), (200, content_type), "{accept}");
        let found = fixture.form("/api/extract", &[], &[("file", &answer.body)]).await.json();
        assert_eq!(found["recovered_b64"], BASE64_STANDARD.encode(b"hidden"), "{accept}");
    }
    let again = [("idempotency-key", "k1"), ("accept", "image/*")];
    assert!(fixture.form("/api/embed", &again, fields).await.body == picture);

    let large: Vec<u8> = (0..3000_u32).map(|at| (at.wrapping_mul(at) >> 5) as u8).collect();
    let fields: &[Field<'_>] = &[("file", &large), ("cover", &photograph), ("passphrase", b"open")];
    let json = fixture.form("/api/embed", &[], &fields[..2]).await.json();
    assert_eq!((&json["format"], &json["method"]), (&"png".into(), &"lsb".into()));
    assert!(json["note"].as_str().unwrap().starts_with("the result is a PNG"), "{json}");
    let (status, code, error) = fixture.form("/api/embed", &[], fields).await.problem();
    assert_eq!((status, &*code), (413, "cover_too_small"));
    assert!(error.contains("reveals that it was changed"), "{error}");

    let fields: &[Field<'_>] = &[("file", b"hidden"), ("format", b"jpeg")];
    let (status, code, error) = fixture.form("/api/embed", &[], fields).await.problem();
    assert_eq!((status, &*code), (400, "bad_request"));
    assert!(error.contains("is no JPEG"), "{error}");
    let fields: &[Field<'_>] = &[("cover", &photograph), ("encrypted", b"true")];
    let json = fixture.form("/api/capacity", &[], fields).await.json();
    assert_eq!((&json["method"], &json["methods"][0]["method"]), (&"jpeg".into(), &"jpeg".into()));
    let expected = crate::stego::safe_capacity(&photograph, None, None, true).unwrap();
    assert_eq!(json, serde_json::to_value(expected).unwrap());
}

#[tokio::test]
async fn json_contains_a_report_if_requested() {
    let fixture = Fixture::new();
    let fields: &[Field<'_>] = &[("file", b"hidden"), ("method", b"lsb"), ("report", b"true")];
    let quality = fixture.form("/api/embed", &[], fields).await.json()["quality"].take();
    assert!(quality["changed_samples"].as_u64().unwrap() > 0, "{quality}");
    assert!(quality["psnr_db"].as_f64().unwrap() > 60.0, "{quality}");
    assert!(quality["advice"][0].as_str().unwrap().contains("comparing the two"), "{quality}");
    for picture in ["before", "after"] {
        for name in ["sample_pairs", "rs", "ws"] {
            assert!(quality[picture][name]["rate"].is_f64(), "{picture} {name}: {quality}");
        }
    }
    let without = fixture.form("/api/embed", &[], &fields[..2]).await.json();
    assert_eq!(without.get("quality"), None);
    let as_png = fixture.form("/api/embed", &[("accept", "image/png")], fields).await.problem();
    assert_eq!(as_png.0, 400, "{}", as_png.2);
    assert!(as_png.2.contains("a report comes as JSON"), "{}", as_png.2);
}

#[tokio::test]
async fn the_ledger_is_read_in_pages_and_by_id() {
    let fixture = Fixture::new();
    for id in ["a", "b:1", "c"] {
        let entered = fixture.call("POST", "/api/commit", &[("idempotency-key", id)], b"{}").await;
        assert_eq!((entered.status(), entered.json()["replayed"].as_bool()), (200, Some(false)));
    }
    let again = fixture.call("POST", "/api/commit", &[("idempotency-key", "a")], b"").await.json();
    assert_eq!((&again["replayed"], &again["method"]), (&true.into(), &"none".into()));
    let page = fixture.get("/api/records?limit=2").await.json();
    assert_eq!((&page["next"], &page["total"]), (&"b:1".into(), &3.into()));
    assert_eq!(page["consistency"], "linearizable");
    let page = fixture.get("/api/records?limit=2&after=b%3A1&consistency=stale").await.json();
    assert_eq!(page["records"][0]["id"], "c");
    assert_eq!(page.get("next"), None);
    assert_eq!(fixture.get("/api/records/b%3A1").await.json()["id"], "b:1");
    assert_eq!(fixture.get("/api/records/zzz").await.problem().0, 404);
    for bad in ["?limit=0", "?limit=1001", "?limit=x", "?consistency=soon", "?afer=a", "?after="] {
        let problem = fixture.get(&format!("/api/records{bad}")).await.problem();
        assert_eq!((problem.0, &*problem.1), (400, "bad_request"), "{bad}: {}", problem.2);
    }
}

#[tokio::test]
async fn bad_record_of_a_backup_is_named_by_its_line() {
    let refused = Fixture::new().call("POST", "/admin/records", &[], b"\n\nx").await.problem();
    assert_eq!((refused.0, refused.2.contains("line 3: ")), (400, true), "{}", refused.2);
}

#[tokio::test]
async fn malformed_forms_are_refused_by_name() {
    let fixture = Fixture::new();
    let long = vec![b'x'; crate::limits::FIELD_BYTES_MAX + 1];
    let file = ("file", &b"hidden"[..]);
    let table: &[(&[Field<'_>], &str)] = &[
        (&[("bits", b"1")], "the field `file` is missing"),
        (&[file, ("colour", b"red")], "no field \"colour\" here; known: file, cover"),
        (&[file, file], "`file` was given twice"),
        (&[file, ("bits", b"nine")], "the field `bits`"),
        (&[file, ("bits", b"9")], "9 bits per sample"),
        (&[file, ("method", b"none")], "unknown method \"none\""),
        (&[file, ("method", b"spread"), ("bits", b"2")], "spread uses one bit of a sample, not 2"),
        (&[file, ("method", &long)], "longer than 4096 bytes"),
        (&[file, ("passphrase", b"\xff")], "UTF-8"),
    ];
    for (fields, expected) in table {
        let (status, code, sentence) = fixture.form("/api/embed", &[], fields).await.problem();
        assert_eq!((status, &*code), (400, "bad_request"), "{expected}");
        assert!(sentence.contains(expected), "{sentence:?} lacks {expected:?}");
    }
    let not_a_picture = fixture.form("/api/embed", &[], &[file, ("cover", b"text")]).await;
    assert_eq!(
        (not_a_picture.status(), not_a_picture.json()["code"].as_str()),
        (415, Some("not_a_picture"))
    );
    let no_form = fixture.call("POST", "/api/embed", &[("content-type", "text/plain")], b"x").await;
    assert_eq!(no_form.problem().0, 400);
    assert_eq!(fixture.call("POST", "/api/embed", &[], b"x").await.problem().0, 400);
    for header in [("idempotency-key", "a b"), ("x-durability", "maybe")] {
        let problem = fixture.form("/api/embed", &[header], &[file]).await.problem();
        assert_eq!(problem.0, 400, "{}", problem.2);
    }
    let mut cut = form(&[file]);
    cut.truncate(cut.len() - 12);
    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    let cut = fixture.call("POST", "/api/embed", &[("content-type", &content_type)], &cut).await;
    assert_eq!(cut.problem().0, 400);
    assert!(fixture.bench.ledger.records().is_empty());
}

#[tokio::test]
async fn a_body_over_the_limit_is_refused_as_it_streams_and_read_to_its_end() {
    let fixture = Fixture::bounded(1000);
    let (answer, taken, chunks) = send_in_chunks(&fixture, &form(&[("file", &[7; 1500])])).await;
    let problem = answer.problem();
    assert_eq!((problem.0, &*problem.1), (413, "too_large"), "{}", problem.2);
    assert_eq!(taken, chunks, "the client could send all of it");
    assert_eq!(answer.header(CONNECTION), "", "and use its connection again");
    // But the server does not read an endless body.
    let (answer, taken, chunks) = send_in_chunks(&fixture, &form(&[("file", &[7; 5000])])).await;
    assert_eq!((answer.status(), answer.header(CONNECTION)), (413, "close"));
    assert!(taken < chunks, "{taken} of {chunks} chunks were read");
}

#[tokio::test]
async fn body_with_a_too_long_part_header_is_read_to_its_end() {
    let body = format!("--{BOUNDARY}\r\nContent-Disposition: {}", "x".repeat(50_000));
    let (answer, taken, chunks) = send_in_chunks(&Fixture::new(), body.as_bytes()).await;
    let problem = answer.problem();
    assert_eq!((problem.0, answer.header(CONNECTION)), (400, ""), "{}", problem.2);
    assert!(problem.2.contains("header of a form's part"), "{}", problem.2);
    assert_eq!(taken, chunks);
}

/// Sends `body` in chunks of 100 bytes. Returns the response, the number of chunks that were read,
/// and the number of all chunks.
async fn send_in_chunks(fixture: &Fixture, body: &[u8]) -> (Answer, usize, usize) {
    let chunks: Vec<Bytes> = body.chunks(100).map(Bytes::copy_from_slice).collect();
    let count = chunks.len();
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&taken);
    let frames = stream::iter(chunks).map(move |chunk| {
        counter.fetch_add(1, Ordering::SeqCst);
        Ok(Frame::data(chunk))
    });
    let content_type = format!("multipart/form-data; boundary={BOUNDARY}");
    let headers = [("content-type", &*content_type)];
    let body = BoxBody::new(StreamBody::new(frames));
    let answer = fixture.send(request("POST", "/api/embed", &headers, body)).await;
    (answer, taken.load(Ordering::SeqCst), count)
}

#[tokio::test]
async fn a_body_waits_until_there_is_memory_and_other_calls_do_not() {
    let fixture = Fixture::new();
    let all = fixture.bench.service.admit(Kind::Other, 64 << 20).await.unwrap();
    let mut waiting = std::pin::pin!(fixture.form("/api/embed", &[], &[("file", b"x")]));
    let moment = Duration::from_millis(50);
    assert!(tokio::time::timeout(moment, waiting.as_mut()).await.is_err(), "it did not wait");
    for path in ["/api/records", "/api/capacity", "/healthz", "/metrics"] {
        assert_eq!(fixture.get(path).await.status(), 200, "{path}");
    }
    drop(all);
    assert_eq!(waiting.await.status(), 200);
}

#[tokio::test]
async fn an_empty_cover_is_an_error_only_where_a_file_was_meant() {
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
        let answer = fixture.send(request("POST", "/api/embed", &headers, body)).await;
        assert_eq!(answer.status(), status, "{file_name:?}");
    }
}

#[tokio::test]
async fn health_readiness_and_leadership_are_told_apart() {
    let fixture = Fixture::new();
    let statuses = async |fixture: &Fixture| {
        let of = async |path| fixture.get(path).await.status();
        [of("/healthz").await, of("/readyz").await, of("/leaderz").await]
    };
    assert_eq!(statuses(&fixture).await, [200, 503, 503]);
    fixture.bench.lead(Some("n2"));
    assert_eq!(statuses(&fixture).await, [200, 200, 503]);
    let answer = fixture.get("/leaderz").await;
    let json = answer.json();
    assert_eq!((&json["code"], &json["current_leader"]), (&"not_leader".into(), &"n2".into()));
    assert_eq!(json["leader_address"], "127.0.0.1:9999");
    fixture.bench.lead(Some("n1"));
    assert_eq!(statuses(&fixture).await, [200, 200, 200]);
}

#[tokio::test]
async fn events_begin_with_the_state_and_end_with_the_node() {
    let fixture = Fixture::new();
    fixture.bench.lead(Some("n1"));
    let body = Full::new(Bytes::new()).boxed();
    let request = request("GET", "/cluster/events", &[], body);
    let response = fixture.port.clone().answer(request).await;
    assert_eq!(response.headers()[CONTENT_TYPE], "text/event-stream");
    let mut frames = response.into_body().into_data_stream();
    let first = String::from_utf8(frames.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(first.starts_with("event:status\ndata:{"), "{first}");
    assert!(first.contains("\"leader_id\":\"n1\""), "{first}");
    let node = fixture.bench.service.parts().node.clone();
    fixture.bench.service.parts().events.emit(Term(4), Change::SteppedDown { node });
    let next = String::from_utf8(frames.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(next.starts_with("event:change\ndata:{"), "{next}");
    assert!(next.contains("\"kind\":\"stepped_down\""), "{next}");
    assert!(next.contains("\nid:"), "{next}");
    fixture.bench.rt.stop().await;
    assert!(frames.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn read_that_waits_too_long_counts_as_refused() {
    let fixture = Fixture::new();
    let service = &fixture.bench.service;
    let mut places = Vec::new();
    for _ in 0..PAGES_AT_ONCE_MAX {
        places.push(service.reading_place().await.unwrap());
    }
    assert_eq!(fixture.get("/api/records").await.status(), 503);
    let refused = &service.parts().metrics.requests_refused_total;
    assert_eq!(refused.with_label_values(&["late"]).get(), 1);
}

#[tokio::test]
async fn temporary_errors_are_503_with_retry_after() {
    let fixture = Fixture::new();
    fixture.bench.pool.shutdown();
    let answer = fixture.form("/api/embed", &[], &[("file", b"x")]).await;
    assert_eq!((answer.status(), answer.header(RETRY_AFTER)), (503, "1"));
    let metrics = &fixture.bench.service.parts().metrics;
    assert_eq!(metrics.http_in_progress.get(), 0);
    assert_eq!(metrics.http_requests_total.with_label_values(&["api_embed", "503"]).get(), 1);
    assert!(fixture.bench.service.parts().stats.p95_ms() > 0.0);
}
