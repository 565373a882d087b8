//! Derives the pattern from the key: carrier frequencies, phases and the bit interleaver.
//!
//! The pattern repeats every [`PERIOD`] units, and an original has an area of [`SIDE`]² units.

use std::f64::consts::TAU;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac};
use sha2::Sha256;
use stegcluster_fft::{self as fft, Complex32, Fft, FftDirection};

use crate::signal::ecc::{CODE_BITS, CodeWord, bit_sign};
use crate::signal::key::Key;
use crate::vision::plane::Plane;

/// The square root of the original image's area, in units.
pub(crate) const SIDE: f64 = 1024.0;
/// The horizontal and vertical period of the pattern, in units.
pub(crate) const PERIOD: usize = 128;
/// Resolution of the synthesised pattern, in samples per pattern unit.
pub(crate) const OVERSAMPLING: usize = 4;
/// The side of one synthesised period, in samples.
pub(crate) const TILE: usize = PERIOD * OVERSAMPLING;
/// Range of `kx² + ky²` for carriers: 0.05 to 0.30 cycles per unit.
const RADIUS_SQUARED: std::ops::RangeInclusive<i32> = 41..=1474;
/// The largest `kx` and `ky`.
pub(crate) const K_MAX: i32 = 38;

/// A 2D frequency in cycles per period. Only one half-plane is used, because the spectrum of a real
/// image is conjugate symmetric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Frequency {
    pub kx: i32,
    pub ky: i32,
}

impl Frequency {
    /// Returns the `[x, y]` frequency in cycles per unit.
    pub fn vector(self) -> [f32; 2] {
        [self.kx, self.ky].map(|k| k as f32 / PERIOD as f32)
    }

    /// Returns the radial frequency in cycles per unit.
    pub fn radius(self) -> f32 {
        ((self.kx * self.kx + self.ky * self.ky) as f32).sqrt() / PERIOD as f32
    }
}

/// One sinusoid of the pattern.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Carrier {
    pub frequency: Frequency,
    /// The keyed phase, as a unit phasor.
    pub phase: Complex32,
}

/// The carriers of one key.
pub(crate) struct Pattern {
    /// Unmodulated carriers, used for synchronisation.
    pub pilots: Vec<Carrier>,
    /// QPSK carriers with two code bits each.
    pub data: Vec<Carrier>,
    /// Unused frequencies, at which the detector measures the noise.
    pub nulls: Vec<Frequency>,
    /// The indices of the two code bits of each data carrier.
    pub bits: Vec<[u16; 2]>,
    fft: Arc<dyn Fft<f32>>,
    /// Normalises the pattern to unit variance.
    scale: f32,
}

impl Pattern {
    pub fn new(key: &Key) -> Self {
        let mut stream = KeyedRng::new(key);
        let frequencies: Vec<Frequency> = (0..=K_MAX)
            .flat_map(|ky| (-K_MAX..=K_MAX).map(move |kx| Frequency { kx, ky }))
            .filter(|f| f.ky > 0 || f.kx > 0)
            .filter(|f| RADIUS_SQUARED.contains(&(f.kx * f.kx + f.ky * f.ky)))
            .collect();
        let shuffled: Vec<Frequency> =
            stream.permutation(frequencies.len()).into_iter().map(|i| frequencies[i]).collect();
        let (occupied, nulls) = shuffled.split_at(frequencies.len() / 2);
        let carriers: Vec<Carrier> = occupied
            .iter()
            .map(|&frequency| {
                let (sin, cos) = (stream.next_f64() * TAU).sin_cos();
                Carrier { frequency, phase: Complex32::new(cos as f32, sin as f32) }
            })
            .collect();
        let (pilots, data) = carriers.split_at(carriers.len() / 4);
        let power: f32 = carriers.iter().map(|carrier| amplitude(carrier.frequency).powi(2)).sum();
        let mut order = Vec::new();
        while order.len() < 2 * data.len() {
            order.extend(stream.permutation(CODE_BITS));
        }
        Self {
            pilots: pilots.to_vec(),
            data: data.to_vec(),
            nulls: nulls.to_vec(),
            bits: (0..data.len()).map(|i| [order[2 * i] as u16, order[2 * i + 1] as u16]).collect(),
            fft: fft::plan_scalar(TILE, FftDirection::Inverse),
            scale: (2.0 / power).sqrt(),
        }
    }

