//! Tests disk failures under a running node. `faulty_io.c` is preloaded into the node's process to
//! inject write, sync and read errors.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use stegcluster_api::cluster::{NodeCondition, Role};
use stegcluster_fixtures::{known_command, skip};
use stegcluster_platform::clock;

use crate::support::{
    Client, Cluster, Preload, TIMEOUT, commit_all, compile_preload, find_node, poll,
};

const EIO: i32 = 5;
const ENOSPC: i32 = 28;
const EROFS: i32 = 30;
const EDQUOT: i32 = 122;

/// The rule for a stuck disk. A node notices it at its next write.
pub const STUCK: &str = "sync /store/0 0 1000000 hang";
/// The rule for a disk whose syncs take longer than a leader may wait.
pub const SLOW: &str = "sync /store/0 0 1000000 slow";

/// Compiles the library once.
fn library() -> &'static Preload {
    static LIBRARY: OnceLock<Preload> = OnceLock::new();
    LIBRARY.get_or_init(|| compile_preload("faulty_io"))
}

/// Starts three nodes with I/O fault injection, and without solo mode.
pub fn faulty_cluster(settings: &[&str]) -> Cluster {
    let library = library();
    let mut cluster = Cluster::configured(3, &[settings, &["solo_after=never"]].concat());
    for index in 0..3 {
        let control = control_file(&cluster, index);
        cluster.nodes[index].env = [library.to_owned(), vec![("FAULTY_IO", control)]].concat();
        cluster.start(index);
    }
    cluster.wait_healthy();
    cluster
}

fn control_file(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.dir().join(format!("faults-of-{index}"))
}

/// Applies `rule` to the node's files from now on. An empty rule ends the fault.
pub fn inject(cluster: &Cluster, index: usize, rule: &str) {
    let file = control_file(cluster, index);
    let new = file.with_extension("new");
    fs::write(&new, rule).unwrap();
    fs::rename(new, file).unwrap();
}

pub fn survivors(cluster: &Cluster, except: usize) -> Vec<Client> {
    let others = cluster.nodes.iter().enumerate().filter(|(index, _)| *index != except);
    others.map(|(_, node)| node.client.clone()).collect()
}

/// Commits round-robin through `clients`, ignoring failures, until ten records per client are
/// acknowledged. Returns their ids.
pub fn commit_some(clients: &[Client], prefix: &str) -> BTreeSet<String> {
    let mut acknowledged = BTreeSet::new();
    let deadline = clock::now() + TIMEOUT;
    for number in 0.. {
        let id = format!("{prefix}-{number:04}");
        let client = &clients[number % clients.len()];
        if client.commit(&id).is_ok_and(|reply| reply.status == 200) {
            acknowledged.insert(id);
        }
        if acknowledged.len() == 10 * clients.len() {
            break;
        }
        assert!(clock::now() < deadline, "{prefix}: only {} were acknowledged", acknowledged.len());
    }
    acknowledged
}

