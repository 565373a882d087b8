//! Converts RGB samples from the colour space of a matrix profile (ICC.1, annex F.3) to sRGB.
//!
//! This runs in a node's own process. So it reads only six tags itself, and gives the untrusted
//! profile to no library.

use super::bytes::fixed;
use super::icc::tag_data;
use super::tone_curve::read_curve;
use crate::cancel::checkpoint;
use crate::colour::{dot, light_to_srgb};
use crate::decode::Image;

/// Converts XYZ under the illuminant D50 to linear sRGB. Each row gives one of red, green and blue.
const XYZ_TO_SRGB: [[f32; 3]; 3] =
    [[3.1339, -1.6169, -0.4906], [-0.9788, 1.9161, 0.0335], [0.0719, -0.2290, 1.4052]];
/// The XYZ of red, green and blue in Adobe RGB (1998) under D50, and its gamma.
const ADOBE_PRIMARIES: [[f32; 3]; 3] =
    [[0.6097, 0.3111, 0.0195], [0.2053, 0.6257, 0.0609], [0.1492, 0.0632, 0.7446]];
const ADOBE_GAMMA: f32 = 563.0 / 256.0;
/// The profiles of sRGB differ from each other by less than this: in their matrix, and in the value
/// of a level, where 1 is white.
const MATRIX_TOLERANCE: f32 = 0.01;
const CURVE_TOLERANCE: f32 = 1.5 / 255.0;

/// The light of each 8-bit level, from 0 to 1.
type Curve = [f32; 256];

/// An RGB colour space.
#[derive(Debug, Clone)]
pub struct RgbSpace {
    /// The curves of red, green and blue.
    curves: [Curve; 3],
    /// Converts their light to linear sRGB.
    matrix: [[f32; 3]; 3],
}

impl RgbSpace {
    /// Returns the space of an ICC profile, or `None` unless it has three primaries and their
    /// curves.
    pub(super) fn from_profile(profile: &[u8]) -> Option<Self> {
        let primary = |signature| {
            let data = tag_data(profile, signature)?.strip_prefix(b"XYZ ")?;
            Some([fixed(data, 4)?, fixed(data, 8)?, fixed(data, 12)?])
        };
        let curve = |signature| read_curve(tag_data(profile, signature)?).map(tabulate);
        let primaries = [primary(b"rXYZ")?, primary(b"gXYZ")?, primary(b"bXYZ")?];
        Some(Self::new(primaries, [curve(b"rTRC")?, curve(b"gTRC")?, curve(b"bTRC")?]))
    }

    /// Returns Adobe RGB, which a camera declares in its Exif data, without a profile.
    pub(super) fn adobe() -> Self {
        Self::new(ADOBE_PRIMARIES, [tabulate(|signal| signal.powf(ADOBE_GAMMA)); 3])
    }

    fn new(primaries: [[f32; 3]; 3], curves: [Curve; 3]) -> Self {
        Self { curves, matrix: XYZ_TO_SRGB.map(|row| primaries.map(|primary| dot(row, primary))) }
    }

    /// Returns true if a conversion to sRGB would change next to nothing.
    pub(super) fn is_srgb(&self) -> bool {
        let identity = [1.0, 0.0, 0.0, 0.0, 1.0, 0.0, 0.0, 0.0, 1.0];
        let mut factors = self.matrix.as_flattened().iter().zip(identity);
        let signals = tabulate(|signal| signal);
        let mut levels = self.curves.iter().flat_map(|curve| curve.iter().zip(signals));
        factors.all(|(factor, ideal)| (factor - ideal).abs() < MATRIX_TOLERANCE)
            && levels
                .all(|(light, signal)| (light_to_srgb(*light) - signal).abs() < CURVE_TOLERANCE)
    }

