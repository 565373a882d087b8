//! Checks RocksDB's write-ahead log before RocksDB opens it, because RocksDB would silently skip
//! some kinds of damage. Begin with [`mend`].
//!
//! **Torn end.** After a power cut, all synced data are there, but any part of later data may be
//! missing: the end of a file, or a sector in its middle (then full of zeros). Or the end of one
//! file is missing although the next file already has records. RocksDB would continue after such a
//! hole, and apply later writes without the earlier ones. So this module cuts the log at the first
//! record that is incomplete, missing, or out of sequence (each record contains its sequence
//! numbers). Everything after the cut is dropped, including later files.
//!
//! No synced write is dropped unnoticed. `guard` knows how far the log reached, up to one second
//! before the power cut. Also, before RocksDB reports a synced write in a new file, it syncs the
//! previous file and stores its size in the manifest. It compares these sizes when it opens
//! (`track_and_verify_wals_in_manifest`).
//!
//! If only the process was killed, the kernel still has everything that it wrote, so only the last
//! record can be torn.
//!
//! **Damaged header.** A single flipped bit can turn a record's type into that of a recycled log,
//! or make its length reach beyond the file. RocksDB takes both for the end of the file and
//! continues with the next one, which leaves a hole. In the manifest, it would forget a whole table
//! that way. So this module walks through each file from header to header. (Our logs are never
//! recycled.)
//!
//! The format is that of RocksDB's `db/log_format.h`. A file consists of blocks of 32 KiB. A record
//! has one or more fragments. A fragment is a CRC (4 bytes), a length (2), a type (1), and its
//! data. If the rest of a block is too short for a header, it is filled with zeros.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::StoreError;
use super::durable_seq::Promise;

/// The file with the data that the last cut removed, in case somebody wants to examine them.
const TORN: &str = "cut-off.torn";
/// A sector of this size that is full of zeros was never written: our records are mostly text.
const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 32 * 1024;
const HEAD_BYTES: usize = 7;
/// Position of the type in a fragment's header.
const TYPE_AT: usize = 6;
/// Fragment types: a whole record, or the first, a middle or the last fragment of a record.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Types that occur in recycled logs only.
const RECYCLED: [u8; 6] = [5, 6, 7, 8, 11, 131];
/// A record begins with the sequence number of its first write (8 bytes) and the number of its
/// writes (4).
const NUMBERS_BYTES: usize = 12;

/// Checks the manifest and the logs of the database in `folder`, and cuts off what a crash left
/// incomplete. `promise` is the content of the guard file. `first_live` returns the number of the
/// first log that the database still needs.
///
/// # Errors
/// The disk failed, something is damaged, or synced writes are missing.
pub fn mend(
    folder: &Path,
    promise: Option<&Promise>,
    first_live: impl FnOnce() -> Result<u64, StoreError>,
) -> Result<(), StoreError> {
    let failed = |error| StoreError::Io(format!("{}: {error}", folder.display()));
    let after_power_cut = promise.is_none_or(Promise::may_be_older);
    check_manifest(folder, after_power_cut)?;
    let mut logs = logs(folder).map_err(failed)?;
    if after_power_cut && logs.len() > 1 {
        // Logs that the database no longer needs may be missing, which is not a hole.
        let first = first_live()?;
        logs.retain(|(number, _)| *number >= first);
    }
    // The sequence number of the next write, if known.
    let mut next = None;
    for (index, (_, log)) in logs.iter().enumerate() {
        let bytes = fs::read(log).map_err(failed)?;
        let zeros = |sector: &[u8]| sector.len() == SECTOR_BYTES && sector.iter().all(|b| *b == 0);
        let hole = bytes.chunks(SECTOR_BYTES).position(zeros).filter(|_| after_power_cut);
        let written = hole.map_or(bytes.len(), |sector| sector * SECTOR_BYTES);
        let mut expected = next.filter(|_| after_power_cut);
        let end = walk(&bytes[..written], |first, behind| {
            let follows = expected.is_none_or(|expected| expected == first);
            expected = if follows { Some(behind) } else { expected };
            follows
        });
        next = expected.or(next);
        let cut = match end {
            End::Whole => hole.map(|_| written),
            End::Torn(at) => Some(at),
            // The end of the previous log is missing.
            End::Jump(0) if after_power_cut && index > 0 => Some(0),
            End::Jump(at) | End::Bad(at) => {
                return Err(damaged(
                    log,
                    format!("no record that belongs there begins at byte {at}"),
                ));
            }
        };
        let Some(at) = cut else { continue };
        if !after_power_cut && index + 1 < logs.len() {
            return Err(damaged(log, format!("it ends within the record at byte {at}")));
        }
        let promised = promise.map_or(0, |promise| promise.writes);
        if let Some(found) = next.map(|next| next - 1).filter(|found| *found < promised) {
            return Err(StoreError::Lost { promised, found });
        }
        tracing::warn!(
            file = %log.display(), byte = at,
            "a crash left the end of the log incomplete; this part was never synced and is removed"
        );
        return cut_off(folder, &logs[index..], at).map_err(failed);
    }
    Ok(())
}

