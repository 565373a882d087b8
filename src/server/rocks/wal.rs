//! Checks RocksDB's write-ahead log before RocksDB opens it, because RocksDB would silently skip
//! some kinds of corruption.
//!
//! **Torn tail.** After a power cut, any unsynced data may be missing: the end of a file, a sector
//! in its middle (read as zeros), or the end of an older file although the next has records.
//! RocksDB would continue after such a hole, and apply later writes without the earlier ones. This
//! module truncates the log at the first record that is incomplete, missing or out of sequence, and
//! empties later files.
//!
//! Two checks detect the loss of synced writes. First, the log must reach the sequence number in
//! `durable_seq`, which is at most one second out of date. Second, RocksDB stores the size of each
//! finished and synced log file in its manifest, and verifies these sizes on opening
//! (`track_and_verify_wals_in_manifest`).
//!
//! If only the process was killed, the kernel still has everything that it wrote, so only the last
//! record can be torn.
//!
//! **Corrupt header.** One flipped bit can give a record a recycled-log type, or a length beyond
//! the end of the file. RocksDB treats both as the end of the file and continues with the next,
//! which leaves a hole. In the manifest, that loses a whole table. This module therefore validates
//! every header. Our logs are never recycled.
//!
//! The format is that of RocksDB's `db/log_format.h`. A file consists of blocks of 32 KiB. A record
//! has one or more fragments. A fragment is a CRC (4 bytes), a length (2), a type (1), and its
//! data. If the rest of a block is too short for a header, it is filled with zeros.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use stegcluster_cluster::store::{Result, StoreError};

use super::durable_seq::{DurableSeq, manifest};

/// The file that preserves the bytes last truncated from the log, for inspection.
pub const TORN_FILE: &str = "cut-off.torn";
/// An all-zero sector is treated as unwritten, since records are mostly text.
const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 32 * 1024;
const HEADER_BYTES: usize = 7;
/// Position of the type in a fragment's header.
const TYPE_OFFSET: usize = 6;
/// Fragment types: a whole record, or the first, a middle or the last fragment of a record.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Fragment types that RocksDB writes only when it reuses (recycles) log files. We never enable
/// that option.
const RECYCLED: [u8; 6] = [5, 6, 7, 8, 11, 131];
/// A record begins with the sequence number of its first write (8 bytes) and the number of its
/// writes (4).
const BATCH_HEADER_BYTES: usize = 12;

/// Validates the manifest and the logs in `dir`, and truncates a torn tail. `durable` comes from
/// the sequence file. `first_live` returns the number of the oldest log that is still needed.
/// `stored_writes` returns the number of writes in the logs and tables, and changes nothing.
///
/// # Errors
/// The disk failed, something is corrupt, or synced writes are missing.
pub fn recover(
    dir: &Path,
    durable: Option<&DurableSeq>,
    first_live: impl FnOnce() -> Result<u64>,
    stored_writes: impl FnOnce() -> Result<u64>,
) -> Result<()> {
    let LogEnd { writes, torn } = check(dir, durable, first_live)?;
    let expected = durable.map_or(0, |durable| durable.writes);
    if writes < expected {
        // The tables may have these writes. Find out before anything changes the files.
        let found = stored_writes()?;
        if found < expected {
            return Err(StoreError::Lost { expected, found });
        }
    }
    let Some(TornTail { logs, at }) = torn else { return Ok(()) };
    tracing::warn!(
        file = %logs[0].1.display(), byte = at,
        "a crash left the end of the log incomplete; this part was never synced and is removed"
    );
    truncate(dir, &logs, at).map_err(|error| StoreError::from_io(dir, &error))
}

/// Where the complete records of the log end.
struct LogEnd {
    /// The sequence number of the last write, or 0 if the log has none.
    writes: u64,
    torn: Option<TornTail>,
}

/// The unsynced end of the log: from byte `at` of the first file to the end of the last file.
struct TornTail {
    logs: Vec<(u64, PathBuf)>,
    at: usize,
}

