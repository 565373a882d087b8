//! Flips random bits in every kind of file of a stopped node. The node must either read all data
//! correctly or report corruption. It must never silently alter or drop a record, vote or log
//! entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stegcluster_cluster::store::{Column, Disk, Reader as _, WatchedStore};
use stegcluster_config::datadir::{DataDir, DataDirError};
use stegcluster_server::rocks::{RequiredFiles, RocksStore};

use crate::support::{Client, Cluster, TIMEOUT, commit_all, copy_dir, poll};

/// Flips per file kind in the in-process test. `STEGCLUSTER_FLIPS` overrides this.
const FLIPS: u64 = 60;
/// Flips in the three-node test.
const ROUNDS: usize = 12;

fn env_or(variable: &str, default: u64) -> u64 {
    let value = std::env::var(variable).ok().and_then(|number| number.parse().ok());
    value.unwrap_or(default)
}

fn seed() -> u64 {
    env_or("STEGCLUSTER_FLIP_SEED", u64::from(std::process::id()))
}

/// Returns a temporary directory, in memory if possible, because the test opens a thousand stores.
fn temp_dir() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let memory = memory.is_dir().then(|| tempfile::tempdir_in(memory).ok()).flatten();
    memory.unwrap_or_else(|| tempfile::tempdir().unwrap())
}

pub fn files_by_kind(dir: &Path) -> BTreeMap<String, Vec<PathBuf>> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let entries = fs::read_dir(dir).into_iter().chain(fs::read_dir(dir.join("store")));
    for path in entries.flatten().flatten().map(|entry| entry.path()) {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        // The database never reads these files.
        let unread = name == "LOCK" || name.starts_with("LOG") || name.ends_with(".token");
        if path.is_file() && !unread && fs::metadata(&path).is_ok_and(|meta| meta.len() > 0) {
            let kind = match path.extension() {
                Some(extension) => extension.to_string_lossy().into_owned(),
                None => name.trim_end_matches(|c: char| c == '-' || c.is_ascii_digit()).to_owned(),
            };
            let kind = if kind == "json" { name } else { kind };
            kinds.entry(kind).or_default().push(path);
        }
    }
    kinds
}

fn flip(path: &Path, rng: &mut SmallRng) -> String {
    let mut bytes = fs::read(path).unwrap();
    let (at, bit) = (rng.random_range(0..bytes.len()), rng.random_range(0..8));
    bytes[at] ^= 1 << bit;
    fs::write(path, bytes).unwrap();
    format!("{}, byte {at}, bit {bit}", path.display())
}

/// Everything that a node reads from its directory.
type DiskState = (String, Vec<(Column, Vec<u8>, Vec<u8>)>);