/// Checks that the files in `folder` have no fragment at which RocksDB would hang. It hangs at a
/// fragment with the type of a recycled log, if the fragments before it have normal types.
///
/// # Errors
/// There is such a fragment. [`disarm`] changes it.
pub fn check_types(folder: &Path) -> Result<(), StoreError> {
    match endless(folder)?.first() {
        Some((file, at)) => Err(damaged(file, format!("byte {at} is no type of our records"))),
        None => Ok(()),
    }
}

/// Corrects the fragments that [`check_types`] complains about. If one bit had flipped, the record
/// can usually be read again. If not, its checksum fails, and RocksDB skips it.
///
/// # Errors
/// The disk failed.
pub fn disarm(folder: &Path) -> Result<(), StoreError> {
    for (path, at) in endless(folder)? {
        let mend = || {
            let mut bytes = fs::read(&path)?;
            bytes[at] &= FULL | FIRST;
            fs::write(&path, bytes)
        };
        mend().map_err(|error| StoreError::Io(format!("{}: {error}", path.display())))?;
    }
    Ok(())
}

/// Returns each fragment that has the type of a recycled log: its file, and the position of the
/// type.
fn endless(folder: &Path) -> Result<Vec<(PathBuf, usize)>, StoreError> {
    let failed = |error| StoreError::Io(format!("{}: {error}", folder.display()));
    let logs = logs(folder).map_err(failed)?.into_iter().map(|(_, log)| log);
    let mut found = Vec::new();
    for path in logs.chain(manifest(folder).map_err(failed)?) {
        // A running node may have deleted the file.
        let Ok(bytes) = fs::read(&path) else { continue };
        for (number, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
            let mut at = 0;
            while let Some(head) = block.get(at..at + HEAD_BYTES) {
                if RECYCLED.contains(&head[TYPE_AT]) {
                    found.push((path.clone(), number * BLOCK_BYTES + at + TYPE_AT));
                }
                at += HEAD_BYTES + usize::from(u16::from_le_bytes([head[4], head[5]]));
            }
        }
    }
    Ok(found)
}

fn damaged(log: &Path, cause: String) -> StoreError {
    StoreError::corrupt("the write-ahead log", format!("{}: {cause}", log.display()))
}

/// Cuts the first of `logs` at byte `at` and empties the others. A copy of the removed data
/// replaces the copy from the last cut.
fn cut_off(folder: &Path, logs: &[(u64, PathBuf)], mut at: usize) -> io::Result<()> {
    let mut torn = File::create(folder.join(TORN))?;
    for (_, log) in logs {
        torn.write_all(&fs::read(log)?[at..])?;
        let file = OpenOptions::new().write(true).open(log)?;
        file.set_len(at as u64)?;
        file.sync_all()?;
        at = 0;
    }
    Ok(())
}