/// Injects `rule` into the leader, which must log `message` and exit. Then clears the fault and
/// checks that the node rejoins without data loss.
fn assert_leader_exits(rule: &str, message: &str) {
    let mut cluster = faulty_cluster(&[]);
    let old = cluster.wait_healthy();
    let (term, old_id) = (cluster.term(old), cluster.own_status(old).and_then(|own| own.raft_id));
    let all: Vec<Client> = cluster.nodes.iter().map(|node| node.client.clone()).collect();
    let mut acknowledged = commit_some(&all, "before");
    inject(&cluster, old, rule);
    // Also write through the faulty node: any record that it acknowledges must survive.
    for number in 0..20 {
        let id = format!("during-{number}");
        if all[old].commit(&id).is_ok_and(|reply| reply.status == 200) {
            acknowledged.insert(id);
        }
    }
    acknowledged.extend(commit_some(&survivors(&cluster, old), "after"));
    let code = cluster.try_wait_exit(old, TIMEOUT);
    let log = cluster.nodes[old].log();
    assert!(code.is_some_and(|code| code != 0), "{rule}: no error exit: {code:?}");
    assert!(code == Some(-1) || log.contains(message), "{rule}: {log}");
    inject(&cluster, old, "");
    cluster.start(old);
    cluster.wait_healthy();
    assert!(cluster.term(old) > term, "{rule}");
    let new_id = cluster.own_status(old).and_then(|new_id| new_id.raft_id);
    assert_eq!(new_id, old_id, "{rule}: the Raft id changed");
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn failed_sync_is_never_retried() {
    // A second sync would report success, although the data is not on the disk.
    assert_leader_exits(&format!("sync /store/0 0 1 {EIO}"), "the disk failed");
}

#[test]
fn node_exits_on_a_write_error() {
    assert_leader_exits(&format!("write /store/0 2 1000000 {EIO}"), "the disk failed");
}

#[test]
fn leader_with_a_full_disk_exits_and_catches_up_once_there_is_space() {
    assert_leader_exits(&format!("write /store/0 0 1000000 {ENOSPC}"), "free some space");
}

#[test]
fn follower_with_a_full_disk_exits_and_does_not_depose_the_leader() {
    let mut cluster = faulty_cluster(&[]);
    let leader = cluster.wait_healthy();
    let term = cluster.term(leader);
    let follower = (leader + 1) % 3;
    inject(&cluster, follower, &format!("write /store/0 0 1000000 {EDQUOT}"));
    let acknowledged = commit_all(&[&cluster.nodes[leader].client], "meanwhile", 20);
    assert_eq!(cluster.wait_exit(follower), Some(1));
    cluster.wait_for_log(follower, "Disk quota exceeded");
    cluster.wait("the leader counts the follower as lost", |cluster| {
        cluster.nodes[leader].client.status().filter(|status| status.can_lose == 0)
    });
    // Peers keep reporting the node's last known condition.
    let lost = cluster.wait("the leader knows that the follower is gone", |cluster| {
        let status = cluster.nodes[leader].client.status()?;
        let node = find_node(&status, &cluster.nodes[follower].name)?;
        (!node.healthy && node.role == Role::Unknown).then_some(node.condition)
    });
    assert_eq!(lost, Some(NodeCondition::FullDisk));
    inject(&cluster, follower, "");
    cluster.start(follower);
    assert_eq!((cluster.wait_healthy(), cluster.term(leader)), (leader, term));
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn node_exits_when_its_disk_turns_read_only() {
    let rule = format!("write /store 0 1000000 {EROFS}\nsync /store 0 1000000 {EROFS}\n");
    assert_leader_exits(&rule, "Read-only file system");
}

#[test]
fn node_exits_if_the_durable_sequence_cannot_be_written() {
    assert_leader_exits(&format!("write store.seq 0 1000000 {EIO}"), "the disk failed");
}

#[test]
fn write_torn_by_a_crash_loses_no_record() {
    assert_leader_exits("write /store/0 3 1 torn", "it was killed");
}

#[test]
fn node_exits_on_a_read_error() {
    let mut cluster = faulty_cluster(&[]);
    let leader = cluster.wait_healthy();
    let node = (leader + 1) % 3;
    // A starting node caches a few blocks of its ledger, so the records must fill many more.
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let acknowledged = commit_all(&all, "before", 300);
    cluster.caught_up(node);
    // Restart the node, so that it must read its records from files.
    cluster.kill(node);
    cluster.start(node);
    cluster.wait_healthy();
    inject(&cluster, node, &format!("read /store/0 0 1000000 {EIO}"));
    let client = cluster.nodes[node].client.clone();
    let served = client.get("/api/v1/records?consistency=stale&limit=1000");
    assert!(served.is_err() || served.is_ok_and(|reply| reply.status >= 500));
    assert!(cluster.try_wait_exit(node, TIMEOUT).is_some_and(|code| code > 0));
    let log = cluster.nodes[node].log();
    assert!(log.contains("the disk failed"), "{log}");
    inject(&cluster, node, "");
    cluster.start(node);
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}

#[test]
fn follower_that_lost_synced_writes_rejoins_as_a_new_member() {
    // Truncate the WAL to simulate a disk that reported an fsync but lost the data in a crash.
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let node = (cluster.wait_healthy() + 1) % 3;
    let old_id = cluster.own_status(node).and_then(|own| own.raft_id);
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let acknowledged = commit_all(&all, "before", 30);
    cluster.caught_up(node);
    cluster.kill(node);
    let wal = newest_wal(&cluster.nodes[node].data_dir);
    let bytes = fs::read(&wal).unwrap();
    // The file ends with any number of unsynced writes to the ledger. A record first appears in the
    // Raft log, which is synced.
    let id = b"before-0025";
    let synced_at = bytes.windows(id.len()).position(|window| window == id).unwrap();
    fs::write(&wal, &bytes[..synced_at]).unwrap();
    cluster.start(node);
    cluster.wait_healthy();
    let new_id = cluster.wait("the node gets a new Raft id", |cluster| {
        cluster.own_status(node).and_then(|own| own.raft_id).filter(|own| Some(*own) != old_id)
    });
    assert!(new_id > 3);
    let log = cluster.nodes[node].log();
    assert!(log.contains("the last writes are lost"), "{log}");
    cluster.assert_replicated(&acknowledged);
    let entries = fs::read_dir(&cluster.nodes[node].data_dir).unwrap().flatten();
    let entries =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("quarantine-"));
    let quarantined: Vec<PathBuf> = entries.map(|entry| entry.path().join("store")).collect();
    assert!(
        quarantined.len() == 1 && quarantined[0].is_dir(),
        "the old store must be quarantined: {quarantined:?}"
    );
}

pub fn newest_wal(data_dir: &Path) -> PathBuf {
    let files = fs::read_dir(data_dir.join("store")).unwrap().flatten();
    let logs = files.map(|entry| entry.path());
    logs.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap()
}

/// An ext4 file system in an image file. The kernel makes it read-only at the first error.
struct Ext4Mount {
    image: PathBuf,
    dir: PathBuf,
}

impl Ext4Mount {
    fn mount(image: PathBuf, dir: &Path) -> Option<Self> {
        fs::create_dir_all(dir).unwrap();
        fs::File::create(&image).and_then(|file| file.set_len(256 << 20)).unwrap();
        let mkfs = known_command("mkfs.ext4").arg("-q").arg(&image).status();
        let this = Self { image, dir: dir.to_owned() };
        (mkfs.is_ok_and(|status| status.success()) && this.remount()).then_some(this)
    }

    fn remount(&self) -> bool {
        let mut mount = known_command("mount");
        mount.args(["-o", "loop,errors=remount-ro"]).arg(&self.image).arg(&self.dir);
        mount.output().is_ok_and(|output| output.status.success())
    }

    /// Raises a file system error through sysfs. Returns false if the kernel does not support it.
    fn trigger_error(&self) -> bool {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let dir = self.dir.to_string_lossy();
        let line = mounts.lines().find(|line| line.split(' ').nth(1) == Some(&*dir));
        let device = line.and_then(|line| line.split(' ').next()?.strip_prefix("/dev/"));
        let Some(device) = device else { return false };
        fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "by a test\n").is_ok()
    }

    fn unmount(&self) {
        let _ = known_command("umount").arg(&self.dir).status();
    }

    fn repair(&self) {
        self.unmount();
        let _ = known_command("e2fsck").args(["-p", "-f"]).arg(&self.image).output();
        assert!(self.remount(), "the remount failed");
    }
}

