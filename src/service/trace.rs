//! Traces an image to its record, even after cropping or other edits.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::mark::WatermarkCodecs;
use super::{Permit, Result, Service, ServiceError, cost};
use crate::api::codec::{Consistency, RecordView};
use crate::api::filter::RecordFilter;
use crate::api::trace::{
    CopyScore, DetectionMode, Lead, LeadKind, MatchKind, TraceGeometry, TraceResponse, TracedImage,
};
use crate::auth::WatermarkKey;
use crate::consensus::solo::KnownRecords;
use crate::imaging::ImageError;
use crate::limits::RECORDS_PAGE_MAX;
use crate::pool::Reservation;
use crate::record::{ChainHead, Digest, KeyId, Record, Watermark, WatermarkId};
use crate::watermark::{Detection, SuspectImage, Thumbnail};

/// Maximum number of records in a `similar` match.
const SIMILAR_MAX: usize = 10;

/// The corners of a quadrilateral, as `[x, y]`.
type Quad = [[f64; 2]; 4];

/// A request to trace an image.
pub struct TraceRequest {
    pub image: Bytes,
    /// Files from which copies may have been made.
    pub originals: Vec<Bytes>,
    pub consistency: Consistency,
}

impl Service {
    /// Searches for the exact file, then for a watermark, and then for similar images.
    ///
    /// # Errors
    /// The read barrier or the store failed, or the image cannot be decoded, or no original is
    /// known.
    pub async fn trace(&self, request: TraceRequest, permit: Permit) -> Result<TraceResponse> {
        let TraceRequest { image, originals, consistency } = request;
        let ledger = self.ledger_view(consistency).await?;
        let mut unknown = Vec::new();
        for original in &originals {
            let (sha256, ledger) = (self.digest(original).await, ledger.clone());
            let filter = RecordFilter { image: Some(sha256), ..RecordFilter::default() };
            let records = self.blocking(move || ledger.list(&filter, None, RECORDS_PAGE_MAX));
            if !records.await?.iter().any(|it| it.mark.is_some() && it.cover_sha256 == sha256) {
                unknown.push(ServiceError::UnknownOriginal { sha256 });
            }
        }
        if let Some(first) = unknown.first().filter(|_| unknown.len() == originals.len()) {
            return Err(first.clone());
        }
        let committed = ledger.committed().clone();
        let head = self.blocking(move || committed.head()).await?;
        let mut traced = self.find(image, ledger, permit).await?;
        traced.warnings.extend(unknown.iter().map(ToString::to_string));
        Ok(TraceResponse { head, ..traced })
    }

