//! Holds decoded samples, and rotates them.

use std::borrow::Cow;

use image::metadata::Orientation;
use serde::{Deserialize, Serialize};

use super::ImageError;
use crate::limits;

/// The size and sample format of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// Width in pixels; never 0.
    pub width: u32,
    /// Height in pixels; never 0.
    pub height: u32,
    /// Colour channels: 1 (grey) or 3.
    pub colours: u8,
    /// True if an alpha sample follows each pixel's colours. It is not premultiplied.
    pub alpha: bool,
    /// Bytes per sample: 1 or 2.
    pub sample_bytes: u8,
}

impl Shape {
    /// Returns the shape of an opaque 8-bit grey image.
    pub fn grey(width: u32, height: u32) -> Self {
        Self { width, height, colours: 1, alpha: false, sample_bytes: 1 }
    }

    /// Returns the size of one pixel, including alpha.
    pub fn pixel_bytes(&self) -> usize {
        usize::from(self.colours + u8::from(self.alpha)) * usize::from(self.sample_bytes)
    }

    /// Returns `width * height`.
    pub fn pixels(&self) -> u64 {
        u64::from(self.width) * u64::from(self.height)
    }

    /// Returns the size of one row of the raster.
    pub fn row_bytes(&self) -> usize {
        self.width as usize * self.pixel_bytes()
    }

    /// Returns the number of colour samples. Each of them can carry payload bits.
    pub fn carriers(&self) -> u64 {
        self.pixels() * u64::from(self.colours)
    }

    /// Returns how many rows, from the top, contain the first `count` colour samples.
    pub fn rows_for_carriers(&self, count: usize) -> u32 {
        let per_row = u64::from(self.width) * u64::from(self.colours);
        u32::try_from((count as u64).div_ceil(per_row)).unwrap_or(u32::MAX)
    }

    /// Returns the size of the raster.
    pub(super) fn raster_bytes(&self) -> Result<usize, ImageError> {
        let pixels = u64::from(self.width) * u64::from(self.height);
        if pixels == 0 {
            return Err(ImageError::NotAnImage { cause: "it has no pixels".to_owned() });
        }
        if pixels > limits::COVER_PIXELS_MAX {
            return Err(ImageError::TooManyPixels { pixels, max: limits::COVER_PIXELS_MAX });
        }
        let side = self.width.max(self.height);
        if side > limits::IMAGE_SIDE_PIXELS_MAX {
            return Err(ImageError::SideTooLong {
                pixels: side,
                max: limits::IMAGE_SIDE_PIXELS_MAX,
            });
        }
        usize::try_from(pixels)
            .ok()
            .and_then(|pixels| pixels.checked_mul(self.pixel_bytes()))
            .ok_or(ImageError::TooLarge { max_bytes: limits::DECODE_BYTES_MAX })
    }
}

/// A decoded image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// Describes `raster`, which has `shape.row_bytes() * shape.height` bytes.
    pub shape: Shape,
    /// Samples in PNG's order: rows from the top, pixels from the left, channels interleaved,
    /// 16-bit samples big-endian.
    pub raster: Vec<u8>,
}

impl Image {
    /// Returns the samples of row `index`. Row 0 is the top row.
    ///
    /// # Panics
    /// If the image has no such row.
    pub fn row(&self, index: usize) -> &[u8] {
        let row_bytes = self.shape.row_bytes();
        &self.raster[index * row_bytes..(index + 1) * row_bytes]
    }
}

/// Returns the raster with 8-bit samples. Truncates 16-bit samples to their high byte.
pub fn to_8_bit(image: &Image) -> Cow<'_, [u8]> {
    match image.shape.sample_bytes {
        1 => Cow::Borrowed(&image.raster),
        _ => Cow::Owned(image.raster.iter().step_by(2).copied().collect()),
    }
}

/// Returns true if the orientation exchanges width and height.
pub(super) fn swaps_axes(orientation: Orientation) -> bool {
    matches!(
        orientation,
        Orientation::Rotate90
            | Orientation::Rotate270
            | Orientation::Rotate90FlipH
            | Orientation::Rotate270FlipH
    )
}

/// Rotates and mirrors a stored image as a viewer would. Needs memory for a second raster, unless
/// there is nothing to do.
pub fn apply_orientation(image: Image, orientation: Orientation) -> Image {
    if orientation == Orientation::NoTransforms {
        return image;
    }
    match image.shape.pixel_bytes() {
        1 => reorient::<1>(&image, orientation),
        2 => reorient::<2>(&image, orientation),
        3 => reorient::<3>(&image, orientation),
        4 => reorient::<4>(&image, orientation),
        6 => reorient::<6>(&image, orientation),
        8 => reorient::<8>(&image, orientation),
        size => unreachable!("no pixel has {size} bytes"),
    }
}

/// Implements [`apply_orientation`] for pixels of `N` bytes.
fn reorient<const N: usize>(image: &Image, orientation: Orientation) -> Image {
    /// The side of a tile in pixels. The source rows of one tile stay in the CPU's cache.
    const TILE: usize = 64;
    let from = image.shape;
    let swaps = swaps_axes(orientation);
    let shape = if swaps { Shape { width: from.height, height: from.width, ..from } } else { from };
    let stride = from.width as isize;
    let right = stride - 1;
    let bottom = (from.height as isize - 1) * stride;
    // The source index of the first pixel, and its change for a step right and a step down.
    let (origin, step_x, step_y) = match orientation {
        Orientation::NoTransforms => (0, 1, stride),
        Orientation::FlipHorizontal => (right, -1, stride),
        Orientation::FlipVertical => (bottom, 1, -stride),
        Orientation::Rotate180 => (bottom + right, -1, -stride),
        Orientation::Rotate90 => (bottom, -stride, 1),
        Orientation::Rotate270 => (right, stride, -1),
        Orientation::Rotate90FlipH => (0, stride, 1),
        Orientation::Rotate270FlipH => (bottom + right, -stride, -1),
    };
    let source = image.raster.as_chunks::<N>().0;
    let mut raster = vec![0; image.raster.len()];
    let width = shape.width as usize;
    let tile_width = if swaps { TILE } else { width };
    for (band, rows) in raster.as_chunks_mut::<N>().0.chunks_mut(TILE * width).enumerate() {
        for left in (0..width).step_by(tile_width) {
            for (y, row) in (band * TILE..).zip(rows.chunks_exact_mut(width)) {
                let mut index = origin + left as isize * step_x + y as isize * step_y;
                for pixel in &mut row[left..width.min(left + tile_width)] {
                    *pixel = source[index as usize];
                    index += step_x;
                }
            }
        }
    }
    Image { shape, raster }
}
