//! Finds the change that puts a payload into a cover.
//!
//! Each carrier must move near a point of its lattice (dither modulation; Chen, Wornell 2001). The
//! other coefficients are free, and serve to move the change into texture. A reader needs to know
//! nothing of this, so the constants may change. They were tuned on 21 images of CLIC 2025.

use std::f32::consts::FRAC_PI_4;

use stegcluster_imaging::cancel::checkpoint;

use super::host::{Host, Spread};
use super::layout::{
    self, BAND_UNIT, Carrier, HEAD_CARRIERS, HEAD_RADIUS_MAX, Head, OVERHEAD_BYTES, STEP_MAX,
    STEP_MIN, Section, cos_turns, wrap,
};
use super::ldpc::CODE_BITS_PER_BYTE;
use super::plane::{Plane, Size, dot};
use super::spectrum::{Dct, fast_length};
use super::{channel, reader};
use crate::limits::ROBUST_BYTES_MAX;
use crate::payload::compress::PackedSecret;
use crate::payload::envelope;
use crate::payload::keys::{Keystream, MasterKey};

/// The highest frequency that a body uses, as a fraction of the frame's highest.
const BAND_FRACTION_MAX: f32 = 0.46;
/// The carriers take at most this share of the band.
const OCCUPANCY_MAX: f32 = 0.8;
/// The search for the step ends after this many trials.
const TRIALS_MAX: usize = 7;
/// It begins with this step in the usual frame, and goes this part of the way in each trial.
const FIRST_STEP: f32 = 51.0;
const USUAL_FRAME: Size = Size { width: 1080, height: 720 };
const STEP_DAMPING: f32 = 0.8;
/// It accepts a load that is this much too low, and more in later trials.
const LOAD_SLACK: f32 = 0.07;

/// The band has this many coefficients, plus some for each carrier, and at least the minimum.
const BAND_BASE: f32 = 4000.0;
const BAND_PER_CARRIER: f32 = 1.2;
const BAND_MIN: f32 = 20_000.0;

/// The variance of the phases that the simulated channel may cause, in squared radians. It is
/// divided by `1 + SHORT_CODE_PENALTY / sqrt(bytes)`. With 1 KB, libwebp then caused 1.0 to 1.3,
/// and decoding fails from about 1.35.
const VARIANCE_MAX: f32 = 1.69;
const SHORT_CODE_PENALTY: f32 = 6.0;
/// The same for a real channel. It leaves a margin for other scalers and encoders.
const REAL_VARIANCE_MAX: f32 = 1.2;
const REAL_SHORT_CODE_PENALTY: f32 = 3.0;
/// A stronger change aims at this load.
const RETRY_LOAD: f32 = 0.9;

/// How often the lattice points are chosen again, and the solver's iterations before and in each
/// round.
const ROUNDS: usize = 4;
const FIRST_ITERATIONS: usize = 6;
const LATER_ITERATIONS: usize = 3;
/// If clipping takes more than this share of a change's power, the writer makes up for it in
/// further rounds. What one round leaves grows with the step, and is more than a short code
/// tolerates.
const CLIPPED_POWER_SHARE: f32 = 0.1;
const CLIPPING_ROUNDS: usize = 3;
/// A carrier gets the next lattice point if its force exceeds this part of that of a whole step.
const SWITCH_FORCE: f32 = 0.53;
/// The error that a carrier keeps for each unit of its force.
const COMPLIANCE: f32 = 0.17;

/// Returns the largest packed secret for which a frame has enough carriers, or `None` if it is too
/// narrow for a head.
pub(super) fn packed_bytes_max(frame: Size) -> Option<usize> {
    let band = FRAC_PI_4 * BAND_FRACTION_MAX * BAND_FRACTION_MAX * frame.area() as f32;
    let carriers = ((band * OCCUPANCY_MAX) as usize).checked_sub(HEAD_CARRIERS)?;
    let bytes = (carriers / CODE_BITS_PER_BYTE).checked_sub(OVERHEAD_BYTES)?;
    (frame.width.min(frame.height) > HEAD_RADIUS_MAX)
        .then_some(bytes.min(ROBUST_BYTES_MAX as usize))
}

/// Returns the band for a body. Lower frequencies survive better, but a wider band leaves more
/// coefficients free.
fn band(frame: Size, body_bytes: usize) -> Size {
    let coefficients =
        (BAND_BASE + BAND_PER_CARRIER * (body_bytes * CODE_BITS_PER_BYTE) as f32).max(BAND_MIN);
    let fraction = (coefficients / FRAC_PI_4 / frame.area() as f32).sqrt().min(BAND_FRACTION_MAX);
    frame.map(|side| ((side as f32 * fraction) as usize).next_multiple_of(BAND_UNIT))
}

