//! Tests the client against mock servers on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;

use stegcluster_api::ident::NodeName;

use stegcluster_api::limits::STALL_TIMEOUT;

use super::long_request::LOST_AFTER;
use super::*;

/// How a [`MockServer`] handles a request.
#[derive(Clone)]
enum MockAction {
    Respond(String),
    /// Reads the request, then closes the connection without a response.
    HangUp,
    /// Sends each byte of a response after a delay.
    Trickle(String, Duration),
}

fn respond(status: &str, headers: &str, body: &str) -> MockAction {
    let length = body.len();
    MockAction::Respond(format!(
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    ))
}

/// Handles each request with the next scripted action, and repeats the last one.
struct MockServer {
    server: Server,
    requests: Arc<Mutex<Vec<String>>>,
    stop: StopSignal,
    address: std::net::SocketAddr,
}

impl MockServer {
    fn start(actions: Vec<MockAction>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let stop = StopSignal::new();
        let (received, stopped) = (requests.clone(), stop.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                if stopped.is_triggered() {
                    return;
                }
                let mut stream = stream.unwrap();
                let index = received.lock().unwrap().len();
                let Some(request) = read_request(&mut stream) else { continue };
                received.lock().unwrap().push(request);
                match &actions[index.min(actions.len() - 1)] {
                    MockAction::Respond(text) => {
                        let text = text.replacen("\r\n", "\r\nconnection: close\r\n", 1);
                        stream.write_all(text.as_bytes()).unwrap();
                    }
                    MockAction::HangUp => {}
                    MockAction::Trickle(text, delay) => {
                        stream.set_nodelay(true).unwrap();
                        for byte in text.bytes() {
                            if stopped.wait(*delay) || stream.write_all(&[byte]).is_err() {
                                break;
                            }
                        }
                    }
                }
            }
        });
        let server = address.to_string().parse().unwrap();
        Self { server, requests, stop, address }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.stop.trigger();
        let _ = TcpStream::connect(self.address);
    }
}

fn read_request(stream: &mut TcpStream) -> Option<String> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        head.push_str(&line);
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(head + &String::from_utf8_lossy(&body))
}

fn dead_server() -> Server {
    // The listener is dropped, so the port refuses connections.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string().parse().unwrap()
}

/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(30);

fn policy() -> RetryPolicy {
    RetryPolicy {
        connect_timeout: TIMEOUT,
        attempt_timeout: TIMEOUT,
        total_timeout: TIMEOUT,
        ..RetryPolicy::default()
    }
}

fn client(servers: &[&Server]) -> Client {
    client_with(servers, policy())
}

fn client_with(servers: &[&Server], policy: RetryPolicy) -> Client {
    let servers = Servers::new(servers.iter().map(|server| (*server).clone())).unwrap();
    Client::new(servers, policy, StopSignal::new())
}

fn id() -> RecordId {
    "key-1".parse().unwrap()
}

fn record_json() -> String {
    let digest = "0".repeat(64);
    format!(
        r#"{{"id":"key-1","time_ms":1,"node":"n1","method":"lsb","secret_bytes":0,"cover_bytes":0,
            "stego_bytes":0,"cover_sha256":"{digest}","stego_sha256":"{digest}",
            "durability":"quorum","time":"1970-01-01T00:00:00Z"}}"#
    )
}

#[test]
fn a_retry_goes_to_another_server_with_the_same_key() {
    let silent = MockServer::start(vec![MockAction::HangUp]);
    let busy = MockServer::start(vec![respond("503 Service Unavailable", "", "busy")]);
    let good = MockServer::start(vec![respond("200 OK", "", &record_json())]);
    let client = client(&[&silent.server, &busy.server, &good.server]);
    let response = client.commit(&id()).unwrap();
    assert_eq!(response.attempts, 3);
    assert_eq!(response.server_index, 2);
    assert_eq!(response.value.id, id());
    for mock in [&silent, &busy, &good] {
        let requests = mock.requests();
        assert_eq!(requests.len(), 1);
        assert!(requests[0].to_ascii_lowercase().contains("idempotency-key: key-1\r\n"));
    }
}

