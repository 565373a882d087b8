//! Reads the intact entries from the files of a corrupt store, without RocksDB. Begin with
//! [`carve`].
//!
//! RocksDB's own repair drops a whole table for a bad index block, and a whole batch for one bad
//! bit. This module needs no manifest, index or footer. It tries to parse an entry at every offset,
//! and accepts it if our own checksum of column, key and value matches.
//!
//! | file | entry | RocksDB's source |
//! |---|---|---|
//! | table | varints: shared key bytes, other key bytes, value bytes; other key bytes; value | `block_builder.cc` |
//! | log | tag, column id, varint, key, varint, value | `write_batch.cc` |

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use stegcluster_cluster::store::checksum::intact_value;
use stegcluster_cluster::store::{CarvedEntry, Column, Result, StoreError};

use super::{durable_seq, wal};

/// The tag of a put in the log: `kTypeColumnFamilyValue`.
const PUT_TAG: u8 = 5;
/// Above the size of all our keys. It limits the work for bytes that are not an entry.
const KEY_BYTES_MAX: usize = 1024;
/// RocksDB's sequence numbers have 56 bits.
const SEQUENCE_END: u64 = 1 << 56;

type EntryVisitor<'a> = dyn FnMut(CarvedEntry<'_>) -> Result<()> + 'a;

/// Visits every intact entry in the files of the store in `dir`, and changes nothing. Returns true
/// if the files are known to reach the last synced write. Holds one file in memory at a time.
///
/// # Errors
/// A file cannot be read, or `visit` failed.
pub fn carve(dir: &Path, visit: &mut EntryVisitor<'_>) -> Result<bool> {
    let failed = |path: &Path, error| StoreError::from_io(path, &error);
    let files = |extension| wal::numbered_files(dir, extension).map_err(|error| failed(dir, error));
    let read = |path: &Path| fs::read(path).map_err(|error| failed(path, error));
    let mut last_sequence = 0;
    for (_, path) in files("sst")? {
        carve_table(&read(&path)?, &mut |entry| {
            last_sequence = last_sequence.max(entry.order);
            visit(entry)
        })?;
    }
    // Every entry of a log is newer than all entries of the tables.
    let mut order = SEQUENCE_END;
    let mut has_intact_end = true;
    for (_, path) in files("log")? {
        let log = read(&path)?;
        last_sequence = last_sequence.max(wal::last_sequence(&log));
        has_intact_end = carve_log(&log, &mut order, visit)?;
    }
    if !has_intact_end {
        last_sequence = last_sequence.saturating_sub(1);
    }
    let durable = durable_seq::read(&durable_seq::path_for(dir)).unwrap_or_default();
    let has_last_write = durable.is_some_and(|durable| last_sequence >= durable.writes);
    // A failed start may have mistaken corruption for a torn tail.
    let torn = dir.join(wal::TORN_FILE);
    if !has_last_write && torn.exists() {
        carve_log(&read(&torn)?, &mut order, visit)?;
    }
    Ok(has_last_write)
}

fn carve_table(table: &[u8], visit: &mut EntryVisitor<'_>) -> Result<()> {
    // A key shares a prefix with the key before it. That key has no valid checksum if it belongs to
    // a deletion or a corrupt value. So keep every plausible key, by the offset after its entry.
    let mut unverified: BTreeMap<usize, Vec<Vec<u8>>> = BTreeMap::new();
    let mut intact_key = Vec::new();
    let mut at = 0;
    while at < table.len() {
        let mut rest = &table[at..];
        let previous = unverified.remove(&at).unwrap_or_default();
        at += 1;
        let Some(TableEntry { shared, suffix, stored }) = take_table_entry(&mut rest) else {
            continue;
        };
        let end = table.len() - rest.len();
        let prefixes = previous.iter().chain([&intact_key]).filter_map(|key| key.get(..shared));
        let keys: BTreeSet<_> = prefixes.map(|prefix| [prefix, suffix].concat()).collect();
        for full_key in keys {
            // The key ends with the type (0: deletion, 1: value) and the sequence number.
            let Some((key, trailer @ [0 | 1, ..])) = full_key.split_last_chunk::<8>() else {
                continue;
            };
            if let Some(entry) = verify(key, stored, u64::from_le_bytes(*trailer) >> 8) {
                visit(entry)?;
                intact_key = full_key;
                at = end;
                unverified.clear();
                break;
            }
            unverified.entry(end).or_default().push(full_key);
        }
    }
    Ok(())
}

