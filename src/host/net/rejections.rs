//! Limits how often the log reports rejected connections, so that strangers cannot flood it.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::clock::{self, Instant};

/// Shortest time between two log lines.
const EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Refusals(Mutex<Told>);

#[derive(Debug, Default)]
struct Told {
    last: Option<Instant>,
    /// Rejected connections since the last log line.
    untold: u64,
}

impl Refusals {
    /// Logs that `peer` was rejected at the Raft port, unless there was such a line within the last
    /// second.
    pub fn tell(&self, peer: SocketAddr, cause: &dyn std::fmt::Display) {
        if let Some(untold) = self.count() {
            tracing::warn!(
                %peer, %cause, others_meanwhile = untold,
                "a connection to the Raft port was refused"
            );
        }
    }

    /// Counts a rejected connection. If it is time for a log line, returns how many connections
    /// were rejected since the last one.
    pub fn count(&self) -> Option<u64> {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if told.last.is_some_and(|last| last.elapsed() < EVERY) {
            told.untold += 1;
            return None;
        }
        told.last = Some(clock::now());
        Some(std::mem::take(&mut told.untold))
    }
}