/// Opens the directory as a node does.
fn load_state(dir: &Path) -> Result<DiskState, String> {
    let node = "n1".parse().unwrap();
    let datadir = DataDir::open(dir, &node).map_err(|error| match error {
        DataDirError::Corrupt { .. } | DataDirError::NewerFormat { .. } => error.to_string(),
        // The flip changed the node's name, so the directory seems to belong to another node.
        DataDirError::OtherNode { .. } => error.to_string(),
        error => panic!("{error}"),
    })?;
    let bootstrap: Option<serde_json::Value> =
        datadir.load("bootstrap.json").map_err(|error| error.to_string())?;
    let metadata = format!("{:?} {bootstrap:?}", datadir.identity());
    let expected = RequiredFiles { store: true, seq_file: true };
    let store = RocksStore::open_requiring(&datadir.store(), expected).map_err(|error| {
        assert!(error.is_corruption(), "{error}");
        error.to_string()
    })?;
    let store = WatchedStore::new(store, Disk::default());
    let mut pairs = Vec::new();
    for column in Column::ALL {
        let visit = &mut |key: &[u8], value: &[u8]| {
            pairs.push((column, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        store.scan(column, b"", &[0xff; 64], visit).map_err(|error| {
            assert!(error.is_corruption(), "{error}");
            error.to_string()
        })?;
    }
    Ok((metadata, pairs))
}

#[test]
#[allow(clippy::print_stderr, reason = "reports the seed and totals")]
fn bit_flips_are_detected_or_harmless() {
    let dir = temp_dir();
    let original = dir.path().join("original");
    {
        let mut cluster =
            Cluster::formed(1, &["snapshots.every_entries=50", "snapshots.keep_entries=20"]);
        // Restart in between, so that some records are in SST files and others in the WAL.
        commit_all(&[&cluster.nodes[0].client], "first", 120);
        cluster.kill(0);
        cluster.start(0);
        cluster.wait_healthy();
        commit_all(&[&cluster.nodes[0].client], "second", 60);
        cluster.kill(0);
        copy_dir(&cluster.nodes[0].data_dir, &original);
    }
    let intact = dir.path().join("intact");
    copy_dir(&original, &intact);
    let expected = load_state(&intact).unwrap();
    assert!(expected.1.len() > 300, "{} pairs", expected.1.len());
    let seed = seed();
    eprintln!("STEGCLUSTER_FLIP_SEED={seed}");
    let (mut rng, flips) = (SmallRng::seed_from_u64(seed), env_or("STEGCLUSTER_FLIPS", FLIPS));
    let kinds: Vec<String> = files_by_kind(&original).into_keys().collect();
    for kind in kinds {
        let (mut detected, mut harmless) = (0, 0);
        for number in 0..flips {
            let trial = dir.path().join(format!("{kind}-{number}"));
            copy_dir(&original, &trial);
            let paths = &files_by_kind(&trial)[&kind];
            let location = flip(&paths[rng.random_range(0..paths.len())], &mut rng);
            match load_state(&trial) {
                Ok(state) => {
                    assert!(state == expected, "{location}: wrong data was read without an error");
                    harmless += 1;
                }
                Err(_) => detected += 1,
            }
            fs::remove_dir_all(&trial).unwrap();
        }
        eprintln!("{kind}: {flips} flips, {detected} detected, {harmless} harmless");
    }
}

#[test]
#[allow(clippy::print_stderr, reason = "reports the seed and totals")]
fn cluster_loses_no_records_after_bit_flips_on_one_node() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let seed = seed();
    eprintln!("STEGCLUSTER_FLIP_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut acknowledged = BTreeSet::new();
    let (mut repaired, mut harmless) = (0, 0);
    for round in 0..ROUNDS {
        let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        acknowledged.extend(commit_all(&all, &format!("round-{round}"), 15));
        let node = rng.random_range(0..3);
        cluster.caught_up(node);
        let old_id = cluster.own_status(node).and_then(|own| own.raft_id);
        cluster.kill(node);
        let kinds: Vec<Vec<PathBuf>> =
            files_by_kind(&cluster.nodes[node].data_dir).into_values().collect();
        let paths = &kinds[rng.random_range(0..kinds.len())];
        let location = flip(&paths[rng.random_range(0..paths.len())], &mut rng);
        cluster.start(node);
        let exit_code = poll(TIMEOUT, || {
            let exited = cluster.try_wait_exit(node, std::time::Duration::ZERO);
            let serves = cluster.nodes[node].client.status().is_some();
            (exited.is_some() || serves).then_some(exited)
        })
        .flatten();
        if let Some(code) = exit_code {
            // A changed node name or format version cannot be recognised as corruption.
            assert!(code == 2 && location.contains("identity.json"), "{location}: code {code}");
            cluster.wipe(node);
            cluster.start(node);
        }
        // Some corruption is only detected on read. The node must recover from that, too.
        let read =
            || cluster.nodes[node].client.get("/api/v1/records?consistency=stale&limit=1000");
        let served = poll(TIMEOUT, || read().ok().filter(|reply| reply.status == 200));
        assert!(served.is_some(), "{location}: {:?}", read());
        cluster.wait_healthy();
        cluster.assert_replicated(&acknowledged);
        let new_id = cluster.own_status(node).and_then(|own| own.raft_id);
        if new_id == old_id { harmless += 1 } else { repaired += 1 }
    }
    eprintln!("{ROUNDS} flips: {repaired} repaired, {harmless} harmless, 0 lost");
}