#[test]
fn write_fails_at_once_if_every_node_is_in_solo_mode() {
    let node = |name: &str| NodeStatus {
        voter: true,
        responds: name == "n1",
        mode: NodeMode::Solo,
        ..NodeStatus::unknown(name.parse().unwrap(), "a:1", "a:2")
    };
    let status = ClusterStatus {
        node: "n1".parse().ok(),
        nodes: ["n1", "n2", "n3"].map(node).into(),
        ..ClusterStatus::default()
    };
    let solo = MockServer::start(vec![
        respond("503 Service Unavailable", "", r#"{"error":"x","code":"no_quorum"}"#),
        respond("200 OK", "", &serde_json::to_string(&status).unwrap()),
    ]);
    let outage_timeout = Some(Duration::from_secs(60));
    let policy = RetryPolicy { outage_timeout, ..policy() };
    let client =
        Client::new(Servers::new([solo.server.clone()]).unwrap(), policy, StopSignal::new());
    let error = client.commit(&id()).unwrap_err();
    assert_eq!(error.attempts, 1);
    assert!(error.to_string().contains("1 of 3 nodes responds, and 2 are needed"), "{error}");
}

#[test]
fn requests_take_turns_but_a_session_stays_with_its_server() {
    let ok = || respond("200 OK", "", &record_json());
    let first = MockServer::start(vec![ok(), ok(), ok(), ok(), MockAction::HangUp, ok()]);
    let second = MockServer::start(vec![ok()]);
    let client = client(&[&first.server, &second.server]);
    let servers = |client: &Client| [(); 4].map(|()| client.commit(&id()).unwrap().server_index);
    assert_eq!(servers(&client), [0, 1, 0, 1]);
    let session = client.session();
    assert_eq!(servers(&session), [0, 0, 1, 1]);
    client.states.lock()[0].failure = None;
    assert_eq!(servers(&session), [1; 4]);
}

#[test]
fn client_waits_for_a_node_that_works_and_leaves_one_that_is_frozen() {
    let good = MockServer::start(vec![respond("200 OK", "", &record_json())]);
    // The kernel accepts its connections.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let frozen: Server = frozen.local_addr().unwrap().to_string().parse().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let slow: Server = listener.local_addr().unwrap().to_string().parse().unwrap();
    let server_for = |first| {
        // The first attempt outlasts both timeouts.
        let policy = RetryPolicy { total_timeout: SILENCE_BEFORE_RETRY, ..policy() };
        let client = client_with(&[first, &good.server], policy)
            .with_attempt_timeout(Duration::from_millis(1));
        client
            .waiting_for_work(WORK_TIMEOUT, SILENCE_BEFORE_RETRY)
            .commit(&id())
            .unwrap()
            .server_index
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(server_for(&frozen), 1));
        // Two of these requests go to the frozen node, and share one watcher.
        let shared =
            client(&[&frozen, &good.server]).waiting_for_work(WORK_TIMEOUT, SILENCE_BEFORE_RETRY);
        for client in [shared.clone(), shared.clone(), shared] {
            scope.spawn(move || assert_eq!(client.commit(&id()).unwrap().server_index, 1));
        }
        scope.spawn(|| assert_eq!(server_for(&slow), 0));
        let reply = |mut stream: TcpStream| {
            read_request(&mut stream).unwrap();
            let body = record_json();
            let head =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", body.len());
            write!(stream, "{head}\r\n\r\n{body}").unwrap();
        };
        let mut connections = listener.incoming().map(Result::unwrap);
        let request = connections.next().unwrap();
        // These probes take longer than a frozen node may be silent.
        connections.take(SILENCE_BEFORE_RETRY.as_secs() as usize * 2).for_each(reply);
        reply(request);
    });
}

#[test]
fn stalled_response_is_abandoned_but_a_longer_wait_for_the_job_is_not() {
    let server_that = |stalls: bool| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server: Server = listener.local_addr().unwrap().to_string().parse().unwrap();
        let body = record_json();
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        std::thread::spawn(move || {
            let mut connections = listener.incoming().map(Result::unwrap);
            let mut first = connections.next().unwrap();
            read_request(&mut first);
            let started = clock::now();
            if stalls {
                first.write_all(&response.as_bytes()[..response.len() - 1]).unwrap();
            }
            // These are the probes, and any repeated request.
            for mut stream in connections {
                read_request(&mut stream);
                let _ = stream.write_all(response.as_bytes());
                if !stalls && started.elapsed() > STALL_TIMEOUT + SILENCE_BEFORE_RETRY {
                    return first.write_all(response.as_bytes()).unwrap();
                }
            }
        });
        server
    };
    let attempts = |server: Server| {
        let client = client(&[&server]).waiting_for_work(WORK_TIMEOUT, SILENCE_BEFORE_RETRY);
        let response = client.commit(&id()).unwrap();
        assert!(response.elapsed >= STALL_TIMEOUT);
        response.attempts
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(attempts(server_that(true)), 2));
        assert_eq!(attempts(server_that(false)), 1);
    });
}

