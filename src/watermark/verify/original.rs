//! Informed detection: subtracts the original from a suspect image, so that little but the
//! watermark remains.

use std::cell::OnceCell;
use std::sync::OnceLock;

use itertools::izip;
use nalgebra::{SMatrix, SVector};
use stegcluster_imaging::ImageError;
use stegcluster_imaging::cache::Cacheable;
use stegcluster_imaging::decode::{Image, ImageFile};
use stegcluster_imaging::luma::{contrasting_background, luma};
use stegcluster_types::{Background, Digest};

use crate::signal::fingerprint::LOW_CHIP_FACTOR;
use crate::signal::frame::Frame;
use crate::signal::mask::{PerceptualMask, perceptual_mask};
use crate::signal::strokes::Residuals;
use crate::suspect::{SuspectImage, decode_with_chroma};
use crate::verify::similarity::{Comparison, despite_overlay};
use crate::vision::chroma::Chroma;
use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane, downscale_grey};
use crate::vision::resample::{DOWNSCALE_FACTOR_MIN, Rectified, Resampler};
use crate::vision::sift::Features;

/// An original is downscaled to at most this many pixels, squared.
const SIDE_MAX: f64 = 1400.0;
/// The most memory for the features of one layer, and for the reduced chroma of one image.
const FEATURES_BYTES: usize = 3 << 20;
const CHROMA_BYTES: usize = 1 << 20;
/// The side of the cells in which a suspect is compared with an original, in units.
pub(crate) const CELL_UNITS: f64 = 16.0;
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
/// The same for the low band, whose larger samples average most of the noise away.
const LOW_NOISE_FLOOR: f32 = 0.3;
/// Keeps the fitted local contrast near 0 in flat areas, in grey levels squared.
const GAIN_FLOOR: f32 = 0.3;
/// A blur of this many samples keeps the fine band from aliasing into the low one.
const ANTI_ALIAS_SIGMA: f64 = 1.0;

/// The file from which copies were made, reduced to what detection needs.
///
/// Pass it in [`Query::originals`](crate::Query::originals). A trace then aligns the suspect with
/// it and subtracts it, which finds weaker and more distorted watermarks.
pub struct Original {
    pub(crate) sha256: Digest,
    /// The luma. A transparent image has two: on white and on black.
    pub(crate) layers: Vec<Layer>,
    /// `None` if the file is corrupt.
    pub(crate) chroma: Option<Chroma>,
    pub(crate) frame: Frame,
}

/// The downscaled luma of an original.
pub(crate) struct Layer {
    pub luma: Image,
    /// Maps units to the pixels of `luma`.
    pub to_pixels: Homography,
    /// They are computed on first use.
    features: OnceLock<Features>,
}

impl Cacheable for Original {
    fn bytes(&self) -> usize {
        let layers = self.layers.iter().map(|layer| layer.bytes() + FEATURES_BYTES);
        layers.sum::<usize>() + CHROMA_BYTES
    }
}

impl Original {
    /// Decodes an image file whose digest is `sha256`. Keeps at most 7 MB, or 13 MB if it is
    /// transparent.
    pub fn open(file: &[u8], sha256: Digest) -> Result<Self, ImageError> {
        Self::from_file(ImageFile::open(file)?, sha256)
    }

    /// Like [`Self::open`], for a file whose header was read already.
    pub fn from_file(source: ImageFile<'_>, sha256: Digest) -> Result<Self, ImageError> {
        let (image, chroma) = decode_as_marked(source)?;
        Ok(Self::new(&image, chroma, sha256))
    }

    /// Like [`Self::from_file`], and also returns the image as a suspect without colours. The file
    /// is decoded only once.
    pub fn with_suspect(
        source: ImageFile<'_>,
        sha256: Digest,
    ) -> Result<(Self, SuspectImage), ImageError> {
        let (image, chroma) = decode_as_marked(source)?;
        Ok((Self::new(&image, chroma, sha256), SuspectImage::from_decoded(image)))
    }

    /// Reduces a decoded, upright image with a usual tone curve. For a JPEG, prefer [`Self::open`],
    /// which reads the luma as the file stores it.
    pub fn from_image(image: &Image, sha256: Digest) -> Self {
        Self::new(image, Some(Chroma::new(image)), sha256)
    }

