//! Cuts the power of an ext4 file system on a loop device. Its image has only what the file system
//! has written to the device, so a copy of the image is what a power cut leaves.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use stegcluster_fixtures::{has_tools, known_command, skip};
use stegcluster_platform::clock;

use crate::support::{BINARY, Cluster, TIMEOUT, poll};

/// Runs a shell script in `dir`, in which `$S` is the binary. Returns its output if it succeeds.
fn shell(dir: &Path, script: &str) -> Result<String, String> {
    let mut shell = known_command("sh");
    shell.args(["-ec", &format!("exec 2>&1; {script}")]).current_dir(dir).env("S", BINARY);
    let output = shell.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// A file system that is mounted on `disk` in this directory, until it is dropped.
struct Disk(PathBuf);

impl Disk {
    /// Returns `None` if the test must be skipped.
    fn mount(dir: &Path) -> Option<Self> {
        if !has_tools(&["mkfs.ext4", "unshare"]) {
            return None;
        }
        let script = "mkdir disk; truncate -s 1G image
                      mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 image
                      mount -o loop image disk";
        if shell(dir, script).is_err() {
            skip("mounting a loop device needs root");
            return None;
        }
        Some(Self(dir.to_owned()))
    }

    fn cut_power(&self) {
        let copy = || shell(&self.0, "cp --sparse=always image cut; cmp image cut").ok();
        poll(TIMEOUT * 4, copy).expect("the disk keeps changing");
    }

    /// Mounts what [`Self::cut_power`] has left. No process may have a file open.
    fn restore_power(&self) {
        shell(&self.0, "umount disk; mv cut image; mount -o loop image disk").unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = shell(&self.0, "umount -l disk");
    }
}

/// Starts all nodes as after a reboot, so that they cannot trust what was in the page cache.
fn boot(cluster: &mut Cluster) {
    let boot_id = cluster.dir().join("boot_id");
    fs::write(&boot_id, clock::uuid_v7().to_string()).unwrap();
    let script = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;
    let launcher = ["unshare", "--mount", "sh", "-c", script, boot_id.to_str().unwrap(), BINARY];
    (0..cluster.nodes.len()).for_each(|index| cluster.start_with(index, &launcher));
    cluster.wait_healthy();
}

/// Commits through each node until the nodes are frozen and the power is cut. Returns the ids of
/// the acknowledged records.
fn cut_power_under_writes(cluster: &Cluster, disk: &Disk, round: usize) -> BTreeSet<String> {
    let acknowledged = Mutex::new(BTreeSet::new());
    let is_cut = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for node in &cluster.nodes {
            let (acknowledged, is_cut) = (&acknowledged, &is_cut);
            let ids = (0..).map(move |number| format!("{round}-{}-{number}", node.name));
            scope.spawn(move || {
                for id in ids.take_while(|_| !is_cut.load(Ordering::Relaxed)) {
                    if node.client.commit(&id).is_ok_and(|reply| reply.status == 200) {
                        acknowledged.lock().insert(id);
                    }
                }
            });
        }
        let has_enough = poll(TIMEOUT * 2, || (acknowledged.lock().len() > 200).then_some(()));
        cluster.nodes.iter().for_each(|node| node.freeze());
        is_cut.store(true, Ordering::Relaxed);
        has_enough.expect("the cluster takes writes");
        disk.cut_power();
        cluster.nodes.iter().for_each(|node| node.crash());
    });
    acknowledged.into_inner()
}

#[test]
fn three_nodes_keep_every_acknowledged_record() {
    let mut cluster = Cluster::configured(3, &[]);
    let Some(disk) = Disk::mount(cluster.dir()) else { return };
    for node in &mut cluster.nodes {
        node.data_dir = disk.0.join("disk").join(&node.name);
        node.client = node.client.with_data_dir(&node.data_dir);
    }
    boot(&mut cluster);
    let mut acknowledged = BTreeSet::new();
    for round in 0..2 {
        acknowledged.extend(cut_power_under_writes(&cluster, &disk, round));
        (0..3).for_each(|index| cluster.kill(index));
        disk.restore_power();
        boot(&mut cluster);
        for index in 0..3 {
            let stored = cluster.caught_up(index);
            assert_eq!(acknowledged.difference(&stored).next(), None, "round {round}");
        }
    }
}

#[test]
fn file_that_a_command_has_reported_is_whole() {
    let cluster = Cluster::formed(1, &[]);
    let Some(disk) = Disk::mount(cluster.dir()) else { return };
    fs::write(cluster.dir().join("a.png"), stegcluster_stego::default_cover()).unwrap();
    let servers = format!("export STEGCLUSTER_SERVERS=127.0.0.1:{}", cluster.nodes[0].http_port);
    let checksums = || shell(&disk.0, "find disk -type f | sort | xargs -r sha256sum").unwrap();
    // A later command would sync the journal for an earlier one, so each gets its own power cut.
    for command in [
        "echo noon | $S embed - --no-passphrase --out disk/stego.png",
        "$S extract disk/stego.png --out disk/secret.txt",
        "printf 'ida\\ntom\\n' | $S mark a.png --for-file - --out disk/new/copies",
        "echo eva | $S mark a.png --for-file - --out disk/new/copies",
        "$S trace disk/new/copies/a.ida.png --report disk/report.html",
        "$S backup create --out disk/ledger.jsonl",
        "$S backup create --out - > disk/piped.jsonl",
    ] {
        let before = checksums();
        shell(&disk.0, &format!("{servers}; {command}")).unwrap();
        let written = checksums();
        assert_ne!(written, before, "{command}");
        disk.cut_power();
        disk.restore_power();
        assert_eq!(checksums(), written, "{command}");
    }
}
