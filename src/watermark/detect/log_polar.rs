//! Estimates scale and rotation by log-polar (Fourier-Mellin) correlation.
//!
//! In log-polar coordinates, scaling and rotating an image only translates its spectrum, so one FFT
//! correlation tests all combinations.

use std::f32::consts::PI;
use std::sync::Arc;

use stegcluster_fft::{self as fft, Complex32, ComplexToReal, Fft, FftDirection, RealToComplex};

use crate::detect::spectrum::{FREQUENCY_MAX, Spectrum, Warp};
use crate::signal::pattern::{Frequency, Pattern};

/// Number of angle bins. They cover 180°, because the power spectrum repeats after that.
const ANGLES: usize = 1024;
const ROWS: usize = 2048;
const COLUMNS: usize = ANGLES / 2 + 1;
/// Bin width of both the angle and the log frequency.
const STEP: f32 = PI / ANGLES as f32;
/// Lowest frequency in the image's log-polar grid, in cycles per pixel.
const IMAGE_FREQ_MIN: f32 = 0.01;
/// Lowest frequency in the pattern's log-polar grid, in cycles per pattern unit.
const PATTERN_FREQ_MIN: f32 = 0.05;

/// A warp with the score of some test. Higher is better.
#[derive(Clone, Copy)]
pub(crate) struct ScoredWarp {
    pub score: f32,
    pub warp: Warp,
}

/// A local maximum of the correlation.
struct Peak {
    score: f32,
    /// The bin of the scale, from the lowest one that is searched.
    row: usize,
    /// The bin of the rotation.
    angle: usize,
}

pub(crate) struct LogPolarCorrelator {
    row_fft: Arc<dyn RealToComplex<f32>>,
    row_ifft: Arc<dyn ComplexToReal<f32>>,
    column_fft: Arc<dyn Fft<f32>>,
    column_ifft: Arc<dyn Fft<f32>>,
    /// Conjugate FFT of the log-polar template. The template is 1 at carrier frequencies and -1 at
    /// unused frequencies.
    template: Vec<Complex32>,
    /// All radial frequencies of the pattern in cycles per unit, ascending.
    frequencies: Vec<f32>,
}

impl LogPolarCorrelator {
    pub fn new(pattern: &Pattern) -> Self {
        let mut correlator = Self {
            row_fft: fft::plan_real_forward(ANGLES),
            row_ifft: fft::plan_real_inverse(ANGLES),
            column_fft: fft::plan(ROWS, FftDirection::Forward),
            column_ifft: fft::plan(ROWS, FftDirection::Inverse),
            template: Vec::new(),
            frequencies: Vec::new(),
        };
        let mut template = vec![0.0; ROWS * ANGLES];
        let carriers =
            pattern.pilots.iter().chain(&pattern.data).map(|carrier| (carrier.frequency, 1.0));
        let nulls = pattern.nulls.iter().map(|&frequency| (frequency, -1.0));
        for (frequency, sign) in carriers.chain(nulls) {
            let row = ((frequency.radius() / PATTERN_FREQ_MIN).ln() / STEP).round() as usize;
            template[row * ANGLES + angle_bin(frequency)] += sign;
            correlator.frequencies.push(frequency.radius());
        }
        correlator.frequencies.sort_by(f32::total_cmp);
        correlator.template = correlator.forward(&mut template);
        correlator.template.iter_mut().for_each(|v| *v = v.conj());
        correlator
    }

    /// Computes the 2D FFT of `rows`, zero-padded to [`ROWS`]. The output is column-major.
    fn forward(&self, rows: &mut [f32]) -> Vec<Complex32> {
        let mut columns = vec![Complex32::ZERO; COLUMNS * ROWS];
        let mut out = self.row_fft.make_output_vec();
        let mut scratch = self.row_fft.make_scratch_vec();
        for (y, row) in rows.chunks_exact_mut(ANGLES).enumerate() {
            if self.row_fft.process_with_scratch(row, &mut out, &mut scratch).is_ok() {
                out.iter().enumerate().for_each(|(x, &v)| columns[x * ROWS + y] = v);
            }
        }
        self.column_fft.process(&mut columns);
        columns
    }

    /// Returns `count` mirrored and `count` unmirrored warps, best first. `scales` is the search
    /// range in units per pixel.
    pub fn candidates(&self, spectrum: &Spectrum, scales: [f32; 2], count: usize) -> Vec<Warp> {
        let used = ((FREQUENCY_MAX / IMAGE_FREQ_MIN).ln() / STEP) as usize;
        let directions: Vec<(f32, f32)> =
            (0..ANGLES).map(|a| (a as f32 * STEP).sin_cos()).map(|(sin, cos)| (cos, sin)).collect();
        let mut rows = Vec::with_capacity(used * ANGLES);
        for row in 0..used {
            let f = IMAGE_FREQ_MIN * (row as f32 * STEP).exp();
            let start = rows.len();
            rows.extend(
                directions.iter().map(|(x, y)| spectrum.level([f * x, f * y]).power as f32),
            );
            let mean = rows[start..].iter().sum::<f32>() / ANGLES as f32;
            rows[start..].iter_mut().for_each(|v| *v -= mean);
        }
        let image = self.forward(&mut rows);
        let mut peaks = self.peaks(&image, false, scales, count);
        peaks.extend(self.peaks(&image, true, scales, count));
        peaks.sort_by(|a, b| b.score.total_cmp(&a.score));
        peaks.into_iter().map(|peak| peak.warp).collect()
    }

