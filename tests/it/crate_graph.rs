//! Checks what each crate must not depend on, directly or through others. `docs/architecture.md`
//! lists the same rules.

use std::collections::BTreeSet;
use std::process::Command;

const IMAGE_CODE: &[&str] = &["stegcluster-imaging", "image"];
const NODE_CODE: &[&str] = &["stegcluster-api", "tokio", "rocksdb", "anyhow"];
/// A change to these must not compile Raft again.
const ABOVE_RAFT: &[&str] = &["stegcluster-advice", "stegcluster-analysis"];

/// Each crate, and the groups of packages that it must not depend on.
const FORBIDDEN: &[(&str, &[&[&str]])] = &[
    ("types", &[IMAGE_CODE, NODE_CODE, &["stegcluster-fft"]]),
    ("imaging", &[NODE_CODE, &["stegcluster-stego", "stegcluster-watermark"]]),
    ("stego", &[NODE_CODE, &["stegcluster-watermark"]]),
    ("reader", &[NODE_CODE, &["rustix", "libwebp-sys", "re_rav1d"]]),
    ("fft", &[IMAGE_CODE, NODE_CODE, &["stegcluster-types"]]),
    ("watermark", &[NODE_CODE, &["stegcluster-stego"]]),
    ("api", &[IMAGE_CODE, &["tokio", "rocksdb", "anyhow"]]),
    ("delivery", &[&["tokio", "rocksdb", "anyhow"]]),
    ("report", &[&["tokio", "rocksdb", "anyhow"]]),
    ("platform", &[IMAGE_CODE, &["openraft", "rocksdb", "clap", "anyhow"]]),
    ("config", &[IMAGE_CODE, &["openraft", "rocksdb", "anyhow"]]),
    ("cluster", &[IMAGE_CODE, ABOVE_RAFT, &["rocksdb", "warp", "ureq", "anyhow"]]),
    ("advice", &[IMAGE_CODE, &["openraft", "rocksdb", "anyhow"]]),
    ("analysis", &[IMAGE_CODE, &["tokio", "rocksdb", "anyhow"]]),
    ("ops", &[IMAGE_CODE, &["openraft", "rocksdb", "indicatif", "anyhow"]]),
    ("server", &[&["stegcluster-ops", "ureq", "indicatif", "anyhow"]]),
];

/// Returns one line in `format` for each package that `selection` reaches.
fn cargo_tree(selection: &[&str], format: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format", format])
        .args(selection)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns one line in `format` for each package that is linked into `package`, including itself.
fn tree(package: &str, format: &str) -> String {
    cargo_tree(&["--edges=normal,no-proc-macro", "--package", package], format)
}

/// Returns the names of all packages that are linked into `package`, including itself.
fn dependencies(package: &str) -> BTreeSet<String> {
    let tree = tree(package, "{p}");
    tree.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn release_lacks_the_paused_clock_of_tokio() {
    let tree = tree("stegcluster", "{p} {f}");
    let tokio = tree.lines().find(|line| line.starts_with("tokio v")).unwrap();
    assert!(tokio.contains("rt-multi-thread") && !tokio.contains("test-util"), "{tokio}");
}

/// A feature that only a dev-dependency enables would compile all crates above it again.
#[test]
fn tests_reuse_each_crate_that_the_demo_has_compiled() {
    let packages = |edges: &str| -> BTreeSet<String> {
        let flags = [edges, "--workspace", "--no-default-features", "--features=tokio/test-util"];
        let tree = cargo_tree(&flags, "{p} {f}");
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    // A build script may keep a crate with the old features, so the linked crates count apart too.
    for edges in ["--edges=normal,no-proc-macro", "--edges=normal,build"] {
        let (demo, tests) = (packages(edges), packages(&format!("{edges},dev")));
        let changed: Vec<_> = demo.difference(&tests).collect();
        assert!(changed.is_empty(), "the tests enable more features than {changed:?}");
    }
}

#[test]
fn no_crate_depends_on_what_it_must_not() {
    let in_binary = dependencies("stegcluster");
    for (name, groups) in FORBIDDEN {
        let found = dependencies(&format!("stegcluster-{name}"));
        for package in groups.concat() {
            assert!(in_binary.contains(package), "the rule names an unknown package: {package}");
            assert!(!found.contains(package), "{name} must not depend on {package}");
        }
    }
}

/// An election must not depend on a clock that can jump. clippy forbids the other ways to read it.
#[test]
fn consensus_does_not_read_the_wall_clock() {
    for module in ["bootstrap", "detector", "membership", "peer", "raft", "store", "submit"] {
        for path in crate::docs::files(&format!("src/cluster/{module}"), &[".rs"]) {
            let source = std::fs::read_to_string(&path).unwrap();
            assert!(!source.contains("unix_ms"), "{}", path.display());
        }
    }
}
