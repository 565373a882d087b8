//! Syndrome-trellis codes (Filler, Judas, Fridrich 2011, "Minimizing additive distortion in
//! steganography using syndrome-trellis codes"). They choose which low bits to flip so that the
//! syndrome of all low bits is the message, at the least total cost.
//!
//! The code has constraint height 8. Thirty-two independent trellises run side by side, one in each
//! lane, so that the inner loop is simple arithmetic on arrays of bytes, which compiles to vector
//! instructions. The search works with flips instead of bits: its target is the difference between
//! the message and the cover's own syndrome. So the cheapest path rarely flips a bit, and the walk
//! back can skip eight columns at a time.

use pulp::{Arch, Simd, WithSimd};

#[cfg(target_arch = "x86_64")]
use super::lanes::Avx2;
use super::lanes::{Engine, LANES, Lanes, Portable};

/// Bits of a state. Each carrier influences up to this many message bits.
const HEIGHT: usize = 8;
const STATES: usize = 1 << HEIGHT;
const HALF: usize = STATES / 2;
/// Number of columns whose decisions share a byte.
const BLOCK: usize = 8;

/// The most columns that a message bit can have.
pub(crate) const WIDTH_MAX: usize = 64;

/// The cost of a state that no path reaches. Paths whose cost adds up to this are lost too. That is
/// rare, because column costs are small and all costs are reduced after each message bit.
const UNREACHABLE: u8 = u8::MAX;

/// The highest cost of a column that may flip.
pub(crate) const COST_MAX: u8 = 60;
/// The cost of a column that must not flip.
pub(crate) const NEVER: u8 = UNREACHABLE;

/// The submatrix of the code: `CODES[i]` tells which message bits are influenced by column `i` of a
/// message bit. The lowest bit stands for that message bit, the others for the next seven. There
/// are all 64 codes whose lowest and highest bits are set. They are ordered so that the first few
/// make a good code for every width.
pub(crate) const CODES: [u8; WIDTH_MAX] = codes();

const fn codes() -> [u8; WIDTH_MAX] {
    let mut codes = [0; WIDTH_MAX];
    let mut at = 0;
    while at < WIDTH_MAX {
        // Multiplying by an odd number visits all 64 values of the middle bits, in large jumps.
        let middle = (at * 27 + 50) % 64;
        codes[at] = 0x81 | (middle as u8) << 1;
        at += 1;
    }
    codes
}

/// The columns of one trellis, grouped by message bit.
pub(crate) struct Rows<'a> {
    /// Number of columns of each message bit, 1 to [`WIDTH_MAX`].
    pub widths: &'a [u8],
    /// The values of all columns, in the order of the message bits.
    pub columns: &'a [Lanes],
    /// For each column one of [`CODES`]. The columns of a message bit have different codes.
    pub codes: &'a [u8],
}

impl<'a> Rows<'a> {
    /// Returns the columns of each message bit, and their codes.
    #[inline(always)]
    fn iter(&self) -> impl Iterator<Item = (&'a [Lanes], &'a [u8])> + use<'a> {
        let mut rest = (self.columns, self.codes);
        self.widths.iter().map(move |&width| {
            let (columns, codes) = (rest.0.split_at(width.into()), rest.1.split_at(width.into()));
            rest = (columns.1, codes.1);
            (columns.0, codes.0)
        })
    }
}

/// Returns the codes of all columns. A message bit with `n` columns uses the first `n` [`CODES`].
pub(crate) fn codes_of(widths: &[u8]) -> Vec<u8> {
    widths.iter().flat_map(|&width| &CODES[..usize::from(width)]).copied().collect()
}

/// Returns the message that the low bits encode. Lane 0 is the highest bit of each word. Only the
/// lowest bit of each byte in `columns` counts.
pub(crate) fn syndrome(rows: &Rows<'_>) -> Vec<u32> {
    let mut words = Vec::with_capacity(rows.widths.len());
    Arch::new().dispatch(Spell { rows, words: &mut words });
    words
}