/// Checks the manifest, which has the same format as a log. RocksDB syncs it after every record, so
/// only a power cut can tear it.
fn check_manifest(folder: &Path, after_power_cut: bool) -> Result<(), StoreError> {
    let failed = |error| StoreError::Io(format!("{}: {error}", folder.display()));
    let Some(manifest) = manifest(folder).map_err(failed)? else { return Ok(()) };
    match walk(&fs::read(&manifest).map_err(failed)?, |_, _| true) {
        End::Whole => Ok(()),
        End::Torn(_) if after_power_cut => Ok(()),
        End::Torn(at) | End::Jump(at) | End::Bad(at) => {
            let cause = format!("{}: no whole record at byte {at}", manifest.display());
            Err(StoreError::Corrupt { what: "the database's manifest", cause })
        }
    }
}

/// How the walk through a file ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The file ends after a whole record.
    Whole,
    /// The record that begins at this byte is incomplete, or only zeros follow.
    Torn(usize),
    /// The record that begins at this byte is out of sequence.
    Jump(usize),
    /// The data at this byte cannot be a fragment.
    Bad(usize),
}

/// Walks through all fragments. For each whole record it calls `follows` with the sequence number
/// of the record's first write and the number that must come next. The walk ends if `follows`
/// returns false.
fn walk(bytes: &[u8], mut follows: impl FnMut(u64, u64) -> bool) -> End {
    // The start of a record whose last fragment is still to come, and the record's first bytes.
    let (mut open, mut numbers) = (None, Vec::new());
    let mut at = 0;
    while at < bytes.len() {
        let left = BLOCK_BYTES - at % BLOCK_BYTES;
        if left < HEAD_BYTES {
            at += left;
            continue;
        }
        let begin = open.unwrap_or(at);
        let Some(head) = bytes.get(at..at + HEAD_BYTES) else { return End::Torn(begin) };
        let (length, kind) = (usize::from(u16::from_le_bytes([head[4], head[5]])), head[TYPE_AT]);
        if kind == 0 && length == 0 && bytes[at..].iter().all(|byte| *byte == 0) {
            return End::Torn(begin);
        }
        let fits = match kind {
            FULL | FIRST => open.is_none(),
            MIDDLE | LAST => open.is_some(),
            _ => false,
        };
        if !fits || HEAD_BYTES + length > left {
            return End::Bad(at);
        }
        let body = at + HEAD_BYTES..at + HEAD_BYTES + length;
        at = body.end;
        let Some(body) = bytes.get(body) else { return End::Torn(begin) };
        numbers.extend(body.iter().take(NUMBERS_BYTES - numbers.len()));
        open = Some(begin);
        if matches!(kind, FULL | LAST) {
            if let Some((first, behind)) = writes(&numbers)
                && !follows(first, behind)
            {
                return End::Jump(begin);
            }
            numbers.clear();
            open = None;
        }
    }
    open.map_or(End::Whole, End::Torn)
}

/// Returns the sequence number of a record's first write, and the number after its last write.
fn writes(numbers: &[u8]) -> Option<(u64, u64)> {
    let (first, count) = numbers.split_first_chunk()?;
    let first = u64::from_le_bytes(*first);
    let count = u32::from_le_bytes(count.try_into().ok()?);
    Some((first, first.wrapping_add(u64::from(count))))
}

/// Returns the current manifest, if there is a database. If the file `CURRENT` is damaged, this
/// returns `None`, and RocksDB reports the damage itself.
fn manifest(folder: &Path) -> io::Result<Option<PathBuf>> {
    let current = match fs::read(folder.join("CURRENT")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        current => current?,
    };
    let name = String::from_utf8_lossy(&current).trim().to_owned();
    let manifest = folder.join(&name);
    Ok((name.starts_with("MANIFEST-") && manifest.is_file()).then_some(manifest))
}

