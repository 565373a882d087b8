//! The result of a trace.

use std::collections::BTreeSet;

use itertools::iproduct;
use stegcluster_types::Digest;

use crate::signal::frame::Frame;
use crate::trace::accuse::{CopyScore, Outcome, Scores};
use crate::vision::homography::{Homography, Quad, contains, rectangle};
use crate::vision::resample::cell_centre;

/// All that was found in a suspect image.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Findings {
    /// The recorded images that the suspect shows.
    pub images: Vec<LocatedImage>,
    /// The watermarks that were found outside those images, by id.
    pub strays: Vec<(u64, Stray)>,
    /// True if the copies that were found fill nearly all of the suspect.
    pub is_explained: bool,
    /// The limits that have cut the search short.
    pub limits: BTreeSet<SearchLimit>,
    /// The digests of the marked files whose originals were searched for.
    pub originals: Vec<Digest>,
}

/// A limit that has kept a trace from examining everything. Its text says what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum SearchLimit {
    /// One step of the search has used up its time.
    #[error("the search stopped at its limit; crop the file to one image, and trace it again")]
    Work,
    /// Too many recorded images resemble the suspect.
    #[error(
        "the search was cut short: so many recorded images resemble the file that some were not \
         examined; crop the file to one image, or add the original of one that you suspect"
    )]
    SimilarImages,
    /// An image has more copies than are scored.
    #[error(
        "the search was cut short: only the first {scored} copies of an image were scored, and a later \
         one is found only in a clear leak; make further copies from a new export of the image"
    )]
    Copies {
        /// The number of copies that are scored.
        scored: usize,
    },
}

impl SearchLimit {
    /// Returns the stable code of the warning about this limit.
    pub fn code(self) -> &'static str {
        match self {
            Self::Work | Self::SimilarImages => "search_incomplete",
            Self::Copies { .. } => "too_many_copies",
        }
    }
}

/// Why a watermark names nobody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stray {
    /// The index has no record with this id and key.
    Unrecorded,
    /// The suspect does not show the recorded image.
    WrongImage,
    /// The suspect shows too little of the recorded image, or only resembles it.
    Unverified,
    /// The luma has the recorded image and the fingerprint, but the colours show another picture.
    ForeignColours,
}

/// A recorded image within a suspect image, with the scores of its copies.
#[derive(Debug, Clone, PartialEq)]
pub struct LocatedImage {
    /// The digest of the file from which the copies were made.
    pub original: Digest,
    /// True if an original was subtracted.
    pub is_informed: bool,
    /// The share of the visible structure that matches the recorded image, 0 to 1.
    pub similarity: f32,
    /// Where the image lies in the suspect.
    pub geometry: Geometry,
    /// The scores of all recorded copies of the image.
    pub scores: Scores,
}

/// The transform from a recorded image to a suspect image. Both are upright.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Geometry {
    /// The recorded image's corners in the suspect's pixels, clockwise from its own top left.
    pub outline: Quad,
    /// The suspect's corners in the recorded image's pixels. `None` if one is beyond the horizon.
    pub corners: Option<Quad>,
    /// The share of the recorded image's area that lies within the suspect.
    pub part: f64,
    /// The suspect's pixels per pixel of the recorded image, along one side.
    pub scale: f64,
    /// The clockwise rotation in degrees, -180 to 180, applied after any horizontal mirroring.
    pub degrees: f64,
    /// True if the suspect shows the image mirrored.
    pub is_mirrored: bool,
    /// The horizontal scale divided by the vertical scale.
    pub aspect: f64,
}

impl Findings {
    /// Returns the named copies, each with its image.
    pub fn named(&self) -> impl Iterator<Item = (&CopyScore, &LocatedImage)> {
        self.images.iter().flat_map(|image| image.named().map(move |copy| (copy, image)))
    }
}

impl LocatedImage {
    /// Returns true if the scores of at least one copy are no coincidence.
    pub(crate) fn has_evidence(&self) -> bool {
        self.scores.copies.iter().any(|copy| copy.outcome != Outcome::Absent)
    }

    /// Returns the named copies, and those of which the suspect may hold only a thumbnail.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &CopyScore> {
        self.scores.copies.iter().filter(|copy| {
            matches!(
                copy.outcome,
                Outcome::Named { .. } | Outcome::UnmarkedDetail | Outcome::ForeignDetail
            )
        })
    }

    /// Returns the copies from which the suspect was made.
    pub fn named(&self) -> impl Iterator<Item = &CopyScore> {
        self.scores.copies.iter().take_while(|copy| copy.is_named())
    }
}

impl Geometry {
    /// Describes `to_suspect`, which maps the units of `frame` to a suspect of `size` pixels.
    pub(crate) fn new(frame: Frame, to_suspect: &Homography, size: [usize; 2]) -> Option<Self> {
        const POINTS: usize = 64;
        let suspect = rectangle(size.map(|length| length as f64));
        let is_visible = |&(x, y): &(usize, usize)| {
            let share = cell_centre([x, y], [POINTS; 2]);
            contains(&suspect, to_suspect.apply([0, 1].map(|i| share[i] * frame.extent()[i])))
        };
        let visible = iproduct!(0..POINTS, 0..POINTS).filter(is_visible).count();
        let [[a, b], [c, d]] = to_suspect.jacobian(frame.centre());
        let determinant = a * d - b * c;
        let flip = determinant.signum();
        Some(Self {
            outline: to_suspect.apply_to_quad(&frame.corners())?,
            corners: to_suspect.inverse()?.then(&frame.to_pixels()).apply_to_quad(&suspect),
            part: visible as f64 / (POINTS * POINTS) as f64,
            scale: determinant.abs().sqrt() * frame.units_per_pixel(),
            degrees: (flip * c - b).atan2(flip * a + d).to_degrees(),
            is_mirrored: determinant < 0.0,
            aspect: a.hypot(c) / b.hypot(d),
        })
    }
}
