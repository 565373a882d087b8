//! Inputs for the tests of all modules that work on images.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// A PNG of 512x512 RGB pixels that never was a JPEG.
pub(crate) const PHOTO: &[u8] = include_bytes!("../../assets/astronaut.png");

/// Returns a generator that gives the same numbers on every platform.
pub(crate) fn rng(seed: u64) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed)
}

/// Returns `count` random bytes, which cannot be compressed.
pub(crate) fn noise(seed: u64, count: usize) -> Vec<u8> {
    rng(seed).random_iter().take(count).collect()
}
