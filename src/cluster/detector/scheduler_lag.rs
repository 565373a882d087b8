//! Measures how late this node's timers fire. A node that is starved of CPU reads responses late
//! and could falsely suspect the leader, so it adds a grace period to its probe timeout.

use std::time::Duration;

use stegcluster_platform::clock::Instant;

/// Lag up to this value is normal and adds no grace period.
const TOLERANCE: Duration = Duration::from_millis(5);
/// How long a lag sample counts. CPU starvation tends to recur.
const WINDOW: Duration = Duration::from_secs(2);
/// Lag counts twice: it delays both sending the probe and reading the response.
const GRACE_FACTOR: u32 = 2;

/// The maximum scheduler lag over a sliding window, approximated by two buckets of half a
/// [`WINDOW`] each.
#[derive(Debug, Clone, Copy)]
pub struct SchedulerLag {
    grace_max: Duration,
    current: Duration,
    previous: Duration,
    rotated_at: Instant,
}

impl SchedulerLag {
    /// Creates a tracker whose grace period never exceeds `grace_max`.
    pub fn new(grace_max: Duration, now: Instant) -> Self {
        Self { grace_max, current: Duration::ZERO, previous: Duration::ZERO, rotated_at: now }
    }

    /// Records that a timer with the deadline `due` fired at `now`.
    pub fn record(&mut self, due: Instant, now: Instant) {
        self.rotate(now);
        self.current = self.current.max(now.saturating_duration_since(due));
    }

    /// Returns the grace period to add to the probe timeout.
    pub fn grace(&mut self, now: Instant) -> Duration {
        self.rotate(now);
        let worst = self.current.max(self.previous);
        if worst <= TOLERANCE { Duration::ZERO } else { (worst * GRACE_FACTOR).min(self.grace_max) }
    }

    fn rotate(&mut self, now: Instant) {
        let half = WINDOW / 2;
        let halves = now.saturating_duration_since(self.rotated_at).as_millis() / half.as_millis();
        if halves == 0 {
            return;
        }
        self.previous = if halves == 1 { self.current } else { Duration::ZERO };
        self.current = Duration::ZERO;
        self.rotated_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_millis(500);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn small_lag_adds_no_grace() {
        let start = stegcluster_platform::clock::now();
        let mut lag = SchedulerLag::new(MAX, start);
        for tick in 1..400 {
            let due = start + ms(25 * tick);
            lag.record(due, due + ms(tick % 5));
            assert_eq!(lag.grace(due), Duration::ZERO);
        }
    }

    #[test]
    fn lag_adds_grace_until_the_window_expires() {
        let start = stegcluster_platform::clock::now();
        let mut lag = SchedulerLag::new(MAX, start);
        lag.record(start + ms(25), start + ms(65));
        assert_eq!(lag.grace(start + ms(65)), ms(80));
        // Later timers fire on time, but the lag is still in the window.
        for tick in 3..40 {
            lag.record(start + ms(25 * tick), start + ms(25 * tick));
            assert_eq!(lag.grace(start + ms(25 * tick)), ms(80), "{tick}");
        }
        for tick in 41..=120 {
            lag.record(start + ms(25 * tick), start + ms(25 * tick));
        }
        assert_eq!(lag.grace(start + ms(3000)), Duration::ZERO);
    }

    #[test]
    fn grace_is_capped() {
        let start = stegcluster_platform::clock::now();
        let mut lag = SchedulerLag::new(MAX, start);
        lag.record(start, start + ms(60_000));
        assert_eq!(lag.grace(start + ms(60_000)), MAX);
    }
}
