//! Aggregates the request samples of a load test.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_platform::clock::{self, Instant};

use super::histogram::LatencyHistogram;
use super::mix::LoadMode;
use super::request::RequestSample;
use super::series::{TimeBucket, TimeSeries};

/// How many distinct failures are listed. The rest are only counted.
const FAILURE_KINDS_MAX: usize = 8;
/// The timeline covers at most one day. Later requests count only in the totals.
const TIMELINE_MAX: usize = 24 * 3600;
/// Bucket width for charts of short runs. They cover at most two minutes.
pub const SLICE: Duration = Duration::from_millis(100);
const SLICES_MAX: usize = 1200;

/// Counts for one kind of request or for one server.
#[derive(Debug, Clone)]
pub struct GroupStats {
    pub ok: u64,
    pub failed: u64,
    pub latency: LatencyHistogram,
}

impl Default for GroupStats {
    fn default() -> Self {
        Self { ok: 0, failed: 0, latency: LatencyHistogram::new(2) }
    }
}

impl GroupStats {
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
pub struct RequestCounts {
    pub ok: u64,
    /// Successful embeds of which a node in solo mode made no record. They also count as `ok`.
    pub no_record: u64,
    /// Includes requests of unknown outcome.
    pub failed: u64,
    pub unknown: u64,
    /// Requests that needed more than one attempt.
    pub retried: u64,
    /// Results that were read back and were correct.
    pub verified: u64,
    /// Results that were wrong or could not be read back. They also count as failed.
    pub mismatched: u64,
}

/// Cumulative statistics since the end of the warm-up.
#[derive(Debug, Clone)]
pub struct LoadStats {
    pub started: Instant,
    pub counts: RequestCounts,
    /// The size of the bodies of the successful requests and of their responses.
    pub bytes: u64,
    /// Time from when a request was due until its response.
    pub latency: LatencyHistogram,
    /// Time from when a request was sent until its response, without the wait for a free client.
    pub service: LatencyHistogram,
    /// Time from when a request was due until it was sent.
    pub send_delay: LatencyHistogram,
    pub by_mode: BTreeMap<LoadMode, GroupStats>,
    /// Statistics keyed by server index.
    pub per_server: BTreeMap<usize, GroupStats>,
    pub seconds: TimeSeries,
    pub slices: TimeSeries,
    /// The first few distinct failures, and how often each occurred.
    pub failures: Vec<(String, u64)>,
    last_success: Instant,
    last_completed: Instant,
    gap_max: Duration,
}

/// A progress snapshot of a running load test.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LiveStats {
    pub ok: u64,
    pub failed: u64,
    /// The last complete second, whose success count is the current throughput.
    pub last: Option<TimeBucket>,
    /// Time since measurement started; zero during the warm-up.
    pub elapsed: Duration,
}

/// A thread-safe collector of [`LoadStats`], shared by all clients.
#[derive(Debug)]
pub struct LoadMeter(Mutex<LoadStats>);

impl LoadMeter {
    /// Starts counting now.
    pub fn start() -> Self {
        Self(Mutex::new(LoadStats::new(clock::now())))
    }

    /// Resets all statistics except the current leader. Requests due before `started` are ignored.
    pub fn restart(&self, started: Instant) {
        let mut totals = self.0.lock();
        let leader = totals.seconds.leader();
        *totals = LoadStats::new(started);
        totals.seconds.set_leader(leader);
    }

    /// Counts a finished request, unless it was due before measurement started.
    pub fn record(&self, sample: &RequestSample) {
        let mut totals = self.0.lock();
        if sample.due >= totals.started {
            totals.record(sample);
        }
    }

    /// Sets the current leader for the timeline.
    pub fn set_leader(&self, leader: Option<String>) {
        let mut totals = self.0.lock();
        totals.advance(clock::now());
        totals.seconds.set_leader(leader);
    }

    /// Returns a cheap snapshot for progress output.
    pub fn live(&self) -> LiveStats {
        let mut totals = self.0.lock();
        let now = clock::now();
        totals.advance(now);
        LiveStats {
            ok: totals.counts.ok,
            failed: totals.counts.failed,
            last: totals.seconds.last_closed().cloned(),
            elapsed: now.saturating_duration_since(totals.started),
        }
    }

    /// Returns a copy of all statistics.
    pub fn totals(&self) -> LoadStats {
        self.0.lock().clone()
    }
}

impl LoadStats {
    fn new(started: Instant) -> Self {
        Self {
            started,
            counts: RequestCounts::default(),
            bytes: 0,
            latency: LatencyHistogram::new(3),
            service: LatencyHistogram::new(3),
            send_delay: LatencyHistogram::new(3),
            by_mode: BTreeMap::new(),
            per_server: BTreeMap::new(),
            seconds: TimeSeries::new(Duration::from_secs(1), TIMELINE_MAX),
            slices: TimeSeries::new(SLICE, SLICES_MAX),
            failures: Vec::new(),
            last_success: started,
            last_completed: started,
            gap_max: Duration::ZERO,
        }
    }

    fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.started);
        self.seconds.advance(elapsed);
        self.slices.advance(elapsed);
    }

    fn record(&mut self, sample: &RequestSample) {
        self.advance(sample.completed);
        self.last_completed = self.last_completed.max(sample.completed);
        self.bytes += sample.bytes as u64;
        self.counts.retried += u64::from(sample.attempts > 1);
        self.counts.verified += u64::from(sample.verified == Some(true));
        self.counts.mismatched += u64::from(sample.verified == Some(false));
        let latency = sample.completed.saturating_duration_since(sample.due);
        let ok = sample.outcome.is_ok();
        if let Some(server) = sample.server {
            self.per_server.entry(server).or_default().record(ok, latency);
        }
        self.by_mode.entry(sample.mode).or_default().record(ok, latency);
        if sample.attempts > 0 {
            self.send_delay.record(sample.sent.saturating_duration_since(sample.due));
        }
        match &sample.outcome {
            Ok(()) => {
                self.counts.ok += 1;
                self.counts.no_record += u64::from(sample.no_record);
                self.latency.record(latency);
                self.service.record(sample.completed.saturating_duration_since(sample.sent));
                self.seconds.success(latency);
                self.slices.success(latency);
                // Clients may report slightly out of order.
                let gap = sample.completed.saturating_duration_since(self.last_success);
                self.gap_max = self.gap_max.max(gap);
                self.last_success = self.last_success.max(sample.completed);
            }
            Err(failure) => {
                self.counts.failed += 1;
                self.counts.unknown += u64::from(failure.outcome_unknown);
                self.seconds.failure();
                self.slices.failure();
                self.record_failure(&failure.cause);
            }
        }
    }

    fn record_failure(&mut self, cause: &str) {
        let has_space = self.failures.len() < FAILURE_KINDS_MAX;
        match self.failures.iter_mut().find(|(known, _)| known == cause) {
            Some((_, count)) => *count += 1,
            None if has_space => self.failures.push((cause.to_owned(), 1)),
            None => {}
        }
    }

    /// Returns the time from the start until the last request ended.
    pub fn duration(&self) -> Duration {
        self.last_completed - self.started
    }

    /// Returns the longest time in which no request of any client succeeded. The time after the
    /// last request does not count, because no client was waiting.
    pub fn longest_gap(&self) -> Duration {
        self.gap_max.max(self.last_completed.saturating_duration_since(self.last_success))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::request::RequestFailure;

    fn sample(
        meter: &LoadMeter,
        at_ms: u64,
        latency_ms: u64,
        outcome: Result<(), RequestFailure>,
        server: usize,
    ) -> RequestSample {
        let completed = meter.totals().started + Duration::from_millis(at_ms);
        let due = completed - Duration::from_millis(latency_ms);
        RequestSample {
            mode: LoadMode::Commit,
            due,
            sent: due,
            completed,
            outcome,
            verified: None,
            no_record: false,
            server: Some(server),
            attempts: 1,
            bytes: 0,
        }
    }

    fn failed(cause: &str, outcome_unknown: bool) -> Result<(), RequestFailure> {
        Err(RequestFailure { cause: cause.to_owned(), outcome_unknown })
    }

    #[test]
    fn seconds_without_requests_are_in_the_timeline() {
        let meter = LoadMeter::start();
        meter.record(&sample(&meter, 100, 10, Ok(()), 0));
        meter.record(&sample(&meter, 2500, 20, Ok(()), 1));
        meter.record(&sample(&meter, 2600, 20, failed("down", false), 1));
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
    fn latency_includes_send_delay_and_service_time_does_not() {
        let meter = LoadMeter::start();
        let late = sample(&meter, 1000, 900, Ok(()), 0);
        meter.record(&RequestSample { sent: late.completed - Duration::from_millis(5), ..late });
        let totals = meter.totals();
        let near = |actual: Option<f64>, ms: f64| (actual.unwrap() - ms).abs() < 1.0;
        assert!(
            near(totals.latency.percentiles().p50, 900.0)
                && near(totals.service.percentiles().p50, 5.0),
            "{totals:?}"
        );
        assert!(near(totals.send_delay.percentiles().max, 895.0), "{totals:?}");
    }

    #[test]
    fn requests_due_before_the_restart_do_not_count() {
        let meter = LoadMeter::start();
        meter.record(&sample(&meter, 300, 10, Ok(()), 0));
        meter.restart(meter.totals().started + Duration::from_secs(2));
        meter.record(&sample(&meter, 5, 10, Ok(()), 0));
        meter.record(&sample(&meter, 50, 10, Ok(()), 0));
        let totals = meter.totals();
        assert_eq!((totals.counts.ok, totals.longest_gap()), (1, Duration::from_millis(50)));
        assert_eq!(totals.duration(), Duration::from_millis(50));
    }

    #[test]
    fn unknown_outcome_counts_as_failed_and_as_unknown() {
        let meter = LoadMeter::start();
        let unknown = sample(&meter, 5, 1, failed("lost", true), 0);
        meter.record(&RequestSample { verified: Some(false), ..unknown });
        let totals = meter.totals();
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 1, 1));
        assert_eq!((totals.counts.verified, totals.counts.mismatched), (0, 1));
        assert_eq!(totals.by_mode[&LoadMode::Commit].failed, 1);
    }

    #[test]
    fn embed_without_a_record_counts_as_a_success() {
        let meter = LoadMeter::start();
        meter.record(&RequestSample { no_record: true, ..sample(&meter, 5, 1, Ok(()), 0) });
        let counts = meter.totals().counts;
        assert_eq!((counts.ok, counts.no_record, counts.failed), (1, 1, 0));
    }

    #[test]
    fn late_reports_do_not_lengthen_a_gap() {
        let meter = LoadMeter::start();
        for ms in [20, 10, 25] {
            meter.record(&sample(&meter, ms, 0, Ok(()), 0));
        }
        assert_eq!(meter.totals().longest_gap(), Duration::from_millis(20));
    }

    #[test]
    fn only_the_first_few_kinds_of_failure_are_listed() {
        let meter = LoadMeter::start();
        for index in 0..100 {
            let cause = failed(&format!("cause {}", index % 20), false);
            meter.record(&sample(&meter, 1, 1, cause, 0));
        }
        let totals = meter.totals();
        assert_eq!(totals.failures.len(), FAILURE_KINDS_MAX);
        assert_eq!((totals.failures[0].1, totals.counts.failed), (5, 100));
    }
}
