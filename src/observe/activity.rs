//! Remembers whether something happened recently. Used for work that a node does less often while
//! nobody needs it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::clock::{self, Instant};

/// The last time of one kind of event, and how long it counts as recent. Clones share their state.
#[derive(Debug, Clone)]
pub struct Recent {
    within: Duration,
    last: Arc<Mutex<Instant>>,
    /// Counts the events that came after a pause of at least `within`.
    begun: watch::Sender<u64>,
}

impl Recent {
    /// Starts as if an event had just happened.
    pub fn new(within: Duration) -> Self {
        Self { within, last: Arc::new(Mutex::new(clock::now())), begun: watch::Sender::new(0) }
    }

    /// Notes that the event happened now.
    pub fn note(&self) {
        let now = clock::now();
        let before = {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *last, now)
        };
        if now.saturating_duration_since(before) >= self.within {
            self.begun.send_modify(|begun| *begun += 1);
        }
    }

    /// Returns true if the event happened within the configured time.
    pub fn is(&self) -> bool {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).elapsed() < self.within
    }

    /// Returns a receiver that is notified whenever an event ends a pause.
    pub fn beginnings(&self) -> watch::Receiver<u64> {
        self.begun.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn first_event_after_a_pause_is_notified_once() {
        let recent = Recent::new(Duration::from_secs(2));
        let mut beginnings = recent.beginnings();
        let noted = recent.clone();
        assert!(recent.is());
        for _ in 0..3 {
            tokio::time::advance(Duration::from_millis(1900)).await;
            assert!(recent.is());
            noted.note();
        }
        assert!(!beginnings.has_changed().unwrap());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(!recent.is());
        noted.note();
        noted.note();
        assert!(recent.is());
        assert_eq!(*beginnings.borrow_and_update(), 1);
    }
}
