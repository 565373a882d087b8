//! Compares a suspect image with one recorded image at one position.

use std::cell::OnceCell;

use crate::signal::fold::prefilter;
use crate::signal::frame::Frame;
use crate::signal::strokes::{Residuals, stroke_residual};
use crate::signal::whiten::whitening_prefilter;
use crate::suspect::SuspectImage;
use crate::verify::colour::foreign_share;
use crate::verify::detail::Detail;
use crate::verify::displacement::Displacement;
use crate::verify::original::{CELL_UNITS, Original, Pair, RectifiedOriginal};
use crate::verify::similarity::{Comparison, Verdict};
use crate::verify::thumbnail::Thumbnail;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Flow, Rectified, Resampler};

/// An alignment is kept only if it preserves this share of the similarity. The iteration can
/// diverge in an image with little detail.
const REFINED_SIMILARITY_SHARE_MIN: f32 = 0.9;
/// With a larger [`foreign_share`], the colours show another picture. This limit was chosen between
/// real leaks with surroundings, tints or coarse compression, and 120 forgeries. It exposes 112 of
/// those.
const FOREIGN_COLOUR_SHARE_MAX: f64 = 0.22;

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
    /// True if the part that matches in the luma shows another picture in the chroma.
    pub has_foreign_colours: bool,
    rectification: Rectification,
}

enum Rectification {
    Blind {
        resampler: Resampler,
        /// The prefiltered suspect, and its strokes. They are computed on first use.
        plain: OnceCell<Box<Resampler>>,
        strokes: OnceCell<Box<Resampler>>,
        flow: Option<Flow>,
    },
    Informed {
        reference: RectifiedOriginal,
        rectified: Rectified,
        /// It is computed on first use.
        pair: OnceCell<Box<Pair>>,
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
        let resampler = Resampler::new(suspect, to_suspect, frame.extent(), frame.samples())?;
        let comparison = thumbnail.compare(&resampler.resample(None))?;
        let plain = OnceCell::new();
        let strokes = OnceCell::new();
        let rectification = Rectification::Blind { resampler, plain, strokes, flow: None };
        Some(Self { frame, comparison, has_foreign_colours: false, rectification })
    }

    /// Like [`Self::blind`], but aligns and compares with `original`. `to_original` maps the frame
    /// of `thumbnail` to the original's own, which differs for a copy of a copy.
    pub fn informed(
        suspect: &SuspectImage,
        to_suspect: &Homography,
        thumbnail: &Thumbnail,
        original: &Original,
        to_original: &Homography,
    ) -> Option<Self> {
        let frame = thumbnail.frame;
        let luma = suspect.image();
        let resampler = Resampler::new(&luma, to_suspect, frame.extent(), frame.samples())?;
        let mut rectified = resampler.resample(None);
        let mut flow = None;
        let originals =
            original.layers.iter().filter_map(|layer| layer.rectify(frame, to_original));
        let compared = originals.map(|reference| (reference.compare(&rectified), reference));
        let (mut comparison, reference) = compared.max_by(|(a, _), (b, _)| a.order(b))?;
        let mut displacement = Displacement::new(frame);
        // The comparison with the thumbnail tolerates as much misalignment as can be repaired.
        if comparison.verdict > Verdict::Different
            || thumbnail.compare(&rectified)?.verdict > Verdict::Different
        {
            displacement.fit_original(frame, &luma, to_suspect, &reference.luma);
        }
        if !displacement.is_negligible() {
            let aligned = resampler.resample(Some(&displacement.flow()));
            let refined = reference.compare(&aligned);
            let similarity_min = REFINED_SIMILARITY_SHARE_MIN * comparison.similarity;
            if refined.verdict >= comparison.verdict && refined.similarity > similarity_min {
                comparison = refined;
                rectified = aligned;
                flow = Some(displacement.flow());
            }
        }
        let foreign_share = || {
            let seen = reference.cells(&rectified.luma);
            let seen =
                suspect.chroma.as_ref()?.cells(seen, CELL_UNITS, to_suspect, flow.as_ref())?;
            let known = reference.cells(&reference.luma);
            let to_pixels = to_original.then(&original.frame.to_pixels());
            let known = original.chroma.as_ref()?.cells(known, CELL_UNITS, &to_pixels, None)?;
            Some(foreign_share(&seen, &known, |cell| comparison.is_good(cell)))
        };
        let has_foreign_colours = comparison.verdict == Verdict::Shown
            && foreign_share().is_some_and(|share| share > FOREIGN_COLOUR_SHARE_MAX);
        let rectification = Rectification::Informed { reference, rectified, pair: OnceCell::new() };
        Some(Self { frame, comparison, has_foreign_colours, rectification })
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
    /// `has_strokes` is true if the strokes may carry a watermark.
    pub fn residuals(&self, has_strokes: bool) -> Residuals {
        match &self.rectification {
            Rectification::Informed { reference, rectified, pair } => reference
                .residuals(pair.get_or_init(|| self.pair(reference, rectified)), has_strokes),
            Rectification::Blind { resampler, plain, strokes, flow } => {
                let rectify = |filtered: &Resampler| {
                    let rectified = filtered.resample(flow.as_ref());
                    self.valid(&rectified).zip(&rectified.luma, |valid, value| valid * value)
                };
                let strokes = || strokes.get_or_init(|| resampler.filtered(stroke_residual).into());
                Residuals {
                    plain: rectify(plain.get_or_init(|| resampler.filtered(prefilter).into())),
                    strokes: has_strokes.then(|| rectify(strokes())),
                }
            }
        }
    }

    /// Like [`Self::residuals`], for the low band. Without the original, the image drowns that
    /// band.
    pub fn low_residual(&self) -> Option<Plane> {
        let Rectification::Informed { reference, rectified, pair } = &self.rectification else {
            return None;
        };
        Some(reference.low_residual(pair.get_or_init(|| self.pair(reference, rectified))))
    }

    /// Prepares the measurement of watermarks in the suspect's detail. It needs the original.
    pub fn detail(&self) -> Option<Detail> {
        let Rectification::Informed { reference, rectified, pair } = &self.rectification else {
            return None;
        };
        Detail::new(reference, pair.get_or_init(|| self.pair(reference, rectified)))
    }

    fn pair(&self, reference: &RectifiedOriginal, rectified: &Rectified) -> Box<Pair> {
        Box::new(reference.pair(rectified.luma.clone(), self.valid(rectified)))
    }

    /// Returns 1 where `rectified` shows the recorded image, and otherwise 0.
    fn valid(&self, rectified: &Rectified) -> Plane {
        let mut valid = rectified.inside.clone();
        self.comparison.restrict(self.frame, &mut valid);
        valid
    }

    /// Makes blind detection use the slower filter, which finds a fainter fingerprint.
    pub fn whiten(&mut self) {
        if let Rectification::Blind { resampler, plain, .. } = &mut self.rectification {
            plain.take();
            plain.get_or_init(|| resampler.filtered(whitening_prefilter).into());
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
