//! Figures of this node: the request rate and latency of the last minute, and the report that the
//! command `doctor` compares between nodes.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use rustix::process::{Resource, getrlimit};

use super::Service;
use crate::api::cluster::NodeReport;
use crate::clock::{self, Instant};
use crate::host::datadir;

/// How many seconds the figures cover.
const SECONDS: u64 = 60;
/// The longest latency that the histogram can hold, in microseconds. Longer ones count as this one.
const LATENCY_US_MAX: u64 = 67_000_000;

/// Counts requests. Clones share the same figures.
#[derive(Debug, Clone)]
pub struct RequestStats {
    minute: Arc<Mutex<Minute>>,
}

#[derive(Debug)]
struct Minute {
    started: Instant,
    /// The latencies in microseconds of each second with requests, oldest first.
    seconds: VecDeque<(u64, Histogram<u32>)>,
}

impl Default for RequestStats {
    fn default() -> Self {
        Self { minute: Arc::new(Mutex::new(Minute::new(clock::now()))) }
    }
}

impl RequestStats {
    pub fn record(&self, took: Duration) {
        self.lock().record(clock::now(), took);
    }

    /// Returns the requests per second over the last minute, or since the start if that is less.
    pub fn qps_1m(&self) -> f64 {
        self.lock().qps(clock::now())
    }

    /// Returns the 95th percentile of the last minute's latencies in milliseconds, or 0 without
    /// requests.
    pub fn p95_ms(&self) -> f64 {
        self.lock().p95_ms(clock::now())
    }

    /// Nothing panics while this lock is held, so poisoning can be ignored.
    fn lock(&self) -> std::sync::MutexGuard<'_, Minute> {
        self.minute.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Minute {
    fn new(started: Instant) -> Self {
        Self { started, seconds: VecDeque::new() }
    }

    /// Drops seconds that are too old, and returns the number of the current one.
    fn advance(&mut self, now: Instant) -> u64 {
        let second = (now - self.started).as_secs();
        while self.seconds.front().is_some_and(|(old, _)| old + SECONDS <= second) {
            self.seconds.pop_front();
        }
        second
    }

    fn record(&mut self, now: Instant, took: Duration) {
        let second = self.advance(now);
        if self.seconds.back().is_none_or(|(last, _)| *last != second) {
            self.seconds.push_back((second, latencies()));
        }
        if let Some((_, latencies)) = self.seconds.back_mut() {
            latencies.saturating_record(took.as_micros() as u64);
        }
    }

    fn qps(&mut self, now: Instant) -> f64 {
        self.advance(now);
        let requests: u64 = self.seconds.iter().map(|(_, latencies)| latencies.len()).sum();
        let span_s = (now - self.started).as_secs_f64().clamp(1.0, SECONDS as f64);
        requests as f64 / span_s
    }

    fn p95_ms(&mut self, now: Instant) -> f64 {
        self.advance(now);
        let mut all = latencies();
        for (_, second) in &self.seconds {
            all.add(second).expect("all histograms have the same bounds");
        }
        all.value_at_quantile(0.95) as f64 / 1000.0
    }
}

/// Returns an empty histogram of latencies in microseconds, exact to 6 %. It takes some 2 KB.
fn latencies() -> Histogram<u32> {
    Histogram::new_with_max(LATENCY_US_MAX, 1).expect("the bounds are valid constants")
}

/// Facts about the node that stay the same while it runs.
#[derive(Debug, Clone, Default)]
pub struct About {
    /// Settings that must be equal on all nodes.
    pub settings: BTreeMap<String, String>,
    pub data_dir: PathBuf,
    /// The URL under which a reverse proxy serves this node.
    pub public_url: Option<http::Uri>,
}

impl Service {
    /// Returns this node's report, with the current time.
    pub async fn about(&self) -> NodeReport {
        let About { settings, data_dir, .. } = self.parts().about.clone();
        let folder = data_dir.clone();
        let space = self.blocking(move || datadir::space(&folder)).await;
        NodeReport {
            node: Some(self.parts().node.clone()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            settings,
            data_dir: data_dir.display().to_string(),
            disk_free_bytes: space.map(|space| space.free),
            disk_bytes: space.map(|space| space.total),
            open_files_max: getrlimit(Resource::Nofile).current,
            time_ms: clock::unix_ms(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_and_rate_cover_the_last_minute_only() {
        let start = clock::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let mut minute = Minute::new(start);
        assert_eq!((minute.qps(start), minute.p95_ms(start)), (0.0, 0.0));
        for _ in 0..10 {
            minute.record(start, Duration::from_secs(2));
        }
        for ms in 1..=1000 {
            minute.record(at(59), Duration::from_micros(ms * 100));
        }
        let p95_ms = minute.p95_ms(at(59));
        assert!((p95_ms - 96.0).abs() < 8.0, "p95 was {p95_ms}");
        assert!((minute.qps(at(59)) - 1010.0 / 59.0).abs() < 0.1);
        assert!((minute.qps(at(90)) - 1000.0 / 60.0).abs() < 0.1, "the first ten are too old");
        assert_eq!((minute.qps(at(119)), minute.p95_ms(at(119))), (0.0, 0.0));
        minute.record(at(120), Duration::from_millis(1));
        assert!(minute.p95_ms(at(120)) < 2.0);
    }

    #[test]
    fn latencies_beyond_the_maximum_are_counted() {
        let mut minute = Minute::new(clock::now());
        minute.record(clock::now(), Duration::MAX);
        assert!(minute.p95_ms(clock::now()) >= LATENCY_US_MAX as f64 / 1000.0);
    }
}
