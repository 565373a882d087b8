//! Derives the pattern from the key: its waves, their phases, and the order of the bits.
//!
//! One period of the pattern is [`PERIOD`] units wide and high. A marked picture has an area of
//! [`SIDE`] × [`SIDE`] units. A wave goes `kx` times across a period and `ky` times down.

use std::f64::consts::TAU;

use hmac::{Hmac, Mac};
use rustfft::num_complex::Complex32;
use sha2::Sha256;

use super::Key;
use super::ecc::CODE_BITS;

/// The square root of a marked picture's area, in units.
pub(super) const SIDE: f64 = 1024.0;
/// Units after which the pattern repeats, across and down.
pub(super) const PERIOD: usize = 128;
/// Waves have `kx² + ky²` in this range: 0.05 to 0.30 waves per unit.
const RADIUS_SQUARED: std::ops::RangeInclusive<i32> = 41..=1474;
/// The largest `kx` and `ky`.
pub(super) const WAVES_MAX: i32 = 38;

/// A frequency of the pattern: how often a wave repeats across and down a period. Only half of all
/// frequencies are used, because the spectrum of a picture is symmetric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Frequency {
    pub kx: i32,
    pub ky: i32,
}

impl Frequency {
    /// Returns the waves per unit, across and down.
    pub fn waves(self) -> [f32; 2] {
        [self.kx, self.ky].map(|k| k as f32 / PERIOD as f32)
    }

    /// Returns the waves per unit in the direction of the wave.
    pub fn length(self) -> f32 {
        ((self.kx * self.kx + self.ky * self.ky) as f32).sqrt() / PERIOD as f32
    }
}

/// One wave of the pattern.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wave {
    pub frequency: Frequency,
    /// A complex number of length 1. Its angle is the phase.
    pub phase: Complex32,
}

pub(super) struct Pattern {
    /// Waves that are the same in all pictures with this key. They show where the pattern is.
    pub pilots: Vec<Wave>,
    /// Waves that carry two code bits each.
    pub data: Vec<Wave>,
    /// Frequencies without a wave. The reader measures the noise there.
    pub empty: Vec<Frequency>,
    /// For each wave of `data`, the indices of its two code bits.
    pub bits: Vec<[u16; 2]>,
}

impl Pattern {
    pub fn new(key: &Key) -> Self {
        let mut stream = Stream::new(key);
        let frequencies: Vec<Frequency> = (0..=WAVES_MAX)
            .flat_map(|ky| (-WAVES_MAX..=WAVES_MAX).map(move |kx| Frequency { kx, ky }))
            .filter(|f| f.ky > 0 || f.kx > 0)
            .filter(|f| RADIUS_SQUARED.contains(&(f.kx * f.kx + f.ky * f.ky)))
            .collect();
        let shuffled: Vec<Frequency> =
            stream.shuffled(frequencies.len()).into_iter().map(|i| frequencies[i]).collect();
        let (occupied, empty) = shuffled.split_at(frequencies.len() / 2);
        let waves: Vec<Wave> = occupied
            .iter()
            .map(|&frequency| {
                let (sin, cos) = (stream.fraction() * TAU).sin_cos();
                Wave { frequency, phase: Complex32::new(cos as f32, sin as f32) }
            })
            .collect();
        let (pilots, data) = waves.split_at(waves.len() / 4);
        let mut order = Vec::new();
        while order.len() < 2 * data.len() {
            order.extend(stream.shuffled(CODE_BITS));
        }
        Self {
            pilots: pilots.to_vec(),
            data: data.to_vec(),
            empty: empty.to_vec(),
            bits: (0..data.len()).map(|i| [order[2 * i] as u16, order[2 * i + 1] as u16]).collect(),
        }
    }
}

/// Returns the relative strength of a wave. Low frequencies are stronger, because they survive more
/// and are harder to see.
pub(super) fn amplitude(frequency: Frequency) -> f32 {
    1.0 / (frequency.length() * 10.0).sqrt()
}

/// Random numbers derived from the key.
struct Stream {
    mac: Hmac<Sha256>,
    counter: u32,
    words: Vec<u64>,
}

impl Stream {
    fn new(key: &Key) -> Self {
        let mac = Hmac::new_from_slice(&key.0).expect("HMAC takes keys of any length");
        Self { mac, counter: 0, words: Vec::new() }
    }

    fn word(&mut self) -> u64 {
        if let Some(word) = self.words.pop() {
            return word;
        }
        let mac = self.mac.clone().chain_update(b"mark-1").chain_update(self.counter.to_le_bytes());
        self.counter += 1;
        let block = mac.finalize().into_bytes();
        self.words.extend(
            block
                .rchunks_exact(8)
                .map(|b| b.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte))),
        );
        self.words.pop().unwrap_or_default()
    }

    /// Returns a number from 0 to 1.
    fn fraction(&mut self) -> f64 {
        (self.word() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns the numbers below `n` in random order.
    fn shuffled(&mut self, n: usize) -> Vec<usize> {
        let mut numbers: Vec<usize> = (0..n).collect();
        for i in (1..n).rev() {
            let j = (u128::from(self.word()) * (i as u128 + 1)) >> 64;
            numbers.swap(i, j as usize);
        }
        numbers
    }
}
