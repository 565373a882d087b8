//! Tests that every member gets every reference, and that a backup has them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Cursor;
use std::path::Path;

use image::ImageFormat;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stegcluster_api::cluster::ReferenceStatus;
use stegcluster_imaging::decode::ImageFile;
use stegcluster_stego::default_cover;
use stegcluster_types::Digest;

use super::references::{Sender, port_of, references};
use crate::support::steps::metric;
use crate::support::steps::{expect, expect_output, mark, trace};
use crate::support::{Cluster, TIMEOUT, write_private};

/// Returns the number of references on each of three nodes.
fn counts(cluster: &Cluster) -> [usize; 3] {
    [0, 1, 2].map(|node| references(cluster, node).len())
}

fn wait_for_counts(cluster: &Cluster, expected: [usize; 3]) {
    cluster.wait("the references have spread", |it| (counts(it) == expected).then_some(()));
}

/// Waits until a node's status and its metrics have these counts.
fn wait_for_status(cluster: &Cluster, node: usize, missing: u64, unavailable: u64) {
    cluster.wait("the node has counted its references", |it| {
        let counted = it.own_status(node)?.references?;
        (counted == ReferenceStatus { missing, unavailable, ..counted }).then_some(())
    });
    let gauge = |name| metric(cluster, node, &format!("references_{name}"));
    assert_eq!(
        ["missing", "unavailable"].map(gauge),
        [missing, unavailable].map(|it| Some(it as f64))
    );
}

/// Returns three nodes, of which only the first `count` keep references.
fn with_references_on(count: usize) -> Cluster {
    let mut cluster = Cluster::configured(3, &[]);
    for node in 0..3 {
        cluster.settings = vec![format!("references={}", node < count)];
        cluster.start(node);
    }
    cluster.wait_healthy();
    cluster
}

fn replace_with_default_settings(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.wipe(node);
    cluster.settings.clear();
    cluster.start(node);
}

fn id_of(file: &Path) -> Digest {
    file.file_name().unwrap().to_str().unwrap().parse().unwrap()
}

/// Replaces a reference by a file of a later version, which no node replaces. Returns its bytes.
fn write_later_version(file: &Path) -> Vec<u8> {
    let mut checksum = crc32fast::Hasher::new_with_initial(2);
    checksum.update(&[&id_of(file).0[..], b"another format"].concat());
    let later = [&checksum.finalize().to_le_bytes()[..], b"another format"].concat();
    fs::write(file, &later).unwrap();
    later
}

#[test]
fn survivors_trace_a_small_leak_when_the_node_is_killed_right_after_the_mark() {
    let mut cluster = Cluster::formed(3, &[]);
    let sender = Sender::new(&cluster);
    cluster.kill(0);
    let poster = sender.write_poster();
    cluster.wait_healthy();
    let client = &cluster.nodes[2].client;
    assert!(!trace(client, &poster, "?blind=true").is_traced());
    assert!(trace(client, &poster, "").is_traced());
    sender.assert_traced(cluster.nodes[1].http_port, "poster.bmp", true);
}

