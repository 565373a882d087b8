//! Gzips the dashboard's assets, and the reader if the variable `STEGCLUSTER_READER` names its
//! file. Refuses a build for macOS that could lose records.

use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};

use flate2::{Compression, GzBuilder};

const DASHBOARD: &str = "http/dashboard";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    require_full_fsync()?;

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
        files.iter().map(|file| compress(file, &out_dir)).collect::<Result<Vec<_>, _>>()?;
    std::fs::write(out_dir.join("files.rs"), format!("vec![{}]", entries.join(",")))?;

    println!("cargo::rerun-if-env-changed=STEGCLUSTER_READER");
    let reader = match std::env::var_os("STEGCLUSTER_READER") {
        Some(file) => format!("Some({})", compress(Path::new(&file), &out_dir)?),
        None => "None".to_owned(),
    };
    std::fs::write(out_dir.join("reader.rs"), reader)?;
    Ok(())
}

/// Fails unless RocksDB flushes the drive's cache. On macOS, it needs a flag for that. Our
/// `.cargo/config.toml` has the flag, but `cargo install --git` does not read that file.
fn require_full_fsync() -> Result<(), Box<dyn Error>> {
    const FLAG: &str = "-DHAVE_FULLFSYNC";
    if std::env::var("CARGO_CFG_TARGET_OS")? != "macos" {
        return Ok(());
    }
    let variable = format!("CXXFLAGS_{}", std::env::var("TARGET")?.replace('-', "_"));
    println!("cargo::rerun-if-env-changed={variable}");
    let flags = std::env::var(&variable).unwrap_or_default();
    if flags.split_whitespace().any(|flag| flag == FLAG) {
        return Ok(());
    }
    Err(format!(
        "this build could lose records in a power cut, because it would not flush the drive's \
         cache. Build in a clone of the repository, or add {FLAG} to the variable {variable}"
    )
    .into())
}

/// Gzips `file` with a zero mtime, for reproducible builds. Returns its `Asset` as Rust source.
fn compress(file: &Path, out_dir: &Path) -> Result<String, Box<dyn Error>> {
    println!("cargo::rerun-if-changed={}", file.display());
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let out = std::fs::File::create(out_dir.join(format!("{name}.gz")))?;
    let mut gzip = GzBuilder::new().mtime(0).write(out, Compression::best());
    gzip.write_all(&std::fs::read(file)?)?;
    gzip.finish()?;
    Ok(format!("Asset::new({name:?}, include_bytes!(\"{name}.gz\"))"))
}
