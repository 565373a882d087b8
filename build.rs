//! Exports the commit and the target triple for `--version`.

use std::path::{Path, PathBuf};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=STEGCLUSTER_COMMIT");
    let target = std::env::var("TARGET").unwrap_or_else(|_| "unknown".into());
    println!("cargo::rustc-env=STEGCLUSTER_TARGET={target}");
    let from_env = std::env::var("STEGCLUSTER_COMMIT").ok();
    let commit = from_env.or_else(commit).unwrap_or_else(|| "unknown".into());
    println!("cargo::rustc-env=STEGCLUSTER_COMMIT={}", commit.get(..12).unwrap_or(&commit));
}

/// Returns the commit that is checked out. Reads `.git` itself, because git may not be installed.
fn commit() -> Option<String> {
    let mut git = PathBuf::from(".git");
    if git.is_file() {
        // In a worktree, `.git` is a file with the path of the real directory.
        let text = std::fs::read_to_string(&git).ok()?;
        git = PathBuf::from(text.strip_prefix("gitdir:")?.trim());
    }
    let head = read(&git.join("HEAD"))?;
    // Rerun on every commit. The reflog changes even if the branch has only a packed ref.
    read(&git.join("logs/HEAD"));
    let Some(name) = head.strip_prefix("ref:") else { return Some(head) };
    let common = read(&git.join("commondir")).map_or_else(|| git.clone(), |dir| git.join(dir));
    let name = name.trim();
    read(&common.join(name)).or_else(|| packed_ref(&common, name))
}

/// Looks up the ref `name` in `packed-refs`.
fn packed_ref(git: &Path, name: &str) -> Option<String> {
    let references = read(&git.join("packed-refs"))?;
    let line = references.lines().find(|line| line.split(' ').nth(1) == Some(name))?;
    line.split(' ').next().map(str::to_owned)
}

fn read(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    println!("cargo::rerun-if-changed={}", file.display());
    Some(text.trim().to_owned())
}
