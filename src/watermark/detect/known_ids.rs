//! Correlates against all issued ids when a watermark is too weak to decode.

use itertools::Itertools as _;

use crate::signal::demodulate::Llr;
use crate::signal::ecc::{CODE_BITS, CodeWord, PolarCode};

/// Number of candidate warps that share a lookup table and are scored in parallel.
const LANES: usize = 8;
/// Ids per batch. Batching keeps the active part of the table in the CPU cache.
const BLOCK: usize = 256;
/// Fixed-point scale of the lookup tables: this value represents one standard deviation.
const SCALE: f32 = 600.0;

/// The id whose code word agrees best with one candidate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BestId {
    pub id: u64,
    /// The correlation, in standard deviations.
    pub score: f32,
    /// The index of the candidate.
    pub candidate: usize,
}

/// The best id so far for one candidate.
#[derive(Clone, Copy, Default)]
struct Leader {
    id: u64,
    /// The correlation, times [`SCALE`].
    sum: i16,
}

/// Returns the best of `ids` for each candidate, best first. `candidates` holds the LLRs of each
/// warp.
///
/// An id's score is the correlation of its code word with the LLRs, computed bytewise from lookup
/// tables.
pub(crate) fn best_ids(code: &PolarCode, candidates: &[&Llr], ids: &[u64]) -> Vec<BestId> {
    let tables: Vec<Vec<[i16; LANES]>> = candidates.chunks(LANES).map(table).collect();
    let encoder = TableEncoder::new(code);
    let mut leaders = vec![Leader::default(); LANES * tables.len()];
    let mut block = Vec::new();
    let mut sums = Vec::new();
    for ids in ids.chunks(BLOCK) {
        block.clear();
        block.extend(ids.iter().map(|&id| (id, encoder.encode(id))));
        for (group, table) in tables.iter().enumerate() {
            sums.clear();
            sums.resize(block.len(), [0i16; LANES]);
            add_correlations(table, &block, &mut sums);
            for (&(id, _), sums) in block.iter().zip(&sums) {
                for (leader, &sum) in leaders[group * LANES..].iter_mut().zip(sums) {
                    if sum > leader.sum {
                        *leader = Leader { id, sum };
                    }
                }
            }
        }
    }
    let leaders = leaders.into_iter().enumerate().filter(|(_, leader)| leader.sum > 0);
    let best = leaders.map(|(candidate, Leader { id, sum })| BestId {
        id,
        score: f32::from(sum) / SCALE,
        candidate,
    });
    best.sorted_by(|a, b| b.score.total_cmp(&a.score)).collect()
}

/// Adds to `sums` the correlations of each code word in `block` with the candidates of `table`.
fn add_correlations(table: &[[i16; LANES]], block: &[(u64, CodeWord)], sums: &mut [[i16; LANES]]) {
    for (i, word_table) in table.as_chunks::<{ 8 * 256 }>().0.iter().enumerate() {
        let (byte_tables, _) = word_table.as_chunks::<256>();
        for ((_, word), sums) in block.iter().zip(&mut *sums) {
            let mut total = *sums;
            for (byte, entries) in word[i].to_le_bytes().into_iter().zip(byte_tables) {
                let entry = &entries[usize::from(byte)];
                total.iter_mut().zip(entry).for_each(|(sum, v)| *sum += v);
            }
            *sums = total;
        }
    }
}

/// Precomputes the partial correlations for every byte position and value of a code word.
fn table(candidates: &[&Llr]) -> Vec<[i16; LANES]> {
    let mut table = vec![[0i16; LANES]; CODE_BITS / 8 * 256];
    for (lane, llr) in candidates.iter().enumerate() {
        let power: f32 = llr.iter().map(|v| v * v).sum();
        let scale = SCALE / (power + 1e-9).sqrt();
        for (bits, entries) in llr.chunks_exact(8).zip(table.chunks_exact_mut(256)) {
            for (byte, entry) in entries.iter_mut().enumerate() {
                let signed = bits.iter().enumerate();
                let sum: f32 = signed.map(|(i, v)| if byte >> i & 1 == 1 { -v } else { *v }).sum();
                entry[lane] = (sum * scale).round() as i16;
            }
        }
    }
    table
}

/// A table-driven polar encoder. The code is linear, so each id byte contributes independently.
struct TableEncoder {
    zero: CodeWord,
    bytes: Vec<CodeWord>,
}

fn xor(a: &CodeWord, b: &CodeWord) -> CodeWord {
    std::array::from_fn(|i| a[i] ^ b[i])
}

impl TableEncoder {
    fn new(code: &PolarCode) -> Self {
        let zero = code.encode(0);
        let ids = (0..8).flat_map(|byte| (0..256u64).map(move |value| value << (8 * byte)));
        Self { zero, bytes: ids.map(|id| xor(&code.encode(id), &zero)).collect() }
    }

    fn encode(&self, id: u64) -> CodeWord {
        let bytes = id.to_le_bytes().into_iter().enumerate();
        bytes
            .fold(self.zero, |word, (i, byte)| xor(&word, &self.bytes[i * 256 + usize::from(byte)]))
    }
}