    fn new(image: &Image, chroma: Option<Chroma>, sha256: Digest) -> Self {
        let layer = |background| Layer::new(&luma(image, background));
        let layers = match image.shape.pixel_bytes() {
            1 => vec![Layer::new(image)],
            _ if contrasting_background(image).is_none() => vec![layer(None)],
            _ => vec![layer(Some(Background::White)), layer(Some(Background::Black))],
        };
        Self { sha256, layers, chroma, frame: frame_of(image) }
    }
}

/// Decodes an original with the tone curve that its copies have.
fn decode_as_marked(mut source: ImageFile<'_>) -> Result<(Image, Option<Chroma>), ImageError> {
    let Some(curves) = source.metadata().take_tone_curves() else {
        return decode_with_chroma(source).map(|(image, chroma, _)| (image, chroma));
    };
    let mut image = source.decode_upright()?;
    curves.convert(&mut image);
    let chroma = Chroma::new(&image);
    Ok((image, Some(chroma)))
}

fn frame_of(image: &Image) -> Frame {
    Frame { pixels: [image.shape.width as usize, image.shape.height as usize] }
}

/// Returns the factor by which the layers of an original with this `frame` are downscaled.
fn downscale_factor(frame: Frame) -> f64 {
    let factor = (frame.pixels[0] as f64 * frame.pixels[1] as f64).sqrt() / SIDE_MAX;
    if factor < DOWNSCALE_FACTOR_MIN { 1.0 } else { factor }
}

impl Layer {
    /// Downscales the upright `luma` of an original.
    pub fn new(luma: &Image) -> Self {
        let frame = frame_of(luma);
        Self::reduced(downscale_grey(luma, downscale_factor(frame)), frame)
    }

    /// Takes the `luma` that [`Self::new`] has downscaled for an original with this `frame`.
    pub fn reduced(luma: Image, frame: Frame) -> Self {
        let scaling = Homography::scaling([1.0 / downscale_factor(frame); 2]);
        Self { luma, to_pixels: frame.to_pixels().then(&scaling), features: OnceLock::new() }
    }

    /// Returns the heap memory in bytes, without the features.
    pub fn bytes(&self) -> usize {
        self.luma.raster.len()
    }

    pub fn image(&self) -> ImageView<'_> {
        ImageView::from_grey(&self.luma)
    }

    pub fn features(&self) -> &Features {
        self.features.get_or_init(|| Features::of_original(&self.image()))
    }

    /// Rectifies the original to `frame`. `to_original` maps that frame to the original's own.
    pub fn rectify(&self, frame: Frame, to_original: &Homography) -> Option<RectifiedOriginal> {
        let image = self.image();
        let to_image = to_original.then(&self.to_pixels);
        let resampler = Resampler::new(&image, &to_image, frame.extent(), frame.samples())?;
        Some(RectifiedOriginal {
            frame,
            luma: resampler.resample(None).luma,
            mask: OnceCell::new(),
        })
    }
}

/// An original with two samples per chip.
pub(crate) struct RectifiedOriginal {
    frame: Frame,
    pub luma: Plane,
    /// It is computed on first use.
    mask: OnceCell<PerceptualMask>,
}

/// A suspect and its original, in the same frame and with the same tones.
pub(crate) struct Pair {
    pub suspect: Plane,
    /// The original, with the tone curve of the suspect.
    pub toned: Plane,
    /// 1 where the suspect shows the original, and otherwise 0.
    pub valid: Plane,
}

impl RectifiedOriginal {
    /// Pairs the original with a `suspect` that was rectified to the same frame. See
    /// [`Pair::valid`].
    pub fn pair(&self, suspect: Plane, valid: Plane) -> Pair {
        Pair { toned: match_tones(&self.luma, &suspect, &valid), suspect, valid }
    }

    /// Compares the original with a suspect that was rectified to the same frame.
    pub fn compare(&self, suspect: &Rectified) -> Comparison {
        let cells = self.cells(&self.luma);
        despite_overlay(suspect, |suspect| Comparison::new(&cells, CELL_UNITS, self.frame, suspect))
    }

    /// Returns the means of a rectified `luma` over the cells of a comparison.
    pub fn cells(&self, luma: &Plane) -> Plane {
        luma.downscale(CELL_UNITS / self.units_per_sample())
    }

    pub fn units_per_sample(&self) -> f64 {
        self.frame.extent()[0] / self.luma.width as f64
    }