#[test]
fn request_that_its_node_does_not_have_is_repeated() {
    // A proxy takes its nodes in turn, and each entry says whether that node has the request.
    let server_that = |nodes: &'static [bool]| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server: Server = listener.local_addr().unwrap().to_string().parse().unwrap();
        let send = |stream: &mut TcpStream, body: &str| {
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
            let _ = stream.shutdown(std::net::Shutdown::Both);
        };
        std::thread::spawn(move || {
            let mut connections = listener.incoming().map(Result::unwrap);
            let mut first = connections.next().unwrap();
            read_request(&mut first);
            let started = clock::now();
            for (mut stream, &has_request) in connections.zip(nodes.iter().cycle()) {
                let request = read_request(&mut stream).unwrap_or_default();
                let body = match request.split([' ', '=']).collect::<Vec<_>>()[..] {
                    [_, "/healthz?attempts", asked, ..] => {
                        format!(r#"{{"attempts":[{}]}}"#, if has_request { asked } else { "" })
                    }
                    _ => record_json(),
                };
                send(&mut stream, &body);
                if has_request && started.elapsed() > LOST_AFTER + SILENCE_BEFORE_RETRY {
                    return send(&mut first, &record_json());
                }
            }
        });
        server
    };
    let attempts = |server: Server| {
        let client = client(&[&server]).waiting_for_work(WORK_TIMEOUT, SILENCE_BEFORE_RETRY);
        client.commit(&id()).unwrap().attempts
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(attempts(server_that(&[false])), 2));
        for nodes in [&[true][..], &[true, false], &[false, true], &[false, false, true, false]] {
            scope.spawn(move || assert_eq!(attempts(server_that(nodes)), 1, "{nodes:?}"));
        }
    });
}

#[test]
fn only_a_trusted_server_gets_the_token_and_admin_requests() {
    const TOKEN: &str = "token-0123456789ab";
    for (provenance, is_trusted) in [(Provenance::User, true), (Provenance::Hearsay, false)] {
        let mock = MockServer::start(vec![respond("200 OK", "", &record_json())]);
        let servers = Servers::new([mock.server.clone()]).unwrap().told_by(provenance);
        let client =
            Client::new(servers.with_token(TOKEN.parse().ok()), policy(), StopSignal::new());
        client.commit(&id()).unwrap();
        drop(client.restore(&"n1".parse().unwrap(), client.servers().nth(0)));
        let requests = format!("{:?}", mock.requests());
        assert_eq!([TOKEN, "/admin/"].map(|it| requests.contains(it)), [is_trusted; 2]);
    }
}

#[test]
fn status_with_a_malformed_address_is_rejected() {
    let node = NodeStatus::unknown("n2".parse().unwrap(), "$(reboot):1", "a:2");
    let status = ClusterStatus { nodes: vec![node], ..ClusterStatus::default() };
    let liar =
        MockServer::start(vec![respond("200 OK", "", &serde_json::to_string(&status).unwrap())]);
    let error = client(&[&liar.server]).status(&liar.server, TIMEOUT).unwrap_err();
    assert!(error.to_string().ends_with("is no host name and no IP address"), "{error}");
}

#[test]
fn dead_server_is_skipped_by_later_requests() {
    let good = MockServer::start(vec![respond("200 OK", "", &record_json())]);
    let dead = dead_server();
    let client = client(&[&dead, &good.server]);
    let started = clock::now();
    assert_eq!(client.commit(&id()).unwrap().attempts, 2);
    let cooldown_end = client.states.lock()[0].failure.unwrap().cooldown_end;
    assert!(cooldown_end >= started + COOLDOWN);
    // On a slow machine, the cooldown could end before the next request.
    client.states.lock()[0].failure.as_mut().unwrap().cooldown_end += TIMEOUT;
    assert_eq!([(); 2].map(|()| client.commit(&id()).unwrap().attempts), [1, 1]);
}