struct Spell<'a> {
    rows: &'a Rows<'a>,
    words: &'a mut Vec<u32>,
}

impl WithSimd for Spell<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, _: S) {
        let mut sums: Lanes = [0; LANES];
        for (row, codes) in self.rows.iter() {
            for (lows, code) in row.iter().zip(codes) {
                for lane in 0..LANES {
                    sums[lane] ^= code & (lows[lane] & 1).wrapping_neg();
                }
            }
            self.words.push(sums.iter().fold(0, |word, sum| word << 1 | u32::from(sum & 1)));
            sums.iter_mut().for_each(|sum| *sum >>= 1);
        }
    }
}

/// The working memory of the search. It can be reused for the next trellis.
pub(crate) struct Trellis {
    /// The least cost of each state.
    least: Box<[Lanes; STATES]>,
    /// For each block of columns and each state: bit `i` is set if the cheapest path to the state
    /// after column `i` flips that column.
    flips: Vec<[Lanes; STATES]>,
}

impl Default for Trellis {
    fn default() -> Self {
        Self { least: Box::new([[0; LANES]; STATES]), flips: Vec::new() }
    }
}

impl Trellis {
    /// Finds the cheapest flips whose syndrome is `wanted`, and calls `flip` with the column and
    /// the lane of each. Costs must be 1 to [`COST_MAX`], or [`NEVER`].
    ///
    /// If high costs add up, the flips can be wrong. So callers must check the syndrome afterwards.
    pub fn solve(&mut self, costs: &Rows<'_>, wanted: &[u32], flip: impl FnMut(usize, usize)) {
        let blocks = costs.widths.iter().map(|&width| usize::from(width).div_ceil(BLOCK)).sum();
        if self.flips.len() < blocks {
            self.flips.resize(blocks, [[0; LANES]; STATES]);
        }
        let (least, flips) = (&mut *self.least, &mut self.flips[..blocks]);
        #[cfg(target_arch = "x86_64")]
        if let Some(token) = pulp::x86::V3::try_new() {
            token.vectorize(Search { engine: Avx2(token), costs, wanted, least, flips });
            return self.walk_back(costs, wanted, flip);
        }
        Search { engine: Portable, costs, wanted, least, flips }.run();
        self.walk_back(costs, wanted, flip);
    }

    fn walk_back(&self, costs: &Rows<'_>, wanted: &[u32], mut flip: impl FnMut(usize, usize)) {
        let mut states: [usize; LANES] = std::array::from_fn(|lane| {
            // Every final state is allowed, because its bits lie behind the end of the message.
            (0..HALF).min_by_key(|&state| self.least[state][lane]).unwrap_or(0)
        });
        let mut first = costs.columns.len();
        let mut blocks =
            costs.widths.iter().map(|&w| usize::from(w).div_ceil(BLOCK)).sum::<usize>();
        for (&width, word) in costs.widths.iter().zip(wanted).rev() {
            for (lane, state) in states.iter_mut().enumerate() {
                let bit = word >> (LANES - 1 - lane) & 1;
                *state = (*state << 1 | bit as usize) % STATES;
            }
            let width = usize::from(width);
            first -= width;
            for begin in (0..width).step_by(BLOCK).rev() {
                blocks -= 1;
                let decisions = &self.flips[blocks];
                for (lane, state) in states.iter_mut().enumerate() {
                    let mut flipped = decisions[*state][lane];
                    while flipped != 0 {
                        let last = flipped.ilog2() as usize;
                        flip(first + begin + last, lane);
                        *state ^= usize::from(costs.codes[first + begin + last]);
                        // The decisions for earlier columns are stored with the state before this
                        // flip.
                        flipped = decisions[*state][lane] & ((1 << last) - 1);
                    }
                }
            }
        }
    }
}

