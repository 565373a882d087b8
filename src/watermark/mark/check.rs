//! Checks a watermarked copy: measures how well its id can be read as a viewer shows it, and after
//! the changes that most copies go through.

use stegcluster_imaging::decode::Image;
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_types::{Attack, Background, RobustnessCheck};

use crate::mark::attack::{Attacked, simulate, small_upload};
use crate::mark::embed::Embedder;
use crate::signal::fingerprint::Band;
use crate::signal::frame::Frame;
use crate::signal::strokes::Residuals;
use crate::verify::original::Layer;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::Resampler;

/// The lowest score that counts as detected. A fingerprint needs 7.3 to name one of 1,000
/// recipients; the rest is a margin for estimating the position.
pub(crate) const DETECTED_SCORE: f32 = 10.0;
/// A strength is enough if a trial copy reaches this score in all checks. The scores of other
/// copies differ by about 1, so they need no check if the first one reaches it.
pub(crate) const AMPLE_SCORE: f32 = 14.0;
/// If any copy exceeds a score by this much in all checks, a trial copy would reach it. Among 12
/// copies of each of six photos, the lowest scores differed by at most 1.4.
pub(crate) const CERTAIN_MARGIN: f32 = 5.0;
/// An image is invisible on a background if its mean deviation from that is less than this share
/// of its deviation from the other background.
const VISIBLE_SHARE: f64 = 0.25;

/// The attacks on any image, and those on a page.
const ATTACKS: [Attack; 3] = [Attack::None, Attack::Upload, Attack::Brightness];
const PAGE_ATTACKS: [Attack; 4] =
    [Attack::None, Attack::Upload, Attack::BrightUpload, Attack::BlackAndWhiteUpload];

/// Checks the copies of one image.
#[derive(Clone, Copy)]
pub(crate) struct Checker<'a> {
    pub embedder: &'a Embedder,
    /// `None` for a photo, whose copies must pass without their original.
    pub graphic: Option<&'a Graphic>,
    /// True if the strength is being chosen. A copy then needs no check without an attack, if it
    /// reaches [`AMPLE_SCORE`] after one. A graphic gets only one attack, a [`small_upload`].
    pub is_trial: bool,
}

/// The original of a graphic.
pub(crate) struct Graphic {
    /// The luma. A transparent image has one for each background.
    pub layers: Vec<(Option<Background>, Layer)>,
    /// True if it shows dark text or lines on light paper.
    pub is_page: bool,
}

