//! Throttles the logging of rejected connections, so that attackers cannot flood the log.

use std::net::SocketAddr;

use parking_lot::Mutex;

use crate::observe::throttle::Throttle;

/// Logs at most one rejection per second, and counts the rest.
#[derive(Debug, Default)]
pub struct RejectionLog(Mutex<Throttle>);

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
        self.0.lock().admit(1)
    }
}
