//! Reads a backup, which is an export of [`super::transfer`], record by record, and checks it
//! completely. Begin with [`read`].

use std::io::{self, BufRead};

use super::chain::Head;
use super::export::{Header, Trailer, is_known};
use crate::record::{Digest, Record};

/// Why a file is not a complete backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("this is no backup of a ledger: {0}")]
    NoBackup(String),
    #[error("line {line} is no record: {cause}")]
    Line { line: u64, cause: serde_json::Error },
    #[error("it was cut short: its last line, with the checksum, is missing")]
    CutShort,
    #[error("its checksum or its number of records is wrong")]
    Damaged,
    #[error(
        "records were changed, left out or moved: their chain ends in {found}, and the first line says \
         {expected}"
    )]
    Changed { found: Digest, expected: Digest },
}

/// The contents of a complete backup, without its records.
#[derive(Debug)]
pub struct Backup {
    pub head: Head,
    /// The sealed keys of invisible marks. `None` is a key that was left out, because the nodes had
    /// no secret to seal it with.
    pub mark_keys: Vec<Option<String>>,
}

/// Calls `visit` with every record of a backup, and with the head of the chain after that record.
///
/// The checksum is at the end of the file, so records that were visited before an error may be
/// damaged. To avoid that, read the file twice: first to check it, then to use the records.
///
/// # Errors
/// See [`BackupError`]. Errors of `visit` are returned as [`BackupError::Io`].
pub fn read(
    reader: &mut dyn BufRead,
    visit: &mut dyn FnMut(Record, Head) -> io::Result<()>,
) -> Result<Backup, BackupError> {
    let mut crc = crc32fast::Hasher::new();
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line)?;
    let no_backup = |error: serde_json::Error| BackupError::NoBackup(error.to_string());
    let header: Header = serde_json::from_slice(&line).map_err(no_backup)?;
    if !is_known(&header) {
        return Err(BackupError::NoBackup("its format is not known here".to_owned()));
    }
    let mut head = Head::default();
    loop {
        crc.update(&line);
        line.clear();
        if reader.read_until(b'\n', &mut line)? == 0 {
            return Err(BackupError::CutShort);
        }
        if let Ok(trailer) = serde_json::from_slice::<Trailer>(&line) {
            return if trailer.crc32 != crc.finalize() || trailer.records != head.records {
                Err(BackupError::Damaged)
            } else if head != header.state.head {
                let expected = header.state.head;
                Err(BackupError::Changed { found: head.hash, expected: expected.hash })
            } else {
                Ok(Backup { head, mark_keys: header.mark_keys })
            };
        }
        let number = head.records + 2;
        if line.last() != Some(&b'\n') {
            return Err(BackupError::CutShort);
        }
        let json = line.trim_ascii_end();
        let record = serde_json::from_slice(json)
            .map_err(|cause| BackupError::Line { line: number, cause })?;
        head = head.next(json);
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
    fn a_whole_backup_gives_every_record_in_order() {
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
    fn whatever_is_cut_or_changed_is_refused() {
        let bytes = exported(40);
        let check = |bytes: &[u8]| read(&mut &bytes[..], &mut |_, _| Ok(()));
        assert_eq!(check(&bytes).unwrap().head.records, 40);
        for end in (0..bytes.len()).step_by(97) {
            assert!(check(&bytes[..end]).is_err(), "cut at {end}");
        }
        let mut changed = bytes.clone();
        let digit = changed.iter().rposition(|byte| *byte == b'3').unwrap();
        changed[digit] = b'4';
        assert!(matches!(check(&changed), Err(BackupError::Damaged)));
        assert!(matches!(check(b"hello\n"), Err(BackupError::NoBackup(_))));
    }

    /// The checksum alone is not enough: somebody who changes a backup can also correct its
    /// checksum.
    #[test]
    fn a_changed_record_is_found_even_with_a_right_checksum() {
        let text = String::from_utf8(exported(40)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let forged = |records: &[&str]| {
            let body = format!("{}\n{}\n", lines[0], records.join("\n"));
            let crc32 = crc32fast::hash(body.as_bytes());
            let trailer = Trailer { records: records.len() as u64, crc32 };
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
            assert!(matches!(forged(&records), Err(BackupError::Changed { .. })));
        }
    }
}
