//! A polar code (E. Arıkan, "Channel polarization", 2009) that encodes a 64-bit id and a 16-bit CRC
//! into 1,024 bits.
//!
//! Decoding uses CRC-aided successive cancellation list decoding (I. Tal, A. Vardy, "List decoding
//! of polar codes", 2015). Its input is one log-likelihood ratio (LLR) per code bit: positive for
//! 0, negative for 1.

/// Detection threshold: the maximum false positive probability ([`p_value`]).
pub(crate) const P_VALUE_MAX: f64 = 1e-8;
pub(crate) const CODE_BITS: usize = 1 << LAYERS;
const LAYERS: usize = 10;
const CRC_BITS: usize = 16;
const INFO_BITS: usize = 64 + CRC_BITS;
/// Number of paths that the list decoder keeps.
const LIST_SIZE: usize = 32;

/// Bit `i` is bit `i % 64` of word `i / 64`.
pub(crate) type CodeWord = [u64; CODE_BITS / 64];

/// Returns the symbol for bit `i` of `word`: 1 for a 0, and -1 for a 1.
#[inline]
pub(crate) fn bit_sign(word: &CodeWord, i: usize) -> f32 {
    if word[i / 64] >> (i % 64) & 1 == 0 { 1.0 } else { -1.0 }
}

pub(crate) struct PolarCode {
    /// Positions of the id and CRC bits. All other bits are frozen to 0.
    info: [u16; INFO_BITS],
    is_info: [bool; CODE_BITS],
}

impl PolarCode {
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

    /// Returns the code word of an id.
    pub fn encode(&self, id: u64) -> CodeWord {
        let bits = u128::from(id) << CRC_BITS | u128::from(crc16(id));
        let mut code = [0u64; CODE_BITS / 64];
        for (i, &position) in self.info.iter().enumerate() {
            let position = usize::from(position);
            code[position / 64] |= ((bits >> (INFO_BITS - 1 - i)) as u64 & 1) << (position % 64);
        }
        // Each butterfly stage XORs the second block of every pair into the first.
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

    /// Returns the likeliest id with a valid CRC, or `None` if no decoder path has one.
    pub fn decode(&self, llr: &[f32; CODE_BITS]) -> Option<u64> {
        let mut paths = vec![Box::new(DecoderPath::new())];
        let mut forks = Vec::with_capacity(2 * LIST_SIZE);
        for (i, &is_info) in self.is_info.iter().enumerate() {
            paths.iter_mut().for_each(|path| path.compute_llr(i, llr));
            if !is_info {
                for path in &mut paths {
                    path.metric += (-path.soft[1]).max(0.0);
                    path.decide(i, 0);
                }
                continue;
            }
            forks.clear();
            for (parent, path) in paths.iter().enumerate() {
                let soft = path.soft[1];
                forks.push(Fork { metric: path.metric + (-soft).max(0.0), parent, bit: 0 });
                forks.push(Fork { metric: path.metric + soft.max(0.0), parent, bit: 1 });
            }
            forks.sort_by(|a, b| a.metric.total_cmp(&b.metric));
            forks.truncate(LIST_SIZE);
            paths = fork(paths, &forks);
            for path in &mut paths {
                path.decide(i, path.last);
            }
        }
        paths.sort_by(|a, b| a.metric.total_cmp(&b.metric));
        paths.iter().map(|path| path.info).find_map(|info| {
            let id = (info >> CRC_BITS) as u64;
            (crc16(id) == info as u16).then_some(id)
        })
    }
}

/// One candidate path of the list decoder.
///
/// The code is a binary tree. Layer `l` has `2^l` values, stored at `2^l..2^(l + 1)`. Layer 0 is
/// the bit that is decided now. Layer [`LAYERS`] is the input: all paths share it, so it is not
/// stored here.
#[derive(Clone)]
struct DecoderPath {
    /// The LLRs of all layers.
    soft: [f32; CODE_BITS],
    /// Partial sums (XOR) of the decided bits, for left and right children.
    sums: [[u8; CODE_BITS]; 2],
    /// The id and CRC bits that are decided so far.
    info: u128,
    /// The latest of those bits.
    last: u8,
    /// The sum of the LLRs that contradict the decisions. Lower is better.
    metric: f32,
}

impl DecoderPath {
    fn new() -> Self {
        let sums = [[0; CODE_BITS]; 2];
        Self { soft: [0.0; CODE_BITS], sums, info: 0, last: 0, metric: 0.0 }
    }

    /// Computes the LLR of bit `i`. Reuses the tree layers above the lowest set bit of `i`, which
    /// are the same as for bit `i - 1`.
    fn compute_llr(&mut self, i: usize, llr: &[f32; CODE_BITS]) {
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

    /// Sets bit `i` and propagates the partial sums.
    fn decide(&mut self, i: usize, bit: u8) {
        self.sums[i & 1][1] = bit;
        for layer in 0..(i.trailing_ones() as usize).min(LAYERS - 1) {
            let half = 1 << layer;
            let side = i >> (layer + 1) & 1;
            for j in half..2 * half {
                let left = self.sums[0][j];
                let right = self.sums[1][j];
                self.sums[side][half + j] = left ^ right;
                self.sums[side][2 * half + j] = right;
            }
        }
    }
}

/// Extends a decoder path by one bit.
struct Fork {
    /// The metric of the extended path.
    metric: f32,
    /// The index of the path that is extended.
    parent: usize,
    bit: u8,
}

/// Builds the next list of decoder paths. The last fork of a path takes it, and the others copy it.
fn fork(paths: Vec<Box<DecoderPath>>, forks: &[Fork]) -> Vec<Box<DecoderPath>> {
    let mut uses = [0; LIST_SIZE];
    forks.iter().for_each(|fork| uses[fork.parent] += 1);
    let mut paths: Vec<Option<Box<DecoderPath>>> = paths.into_iter().map(Some).collect();
    forks
        .iter()
        .filter_map(|&Fork { metric, parent, bit }| {
            uses[parent] -= 1;
            let mut path =
                if uses[parent] == 0 { paths[parent].take() } else { paths[parent].clone() }?;
            path.metric = metric;
            path.last = bit;
            path.info = path.info << 1 | u128::from(bit);
            Some(path)
        })
        .collect()
}

/// Returns the CRC-16 of an id. The nonzero initial value keeps a black image from decoding to id
/// 0.
fn crc16(id: u64) -> u16 {
    (0..64).rev().fold(0x9e37, |crc: u16, i| {
        let top = crc >> 15 ^ (id >> i) as u16 & 1;
        crc << 1 ^ if top == 1 { 0x1021 } else { 0 }
    })
}

/// Correlates a code word with the LLRs. The result is in standard deviations of the noise.
pub(crate) fn correlation(word: &CodeWord, llr: &[f32; CODE_BITS]) -> f64 {
    let mut sum = 0.0;
    let mut power = 1e-9;
    for (i, &v) in llr.iter().enumerate() {
        sum += if word[i / 64] >> (i % 64) & 1 == 0 { v } else { -v };
        power += v * v;
    }
    f64::from(sum / power.sqrt())
}

/// Returns the false positive probability for the pilot and code word z-scores, with a union bound
/// over `hypotheses`.
///
/// Carriers have random phases, so the scores of an unmarked image are independent and normal.
pub(crate) fn p_value(pilots: f64, word: f64, hypotheses: f64) -> f64 {
    ((-0.5 * (pilots * pilots + word * word)).exp() / 4.0 * hypotheses).min(1.0)
}
