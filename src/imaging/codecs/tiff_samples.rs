//! Converts the stored samples of a TIFF to 16 bits.

/// The values that may stand for white in a type that has room for more.
const WHITE_LEVELS: [f64; 2] = [255.0, 65535.0];
/// Floating-point samples with a higher mean are not meant to lie between 0 and 1.
const UNIT_MEAN_MAX: f64 = 2.0;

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
    pub fn value(self, code: u64) -> f64 {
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
#[derive(Default)]
pub(super) struct Statistics {
    has_negative: bool,
    max: f64,
    sum: f64,
    count: u64,
}

impl Statistics {
    pub fn add(&mut self, value: f64) {
        if value.is_finite() {
            self.has_negative |= value < 0.0;
            self.max = self.max.max(value);
            self.sum += value;
            self.count += 1;
        }
    }

    /// Returns the levels that the samples suggest. The type does not tell: ImageMagick uses its
    /// whole range, and Pillow stores the values 0 to 255 in it.
    pub fn levels(&self, sample: SampleType) -> Levels {
        let codes = (sample.bits as f64).exp2();
        let usual = WHITE_LEVELS.into_iter().find(|white| self.max <= *white);
        let at_most = |highest: f64| usual.map_or(highest, |usual| usual.min(highest));
        let white = match sample.kind {
            NumberKind::Signed if self.has_negative => {
                return Levels { black: -codes / 2.0, white: codes / 2.0 - 1.0 };
            }
            NumberKind::Signed => at_most(codes / 2.0 - 1.0),
            NumberKind::Unsigned => at_most(codes - 1.0),
            NumberKind::Float if self.sum <= UNIT_MEAN_MAX * self.count as f64 => 1.0,
            NumberKind::Float => usual.unwrap_or(self.max),
        };
        Levels { black: 0.0, white }
    }
}

/// The values of black and of white.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    black: f64,
    white: f64,
}

impl Levels {
    /// Returns `value` on a scale from 0 to 65535, and clamps it.
    pub fn scale(self, value: f64) -> u16 {
        ((value - self.black) / (self.white - self.black) * 65535.0).round() as u16
    }
}
