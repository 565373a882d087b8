//! An ordered key-value store with point reads, range scans and atomic batches.
//!
//! [`Store`] has two implementations: RocksDB in the server crate, and memory for tests and
//! simulations. Both are independent of Raft and the ledger. Begin with the traits [`Reader`] and
//! [`Store`].

mod checksum;
mod disk;
mod log_writer;
mod memory;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_config::datadir::is_disk_full;

pub use disk::{Disk, FreeSpace, WatchedStore};
pub use log_writer::LogWriter;
pub use memory::MemoryStore;

/// The result of a store operation.
pub type Result<T> = std::result::Result<T, StoreError>;

/// Why the store failed.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StoreError {
    #[error("the disk failed: {0}")]
    Io(String),
    /// The disk is full. It is unknown how much of the write reached it.
    #[error("the disk is full: {0}")]
    Full(String),
    #[error("the data directory's store is locked by another process: {0}")]
    Locked(String),
    #[error("{what} in the store is corrupt: {cause}")]
    Corrupt { what: &'static str, cause: String },
    /// The store is readable, but writes that were on stable storage are missing.
    #[error(
        "the store holds {found} writes, and {expected} were on stable storage: the last writes \
         are lost"
    )]
    Lost { expected: u64, found: u64 },
    /// A file of the open store is no longer in its place. Reads still work, but a restart would
    /// not find what was written.
    #[error("{} was deleted or replaced", file.display())]
    Missing { file: PathBuf },
}

impl StoreError {
    /// Returns true if data is corrupt or lost, so that a retry cannot help.
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Lost { .. })
    }

    /// Creates the error for a failed operation on the file or directory `path`.
    pub fn from_io(path: &Path, cause: &std::io::Error) -> Self {
        let text = format!("{}: {cause}", path.display());
        if is_disk_full(cause) { Self::Full(text) } else { Self::Io(text) }
    }

    /// Creates the error for a value that cannot be decoded.
    pub fn corrupt(what: &'static str, cause: impl std::fmt::Display) -> Self {
        Self::Corrupt { what, cause: cause.to_string() }
    }
}

impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Full(_) => Self::new(std::io::ErrorKind::StorageFull, error),
            _ => Self::other(error),
        }
    }
}

/// A separate key space, sorted by key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Column {
    /// Raft log entries by index.
    Log,
    /// Raft's vote and log positions, and the ledger's metadata.
    Meta,
    /// Ledger records, and their index by digest.
    Ledger,
    /// Unused. The format requires it, and the server's `old_data` reads what is left here.
    Journal,
}

impl Column {
    /// Every column.
    pub const ALL: [Self; 4] = [Self::Log, Self::Meta, Self::Ledger, Self::Journal];

    /// Returns the name of the RocksDB column family.
    pub fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Meta => "meta",
            Self::Ledger => "ledger",
            Self::Journal => "journal",
        }
    }
}

/// A change to one key, or to a range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOp {
    /// Sets the value of one key.
    Put {
        /// The key space of `key`.
        column: Column,
        /// The key, which need not exist yet.
        key: Vec<u8>,
        /// Replaces any earlier value.
        value: Vec<u8>,
    },
    /// Deletes one key.
    Delete {
        /// The key space of `key`.
        column: Column,
        /// The key, which need not exist.
        key: Vec<u8>,
    },
    /// Deletes all keys in a range.
    DeleteRange {
        /// The key space of the range.
        column: Column,
        /// The start of the range, inclusive.
        from: Vec<u8>,
        /// The end of the range, exclusive.
        to: Vec<u8>,
    },
}

/// Changes that are applied atomically and in order.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    writes: Vec<WriteOp>,
}

impl Batch {
    /// Sets `key` to `value`.
    pub fn put(&mut self, column: Column, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.writes.push(WriteOp::Put { column, key: key.into(), value: value.into() });
    }

    /// Puts `value` as JSON. `what` names it in the error.
    pub fn put_json<T: Serialize>(
        &mut self,
        column: Column,
        key: impl Into<Vec<u8>>,
        what: &'static str,
        value: &T,
    ) -> Result<()> {
        self.put(column, key, encode(what, value)?);
        Ok(())
    }

