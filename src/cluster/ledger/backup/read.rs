//! Reads and verifies a backup as a stream.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read as _};

use encoding_rs_io::DecodeReaderBytesBuilder;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::ident::{FORMAT, FORMAT_OLDEST, RecordId, counted};
use stegcluster_api::limits::RESTORE_BYTES_MAX;
use stegcluster_api::record::{KeyId, Record};
use stegcluster_types::Digest;

use super::references::{self, MarkedImages, ReferenceCounts, ReferenceLine, ReferenceTrailer};
use super::{BackupHeader, UnlistedErasures};
use crate::ledger::chain::ChainHead;
use crate::ledger::export::ExportTrailer;

/// A reference has hundreds of kilobytes, so small reads would take most of the time.
const BUFFER_BYTES: usize = 256 * 1024;

/// Why a file is not a complete backup.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BackupError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("this is not a backup; for an image, use trace")]
    NotABackup,
    #[error(
        "it has format {found}, not {FORMAT_OLDEST} to {FORMAT}; use the version of stegcluster that \
         wrote it"
    )]
    UnsupportedFormat { found: u64 },
    #[error("line {line}: {cause}")]
    InvalidLine { line: u64, cause: String },
    #[error("it is truncated: the final checksum line is missing")]
    Truncated,
    #[error("its checksum or its number of lines is wrong")]
    Corrupt,
    #[error(
        "records were changed, removed or reordered: the chain ends with {found}, and lacks the \
         header's head {expected}"
    )]
    ChainMismatch { found: Digest, expected: Digest },
    #[error("the recipient or title of record {id} was removed without an erasure record")]
    Stripped { id: RecordId },
    #[error("it lacks the watermark key {key}, which is needed to trace record {id}")]
    MissingKey { key: KeyId, id: RecordId },
    #[error("its records are intact, but its references are truncated or damaged")]
    DamagedReferences,
    #[error("lines {} and {} have the same id, watermark or watermarked file", .0[0], .0[1])]
    Duplicate([u32; 2]),
}

/// The metadata of a verified backup.
#[derive(Debug)]
pub struct BackupSummary {
    /// The file's first line, which was checked against the records.
    pub header: BackupHeader,
    /// A problem that prevents a full restore, although the file may match its ledger: the first
    /// [`BackupError::Duplicate`] or [`BackupError::MissingKey`], or else damage among the references.
    pub defect: Option<BackupError>,
    /// Which images have a reference in the file.
    pub references: ReferenceCounts,
}

impl BackupSummary {
    /// Returns what the file lacks of its cluster, as clauses.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::from_iter(self.defect.as_ref().map(BackupError::to_string));
        if self.references.elsewhere > 0 {
            problems.push(format!(
                "it lacks {} that only other members have; back up one of those",
                counted(self.references.elsewhere, "reference")
            ));
        }
        problems
    }
}

/// What a backup has besides its keys. All records come first.
pub enum Entry<'a> {
    /// A record, and the head of the chain after it.
    Record(Box<Record>, ChainHead),
    /// The reference of an image.
    Reference(ReferenceLine<'a>),
}

/// Calls `visit` with every record of a backup, and with the head of the chain after that record.
/// Keeps up to 48 bytes per record and 150 per image in memory, and the ids of erased records. A
/// byte order mark, UTF-16 and the line ends of Windows change nothing.
///
/// The checksum is at the end of the file, so records that were visited before an error may be
/// corrupt. To avoid that, read the file twice: first to check it, then to use the records.
pub fn read<E: From<BackupError>>(
    reader: &mut dyn BufRead,
    visit: &mut dyn FnMut(Record, ChainHead) -> Result<(), E>,
) -> Result<BackupSummary, E> {
    read_entries(reader, &mut |_, entry| match entry {
        Entry::Record(record, head) => visit(*record, head),
        Entry::Reference(_) => Ok(()),
    })
}

