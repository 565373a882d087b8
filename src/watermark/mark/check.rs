//! Checks a watermarked copy: measures how well its id can be read as a viewer shows it, and after
//! the changes that most copies go through.

use stegcluster_imaging::decode::Image;
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_types::{Attack, Background, RobustnessCheck};

use crate::mark::attack::simulate;
use crate::mark::embed::Embedder;
use crate::signal::frame::Frame;
use crate::vision::plane::ImageView;

/// The lowest score that counts as detected. A fingerprint needs 7.3 to name one of 1,000
/// recipients; the rest is a margin for estimating the position.
const DETECTED_SCORE: f32 = 10.0;
/// An image is invisible on a background if its mean deviation from that is less than this share
/// of its deviation from the other background.
const VISIBLE_SHARE: f64 = 0.25;

/// Returns the result of each attack on the upright `image`, which should carry `id`. The first
/// result is that of the unchanged image, on the background that shows it best.
pub(crate) fn check(embedder: &Embedder, image: &Image, id: u64) -> Vec<RobustnessCheck> {
    let run = |luma: &Image, background, attack| {
        let view = ImageView::from_grey(luma);
        let attacked = simulate(&view, attack);
        let frame = Frame { pixels: [view.width, view.height] };
        let score = embedder.score(&attacked.luma, frame, attacked.factor, id);
        let score = (score.max(0.0) * 10.0).round() / 10.0;
        RobustnessCheck { attack, background, score, detected: score >= DETECTED_SCORE }
    };
    let all = [Attack::None, Attack::Upload, Attack::Brightness];
    if image.shape.pixel_bytes() == 1 {
        return all.map(|attack| run(image, None, attack)).to_vec();
    }
    let background = contrasting_background(image);
    let shown = luma(image, background);
    let mut checks = all.map(|attack| run(&shown, background, attack)).to_vec();
    if let Some(best) = background {
        let other = best.opposite();
        let best_deviation = deviation(&shown, best);
        drop(shown);
        let shown = luma(image, Some(other));
        // Black lines on black show nothing that could leak.
        if deviation(&shown, other) >= VISIBLE_SHARE * best_deviation {
            let attacks = [Attack::None, Attack::Upload];
            checks.extend(attacks.map(|attack| run(&shown, Some(other), attack)));
        }
    }
    checks
}

/// Returns the lowest score.
pub(crate) fn lowest_score(checks: &[RobustnessCheck]) -> f32 {
    checks.iter().map(|check| check.score).fold(f32::INFINITY, f32::min)
}

fn deviation(luma: &Image, background: Background) -> f64 {
    luma.raster.iter().map(|&v| u64::from(v.abs_diff(background.level()))).sum::<u64>() as f64
}
