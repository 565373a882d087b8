//! Syndrome-trellis codes (Filler, Judas, Fridrich 2011, "Minimizing additive distortion in
//! steganography using syndrome-trellis codes"). They choose which low bits to flip so that the
//! syndrome of all low bits is the message, at the least total cost.
//!
//! The constraint height is 8. The Viterbi search runs 32 independent trellises in SIMD lanes.
//!
//! The search solves for flips instead of stego bits: its target is the message XOR the cover's
//! syndrome. Flips are sparse, so backtracking can skip eight columns at a time.

use pulp::{Arch, Simd, WithSimd};

#[cfg(target_arch = "x86_64")]
use super::lanes::Avx2Ops;
use super::lanes::{LANES, LaneOps, Lanes, PortableOps};

/// The constraint height: each carrier affects up to this many message bits.
const HEIGHT: usize = 8;
pub(super) const STATES: usize = 1 << HEIGHT;
pub(super) const HALF: usize = STATES / 2;
/// Columns per block. The flip decisions of a block are packed into one byte per state and lane.
pub(super) const BLOCK: usize = 8;

/// The maximum submatrix width, in columns per message bit.
pub(crate) const WIDTH_MAX: usize = 64;

/// The path weight of an unreachable state. A valid path whose weight saturates at this value is
/// also treated as unreachable. That is rare, because weights are renormalised after each message
/// bit.
const UNREACHABLE: u8 = u8::MAX;

/// The highest cost of a column that may flip.
pub(crate) const COST_MAX: u8 = 60;
/// The cost of a column that must not flip.
pub(crate) const WET: u8 = UNREACHABLE;

/// The columns of the parity-check submatrix. Bit `j` of a column is set if it affects the message
/// bit `j` positions ahead.
///
/// These are all 64 bytes with the first and last bit set, ordered so that every prefix is a good
/// code.
pub(crate) const CODES: [u8; WIDTH_MAX] = codes();

const fn codes() -> [u8; WIDTH_MAX] {
    let mut codes = [0; WIDTH_MAX];
    let mut i = 0;
    while i < WIDTH_MAX {
        // Multiplying by an odd number visits all 64 values of the middle bits, in large jumps.
        let middle = (i * 27 + 50) % 64;
        codes[i] = 0x81 | (middle as u8) << 1;
        i += 1;
    }
    codes
}

/// The columns of one trellis, grouped by message bit.
pub(crate) struct TrellisRows<'a> {
    /// Number of columns of each message bit, 1 to [`WIDTH_MAX`].
    pub widths: &'a [u8],
    /// The values of all columns, in the order of the message bits.
    pub columns: &'a [Lanes],
    /// Each column's entry of [`CODES`]. Entries are distinct within a message bit.
    pub codes: &'a [u8],
}

impl<'a> TrellisRows<'a> {
    /// Returns the columns of each message bit, and their codes.
    #[inline(always)]
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a [Lanes], &'a [u8])> + use<'a> {
        let mut later_columns = self.columns;
        let mut later_codes = self.codes;
        self.widths.iter().map(move |&width| {
            let columns;
            let codes;
            (columns, later_columns) = later_columns.split_at(width.into());
            (codes, later_codes) = later_codes.split_at(width.into());
            (columns, codes)
        })
    }
}

/// Returns the codes of all columns. A message bit with `n` columns uses the first `n` [`CODES`].
pub(crate) fn column_codes(widths: &[u8]) -> Vec<u8> {
    widths.iter().flat_map(|&width| &CODES[..usize::from(width)]).copied().collect()
}

/// Returns the message that the low bits encode. Lane 0 is the highest bit of each word. Only the
/// lowest bit of each byte in `columns` counts.
pub(crate) fn syndrome(rows: &TrellisRows<'_>) -> Vec<u32> {
    let mut words = Vec::with_capacity(rows.widths.len());
    Arch::new().dispatch(SyndromeKernel { rows, words: &mut words });
    words
}

struct SyndromeKernel<'a> {
    rows: &'a TrellisRows<'a>,
    words: &'a mut Vec<u32>,
}

