//! Tests that `records forget` removes a name from the files of real nodes, or says where it stays.

use std::path::{Path, PathBuf};

use crate::support::Cluster;
use crate::support::steps::{expect, mark, run};

/// Returns the files below `dir` that contain `text`.
pub fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let has_text = |path: &Path| {
        // A running node may delete the file meanwhile.
        std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    };
    let mut found = Vec::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if has_text(&path) {
            found.push(path);
        }
    }
    found
}

const NAME: &str = "Quillfeather";
const FORGET: &[&str] = &["records", "forget", "--yes", "--for", NAME];

#[test]
fn name_leaves_every_disk_even_of_a_node_that_was_down() {
    let mut cluster = Cluster::formed(3, &["log.filter=debug"]);
    let client = cluster.nodes[0].client.clone();
    let leak = cluster.dir().join("leak.png").display().to_string();
    std::fs::write(&leak, mark(&client, NAME)).unwrap();
    mark(&client, "Bystander");
    expect(&cluster, 0, &["records", "list", "--for", NAME]);
    cluster.caught_up(2);
    cluster.kill(2);
    cluster.wait_healthy();

    let text = expect(&cluster, 1, FORGET);
    assert!(text.contains("recipients 1") && text.contains("n3 may still have"), "{text}");
    let left = files_with(cluster.dir(), NAME);
    let is_on_n3 = |path: &PathBuf| path.starts_with(&cluster.nodes[2].data_dir);
    assert!(!left.is_empty() && left.iter().all(is_on_n3), "{left:?}");

    cluster.start(2);
    cluster.wait("n3 scrubs by itself", |it| files_with(it.dir(), NAME).is_empty().then_some(()));
    expect(&cluster, 0, FORGET);
    assert!(cluster.nodes.iter().all(|node| !files_with(&node.data_dir, "Bystander").is_empty()));
    assert!(run(&cluster, &["trace", &leak]).1.contains("an erased recipient"));
}

#[test]
fn retry_does_not_bring_the_name_back() {
    let cluster = Cluster::formed(1, &[]);
    let image = stegcluster_stego::default_cover();
    let fields = [("file", image), ("for", NAME.as_bytes()), ("title", b"ForQuillfeather2.jpg")];
    let client = &cluster.nodes[0].client;
    let mark = || client.form("/api/v1/mark", &[("idempotency-key", "k")], &fields).unwrap().status;
    assert_eq!(mark(), 200);
    expect(&cluster, 0, FORGET);
    assert_eq!((mark(), files_with(cluster.dir(), NAME)), (409, Vec::new()));
}

#[test]
fn old_copy_of_the_data_is_reported() {
    let cluster = Cluster::formed(1, &[]);
    let copy = cluster.nodes[0].data_dir.with_extension("before-recover-1");
    std::fs::create_dir(&copy).unwrap();
    assert!(expect(&cluster, 1, FORGET).contains("n1.before-recover-1"));
    std::fs::remove_dir(copy).unwrap();
    expect(&cluster, 0, FORGET);
}
