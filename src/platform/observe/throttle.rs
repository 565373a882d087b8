//! Limits how often a kind of event is logged, so that a flood of events cannot flood the log.

use std::time::Duration;

use crate::clock::{self, Instant};

/// The time between two lines, once a burst is used up.
const INTERVAL: Duration = Duration::from_secs(1);

/// Allows a burst of lines, and then one a second (the generic cell rate algorithm).
#[derive(Debug, Default)]
pub struct Throttle {
    /// When the whole burst is available again.
    rested_at: Option<Instant>,
    /// The events since the last line.
    suppressed: u64,
}

impl Throttle {
    /// Counts an event. If it may be logged, returns how many were suppressed since the last line.
    pub fn admit(&mut self, burst: u32) -> Option<u64> {
        let now = clock::now();
        let rested_at = self.rested_at.map_or(now, |at| at.max(now)) + INTERVAL;
        if rested_at - now > INTERVAL * burst {
            self.suppressed += 1;
            return None;
        }
        self.rested_at = Some(rested_at);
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
}