    /// Deletes `key`, if it exists.
    pub fn delete(&mut self, column: Column, key: impl Into<Vec<u8>>) {
        self.writes.push(WriteOp::Delete { column, key: key.into() });
    }

    /// Deletes the keys in `from..to`.
    pub fn delete_range(
        &mut self,
        column: Column,
        from: impl Into<Vec<u8>>,
        to: impl Into<Vec<u8>>,
    ) {
        self.writes.push(WriteOp::DeleteRange { column, from: from.into(), to: to.into() });
    }

    /// Appends the changes of `other`.
    pub fn extend(&mut self, other: Self) {
        self.writes.extend(other.writes);
    }

    /// Returns true if the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns the changes, in order.
    pub fn into_writes(self) -> Vec<WriteOp> {
        self.writes
    }

    /// Replaces each value with `change(column, key, value)`.
    fn map_values(mut self, change: impl Fn(Column, &[u8], &[u8]) -> Vec<u8>) -> Self {
        for write in &mut self.writes {
            if let WriteOp::Put { column, key, value } = write {
                *value = change(*column, key, value);
            }
        }
        self
    }
}

/// The durability that a write has when it returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteDurability {
    /// This write and all earlier writes are on stable storage.
    Synced,
    /// In the page cache: the write survives a crash of the process, but not a power cut. It
    /// becomes durable with the next synced write. Writes always become durable in order.
    Buffered,
}

/// Called for each key and value of a scan. `Break` ends the scan.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A [`Visitor`] that may fail: see [`try_scan`].
pub type TryVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>> + 'a;

/// Read access. Each call sees a consistent state. All calls may block on the disk.
pub trait Reader {
    /// Returns the value of `key`, or `None` if it does not exist.
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Visits the keys in `from..to` in ascending order.
    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()>;
}

/// A store with write access and snapshots.
pub trait Store: Reader + Send + Sync + 'static {
    /// Applies `batch` atomically.
    ///
    /// # Errors
    /// The disk failed. It is unknown what reached it, so the caller must not acknowledge anything
    /// that depends on this write.
    fn write(&self, batch: Batch, durability: WriteDurability) -> Result<()>;

    /// Calls `read` with a snapshot of the store, which later writes do not change.
    fn view(&self, read: &mut dyn FnMut(&dyn Reader) -> Result<()>) -> Result<()>;

    /// Rewrites the store's files without the values that were deleted or overwritten before this
    /// call. Returns false if a running [`Self::view`] still needs them, or if another compaction
    /// is running. A store without files has nothing to do.
    fn compact(&self) -> Result<bool> {
        Ok(true)
    }

    /// Returns the most free space that [`Self::compact`] needs, in bytes.
    fn compaction_bytes(&self) -> Result<u64> {
        Ok(0)
    }

    /// Checks that a restart would find the store's files. A store without files always passes.
    fn check_files(&self) -> Result<()> {
        Ok(())
    }
}

/// Returns `value` as JSON. `what` names it in the error.
pub fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| StoreError::corrupt(what, error))
}

/// Parses a stored JSON value. `what` names it in the error.
pub fn decode<T: DeserializeOwned>(what: &'static str, json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|error| StoreError::corrupt(what, error))
}

/// Reads a value that [`Batch::put_json`] wrote.
pub fn load<T: DeserializeOwned>(
    reader: &dyn Reader,
    column: Column,
    key: &[u8],
    what: &'static str,
) -> Result<Option<T>> {
    reader.get(column, key)?.map(|json| decode(what, &json)).transpose()
}

/// Like [`Reader::scan`], but the first error from `visit` ends the scan and is returned.
pub fn try_scan(
    reader: &dyn Reader,
    column: Column,
    from: &[u8],
    to: &[u8],
    visit: &mut TryVisitor<'_>,
) -> Result<()> {
    let mut failed = Ok(());
    reader.scan(column, from, to, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Err(error);
            ControlFlow::Break(())
        })
    })?;
    failed
}

/// Returns the smallest key that is greater than all keys with this `prefix`, or `None` if there is
/// none.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_is_the_exclusive_upper_bound() {
        assert_eq!(prefix_end(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(prefix_end(&[1, 255]), Some(vec![2]));
        assert_eq!(prefix_end(&[255, 255]), None);
    }
}
