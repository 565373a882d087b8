//! Summarises the samples of a load, in constant memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_platform::clock::{self, Instant};

use super::generator::SampleSink;
use super::histogram::LatencyHistogram;
use super::request::{Outcome, Sample};
use super::series::{TimeBucket, TimeSeries};

/// How many distinct failures are listed. The rest are only counted.
const FAILURE_KINDS_MAX: usize = 8;
/// The timeline covers at most one day. Later requests count only in the totals.
const TIMELINE_MAX: usize = 24 * 3600;
/// The bucket lengths from which a chart chooses, in milliseconds. The last one is enough for ten
/// days.
const SLICE_MS: [u64; 14] =
    [5, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 30_000, 120_000, 600_000, 7_200_000];
const SLICES_MAX: usize = 128;
const SLICES_MIN: u64 = 4;
/// With fewer requests in an average slice, a chart would show only noise.
const SLICE_REQUESTS_MIN: u64 = 3;

/// Who has ended a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Responder {
    /// This node has served it.
    Node(NodeName),
    /// Its last attempt went to the server with this index, which may be a proxy.
    Server(usize),
}

/// Counts for one [`Responder`].
#[derive(Debug, Clone)]
pub struct ServerStats {
    /// Its requests, by outcome.
    pub counts: RequestCounts,
    /// Time from when a successful request was due until its response.
    pub latency: LatencyHistogram,
}

impl Default for ServerStats {
    fn default() -> Self {
        Self { counts: RequestCounts::default(), latency: LatencyHistogram::new(3) }
    }
}

/// The deployment guide's criterion: less than this share of the requests may fail.
pub const FAILED_PERCENT_MAX: f64 = 1.0;

/// Numbers of finished requests, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct RequestCounts {
    /// Requests that succeeded, possibly after retries.
    pub ok: u64,
    /// Embeds that were served, but stored no record. They count neither as `ok` nor as `failed`.
    pub no_record: u64,
    /// Includes requests of unknown outcome.
    pub failed: u64,
    /// Failed requests that may have taken effect.
    pub unknown: u64,
    /// Requests that needed more than one attempt.
    pub retried: u64,
}

impl RequestCounts {
    /// Says how many embeds made no record, without a full stop. Returns `None` if there were none.
    pub fn describe_no_record(&self) -> Option<String> {
        if self.no_record == 0 {
            return None;
        }
        let embeds = counted(self.no_record, "embed");
        Some(format!(
            "{embeds} made no record, because a node had no quorum, or had reached its limit for visitors"
        ))
    }

    /// Returns the number of all finished requests.
    pub fn total(&self) -> u64 {
        self.ok + self.no_record + self.failed
    }

    /// Returns true if [`FAILED_PERCENT_MAX`] or more of the requests have failed.
    pub fn has_too_many_failures(&self) -> bool {
        self.reaches(self.failed, FAILED_PERCENT_MAX)
    }

    /// Returns the number of requests that have failed or stored nothing.
    pub fn unstored(&self) -> u64 {
        self.failed + self.no_record
    }

    /// Returns the share of all requests that `part` of them are.
    pub fn percent(&self, part: u64) -> f64 {
        100.0 * part as f64 / self.total().max(1) as f64
    }

    /// Returns true if `part` of the requests are at least one, and at least this share of all.
    pub fn reaches(&self, part: u64, percent: f64) -> bool {
        part > 0 && self.percent(part) >= percent
    }

    /// Counts one more request.
    pub(crate) fn add(&mut self, sample: &Sample) {
        self.retried += u64::from(sample.attempts > 1);
        if let Outcome::Failed { is_unknown, .. } = sample.outcome {
            self.failed += 1;
            self.unknown += u64::from(is_unknown);
        } else if sample.no_record {
            self.no_record += 1;
        } else {
            self.ok += 1;
        }
    }
}