    /// Synthesises one period of the pattern with a 2D inverse FFT: [`TILE`]² samples of unit
    /// variance. Without a code `word`, it has only the pilots.
    ///
    /// The column pass packs two real columns into each complex transform.
    pub fn tile(&self, word: Option<&CodeWord>) -> Plane {
        /// The number of columns that are transformed at once.
        const BATCH_COLUMNS: usize = 32;
        let sign = |bit: u16| {
            let Some(word) = word else { return 0.0 };
            bit_sign(word, bit.into()) * 0.5f32.sqrt()
        };
        let rows = K_MAX as usize + 1;
        let mut spectrum = vec![Complex32::ZERO; rows * TILE];
        let mut put = |carrier: &Carrier, value: Complex32| {
            let frequency = carrier.frequency;
            let x = frequency.kx.rem_euclid(TILE as i32) as usize;
            spectrum[frequency.ky as usize * TILE + x] =
                value * carrier.phase * (amplitude(frequency) * self.scale);
        };
        self.pilots.iter().for_each(|carrier| put(carrier, Complex32::ONE));
        for (carrier, bits) in self.data.iter().zip(&self.bits) {
            put(carrier, Complex32::new(sign(bits[0]), sign(bits[1])));
        }
        self.fft.process(&mut spectrum);
        let mut tile = Plane::new(TILE, TILE);
        let mut columns = vec![Complex32::ZERO; BATCH_COLUMNS / 2 * TILE];
        for x in (0..TILE).step_by(BATCH_COLUMNS) {
            columns.fill(Complex32::ZERO);
            for (ky, row) in spectrum.as_chunks::<TILE>().0.iter().enumerate() {
                for (i, pair) in row[x..x + BATCH_COLUMNS].as_chunks::<2>().0.iter().enumerate() {
                    let a = pair[0] * 0.5;
                    let b = pair[1] * 0.5;
                    let rotated = Complex32::new(-b.im, b.re);
                    columns[i * TILE + ky] += a + rotated;
                    let rotated = Complex32::new(b.im, b.re);
                    columns[i * TILE + (TILE - ky) % TILE] += a.conj() + rotated;
                }
            }
            self.fft.process(&mut columns);
            for y in 0..TILE {
                let row = &mut tile.row_mut(y)[x..x + BATCH_COLUMNS];
                for (i, pair) in row.as_chunks_mut::<2>().0.iter_mut().enumerate() {
                    let value = columns[i * TILE + y];
                    *pair = [value.re, value.im];
                }
            }
        }
        tile
    }
}

/// Returns a carrier's relative amplitude. Low frequencies get more, because they are more robust
/// and less visible.
fn amplitude(frequency: Frequency) -> f32 {
    1.0 / (frequency.radius() * 10.0).sqrt()
}

/// A keyed random number generator: HMAC-SHA256 in counter mode.
struct KeyedRng {
    mac: Hmac<Sha256>,
    counter: u32,
    words: Vec<u64>,
}

impl KeyedRng {
    fn new(key: &Key) -> Self {
        let mac = Hmac::new_from_slice(&key.0).expect("HMAC takes keys of any length");
        Self { mac, counter: 0, words: Vec::new() }
    }

    fn next_u64(&mut self) -> u64 {
        if let Some(word) = self.words.pop() {
            return word;
        }
        let mac = self.mac.clone().chain_update(b"mark-1").chain_update(self.counter.to_le_bytes());
        self.counter += 1;
        let block = mac.finalize().into_bytes();
        self.words.extend(block.as_chunks().0.iter().rev().copied().map(u64::from_le_bytes));
        self.words.pop().unwrap_or_default()
    }

    /// Returns a uniform number in `[0, 1)`.
    fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a random permutation of `0..n` (Fisher-Yates).
    fn permutation(&mut self, n: usize) -> Vec<usize> {
        let mut numbers: Vec<usize> = (0..n).collect();
        for i in (1..n).rev() {
            let j = (u128::from(self.next_u64()) * (i as u128 + 1)) >> 64;
            numbers.swap(i, j as usize);
        }
        numbers
    }
}
