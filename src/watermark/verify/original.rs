//! Informed detection: subtracts the original from a suspect image, so that little but the
//! watermark remains. Begin with [`Original`].

use nalgebra::{SMatrix, SVector};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_types::{Background, Digest};

use crate::signal::frame::Frame;
use crate::signal::mask::perceptual_mask;
use crate::suspect::decode_for_detection;
use crate::verify::similarity::{Comparison, despite_overlay};
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane, upsample};
use crate::vision::resample::{DOWNSCALE_FACTOR_MIN, Rectified, Resampler};
use crate::vision::sift::Features;

/// An original is downscaled to at most this many pixels, squared.
const SIDE_MAX: f64 = 1400.0;
/// The side of the cells in which a suspect is compared with an original, in units.
const CELL_UNITS: f64 = 16.0;
/// Slower changes than a blur of this many samples are not part of the residual.
const HIGH_PASS_SIGMA: f64 = 3.5;
/// The suspect is modelled as a weighted sum of the original and these blurs of it, in samples.
const BLURS: [f64; 3] = [0.7, 1.3, 2.2];
/// Local gains and shifts are estimated on a grid of this many samples.
const LOCAL_FACTOR: f64 = 6.0;
/// The noise power is averaged over a Gaussian window of this many samples.
const NOISE_SIGMA: f64 = 5.0;
/// Is added to the noise power, in grey levels squared. Where compression left no noise, it left no
/// watermark either.
const NOISE_FLOOR: f32 = 1.5;

/// The file from which copies were made, reduced to what detection needs.
///
/// Pass it in [`Query::originals`](crate::Query::originals). A trace then aligns the suspect with
/// it and subtracts it, which finds weaker and more distorted watermarks.
pub struct Original {
    pub(crate) sha256: Digest,
    /// The luma. A transparent image has two: on white and on black.
    pub(crate) layers: Vec<Layer>,
}

/// The downscaled luma of an original.
pub(crate) struct Layer {
    luma: Image,
    /// Maps units to the pixels of `luma`.
    pub to_pixels: Homography,
}

impl Original {
    /// Decodes an image file whose digest is `sha256`. Keeps at most 3.1 MB, or twice that if it is
    /// transparent.
    ///
    /// # Errors
    /// The image cannot be decoded.
    pub fn open(file: &[u8], sha256: Digest) -> Result<Self, ImageError> {
        Self::from_file(ImageFile::open(file)?, sha256)
    }

    /// Like [`Self::open`], for a file whose header was read already.
    ///
    /// # Errors
    /// The image cannot be decoded.
    pub fn from_file(source: ImageFile<'_>, sha256: Digest) -> Result<Self, ImageError> {
        let (image, _) = decode_for_detection(source)?;
        let frame = Frame { pixels: [image.shape.width as usize, image.shape.height as usize] };
        let factor = ((image.shape.pixels() as f64).sqrt() / SIDE_MAX).max(1.0);
        let factor = if factor < DOWNSCALE_FACTOR_MIN { 1.0 } else { factor };
        let layer = |luma: &Image| {
            let small = Plane::from_image(&ImageView::from_grey(luma), factor);
            let shape = Shape::grey(small.width as u32, small.height as u32);
            let to_pixels = frame.to_pixels().then(&Homography::scaling([1.0 / factor; 2]));
            let luma = Image { shape, raster: small.to_samples() };
            Layer { luma, to_pixels }
        };
        let backgrounds = match image.shape.pixel_bytes() {
            1 => return Ok(Self { sha256, layers: vec![layer(&image)] }),
            _ if contrasting_background(&image).is_none() => vec![None],
            _ => vec![Some(Background::White), Some(Background::Black)],
        };
        let layers =
            backgrounds.into_iter().map(|background| layer(&luma(&image, background))).collect();
        Ok(Self { sha256, layers })
    }
}

impl Layer {
    pub fn features(&self) -> Features {
        Features::of_original(&ImageView::from_grey(&self.luma))
    }

    /// Rectifies the original to `frame`. `to_original` maps that frame to the original's own.
    pub fn reference(&self, frame: Frame, to_original: &Homography) -> Option<Reference> {
        let image = ImageView::from_grey(&self.luma);
        let to_image = to_original.then(&self.to_pixels);
        let resampler = Resampler::new(&image, &to_image, frame.extent(), frame.samples())?;
        Some(Reference { frame, luma: resampler.resample(None).luma })
    }
}

/// An original with two samples per chip.
pub(crate) struct Reference {
    frame: Frame,
    pub luma: Plane,
}

impl Reference {
    /// Compares the original with a suspect that was rectified to the same frame.
    pub fn compare(&self, suspect: &Rectified) -> Comparison {
        let cells = self.luma.downscale(CELL_UNITS / self.units_per_sample());
        despite_overlay(suspect, |suspect| Comparison::new(&cells, CELL_UNITS, self.frame, suspect))
    }

    fn units_per_sample(&self) -> f64 {
        self.frame.extent()[0] / self.luma.width as f64
    }

