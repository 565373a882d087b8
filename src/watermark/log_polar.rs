//! Finds scale and rotation at once.
//!
//! Write each frequency as the logarithm of its length and its angle. Scaling and turning a picture
//! then only shifts its spectrum, and one correlation by Fourier transform tries all shifts.

use std::f32::consts::PI;
use std::sync::Arc;

use realfft::{ComplexToReal, RealFftPlanner, RealToComplex};
use rustfft::num_complex::Complex32;
use rustfft::{Fft, FftPlanner};

use super::pattern::{Frequency, Pattern};
use super::spectrum::{FREQUENCY_MAX, Map, Spectrum};

/// Cells for half a turn. A spectrum repeats after half a turn.
const ANGLES: usize = 1024;
const ROWS: usize = 2048;
const COLUMNS: usize = ANGLES / 2 + 1;
/// Step of the angle, and of the logarithm of the frequency.
const STEP: f32 = PI / ANGLES as f32;
/// Frequencies of the first row: waves per pixel, and waves per unit.
const PICTURE_LOW: f32 = 0.01;
const PATTERN_LOW: f32 = 0.05;

pub(super) struct LogPolar {
    across: Arc<dyn RealToComplex<f32>>,
    across_back: Arc<dyn ComplexToReal<f32>>,
    down: Arc<dyn Fft<f32>>,
    down_back: Arc<dyn Fft<f32>>,
    /// The Fourier transform of the pattern's frequencies: 1 where it has a wave, -1 where it is
    /// empty.
    signs: Vec<Complex32>,
    /// All frequencies of the pattern in waves per unit, lowest first.
    frequencies: Vec<f32>,
}

impl LogPolar {
    pub fn new(pattern: &Pattern) -> Self {
        let (mut real, mut complex) = (RealFftPlanner::new(), FftPlanner::new());
        let mut finder = Self {
            across: real.plan_fft_forward(ANGLES),
            across_back: real.plan_fft_inverse(ANGLES),
            down: complex.plan_fft_forward(ROWS),
            down_back: complex.plan_fft_inverse(ROWS),
            signs: Vec::new(),
            frequencies: Vec::new(),
        };
        let mut signs = vec![0.0; ROWS * ANGLES];
        let waves = pattern.pilots.iter().chain(&pattern.data).map(|wave| (wave.frequency, 1.0));
        let empty = pattern.empty.iter().map(|&frequency| (frequency, -1.0));
        for (frequency, sign) in waves.chain(empty) {
            let row = ((frequency.length() / PATTERN_LOW).ln() / STEP).round() as usize;
            signs[row * ANGLES + angle_cell(frequency)] += sign;
            finder.frequencies.push(frequency.length());
        }
        finder.frequencies.sort_by(f32::total_cmp);
        finder.signs = finder.forward(&mut signs);
        finder.signs.iter_mut().for_each(|v| *v = v.conj());
        finder
    }

    /// Transforms the first rows, with 0 in all others. Returns one column after the other.
    fn forward(&self, rows: &mut [f32]) -> Vec<Complex32> {
        let mut columns = vec![Complex32::ZERO; COLUMNS * ROWS];
        let mut out = self.across.make_output_vec();
        let mut scratch = self.across.make_scratch_vec();
        for (y, row) in rows.chunks_exact_mut(ANGLES).enumerate() {
            if self.across.process_with_scratch(row, &mut out, &mut scratch).is_ok() {
                out.iter().enumerate().for_each(|(x, &v)| columns[x * ROWS + y] = v);
            }
        }
        self.down.process(&mut columns);
        columns
    }

    /// Returns the likeliest maps, best first: `count` with and `count` without mirroring. `scales`
    /// is their range in units per pixel.
    pub fn candidates(&self, spectrum: &Spectrum, scales: [f32; 2], count: usize) -> Vec<Map> {
        let used = ((FREQUENCY_MAX / PICTURE_LOW).ln() / STEP) as usize;
        let directions: Vec<(f32, f32)> =
            (0..ANGLES).map(|a| (a as f32 * STEP).sin_cos()).map(|(sin, cos)| (cos, sin)).collect();
        let mut rows = Vec::with_capacity(used * ANGLES);
        for row in 0..used {
            let f = PICTURE_LOW * (row as f32 * STEP).exp();
            let start = rows.len();
            rows.extend(directions.iter().map(|(x, y)| spectrum.level(f * x, f * y).0 as f32));
            let mean = rows[start..].iter().sum::<f32>() / ANGLES as f32;
            rows[start..].iter_mut().for_each(|v| *v -= mean);
        }
        let picture = self.forward(&mut rows);
        let mut found = self.peaks(&picture, false, scales, count);
        found.extend(self.peaks(&picture, true, scales, count));
        found.sort_by(|a, b| b.0.total_cmp(&a.0));
        found.into_iter().map(|(_, map)| map).collect()
    }

