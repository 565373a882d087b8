//! Tests that a node rejects a data directory from a newer version without modifying it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use stegcluster_api::ident::FORMAT;

use crate::support::Cluster;

/// Returns the path and the bytes of each file below `dir`.
pub fn contents(dir: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let mut files = BTreeSet::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                dirs.push(path);
            } else {
                let bytes = fs::read(&path).unwrap();
                files.insert((path, bytes));
            }
        }
    }
    files
}

#[test]
fn newer_data_dir_is_rejected_and_unmodified() {
    let mut cluster = Cluster::formed(1, &[]);
    let dir = cluster.nodes[0].data_dir.clone();
    cluster.kill(0);
    let identity = dir.join("identity.json");
    let newer = format!("\"format\": {}", FORMAT + 1);
    let text = fs::read_to_string(&identity).unwrap();
    fs::write(&identity, text.replace(&format!("\"format\": {FORMAT}"), &newer)).unwrap();
    let without_lock = || {
        let mut files = contents(&dir);
        files.retain(|(path, _)| !path.ends_with("LOCK"));
        files
    };
    let before = without_lock();
    cluster.start(0);
    assert_eq!(cluster.wait_exit(0), Some(2));
    let log = cluster.nodes[0].log();
    let expected = format!(
        "has format {}, and stegcluster {} supports up to {FORMAT}",
        FORMAT + 1,
        env!("CARGO_PKG_VERSION")
    );
    assert!(log.contains(&expected), "{log}");
    assert!(without_lock() == before, "the directory was modified");
}
