//! Finds the record of a picture, even if only a changed part of the picture is left.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::mark::Marks;
use super::{Permit, Service, ServiceError, cost};
use crate::api::codec::{Consistency, Match, RecordView, TraceResponse, TraceView};
use crate::auth::MarkKey;
use crate::consensus::solo::KnownRecords;
use crate::pool::Memory;
use crate::record::{Digest, Mark, MarkId};
use crate::watermark::{Found, Suspect, Thumbnail};

/// Most records in an answer that only lists similar pictures.
const ALIKE_MAX: usize = 10;

impl Service {
    /// Looks for the exact file, then for a mark, and then for similar pictures.
    ///
    /// # Errors
    /// The barrier or the store failed, or the picture cannot be decoded.
    pub async fn trace(
        &self,
        picture: Bytes,
        consistency: Consistency,
        permit: Permit,
    ) -> Result<TraceResponse, ServiceError> {
        // Records without a picture have the digest of an empty file. An empty request must not
        // match them.
        let nothing = picture.is_empty();
        let sha256 = self.digest_of(&picture).await;
        let books = self.books(consistency).await?;
        let exact = books.clone();
        let exact = self.blocking(move || exact.by_stego_digest(&sha256)).await?;
        if let Some(record) = exact.filter(|_| !nothing) {
            return Ok(answer(sha256, Match::Exact, vec![record.into()]));
        }
        let appraisal = self.appraise(&picture).await?;
        let keys = self.mark_keys().await?;
        let need = cost::of_trace(&appraisal, keys.len() as u64);
        let marks = Arc::clone(&self.inner.marks);
        let search = move |_: Memory| {
            let suspect = Suspect::open(&picture)?;
            drop(picture);
            search(&suspect, sha256, &marks, &keys, &books)
        };
        self.on_codec(need, permit.patience(), search).await?
    }
}

fn answer(sha256: Digest, matched: Match, records: Vec<RecordView>) -> TraceResponse {
    TraceResponse { sha256, matched, records, mark: None, chance: None, view: None }
}

fn search(
    suspect: &Suspect,
    sha256: Digest,
    marks: &Marks,
    keys: &[MarkKey],
    books: &KnownRecords,
) -> Result<TraceResponse, ServiceError> {
    let picture = suspect.picture()?;
    for key in keys {
        let mut failed = None;
        // The reader asks for the marks in the ledger only if it finds no mark without them.
        let known = std::iter::once_with(|| match books.marks() {
            Ok(marks) => marks,
            Err(error) => {
                failed = Some(error);
                Vec::new()
            }
        });
        let found = marks.tools(key).reader(key).read(&picture, known.flatten().map(|id| id.0));
        if let Some(error) = failed {
            return Err(error.into());
        }
        let Some(found) = found else { continue };
        let id = MarkId(found.id);
        let record = books.by_mark(id)?;
        let mark = record.as_ref().and_then(|record| record.mark.as_ref());
        let view = mark.map(|mark| {
            let sketch = STANDARD.decode(&mark.sketch).ok();
            let thumbnail = sketch.and_then(|bytes| Thumbnail::from_bytes(&bytes));
            let located = thumbnail.and_then(|sketch| sketch.locate(&picture, &found.view));
            let corners = located.map(|located| suspect.corners.map(|i| located.corners[i]));
            view(mark, &found, corners)
        });
        let records = record.into_iter().map(RecordView::from).collect();
        let (mark, chance) = (Some(id), Some(found.chance));
        return Ok(TraceResponse { mark, chance, view, ..answer(sha256, Match::Mark, records) });
    }
    let alike = books.alike(&|known| suspect.looks.distance(known), ALIKE_MAX)?;
    let matched = if alike.is_empty() { Match::None } else { Match::LooksLike };
    Ok(answer(sha256, matched, alike.into_iter().map(RecordView::from).collect()))
}

fn view(mark: &Mark, found: &Found, corners: Option<[[f64; 2]; 4]>) -> TraceView {
    let (width, height) = (mark.width as usize, mark.height as usize);
    TraceView {
        part: match corners {
            Some(corners) => part(&corners, f64::from(mark.width), f64::from(mark.height)),
            None => found.view.area_share().min(1.0),
        },
        scale: found.view.scale(width, height),
        degrees: found.view.degrees(),
        mirrored: found.view.is_mirrored(),
        aspect: found.view.aspect(),
        corners,
    }
}

/// Returns the share of the original's area that lies between the corners.
fn part(corners: &[[f64; 2]; 4], width: f64, height: f64) -> f64 {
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
    fn part_counts_only_what_lies_within_the_original() {
        let rectangle = |[left, top, right, bottom]: [f64; 4]| {
            part(&[[left, top], [right, top], [right, bottom], [left, bottom]], 200.0, 100.0)
        };
        assert_eq!(rectangle([0.0, 0.0, 200.0, 100.0]), 1.0);
        assert_eq!(rectangle([-50.0, -50.0, 300.0, 120.0]), 1.0);
        assert_eq!(rectangle([100.0, 0.0, 200.0, 50.0]), 0.25);
        assert_eq!(rectangle([200.0, 0.0, 100.0, 50.0]), 0.25, "mirrored");
        assert_eq!(rectangle([100.0, -10.0, 900.0, 110.0]), 0.5);
    }
}
