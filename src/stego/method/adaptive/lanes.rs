//! The few operations on 32 bytes at once that the search of the trellis needs.
//!
//! There are two implementations, because compiled loops over bytes are five times as slow as AVX2
//! instructions. One uses AVX2, which most x86-64 processors since 2013 have; `pulp` checks for it
//! at run time. The other works on every machine.

/// Number of trellises that run side by side.
pub(crate) const LANES: usize = 32;

/// One byte for each lane.
pub(crate) type Lanes = [u8; LANES];

/// Operations on [`Lanes`]. All work on each byte separately.
pub(super) trait Engine: Copy {
    type Vector: Copy;

    fn load(self, lanes: &Lanes) -> Self::Vector;
    fn store(self, vector: Self::Vector, lanes: &mut Lanes);
    fn splat(self, byte: u8) -> Self::Vector;
    /// Returns the sum, or 255 if it would be larger.
    fn add(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    fn min(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
    /// Returns `mark` where `a` and `b` differ, and 0 where they are equal.
    fn differ(self, a: Self::Vector, b: Self::Vector, mark: Self::Vector) -> Self::Vector;
    fn or(self, a: Self::Vector, b: Self::Vector) -> Self::Vector;
}

/// Works on every machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Portable;

impl Engine for Portable {
    type Vector = Lanes;

    #[inline(always)]
    fn load(self, lanes: &Lanes) -> Lanes {
        *lanes
    }

    #[inline(always)]
    fn store(self, vector: Lanes, lanes: &mut Lanes) {
        *lanes = vector;
    }

    #[inline(always)]
    fn splat(self, byte: u8) -> Lanes {
        [byte; LANES]
    }

    #[inline(always)]
    fn add(self, a: Lanes, b: Lanes) -> Lanes {
        std::array::from_fn(|lane| a[lane].saturating_add(b[lane]))
    }

    #[inline(always)]
    fn min(self, a: Lanes, b: Lanes) -> Lanes {
        std::array::from_fn(|lane| a[lane].min(b[lane]))
    }

    #[inline(always)]
    fn differ(self, a: Lanes, b: Lanes, mark: Lanes) -> Lanes {
        std::array::from_fn(|lane| if a[lane] == b[lane] { 0 } else { mark[lane] })
    }

    #[inline(always)]
    fn or(self, a: Lanes, b: Lanes) -> Lanes {
        std::array::from_fn(|lane| a[lane] | b[lane])
    }
}

/// Uses AVX2. The token proves that the processor has it.
#[cfg(target_arch = "x86_64")]
#[derive(Debug, Clone, Copy)]
pub(super) struct Avx2(pub pulp::x86::V3);

#[cfg(target_arch = "x86_64")]
impl Engine for Avx2 {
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
    fn differ(self, a: Self::Vector, b: Self::Vector, mark: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_andnot_si256(self.0.avx2._mm256_cmpeq_epi8(a, b), mark)
    }

    #[inline(always)]
    fn or(self, a: Self::Vector, b: Self::Vector) -> Self::Vector {
        self.0.avx2._mm256_or_si256(a, b)
    }
}
