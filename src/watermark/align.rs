//! Finds which point of the pattern lies at the picture's centre (the shift), and then reads the
//! code bits.
//!
//! This needs a map, which turns pixels into units. With the right map, the picture has one complex
//! value for each wave of the pattern: see [`Values`]. The centre of a cropped picture may lie
//! anywhere in a period. This shift turns each value by an angle in proportion to the frequency of
//! its wave. The phases of the pilots are known, so they show the shift.

use std::f32::consts::TAU;
use std::sync::Arc;

use rustfft::Fft;
use rustfft::num_complex::Complex32;

use super::ecc::CODE_BITS;
use super::pattern::{Frequency, PERIOD, Pattern, WAVES_MAX, Wave};
use super::plane::vectorised;

/// Frequencies are split into rings, because JPEG and blur take away the high ones first.
const RINGS: usize = 8;

pub(super) type Llr = [f32; CODE_BITS];

/// The picture's value at each wave of the pattern, divided by the wave's phase. The noise in each
/// ring has power 1.
#[derive(Clone)]
pub(super) struct Values {
    pilots: Vec<Complex32>,
    data: Vec<Complex32>,
}

/// The position of the picture's centre within one period, in units.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shift {
    pub offset: [f32; 2],
    /// How far the pilots stand out, in standard deviations of the noise.
    pub score: f32,
}

fn ring(frequency: Frequency) -> usize {
    ((frequency.length() - 0.05) / 0.25 * RINGS as f32) as usize % RINGS
}

/// Limits the length of a value and keeps its phase, so that a few strong values do not dominate.
#[inline(always)]
pub(super) fn soft(value: Complex32) -> Complex32 {
    value / (value.norm_sqr().sqrt() + 0.8)
}

/// Returns the angle by which a shift turns a wave, as a complex number.
fn turn(frequency: Frequency, offset: [f32; 2]) -> Complex32 {
    let waves = (frequency.kx as f32 * offset[0] + frequency.ky as f32 * offset[1]) / PERIOD as f32;
    let (sin, cos) = (waves * TAU).sin_cos();
    Complex32::new(cos, sin)
}

impl Values {
    pub fn new(pattern: &Pattern, value_at: impl Fn(Frequency) -> Complex32) -> Self {
        let mut noise = [(1e-9, 1e-9); RINGS];
        for &frequency in &pattern.empty {
            let (power, count) = &mut noise[ring(frequency)];
            *power += value_at(frequency).norm_sqr();
            *count += 1.0;
        }
        let scale = noise.map(|(power, count)| 1.0 / (power / count + 1e-9f32).sqrt());
        let get = |wave: &Wave| {
            value_at(wave.frequency) * scale[ring(wave.frequency)] * wave.phase.conj()
        };
        Self {
            pilots: pattern.pilots.iter().map(get).collect(),
            data: pattern.data.iter().map(get).collect(),
        }
    }

