//! The perceptual mask, which says how much signal each part of an image can hide.

use stegcluster_imaging::simd::vectorised;

use crate::vision::plane::{Plane, upsample};

/// The relative distortion that each part of an image tolerates.
pub(crate) struct PerceptualMask {
    pub values: Plane,
    /// The factor by which `values` is smaller than the image.
    pub factor: f64,
}

/// Returns the mask for `luma`: about the square root of the local contrast.
pub(crate) fn perceptual_mask(luma: &Plane, units_per_pixel: f64) -> PerceptualMask {
    let sigma = 5.0 / units_per_pixel;
    // Blur a smaller image: this is faster and makes no visible difference.
    let factor = sigma.floor().max(1.0);
    let blur = luma.downscale(factor).blurred(sigma / factor);
    let blur = upsample(&blur, [luma.width, luma.height], factor);
    let mut detail = Plane::new(luma.width, luma.height);
    for (y, row) in luma.rows().enumerate() {
        let out = detail.row_mut(y);
        blur.write_row(y, 1.0, out);
        vectorised(|| out.iter_mut().zip(row).for_each(|(out, v)| *out = v - *out));
    }
    let mut mask = detail.local_rms(sigma, factor);
    mask.values.iter_mut().for_each(|v| *v = (v.min(40.0) + 2.0).sqrt());
    PerceptualMask { values: mask.blurred(4.0 / units_per_pixel / factor), factor }
}
