//! The references at the end of a backup. Begin with [`ReferenceWriter`].
//!
//! Each has the line `{"reference":"ID","data":"BASE64"}`, whose data is the node's file. A trailer
//! with the CRC-32 of these lines ends the backup. A line has hundreds of kilobytes, so no JSON
//! parser reads it.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use serde::{Deserialize, Serialize};
use stegcluster_api::limits::REFERENCE_BYTES_MAX;
use stegcluster_api::record::Record;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_types::Digest;

use crate::sealing::Sealer;

const BEFORE_ID: &str = r#"{"reference":""#;
const BEFORE_DATA: &str = r#"","data":""#;
const AFTER_DATA: &str = "\"}\n";
/// Base64 adds a third.
pub(super) const LINE_BYTES_MAX: usize = REFERENCE_BYTES_MAX * 3 / 2;
const KDF_LABEL: &[u8] = b"stegcluster/1/backup reference";

/// Returns the fastest engine for this processor.
fn base64_engine() -> impl Engine {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    return base64::engine::Simd::standard(base64::engine::general_purpose::PAD);
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    return base64::engine::general_purpose::STANDARD;
}

/// The last line of a backup with references.
#[derive(Serialize, Deserialize)]
pub(super) struct ReferenceTrailer {
    pub references: u64,
    /// See [`ReferenceCounts::elsewhere`].
    pub elsewhere: u64,
    pub crc32: u32,
}

/// How complete the references of a backup are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReferenceCounts {
    /// The references in the file.
    pub present: u64,
    /// The marked images that have a recipient, and no reference in the file.
    pub missing: u64,
    /// Those of `missing` that another member had, but that the backup's node could not get.
    pub elsewhere: u64,
}

/// Makes the lines that follow the records.
pub struct ReferenceWriter {
    sealer: Option<Sealer>,
    count: u64,
    crc: crc32fast::Hasher,
}

impl ReferenceWriter {
    /// `secret` is the one that has sealed the keys.
    pub fn new(secret: &ClusterSecret) -> Self {
        let is_public = secret.fingerprint() == ClusterSecret::public().fingerprint();
        let sealer = if is_public { None } else { Some(Sealer::new(secret, KDF_LABEL)) };
        Self { sealer, count: 0, crc: crc32fast::Hasher::new() }
    }

    /// Returns the line of the reference `id`, whose file has this `content`.
    pub fn line(&mut self, id: Digest, content: &[u8]) -> Vec<u8> {
        let sealed = self.sealer.as_ref().map(|sealer| sealer.seal(content, &id));
        let data = sealed.as_deref().unwrap_or(content);
        let mut line = format!("{BEFORE_ID}{id}{BEFORE_DATA}").into_bytes();
        let start = line.len();
        let data_bytes = base64::encoded_len(data.len(), true).expect("a reference is small");
        line.reserve_exact(data_bytes + AFTER_DATA.len());
        line.resize(start + data_bytes, 0);
        base64_engine().encode_slice(data, &mut line[start..]).expect("the line has room");
        line.extend_from_slice(AFTER_DATA.as_bytes());
        self.count += 1;
        self.crc.update(&line);
        line
    }

    /// Returns the last line, with [`ReferenceCounts::elsewhere`].
    pub fn finish(self, elsewhere: u64) -> Vec<u8> {
        let trailer =
            ReferenceTrailer { references: self.count, elsewhere, crc32: self.crc.finalize() };
        let mut line = serde_json::to_vec(&trailer).expect("a trailer is plain data");
        line.push(b'\n');
        line
    }
}

/// One reference of a backup, not yet decoded.
pub struct ReferenceLine<'a> {
    /// See [`Record::reference_id`].
    pub id: Digest,
    data: &'a [u8],
}

impl<'a> ReferenceLine<'a> {
    /// Returns `None` for any other `line`.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let rest = line.strip_prefix(BEFORE_ID.as_bytes())?.strip_suffix(AFTER_DATA.as_bytes())?;
        let (id, rest) = rest.split_at_checked(2 * size_of::<Digest>())?;
        let data = rest.strip_prefix(BEFORE_DATA.as_bytes())?;
        Some(Self { id: str::from_utf8(id).ok()?.parse().ok()?, data })
    }

    /// Returns the node's file, which may be sealed. Returns `None` if the line was changed.
    pub fn decode(&self) -> Option<Vec<u8>> {
        base64_engine().decode(self.data).ok()
    }
}

/// Decrypts the reference `id`. Returns `None` for a wrong secret, or if it was changed.
pub fn open_reference(id: Digest, sealed: &[u8], secret: &ClusterSecret) -> Option<Vec<u8>> {
    Sealer::new(secret, KDF_LABEL).open(sealed, &id)
}

/// Finds the images of a backup that need a reference.
#[derive(Default)]
pub(super) struct MarkedImages {
    /// The id of the reference of each marked file whose copy has a recipient.
    ids: BTreeMap<Digest, Digest>,
}

impl MarkedImages {
    /// Processes the next record of the chain. A later copy of a file decides its id.
    pub fn visit(&mut self, record: &Record) {
        if let Some(id) = record.reference_id()
            && (record.has_recipient() || self.ids.contains_key(&record.cover_sha256))
        {
            self.ids.insert(record.cover_sha256, id);
        }
    }

    pub fn into_ids(self) -> BTreeSet<Digest> {
        self.ids.into_values().collect()
    }
}
