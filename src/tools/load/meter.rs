//! Counts the results of all clients of a load, second by second.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;

use super::histogram::Latencies;
use super::mix::Mode;
use super::request::Done;
use super::timeline::{Second, Timeline};
use crate::clock::{self, Instant};

/// How many different failures are listed. The rest are only counted.
const FAILURES_KEPT_MAX: usize = 8;
/// The timeline has at most this many seconds: a day. Later seconds count only in the totals.
const TIMELINE_MAX: usize = 24 * 3600;
/// Length of the slices that the chart of a short run shows instead of seconds. There are at most
/// [`SLICES_MAX`] of them: two minutes.
const SLICE: Duration = Duration::from_millis(100);
const SLICES_MAX: usize = 1200;

/// Counts for one kind of request or for one server.
#[derive(Debug, Clone)]
pub struct Part {
    pub ok: u64,
    pub failed: u64,
    pub latency: Latencies,
}

impl Default for Part {
    fn default() -> Self {
        Self { ok: 0, failed: 0, latency: Latencies::new(2) }
    }
}

impl Part {
    fn record(&mut self, ok: bool, latency: Duration) {
        if ok {
            self.ok += 1;
            self.latency.record(latency);
        } else {
            self.failed += 1;
        }
    }
}

/// Numbers of finished requests, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Counts {
    pub ok: u64,
    /// Includes requests of unknown outcome.
    pub failed: u64,
    pub unknown: u64,
    /// Requests that needed more than one attempt.
    pub retried: u64,
    /// Results that were read back and were correct. `mismatched` counts those that were wrong or
    /// could not be read back. They also count as failed.
    pub verified: u64,
    pub mismatched: u64,
}

/// All results since counting began.
#[derive(Debug, Clone)]
pub struct Totals {
    pub started: Instant,
    pub counts: Counts,
    /// Time from when a request was due until its answer.
    pub latency: Latencies,
    /// Time from when a request was sent until its answer, without the wait for a free client.
    pub service: Latencies,
    /// Time from when a request was due until it was sent.
    pub send_delay: Latencies,
    pub by_mode: BTreeMap<Mode, Part>,
    /// By index in the list of servers.
    pub per_server: BTreeMap<usize, Part>,
    pub seconds: Timeline,
    pub slices: Timeline,
    /// The first few different failures, and how often each occurred.
    pub failures: Vec<(String, u64)>,
    last_success: Instant,
    last_done: Instant,
    gap_max: Duration,
}

/// The state of a running load.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Live {
    pub ok: u64,
    pub failed: u64,
    /// The last full second. Its number of successes is the current rate.
    pub last: Option<Second>,
    /// Time since counting began; zero during the warm-up.
    pub elapsed: Duration,
}

/// Counts results. All clients of a load share one meter; each request locks it only for a moment.
#[derive(Debug)]
pub struct Meter(Mutex<Totals>);

impl Meter {
    /// Starts counting now.
    pub fn start() -> Self {
        Self(Mutex::new(Totals::new(clock::now())))
    }

    fn lock(&self) -> MutexGuard<'_, Totals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets all counts to zero, and from now on counts only requests that are due at `started` or
    /// later. Keeps the name of the leader.
    pub fn restart(&self, started: Instant) {
        let mut totals = self.lock();
        let leader = totals.seconds.leader();
        *totals = Totals::new(started);
        totals.seconds.set_leader(leader);
    }

    /// Counts a finished request, unless it was due before counting began.
    pub fn record(&self, done: &Done) {
        let mut totals = self.lock();
        if done.started >= totals.started {
            totals.record(done);
        }
    }

    /// Sets the current leader for the timeline. [`Monitor`](super::Monitor) calls this.
    pub fn set_leader(&self, leader: Option<String>) {
        let mut totals = self.lock();
        totals.advance(clock::now());
        totals.seconds.set_leader(leader);
    }

    pub fn live(&self) -> Live {
        let mut totals = self.lock();
        let now = clock::now();
        totals.advance(now);
        Live {
            ok: totals.counts.ok,
            failed: totals.counts.failed,
            last: totals.seconds.last_closed().cloned(),
            elapsed: now.saturating_duration_since(totals.started),
        }
    }

    pub fn totals(&self) -> Totals {
        self.lock().clone()
    }
}

