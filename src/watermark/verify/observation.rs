//! Compares a suspect image with one recorded image at one position. Begin with
//! [`Observation::blind`] or [`Observation::informed`].

use crate::signal::fold::prefilter;
use crate::signal::frame::Frame;
use crate::verify::displacement::Displacement;
use crate::verify::original::{Original, Reference};
use crate::verify::similarity::{Likeness, Verdict};
use crate::verify::thumbnail::Thumbnail;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Flow, Rectified, Resampler};

/// A suspect image, rectified to the frame of a recorded image.
pub(crate) struct Observation {
    pub frame: Frame,
    pub likeness: Likeness,
    method: Method,
}

enum Method {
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
        let likeness = thumbnail.compare(&resampler.resample(None))?;
        if likeness.verdict == Verdict::Shown {
            resampler.filter(prefilter);
        }
        let method = Method::Blind { resampler, flow: None };
        Some(Self { frame, likeness, method })
    }

    /// Like [`Self::blind`], but aligns and compares with `original`. `to_original` maps the frame of
    /// `thumbnail` to the original's own, which differs for a copy of a copy.
    pub fn informed(
        suspect: &ImageView,
        to_suspect: &Homography,
        thumbnail: &Thumbnail,
        (original, to_original): (&Original, &Homography),
    ) -> Option<Self> {
        let frame = thumbnail.frame;
        let resampler = Resampler::new(suspect, to_suspect, frame.extent(), frame.samples())?;
        let mut rectified = resampler.resample(None);
        let references = original.layers.iter().filter_map(|it| it.reference(frame, to_original));
        let compared = references.map(|it| (it.compare(&rectified), it));
        let (mut likeness, reference) = compared.max_by(|a, b| a.0.order(&b.0))?;
        // The comparison with the thumbnail tolerates as much misalignment as can be repaired.
        if likeness.verdict > Verdict::Different
            || thumbnail.compare(&rectified)?.verdict > Verdict::Different
        {
            let mut displacement = Displacement::new(frame);
            displacement.fit_original(frame, (suspect, to_suspect), &reference.luma);
            let aligned = resampler.resample(Some(&displacement.flow()));
            let refined = reference.compare(&aligned);
            // The iteration can diverge in an image with little detail.
            if refined.verdict >= likeness.verdict && refined.similarity > 0.9 * likeness.similarity
            {
                (likeness, rectified) = (refined, aligned);
            }
        }
        Some(Self { frame, likeness, method: Method::Informed { reference, rectified } })
    }

    /// Returns true if the suspect shows the recorded image.
    pub fn is_shown(&self) -> bool {
        self.likeness.verdict == Verdict::Shown
    }

    /// Returns true if the original is subtracted.
    pub fn is_informed(&self) -> bool {
        matches!(self.method, Method::Informed { .. })
    }

    /// Returns the suspect without most of the image, and 0 where it shows something else.
    pub fn residual(&self) -> Plane {
        match &self.method {
            Method::Informed { reference, rectified } => {
                reference.residual(rectified, &self.likeness)
            }
            Method::Blind { resampler, flow } => {
                let Rectified { luma, inside } = resampler.resample(flow.as_ref());
                let mut residual = luma.zip(&inside, |value, inside| value * inside);
                self.likeness.restrict(self.frame, &mut residual);
                residual
            }
        }
    }

    /// Improves a blind alignment with one period of the pattern, `tile`, whose correlation with
    /// `residual` is `score` standard deviations.
    pub fn align_to_pattern(&mut self, residual: &Plane, tile: &Plane, score: f32) {
        if let Method::Blind { flow, .. } = &mut self.method {
            *flow =
                Displacement::from_pattern(self.frame, residual, tile, score).map(|it| it.flow());
        }
    }
}
