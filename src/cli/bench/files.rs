//! Loads the covers and secrets for a benchmark into memory.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_ops::load::Corpus;

use super::BenchArgs;
use crate::image::passphrase;
use crate::shared::files::EscapedPath as _;
use crate::shared::files::{self, is_image};

pub(super) fn load_corpus(args: &BenchArgs) -> anyhow::Result<Corpus> {
    files::check_stdin(&[
        ("the passphrase", args.passphrase_file.as_slice()),
        ("a cover", &args.cover),
        ("a secret", &args.secret),
    ])?;
    let passphrase = args.passphrase_file.as_deref().map(passphrase::read).transpose()?;
    let covers = read_all(&args.cover, is_image, files::read_image).context("--cover")?;
    let secrets = read_all(&args.secret, |_| true, files::read).context("--secret")?;
    let largest = |files: &[Vec<u8>]| files.iter().map(Vec::len).max().unwrap_or(0) as u64;
    files::check_size(largest(&covers) + largest(&secrets), FILES_BYTES_MAX)
        .context("--cover and --secret together")?;
    Ok(Corpus {
        covers,
        secrets,
        passphrase: passphrase.map(|passphrase| passphrase.as_str().to_owned()),
        method: args.method,
        bits: args.bits,
    })
}

/// Reads the files in `paths`. A directory expands, non-recursively, to the files that match
/// `filter`.
fn read_all(
    paths: &[PathBuf],
    filter: fn(&Path) -> bool,
    read: fn(&Path, u64) -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut inputs = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut entries = files::list(path)?;
            entries.retain(|file| file.is_file() && filter(file));
            anyhow::ensure!(!entries.is_empty(), "no usable file in directory {}", path.escaped());
            inputs.extend(entries);
        } else {
            inputs.push(path.clone());
        }
    }
    inputs.iter().map(|file| read(file, FILES_BYTES_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_expand_to_sorted_and_filtered_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.png", "a.JPG", "notes.txt"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        std::fs::create_dir(dir.path().join("c.png")).unwrap();
        let paths = [dir.path().to_owned()];
        let covers = read_all(&paths, is_image, files::read).unwrap();
        assert_eq!(covers, [b"a.JPG".to_vec(), b"b.png".to_vec()]);
        assert_eq!(read_all(&paths, |_| true, files::read).unwrap().len(), 3);
        let one = read_all(&[dir.path().join("notes.txt")], is_image, files::read).unwrap();
        assert_eq!(one, [b"notes.txt".to_vec()]);
    }

    #[test]
    fn errors_name_the_unreadable_path() {
        let dir = tempfile::tempdir().unwrap();
        let error =
            |path: PathBuf| format!("{:#}", read_all(&[path], is_image, files::read).unwrap_err());
        assert!(error(dir.path().join("x")).contains("cannot read /"));
        assert!(error(dir.path().to_owned()).contains("no usable file in directory"));
    }
}
