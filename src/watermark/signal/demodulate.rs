//! Estimates the translation of the pattern and demodulates the code bits.
//!
//! Once scale and rotation are known, each carrier yields one complex symbol ([`Symbols`]).
//! Cropping shifts the pattern, which rotates each symbol's phase in proportion to its frequency.
//! The shift is estimated from the pilot carriers, whose original phases are known.

use std::f32::consts::TAU;
use std::sync::Arc;

use stegcluster_fft::{Complex32, Fft};
use stegcluster_imaging::simd::vectorised;

use crate::signal::ecc::CODE_BITS;
use crate::signal::pattern::{Carrier, Frequency, K_MAX, PERIOD, Pattern};

/// Number of radial frequency bands. Each has its own gain and noise estimate, because JPEG and
/// blur attenuate high frequencies most.
const BANDS: usize = 8;

/// The log-likelihood ratio of each code bit.
pub(crate) type Llr = [f32; CODE_BITS];

/// The received complex value of each carrier. The key-dependent phase is removed, and each
/// frequency band is scaled to a noise power of 1.
#[derive(Clone)]
pub(crate) struct Symbols {
    pilots: Vec<Complex32>,
    data: Vec<Complex32>,
}

/// The position of the image's centre within one period of the watermark pattern, in pattern units.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shift {
    pub offset: [f32; 2],
    /// Pilot correlation, in standard deviations of the noise.
    pub score: f32,
}

/// The best shifts for an image as it is, and for the image rotated by 180°.
pub(crate) struct Shifts {
    pub upright: Shift,
    pub rotated: Shift,
}

/// A sum of measurements in one band, and their number.
#[derive(Clone, Copy)]
struct BandSum {
    sum: f32,
    count: f32,
}

impl BandSum {
    fn add(&mut self, value: f32) {
        self.sum += value;
        self.count += 1.0;
    }
}

fn band(frequency: Frequency) -> usize {
    ((frequency.radius() - 0.05) / 0.25 * BANDS as f32) as usize % BANDS
}

/// Compresses the magnitude and preserves the phase, so that outliers do not dominate.
#[inline(always)]
pub(crate) fn soft_limit(value: Complex32) -> Complex32 {
    value / (value.norm_sqr().sqrt() + 0.8)
}

/// Returns the phase rotation that a shift by `offset` causes at `frequency`.
fn phasor(frequency: Frequency, offset: [f32; 2]) -> Complex32 {
    let cycles =
        (frequency.kx as f32 * offset[0] + frequency.ky as f32 * offset[1]) / PERIOD as f32;
    let (sin, cos) = (cycles * TAU).sin_cos();
    Complex32::new(cos, sin)
}

impl Symbols {
    /// Reads each carrier's symbol from the spectrum `value_at`. Estimates the noise at the
    /// pattern's unused frequencies.
    pub fn new(pattern: &Pattern, value_at: impl Fn(Frequency) -> Complex32) -> Self {
        let mut noise = [BandSum { sum: 1e-9, count: 1e-9 }; BANDS];
        for &frequency in &pattern.nulls {
            noise[band(frequency)].add(value_at(frequency).norm_sqr());
        }
        let scale = noise.map(|power| 1.0 / (power.sum / power.count + 1e-9).sqrt());
        let get = |carrier: &Carrier| {
            value_at(carrier.frequency) * scale[band(carrier.frequency)] * carrier.phase.conj()
        };
        Self {
            pilots: pattern.pilots.iter().map(get).collect(),
            data: pattern.data.iter().map(get).collect(),
        }
    }

    /// Finds the best shift near `offset`.
    pub fn shift_near(&self, pattern: &Pattern, offset: [f32; 2]) -> Shift {
        let pilots: Vec<Complex32> = self.pilots.iter().map(|&v| soft_limit(v)).collect();
        refine_shift(pattern, &pilots, Shift { offset, score: 0.0 })
    }