    /// Subtracts the original from the suspect. Weights the rest by the watermark's expected
    /// strength over the local noise power.
    pub fn residuals(&self, pair: &Pair, has_strokes: bool) -> Residuals {
        let rest = over_noise(subtract(&pair.toned, &pair.suspect, &pair.valid), NOISE_FLOOR);
        let rest = rest.zip(&pair.valid, |rest, valid| rest * valid);
        let strokes = has_strokes.then(|| self.stroke_strength().zip(&rest, |a, b| a * b));
        Residuals { plain: self.masked(rest, 1.0), strokes }
    }

    /// Like [`Self::residuals`], for the low band. The result has two samples per chip of that
    /// band.
    pub fn low_residual(&self, pair: &Pair) -> Plane {
        let reduce = |plane: &Plane| plane.blurred(ANTI_ALIAS_SIGMA).downscale(LOW_CHIP_FACTOR);
        let toned = reduce(&pair.toned);
        let valid = pair.valid.downscale(LOW_CHIP_FACTOR).map(|share| f32::from(share > 0.99));
        let rest = over_noise(subtract(&toned, &reduce(&pair.suspect), &valid), LOW_NOISE_FLOOR);
        let rest = rest.zip(&valid, |rest, valid| rest * valid);
        self.masked(rest, LOW_CHIP_FACTOR)
    }

    /// Weights `rest`, which was downscaled by `factor`, by the perceptual mask.
    fn masked(&self, rest: Plane, factor: f64) -> Plane {
        let mask = self.mask();
        rest.zip_upsampled(&mask.values, mask.factor / factor, |rest, mask| mask * rest)
    }

    /// Returns the relative strength of the watermark in each part of a copy.
    pub fn mask(&self) -> &PerceptualMask {
        self.mask.get_or_init(|| perceptual_mask(&self.luma, self.units_per_sample()))
    }

    /// Returns the relative strength of the signal in the weight of strokes.
    fn stroke_strength(&self) -> Plane {
        let [along_x, along_y] = self.luma.gradient();
        let slope = along_x.zip(&along_y, |x, y| (x * x + y * y).sqrt());
        slope.zip(&self.luma.high_passed(HIGH_PASS_SIGMA), |slope, detail| slope + detail.abs())
    }
}

/// Returns the high frequencies of `suspect` without those of `original`, after fitting their
/// sharpness and their local contrast.
fn subtract(original: &Plane, suspect: &Plane, valid: &Plane) -> Plane {
    let detail = suspect.high_passed(HIGH_PASS_SIGMA).zip(valid, |v, valid| v * valid);
    let model = match_sharpness(original.high_passed(HIGH_PASS_SIGMA), &detail, valid);
    subtract_locally(detail, model)
}

/// Returns `suspect` without `model`, after fitting the model's local contrast and position.
pub(crate) fn subtract_locally(suspect: Plane, model: Plane) -> Plane {
    let mut rest = suspect.zip(&model, |rest, model| rest - model);
    // The derivatives absorb small errors of position.
    let [along_x, along_y] = model.gradient();
    for part in [model, along_x, along_y] {
        let local = |other| part.downscaled_product(other, LOCAL_FACTOR).blurred(2.0);
        let products = local(&rest);
        let squares = local(&part);
        let gains = products.zip(&squares, |product, square| product / (square + GAIN_FLOOR));
        let fitted = part.zip_upsampled(&gains, LOCAL_FACTOR, |part, gain| gain * part);
        rest = rest.zip(&fitted, |rest, fitted| rest - fitted);
    }
    rest
}

/// Divides `rest` by its local power plus `floor`.
fn over_noise(rest: Plane, floor: f32) -> Plane {
    let noise = rest.local_rms(NOISE_SIGMA, 2.0);
    rest.zip_upsampled(&noise, 2.0, |rest, noise| rest / (noise * noise + floor))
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
    // A sum of ramps needs no table lookup, so it is vectorised.
    let darkest = curve[0];
    let rises: [f32; KNOTS - 1] = std::array::from_fn(|knot| curve[knot + 1] - curve[knot]);
    original.clone().map(
        #[inline(always)]
        move |level| {
            let position = position(level);
            let mut toned = darkest;
            for (knot, rise) in rises.iter().enumerate() {
                toned += rise * (position - knot as f32).clamp(0.0, 1.0);
            }
            toned
        },
    )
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
    let weights = weights.cast::<f32>();
    let [mut model, a, b, c] = layers;
    for (out, a, b, c, valid) in
        izip!(&mut model.values, &a.values, &b.values, &c.values, &valid.values)
    {
        *out = (weights[0] * *out + weights[1] * a + weights[2] * b + weights[3] * c) * valid;
    }
    model
}
