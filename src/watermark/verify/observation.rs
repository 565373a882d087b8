//! Compares a suspect image with one recorded image at one position. Begin with
//! [`Observation::blind`] or [`Observation::informed`].

use crate::signal::fold::prefilter;
use crate::signal::frame::Frame;
use crate::verify::displacement::Displacement;
use crate::verify::original::{Original, Reference};
use crate::verify::similarity::{Comparison, Verdict};
use crate::verify::thumbnail::Thumbnail;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Flow, Rectified, Resampler};

/// An alignment is kept only if it preserves this share of the similarity. The iteration can
/// diverge in an image with little detail.
const REFINED_SIMILARITY_SHARE_MIN: f32 = 0.9;

/// Whether detection has the original. Informed detection is the stronger one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Blind,
    Informed,
}

/// A suspect image, rectified to the frame of a recorded image.
pub(crate) struct Observation {
    pub frame: Frame,
    pub comparison: Comparison,
    rectification: Rectification,
}

enum Rectification {
    /// `resampler` has the prefiltered suspect. A blind observation is only prefiltered if it shows
    /// the recorded image.
    Blind {
        resampler: Resampler,
        flow: Option<Flow>,
    },
    Informed {
        reference: Reference,
        rectified: Rectified,
    },
}

impl Observation {
    /// Rectifies `suspect` and compares it with `thumbnail`. `to_suspect` maps units to its pixels.
    /// Returns `None` if the frame misses the suspect.
    pub fn blind(
        suspect: &ImageView,
        to_suspect: &Homography,
        thumbnail: &Thumbnail,
    ) -> Option<Self> {
        let frame = thumbnail.frame;
        let mut resampler = Resampler::new(suspect, to_suspect, frame.extent(), frame.samples())?;
        let comparison = thumbnail.compare(&resampler.resample(None))?;
        if comparison.verdict == Verdict::Shown {
            resampler.filter(prefilter);
        }
        let rectification = Rectification::Blind { resampler, flow: None };
        Some(Self { frame, comparison, rectification })
    }

    /// Like [`Self::blind`], but aligns and compares with `original`. `to_original` maps the frame
    /// of `thumbnail` to the original's own, which differs for a copy of a copy.
    pub fn informed(
        suspect: &ImageView,
        to_suspect: &Homography,
        thumbnail: &Thumbnail,
        original: &Original,
        to_original: &Homography,
    ) -> Option<Self> {
        let frame = thumbnail.frame;
        let resampler = Resampler::new(suspect, to_suspect, frame.extent(), frame.samples())?;
        let mut rectified = resampler.resample(None);
        let references =
            original.layers.iter().filter_map(|layer| layer.reference(frame, to_original));
        let compared = references.map(|reference| (reference.compare(&rectified), reference));
        let (mut comparison, reference) = compared.max_by(|(a, _), (b, _)| a.order(b))?;
        // The comparison with the thumbnail tolerates as much misalignment as can be repaired.
        if comparison.verdict > Verdict::Different
            || thumbnail.compare(&rectified)?.verdict > Verdict::Different
        {
            let mut displacement = Displacement::new(frame);
            displacement.fit_original(frame, suspect, to_suspect, &reference.luma);
            let aligned = resampler.resample(Some(&displacement.flow()));
            let refined = reference.compare(&aligned);
            let similarity_min = REFINED_SIMILARITY_SHARE_MIN * comparison.similarity;
            if refined.verdict >= comparison.verdict && refined.similarity > similarity_min {
                comparison = refined;
                rectified = aligned;
            }
        }
        Some(Self {
            frame,
            comparison,
            rectification: Rectification::Informed { reference, rectified },
        })
    }

    /// Returns true if the suspect shows the recorded image.
    pub fn is_shown(&self) -> bool {
        self.comparison.verdict == Verdict::Shown
    }

    /// Returns whether the original is subtracted.
    pub fn mode(&self) -> Mode {
        match self.rectification {
            Rectification::Blind { .. } => Mode::Blind,
            Rectification::Informed { .. } => Mode::Informed,
        }
    }

    /// Returns the suspect without most of the image, and 0 where it shows something else.
    pub fn residual(&self) -> Plane {
        match &self.rectification {
            Rectification::Informed { reference, rectified } => {
                reference.residual(rectified, &self.comparison)
            }
            Rectification::Blind { resampler, flow } => {
                let Rectified { luma, inside } = resampler.resample(flow.as_ref());
                let mut residual = luma.zip(&inside, |value, inside| value * inside);
                self.comparison.restrict(self.frame, &mut residual);
                residual
            }
        }
    }

    /// Improves a blind alignment with one period of the pattern, `tile`, whose correlation with
    /// `residual` is `score` standard deviations.
    pub fn align_to_pattern(&mut self, residual: &Plane, tile: &Plane, score: f32) {
        if let Rectification::Blind { flow, .. } = &mut self.rectification {
            let displacement = Displacement::from_pattern(self.frame, residual, tile, score);
            *flow = displacement.as_ref().map(Displacement::flow);
        }
    }
}
