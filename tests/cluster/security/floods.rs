//! Guards the promises of "Floods" in SECURITY.md. `hostile` has those about idle connections and
//! about the own user's memory.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stegcluster_api::limits::{QUEUE_TIMEOUT, STALL_TIMEOUT};
use stegcluster_fixtures::images::PHOTO;
use stegcluster_platform::clock;
use stegcluster_platform::rt::sleep_blocking;

use super::hostile::{blank_png, connect_from, form_head, read_to_end, status};
use crate::support::form::{Field, multipart};
use crate::support::{Cluster, Node};

const MEMORY_MIB: u64 = 512;
/// The last bytes of two addresses that a node takes for other machines.
const ATTACKER: u8 = 66;
const VISITOR: u8 = 2;
/// The last byte of the node's own address. A reverse proxy connects from there.
const OWN_MACHINE: u8 = 1;

fn small_node() -> Cluster {
    Cluster::formed(1, &[&format!("memory_mib={MEMORY_MIB}")])
}

/// Sends an embed from the address `host`, and returns its connection.
fn begin_embed(node: &Node, host: u8, fields: &[Field<'_>]) -> TcpStream {
    let (content_type, body) = multipart(fields);
    let head = format!(
        "POST /api/v1/embed HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = connect_from(host, node.http_port);
    stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
    stream
}

fn wait_for_held_bytes(cluster: &Cluster, bytes: usize) {
    let line = format!("requests_held_bytes {bytes}\n");
    cluster.wait(&line, |_| {
        let metrics = cluster.nodes[0].client.get("/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains(&line).then_some(())
    });
}

#[test]
fn pipelined_requests_of_one_address_do_not_stop_the_own_user() {
    const CONNECTIONS: usize = 400;
    const PIPELINED: usize = 64;
    let cluster = Cluster::formed(3, &[&format!("memory_mib={MEMORY_MIB}")]);
    let leader = cluster.wait_healthy();
    let node = &cluster.nodes[leader];
    let term = cluster.term(leader);
    let mark = |recipient: &str| {
        let started = clock::now();
        let fields = [("file", PHOTO), ("for", recipient.as_bytes())];
        assert_eq!(node.client.form("/api/v1/mark", &[], &fields).unwrap().status, 200);
        started.elapsed()
    };
    let alone = mark("Tom");

    let requests = "HEAD /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(PIPELINED);
    let flood: Vec<_> = (0..CONNECTIONS).map(|_| connect_from(ATTACKER, node.http_port)).collect();
    let refill = || {
        let mut received_bytes = 0;
        for mut stream in &flood {
            stream.set_nonblocking(true).unwrap();
            // A full or empty buffer is no error.
            received_bytes += stream.read(&mut vec![0; 1 << 16]).unwrap_or(0);
            let _ = stream.write(requests.as_bytes());
        }
        received_bytes
    };
    refill();
    let is_done = AtomicBool::new(false);
    let beside = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                refill();
                sleep_blocking(Duration::from_millis(200));
            }
        });
        let marking = scope.spawn(|| mark("Ida")).join();
        is_done.store(true, Ordering::Relaxed);
        marking.unwrap()
    });
    assert!(beside < Duration::from_secs(3) + 10 * alone, "{beside:?} instead of {alone:?}");
    cluster.wait("the node still serves the flood", |_| (refill() > 0).then_some(()));
    assert_eq!(cluster.term(leader), term);
    assert!(node.peak_mib() <= MEMORY_MIB, "{} MiB", node.peak_mib());
}

#[test]
fn silent_uploads_delay_no_other_visitor_and_end_soon() {
    const VISITOR_BYTES_MAX: usize = 32 << 20;
    let cluster = small_node();
    let node = &cluster.nodes[0];
    let started = clock::now();
    let announce = || {
        let mut upload = connect_from(ATTACKER, node.http_port);
        upload.write_all(form_head(VISITOR_BYTES_MAX).as_bytes()).unwrap();
        upload
    };
    let mut first = announce();
    wait_for_held_bytes(&cluster, VISITOR_BYTES_MAX);
    // In one queue, these would block all visitors for longer than its timeout.
    let _further = [(); 8].map(|()| announce());

    let mut embed = begin_embed(node, VISITOR, &[("file", "a", b"noon")]);
    assert_eq!(status(&read_to_end(&mut embed)), 200);
    assert!(started.elapsed() < QUEUE_TIMEOUT);
    assert_eq!(status(&read_to_end(&mut first)), 408);
    assert!((STALL_TIMEOUT..QUEUE_TIMEOUT).contains(&started.elapsed()));
    assert!(node.peak_mib() <= MEMORY_MIB, "{} MiB", node.peak_mib());
}

#[test]
fn slow_reader_gets_its_response_and_delays_nobody_but_a_stalled_one_is_disconnected() {
    let cluster = small_node();
    let node = &cluster.nodes[0];
    // The responses are larger than the buffers of the kernel.
    let secret: Vec<u8> = std::iter::repeat_with(rand::random).take(2 << 20).collect();
    let begin_response = |host| {
        let mut stream = begin_embed(node, host, &[("file", "a", &secret)]);
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let is_complete = |stream: &mut TcpStream| read_to_end(stream).ends_with("\"}");
    // The job for this cover needs the whole share of the visitors.
    let cover = blank_png(3000, 2400);

    let mut stalled = begin_response(ATTACKER);
    let mut slow = [ATTACKER, OWN_MACHINE].map(begin_response);
    let mut large = begin_embed(node, VISITOR, &[("file", "a", b"noon"), ("cover", "b", &cover)]);
    let large = std::thread::spawn(move || status(&read_to_end(&mut large)));
    let started = clock::now();
    while !large.is_finished() || started.elapsed() < STALL_TIMEOUT * 3 / 2 {
        for stream in &mut slow {
            stream.read_exact(&mut [0; 4096]).unwrap();
        }
        sleep_blocking(Duration::from_millis(100));
    }
    assert_eq!(large.join().unwrap(), 200);
    assert_eq!(slow.each_mut().map(is_complete), [true, true]);
    assert!(!is_complete(&mut stalled));
    assert!(node.peak_mib() <= MEMORY_MIB, "{} MiB", node.peak_mib());
}
