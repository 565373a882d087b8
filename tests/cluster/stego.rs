//! Tests embedding and extracting through different nodes, and the records in the ledger.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use stegcluster_api::codec::{EmbedResponse, ExtractResponse, RecordView};
use stegcluster_api::problem::{Code, Problem};
use stegcluster_api::record::Durability;
use stegcluster_api::trace::{MatchKind, TraceResponse};

use crate::support::{Client, Cluster, Reply};

const SECRET: &[u8] = b"the ledger forgets nothing that it acknowledged";

fn embed(client: &Client, key: &str, secret: &[u8]) -> Reply {
    let fields: [(&str, &[u8]); 2] = [("file", secret), ("passphrase", b"correct horse")];
    client.form("/api/embed", &[("idempotency-key", key)], &fields).unwrap()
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
    assert_eq!(embedded.secret_size_bytes, SECRET.len() as u64);

    // Do not wait: an acknowledged record must be visible to every linearizable read.
    let record: RecordView = third.client.get("/api/records/image-1").unwrap().ok();
    assert_eq!(record.record.stego_sha256, embedded.sha256);
    assert_eq!(record.record.node.as_str(), "n1");

    let image = png(&embedded);
    let fields: [(&str, &[u8]); 2] = [("file", &image), ("passphrase", b"correct horse")];
    let extracted: ExtractResponse = second.client.form("/api/extract", &[], &fields).unwrap().ok();
    assert_eq!(BASE64_STANDARD.decode(extracted.recovered_b64).as_deref(), Ok(SECRET));

    let fields: [(&str, &[u8]); 2] = [("file", &image), ("passphrase", b"wrong horse")];
    let rejected = second.client.form("/api/extract", &[], &fields).unwrap();
    assert_eq!(rejected.status, 422, "{}", rejected.text());

    let traced: TraceResponse =
        second.client.form("/api/trace", &[], &[("file", &image)]).unwrap().ok();
    assert_eq!(traced.matched, MatchKind::Exact);
    assert_eq!(traced.records[0].record.id.as_str(), "image-1");
}

#[test]
fn embed_is_idempotent_across_nodes() {
    let cluster = Cluster::formed(3, &[]);
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let embedded: EmbedResponse = embed(&first.client, "once", SECRET).ok();
    let repeated: EmbedResponse = embed(&second.client, "once", SECRET).ok();
    assert!(!embedded.replayed && repeated.replayed);
    assert_eq!(embedded.sha256, repeated.sha256);
    assert!(png(&embedded) == png(&repeated), "the images differ");
    assert_eq!(cluster.caught_up(2).len(), 1);

    let rejected = embed(&third.client, "once", b"something else");
    assert_eq!(rejected.status, 409, "{}", rejected.text());
    assert_eq!(rejected.json::<Problem>().code, Code::IdempotencyConflict);
    assert_eq!(cluster.caught_up(0).len(), 1);
}
