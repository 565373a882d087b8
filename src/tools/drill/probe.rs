//! Watches the survivors, the nodes that the fault does not hit, from just before the fault. Polls
//! their statuses, and sends new writes to each of them at a steady rate, without waiting for the
//! answers to earlier writes.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::history::History;
use super::leaders::Leaders;
use super::observations::{Board, Old, Seen};
use super::target::Timing;
use super::workload::commit;
use crate::clock::{self, Instant};
use crate::limits::SUBMIT_MAX;
use crate::tools::client::{Client, Server, Stop};

/// Pause between two status requests to one survivor. The drill notices detection and election up
/// to this much too late. More frequent requests would take a tenth of a core from the nodes that
/// are measured.
const STATUS_EVERY: Duration = Duration::from_millis(4);
const STATUS_WITHIN: Duration = Duration::from_millis(500);
/// Interval between two writes to one survivor.
const WRITE_EVERY: Duration = Duration::from_millis(5);
/// At most this many writes wait for an answer from one survivor. If all of them wait, no more are
/// sent until one is answered.
const WRITERS: usize = 16;
/// Writes begin this long before the fault, so that the connections are already open, as they are
/// for a real client.
const LEAD_IN: Duration = Duration::from_millis(50);
/// Pause between two writes to the old leader while it is cut off, and the timeout of each write.
const TEMPT_EVERY: Duration = Duration::from_millis(40);
const TEMPT_MAX: Duration = Duration::from_millis(200);
/// How often to check for Ctrl-C.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The nodes to watch, and the data that the watching threads share.
pub(super) struct Watch<'a> {
    pub client: &'a Client,
    pub history: &'a History,
    pub leaders: &'a Leaders,
    pub survivors: &'a [Server],
    /// The old leader, if it is cut off but still reachable for clients. The drill also sends
    /// writes to it. If it acknowledges one, the record is checked like any other.
    pub cut_off: Option<&'a Server>,
    pub old: &'a Old,
}

impl Watch<'_> {
    /// Watches until the failover is complete ([`Board::complete`]), `within` is over or `stop`
    /// trips. Calls `fault` once, when all threads run. `fault` causes the fault, and returns its
    /// time.
    pub fn run<E>(
        &self,
        within: Duration,
        stop: &Stop,
        fault: impl FnOnce() -> Result<Timing, E>,
    ) -> Result<(Timing, Seen), E> {
        let (board, done) = (Board::new(self.old, self.survivors.len()), Stop::new());
        let next: Vec<Mutex<Instant>> =
            self.survivors.iter().map(|_| Mutex::new(clock::now())).collect();
        let timing = std::thread::scope(|scope| {
            let (board, done) = (&board, &done);
            let guard = done.trip_on_drop();
            for (number, (server, next)) in self.survivors.iter().zip(&next).enumerate() {
                scope.spawn(move || self.poll(number, server, board, done));
                for _ in 0..WRITERS {
                    scope.spawn(move || self.offer(server, next, board, done));
                }
            }
            if let Some(server) = self.cut_off {
                scope.spawn(move || self.tempt(server, board, done));
            }
            stop.wait(LEAD_IN);
            board.begin(clock::now());
            let timing = fault()?;
            board.happened(timing);
            let until = timing.at + within;
            while !stop.is_tripped() {
                let left = until.saturating_duration_since(clock::now());
                if left.is_zero() || board.complete().wait(left.min(LOOK_EVERY)) {
                    break;
                }
            }
            drop(guard);
            Ok(timing)
        })?;
        Ok((timing, board.seen()))
    }

    fn poll(&self, number: usize, server: &Server, board: &Board<'_>, done: &Stop) {
        loop {
            let asked = clock::now();
            if let Ok(status) = self.client.status(server, STATUS_WITHIN) {
                self.leaders.said(&status);
                board.said(number, asked, clock::now(), &status);
            }
            if done.wait(STATUS_EVERY) {
                return;
            }
        }
    }

    /// Sends new small writes. All writer threads of a survivor share one schedule in `next`, so
    /// that a write without an answer does not delay the next one.
    fn offer(&self, server: &Server, next: &Mutex<Instant>, board: &Board<'_>, done: &Stop) {
        loop {
            let due = {
                let mut next = next.lock().unwrap_or_else(PoisonError::into_inner);
                let due = (*next).max(clock::now());
                *next = due + WRITE_EVERY;
                due
            };
            if done.wait(due.saturating_duration_since(clock::now())) {
                return;
            }
            let offered = clock::now();
            // A node without a leader keeps the write until there is a leader, and refuses it after
            // `SUBMIT_MAX`.
            if self.write(server, SUBMIT_MAX) {
                board.acked(offered, clock::now());
            }
        }
    }

    fn tempt(&self, server: &Server, board: &Board<'_>, done: &Stop) {
        while !done.wait(TEMPT_EVERY) {
            if board.has_happened() {
                self.write(server, TEMPT_MAX);
            }
        }
    }

    /// Returns true if the write was acknowledged.
    fn write(&self, server: &Server, within: Duration) -> bool {
        let number = self.client.servers().iter().position(|known| known == server);
        commit(self.client, self.history, number, server, within).is_some()
    }
}
