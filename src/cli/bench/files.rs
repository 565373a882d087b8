//! Reads covers and secrets from files and folders before the load begins.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;

use super::BenchArgs;
use crate::cli::embed::passphrase;
use crate::cli::files::{self, is_picture};
use crate::tools::load::Material;

pub(super) fn material(args: &BenchArgs) -> anyhow::Result<Material> {
    let covers = read_all(&args.cover, is_picture).context("--cover")?;
    let secrets = read_all(&args.secret, |_| true).context("--secret")?;
    Ok(Material {
        covers: Arc::new(covers),
        secrets: Arc::new(secrets),
        passphrase: passphrase(args.passphrase_file.as_ref())?.map(|text| text.to_string()),
        method: args.method,
        bits: args.bits,
    })
}

/// Reads the files in `paths`. For a folder, reads its files that are `wanted`, sorted by name, but
/// not its subfolders.
fn read_all(paths: &[PathBuf], wanted: fn(&Path) -> bool) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut named = Vec::new();
    for path in paths {
        if path.is_dir() {
            let mut found = files::list(path, false, wanted)?;
            found.retain(|file| file.is_file());
            anyhow::ensure!(!found.is_empty(), "no such file in folder {}", path.display());
            named.extend(found);
        } else {
            named.push(path.clone());
        }
    }
    named.iter().map(|file| files::read(file)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_give_their_files_in_order_and_covers_only_pictures() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["b.png", "a.JPG", "notes.txt"] {
            std::fs::write(folder.path().join(name), name).unwrap();
        }
        std::fs::create_dir(folder.path().join("c.png")).unwrap();
        let paths = [folder.path().to_owned()];
        let covers = read_all(&paths, is_picture).unwrap();
        assert_eq!(covers, [b"a.JPG".to_vec(), b"b.png".to_vec()]);
        assert_eq!(read_all(&paths, |_| true).unwrap().len(), 3);
        let one = read_all(&[folder.path().join("notes.txt")], is_picture).unwrap();
        assert_eq!(one, [b"notes.txt".to_vec()]);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let refused = |path: PathBuf| format!("{:#}", read_all(&[path], is_picture).unwrap_err());
        assert!(refused(folder.path().join("x")).contains("cannot read /"));
        assert!(refused(folder.path().to_owned()).contains("no such file in folder"));
    }
}