#[test]
fn permanent_error_is_not_retried() {
    let body = r#"{"error":"wrong passphrase","code":"no_payload"}"#;
    let strict = MockServer::start(vec![respond("422 Unprocessable Content", "", body)]);
    let client = client(&[&strict.server]);
    let error = client.extract_bytes(b"x", Some("p")).unwrap_err();
    assert_eq!((error.attempts, error.outcome_unknown), (1, false));
    assert_eq!(
        error.to_string(),
        format!("{} responded with 422: wrong passphrase", strict.server)
    );
}

#[test]
fn untrusted_server_does_not_abort_retries() {
    let rejection = respond("503 Service Unavailable", "retry-after: 0\r\n", "busy");
    let busy = MockServer::start(vec![rejection, respond("200 OK", "", &record_json())]);
    // The client has no CA, so it trusts no https:// server.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let untrusted = format!("https://{}", listener.local_addr().unwrap()).parse().unwrap();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        stream.write_all(b"this is no TLS handshake")?;
        std::io::copy(&mut stream, &mut std::io::sink())
    });
    let response = client(&[&busy.server, &untrusted]).commit(&id()).unwrap();
    assert_eq!((response.attempts, response.server_index), (3, 0));
}

#[test]
fn outcome_is_unknown_only_if_the_write_was_sent() {
    let silent = MockServer::start(vec![MockAction::HangUp]);
    let twice = RetryPolicy { attempts_max: 2, ..policy() };
    let error = client_with(&[&silent.server], twice).commit(&id()).unwrap_err();
    assert!(error.outcome_unknown && error.attempts > 1, "{error}");
    assert!(matches!(error.last, ClientError::NoResponse { .. }));

    let error = client_with(&[&dead_server()], twice).commit(&id()).unwrap_err();
    assert!(!error.outcome_unknown);
    assert!(error.to_string().contains("connection refused"), "{error}");
}

#[test]
fn retries_end_at_the_deadline() {
    let total_timeout = Duration::from_millis(50);
    let client = client_with(&[&dead_server()], RetryPolicy { total_timeout, ..policy() });
    assert!(client.commit(&id()).unwrap_err().elapsed >= total_timeout);
}

#[test]
fn retry_after_beyond_the_deadline_fails_fast() {
    let busy =
        MockServer::start(vec![respond("429 Too Many Requests", "retry-after: 60\r\n", "{}")]);
    let error = client(&[&busy.server]).commit(&id()).unwrap_err();
    assert_eq!(error.attempts, 1);
    assert!(error.elapsed < TIMEOUT, "it waited for the deadline");
    assert!(!error.outcome_unknown);
}

#[test]
fn stopped_client_sends_nothing() {
    let good = MockServer::start(vec![respond("200 OK", "", &record_json())]);
    let servers = Servers::new([good.server.clone()]).unwrap();
    let stop = StopSignal::new();
    let client = Client::new(servers, policy(), stop.clone());
    stop.trigger();
    let error = client.commit(&id()).unwrap_err();
    assert_eq!((error.attempts, error.last), (0, ClientError::Stopped));
    assert!(good.requests().is_empty());
}

#[test]
fn a_stopped_client_abandons_its_request_and_does_not_retry() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers: Servers = listener.local_addr().unwrap().to_string().parse().unwrap();
    let stop = StopSignal::new();
    let client = Client::new(servers, policy(), stop.clone());
    // The server accepts the connection and never responds.
    let silent = std::thread::spawn(move || {
        let connection = listener.accept().unwrap();
        stop.trigger();
        (listener, connection)
    });
    let error = client.commit(&id()).unwrap_err();
    assert_eq!(error.attempts, 1);
    assert!(error.elapsed < TIMEOUT, "{error}");
    drop(silent.join());
}

#[test]
fn parse_error_names_the_server() {
    let broken = MockServer::start(vec![respond("200 OK", "", "<html>")]);
    let client = client(&[&broken.server]);
    let error = client.status(&broken.server, TIMEOUT).unwrap_err();
    assert!(matches!(error, ClientError::BadResponse { .. }));
    assert!(error.to_string().starts_with(broken.server.url()));
}

