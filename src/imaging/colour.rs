//! Converts decoded samples that are not plain grey or RGB: YCbCr, CMYK, HDR and premultiplied
//! alpha. Also describes CICP colour codes (ITU-T H.273) as ICC profiles.

use moxcms::{
    CicpColorPrimaries, CicpProfile, CmsError, ColorProfile, Layout, MatrixCoefficients,
    TransferCharacteristics, TransformOptions,
};

use super::raster::Shape;

/// Returns the sample at `index` of a raster, from 0 to 1.
fn load(raster: &[u8], index: usize, sample_bytes: u8) -> f32 {
    match sample_bytes {
        1 => f32::from(raster[index]) / 255.0,
        _ => f32::from(u16::from_be_bytes([raster[2 * index], raster[2 * index + 1]])) / 65535.0,
    }
}

/// Sets the sample at `index` of a raster. Clamps `value` to the range from 0 to 1.
#[inline(always)]
pub(super) fn store(raster: &mut [u8], index: usize, sample_bytes: u8, value: f32) {
    match sample_bytes {
        1 => raster[index] = (value * 255.0 + 0.5) as u8,
        _ => {
            [raster[2 * index], raster[2 * index + 1]] =
                ((value * 65535.0 + 0.5) as u16).to_be_bytes()
        }
    }
}

/// Divides the colours of each pixel by its alpha. `shape` must have alpha.
pub(super) fn unpremultiply(raster: &mut [u8], shape: Shape) {
    let colours = usize::from(shape.colours);
    let sample_bytes = shape.sample_bytes;
    for pixel in raster.chunks_exact_mut(shape.pixel_bytes()) {
        let alpha = load(pixel, colours, sample_bytes);
        if alpha > 0.0 {
            (0..colours)
                .for_each(|i| store(pixel, i, sample_bytes, load(pixel, i, sample_bytes) / alpha));
        }
    }
}

/// A matrix from luma and two chroma samples to RGB. Each row gives one of red, green and blue.
#[derive(Debug, Clone, Copy)]
pub(super) struct YuvMatrix([[f32; 3]; 3]);

impl YuvMatrix {
    /// The matrix of JPEG and ITU-R BT.601.
    pub const BT_601: Self = Self::from_weights(0.299, 0.114);

    /// Creates a matrix from the weights of red and blue in luma (H.273, section 8.3).
    const fn from_weights(red: f32, blue: f32) -> Self {
        let green = 1.0 - red - blue;
        let cr = 2.0 - 2.0 * red;
        let cb = 2.0 - 2.0 * blue;
        Self([[1.0, 0.0, cr], [1.0, -cb * blue / green, -cr * red / green], [1.0, cb, 0.0]])
    }

    /// Returns the matrix for a CICP code (H.273, table 4), or `None` if we do not support it.
    pub fn from_cicp(code: u16, primaries: u16) -> Option<Self> {
        Some(match code {
            0 => Self([[0.0, 0.0, 1.0], [1.0, 0.0, 0.0], [0.0, 1.0, 0.0]]),
            1 => Self::from_weights(0.2126, 0.0722),
            2 | 5 | 6 => Self::BT_601,
            4 => Self::from_weights(0.30, 0.11),
            7 => Self::from_weights(0.212, 0.087),
            8 => Self([[1.0, -1.0, 1.0], [1.0, 1.0, 0.0], [1.0, -1.0, -1.0]]),
            9 => Self::from_weights(0.2627, 0.0593),
            // This code derives the weights from the primaries.
            12 if matches!(primaries, 1 | 9) => Self::from_cicp(primaries, primaries)?,
            12 if primaries == 12 => Self::from_weights(0.229, 0.0793),
            _ => return None,
        })
    }

    /// Converts luma from 0 to 1, and chroma from -0.5 to 0.5. The result is not clamped.
    #[inline(always)]
    pub fn to_rgb(self, y: f32, u: f32, v: f32) -> [f32; 3] {
        let [r, g, b] = self.0;
        [dot(r, [y, u, v]), dot(g, [y, u, v]), dot(b, [y, u, v])]
    }
}

/// The memory that [`cmyk_to_srgb`] needs for its tables, in bytes, given the profile.
pub(super) fn cmyk_working_bytes(icc_profile: Option<&[u8]>) -> u64 {
    icc_profile.map_or(0, |profile| 8 * 1024 * 1024 + 6 * profile.len() as u64)
}

