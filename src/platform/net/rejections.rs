//! Throttles the logging of rejected connections, so that attackers cannot flood the log.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{self, Instant};

/// Shortest time between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Logs at most one rejection per second, and counts the rest.
#[derive(Debug, Default)]
pub struct RejectionLog(Mutex<ThrottleState>);

#[derive(Debug, Default)]
struct ThrottleState {
    logged_at: Option<Instant>,
    /// Rejected connections since the last log line.
    suppressed: u64,
}

impl RejectionLog {
    /// Logs that the Raft port rejected `peer`, at most once per second.
    pub fn log(&self, peer: SocketAddr, cause: &dyn std::fmt::Display) {
        if let Some(suppressed) = self.count() {
            tracing::warn!(
                %peer, %cause, suppressed,
                "a connection to the Raft port was rejected"
            );
        }
    }

    /// Counts a rejection. If a log line is due, returns the number suppressed since the last line.
    pub fn count(&self) -> Option<u64> {
        let mut state = self.0.lock();
        if state.logged_at.is_some_and(|last| last.elapsed() < LOG_INTERVAL) {
            state.suppressed += 1;
            return None;
        }
        state.logged_at = Some(clock::now());
        Some(std::mem::take(&mut state.suppressed))
    }
}
