//! RS analysis: J. Fridrich, M. Goljan, R. Du, "Reliable detection of LSB steganography in
//! color and grayscale images", ACM Workshop on Multimedia and Security, 2001.
//!
//! The noise of a group of four neighbours `a b c d` is `|a−b| + |b−c| + |c−d|`. A group is regular
//! if flipping the two middle LSBs (mask 0 1 1 0) increases the noise, and singular if it decreases
//! it. The negative mask (0 −1 −1 0) swaps 2k − 1 with 2k instead of 2k with 2k + 1. In a clean
//! image, both masks give the same surplus of regular over singular groups. A payload reduces only
//! the first surplus.
//!
//! Let `d0` and `n0` be the surpluses of the image for the two masks, and `d1` and `n1` those
//! after all LSBs are flipped. Then `x` is the root with the smaller magnitude of
//! `2 (d1 + d0) x² + (n0 − n1 − d1 − 3 d0) x + d0 − n0 = 0`, and the rate is `x / (x − ½)`. Groups
//! do not overlap; they are taken along rows and along columns. A group counts only if all four
//! samples are usable ([`Plane::is_usable`]).

use super::plane::Plane;
use super::quadratic::{Roots, roots};

/// The number of regular groups minus the number of singular groups, under the positive mask (`d`)
/// and the negative mask (`n`), before (`0`) and after (`1`) flipping all LSBs.
#[derive(Debug, Default, Clone, Copy)]
struct RsCounts {
    d0: i64,
    n0: i64,
    d1: i64,
    n1: i64,
}

impl RsCounts {
    fn add(&mut self, group: [i32; 4]) {
        let [a, b, c, d] = group;
        let flipped = group.map(flip);
        let [p, q, r, s] = flipped;
        let base = noise(group);
        let flipped_base = noise(flipped);
        self.d0 += sign(noise([a, q, r, d]) - base);
        self.n0 += sign(noise([a, shifted_flip(b), shifted_flip(c), d]) - base);
        self.d1 += sign(noise([p, b, c, s]) - flipped_base);
        self.n1 += sign(noise([p, shifted_flip(q), shifted_flip(r), s]) - flipped_base);
    }

    fn rate(&self) -> f64 {
        let [d0, n0, d1, n1] = [self.d0, self.n0, self.d1, self.n1].map(|count| count as f64);
        let x = match roots(2.0 * (d1 + d0), n0 - n1 - d1 - 3.0 * d0, d0 - n0) {
            Roots::Real(lower, upper) if lower.abs() <= upper.abs() => lower,
            Roots::Real(_, upper) => upper,
            // At full embedding, d0 and d1 are noise around 0, which can make the roots complex.
            // Their modulus is still meaningful.
            Roots::Complex { modulus, .. } => -modulus,
        };
        // Avoid the pole at x = 0.5.
        if x == 0.5 { 1.0 } else { x / (x - 0.5) }
    }
}

/// Swaps 0 with 1, 2 with 3, and so on.
fn flip(sample: i32) -> i32 {
    sample ^ 1
}

/// Swaps −1 with 0, 1 with 2, and so on.
fn shifted_flip(sample: i32) -> i32 {
    ((sample + 1) ^ 1) - 1
}

fn noise([a, b, c, d]: [i32; 4]) -> i32 {
    (a - b).abs() + (b - c).abs() + (c - d).abs()
}

fn sign(difference: i32) -> i64 {
    i64::from(difference.signum())
}

/// Returns the estimated fraction of samples that carry a payload bit.
pub(super) fn rate(plane: &Plane) -> f64 {
    let mut counts = RsCounts::default();
    let mut add = |group: [u16; 4]| {
        if group.iter().all(|&sample| plane.is_usable(sample)) {
            counts.add(group.map(i32::from));
        }
    };
    for row in plane.rows() {
        for group in row.chunks_exact(4) {
            add([group[0], group[1], group[2], group[3]]);
        }
    }
    for y in (0..plane.height / 4).map(|group| group * 4) {
        let rows = [plane.row(y), plane.row(y + 1), plane.row(y + 2), plane.row(y + 3)];
        for x in 0..plane.width {
            add(rows.map(|row| row[x]));
        }
    }
    counts.rate()
}