/// The forward half of the search. It computes the least cost of each state after each column, and
/// records which columns were flipped on the way.
struct Search<'a, E> {
    engine: E,
    costs: &'a Rows<'a>,
    wanted: &'a [u32],
    least: &'a mut [Lanes; STATES],
    flips: &'a mut [[Lanes; STATES]],
}

impl<E: Engine> Search<'_, E> {
    /// Must be inlined, so that it is compiled for the instruction set of the caller.
    #[inline(always)]
    fn run(self) {
        let Self { engine, costs, wanted, least, flips } = self;
        *least = [[UNREACHABLE; LANES]; STATES];
        least[0] = [0; LANES];
        let mut blocks = flips.iter_mut();
        for ((row, codes), &word) in costs.iter().zip(wanted) {
            for ((block, codes), decisions) in
                row.chunks(BLOCK).zip(codes.chunks(BLOCK)).zip(&mut blocks)
            {
                pass(engine, least, decisions, block, codes);
            }
            choose(least, word);
        }
    }
}

#[cfg(target_arch = "x86_64")]
impl pulp::NullaryFnOnce for Search<'_, Avx2> {
    type Output = ();

    #[inline(always)]
    fn call(self) {
        self.run();
    }
}

/// Processes one block of columns.
#[inline(always)]
fn pass<E: Engine>(
    engine: E,
    least: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    costs: &[Lanes],
    codes: &[u8],
) {
    // Process two columns at a time, because loading the states takes longer than the arithmetic.
    let mut mark = 1;
    for (pair, codes) in costs.chunks_exact(2).zip(codes.chunks_exact(2)) {
        let codes = [codes[0], codes[1]];
        let costs = [engine.load(&pair[0]), engine.load(&pair[1])];
        let marks = [engine.splat(mark), engine.splat(mark << 1)];
        if mark == 1 {
            two_columns::<_, true>(engine, least, decisions, codes, costs, marks);
        } else {
            two_columns::<_, false>(engine, least, decisions, codes, costs, marks);
        }
        mark <<= 2;
    }
    if let (true, Some(cost)) = (costs.len() % 2 == 1, costs.last()) {
        if costs.len() == 1 {
            *decisions = [[0; LANES]; STATES];
        }
        let code = codes[costs.len() - 1];
        one_column(engine, least, decisions, code, engine.load(cost), engine.splat(mark));
    }
}

/// Processes one column. Each state is reached from itself without a flip, or from its partner with
/// a flip.
#[inline(always)]
fn one_column<E: Engine>(
    engine: E,
    least: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    code: u8,
    cost: E::Vector,
    mark: E::Vector,
) {
    let (low, high) = halves(least);
    let (low_flips, high_flips) = halves(decisions);
    // All columns have the highest bit set, so a state and its partner are in different halves.
    let partner = usize::from(code) % HALF;
    for state in 0..HALF {
        let other = (state ^ partner) % HALF;
        let (near, far) = (engine.load(&low[state]), engine.load(&high[other]));
        let (to_near, to_far) = step(engine, near, far, cost);
        engine.store(to_near, &mut low[state]);
        engine.store(to_far, &mut high[other]);
        add_mark::<_, false>(engine, &mut low_flips[state], engine.differ(to_near, near, mark));
        add_mark::<_, false>(engine, &mut high_flips[other], engine.differ(to_far, far, mark));
    }
}

