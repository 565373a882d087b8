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

/// The luma coefficients of a JPEG before quantisation, as in `CompressedImage`. Each method takes
/// the quantised ones as `luma`.
pub(crate) struct SideInfo {
    pub unquantised: Vec<i16>,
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
                let margin = margin(luma.values[pos], self.error(luma, pos), step);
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

/// Returns twice the distance from a coefficient to its nearest rounding boundary, from 1 to `step`.
/// `error` and `step` are scaled by [`UNQUANTISED_SCALE`], and `value` is quantised.
///
/// An error of exactly half a step is common, most famously in the modes (0,4) and (4,0). libjpeg
/// rounds it away from zero, so the true boundary lies half a unit closer to zero. Measured from
/// there, no change is free, and as many cheap changes lead away from zero as towards it.
fn margin(value: i16, error: i16, step: u16) -> u16 {
    let outward_error = if value == 0 { error.abs() } else { error * value.signum() };
    step - (2 * outward_error + 1).unsigned_abs()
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
}
