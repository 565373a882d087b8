//! Gzips the dashboard assets, and exports the commit and target triple for `--version`.

use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};

use flate2::{Compression, GzBuilder};

const DASHBOARD: &str = "src/http/dashboard";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=STEGCLUSTER_COMMIT");
    println!("cargo::rustc-check-cfg=cfg(sim)");
    // Never enable the simulator in a release build, even with `--all-features`.
    let is_sim = std::env::var_os("CARGO_FEATURE_SIMULATION").is_some();
    if is_sim && std::env::var("PROFILE")? != "release" {
        println!("cargo::rustc-cfg=sim");
    }
    let target = std::env::var("TARGET").unwrap_or_else(|_| "unknown".into());
    println!("cargo::rustc-env=STEGCLUSTER_TARGET={target}");
    let from_env = std::env::var("STEGCLUSTER_COMMIT").ok();
    let commit = from_env.or_else(commit).unwrap_or_else(|| "unknown".into());
    println!("cargo::rustc-env=STEGCLUSTER_COMMIT={}", commit.get(..12).unwrap_or(&commit));

    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?).join("page");
    std::fs::create_dir_all(&out_dir)?;
    let mut files = Vec::new();
    for dir in ["page", "page/vendor"] {
        let dir = Path::new(DASHBOARD).join(dir);
        println!("cargo::rerun-if-changed={}", dir.display());
        for entry in std::fs::read_dir(&dir)? {
            files.push(entry?.path());
        }
    }
    files.retain(|file| file.extension().is_some_and(|kind| kind != "LICENSE"));
    files.sort();
    let entries =
        files.iter().map(|file| compress(file, &out_dir)).collect::<Result<String, _>>()?;
    std::fs::write(out_dir.join("files.rs"), format!("&[{entries}]"))?;
    Ok(())
}

/// Gzips `file` with a zero mtime, for reproducible builds. Returns its `Asset` as Rust source.
fn compress(file: &Path, out_dir: &Path) -> Result<String, Box<dyn Error>> {
    println!("cargo::rerun-if-changed={}", file.display());
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let out = std::fs::File::create(out_dir.join(format!("{name}.gz")))?;
    let mut gzip = GzBuilder::new().mtime(0).write(out, Compression::best());
    gzip.write_all(&std::fs::read(file)?)?;
    gzip.finish()?;
    Ok(format!("Asset {{ name: {name:?}, gzip: include_bytes!(\"{name}.gz\") }},"))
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
