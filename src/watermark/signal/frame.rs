//! The coordinate system of an original, in which the watermark is embedded and scored.

use crate::signal::pattern::SIDE;
use crate::vision::homography::{Homography, Point, Quad, rectangle};

/// The shortest side of an original, in pixels.
pub(crate) const SHORT_SIDE_MIN: usize = 64;
/// The distance between the fingerprint's chips, in pattern units.
const CHIP_UNITS: f64 = 2.5;
/// In a small image the chips are further apart, so that its pixels can show each of them.
const CHIP_PIXELS_MIN: f64 = 1.25;

/// The rectangle of an upright original. Its area is [`SIDE`]² pattern units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Frame {
    /// Width and height in pixels, at least 1.
    pub pixels: [usize; 2],
}

impl Frame {
    pub fn units_per_pixel(&self) -> f64 {
        SIDE / (self.pixels[0] as f64 * self.pixels[1] as f64).sqrt()
    }

    /// Returns the width and height in units.
    pub fn extent(&self) -> [f64; 2] {
        self.pixels.map(|length| length as f64 * self.units_per_pixel())
    }

    /// Returns the centre in units.
    pub fn centre(&self) -> Point {
        self.extent().map(|length| length / 2.0)
    }

    /// Returns the corners in units.
    pub fn corners(&self) -> Quad {
        rectangle(self.extent())
    }

    /// Returns the transform from units to the original's pixels.
    pub fn to_pixels(self) -> Homography {
        Homography::scaling([1.0 / self.units_per_pixel(); 2])
    }

    /// Returns the columns and rows of the fingerprint: about 410 × 410 in all.
    pub fn chips(&self) -> [usize; 2] {
        let chip = CHIP_UNITS.max(CHIP_PIXELS_MIN * self.units_per_pixel());
        self.extent().map(|length| (length / chip).round().max(1.0) as usize)
    }

    /// Returns the width and height at which a suspect image is scored: two samples per chip.
    pub fn samples(&self) -> [usize; 2] {
        self.chips().map(|chips| 2 * chips)
    }
}
