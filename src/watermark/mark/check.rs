//! Checks a watermarked copy: measures how well its id can be read as a viewer shows it, and after
//! the changes that most copies go through.

use stegcluster_imaging::decode::Image;
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_types::{Attack, Background, RobustnessCheck, Signal};

use crate::mark::attack::{Attacked, simulate};
use crate::mark::embed::Embedder;
use crate::signal::frame::Frame;
use crate::signal::strokes::Residuals;
use crate::verify::original::Layer;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::Resampler;

/// The lowest score that counts as detected. A fingerprint needs 7.3 to name one of 1,000
/// recipients; the rest is a margin for estimating the position.
const DETECTED_SCORE: f32 = 10.0;
/// A strength is enough if a trial copy reaches this score in all checks. The scores of other
/// copies differ by about 1, so they need no check if the first one reaches it.
pub(crate) const AMPLE_SCORE: f32 = 14.0;
/// If any copy reaches this score in all checks, a trial copy would reach [`AMPLE_SCORE`]. Among 12
/// copies of each of six photos, the lowest scores differed by at most 1.4.
pub(crate) const CERTAIN_SCORE: f32 = 19.0;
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
    pub signal: Signal,
    pub subject: Subject<'a>,
}

/// What is checked.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// Any image but a page.
    Photo,
    /// A photo whose strength is being chosen. If it reaches [`AMPLE_SCORE`] after an attack, it
    /// needs no check without one.
    TrialPhoto,
    /// A page whose strength is being chosen. It gets only the hardest check without the original.
    TrialPage,
    /// A page, with its original.
    Page(&'a Layer),
}

impl Checker<'_> {
    /// Returns the result of each attack on the upright `image`, which should carry `id`. Except in
    /// a trial, the first is that of the unchanged image, on the background that shows it best.
    pub fn check(&self, image: &Image, id: u64) -> Vec<RobustnessCheck> {
        let attacks: &[Attack] = match self.subject {
            Subject::Photo | Subject::TrialPhoto => &ATTACKS,
            Subject::TrialPage => &[Attack::BrightUpload],
            Subject::Page(_) => &PAGE_ATTACKS,
        };
        let run = |luma: &Image, background, attacks: &[Attack]| -> Vec<RobustnessCheck> {
            let check = |&attack| RobustnessCheck { background, ..self.run(luma, attack, id) };
            let (Subject::TrialPhoto, [Attack::None, others @ ..]) = (self.subject, attacks) else {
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

    fn run(&self, luma: &Image, attack: Attack, id: u64) -> RobustnessCheck {
        let view = ImageView::from_grey(luma);
        let frame = Frame { pixels: [view.width, view.height] };
        let attacked = simulate(&view, attack);
        let result = |score: f32, with_original| {
            let score = (score.max(0.0) * 10.0).round() / 10.0;
            let detected = score >= DETECTED_SCORE;
            RobustnessCheck { attack, background: None, score, detected, with_original }
        };
        let blind = || {
            let residuals = Residuals::blind(&attacked.luma, self.signal == Signal::Strokes);
            result(self.embedder.score(residuals, frame, attacked.factor, id), false)
        };
        let Subject::Page(original) = self.subject else { return blind() };
        let informed = || {
            let residual = informed_residual(&attacked, frame, original);
            result(residual.map_or(0.0, |it| self.embedder.fine_band_score(&it, id)), true)
        };
        match attack {
            Attack::None => blind(),
            // Blind detection passes this one too rarely to promise it.
            Attack::BlackAndWhiteUpload => informed(),
            _ => Some(blind()).filter(|check| check.detected).unwrap_or_else(informed),
        }
    }
}

/// Subtracts `original` from an attacked page, and returns what remains in its strokes.
fn informed_residual(attacked: &Attacked, frame: Frame, original: &Layer) -> Option<Plane> {
    let samples = attacked.luma.to_samples();
    let [width, height] = attacked.luma.size();
    let to_image = frame.to_pixels().then(&Homography::scaling([1.0 / attacked.factor; 2]));
    let image = ImageView { width, height, samples: &samples };
    let seen = Resampler::new(&image, &to_image, frame.extent(), frame.samples())?.resample(None);
    let reference = original.rectify(frame, &Homography::scaling([1.0; 2]))?;
    reference.residuals(&reference.pair(seen.luma, seen.inside), true).strokes
}

/// Returns the lowest score.
pub(crate) fn lowest_score(checks: &[RobustnessCheck]) -> f32 {
    checks.iter().map(|check| check.score).fold(f32::INFINITY, f32::min)
}

fn deviation(luma: &Image, background: Background) -> f64 {
    luma.raster.iter().map(|&v| u64::from(v.abs_diff(background.level()))).sum::<u64>() as f64
}
