//! Tests that what earlier releases wrote stays readable. `tests/releases/make.py` describes the
//! files.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

use image::imageops::FilterType;
use serde_json::Value;
use stegcluster_api::codec::RecordsResponse;
use stegcluster_api::ident::FORMAT;
use stegcluster_config::datadir::DataDir;
use stegcluster_fixtures::known_command;

use super::upgrade::contents;
use crate::images::references::references;
use crate::support::steps::{expect, expect_output};
use crate::support::{BINARY, Cluster, command};

/// The files that one release wrote.
struct Release {
    version: &'static str,
    /// The head of the hash chain, as the release printed it for `backup.jsonl`.
    backup_head: &'static str,
    /// The number of records in `backup.jsonl`.
    records: usize,
    /// Whether the record of a copy holds the options of `mark`.
    has_mark_options: bool,
}

const V0_1_0: Release = Release {
    version: "0.1.0",
    backup_head: "099391f8ab1bea2bca8e4cc86fef4b626c2b0fb5efc50cf7a10a9e0150312ff9",
    records: 54,
    has_mark_options: false,
};
const V0_2_0: Release = Release {
    version: "0.2.0",
    backup_head: "3db0051c66b6108b6edaa03a4cbdd9daddf6cc6db218818afa8c1f5395da73b1",
    records: 54,
    has_mark_options: false,
};
const V0_3_0: Release = Release {
    version: "0.3.0",
    backup_head: "5796af38d1bfabf5bc8e44d15cf640fd94c75dda9da880694461b85a0c96a836+f8b7f01d2bdf0008+cb34a024ceec7f24",
    records: 54,
    has_mark_options: true,
};
const V0_4_0: Release = Release {
    version: "0.4.0",
    backup_head: "690cd01a5438387a5d5533c3ceccc4bf5a6f9f63b6940e63ee1df0585d704659+dbda9bfc031ddb78+eb0b7fc884ce34ca",
    records: 54,
    has_mark_options: true,
};
const V0_5_0: Release = Release {
    version: "0.5.0",
    backup_head: "8efadf520e1994aeb4f932bb5108527b38c281c45d40f0b9cb2608cbfe831ee9+d3643bc7098b12f6+4c194eb927a7b3ea",
    records: 54,
    has_mark_options: true,
};
const V0_6_0: Release = Release {
    version: "0.6.0",
    backup_head: "8e7e7c1494188cf52954801e423713121196b1e1c279e33f7c11ba48c6e884e3+55444f047e0c4587+3546483dfe001dfd",
    records: 46,
    has_mark_options: true,
};
const V0_7_0: Release = Release {
    version: "0.7.0",
    backup_head: "60011230aaa25cc16dfdf6af46d3cd7fa6d011cc8c1e2836b5abfe588d0fcd5f+518a48d9a535edf0+fc9c575fa635d638",
    records: 46,
    has_mark_options: true,
};
/// A cluster whose secret file was a copy of the `cluster.secret` of [`V0_7_0`].
const V0_7_0_COPIED_SECRET: Release = Release {
    version: "0.7.0/copied-secret",
    backup_head: "c7261001466008dfbab88271390b23f3fd6d5c9a0b9bb82791172f31be5420e3+512c862f072938fa",
    records: 4,
    has_mark_options: true,
};
const V0_8_0: Release = Release {
    version: "0.8.0",
    backup_head: "430d48530b68c3dbb10edd7355298e7477a631d877c160746437d5d2f4d65b6f+c00721d6712d3bff+0526085d7ccb40f3",
    records: 46,
    has_mark_options: true,
};
/// A cluster whose secret file was a copy of the `cluster.secret` of [`V0_8_0`].
const V0_8_0_COPIED_SECRET: Release = Release {
    version: "0.8.0/copied-secret",
    backup_head: "c5011bf441a391122725512a974d9234c06d1e42979d53bf194a3a928076619e+2643b73e66d4d1cf",
    records: 4,
    has_mark_options: true,
};
const V0_9_0: Release = Release {
    version: "0.9.0",
    backup_head: "8a27008ba27e5ad0ef61708315bb661e6cab6a02ad810259d9a676163eb32f6d+ff3401e9888bbac5+e2ca0e8a61e1d4ac",
    records: 46,
    has_mark_options: true,
};
/// A cluster whose secret file was a copy of the `cluster.secret` of [`V0_9_0`].
const V0_9_0_COPIED_SECRET: Release = Release {
    version: "0.9.0/copied-secret",
    backup_head: "8a23cf286f3c4f479a23ab9f6ebf8fb2337680ee475344e7fe1081c5febc2483+e3b77cd23a177a67",
    records: 4,
    has_mark_options: true,
};
const RELEASES: [Release; 9] =
    [V0_1_0, V0_2_0, V0_3_0, V0_4_0, V0_5_0, V0_6_0, V0_7_0, V0_8_0, V0_9_0];

