//! Decides the order in which carriers are used. Each 32 adjacent carriers form a cell, with one
//! carrier for each lane of the trellis. The key shuffles the cells over the whole picture.
//!
//! Without the shuffle, a trellis could lie completely in a smooth area and would have to change
//! it. Whole cells are shuffled instead of single carriers, because reading 32 adjacent bytes is
//! much faster.

use super::lanes::LANES;
use crate::stego::payload::keys::{Draws, Key};

/// A cell, and by how many places its carriers are rotated: lane `l` gets carrier `(l + turn) % 32`
/// of the cell. Without the rotation, a lane could only get carriers from some columns of the
/// picture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cell {
    index: u32,
    turn: u8,
}

impl Cell {
    /// Returns the carrier of a lane.
    pub fn carrier(self, lane: usize) -> u32 {
        self.index * LANES as u32 + ((lane + usize::from(self.turn)) % LANES) as u32
    }

    /// Returns the values of the cell's carriers, in the order of the lanes. `values` has one value
    /// for each carrier of the picture.
    #[inline(always)]
    pub fn gather<T: Copy + Default>(self, values: &[T]) -> [T; LANES] {
        let cell = &values[self.index as usize * LANES..][..LANES];
        // Copies of a fixed length are much faster than two parts.
        let mut twice = [T::default(); 2 * LANES];
        twice[..LANES].copy_from_slice(cell);
        twice[LANES..].copy_from_slice(cell);
        let mut lanes = [T::default(); LANES];
        lanes.copy_from_slice(&twice[usize::from(self.turn) % LANES..][..LANES]);
        lanes
    }
}

/// The cells of a picture. [`Self::deal`] hands them out in random order, each one once.
pub(crate) struct Deck {
    cells: Vec<u32>,
    dealt: usize,
}

impl Deck {
    pub fn new(carriers: u32) -> Self {
        Self { cells: (0..carriers / LANES as u32).collect(), dealt: 0 }
    }

    /// Returns how many cells were not dealt yet.
    pub fn left(&self) -> usize {
        self.cells.len() - self.dealt
    }

    /// Deals `count` more cells, in an order that depends on the key. This is a shuffle
    /// (Durstenfeld 1964) that stops early.
    ///
    /// # Panics
    /// If fewer cells are left.
    pub fn deal(&mut self, key: &Key, count: usize) -> Vec<Cell> {
        let mut draws = Draws::new(key);
        let mut dealt = Vec::with_capacity(count);
        for _ in 0..count {
            let left = u32::try_from(self.left()).expect("cells are numbered in 32 bits");
            let chosen = self.dealt + draws.below(left) as usize;
            self.cells.swap(self.dealt, chosen);
            let turn = (draws.next() % LANES as u32) as u8;
            dealt.push(Cell { index: self.cells[self.dealt], turn });
            self.dealt += 1;
        }
        dealt
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use zeroize::Zeroizing;

    use super::*;

    #[test]
    fn every_carrier_of_a_whole_cell_is_dealt_once() {
        let mut deck = Deck::new(32 * 50 + 31);
        let first = deck.deal(&Zeroizing::new([1; 32]), 20);
        let second = deck.deal(&Zeroizing::new([2; 32]), 30);
        assert_eq!(deck.left(), 0);
        let cells = || first.iter().chain(&second);
        let carriers: BTreeSet<u32> =
            cells().flat_map(|cell| (0..LANES).map(|lane| cell.carrier(lane))).collect();
        assert_eq!((carriers.len(), carriers.last()), (1600, Some(&1599)));
        let values: Vec<u16> = (0..1631).collect();
        for cell in cells() {
            let gathered = cell.gather(&values);
            assert!((0..LANES).all(|lane| u32::from(gathered[lane]) == cell.carrier(lane)));
        }
        let turns: BTreeSet<u8> = cells().map(|cell| cell.turn).collect();
        assert!(turns.len() > 15);
    }
}
