//! Compares a picture with ids that were given out, if too little is left to decode one.

use super::align::Llr;
use super::ecc::{CHANCE_MAX, CODE_BITS, Code, CodeWord, chance};

/// Number of tries that share a table, so that their sums are computed together.
const LANES: usize = 8;
/// Ids that are compared at once. Then the part of the table in use stays in the processor's cache.
const BLOCK: usize = 256;
/// The value of one standard deviation in the tables.
const SCALE: f32 = 600.0;

/// Returns the known id that fits best, the probability of such a fit by chance, and the index of
/// the try that it fits. Returns `None` if no id fits well enough. `tries` has the LLRs that
/// different maps gave.
///
/// The score of an id is the sum of the LLRs, each with the sign of the id's code bit. Tables give
/// the sum of eight bits, for up to eight tries at once.
pub(super) fn find(
    code: &Code,
    tries: &[&Llr],
    ids: impl IntoIterator<Item = u64>,
) -> Option<(u64, f64, usize)> {
    let tables: Vec<Vec<[i16; LANES]>> = tries.chunks(LANES).map(table).collect();
    if tables.is_empty() {
        return None;
    }
    let words = Words::new(code);
    let (mut count, mut best) = (0usize, (0i16, 0u64, 0usize));
    let (mut ids, mut block, mut sums) = (ids.into_iter(), Vec::new(), Vec::new());
    loop {
        block.clear();
        block.extend(ids.by_ref().take(BLOCK).map(|id| (id, words.word(id))));
        if block.is_empty() {
            break;
        }
        count += block.len();
        for (group, table) in tables.iter().enumerate() {
            sums.clear();
            sums.resize(block.len(), [0i16; LANES]);
            for (i, bytes) in table.as_chunks::<{ 8 * 256 }>().0.iter().enumerate() {
                for ((_, word), sums) in block.iter().zip(&mut sums) {
                    let mut total = *sums;
                    for (byte, entries) in
                        word[i].to_le_bytes().into_iter().zip(bytes.as_chunks::<256>().0)
                    {
                        let entry = &entries[usize::from(byte)];
                        total.iter_mut().zip(entry).for_each(|(sum, v)| *sum += v);
                    }
                    *sums = total;
                }
            }
            for ((id, _), sums) in block.iter().zip(&sums) {
                for (lane, &sum) in sums.iter().enumerate() {
                    if sum > best.0 {
                        best = (sum, *id, group * LANES + lane);
                    }
                }
            }
        }
    }
    let (sum, id, index) = best;
    let agreement = f64::from(sum) / f64::from(SCALE);
    let chance = chance(0.0, agreement, (count * tries.len()) as f64);
    (count > 0 && chance < CHANCE_MAX).then_some((id, chance, index))
}

/// Returns the sums for each byte of a code word and each value of that byte.
fn table(tries: &[&Llr]) -> Vec<[i16; LANES]> {
    let mut table = vec![[0i16; LANES]; CODE_BITS / 8 * 256];
    for (lane, llr) in tries.iter().enumerate() {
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

/// Makes code words quickly. The code is linear, so the bytes of an id contribute separately.
struct Words {
    zero: CodeWord,
    bytes: Vec<CodeWord>,
}

fn xor(a: &CodeWord, b: &CodeWord) -> CodeWord {
    std::array::from_fn(|i| a[i] ^ b[i])
}

impl Words {
    fn new(code: &Code) -> Self {
        let zero = code.encode(0);
        let ids = (0..8).flat_map(|byte| (0..256u64).map(move |value| value << (8 * byte)));
        Self { zero, bytes: ids.map(|id| xor(&code.encode(id), &zero)).collect() }
    }

    fn word(&self, id: u64) -> CodeWord {
        let bytes = id.to_le_bytes().into_iter().enumerate();
        bytes
            .fold(self.zero, |word, (i, byte)| xor(&word, &self.bytes[i * 256 + usize::from(byte)]))
    }
}
