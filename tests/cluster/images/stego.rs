//! Tests embedding and extracting through different nodes, and the records in the ledger.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use stegcluster_api::codec::{EmbedResponse, ExtractResponse, RecordView};
use stegcluster_api::problem::{Code, Problem};
use stegcluster_api::record::Durability;
use stegcluster_api::trace::{MatchKind, TraceResponse};

use crate::support::{self, Client, Cluster, Reply};

const SECRET: &[u8] = b"the ledger forgets nothing that it acknowledged";

fn embed(client: &Client, key: &str, secret: &[u8]) -> Reply {
    let fields: [(&str, &[u8]); 2] = [("file", secret), ("passphrase", b"correct horse")];
    client.form("/api/v1/embed", &[("idempotency-key", key)], &fields).unwrap()
}

fn png(embedded: &EmbedResponse) -> Vec<u8> {
    let b64 = embedded.stego_image_b64.as_ref().unwrap();
    BASE64_STANDARD.decode(b64).unwrap()
}

#[test]
fn any_node_extracts_and_traces_what_another_embedded() {
    let cluster = Cluster::formed(3, &[]);
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let embedded: EmbedResponse = embed(&first.client, "image-1", SECRET).ok();
    assert_eq!(embedded.durability, Durability::Quorum);
    assert_eq!(embedded.summary.secret_size_bytes, SECRET.len() as u64);

    // Do not wait: an acknowledged record must be visible to every linearizable read.
    let record: RecordView = third.client.get("/api/v1/records/image-1").unwrap().ok();
    assert_eq!(record.record.stego_sha256, embedded.summary.sha256);
    assert_eq!(record.record.node.as_str(), "n1");

    let image = png(&embedded);
    let fields: [(&str, &[u8]); 2] = [("file", &image), ("passphrase", b"correct horse")];
    let extracted: ExtractResponse =
        second.client.form("/api/v1/extract", &[], &fields).unwrap().ok();
    assert_eq!(BASE64_STANDARD.decode(extracted.recovered_b64).as_deref(), Ok(SECRET));

    let fields: [(&str, &[u8]); 2] = [("file", &image), ("passphrase", b"wrong horse")];
    let rejected = second.client.form("/api/v1/extract", &[], &fields).unwrap();
    assert_eq!(rejected.status, 422, "{}", rejected.text());

    let traced: TraceResponse =
        second.client.form("/api/v1/trace", &[], &[("file", &image)]).unwrap().ok();
    assert_eq!(traced.matched, MatchKind::Exact);
    assert_eq!(traced.records[0].record.id.as_str(), "image-1");
}

/// Runs a command against the cluster's first node, in the cluster's directory.
fn run(cluster: &Cluster, args: &str) -> std::process::Output {
    let servers = format!("127.0.0.1:{}", cluster.nodes[0].http_port);
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    let output = support::command(&args)
        .env("STEGCLUSTER_SERVERS", servers)
        .current_dir(cluster.dir())
        .output()
        .unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

#[test]
fn commands_and_http_read_a_passphrase_alike() {
    let cluster = Cluster::formed(1, &[]);
    let extract = |image: &[u8], passphrase: &[u8]| {
        let fields = [("file", image), ("passphrase", passphrase)];
        cluster.nodes[0].client.form("/api/v1/extract", &[], &fields).unwrap()
    };
    let key = "cafe\u{301}\r\n".repeat(200);
    std::fs::write(cluster.dir().join("key"), &key).unwrap();
    let image = run(&cluster, "embed key --passphrase-file key --method lsb --out -").stdout;
    let composed = format!("\u{feff}{}", "caf\u{e9}\n".repeat(200));
    let utf16: Vec<u8> = composed.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for passphrase in [key.as_bytes(), composed.as_bytes(), &utf16] {
        assert!(extract(&image, passphrase).ok::<ExtractResponse>().warnings.is_empty());
    }
    assert_eq!(extract(&image, "caf\u{e9}".as_bytes()).status, 422);

    let old = include_bytes!("../../it/testdata/decomposed.png");
    assert_eq!(extract(old, "cafe\u{301}".as_bytes()).ok::<ExtractResponse>().warnings.len(), 1);
    std::fs::write(cluster.dir().join("old.png"), old).unwrap();
    let output = run(&cluster, "extract old.png --passphrase-file key --out -");
    assert_eq!(output.stdout, b"from 0.1.0");
    assert!(String::from_utf8_lossy(&output.stderr).contains("only the first line"));
}

#[test]
fn embed_is_idempotent_across_nodes() {
    let cluster = Cluster::formed(3, &[]);
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let embedded: EmbedResponse = embed(&first.client, "once", SECRET).ok();
    let repeated: EmbedResponse = embed(&second.client, "once", SECRET).ok();
    assert!(!embedded.replayed && repeated.replayed);
    assert_eq!(embedded.summary.sha256, repeated.summary.sha256);
    assert!(png(&embedded) == png(&repeated), "the images differ");
    assert_eq!(cluster.caught_up(2).len(), 1);

    let rejected = embed(&third.client, "once", b"something else");
    assert_eq!(rejected.status, 409, "{}", rejected.text());
    assert_eq!(rejected.json::<Problem>().code, Code::IdempotencyConflict);
    assert_eq!(cluster.caught_up(0).len(), 1);
}