/// A change of the cover that holds the payload.
pub(super) struct Change {
    /// The change of the luma's low frequencies.
    pub spectrum: Plane,
    /// The quantisation step.
    pub step: f32,
    /// The mean square of the change, in squared grey levels.
    pub power: f32,
    /// See [`Host::unmasked_power`].
    pub unmasked_power: f32,
    /// See [`Writer::load`].
    pub load: f32,
}

/// Embeds one payload in one cover.
pub(super) struct Writer<'a> {
    host: &'a Host,
    /// The carriers of the head, and then those of the body.
    carriers: Vec<Carrier>,
    /// The code bit of each carrier.
    bits: Vec<bool>,
    /// Where each carrier must be, in steps, apart from a whole number.
    phases: Vec<f32>,
    /// The coefficient of each carrier that a messenger is expected to deliver of the cover.
    expected: Vec<f32>,
    /// Random offsets for the first carriers, which erase an earlier head with the same key.
    erasure: Vec<f32>,
    solver: Solver,
    /// The variance of the phases at which a reader still succeeds, in squared radians.
    variance_max: f32,
    /// The same after a real channel.
    real_variance_max: f32,
}

impl<'a> Writer<'a> {
    /// Encrypts and encodes a secret. Returns `None` if the band has too few carriers for it.
    pub fn new(
        host: &'a Host,
        master: &MasterKey,
        seed: &[u8],
        packed: &PackedSecret<'_>,
        spread: Spread,
    ) -> Option<Self> {
        let body_bytes = packed.bytes.len() + OVERHEAD_BYTES;
        let entropy = envelope::mac(&master.expand(b"robust seed", b""), &[seed, &packed.bytes]);
        let mut random = Keystream::new(&master.expand(b"robust writer", &entropy));
        let head = Head {
            band: band(host.frame_size, body_bytes),
            body_bytes: body_bytes.try_into().ok()?,
            salt: (random.next() as u16).to_be_bytes(),
        };
        let head_section = Section::head(master);
        let body_section = Section::body(master, &head, &head_section)?;
        let mut bits = head_section.head_bits(&head.encode());
        bits.extend(body_section.code.encode(&layout::seal(master, &head, packed)));
        let carriers = [&head_section.carriers[..], &body_section.carriers].concat();
        // The jitter makes the image depend on all of the seed, and not only on the head's salt.
        // Otherwise the image's hash in a record could confirm a guess of the secret.
        let phase = |(carrier, bit): (&Carrier, bool)| {
            let jitter = (random.next_fraction() - 0.5) / 64.0;
            carrier.phase(bit) + jitter
        };
        let phases = carriers.iter().zip(bits.iter().copied()).map(phase).collect();

        let size = head.band.map(|side| fast_length(side.max(HEAD_RADIUS_MAX) * 9 / 8));
        let earlier = reader::find_lattice(&host.dct.forward(&host.luma, size), &head_section);
        let erasure = earlier.map_or_else(Vec::new, |earlier| {
            (0..HEAD_CARRIERS).map(|_| (random.next_fraction() - 0.5) * earlier.step).collect()
        });
        let occupancy = carriers.len() as f32 / (FRAC_PI_4 * head.band.area() as f32);
        // A short code needs a larger margin.
        let margin = |penalty: f32| 1.0 + penalty / (body_bytes as f32).sqrt();
        let mut writer = Self {
            host,
            solver: Solver::new(host.mask(size, occupancy, spread), &carriers),
            carriers,
            bits,
            phases,
            expected: Vec::new(),
            erasure,
            variance_max: VARIANCE_MAX / margin(SHORT_CODE_PENALTY),
            real_variance_max: REAL_VARIANCE_MAX / margin(REAL_SHORT_CODE_PENALTY),
        };
        writer.expected = writer.coefficients(&channel::expected(&host.luma));
        Some(writer)
    }