/// The statistics of a load so far.
#[derive(Debug, Clone)]
pub struct LoadStats {
    /// When measurement started.
    pub started: Instant,
    /// The finished requests of all clients.
    pub counts: RequestCounts,
    /// The size of the bodies of the successful requests and of their responses.
    pub bytes: u64,
    /// Time from when a request was due until its response.
    pub latency: LatencyHistogram,
    /// Time from when a request was sent until its response, without the wait for a free client.
    pub service: LatencyHistogram,
    /// Time from when a request was due until it was sent.
    pub send_delay: LatencyHistogram,
    /// The statistics of each node, and of each server whose requests have failed.
    pub per_responder: BTreeMap<Responder, ServerStats>,
    /// The nodes that have served requests through each server, by its index.
    pub reached: BTreeMap<usize, BTreeSet<NodeName>>,
    /// One bucket for each second, for at most one day.
    pub seconds: TimeSeries,
    /// One series for each of `SLICE_MS`.
    slices: [TimeSeries; SLICE_MS.len()],
    /// The first few distinct failures, and how often each occurred.
    pub failures: BTreeMap<String, u64>,
    last_success: Instant,
    last_completed: Instant,
    gap_max: Duration,
}

/// A progress snapshot of a running load test.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LiveStats {
    /// Requests that have succeeded since the load began.
    pub ok: u64,
    /// Embeds that have stored no record since the load began.
    pub no_record: u64,
    /// Requests that have failed since the load began, including those of unknown outcome.
    pub failed: u64,
    /// The last complete second, whose success count is the current throughput.
    pub last: Option<TimeBucket>,
    /// Time since the load began.
    pub elapsed: Duration,
}

/// A thread-safe collector of [`LoadStats`], shared by all clients.
#[derive(Debug)]
pub struct LoadMeter(Mutex<LoadStats>);

impl Default for LoadMeter {
    fn default() -> Self {
        Self(Mutex::new(LoadStats::new(clock::now())))
    }
}

impl SampleSink for LoadMeter {
    fn begin(&self, start: Instant) {
        *self.0.lock() = LoadStats::new(start);
    }

    fn record(&self, sample: Sample) {
        self.0.lock().record(&sample);
    }
}

impl LoadMeter {
    /// Returns a cheap snapshot for progress output.
    pub fn live(&self) -> LiveStats {
        let mut totals = self.0.lock();
        let now = clock::now();
        let elapsed = now.saturating_duration_since(totals.started);
        totals.seconds.advance(elapsed);
        LiveStats {
            ok: totals.counts.ok,
            no_record: totals.counts.no_record,
            failed: totals.counts.failed,
            last: totals.seconds.last_closed().cloned(),
            elapsed,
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
            per_responder: BTreeMap::new(),
            reached: BTreeMap::new(),
            seconds: TimeSeries::new(Duration::from_secs(1), TIMELINE_MAX),
            slices: SLICE_MS.map(|ms| TimeSeries::new(Duration::from_millis(ms), SLICES_MAX)),
            failures: BTreeMap::new(),
            last_success: started,
            last_completed: started,
            gap_max: Duration::ZERO,
        }
    }

    fn series(&mut self) -> impl Iterator<Item = &mut TimeSeries> {
        self.slices.iter_mut().chain([&mut self.seconds])
    }

    fn record(&mut self, sample: &Sample) {
        let elapsed = sample.completed.saturating_duration_since(self.started);
        self.series().for_each(|series| series.advance(elapsed));
        self.last_completed = self.last_completed.max(sample.completed);
        self.bytes += sample.bytes as u64;
        self.counts.add(sample);
        if sample.attempts > 0 {
            self.send_delay.record(sample.sent.saturating_duration_since(sample.due));
        }
        if let (Some(server), Some(node)) = (sample.server, &sample.node) {
            self.reached.entry(server).or_default().insert(node.clone());
        }
        let responder =
            sample.node.clone().map(Responder::Node).or(sample.server.map(Responder::Server));
        let mut server = responder.map(|it| self.per_responder.entry(it).or_default());
        if let Some(server) = &mut server {
            server.counts.add(sample);
        }
        if let Outcome::Failed { cause, .. } = &sample.outcome {
            self.series().for_each(TimeSeries::failure);
            if self.failures.len() < FAILURE_KINDS_MAX || self.failures.contains_key(cause) {
                *self.failures.entry(cause.clone()).or_default() += 1;
            }
            return;
        }
        let latency = sample.completed.saturating_duration_since(sample.due);
        if let Some(server) = server {
            server.latency.record(latency);
        }
        self.latency.record(latency);
        self.service.record(sample.completed.saturating_duration_since(sample.sent));
        if sample.no_record {
            return;
        }
        self.series().for_each(|series| series.success(latency));
        // Clients may report slightly out of order.
        let gap = sample.completed.saturating_duration_since(self.last_success);
        self.gap_max = self.gap_max.max(gap);
        self.last_success = self.last_success.max(sample.completed);
    }

