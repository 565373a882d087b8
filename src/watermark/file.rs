//! Marks picture files invisibly, and opens files to search them for a mark. Begin with
//! [`MarkCover::open`].
//!
//! A marked JPEG stays a JPEG: only the coefficients of its brightness change. All other pictures
//! become PNGs.

use std::borrow::Cow;

use ::png::Filter;
use bytes::Bytes;

use super::{Change, MarkError, Marker, Prepared, Thumbnail};
use crate::imaging::cache::Cached;
use crate::imaging::dct::forward_dct;
use crate::imaging::decode::{Picture, Source, eight_bits, not_a_picture};
use crate::imaging::jpeg::Jpeg;
use crate::imaging::metadata::{Ancillary, Metadata};
use crate::imaging::pdq::{Looks, looks};
use crate::imaging::{ImageError, png};
use crate::limits;
use crate::record::{Fingerprint, MarkId, Recipient};

/// The largest factor by which a mark in a JPEG is strengthened, so that it survives rounding.
const GAIN_MAX: f32 = 4.0;
/// The most characters of a recipient's name that go into a file name.
const RECIPIENT_CHARS_MAX: usize = 48;

/// A picture that is prepared for marking, so that each marked copy takes little time.
pub struct MarkCover {
    file: File,
    mark: Prepared,
    /// Pixels.
    pub width: u32,
    /// Pixels.
    pub height: u32,
    /// `None` if the picture has too little detail to be recognised.
    pub looks: Option<Fingerprint>,
    /// A tiny copy of the picture. If only a part of the picture is found later, the copy shows
    /// which part.
    pub sketch: Vec<u8>,
}

enum File {
    /// `gain` strengthens the mark, because rounding the coefficients weakens it.
    Jpeg {
        jpeg: Box<Jpeg>,
        bytes: usize,
        gain: f32,
    },
    Other {
        picture: Picture,
        ancillary: Ancillary,
    },
}

impl MarkCover {
    /// Decodes a picture, and finds out how strong its mark must be.
    ///
    /// # Errors
    /// The image cannot be decoded, or is too small.
    pub fn open(file: &[u8], marker: &Marker) -> Result<Self, MarkError> {
        let mut source = Source::open(file)?;
        // Some JPEGs have no brightness, such as those for printers. They become PNGs.
        if let Ok(jpeg) = Jpeg::read(file, limits::COVER_PIXELS_MAX)
            && let Ok(luma) = jpeg.luma_samples()
        {
            drop(source);
            let (width, height) = (usize::from(jpeg.width()), usize::from(jpeg.height()));
            let seen = super::Picture::new(width, height, &luma)?;
            let mark = marker.prepare(&seen)?;
            let gain = gain(&jpeg, &marker.change(&mark, 0));
            let sketch = Thumbnail::new(&seen).to_bytes();
            let looks = looks(width, height, &luma).fingerprint();
            let file = File::Jpeg { jpeg: Box::new(jpeg), bytes: file.len(), gain };
            let (width, height) = (width as u32, height as u32);
            return Ok(Self { file, mark, width, height, looks, sketch });
        }
        let ancillary = source.ancillary();
        let picture = source.decode_upright()?;
        let (width, height) = (picture.shape.width as usize, picture.shape.height as usize);
        let samples = eight_bits(&picture);
        let seen = super::Picture::new(width, height, &samples)?;
        let mark = marker.prepare(&seen)?;
        let sketch = Thumbnail::new(&seen).to_bytes();
        let looks = looks(width, height, &samples).fingerprint();
        let (width, height) = (picture.shape.width, picture.shape.height);
        drop(samples);
        Ok(Self { file: File::Other { picture, ancillary }, mark, width, height, looks, sketch })
    }

    /// Returns true if the picture is so small that its mark survives less than usual.
    pub fn is_small(&self) -> bool {
        self.mark.is_small()
    }