    async fn find(
        &self,
        image: Bytes,
        ledger: KnownRecords,
        permit: Permit,
    ) -> Result<TraceResponse> {
        // Records without an image have the digest of an empty file. An empty request must not
        // match them.
        let is_empty = image.is_empty();
        let sha256 = self.digest(&image).await;
        let exact = ledger.clone();
        let exact = self.blocking(move || exact.by_stego_digest(&sha256)).await?;
        let Some(record) = exact.filter(|_| !is_empty) else {
            return self.detect(image, sha256, ledger, None, permit).await;
        };
        let (committed, exact) = (ledger.committed().clone(), record.clone());
        // A forged backup can claim the digest of a leaked file, so the watermark decides.
        let may_be_forged = self.blocking(move || committed.may_be_restored(&exact)).await?;
        // The cover of a stego image may have been a watermarked copy.
        let may_have_recipient = record.mark.is_none()
            && !self.read(Consistency::Stale, KnownRecords::keys_in_use).await?.is_empty();
        if may_be_forged || may_have_recipient {
            let key = record.mark.as_ref().map(|mark| mark.key);
            let is_other = |view: &RecordView| view.record.id != record.id;
            match self.detect(image, sha256, ledger, key, permit).await {
                Ok(mut traced)
                    if traced.matched == MatchKind::Mark && traced.records.iter().any(is_other) =>
                {
                    traced.file_record = Some(record.into());
                    return Ok(traced);
                }
                // It can also claim an original, which has no watermark.
                Ok(traced)
                    if key.is_some()
                        && traced.matched == MatchKind::Similar
                        && traced.leads.iter().any(|lead| lead.kind == LeadKind::Original) =>
                {
                    return Ok(traced);
                }
                Err(error @ ServiceError::Image(ImageError::DecoderUnavailable { .. })) => {
                    return Err(error);
                }
                // A file that cannot be decoded has no readable watermark.
                Ok(_) | Err(ServiceError::Image(_) | ServiceError::Watermark(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(response(sha256, MatchKind::Exact, vec![record.into()]))
    }

    /// Searches for a watermark, first with `likely_key`, and then for similar images.
    async fn detect(
        &self,
        image: Bytes,
        sha256: Digest,
        ledger: KnownRecords,
        likely_key: Option<KeyId>,
        permit: Permit,
    ) -> Result<TraceResponse> {
        let info = self.probe(&image).await?;
        let mut keys = self.read(Consistency::Stale, KnownRecords::keys_in_use).await?;
        let cost = cost::trace(&info, keys.len() as u64);
        let codecs = Arc::clone(&self.inner.watermarks);
        let search = move |_: Reservation| {
            let suspect = SuspectImage::open(&image)?;
            drop(image);
            // Each wrong key costs a full search, so begin with the keys of similar images.
            let mut likely = Vec::from_iter(likely_key);
            if likely.is_empty() && keys.len() > 2 {
                let similar = ledger.similar(&|known| suspect.pdq.distance(known), SIMILAR_MAX)?;
                likely.extend(similar.into_iter().filter_map(|record| Some(record.mark?.key)));
            }
            keys.sort_by_cached_key(|key| !likely.contains(&key.id()));
            let warnings = suspect.warnings.iter().map(ToString::to_string).collect();
            Ok(TraceResponse { warnings, ..search(&suspect, sha256, &codecs, &keys, &ledger)? })
        };
        self.run_job(cost, permit.timeout(), search).await?
    }
}

fn response(sha256: Digest, matched: MatchKind, records: Vec<RecordView>) -> TraceResponse {
    TraceResponse {
        sha256,
        matched,
        records,
        chance: None,
        leads: Vec::new(),
        images: Vec::new(),
        file_record: None,
        size: None,
        head: ChainHead::default(),
        ledger_empty: false,
        warnings: Vec::new(),
    }
}

fn search(
    suspect: &SuspectImage,
    sha256: Digest,
    codecs: &WatermarkCodecs,
    keys: &[WatermarkKey],
    ledger: &KnownRecords,
) -> Result<TraceResponse> {
    let image = suspect.image();
    for key in keys {
        let mut failed = None;
        // Load the ledger's watermark ids lazily. The detector needs them only if it cannot decode
        // an id from the image alone.
        let known = std::iter::once_with(|| match ledger.watermarks() {
            Ok(ids) => ids,
            Err(error) => {
                failed = Some(error);
                Vec::new()
            }
        });
        let known = known.flatten().map(|id| id.0);
        let detection = codecs.get(key).detector(key).detect(&image, known);
        if let Some(error) = failed {
            return Err(error.into());
        }
        let Some(detection) = detection else { continue };
        let id = WatermarkId(detection.id);
        // The thief of a retired key must not be able to forge the id of a newer copy.
        let has_key = |record: &Record| record.mark.as_ref().is_some_and(|it| it.key == key.id());
        let record = ledger.by_watermark(id)?.filter(has_key);
        let Some((mark, record)) = record.and_then(|it| Some((it.mark.clone()?, it))) else {
            let message =
                "the watermark is one of this cluster, but the ledger has no record of it";
            let (kind, message) = (LeadKind::Unrecorded, message.to_owned());
            let leads = vec![Lead { kind, mark: Some(id), record: None, message }];
            return Ok(TraceResponse { leads, ..response(sha256, MatchKind::Lead, Vec::new()) });
        };
        let bytes = STANDARD.decode(&mark.thumbnail).ok();
        let thumbnail = bytes.and_then(|bytes| Thumbnail::from_bytes(&bytes));
        let located = thumbnail.and_then(|it| it.locate(&image, &detection.geometry));
        let view = geometry(&mark, &detection, located.map(|located| located.corners));
        let images = vec![traced_image(&record, mark, view, detection.p_value)];
        let traced = response(sha256, MatchKind::Mark, vec![record.into()]);
        return Ok(TraceResponse { chance: Some(detection.p_value), images, ..traced });
    }
    let similar = ledger.similar(&|known| suspect.pdq.distance(known), SIMILAR_MAX)?;
    let matched = if similar.is_empty() { MatchKind::None } else { MatchKind::Similar };
    let ledger_empty = similar.is_empty() && ledger.count()? == 0;
    let lead = |record: Record| {
        let (kind, message) = match record.cover_sha256 == sha256 {
            true => (LeadKind::Original, "this file is the original"),
            false => (LeadKind::Similar, "no watermark was found, but a recorded image is similar"),
        };
        Lead { kind, mark: None, record: Some(record.into()), message: message.to_owned() }
    };
    let leads = similar.into_iter().map(lead).collect();
    Ok(TraceResponse { ledger_empty, leads, ..response(sha256, matched, Vec::new()) })
}

/// Describes a detection. This detector measures no outline, similarity or fingerprint.
fn traced_image(record: &Record, mark: Watermark, view: TraceGeometry, chance: f64) -> TracedImage {
    let score = CopyScore {
        record: record.id.clone(),
        recipient: mark.recipient,
        fingerprint: 0.0,
        pattern: 0.0,
        named: true,
        chance: Some(chance),
        chance_if_forged: None,
    };
    TracedImage {
        original_sha256: record.cover_sha256,
        title: mark.title,
        width: mark.width,
        height: mark.height,
        detection: DetectionMode::Blind,
        view,
        outline: Quad::default(),
        similarity: 0.0,
        copies: 1,
        threshold: 0.0,
        confirmation_threshold: 0.0,
        scores: vec![score],
    }
}

fn geometry(mark: &Watermark, detection: &Detection, corners: Option<Quad>) -> TraceGeometry {
    let (width, height) = (mark.width as usize, mark.height as usize);
    TraceGeometry {
        part: match corners {
            Some(corners) => coverage(&corners, f64::from(mark.width), f64::from(mark.height)),
            None => detection.geometry.area_ratio().min(1.0),
        },
        scale: detection.geometry.scale(width, height),
        degrees: detection.geometry.degrees(),
        mirrored: detection.geometry.is_mirrored(),
        aspect: detection.geometry.aspect(),
        corners,
    }
}

/// Returns the fraction of the original's area inside the quadrilateral `corners`.
fn coverage(corners: &Quad, width: f64, height: f64) -> f64 {
    const POINTS: u32 = 64;
    // The point is inside if it lies on the same side of all edges.
    let is_inside = |x: f64, y: f64| {
        let side = |i: usize| {
            let ([ax, ay], [bx, by]) = (corners[i], corners[(i + 1) % 4]);
            (bx - ax) * (y - ay) - (by - ay) * (x - ax) >= 0.0
        };
        let first = side(0);
        (1..4).all(|i| side(i) == first)
    };
    let at = |i: u32, length: f64| (f64::from(i) + 0.5) / f64::from(POINTS) * length;
    let points = (0..POINTS * POINTS).map(|i| (at(i % POINTS, width), at(i / POINTS, height)));
    let inside = points.filter(|&(x, y)| is_inside(x, y)).count();
    inside as f64 / f64::from(POINTS * POINTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_is_clipped_to_the_original() {
        let rectangle = |[left, top, right, bottom]: [f64; 4]| {
            coverage(&[[left, top], [right, top], [right, bottom], [left, bottom]], 200.0, 100.0)
        };
        assert_eq!(rectangle([0.0, 0.0, 200.0, 100.0]), 1.0);
        assert_eq!(rectangle([-50.0, -50.0, 300.0, 120.0]), 1.0);
        assert_eq!(rectangle([100.0, 0.0, 200.0, 50.0]), 0.25);
        assert_eq!(rectangle([200.0, 0.0, 100.0, 50.0]), 0.25, "mirrored");
        assert_eq!(rectangle([100.0, -10.0, 900.0, 110.0]), 0.5);
    }
}
