//! Tests whether a named copy reached the suspect only through a small image, which anybody may
//! have downloaded.
//!
//! The *share* of a copy is its strength in the suspect's detail, divided by its strength in the
//! coarse band (see [`crate::verify::detail`]). A copy loses its name only if that share is
//! certainly too low. A real thumbnail has no detail, so nothing is certain, and it keeps its name.
//!
//! The limits were chosen on ten photos of 1,920 pixels, on smaller and coarser JPEGs of them, and
//! on six drawn graphics. docs/benchmarks.md has the results for ten other photos.

use stegcluster_types::ForgeryCheck;

use crate::signal::frame::Frame;
use crate::trace::accuse::{Outcome, Scores};
use crate::verify::detail::{BANDS, BandStrength, Estimate, Strengths};

/// The lowest share of a real leak, over all detail from each band upwards. Forgeries from 400
/// pixels had about 0.25, 0.06 and 0.02. From the second band upwards, real leaks of the photos of
/// 1,920 pixels had at least 0.33. Smaller originals had less: see [`FULL_SHARE_SIDE_PIXELS`].
const SHARES_MIN: [f32; BANDS] = [0.0, 0.25, 0.1];
/// The JPEG compression of a small original removes much of the watermark from its detail. Below
/// this many pixels, squared, [`SHARES_MIN`] falls in proportion to the area.
const FULL_SHARE_SIDE_PIXELS: f64 = 1000.0;
/// All copies in a real mix have lost equally much. So none has less than this part of the highest
/// share.
const HIGHEST_SHARE_PART_MIN: f32 = 0.4;
/// With a higher share in a band, the source of the suspect had that band. A lower share may have
/// leaked through the filters.
const REACHED_SHARE_MIN: f32 = 0.15;
/// A fingerprint with this many standard errors is present in a band.
const PRESENT_ERRORS: f32 = 5.0;
/// A difference of this many standard errors is certain.
const CERTAIN_ERRORS: f32 = 2.5;
/// An image with at most this long side, in pixels, is a thumbnail.
const THUMBNAIL_PIXELS_MAX: f64 = 400.0;

/// Takes the name from each copy that fails the test, and sets [`Scores::forgery_check`].
/// `measured` has the id and the strengths of each copy whose scores are no coincidence. The
/// suspect shows `frame` at this `scale`.
pub(crate) fn apply(scores: &mut Scores, measured: &[(u64, Strengths)], frame: Frame, scale: f64) {
    let all: Vec<&Strengths> = measured.iter().map(|(_, strengths)| strengths).collect();
    let highest_shares = highest_shares(&all);
    let mut finest_bands = Vec::new();
    for copy in scores.copies.iter_mut().filter(|copy| copy.is_named()) {
        let Some((_, own)) = measured.iter().find(|(id, _)| *id == copy.id) else { continue };
        match objection(own, highest_shares, frame) {
            Some(outcome) => copy.outcome = outcome,
            None => finest_bands.push(finest_band(own)),
        }
    }
    // `None` is the lowest value, so one copy without a known reach decides.
    let band = finest_bands.into_iter().min().flatten();
    // An enlarged and sharpened thumbnail reaches every band but the last. One that was scaled
    // without smoothing may reach that too.
    let long_side = frame.pixels[0].max(frame.pixels[1]) as f64 * scale.min(1.0);
    if band == Some(BANDS - 1) && long_side.round() > THUMBNAIL_PIXELS_MAX {
        scores.forgery_check = ForgeryCheck::LargerPost;
    }
    scores.sort();
}

/// Returns why the copy with the strengths `own` is only a lead. See [`highest_shares`].
fn objection(own: &Strengths, highest_shares: [f32; BANDS], frame: Frame) -> Option<Outcome> {
    // A forger cannot take the finest detail from a thumbnail, whatever he has done to the other
    // bands.
    if own.iter().flatten().next_back().is_some_and(|&finest| is_reached(finest)) {
        return None;
    }
    let area_pixels = frame.pixels[0] as f64 * frame.pixels[1] as f64;
    let expected = (area_pixels / FULL_SHARE_SIDE_PIXELS.powi(2)).min(1.0) as f32;
    let is_below = |first_band: usize, share: f32| {
        let Some(strength) = pooled(&own[first_band..]) else { return false };
        share > 0.0 && excess_errors(strength, share) < -CERTAIN_ERRORS
    };
    if (0..BANDS).any(|band| is_below(band, HIGHEST_SHARE_PART_MIN * highest_shares[band])) {
        Some(Outcome::ForeignDetail)
    } else if (0..BANDS).any(|band| is_below(band, expected * SHARES_MIN[band])) {
        Some(Outcome::UnmarkedDetail)
    } else {
        None
    }
}