    /// Returns the picture with this mark. `marker` must be the one that the cover was opened with.
    pub fn marked(&self, marker: &Marker, id: MarkId) -> Result<Bytes, ImageError> {
        let change = marker.change(&self.mark, id.0);
        match &self.file {
            File::Jpeg { jpeg, gain, .. } => {
                let marked = jpeg.with_changes(|y, row| {
                    change.row(y, row);
                    row.iter_mut().for_each(|value| *value *= gain);
                });
                marked.map(Bytes::from).map_err(|error| not_a_picture(&error.to_string()))
            }
            File::Other { picture, ancillary } => {
                let shape = picture.shape;
                let raster = match shape.sample_bytes {
                    1 => {
                        let (width, height) = (shape.width as usize, shape.height as usize);
                        change.apply(&super::Picture::new(width, height, &picture.raster)?)
                    }
                    _ => with_change(picture, &change),
                };
                let chunks = ancillary.chunks(Metadata::Keep);
                Ok(png::encode_with(&Picture { shape, raster }, Filter::Adaptive, chunks))
            }
        }
    }
}

impl Cached for MarkCover {
    fn bytes(&self) -> usize {
        let pixels = self.width as usize * self.height as usize;
        let file_bytes = match &self.file {
            // At most three coefficients of two bytes for each pixel.
            File::Jpeg { bytes, .. } => bytes + 6 * pixels,
            File::Other { picture, ancillary } => picture.raster.len() + ancillary.bytes(),
        };
        pixels + file_bytes
    }
}

/// Adds a change to the colours of a picture with 16 bits per sample.
fn with_change(picture: &Picture, change: &Change<'_>) -> Vec<u8> {
    let shape = picture.shape;
    let mut raster = picture.raster.clone();
    let mut row_change = vec![0.0; shape.width as usize];
    for (y, row) in raster.chunks_exact_mut(shape.row_bytes()).enumerate() {
        change.row(y, &mut row_change);
        for (pixel, change) in row.chunks_exact_mut(shape.pixel_bytes()).zip(&row_change) {
            for sample in pixel.as_chunks_mut::<2>().0.iter_mut().take(shape.colours.into()) {
                // The cast keeps the value within 16 bits.
                let value = f32::from(u16::from_be_bytes(*sample)) + change * 257.0;
                *sample = (value.round() as u16).to_be_bytes();
            }
        }
    }
    raster
}

/// Returns the factor by which to strengthen a change, so that it has the wanted strength on
/// average after each coefficient is rounded.
fn gain(jpeg: &Jpeg, change: &Change<'_>) -> f32 {
    let (width, height) = (usize::from(jpeg.width()), usize::from(jpeg.height()));
    let steps = jpeg.luma().steps;
    let mut coefficients = Vec::new();
    let mut band = vec![vec![0.0; width]; 8];
    // Every 9th row of blocks is enough to measure.
    for top in (0..height.saturating_sub(7)).step_by(8 * 9) {
        band.iter_mut().enumerate().for_each(|(y, row)| change.row(top + y, row));
        for x in (0..width.saturating_sub(7)).step_by(8) {
            let block = std::array::from_fn(|y| std::array::from_fn(|i| band[y][x + i]));
            let waves = forward_dct(&block);
            let pairs = waves.as_flattened().iter().zip(steps);
            coefficients.extend(pairs.map(|(value, step)| (*value, f32::from(step))));
        }
    }
    let wanted: f32 = coefficients.iter().map(|(value, _)| value * value).sum();
    let kept = |gain: f32| -> f32 {
        let rounded = |(value, step): &(f32, f32)| (value * gain / step).round() * step * value;
        coefficients.iter().map(rounded).sum()
    };
    let (mut low, mut high) = (1.0, GAIN_MAX);
    for _ in 0..8 {
        let middle = (low + high) / 2.0;
        if kept(middle) < wanted { low = middle } else { high = middle }
    }
    high
}