/// Like [`recover`], but changes nothing, and reads only the logs and the manifest.
fn check(
    dir: &Path,
    durable: Option<&DurableSeq>,
    first_live: impl FnOnce() -> Result<u64>,
) -> Result<LogEnd> {
    let failed = |error| StoreError::from_io(dir, &error);
    let after_power_cut = durable.is_none_or(DurableSeq::may_be_stale);
    check_manifest(dir, durable)?;
    let mut logs = numbered_files(dir, "log").map_err(failed)?;
    if after_power_cut && logs.len() > 1 {
        // Skip obsolete logs. RocksDB may have deleted some of them, leaving harmless gaps in the
        // sequence numbers.
        let first = first_live()?;
        logs.retain(|(number, _)| *number >= first);
    }
    // The sequence number of the next write, if known.
    let mut next: Option<u64> = None;
    let mut torn = None;
    for (index, (_, log)) in logs.iter().enumerate() {
        let bytes = fs::read(log).map_err(failed)?;
        let zeros = |sector: &[u8]| sector.len() == SECTOR_BYTES && sector.iter().all(|b| *b == 0);
        let hole = if after_power_cut { bytes.chunks(SECTOR_BYTES).position(zeros) } else { None };
        let written = hole.map_or(bytes.len(), |sector| sector * SECTOR_BYTES);
        let mut want = if after_power_cut { next } else { None };
        let end = scan(&bytes[..written], |first, next_seq| {
            let follows = want.is_none_or(|want| want == first);
            want = if follows { Some(next_seq) } else { want };
            follows
        });
        next = want.or(next);
        let truncate_at = match end {
            ScanEnd::Clean => hole.map(|_| written),
            ScanEnd::Torn(at) => Some(at),
            // The end of the previous log is missing.
            ScanEnd::SequenceGap(0) if after_power_cut && index > 0 => Some(0),
            ScanEnd::SequenceGap(at) | ScanEnd::Invalid(at) => {
                return Err(corrupt(
                    log,
                    format!("invalid or out-of-sequence record at byte {at}"),
                ));
            }
        };
        let Some(at) = truncate_at else { continue };
        if !after_power_cut && index + 1 < logs.len() {
            return Err(corrupt(log, format!("it ends within the record at byte {at}")));
        }
        let expected = durable.map_or(0, |durable| durable.writes);
        if let Some(found) = next.map(|next| next - 1).filter(|found| *found < expected) {
            return Err(StoreError::Lost { expected, found });
        }
        torn = Some(TornTail { logs: logs[index..].to_vec(), at });
        break;
    }
    Ok(LogEnd { writes: next.map_or(0, |next| next.saturating_sub(1)), torn })
}

/// Checks that no fragment in `dir` has a recycled-log type. RocksDB hangs if such a fragment
/// follows normal ones.
pub fn check_types(dir: &Path) -> Result<()> {
    let failed = |error| StoreError::from_io(dir, &error);
    let logs = numbered_files(dir, "log").map_err(failed)?.into_iter().map(|(_, log)| log);
    for path in logs.chain(manifest(dir).map(|(name, _)| dir.join(name))) {
        // A running node may have deleted the file.
        let Ok(bytes) = fs::read(&path) else { continue };
        if fragment_types(&bytes).any(|kind| RECYCLED.contains(&kind)) {
            return Err(corrupt(&path, "a record has an invalid type".to_owned()));
        }
    }
    Ok(())
}

/// Returns the type of each fragment, without validation.
fn fragment_types(log: &[u8]) -> impl Iterator<Item = u8> {
    log.chunks(BLOCK_BYTES).flat_map(|mut block| {
        std::iter::from_fn(move || {
            let (header, rest) = block.split_first_chunk::<HEADER_BYTES>()?;
            let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
            block = rest.get(length..).unwrap_or_default();
            Some(header[TYPE_OFFSET])
        })
    })
}

fn corrupt(log: &Path, cause: String) -> StoreError {
    StoreError::corrupt("the write-ahead log", format!("{}: {cause}", log.display()))
}