    /// Returns the whole run in the shortest buckets that suit its length and its number of
    /// requests.
    pub fn slices(&self) -> Vec<TimeBucket> {
        let requests = self.counts.total();
        let count_max = (requests / SLICE_REQUESTS_MIN).clamp(SLICES_MIN, SLICES_MAX as u64) as u32;
        let [finer @ .., coarsest] = &self.slices;
        let fitting = finer.iter().find(|series| self.duration() < series.interval() * count_max);
        fitting.unwrap_or(coarsest).rows()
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

    fn sample(
        meter: &LoadMeter,
        at_ms: u64,
        latency_ms: u64,
        outcome: Outcome,
        server: usize,
    ) -> Sample {
        let completed = meter.totals().started + Duration::from_millis(at_ms);
        let due = completed - Duration::from_millis(latency_ms);
        let sample = Sample::unsent(clock::uuid_v7().into(), due, outcome);
        Sample { sent: due, completed, server: Some(server), attempts: 1, ..sample }
    }

    fn failed(cause: &str, is_unknown: bool) -> Outcome {
        Outcome::Failed { cause: cause.to_owned(), is_unknown }
    }

    #[test]
    fn seconds_without_requests_are_in_the_timeline() {
        let meter = LoadMeter::default();
        meter.record(sample(&meter, 100, 10, Outcome::Extracted, 0));
        meter.record(sample(&meter, 2500, 20, Outcome::Extracted, 1));
        meter.record(sample(&meter, 2600, 20, failed("down", false), 1));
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
        let counts = totals.per_responder[&Responder::Server(1)].counts;
        assert_eq!((counts.ok, counts.failed), (1, 1));
        assert_eq!(totals.failures, [("down".to_owned(), 1)].into());
    }

    #[test]
    fn slices_cover_a_run_of_any_length() {
        for duration_ms in [70, 900, 3800, 8930, 60_000, 3_600_000] {
            let meter = LoadMeter::default();
            for request in 1..=100 {
                meter.record(sample(&meter, duration_ms * request / 100, 0, Outcome::Extracted, 0));
            }
            let slices = meter.totals().slices();
            let covered_s: f64 = slices.iter().map(|slice| slice.length_s).sum();
            assert!((covered_s - duration_ms as f64 / 1e3).abs() < 1e-6, "{slices:?}");
            assert_eq!(slices.iter().map(|slice| slice.ok).sum::<u64>(), 100);
            assert!(slices.len() >= 10, "{slices:?}");
        }
    }

    #[test]
    fn latency_includes_send_delay_and_service_time_does_not() {
        let meter = LoadMeter::default();
        let late = sample(&meter, 1000, 900, Outcome::Extracted, 0);
        meter.record(Sample { sent: late.completed - Duration::from_millis(5), ..late });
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
    fn unknown_outcome_counts_as_failed_and_as_unknown() {
        let meter = LoadMeter::default();
        let unknown = sample(&meter, 5, 1, failed("lost", true), 0);
        meter.record(unknown);
        let totals = meter.totals();
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 1, 1));
    }

    #[test]
    fn embed_without_a_record_counts_apart() {
        let meter = LoadMeter::default();
        meter.record(Sample { no_record: true, ..sample(&meter, 5, 1, Outcome::Extracted, 0) });
        let counts = meter.totals().counts;
        assert_eq!((counts.ok, counts.no_record, counts.failed), (0, 1, 0));
    }

    #[test]
    fn late_reports_do_not_lengthen_a_gap() {
        let meter = LoadMeter::default();
        for ms in [20, 10, 25] {
            meter.record(sample(&meter, ms, 0, Outcome::Extracted, 0));
        }
        assert_eq!(meter.totals().longest_gap(), Duration::from_millis(20));
    }

    #[test]
    fn only_the_first_few_kinds_of_failure_are_listed() {
        let meter = LoadMeter::default();
        for index in 0..100 {
            let cause = failed(&format!("cause {}", index % 20), false);
            meter.record(sample(&meter, 1, 1, cause, 0));
        }
        let totals = meter.totals();
        assert_eq!(totals.failures.len(), FAILURE_KINDS_MAX);
        assert_eq!((totals.failures["cause 0"], totals.counts.failed), (5, 100));
    }
}
