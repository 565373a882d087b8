//! `stegcluster backup verify`: verifies the integrity of backups.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use stegcluster_api::ident::counted;
use stegcluster_api::record::{Record, WatermarkId};
use stegcluster_cluster::ledger::backup::{
    self, BackupHeader, BackupOpener, BackupSummary, Entry, ReferenceCounts, ReferenceLine,
    SavedHead,
};
use stegcluster_server::ReferenceFile;
use stegcluster_types::Digest;

use crate::exit;
use crate::files::EscapedPath as _;
use crate::image::failure;
use crate::{files, output};

/// Verify that a backup is unchanged and can be restored
///
/// A backup holds the ledger: the cluster's database, with a record of who got each marked copy.
///
/// Works without a server, and says what a restore will need. Without flags, this finds accidental
/// damage. But somebody who changes the file on purpose can recompute all hashes in it. To detect
/// that, add --head, and --cluster-secret-file if the keys need one. The head is the hash that
/// `backup create` has printed. To check an image, use `stegcluster trace`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster backup verify ledger.jsonl
  stegcluster backup verify ledger.jsonl --head 5f0c... \\
      --cluster-secret-file kept/secret")]
pub struct VerifyArgs {
    /// Backup files, or `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also check the backup against this head, a hash that you saved earlier
    ///
    /// The head that `backup create` prints checks the records and the keys. The `ledger_head` from
    /// `status --json` checks only the records that existed at that time.
    #[arg(long, value_name = "HASH")]
    head: Option<SavedHead>,
    /// Also check that this secret decrypts the watermark keys and the references
    #[arg(long = "cluster-secret-file", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Print a line of JSON for each backup
    #[arg(long)]
    json: bool,
}

/// What was checked in a backup that is unchanged.
#[derive(Serialize)]
struct Verification {
    records: u64,
    head: String,
    watermark_keys: usize,
    /// True if the keys were read, with their secret if they need one.
    keys_decrypted: bool,
    references: u64,
    /// The marked images that have no reference in the file.
    images_without_reference: u64,
    /// The fingerprint of the secret that a restore needs, if it needs one.
    secret_fingerprint: Option<String>,
    /// The number of records that the given head covers.
    covered_records: Option<u64>,
    /// Says what was checked, and what was not.
    #[serde(skip)]
    lines: Vec<String>,
}

/// Checks each backup.
pub fn run(args: &VerifyArgs) -> exit::Code {
    failure::for_each(&args.files, args.json, |path| {
        let checked = check(path, args)?;
        if args.json {
            output::print(&output::json_line(Some(path), None, &checked)?);
        } else {
            for line in checked.lines {
                output::print(&format!("{}: {line}\n", path.escaped()));
            }
        }
        Ok(())
    })
}

