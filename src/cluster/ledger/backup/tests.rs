//! Tests that honest backups verify, and that forged ones do not.

use std::assert_matches;
use std::io::{BufReader, Read as _, repeat};
use std::sync::Arc;

use stegcluster_fixtures::records::{in_format_3, mark_record, record};
use stegcluster_platform::auth::ClusterSecret;

use super::*;
use crate::ledger::apply::tests::apply_all;
use crate::ledger::index::Indexer;
use crate::ledger::query::Ledger;
use crate::ledger::restore::tests::erasure_of;
use crate::ledger::{Command, keys};
use crate::store::{Batch, Column, MemoryStore, Store as _, WriteDurability};
use crate::watermark_key::WatermarkKey;

fn key() -> WatermarkKey {
    format!("{}==", "A".repeat(54)).try_into().unwrap()
}

fn copy(id: &str) -> Record {
    let mut record = mark_record(id, "anna");
    record.mark.as_mut().unwrap().key = key().id();
    record
}

fn backup(records: &[Record]) -> String {
    ledger_part(records, false)
}

fn ledger_part(records: &[Record], has_references: bool) -> String {
    let store = Arc::new(MemoryStore::default());
    apply_all(&*store, vec![Command::AddWatermarkKey { key: key() }]);
    apply_all(&*store, records.iter().cloned().map(|record| Command::Put { record }).collect());
    let input = BackupInput {
        has_references,
        secret: ClusterSecret::from_bytes(b"the secret of this cluster"),
        template: record("template", ""),
        indexer: Indexer::default(),
    };
    let mut bytes = Vec::new();
    let mut sink = |chunk| {
        bytes.extend(chunk);
        true
    };
    Ledger::new(store).backup(input, &mut sink).unwrap();
    String::from_utf8(bytes).unwrap()
}

fn verify(file: impl AsRef<[u8]>) -> Result<(Vec<Record>, u64), BackupError> {
    let mut records = Vec::new();
    let summary = read::<BackupError>(&mut file.as_ref(), &mut |record, _| {
        records.push(record);
        Ok(())
    })?;
    summary.defect.map_or(Ok((records, summary.header.committed.records)), Err)
}

fn body(file: &str) -> &str {
    &file[..file.rfind("{\"records\"").unwrap()]
}

/// Appends a valid trailer, as a forger would.
fn with_trailer(body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let records = body.split(|byte| *byte == b'\n').count() - 2;
    let trailer = format!("{{\"records\":{records},\"crc32\":{}}}\n", crc32fast::hash(body));
    [body, trailer.as_bytes()].concat()
}

#[test]
fn records_are_in_the_order_of_their_commits() {
    let committed = vec![copy("b"), copy("a")];
    assert_eq!(verify(backup(&committed)).unwrap(), (committed, 2));
}

#[test]
fn every_byte_is_covered_despite_a_recomputed_checksum() {
    let file = backup(&[copy("a"), record("b", "b")]);
    let body = body(&file).as_bytes();
    assert_eq!(with_trailer(body), file.as_bytes());
    for at in 0..body.len() {
        for new in [&[body[at] ^ 1][..], &[body[at] ^ 0x20], &[b' ', body[at]]] {
            let forged = with_trailer([&body[..at], new, &body[at + 1..]].concat());
            assert!(verify(&forged).is_err(), "{}", String::from_utf8_lossy(&forged));
        }
    }
    for end in (0..file.len() - 1).rev().step_by(13) {
        assert!(verify(&file[..end]).is_err(), "truncated at {end}");
    }
    assert!(matches!(verify(file.replace("anna", "anne")), Err(BackupError::Corrupt)));
    assert!(matches!(verify(file + "\n{}"), Err(BackupError::InvalidLine { line: 6, .. })));
}

#[test]
fn journey_through_windows_changes_nothing() {
    let records = vec![copy("a"), copy("b")];
    let file = backup(&records);
    let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let blank_line = format!("{windows}\r\n");
    for form in [windows.as_bytes(), &utf16, file.trim_end().as_bytes(), blank_line.as_bytes()] {
        assert_eq!(verify(form).unwrap().0, records);
    }
}

#[test]
fn header_names_the_newest_format_of_the_records() {
    let old = || in_format_3(copy("a"));
    for (file, format, other) in [
        (backup(&[old(), record("b", "b")]), 3, 4),
        (backup(&[copy("b"), old()]), 4, 3),
        (backup(&[old(), copy("b")]), 4, 3),
    ] {
        let start = |format| format!("{{\"format\":{format},");
        assert!(file.starts_with(&start(format)), "{file}");
        assert_eq!(verify(&file).unwrap().0.len(), 2);
        let forged = with_trailer(body(&file).replace(&start(format), &start(other)));
        assert!(matches!(verify(forged), Err(BackupError::InvalidLine { line: 1, .. })));
    }
    let newer = verify("{\"format\":6}\n");
    assert!(matches!(newer, Err(BackupError::UnsupportedFormat { found: 6 })));
}

#[test]
fn removed_or_moved_records_are_detected() {
    let file = backup(&[copy("a"), copy("b"), copy("c")]);
    let lines: Vec<_> = file.split_inclusive('\n').collect();
    for order in [&[0, 2, 1, 3][..], &[0, 2, 3], &[0, 1, 2]] {
        let forged = with_trailer(order.iter().map(|line| lines[*line]).collect::<String>());
        assert!(matches!(verify(forged), Err(BackupError::ChainMismatch { .. })));
    }
}