/// Like [`read`], and also visits the references. `visit` gets the header too.
pub fn read_entries<E: From<BackupError>>(
    reader: &mut dyn BufRead,
    visit: &mut dyn FnMut(&BackupHeader, Entry<'_>) -> Result<(), E>,
) -> Result<BackupSummary, E> {
    let utf8 = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(reader);
    let reader = &mut BufReader::with_capacity(BUFFER_BYTES, utf8);
    let mut lines = Lines { reader, line: Vec::new(), number: 0, crc: crc32fast::Hasher::new() };
    let header = lines.header()?;
    let keys: BTreeSet<_> = header.key_ids.iter().collect();
    let mut claims = Claims::default();
    let mut unlisted = UnlistedErasures::default();
    let mut images = MarkedImages::default();
    let mut head = ChainHead::default();
    let mut format = FORMAT_OLDEST;
    let mut defect = None;
    let mut has_committed = head == header.committed;
    while let Some(record) = lines.record()? {
        head = head.next(&record);
        has_committed |= head == header.committed;
        format = format.max(record.format());
        claims.add(&record, lines.number);
        unlisted.visit(&record);
        images.visit(&record);
        if let Some(mark) = record.mark.as_ref().filter(|mark| !keys.contains(&mark.key)) {
            defect.get_or_insert(BackupError::MissingKey { key: mark.key, id: record.id.clone() });
        }
        visit(&header, Entry::Record(record.into(), head))?;
    }
    lines.trailer(head.records)?;
    if head != header.state.head || !has_committed {
        let expected = if has_committed { header.state.head } else { header.committed };
        return Err(BackupError::ChainMismatch { found: head.hash, expected: expected.hash }.into());
    }
    if format != header.format {
        let cause = format!("it names format {}, but the records have {format}", header.format);
        return Err(BackupError::InvalidLine { line: 1, cause }.into());
    }
    if let Some(id) = unlisted.first() {
        return Err(BackupError::Stripped { id: id.clone() }.into());
    }
    let mut missing = images.into_ids();
    let mut references = ReferenceCounts::default();
    if header.references {
        lines.restart_checksum();
        while lines.advance_to_reference()? {
            let Some(line) = ReferenceLine::parse(&lines.line) else { continue };
            references.present += 1;
            missing.remove(&line.id);
            visit(&header, Entry::Reference(line))?;
        }
        // The references are most of the file, so their damage must not cost the records.
        match lines.reference_trailer(references.present) {
            Some(elsewhere) => references.elsewhere = elsewhere,
            None => _ = defect.get_or_insert(BackupError::DamagedReferences),
        }
    }
    references.missing = missing.len() as u64;
    lines.end()?;
    Ok(BackupSummary { header, defect: claims.duplicate().or(defect), references })
}

/// A cursor over the lines of a backup.
struct Lines<'a> {
    reader: &'a mut dyn BufRead,
    /// The current line, with its newline.
    line: Vec<u8>,
    number: u64,
    /// The checksum of all lines before the current one.
    crc: crc32fast::Hasher,
}

