//! SIMD operations on 32 bytes for the Viterbi search.
//!
//! `pulp` detects AVX2 at run time; most x86-64 CPUs since 2013 have it. Elsewhere, `wide` uses the
//! vector instructions that the build's target has.

use wide::u8x32;

/// Number of trellises that run side by side.
pub(crate) const LANES: usize = 32;

/// One byte for each lane.
pub(crate) type Lanes = [u8; LANES];

/// Element-wise operations on [`Lanes`].
pub(super) trait LaneOps: Copy {
    type Vector: Copy;

    fn load(self, lanes: &Lanes) -> Self::Vector;
    fn store(self, vector: Self::Vector, lanes: &mut Lanes);
    fn splat(self, byte: u8) -> Self::Vector;
    /// Adds with saturation at 255.
    fn add(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn min(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Returns `mask` where `a` and `b` differ, and 0 where they are equal.
    fn mask_if_ne(self, a: Self::Vector, b: Self::Vector, mask: Self::Vector) -> Self::Vector;
    fn or(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
}

/// The implementation for CPUs without AVX2, and for WebAssembly.
#[derive(Debug, Clone, Copy)]
pub(super) struct PortableOps;

impl LaneOps for PortableOps {
    type Vector = u8x32;

    #[inline(always)]
    fn load(self, lanes: &Lanes) -> u8x32 {
        u8x32::from_array(*lanes)
    }

    #[inline(always)]
    fn store(self, vector: u8x32, lanes: &mut Lanes) {
        *lanes = vector.to_array();
    }

    #[inline(always)]
    fn splat(self, byte: u8) -> u8x32 {
        u8x32::splat(byte)
    }

    #[inline(always)]
    fn add(self, a: u8x32, b: u8x32) -> u8x32 {
        a.saturating_add(b)
    }

    #[inline(always)]
    fn min(self, a: u8x32, b: u8x32) -> u8x32 {
        a.min(b)
    }

    #[inline(always)]
    fn mask_if_ne(self, a: u8x32, b: u8x32, mask: u8x32) -> u8x32 {
        mask & !a.simd_eq(b)
    }

    #[inline(always)]
    fn or(self, a: u8x32, b: u8x32) -> u8x32 {
        a | b
    }
}

/// The AVX2 implementation. Its `pulp` token proves that the CPU supports AVX2.
#[cfg(target_arch = "x86_64")]
#[derive(Debug, Clone, Copy)]
pub(super) struct Avx2Ops(pub pulp::x86::V3);

#[cfg(target_arch = "x86_64")]
impl LaneOps for Avx2Ops {
    type Vector = std::arch::x86_64::__m256i;

    #[inline(always)]
    fn load(self, lanes: &Lanes) -> Self::Vector {
        pulp::cast(*lanes)
    }

    #[inline(always)]
    fn store(self, vector: Self::Vector, lanes: &mut Lanes) {
        *lanes = pulp::cast(vector);
    }

    #[inline(always)]
    fn splat(self, byte: u8) -> Self::Vector {
        self.0.avx._mm256_set1_epi8(byte.cast_signed())
    }

    #[inline(always)]
    fn add(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_adds_epu8(a, b)
    }

    #[inline(always)]
    fn min(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_min_epu8(a, b)
    }

    #[inline(always)]
    fn mask_if_ne(self, a: Self::Vector, b: Self::Vector, mask: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_andnot_si256(self.0.avx2._mm256_cmpeq_epi8(a, b), mask)
    }

    #[inline(always)]
    fn or(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_or_si256(a, b)
    }
}
