//! Gives the tracer access to the ledger's copies and keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use itertools::Itertools as _;
use stegcluster_api::codec::Consistency;
use stegcluster_api::record::{Parent, Record, WatermarkId};
use stegcluster_cluster::ledger::index::ImageIndex;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::watermark_key::WatermarkKey;
use stegcluster_types::{Digest, PdqHash, Signal};
use stegcluster_watermark::{
    Archive as _, CopyIndex, Detector, Effort, Findings, Original, ParentCopy, Query, RecordedCopy,
    SimilarImage, SuspectImage, Thumbnail,
};

use super::codecs::WatermarkCodecs;
use super::references::NodeArchive;
use super::{Result, Service};
use crate::references::ReferenceStore;

/// The unit of [`Parent::corners`] per pixel.
const CORNER_STEPS: f64 = 100.0;

/// The copies in one view of the ledger.
pub(super) struct LedgerCopies {
    pub ledger: Ledger,
    images: ImageIndex,
    keys: Vec<WatermarkKey>,
    codecs: Arc<WatermarkCodecs>,
}

impl Service {
    /// Returns the copies in this node's ledger, with the keys that marked them.
    pub(super) async fn copy_index(&self, consistency: Consistency) -> Result<LedgerCopies> {
        let ledger = self.ledger_view(consistency).await?;
        let codecs = Arc::clone(&self.inner.watermarks);
        let indexer = self.deps().indexer.clone();
        self.blocking(move || {
            let images = indexer.update(&ledger)?;
            Ok(LedgerCopies { keys: ledger.keys_in_use()?, images, ledger, codecs })
        })
        .await
    }
}

impl LedgerCopies {
    /// Returns the first copy that was marked from the file with this digest.
    pub fn copy_of(&self, original: Digest) -> Result<Option<Record>, StoreError> {
        let family = self.images.family(&self.ledger, original);
        family.filter_ok(|record| record.cover_sha256 == original).next().transpose()
    }

    /// Returns the SHA-256 of each file from which copies were marked, and that has this SHA-256 or
    /// this pixel digest.
    pub fn marked_files(
        &self,
        sha256: Digest,
        pixel_digest: Digest,
    ) -> Result<BTreeSet<Digest>, StoreError> {
        let of_pixels = self.ledger.copies_of(pixel_digest);
        let copies = self.ledger.copies_of(sha256).take(1).chain(of_pixels);
        copies.map_ok(|copy| copy.cover_sha256).collect()
    }

    /// Returns true if the ledger has at least one copy.
    pub fn has_copies(&self) -> bool {
        self.images.watermark_ids().next().is_some()
    }

    /// Returns a record of each of up to `limit` images that resemble `suspect`, nearest first. The
    /// covers of embeds count too.
    pub fn resembling(
        &self,
        suspect: &SuspectImage,
        limit: usize,
    ) -> Result<Vec<Record>, StoreError> {
        let hashes = suspect.pdq();
        let mut images = self.images.near(&|known| hashes.distance(known));
        images.sort_by_key(|image| (image.distance, !image.is_marked));
        images.iter().take(limit).map(|image| self.ledger.at(image.position)).collect()
    }

    /// Returns the copies that the file with this digest contains, or `None` if only a search of
    /// its image can tell.
    pub fn recorded_parents(&self, sha256: Digest) -> Result<Option<Vec<Parent>>, StoreError> {
        match self.copy_of(sha256)? {
            // Only the first copy of a file needs a search. If its node lacked the memory for that,
            // it has warned the sender, and all copies of the file have no parents.
            Some(sibling) => Ok(Some(sibling.parents().to_vec())),
            None if self.has_copies() => Ok(None),
            None => Ok(Some(Vec::new())),
        }
    }

    /// Searches the image of the file with this digest for copies. Of a chain, returns only the
    /// last copy.
    pub fn parents_in(
        &self,
        suspect: &SuspectImage,
        sha256: Digest,
        store: Option<&ReferenceStore>,
    ) -> Result<Vec<Parent>> {
        let exact = self.ledger.by_stego_digest(&sha256)?.and_then(|it| Some(it.mark?.id.0));
        let query = Query { suspect, originals: &[], exact, effort: Effort::Quick };
        let mut findings = stegcluster_watermark::trace(self, query)?;
        if findings.named().next().is_none()
            && let Some(store) = store
            && let Some(original) = self.nearest_graphic(&findings, store)?
        {
            let originals = &[Arc::new(original)];
            findings = stegcluster_watermark::trace(self, Query { originals, ..query })?;
        }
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

    /// Returns the original of the image that the suspect resembles most, if that is a graphic. Its
    /// watermark may be too faint for a blind search.
    fn nearest_graphic(
        &self,
        findings: &Findings,
        store: &ReferenceStore,
    ) -> Result<Option<Original>> {
        let nearest = findings.images.iter().max_by(|a, b| a.similarity.total_cmp(&b.similarity));
        let Some(image) = nearest else { return Ok(None) };
        let is_graphic = |copy: RecordedCopy| copy.signal == Signal::Strokes;
        if !self.family(image.original).next().transpose()?.is_some_and(is_graphic) {
            return Ok(None);
        }
        let archive = NodeArchive { store, ledger: &self.ledger };
        Ok(archive
            .reference(archive.id_of(image.original)?)
            .and_then(|it| it.original(image.original)))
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
}

impl CopyIndex for LedgerCopies {
    type Error = StoreError;

    fn keys(&self) -> usize {
        self.keys.len()
    }

    fn detector(&self, key: usize) -> Arc<Detector> {
        self.codecs.get(&self.keys[key]).detector(&self.keys[key])
    }

    fn ids(&self) -> Vec<&[u64]> {
        self.images.watermark_ids().collect()
    }

    fn copy(&self, id: u64) -> Result<Option<RecordedCopy>, StoreError> {
        Ok(self.ledger.by_watermark(WatermarkId(id))?.and_then(|record| self.convert(record)))
    }

    fn family(&self, original: Digest) -> impl Iterator<Item = Result<RecordedCopy, StoreError>> {
        self.images.family(&self.ledger, original).filter_map_ok(|record| self.convert(record))
    }

    fn similar(&self, distance: &dyn Fn(&PdqHash) -> Option<u32>) -> Vec<SimilarImage> {
        let marked = self.images.near(distance).into_iter().filter(|image| image.is_marked);
        marked.map(|it| SimilarImage { position: it.position, distance: it.distance }).collect()
    }

    fn copy_at(&self, position: u64) -> Result<Option<RecordedCopy>, StoreError> {
        Ok(self.convert(self.ledger.at(position)?))
    }
}