impl Release {
    fn file(&self, name: &str) -> String {
        format!("{}/tests/releases/{}/{name}", env!("CARGO_MANIFEST_DIR"), self.version)
    }
}

/// Saves a cropped, scaled and recompressed version of a recipient's copy. Returns its path.
fn leak(cluster: &Cluster, release: &Release, recipient: &str) -> String {
    let copy = image::open(release.file(&format!("copies/{recipient}.jpg"))).unwrap();
    let path = cluster.dir().join("leak.jpg");
    copy.crop_imm(20, 30, 480, 460).resize(440, 440, FilterType::CatmullRom).save(&path).unwrap();
    path.display().to_string()
}

/// Asserts that the records and both watermark keys of `backup.jsonl` are in the ledger.
fn assert_copies_trace(cluster: &Cluster, release: &Release) {
    let original = release.file("original.jpg");
    // The key of the first copy is retired.
    expect_output(
        cluster,
        &["trace", &leak(cluster, release, "anna")],
        0,
        "the copy made for anna",
    );
    let with_original = ["trace", &leak(cluster, release, "bob"), "--original", &original];
    expect_output(cluster, &with_original, 0, "the copy made for bob");
    expect_output(
        cluster,
        &["trace", &leak(cluster, release, "carol")],
        0,
        "marked again for carol",
    );
    let erased = expect(cluster, 0, &["trace", &release.file("copies/erased.jpg")]);
    assert!(!erased.contains("made for erased"), "{erased}");
    expect_output(cluster, &["trace", &release.file("stego/lsb.png")], 0, "lsb");
}

fn record_count(cluster: &Cluster, index: usize) -> Option<usize> {
    let reply = cluster.nodes[index].client.get("/api/v1/records?limit=1000").ok()?;
    (reply.status == 200).then(|| reply.json::<RecordsResponse>().records.len())
}

/// The records of a backup, byte for byte, and the ids of its keys.
#[derive(Debug, PartialEq)]
struct Contents {
    records: Vec<String>,
    keys: Vec<String>,
}

