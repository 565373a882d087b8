//! Makes a small JPEG of any image file, for a page that a browser shows.

use image::{RgbImage, imageops};

use super::ImageError;
use super::decode::{Image, ImageFile, Shape, to_8_bit};
use super::lossy::{LossyEncoder, LossyFormat};
use super::luma::{contrasting_background, flatten};
use super::metadata::ImageMetadata;

const ENCODER: LossyEncoder = LossyEncoder { format: LossyFormat::Jpeg, quality: 88 };

/// An upright, opaque JPEG without metadata.
pub struct Preview {
    /// The whole JPEG file.
    pub jpeg: Vec<u8>,
    /// The upright width and height of the file that it shows, in pixels.
    pub source_size: [u32; 2],
}

impl Preview {
    /// Decodes `file`, and scales it down until no side exceeds `side_pixels_max`.
    pub fn new(file: &[u8], side_pixels_max: u32) -> Result<Self, ImageError> {
        let mut image = ImageFile::open(file)?.decode_upright()?;
        if let Some(background) = contrasting_background(&image) {
            image = flatten(image, background);
        }
        let Shape { width, height, colours, alpha, .. } = image.shape;
        let samples = to_8_bit(&image);
        let pixels = samples.chunks_exact(usize::from(colours + u8::from(alpha)));
        let rgb =
            pixels.flat_map(|it| if colours == 1 { [it[0]; 3] } else { [it[0], it[1], it[2]] });
        let mut rgb = RgbImage::from_raw(width, height, rgb.collect()).expect("the shape fits");
        let scale = f64::from(side_pixels_max) / f64::from(width.max(height));
        if scale < 1.0 {
            let scaled = |side: u32| ((f64::from(side) * scale).round() as u32).max(1);
            rgb = imageops::thumbnail(&rgb, scaled(width), scaled(height));
        }
        let shape = Shape { colours: 3, ..Shape::grey(rgb.width(), rgb.height()) };
        let small = Image { shape, raster: rgb.into_raw() };
        let jpeg = ENCODER.encode(&small, &ImageMetadata::default())?;
        Ok(Self { jpeg, source_size: [width, height] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thin_transparent_image_becomes_a_small_jpeg() {
        let mut file = Vec::new();
        let encoder = image::codecs::png::PngEncoder::new(&mut file);
        image::GrayAlphaImage::new(900, 2).write_with_encoder(encoder).unwrap();
        let preview = Preview::new(&file, 100).unwrap();
        let shape = ImageFile::open(&preview.jpeg).unwrap().shape();
        assert_eq!((preview.source_size, shape.width, shape.height), ([900, 2], 100, 1));
        assert!(Preview::new(b"no image", 100).is_err());
    }
}