impl Drop for Ext4Mount {
    fn drop(&mut self) {
        let _ = known_command("umount").arg("-l").arg(&self.dir).status();
    }
}

#[test]
fn node_exits_when_ext4_remounts_read_only() {
    let mut cluster = Cluster::configured(3, &["solo_after=never"]);
    let image = cluster.dir().join("image");
    let Some(ext4) = Ext4Mount::mount(image, &cluster.nodes[0].data_dir) else {
        skip("mounting an ext4 file system needs root, mkfs.ext4 and a loop device");
        return;
    };
    (0..3).for_each(|index| cluster.start(index));
    if cluster.wait_healthy() != 0 {
        let body = br#"{"to":"n1"}"#;
        let reply = cluster.nodes[1].client.post("/admin/transfer-leader", &[], body);
        assert_eq!(reply.unwrap().status, 200);
    }
    assert_eq!(cluster.wait_healthy(), 0);
    let old_id = cluster.own_status(0).and_then(|own| own.raft_id);
    let all: Vec<Client> = cluster.nodes.iter().map(|node| node.client.clone()).collect();
    let mut acknowledged = commit_some(&all, "before");
    if !ext4.trigger_error() {
        skip("this kernel has no /sys/fs/ext4/*/trigger_fs_error");
        return;
    }
    for number in 0..20 {
        let id = format!("during-{number}");
        if all[0].commit(&id).is_ok_and(|reply| reply.status == 200) {
            acknowledged.insert(id);
        }
    }
    acknowledged.extend(commit_some(&survivors(&cluster, 0), "after"));
    let code = cluster.try_wait_exit(0, TIMEOUT);
    assert!(code.is_some_and(|code| code > 0), "{code:?}");
    assert!(cluster.nodes[0].log().contains("the disk failed"), "{}", cluster.nodes[0].log());
    // The node must not start before the file system is repaired.
    cluster.start(0);
    assert_eq!(cluster.wait_exit(0), Some(2));
    assert!(cluster.nodes[0].log().contains("make the directory writable"));
    ext4.repair();
    cluster.start(0);
    cluster.wait_healthy();
    assert_eq!(cluster.own_status(0).and_then(|own| own.raft_id), old_id, "Raft id changed");
    cluster.assert_replicated(&acknowledged);
    for index in 0..3 {
        cluster.kill(index);
    }
    ext4.unmount();
}

