//! Reads tone curves, and converts an image to the curve of sRGB. In that curve, the step from one
//! level to the next looks about the same in shadows and in highlights.

use super::bytes::{be32, fixed};
use super::icc::{self, tag_data};
use crate::cancel::checkpoint;
use crate::colour::{light_to_srgb, srgb_to_light};
use crate::decode::Image;

const CURVE_TAGS: [&[u8; 4]; 3] = [b"rTRC", b"gTRC", b"bTRC"];
const GREY_CURVE_TAG: &[u8; 4] = b"kTRC";
/// The gammas from 1.8 to 2.6 differ from sRGB by less than this, where 1 is white.
const USUAL_DIFFERENCE_MAX: f32 = 0.09;
/// A profile gets the curve of sRGB as a table of this size, which all versions of ICC.1 allow.
const TABLE_ENTRIES: u16 = 1024;

/// Turns a signal into light. Both range from 0 to 1.
pub(super) type ToneCurve = Box<dyn Fn(f32) -> f32>;

/// The curves of red, green and blue, if they are far from that of sRGB, as in linear light.
pub struct ToneCurves([ToneCurve; 3]);

impl ToneCurves {
    /// Returns the curves of a grey or matrix profile, unless they are usual.
    pub(super) fn from_profile(profile: &[u8]) -> Option<Self> {
        // A lookup table overrides the curves.
        if tag_data(profile, b"A2B0").is_some() {
            return None;
        }
        let curve = |tag| read_curve(tag_data(profile, tag).or(tag_data(profile, GREY_CURVE_TAG))?);
        let [red, green, blue] = CURVE_TAGS.map(curve);
        Self([red?, green?, blue?]).if_unusual()
    }

    /// Returns the curves that raise a signal to the power of `gamma`, unless they are usual.
    pub(super) fn from_gamma(gamma: f32) -> Option<Self> {
        Self([(); 3].map(|()| -> ToneCurve { Box::new(move |it| it.powf(gamma)) })).if_unusual()
    }

    fn if_unusual(self) -> Option<Self> {
        let signals = (0..=32_u8).map(|step| f32::from(step) / 32.0);
        let mut differences = signals.map(|it| (light_to_srgb(self.0[1](it)) - it).abs());
        differences.any(|difference| difference > USUAL_DIFFERENCE_MAX).then_some(self)
    }

    /// Converts the samples to the curve of sRGB, and keeps their primaries.
    pub fn convert(&self, image: &mut Image) {
        let shape = image.shape;
        let sample_bytes = usize::from(shape.sample_bytes);
        let white = if sample_bytes == 1 { u8::MAX.into() } else { u16::MAX };
        let table = |curve: &ToneCurve| -> Vec<[u8; 2]> {
            let shown = |level: u16| light_to_srgb(curve(f32::from(level) / f32::from(white)));
            let rounded = |shown: f32| (shown.clamp(0.0, 1.0) * f32::from(white) + 0.5) as u16;
            (0..=white).map(|level| rounded(shown(level)).to_be_bytes()).collect()
        };
        let curves = if shape.colours == 1 { &self.0[1..2] } else { &self.0 };
        let tables = Vec::from_iter(curves.iter().map(table));
        for row in image.raster.chunks_exact_mut(shape.row_bytes()) {
            checkpoint();
            for pixel in row.chunks_exact_mut(shape.pixel_bytes()) {
                for (sample, table) in pixel.chunks_exact_mut(sample_bytes).zip(&tables) {
                    match sample {
                        [level] => *level = table[usize::from(*level)][1],
                        [high, low] => {
                            [*high, *low] = table[usize::from(u16::from_be_bytes([*high, *low]))];
                        }
                        _ => unreachable!("a sample has one or two bytes"),
                    }
                }
            }
        }
    }
}

/// Returns `profile` with the curve of sRGB in place of its own.
pub(super) fn with_srgb_curve(profile: &[u8]) -> Vec<u8> {
    let light = |entry: u16| srgb_to_light(f32::from(entry) / f32::from(TABLE_ENTRIES - 1));
    let entries = (0..TABLE_ENTRIES).map(|it| (light(it) * f32::from(u16::MAX) + 0.5) as u16);
    let mut table = [&b"curv\0\0\0\0\0\0"[..], &TABLE_ENTRIES.to_be_bytes()].concat();
    table.extend(entries.flat_map(u16::to_be_bytes));
    icc::with_curves(profile, &table)
}

/// Reads a tone curve: a gamma or a table (ICC.1, 10.6), or a formula (10.18).
pub(super) fn read_curve(data: &[u8]) -> Option<ToneCurve> {
    if data.starts_with(b"curv") {
        let entries = data.get(12..)?.as_chunks::<2>().0.get(..be32(data, 8)?)?.to_vec();
        let count = entries.len();
        let entry = move |index: usize| f32::from(u16::from_be_bytes(entries[index]));
        return Some(match count {
            0 => Box::new(|signal| signal),
            1 => Box::new(move |signal| signal.powf(entry(0) / 256.0)),
            _ => Box::new(move |signal| {
                let position = signal * (count - 1) as f32;
                let below = (position as usize).min(count - 2);
                let share = position - below as f32;
                (entry(below) * (1.0 - share) + entry(below + 1) * share) / f32::from(u16::MAX)
            }),
        });
    }
    let function = be32(data.strip_prefix(b"para")?, 4)? >> 16;
    // The letters are those of the standard. A function has only those that it needs.
    let [g, a, b, c, d, e, f] = std::array::from_fn(|i| fixed(data, 12 + 4 * i).unwrap_or(0.0));
    let power = move |signal: f32| (a * signal + b).max(0.0).powf(g);
    Some(match function {
        0 => Box::new(move |signal| signal.powf(g)),
        1 => Box::new(power),
        2 => Box::new(move |signal| power(signal) + c),
        3 => Box::new(move |signal| if signal < d { c * signal } else { power(signal) }),
        4 => Box::new(move |signal| if signal < d { c * signal + f } else { power(signal) + e }),
        _ => return None,
    })
}
