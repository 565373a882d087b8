//! Uses the rounding errors of JPEG compression as side information (SI-UNIWARD; Holub, Fridrich,
//! Denemark 2014, "Universal distortion function for steganography in an arbitrary domain").
//!
//! A coefficient of 2.49 steps becomes 2. Rounding it to 3 instead adds almost no distortion, and
//! only the owner of the uncompressed image knows such coefficients. So a change goes towards the
//! unquantised value, and its cost is scaled by `1 - 2 * |error|`.

use stegcluster_imaging::jpeg::{DctPlane, UNQUANTISED_SCALE};

use super::adaptive::{self, CostMap, MODES, WET_COST};

/// Scales the costs up, so that those near a rounding boundary keep enough digits.
const COST_GAIN: u32 = 16;

/// The luma quantisation table of the JPEG that an image was decoded from, in row-major order. A
/// step is `None` if it is 1, or unknown.
pub(crate) type EarlierSteps = [Option<u16>; 64];

/// What the compression of a JPEG has discarded. Each method takes the JPEG's coefficients as
/// `luma`.
pub(crate) struct SideInfo {
    /// The luma coefficients before quantisation, as in `CompressedImage`.
    pub unquantised: Vec<i16>,
    /// Present if the uncompressed image was a JPEG once.
    pub earlier_steps: Option<EarlierSteps>,
}

impl SideInfo {
    /// Returns true if the cheaper change of coefficient `pos` is +1, and `None` if neither is.
    pub fn is_increment(&self, luma: &DctPlane, pos: usize) -> Option<bool> {
        let error = self.error(luma, pos);
        (error != 0).then_some(error > 0)
    }

    /// Returns the cost of the cheaper change of each carrier.
    pub fn costs(&self, luma: &DctPlane) -> CostMap {
        let mut costs = adaptive::precover_costs(luma, &self.unquantised);
        for (block, costs) in costs.as_chunks_mut::<{ MODES.len() }>().0.iter_mut().enumerate() {
            for (cost, mode) in costs.iter_mut().zip(MODES) {
                let pos = block * 64 + usize::from(mode);
                let step = luma.steps[usize::from(mode)] * UNQUANTISED_SCALE;
                let margin = match &self.earlier_steps {
                    None => margin(luma.values[pos], self.error(luma, pos), step),
                    Some(earlier) => {
                        let spacing = earlier[usize::from(mode)].unwrap_or(1) * UNQUANTISED_SCALE;
                        lattice_margin(self.unquantised[pos], step, spacing)
                    }
                };
                let scaled = u32::from(*cost) * COST_GAIN * u32::from(margin) / u32::from(step);
                *cost = scaled.clamp(1, u32::from(WET_COST - 1)) as u16;
            }
        }
        costs
    }

    /// Returns the unquantised minus the quantised value, times [`UNQUANTISED_SCALE`].
    fn error(&self, luma: &DctPlane, pos: usize) -> i16 {
        let step = luma.steps[pos % 64] * UNQUANTISED_SCALE;
        self.unquantised[pos] - luma.values[pos] * step.cast_signed()
    }
}

/// Returns twice the distance from a coefficient to its nearest rounding boundary, from 1 to
/// `step`. `error` and `step` are scaled by [`UNQUANTISED_SCALE`], and `value` is quantised.
///
/// An error of exactly half a step is common, most famously in the modes (0,4) and (4,0). libjpeg
/// rounds it away from zero, so the true boundary lies half a unit closer to zero. Measured from
/// there, no change is free, and as many cheap changes lead away from zero as towards it.
fn margin(value: i16, error: i16, step: u16) -> u16 {
    let outward_error = if value == 0 { error.abs() } else { error * value.signum() };
    step - (2 * outward_error + 1).unsigned_abs()
}

/// Like [`margin`], for a coefficient that lies at a multiple of `spacing`, plus a decoder's noise.
/// All values are scaled by [`UNQUANTISED_SCALE`].
///
/// A rounding boundary is usually nearer to the multiple on one side. Cheap changes from only that
/// side would shift the histogram. So the distance counts from halfway between the two multiples. A
/// multiple that lies on the boundary costs as much as those two would.
fn lattice_margin(unquantised: i16, step: u16, spacing: u16) -> u16 {
    let magnitude = unquantised.unsigned_abs();
    let multiple = (magnitude + spacing / 2) / spacing;
    let boundary = magnitude / step * step + step / 2;
    let boundary_halves = 2 * (boundary / spacing) + u16::from(!boundary.is_multiple_of(spacing));
    ((2 * multiple).abs_diff(boundary_halves).max(1) * spacing).min(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margins_are_positive_and_symmetric_around_a_boundary() {
        // With a step of 16, the unquantised values 8 to 23 round to 1.
        for sign in [1, -1] {
            let margin =
                |value: i16, exact: i16| margin(sign * value, sign * (exact - 16 * value), 16);
            assert_eq!([margin(0, 0), margin(0, 6), margin(0, 7)], [15, 3, 1]);
            assert_eq!([margin(1, 8), margin(1, 9), margin(1, 16), margin(1, 23)], [1, 3, 15, 1]);
            assert_eq!(margin(2, 24), 1);
        }
    }

    #[test]
    fn multiples_of_an_earlier_step_cost_the_same_on_both_sides_of_a_boundary() {
        let margins = |values: [i16; 4], step| values.map(|value| lattice_margin(value, step, 16));
        // The boundary 20 lies between the multiples 16 and 32.
        assert_eq!(margins([1, 15, -18, 31], 40), [40, 16, 16, 16]);
        // The boundary 32 is a multiple.
        assert_eq!(margins([16, 31, 32, 48], 64), [32, 16, 16, 32]);
        // The same step again leaves no side information.
        assert_eq!(margins([0, 2, -15, 33], 16), [16; 4]);
    }
}
