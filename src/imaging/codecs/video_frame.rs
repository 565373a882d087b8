//! Decodes one HEVC or AV1 frame, and converts its planes to RGB rows. `heif` assembles an image
//! from such frames.

use std::panic::{AssertUnwindSafe, catch_unwind};

use heifer_hevc_dec::decoder::{DecodeOptions, decode_picture};
use heifer_hevc_dec::nal::NalUnit;
use heifer_hevc_dec::params::ParameterSets;
use heifer_isobmff::boxes::HevcConfig;
use re_rav1d::pixel::YUVRange;
use re_rav1d::{Decoder, PixelLayout, PlanarImageComponent, Settings};

use crate::ImageError;
use crate::colour::{Cicp, YuvMatrix};
use crate::format::FileFormat;

/// The CICP matrix code for planes that hold green, blue and red.
pub(super) const MATRIX_IDENTITY: u16 = 0;

/// The meaning of a frame's samples.
#[derive(Debug, Clone, Copy)]
pub(super) struct Signal {
    pub cicp: Cicp,
    /// The CICP code of the matrix coefficients.
    pub matrix: u16,
    pub is_full_range: bool,
}

/// A decoded frame.
pub(super) struct Frame {
    /// Luma, and two chroma planes unless the frame is grey.
    planes: Vec<Plane>,
    /// What the bitstream declares. The container may override it.
    pub signal: Signal,
}

struct Plane {
    samples: Samples,
    width: usize,
    height: usize,
    bits: u32,
    /// For each axis, true if the plane has half the resolution of luma.
    is_halved: [bool; 2],
}

enum Samples {
    Hevc(Vec<u16>),
    /// One byte for each 8-bit sample, otherwise two in native order.
    Av1 {
        bytes: re_rav1d::Plane,
        row_bytes: usize,
    },
}

impl Frame {
    /// Decodes an HEVC intra frame from an Annex B stream.
    pub fn from_hevc(stream: &[u8], pixels_max: u64) -> Result<Self, ImageError> {
        let options =
            DecodeOptions { max_pixels: pixels_max, verify_hash: true, skip_loop_filters: false };
        let frame = decode_picture(stream, options).map_err(|error| match error {
            heifer_hevc_dec::Error::Unimplemented(_) => {
                ImageError::unsupported(FileFormat::Heic, error)
            }
            _ => ImageError::corrupt(FileFormat::Heic, error),
        })?;
        let matrix = frame.matrix_coeffs.into();
        let is_full_range = frame.full_range;
        let chroma = frame.chroma_format;
        let planes = frame.planes.into_iter().take(if chroma == 0 { 1 } else { 3 });
        let planes = planes.enumerate().map(|(index, samples)| Plane {
            samples: Samples::Hevc(samples),
            width: frame.widths[index] as usize,
            height: frame.heights[index] as usize,
            bits: frame.bit_depth[index.min(1)].into(),
            is_halved: [index > 0 && chroma < 3, index > 0 && chroma < 2],
        });
        // `hevc_cicp` has already found the colour space in the header.
        let signal = Signal { cicp: Cicp::SRGB, matrix, is_full_range };
        Ok(Self { planes: planes.collect(), signal })
    }

    /// Decodes the highest layer of an AV1 temporal unit.
    pub fn from_av1(data: Vec<u8>, pixels_max: u64) -> Result<Self, ImageError> {
        let corrupt = |error| ImageError::corrupt(FileFormat::Avif, format!("AV1 data: {error}"));
        if data.is_empty() {
            return Err(ImageError::corrupt(FileFormat::Avif, "image data is missing"));
        }
        let mut settings = Settings::new();
        settings.set_n_threads(1);
        settings.set_max_frame_delay(1);
        settings.set_all_layers(false);
        settings.set_frame_size_limit(u32::try_from(pixels_max).unwrap_or(u32::MAX));
        let mut decoder = Decoder::with_settings(&settings).map_err(corrupt)?;
        match decoder.send_data(data, None, None, None) {
            Err(error) if !error.is_again() => return Err(corrupt(error)),
            _ => {}
        }
        let frame = decoder.get_picture().map_err(corrupt)?;
        let layout = frame.pixel_layout();
        let is_halved = [layout != PixelLayout::I444, layout == PixelLayout::I420];
        let names = [PlanarImageComponent::Y, PlanarImageComponent::U, PlanarImageComponent::V];
        let names = names.into_iter().take(if layout == PixelLayout::I400 { 1 } else { 3 });
        let planes = names.map(|name| {
            let is_halved = is_halved.map(|half| half && name != PlanarImageComponent::Y);
            let row_bytes = frame.stride(name) as usize;
            Plane {
                samples: Samples::Av1 { bytes: frame.plane(name), row_bytes },
                width: frame.width().div_ceil(1 << u8::from(is_halved[0])) as usize,
                height: frame.height().div_ceil(1 << u8::from(is_halved[1])) as usize,
                bits: frame.bit_depth() as u32,
                is_halved,
            }
        });
        let read_signal = || Signal {
            cicp: Cicp::new(frame.color_primaries() as u16, frame.transfer_characteristic() as u16),
            matrix: frame.matrix_coefficients() as u16,
            is_full_range: frame.color_range() == YUVRange::Full,
        };
        // re_rav1d 0.1.3 panics on some reserved codes, and has no other way to read them.
        let signal = catch_unwind(AssertUnwindSafe(read_signal))
            .map_err(|_| ImageError::corrupt(FileFormat::Avif, "the colour space is invalid"))?;
        Ok(Self { planes: planes.collect(), signal })
    }

