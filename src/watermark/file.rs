//! Opens image files for watermark embedding ([`HostImage`]) and detection ([`SuspectImage`]).
//!
//! A watermarked JPEG stays a JPEG: only its luma DCT coefficients change. Other formats become
//! PNGs.

use std::borrow::Cow;

use ::png::Filter;
use bytes::Bytes;

use super::{Embedder, ImageView, Thumbnail, WatermarkError, WatermarkPlan, WatermarkSignal};
use crate::imaging::cache::Cacheable;
use crate::imaging::dct::forward_dct;
use crate::imaging::decode::{Image, ImageFile, not_an_image, to_8_bit};
use crate::imaging::jpeg::Jpeg;
use crate::imaging::metadata::{AncillaryChunks, MetadataPolicy};
use crate::imaging::pdq::{DihedralHashes, hash_samples};
use crate::imaging::{ImageError, png};
use crate::limits;
use crate::record::{PdqHash, Recipient, WatermarkId};

/// Maximum gain that compensates for JPEG quantisation.
const GAIN_MAX: f32 = 4.0;
/// Maximum length of the recipient part of a file name.
const RECIPIENT_CHARS_MAX: usize = 48;

/// An image prepared for watermarking, so that each copy is cheap to produce.
pub struct HostImage {
    data: HostData,
    plan: WatermarkPlan,
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// The perceptual hash, or `None` if the image has too little detail.
    pub pdq: Option<PdqHash>,
    /// The serialized [`Thumbnail`], used to locate crops.
    pub thumbnail: Vec<u8>,
}

enum HostData {
    /// `gain` compensates for the signal lost to quantisation.
    Jpeg { jpeg: Box<Jpeg>, bytes: usize, gain: f32 },
    /// Any other format, decoded to pixels.
    Raster { image: Image, ancillary: AncillaryChunks },
}

impl HostImage {
    /// Decodes an image file and calibrates the embedding strength.
    ///
    /// # Errors
    /// The image cannot be decoded, or is too small.
    pub fn open(file: &[u8], embedder: &Embedder) -> Result<Self, WatermarkError> {
        let mut source = ImageFile::open(file)?;
        // JPEGs without a luma channel, such as CMYK files, become PNGs.
        if let Ok(jpeg) = Jpeg::read(file, limits::COVER_PIXELS_MAX)
            && let Ok(luma) = jpeg.luma_samples()
        {
            drop(source);
            let (width, height) = (usize::from(jpeg.width()), usize::from(jpeg.height()));
            let pixels = ImageView::new(width, height, &luma)?;
            let plan = embedder.prepare(&pixels)?;
            let gain = quantisation_gain(&jpeg, &embedder.signal(&plan, 0));
            let thumbnail = Thumbnail::new(&pixels).to_bytes();
            let pdq = hash_samples(width, height, &luma).hash();
            let data = HostData::Jpeg { jpeg: Box::new(jpeg), bytes: file.len(), gain };
            let (width, height) = (width as u32, height as u32);
            return Ok(Self { data, plan, width, height, pdq, thumbnail });
        }
        let ancillary = source.ancillary();
        let image = source.decode_upright()?;
        let (width, height) = (image.shape.width as usize, image.shape.height as usize);
        let samples = to_8_bit(&image);
        let pixels = ImageView::new(width, height, &samples)?;
        let plan = embedder.prepare(&pixels)?;
        let thumbnail = Thumbnail::new(&pixels).to_bytes();
        let pdq = hash_samples(width, height, &samples).hash();
        let (width, height) = (image.shape.width, image.shape.height);
        drop(samples);
        let data = HostData::Raster { image, ancillary };
        Ok(Self { data, plan, width, height, pdq, thumbnail })
    }

    /// Returns true if the image is too small for full robustness.
    pub fn is_small(&self) -> bool {
        self.plan.is_small()
    }