    fn peaks(
        &self,
        picture: &[Complex32],
        mirrored: bool,
        scales: [f32; 2],
        count: usize,
    ) -> Vec<(f32, Map)> {
        let mut product = vec![Complex32::ZERO; picture.len()];
        let columns = picture.chunks_exact(ROWS).zip(self.signs.chunks_exact(ROWS));
        for (out, (picture, signs)) in product.chunks_exact_mut(ROWS).zip(columns) {
            for (y, (out, sign)) in out.iter_mut().zip(signs).enumerate() {
                // Mirroring reverses the angles, and so the columns of the spectrum.
                let v = if mirrored { picture[(ROWS - y) % ROWS].conj() } else { picture[y] };
                *out = v * sign;
            }
        }
        self.down_back.process(&mut product);

        let zero = (PATTERN_LOW / PICTURE_LOW).ln();
        let row_of = |scale: f32| ((scale.ln() + zero) / STEP).round() as i32;
        // At higher scales, the picture cannot show any wave of the pattern.
        let scale_max = scales[1].min(FREQUENCY_MAX / PATTERN_LOW);
        let (low, high) = (row_of(scales[0]), row_of(scale_max));
        let mut scores = Vec::with_capacity((high - low + 1) as usize * ANGLES);
        let mut row = self.across_back.make_input_vec();
        let mut out = self.across_back.make_output_vec();
        let mut scratch = self.across_back.make_scratch_vec();
        for shift in low..=high {
            let y = shift.rem_euclid(ROWS as i32) as usize;
            row.iter_mut().enumerate().for_each(|(x, v)| *v = product[x * ROWS + y]);
            (row[0].im, row[COLUMNS - 1].im) = (0.0, 0.0);
            // This fails only if the two imaginary parts above are not 0.
            let _ = self.across_back.process_with_scratch(&mut row, &mut out, &mut scratch);
            let limit = FREQUENCY_MAX / scale_of(shift);
            let visible = self.frequencies.partition_point(|&f| f < limit);
            let scale = 1.0 / (visible as f32 + 40.0).sqrt();
            scores.extend(out.iter().map(|v| v * scale));
        }
        pick(&mut scores, count)
            .into_iter()
            .map(|(score, row, angle)| {
                let scale = scale_of(low + row as i32);
                let (sin, cos) = (angle as f32 * STEP).sin_cos();
                let flip = if mirrored { -scale } else { scale };
                (score, [[flip * cos, scale * sin], [-flip * sin, scale * cos]])
            })
            .collect()
    }
}

fn angle_cell(frequency: Frequency) -> usize {
    let angle = (frequency.ky as f32).atan2(frequency.kx as f32);
    (angle / STEP).round() as usize % ANGLES
}

/// Returns the scale, in units per pixel, that belongs to a shift by this many rows.
fn scale_of(shift: i32) -> f32 {
    PICTURE_LOW / PATTERN_LOW * (shift as f32 * STEP).exp()
}

/// Returns the highest values as (value, row, angle), without their neighbours.
fn pick(scores: &mut [f32], count: usize) -> Vec<(f32, usize, usize)> {
    const NEAR: usize = 3;
    let rows = scores.len() / ANGLES;
    let mut tops: Vec<f32> = scores
        .chunks_exact(ANGLES)
        .map(|row| row.iter().fold(f32::MIN, |m, &v| m.max(v)))
        .collect();
    let mut found = Vec::new();
    for _ in 0..count {
        let Some((row, &top)) = tops.iter().enumerate().max_by(|a, b| a.1.total_cmp(b.1)) else {
            break;
        };
        let cells = &scores[row * ANGLES..(row + 1) * ANGLES];
        let angle = cells.iter().position(|&v| v == top).unwrap_or(0);
        found.push((top, row, angle));
        for y in row.saturating_sub(NEAR)..(row + NEAR + 1).min(rows) {
            let cells = &mut scores[y * ANGLES..(y + 1) * ANGLES];
            (0..=2 * NEAR).for_each(|a| cells[(angle + ANGLES + a - NEAR) % ANGLES] = f32::MIN);
            tops[y] = cells.iter().fold(f32::MIN, |m, &v| m.max(v));
        }
    }
    found
}