/// Converts 8-bit CMYK to sRGB in place, with the perceptual intent and black point compensation.
/// 255 means full ink. An alpha sample may follow the inks. Without a usable CMYK profile, each ink
/// absorbs one primary.
pub(super) fn cmyk_to_srgb(
    raster: &mut Vec<u8>,
    alpha: bool,
    icc_profile: Option<&[u8]>,
) -> Result<(), CmsError> {
    const BATCH_PIXELS: usize = 4096;
    let build = |profile| {
        ColorProfile::new_from_slice(profile)?.create_transform_8bit(
            // moxcms uses the RGBA layout for any four channels.
            Layout::Rgba,
            &ColorProfile::new_srgb(),
            Layout::Rgb,
            TransformOptions::default(),
        )
    };
    let cmyk_profile = icc_profile.filter(|profile| profile.get(16..20) == Some(b"CMYK"));
    let transform = cmyk_profile.and_then(|profile| build(profile).ok());
    let mut black = [0; 3];
    if let Some(transform) = &transform {
        transform.transform(&[255; 4], &mut black)?;
    }
    let levels = compensate_black_point(black);
    let cmyk_bytes = 4 + usize::from(alpha);
    let rgb_bytes = 3 + usize::from(alpha);
    let pixels = raster.len() / cmyk_bytes;
    let mut inks = vec![[0; 4]; BATCH_PIXELS];
    let mut colours = vec![[0; 3]; BATCH_PIXELS];
    for first in (0..pixels).step_by(BATCH_PIXELS) {
        for (ink, pixel) in
            inks.iter_mut().zip(raster[first * cmyk_bytes..].chunks_exact(cmyk_bytes))
        {
            ink.copy_from_slice(&pixel[..4]);
        }
        if let Some(transform) = &transform {
            transform.transform(inks.as_flattened(), colours.as_flattened_mut())?;
        } else {
            for (colour, &[c, m, y, k]) in colours.iter_mut().zip(&inks) {
                let light = |ink: u8| ((u32::from(!ink) * u32::from(!k) + 127) / 255) as u8;
                *colour = [light(c), light(m), light(y)];
            }
        }
        for (index, colour) in (first..pixels).zip(&colours) {
            raster[index * rgb_bytes..][..3]
                .copy_from_slice(&colour.map(|level| levels[usize::from(level)]));
            if alpha {
                raster[index * rgb_bytes + 3] = raster[index * cmyk_bytes + 4];
            }
        }
    }
    raster.truncate(pixels * rgb_bytes);
    raster.shrink_to_fit();
    Ok(())
}

/// Returns a table of sRGB levels that scales light so that the darkest ink, `black`, has none.
/// Viewers do the same (ISO 18619).
fn compensate_black_point(black: [u8; 3]) -> [u8; 256] {
    /// The luminance of L* = 50. No real black is brighter.
    const BLACK_MAX: f32 = 0.184;
    let light = |level: u8| srgb_to_light(f32::from(level) / 255.0);
    let [red, green, blue] = black.map(light);
    let black = (0.2126 * red + 0.7152 * green + 0.0722 * blue).min(BLACK_MAX);
    std::array::from_fn(|level| {
        (255.0 * light_to_srgb((light(level as u8) - black) / (1.0 - black)) + 0.5) as u8
    })
}

pub(crate) fn srgb_to_light(signal: f32) -> f32 {
    if signal < 0.040_45 { signal / 12.92 } else { ((signal + 0.055) / 1.055).powf(2.4) }
}

pub(crate) fn light_to_srgb(light: f32) -> f32 {
    if light < 0.003_130_8 { 12.92 * light } else { 1.055 * light.powf(1.0 / 2.4) - 0.055 }
}

#[inline(always)]
pub(crate) fn dot(a: [f32; 3], b: [f32; 3]) -> f32 {
    a[0] * b[0] + a[1] * b[1] + a[2] * b[2]
}

/// The CICP codes of a colour space (H.273, tables 2 and 3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cicp {
    pub primaries: u16,
    pub transfer: u16,
}

const TRANSFER_SRGB: u16 = 13;
const TRANSFER_PQ: u16 = 16;
const TRANSFER_HLG: u16 = 18;
/// The luminance of diffuse white in HDR, in cd/m² (ITU-R BT.2408).
const HDR_WHITE: f32 = 203.0;

impl Cicp {
    pub const SRGB: Self = Self { primaries: 1, transfer: TRANSFER_SRGB };

    /// Replaces unspecified codes with those of sRGB. Does the same for the transfer functions of
    /// SDR video, because browsers show such still images as sRGB.
    pub fn new(primaries: u16, transfer: u16) -> Self {
        Self {
            primaries: if matches!(primaries, 0 | 2) { 1 } else { primaries },
            transfer: if matches!(transfer, 0..=2 | 6 | 14 | 15) {
                TRANSFER_SRGB
            } else {
                transfer
            },
        }
    }

    /// Returns true for the PQ and HLG transfer functions.
    pub fn is_hdr(self) -> bool {
        matches!(self.transfer, TRANSFER_PQ | TRANSFER_HLG)
    }

