//! Sends malformed and abusive requests over raw sockets. The node must reject each one with the
//! right status and keep serving.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use stegcluster_api::ident::FORMAT;
use stegcluster_api::limits;

use crate::support::{Cluster, TIMEOUT};

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Reads until the server closes the connection.
pub fn read_to_end(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    // A reset is no failure: the data sent before it has been read.
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert_ne!(error.kind(), ErrorKind::WouldBlock, "the connection stays open");
    }
    String::from_utf8_lossy(&bytes).into()
}

/// Sends raw bytes. Returns the first response's status (0 if none) and all received text.
fn send(port: u16, request: &[u8]) -> (u16, String) {
    let mut stream = connect(port);
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(request);
    let response = read_to_end(&mut stream);
    (status(&response), response)
}

pub fn status(response: &str) -> u16 {
    response.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0)
}

pub fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n")
}

/// Returns the head of a multipart request with the given `Content-Length`.
pub fn form_head(length: usize) -> String {
    format!(
        "POST /api/v1/embed HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: \
         multipart/form-data; boundary=B\r\ncontent-length: {length}\r\n\r\n"
    )
}

const PART: &str = "--B\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n";

/// Returns the test cases as (name, request, expected status).
fn cases(bearer: &str) -> Vec<(&'static str, Vec<u8>, u16)> {
    let authorization = format!("authorization: {bearer}\r\n");
    let long = |bytes: usize| "a".repeat(bytes);
    let many = "x-y: z\r\n".repeat(limits::HEADERS_MAX + 1);
    let chunked = format!(
        "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\n{authorization}connection: close\r\n\
                   transfer-encoding: chunked\r\n"
    );
    let parameters = "a=1&".repeat(limits::QUERY_PARAMETERS_MAX + 1);
    let preamble = long(200_000);
    let parts: String = (0..20).map(|_| PART).collect();
    let nul = "--B\r\nContent-Disposition: form-data; name=\"passphrase\"\r\n\r\na\0b\r\n--B--";
    let mut cases = vec![
        ("a valid request", get("/healthz", ""), 200),
        ("an endless request line", format!("GET /{}", long(1 << 20)), 431),
        ("a long path", get(&format!("/{}", long(5000)), ""), 414),
        (
            "a long query",
            get(&format!("/api/v1/records?after={}", long(5000)), &authorization),
            414,
        ),
        ("a query of many parameters", get(&format!("/api/v1/records?{parameters}"), ""), 400),
        ("a header of 64 KiB", get("/healthz", &format!("x: {}\r\n", long(65536))), 431),
        ("an endless header", format!("GET / HTTP/1.1\r\nx: {}", long(1 << 20)), 431),
        ("many headers", get("/healthz", &many), 431),
        ("a NUL in a header", get("/healthz", "x: a\0b\r\n"), 400),
        ("no HTTP", "\0\x01\x02 hello\r\n\r\n".into(), 400),
        ("TLS", "\x16\x03\x01\x02\0\x01\0\x01\u{fc}\x03\x03".into(), 400),
        ("a newline in an id", get("/api/v1/records/a%0Ab", &authorization), 400),
        ("a NUL in an id", get("/api/v1/records/a%00b", &authorization), 400),
        ("a long id", get(&format!("/api/v1/records/{}", long(129)), &authorization), 400),
        (
            "an overflowing limit",
            get("/api/v1/records?limit=99999999999999999999", &authorization),
            400,
        ),
        ("a zero limit", get("/api/v1/records?limit=0", &authorization), 400),
        ("an index out of range", get("/api/dataset/50", ""), 404),
        ("an overflowing index", get("/api/dataset/99999999999999999999", ""), 404),
        ("a negative index", get("/api/dataset/-1", ""), 404),
        ("an oversized length", form_head(1 << 40), 413),
        (
            "an overflowing length",
            format!(
                "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\n{authorization}content-length: \
            99999999999999999999\r\n\r\n"
            ),
            400,
        ),
        (
            "two lengths",
            "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\
            content-length: 2\r\n\r\nab"
                .into(),
            400,
        ),
        (
            "a negative length",
            "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\ncontent-length: -1\r\n\r\n".into(),
            400,
        ),
        (
            "an encoding that is not chunked",
            format!(
                "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\n{authorization}\
            transfer-encoding: chunked, gzip\r\n\r\n"
            ),
            400,
        ),
        ("an invalid chunk size", format!("{chunked}\r\nxyz\r\n"), 400),
        ("an overflowing chunk size", format!("{chunked}\r\nfffffffffffffffffff\r\n"), 400),
        ("an endless trailer", format!("{chunked}\r\n0\r\nx: {}", long(1 << 20)), 400),
        ("an endless preamble", format!("{}{preamble}", form_head(preamble.len())), 400),
        (
            "an endless part header",
            format!("{}--B\r\nx: {preamble}", form_head(preamble.len() + 8)),
            400,
        ),
        ("many parts", format!("{}{parts}", form_head(parts.len())), 400),
        ("a NUL in a passphrase, and no file", format!("{}{nul}", form_head(nul.len())), 400),
    ];
    let mut deep = "[".repeat(100_000);
    deep.insert_str(0, &format!(
        "POST /admin/faults HTTP/1.1\r\nauthorization: {bearer}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", 100_000
    ));
    cases.push(("JSON of 100 kB on an admin route", deep, 413));
    let nested = "[".repeat(10_000);
    cases.push(("JSON nested 10,000 deep", format!(
        "POST /admin/faults HTTP/1.1\r\nauthorization: {bearer}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 10000\r\n\r\n{nested}"
    ), 400));
    cases.into_iter().map(|(name, request, status)| (name, request.into_bytes(), status)).collect()
}