    /// Returns a JPEG or PNG file watermarked with `id`. `embedder` must be the one passed to
    /// [`Self::open`].
    ///
    /// # Errors
    /// The JPEG cannot be re-encoded.
    pub fn embed(&self, embedder: &Embedder, id: WatermarkId) -> Result<Bytes, ImageError> {
        let signal = embedder.signal(&self.plan, id.0);
        match &self.data {
            HostData::Jpeg { jpeg, gain, .. } => {
                let marked = jpeg.with_changes(|y, row| {
                    signal.row(y, row);
                    row.iter_mut().for_each(|value| *value *= gain);
                });
                marked.map(Bytes::from).map_err(|error| not_an_image(&error.to_string()))
            }
            HostData::Raster { image, ancillary } => {
                let shape = image.shape;
                let raster = match shape.sample_bytes {
                    1 => {
                        let (width, height) = (shape.width as usize, shape.height as usize);
                        signal.apply(&ImageView::new(width, height, &image.raster)?)
                    }
                    _ => apply_16_bit(image, &signal),
                };
                let chunks = ancillary.chunks(MetadataPolicy::Keep);
                Ok(png::encode_with(&Image { shape, raster }, Filter::Adaptive, chunks))
            }
        }
    }
}

impl Cacheable for HostImage {
    fn bytes(&self) -> usize {
        let pixels = self.width as usize * self.height as usize;
        let file_bytes = match &self.data {
            // At most three coefficients of two bytes for each pixel.
            HostData::Jpeg { bytes, .. } => bytes + 6 * pixels,
            HostData::Raster { image, ancillary } => image.raster.len() + ancillary.bytes(),
        };
        pixels + file_bytes
    }
}

/// Adds the signal to the colour channels of a 16-bit image.
fn apply_16_bit(image: &Image, signal: &WatermarkSignal<'_>) -> Vec<u8> {
    let shape = image.shape;
    let mut raster = image.raster.clone();
    let mut deltas = vec![0.0; shape.width as usize];
    for (y, row) in raster.chunks_exact_mut(shape.row_bytes()).enumerate() {
        signal.row(y, &mut deltas);
        for (pixel, delta) in row.chunks_exact_mut(shape.pixel_bytes()).zip(&deltas) {
            for sample in pixel.as_chunks_mut::<2>().0.iter_mut().take(shape.colours.into()) {
                // The cast saturates.
                let value = f32::from(u16::from_be_bytes(*sample)) + delta * 257.0;
                *sample = (value.round() as u16).to_be_bytes();
            }
        }
    }
    raster
}

/// Finds, by bisection, the gain that preserves the signal's mean strength after JPEG quantisation.
fn quantisation_gain(jpeg: &Jpeg, signal: &WatermarkSignal<'_>) -> f32 {
    let (width, height) = (usize::from(jpeg.width()), usize::from(jpeg.height()));
    let steps = jpeg.luma().steps;
    let mut coefficients = Vec::new();
    let mut band = vec![vec![0.0; width]; 8];
    // Sampling every 9th block row is accurate enough.
    for top in (0..height.saturating_sub(7)).step_by(8 * 9) {
        band.iter_mut().enumerate().for_each(|(y, row)| signal.row(top + y, row));
        for x in (0..width.saturating_sub(7)).step_by(8) {
            let block = std::array::from_fn(|y| std::array::from_fn(|i| band[y][x + i]));
            let dct = forward_dct(&block);
            let pairs = dct.as_flattened().iter().zip(steps);
            coefficients.extend(pairs.map(|(value, step)| (*value, f32::from(step))));
        }
    }
    let target: f32 = coefficients.iter().map(|(value, _)| value * value).sum();
    let retained = |gain: f32| -> f32 {
        let rounded = |(value, step): &(f32, f32)| (value * gain / step).round() * step * value;
        coefficients.iter().map(rounded).sum()
    };
    let (mut low, mut high) = (1.0, GAIN_MAX);
    for _ in 0..8 {
        let middle = (low + high) / 2.0;
        if retained(middle) < target { low = middle } else { high = middle }
    }
    high
}

/// Returns the default name of a watermarked copy: `photo.press.jpg` for `photo.jpg` and `press`.
/// In the recipient's name, characters that file systems or shells may not accept become `_`.
pub fn copy_name(file_name: &str, recipient: &Recipient, media_type: &str) -> String {
    let name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_jpeg = ["jpg", "jpeg", "jpe", "jfif"].contains(&extension.to_ascii_lowercase().as_str());
    let extension = match media_type {
        "image/jpeg" if is_jpeg => extension,
        "image/jpeg" => "jpg",
        _ => "png",
    };
    let safe = |c: char| if c.is_alphanumeric() || "-_.@+".contains(c) { c } else { '_' };
    let recipient: String =
        recipient.as_str().chars().take(RECIPIENT_CHARS_MAX).map(safe).collect();
    format!("{stem}.{recipient}.{extension}")
}

