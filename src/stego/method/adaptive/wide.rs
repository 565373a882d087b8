//! A Viterbi search with 16-bit path weights.
//!
//! The 8-bit search of `trellis` clamps costs at about 8 times that of a typical change. It cannot
//! tell a weak texture from a clear sky, which costs hundreds of times more, and changes both.
//! Here a cost is stored as a level, a floating-point number of 7 bits.

use stegcluster_imaging::simd::vectorised;

use super::lanes::{LANES, Lanes};
use super::trellis::{BLOCK, HALF, STATES, Trellis, TrellisRows, WET};

/// One path weight for each lane.
type Weights = [u16; LANES];

/// The weight of an unreachable state, and the cost of a wet column.
const UNREACHABLE: u16 = u16::MAX;
/// The highest cost. A path can have four such flips more than the best one before it is dropped.
const COST_MAX: u32 = (1 << 14) - 1;
/// Neighbouring levels differ by at most an eighth.
const MANTISSA_BITS: u32 = 3;

/// Returns the level of `cost`, from 1 to 95. A higher cost never has a lower level.
#[inline(always)]
pub(super) fn level(cost: u32) -> u8 {
    let cost = cost.clamp(1, COST_MAX);
    let exponent = cost.ilog2().saturating_sub(MANTISSA_BITS);
    ((exponent << MANTISSA_BITS) + (cost >> exponent)) as u8
}

/// Returns the middle of the costs that have this [`level`], or [`UNREACHABLE`] for [`WET`].
#[inline(always)]
fn cost(level: u8) -> u16 {
    if level == WET {
        return UNREACHABLE;
    }
    let exponent = (level >> MANTISSA_BITS).saturating_sub(1);
    let mantissa = u16::from(level - (exponent << MANTISSA_BITS));
    (mantissa << exponent) + (1 << exponent) / 2
}

impl Trellis {
    /// Like [`Self::solve`], but each cost is a [`level`] or [`WET`].
    pub fn solve_wide(
        &mut self,
        levels: &TrellisRows<'_>,
        target: &[u32],
        flip: impl FnMut(usize, usize),
    ) {
        let mut weights = Box::new([[UNREACHABLE; LANES]; STATES]);
        weights[0] = [0; LANES];
        let mut blocks = self.decisions(levels).iter_mut();
        vectorised(
            #[inline(always)]
            || {
                for ((row, codes), &word) in levels.iter().zip(target) {
                    let row = row.chunks(BLOCK).zip(codes.chunks(BLOCK));
                    for ((columns, codes), decisions) in row.zip(&mut blocks) {
                        decisions.fill([0; LANES]);
                        for (index, (column, &code)) in columns.iter().zip(codes).enumerate() {
                            add_column(&mut weights, decisions, code, column, 1 << index);
                        }
                    }
                    prune(&mut weights, word);
                }
            },
        );
        let cheapest = |lane| (0..HALF).min_by_key(|&state| weights[state][lane]).unwrap_or(0);
        self.backtrack(std::array::from_fn(cheapest), levels, target, flip);
    }
}

/// Processes one column, and sets `mask` in the decision of each state that is reached by a flip.
#[inline(always)]
fn add_column(
    weights: &mut [Weights; STATES],
    decisions: &mut [Lanes; STATES],
    code: u8,
    levels: &Lanes,
    mask: u8,
) {
    let mut costs = [0; LANES];
    costs.iter_mut().zip(levels).for_each(|(to, &level)| *to = cost(level));
    // Every code has its highest bit set, so this visits each pair of states once.
    for low in 0..HALF {
        let high = low ^ usize::from(code);
        let low_weights = weights[low];
        let high_weights = weights[high];
        weights[low] = cheaper(&low_weights, &high_weights, &costs, &mut decisions[low], mask);
        weights[high] = cheaper(&high_weights, &low_weights, &costs, &mut decisions[high], mask);
    }
}

/// Returns the lower of `kept` and `flipped + costs`. Sets `mask` in `decisions` for the latter.
#[inline(always)]
fn cheaper(
    kept: &Weights,
    flipped: &Weights,
    costs: &Weights,
    decisions: &mut Lanes,
    mask: u8,
) -> Weights {
    let mut result = [0; LANES];
    for lane in 0..LANES {
        result[lane] = kept[lane].min(flipped[lane].saturating_add(costs[lane]));
        decisions[lane] |= if result[lane] == kept[lane] { 0 } else { mask };
    }
    result
}

/// Finishes a message bit, like `prune` in `trellis`. An unreachable state stays unreachable.
#[inline(always)]
fn prune(weights: &mut [Weights; STATES], word: u32) {
    let bits: Weights = std::array::from_fn(|lane| (word >> (LANES - 1 - lane) & 1) as u16);
    let mut min = [UNREACHABLE; LANES];
    for state in 0..HALF {
        let even = weights[2 * state];
        let odd = weights[2 * state + 1];
        for lane in 0..LANES {
            weights[state][lane] = if bits[lane] == 0 { even[lane] } else { odd[lane] };
            min[lane] = min[lane].min(weights[state][lane]);
        }
    }
    let (low, high) = weights.split_at_mut(HALF);
    for state in low {
        for (weight, min) in state.iter_mut().zip(min) {
            *weight = if *weight == UNREACHABLE { UNREACHABLE } else { weight.wrapping_sub(min) };
        }
    }
    high.fill([UNREACHABLE; LANES]);
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use stegcluster_fixtures::images::rng;

    use super::super::trellis::tests::min_cost;
    use super::super::trellis::{column_codes, syndrome};
    use super::*;

    #[test]
    fn levels_keep_the_order_and_about_the_size_of_costs() {
        for exact in 1..=COST_MAX {
            assert!(level(exact) <= level(exact + 1));
            assert!(u32::from(cost(level(exact))).abs_diff(exact) <= exact / 16, "{exact}");
        }
    }

    #[test]
    fn flips_encode_the_message_at_minimum_cost() {
        let mut rng = rng(3);
        let widths: Vec<u8> = [2, 64, 3, 9, 8, 2, 2, 4, 17, 2, 3, 2].repeat(2);
        let codes = column_codes(&widths);
        let mut column = |_| std::array::from_fn(|_| rng.random_range(1..=level(COST_MAX / 4)));
        let levels: Vec<Lanes> = (0..codes.len()).map(&mut column).collect();
        let target: Vec<u32> = widths.iter().map(|_| rng.random()).collect();
        let rows = TrellisRows { widths: &widths, columns: &levels, codes: &codes };
        let mut flipped = vec![[0; LANES]; codes.len()];
        let mut total = [0; LANES];
        Trellis::default().solve_wide(&rows, &target, |column, lane| {
            flipped[column][lane] = 1;
            total[lane] += u32::from(cost(levels[column][lane]));
        });
        assert_eq!(syndrome(&TrellisRows { columns: &flipped, ..rows }), target);
        for (lane, total) in total.into_iter().enumerate() {
            assert_eq!(total, min_cost(&rows, &target, lane, |level| cost(level).into()));
        }
    }
}
