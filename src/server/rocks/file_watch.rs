//! Notices that the files of an open store were deleted or replaced.
//!
//! RocksDB keeps its files open, so its writes and fsyncs still succeed after that. But a restart
//! would not find them.
//!
//! Only a missing or different file counts. Other errors, such as too many open files, prove
//! nothing, and are ignored.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use stegcluster_cluster::store::{Result, StoreError};

use super::durable_seq;
use super::wal::numbered_files;

/// How many bytes at the end of the log are compared, to notice that it was overwritten in place.
const TAIL_BYTES: u64 = 64;

/// Checks that the paths of a store still lead to the files that it has open.
pub struct FileWatch {
    dir: OpenFile,
    seq_file: OpenFile,
    log: Mutex<CurrentLog>,
}

/// A file or directory. It is kept open, so that no other file can get its inode number.
struct OpenFile {
    path: PathBuf,
    file: File,
    /// The device and inode numbers.
    id: (u64, u64),
}

/// The write-ahead log file that receives the writes.
struct CurrentLog {
    number: u64,
    open: OpenFile,
    /// Its length at the last check.
    bytes: u64,
    /// Its last bytes at the last call of [`CurrentLog::check_tail`], and their position.
    tail: Vec<u8>,
    tail_offset: u64,
}

impl FileWatch {
    /// Starts watching the store in `dir`, which must be open for writing.
    pub fn new(dir: &Path) -> io::Result<Self> {
        let (number, path) = numbered_files(dir, "log")?.pop().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self {
            dir: OpenFile::open(dir.to_owned())?,
            seq_file: OpenFile::open(durable_seq::path_for(dir))?,
            log: Mutex::new(CurrentLog::open(number, path)?),
        })
    }

    /// Checks that a restart would find the last write. This usually takes one `stat` call.
    pub fn check_last_write(&self) -> Result<()> {
        let mut log = self.log.lock();
        if log.check_length().is_ok_and(|has_grown| has_grown) {
            return Ok(());
        }
        self.check_log(&mut log)
    }

    /// Checks the directory, the log, the manifest and the sequence file.
    pub fn check_all(&self) -> Result<()> {
        {
            let mut log = self.log.lock();
            self.check_log(&mut log)?;
            log.check_tail()?;
        }
        self.seq_file.length()?;
        let current = self.dir.path.join("CURRENT");
        require(&current)?;
        let manifest = || Some(self.dir.path.join(std::fs::read_to_string(&current).ok()?.trim()));
        match manifest() {
            // RocksDB may have switched to a new manifest meanwhile.
            Some(file) if is_absent(&file) && manifest().as_ref() == Some(&file) => {
                Err(StoreError::Missing { file })
            }
            _ => Ok(()),
        }
    }

    /// Checks `log`, or replaces it if RocksDB has begun a newer one.
    fn check_log(&self, log: &mut CurrentLog) -> Result<()> {
        // RocksDB deletes a log only after it has created the next one. So look for that last.
        let checked = log.check_length().map(drop);
        self.dir.length()?;
        let Ok(mut logs) = numbered_files(&self.dir.path, "log") else { return Ok(()) };
        match logs.pop() {
            Some((number, path)) if number > log.number => {
                if let Ok(newer) = CurrentLog::open(number, path) {
                    *log = newer;
                }
                Ok(())
            }
            _ => checked,
        }
    }
}

impl OpenFile {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path)?;
        Ok(Self { id: file_id(&file.metadata()?), file, path })
    }

    fn missing(&self) -> StoreError {
        StoreError::Missing { file: self.path.clone() }
    }

    /// Returns the file's length if it is known, or an error if the path no longer leads to it.
    fn length(&self) -> Result<Option<u64>> {
        // Some file systems renumber an open file, so confirm a difference.
        let is_same = |id| id == self.id || self.file.metadata().is_ok_and(|it| file_id(&it) == id);
        match self.path.metadata() {
            Ok(found) if is_same(file_id(&found)) => Ok(Some(found.len())),
            Err(error) if !means_absent(&error) => Ok(None),
            _ => Err(self.missing()),
        }
    }
}

impl CurrentLog {
    fn open(number: u64, path: PathBuf) -> io::Result<Self> {
        Ok(Self { number, open: OpenFile::open(path)?, bytes: 0, tail: Vec::new(), tail_offset: 0 })
    }

    /// Returns true if the log has grown since the last call.
    fn check_length(&mut self) -> Result<bool> {
        let bytes = self.open.length()?.unwrap_or(self.bytes);
        if bytes < self.bytes {
            return Err(self.open.missing());
        }
        Ok(std::mem::replace(&mut self.bytes, bytes) < bytes)
    }

    /// Checks that the log was only appended to. `cp` keeps the inode of a file that it overwrites,
    /// and RocksDB's next write restores the length.
    fn check_tail(&mut self) -> Result<()> {
        let read = |offset: u64, bytes: usize| {
            let mut buffer = vec![0; bytes];
            self.open.file.read_exact_at(&mut buffer, offset).ok().map(|()| buffer)
        };
        if read(self.tail_offset, self.tail.len()).is_some_and(|found| found != self.tail) {
            return Err(self.open.missing());
        }
        let offset = self.bytes.saturating_sub(TAIL_BYTES);
        if let Some(tail) = read(offset, (self.bytes - offset) as usize) {
            self.tail = tail;
            self.tail_offset = offset;
        }
        Ok(())
    }
}

/// Checks that `file` exists.
pub fn require(file: &Path) -> Result<()> {
    if is_absent(file) { Err(StoreError::Missing { file: file.to_owned() }) } else { Ok(()) }
}

/// Returns true if `file` is known not to exist, or to be shorter than `bytes`.
pub fn is_absent_or_truncated(file: &Path, bytes: u64) -> bool {
    file.metadata().map_or_else(|error| means_absent(&error), |metadata| metadata.len() < bytes)
}

/// Returns true if `file` is known not to exist.
fn is_absent(file: &Path) -> bool {
    file.metadata().is_err_and(|error| means_absent(&error))
}

fn file_id(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn means_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | NotADirectory | StaleNetworkFileHandle)
}
