//! Records which protections a data directory has had, so that a forgotten flag cannot remove one.
//! Begin with [`check_protection`].
//!
//! Each protection is an empty file, such as `requires-tokens`. So the record has no content that
//! could be corrupt, version 0.2.0 ignores it, and neither a quarantine nor `recover` touches it.

use std::fs::{self, File};
use std::path::Path;

use super::{DataDirError, Result, files, io_error};

/// A setting that keeps strangers away from a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    Certificates,
    ConfiguredSecret,
    Tokens,
}

impl Protection {
    const ALL: [Self; 3] = [Self::Certificates, Self::ConfiguredSecret, Self::Tokens];

    fn file(self) -> &'static str {
        match self {
            Self::Certificates => "requires-certificates",
            Self::ConfiguredSecret => "requires-secret-file",
            Self::Tokens => "requires-tokens",
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Self::Certificates => "--tls-dir",
            Self::ConfiguredSecret => "--cluster-secret-file",
            Self::Tokens => "--tokens",
        }
    }

    /// Lists the flags of `serve` that turn `protections` on.
    pub(super) fn flags(protections: &[Self]) -> String {
        protections.iter().map(|protection| protection.flag()).collect::<Vec<_>>().join(" and ")
    }
}

/// Checks that `configured` has every protection that `dir` has recorded. Blocks on the disk.
///
/// # Errors
/// [`DataDirError::LessProtection`]. Other problems are left to the code that opens the directory.
pub fn check_protection(dir: &Path, configured: &[Protection]) -> Result<()> {
    let mut missing = Vec::from(Protection::ALL);
    missing.retain(|it| !configured.contains(it) && dir.join(it.file()).exists());
    if missing.is_empty() {
        return Ok(());
    }
    Err(DataDirError::LessProtection { path: dir.to_owned(), missing })
}

/// Makes `configured` the recorded protections of the locked directory `dir`, durably. Blocks on
/// the disk.
///
/// # Errors
/// The disk failed.
pub fn record_protection(dir: &Path, configured: &[Protection]) -> Result<()> {
    for protection in Protection::ALL {
        let file = dir.join(protection.file());
        match (configured.contains(&protection), file.exists()) {
            (true, false) => File::create(&file).map(drop).map_err(io_error("create", &file))?,
            (false, true) => fs::remove_file(&file).map_err(io_error("delete", &file))?,
            (true, true) | (false, false) => continue,
        }
        files::sync_dir(dir)?;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::super::{DataDir, Identity, QuarantinedDir};
    use super::*;

    #[test]
    fn each_protection_is_required_until_the_record_is_lowered() {
        let dir = tempfile::tempdir().unwrap();
        check_protection(dir.path(), &[]).unwrap();
        for forgotten in Protection::ALL {
            record_protection(dir.path(), &Protection::ALL).unwrap();
            let mut rest = Vec::from(Protection::ALL);
            rest.retain(|protection| *protection != forgotten);
            let error = check_protection(dir.path(), &rest).unwrap_err().to_string();
            assert!(error.contains(&format!("last ran with {}, ", forgotten.flag())), "{error}");
            record_protection(dir.path(), &rest).unwrap();
            check_protection(dir.path(), &rest).unwrap();
            check_protection(dir.path(), &Protection::ALL).unwrap();
        }
    }

    #[test]
    fn record_survives_a_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        let identity: Identity =
            DataDir::open(dir.path(), &"n1".parse().unwrap()).unwrap().identity();
        record_protection(dir.path(), &[Protection::Tokens]).unwrap();
        let mut quarantine = QuarantinedDir::open(dir.path(), "a bad block").unwrap();
        quarantine.set_new_identity(identity).unwrap();
        quarantine.finish().unwrap();
        assert!(check_protection(dir.path(), &[]).is_err());
    }
}
