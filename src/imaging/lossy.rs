//! Encodes 8-bit images as JPEG (with the `image` crate) or lossy WebP (with libwebp), and selects
//! the quality for a file size.

use image::ExtendedColorType;
use image::codecs::jpeg::JpegEncoder;

use super::ImageError;
use super::decode::{Image, Shape};
use super::metadata::ImageMetadata;

/// The qualities that [`LossyFormat::fit`] chooses from.
const QUALITIES: [u8; 15] = [92, 90, 88, 86, 84, 82, 80, 77, 74, 70, 66, 62, 58, 54, 50];
/// The size of a larger image is estimated from about this many pixels.
const SAMPLE_PIXELS: u64 = 1 << 20;
/// The sample consists of bands of this height, which is a multiple of both formats' block size.
const BAND_ROWS: usize = 32;

/// A lossy output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum LossyFormat {
    /// Has no alpha channel.
    #[display("JPEG")]
    Jpeg,
    /// Stores alpha without loss.
    WebP,
}

/// A lossy format with its quality.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LossyEncoder {
    /// The format of the file.
    pub format: LossyFormat,
    /// From 1 (smallest file) to 100 (best image).
    pub quality: u8,
}

impl LossyFormat {
    /// Returns the largest width and height in pixels.
    pub fn side_max(self) -> u32 {
        match self {
            Self::Jpeg => 65_500,
            Self::WebP => 16_383,
        }
    }

    /// Returns the encoder with the highest useful quality.
    pub fn finest(self) -> LossyEncoder {
        LossyEncoder { format: self, quality: QUALITIES[0] }
    }

    /// Returns the encoder with the highest useful quality whose file has at most about
    /// `bytes_max`. If there is none, returns the lowest acceptable quality.
    pub fn fit(self, image: &Image, bytes_max: u64) -> Result<LossyEncoder, ImageError> {
        let encoder = |quality| LossyEncoder { format: self, quality };
        let sample = sample(image);
        let bytes_max = bytes_max * sample.shape.pixels() / image.shape.pixels();
        let mut first = 0;
        let mut last = QUALITIES.len() - 1;
        while first < last {
            let middle = (first + last) / 2;
            if encoder(QUALITIES[middle]).encode_samples(&sample)?.len() as u64 <= bytes_max {
                last = middle;
            } else {
                first = middle + 1;
            }
        }
        Ok(encoder(QUALITIES[first]))
    }
}

impl LossyEncoder {
    /// Encodes an 8-bit image with `metadata`. Needs up to 10 bytes of memory per pixel.
    pub fn encode(self, image: &Image, metadata: &ImageMetadata) -> Result<Vec<u8>, ImageError> {
        let file = self.encode_samples(image)?;
        Ok(match self.format {
            LossyFormat::Jpeg => metadata.add_to_jpeg(&file),
            LossyFormat::WebP => metadata.add_to_webp(&file),
        })
    }

    fn encode_samples(self, image: &Image) -> Result<Vec<u8>, ImageError> {
        crate::cancel::checkpoint();
        let result = match self.format {
            LossyFormat::Jpeg => self.encode_jpeg(image),
            LossyFormat::WebP => self.encode_webp(image),
        };
        result.map_err(|cause| ImageError::Encoding { format: self.format.to_string(), cause })
    }

    fn encode_jpeg(self, image: &Image) -> Result<Vec<u8>, String> {
        let Shape { width, height, colours, alpha, .. } = image.shape;
        let layout = match (colours, alpha) {
            (_, true) => return Err("it is transparent".to_owned()),
            (1, false) => ExtendedColorType::L8,
            (_, false) => ExtendedColorType::Rgb8,
        };
        let mut file = Vec::new();
        let mut encoder = JpegEncoder::new_with_quality(&mut file, self.quality);
        encoder.encode(&image.raster, width, height, layout).map_err(|error| error.to_string())?;
        Ok(file)
    }

    #[cfg(not(feature = "heavy-codecs"))]
    fn encode_webp(self, _: &Image) -> Result<Vec<u8>, String> {
        Err("this build has no encoder for it".to_owned())
    }

    #[cfg(feature = "heavy-codecs")]
    fn encode_webp(self, image: &Image) -> Result<Vec<u8>, String> {
        let Shape { width, height, colours, alpha, .. } = image.shape;
        let expanded: Vec<u8>;
        let mut samples = &image.raster;
        if colours == 1 {
            let pixels = image.raster.chunks_exact(image.shape.pixel_bytes());
            expanded = pixels.flat_map(|it| [it[0]; 2].into_iter().chain(it.to_owned())).collect();
            samples = &expanded;
        }
        let layout = if alpha { webp::PixelLayout::Rgba } else { webp::PixelLayout::Rgb };
        let mut config = webp::WebPConfig::new().map_err(|()| "no encoder".to_owned())?;
        config.quality = self.quality.into();
        // The deblocking filter and coarser quantisers in textures would remove fine signals.
        config.filter_strength = 0;
        config.sns_strength = 0;
        config.method = 3;
        let file = webp::Encoder::new(samples, layout, width, height).encode_advanced(&config);
        file.map(|file| file.to_vec()).map_err(|error| format!("{error:?}"))
    }
}

/// Returns evenly spaced bands of rows.
fn sample(image: &Image) -> Image {
    let step = (image.shape.pixels() / SAMPLE_PIXELS).max(1) as usize;
    let row_bytes = image.shape.row_bytes();
    let bands: Vec<&[u8]> = image.raster.chunks(BAND_ROWS * row_bytes).step_by(step).collect();
    let raster = bands.concat();
    Image { shape: Shape { height: (raster.len() / row_bytes) as u32, ..image.shape }, raster }
}
