//! Tests watermarking on real nodes: marks copies, crops them, and traces them to their records.

use stegcluster_api::trace::{MatchKind, TraceResponse};

use crate::support::steps::{SEARCH_TIMEOUT, crop, expect, expect_output, mark, run, trace};
use crate::support::{Client, Cluster};

#[track_caller]
fn assert_match(response: &TraceResponse, matched: MatchKind, recipient: &str) {
    assert_eq!(response.matched, matched, "{response:?}");
    let watermark = response.records[0].record.mark.as_ref().expect("the record has a watermark");
    assert_eq!(watermark.display_recipient(), recipient);
}

#[test]
fn cropped_copy_is_traced_on_every_node_even_without_a_quorum() {
    let mut cluster = Cluster::formed(3, &[]);
    // Embed the cluster's first two watermarks concurrently: both must use the same key.
    let copies: Vec<Vec<u8>> = std::thread::scope(|scope| {
        let pairs = cluster.nodes.iter().zip(["press", "legal"]);
        let marking = pairs.map(|(node, name)| scope.spawn(|| mark(&node.client, name)));
        let marking: Vec<_> = marking.collect();
        marking.into_iter().map(|copy| copy.join().unwrap()).collect()
    });
    let last = cluster.nodes[2].client.clone();
    assert_match(&trace(&last, &copies[0], ""), MatchKind::Exact, "press");
    for (copy, recipient) in copies.iter().zip(["press", "legal"]) {
        let response = trace(&last, &crop(copy), "");
        assert_match(&response, MatchKind::Mark, recipient);
        let view = response.images[0].view;
        assert!((view.part - 0.5625).abs() < 0.05 && (view.scale - 1.0).abs() < 0.02, "{view:?}");
    }
    let original = stegcluster_stego::default_cover();
    assert_eq!(trace(&last, original, "").matched, MatchKind::Similar);

    cluster.kill(0);
    cluster.kill(1);
    assert_match(&trace(&last, &crop(&copies[1]), "?consistency=stale"), MatchKind::Mark, "legal");
}

#[test]
fn watermarks_are_traced_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cropped = {
        let cluster = Cluster::formed(3, &[]);
        let copy = mark(&cluster.nodes[0].client, "press");
        let (code, text) = run(&cluster, &["backup", "create", "--out", &path("ledger.jsonl")]);
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains("the file is enough"), "{text}");
        crop(&copy)
    };
    std::fs::write(path("part.png"), &cropped).unwrap();

    let cluster = Cluster::formed(3, &[]);
    let client = &cluster.nodes[0].client;
    assert_ne!(trace(client, &cropped, "").matched, MatchKind::Mark);

    let (code, text) = run(&cluster, &["backup", "restore", &path("ledger.jsonl")]);
    assert_eq!(code, Some(0), "{text}");
    let (code, text) = run(&cluster, &["trace", &path("part.png")]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("the copy made for press") && text.contains("cropped to 5"), "{text}");
}

/// Marks `image` for `recipient`. Returns the copy and its warning.
fn mark_image(client: &Client, image: &[u8], recipient: &str) -> (Vec<u8>, String) {
    let fields: [(&str, &[u8]); 2] = [("file", image), ("for", recipient.as_bytes())];
    let reply = client.form("/api/v1/mark", &[("accept", "image/*")], &fields).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    let warning = reply.header("x-warning").to_owned();
    (reply.body, warning)
}

fn recipients(response: &TraceResponse) -> Vec<&str> {
    let marks = response.records.iter().filter_map(|view| view.record.mark.as_ref());
    marks.map(|mark| mark.display_recipient()).collect()
}

#[test]
fn chain_of_cropped_copies_is_named_in_order_across_a_key_rotation() {
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client.with_timeout(SEARCH_TIMEOUT);
    let original = stegcluster_stego::default_cover();
    let (anna, _) = (mark(client, "anna"), mark(client, "other"));
    let (bob, warning) = mark_image(client, &crop(&anna), "bob");
    assert!(warning.contains("made from the copy for anna"), "{warning}");
    // A further copy of the same file has the same parent.
    assert!(mark_image(client, &crop(&anna), "colleague").1.contains("for anna"));
    expect(&cluster, 0, &["keys", "rotate"]);
    let (carl, warning) = mark_image(client, &bob, "carl");
    assert!(warning.contains("for bob") && !warning.contains("for anna"), "{warning}");

    let exact = trace(client, &carl, "");
    assert_eq!(
        (exact.matched, recipients(&exact)),
        (MatchKind::Exact, vec!["anna", "bob", "carl"])
    );
    let leak = crop(&carl);
    assert_eq!(recipients(&trace(client, &leak, "")), ["anna", "bob", "carl"]);
    let fields = [("file", &leak[..]), ("original", original)];
    let informed: TraceResponse = client.form("/api/v1/trace", &[], &fields).unwrap().ok();
    assert_eq!(recipients(&informed), ["anna", "bob", "carl"]);
    // Those who came later had no part in an earlier copy.
    assert_eq!(recipients(&trace(client, &crop(&bob), "")), ["anna", "bob"]);
    assert_eq!(recipients(&trace(client, &crop(&anna), "")), ["anna"]);
}

#[test]
fn transplanted_watermark_is_reported_as_a_forgery_and_fails_the_command() {
    let cluster = Cluster::formed(1, &[]);
    let client = &cluster.nodes[0].client;
    let grey = |file: &[u8]| image::load_from_memory(file).unwrap().into_luma8();
    let (copy, original) = (grey(&mark(client, "anna")), grey(stegcluster_stego::default_cover()));
    let mut forged = image::imageops::rotate90(&original);
    for (level, (marked, plain)) in forged.iter_mut().zip(copy.iter().zip(original.iter())) {
        *level = level.saturating_add_signed(marked.wrapping_sub(*plain) as i8);
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("forged.png");
    forged.save(&path).unwrap();
    let response = trace(client, &std::fs::read(&path).unwrap(), "");
    assert_eq!((response.matched, response.records), (MatchKind::Forgery, vec![]));
    expect_output(&cluster, &["trace", &path.to_string_lossy()], 3, "mismatch, not proof");
}

#[test]
fn graphic_that_was_saved_again_and_marked_again_names_both_recipients_in_order() {
    let cluster = Cluster::formed(1, &[]);
    let client = cluster.nodes[0].client.with_timeout(SEARCH_TIMEOUT);
    let mark = |file: &[u8], recipient: &[u8]| {
        let fields = [("file", file), ("for", recipient)];
        let reply = client.form("/api/v1/mark", &[("accept", "image/*")], &fields).unwrap();
        let mut saved = Vec::new();
        let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut saved, 60);
        image::load_from_memory(&reply.body).unwrap().write_with_encoder(encoder).unwrap();
        saved
    };
    let toms = mark(include_bytes!("../../../assets/screenshot.jpg"), b"tom");
    let response = trace(&client, &mark(&toms, b"ida"), "");
    let marks: Vec<_> = response.records.iter().flat_map(|view| &view.record.mark).collect();
    let links = marks.iter().map(|mark| (mark.display_recipient().to_string(), mark.parents.len()));
    assert_eq!(links.collect::<Vec<_>>(), [("tom".to_owned(), 0), ("ida".to_owned(), 1)]);
}