/// Processes two columns at once, for groups of four states that lead only to each other. `FIRST`
/// is true for the first two columns of a block: they overwrite the old decisions.
#[inline(always)]
fn two_columns<E: Engine, const FIRST: bool>(
    engine: E,
    least: &mut [Lanes; STATES],
    decisions: &mut [Lanes; STATES],
    codes: [u8; 2],
    costs: [E::Vector; 2],
    marks: [E::Vector; 2],
) {
    let (low, high) = halves(least);
    let (low_flips, high_flips) = halves(decisions);
    let partner = usize::from(codes[0]) % HALF;
    // Each pair of states `a` and `a ^ apart` must be visited once. So the loop takes only states
    // in which the lowest set bit of `apart` is 0, by inserting a 0 there into `index`. `below`
    // masks the bits under that place, which do not move. `apart` is never 0, because the codes
    // differ.
    let apart = usize::from(codes[0] ^ codes[1]) % HALF;
    let below = (apart & apart.wrapping_neg()).wrapping_sub(1);
    for index in 0..HALF / 2 {
        let a = ((index & below) | (index & !below) << 1) % HALF;
        let (b, c, d) = ((a ^ apart) % HALF, (a ^ partner) % HALF, (a ^ apart ^ partner) % HALF);
        let (at_a, at_b) = (engine.load(&low[a]), engine.load(&low[b]));
        let (at_c, at_d) = (engine.load(&high[c]), engine.load(&high[d]));
        let (a1, c1) = step(engine, at_a, at_c, costs[0]);
        let (b1, d1) = step(engine, at_b, at_d, costs[0]);
        let (a2, d2) = step(engine, a1, d1, costs[1]);
        let (b2, c2) = step(engine, b1, c1, costs[1]);
        engine.store(a2, &mut low[a]);
        engine.store(b2, &mut low[b]);
        engine.store(c2, &mut high[c]);
        engine.store(d2, &mut high[d]);
        let marked = |before, between, after| {
            let first = engine.differ(between, before, marks[0]);
            engine.or(first, engine.differ(after, between, marks[1]))
        };
        add_mark::<_, FIRST>(engine, &mut low_flips[a], marked(at_a, a1, a2));
        add_mark::<_, FIRST>(engine, &mut low_flips[b], marked(at_b, b1, b2));
        add_mark::<_, FIRST>(engine, &mut high_flips[c], marked(at_c, c1, c2));
        add_mark::<_, FIRST>(engine, &mut high_flips[d], marked(at_d, d1, d2));
    }
}

#[inline(always)]
fn step<E: Engine>(
    engine: E,
    near: E::Vector,
    far: E::Vector,
    cost: E::Vector,
) -> (E::Vector, E::Vector) {
    (engine.min(near, engine.add(far, cost)), engine.min(far, engine.add(near, cost)))
}

#[inline(always)]
fn add_mark<E: Engine, const FIRST: bool>(engine: E, marks: &mut Lanes, mark: E::Vector) {
    let mark = if FIRST { mark } else { engine.or(engine.load(marks), mark) };
    engine.store(mark, marks);
}

#[inline(always)]
fn halves(states: &mut [Lanes; STATES]) -> (&mut [Lanes; HALF], &mut [Lanes; HALF]) {
    let (low, high) = states.split_at_mut(HALF);
    (
        low.try_into().expect("the first half has half the states"),
        high.try_into().expect("and so has the second"),
    )
}