    /// Returns the log-likelihood ratio of each code bit (see `ecc.rs`).
    pub fn llr(&self, pattern: &Pattern, offset: [f32; 2]) -> Llr {
        // The count starts at 3, which shrinks an uncertain gain.
        let mut sums = [BandSum { sum: 0.0, count: 3.0 }; BANDS];
        for (value, carrier) in self.pilots.iter().zip(&pattern.pilots) {
            sums[band(carrier.frequency)]
                .add((value * phasor(carrier.frequency, offset).conj()).re);
        }
        // One band has too few pilots to estimate the channel gain, so include its neighbours.
        let gain: [f32; BANDS] = std::array::from_fn(|i| {
            let near = &sums[i.saturating_sub(1)..(i + 2).min(BANDS)];
            let sum = near.iter().fold(0.0, |sum, band| sum + band.sum);
            let count = near.iter().fold(0.0, |count, band| count + band.count);
            (sum / count).max(0.0) * 8f32.sqrt()
        });
        let mut llr = [0.0; CODE_BITS];
        for ((value, carrier), bits) in self.data.iter().zip(&pattern.data).zip(&pattern.bits) {
            let value =
                value * phasor(carrier.frequency, offset).conj() * gain[band(carrier.frequency)];
            llr[usize::from(bits[0])] += value.re;
            llr[usize::from(bits[1])] += value.im;
        }
        llr
    }
}

/// Finds the shift by FFT cross-correlation with the pilots.
pub(crate) struct Aligner {
    fft: Arc<dyn Fft<f32>>,
}

impl Aligner {
    /// Creates an aligner. `fft` must be a forward transform of length [`PERIOD`].
    pub fn new(fft: Arc<dyn Fft<f32>>) -> Self {
        Self { fft }
    }

    /// Estimates the pattern's fractional shift. Assumes that the image is not upside down.
    pub fn shift(&self, pattern: &Pattern, symbols: &Symbols) -> Shift {
        let pilots: Vec<Complex32> = symbols.pilots.iter().map(|&v| soft_limit(v)).collect();
        let coarse = self.correlate(pattern, &pilots).upright;
        refine_shift(pattern, &pilots, coarse)
    }

    /// Returns the best integer shifts at 0° and at 180°. One FFT computes both correlations, in
    /// its real and imaginary parts.
    pub fn correlate(&self, pattern: &Pattern, pilots: &[Complex32]) -> Shifts {
        const N: usize = PERIOD;
        const USED: usize = 2 * K_MAX as usize + 1;
        let column = |k: i32| k.rem_euclid(N as i32) as usize;
        // Store only the rows that contain carriers: `-K_MAX..=K_MAX`.
        let row = |k: i32| (k + K_MAX) as usize;
        let mut grid = vec![Complex32::ZERO; USED * N];
        let mut power = 1e-9;
        for (&a, carrier) in pilots.iter().zip(&pattern.pilots) {
            let Frequency { kx, ky } = carrier.frequency;
            let b = (a * carrier.phase).conj() * carrier.phase.conj();
            grid[row(ky) * N + column(kx)] = a + Complex32::new(-b.im, b.re);
            grid[row(-ky) * N + column(-kx)] = a.conj() + Complex32::new(b.im, b.re);
            power += a.norm_sqr();
        }
        let mut scratch = vec![Complex32::ZERO; self.fft.get_inplace_scratch_len()];
        self.fft.process_with_scratch(&mut grid, &mut scratch);
        let mut upright = Shift { offset: [0.0; 2], score: 0.0 };
        let mut rotated = upright;
        let mut columns = [Complex32::ZERO; 8 * N];
        for x in (0..N).step_by(8) {
            columns.fill(Complex32::ZERO);
            for (y, row) in grid.as_chunks::<N>().0.iter().enumerate() {
                let y = column(y as i32 - K_MAX);
                row[x..x + 8].iter().enumerate().for_each(|(i, &v)| columns[i * N + y] = v);
            }
            self.fft.process_with_scratch(&mut columns, &mut scratch);
            let peak = |score: f32, part: fn(&Complex32) -> f32| {
                let at = columns.iter().position(|v| part(v) == score).unwrap_or(0);
                Shift { offset: [(x + at / N) as f32, (at % N) as f32], score }
            };
            let [real_max, imaginary_max] = max_parts(&columns);
            if real_max > upright.score {
                upright = peak(real_max, |v| v.re);
            }
            if imaginary_max > rotated.score {
                rotated = peak(imaginary_max, |v| v.im);
            }
        }
        // Normalise by twice the power, because the grid holds each pilot and its conjugate.
        let normalised =
            |shift: Shift| Shift { score: shift.score / (2.0 * power).sqrt(), ..shift };
        Shifts { upright: normalised(upright), rotated: normalised(rotated) }
    }
}