/// An image of unknown origin, decoded for tracing.
pub struct SuspectImage {
    width: usize,
    height: usize,
    samples: Vec<u8>,
    pub pdq: DihedralHashes,
    /// See [`ImageFile::upright_corners`].
    pub corners: [usize; 4],
}

impl SuspectImage {
    /// Decodes an image file. Ignores the EXIF orientation, because detection works in any
    /// orientation.
    ///
    /// # Errors
    /// The image cannot be decoded.
    pub fn open(file: &[u8]) -> Result<Self, ImageError> {
        let source = ImageFile::open(file)?;
        let corners = source.upright_corners();
        let image = source.decode()?;
        let (width, height) = (image.shape.width as usize, image.shape.height as usize);
        let samples = match to_8_bit(&image) {
            Cow::Owned(samples) => samples,
            Cow::Borrowed(_) => image.raster,
        };
        let pdq = hash_samples(width, height, &samples);
        Ok(Self { width, height, samples, pdq, corners })
    }

    /// Returns the 8-bit samples for the detector.
    ///
    /// # Errors
    /// Never, because the image was already decoded.
    pub fn image(&self) -> Result<ImageView<'_>, ImageError> {
        ImageView::new(self.width, self.height, &self.samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watermark::{Detector, Key};

    fn key() -> Key {
        Key::new([3; 32])
    }

    fn cover(quality: u8) -> Vec<u8> {
        let image = image::load_from_memory(crate::imaging::testing::PHOTO).unwrap().to_rgb8();
        let mut file = Vec::new();
        let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut file, quality);
        image.write_with_encoder(encoder).unwrap();
        file
    }

    #[test]
    fn watermarked_jpeg_keeps_its_quality_and_is_detected() {
        let embedder = Embedder::new(&key());
        for quality in [60, 75, 95] {
            let file = cover(quality);
            let host = HostImage::open(&file, &embedder).unwrap();
            let marked = host.embed(&embedder, WatermarkId(77)).unwrap();
            let [before, after] =
                [&file[..], &marked].map(|file| Jpeg::read(file, 1 << 20).unwrap());
            assert_eq!(before.luma().steps, after.luma().steps);
            let suspect = SuspectImage::open(&marked).unwrap();
            let detection = Detector::new(&key()).detect(&suspect.image().unwrap(), []).unwrap();
            assert_eq!(detection.id, 77);
            let (before, after) = (before.luma_samples().unwrap(), after.luma_samples().unwrap());
            let squares = before.iter().zip(&after).map(|(a, b)| u64::from(a.abs_diff(*b)).pow(2));
            let mean = squares.sum::<u64>() as f64 / before.len() as f64;
            let psnr_db = 10.0 * (255.0f64.powi(2) / mean).log10();
            // Low qualities have coarse quantisation steps, which limits the PSNR.
            assert!(psnr_db > 36.0, "quality {quality}: {psnr_db}");
        }
    }

    #[test]
    fn image_with_16_bits_keeps_its_depth() {
        let image = image::load_from_memory(crate::imaging::testing::PHOTO).unwrap().to_rgb16();
        let mut file = std::io::Cursor::new(Vec::new());
        image.write_to(&mut file, image::ImageFormat::Png).unwrap();
        let embedder = Embedder::new(&key());
        let host = HostImage::open(file.get_ref(), &embedder).unwrap();
        let marked = host.embed(&embedder, WatermarkId(78)).unwrap();
        assert_eq!(ImageFile::open(&marked).unwrap().shape().sample_bytes, 2);
        let suspect = SuspectImage::open(&marked).unwrap();
        let detection = Detector::new(&key()).detect(&suspect.image().unwrap(), []).unwrap();
        assert_eq!(detection.id, 78);
    }

    #[test]
    fn unreadable_file_is_an_image_error() {
        let error = HostImage::open(b"no image", &Embedder::new(&key())).err();
        assert!(matches!(error, Some(WatermarkError::Image(ImageError::NotAnImage { .. }))));
    }

    #[test]
    fn names_of_copies_are_safe() {
        for (image, recipient, media_type, expected) in [
            ("photo.jpg", "press", "image/jpeg", "photo.press.jpg"),
            ("C:\\a\\photo.webp", "Die Zeit", "image/png", "photo.Die_Zeit.png"),
            ("photo", "../../etc", "image/jpeg", "photo..._.._etc.jpg"),
            ("photo.png", "Müller", "image/png", "photo.Müller.png"),
        ] {
            assert_eq!(copy_name(image, &recipient.parse().unwrap(), media_type), expected);
        }
    }
}
