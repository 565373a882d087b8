//! Correlates against all issued ids when a watermark is too weak to decode.
//!
//! Write a code word as a square of 32 × 32 bits. All information bits of our polar code lie in
//! eight of its rows, so a column has only 256 possible values. One byte, its *symbol*, says which.
//! The correlation of a whole word is then the sum of 32 table entries.

use std::array::from_fn;

use itertools::Itertools as _;
use stegcluster_imaging::simd::round_to_i32;
use wide::{i16x16, u8x32};

use crate::signal::demodulate::Llr;
use crate::signal::ecc::{CODE_BITS, CodeWord, PolarCode};

/// The side of the square.
const SIDE: usize = CODE_BITS.isqrt();
/// The rows that have information bits. A symbol consists of a column's bits in these rows.
const INFORMATION_ROWS: [usize; 8] = [15, 23, 26, 27, 28, 29, 30, 31];
/// The most candidates. They share a lookup table, and are scored in parallel.
pub(crate) const CANDIDATES_MAX: usize = 16;
/// Fixed-point scale of the lookup table: this value represents one standard deviation.
const SCALE: f32 = 600.0;

/// The symbol of each column of a code word.
type Symbols = u8x32;

/// A correlation with each candidate, times [`SCALE`].
type Correlations = i16x16;

/// An id whose code word agrees with a candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct LikelyId {
    pub id: u64,
    /// The correlation, in standard deviations.
    pub score: f32,
    /// The index of the candidate with which it agrees best.
    pub candidate: usize,
}

/// Returns each of `ids` that reaches the positive `score_min` for any candidate, best first.
/// `candidates` holds the LLRs of up to [`CANDIDATES_MAX`] warps.
pub(crate) fn likely_ids(
    code: &PolarCode,
    candidates: &[&Llr],
    ids: &[&[u64]],
    score_min: f32,
) -> Vec<LikelyId> {
    let table = table(candidates);
    let table: &[_; SIDE] = table.first_chunk().expect("the table has every column");
    let encoder = SymbolEncoder::new(code);
    let sum_min = (score_min * SCALE) as i16;
    let mut likely = Vec::new();
    for &ids in ids {
        stegcluster_imaging::cancel::checkpoint();
        for &id in ids {
            let sums = correlate(table, encoder.encode(id));
            if sums.reduce_max() >= sum_min {
                likely.push((id, sums.to_array()));
            }
        }
    }
    let likely = likely.into_iter().filter_map(|(id, sums)| {
        let candidate = sums.iter().position_max()?;
        Some(LikelyId { id, score: f32::from(sums[candidate]) / SCALE, candidate })
    });
    likely.sorted_by(|a, b| b.score.total_cmp(&a.score)).collect()
}

/// No correlation exceeds 32 standard deviations, so no sum overflows.
#[inline(always)]
fn correlate(table: &[[Correlations; 256]; SIDE], symbols: Symbols) -> Correlations {
    let mut sums = Correlations::ZERO;
    for (entries, &symbol) in table.iter().zip(symbols.as_array()) {
        sums += entries[usize::from(symbol)];
    }
    sums
}

/// Returns the symbol of a column. `is_set` gives its bit in a row.
fn symbol(is_set: impl Fn(usize) -> bool) -> u8 {
    INFORMATION_ROWS.iter().fold(0, |symbol, &row| symbol << 1 | u8::from(is_set(row)))
}

/// Precomputes the partial correlations for every column and symbol.
fn table(candidates: &[&Llr]) -> Vec<[Correlations; 256]> {
    let mut scaled = vec![[0.0; CANDIDATES_MAX]; CODE_BITS];
    for (lane, llr) in candidates.iter().enumerate() {
        let power: f32 = llr.iter().map(|v| v * v).sum();
        let scale = SCALE / (power + 1e-9).sqrt();
        scaled.iter_mut().zip(*llr).for_each(|(lanes, value)| lanes[lane] = value * scale);
    }
    let mut table = vec![[Correlations::ZERO; 256]; SIDE];
    for inputs in INFORMATION_ROWS.into_iter().powerset() {
        // In the polar transform, an input flips each row whose index has only bits of its own.
        let is_set = |row| inputs.iter().filter(|&input| input & row == row).count() % 2 == 1;
        let signs: [f32; SIDE] = from_fn(|row| if is_set(row) { -1.0 } else { 1.0 });
        let symbol = usize::from(symbol(is_set));
        for (column, entries) in table.iter_mut().enumerate() {
            let mut sums = [0.0; CANDIDATES_MAX];
            for (sign, row) in signs.iter().zip(scaled.as_chunks::<SIDE>().0) {
                sums.iter_mut().zip(&row[column]).for_each(|(sum, value)| *sum += sign * value);
            }
            entries[symbol] = Correlations::from_array(sums.map(|sum| round_to_i32(sum) as i16));
        }
    }
    table
}

/// A table-driven polar encoder. The code is linear, so each id byte contributes independently.
struct SymbolEncoder {
    zero: Symbols,
    bytes: Vec<[Symbols; 256]>,
}

fn symbols(word: &CodeWord) -> Symbols {
    let is_set = |bit: usize| word[bit / 64] >> (bit % 64) & 1 == 1;
    Symbols::from_array(from_fn(|column| symbol(|row| is_set(row * SIDE + column))))
}

impl SymbolEncoder {
    fn new(code: &PolarCode) -> Self {
        let zero = symbols(&code.encode(0));
        let change = |id| symbols(&code.encode(id)) ^ zero;
        let bytes = (0..8).map(|byte| from_fn(|value| change((value as u64) << (8 * byte))));
        Self { zero, bytes: bytes.collect() }
    }

    #[inline(always)]
    fn encode(&self, id: u64) -> Symbols {
        let mut symbols = self.zero;
        for (changes, byte) in self.bytes[..8].iter().zip(&id.to_le_bytes()) {
            symbols ^= changes[usize::from(*byte)];
        }
        symbols
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::images::noise;

    use super::*;
    use crate::signal::ecc::correlation;

    #[test]
    fn every_id_above_the_limit_is_found_with_its_exact_correlation() {
        let code = PolarCode::new();
        let llrs = [1, 2, 3].map(|seed| {
            let values = noise(seed, CODE_BITS);
            from_fn(|i| f32::from(values[i]) - 127.5)
        });
        let ids =
            noise(4, 8 * 500).as_chunks().0.iter().copied().map(u64::from_le_bytes).collect_vec();
        let likely = likely_ids(&code, &llrs.each_ref(), &[&ids[..100], &ids[100..]], 1.5);
        assert!(likely.len() > 50, "{likely:?}");
        for id in ids {
            let exact = llrs.each_ref().map(|llr| correlation(&code.encode(id), llr) as f32);
            match likely.iter().find(|it| it.id == id) {
                Some(it) => {
                    assert!((it.score - exact[it.candidate]).abs() < 0.02, "{it:?} {exact:?}")
                }
                None => assert!(exact.iter().all(|&score| score < 1.52), "{exact:?}"),
            }
        }
    }
}
