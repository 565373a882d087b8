//! Corrupts a single node's data directory, runs `recover`, and starts the node.
//!
//! `STEGCLUSTER_SALVAGE_TRIALS` and `STEGCLUSTER_SALVAGE_RECORDS` set the size of the random tests.

#![allow(clippy::print_stderr, reason = "reports the seed and totals")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::store::{Disk, WatchedStore};
use stegcluster_platform::clock;
use stegcluster_server::rocks::RocksStore;

use crate::bit_flips::{env_or, files_by_kind, flip, seed};
use crate::support::{Cluster, TIMEOUT, command, commit_all, copy_dir, poll};

/// More than the number of records in one block of a table.
const BLOCK_RECORDS: usize = 16;
const SECTOR_BYTES: usize = 4096;

/// A stopped node, and what it must have after a recovery.
struct Fixture {
    cluster: Cluster,
    /// Intact copies of the directory: before and after a restart moved the WAL into tables.
    copies: [PathBuf; 2],
    records: Vec<Record>,
    state: LedgerState,
}

impl Fixture {
    fn new(is_purged: bool, is_restored: bool) -> Self {
        let purge = ["snapshots.every_entries=20", "snapshots.keep_entries=0"];
        let mut cluster = Cluster::formed(1, if is_purged { &purge } else { &[] });
        let (client, dir) = (cluster.nodes[0].client.clone(), cluster.nodes[0].data_dir.clone());
        for _ in 0..2 {
            client.post("/admin/rotate-key", &[], &[]).unwrap().ok::<serde_json::Value>();
        }
        let count = env_or("STEGCLUSTER_SALVAGE_RECORDS", 200);
        // Random ids make the chain's order differ from the order of the keys.
        let ids: Vec<_> =
            (0..count).map(|_| stegcluster_platform::clock::uuid_v4().to_string()).collect();
        let line = |id: &String| {
            let record =
                Record::blank(id.parse().unwrap(), "n1".parse().unwrap(), clock::unix_ms());
            serde_json::to_string(&record).unwrap() + "\n"
        };
        for ids in ids.chunks(if is_restored { 1000 } else { 1 }) {
            let body: String = ids.iter().map(line).collect();
            let reply = match is_restored {
                true => client.post("/admin/records", &[], body.as_bytes()),
                false => client.commit(&ids[0]),
            };
            reply.unwrap().ok::<serde_json::Value>();
        }
        let records = exported_records(&cluster).unwrap();
        assert_eq!(records.len(), ids.len());
        let copies = ["wal", "tables"].map(|name| cluster.dir().join(name));
        for copy in &copies {
            if !cluster.nodes[0].is_running() {
                cluster.start(0);
                cluster.wait_healthy();
            }
            match is_purged == is_restored {
                true => cluster.kill(0),
                false => assert_eq!(cluster.terminate(0), Some(0)),
            }
            copy_dir(&dir, copy);
        }
        let state = stored_state(&dir);
        assert!(state.watermark_keys.len() >= 2);
        Self { cluster, copies, records, state }
    }

    /// Replaces the data directory with one of the intact copies, and returns its path.
    fn reset(&self, copy: usize) -> PathBuf {
        let dir = self.cluster.nodes[0].data_dir.clone();
        fs::remove_dir_all(&dir).unwrap();
        copy_dir(&self.copies[copy], &dir);
        dir
    }

    /// Starts the corrupt node. It must serve all records, or exit and name `recover`.
    fn start_corrupt(&mut self) {
        let cluster = &mut self.cluster;
        let logged = cluster.nodes[0].log().len();
        cluster.start(0);
        let served = poll(TIMEOUT, || match cluster.try_wait_exit(0, Duration::ZERO) {
            Some(_) => Some(None),
            None => exported_records(cluster).map(Some),
        });
        if let Some(records) = served.expect("the node serves or exits") {
            assert!(records == self.records, "the corrupt node served wrong records");
            return cluster.kill(0);
        }
        let log = &cluster.nodes[0].log()[logged..];
        assert!(log.contains("--accept-corruption") || log.contains("has format"), "{log}");
    }