/// Returns a lower bound for the highest share among `all` copies, from each band upwards. It is at
/// most 1, although a forger's own copy may be missing from the coarse band.
fn highest_shares(all: &[&Strengths]) -> [f32; BANDS] {
    let lower_bound = |BandStrength { detail, coarse }| {
        let lowest_detail = detail.value - CERTAIN_ERRORS * detail.error;
        lowest_detail / (coarse.value.max(0.0) + CERTAIN_ERRORS * coarse.error)
    };
    std::array::from_fn(|first_band| {
        let pooled = all.iter().filter_map(|strengths| pooled(&strengths[first_band..]));
        pooled.map(lower_bound).fold(0.0, f32::max).min(1.0)
    })
}

/// Returns the finest band in which the copy was found.
fn finest_band(own: &Strengths) -> Option<usize> {
    own.iter().rposition(|strength| strength.is_some_and(is_reached))
}

/// Returns true if the source of the suspect certainly had this band.
fn is_reached(strength: BandStrength) -> bool {
    let is_present = strength.detail.value > PRESENT_ERRORS * strength.detail.error;
    is_present && excess_errors(strength, REACHED_SHARE_MIN) > CERTAIN_ERRORS
}

/// Returns by how many standard errors the share of `strength` exceeds `share`.
fn excess_errors(BandStrength { detail, coarse }: BandStrength, share: f32) -> f32 {
    (detail.value - share * coarse.value) / detail.error.hypot(share * coarse.error)
}

/// Returns the mean of these bands, weighted by their precision. Returns `None` if all are missing.
fn pooled(bands: &[Option<BandStrength>]) -> Option<BandStrength> {
    let present = || bands.iter().flatten();
    present().next()?;
    let weight = |band: &BandStrength| 1.0 / (band.detail.error.powi(2) + f32::EPSILON);
    let total: f32 = present().map(weight).sum();
    let mean = |value: fn(&BandStrength) -> f32| {
        present().map(|band| weight(band) * value(band)).sum::<f32>() / total
    };
    Some(BandStrength {
        detail: Estimate { value: mean(|it| it.detail.value), error: total.sqrt().recip() },
        // All bands compare with the same coarse band, so this error does not shrink.
        coarse: Estimate { value: mean(|it| it.coarse.value), error: mean(|it| it.coarse.error) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHOTO: Frame = Frame { pixels: [1920, 1280] };

    fn strengths(coarse: f32, details: [f32; BANDS], error: f32) -> Strengths {
        let estimate = |value| Estimate { value, error };
        details
            .map(|detail| Some(BandStrength { detail: estimate(detail), coarse: estimate(coarse) }))
    }

    fn objection(own: &Strengths, all: &[&Strengths], frame: Frame) -> Option<Outcome> {
        super::objection(own, highest_shares(all), frame)
    }

    #[test]
    fn only_a_certain_lack_of_the_watermark_is_an_objection() {
        let alone = |own, frame| objection(&own, &[&own], frame);
        let forged = |error| strengths(1.0, [0.4, 0.1, 0.0], error);
        assert_eq!(alone(forged(0.02), PHOTO), Some(Outcome::UnmarkedDetail));
        assert_eq!(alone(forged(0.2), PHOTO), None, "a coarse leak");
        assert_eq!(alone([None; BANDS], PHOTO), None, "a thumbnail");
        assert_eq!(alone(strengths(1.0, [0.6, 0.4, 0.25], 0.02), PHOTO), None, "a denoised leak");
        assert_eq!(alone(forged(0.02), Frame { pixels: [450, 300] }), None, "a small JPEG");
    }

    #[test]
    fn detail_of_another_copy_is_an_objection_but_a_mix_is_not() {
        let victim = strengths(1.0, [0.1, 0.0, 0.0], 0.16);
        let forger = strengths(0.0, [0.9, 1.0, 1.0], 0.16);
        assert_eq!(objection(&victim, &[&victim], PHOTO), None);
        assert_eq!(objection(&victim, &[&victim, &forger], PHOTO), Some(Outcome::ForeignDetail));
        assert_eq!(objection(&forger, &[&victim, &forger], PHOTO), None);
        let only_finest = strengths(0.5, [-1.0, 1.0, 1.0], 0.02);
        assert_eq!(objection(&only_finest, &[&only_finest, &forger], PHOTO), None);
        let minor = strengths(0.1, [0.1; BANDS], 0.01);
        assert_eq!(objection(&minor, &[&minor, &strengths(0.9, [0.9; BANDS], 0.01)], PHOTO), None);
    }

    #[test]
    fn evidence_reaches_the_finest_band_with_the_watermark() {
        let reach = |details| finest_band(&strengths(1.0, details, 0.05));
        assert_eq!(reach([1.0, 1.0, 1.0]), Some(BANDS - 1));
        assert_eq!(reach([1.0, 0.1, 0.0]), Some(0));
        assert_eq!(reach([0.1, 0.0, 0.0]), None);
    }
}
