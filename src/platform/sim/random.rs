//! The source of all random numbers in a run: SplitMix64 (Steele, Lea, Flood, "Fast splittable
//! pseudorandom number generators", 2014), seeded once.

use std::cell::Cell;
use std::ops::RangeInclusive;

/// A SplitMix64 generator.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator. The same seed always gives the same numbers.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a uniformly distributed number in `range`.
    pub fn range(&mut self, range: RangeInclusive<u64>) -> u64 {
        let width = (range.end() - range.start()).saturating_add(1);
        range.start() + self.next_u64() % width
    }

    /// Returns true with a probability of `percent` %.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.next_u64() % 100 < percent
    }

    /// Returns a random element of `items`.
    ///
    /// # Panics
    /// If `items` is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[(self.next_u64() % items.len() as u64) as usize]
    }
}

thread_local! {
    static STREAM: Cell<u64> = const { Cell::new(0) };
}

/// Seeds this thread's generator.
pub fn seed(seed: u64) {
    STREAM.set(Rng::new(seed).next_u64());
}

/// Calls `draw` with this thread's generator.
pub fn draw<T>(draw: impl FnOnce(&mut Rng) -> T) -> T {
    let mut stream = Rng(STREAM.get());
    let drawn = draw(&mut stream);
    STREAM.set(stream.0);
    drawn
}
