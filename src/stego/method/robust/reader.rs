//! Reads a robust payload from a frame.
//!
//! The pilots reveal the image's orientation and the quantisation step. An [`Equaliser`] then
//! undoes what scalers and colour conversions did, with more known bits after each stage of
//! decoding.

use std::f32::consts::TAU;

use stegcluster_imaging::simd::vectorised;

use super::channel;
use super::layout::{
    self, Carrier, HEAD_CARRIERS, HEAD_CODE_BITS, HEAD_RADIUS_MAX, Head, PILOTS, STEP_MAX,
    STEP_MIN, Section, cos_turns,
};
use super::plane::{Plane, Size, dot};
use super::spectrum::{Dct, FRAME_SIDE};
use crate::error::{Result, StegoError};
use crate::payload::compress::PackFlags;
use crate::payload::keys::MasterKey;

/// No writer uses higher frequencies.
const SPECTRUM_SIZE: Size = Size { width: FRAME_SIDE / 2, height: FRAME_SIDE / 2 };
/// The ratio between the steps that are tried.
const STEP_RATIO: f32 = 1.015;
/// The pilots' correlation must reach this many standard deviations. A payload has about 15, and
/// one ordinary image in 200 passes by chance.
const SCORE_MIN: f32 = 4.5;
/// A coefficient of this many steps has half the weight: small distortions shift it the most.
const LARGE_STEPS: f32 = 6.0;
/// Turns the cosine of a carrier's phase into a log-likelihood ratio, at the noise at which
/// decoding begins to fail. Less noise needs no exact ratios.
const LLR_PER_COSINE: f32 = 2.9;
/// How often the body is decoded. A failed attempt still improves the equaliser.
const BODY_ATTEMPTS: usize = 3;

/// Returns the packed secret in `frame`.
pub(super) fn read(frame: &Plane, master: &MasterKey) -> Result<(Vec<u8>, PackFlags)> {
    let head_section = Section::head(master);
    let dct = Dct::new(frame.size);
    let spectrum = dct.forward(frame, SPECTRUM_SIZE);
    let lattice = find_lattice(&spectrum, &head_section).ok_or(StegoError::NoPayload)?;
    let mut equaliser = Equaliser::new(frame, &dct, spectrum, lattice);

    let mut received = equaliser.receive(&head_section.carriers);
    equaliser.fit(&received[..PILOTS], &[1.0; PILOTS]);
    let mut llrs = [0.0; HEAD_CODE_BITS];
    for (i, symbol) in received[PILOTS..].iter().enumerate() {
        llrs[i % HEAD_CODE_BITS] += equaliser.llr(symbol);
    }
    let head = Head::decode(&head_section.code.decode(&llrs).data.ok_or(StegoError::NoPayload)?)?;
    let mut beliefs: Vec<f32> =
        head_section.head_bits(&head.encode()).into_iter().map(belief).collect();

    let section = Section::body(master, &head, &head_section).ok_or(StegoError::NoPayload)?;
    let body_start = received.len();
    received.extend(equaliser.receive(&section.carriers));
    for _ in 0..BODY_ATTEMPTS {
        equaliser.fit(&received[..beliefs.len()], &beliefs);
        let llrs: Vec<f32> = received[body_start..].iter().map(|it| equaliser.llr(it)).collect();
        let decoded = section.code.decode(&llrs);
        if let Some(payload) = decoded.data.and_then(|body| layout::open(master, &head, &body)) {
            return Ok(payload);
        }
        beliefs.truncate(body_start);
        beliefs.extend(decoded.beliefs);
    }
    Err(StegoError::NoPayload)
}

/// Returns the mean cosine of the phase errors that the equaliser leaves in an upright `frame`, if
/// `carriers` should hold `bits`. The head's carriers come first.
pub(super) fn agreement(frame: &Plane, step: f32, carriers: &[Carrier], bits: &[bool]) -> f32 {
    let dct = Dct::new(frame.size);
    let lattice = Lattice { step, is_transposed: false, flips_u: false, flips_v: false };
    let mut equaliser = Equaliser::new(frame, &dct, dct.forward(frame, SPECTRUM_SIZE), lattice);
    let received = equaliser.receive(carriers);
    let beliefs: Vec<f32> = bits.iter().copied().map(belief).collect();
    // A reader knows no more than this before it decodes the body.
    for known in [PILOTS, HEAD_CARRIERS] {
        equaliser.fit(&received[..known], &beliefs[..known]);
    }
    let cosines: Vec<f32> = received.iter().map(|it| cos_turns(equaliser.phase(it))).collect();
    dot(&cosines, &beliefs) / beliefs.len() as f32
}

