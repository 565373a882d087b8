//! Counts the decoder processes that a node starts for one request. `log_spawns.c` is preloaded
//! into the node's process, and logs each child.

use std::fs;
use std::time::Duration;

use stegcluster_stego::default_cover;

use crate::support::{Cluster, compile_preload};

const HEIC: &[u8] = include_bytes!("../testdata/photo.heic");
const AVIF: &[u8] = include_bytes!("../testdata/photo.avif");

#[test]
fn each_upload_is_probed_once_and_decoded_once() {
    let mut cluster = Cluster::configured(1, &[]);
    let library = compile_preload("log_spawns");
    let log = cluster.dir().join("spawns");
    cluster.nodes[0].env = [library, vec![("SPAWN_LOG", log.clone())]].concat();
    cluster.start(0);
    cluster.wait_healthy();

    let client = cluster.nodes[0].client.with_timeout(Duration::from_secs(120));
    let expect = |path: &str, fields: &[(&str, &[u8])], status: u16, processes: usize| {
        fs::write(&log, "").unwrap();
        let reply = client.form(path, &[("accept", "application/json")], fields).unwrap();
        assert_eq!(reply.status, status, "{path}: {}", reply.text());
        let spawns = fs::read_to_string(&log).unwrap();
        assert_eq!(spawns.lines().count(), processes, "{path}:\n{spawns}");
    };
    // Once the ledger has a copy, the first mark of each file searches it for a watermark.
    expect("/api/v1/mark", &[("file", default_cover()), ("for", b"anna")], 200, 0);
    // The node checks its own WebP copies without a child.
    expect("/api/v1/mark", &[("file", HEIC), ("for", b"anna"), ("format", b"webp")], 200, 2);
    // The pixels are cached now.
    expect("/api/v1/mark", &[("file", HEIC), ("for", b"bob"), ("format", b"webp")], 200, 1);
    expect("/api/v1/trace", &[("file", AVIF), ("original", HEIC)], 200, 4);
    expect("/api/v1/embed", &[("file", b"noon"), ("cover", HEIC)], 200, 2);
    expect("/api/v1/embed", &[("file", b"noon"), ("cover", AVIF)], 200, 2);
    expect("/api/v1/embed", &[("file", b"noon"), ("cover", HEIC), ("format", b"png")], 200, 2);
    expect("/api/v1/extract", &[("file", HEIC)], 422, 2);
    expect("/api/v1/capacity", &[("cover", HEIC)], 200, 2);
    expect("/api/compare", &[("file", AVIF), ("cover", HEIC)], 200, 4);
    expect("/api/compare", &[("file", AVIF)], 200, 2);
}
