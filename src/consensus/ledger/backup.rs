//! Reads and verifies a backup in the format of [`super::export`]. Begin with [`read`].

use std::io::{self, BufRead};

use super::chain::ChainHead;
use super::export::{ExportHeader, ExportTrailer, FORMAT};
use crate::record::{Digest, Record};

/// Why a file is not a complete backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("not a ledger backup: {0}")]
    NotABackup(String),
    #[error("it has format {found}, not {FORMAT}; use the version of stegcluster that wrote it")]
    UnsupportedFormat { found: u64 },
    #[error("line {line} is not a record: {cause}")]
    InvalidRecord { line: u64, cause: serde_json::Error },
    #[error("it is truncated: the final checksum line is missing")]
    Truncated,
    #[error("its checksum or its number of records is wrong")]
    Corrupt,
    #[error(
        "records were changed, removed or reordered: the chain head is {found}, but the header has \
         {expected}"
    )]
    ChainMismatch { found: Digest, expected: Digest },
}

/// The metadata of a verified backup.
#[derive(Debug)]
pub struct BackupSummary {
    pub head: ChainHead,
    /// The watermark keys, encrypted with the cluster secret. `None` marks a key that was omitted
    /// because the cluster had no secret.
    pub watermark_keys: Vec<Option<String>>,
}

/// Calls `visit` with every record of a backup, and with the head of the chain after that record.
///
/// The checksum is at the end of the file, so records that were visited before an error may be
/// corrupt. To avoid that, read the file twice: first to check it, then to use the records.
///
/// # Errors
/// See [`BackupError`]. Errors of `visit` are returned as [`BackupError::Io`].
pub fn read(
    reader: &mut dyn BufRead,
    visit: &mut dyn FnMut(Record, ChainHead) -> io::Result<()>,
) -> Result<BackupSummary, BackupError> {
    let mut crc = crc32fast::Hasher::new();
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    let invalid = |error: serde_json::Error| BackupError::NotABackup(error.to_string());
    // Check the format first: the header of another format may have other fields.
    let header: serde_json::Value = serde_json::from_slice(&line).map_err(invalid)?;
    let Some(found) = header["format"].as_u64() else {
        return Err(BackupError::NotABackup("its first line has no format number".to_owned()));
    };
    if found != u64::from(FORMAT) {
        return Err(BackupError::UnsupportedFormat { found });
    }
    let header: ExportHeader = serde_json::from_slice(&line).map_err(invalid)?;
    let mut head = ChainHead::default();
    loop {
        crc.update(&line);
        line.clear();
        if reader.read_until(b'\n', &mut line)? == 0 {
            return Err(BackupError::Truncated);
        }
        if let Ok(trailer) = serde_json::from_slice::<ExportTrailer>(&line) {
            return if trailer.crc32 != crc.finalize() || trailer.records != head.records {
                Err(BackupError::Corrupt)
            } else if head != header.state.head {
                let expected = header.state.head;
                Err(BackupError::ChainMismatch { found: head.hash, expected: expected.hash })
            } else {
                Ok(BackupSummary { head, watermark_keys: header.watermark_keys })
            };
        }
        let number = head.records + 2;
        if line.last() != Some(&b'\n') {
            return Err(BackupError::Truncated);
        }
        let json = line.trim_ascii_end();
        let record = serde_json::from_slice(json)
            .map_err(|cause| BackupError::InvalidRecord { line: number, cause })?;
        head = head.next(&record);
        visit(record, head)?;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Command;
    use super::super::apply::tests::{apply_all, record};
    use super::super::export::export;
    use super::*;
    use crate::host::store::MemoryStore;

    fn exported(records: usize) -> Vec<u8> {
        let store = MemoryStore::default();
        let put = |i| Command::Put { record: record(&format!("r{i:05}"), &format!("{i}")) };
        apply_all(&store, (0..records).map(put).collect());
        let mut bytes = Vec::new();
        export(&store, &mut |chunk| {
            bytes.extend(chunk);
            true
        })
        .unwrap();
        bytes
    }

    #[test]
    fn backup_yields_every_record_in_order() {
        let mut ids = Vec::new();
        let count = read(&mut &exported(700)[..], &mut |record, _| {
            ids.push(record.id.to_string());
            Ok(())
        });
        assert_eq!(count.unwrap().head.records, 700);
        assert_eq!((ids.len(), ids[0].as_str()), (700, "r00000"));
        assert!(ids.is_sorted());
    }

    #[test]
    fn truncated_or_corrupt_backup_is_rejected() {
        let bytes = exported(40);
        let check = |bytes: &[u8]| read(&mut &bytes[..], &mut |_, _| Ok(()));
        assert_eq!(check(&bytes).unwrap().head.records, 40);
        for end in (0..bytes.len()).step_by(97) {
            assert!(check(&bytes[..end]).is_err(), "truncated at {end}");
        }
        let mut changed = bytes.clone();
        let digit = changed.iter().rposition(|byte| *byte == b'3').unwrap();
        changed[digit] = b'4';
        assert!(matches!(check(&changed), Err(BackupError::Corrupt)));
        assert!(matches!(check(b"hello\n"), Err(BackupError::NotABackup(_))));
    }

    #[test]
    fn other_format_is_rejected_by_its_number() {
        let result = read(&mut &b"{\"format\":1,\"mark_keys\":[]}\n"[..], &mut |_, _| Ok(()));
        assert!(matches!(result, Err(BackupError::UnsupportedFormat { found: 1 })));
    }

    /// serde also reads a struct from an array, which must not bypass the format check.
    #[test]
    fn header_without_a_format_field_is_rejected() {
        let text = String::from_utf8(exported(0)).unwrap();
        let header: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        let file = format!("[1,{}]\n", header["state"]);
        let result = read(&mut file.as_bytes(), &mut |_, _| Ok(()));
        assert!(matches!(result, Err(BackupError::NotABackup(_))), "{result:?}");
    }

    #[test]
    fn keys_in_an_unknown_field_are_not_dropped_silently() {
        let text = String::from_utf8(exported(1)).unwrap();
        for start in ["{", r#""state":{"#] {
            let file = text.replacen(start, &format!(r#"{start}"mark_keys":["00"],"#), 1);
            let result = read(&mut file.as_bytes(), &mut |_, _| Ok(()));
            assert!(result.unwrap_err().to_string().contains("mark_keys"));
        }
    }

    /// An attacker who modifies a backup can recompute its checksum.
    #[test]
    fn tampering_is_detected_despite_a_valid_checksum() {
        let text = String::from_utf8(exported(40)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let forged = |records: &[&str]| {
            let body = format!("{}\n{}\n", lines[0], records.join("\n"));
            let crc32 = crc32fast::hash(body.as_bytes());
            let trailer = ExportTrailer { records: records.len() as u64, crc32 };
            let file = format!("{body}{}\n", serde_json::to_string(&trailer).unwrap());
            read(&mut file.as_bytes(), &mut |_, _| Ok(()))
        };
        let records = &lines[1..41];
        assert!(forged(records).is_ok());
        let changed = records[7].replace("\"secret_bytes\":1", "\"secret_bytes\":2");
        let with = |at: usize, line| [&records[..at], &[line], &records[at + 1..]].concat();
        let moved = with(3, records[4]);
        let moved = [&moved[..4], &[records[3]], &moved[5..]].concat();
        for records in [with(7, &changed), moved, records[..39].to_vec(), records[1..].to_vec()] {
            assert!(matches!(forged(&records), Err(BackupError::ChainMismatch { .. })));
        }
    }
}