/// Truncates the first of `logs` at byte `at` and empties the others. Overwrites [`TORN_FILE`] with
/// the removed data.
fn truncate(dir: &Path, logs: &[(u64, PathBuf)], mut at: usize) -> io::Result<()> {
    let mut torn = File::create(dir.join(TORN_FILE))?;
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
fn check_manifest(dir: &Path, durable: Option<&DurableSeq>) -> Result<()> {
    let Some((name, _)) = manifest(dir) else { return Ok(()) };
    let path = dir.join(&name);
    let failed = |error| StoreError::from_io(&path, &error);
    let bytes = fs::read(&path).map_err(failed)?;
    let (end, is_valid) = match scan(&bytes, |_, _| true) {
        ScanEnd::Clean => (bytes.len(), true),
        ScanEnd::Torn(at) => (at, durable.is_none_or(DurableSeq::may_be_stale)),
        ScanEnd::SequenceGap(at) | ScanEnd::Invalid(at) => (at, false),
    };
    let synced = durable.and_then(|durable| durable.manifest.as_ref());
    if is_valid && synced.is_none_or(|(synced, size)| *synced != name || end as u64 >= *size) {
        return Ok(());
    }
    let cause = format!("{}: no complete record at byte {end}", path.display());
    Err(StoreError::Corrupt { what: "the database's manifest", cause })
}

/// How the scan of a log file ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanEnd {
    /// The file ends after a whole record.
    Clean,
    /// The record that begins at this byte is incomplete, or only zeros follow.
    Torn(usize),
    /// The record that begins at this byte is out of sequence.
    SequenceGap(usize),
    /// The data at this byte cannot be a fragment.
    Invalid(usize),
}

/// Scans all fragments, and calls `follows` with the half-open sequence range of each complete
/// record. Stops if `follows` returns false.
fn scan(bytes: &[u8], mut follows: impl FnMut(u64, u64) -> bool) -> ScanEnd {
    // The offset of the current, unfinished record.
    let mut open = None;
    // The leading bytes of that record.
    let mut batch_header = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let left = BLOCK_BYTES - at % BLOCK_BYTES;
        if left < HEADER_BYTES {
            at += left;
            continue;
        }
        let begin = open.unwrap_or(at);
        let Some(header) = bytes.get(at..at + HEADER_BYTES) else { return ScanEnd::Torn(begin) };
        let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
        let kind = header[TYPE_OFFSET];
        if kind == 0 && length == 0 && bytes[at..].iter().all(|byte| *byte == 0) {
            return ScanEnd::Torn(begin);
        }
        let fits = match kind {
            FULL | FIRST => open.is_none(),
            MIDDLE | LAST => open.is_some(),
            _ => false,
        };
        if !fits || HEADER_BYTES + length > left {
            return ScanEnd::Invalid(at);
        }
        let body = at + HEADER_BYTES..at + HEADER_BYTES + length;
        at = body.end;
        let Some(body) = bytes.get(body) else { return ScanEnd::Torn(begin) };
        batch_header.extend(body.iter().take(BATCH_HEADER_BYTES - batch_header.len()));
        open = Some(begin);
        if matches!(kind, FULL | LAST) {
            if let Some((first, next_seq)) = sequence_range(&batch_header)
                && !follows(first, next_seq)
            {
                return ScanEnd::SequenceGap(begin);
            }
            batch_header.clear();
            open = None;
        }
    }
    open.map_or(ScanEnd::Clean, ScanEnd::Torn)
}

/// Returns the half-open range of sequence numbers in a record.
fn sequence_range(batch_header: &[u8]) -> Option<(u64, u64)> {
    let (first, count) = batch_header.split_first_chunk()?;
    let first = u64::from_le_bytes(*first);
    let count = u32::from_le_bytes(count.try_into().ok()?);
    Some((first, first.wrapping_add(u64::from(count))))
}

