//! Tests that what version 0.1.0 wrote stays readable. `tests/releases/make.py` describes the
//! files, and `make upgrade-test` runs that version itself.

use std::fs;
use std::process::Command;

use image::imageops::FilterType;
use stegcluster_api::codec::RecordsResponse;

use crate::support::{Cluster, command};
use crate::watermarks::{expect, expect_output};

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/0.1.0");
/// The head of the hash chain, as 0.1.0 printed it for `backup.jsonl`.
const BACKUP_HEAD: &str = "099391f8ab1bea2bca8e4cc86fef4b626c2b0fb5efc50cf7a10a9e0150312ff9";
const BACKUP_RECORDS: usize = 54;

fn fixture(name: &str) -> String {
    format!("{RELEASE}/{name}")
}

/// Saves a cropped, scaled and recompressed version of a recipient's copy. Returns its path.
fn leak(cluster: &Cluster, recipient: &str) -> String {
    let copy = image::open(fixture(&format!("copies/{recipient}.jpg"))).unwrap();
    let path = cluster.dir().join("leak.jpg");
    copy.crop_imm(20, 30, 480, 460).resize(440, 440, FilterType::CatmullRom).save(&path).unwrap();
    path.display().to_string()
}

/// Asserts that the records and both watermark keys of `backup.jsonl` are in the ledger.
fn assert_copies_trace(cluster: &Cluster) {
    let original = fixture("original.jpg");
    // The key of the first copy is retired.
    expect_output(cluster, &["trace", &leak(cluster, "anna")], 0, "the copy made for anna");
    let with_original = ["trace", &leak(cluster, "bob"), "--original", &original];
    expect_output(cluster, &with_original, 0, "the copy made for bob");
    expect_output(cluster, &["trace", &leak(cluster, "carol")], 0, "marked again for carol");
    let erased = expect(cluster, 0, &["trace", &fixture("copies/erased.jpg")]);
    assert!(!erased.contains("made for erased"), "{erased}");
    expect_output(cluster, &["trace", &fixture("stego/lsb.png")], 0, "lsb");
}

fn record_count(cluster: &Cluster, index: usize) -> Option<usize> {
    let reply = cluster.nodes[index].client.get("/api/records?limit=1000").ok()?;
    (reply.status == 200).then(|| reply.json::<RecordsResponse>().records.len())
}

#[test]
fn old_data_directories_keep_their_records_keys_and_journal() {
    let mut cluster = Cluster::configured(3, &[]);
    let unpack = ["--no-same-owner", "-xzf", &fixture("data.tar.gz")];
    let unpacked = Command::new("tar").args(unpack).current_dir(cluster.dir()).status();
    assert!(unpacked.unwrap().success());
    for index in 0..cluster.nodes.len() {
        cluster.start(index);
    }
    cluster.wait_healthy();
    for index in 0..cluster.nodes.len() {
        cluster.wait("the record from solo mode is in the ledger", |cluster| {
            record_count(cluster, index).filter(|&count| count == BACKUP_RECORDS + 1)
        });
        let log = cluster.nodes[index].log();
        assert!(!log.contains("quarantine"), "{log}");
    }
    assert_copies_trace(&cluster);
    expect_output(&cluster, &["trace", &leak(&cluster, "solo")], 0, "the copy made for solo");

    let backup = cluster.dir().join("new.jsonl").display().to_string();
    expect(&cluster, 0, &["backup", "--out", &backup]);
    verify(&backup);
}

/// Asserts that the hash chain of a backup contains the head that 0.1.0 printed.
fn verify(backup: &str) {
    let args = ["verify", backup, "--head", BACKUP_HEAD].map(String::from);
    let output = command(&args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn old_backup_verifies_and_restores() {
    let backup = fixture("backup.jsonl");
    verify(&backup);
    let cluster = Cluster::formed(1, &[]);
    let restore = ["restore", &backup, "--secret-file", &fixture("cluster.secret")];
    expect_output(&cluster, &restore, 0, "as in the backup");
    assert_eq!(record_count(&cluster, 0), Some(BACKUP_RECORDS));
    assert_copies_trace(&cluster);
}

#[test]
fn old_stego_images_give_their_secret() {
    let cluster = Cluster::formed(1, &[]);
    let secret = fs::read_to_string(fixture("secret.txt")).unwrap();
    let passphrase = fixture("passphrase.txt");
    let images: Vec<_> = fs::read_dir(fixture("stego")).unwrap().map(Result::unwrap).collect();
    assert!(!images.is_empty());
    for image in images {
        let path = image.path().display().to_string();
        let mut extract = vec!["extract", &path, "--out", "-"];
        if image.file_name().to_string_lossy().starts_with("keyed-") {
            extract.extend(["--passphrase-file", &passphrase]);
        }
        expect_output(&cluster, &extract, 0, &secret);
    }
}
