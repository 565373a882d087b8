//! A single colour channel of an image. All estimators work on such planes.

use stegcluster_imaging::decode::Image;

/// The 8-bit or 16-bit samples of one channel, in row-major order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plane {
    pub width: usize,
    pub height: usize,
    pub samples: Vec<u16>,
    /// The highest possible value of a sample.
    max: u16,
}

impl Plane {
    /// Extracts one channel of `image`: 0 is red or grey, 1 green, 2 blue.
    pub fn from_channel(image: &Image, channel: usize) -> Self {
        let shape = image.shape;
        let pixels = image.raster.chunks_exact(shape.pixel_bytes());
        let (samples, max) = if shape.sample_bytes == 2 {
            let at = channel * 2;
            let samples = pixels.map(|pixel| u16::from_be_bytes([pixel[at], pixel[at + 1]]));
            (samples.collect(), u16::MAX)
        } else {
            (pixels.map(|pixel| u16::from(pixel[channel])).collect(), u16::from(u8::MAX))
        };
        Self { width: shape.width as usize, height: shape.height as usize, samples, max }
    }

    /// Returns the rows from the top.
    pub fn rows(&self) -> impl Iterator<Item = &[u16]> {
        self.samples.chunks_exact(self.width)
    }

    /// Returns the samples of row `y`. Panics if `y` is out of range.
    pub fn row(&self, y: usize) -> &[u16] {
        &self.samples[y * self.width..(y + 1) * self.width]
    }

    /// Returns false for the two darkest and the two lightest values.
    ///
    /// Clipped samples violate the estimators' cover model: saturated colours gave false embedding
    /// rates of about 1/6. Excluding them adds no bias, because an LSB flip never changes whether a
    /// sample is usable.
    pub fn is_usable(&self, sample: u16) -> bool {
        sample > 1 && sample < self.max - 1
    }
}
