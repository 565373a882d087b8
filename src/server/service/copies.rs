//! Gives the tracer access to the ledger's copies and keys. Begin with [`Service::copy_index`].

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::record::{Parent, Record, WatermarkId};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_types::{Digest, PdqHash};
use stegcluster_watermark::{
    CopyIndex, Detector, Effort, ParentCopy, Query, RecordedCopy, SuspectImage, Thumbnail,
};

use super::codecs::WatermarkCodecs;
use super::{Result, Service};

/// The most copies of one image that are scored, the newest ones. A copy whose id can be decoded is
/// always scored.
pub(super) const FAMILY_MAX: usize = 10_000;
/// The most records that a search by perceptual hash loads.
const SIMILAR_MAX: usize = 200;
/// The unit of [`Parent::corners`] per pixel.
const CORNER_STEPS: f64 = 100.0;

/// The copies in one view of the ledger.
pub(super) struct LedgerCopies {
    pub ledger: Ledger,
    keys: Vec<WatermarkKey>,
    codecs: Arc<WatermarkCodecs>,
}

impl Service {
    /// Returns the copies in `ledger`, with the keys that marked them.
    pub(super) async fn copy_index(&self, ledger: Ledger) -> Result<LedgerCopies> {
        let codecs = Arc::clone(&self.inner.watermarks);
        let index = move || ledger.keys_in_use().map(|keys| LedgerCopies { ledger, keys, codecs });
        Ok(self.blocking(index).await?)
    }
}

impl LedgerCopies {
    /// Returns the newest copy that was marked from the file with this digest.
    pub fn copy_of(&self, original: Digest) -> Result<Option<Record>, StoreError> {
        let filter = RecordFilter { image: Some(original), ..RecordFilter::default() };
        let is_copy = |record: &&Record| record.mark.is_some() && record.cover_sha256 == original;
        // The listing also has stego images and copies of copies, but those are rare.
        for limit in [1, FAMILY_MAX] {
            let records = self.ledger.list(&filter, None, limit)?;
            if records.len() < limit || records.iter().any(|record| is_copy(&record)) {
                return Ok(records.iter().find(is_copy).cloned());
            }
        }
        Ok(None)
    }

    /// Returns true if the ledger has at least one copy.
    fn has_copies(&self) -> Result<bool, StoreError> {
        let keys: Vec<_> = self.keys.iter().map(WatermarkKey::id).collect();
        Ok(!self.ledger.used_keys(&keys)?.is_empty())
    }

    /// Returns the copies that the file with this digest contains, or `None` if only a search of
    /// its image can tell.
    pub fn recorded_parents(&self, sha256: Digest) -> Result<Option<Vec<Parent>>, StoreError> {
        match self.copy_of(sha256)? {
            // Only the first copy of a file needs a search.
            Some(sibling) => Ok(Some(sibling.parents().to_vec())),
            None if self.has_copies()? => Ok(None),
            None => Ok(Some(Vec::new())),
        }
    }

    /// Searches the image of the file with this digest for copies. Of a chain, returns only the
    /// last copy.
    pub fn parents_in(&self, suspect: &SuspectImage, sha256: Digest) -> Result<Vec<Parent>> {
        let exact = self.ledger.by_stego_digest(&sha256)?.and_then(|it| Some(it.mark?.id.0));
        let query = Query { suspect, originals: &[], exact, effort: Effort::Quick };
        let findings = stegcluster_watermark::trace(self, query)?;
        let mut parents = Vec::new();
        let mut ancestors = Vec::new();
        for (copy, image) in findings.named() {
            let steps = |corner: [f64; 2]| corner.map(|v| (v * CORNER_STEPS).round() as i32);
            let corners = image.geometry.outline.map(steps);
            parents.push(Parent { id: WatermarkId(copy.id), image: image.original, corners });
            ancestors.extend(self.copy(copy.id)?.into_iter().flat_map(|copy| copy.parents));
        }
        parents.retain(|parent| ancestors.iter().all(|ancestor| ancestor.id != parent.id.0));
        Ok(parents.into_iter().unique_by(|parent| parent.id).take(Parent::COUNT_MAX).collect())
    }

    /// Returns `None` if the record has no watermark, or if its key or its thumbnail is unusable.
    fn convert(&self, record: Record) -> Option<RecordedCopy> {
        let signal = record.signal()?;
        let mark = record.mark?;
        let parent = |parent: &Parent| ParentCopy {
            id: parent.id.0,
            corners: parent.corners.map(|corner| corner.map(|v| f64::from(v) / CORNER_STEPS)),
        };
        Some(RecordedCopy {
            id: mark.id.0,
            key: self.keys.iter().position(|key| key.id() == mark.key)?,
            original: record.cover_sha256,
            signal,
            thumbnail: Thumbnail::from_bytes(&STANDARD.decode(&mark.thumbnail).ok()?)?,
            pdq: record.pdq,
            parents: mark.parents.iter().map(parent).collect(),
        })
    }

    fn convert_all(&self, records: Vec<Record>) -> Vec<RecordedCopy> {
        let copies = records.into_iter().filter_map(|record| self.convert(record));
        copies.unique_by(|copy| (copy.id, copy.key)).collect()
    }
}

impl CopyIndex for LedgerCopies {
    type Error = StoreError;

    fn keys(&self) -> usize {
        self.keys.len()
    }

    fn detector(&self, key: usize) -> Arc<Detector> {
        self.codecs.get(&self.keys[key]).detector(&self.keys[key])
    }

    fn ids(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.ledger.watermarks()?.into_iter().map(|id| id.0).collect())
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, StoreError> {
        Ok(self.ledger.by_watermark(WatermarkId(id))?.and_then(|record| self.convert(record)))
    }

    fn family(&self, original: Digest) -> Result<Vec<RecordedCopy>, StoreError> {
        let filter = RecordFilter { image: Some(original), ..RecordFilter::default() };
        Ok(self.convert_all(self.ledger.list(&filter, None, FAMILY_MAX)?))
    }

    fn similar(
        &self,
        distance: &dyn Fn(&PdqHash) -> Option<u32>,
    ) -> Result<Vec<RecordedCopy>, StoreError> {
        Ok(self.convert_all(self.ledger.similar(distance, SIMILAR_MAX)?))
    }
}
