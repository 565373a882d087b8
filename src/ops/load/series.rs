//! Aggregates load test results into fixed time buckets.

use std::time::Duration;

use serde::Serialize;

use super::histogram::LatencyHistogram;

/// The request counts and latencies of one interval.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct TimeBucket {
    /// Start of the bucket, in seconds since measurement started.
    pub t_s: f64,
    /// The last bucket of a run is shorter than the others.
    #[serde(skip)]
    pub length_s: f64,
    /// Requests that succeeded in this interval.
    pub ok: u64,
    /// Requests that failed in this interval, including those of unknown outcome.
    pub failed: u64,
    /// The median latency of the successful requests. `None` if there are none.
    pub p50_ms: Option<f64>,
    /// The 90th percentile, like `p50_ms`.
    pub p90_ms: Option<f64>,
    /// The 99th percentile, like `p50_ms`.
    pub p99_ms: Option<f64>,
    /// The highest latency, like `p50_ms`.
    pub max_ms: Option<f64>,
}

/// Contiguous time buckets. Requests are bucketed by completion time.
#[derive(Debug, Clone)]
pub struct TimeSeries {
    interval: Duration,
    rows_max: usize,
    closed: Vec<TimeBucket>,
    open: TimeBucket,
    latencies: LatencyHistogram,
}

impl TimeSeries {
    /// Creates a series that is truncated after `rows_max` buckets.
    pub(crate) fn new(interval: Duration, rows_max: usize) -> Self {
        let latencies = LatencyHistogram::new(2);
        let open = TimeBucket::default();
        Self { interval, rows_max, closed: Vec::new(), open, latencies }
    }

    /// Closes the buckets that end at or before `elapsed`.
    pub(crate) fn advance(&mut self, elapsed: Duration) {
        let current = (elapsed.as_nanos() / self.interval.as_nanos().max(1)) as usize;
        while self.closed.len() < current.min(self.rows_max) {
            self.closed
                .push(TimeBucket { length_s: self.interval.as_secs_f64(), ..self.snapshot() });
            let t_s = self.interval.as_secs_f64() * self.closed.len() as f64;
            self.open = TimeBucket { t_s, ..TimeBucket::default() };
            self.latencies.clear();
        }
        self.open.length_s = self.open.length_s.max(elapsed.as_secs_f64() - self.open.t_s);
    }

    pub(crate) fn success(&mut self, latency: Duration) {
        self.open.ok += 1;
        self.latencies.record(latency);
    }

    pub(crate) fn failure(&mut self) {
        self.open.failed += 1;
    }

    pub(super) fn interval(&self) -> Duration {
        self.interval
    }

    pub(super) fn last_closed(&self) -> Option<&TimeBucket> {
        self.closed.last()
    }

    /// Returns all buckets, including the current one unless it is empty.
    pub fn rows(&self) -> Vec<TimeBucket> {
        let mut rows = self.closed.clone();
        let has_space = self.closed.len() < self.rows_max;
        if has_space && self.open.ok + self.open.failed > 0 {
            rows.push(self.snapshot());
        }
        rows
    }

    fn snapshot(&self) -> TimeBucket {
        TimeBucket {
            p50_ms: self.latencies.quantile_ms(0.5),
            p90_ms: self.latencies.quantile_ms(0.9),
            p99_ms: self.latencies.quantile_ms(0.99),
            max_ms: self.latencies.quantile_ms(1.0),
            ..self.open.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn rows_are_contiguous_and_bounded() {
        let mut timeline = TimeSeries::new(100 * MS, 4);
        timeline.success(7 * MS);
        timeline.advance(250 * MS);
        timeline.failure();
        let rows = timeline.rows();
        let counts: Vec<(u64, u64)> = rows.iter().map(|row| (row.ok, row.failed)).collect();
        assert_eq!(counts, [(1, 0), (0, 0), (0, 1)]);
        assert!((rows[2].t_s - 0.2).abs() < 1e-9);
        assert!((rows[0].max_ms.unwrap() - 7.0).abs() < 0.1 && rows[1].max_ms.is_none());
        timeline.advance(9000 * MS);
        assert_eq!(timeline.rows().len(), 4);
        assert_eq!(timeline.last_closed().unwrap().ok, 0);
    }
}