    /// Returns the width and the height in pixels.
    pub fn size(&self) -> (u32, u32) {
        (self.planes[0].width as u32, self.planes[0].height as u32)
    }

    pub fn is_grey(&self) -> bool {
        self.planes.len() == 1
    }

    /// Like [`Self::row`], but ignores chroma.
    pub fn luma_row(&self, y: usize, signal: Signal) -> Vec<[f32; 3]> {
        let luma = self.planes[0].upsampled_row(y, signal.is_full_range, false);
        luma.into_iter().map(|grey| [grey; 3]).collect()
    }

    /// Returns row `y` as RGB from 0 to 1, not clamped. Returns `None` if we do not support the
    /// signal's matrix.
    pub fn row(&self, y: usize, signal: Signal) -> Option<Vec<[f32; 3]>> {
        let Signal { matrix, is_full_range, .. } = signal;
        let [luma, u, v] = &self.planes[..] else { return Some(self.luma_row(y, signal)) };
        let luma = luma.upsampled_row(y, is_full_range, false);
        let [u, v] =
            [u, v].map(|plane| plane.upsampled_row(y, is_full_range, matrix != MATRIX_IDENTITY));
        let matrix = YuvMatrix::from_cicp(matrix, signal.cicp.primaries)?;
        Some(luma.into_iter().zip(u).zip(v).map(|((y, u), v)| matrix.to_rgb(y, u, v)).collect())
    }
}

impl Plane {
    fn stored_row(&self, y: usize) -> Vec<f32> {
        match &self.samples {
            Samples::Hevc(samples) => {
                samples[y * self.width..][..self.width].iter().map(|&code| code.into()).collect()
            }
            Samples::Av1 { bytes, row_bytes } if self.bits == 8 => {
                bytes[y * row_bytes..][..self.width].iter().map(|&code| code.into()).collect()
            }
            Samples::Av1 { bytes, row_bytes } => {
                let pairs = bytes[y * row_bytes..][..2 * self.width].as_chunks().0;
                pairs.iter().map(|&pair| u16::from_ne_bytes(pair).into()).collect()
            }
        }
    }

    /// Returns the values for luma row `y`, interpolated bilinearly. Chroma ranges from -0.5 to
    /// 0.5, and anything else from 0 to 1 (ITU-T H.273, section 8.3).
    fn upsampled_row(&self, y: usize, is_full_range: bool, is_chroma: bool) -> Vec<f32> {
        let mix = |near: f32, far: f32| 0.75 * near + 0.25 * far;
        let near = (y >> u8::from(self.is_halved[1])).min(self.height - 1);
        let mut row = self.stored_row(near);
        if self.is_halved[1] {
            let far = if y.is_multiple_of(2) {
                near.saturating_sub(1)
            } else {
                (near + 1).min(self.height - 1)
            };
            row.iter_mut()
                .zip(self.stored_row(far))
                .for_each(|(near, far)| *near = mix(*near, far));
        }
        let unit = (1 << self.bits) as f32 / 256.0;
        let (zero, span) = match (is_full_range, is_chroma) {
            (true, false) => (0.0, 256.0 * unit - 1.0),
            (true, true) => (128.0 * unit, 256.0 * unit - 1.0),
            (false, false) => (16.0 * unit, 219.0 * unit),
            (false, true) => (128.0 * unit, 224.0 * unit),
        };
        row.iter_mut().for_each(|value| *value = (*value - zero) / span);
        if !self.is_halved[0] {
            return row;
        }
        let last = row.len() - 1;
        let pairs = (0..=last)
            .map(|x| [mix(row[x], row[x.saturating_sub(1)]), mix(row[x], row[last.min(x + 1)])]);
        pairs.collect::<Vec<_>>().into_flattened()
    }
}

/// Returns the colour space that the sequence parameter set declares.
pub(super) fn hevc_cicp(config: &HevcConfig) -> Option<Cicp> {
    let mut sets = ParameterSets::default();
    for unit in &config.nal_units {
        sets.add(&NalUnit::parse(unit).ok()?).ok()?;
    }
    let vui = sets.sps.iter().flatten().find_map(|sps| sps.vui.as_ref())?;
    Some(Cicp::new(vui.colour_primaries.into(), vui.transfer_characteristics.into()))
}
