//! The data directory's files on a simulated disk. There is no locking, because the simulation runs
//! only one process per directory.

use std::io;
use std::path::Path;

use stegcluster_platform::sim::disk;

use super::error::{DataDirError, io_error};

#[derive(Debug)]
pub struct Lock;

/// Stands in for opening and locking the directory.
pub fn open_dir(path: &Path) -> Result<Lock, DataDirError> {
    disk::check().map_err(io_error("create data directory", path))?;
    Ok(Lock)
}

pub use open_dir as lock;

pub fn lock_holder(_dir: &Path) -> Option<String> {
    None
}

pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    disk::read_file(path)
}

pub fn replace(dir: &Path, file: &str, bytes: Vec<u8>) -> io::Result<()> {
    disk::replace_file(&dir.join(file), bytes)
}

pub fn sync_dir(dir: &Path) -> Result<(), DataDirError> {
    disk::check().map_err(io_error("sync", dir))
}