    /// Recovers and starts the node, and checks it. Returns the number of lost records.
    fn recover(&mut self) -> usize {
        let (dir, report) = (self.cluster.nodes[0].data_dir.clone(), recover(&self.cluster, &[]));
        let state = stored_state(&dir);
        assert_eq!(state.watermark_keys, self.state.watermark_keys, "{report}");
        self.cluster.start(0);
        let kept = self.cluster.wait("the node serves its ledger", exported_records);
        commit_all(&[&self.cluster.nodes[0].client], "after", 1);
        self.cluster.kill(0);
        let secret = |dir: &Path| fs::read(dir.join("cluster.secret")).unwrap();
        assert!(secret(&dir) == secret(&self.copies[0]), "the secret changed");

        let json = |record| serde_json::to_string(record).unwrap();
        let mut lost: BTreeSet<_> = self.records.iter().map(json).collect();
        kept.iter().for_each(|record| assert!(lost.remove(&json(record)), "changed: {record:?}"));
        assert!(report.contains(&format!("records: {} kept, ", kept.len())), "{report}");
        if !report.contains("the last writes cannot be verified") {
            assert!(report.contains(&format!("kept, {} lost", lost.len())), "{report}");
            assert_eq!(report.contains("chain: unchanged"), kept == self.records, "{report}");
        }
        for id in report.lines().filter_map(|line| line.strip_prefix("lost record ")) {
            assert!(lost.iter().any(|record| record.contains(id)), "{report}");
        }
        lost.len()
    }
}

fn stored_state(dir: &Path) -> LedgerState {
    let store = RocksStore::open_read_only(&dir.join("store")).unwrap();
    LedgerState::load(&WatchedStore::new(store, Disk::default())).unwrap()
}

/// Returns the first node's records in chain order, if it serves a complete backup.
fn exported_records(cluster: &Cluster) -> Option<Vec<Record>> {
    let reply = cluster.nodes[0].client.get("/api/ledger").ok()?;
    let mut lines = std::str::from_utf8(&reply.body).unwrap().lines();
    lines.next_back().filter(|trailer| reply.status == 200 && trailer.contains("crc32"))?;
    Some(lines.skip(1).map(|line| serde_json::from_str(line).unwrap()).collect())
}

/// Recovers the first node, and returns the report.
fn recover(cluster: &Cluster, flags: &[&str]) -> String {
    let node = &cluster.nodes[0];
    let mut command = command(&[]);
    command.args(["recover", "--accept-corruption", "--data-dir"]).arg(&node.data_dir).args(flags);
    let output = command.envs(node.env.clone()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for copy in stegcluster_config::datadir::old_copies(&node.data_dir).unwrap() {
        fs::remove_dir_all(copy).unwrap();
    }
    String::from_utf8(output.stdout).unwrap()
}

/// Picks a file by size or, half of the time, by kind, so that small files are hit too.
fn random_file(dir: &Path, rng: &mut SmallRng) -> PathBuf {
    let mut kinds = files_by_kind(dir);
    // A node that has lost both copies of its restrictions does not even look at its ledger.
    kinds.remove("settings.copy.json");
    let kinds: Vec<_> = kinds.into_values().collect();
    if rng.random() {
        return kinds.choose(rng).unwrap().choose(rng).unwrap().clone();
    }
    kinds.concat().choose_weighted(rng, |path| path.metadata().unwrap().len()).unwrap().clone()
}

/// Runs independent trials on eight kinds of data directory. `corrupt` describes what it did.
fn run_trials(lost_max: usize, corrupt: impl Fn(&Path, &mut SmallRng) -> String) {
    eprintln!("STEGCLUSTER_FLIP_SEED={}", seed());
    let (mut rng, mut losses) = (SmallRng::seed_from_u64(seed()), Vec::new());
    for (is_purged, is_restored) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut fixture = Fixture::new(is_purged, is_restored);
        for trial in 0..env_or("STEGCLUSTER_SALVAGE_TRIALS", 8).div_ceil(4) as usize {
            eprintln!("{}", corrupt(&fixture.reset(trial % 2), &mut rng));
            if rng.random() {
                fixture.start_corrupt();
            }
            let lost = fixture.recover();
            assert!(lost <= lost_max, "{lost} records are lost");
            losses.push(lost);
        }
    }
    let (trials, worst) = (losses.len(), losses.iter().max().unwrap());
    let lossless = losses.iter().filter(|lost| **lost == 0).count();
    eprintln!("{trials} trials: {lossless} lost nothing, the worst lost {worst} records");
}

#[test]
fn one_flipped_bit_costs_at_most_one_block() {
    run_trials(BLOCK_RECORDS, |dir, rng| flip(&random_file(dir, rng), rng));
}

