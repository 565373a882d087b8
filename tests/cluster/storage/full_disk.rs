//! Fills a tmpfs under a node. The node must transfer leadership, exit with the cause, lose no
//! data, and catch up once space is free. `disks` has the tests that need no root.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use stegcluster_api::cluster::{NodeCondition, Role};
use stegcluster_api::limits::DISK_LOW_BYTES;
use stegcluster_fixtures::{known_command, skip};

use super::erasure::files_with;
use crate::support::steps::{expect_output, mark};
use crate::support::{Client, Cluster, command, commit_all};

fn others(cluster: &Cluster, except: usize) -> Vec<&Client> {
    let others = cluster.nodes.iter().enumerate().filter(|(index, _)| *index != except);
    others.map(|(_, node)| &node.client).collect()
}

/// Waits until all nodes except `old` see a new leader.
fn wait_for_new_leader(cluster: &Cluster, old: usize) {
    let old_name = &cluster.nodes[old].name;
    cluster.wait("another node leads", |cluster| {
        let leads = |client: &&Client| {
            let status = client.status()?;
            status.leader_id.filter(|leader| leader.as_str() != old_name)
        };
        others(cluster, old).iter().map(leads).collect::<Option<Vec<_>>>()
    });
}

/// A tmpfs mount that is unmounted on drop.
struct Tmpfs(PathBuf);