#[test]
fn erased_name_needs_an_erasure_record() {
    let (anna, json) = ([copy("a")], |record: &Record| serde_json::to_string(record).unwrap());
    let forged = body(&backup(&anna)).replace(&json(&anna[0]), &json(&anna[0].redacted()));
    assert!(matches!(verify(with_trailer(forged)), Err(BackupError::Stripped { .. })));
    assert_eq!(verify(backup(&[copy("a"), erasure_of("a")])).unwrap().0.len(), 2);
    let orphans: Vec<_> = (0..70).map(|id| copy(&id.to_string()).redacted()).collect();
    let (records, committed) = verify(backup(&orphans)).unwrap();
    assert!(committed == 70 && records[70].erasure.is_some());
}

#[test]
fn valid_chain_that_cannot_be_restored_is_rejected() {
    let a = copy("a");
    for (other, cause) in [
        (record("b", "a"), "lines 3 and 2"),
        (Record { mark: a.mark.clone(), ..copy("b") }, "lines 2 and 3"),
        (mark_record("b", "bob"), "lacks the watermark key"),
        (Record { time_ms: u64::MAX, ..copy("b") }, "year 9999"),
    ] {
        let error = verify(backup(&[a.clone(), other])).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    // The ledger holds each id once, but the erasure record in the tail can repeat one.
    let erasure_id = record("template", "").derived_id("backup", "0");
    let twice = backup(&[Record { id: erasure_id, ..a.redacted() }]);
    assert!(verify(twice).unwrap_err().to_string().contains("lines 2 and 3"));
    verify(backup(&[record("a", "same"), record("b", "same")])).unwrap();
}

#[test]
fn other_files_and_endless_lines_are_rejected() {
    assert!(matches!(verify("[3]\n"), Err(BackupError::NotABackup)));
    let old = verify("{\"format\":1,\"mark_keys\":[]}\n");
    assert!(matches!(old, Err(BackupError::UnsupportedFormat { found: 1 })));
    let file = backup(&[]);
    let mut endless = BufReader::new(body(&file).as_bytes().chain(repeat(b' ')));
    let result = read(&mut endless, &mut |_, _| Ok(()));
    assert!(matches!(result, Err(BackupError::InvalidLine { line: 2, .. })));
}

#[test]
fn first_bytes_are_sent_before_the_last_record_is_read() {
    let store = Arc::new(MemoryStore::default());
    let put = |number: u32| Command::Put { record: copy(&number.to_string()) };
    apply_all(&*store, (0..1000).map(put).collect());
    let ledger = Ledger::new(store.clone());
    let indexer = Indexer::default();
    indexer.update(&ledger).unwrap();
    let mut batch = Batch::default();
    batch.put(Column::Ledger, keys::record(0, &copy("999").id), "corrupt");
    store.write(batch, WriteDurability::Synced).unwrap();
    let mut sent_bytes = 0;
    let input = BackupInput {
        secret: None,
        template: record("template", ""),
        indexer,
        has_references: false,
    };
    let result = ledger.backup(input, &mut |chunk| {
        sent_bytes += chunk.len();
        true
    });
    assert!(sent_bytes > 0 && result.is_err(), "{sent_bytes} {result:?}");
}

/// Returns a backup of two images, of which the first has a reference.
fn with_reference(secret: &ClusterSecret) -> (String, Digest) {
    let image = |id, byte| {
        let mut record = Record { cover_sha256: Digest([byte; 32]), ..copy(id) };
        record.mark.as_mut().unwrap().pixel_digest = Some(Digest([byte + 1; 32]));
        record
    };
    let records = [image("a", 10), image("b", 20)];
    let id = records[0].reference_id().unwrap();
    let mut writer = ReferenceWriter::new(secret);
    let tail = [writer.line(id, b"the unmarked image"), writer.finish(0)].concat();
    (ledger_part(&records, true) + str::from_utf8(&tail).unwrap(), id)
}

fn references_of(file: impl AsRef<[u8]>) -> Result<(Vec<Vec<u8>>, ReferenceCounts), BackupError> {
    let mut files = Vec::new();
    let summary = read_entries::<BackupError>(&mut file.as_ref(), &mut |_, entry| {
        if let Entry::Reference(line) = entry {
            files.extend(line.decode());
        }
        Ok(())
    })?;
    summary.defect.map_or(Ok((files, summary.references)), Err)
}

#[test]
fn references_are_counted_and_any_change_or_cut_is_detected() {
    let (file, _) = with_reference(&ClusterSecret::public());
    let counts = ReferenceCounts { present: 1, missing: 1, elsewhere: 0 };
    let expected = (vec![b"the unmarked image".to_vec()], counts);
    let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    for form in [&file, &windows, file.trim_end()] {
        assert_eq!(references_of(form).unwrap(), expected);
    }
    let first = file.find(r#"{"reference":"#).unwrap();
    for at in first..file.rfind(r#"{"references":"#).unwrap() {
        let mut changed = file.clone().into_bytes();
        changed[at] ^= 1;
        assert_matches!(references_of(changed), Err(BackupError::DamagedReferences), "at {at}");
    }
    for end in first..file.len() - 1 {
        assert_matches!(references_of(&file[..end]), Err(BackupError::DamagedReferences), "{end}");
    }
    assert!(references_of(file[..first].replace(r#","references":true"#, "")).is_err());
}

#[test]
fn sealed_reference_opens_only_with_its_secret_and_its_id() {
    let secret = ClusterSecret::from_bytes(b"the secret of this cluster").unwrap();
    let (file, id) = with_reference(&secret);
    let sealed = references_of(file).unwrap().0.remove(0);
    assert!(!String::from_utf8_lossy(&sealed).contains("unmarked"));
    assert_eq!(open_reference(id, &sealed, &secret).unwrap(), b"the unmarked image");
    assert_eq!(open_reference(Digest::default(), &sealed, &secret), None);
    assert_eq!(open_reference(id, &sealed, &ClusterSecret::public()), None);
}