/// Returns the files named `NUMBER.extension` with their numbers, oldest first.
pub fn numbered_files(dir: &Path, extension: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files: Vec<(u64, PathBuf)> = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if path.extension().is_some_and(|found| found == extension) {
            files.extend(number.map(|number| (number, path)));
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::super::durable_seq::boot_id;

    use super::*;

    /// Returns a record of `count` writes, whose first write has the sequence number `first`.
    fn record(first: u64, count: u32, length: u16) -> Vec<u8> {
        let mut record = vec![1, 2, 3, 4];
        record.extend(length.to_le_bytes());
        record.push(FULL);
        record.extend(first.to_le_bytes());
        record.extend(count.to_le_bytes());
        record.resize(HEADER_BYTES + usize::from(length), b'x');
        record
    }

    /// Returns the sequence file's content after SIGKILL without a reboot.
    fn after_sigkill(writes: u64) -> DurableSeq {
        let mut durable = DurableSeq::default();
        (durable.writes, durable.boot) = (writes, boot_id());
        durable
    }

    /// Runs [`recover`] on two logs, and returns their new contents.
    fn recovered(logs: [&[u8]; 2], durable: Option<&DurableSeq>) -> Result<[Vec<u8>; 2]> {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["000009.log", "000010.log"].map(|name| dir.path().join(name));
        paths.iter().zip(logs).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
        let result = recover(dir.path(), durable, || Ok(0), || Ok(0));
        let after = paths.map(|path| fs::read(path).unwrap());
        if result.is_err() {
            assert_eq!(after, logs, "a rejected log stays unchanged");
        }
        result.map(|()| after)
    }

    #[test]
    fn after_a_power_cut_the_log_ends_at_the_first_hole() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        let (whole, next) = ([&one[..], &two].concat(), record(4, 1, 20));
        assert_eq!(recovered([&whole, &next], None).unwrap(), [whole.clone(), next.clone()]);
        let mut with_zeros = whole.clone();
        with_zeros[1024..1536].fill(0);
        for torn in [&whole[..1500], &one, &with_zeros, &[&one[..], &[0; 40]].concat()] {
            assert_eq!(recovered([torn, &next], None).unwrap(), [one.clone(), Vec::new()]);
            assert_eq!(recovered([&[], torn], None).unwrap(), [Vec::new(), one.clone()]);
        }
        // A missing synced write is an error.
        let mut durable = after_sigkill(2);
        durable.boot = None;
        assert!(recovered([&one, &next], Some(&durable)).is_ok());
        durable.writes = 3;
        let error = recovered([&whole[..1500], &next], Some(&durable)).unwrap_err();
        assert!(matches!(error, StoreError::Lost { expected: 3, found: 2 }), "{error}");
    }

    #[test]
    fn after_a_kill_only_the_last_record_may_be_torn() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        let (whole, next) = ([&one[..], &two].concat(), record(4, 1, 20));
        let durable = after_sigkill(2);
        let recovered = |logs| recovered(logs, Some(&durable));
        assert_eq!(recovered([&whole, &next[..9]]).unwrap(), [whole.clone(), Vec::new()]);
        assert!(recovered([&whole[..1500], &next]).unwrap_err().is_corruption());
        // An older log may be missing if the database does not need it.
        assert!(recovered([&one, &next]).is_ok());
    }

    #[test]
    fn invalid_record_is_corruption() {
        let (one, two) = (record(1, 2, 700), record(3, 1, 1500));
        for durable in [None, Some(after_sigkill(0))] {
            let assert_corrupt = |log: &[u8]| {
                let error = recovered([&[], log], durable.as_ref()).unwrap_err();
                assert!(error.is_corruption(), "{error}");
            };
            for bit in 0..8 {
                let mut flipped = one.clone();
                flipped[6] ^= 1 << bit;
                assert_corrupt(&flipped);
            }
            assert_corrupt(&[&two[..], &one].concat());
            assert_corrupt(&[&one[..], &[0; 40], &[7; 9]].concat());
            assert_corrupt(&[&one[..], &record(3, 1, 40_000)].concat());
        }
    }

    #[test]
    fn a_manifest_is_torn_by_a_power_cut_only() {
        let dir = tempfile::tempdir().unwrap();
        let whole = record(7, 7, 100);
        let mut recycled = whole.clone();
        recycled[6] = 5;
        let name = "MANIFEST-000005";
        fs::write(dir.path().join("CURRENT"), format!("{name}\n")).unwrap();
        for (bytes, after_kill, after_power_cut) in
            [(&whole[..], true, true), (&whole[..90], false, true), (&recycled, false, false)]
        {
            fs::write(dir.path().join(name), bytes).unwrap();
            let durable = after_sigkill(0);
            assert_eq!(recover(dir.path(), Some(&durable), || Ok(0), || Ok(0)).is_ok(), after_kill);
            assert_eq!(recover(dir.path(), None, || Ok(0), || Ok(0)).is_ok(), after_power_cut);
        }
    }
}