    /// Returns a change whose [load](Self::load) is just below 1, or `None` if there is none.
    pub fn search(&self) -> Option<Change> {
        let area_ratio = USUAL_FRAME.area() as f32 / self.host.frame_size.area() as f32;
        let mut step = (FIRST_STEP * area_ratio.sqrt()).min(STEP_MAX);
        let mut best: Option<Change> = None;
        for trial in 0..TRIALS_MAX {
            let change = self.change(step);
            let load = change.load;
            if load <= 1.0 && best.as_ref().is_none_or(|best| change.power < best.power) {
                best = Some(change);
            }
            let is_close = (1.0 - LOAD_SLACK * (1 + trial / 2) as f32..=1.0).contains(&load);
            // The load falls about in proportion to the step.
            let factor = (load / (1.0 - LOAD_SLACK / 2.0)).clamp(0.5, 2.0);
            let next = (step * (1.0 + STEP_DAMPING * (factor - 1.0))).clamp(STEP_MIN, STEP_MAX);
            if is_close || next == step {
                break;
            }
            step = next;
        }
        best
    }

    /// Returns a change with a larger step than `weak`, which turned out to have `load`. Its power
    /// is at most about `power_max`. Returns `None` if no step is left.
    pub fn strengthen(&self, weak: &Change, load: f32, power_max: f32) -> Option<Change> {
        /// A smaller factor is not worth an attempt.
        const FACTOR_MIN: f32 = 1.02;
        // The load falls with a power of the step between 1 and 2. Square roots are exact on every
        // CPU.
        let excess = load.max(1.0) / RETRY_LOAD;
        let wanted = (excess * excess.sqrt()).sqrt();
        let allowed = (power_max / weak.power).sqrt() / FACTOR_MIN;
        let step = (weak.step * wanted.min(allowed)).min(STEP_MAX);
        (step >= weak.step * FACTOR_MIN).then(|| self.change(step))
    }

    /// Like [`Self::load`], for a plane that has passed a real channel.
    pub fn real_load(&self, received: &Plane, step: f32) -> f32 {
        let agreement = reader::agreement(received, step, &self.carriers, &self.bits);
        variance(agreement) / self.real_variance_max
    }

    /// Returns the noise that the simulated channel leaves on the carriers of `sent`, relative to
    /// the most that a reader tolerates.
    pub fn load(&self, sent: &Plane, step: f32) -> f32 {
        let coefficients = self.coefficients(&channel::recompress_twice(sent));
        let cosines =
            coefficients.iter().zip(&self.phases).map(|(it, to)| cos_turns(it / step - to));
        variance(cosines.sum::<f32>() / self.phases.len() as f32) / self.variance_max
    }

    /// Returns the cheapest change for one step.
    fn change(&self, step: f32) -> Change {
        let nearest = |(i, (value, phase)): (usize, (&f32, &f32))| {
            let value = value + self.erasure.get(i).unwrap_or(&0.0);
            value + step * wrap(phase - value / step)
        };
        let mut targets: Vec<f32> =
            self.expected.iter().zip(&self.phases).enumerate().map(nearest).collect();
        let mut solution = self.solver.empty_solution();
        self.solver.improve(&mut solution, &targets, &self.expected, FIRST_ITERATIONS);
        // What the channel adds to each carrier, apart from the change itself.
        let mut offsets = self.expected.clone();
        for round in 0..ROUNDS {
            checkpoint();
            // Doing this in every round would force the change through flat areas, at a high price.
            if round + 1 == ROUNDS {
                offsets = self.offsets(&solution, &self.host.dct.inverse(&solution.spectrum));
            }
            // The mask couples the carriers, so the nearest lattice point is not always the
            // cheapest (vector perturbation). Switching all at once would overshoot.
            let limit = step * self.solver.stiffness * SWITCH_FORCE;
            let movable = targets.iter_mut().zip(&solution.forces).skip(self.erasure.len());
            for (target, force) in movable.skip(round % 2).step_by(2) {
                if force.abs() > limit {
                    *target -= step.copysign(*force);
                }
            }
            self.solver.improve(&mut solution, &targets, &offsets, LATER_ITERATIONS);
        }
        let mut change = self.host.dct.inverse(&solution.spectrum);
        if self.host.clipped_power(&change) > CLIPPED_POWER_SHARE * change.mean_square() {
            for _ in 0..CLIPPING_ROUNDS {
                checkpoint();
                let offsets = self.offsets(&solution, &change);
                self.solver.improve(&mut solution, &targets, &offsets, LATER_ITERATIONS);
                change = self.host.dct.inverse(&solution.spectrum);
            }
        }
        Change {
            spectrum: solution.spectrum,
            step,
            power: change.mean_square(),
            unmasked_power: self.host.unmasked_power(&change),
            load: self.load(&self.host.changed(&change), step),
        }
    }