impl Totals {
    fn new(started: Instant) -> Self {
        Self {
            started,
            counts: Counts::default(),
            latency: Latencies::new(3),
            service: Latencies::new(3),
            send_delay: Latencies::new(3),
            by_mode: BTreeMap::new(),
            per_server: BTreeMap::new(),
            seconds: Timeline::new(Duration::from_secs(1), TIMELINE_MAX),
            slices: Timeline::new(SLICE, SLICES_MAX),
            failures: Vec::new(),
            last_success: started,
            last_done: started,
            gap_max: Duration::ZERO,
        }
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.started);
        self.seconds.advance(elapsed);
        self.slices.advance(elapsed);
    }

    fn record(&mut self, done: &Done) {
        self.advance(done.ended);
        self.last_done = self.last_done.max(done.ended);
        self.counts.retried += u64::from(done.attempts > 1);
        self.counts.verified += u64::from(done.verified == Some(true));
        self.counts.mismatched += u64::from(done.verified == Some(false));
        let latency = done.ended.saturating_duration_since(done.started);
        let ok = done.outcome.is_ok();
        if let Some(server) = done.server {
            self.per_server.entry(server).or_default().record(ok, latency);
        }
        self.by_mode.entry(done.mode).or_default().record(ok, latency);
        if done.attempts > 0 {
            self.send_delay.record(done.sent.saturating_duration_since(done.started));
        }
        match &done.outcome {
            Ok(()) => {
                self.counts.ok += 1;
                self.latency.record(latency);
                self.service.record(done.ended.saturating_duration_since(done.sent));
                self.seconds.success(latency);
                self.slices.success(latency);
                // Clients may report slightly out of order.
                let gap = done.ended.saturating_duration_since(self.last_success);
                self.gap_max = self.gap_max.max(gap);
                self.last_success = self.last_success.max(done.ended);
            }
            Err(failure) => {
                self.counts.failed += 1;
                self.counts.unknown += u64::from(failure.outcome_unknown);
                self.seconds.failure();
                self.slices.failure();
                self.remember(&failure.cause);
            }
        }
    }

    fn remember(&mut self, cause: &str) {
        let room = self.failures.len() < FAILURES_KEPT_MAX;
        match self.failures.iter_mut().find(|(known, _)| known == cause) {
            Some((_, count)) => *count += 1,
            None if room => self.failures.push((cause.to_owned(), 1)),
            None => {}
        }
    }

    /// Returns the time from the start until the last request ended.
    pub fn duration(&self) -> Duration {
        self.last_done - self.started
    }

    /// Returns the longest time in which no request of any client succeeded. The time after the
    /// last request does not count, because no client was waiting.
    pub fn longest_gap(&self) -> Duration {
        self.gap_max.max(self.last_done.saturating_duration_since(self.last_success))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::load::request::Failure;

    fn done(
        meter: &Meter,
        at_ms: u64,
        took_ms: u64,
        outcome: Result<(), Failure>,
        server: usize,
    ) -> Done {
        let ended = meter.totals().started + Duration::from_millis(at_ms);
        let started = ended - Duration::from_millis(took_ms);
        Done {
            mode: Mode::Commit,
            started,
            sent: started,
            ended,
            outcome,
            verified: None,
            server: Some(server),
            attempts: 1,
        }
    }

    fn failed(cause: &str, outcome_unknown: bool) -> Result<(), Failure> {
        Err(Failure { cause: cause.to_owned(), outcome_unknown })
    }

    #[test]
    fn seconds_without_requests_are_in_the_timeline() {
        let meter = Meter::start();
        meter.record(&done(&meter, 100, 10, Ok(()), 0));
        meter.record(&done(&meter, 2500, 20, Ok(()), 1));
        meter.record(&done(&meter, 2600, 20, failed("down", false), 1));
        let totals = meter.totals();
        let counts: Vec<(f64, u64, u64)> = totals
            .seconds
            .rows()
            .iter()
            .map(|second| (second.t_s, second.ok, second.failed))
            .collect();
        assert_eq!(counts, [(0.0, 1, 0), (1.0, 0, 0), (2.0, 1, 1)]);
        assert_eq!(totals.seconds.rows()[1].p50_ms, None);
        assert_eq!(totals.longest_gap(), Duration::from_millis(2400));
        assert_eq!(totals.duration(), Duration::from_millis(2600));
        assert_eq!((totals.per_server[&1].ok, totals.per_server[&1].failed), (1, 1));
        assert_eq!(totals.slices.rows().len(), 27);
        assert_eq!(totals.failures, [("down".to_owned(), 1)]);
    }

    #[test]
    fn latency_counts_from_when_a_request_was_due_and_service_from_when_it_was_sent() {
        let meter = Meter::start();
        let late = done(&meter, 1000, 900, Ok(()), 0);
        meter.record(&Done { sent: late.ended - Duration::from_millis(5), ..late });
        let totals = meter.totals();
        let near = |found: Option<f64>, ms: f64| (found.unwrap() - ms).abs() < 1.0;
        assert!(
            near(totals.latency.percentiles().p50, 900.0)
                && near(totals.service.percentiles().p50, 5.0),
            "{totals:?}"
        );
        assert!(near(totals.send_delay.percentiles().max, 895.0), "{totals:?}");
    }

    #[test]
    fn requests_due_before_the_restart_do_not_count() {
        let meter = Meter::start();
        meter.record(&done(&meter, 300, 10, Ok(()), 0));
        meter.restart(meter.totals().started + Duration::from_secs(2));
        meter.record(&done(&meter, 5, 10, Ok(()), 0));
        meter.record(&done(&meter, 50, 10, Ok(()), 0));
        let totals = meter.totals();
        assert_eq!((totals.counts.ok, totals.longest_gap()), (1, Duration::from_millis(50)));
        assert_eq!(totals.duration(), Duration::from_millis(50));
    }

    #[test]
    fn unknown_outcome_counts_as_failed_and_as_unknown() {
        let meter = Meter::start();
        let unknown = done(&meter, 5, 1, failed("lost", true), 0);
        meter.record(&Done { verified: Some(false), ..unknown });
        let totals = meter.totals();
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 1, 1));
        assert_eq!((totals.counts.verified, totals.counts.mismatched), (0, 1));
        assert_eq!(totals.by_mode[&Mode::Commit].failed, 1);
    }

    #[test]
    fn late_reports_do_not_lengthen_a_gap() {
        let meter = Meter::start();
        for ms in [20, 10, 25] {
            meter.record(&done(&meter, ms, 0, Ok(()), 0));
        }
        assert_eq!(meter.totals().longest_gap(), Duration::from_millis(20));
    }

    #[test]
    fn only_the_first_few_kinds_of_failure_are_listed() {
        let meter = Meter::start();
        for number in 0..100 {
            let cause = failed(&format!("cause {}", number % 20), false);
            meter.record(&done(&meter, 1, 1, cause, 0));
        }
        let totals = meter.totals();
        assert_eq!(totals.failures.len(), FAILURES_KEPT_MAX);
        assert_eq!((totals.failures[0].1, totals.counts.failed), (5, 100));
    }
}
