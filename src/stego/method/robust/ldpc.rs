//! An irregular repeat-accumulate code of rate 2/5 (Jin, Khandekar, McEliece 2000), with the
//! degrees that DVB-S2 uses at this rate.
//!
//! Unlike the watermark's polar code, it exists for every length, so no carrier is wasted on
//! padding.

use stegcluster_imaging::cancel::checkpoint;

use crate::payload::keys::Keystream;

/// The length of the code word for one byte.
pub(super) const CODE_BITS_PER_BYTE: usize = 20;
/// The data bits of a parity check. It also has its own parity bit and the previous one.
const CHECK_INPUTS: usize = 4;
/// Every data bit enters the checks in each of these rounds.
const ROUNDS: usize = 3;
/// Every third data bit enters this often in each round.
const HEAVY_REPEATS: usize = 4;
const ITERATIONS_MAX: usize = 80;
/// Keeps the messages of the decoder finite.
const CERTAINTY_MAX: f64 = 0.999_999;

/// The code for data of one length. A code word is the data bits, and then the parity bits.
pub(super) struct Code {
    data_bits: usize,
    checks: Vec<[u32; CHECK_INPUTS]>,
}

/// The result of [`Code::decode`].
pub(super) struct Decoded {
    /// `None` unless all parity checks hold.
    pub data: Option<Vec<u8>>,
    /// For each code bit, from 1 (certainly 0) to -1 (certainly 1).
    pub beliefs: Vec<f32>,
}

impl Code {
    /// Draws the parity checks for `bytes` bytes of data.
    pub fn new(bytes: usize, keystream: &mut Keystream) -> Self {
        let data_bits = 8 * bytes;
        let is_heavy = |bit: &u32| bit.is_multiple_of(3);
        let repeated =
            |bit| std::iter::repeat_n(bit, if is_heavy(&bit) { HEAVY_REPEATS } else { 1 });
        // If the bits are no multiple of three, the last heavy bit loses some repeats.
        let mut round: Vec<u32> = (0..data_bits as u32).rev().flat_map(repeated).collect();
        round.truncate(2 * data_bits);
        let mut checks = Vec::new();
        for _ in 0..ROUNDS {
            let count = round.len();
            keystream.shuffle(&mut round, count);
            checks.extend_from_slice(round.as_chunks().0);
        }
        Self { data_bits, checks }
    }

    /// Returns the code word of `data`.
    pub fn encode(&self, data: &[u8]) -> Vec<bool> {
        let bit = |i: usize| data[i / 8] >> (7 - i % 8) & 1 == 1;
        let mut word: Vec<bool> = (0..self.data_bits).map(bit).collect();
        let mut parity = false;
        for inputs in &self.checks {
            parity = inputs.iter().fold(parity, |sum, &input| sum ^ word[input as usize]);
            word.push(parity);
        }
        word
    }

    /// Decodes one log-likelihood ratio per code bit, positive for 0, by layered belief
    /// propagation. It works on the ratios themselves, which needs no logarithm.
    pub fn decode(&self, llrs: &[f32]) -> Decoded {
        const DEGREE: usize = CHECK_INPUTS + 2;
        let mut ratios: Vec<f64> = llrs.iter().map(|&llr| f64::from(llr).exp()).collect();
        // The first check has no previous parity bit. It gets one that is known to be 0.
        let zero_bit = ratios.len();
        ratios.push(0.0);
        let bits_of = |check: usize| {
            let [a, b, c, d] = self.checks[check].map(|input| input as usize);
            let parity = self.data_bits + check;
            [a, b, c, d, parity, if check == 0 { zero_bit } else { parity - 1 }]
        };
        let mut messages = vec![[1.0; DEGREE]; self.checks.len()];
        let mut is_valid = false;
        for _ in 0..ITERATIONS_MAX {
            checkpoint();
            ratios[zero_bit] = 1e30;
            for (check, messages) in messages.iter_mut().enumerate() {
                update_check(bits_of(check), messages, &mut ratios);
            }
            let holds =
                |check| !bits_of(check).iter().fold(false, |sum, &i| sum ^ (ratios[i] < 1.0));
            is_valid = (0..self.checks.len()).all(holds);
            if is_valid {
                break;
            }
        }
        let byte = |bits: &[f64]| bits.iter().fold(0, |byte, &it| byte << 1 | u8::from(it < 1.0));
        Decoded {
            data: is_valid.then(|| ratios[..self.data_bits].chunks(8).map(byte).collect()),
            beliefs: ratios[..zero_bit].iter().map(|it| ((it - 1.0) / (it + 1.0)) as f32).collect(),
        }
    }
}

/// Replaces the `messages` of one parity check to its `bits`, and updates their likelihood
/// `ratios`.
#[inline]
fn update_check<const N: usize>(bits: [usize; N], messages: &mut [f64; N], ratios: &mut [f64]) {
    let mut beliefs = [0.0; N];
    let mut before = [0.0; N];
    let mut product = CERTAINTY_MAX;
    for i in 0..N {
        beliefs[i] = (ratios[bits[i]] - messages[i]) / (ratios[bits[i]] + messages[i]);
        before[i] = product;
        product *= beliefs[i];
    }
    let mut after = 1.0;
    for i in (0..N).rev() {
        let others = before[i] * after;
        let message = (1.0 + others) / (1.0 - others);
        ratios[bits[i]] *= message / messages[i];
        messages[i] = message;
        after *= beliefs[i];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::keys::MasterKey;

    /// Returns how many of 20 words survive Gaussian noise at this Eb/N0.
    fn successes(bytes: usize, eb_n0_db: f32) -> usize {
        let mut random = Keystream::new(&MasterKey::well_known().expand(b"test", b""));
        let variance = 1.25 / 10_f32.powf(eb_n0_db / 10.0);
        let survives = |_: &usize| {
            let code = Code::new(bytes, &mut random);
            let data: Vec<u8> = (0..bytes).map(|_| random.next() as u8).collect();
            let word = code.encode(&data);
            assert_eq!(word.len(), bytes * CODE_BITS_PER_BYTE);
            let receive = |&bit: &bool| {
                let normal = (0..12).map(|_| random.next_fraction()).sum::<f32>() - 6.0;
                2.0 * (if bit { -1.0 } else { 1.0 } + normal * variance.sqrt()) / variance
            };
            code.decode(&word.iter().map(receive).collect::<Vec<_>>()).data == Some(data)
        };
        (0..20).filter(survives).count()
    }

    /// Shannon's limit for this rate is -0.24 dB.
    #[test]
    fn decodes_close_to_the_capacity() {
        assert_eq!(successes(1040, 0.8), 20);
        assert_eq!(successes(272, 1.3), 20);
        assert_eq!(successes(9, 6.0), 20);
        assert_eq!(successes(272, -1.0), 0);
    }
}