#[test]
fn zeroed_sector_and_three_flips_cost_at_most_five_blocks() {
    run_trials(5 * BLOCK_RECORDS, |dir, rng| {
        let path = random_file(dir, rng);
        let mut bytes = fs::read(&path).unwrap();
        let sector = rng.random_range(0..bytes.len()) / SECTOR_BYTES;
        bytes.chunks_mut(SECTOR_BYTES).nth(sector).unwrap().fill(0);
        fs::write(&path, bytes).unwrap();
        let flips = [(); 3].map(|()| flip(&random_file(dir, rng), rng));
        format!("{}, sector {sector}; {flips:?}", path.display())
    });
}

#[test]
fn keys_survive_the_loss_of_any_file() {
    for is_purged in [false, true] {
        let mut fixture = Fixture::new(is_purged, true);
        for path in files_by_kind(&fixture.reset(1)).into_values().flatten() {
            eprintln!("{}", path.display());
            fixture.reset(1);
            match is_purged {
                true => fs::remove_file(&path).unwrap(),
                false => truncate_to_half(&path),
            }
            fixture.start_corrupt();
            let has_only_copy = is_purged && path.extension().is_some_and(|it| it == "sst");
            assert!(fixture.recover() == 0 || has_only_copy);
        }
    }
}

fn truncate_to_half(path: &Path) {
    let bytes = fs::read(path).unwrap();
    fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
}

#[test]
fn truncated_wal_is_not_reported_as_complete() {
    let mut fixture = Fixture::new(false, false);
    truncate_to_half(&crate::disks::newest_wal(&fixture.reset(0)));
    assert!(fixture.recover() > 0);
}

#[test]
fn unreadable_sector_does_not_stop_the_recovery() {
    let library = crate::disks::library();
    let mut fixture = Fixture::new(false, false);
    let rules = fixture.reset(0).with_file_name("faults");
    fs::write(&rules, "read n1/store/0 10 2 5").unwrap();
    fixture.cluster.nodes[0].env = [library.to_owned(), vec![("FAULTY_IO", rules)]].concat();
    let report = recover(&fixture.cluster, &[]);
    assert!(report.contains("lost record"), "{report}");
}

#[test]
fn empty_nodes_join_a_salvaged_member() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let acknowledged = commit_all(&[&cluster.nodes[0].client], "before", 20);
    cluster.caught_up(0);
    (0..3).for_each(|index| cluster.kill(index));
    truncate_to_half(&cluster.nodes[0].data_dir.join("identity.json"));
    recover(&cluster, &["--id=n1"]);
    (1..3).for_each(|index| cluster.wipe(index));
    (0..3).for_each(|index| cluster.start(index));
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn directory_from_before_the_bootstrap_has_no_ledger_to_salvage() {
    let mut cluster = Cluster::configured(3, &[]);
    cluster.start(0);
    cluster.wait("the node runs", |it| it.own_status(0));
    assert_eq!(cluster.terminate(0), Some(0));
    assert!(!cluster.nodes[0].log().contains("did not finish in time"));
    let mut command = command(&[]);
    command.args(["recover", "--accept-corruption", "--data-dir"]).arg(&cluster.nodes[0].data_dir);
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(text.contains("no ledger") && text.contains("may be deleted"), "{text}");
}

#[test]
fn recovery_from_a_lost_majority_rejects_any_corrupt_table() {
    let mut cluster = Cluster::formed(3, &[]);
    let (client, dir) = (cluster.nodes[0].client.clone(), cluster.nodes[0].data_dir.clone());
    commit_all(&[&client], "victim", 1);
    cluster.caught_up(0);
    (1..3).for_each(|index| cluster.kill(index));
    // A restart moves the entries into tables.
    cluster.kill(0);
    cluster.start(0);
    cluster.wait("the node runs", |it| it.own_status(0));
    cluster.kill(0);
    let tables = crate::erasure::files_with(&dir, r#""id":"victim"#);
    assert!(tables.len() >= 2, "the log and the ledger: {tables:?}");
    for table in tables {
        let intact = fs::read(&table).unwrap();
        let mut bytes = intact.clone();
        bytes[intact.windows(6).position(|it| it == b"victim").unwrap()] ^= 1;
        fs::write(&table, bytes).unwrap();
        let mut command = command(&[]);
        command.args(["recover", "--majority-is-lost", "--data-dir"]).arg(&dir);
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("--accept-corruption"), "{text}");
        fs::write(table, intact).unwrap();
    }
}