impl WithSimd for SyndromeKernel<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, _: S) {
        let mut sums: Lanes = [0; LANES];
        for (row, codes) in self.rows.iter() {
            for (lsbs, code) in row.iter().zip(codes) {
                for lane in 0..LANES {
                    sums[lane] ^= code & (lsbs[lane] & 1).wrapping_neg();
                }
            }
            self.words.push(sums.iter().fold(0, |word, sum| word << 1 | u32::from(sum & 1)));
            sums.iter_mut().for_each(|sum| *sum >>= 1);
        }
    }
}

/// Reusable working memory for the Viterbi search.
pub(crate) struct Trellis {
    /// The weight (total cost) of the cheapest path to each state.
    weights: Box<[Lanes; STATES]>,
    /// For each block of columns and each state: bit `i` is set if the cheapest path to the state
    /// after column `i` flips that column.
    flips: Vec<[Lanes; STATES]>,
}

impl Default for Trellis {
    fn default() -> Self {
        Self { weights: Box::new([[0; LANES]; STATES]), flips: Vec::new() }
    }
}

impl Trellis {
    /// Finds the cheapest flips whose syndrome is `target`, and calls `flip` with the column and
    /// the lane of each. Costs must be 1 to [`COST_MAX`], or [`WET`].
    ///
    /// The result can be wrong if path weights saturate, so callers must verify the syndrome.
    pub fn solve(
        &mut self,
        costs: &TrellisRows<'_>,
        target: &[u32],
        flip: impl FnMut(usize, usize),
    ) {
        let blocks = self.decisions(costs).len();
        let weights = &mut *self.weights;
        let flips = &mut self.flips[..blocks];
        #[cfg(target_arch = "x86_64")]
        if let Some(token) = pulp::x86::V3::try_new() {
            token.vectorize(ForwardPass { ops: Avx2Ops(token), costs, target, weights, flips });
            return self.backtrack(self.final_states(), costs, target, flip);
        }
        ForwardPass { ops: PortableOps, costs, target, weights, flips }.run();
        self.backtrack(self.final_states(), costs, target, flip);
    }

    /// Returns the memory for the decisions of a forward pass over `rows`.
    pub(super) fn decisions(&mut self, rows: &TrellisRows<'_>) -> &mut [[Lanes; STATES]] {
        let blocks = rows.widths.iter().map(|&width| usize::from(width).div_ceil(BLOCK)).sum();
        if self.flips.len() < blocks {
            self.flips.resize(blocks, [[0; LANES]; STATES]);
        }
        &mut self.flips[..blocks]
    }

    /// Returns the cheapest state of each lane. Any final state is valid, because its bits lie past
    /// the end of the message.
    fn final_states(&self) -> [usize; LANES] {
        let cheapest = |lane| (0..HALF).min_by_key(|&state| self.weights[state][lane]).unwrap_or(0);
        std::array::from_fn(cheapest)
    }

    /// Follows the decisions from the final `states` back to the start, and reports each flip.
    pub(super) fn backtrack(
        &self,
        mut states: [usize; LANES],
        costs: &TrellisRows<'_>,
        target: &[u32],
        mut flip: impl FnMut(usize, usize),
    ) {
        let mut first = costs.columns.len();
        let mut blocks =
            costs.widths.iter().map(|&w| usize::from(w).div_ceil(BLOCK)).sum::<usize>();
        for (&width, word) in costs.widths.iter().zip(target).rev() {
            for (lane, state) in states.iter_mut().enumerate() {
                let bit = word >> (LANES - 1 - lane) & 1;
                *state = (*state << 1 | bit as usize) % STATES;
            }
            let width = usize::from(width);
            first -= width;
            for start in (0..width).step_by(BLOCK).rev() {
                blocks -= 1;
                let decisions = &self.flips[blocks];
                for (lane, state) in states.iter_mut().enumerate() {
                    let mut flipped = decisions[*state][lane];
                    while flipped != 0 {
                        let last = flipped.ilog2() as usize;
                        flip(first + start + last, lane);
                        *state ^= usize::from(costs.codes[first + start + last]);
                        // Continue with the earlier columns of the predecessor state.
                        flipped = decisions[*state][lane] & ((1 << last) - 1);
                    }
                }
            }
        }
    }
}