#[test]
fn a_quorum_of_corrupt_nodes_forms_no_new_cluster() {
    let mut cluster = Cluster::formed(3, &["solo_after=never"]);
    let all: Vec<&Client> = cluster.nodes.iter().map(|node| &node.client).collect();
    let acknowledged = commit_all(&all, "before", 9);
    (0..3).for_each(|index| {
        cluster.caught_up(index);
    });
    (0..3).for_each(|index| cluster.kill(index));
    let saved: Vec<(PathBuf, Vec<u8>)> = (0..2)
        .map(|index| {
            let wal = newest_wal(&cluster.nodes[index].data_dir);
            let bytes = fs::read(&wal).unwrap();
            let mut flipped = bytes.clone();
            flipped[bytes.len() / 2] ^= 16;
            fs::write(&wal, flipped).unwrap();
            (wal, bytes)
        })
        .collect();
    (0..3).for_each(|index| cluster.start(index));
    for node in &cluster.nodes[..2] {
        let waits =
            poll(TIMEOUT, || node.log().contains("once the others have a quorum").then_some(()));
        assert!(waits.is_some(), "{}", node.log());
        assert!(node.client.status().is_none(), "a corrupt node must not serve");
    }
    // The data directories are untouched, so repairing the files restores all records.
    for (index, (wal, bytes)) in saved.into_iter().enumerate() {
        assert_eq!(cluster.terminate(index), Some(0));
        fs::write(&wal, bytes).unwrap();
        fs::remove_file(cluster.nodes[index].data_dir.join("corrupt.json")).unwrap();
        cluster.start(index);
    }
    cluster.wait_healthy();
    cluster.assert_replicated(&acknowledged);
}