/// Returns the belief in a known bit.
fn belief(bit: bool) -> f32 {
    if bit { -1.0 } else { 1.0 }
}

/// How a payload lies in a spectrum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lattice {
    /// The quantisation step.
    pub step: f32,
    is_transposed: bool,
    flips_u: bool,
    flips_v: bool,
}

impl Lattice {
    /// Returns the coefficient of `carrier`, in steps. Mirroring negates the odd frequencies.
    fn value(&self, spectrum: &Plane, &Carrier { u, v, .. }: &Carrier) -> f32 {
        let value = if self.is_transposed { spectrum.get(v, u) } else { spectrum.get(u, v) };
        let is_negated = (self.flips_u && u % 2 == 1) != (self.flips_v && v % 2 == 1);
        (if is_negated { -value } else { value }) / self.step
    }
}

/// Returns the orientation and step that suit the pilots best, if they suit them at all. Messengers
/// apply an EXIF orientation or drop it, so all eight orientations are tried.
pub(super) fn find_lattice(spectrum: &Plane, head_section: &Section) -> Option<Lattice> {
    let pilots = &head_section.carriers[..PILOTS];
    let dithers: Vec<f32> = pilots.iter().map(|pilot| pilot.dither).collect();
    let mut best = None;
    let mut best_score = SCORE_MIN;
    for orientation in 0..8 {
        let [is_transposed, flips_u, flips_v] = [1, 2, 4].map(|bit| orientation & bit != 0);
        let lattice = Lattice { step: 1.0, is_transposed, flips_u, flips_v };
        let values: Vec<f32> = pilots.iter().map(|pilot| lattice.value(spectrum, pilot)).collect();
        // The margins allow for a change of contrast.
        let steps = std::iter::successors(Some(STEP_MIN * 0.8), |step| Some(step * STEP_RATIO));
        for step in steps.take_while(|&step| step < STEP_MAX * 1.25) {
            let score = pilot_score(&values, &dithers, step);
            if score > best_score {
                best_score = score;
                best = Some(Lattice { step, ..lattice });
            }
        }
    }
    best
}

/// Returns the correlation of the pilots with a lattice. It is standard normal without a payload.
fn pilot_score(values: &[f32], dithers: &[f32], step: f32) -> f32 {
    let mut weights = [0.0; PILOTS];
    let mut cosines = [0.0; PILOTS];
    vectorised(
        #[inline(always)]
        || {
            let outputs = weights.iter_mut().zip(&mut cosines);
            for ((weight, cosine), (value, dither)) in outputs.zip(values.iter().zip(dithers)) {
                let steps = value / step;
                *weight = 1.0 / (1.0 + steps * steps / (LARGE_STEPS * LARGE_STEPS));
                *cosine = cos_turns(steps - dither);
            }
        },
    );
    dot(&weights, &cosines) / (dot(&weights, &weights) / 2.0).sqrt()
}

/// The distortions: contrast, blur along each axis, a shift of each edge, two tone curves, and
/// faint detail, which is partly the encoder's noise.
const DISTORTIONS: usize = 10;
/// The amounts of the distortions are expected to be about this large. Their units are chosen so.
const AMOUNT_DEVIATION: f32 = 0.05;
/// The standard deviation of a carrier's phase near the limit of decoding, in steps.
const PHASE_DEVIATION: f32 = 0.16;
const FIT_ROUNDS: usize = 10;

/// A received carrier. All values are in steps.
struct Symbol {
    /// The coefficient minus the dither.
    phase: f32,
    /// How much each distortion changes the coefficient.
    slopes: [f32; DISTORTIONS],
}

/// A linear model of the channel's distortions. They are small, but the image is far stronger than
/// the payload: a shift by half a pixel would destroy it.
struct Equaliser {
    lattice: Lattice,
    spectrum: Plane,
    /// The spectra of the distortions that are not simple functions of the frequency.
    distortions: [Plane; 7],
    amounts: [f32; DISTORTIONS],
}

