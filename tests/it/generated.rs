//! Checks that the committed manual and shell completions match the code.
//!
//! Update them with `STEGCLUSTER_REGENERATE=1 cargo test --no-default-features --test it
//! generated`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fs};

use stegcluster::reference;

const DIRS: [&str; 2] = ["man", "completions"];

#[test]
fn manual_and_completions_are_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let expected: BTreeMap<String, Vec<u8>> = reference::files().unwrap().into_iter().collect();
    if env::var_os("STEGCLUSTER_REGENERATE").is_some() {
        write(root, &expected);
    }
    let names: BTreeSet<&String> = expected.keys().collect();
    let committed = committed(root);
    let stray: Vec<_> = committed.iter().filter(|name| !names.contains(name)).collect();
    assert!(stray.is_empty(), "the code does not generate these files, so remove them: {stray:?}");
    for (name, bytes) in &expected {
        let actual = fs::read(root.join(name)).unwrap_or_default();
        assert!(
            actual == *bytes,
            "{name} is outdated; run STEGCLUSTER_REGENERATE=1 cargo test --no-default-features --test it generated"
        );
    }
}

#[test]
fn generation_is_deterministic() {
    assert_eq!(reference::files().unwrap(), reference::files().unwrap());
}

fn committed(root: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for dir in DIRS {
        for entry in fs::read_dir(root.join(dir)).into_iter().flatten() {
            names.insert(format!("{dir}/{}", entry.unwrap().file_name().display()));
        }
    }
    names
}

fn write(root: &Path, expected: &BTreeMap<String, Vec<u8>>) {
    for dir in DIRS {
        let dir = root.join(dir);
        if dir.exists() {
            fs::remove_dir_all(&dir).unwrap();
        }
        fs::create_dir(&dir).unwrap();
    }
    for (name, bytes) in expected {
        fs::write(root.join(name), bytes).unwrap();
    }
}