impl Tmpfs {
    fn mount(dir: &Path, mib: usize) -> Option<Self> {
        fs::create_dir_all(dir).unwrap();
        let size = format!("size={mib}m");
        let mut mount = known_command("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "stegcluster-test"]).arg(dir);
        let mounted = mount.output().is_ok_and(|output| output.status.success());
        mounted.then(|| Self(dir.to_owned()))
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Fills the file system until at most `free_mib` MiB are free.
    fn fill(&self, free_mib: u64) {
        let mut filler = File::create(self.filler()).unwrap();
        let mib = vec![1_u8; 1 << 20];
        let free = || {
            let disk = rustix::fs::statvfs(&self.0).unwrap();
            disk.f_bavail * disk.f_frsize
        };
        while free() > free_mib << 20 && filler.write_all(&mib).is_ok() {}
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = known_command("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn node_that_starts_on_a_full_disk_exits_and_starts_once_there_is_space() {
    let mut cluster = Cluster::configured(1, &[]);
    let Some(tmpfs) = Tmpfs::mount(&cluster.dir().join("disk"), 192) else {
        skip("mounting a file system needs root");
        return;
    };
    cluster.nodes[0].data_dir = tmpfs.0.join("n1");
    cluster.nodes[0].client = cluster.nodes[0].client.with_data_dir(&tmpfs.0.join("n1"));
    let mut acknowledged = BTreeSet::new();
    // The first start fails at the lock file, at the identity, and in the new store. Later starts
    // fail in the store's recovery.
    for (round, (is_first_start, free_pages)) in
        [(true, 0), (true, 1), (true, 4), (false, 0), (false, 3)].into_iter().enumerate()
    {
        if is_first_start && round > 0 {
            fs::remove_dir_all(&cluster.nodes[0].data_dir).unwrap();
            acknowledged.clear();
        }
        tmpfs.fill(0);
        let filler = File::options().write(true).open(tmpfs.filler()).unwrap();
        filler.set_len(filler.metadata().unwrap().len() - free_pages * 4096).unwrap();
        drop(filler);
        let logged = cluster.nodes[0].log().len();
        cluster.start(0);
        assert_eq!(cluster.wait_exit(0), Some(1));
        let log = &cluster.nodes[0].log()[logged..];
        assert!(log.contains("free some space"), "{log}");
        fs::remove_file(tmpfs.filler()).unwrap();
        cluster.start(0);
        cluster.wait_healthy();
        acknowledged.extend(commit_all(&[&cluster.nodes[0].client], &format!("r{round}"), 1));
        cluster.assert_replicated(&acknowledged);
        cluster.kill(0);
    }
}

#[test]
fn erasure_waits_for_the_space_that_it_needs() {
    const NAME: &str = "Quillfeather";
    let mut cluster = Cluster::configured(1, &[]);
    let Some(tmpfs) = Tmpfs::mount(&cluster.dir().join("disk"), 320) else {
        skip("mounting a file system needs root");
        return;
    };
    cluster.nodes[0].data_dir = tmpfs.0.join("n1");
    cluster.nodes[0].client = cluster.nodes[0].client.with_data_dir(&tmpfs.0.join("n1"));
    cluster.start(0);
    cluster.wait_healthy();
    mark(&cluster.nodes[0].client, NAME);
    tmpfs.fill(DISK_LOW_BYTES >> 20);
    let forget = ["records", "forget", "--yes", "--for", NAME];
    expect_output(&cluster, &forget, 1, "it needs 100 MiB of free disk space");
    assert!(!files_with(&cluster.nodes[0].data_dir, NAME).is_empty());

    fs::remove_file(tmpfs.filler()).unwrap();
    cluster.wait("the node goes on by itself", |cluster| {
        files_with(&cluster.nodes[0].data_dir, NAME).is_empty().then_some(())
    });
    expect_output(&cluster, &forget, 0, "No earlier erasure is pending");
}

/// Writes small records through the other nodes until `done` returns true.
fn write_until(cluster: &Cluster, except: usize, done: impl Fn() -> bool) {
    let servers: Vec<String> = (0..cluster.nodes.len())
        .filter(|index| *index != except)
        .map(|index| format!("127.0.0.1:{}", cluster.nodes[index].http_port))
        .collect();
    let servers = format!("--servers={}", servers.join(","));
    let args = ["bench", &servers, "--mode=commit", "--clients=16", "--reqs=200"];
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    for _ in 0..50 {
        let output = command(&args).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        if done() {
            return;
        }
    }
    panic!("the disk is still not full after many writes");
}

/// Frees most of the 9 MiB that RocksDB has reserved beyond the end of its write-ahead log. It
/// would take half a minute of commits to use them up.
#[cfg(target_os = "linux")]
fn release_preallocation(wal: &Path) {
    use rustix::fs::{FallocateFlags, fallocate};
    // The node is running, so stay clear of what it may be appending.
    const MARGIN_BYTES: u64 = 256 << 10;
    const RELEASED_BYTES_MAX: u64 = 64 << 20;
    let file = File::options().write(true).open(wal).unwrap();
    let from = file.metadata().unwrap().len() + MARGIN_BYTES;
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    fallocate(&file, flags, from, RELEASED_BYTES_MAX).unwrap();
}

#[test]
fn filling_disk_triggers_a_leadership_transfer_and_then_an_exit() {
    let mut cluster = Cluster::configured(3, &[]);
    let Some(tmpfs) = Tmpfs::mount(&cluster.nodes[0].data_dir, 192) else {
        skip("mounting a file system needs root");
        return;
    };
    (0..3).for_each(|index| cluster.start(index));
    if cluster.wait_healthy() != 0 {
        let body = format!(r#"{{"to":"{}"}}"#, cluster.nodes[0].name);
        let reply = cluster.nodes[1].client.post("/admin/transfer-leader", &[], body.as_bytes());
        assert_eq!(reply.unwrap().status, 200);
    }
    assert_eq!(cluster.wait_healthy(), 0);
    let mut acknowledged: BTreeSet<String> = commit_all(&others(&cluster, 0), "before", 9);

    // When space runs low, the node transfers leadership before any write fails.
    tmpfs.fill(32);
    wait_for_new_leader(&cluster, 0);
    // The old leader is the last node to hear of the new one.
    let own = cluster.wait("the old leader follows", |cluster| {
        cluster.own_status(0).filter(|own| own.role == Role::Follower)
    });
    assert!(!own.healthy && own.condition == Some(NodeCondition::FullDisk), "{own:#?}");
    acknowledged.extend(commit_all(&others(&cluster, 0), "little", 9));

    // With no space left, the node exits as soon as the database needs another block.
    #[cfg(target_os = "linux")]
    release_preallocation(&super::disks::newest_wal(&cluster.nodes[0].data_dir));
    tmpfs.fill(0);
    let client = cluster.nodes[0].client.clone();
    write_until(&cluster, 0, || client.status().is_none());
    acknowledged.extend(commit_all(&others(&cluster, 0), "without", 9));
    assert_eq!(cluster.wait_exit(0), Some(1));
    cluster.wait_for_log(0, "No space left on device");

    fs::remove_file(tmpfs.filler()).unwrap();
    cluster.start(0);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}
