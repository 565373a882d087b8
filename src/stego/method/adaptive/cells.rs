//! The keyed permutation of carriers. A cell is 32 adjacent carriers, one for each trellis lane.
//! The key shuffles the cells over the whole image.
//!
//! Without the shuffle, a trellis could lie completely in a smooth area and would have to change
//! it. Whole cells are shuffled instead of single carriers, because reading 32 adjacent bytes is
//! much faster.

use super::lanes::LANES;
use crate::payload::keys::{Key, Keystream};

/// A group of 32 adjacent carriers, one per SIMD lane. Lane `l` uses carrier `(l + rotation) % 32`
/// of the group. Without the rotation, each lane would be limited to certain image columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CarrierCell {
    index: u32,
    rotation: u8,
}

impl CarrierCell {
    /// Returns the index of the carrier that `lane` uses in this cell.
    pub fn carrier(self, lane: usize) -> u32 {
        self.index * LANES as u32 + ((lane + usize::from(self.rotation)) % LANES) as u32
    }

    /// Returns the values of the cell's carriers, in the order of the lanes. `values` has one value
    /// for each carrier of the image.
    #[inline(always)]
    pub fn gather<T: Copy + Default>(self, values: &[T]) -> [T; LANES] {
        let cell = &values[self.index as usize * LANES..][..LANES];
        // Rotate by slicing two copies of the cell, because fixed-length copies are much faster.
        let mut twice = [T::default(); 2 * LANES];
        twice[..LANES].copy_from_slice(cell);
        twice[LANES..].copy_from_slice(cell);
        let mut lanes = [T::default(); LANES];
        lanes.copy_from_slice(&twice[usize::from(self.rotation) % LANES..][..LANES]);
        lanes
    }
}

/// An incremental Fisher-Yates shuffle (Durstenfeld 1964) of an image's cells.
pub(crate) struct CellShuffle {
    cells: Vec<u32>,
    drawn: usize,
}

impl CellShuffle {
    /// Groups `carriers` into cells, ignoring an incomplete last cell.
    pub fn new(carriers: u32) -> Self {
        Self { cells: (0..carriers / LANES as u32).collect(), drawn: 0 }
    }

    /// Returns the number of cells not yet drawn.
    pub fn remaining(&self) -> usize {
        self.cells.len() - self.drawn
    }

    /// Draws `count` more cells without replacement, in an order derived from `key`.
    ///
    /// # Panics
    /// If fewer cells are left.
    pub fn draw(&mut self, key: &Key, count: usize) -> Vec<CarrierCell> {
        let mut keystream = Keystream::new(key);
        let mut drawn = Vec::with_capacity(count);
        for _ in 0..count {
            let remaining = u32::try_from(self.remaining()).expect("cells are numbered in 32 bits");
            let chosen = self.drawn + keystream.next_below(remaining) as usize;
            self.cells.swap(self.drawn, chosen);
            let rotation = (keystream.next() % LANES as u32) as u8;
            drawn.push(CarrierCell { index: self.cells[self.drawn], rotation });
            self.drawn += 1;
        }
        drawn
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use zeroize::Zeroizing;

    use super::*;

    #[test]
    fn each_carrier_of_a_full_cell_is_drawn_once() {
        let mut shuffle = CellShuffle::new(32 * 50 + 31);
        let first = shuffle.draw(&Zeroizing::new([1; 32]), 20);
        let second = shuffle.draw(&Zeroizing::new([2; 32]), 30);
        assert_eq!(shuffle.remaining(), 0);
        let cells = || first.iter().chain(&second);
        let carriers: BTreeSet<u32> =
            cells().flat_map(|cell| (0..LANES).map(|lane| cell.carrier(lane))).collect();
        assert_eq!((carriers.len(), carriers.last()), (1600, Some(&1599)));
        let values: Vec<u16> = (0..1631).collect();
        for cell in cells() {
            let gathered = cell.gather(&values);
            assert!((0..LANES).all(|lane| u32::from(gathered[lane]) == cell.carrier(lane)));
        }
        let rotations: BTreeSet<u8> = cells().map(|cell| cell.rotation).collect();
        assert!(rotations.len() > 15);
    }
}