/// Verifies one backup.
fn check(path: &Path, args: &VerifyArgs) -> Result<Verification> {
    let mut reader = BufReader::new(files::open(path)?);
    let hash = args.head.as_ref().map(|head| head.hash);
    let mut later = (hash == Some(Digest::default())).then(LaterRecords::default);
    let open = |header: &BackupHeader| BackupOpener::new(header, path, args.secret_file.as_deref());
    let mut opener = None;
    let mut visit = |header: &BackupHeader, entry: Entry<'_>| {
        match (entry, &mut later) {
            (Entry::Record(record, _), Some(later)) => later.add(*record),
            (Entry::Record(_, head), None) => {
                later = (hash == Some(head.hash)).then(LaterRecords::default);
            }
            (Entry::Reference(line), _) => {
                let known = opener.take().map_or_else(|| open(header), Ok)?;
                check_reference(opener.insert(known), &line)?;
            }
        }
        anyhow::Ok(())
    };
    let BackupSummary { header, defect, references } =
        backup::read_entries(&mut reader, &mut visit)?;
    defect.map_or(Ok(()), Err)?;
    let records = header.state.head.records;
    let mut lines =
        vec![format!("{}, unchanged; {}", counted(records, "record"), describe_head(&header))];
    lines.extend(describe_references(references));
    let keys = opener.map_or_else(|| open(&header), Ok)?.keys(&header)?;
    let key_count = counted(header.key_ids.len(), "watermark key");
    lines.push(match (header.needed_secret(), &keys) {
        (None, _) => format!("a restore needs only this file, which has {key_count}"),
        (Some(fingerprint), Some(_)) => format!(
            "{key_count} decrypted; a restore also needs that secret, whose fingerprint is \
             {fingerprint}"
        ),
        (Some(fingerprint), None) => format!(
            "not checked: that the watermark keys decrypt; a restore also needs the secret whose \
             fingerprint is {fingerprint}, so check it with --cluster-secret-file"
        ),
    });
    let mut covered_records = None;
    if let Some(expected) = &args.head {
        let LaterRecords { count, erased, .. } = later.with_context(|| {
            format!(
                "its chain never had the head {expected}: it comes from another ledger, is older \
                 than that head, or was forged"
            )
        })?;
        lines.push(format!(
            "the given head covers the first {}",
            counted(records - count, "record")
        ));
        covered_records = Some(records - count);
        if count > 0 {
            lines.push(format!(
                "not covered: {}, erasing a recipient or title in {}",
                counted(count, "later record"),
                counted(erased.len(), "covered record")
            ));
        }
        lines.extend(check_head_keys(expected, &header, keys.is_some())?);
        if references.present > 0 && header.needed_secret().is_none() {
            lines.push("not covered: the references, which only a secret protects".to_owned());
        }
    }
    Ok(Verification {
        records,
        head: header.saved_head().to_string(),
        watermark_keys: header.key_ids.len(),
        keys_decrypted: keys.is_some_and(|keys| !keys.is_empty()),
        references: references.present,
        images_without_reference: references.missing,
        secret_fingerprint: header.needed_secret().map(str::to_owned),
        covered_records,
        lines,
    })
}

/// Checks that the backup has the keys that `head` covers. Returns a line that says what was
/// proved.
fn check_head_keys(
    head: &SavedHead,
    header: &BackupHeader,
    has_read_keys: bool,
) -> Result<Option<String>> {
    if let Some(key) = head.keys.iter().find(|key| !header.key_ids.contains(key)) {
        bail!(
            "it lacks the watermark key {key} of the given head: it is older than that head, or \
             was forged"
        );
    }
    let line = if head.keys.is_empty() {
        "not covered: the watermark keys, so the file may lack newer ones; use the whole head that \
         `backup create` prints"
    } else if has_read_keys {
        "the file has all watermark keys of the given head"
    } else {
        return Ok(None);
    };
    Ok(Some(line.to_owned()))
}

/// The records after the head that the operator gave.
#[derive(Default)]
struct LaterRecords {
    count: u64,
    /// Their watermarks.
    marks: BTreeSet<WatermarkId>,
    /// The earlier records that they erase.
    erased: BTreeSet<WatermarkId>,
}

impl LaterRecords {
    fn add(&mut self, record: Record) {
        self.count += 1;
        self.marks.extend(record.mark.map(|mark| mark.id));
        let ids = record.erasure.into_iter().flat_map(|it| [it.recipients, it.titles]).flatten();
        self.erased.extend(ids.filter(|id| !self.marks.contains(id)));
    }
}

/// Names [`BackupHeader::saved_head`], and counts the records after it.
pub fn describe_head(header: &BackupHeader) -> String {
    let committed = header.saved_head();
    match header.state.head.records - header.committed.records {
        0 => format!("head {committed}"),
        tail => format!("{} after the committed head {committed}", counted(tail, "record")),
    }
}

/// Says how many references a backup has, unless it has no marked image.
pub fn describe_references(counts: ReferenceCounts) -> Option<String> {
    let present = counted(counts.present, "reference");
    match (counts.present, counts.missing) {
        (0, 0) => None,
        (_, 0) => Some(format!("{present}; every image has one")),
        (_, 1) => Some(format!("{present}; 1 image has none")),
        (_, missing) => Some(format!("{present}; {missing} images have none")),
    }
}

fn check_reference(opener: &BackupOpener, line: &ReferenceLine<'_>) -> Result<()> {
    let is_intact = |bytes: Vec<u8>| {
        matches!(opener, BackupOpener::Sealed)
            || ReferenceFile::parse(line.id, bytes.into()).is_ok()
    };
    ensure!(opener.reference(line).is_some_and(is_intact), "the reference {} was changed", line.id);
    Ok(())
}