/// The forward pass of the Viterbi algorithm. It updates the path weights column by column, and
/// records the decisions for backtracking.
struct ForwardPass<'a, E> {
    ops: E,
    costs: &'a TrellisRows<'a>,
    target: &'a [u32],
    weights: &'a mut [Lanes; STATES],
    flips: &'a mut [[Lanes; STATES]],
}

impl<E: LaneOps> ForwardPass<'_, E> {
    /// Must be inlined, so that it is compiled for the instruction set of the caller.
    #[inline(always)]
    fn run(self) {
        let Self { ops, costs, target, weights, flips } = self;
        *weights = [[UNREACHABLE; LANES]; STATES];
        weights[0] = [0; LANES];
        let mut blocks = flips.iter_mut();
        for ((row, codes), &word) in costs.iter().zip(target) {
            for ((block, codes), decisions) in
                row.chunks(BLOCK).zip(codes.chunks(BLOCK)).zip(&mut blocks)
            {
                process_block(ops, weights, decisions, block, codes);
            }
            prune(weights, word);
        }
    }
}

#[cfg(target_arch = "x86_64")]
impl pulp::NullaryFnOnce for ForwardPass<'_, Avx2Ops> {
    type Output = ();

    #[inline(always)]
    fn call(self) {
        self.run();
    }
}

/// Processes one block of columns.
#[inline(always)]
fn process_block<E: LaneOps>(
    ops: E,
    weights: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    costs: &[Lanes],
    codes: &[u8],
) {
    // Process two columns at a time, because loading the states takes longer than the arithmetic.
    let mut mask = 1;
    for (pair, &codes) in costs.as_chunks::<2>().0.iter().zip(codes.as_chunks::<2>().0) {
        let costs = [ops.load(&pair[0]), ops.load(&pair[1])];
        let masks = [ops.splat(mask), ops.splat(mask << 1)];
        if mask == 1 {
            two_columns::<_, true>(ops, weights, decisions, codes, costs, masks);
        } else {
            two_columns::<_, false>(ops, weights, decisions, codes, costs, masks);
        }
        mask <<= 2;
    }
    if costs.len() % 2 == 1
        && let Some(cost) = costs.last()
    {
        if costs.len() == 1 {
            *decisions = [[0; LANES]; STATES];
        }
        let code = codes[costs.len() - 1];
        one_column(ops, weights, decisions, code, ops.load(cost), ops.splat(mask));
    }
}

/// Processes one column. A state is reached from itself (no flip) or from `state ^ code` (flip).
#[inline(always)]
fn one_column<E: LaneOps>(
    ops: E,
    weights: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    code: u8,
    cost: E::Vector,
    mask: E::Vector,
) {
    let (low, high) = halves(weights);
    let (low_flips, high_flips) = halves(decisions);
    // Every code has its highest bit set, so `state` and `state ^ code` are in different halves of
    // the state array.
    let partner = usize::from(code) % HALF;
    for state in 0..HALF {
        let other = (state ^ partner) % HALF;
        let x = ops.load(&low[state]);
        let y = ops.load(&high[other]);
        let (new_x, new_y) = butterfly(ops, x, y, cost);
        ops.store(new_x, &mut low[state]);
        ops.store(new_y, &mut high[other]);
        record::<_, false>(ops, &mut low_flips[state], ops.mask_if_ne(new_x, x, mask));
        record::<_, false>(ops, &mut high_flips[other], ops.mask_if_ne(new_y, y, mask));
    }
}