impl Lines<'_> {
    fn advance(&mut self) -> io::Result<()> {
        self.advance_within(RESTORE_BYTES_MAX)
    }

    fn advance_within(&mut self, bytes_max: usize) -> io::Result<()> {
        self.crc.update(&self.line);
        self.line.clear();
        self.number += 1;
        (&mut self.reader).take(bytes_max as u64).read_until(b'\n', &mut self.line)?;
        while self.line.ends_with(b"\r\n") {
            self.line.remove(self.line.len() - 2);
        }
        Ok(())
    }

    fn invalid(&self, cause: impl ToString) -> BackupError {
        BackupError::InvalidLine { line: self.number, cause: cause.to_string() }
    }

    /// Parses the current line, which must be exactly as we write it. Otherwise it could have
    /// content that no hash covers, or that other programs read differently.
    fn parse<T: Serialize + DeserializeOwned>(&self) -> Result<T, BackupError> {
        let json = match self.line.strip_suffix(b"\n") {
            Some(json) => json,
            None if self.line.len() < RESTORE_BYTES_MAX => return Err(BackupError::Truncated),
            None => return Err(self.invalid("it is too long")),
        };
        let value = serde_json::from_slice(json).map_err(|error| self.invalid(error))?;
        if !serde_json::to_vec(&value).is_ok_and(|canonical| canonical == json) {
            return Err(self.invalid("it was edited: its fields or their formatting changed"));
        }
        Ok(value)
    }

    fn header(&mut self) -> Result<BackupHeader, BackupError> {
        self.advance()?;
        // Check the format first: the header of another format may have other fields.
        let rest = self.line.strip_prefix(br#"{"format":"#).ok_or(BackupError::NotABackup)?;
        match serde_json::Deserializer::from_slice(rest).into_iter::<u64>().next() {
            Some(Ok(found)) if (u64::from(FORMAT_OLDEST)..=u64::from(FORMAT)).contains(&found) => {}
            Some(Ok(found)) => return Err(BackupError::UnsupportedFormat { found }),
            _ => return Err(BackupError::NotABackup),
        }
        let header: BackupHeader = self.parse()?;
        if header.sha256 != header.digest()
            || header.key_ids.len() != header.watermark_keys.len()
            || header.key_ids.is_empty() != header.secret_fingerprint.is_none()
        {
            return Err(self.invalid("the header or its watermark keys were changed"));
        }
        Ok(header)
    }

    /// Returns the next record, or `None` at the trailer.
    fn record(&mut self) -> Result<Option<Record>, BackupError> {
        self.advance()?;
        if self.line.starts_with(br#"{"records":"#) {
            return Ok(None);
        }
        let record: Record = self.parse()?;
        record.validate().map_err(|error| self.invalid(error))?;
        Ok(Some(record))
    }

    fn trailer(&mut self, records: u64) -> Result<(), BackupError> {
        let trailer: ExportTrailer = self.parse_trailer()?;
        if (trailer.records, trailer.crc32) != (records, self.crc.clone().finalize()) {
            return Err(BackupError::Corrupt);
        }
        Ok(())
    }

    fn parse_trailer<T: Serialize + DeserializeOwned>(&mut self) -> Result<T, BackupError> {
        // An editor may remove the last newline. A truncated trailer lacks its brace too.
        if self.line.ends_with(b"}") {
            self.line.push(b'\n');
        }
        self.parse()
    }

    /// Lets the checksum begin with the next line.
    fn restart_checksum(&mut self) {
        self.line.clear();
        self.crc.reset();
    }

    /// Returns false at the trailer of the references, and at the end of the file.
    fn advance_to_reference(&mut self) -> Result<bool, BackupError> {
        self.advance_within(references::LINE_BYTES_MAX)?;
        Ok(!self.line.is_empty() && !self.line.starts_with(br#"{"references":"#))
    }

    /// Returns [`ReferenceCounts::elsewhere`], if the trailer fits the `count` references before it.
    fn reference_trailer(&mut self, count: u64) -> Option<u64> {
        let trailer: ReferenceTrailer = self.parse_trailer().ok()?;
        let expected = (count, self.crc.clone().finalize());
        ((trailer.references, trailer.crc32) == expected).then_some(trailer.elsewhere)
    }

    fn end(mut self) -> Result<(), BackupError> {
        self.advance()?;
        while self.line == b"\n" {
            self.advance()?;
        }
        if !self.line.is_empty() {
            return Err(self.invalid("it was appended after the final checksum line"));
        }
        Ok(())
    }
}

/// Finds records with the same id, watermark or watermarked file.
#[derive(Default)]
struct Claims(Vec<Claim>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// A truncated SHA-256. A billion claims collide by chance with a probability of 2e-9.
    hash: [u8; 11],
    /// False for the file of an embed, which other embeds may share.
    is_exclusive: bool,
    line: u32,
}

impl Claims {
    fn add(&mut self, record: &Record, line: u64) {
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        let mut claim = |kind: &[u8], value: &[u8], is_exclusive| {
            let digest = Digest::sha256_parts([kind, value]);
            self.0.push(Claim { hash: std::array::from_fn(|i| digest.0[i]), is_exclusive, line });
        };
        claim(b"id", record.id.as_str().as_bytes(), true);
        if record.has_image() {
            claim(b"file", &record.stego_sha256.0, record.mark.is_some());
        }
        if let Some(mark) = &record.mark {
            claim(b"watermark", &mark.id.0.to_be_bytes(), true);
        }
    }

    fn duplicate(mut self) -> Option<BackupError> {
        // Among equal hashes, exclusive claims come last.
        self.0.sort_unstable();
        let pair = self.0.windows(2).find(|it| it[0].hash == it[1].hash && it[1].is_exclusive)?;
        Some(BackupError::Duplicate([pair[0].line, pair[1].line]))
    }
}
