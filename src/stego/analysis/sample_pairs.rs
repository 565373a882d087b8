//! Sample pair analysis: S. Dumitrescu, X. Wu, Z. Wang, "Detection of LSB steganography
//! via sample pair analysis", IEEE Transactions on Signal Processing 51 (7), 2003.
//!
//! Take neighbours `(u, v)`, one even and one odd. In an image without a payload, the even one is
//! the larger as often as the odd one. Overwriting LSBs moves pairs between these classes:
//!
//! - `X`: `v` is even and `u < v`, or `v` is odd and `u > v`;
//! - `Y`: `v` is even and `u > v`, or `v` is odd and `u < v`. `W` is the part of `Y` in which the
//!   two differ only in the LSB;
//! - `Z`: `u = v`.
//!
//! How many pairs move depends only on the rate `p`. Before the payload was written, `|X| = |Y|`.
//! So afterwards `½ (|W| + |Z|) p² + (2 |X| − |P|) p + |Y| − |X| = 0`, where `P` is the set of all
//! pairs. The lower root is the estimate. This is the paper's equation with all its trace multisets
//! summed. The pairs are all neighbours in rows and in columns whose samples are usable
//! ([`Plane::is_usable`]).

use super::plane::Plane;
use super::quadratic::lower_root;

#[derive(Debug, Default, Clone, Copy)]
struct PairCounts {
    pairs: u64,
    x: u64,
    y: u64,
    /// `|W| + |Z|`: pairs that are equal except perhaps for the LSB.
    close: u64,
}

impl PairCounts {
    fn add(&mut self, plane: &Plane, us: &[u16], vs: &[u16]) {
        // 32-bit counters are faster, and cannot overflow within one row.
        let mut pairs = 0_u32;
        let mut x = 0_u32;
        let mut y = 0_u32;
        let mut close = 0_u32;
        for (&u, &v) in us.iter().zip(vs) {
            let odd = v & 1 == 1;
            let usable = plane.is_usable(u) & plane.is_usable(v);
            pairs += u32::from(usable);
            x += u32::from(usable & ((u < v) & !odd | (u > v) & odd));
            y += u32::from(usable & ((u > v) & !odd | (u < v) & odd));
            close += u32::from(usable & (u >> 1 == v >> 1));
        }
        self.pairs += u64::from(pairs);
        self.x += u64::from(x);
        self.y += u64::from(y);
        self.close += u64::from(close);
    }

    fn rate(&self) -> f64 {
        let [pairs, x, y, close] =
            [self.pairs, self.x, self.y, self.close].map(|count| count as f64);
        lower_root(close / 2.0, 2.0 * x - pairs, y - x)
    }
}

/// Returns the estimated fraction of samples that carry a payload bit.
pub(super) fn rate(plane: &Plane) -> f64 {
    let mut counts = PairCounts::default();
    for row in plane.rows() {
        counts.add(plane, &row[..row.len() - 1], &row[1..]);
    }
    for y in 1..plane.height {
        counts.add(plane, plane.row(y - 1), plane.row(y));
    }
    counts.rate()
}
