//! Flips hundreds of bits in the files of a stopped node, in every kind of file. The node must
//! either read everything correctly or report the damage. It must never use a wrong record, vote or
//! log entry, or miss one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stegcluster::host::datadir::{DataDir, DataDirError};
use stegcluster::host::store::{Column, Disk, Expected, Reader as _, RocksStore, WatchedStore};

use crate::support::{Client, Cluster, PATIENCE, commit_all, copy_folder, poll};

/// Flips for each kind of file that the test itself opens. `STEGCLUSTER_FLIPS` overrides this.
const FLIPS: u64 = 60;
/// Flips in the test with a whole cluster.
const ROUNDS: usize = 12;

fn asked(variable: &str, default: u64) -> u64 {
    let given = std::env::var(variable).ok().and_then(|number| number.parse().ok());
    given.unwrap_or(default)
}

fn seed() -> u64 {
    asked("STEGCLUSTER_FLIP_SEED", u64::from(std::process::id()))
}

/// Returns a temporary folder, in memory if possible, because the test opens a thousand stores.
fn folder() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let memory = memory.is_dir().then(|| tempfile::tempdir_in(memory).ok()).flatten();
    memory.unwrap_or_else(|| tempfile::tempdir().expect("a folder"))
}

/// Returns all files below `folder`, by kind.
fn files(folder: &Path) -> BTreeMap<String, Vec<PathBuf>> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let below = fs::read_dir(folder).into_iter().chain(fs::read_dir(folder.join("store")));
    for path in below.flatten().flatten().map(|entry| entry.path()) {
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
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

fn flip(path: &Path, random: &mut SmallRng) -> String {
    let mut bytes = fs::read(path).expect("it is there");
    let (at, bit) = (random.random_range(0..bytes.len()), random.random_range(0..8));
    bytes[at] ^= 1 << bit;
    fs::write(path, bytes).expect("it can be written");
    format!("{}, byte {at}, bit {bit}", path.display())
}

/// Everything that a node reads from its folder.
type Knowledge = (String, Vec<(Column, Vec<u8>, Vec<u8>)>);

/// Opens the folder as a node does.
fn know(folder: &Path) -> Result<Knowledge, String> {
    let node = "n1".parse().expect("a name");
    let datadir = DataDir::open(folder, &node).map_err(|error| match error {
        DataDirError::Damaged { .. } | DataDirError::NewerFormat { .. } => error.to_string(),
        // The flip changed the node's name, so the folder seems to belong to another node.
        DataDirError::OtherNode { .. } => error.to_string(),
        error => panic!("{error}"),
    })?;
    let promises: Option<serde_json::Value> =
        datadir.load("formation.json").map_err(|error| error.to_string())?;
    let words = format!("{:?} {promises:?}", datadir.identity());
    let expected = Expected { store: true, guard: true };
    let store = RocksStore::open_expected(&datadir.store(), expected).map_err(|error| {
        assert!(error.is_damage(), "{error}");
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
            assert!(error.is_damage(), "{error}");
            error.to_string()
        })?;
    }
    Ok((words, pairs))
}

#[test]
#[allow(clippy::print_stderr, reason = "the seed and the totals are for people")]
fn no_flipped_bit_changes_what_a_node_knows() {
    let folder = folder();
    let kept = folder.path().join("kept");
    {
        let mut cluster =
            Cluster::formed(1, &["snapshots.every_entries=50", "snapshots.keep_entries=20"]);
        // Write some records into the database's files, and others into its log.
        commit_all(&[&cluster.nodes[0].client], "first", 120);
        cluster.kill(0);
        cluster.start(0);
        cluster.whole();
        commit_all(&[&cluster.nodes[0].client], "second", 60);
        cluster.kill(0);
        copy_folder(&cluster.nodes[0].data_dir, &kept);
    }
    let whole = folder.path().join("whole");
    copy_folder(&kept, &whole);
    let truth = know(&whole).expect("it is whole");
    assert!(truth.1.len() > 300, "{} pairs", truth.1.len());
    let seed = seed();
    eprintln!("STEGCLUSTER_FLIP_SEED={seed}");
    let (mut random, flips) = (SmallRng::seed_from_u64(seed), asked("STEGCLUSTER_FLIPS", FLIPS));
    let kinds: Vec<String> = files(&kept).into_keys().collect();
    for kind in kinds {
        let (mut found, mut harmless) = (0, 0);
        for number in 0..flips {
            let trial = folder.path().join(format!("{kind}-{number}"));
            copy_folder(&kept, &trial);
            let paths = &files(&trial)[&kind];
            let what = flip(&paths[random.random_range(0..paths.len())], &mut random);
            match know(&trial) {
                Ok(known) => {
                    assert!(known == truth, "{what}: wrong data was read without an error");
                    harmless += 1;
                }
                Err(_) => found += 1,
            }
            fs::remove_dir_all(&trial).expect("it can be removed");
        }
        eprintln!("{kind}: {flips} flips, {found} detected, {harmless} without effect");
    }
}

#[test]
#[allow(clippy::print_stderr, reason = "the seed and the totals are for people")]
fn a_cluster_keeps_everything_whatever_bit_flips_in_one_of_its_nodes() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let seed = seed();
    eprintln!("STEGCLUSTER_FLIP_SEED={seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let mut acknowledged = BTreeSet::new();
    let (mut healed, mut well) = (0, 0);
    for round in 0..ROUNDS {
        let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
        acknowledged.extend(commit_all(&all, &format!("round-{round}"), 15));
        let node = random.random_range(0..3);
        cluster.caught_up(node);
        let number = cluster.own(node).and_then(|own| own.raft_id);
        cluster.kill(node);
        let kinds: Vec<Vec<PathBuf>> = files(&cluster.nodes[node].data_dir).into_values().collect();
        let paths = &kinds[random.random_range(0..kinds.len())];
        let what = flip(&paths[random.random_range(0..paths.len())], &mut random);
        cluster.start(node);
        let refused = poll(PATIENCE, || {
            let ended = cluster.gone(node, std::time::Duration::ZERO);
            let serves = cluster.nodes[node].client.status().is_some();
            (ended.is_some() || serves).then_some(ended)
        })
        .flatten();
        if let Some(code) = refused {
            // The flip changed the node's name or the format version. No node can recognise that as
            // damage.
            assert!(code == 2 && what.contains("identity.json"), "{what}: code {code}");
            cluster.wipe(node);
            cluster.start(node);
        }
        // Some damage shows only when the data is read. The node must recover from that, too.
        let read = || cluster.nodes[node].client.get("/api/records?consistency=stale&limit=1000");
        let served = poll(PATIENCE, || read().ok().filter(|reply| reply.status == 200));
        assert!(served.is_some(), "{what}: {:?}", read());
        cluster.whole();
        cluster.assert_kept(&acknowledged);
        let now = cluster.own(node).and_then(|own| own.raft_id);
        if now == number { well += 1 } else { healed += 1 }
    }
    eprintln!("{ROUNDS} flips: {healed} healed as a new member, {well} without effect, 0 lost");
}