#[test]
fn malformed_requests_are_rejected_and_the_node_keeps_serving() {
    let cluster = Cluster::formed(1, &[]);
    let node = &cluster.nodes[0];
    let mut failures = Vec::new();
    for (name, request, expected) in cases(&super::admin_origin::bearer(node)) {
        let (status, response) = send(node.http_port, &request);
        if status != expected {
            let response: String = response.chars().take(200).collect();
            failures.push(format!("{name}: {status}, not {expected}, {response}"));
        }
        // The server must not parse the rest of a rejected request as a new request.
        let responses = response.matches("HTTP/1.1 ").count();
        if responses > 1 {
            failures.push(format!("{name}: {responses} responses"));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert_eq!(node.client.commit("after-all-that").unwrap().status, 200);
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

/// Request smuggling: given both `Content-Length` and `Transfer-Encoding`, a proxy and the server
/// may disagree on where the body ends. The server must ignore the bytes that follow.
#[test]
fn nothing_is_smuggled_behind_a_body_with_two_lengths() {
    let cluster = Cluster::formed(1, &[]);
    let port = cluster.nodes[0].http_port;
    for both in [
        "content-length: 4\r\ntransfer-encoding: chunked\r\n",
        "transfer-encoding: chunked\r\ncontent-length: 4\r\n",
    ] {
        let request = format!(
            "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\n{both}\r\n0\r\n\r\nGET /healthz HTTP/1.1\r\n\
             host: localhost\r\n\r\n"
        );
        let (_, response) = send(port, request.as_bytes());
        assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{both}: {response}");
        assert!(response.contains("connection: close"), "{both}: {response}");
    }
}

/// Connects from `127.0.0.host`, which a node takes for another machine.
#[cfg(target_os = "linux")]
pub fn connect_from(host: u8, port: u16) -> TcpStream {
    use std::net::SocketAddr;

    use socket2::{Domain, Socket, Type};

    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.into()
}

#[cfg(target_os = "linux")]
#[test]
fn idle_connections_of_one_address_shut_out_nobody_else() {
    let mut cluster = Cluster::formed(2, &["connections_max=32", "memory_mib=256"]);
    let port = cluster.nodes[0].http_port;
    let flood = |port, count| (0..count).map(|_| connect_from(66, port)).collect::<Vec<_>>();
    let mut silent_clients = flood(port, 40);
    let rejection = read_to_end(&mut silent_clients[16]);
    assert_eq!(status(&rejection), 429, "{rejection}");
    assert!(rejection.contains("retry-after: 1") && rejection.contains("\"busy\""), "{rejection}");
    let mut visitor = connect_from(2, port);
    visitor.write_all(get("/healthz", "").as_bytes()).unwrap();
    assert_eq!(status(&read_to_end(&mut visitor)), 200);

    // The restarted peer needs new connections, and a commit needs that peer.
    cluster.kill(1);
    let _silent_peers = flood(cluster.nodes[0].raft_port, 600);
    cluster.start(1);
    cluster.wait_healthy();
    assert_eq!(cluster.nodes[0].client.commit("during-the-flood").unwrap().status, 200);
}

#[cfg(target_os = "linux")]
#[test]
fn stalled_upload_of_a_visitor_gives_way_to_the_own_user() {
    const VISITOR_BYTES_MAX: usize = 32 << 20;
    let cluster = Cluster::formed(1, &["memory_mib=512"]);
    let node = &cluster.nodes[0];
    let mut upload = connect_from(66, node.http_port);
    upload.write_all(form_head(VISITOR_BYTES_MAX).as_bytes()).unwrap();
    let held = format!("requests_held_bytes {VISITOR_BYTES_MAX}");
    cluster.wait("the upload has its memory", |_| {
        let metrics = node.client.get("/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains(&held).then_some(())
    });
    // This needs more than the other half, and is no image.
    let reply = node.client.post("/api/v1/trace", &[], &vec![0; VISITOR_BYTES_MAX + 1]).unwrap();
    assert_eq!(reply.status, 415, "{}", reply.text());
    assert_eq!(read_to_end(&mut upload), "");
}

#[test]
fn raft_port_rejects_unauthenticated_peers_before_reading_the_body() {
    let cluster = Cluster::formed(3, &[]);
    let port = cluster.nodes[0].raft_port;
    let from = &format!("x-stegcluster-wire: {FORMAT}\r\nx-stegcluster-from: n2\r\n");
    for path in
        ["/api/v1/embed", "/raft/append", "/raft/snapshot", "/bootstrap/join", "/node/admin"]
    {
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\n{from}content-length: {}\r\n\r\n",
            1 << 30
        );
        let (status, response) = send(port, head.as_bytes());
        assert_eq!(status, 403, "{path}: {response}");
        assert!(response.contains("for nodes only"), "{path}: {response}");
    }
    assert_eq!(cluster.nodes[0].client.commit("after-all-that").unwrap().status, 200);
}

/// Returns a black PNG: a few kilobytes that decode to megabytes.
pub fn blank_png(width: u32, height: u32) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, width, height);
    encoder.set_color(png::ColorType::Rgb);
    let mut writer = encoder.write_header().unwrap();
    let samples = vec![0; width as usize * height as usize * 3];
    writer.write_image_data(&samples).unwrap();
    writer.finish().unwrap();
    file
}

/// Sends more concurrent large images than fit in memory, mixed with small requests.
#[cfg(target_os = "linux")]
#[test]
fn large_images_stay_within_memory_and_small_requests_get_their_turn() {
    const MEMORY_MIB: u64 = 320;
    let memory = format!("memory_mib={MEMORY_MIB}");
    let cluster = Cluster::formed(1, &[&memory, "cover_cache_mib=0", "codec_threads=2"]);
    let node = &cluster.nodes[0];
    let too_large = blank_png(8000, 8000);
    let rejected = node.client.form("/api/v1/embed", &[], &[("file", b"x"), ("cover", &too_large)]);
    let rejected = rejected.unwrap();
    assert_eq!(rejected.status, 413, "{}", rejected.text());
    assert!(rejected.text().contains("memory_mib"), "{}", rejected.text());

    let covers: Vec<_> = (0..8).map(|more| blank_png(3000, 2000 + more)).collect();
    let counts = std::sync::Mutex::new(std::collections::BTreeMap::new());
    let count = |kind: &'static str, status: u16| {
        *counts.lock().unwrap().entry((kind, status)).or_insert(0) += 1;
    };
    std::thread::scope(|scope| {
        for cover in &covers {
            scope.spawn(|| {
                for path in ["/api/v1/embed", "/api/v1/extract", "/api/v1/embed"] {
                    let fields: [(&str, &[u8]); 2] = [("file", b"x"), ("cover", cover)];
                    let fields =
                        if path == "/api/v1/embed" { &fields[..] } else { &[("file", &cover[..])] };
                    let reply = node.client.form(path, &[], fields).unwrap();
                    count("large", reply.status);
                }
            });
        }
        scope.spawn(|| {
            for number in 0..40 {
                let small = match number % 2 {
                    0 => node.client.commit(&format!("beside-{number}")),
                    _ => node.client.form("/api/v1/embed", &[], &[("file", b"small")]),
                };
                count("small", small.unwrap().status);
            }
        });
    });
    let counts = counts.into_inner().unwrap();
    assert_eq!(counts.get(&("small", 200)), Some(&40), "{counts:?}");
    let unexpected = counts.keys().find(|(_, status)| !matches!(status, 200 | 422 | 429 | 503));
    assert_eq!(unexpected, None, "{counts:?}");
    assert!(counts.get(&("large", 200)).is_some_and(|served| *served > 0), "{counts:?}");
    // With huge pages for all memory, the peak would depend on the system's settings.
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let modes =
        std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").unwrap_or_default();
    assert!(modes.contains("[madvise]") || !status.contains("THP_enabled:\t1"), "{status}");
    let peak = node.peak_mib();
    assert!(peak <= MEMORY_MIB, "{peak} MiB: {counts:?}");
}
