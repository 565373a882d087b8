//! Sends small writes at a fixed rate during a fault. The longest time between their
//! acknowledgements is the pause.

use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::SUBMIT_TIMEOUT;
use stegcluster_platform::clock::{self, Instant};

use super::history::{ClientRole, History, OpKind, OpResult, Operation};
use crate::client::{Client, Server, Servers, StopSignal};
use crate::fleet::poll_until;

/// Interval between two writes. The servers take turns.
const WRITE_INTERVAL: Duration = Duration::from_millis(4);
/// Maximum number of in-flight writes per server. More would pile up during the pause, and then
/// delay other clients. On a slow machine, they would also slow the failover that they measure.
const WRITERS: usize = 2;
/// Writes succeed for this long before the fault, to warm up the connections.
const LEAD_IN: Duration = Duration::from_millis(50);
/// How long the fault waits for the first successful write.
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between writes to the partitioned old leader.
const ISOLATED_WRITE_INTERVAL: Duration = Duration::from_millis(40);
const ISOLATED_WRITE_TIMEOUT: Duration = Duration::from_millis(200);

/// Where a probe writes.
pub(super) struct WriteProbe<'a> {
    pub client: &'a Client,
    pub history: &'a History,
    pub servers: &'a Servers,
    /// The old leader, if it is partitioned from its peers but reachable by clients. The probe also
    /// writes to this node, to check that its acknowledged writes are not lost.
    pub isolated: Option<&'a Server>,
    pub stop: &'a StopSignal,
}

/// A write that has succeeded.
#[derive(Debug, Clone, Copy)]
struct Ack {
    sent: Instant,
    acked: Instant,
}

/// The successful writes of a probe.
#[derive(Debug, Default)]
pub(super) struct Acks(Mutex<Vec<Ack>>);

impl Acks {
    /// Waits until a write succeeds that is sent from now on. Returns false if none has by
    /// `deadline`.
    pub fn await_next(&self, deadline: Instant, stop: &StopSignal) -> bool {
        let now = clock::now();
        let is_acked = || self.0.lock().iter().any(|ack| ack.sent >= now).then_some(());
        poll_until(deadline, stop, is_acked).is_some()
    }

    /// Returns when each write was acknowledged.
    pub fn times(&self) -> Vec<Instant> {
        self.0.lock().iter().map(|ack| ack.acked).collect()
    }
}

impl WriteProbe<'_> {
    /// Writes while `fault` runs, and adds each success to `acks`.
    pub fn during<T>(&self, acks: &Acks, fault: impl FnOnce() -> T) -> T {
        let done = &StopSignal::new();
        let started = clock::now();
        let turns = (0..).take(self.servers.len());
        let schedules: Vec<Mutex<Instant>> =
            turns.map(|turn: u32| Mutex::new(started + WRITE_INTERVAL * turn)).collect();
        std::thread::scope(|scope| {
            let _guard = done.drop_guard();
            for (server, next) in self.servers.iter().zip(&schedules) {
                for _ in 0..WRITERS {
                    scope.spawn(move || self.write(server, next, acks, done));
                }
            }
            if let Some(server) = self.isolated {
                scope.spawn(move || {
                    while !done.wait(ISOLATED_WRITE_INTERVAL) {
                        self.commit(server, ISOLATED_WRITE_TIMEOUT);
                    }
                });
            }
            acks.await_next(started + FIRST_WRITE_TIMEOUT, self.stop);
            self.stop.wait(LEAD_IN);
            fault()
        })
    }

    /// Sends commits at a fixed rate. A server's writer threads share the schedule in `next`, so
    /// that a stalled write does not delay later ones.
    fn write(&self, server: &Server, next: &Mutex<Instant>, acks: &Acks, done: &StopSignal) {
        let interval = WRITE_INTERVAL * self.servers.len() as u32;
        loop {
            let due = {
                let mut next = next.lock();
                let due = (*next).max(clock::now());
                *next = due + interval;
                due
            };
            if done.wait(due.saturating_duration_since(clock::now())) {
                return;
            }
            let sent = clock::now();
            // A node without a leader holds the write for up to `SUBMIT_TIMEOUT`.
            if self.commit(server, SUBMIT_TIMEOUT) {
                acks.0.lock().push(Ack { sent, acked: clock::now() });
            }
        }
    }

    /// Writes a small record at `server`, without retries. Returns true if it was acknowledged.
    fn commit(&self, server: &Server, timeout: Duration) -> bool {
        let id = RecordId::from(clock::uuid_v7());
        self.history.announce(&id);
        let invoked = self.history.since_start(clock::now());
        let response = self.client.commit_once(server, &id, timeout);
        self.history.push(Operation {
            role: ClientRole::Probe,
            server: self.client.servers().iter().position(|known| known == server),
            kind: OpKind::Commit,
            id,
            invoked,
            completed: self.history.since_start(clock::now()),
            attempts: 1,
            result: match &response {
                Ok(record) => OpResult::Ok { digest: record.stego_sha256 },
                Err(error) => OpResult::failed(error.to_string(), error.outcome_unknown()),
            },
        });
        response.is_ok()
    }
}
