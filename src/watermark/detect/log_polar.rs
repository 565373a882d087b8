//! Estimates scale and rotation by log-polar (Fourier-Mellin) correlation.
//!
//! In log-polar coordinates, scaling and rotating an image only translates its spectrum, so one FFT
//! correlation tests all combinations.

use std::f32::consts::PI;
use std::ops::Range;
use std::sync::Arc;

use stegcluster_fft::{self as fft, Complex32, ComplexToReal, Fft, FftDirection, RealToComplex};
use stegcluster_imaging::parallel;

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
        let rows = correlator.transform_rows(ROWS, |y, row| {
            row.copy_from_slice(&template[y * ANGLES..][..ANGLES]);
        });
        drop(template);
        let mut conjugate = Vec::with_capacity(COLUMNS * ROWS);
        correlator.transform_columns(&rows, |_, column| {
            conjugate.extend(column.iter().map(|v| v.conj()))
        });
        Self { template: conjugate, ..correlator }
    }

    /// Returns the FFTs of `count` rows, each with [`COLUMNS`] values. `write_row` fills one row.
    fn transform_rows(
        &self,
        count: usize,
        write_row: impl Fn(usize, &mut [f32]),
    ) -> Vec<Complex32> {
        let mut rows = vec![Complex32::ZERO; count * COLUMNS];
        let mut row = self.row_fft.make_input_vec();
        let mut scratch = self.row_fft.make_scratch_vec();
        for (y, out) in rows.as_chunks_mut::<COLUMNS>().0.iter_mut().enumerate() {
            write_row(y, &mut row);
            // Cannot fail: all lengths are those of the plan.
            let _ = self.row_fft.process_with_scratch(&mut row, out, &mut scratch);
        }
        rows
    }

    /// Completes the 2D FFT of `rows`, zero-padded to [`ROWS`]. `visit` gets each column and its
    /// index.
    fn transform_columns(&self, rows: &[Complex32], mut visit: impl FnMut(usize, &[Complex32])) {
        let mut column = vec![Complex32::ZERO; ROWS];
        let mut scratch = vec![Complex32::ZERO; self.column_fft.get_inplace_scratch_len()];
        for x in 0..COLUMNS {
            let (used, padding) = column.split_at_mut(rows.len() / COLUMNS);
            used.iter_mut().zip(rows.as_chunks::<COLUMNS>().0).for_each(|(v, row)| *v = row[x]);
            padding.fill(Complex32::ZERO);
            self.column_fft.process_with_scratch(&mut column, &mut scratch);
            visit(x, &column);
        }
    }

    /// Returns `count` mirrored and `count` unmirrored warps, best first. `scales` is the search
    /// range in units per pixel.
    pub fn candidates(&self, spectrum: &Spectrum, scales: [f32; 2], count: usize) -> Vec<Warp> {
        let used = ((FREQUENCY_MAX / IMAGE_FREQ_MIN).ln() / STEP) as usize;
        let directions: Vec<(f32, f32)> =
            (0..ANGLES).map(|a| (a as f32 * STEP).sin_cos()).map(|(sin, cos)| (cos, sin)).collect();
        let rows = self.transform_rows(used, |y, row| {
            let f = IMAGE_FREQ_MIN * (y as f32 * STEP).exp();
            let mut sum = 0;
            for (value, (x, y)) in row.iter_mut().zip(&directions) {
                let power = spectrum.level([f * x, f * y]).power;
                sum += power;
                *value = power as f32;
            }
            let mean = sum as f32 / ANGLES as f32;
            row.iter_mut().for_each(|v| *v -= mean);
        });
        // At larger scales, all carriers lie above `FREQUENCY_MAX`.
        let scale_max = scales[1].min(FREQUENCY_MAX / PATTERN_FREQ_MIN);
        let shifts = shift_of(scales[0])..shift_of(scale_max) + 1;
        let [plain, mirrored] = self.correlate_columns(rows, shifts.clone());
        let (mut peaks, mirrored_peaks) = parallel::join(
            || self.peaks(plain, false, shifts.start, count),
            || self.peaks(mirrored, true, shifts.start, count),
        );
        peaks.extend(mirrored_peaks);
        peaks.sort_by(|a, b| b.score.total_cmp(&a.score));
        peaks.into_iter().map(|peak| peak.warp).collect()
    }

    /// Correlates the image's transformed `rows` with the template along the log frequency. Returns
    /// a row for each of the `shifts`: for the image, and for the mirrored image.
    fn correlate_columns(&self, rows: Vec<Complex32>, shifts: Range<i32>) -> [Vec<Complex32>; 2] {
        let mut results = [(); 2].map(|()| vec![Complex32::ZERO; shifts.len() * COLUMNS]);
        let mut product = vec![Complex32::ZERO; ROWS];
        let mut scratch = vec![Complex32::ZERO; self.column_ifft.get_inplace_scratch_len()];
        self.transform_columns(&rows, |x, image| {
            let template = &self.template[x * ROWS..];
            for (result, is_mirrored) in results.iter_mut().zip([false, true]) {
                for (y, (out, sign)) in product.iter_mut().zip(template).enumerate() {
                    // Mirroring negates the angle, which reverses and conjugates each column.
                    let v = if is_mirrored { image[(ROWS - y) % ROWS].conj() } else { image[y] };
                    *out = v * sign;
                }
                self.column_ifft.process_with_scratch(&mut product, &mut scratch);
                for (row, shift) in
                    result.as_chunks_mut::<COLUMNS>().0.iter_mut().zip(shifts.clone())
                {
                    row[x] = product[shift.rem_euclid(ROWS as i32) as usize];
                }
            }
        });
        results
    }

    /// Completes the correlation of `rows`, whose first has the shift `low`, and returns its peaks.
    fn peaks(
        &self,
        mut rows: Vec<Complex32>,
        is_mirrored: bool,
        low: i32,
        count: usize,
    ) -> Vec<ScoredWarp> {
        let mut scores = Vec::with_capacity(rows.len() / COLUMNS * ANGLES);
        let mut out = self.row_ifft.make_output_vec();
        let mut scratch = self.row_ifft.make_scratch_vec();
        for (shift, row) in (low..).zip(rows.as_chunks_mut::<COLUMNS>().0) {
            row[0].im = 0.0;
            row[COLUMNS - 1].im = 0.0;
            // Cannot fail: the DC and Nyquist bins were made real above.
            let _ = self.row_ifft.process_with_scratch(row, &mut out, &mut scratch);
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

/// The inverse of [`scale_of`].
fn shift_of(scale: f32) -> i32 {
    ((scale.ln() + (PATTERN_FREQ_MIN / IMAGE_FREQ_MIN).ln()) / STEP).round() as i32
}

/// Returns the `count` highest peaks, with non-maximum suppression.
fn pick_peaks(scores: &mut [f32], count: usize) -> Vec<Peak> {
    const RADIUS: usize = 3;
    let rows = scores.len() / ANGLES;
    let row_max = |row: &[f32]| row.iter().fold(f32::MIN, |m, &v| m.max(v));
    let mut maxima: Vec<f32> =
        scores.as_chunks::<ANGLES>().0.iter().map(|row| row_max(row)).collect();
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