/// Returns the largest real and the largest imaginary part.
fn max_parts(values: &[Complex32]) -> [f32; 2] {
    let mut maxima = [[f32::MIN; 2]; 16];
    vectorised(|| {
        for values in values.as_chunks::<16>().0 {
            for (max, v) in maxima.iter_mut().zip(values) {
                let Complex32 { re, im } = *v;
                *max =
                    [if re > max[0] { re } else { max[0] }, if im > max[1] { im } else { max[1] }];
            }
        }
    });
    maxima.into_iter().fold([f32::MIN; 2], |a, b| [a[0].max(b[0]), a[1].max(b[1])])
}

/// Returns, for each pilot, the phasor that undoes a shift by `offset`.
pub(crate) fn derotation(pattern: &Pattern, offset: [f32; 2]) -> Vec<Complex32> {
    // Powers of the phasor of the lowest frequency are much cheaper than sines.
    let [x, y] = offset.map(|offset| {
        let base = Complex32::cis(-TAU * offset.rem_euclid(PERIOD as f32) / PERIOD as f32);
        let mut powers = [Complex32::ONE; K_MAX as usize + 1];
        (1..powers.len()).for_each(|k| powers[k] = powers[k - 1] * base);
        powers
    });
    let phasor = |&Carrier { frequency: Frequency { kx, ky }, .. }| {
        let across = x[kx.unsigned_abs() as usize];
        y[ky as usize] * if kx < 0 { across.conj() } else { across }
    };
    pattern.pilots.iter().map(phasor).collect()
}

/// Refines a shift to a fraction of a unit by Newton's method.
pub(crate) fn refine_shift(pattern: &Pattern, pilots: &[Complex32], start: Shift) -> Shift {
    let power: f32 = pilots.iter().map(|v| v.norm_sqr()).sum::<f32>() + 1e-9;
    let mut best = start;
    let mut offset = start.offset;
    for _ in 0..4 {
        let mut sum = 0.0;
        let mut gradient = [0.0; 2];
        let mut hessian = [0.0; 3];
        for (&value, carrier) in pilots.iter().zip(&pattern.pilots) {
            let value = value * phasor(carrier.frequency, offset).conj();
            let x = carrier.frequency.kx as f32 * TAU / PERIOD as f32;
            let y = carrier.frequency.ky as f32 * TAU / PERIOD as f32;
            sum += value.re;
            gradient = [gradient[0] + x * value.im, gradient[1] + y * value.im];
            hessian = [
                hessian[0] + x * x * value.re,
                hessian[1] + x * y * value.re,
                hessian[2] + y * y * value.re,
            ];
        }
        let score = sum / (0.5 * power).sqrt();
        if score < best.score - 1e-3 {
            break;
        }
        best = Shift { offset, score };
        let [xx, xy, yy] = hessian;
        let determinant = xx * yy - xy * xy;
        if determinant <= 1e-6 || xx <= 0.0 {
            break;
        }
        let step = [
            (yy * gradient[0] - xy * gradient[1]) / determinant,
            (xx * gradient[1] - xy * gradient[0]) / determinant,
        ];
        offset = [offset[0] + step[0].clamp(-0.5, 0.5), offset[1] + step[1].clamp(-0.5, 0.5)];
    }
    best
}
