//! Probes the surviving nodes during a failover: polls their status, and sends open-loop writes to
//! each of them.

use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::SUBMIT_TIMEOUT;
use stegcluster_platform::clock::{self, Instant};

use super::history::History;
use super::leaders::LeaderHistory;
use super::observations::{FailoverObserver, Observations, OldLeader};
use super::target::FaultTime;
use super::workload::commit;
use crate::client::{Client, Server, StopSignal};

/// Poll interval per survivor, which is also the resolution of detection and election times. Faster
/// polling would take a tenth of a core from the nodes.
const STATUS_INTERVAL: Duration = Duration::from_millis(4);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between two writes to one survivor.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of in-flight writes per survivor.
const WRITERS: usize = 16;
/// Writes start this long before the fault, to warm up the connections.
const LEAD_IN: Duration = Duration::from_millis(50);
/// Interval between writes to the partitioned old leader.
const ISOLATED_WRITE_INTERVAL: Duration = Duration::from_millis(40);
const ISOLATED_WRITE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often to check for Ctrl-C.
const STOP_POLL: Duration = Duration::from_millis(50);

/// The state that the probe threads of one failover share.
pub(super) struct FailoverProbe<'a> {
    pub client: &'a Client,
    pub history: &'a History,
    pub leaders: &'a LeaderHistory,
    pub survivors: &'a [Server],
    /// The old leader, if it is partitioned from its peers but reachable by clients. The probe also
    /// writes to this node, to check that its acknowledged writes are not lost.
    pub isolated: Option<&'a Server>,
    pub old: &'a OldLeader,
}

impl FailoverProbe<'_> {
    /// Starts the probe threads and calls `fault` to inject the fault. Returns when the failover is
    /// complete ([`FailoverObserver::complete`]), on timeout, or when `stop` is triggered.
    pub fn run<E>(
        &self,
        timeout: Duration,
        stop: &StopSignal,
        fault: impl FnOnce() -> Result<FaultTime, E>,
    ) -> Result<(FaultTime, Observations), E> {
        let observer = FailoverObserver::new(self.old, self.survivors.len());
        let done = StopSignal::new();
        let next: Vec<Mutex<Instant>> =
            self.survivors.iter().map(|_| Mutex::new(clock::now())).collect();
        let timing = std::thread::scope(|scope| {
            let observer = &observer;
            let done = &done;
            let guard = done.drop_guard();
            for (index, (server, next)) in self.survivors.iter().zip(&next).enumerate() {
                scope.spawn(move || self.poll(index, server, observer, done));
                for _ in 0..WRITERS {
                    scope.spawn(move || self.write_to_survivor(server, next, observer, done));
                }
            }
            if let Some(server) = self.isolated {
                scope.spawn(move || self.write_to_isolated(server, observer, done));
            }
            stop.wait(LEAD_IN);
            observer.start(clock::now());
            let timing = fault()?;
            observer.record_fault(timing);
            let deadline = timing.at + timeout;
            while !stop.is_triggered() {
                let remaining = deadline.saturating_duration_since(clock::now());
                if remaining.is_zero() || observer.complete().wait(remaining.min(STOP_POLL)) {
                    break;
                }
            }
            drop(guard);
            Ok(timing)
        })?;
        Ok((timing, observer.finish()))
    }

    fn poll(
        &self,
        index: usize,
        server: &Server,
        observer: &FailoverObserver<'_>,
        done: &StopSignal,
    ) {
        loop {
            let sent = clock::now();
            if let Ok(status) = self.client.status(server, STATUS_TIMEOUT) {
                self.leaders.record_status(&status);
                observer.record_status(index, sent, clock::now(), &status);
            }
            if done.wait(STATUS_INTERVAL) {
                return;
            }
        }
    }

    /// Sends commits at a fixed rate. A survivor's writer threads share the schedule in `next`, so
    /// that a stalled write does not delay later ones.
    fn write_to_survivor(
        &self,
        server: &Server,
        next: &Mutex<Instant>,
        observer: &FailoverObserver<'_>,
        done: &StopSignal,
    ) {
        loop {
            let due = {
                let mut next = next.lock();
                let due = (*next).max(clock::now());
                *next = due + WRITE_INTERVAL;
                due
            };
            if done.wait(due.saturating_duration_since(clock::now())) {
                return;
            }
            let sent = clock::now();
            // A node without a leader holds the write for up to `SUBMIT_TIMEOUT`.
            if commit(self.client, self.history, server, SUBMIT_TIMEOUT) {
                observer.record_ack(sent, clock::now());
            }
        }
    }

    fn write_to_isolated(
        &self,
        server: &Server,
        observer: &FailoverObserver<'_>,
        done: &StopSignal,
    ) {
        while !done.wait(ISOLATED_WRITE_INTERVAL) {
            if observer.has_fault() {
                commit(self.client, self.history, server, ISOLATED_WRITE_TIMEOUT);
            }
        }
    }
}
