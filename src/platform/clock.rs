//! Wall time, monotonic time and new ids. Only this module reads the wall clock or generates UUIDs.
//!
//! In a simulation, time comes from tokio's paused clock and starts at a fixed epoch, and ids come
//! from a counter. So one seed always gives the same run.

use std::time::Duration;

#[cfg(feature = "simulation")]
pub(crate) use imp::reset;
pub use imp::{steady, unix_ms, uuid_v4, uuid_v7};

/// A point in monotonic time. In a simulation it is simulated time.
pub type Instant = tokio::time::Instant;

/// Returns the current monotonic time.
pub fn now() -> Instant {
    Instant::now()
}

/// Returns `duration` in milliseconds, the unit of all reports.
pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(not(feature = "simulation"))]
mod imp {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use rustix::time::{ClockId, clock_gettime};
    use uuid::Uuid;

    #[cfg(target_os = "linux")]
    const STEADY_CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    const STEADY_CLOCK: ClockId = ClockId::Monotonic;

    /// Returns the time on a clock that does not jump. Unlike [`now`](super::now), it also runs
    /// while a laptop sleeps. Its zero is arbitrary.
    pub fn steady() -> Duration {
        Duration::try_from(clock_gettime(STEADY_CLOCK)).unwrap_or_default()
    }

    /// Returns the wall time in milliseconds since the Unix epoch.
    #[allow(clippy::disallowed_methods, reason = "the one reader of the wall clock")]
    pub fn unix_ms() -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_millis() as u64)
    }

    /// Returns a random id (UUIDv4).
    pub fn uuid_v4() -> Uuid {
        Uuid::new_v4()
    }

    /// Returns a new time-ordered id (UUIDv7, RFC 9562 section 5.7).
    pub fn uuid_v7() -> Uuid {
        Uuid::now_v7()
    }
}

#[cfg(feature = "simulation")]
mod imp {
    use std::cell::Cell;

    use uuid::Uuid;

    /// 2024-01-01T00:00:00Z, where every simulation begins.
    const EPOCH_MS: u64 = 1_704_067_200_000;

    thread_local! {
        static START: Cell<Option<super::Instant>> = const { Cell::new(None) };
        static COUNTER: Cell<u128> = const { Cell::new(0) };
    }

    /// Starts a new simulation: resets the clock to `EPOCH_MS`, and the id counter to 0.
    pub(crate) fn reset() {
        START.set(None);
        COUNTER.set(0);
    }

    /// Returns simulated time on a clock that does not jump. Its zero is arbitrary.
    pub fn steady() -> std::time::Duration {
        let now = super::now();
        let start = START.get().unwrap_or(now);
        START.set(Some(start));
        now - start
    }

    /// Returns the current host's simulated wall time, in milliseconds since the Unix epoch.
    pub fn unix_ms() -> u64 {
        let ms = EPOCH_MS + steady().as_millis() as u64;
        ms.saturating_add_signed(crate::sim::process::clock_ahead_ms())
    }

    /// Returns a new id that is the same in each run with the same seed.
    pub fn uuid_v4() -> Uuid {
        COUNTER.set(COUNTER.get() + 1);
        Uuid::from_u128(COUNTER.get())
    }

    /// Returns a new time-ordered id that is the same in each run with the same seed.
    pub fn uuid_v7() -> Uuid {
        Uuid::from_u128((u128::from(unix_ms()) << 80) | uuid_v4().as_u128())
    }
}