/// Returns the logs with their numbers, oldest first.
fn logs(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut logs: Vec<(u64, PathBuf)> = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if path.extension().is_some_and(|extension| extension == "log") {
            logs.extend(number.map(|number| (number, path)));
        }
    }
    logs.sort();
    Ok(logs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::store::durable_seq::boot;

    /// Returns a record of `count` writes, whose first write has the sequence number `first`.
    fn record(first: u64, count: u32, length: u16) -> Vec<u8> {
        let mut record = vec![1, 2, 3, 4];
        record.extend(length.to_le_bytes());
        record.push(FULL);
        record.extend(first.to_le_bytes());
        record.extend(count.to_le_bytes());
        record.resize(HEAD_BYTES + usize::from(length), b'x');
        record
    }

    /// Returns the guard's content after a kill without a reboot.
    fn killed(writes: u64) -> Promise {
        let mut promise = Promise::default();
        (promise.writes, promise.boot) = (writes, boot());
        promise
    }

    /// Mends two logs with these contents, and returns their new contents.
    fn mended(logs: [&[u8]; 2], promise: Option<&Promise>) -> Result<[Vec<u8>; 2], StoreError> {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["000009.log", "000010.log"].map(|name| folder.path().join(name));
        paths.iter().zip(logs).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        let result = mend(folder.path(), promise, || Ok(0));
        let after = paths.map(|path| fs::read(path).unwrap());
        if result.is_err() {
            assert_eq!(after, logs, "a refused log stays unchanged");
        }
        result.map(|()| after)
    }

    #[test]
    fn after_a_power_cut_the_log_ends_at_the_first_hole() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        let (whole, next) = ([&one[..], &two].concat(), record(4, 1, 20));
        assert_eq!(mended([&whole, &next], None).unwrap(), [whole.clone(), next.clone()]);
        let mut with_zeros = whole.clone();
        with_zeros[1024..1536].fill(0);
        for torn in [&whole[..1500], &one, &with_zeros, &[&one[..], &[0; 40]].concat()] {
            assert_eq!(mended([torn, &next], None).unwrap(), [one.clone(), Vec::new()]);
            assert_eq!(mended([&[], torn], None).unwrap(), [Vec::new(), one.clone()]);
        }
        // A missing synced write is an error.
        let mut promise = killed(2);
        promise.boot = None;
        assert!(mended([&one, &next], Some(&promise)).is_ok());
        promise.writes = 3;
        let refused = mended([&whole[..1500], &next], Some(&promise)).unwrap_err();
        assert!(matches!(refused, StoreError::Lost { promised: 3, found: 2 }), "{refused}");
    }

    #[test]
    fn after_a_kill_only_the_last_record_may_be_torn() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        let (whole, next) = ([&one[..], &two].concat(), record(4, 1, 20));
        let promise = killed(2);
        let mended = |logs| mended(logs, Some(&promise));
        assert_eq!(mended([&whole, &next[..9]]).unwrap(), [whole.clone(), Vec::new()]);
        assert!(mended([&whole[..1500], &next]).unwrap_err().is_damage());
        // An older log may be missing if the database does not need it.
        assert!(mended([&one, &next]).is_ok());
    }

    #[test]
    fn what_cannot_be_a_record_is_damage() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        for promise in [None, Some(killed(0))] {
            let refused = |log: &[u8]| {
                let refused = mended([&[], log], promise.as_ref()).unwrap_err();
                assert!(refused.is_damage(), "{refused}");
            };
            for bit in 0..8 {
                let mut flipped = one.clone();
                flipped[6] ^= 1 << bit;
                refused(&flipped);
            }
            refused(&[&two[..], &one].concat());
            refused(&[&one[..], &[0; 40], &[7; 9]].concat());
            refused(&[&one[..], &record(3, 1, 40_000)].concat());
        }
    }

    #[test]
    fn a_manifest_is_torn_by_a_power_cut_only() {
        let folder = tempfile::tempdir().unwrap();
        let whole = record(7, 7, 100);
        let mut recycled = whole.clone();
        recycled[6] = 5;
        let name = "MANIFEST-000005";
        fs::write(folder.path().join("CURRENT"), format!("{name}\n")).unwrap();
        for (bytes, after_kill, after_power_cut) in
            [(&whole[..], true, true), (&whole[..90], false, true), (&recycled, false, false)]
        {
            fs::write(folder.path().join(name), bytes).unwrap();
            let promise = killed(0);
            assert_eq!(mend(folder.path(), Some(&promise), || Ok(0)).is_ok(), after_kill);
            assert_eq!(mend(folder.path(), None, || Ok(0)).is_ok(), after_power_cut);
        }
    }
}