    /// Returns the log-likelihood ratio of each code bit (see `ecc.rs`).
    pub fn llr(&self, pattern: &Pattern, offset: [f32; 2]) -> Llr {
        let mut sums = [(0.0, 3.0); RINGS];
        for (value, wave) in self.pilots.iter().zip(&pattern.pilots) {
            let (sum, count) = &mut sums[ring(wave.frequency)];
            *sum += (value * turn(wave.frequency, offset).conj()).re;
            *count += 1.0;
        }
        // One ring has too few pilots to measure the remaining signal, so include its neighbours.
        let gain: [f32; RINGS] = std::array::from_fn(|i| {
            let near = &sums[i.saturating_sub(1)..(i + 2).min(RINGS)];
            let (sum, count) = near.iter().fold((0.0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
            (sum / count).max(0.0) * 8f32.sqrt()
        });
        let mut llr = [0.0; CODE_BITS];
        for ((value, wave), bits) in self.data.iter().zip(&pattern.data).zip(&pattern.bits) {
            let value = value * turn(wave.frequency, offset).conj() * gain[ring(wave.frequency)];
            llr[usize::from(bits[0])] += value.re;
            llr[usize::from(bits[1])] += value.im;
        }
        llr
    }
}

/// Finds shifts by a correlation at all whole units at once.
pub(super) struct Aligner {
    fft: Arc<dyn Fft<f32>>,
}

impl Aligner {
    /// `fft` is a forward transform of length [`PERIOD`].
    pub fn new(fft: Arc<dyn Fft<f32>>) -> Self {
        Self { fft }
    }

    /// Finds the shift of the picture as it is, not turned by 180°.
    pub fn shift(&self, pattern: &Pattern, values: &Values) -> Shift {
        let pilots: Vec<Complex32> = values.pilots.iter().map(|&v| soft(v)).collect();
        let [coarse, _] = self.correlate(pattern, &pilots);
        refined(pattern, &pilots, coarse)
    }

    /// Returns the best shift in whole units, for the picture as it is and turned by 180°. One
    /// transform computes both: the real parts hold the first, the imaginary parts the second.
    pub fn correlate(&self, pattern: &Pattern, pilots: &[Complex32]) -> [Shift; 2] {
        const N: usize = PERIOD;
        const USED: usize = 2 * WAVES_MAX as usize + 1;
        let column = |k: i32| k.rem_euclid(N as i32) as usize;
        // The grid has only the rows that contain waves: from `-WAVES_MAX` to `WAVES_MAX`.
        let row = |k: i32| (k + WAVES_MAX) as usize;
        let mut grid = vec![Complex32::ZERO; USED * N];
        let mut power = 1e-9;
        for (&a, wave) in pilots.iter().zip(&pattern.pilots) {
            let Frequency { kx, ky } = wave.frequency;
            let b = (a * wave.phase).conj() * wave.phase.conj();
            grid[row(ky) * N + column(kx)] = a + Complex32::new(-b.im, b.re);
            grid[row(-ky) * N + column(-kx)] = a.conj() + Complex32::new(b.im, b.re);
            power += a.norm_sqr();
        }
        let mut scratch = vec![Complex32::ZERO; self.fft.get_inplace_scratch_len()];
        self.fft.process_with_scratch(&mut grid, &mut scratch);
        let mut best = [Shift { offset: [0.0; 2], score: 0.0 }; 2];
        let mut columns = [Complex32::ZERO; 8 * N];
        for x in (0..N).step_by(8) {
            columns.fill(Complex32::ZERO);
            for (y, row) in grid.chunks_exact(N).enumerate() {
                let y = column(y as i32 - WAVES_MAX);
                row[x..x + 8].iter().enumerate().for_each(|(i, &v)| columns[i * N + y] = v);
            }
            self.fft.process_with_scratch(&mut columns, &mut scratch);
            let tops = tops(&columns);
            for (side, (best, top)) in best.iter_mut().zip(tops).enumerate() {
                if top > best.score {
                    let part = |v: &Complex32| if side == 0 { v.re } else { v.im };
                    let at = columns.iter().position(|v| part(v) == top).unwrap_or(0);
                    *best = Shift { offset: [(x + at / N) as f32, (at % N) as f32], score: top };
                }
            }
        }
        // Each pilot is in the sum twice.
        best.map(|shift| Shift { score: shift.score / (2.0 * power).sqrt(), ..shift })
    }
}

/// Returns the largest real and the largest imaginary part.
fn tops(values: &[Complex32]) -> [f32; 2] {
    let mut tops = [[f32::MIN; 2]; 16];
    vectorised(|| {
        for values in values.as_chunks::<16>().0 {
            for (top, v) in tops.iter_mut().zip(values) {
                let (re, im) = (v.re, v.im);
                *top =
                    [if re > top[0] { re } else { top[0] }, if im > top[1] { im } else { top[1] }];
            }
        }
    });
    tops.into_iter().fold([f32::MIN; 2], |a, b| [a[0].max(b[0]), a[1].max(b[1])])
}

/// Returns for each pilot the factor that makes its value positive if the shift is right.
pub(super) fn expected(pattern: &Pattern, offset: [f32; 2]) -> Vec<Complex32> {
    pattern.pilots.iter().map(|wave| turn(wave.frequency, offset).conj()).collect()
}

/// Refines a shift to a fraction of a unit by Newton's method.
pub(super) fn refined(pattern: &Pattern, pilots: &[Complex32], start: Shift) -> Shift {
    let power: f32 = pilots.iter().map(|v| v.norm_sqr()).sum::<f32>() + 1e-9;
    let mut best = start;
    let mut offset = start.offset;
    for _ in 0..4 {
        let (mut sum, mut slope, mut curve) = (0.0, [0.0; 2], [0.0; 3]);
        for (&value, wave) in pilots.iter().zip(&pattern.pilots) {
            let value = value * turn(wave.frequency, offset).conj();
            let x = wave.frequency.kx as f32 * TAU / PERIOD as f32;
            let y = wave.frequency.ky as f32 * TAU / PERIOD as f32;
            sum += value.re;
            slope = [slope[0] + x * value.im, slope[1] + y * value.im];
            curve = [
                curve[0] + x * x * value.re,
                curve[1] + x * y * value.re,
                curve[2] + y * y * value.re,
            ];
        }
        let score = sum / (0.5 * power).sqrt();
        if score < best.score - 1e-3 {
            break;
        }
        best = Shift { offset, score };
        let [xx, xy, yy] = curve;
        let determinant = xx * yy - xy * xy;
        if determinant <= 1e-6 || xx <= 0.0 {
            break;
        }
        let step = [
            (yy * slope[0] - xy * slope[1]) / determinant,
            (xx * slope[1] - xy * slope[0]) / determinant,
        ];
        offset = [offset[0] + step[0].clamp(-0.5, 0.5), offset[1] + step[1].clamp(-0.5, 0.5)];
    }
    best
}
