//! Recognises an uploaded original by its pixels, and makes its reference on request.

use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_imaging::ImageError;
use stegcluster_types::Digest;
use stegcluster_watermark::{Original, Reference};

use super::copies::LedgerCopies;
use super::references::make_if_missing;
use super::upload::InspectedImage;
use super::{Result, Service, ServiceError, cost};
use crate::references::ReferenceError;

/// A file that a request offers as an original.
pub(super) struct OfferedFile {
    pub upload: Arc<InspectedImage>,
    pixel_digest: Digest,
}

impl OfferedFile {
    /// Returns an original for each marked file that has these pixels.
    pub fn identify(&self, index: &LedgerCopies) -> Result<Vec<KnownOriginal>> {
        let known = |marked_as| {
            let recorded = index.ledger.recorded_pixel_digest(marked_as)?;
            let other_pixel_digest = recorded.filter(|it| *it != self.pixel_digest);
            Ok(KnownOriginal {
                upload: Arc::clone(&self.upload),
                marked_as,
                reference_id: recorded.unwrap_or(marked_as),
                other_pixel_digest,
            })
        };
        index.marked_files(self.upload.sha256, self.pixel_digest)?.into_iter().map(known).collect()
    }
}

/// An upload from whose pixels copies were marked.
#[derive(Clone)]
pub(super) struct KnownOriginal {
    pub upload: Arc<InspectedImage>,
    /// The SHA-256 that the file had then.
    pub marked_as: Digest,
    pub reference_id: Digest,
    /// The pixel digest in the records of that file, unless it is the upload's.
    other_pixel_digest: Option<Digest>,
}

impl KnownOriginal {
    pub fn open(&self) -> Result<Original, ImageError> {
        let mut file = self.upload.file.open()?;
        if let Some(recorded) = self.other_pixel_digest {
            file = file.oriented_as(recorded);
        }
        Original::from_file(file, self.marked_as)
    }

    /// Includes the upload's own digest, so that no file can take the place of another in the
    /// cache.
    pub fn cache_key(&self) -> Digest {
        if self.upload.sha256 == self.marked_as && self.other_pixel_digest.is_none() {
            self.marked_as
        } else {
            Digest::sha256_parts([self.upload.sha256.0, self.marked_as.0])
        }
    }
}

impl Service {
    /// Makes the reference of the original in `file` for all members, unless this node has it.
    /// Returns why no member has stored it.
    ///
    /// # Errors
    /// No copy was marked from the pixels of this file.
    pub async fn add_reference(
        &self,
        file: Bytes,
        consistency: Consistency,
    ) -> Result<Option<ReferenceError>> {
        let index = self.copy_index(consistency).await?;
        let offered = self.inspect_original(file).await?;
        let find = move || {
            let originals = offered.identify(&index)?;
            if !originals.is_empty() {
                return Ok((index, originals));
            }
            let record = index.ledger.by_stego_digest(&offered.upload.sha256)?;
            let is_copy = record.is_some_and(|record| record.mark.is_some());
            Err(if is_copy { ServiceError::MarkedCopy } else { ServiceError::NeverMarked })
        };
        let (index, originals) = self.blocking(find).await?;
        let references = self.deps().references.clone();
        if references.store().is_none() && !references.has_keeping_peer() {
            return Ok(Some(ReferenceError::TurnedOff));
        }
        let cost = cost::trace(originals[0].upload.file.info(), &[]);
        let make = move |_| {
            let make = |it: &KnownOriginal| {
                let reference = || Ok(Reference::new(&it.open()?));
                make_if_missing(&references, &index.ledger, it.marked_as, reference)
            };
            // Files that differ only in their metadata share a reference.
            let distinct = originals.iter().unique_by(|it| it.reference_id);
            distinct.map(make).flatten_ok().collect::<Result<Vec<_>>>()
        };
        Ok(self.spread_all(self.run_job(cost, make).await??).await)
    }

    pub(super) async fn inspect_original(&self, file: Bytes) -> Result<OfferedFile> {
        let upload = Arc::new(self.inspect(file).await?);
        Ok(OfferedFile { pixel_digest: self.pixel_digest(&upload).await?, upload })
    }
}
