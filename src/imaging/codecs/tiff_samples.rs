//! Converts the stored samples of a TIFF to 16 bits.

/// The values that may stand for white in a type that has room for more.
const WHITE_LEVELS: [f64; 2] = [255.0, 65535.0];
/// Floating-point samples with a higher mean are not meant to lie between 0 and 1.
const UNIT_MEAN_MAX: f64 = 2.0;
/// Negative samples up to this share of the highest one are noise below black.
const UNDERSHOOT_MAX: f64 = 0.125;
/// A gradient is gentle if it needs more pixels than this for half of all codes.
const GENTLE_STEPS: u64 = 8;

/// How a sample is stored (TIFF 6.0, section 19).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct SampleType {
    pub kind: NumberKind,
    pub bits: usize,
}

/// The values of the tag `SampleFormat`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NumberKind {
    Unsigned = 1,
    Signed = 2,
    Float = 3,
}

impl SampleType {
    /// Returns `None` for a type that the `tiff` crate cannot decode.
    pub fn new(sample_format: u64, bits: usize) -> Option<Self> {
        let kind = match (sample_format, bits) {
            (1, 1..=8 | 16 | 32 | 64) => NumberKind::Unsigned,
            (2, 8 | 16 | 32 | 64) => NumberKind::Signed,
            (3, 16 | 32 | 64) => NumberKind::Float,
            _ => return None,
        };
        Some(Self { kind, bits })
    }

    /// Returns true if 0 is black, and the highest code is white. Other types need [`Levels`].
    pub fn is_full_range(self) -> bool {
        self.kind == NumberKind::Unsigned && self.bits <= 16
    }

    /// Returns the bits of the sample at `index` of a row in native byte order.
    #[inline(always)]
    pub fn code(self, row: &[u8], index: usize) -> u64 {
        match self.bits {
            8 => row[index].into(),
            16 => u16::from_ne_bytes(row.as_chunks().0[index]).into(),
            32 => u32::from_ne_bytes(row.as_chunks().0[index]).into(),
            64 => u64::from_ne_bytes(row.as_chunks().0[index]),
            bits => {
                let first = index * bits / 8;
                let pair = u16::from_be_bytes([row[first], *row.get(first + 1).unwrap_or(&0)]);
                u64::from(pair >> (16 - bits - index * bits % 8)) & ((1 << bits) - 1)
            }
        }
    }

    /// Returns the number that `code` stands for.
    fn value(self, code: u64) -> f64 {
        let unused_bits = 64 - self.bits;
        match (self.kind, self.bits) {
            (NumberKind::Unsigned, _) => code as f64,
            (NumberKind::Signed, _) => ((code << unused_bits).cast_signed() >> unused_bits) as f64,
            (NumberKind::Float, 16) => half::f16::from_bits(code as u16).into(),
            (NumberKind::Float, 32) => f32::from_bits(code as u32).into(),
            (NumberKind::Float, _) => f64::from_bits(code),
        }
    }
}

/// The statistics of an image's finite samples.
pub(super) struct Statistics {
    sample: SampleType,
    min: f64,
    max: f64,
    sum: f64,
    count: u64,
    /// How often a gentle gradient passes zero, as in an image with signed samples.
    zero_crossings: u64,
    /// How often one passes from the highest value to the lowest, as unsigned codes would.
    wraps: u64,
}

impl Statistics {
    pub fn new(sample: SampleType) -> Self {
        Self { sample, min: 0.0, max: 0.0, sum: 0.0, count: 0, zero_crossings: 0, wraps: 0 }
    }

    /// Adds a sample. `left` is the code of the same sample in the pixel before it.
    pub fn add(&mut self, code: u64, left: u64) {
        let value = self.sample.value(code);
        if value.is_finite() {
            self.min = self.min.min(value);
            self.max = self.max.max(value);
            self.sum += value;
            self.count += 1;
        }
        let sign_bit = 1 << (self.sample.bits - 1);
        if (code ^ left) & sign_bit != 0 {
            let is_gentle = |step: u64| step < sign_bit / GENTLE_STEPS;
            self.wraps += u64::from(is_gentle(code.abs_diff(left)));
            self.zero_crossings +=
                u64::from(is_gentle((code ^ sign_bit).abs_diff(left ^ sign_bit)));
        }
    }

    /// Returns the levels that the samples suggest. The type does not tell: Pillow stores the values
    /// 0 to 255 in it, and ImageMagick 6 uses its whole range, and calls unsigned codes signed.
    pub fn levels(&self) -> Levels {
        let sample = self.sample;
        let codes = (sample.bits as f64).exp2();
        let usual = WHITE_LEVELS.into_iter().find(|white| self.max <= *white);
        let at_most = |highest: f64| usual.map_or(highest, |usual| usual.min(highest));
        let white = match sample.kind {
            NumberKind::Signed if self.min < 0.0 && self.zero_crossings <= self.wraps => {
                let sample = SampleType { kind: NumberKind::Unsigned, ..sample };
                return Levels { sample, black: 0.0, white: codes - 1.0 };
            }
            NumberKind::Signed if self.min < -UNDERSHOOT_MAX * self.max => {
                return Levels { sample, black: -codes / 2.0, white: codes / 2.0 - 1.0 };
            }
            NumberKind::Signed => at_most(codes / 2.0 - 1.0),
            NumberKind::Unsigned => at_most(codes - 1.0),
            NumberKind::Float if self.sum <= UNIT_MEAN_MAX * self.count as f64 => 1.0,
            NumberKind::Float => usual.unwrap_or(self.max),
        };
        Levels { sample, black: 0.0, white }
    }
}

/// How codes are read, and the values of black and of white.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    sample: SampleType,
    black: f64,
    white: f64,
}

impl Levels {
    /// Returns the value of `code` on a scale from 0 to 65535, and clamps it.
    pub fn scale(self, code: u64) -> u16 {
        let share = (self.sample.value(code) - self.black) / (self.white - self.black);
        (share * 65535.0).round() as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_ramp_runs_from_black_to_white_however_it_is_stored() {
        let sample = SampleType::new(2, 16).unwrap();
        for to_code in [|level: u64| level * 257, |level| (level * 257) ^ 0x8000, |level| level] {
            let mut statistics = Statistics::new(sample);
            (1..=255).for_each(|level| statistics.add(to_code(level), to_code(level - 1)));
            let scaled = [0, 100, 255].map(|level| statistics.levels().scale(to_code(level)));
            assert_eq!(scaled, [0, 25700, 65535]);
        }
    }
}