/// An unverified entry of a table.
struct TableEntry<'a> {
    /// The number of key bytes that it shares with the entry before it.
    shared: usize,
    /// The rest of the key.
    suffix: &'a [u8],
    /// The value with its checksum.
    stored: &'a [u8],
}

fn take_table_entry<'a>(bytes: &mut &'a [u8]) -> Option<TableEntry<'a>> {
    let shared = take_varint(bytes).filter(|size| *size <= KEY_BYTES_MAX)?;
    let suffix_bytes = take_varint(bytes).filter(|size| (1..=KEY_BYTES_MAX).contains(size))?;
    let value_bytes = take_varint(bytes)?;
    let suffix = bytes.split_off(..suffix_bytes)?;
    Some(TableEntry { shared, suffix, stored: bytes.split_off(..value_bytes)? })
}

/// Returns true if the log is empty, or ends with an intact entry.
fn carve_log(log: &[u8], order: &mut u64, visit: &mut EntryVisitor<'_>) -> Result<bool> {
    let joined = wal::join_fragments(log);
    let mut rest = &joined[..];
    let mut has_intact_end = joined.is_empty();
    while let Some(tag) = rest.iter().position(|byte| *byte == PUT_TAG) {
        rest = &rest[tag + 1..];
        let mut after = rest;
        if let Some(entry) = take_log_entry(&mut after, *order) {
            visit(entry)?;
            rest = after;
            *order += 1;
            has_intact_end = after.is_empty();
        }
    }
    Ok(has_intact_end)
}

fn take_log_entry<'a>(bytes: &mut &'a [u8], order: u64) -> Option<CarvedEntry<'a>> {
    let _column_id = bytes.split_off_first()?;
    let key_bytes = take_varint(bytes).filter(|size| *size <= KEY_BYTES_MAX)?;
    let key = bytes.split_off(..key_bytes)?;
    let value_bytes = take_varint(bytes)?;
    verify(key, bytes.split_off(..value_bytes)?, order)
}

/// Returns the entry if its checksum matches for some column.
fn verify<'a>(key: &'a [u8], stored: &'a [u8], order: u64) -> Option<CarvedEntry<'a>> {
    Column::ALL.into_iter().find_map(|column| {
        Some(CarvedEntry { column, key, value: intact_value(column, key, stored)?, order })
    })
}

/// Reads an unsigned LEB128 number of up to 28 bits.
fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use stegcluster_cluster::store::{Batch, Disk, Store as _, WatchedStore, WriteDurability};
    use stegcluster_types::Digest;

    use super::*;
    use crate::rocks::RocksStore;

    #[test]
    fn corruption_costs_only_nearby_entries() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        let (mut batch, mut expected) = (Batch::default(), BTreeMap::new());
        for number in 0..=255 {
            let key = format!("r{}", Digest::sha256(&[number])).into_bytes();
            if number % 2 == 0 {
                batch.delete(Column::Ledger, key);
            } else {
                batch.put(Column::Ledger, key.clone(), key.repeat(5));
                expected.insert(key.clone(), key.repeat(5));
            }
        }
        let open = || WatchedStore::new(RocksStore::open(&dir).unwrap(), Disk::default());
        open().write(batch, WriteDurability::Synced).unwrap();
        // A flip in a table's key also costs the keys in its block that share the prefix.
        for (extension, lost_max) in [("log", 1), ("sst", 12)] {
            let (_, path) = wal::numbered_files(&dir, extension).unwrap().pop().unwrap();
            let intact = fs::read(&path).unwrap();
            let lost = |bytes: &[u8]| {
                fs::write(&path, bytes).unwrap();
                let mut missing = expected.clone();
                let has_last_write = carve(&dir, &mut |entry| {
                    assert_eq!(missing.remove(entry.key).as_deref(), Some(entry.value));
                    Ok(())
                });
                (missing.len(), has_last_write.unwrap())
            };
            for at in (0..80).step_by(3).chain((80..intact.len()).step_by(1999)) {
                let mut flipped = intact.clone();
                flipped[at] ^= 1 << (at % 8);
                assert!(lost(&flipped).0 <= lost_max, "{extension}, byte {at}");
            }
            if extension == "log" {
                assert_eq!(lost(&[&intact[..intact.len() - 1], b"!"].concat()), (1, false));
            }
            assert_eq!(lost(&intact[..20]), (expected.len(), false));
            assert_eq!(lost(&intact), (0, true), "{extension}");
            // Reopening moves the entries from the log into a table.
            drop(open());
        }
    }
}