/// Finishes a message bit. Drops the states whose lowest bit is wrong, and shifts the others down
/// by one bit. Subtracts the least cost from all costs, so that they do not grow with the message.
#[inline(always)]
fn choose(least: &mut [Lanes; STATES], word: u32) {
    let bits: Lanes = std::array::from_fn(|lane| (word >> (LANES - 1 - lane) & 1) as u8);
    let mut lowest = [UNREACHABLE; LANES];
    for state in 0..HALF {
        let (even, odd) = (least[2 * state], least[2 * state + 1]);
        for lane in 0..LANES {
            let kept = if bits[lane] == 0 { even[lane] } else { odd[lane] };
            least[state][lane] = kept;
            lowest[lane] = lowest[lane].min(kept);
        }
    }
    let (low, high) = halves(least);
    for costs in low {
        for lane in 0..LANES {
            costs[lane] -= lowest[lane];
        }
    }
    high.fill([UNREACHABLE; LANES]);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::RngExt;

    use super::*;
    use crate::imaging::testing::rng;

    /// Returns the least cost of any flips with the syndrome `wanted` in one lane. Follows the
    /// definition: column `i` of message bit `k` influences message bits `k` to `k + 7`.
    fn least_cost(rows: &Rows<'_>, wanted: &[u32], lane: usize) -> u32 {
        let mut least = vec![u32::MAX; STATES];
        least[0] = 0;
        for ((row, codes), word) in rows.iter().zip(wanted) {
            for (cost, column) in row.iter().zip(codes) {
                let before = least.clone();
                for (state, least) in least.iter_mut().enumerate() {
                    let flipped = before[state ^ usize::from(*column)];
                    *least = (*least).min(flipped.saturating_add(u32::from(cost[lane])));
                }
            }
            let bit = (word >> (31 - lane) & 1) as usize;
            for state in 0..STATES {
                least[state] = if state < HALF { least[2 * state + bit] } else { u32::MAX };
            }
        }
        least.into_iter().min().unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn the_flips_spell_the_message_at_the_least_cost(
            widths in prop::collection::vec(2..=20_u8, 1..24),
            dearest in 1..=8_u8,
            seed: u64,
        ) {
            let mut rng = rng(seed);
            let count = widths.iter().map(|&width| usize::from(width)).sum();
            let mut lanes = |max: u8| -> Vec<Lanes> {
                let mut lane = || rng.random_range(0..max);
                (0..count).map(|_| std::array::from_fn(|_| lane())).collect()
            };
            let codes = codes_of(&widths);
            let mut costs = lanes(dearest);
            costs.iter_mut().flatten().for_each(|cost| *cost += 1);
            let mut lows = lanes(2);
            let message: Vec<u32> = widths.iter().map(|_| rng.random()).collect();
            let present = syndrome(&Rows { widths: &widths, columns: &lows, codes: &codes });
            let wanted: Vec<u32> = present.iter().zip(&message).map(|(a, b)| a ^ b).collect();
            let rows = Rows { widths: &widths, columns: &costs, codes: &codes };
            let mut paid = [0_u32; LANES];
            Trellis::default().solve(&rows, &wanted, |column, lane| {
                lows[column][lane] ^= 1;
                paid[lane] += u32::from(costs[column][lane]);
            });
            prop_assert_eq!(syndrome(&Rows { widths: &widths, columns: &lows, codes: &codes }), message);
            for lane in [0, 7, 31] {
                prop_assert_eq!(paid[lane], least_cost(&rows, &wanted, lane));
            }
        }
    }

    #[test]
    fn all_machines_find_the_same_flips() {
        let mut rng = rng(5);
        let widths = [3, 64, 1, 2, 30, 9, 8, 17];
        let count = widths.iter().map(|&width| usize::from(width)).sum();
        let costs: Vec<Lanes> =
            (0..count).map(|_| [0; LANES].map(|_| rng.random_range(1..=120_u8))).collect();
        let wanted: Vec<u32> = widths.iter().map(|_| rng.random()).collect();
        let codes = codes_of(&widths);
        let rows = Rows { widths: &widths, columns: &costs, codes: &codes };
        let blocks = widths.iter().map(|&width| usize::from(width).div_ceil(BLOCK)).sum();
        let mut least = Box::new([[0; LANES]; STATES]);
        let mut flips = vec![[[0; LANES]; STATES]; blocks];
        Search {
            engine: Portable,
            costs: &rows,
            wanted: &wanted,
            least: &mut least,
            flips: &mut flips,
        }
        .run();
        let mut fastest = Trellis::default();
        fastest.solve(&rows, &wanted, |_, _| {});
        assert!(least == fastest.least && flips == fastest.flips);
    }

    /// From any state, a few flips lead to every other state, even with two columns for each
    /// message bit. So with equal costs the search finds every message, however long it is.
    #[test]
    fn two_columns_soon_lead_from_each_state_to_all_others() {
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
    fn columns_are_all_different_and_have_both_ends() {
        let distinct: std::collections::BTreeSet<u8> = CODES.into();
        assert_eq!(distinct.len(), WIDTH_MAX);
        assert!(CODES.iter().all(|column| column & 0x81 == 0x81));
    }
}
