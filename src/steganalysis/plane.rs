//! A single colour channel of a picture. All estimators work on such planes.

use crate::imaging::decode::Picture;

/// The samples of one channel, row by row: 0 to 255 for 8-bit samples, 0 to 65535 for 16-bit ones.
/// The estimators examine the lowest bit of both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plane {
    pub width: usize,
    pub height: usize,
    pub samples: Vec<u16>,
    /// The highest possible value of a sample.
    max: u16,
}

impl Plane {
    /// Extracts one channel of `picture`: 0 is red or grey, 1 green, 2 blue.
    pub fn of(picture: &Picture, channel: usize) -> Self {
        let shape = picture.shape;
        let pixels = picture.raster.chunks_exact(shape.pixel_bytes());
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

    pub fn row(&self, y: usize) -> &[u16] {
        &self.samples[y * self.width..(y + 1) * self.width]
    }

    /// Returns true if a sample is usable for the estimators. The two darkest and the two lightest
    /// values are not. There the camera or the photo editor has cut off darker or lighter values,
    /// and what the estimators assume about neighbours is no longer true. In saturated colours,
    /// this alone looked like a payload in a sixth of the samples. Flipping a lowest bit never
    /// makes a usable sample unusable, or the reverse, so leaving these values out does not bias
    /// the result.
    pub fn tells(&self, sample: u16) -> bool {
        sample > 1 && sample < self.max - 1
    }
}