    /// Converts an opaque 8-bit image in place, and clips the colours that sRGB lacks. Leaves a
    /// grey image as it is.
    ///
    /// # Panics
    /// If the image has alpha, or 16 bits.
    pub fn convert_to_srgb(&self, image: &mut Image) {
        assert!(
            !image.shape.alpha && image.shape.sample_bytes == 1,
            "the image is not opaque 8-bit"
        );
        if image.shape.colours == 1 {
            return;
        }
        let light_max = f32::from(u16::MAX);
        let level = |light: u16| (255.0 * light_to_srgb(f32::from(light) / light_max) + 0.5) as u8;
        let levels: Vec<u8> = (0..=u16::MAX).map(level).collect();
        for row in image.raster.chunks_exact_mut(image.shape.row_bytes()) {
            checkpoint();
            for pixel in row.as_chunks_mut::<3>().0 {
                let light = [0, 1, 2].map(|i| self.curves[i][usize::from(pixel[i])]);
                // The cast clips.
                *pixel = self
                    .matrix
                    .map(|row| levels[usize::from((dot(row, light) * light_max + 0.5) as u16)]);
            }
        }
    }
}

/// Returns the value of `function` for each level. It takes a signal from 0 to 1.
fn tabulate(function: impl Fn(f32) -> f32) -> Curve {
    std::array::from_fn(|level| function(level as f32 / 255.0))
}

/// Converts L*a*b* with the white point D50 (CIE 15, section 8.2.1) to sRGB samples from 0 to 1.
#[cfg(feature = "heavy-codecs")]
pub(crate) fn lab_to_srgb([lightness, a, b]: [f32; 3]) -> [f32; 3] {
    const D50: [f32; 3] = [0.9642, 1.0, 0.8249];
    const KNEE: f32 = 6.0 / 29.0;
    let expand =
        |it: f32| if it > KNEE { it.powi(3) } else { 3.0 * KNEE * KNEE * (it - 4.0 / 29.0) };
    let y = (lightness + 16.0) / 116.0;
    let compressed = [y + a / 500.0, y, y - b / 200.0];
    let xyz = std::array::from_fn(|axis| D50[axis] * expand(compressed[axis]));
    XYZ_TO_SRGB.map(|row| crate::colour::light_to_srgb(dot(row, xyz).clamp(0.0, 1.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::colour::{Cicp, srgb_to_light};
    use crate::decode::Shape;

    fn profile(primaries: u16) -> Vec<u8> {
        Cicp::new(primaries, 13).icc_profile().unwrap()
    }

    fn converted(space: &RgbSpace, colours: &[[u8; 3]]) -> Vec<u8> {
        let shape = Shape { colours: 3, ..Shape::grey(colours.len() as u32, 1) };
        let mut image = Image { shape, raster: colours.concat() };
        space.convert_to_srgb(&mut image);
        image.raster
    }

    /// The expected colours are those of Little CMS.
    #[test]
    fn wide_gamuts_are_converted_and_clipped() {
        let colours = [[255, 0, 0], [200, 100, 50], [128, 128, 128]];
        for (space, expected) in [
            (
                RgbSpace::from_profile(&profile(12)).unwrap(),
                [[255, 0, 0], [215, 93, 31], [128, 128, 128]],
            ),
            (RgbSpace::adobe(), [[255, 0, 0], [227, 100, 42], [129, 129, 129]]),
        ] {
            assert!(!space.is_srgb());
            let actual = converted(&space, &colours);
            let is_close = actual.iter().zip(expected.concat()).all(|(a, b)| a.abs_diff(b) <= 1);
            assert!(is_close, "{actual:?}");
        }
    }

    #[test]
    fn srgb_is_recognised_with_a_formula_and_with_a_table() {
        let mut space = RgbSpace::from_profile(&profile(1)).unwrap();
        assert!(space.is_srgb());
        let entries = (0..1024).map(|i| (srgb_to_light(i as f32 / 1023.0) * 65535.0 + 0.5) as u16);
        let table = Vec::from_iter(entries.flat_map(u16::to_be_bytes));
        space.curves[0] =
            tabulate(read_curve(&[&b"curv\0\0\0\0\0\0\x04\0"[..], &table].concat()).unwrap());
        assert!(space.is_srgb());
        space.curves[0] = tabulate(read_curve(b"curv\0\0\0\0\0\0\0\x01\x01\xcd").unwrap());
        assert!(!space.is_srgb());
    }

    #[test]
    fn a_corrupt_profile_causes_no_panic() {
        let valid = profile(12);
        for at in 0..valid.len() {
            let mut corrupt = valid.clone();
            corrupt[at] ^= 0xff;
            for profile in [&corrupt, &valid[..at]] {
                let _ = RgbSpace::from_profile(profile).is_some_and(|space| space.is_srgb());
            }
        }
    }
}