    /// Returns `None` if a code is unknown.
    fn profile(self) -> Option<ColorProfile> {
        let profile = ColorProfile::new_from_cicp(CicpProfile {
            color_primaries: CicpColorPrimaries::try_from(u8::try_from(self.primaries).ok()?)
                .ok()?,
            transfer_characteristics: TransferCharacteristics::try_from(
                u8::try_from(self.transfer).ok()?,
            )
            .ok()?,
            matrix_coefficients: MatrixCoefficients::Identity,
            full_range: true,
        });
        profile.red_trc.is_some().then_some(profile)
    }

    /// Returns an ICC profile for RGB samples, or `None` if a code is unknown.
    pub fn icc_profile(self) -> Option<Vec<u8>> {
        let mut profile = self.profile()?;
        profile.cicp = None;
        let mut bytes = profile.encode().ok()?;
        // Replace the creation time with 2000-01-01, so that equal inputs give equal outputs.
        bytes.get_mut(24..36)?.copy_from_slice(&[7, 208, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0]);
        Some(bytes)
    }

    /// Converts PQ or HLG samples to sRGB in place. Shadows and midtones keep their luminance
    /// relative to diffuse white. Highlights are compressed. Returns `None` if a code is unknown.
    pub fn tone_map(self, raster: &mut [u8], shape: Shape) -> Option<()> {
        /// The linear value above which light is compressed.
        const KNEE: f32 = 0.5;
        let source = Self { transfer: TRANSFER_SRGB, ..self }.profile()?;
        let matrix = source.transform_matrix(&ColorProfile::new_srgb()).to_f32().v;
        let table = |curve: &dyn Fn(f32) -> f32| -> Vec<f32> {
            (0..=u16::MAX).map(|code| curve(f32::from(code) / 65535.0)).collect()
        };
        let is_hlg = self.transfer == TRANSFER_HLG;
        let to_light = if is_hlg { table(&hlg_to_light) } else { table(&pq_to_light) };
        let to_srgb = table(&light_to_srgb);
        let look_up =
            |table: &[f32], value: f32| table[usize::from((value * 65535.0 + 0.5) as u16)];
        let colours = usize::from(shape.colours);
        let sample_bytes = shape.sample_bytes;
        for pixel in raster.chunks_exact_mut(shape.pixel_bytes()) {
            let mut light =
                [0, 1, 2].map(|i| look_up(&to_light, load(pixel, i % colours, sample_bytes)));
            if is_hlg {
                // The system gamma of a display with 1000 cd/m² (ITU-R BT.2100, table 5).
                let gain = 1000.0 / HDR_WHITE * dot([0.2627, 0.678, 0.0593], light).powf(0.2);
                light = light.map(|value| value * gain);
            }
            let light = matrix.map(|row| dot(row, light));
            // One gain for all channels preserves the hue.
            let peak = light[0].max(light[1]).max(light[2]).max(KNEE);
            let excess = (peak - KNEE) / (1.0 - KNEE);
            let gain = (KNEE + (1.0 - KNEE) * excess / (1.0 + excess)) / peak;
            (0..colours)
                .for_each(|i| store(pixel, i, sample_bytes, look_up(&to_srgb, light[i] * gain)));
        }
        Some(())
    }
}

/// Returns display light, where 1 is diffuse white (ITU-R BT.2100, table 4).
fn pq_to_light(signal: f32) -> f32 {
    let power = signal.powf(32.0 / 2523.0);
    let ratio = (power - 107.0 / 128.0).max(0.0) / (2413.0 / 128.0 - 2392.0 / 128.0 * power);
    ratio.powf(8192.0 / 1305.0) * 10_000.0 / HDR_WHITE
}

/// Returns scene light from 0 to 1 (ITU-R BT.2100, table 5).
fn hlg_to_light(signal: f32) -> f32 {
    if signal <= 0.5 {
        signal * signal / 3.0
    } else {
        (((signal - 0.559_910_7) / 0.178_832_77).exp() + 0.284_668_92) / 12.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn black_point_compensation_stretches_shadows_and_keeps_white() {
        let levels = compensate_black_point([35; 3]);
        assert_eq!([levels[0], levels[35], levels[128], levels[255]], [0, 0, 124, 255]);
        assert!(compensate_black_point([0; 3]).into_iter().eq(0..=255));
    }

    #[test]
    fn corrupt_cmyk_profile_is_ignored() {
        let profile = [&[0; 16][..], b"CMYK"].concat();
        let mut cyan = vec![255, 0, 0, 0];
        cmyk_to_srgb(&mut cyan, false, Some(&profile)).unwrap();
        assert_eq!(cyan, [0, 255, 255]);
    }
}
