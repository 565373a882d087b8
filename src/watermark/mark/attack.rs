//! Simulates what happens to a copy, to calibrate the embedding strength and to check the result.

use stegcluster_imaging::dct::{Block, forward_dct, inverse_dct};
use stegcluster_imaging::jpeg::luma_steps;
use stegcluster_imaging::simd::{round_to_i32, vectorised};
use stegcluster_types::Attack;

use crate::signal::pattern::SIDE;
use crate::vision::plane::{ImageView, Plane};

/// The long side in pixels, and the JPEG quality, of [`Attack::Upload`].
const UPLOAD_LONG_SIDE: f64 = 1080.0;
const UPLOAD_JPEG_QUALITY: u8 = 70;
/// The long side of a [`small_upload`] in pixels, like that of an image in a web page.
const SMALL_LONG_SIDE: f64 = 640.0;
/// The JPEG quality of [`Attack::Brightness`].
const BRIGHTNESS_JPEG_QUALITY: u8 = 90;
/// The grey levels that a change of brightness by 5 % clips, at the dark or the light end.
const CLIPPED_LEVELS: u8 = 13;
/// The factor of [`Attack::BrightUpload`], in tenths.
const BRIGHTENING_TENTHS: u16 = 11;
/// [`Attack::BlackAndWhiteUpload`] makes all higher levels white.
const THRESHOLD_LEVEL: u8 = 150;

/// An image after an attack.
pub(crate) struct Attacked {
    pub luma: Plane,
    /// The factor by which it was downscaled.
    pub factor: f64,
}

/// Returns the image after `attack`, at the detector's resolution or less.
pub(crate) fn simulate(image: &ImageView, attack: Attack) -> Attacked {
    let width = image.width as f64;
    let height = image.height as f64;
    let factor = ((width * height).sqrt() / SIDE).max(1.0);
    match attack {
        Attack::None => Attacked { luma: Plane::from_image(image, factor), factor },
        Attack::Upload => upload(image, |level| level, factor),
        Attack::BrightUpload => {
            let brighten = |level| (u16::from(level) * BRIGHTENING_TENTHS / 10).min(255) as u8;
            upload(image, brighten, factor)
        }
        Attack::BlackAndWhiteUpload => {
            upload(image, |level| if level > THRESHOLD_LEVEL { u8::MAX } else { 0 }, factor)
        }
        // Detection ignores offset and gain, so only the clipping matters.
        Attack::Brightness => {
            let low = CLIPPED_LEVELS;
            let high = u8::MAX - CLIPPED_LEVELS;
            let sample = (0..image.height).step_by(7).flat_map(|y| image.row(y));
            let excess: i64 = sample.map(|&v| i64::from(v > high) - i64::from(v < low)).sum();
            let [darkest, lightest] = if excess >= 0 { [0, high] } else { [low, u8::MAX] };
            let clipped = Plane::from_edited_image(image, |v| v.max(darkest).min(lightest), factor);
            Attacked { luma: simulate_jpeg(clipped, BRIGHTNESS_JPEG_QUALITY), factor }
        }
    }
}

/// Like [`Attack::Upload`], at a size that leaves little of a graphic's text.
pub(crate) fn small_upload(image: &ImageView) -> Attacked {
    let factor = image.width.max(image.height) as f64 / SMALL_LONG_SIDE;
    upload(image, |level| level, factor.max(1.0))
}

/// Applies `edit` to each level, downscales by at least `factor`, and compresses.
fn upload(image: &ImageView, edit: impl Fn(u8) -> u8, factor: f64) -> Attacked {
    let factor = factor.max(image.width.max(image.height) as f64 / UPLOAD_LONG_SIDE);
    let small = Plane::from_edited_image(image, edit, factor);
    Attacked { luma: simulate_jpeg(small, UPLOAD_JPEG_QUALITY), factor }
}

/// Compresses `plane` like a JPEG of this `quality`. Leaves partial blocks unchanged.
pub(crate) fn simulate_jpeg(mut plane: Plane, quality: u8) -> Plane {
    let steps = luma_steps(quality).map(f32::from);
    let width = plane.width;
    vectorised(
        #[inline(always)]
        || {
            for rows in plane.values.chunks_exact_mut(8 * width) {
                for x in (0..width / 8 * 8).step_by(8) {
                    let mut block: Block = [[0.0; 8]; 8];
                    for (y, row) in block.iter_mut().enumerate() {
                        row.copy_from_slice(&rows[y * width + x..y * width + x + 8]);
                    }
                    for v in block.as_flattened_mut() {
                        *v = round_to_i32(*v - 128.0) as f32;
                    }
                    let mut block = forward_dct(&block);
                    for (v, step) in block.as_flattened_mut().iter_mut().zip(steps) {
                        *v = round_to_i32(*v / step) as f32 * step;
                    }
                    let mut block = inverse_dct(&block);
                    for v in block.as_flattened_mut() {
                        *v = round_to_i32((*v + 128.0).clamp(0.0, 255.0)) as f32;
                    }
                    for (y, row) in block.iter().enumerate() {
                        rows[y * width + x..y * width + x + 8].copy_from_slice(row);
                    }
                }
            }
        },
    );
    plane
}