impl Equaliser {
    fn new(frame: &Plane, dct: &Dct, spectrum: Plane, lattice: Lattice) -> Self {
        /// The unit of a shift, in pixels of the frame.
        const SHIFT_PIXELS: f32 = 8.0;
        /// The unit of faint detail, in multiples of what a channel takes.
        const FAINT_GAIN: f32 = 8.0;
        // The few carriers above these frequencies get no correction.
        let kept = frame.size.map(|side| side.div_ceil(2).max(side.min(HEAD_RADIUS_MAX)));
        let gradient = |step_x: isize, step_y: isize| {
            Plane::from_fn(frame.size, |x, y| {
                let at =
                    |i: isize| frame.mirrored(x as isize + i * step_x, y as isize + i * step_y);
                SHIFT_PIXELS * (8.0 * (at(1) - at(-1)) - (at(2) - at(-2))) / 12.0
            })
        };
        let Size { width, height } = frame.size;
        let along_x = gradient(1, 0);
        let along_y = gradient(0, 1);
        let ramp = |i: usize, length: usize| (2 * i + 1) as f32 / length as f32 - 1.0;
        let stretch_x = Plane::from_fn(frame.size, |x, y| along_x.get(x, y) * ramp(x, width));
        let stretch_y = Plane::from_fn(frame.size, |x, y| along_y.get(x, y) * ramp(y, height));
        let tone = |power| frame.map(|luma| 64.0 * (luma / 128.0 - 1.0).powi(power));
        let [a, b, c, d, e, f] = [along_x, along_y, stretch_x, stretch_y, tone(2), tone(3)]
            .map(|plane| dct.forward(&plane, kept));
        let half_dct = Dct::new(kept);
        let half = half_dct.inverse(&spectrum);
        let faint = half.zip(&channel::expected(&half), |all, strong| FAINT_GAIN * (all - strong));
        let distortions = [a, b, c, d, e, f, half_dct.forward(&faint, kept)];
        Self { lattice, spectrum, distortions, amounts: [0.0; DISTORTIONS] }
    }

    fn receive(&self, carriers: &[Carrier]) -> Vec<Symbol> {
        /// The unit of blur is its effect at this frequency.
        const BLUR_FREQUENCY: f32 = 200.0;
        let symbol = |carrier: &Carrier| {
            let value = self.lattice.value(&self.spectrum, carrier);
            let blur = |frequency: usize| value * (frequency as f32 / BLUR_FREQUENCY).powi(2);
            let [a, b, c, d, e, f, g] =
                self.distortions.each_ref().map(|it| self.lattice.value(it, carrier));
            let slopes = [value / 4.0, blur(carrier.u), blur(carrier.v), a, b, c, d, e, f, g];
            Symbol { phase: value - carrier.dither, slopes }
        };
        carriers.iter().map(symbol).collect()
    }

    fn phase(&self, symbol: &Symbol) -> f32 {
        symbol.phase + dot(&symbol.slopes, &self.amounts)
    }

    fn llr(&self, symbol: &Symbol) -> f32 {
        LLR_PER_COSINE * cos_turns(self.phase(symbol))
    }

    /// Improves the amounts by Gauss-Newton steps. `beliefs` are 1 for a known 0, and -1 for a 1.
    fn fit(&mut self, symbols: &[Symbol], beliefs: &[f32]) {
        /// The mean slope of the sine of the phase error, near the limit of decoding.
        const SINE_SLOPE: f32 = 0.7;
        let prior = (PHASE_DEVIATION / AMOUNT_DEVIATION).powi(2);
        let mut uncertainty = AMOUNT_DEVIATION / PHASE_DEVIATION;
        for _ in 0..FIT_ROUNDS {
            let mut normal = [[0.0; DISTORTIONS]; DISTORTIONS];
            let mut gradient = self.amounts.map(|amount| -prior * amount);
            (0..DISTORTIONS).for_each(|i| normal[i][i] = prior);
            for (symbol, belief) in symbols.iter().zip(beliefs) {
                // Early rounds ignore sensitive carriers, which may be a whole step off.
                let sensitivity = dot(&symbol.slopes, &symbol.slopes) * uncertainty * uncertainty;
                let weight = 1.0 / (1.0 + sensitivity);
                let error = belief * cos_turns(self.phase(symbol) - 0.25) / (TAU * SINE_SLOPE);
                for ((row, sum), slope) in normal.iter_mut().zip(&mut gradient).zip(symbol.slopes) {
                    *sum -= weight * slope * error;
                    let factor = weight * slope * belief.abs();
                    row.iter_mut().zip(symbol.slopes).for_each(|(to, other)| *to += factor * other);
                }
            }
            let change = solve(normal, gradient);
            self.amounts.iter_mut().zip(change).for_each(|(amount, change)| *amount += change);
            uncertainty *= 0.8;
        }
    }
}

/// Solves a positive definite system by Gauss-Jordan elimination.
fn solve<const N: usize>(mut matrix: [[f32; N]; N], mut values: [f32; N]) -> [f32; N] {
    for pivot in 0..N {
        let pivot_row = matrix[pivot];
        for row in (0..N).filter(|&row| row != pivot) {
            let factor = matrix[row][pivot] / pivot_row[pivot];
            matrix[row].iter_mut().zip(pivot_row).for_each(|(to, from)| *to -= factor * from);
            values[row] -= factor * values[pivot];
        }
    }
    std::array::from_fn(|i| values[i] / matrix[i][i])
}