/// Returns the usual name of a marked copy: `photo.press.jpg` for `photo.jpg` and `press`.
/// In the recipient's name, characters that file systems or shells may not accept become `_`.
pub fn copy_name(picture: &str, recipient: &Recipient, media_type: &str) -> String {
    let name = picture.rsplit(['/', '\\']).next().unwrap_or_default();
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

/// A picture of unknown origin, opened to search for its record.
pub struct Suspect {
    width: usize,
    height: usize,
    samples: Vec<u8>,
    pub looks: Looks,
    /// See [`Source::upright_corners`].
    pub corners: [usize; 4],
}

impl Suspect {
    /// Decodes a picture. Its orientation tag is ignored, because marks are found in any
    /// orientation.
    ///
    /// # Errors
    /// The picture cannot be decoded.
    pub fn open(file: &[u8]) -> Result<Self, ImageError> {
        let source = Source::open(file)?;
        let corners = source.upright_corners();
        let picture = source.decode()?;
        let (width, height) = (picture.shape.width as usize, picture.shape.height as usize);
        let samples = match eight_bits(&picture) {
            Cow::Owned(samples) => samples,
            Cow::Borrowed(_) => picture.raster,
        };
        let looks = looks(width, height, &samples);
        Ok(Self { width, height, samples, looks, corners })
    }

    /// # Errors
    /// Never, because the picture was already decoded.
    pub fn picture(&self) -> Result<super::Picture<'_>, ImageError> {
        super::Picture::new(self.width, self.height, &self.samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watermark::{Key, Reader};

    fn key() -> Key {
        Key::new([3; 32])
    }

    fn cover(quality: u8) -> Vec<u8> {
        let picture =
            image::load_from_memory(crate::imaging::testing::PHOTOGRAPH).unwrap().to_rgb8();
        let mut file = Vec::new();
        let encoder = image::codecs::jpeg::JpegEncoder::new_with_quality(&mut file, quality);
        picture.write_with_encoder(encoder).unwrap();
        file
    }

    #[test]
    fn jpeg_stays_a_jpeg_with_its_quality_and_a_readable_mark() {
        let marker = Marker::new(&key());
        for quality in [60, 75, 95] {
            let file = cover(quality);
            let ready = MarkCover::open(&file, &marker).unwrap();
            let marked = ready.marked(&marker, MarkId(77)).unwrap();
            let [before, after] =
                [&file[..], &marked].map(|file| Jpeg::read(file, 1 << 20).unwrap());
            assert_eq!(before.luma().steps, after.luma().steps);
            let suspect = Suspect::open(&marked).unwrap();
            let found = Reader::new(&key()).read(&suspect.picture().unwrap(), []).unwrap();
            assert_eq!(found.id, 77);
            let (before, after) = (before.luma_samples().unwrap(), after.luma_samples().unwrap());
            let squares = before.iter().zip(&after).map(|(a, b)| u64::from(a.abs_diff(*b)).pow(2));
            let mean = squares.sum::<u64>() as f64 / before.len() as f64;
            let psnr_db = 10.0 * (255.0f64.powi(2) / mean).log10();
            // A low quality has coarse steps, and a coefficient changes by at least one.
            assert!(psnr_db > 36.0, "quality {quality}: {psnr_db}");
        }
    }

    #[test]
    fn picture_with_16_bits_keeps_its_depth() {
        let picture =
            image::load_from_memory(crate::imaging::testing::PHOTOGRAPH).unwrap().to_rgb16();
        let mut file = std::io::Cursor::new(Vec::new());
        picture.write_to(&mut file, image::ImageFormat::Png).unwrap();
        let marker = Marker::new(&key());
        let ready = MarkCover::open(file.get_ref(), &marker).unwrap();
        let marked = ready.marked(&marker, MarkId(78)).unwrap();
        assert_eq!(Source::open(&marked).unwrap().shape().sample_bytes, 2);
        let suspect = Suspect::open(&marked).unwrap();
        let found = Reader::new(&key()).read(&suspect.picture().unwrap(), []).unwrap();
        assert_eq!(found.id, 78);
    }

    #[test]
    fn unreadable_file_is_an_image_error() {
        let error = MarkCover::open(b"no image", &Marker::new(&key())).err();
        assert!(matches!(error, Some(MarkError::Image(ImageError::NotAPicture { .. }))));
    }

    #[test]
    fn names_of_copies_are_safe() {
        for (picture, recipient, media_type, expected) in [
            ("photo.jpg", "press", "image/jpeg", "photo.press.jpg"),
            ("C:\\a\\photo.webp", "Die Zeit", "image/png", "photo.Die_Zeit.png"),
            ("photo", "../../etc", "image/jpeg", "photo..._.._etc.jpg"),
            ("photo.png", "Müller", "image/png", "photo.Müller.png"),
        ] {
            assert_eq!(copy_name(picture, &recipient.parse().unwrap(), media_type), expected);
        }
    }
}
