//! Tracks recent activity, so that a node can do less background work while idle.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock::{self, Instant};

/// A flag that stays active for a fixed time after each call to [`Self::touch`]. Clones share their
/// state.
#[derive(Debug, Clone)]
pub struct ActivityFlag {
    window: Duration,
    last: Arc<Mutex<Instant>>,
    /// Counts transitions from idle to active.
    activations: watch::Sender<u64>,
}

impl ActivityFlag {
    /// Creates a tracker that starts out active.
    pub fn new(window: Duration) -> Self {
        let last = Arc::new(Mutex::new(clock::now()));
        Self { window, last, activations: watch::Sender::new(0) }
    }

    /// Records activity at the current time.
    pub fn touch(&self) {
        let now = clock::now();
        let previous = {
            let mut last = self.last.lock();
            std::mem::replace(&mut *last, now)
        };
        if now.saturating_duration_since(previous) >= self.window {
            self.activations.send_modify(|activations| *activations += 1);
        }
    }

    /// Returns true if activity was recorded within the last `window`.
    pub fn is_active(&self) -> bool {
        self.last.lock().elapsed() < self.window
    }

    /// Returns a receiver that is notified on each transition from idle to active.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.activations.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn first_touch_after_idle_period_notifies_once() {
        let activity = ActivityFlag::new(Duration::from_secs(2));
        let mut activations = activity.subscribe();
        let clone = activity.clone();
        assert!(activity.is_active());
        for _ in 0..3 {
            tokio::time::advance(Duration::from_millis(1900)).await;
            assert!(activity.is_active());
            clone.touch();
        }
        assert!(!activations.has_changed().unwrap());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(!activity.is_active());
        clone.touch();
        clone.touch();
        assert!(activity.is_active());
        assert_eq!(*activations.borrow_and_update(), 1);
    }
}