#[test]
fn last_erasure_removes_the_reference_everywhere_and_nothing_brings_it_back() {
    let mut cluster = Cluster::formed(3, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    mark(&cluster.nodes[2].client, "bob");
    sender.run(port, "backup create --out before.jsonl", 0);
    sender.run(port, "records forget --yes --for anna", 0);
    wait_for_counts(&cluster, [1, 1, 1]);

    cluster.kill(2);
    cluster.wait_healthy();
    sender.run(port, "records forget --yes --for bob", 1);
    assert_eq!(counts(&cluster), [0, 0, 1]);
    cluster.start(2);
    cluster.wait_healthy();
    sender.run(port, "records forget --yes --for bob", 0);
    assert_eq!(counts(&cluster), [0, 0, 0]);
    assert_eq!(fs::read(cluster.nodes[2].data_dir.join("references/index")).unwrap().len(), 0);

    sender.run(port, "trace leak.png --original photo.png", 0);
    assert!(sender.run(port, "backup restore before.jsonl", 0).contains("0 references restored"));
    assert_eq!(counts(&cluster), [0, 0, 0]);
    wait_for_status(&cluster, 1, 0, 0);
}

#[test]
fn peers_without_references_fail_no_mark_and_let_the_other_node_trace() {
    let mut cluster = with_references_on(1);
    let sender = Sender::new(&cluster);
    sender.write_poster();
    sender.assert_traced(cluster.nodes[1].http_port, "poster.bmp", true);
    fs::write(sender.path("other.png"), photo(1)).unwrap();
    let text = sender.run(cluster.nodes[2].http_port, "mark other.png --for bob --json", 0);
    assert!(text.contains(r#""code":"reference_not_replicated""#), "{text}");
    assert_eq!(counts(&cluster), [2, 0, 0]);

    let text = sender.run(cluster.nodes[1].http_port, "backup create --out some.jsonl", 1);
    assert!(text.contains("lacks 2 references"), "{text}");

    // The first node leaves, as soon as the second can keep them.
    replace_with_default_settings(&mut cluster, 1);
    cluster.wait_healthy();
    expect_output(&cluster, &["members", "remove", "n1", "--json"], 0, r#""lost_references": 0"#);
    assert_eq!(references(&cluster, 1).len(), 2);
}

#[test]
fn lost_reference_shows_without_harm_to_health_and_spreads_from_an_original() {
    let mut cluster = Cluster::formed(3, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    wait_for_counts(&cluster, [1, 1, 1]);
    (0..3).for_each(|node| cluster.kill(node));
    for node in 0..3 {
        fs::remove_file(&references(&cluster, node)[0]).unwrap();
        cluster.start(node);
    }
    cluster.wait_healthy();
    (0..3).for_each(|node| wait_for_status(&cluster, node, 1, 1));
    expect_output(&cluster, &["status"], 0, "references: 1 cannot be fetched from any member");
    sender.assert_traced(port, "leak.png", false);

    cluster.kill(2);
    cluster.wait_healthy();
    let remove = ["members", "remove", "n3", "--json"];
    let text = expect_output(&cluster, &remove, 0, "the other members lack 1 reference");
    assert!(text.contains(r#""lost_references": 1"#), "{text}");
    sender.assert_traced(port, "leak.png --original photo.png", true);
    wait_for_counts(&cluster, [1, 1, 0]);
    let has_no_line = |it: &Cluster| !expect(it, 0, &["status"]).contains("references:");
    cluster.wait("no reference is missing", |it| has_no_line(it).then_some(()));
}

#[test]
fn damaged_reference_is_fetched_again_and_one_of_a_later_version_stays() {
    let cluster = Cluster::formed(3, &[]);
    let sender = Sender::new(&cluster);
    wait_for_counts(&cluster, [1, 1, 1]);
    let [damaged, newer] = [1, 2].map(|node| references(&cluster, node).remove(0));
    let intact = fs::read(&damaged).unwrap();
    fs::write(&damaged, &intact[..intact.len() / 2]).unwrap();
    let later = write_later_version(&newer);

    for node in &cluster.nodes[1..] {
        sender.assert_traced(node.http_port, "leak.png", true);
    }
    assert!(fs::read(damaged).unwrap() == intact);
    assert_eq!(fs::read(&newer).unwrap(), later);
    sender.run(port_of(&cluster), "records forget --yes --for anna", 0);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn restored_ledger_traces_as_well_as_the_lost_one() {
    let cluster = Cluster::formed(1, &[]);
    let (sender, port) = (Sender::new(&cluster), port_of(&cluster));
    sender.write_poster();
    write_private(&sender.path("secret"), "a-secret-that-the-user-keeps-elsewhere");
    let text = sender.run(port, "backup create --out plain.jsonl", 0);
    assert!(text.contains("1 reference; every image has one"), "{text}");
    sender.run(port, "backup create --out sealed.jsonl --cluster-secret-file secret", 0);
    let text = sender.run(port, "backup create --out small.jsonl --no-references", 0);
    assert!(text.contains("0 references; 1 image has none"), "{text}");
    let read = |name| fs::read_to_string(sender.path(name)).unwrap();
    let plain = read("plain.jsonl");
    let sample = &plain[plain.len() / 2..][..40];
    assert!(!read("sealed.jsonl").contains(sample) && !read("small.jsonl").contains("reference"));
    let intact = fs::read(&references(&cluster, 0)[0]).unwrap();
    drop(cluster);

    let cluster = Cluster::formed(3, &[]);
    let port = port_of(&cluster);
    sender.run(port, "backup restore small.jsonl", 0);
    wait_for_status(&cluster, 0, 1, 1);
    assert!(sender.run(port, "backup restore sealed.jsonl --partial", 1).contains("skipped 1"));
    let text = sender.run(port, "backup restore sealed.jsonl --cluster-secret-file secret", 0);
    assert!(text.contains("1 reference restored"), "{text}");
    sender.assert_traced(cluster.nodes[2].http_port, "poster.bmp", true);
    wait_for_counts(&cluster, [1, 1, 1]);
    assert!(fs::read(&references(&cluster, 1)[0]).unwrap() == intact);
    drop(cluster);

    let cluster = Cluster::formed(1, &[]);
    let port = port_of(&cluster);
    fs::write(sender.path("cut.jsonl"), &plain[..plain.len() / 2]).unwrap();
    assert!(sender.run(port, "backup restore cut.jsonl", 1).contains("references are truncated"));
    assert!(sender.run(port, "backup restore cut.jsonl --partial", 1).contains("1 added"));
    for renewal in ["backup restore plain.jsonl", "mark photo.png --for anna"] {
        assert!(references(&cluster, 0).is_empty());
        sender.run(port, renewal, 0);
        assert!(fs::read(&references(&cluster, 0)[0]).unwrap() == intact, "{renewal}");
        fs::remove_file(&references(&cluster, 0)[0]).unwrap();
    }
}

#[test]
fn node_that_lacks_more_than_a_few_references_gives_the_same_result() {
    const IMAGES: u8 = 18;
    let mut cluster = with_references_on(2);
    let copies: Vec<_> = (0..IMAGES).map(|number| mark_photo(&cluster, 0, number)).collect();
    let leak = [&copies[0][..], b"changed"].concat();
    let traced = |cluster: &Cluster, node: usize| trace(&cluster.nodes[node].client, &leak, "");
    let expected = traced(&cluster, 0);
    assert_ne!(trace(&cluster.nodes[0].client, &leak, "?blind=true"), expected);
    assert_eq!(traced(&cluster, 2), expected);
    replace_with_default_settings(&mut cluster, 2);
    cluster.caught_up(2);
    assert_eq!(traced(&cluster, 2), expected);
    wait_for_counts(&cluster, [IMAGES.into(); 3]);
}

#[test]
fn trace_finds_the_member_with_the_reference_if_none_can_store_those_of_the_others() {
    let cluster = with_references_on(2);
    let copies = [0, 1, 2].map(|number| mark_photo(&cluster, 0, number));
    wait_for_counts(&cluster, [3, 3, 0]);
    // The first node keeps two references, and the second the third.
    for (node, number) in [(0, 2), (1, 0), (1, 1)] {
        let file = cluster.nodes[node].data_dir.join(format!("references/{}", photo_id(number)));
        write_later_version(&file);
    }
    for copy in copies {
        let leak = [&copy[..], b"changed"].concat();
        for node in &cluster.nodes {
            let response = trace(&node.client, &leak, "");
            assert!(response.is_traced() && response.remedy.is_none(), "{response:?}");
        }
    }
}

fn photo_id(number: u8) -> Digest {
    ImageFile::open(&photo(number)).unwrap().pixel_digest().unwrap()
}

/// Returns a small photo whose pixels differ with `number`.
fn photo(number: u8) -> Vec<u8> {
    let cover = image::load_from_memory(default_cover()).unwrap();
    let mut file = Cursor::new(Vec::new());
    cover.crop_imm(number.into(), 0, 320, 320).write_to(&mut file, ImageFormat::Png).unwrap();
    file.into_inner()
}

/// Marks a [`photo`] on `node` for its own recipient. Returns the copy.
fn mark_photo(cluster: &Cluster, node: usize, number: u8) -> Vec<u8> {
    let fields = [("file", photo(number)), ("for", format!("person-{number}").into())];
    let fields = fields.each_ref().map(|(name, value)| (*name, &value[..]));
    let client = cluster.nodes[node].client.with_timeout(TIMEOUT);
    let reply = client.form("/api/v1/mark", &[("accept", "image/*")], &fields).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.body
}

/// Waits until each node has exactly the references of these photos, with the same bytes.
fn wait_for_photos(cluster: &Cluster, photos: &BTreeSet<u8>) {
    let expected: BTreeSet<_> = photos.iter().copied().map(photo_id).collect();
    cluster.wait("the nodes have the references of the ledger", |it| {
        let content = |node| -> Option<BTreeMap<_, _>> {
            let files = references(it, node);
            files.iter().map(|file| Some((id_of(file), fs::read(file).ok()?))).collect()
        };
        let contents: Vec<_> = (0..3).map(content).collect::<Option<_>>()?;
        let is_same = contents.iter().all(|content| *content == contents[0]);
        (is_same && contents[0].keys().eq(&expected)).then_some(())
    });
}

#[test]
fn marks_erasures_crashes_and_replaced_members_end_with_the_same_references_everywhere() {
    let seed = std::env::var("STEGCLUSTER_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut cluster = Cluster::formed(3, &[]);
    let mut photos = BTreeSet::new();
    for round in 0..4 {
        // One node is down during each round. It may hold the newest reference.
        let down = rng.random_range(0..3);
        let mark_one = |cluster: &Cluster, rng: &mut SmallRng, node| {
            let number = rng.random_range(0..6);
            mark_photo(cluster, node, number);
            number
        };
        photos.insert(mark_one(&cluster, &mut rng, down));
        cluster.kill(down);
        cluster.wait_healthy();
        for _ in 0..rng.random_range(1..3) {
            let node = (down + rng.random_range(1..3)) % 3;
            photos.insert(mark_one(&cluster, &mut rng, node));
        }
        let erased = *photos.iter().nth(rng.random_range(0..photos.len())).unwrap();
        let port = cluster.nodes[(down + 1) % 3].http_port;
        // The node that is down cannot confirm the erasure.
        Sender::default().run(port, &format!("records forget --yes --for person-{erased}"), 1);
        photos.remove(&erased);
        let is_replaced = round % 2 == 1;
        eprintln!(
            "n{} was down, replaced: {is_replaced}; erased {erased}, left {photos:?}",
            down + 1
        );
        if is_replaced {
            cluster.wipe(down);
        }
        cluster.start(down);
        cluster.wait_healthy();
    }
    wait_for_photos(&cluster, &photos);
    (0..3).for_each(|node| wait_for_status(&cluster, node, 0, 0));
}