    /// Returns what each carrier is expected to be, apart from its own part of `solution`. `change`
    /// has the samples of that solution.
    fn offsets(&self, solution: &Solution, change: &Plane) -> Vec<f32> {
        let delivered = self.coefficients(&channel::expected(&self.host.changed(change)));
        let own = self.solver.at_carriers(&solution.spectrum);
        delivered.iter().zip(own).map(|(delivered, own)| delivered - own).collect()
    }

    /// Returns the coefficients of the carriers in a plane of the host's size.
    fn coefficients(&self, plane: &Plane) -> Vec<f32> {
        let spectrum = self.host.dct.forward(plane, self.solver.mask.size);
        self.carriers.iter().map(|it| spectrum.get(it.u, it.v)).collect()
    }
}

/// Returns the variance of normally distributed phases whose mean cosine is `agreement`.
fn variance(agreement: f32) -> f32 {
    (-2.0 * f64::from(agreement.max(0.01)).ln()) as f32
}

/// Minimises `sum(change^2 / mask) + sum(error^2) / COMPLIANCE` by conjugate gradients. The errors
/// are what the carriers lack of their targets. With a flat mask, this is distortion compensation.
struct Solver {
    mask: Plane,
    dct: Dct,
    /// The index of each carrier in a spectrum of the mask's size.
    indices: Vec<usize>,
    /// The mean force that moves one carrier by 1 while the others stay.
    stiffness: f32,
}

struct Solution {
    /// The Lagrange multiplier of each carrier.
    forces: Vec<f32>,
    /// The change that these forces cause.
    spectrum: Plane,
}

impl Solver {
    fn new(mask: Plane, carriers: &[Carrier]) -> Self {
        let indices = carriers.iter().map(|it| it.v * mask.size.width + it.u).collect();
        let mut solver = Self { dct: Dct::new(mask.size), mask, indices, stiffness: 0.0 };
        // Hutchinson's estimator of a trace. The dithers serve as its random signs.
        let signs: Vec<f32> = carriers.iter().map(|it| (it.dither - 0.5).signum()).collect();
        let mut solution = solver.empty_solution();
        solver.improve(&mut solution, &signs, &vec![0.0; signs.len()], FIRST_ITERATIONS);
        solver.stiffness = dot(&solution.forces, &signs) / signs.len() as f32;
        solver
    }

    fn empty_solution(&self) -> Solution {
        Solution { forces: vec![0.0; self.indices.len()], spectrum: Plane::zeros(self.mask.size) }
    }

    fn at_carriers<'a>(&'a self, spectrum: &'a Plane) -> impl Iterator<Item = f32> + 'a {
        self.indices.iter().map(|&index| spectrum.values[index])
    }

    /// Moves `solution` closer to the optimum. Without a change, the carriers are at `offsets`.
    fn improve(&self, solution: &mut Solution, targets: &[f32], offsets: &[f32], rounds: usize) {
        let reached = self.response(&solution.spectrum, &solution.forces);
        let wanted = targets.iter().zip(offsets).map(|(target, offset)| target - offset);
        let mut residual: Vec<f32> = wanted.zip(reached).map(|(wanted, it)| wanted - it).collect();
        let mut direction = residual.clone();
        let mut energy = dot(&residual, &residual);
        for _ in 0..rounds {
            let spectrum = self.change_for(&direction);
            let response = self.response(&spectrum, &direction);
            let length = energy / dot(&direction, &response).max(f32::MIN_POSITIVE);
            add_scaled(&mut solution.forces, length, &direction);
            add_scaled(&mut solution.spectrum.values, length, &spectrum.values);
            add_scaled(&mut residual, -length, &response);
            let previous = energy.max(f32::MIN_POSITIVE);
            energy = dot(&residual, &residual);
            let pairs = direction.iter_mut().zip(&residual);
            pairs.for_each(|(to, residual)| *to = residual + energy / previous * *to);
        }
    }

    /// Returns the spectrum of the change that `forces` cause.
    fn change_for(&self, forces: &[f32]) -> Plane {
        let mut spectrum = Plane::zeros(self.mask.size);
        self.indices.iter().zip(forces).for_each(|(&index, &force)| spectrum.values[index] = force);
        let masked = self.dct.inverse(&spectrum).zip(&self.mask, |change, mask| change * mask);
        self.dct.forward(&masked, self.mask.size)
    }

    /// Returns each carrier's change plus its tolerated error.
    fn response(&self, spectrum: &Plane, forces: &[f32]) -> Vec<f32> {
        self.at_carriers(spectrum).zip(forces).map(|(it, force)| it + COMPLIANCE * force).collect()
    }
}

fn add_scaled(sums: &mut [f32], factor: f32, values: &[f32]) {
    sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += factor * value);
}