/// Processes two columns in one radix-4 step. `FIRST` is true for the first two columns of a block.
/// Their decisions overwrite the buffer's old contents.
#[inline(always)]
fn two_columns<E: LaneOps, const FIRST: bool>(
    ops: E,
    weights: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    codes: [u8; 2],
    costs: [E::Vector; 2],
    masks: [E::Vector; 2],
) {
    let (low, high) = halves(weights);
    let (low_flips, high_flips) = halves(decisions);
    let partner = usize::from(codes[0]) % HALF;
    // Visit each pair `(a, a ^ delta)` once: build `a` by inserting a 0 into `index` at the lowest
    // set bit of `delta`. The codes differ, so `delta` is never 0.
    let delta = usize::from(codes[0] ^ codes[1]) % HALF;
    let low_mask = delta.isolate_lowest_one().wrapping_sub(1);
    for index in 0..HALF / 2 {
        let a = ((index & low_mask) | (index & !low_mask) << 1) % HALF;
        let b = (a ^ delta) % HALF;
        let c = (a ^ partner) % HALF;
        let d = (a ^ delta ^ partner) % HALF;
        let a0 = ops.load(&low[a]);
        let b0 = ops.load(&low[b]);
        let c0 = ops.load(&high[c]);
        let d0 = ops.load(&high[d]);
        let (a1, c1) = butterfly(ops, a0, c0, costs[0]);
        let (b1, d1) = butterfly(ops, b0, d0, costs[0]);
        let (a2, d2) = butterfly(ops, a1, d1, costs[1]);
        let (b2, c2) = butterfly(ops, b1, c1, costs[1]);
        ops.store(a2, &mut low[a]);
        ops.store(b2, &mut low[b]);
        ops.store(c2, &mut high[c]);
        ops.store(d2, &mut high[d]);
        let decision = |before, between, after| {
            let first = ops.mask_if_ne(between, before, masks[0]);
            ops.or(first, ops.mask_if_ne(after, between, masks[1]))
        };
        record::<_, FIRST>(ops, &mut low_flips[a], decision(a0, a1, a2));
        record::<_, FIRST>(ops, &mut low_flips[b], decision(b0, b1, b2));
        record::<_, FIRST>(ops, &mut high_flips[c], decision(c0, c1, c2));
        record::<_, FIRST>(ops, &mut high_flips[d], decision(d0, d1, d2));
    }
}

#[inline(always)]
fn butterfly<E: LaneOps>(
    ops: E,
    x: E::Vector,
    y: E::Vector,
    cost: E::Vector,
) -> (E::Vector, E::Vector) {
    (ops.min(x, ops.add(y, cost)), ops.min(y, ops.add(x, cost)))
}

#[inline(always)]
fn record<E: LaneOps, const FIRST: bool>(ops: E, masks: &mut Lanes, mask: E::Vector) {
    let mask = if FIRST { mask } else { ops.or(ops.load(masks), mask) };
    ops.store(mask, masks);
}

#[inline(always)]
fn halves(states: &mut [Lanes; STATES]) -> (&mut [Lanes; HALF], &mut [Lanes; HALF]) {
    let (low, high) = states.split_at_mut(HALF);
    (
        low.try_into().expect("the first half has half the states"),
        high.try_into().expect("the second half has half the states"),
    )
}