#[test]
fn an_embed_sends_its_fields_and_its_key() {
    let good = MockServer::start(vec![respond("200 OK", "", "png")]);
    let client = client(&[&good.server]);
    let request = EmbedRequest {
        secret: b"the secret",
        cover: Some(b"the cover"),
        passphrase: Some("pass"),
        method: None,
    };
    assert_eq!(client.embed_image(&id(), &request).unwrap().value, b"png");
    let sent = good.requests().remove(0);
    assert!(sent.starts_with("POST /api/v1/embed HTTP/1.1\r\n"));
    let parts = ["accept: image/*", "the secret", "the cover", "name=\"passphrase\"", "key-1"];
    for part in parts {
        assert!(sent.contains(part), "{part} is not in {sent}");
    }
    assert!(!sent.contains("name=\"method\""));
}

#[test]
fn ids_are_escaped_in_paths() {
    let good = MockServer::start(vec![respond("200 OK", "", &record_json())]);
    let client = client(&[&good.server]);
    client.record(&"a?b#c%d".parse().unwrap()).unwrap();
    assert!(good.requests()[0].starts_with("GET /api/v1/records/a%3Fb%23c%25d "));
    let after: RecordId = "x&y".parse().unwrap();
    let path = page(&RecordFilter::default(), Some(&after), 10, Consistency::Stale).path;
    assert_eq!(path, "/api/v1/records?limit=10&consistency=stale&after=x%26y");
}

#[test]
fn a_new_leader_needs_a_higher_term() {
    let status = |leader: &str, term| ClusterStatus {
        leader_id: leader.parse::<NodeName>().ok(),
        term,
        ..ClusterStatus::default()
    };
    assert!(shows_new_leader(&status("n2", 6), "n1", Term(5)));
    assert!(!shows_new_leader(&status("n2", 5), "n1", Term(5)));
    assert!(!shows_new_leader(&status("n1", 6), "n1", Term(5)));
    assert!(!shows_new_leader(&status("", 6), "n1", Term(5)));
}

#[test]
fn fails_fast_if_no_server_accepts_a_connection() {
    let policy = RetryPolicy { outage_timeout: Some(Duration::ZERO), ..policy() };
    let servers = Servers::new([dead_server()]).unwrap();
    let error = Client::new(servers, policy, StopSignal::new()).commit(&id()).unwrap_err();
    assert_eq!(error.attempts, 1);
    // A server that accepts the connection is retried.
    let silent = MockServer::start(vec![MockAction::HangUp, respond("200 OK", "", &record_json())]);
    let servers = Servers::new([silent.server.clone()]).unwrap();
    let policy = RetryPolicy { outage_timeout: Some(TIMEOUT), ..policy };
    let response = Client::new(servers, policy, StopSignal::new()).commit(&id()).unwrap();
    assert_eq!(response.attempts, 2);
}

/// Returns a server whose response takes 40 times `delay`.
fn slow_server(delay: Duration) -> MockServer {
    let response = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
    MockServer::start(vec![MockAction::Trickle(response.into(), delay)])
}

fn upload(client: &Client, bytes: usize, timeout: Duration) -> ClientResult<serde_json::Value> {
    let request = RawRequest::post("/", "image/png", vec![0; bytes]);
    client.send_once(client.servers().nth(0), &request, timeout)
}

#[test]
fn large_request_times_out_only_without_progress() {
    let large = transport::SMALL_BODY_BYTES_MAX + 1;
    let timeout = Duration::from_secs(2);
    let slow = slow_server(timeout / 30);
    assert!(upload(&client(&[&slow.server]), large, timeout).is_ok());
    assert!(upload(&client(&[&slow.server]), 1, timeout).is_err());
    let stalled = slow_server(Duration::from_secs(60));
    let error = upload(&client(&[&stalled.server]), large, timeout / 10).unwrap_err();
    assert!(error.to_string().contains("timed out"), "{error}");
}

#[test]
fn slow_round_trips_extend_the_timeout() {
    let timeout = Duration::from_millis(100);
    let slow = slow_server(timeout / 10);
    let succeeds = |round_trip_ms| {
        let servers = Servers::new([slow.server.clone()]).unwrap();
        let servers = servers.with_round_trip(Duration::from_millis(round_trip_ms));
        upload(&Client::new(servers, policy(), StopSignal::new()), 1, timeout).is_ok()
    };
    assert!(succeeds(2000));
    assert!(!succeeds(1));
}
