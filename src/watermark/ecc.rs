//! The error-correcting code: 64 id bits and 16 check bits become 1,024 code bits.
//!
//! It is a polar code. The reader passes how sure it is of each code bit as a log-likelihood ratio
//! (LLR): positive for 0, negative for 1, and near 0 for "don't know". The decoder follows the
//! [`PATHS`] likeliest ids at once and returns the likeliest one whose check bits are right.

/// A match counts only if its [`chance`] is below this.
pub(super) const CHANCE_MAX: f64 = 1e-8;
pub(super) const CODE_BITS: usize = 1 << LAYERS;
const LAYERS: usize = 10;
const CHECK_BITS: usize = 16;
const INFO_BITS: usize = 64 + CHECK_BITS;
/// Ids that the decoder follows at once.
const PATHS: usize = 32;

pub(super) type CodeWord = [u64; CODE_BITS / 64];

pub(super) struct Code {
    /// Positions that carry the id and its check bits. All others are 0.
    info: [u16; INFO_BITS],
    is_info: [bool; CODE_BITS],
}

impl Code {
    pub fn new() -> Self {
        let weight = |i: u16| -> f64 {
            (0..LAYERS).filter(|j| i >> j & 1 == 1).map(|j| 2f64.powf(j as f64 / 4.0)).sum()
        };
        let mut positions: Vec<u16> = (0..CODE_BITS as u16).collect();
        positions.sort_by(|&a, &b| weight(a).total_cmp(&weight(b)));
        let mut info = [0; INFO_BITS];
        info.copy_from_slice(&positions[CODE_BITS - INFO_BITS..]);
        info.sort_unstable();
        let mut is_info = [false; CODE_BITS];
        info.iter().for_each(|&i| is_info[usize::from(i)] = true);
        Self { info, is_info }
    }

    /// Returns the code word of an id. Bit `i` is bit `i % 64` of word `i / 64`.
    pub fn encode(&self, id: u64) -> CodeWord {
        let word = u128::from(id) << CHECK_BITS | u128::from(check(id));
        self.encode_bits(word)
    }

    fn encode_bits(&self, bits: u128) -> CodeWord {
        let mut code = [0u64; CODE_BITS / 64];
        for (i, &position) in self.info.iter().enumerate() {
            let position = usize::from(position);
            code[position / 64] |= ((bits >> (INFO_BITS - 1 - i)) as u64 & 1) << (position % 64);
        }
        // In each round, the first block of every pair becomes the exclusive or of both blocks.
        const LOW_HALVES: [u64; 6] = [
            0x5555_5555_5555_5555,
            0x3333_3333_3333_3333,
            0x0f0f_0f0f_0f0f_0f0f,
            0x00ff_00ff_00ff_00ff,
            0x0000_ffff_0000_ffff,
            0x0000_0000_ffff_ffff,
        ];
        for word in &mut code {
            for (layer, low) in LOW_HALVES.iter().enumerate() {
                *word ^= *word >> (1 << layer) & low;
            }
        }
        let mut half = 1;
        while half < code.len() {
            for pair in code.chunks_exact_mut(2 * half) {
                let (first, second) = pair.split_at_mut(half);
                first.iter_mut().zip(second).for_each(|(a, b)| *a ^= *b);
            }
            half *= 2;
        }
        code
    }

    /// Returns the likeliest id whose check bits are right, or `None` if all [`PATHS`] ids have
    /// wrong ones.
    pub fn decode(&self, llr: &[f32; CODE_BITS]) -> Option<u64> {
        let mut paths = vec![Box::new(Path::new())];
        let mut forks = Vec::with_capacity(2 * PATHS);
        for i in 0..CODE_BITS {
            paths.iter_mut().for_each(|path| path.compute_soft(i, llr));
            if !self.is_info[i] {
                for path in &mut paths {
                    path.cost += (-path.soft[1]).max(0.0);
                    path.decide(i, 0);
                }
                continue;
            }
            forks.clear();
            for (p, path) in paths.iter().enumerate() {
                let soft = path.soft[1];
                forks.push((path.cost + (-soft).max(0.0), p, 0u8));
                forks.push((path.cost + soft.max(0.0), p, 1u8));
            }
            forks.sort_by(|a, b| a.0.total_cmp(&b.0));
            forks.truncate(PATHS);
            paths = fork(paths, &forks);
            for path in &mut paths {
                path.decide(i, path.last);
            }
        }
        paths.sort_by(|a, b| a.cost.total_cmp(&b.cost));
        paths.iter().map(|path| path.info).find_map(|info| {
            let id = (info >> CHECK_BITS) as u64;
            (check(id) == info as u16).then_some(id)
        })
    }
}