impl Contents {
    fn parse(backup: &[u8]) -> Self {
        let backup = str::from_utf8(backup).unwrap();
        let lines = backup.lines().take_while(|line| !line.starts_with(r#"{"reference"#));
        let lines: Vec<_> = lines.map(str::to_owned).collect();
        let [header, records @ .., _trailer] = &lines[..] else { panic!("no backup: {backup}") };
        let header: Value = serde_json::from_str(header).unwrap();
        let keys = serde_json::from_value(header["key_ids"].clone()).unwrap();
        Self { records: records.to_vec(), keys }
    }

    fn of_file(path: impl AsRef<Path>) -> Self {
        Self::parse(&fs::read(path).unwrap())
    }

    fn of_release(release: &Release) -> Self {
        let contents = Self::of_file(release.file("backup.jsonl"));
        assert_eq!(contents.records.len(), release.records);
        contents
    }

    fn of_node(cluster: &Cluster, index: usize) -> Self {
        cluster.caught_up(index);
        let headers = [("x-backup-references", "false")];
        let reply = cluster.nodes[index].client.request("GET", "/admin/backup", &headers);
        Self::parse(&reply.unwrap().body)
    }
}

/// Returns three stopped nodes with the data directories of `release`.
fn unpack(release: &Release, settings: &[&str]) -> Cluster {
    let cluster = Cluster::configured(3, settings);
    extract(release, cluster.dir());
    cluster
}

fn extract(release: &Release, dir: &Path) {
    let args = ["--no-same-owner", "-xzf", &release.file("data.tar.gz")];
    assert!(known_command("tar").args(args).current_dir(dir).status().unwrap().success());
}

/// The backup that a node makes of a data directory from before 0.4.0.
const CONVERTED: &str = "ledger-before-0.4.0.jsonl";
const KEPT_COPY: &str = "kept-during-upgrade";

/// Starts a node whose directory is from before 0.4.0. Checks the backup that it makes, and that
/// its old files stay. Returns the contents of that backup.
fn convert(cluster: &mut Cluster, index: usize, release: &Release) -> Contents {
    let dir = cluster.nodes[index].data_dir.clone();
    let mut before = contents(&dir.join("store"));
    before.extend(contents(&dir).into_iter().filter(|(path, _)| {
        path.parent() == Some(&dir)
            && path.extension().is_some_and(|it| it != "txt" && it != "jsonl")
    }));
    cluster.start(index);
    assert_eq!(cluster.wait_exit(index), Some(2));
    cluster.wait_for_log(index, &format!("now in the backup {}", dir.join(CONVERTED).display()));
    assert!(before.is_subset(&contents(&dir)), "a file of {} was modified", release.version);
    let subdirectories =
        fs::read_dir(&dir).unwrap().filter(|it| it.as_ref().unwrap().path().is_dir());
    assert_eq!(subdirectories.count(), 1);

    let converted = Contents::of_file(dir.join(CONVERTED));
    let expected = Contents::of_release(release);
    let (committed, journal) = converted.records.split_at(release.records);
    assert_eq!((committed, &converted.keys), (&expected.records[..], &expected.keys));
    // Only n3 has a record in its journal.
    assert_eq!(journal.len(), usize::from(index == 2));
    assert!(journal.iter().all(|record| record.contains(r#""for":"solo""#)), "{journal:?}");
    converted
}

fn assert_fails_with(args: &[&str], code: i32, text: &str) {
    let args: Vec<_> = args.iter().copied().map(str::to_owned).collect();
    let output = command(&args).output().unwrap();
    let words: Vec<_> = str::from_utf8(&output.stderr).unwrap().split_whitespace().collect();
    assert!(output.status.code() == Some(code) && words.join(" ").contains(text), "{output:?}");
}

#[test]
fn start_with_wrong_flags_does_not_upgrade_the_directory() {
    if !stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        return;
    }
    let cluster = unpack(&V0_4_0, &[]);
    let dir = &cluster.nodes[0].data_dir;
    let before = contents(dir);
    let dir_flag = format!("--data-dir={}", dir.display());
    let no_tokens = format!("--tokens={}/no-tokens", cluster.dir().display());
    assert_fails_with(&["serve", &dir_flag, "--id=n9", "--peers=n9=127.0.0.1"], 2, "n1");
    let restart = ["serve", "--restart", &dir_flag, "--peers=n1=127.0.0.1", &no_tokens];
    assert_fails_with(&restart, 2, "no-tokens");
    assert_eq!(contents(dir), before);
}

#[test]
fn erasure_lists_a_directory_that_became_a_backup() {
    if !stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        return;
    }
    let mut cluster = Cluster::configured(1, &[]);
    let (old, state) = (cluster.dir().join("old"), cluster.dir().join("shared-state"));
    fs::create_dir(&old).unwrap();
    extract(&V0_3_0, &old);
    let dir = old.join("n1");
    let serve = ["serve".to_owned(), format!("--data-dir={}", dir.display())];
    let output = command(&serve).env("XDG_STATE_HOME", &state).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");

    cluster.nodes[0].env.push(("XDG_STATE_HOME", state));
    cluster.start(0);
    cluster.wait_healthy();
    expect(&cluster, 0, &["backup", "restore", dir.join(CONVERTED).to_str().unwrap()]);
    let forget = ["records", "forget", "--for", "anna", "--yes"];
    expect_output(&cluster, &forget, 1, dir.to_str().unwrap());
}

#[test]
fn data_directories_before_0_4_0_become_backups_with_every_record() {
    if !stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        return;
    }
    for release in [V0_1_0, V0_2_0, V0_3_0] {
        let mut old = unpack(&release, &[]);
        let dir = old.nodes[0].data_dir.clone();
        let before = contents(&dir);
        let dir_flag = format!("--data-dir={}", dir.display());
        for mode in ["--dry-run", "--majority-is-lost", "--accept-corruption"] {
            assert_fails_with(&["recover", mode, &dir_flag], 1, "to save the ledger as a backup");
            assert_eq!(contents(&dir), before);
        }
        // The conversion needs no peers, and a second start says the same.
        for _ in 0..2 {
            assert_fails_with(&["serve", &dir_flag], 2, "has the watermark keys unencrypted");
        }

        let [_, _, with_journal] = [0, 1, 2].map(|index| convert(&mut old, index, &release));
        let backups: Vec<_> =
            old.nodes.iter().map(|node| fs::read(node.data_dir.join(CONVERTED)).unwrap()).collect();
        drop(old);
        let cluster = Cluster::formed(1, &[]);
        let file = cluster.dir().join(CONVERTED);
        for backup in backups {
            fs::write(&file, backup).unwrap();
            expect(&cluster, 0, &["backup", "restore", file.to_str().unwrap()]);
        }
        assert_eq!(Contents::of_node(&cluster, 0).records, with_journal.records);
        assert_copies_trace(&cluster, &release);
    }
}

/// Runs n3 on a fresh copy of its directory, and kills it at each call that orders its writes. Calls
/// `check` after each kill. The node's port is taken, so it exits after the upgrade.
fn kill_at_each_step(release: &Release, check: impl Fn(&mut Cluster)) {
    let may_trace = known_command("strace").args(["--output=/dev/null", "true"]).status();
    if !may_trace.unwrap().success() {
        return stegcluster_fixtures::skip("strace may not trace a process here");
    }
    let mut kills = 0;
    for call in ["fsync", "/^mkdir", "/^rename", "linkat", "unlinkat"] {
        for number in 1.. {
            let mut cluster = unpack(release, &[]);
            let port = TcpListener::bind(("127.0.0.1", cluster.nodes[2].raft_port)).unwrap();
            let trace = format!("--trace={call}");
            let inject = format!("--inject={call}:signal=KILL:when={number}");
            cluster.start_with(2, &["strace", "--output=/dev/null", &trace, &inject, BINARY]);
            let code = cluster.wait_exit(2);
            if code == Some(2) {
                break;
            }
            assert_eq!(code, None, "not killed at {call} {number}");
            kills += 1;
            drop(port);
            check(&mut cluster);
        }
    }
    assert!(kills >= 20, "only {kills} kills");
}

#[test]
fn conversion_that_is_killed_at_any_step_finishes_at_the_next_start() {
    if stegcluster_fixtures::has_tools(&["tar", "gzip", "strace"]) {
        kill_at_each_step(&V0_1_0, |cluster| drop(convert(cluster, 2, &V0_1_0)));
    }
}

#[test]
fn upgrade_that_is_killed_at_any_step_finishes_at_the_next_start() {
    if !stegcluster_fixtures::has_tools(&["tar", "gzip", "strace"]) {
        return;
    }
    kill_at_each_step(&V0_4_0, |cluster| {
        // Without a quorum, the node has only its own data, and keeps the copy.
        cluster.start(2);
        let dir = cluster.nodes[2].data_dir.clone();
        let backup = cluster.wait("n3 serves its ledger", |cluster| {
            let reply = cluster.nodes[2].client.get("/admin/backup?consistency=stale").ok()?;
            (reply.status == 200).then_some(reply.body)
        });
        assert_eq!(Contents::parse(&backup), Contents::of_release(&V0_4_0));
        let format = |dir: &Path| DataDir::peek(dir).unwrap().unwrap().format;
        assert_eq!((format(&dir), format(&dir.join(KEPT_COPY))), (FORMAT, 4));
    });
}

#[test]
fn data_directories_since_0_4_0_keep_their_records_and_keys() {
    if stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        [V0_4_0, V0_5_0, V0_6_0, V0_7_0, V0_8_0, V0_9_0].iter().for_each(check_data_directories);
    }
}

fn check_data_directories(release: &Release) {
    let mut cluster = unpack(release, &[]);
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    for index in 0..3 {
        assert_eq!(Contents::of_node(&cluster, index), Contents::of_release(release));
        let dir = &cluster.nodes[index].data_dir;
        assert_eq!(DataDir::peek(dir).unwrap().unwrap().format, FORMAT);
        cluster.wait("the copy is deleted", |_| (!dir.join(KEPT_COPY).exists()).then_some(()));
        let log = cluster.nodes[index].log();
        assert!(!log.contains("quarantine"), "{log}");
    }
    assert_copies_trace(&cluster, release);

    // A new record continues the old chain.
    let out = cluster.dir().join("copies").display().to_string();
    let mark = ["mark", &release.file("original.jpg"), "--for", "dora", "--out", &out, "--json"];
    let marked = expect_output(&cluster, &mark, 0, r#""options":{"format":"auto"}"#);
    assert!(marked.contains("pixel_digest"), "{marked}");
    let backup = cluster.dir().join("new.jsonl").display().to_string();
    expect(&cluster, 0, &["backup", "create", "--out", &backup]);
    verify(release, &backup);
}

#[test]
fn references_of_0_8_0_spread_and_still_check_for_forgeries() {
    if !stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        return;
    }
    let mut cluster = unpack(&V0_8_0, &[]);
    let names = |cluster: &Cluster, index| -> BTreeSet<_> {
        references(cluster, index).iter().map(|file| file.file_name().unwrap().to_owned()).collect()
    };
    let all: BTreeSet<_> = (0..3).flat_map(|index| names(&cluster, index)).collect();
    assert_ne!(names(&cluster, 1), all);
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait("all have all", |it| (0..3).all(|index| names(it, index) == all).then_some(()));
    cluster.wait_healthy();
    assert_trace_uses_reference(&cluster, &V0_8_0);
}

/// Only a trace with the reference checks for a forgery.
fn assert_trace_uses_reference(cluster: &Cluster, release: &Release) {
    let trace = ["trace", &leak(cluster, release, "anna"), "--json"];
    let unchecked = r#""forgery_check":"not_checked""#;
    expect_output(cluster, &[&trace[..], &["--blind"]].concat(), 0, unchecked);
    let result = expect_output(cluster, &trace, 0, r#""for":"anna""#);
    assert!(!result.contains(unchecked), "{result}");
}

#[test]
fn backup_of_0_9_0_brings_its_references() {
    let cluster = Cluster::formed(1, &[]);
    expect(&cluster, 0, &["backup", "restore", &V0_9_0.file("backup.jsonl")]);
    assert_eq!(references(&cluster, 0).len(), 2);
    assert_trace_uses_reference(&cluster, &V0_9_0);
}

#[test]
fn backup_of_0_8_0_restores_without_a_secret() {
    let cluster = Cluster::formed(1, &[]);
    expect(&cluster, 0, &["backup", "restore", &V0_8_0.file("backup.jsonl")]);
    assert_copies_trace(&cluster, &V0_8_0);
}

#[test]
fn cluster_with_a_copied_secret_file_opens_and_its_backup_restores() {
    if stegcluster_fixtures::has_tools(&["tar", "gzip"]) {
        check_copied_secret(&V0_7_0_COPIED_SECRET, &V0_7_0);
        check_copied_secret(&V0_8_0_COPIED_SECRET, &V0_8_0);
        check_copied_secret(&V0_9_0_COPIED_SECRET, &V0_9_0);
    }
}

/// Checks a cluster that has the secret and the original of `source`.
fn check_copied_secret(release: &Release, source: &Release) {
    let secret = source.file("cluster.secret");
    let trace = ["trace", &release.file("anna.jpg"), "--original", &source.file("original.jpg")];
    let assert_traces = |cluster: &Cluster| {
        assert_eq!(Contents::of_node(cluster, 0).records, Contents::of_release(release).records);
        expect_output(cluster, &[&trace[..], &["--json"]].concat(), 0, r#""named":true"#);
    };
    let mut cluster = unpack(release, &[&format!("secret_file={secret}")]);
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    assert_traces(&cluster);
    drop(cluster);

    let backup = release.file("backup.jsonl");
    verify(release, &backup);
    let cluster = Cluster::formed(1, &[]);
    expect(&cluster, 0, &["backup", "restore", &backup, "--cluster-secret-file", &secret]);
    assert_traces(&cluster);
}

/// Asserts that the hash chain of a backup contains the head that the release printed.
fn verify(release: &Release, backup: &str) {
    let args = ["backup", "verify", backup, "--head", release.backup_head].map(String::from);
    let output = command(&args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn old_backup_verifies_and_restores() {
    RELEASES.iter().for_each(check_backup);
}

fn check_backup(release: &Release) {
    let backup = release.file("backup.jsonl");
    verify(release, &backup);
    let cluster = Cluster::formed(1, &[]);
    let restore =
        ["backup", "restore", &backup, "--cluster-secret-file", &release.file("cluster.secret")];
    expect_output(&cluster, &restore, 0, "as in the backup");
    let (restored, expected) = (Contents::of_node(&cluster, 0), Contents::of_release(release));
    assert_eq!(restored.records, expected.records);
    assert!(expected.keys.iter().all(|key| restored.keys.contains(key)));
    assert_copies_trace(&cluster, release);

    // A repeated run adds no record, even if the old record has no options to compare with.
    fs::copy(release.file("copies/anna.jpg"), cluster.dir().join("original.anna.jpg")).unwrap();
    let out = cluster.dir().display().to_string();
    let mark = ["mark", &release.file("original.jpg"), "--for", "anna", "--out", &out];
    if release.has_mark_options {
        expect(&cluster, 0, &mark);
    } else {
        expect_output(
            &cluster,
            &mark,
            0,
            "which options, such as --metadata, were used for 1 older copy",
        );
        let without_metadata = [&mark[..], &["--metadata=none"]].concat();
        expect_output(&cluster, &without_metadata, 1, "its record is too old");
    }
    assert_eq!(record_count(&cluster, 0), Some(release.records));
}

#[test]
fn old_stego_images_give_their_secret() {
    RELEASES.iter().for_each(check_stego_images);
}

fn check_stego_images(release: &Release) {
    let cluster = Cluster::formed(1, &[]);
    let secret = fs::read_to_string(release.file("secret.txt")).unwrap();
    let passphrase = release.file("passphrase.txt");
    let key = fs::read(&passphrase).unwrap();
    let images: Vec<_> = fs::read_dir(release.file("stego")).unwrap().map(Result::unwrap).collect();
    assert!(!images.is_empty());
    for image in images {
        let path = image.path().display().to_string();
        let mut extract = vec!["extract", &path, "--out", "-"];
        let file = fs::read(&path).unwrap();
        let mut fields = vec![("file", &file[..])];
        if image.file_name().to_string_lossy().starts_with("keyed-") {
            extract.extend(["--passphrase-file", &passphrase]);
            fields.push(("passphrase", &key));
        }
        let extract: Vec<String> = extract.into_iter().map(str::to_owned).collect();
        let output = crate::support::command(&extract).output().unwrap();
        assert!(output.status.success() && output.stdout == secret.as_bytes(), "{output:?}");

        let accept = [("accept", "application/octet-stream")];
        let reply = cluster.nodes[0].client.form("/api/v1/extract", &accept, &fields).unwrap();
        assert_eq!(reply.body, secret.as_bytes(), "{path}: {}", reply.text());
    }
}