/// Finishes a message bit: drops the states whose lowest bit differs from it, and shifts the rest
/// right. Then subtracts the minimum weight, so that weights stay small.
#[inline(always)]
fn prune(weights: &mut [Lanes; STATES], word: u32) {
    let bits: Lanes = std::array::from_fn(|lane| (word >> (LANES - 1 - lane) & 1) as u8);
    let mut min = [UNREACHABLE; LANES];
    for state in 0..HALF {
        let even = weights[2 * state];
        let odd = weights[2 * state + 1];
        for lane in 0..LANES {
            let kept = if bits[lane] == 0 { even[lane] } else { odd[lane] };
            weights[state][lane] = kept;
            min[lane] = min[lane].min(kept);
        }
    }
    let (low, high) = halves(weights);
    for costs in low {
        for lane in 0..LANES {
            costs[lane] = costs[lane].wrapping_sub(min[lane]);
        }
    }
    high.fill([UNREACHABLE; LANES]);
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use rand::RngExt;
    use stegcluster_fixtures::images::rng;

    use super::*;

    /// Returns the least cost of any flips with the syndrome `target` in one lane. Follows the
    /// definition: column `i` of message bit `k` influences message bits `k` to `k + 7`.
    pub fn min_cost(
        rows: &TrellisRows<'_>,
        target: &[u32],
        lane: usize,
        decode: fn(u8) -> u32,
    ) -> u32 {
        let mut weights = vec![u32::MAX; STATES];
        weights[0] = 0;
        for ((row, codes), word) in rows.iter().zip(target) {
            for (cost, column) in row.iter().zip(codes) {
                let before = weights.clone();
                for (state, weight) in weights.iter_mut().enumerate() {
                    let flipped = before[state ^ usize::from(*column)];
                    *weight = (*weight).min(flipped.saturating_add(decode(cost[lane])));
                }
            }
            let bit = (word >> (31 - lane) & 1) as usize;
            for state in 0..STATES {
                weights[state] = if state < HALF { weights[2 * state + bit] } else { u32::MAX };
            }
        }
        weights.into_iter().min().unwrap()
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!(64))]
        #[test]
        fn flips_encode_the_message_at_minimum_cost(
            widths in prop::collection::vec(2..=20_u8, 1..24),
            cost_max in 1..=8_u8,
            seed: u64,
        ) {
            let mut rng = rng(seed);
            let count = widths.iter().map(|&width| usize::from(width)).sum();
            let mut lanes = |max: u8| -> Vec<Lanes> {
                let mut lane = || rng.random_range(0..max);
                (0..count).map(|_| std::array::from_fn(|_| lane())).collect()
            };
            let codes = column_codes(&widths);
            let mut costs = lanes(cost_max);
            costs.iter_mut().flatten().for_each(|cost| *cost += 1);
            let mut lsbs = lanes(2);
            let message: Vec<u32> = widths.iter().map(|_| rng.random()).collect();
            let current = syndrome(&TrellisRows { widths: &widths, columns: &lsbs, codes: &codes });
            let target: Vec<u32> = current.iter().zip(&message).map(|(a, b)| a ^ b).collect();
            let rows = TrellisRows { widths: &widths, columns: &costs, codes: &codes };
            let mut total = [0_u32; LANES];
            Trellis::default().solve(&rows, &target, |column, lane| {
                lsbs[column][lane] ^= 1;
                total[lane] += u32::from(costs[column][lane]);
            });
            prop_assert_eq!(syndrome(&TrellisRows { widths: &widths, columns: &lsbs, codes: &codes }), message);
            for lane in [0, 7, 31] {
                prop_assert_eq!(total[lane], min_cost(&rows, &target, lane, u32::from));
            }
        }
    }

    #[test]
    fn portable_and_simd_searches_agree() {
        let mut rng = rng(5);
        let widths = [3, 64, 1, 2, 30, 9, 8, 17];
        let count = widths.iter().map(|&width| usize::from(width)).sum();
        let costs: Vec<Lanes> =
            (0..count).map(|_| [0; LANES].map(|_| rng.random_range(1..=120_u8))).collect();
        let target: Vec<u32> = widths.iter().map(|_| rng.random()).collect();
        let codes = column_codes(&widths);
        let rows = TrellisRows { widths: &widths, columns: &costs, codes: &codes };
        let blocks = widths.iter().map(|&width| usize::from(width).div_ceil(BLOCK)).sum();
        let mut weights = Box::new([[0; LANES]; STATES]);
        let mut flips = vec![[[0; LANES]; STATES]; blocks];
        ForwardPass {
            ops: PortableOps,
            costs: &rows,
            target: &target,
            weights: &mut weights,
            flips: &mut flips,
        }
        .run();
        let mut fastest = Trellis::default();
        fastest.solve(&rows, &target, |_, _| {});
        assert!(weights == fastest.weights && flips == fastest.flips);
    }

    /// From any state, a few flips lead to every other state, even with two columns for each
    /// message bit. So with equal costs the search finds every message, however long it is.
    #[test]
    fn two_columns_per_bit_reach_every_state() {
        for message in [0_u32, u32::MAX, 0x5a5a_3c96] {
            let mut reached = [false; STATES];
            reached[0] = true;
            for row in 0..HEIGHT {
                for column in &CODES[..2] {
                    let before = reached;
                    for (state, reached) in reached.iter_mut().enumerate() {
                        *reached |= before[state ^ usize::from(*column)];
                    }
                }
                let bit = (message >> row & 1) as usize;
                reached = std::array::from_fn(|state| state < HALF && reached[2 * state + bit]);
            }
            assert_eq!(reached.iter().filter(|reached| **reached).count(), HALF);
        }
    }

    #[test]
    fn columns_are_distinct_with_first_and_last_bit_set() {
        let distinct: std::collections::BTreeSet<u8> = CODES.into();
        assert_eq!(distinct.len(), WIDTH_MAX);
        assert!(CODES.iter().all(|column| column & 0x81 == 0x81));
    }
}