    fn peaks(
        &self,
        image: &[Complex32],
        is_mirrored: bool,
        scales: [f32; 2],
        count: usize,
    ) -> Vec<ScoredWarp> {
        let mut product = vec![Complex32::ZERO; image.len()];
        let columns = image.chunks_exact(ROWS).zip(self.template.chunks_exact(ROWS));
        for (out, (image, template)) in product.chunks_exact_mut(ROWS).zip(columns) {
            for (y, (out, sign)) in out.iter_mut().zip(template).enumerate() {
                // Mirroring negates the angle, which reverses and conjugates each column.
                let v = if is_mirrored { image[(ROWS - y) % ROWS].conj() } else { image[y] };
                *out = v * sign;
            }
        }
        self.column_ifft.process(&mut product);

        let zero = (PATTERN_FREQ_MIN / IMAGE_FREQ_MIN).ln();
        let row_of = |scale: f32| ((scale.ln() + zero) / STEP).round() as i32;
        // At larger scales, all carriers lie above `FREQUENCY_MAX`.
        let scale_max = scales[1].min(FREQUENCY_MAX / PATTERN_FREQ_MIN);
        let low = row_of(scales[0]);
        let high = row_of(scale_max);
        let mut scores = Vec::with_capacity((high - low + 1) as usize * ANGLES);
        let mut row = self.row_ifft.make_input_vec();
        let mut out = self.row_ifft.make_output_vec();
        let mut scratch = self.row_ifft.make_scratch_vec();
        for shift in low..=high {
            let y = shift.rem_euclid(ROWS as i32) as usize;
            row.iter_mut().enumerate().for_each(|(x, v)| *v = product[x * ROWS + y]);
            row[0].im = 0.0;
            row[COLUMNS - 1].im = 0.0;
            // Cannot fail: the DC and Nyquist bins were made real above.
            let _ = self.row_ifft.process_with_scratch(&mut row, &mut out, &mut scratch);
            let limit = FREQUENCY_MAX / scale_of(shift);
            let visible = self.frequencies.partition_point(|&f| f < limit);
            let scale = 1.0 / (visible as f32 + 40.0).sqrt();
            scores.extend(out.iter().map(|v| v * scale));
        }
        pick_peaks(&mut scores, count)
            .into_iter()
            .map(|Peak { score, row, angle }| {
                let scale = scale_of(low + row as i32);
                let (sin, cos) = (angle as f32 * STEP).sin_cos();
                let flip = if is_mirrored { -scale } else { scale };
                ScoredWarp { score, warp: [[flip * cos, scale * sin], [-flip * sin, scale * cos]] }
            })
            .collect()
    }
}

fn angle_bin(frequency: Frequency) -> usize {
    let angle = (frequency.ky as f32).atan2(frequency.kx as f32);
    (angle / STEP).round() as usize % ANGLES
}

/// Converts a shift along the log-frequency axis to a scale, in pattern units per pixel.
fn scale_of(shift: i32) -> f32 {
    IMAGE_FREQ_MIN / PATTERN_FREQ_MIN * (shift as f32 * STEP).exp()
}

/// Returns the `count` highest peaks, with non-maximum suppression.
fn pick_peaks(scores: &mut [f32], count: usize) -> Vec<Peak> {
    const RADIUS: usize = 3;
    let rows = scores.len() / ANGLES;
    let row_max = |row: &[f32]| row.iter().fold(f32::MIN, |m, &v| m.max(v));
    let mut maxima: Vec<f32> = scores.chunks_exact(ANGLES).map(row_max).collect();
    let mut peaks = Vec::new();
    for _ in 0..count {
        let Some((row, &top)) = maxima.iter().enumerate().max_by(|a, b| a.1.total_cmp(b.1)) else {
            break;
        };
        let cells = &scores[row * ANGLES..(row + 1) * ANGLES];
        let angle = cells.iter().position(|&v| v == top).unwrap_or(0);
        peaks.push(Peak { score: top, row, angle });
        for y in row.saturating_sub(RADIUS)..(row + RADIUS + 1).min(rows) {
            let cells = &mut scores[y * ANGLES..(y + 1) * ANGLES];
            (0..=2 * RADIUS).for_each(|a| cells[(angle + ANGLES + a - RADIUS) % ANGLES] = f32::MIN);
            maxima[y] = row_max(cells);
        }
    }
    peaks
}
