//! Limits the CPU time of one input. `make fuzz` also limits the memory, and stops an endless loop.
//!
//! The limits allow for the fuzzer's instrumentation, which makes code about ten times as slow.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// For parsing metadata, or decoding a JPEG's luma.
pub const PARSE_CPU_MAX: Duration = Duration::from_secs(3);
/// For decoding an image in any format.
pub const DECODE_CPU_MAX: Duration = Duration::from_secs(10);
/// For marking or tracing an image.
pub const WATERMARK_CPU_MAX: Duration = Duration::from_secs(60);

/// Runs `check`, and panics if it took more than `cpu_max` of this process's CPU time.
pub fn within(cpu_max: Duration, check: impl FnOnce()) {
    let now = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let start = now();
    check();
    let spent = now().saturating_sub(start);
    assert!(spent <= cpu_max, "the input took {spent:?} of CPU time; the limit is {cpu_max:?}");
}