    /// Subtracts the original, after fitting its tones, sharpness and local contrast to `suspect`.
    /// Weights the rest by the watermark's expected strength over the local noise power.
    pub fn residual(&self, suspect: &Rectified, comparison: &Comparison) -> Plane {
        let mut valid = suspect.inside.clone();
        comparison.restrict(self.frame, &mut valid);
        let mut rest = suspect.luma.high_passed(HIGH_PASS_SIGMA).zip(&valid, |v, valid| v * valid);
        let toned = match_tones(&self.luma, &suspect.luma, &valid);
        let model = match_sharpness(toned.high_passed(HIGH_PASS_SIGMA), &rest, &valid);
        rest = rest.zip(&model, |rest, model| rest - model);
        // The derivatives absorb small errors of position.
        let [along_x, along_y] = model.gradient();
        for part in [model, along_x, along_y] {
            let local = |plane: Plane| plane.downscale(LOCAL_FACTOR).blurred(2.0);
            let products = local(part.clone().zip(&rest, |a, b| a * b));
            let squares = local(part.clone().map(|v| v * v));
            let gains = products.zip(&squares, |product, square| product / (square + 0.3));
            let gains = upsample(&gains, rest.size(), LOCAL_FACTOR).to_plane();
            rest = rest.zip(&gains.zip(&part, |gain, part| gain * part), |rest, part| rest - part);
        }
        let mask = perceptual_mask(&self.luma, self.units_per_sample());
        let mask = upsample(&mask.values, rest.size(), mask.factor).to_plane();
        let noise = upsample(&rest.local_rms(NOISE_SIGMA, 2.0), rest.size(), 2.0).to_plane();
        let weights = mask.zip(&noise, |mask, noise| mask / (noise * noise + NOISE_FLOOR));
        rest.zip(&weights, |rest, weight| rest * weight).zip(&valid, |v, valid| v * valid)
    }
}

/// Applies to `original` the tone curve that best explains `suspect` where `valid` is 1.
fn match_tones(original: &Plane, suspect: &Plane, valid: &Plane) -> Plane {
    const KNOTS: usize = 9;
    // The integer part is the knot below a level, and the fraction is the next knot's weight.
    let position = |level: f32| (level / 255.0).clamp(0.0, 0.9999) * (KNOTS - 1) as f32;
    // The smoothness penalty also fills the gaps between the levels that occur.
    let mut matrix = SMatrix::<f32, KNOTS, KNOTS>::identity() * 1e-3;
    let mut right = SVector::<f32, KNOTS>::from_fn(|i, _| 1e-3 * 255.0 * i as f32 / 8.0);
    for knot in 1..KNOTS - 1 {
        let mut bend = SVector::<f32, KNOTS>::zeros();
        bend.fixed_rows_mut::<3>(knot - 1).copy_from_slice(&[1.0, -2.0, 1.0]);
        matrix += bend * bend.transpose() * 100.0;
    }
    let [from, to, valid] = [original, suspect, valid].map(|plane| plane.downscale(8.0).values);
    for ((from, to), _) in from.into_iter().zip(to).zip(valid).filter(|(_, valid)| *valid > 0.99) {
        let position = position(from);
        let knot = position as usize;
        let share = position.fract();
        let mut row = SVector::<f32, KNOTS>::zeros();
        row[knot] = 1.0 - share;
        row[knot + 1] = share;
        matrix += row * row.transpose();
        right += row * to;
    }
    let Some(decomposition) = matrix.cholesky() else { return original.clone() };
    let curve = decomposition.solve(&right);
    original.clone().map(|level| {
        let position = position(level);
        let knot = position as usize;
        curve[knot] + position.fract() * (curve[knot + 1] - curve[knot])
    })
}

/// Returns the weighted sum of `detail` and its [`BLURS`] that is nearest to `target`.
fn match_sharpness(detail: Plane, target: &Plane, valid: &Plane) -> Plane {
    let [a, b, c] = BLURS.map(|sigma| detail.blurred(sigma));
    let layers = [detail, a, b, c];
    let mut weights = SVector::<f64, 4>::zeros();
    // The second pass discounts outliers, such as captions.
    for outlier in [f64::INFINITY, 3.0] {
        let mut matrix = SMatrix::<f64, 4, 4>::identity();
        let mut right = SVector::<f64, 4>::zeros();
        for i in (0..target.values.len()).step_by(13).filter(|&i| valid.values[i] > 0.0) {
            let row = SVector::from(layers.each_ref().map(|layer| f64::from(layer.values[i])));
            let value = f64::from(target.values[i]);
            let weight = 1.0 / (1.0 + ((value - row.dot(&weights)) / outlier).powi(2));
            matrix += row * row.transpose() * weight;
            right += row * value * weight;
        }
        weights = matrix.cholesky().map_or(weights, |matrix| matrix.solve(&right));
    }
    let add = |sum: Plane, (layer, &weight): (&Plane, &f64)| {
        sum.zip(layer, |sum, value| sum + weight as f32 * value)
    };
    let model = layers.iter().zip(&weights).fold(Plane::new(target.width, target.height), add);
    model.zip(valid, |model, valid| model * valid)
}