/// One id that the decoder follows.
///
/// The code is a binary tree. Layer `l` has `2^l` values, stored at `2^l..2^(l + 1)`. Layer 0 is
/// the bit that is decided now. Layer [`LAYERS`] is the input: all paths share it, so it is not
/// stored here.
#[derive(Clone)]
struct Path {
    /// LLRs.
    soft: [f32; CODE_BITS],
    /// Exclusive or of the bits decided so far: first for the left children, then for the right
    /// ones.
    sums: [[u8; CODE_BITS]; 2],
    info: u128,
    last: u8,
    cost: f32,
}

impl Path {
    fn new() -> Self {
        let sums = [[0; CODE_BITS]; 2];
        Self { soft: [0.0; CODE_BITS], sums, info: 0, last: 0, cost: 0.0 }
    }

    /// Computes the LLR of bit `i`. Only the layers up to the lowest set bit of `i` changed.
    fn compute_soft(&mut self, i: usize, llr: &[f32; CODE_BITS]) {
        let top = if i == 0 { LAYERS } else { i.trailing_zeros() as usize + 1 };
        for layer in (0..top).rev() {
            let half = 1 << layer;
            let (target, above) = self.soft.split_at_mut(2 * half);
            let above = if layer + 1 == LAYERS { &llr[..] } else { &above[..2 * half] };
            let (a, b) = above.split_at(half);
            let target = &mut target[half..];
            if i >> layer & 1 == 1 {
                let left = &self.sums[0][half..2 * half];
                for (((t, a), b), &bit) in target.iter_mut().zip(a).zip(b).zip(left) {
                    *t = b + if bit == 1 { -a } else { *a };
                }
            } else {
                for ((t, a), b) in target.iter_mut().zip(a).zip(b) {
                    *t = a.abs().min(b.abs()).copysign(a * b);
                }
            }
        }
    }

    /// Sets bit `i`, then updates the sums that this bit completes.
    fn decide(&mut self, i: usize, bit: u8) {
        self.sums[i & 1][1] = bit;
        for layer in 0..(i.trailing_ones() as usize).min(LAYERS - 1) {
            let half = 1 << layer;
            let side = i >> (layer + 1) & 1;
            for j in half..2 * half {
                let (left, right) = (self.sums[0][j], self.sums[1][j]);
                self.sums[side][half + j] = left ^ right;
                self.sums[side][2 * half + j] = right;
            }
        }
    }
}

/// Returns one path for each fork. A fork is (cost, index of the old path, next bit).
fn fork(paths: Vec<Box<Path>>, forks: &[(f32, usize, u8)]) -> Vec<Box<Path>> {
    let mut uses = [0; PATHS];
    forks.iter().for_each(|&(_, p, _)| uses[p] += 1);
    let mut paths: Vec<Option<Box<Path>>> = paths.into_iter().map(Some).collect();
    forks
        .iter()
        .filter_map(|&(cost, p, bit)| {
            uses[p] -= 1;
            let mut path = if uses[p] == 0 { paths[p].take() } else { paths[p].clone() }?;
            (path.cost, path.last, path.info) = (cost, bit, path.info << 1 | u128::from(bit));
            Some(path)
        })
        .collect()
}

/// Returns the CRC-16 of an id. It does not start at 0, because a black picture would then decode
/// to id 0.
fn check(id: u64) -> u16 {
    (0..64).rev().fold(0x9e37, |crc: u16, i| {
        let top = crc >> 15 ^ (id >> i) as u16 & 1;
        crc << 1 ^ if top == 1 { 0x1021 } else { 0 }
    })
}

/// Returns how well a code word fits the LLRs, in standard deviations of the noise.
pub(super) fn agreement(word: &CodeWord, llr: &[f32; CODE_BITS]) -> f64 {
    let (mut sum, mut power) = (0.0, 1e-9);
    for (i, &v) in llr.iter().enumerate() {
        sum += if word[i / 64] >> (i % 64) & 1 == 0 { v } else { -v };
        power += v * v;
    }
    f64::from(sum / power.sqrt())
}

/// Returns the probability that a picture without a mark reaches these two scores, if this many
/// `hypotheses` are compared. The scores tell how well the pilots and the code word fit, in
/// standard deviations of the noise.
///
/// The key gives every wave a random phase, so the scores are independent and normally distributed.
pub(super) fn chance(pilots: f64, word: f64, hypotheses: f64) -> f64 {
    ((-0.5 * (pilots * pilots + word * word)).exp() / 4.0 * hypotheses).min(1.0)
}
