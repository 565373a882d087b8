//! Limits how often a kind of event is logged, so that a flood of events cannot flood the log.

use std::time::Duration;

use crate::clock::{self, Instant};

/// The time between two lines, once a burst is used up.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two lines in a flood that lasts. It then needs weeks to fill the log files.
const LASTING_INTERVAL: Duration = Duration::from_mins(1);
/// A flood counts as lasting after about this many lines.
const LASTING_BURST: u32 = 600;

/// Allows a burst of lines, then one a second, and in the end one a minute (twice the generic cell rate algorithm).
#[derive(Debug, Default)]
pub struct Throttle {
    /// When the whole burst is available again.
    rested_at: Option<Instant>,
    /// Likewise for [`LASTING_BURST`].
    fully_rested_at: Option<Instant>,
    /// The events since the last line.
    suppressed: u64,
}

impl Throttle {
    /// Counts an event. If it may be logged, returns how many were suppressed since the last line.
    pub fn admit(&mut self, burst: u32) -> Option<u64> {
        let now = clock::now();
        let after_line = |rested_at: Option<Instant>, interval: Duration, burst: u32| {
            let rested_at = rested_at.map_or(now, |at| at.max(now)) + interval;
            (rested_at - now <= interval * burst).then_some(rested_at)
        };
        let rested_at = after_line(self.rested_at, INTERVAL, burst);
        let fully_rested_at = after_line(self.fully_rested_at, LASTING_INTERVAL, LASTING_BURST);
        if rested_at.is_none() || fully_rested_at.is_none() {
            self.suppressed += 1;
            return None;
        }
        self.rested_at = rested_at;
        self.fully_rested_at = fully_rested_at;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn burst_is_followed_by_one_line_a_second_that_counts_the_rest() {
        let mut throttle = Throttle::default();
        let mut flood = || (0..10).filter_map(|_| throttle.admit(3)).collect::<Vec<_>>();
        assert_eq!(flood(), [0, 0, 0]);
        tokio::time::advance(INTERVAL).await;
        assert_eq!(flood(), [7]);
        tokio::time::advance(INTERVAL * 100).await;
        assert_eq!(flood(), [9, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_flood_gets_one_line_a_minute() {
        let mut throttle = Throttle::default();
        let mut lines = [0; 2];
        for second in 0..7200 {
            lines[second / 3600] += u32::from(throttle.admit(3).is_some());
            tokio::time::advance(INTERVAL).await;
        }
        assert_eq!(lines, [LASTING_BURST + 59, 60]);
    }
}