impl Checker<'_> {
    /// Returns the result of each attack on the upright `image`, which should carry `id`. Except in
    /// a trial, the first is that of the unchanged image, on the background that shows it best.
    pub fn check(&self, image: &Image, id: u64) -> Vec<RobustnessCheck> {
        let attacks: &[Attack] = match self.graphic {
            Some(_) if self.is_trial => &[Attack::None, Attack::Upload],
            Some(Graphic { is_page: true, .. }) => &PAGE_ATTACKS,
            _ => &ATTACKS,
        };
        let run = |luma: &Image, background, attacks: &[Attack]| -> Vec<RobustnessCheck> {
            let check = |&attack| self.run(luma, attack, background, id);
            let (true, [Attack::None, others @ ..]) = (self.is_trial, attacks) else {
                return attacks.iter().map(check).collect();
            };
            let mut checks: Vec<_> = others.iter().map(check).collect();
            if checks.iter().all(|check| check.score < AMPLE_SCORE) {
                checks.push(check(&Attack::None));
            }
            checks
        };
        if image.shape.pixel_bytes() == 1 {
            return run(image, None, attacks);
        }
        let background = contrasting_background(image);
        let shown = luma(image, background);
        let mut checks = run(&shown, background, attacks);
        if let Some(best) = background {
            let other = best.opposite();
            let best_deviation = deviation(&shown, best);
            drop(shown);
            let shown = luma(image, Some(other));
            // Black lines on black show nothing that could leak.
            if deviation(&shown, other) >= VISIBLE_SHARE * best_deviation {
                checks.extend(run(&shown, Some(other), &[Attack::None, Attack::Upload]));
            }
        }
        checks
    }

    fn run(
        &self,
        luma: &Image,
        attack: Attack,
        background: Option<Background>,
        id: u64,
    ) -> RobustnessCheck {
        let view = ImageView::from_grey(luma);
        let frame = Frame { pixels: [view.width, view.height] };
        let is_small = self.is_trial && self.graphic.is_some() && attack == Attack::Upload;
        let attacked = if is_small { small_upload(&view) } else { simulate(&view, attack) };
        let result = |score: f32, with_original| {
            let score = (score.max(0.0) * 10.0).round() / 10.0;
            let detected = score >= DETECTED_SCORE;
            RobustnessCheck { attack, background, score, detected, with_original }
        };
        let blind = || {
            let residuals = Residuals::blind(&attacked.luma, self.graphic.is_some());
            result(self.embedder.score(residuals, frame, attacked.factor, id), false)
        };
        let mut layers = self.graphic.into_iter().flat_map(|graphic| &graphic.layers);
        let Some((_, original)) = layers.find(|(it, _)| *it == background) else { return blind() };
        let informed =
            || result(self.informed_score(&attacked, frame, original, id).unwrap_or(0.0), true);
        // Blind detection passes these too rarely to try it.
        if is_small || attack == Attack::BlackAndWhiteUpload {
            return informed();
        }
        Some(blind()).filter(|check| check.detected).unwrap_or_else(informed)
    }

    /// Subtracts `original` from an attacked graphic, and scores the fingerprint in what remains.
    fn informed_score(
        &self,
        attacked: &Attacked,
        frame: Frame,
        original: &Layer,
        id: u64,
    ) -> Option<f32> {
        let samples = attacked.luma.to_samples();
        let [width, height] = attacked.luma.size();
        let to_image = frame.to_pixels().then(&Homography::scaling([1.0 / attacked.factor; 2]));
        let image = ImageView { width, height, samples: &samples };
        let seen =
            Resampler::new(&image, &to_image, frame.extent(), frame.samples())?.resample(None);
        let reference = original.rectify(frame, &Homography::scaling([1.0; 2]))?;
        let pair = reference.pair(seen.luma, seen.inside);
        let Residuals { plain, strokes } = reference.residuals(&pair, true);
        let fine = |residual: &Plane| self.embedder.band_score(residual, Band::Fine, id);
        let low = self.embedder.band_score(&reference.low_residual(&pair), Band::Low, id);
        Some(fine(&plain).max(fine(&strokes?)).max(0.0).hypot(low.max(0.0)))
    }
}

/// Iterates over the checks that a strong watermark passes. Only a page that is full of text keeps
/// an invisible one in black and white.
pub(crate) fn required(checks: &[RobustnessCheck]) -> impl Iterator<Item = &RobustnessCheck> {
    checks.iter().filter(|check| check.attack != Attack::BlackAndWhiteUpload)
}

/// Returns the lowest score of the [`required`] checks.
pub(crate) fn lowest_score(checks: &[RobustnessCheck]) -> f32 {
    required(checks).map(|check| check.score).fold(f32::INFINITY, f32::min)
}

/// Like [`lowest_score`], but keeps a margin in the check without an attack. Other copies may score
/// less than this one, and none is made unless it passes that check.
pub(crate) fn safe_score(checks: &[RobustnessCheck]) -> f32 {
    let unchanged = checks.iter().filter(|check| check.attack == Attack::None);
    let reduced = unchanged.map(|check| check.score - (AMPLE_SCORE - DETECTED_SCORE));
    reduced.fold(lowest_score(checks), f32::min)
}

fn deviation(luma: &Image, background: Background) -> f64 {
    luma.raster.iter().map(|&v| u64::from(v.abs_diff(background.level()))).sum::<u64>() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_copy_needs_a_margin_and_black_and_white_does_not_count() {
        let safe = |scores: [f32; 2]| {
            let attacks = [Attack::None, Attack::Upload, Attack::BlackAndWhiteUpload];
            let check = |(attack, score)| RobustnessCheck {
                attack,
                background: None,
                score,
                detected: score >= DETECTED_SCORE,
                with_original: false,
            };
            let checks = attacks.into_iter().zip(scores.into_iter().chain([0.0])).map(check);
            safe_score(&checks.collect::<Vec<_>>())
        };
        assert!(safe([DETECTED_SCORE + 1.0, DETECTED_SCORE + 1.0]) < DETECTED_SCORE);
        assert_eq!(safe([AMPLE_SCORE, DETECTED_SCORE + 1.0]), DETECTED_SCORE);
        assert_eq!(safe([30.0, 12.0]), 12.0);
    }
}
