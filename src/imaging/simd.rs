//! Selects vector instructions at run time.

/// Runs `work` with this CPU's SIMD features enabled. Only code inlined into `work` benefits, so
/// mark a long closure with `#[inline(always)]`. The results are the same on all CPUs.
#[inline(always)]
pub fn vectorised<T>(work: impl FnOnce() -> T) -> T {
    pulp::Arch::new().dispatch(work)
}

/// Rounds to the nearest integer, in a way that vectorises. Requires a magnitude below 2^22.
#[inline(always)]
pub fn round_to_i32(value: f32) -> i32 {
    const SHIFT: f32 = 12_582_912.0;
    ((value + SHIFT).to_bits() as i32).wrapping_sub(SHIFT.to_bits() as i32)
}
