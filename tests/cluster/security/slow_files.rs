//! Sends a node files that are small, but very slow to decode.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use crate::support::Cluster;

/// Returns a square bilevel TIFF whose rows all use one strip. The decoder must skip
/// `padding_bytes` of empty deflate blocks for each row.
fn slow_tiff(side: u16, padding_bytes: usize) -> Vec<u8> {
    const TABLES_OFFSET: u32 = 128;
    let row_bytes = side / 8;
    let mut strip = vec![0x78, 0x01];
    strip.extend([0, 0, 0, 0xff, 0xff].repeat(padding_bytes / 5));
    strip.push(1);
    strip.extend([row_bytes, !row_bytes].map(u16::to_le_bytes).concat());
    strip.extend(vec![0; row_bytes.into()]);
    // The Adler-32 of zeros.
    strip.extend([row_bytes, 1].map(u16::to_be_bytes).concat());

    let rows = u32::from(side);
    let entries: [(u16, u32, u32); 8] = [
        (256, 1, rows),
        (257, 1, rows),
        (258, 1, 1),
        (259, 1, 8),
        (262, 1, 1),
        (273, rows, TABLES_OFFSET),
        (278, 1, 1),
        (279, rows, TABLES_OFFSET + 4 * rows),
    ];
    let mut file = b"II*\0\x08\0\0\0\x08\0".to_vec();
    for (tag, count, value) in entries {
        file.extend([tag, 4].map(u16::to_le_bytes).concat());
        file.extend([count, value].map(u32::to_le_bytes).concat());
    }
    file.resize(TABLES_OFFSET as usize, 0);
    for value in [TABLES_OFFSET + 8 * rows, strip.len() as u32] {
        file.extend(value.to_le_bytes().repeat(side.into()));
    }
    [file, strip].concat()
}

/// Returns true if the process has a child that decodes pixels, not only a header.
fn is_decoding(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    lists.collect::<String>().split_whitespace().any(|child| {
        let arguments = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
        arguments.contains("raster_bytes") && !arguments.contains("\"raster_bytes\":null")
    })
}

#[test]
fn decoder_ends_with_its_client_or_at_its_limit() {
    if !stegcluster_fixtures::has_kernel_file("/proc/thread-self/children") {
        return;
    }
    let cluster = Cluster::formed(1, &[]);
    let node = &cluster.nodes[0];

    // This decoder may run for longer than the test waits.
    let tiff = slow_tiff(6000, 4 << 20);
    let mut socket = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    let length = tiff.len();
    write!(
        socket,
        "POST /api/v1/trace HTTP/1.1\r\nhost: localhost\r\nauthorization: {}\r\n\
         content-length: {length}\r\n\r\n",
        super::admin_origin::bearer(node)
    )
    .unwrap();
    socket.write_all(&tiff).unwrap();
    cluster.wait("the decoder starts", |_| is_decoding(node.pid()).then_some(()));
    drop(socket);
    cluster.wait("the decoder is killed", |_| (!is_decoding(node.pid())).then_some(()));

    let client = node.client.with_timeout(Duration::from_secs(120));
    let reply = client.post("/api/v1/trace", &[], &slow_tiff(496, 40 << 20)).unwrap();
    assert_eq!(reply.status, 413, "{}", reply.text());
    assert!(reply.text().contains("do not send it again"), "{}", reply.text());
}
