//! Node statistics: request rate and latency over the last minute, and the node's report.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use stegcluster_api::cluster::NodeReport;
use stegcluster_api::ident::FORMAT;
use stegcluster_platform::clock::{self, Instant};

use super::{Clearance, Service};

/// Length of the sliding window.
const WINDOW_S: u64 = 60;
/// The seconds that the current rate covers.
const RECENT_S: u64 = 5;
/// Upper bound of the histogram. Longer latencies are clamped.
const LATENCY_US_MAX: u64 = 67_000_000;

/// Request rate and latency over the last minute. Clones share their state.
#[derive(Debug, Clone)]
pub struct RequestStats {
    window: Arc<Mutex<SlidingWindow>>,
}

#[derive(Debug)]
struct SlidingWindow {
    started: Instant,
    /// One latency histogram (in microseconds) for each second that had requests, oldest first.
    seconds: VecDeque<(u64, Histogram<u32>)>,
}

impl Default for RequestStats {
    fn default() -> Self {
        Self { window: Arc::new(Mutex::new(SlidingWindow::new(clock::now()))) }
    }
}

impl RequestStats {
    /// Records the latency of a completed request.
    pub fn record(&self, elapsed: Duration) {
        self.window.lock().record(clock::now(), elapsed);
    }

    /// Returns the requests per second over the last minute, or over the uptime if that is shorter.
    pub fn qps_1m(&self) -> f64 {
        self.window.lock().qps(clock::now(), WINDOW_S)
    }

    /// Like [`Self::qps_1m`], over the last five seconds.
    pub fn qps_5s(&self) -> f64 {
        self.window.lock().qps(clock::now(), RECENT_S)
    }

    /// Returns the 95th percentile of the last minute's latencies in milliseconds, or 0 without
    /// requests.
    pub fn p95_ms(&self) -> f64 {
        self.window.lock().p95_ms(clock::now())
    }
}

impl SlidingWindow {
    fn new(started: Instant) -> Self {
        Self { started, seconds: VecDeque::new() }
    }

    /// Drops expired histograms, and returns the seconds since `started`.
    fn advance(&mut self, now: Instant) -> u64 {
        let second = (now - self.started).as_secs();
        while self.seconds.front().is_some_and(|(old, _)| old + WINDOW_S <= second) {
            self.seconds.pop_front();
        }
        second
    }

    fn record(&mut self, now: Instant, elapsed: Duration) {
        let second = self.advance(now);
        if self.seconds.back().is_none_or(|(last, _)| *last != second) {
            self.seconds.push_back((second, latencies()));
        }
        if let Some((_, latencies)) = self.seconds.back_mut() {
            latencies.saturating_record(elapsed.as_micros() as u64);
        }
    }

    /// Returns the rate over the last `span_s` seconds, of which the newest has only begun.
    fn qps(&mut self, now: Instant, span_s: u64) -> f64 {
        let first = (self.advance(now) + 1).saturating_sub(span_s);
        let covered = self.seconds.iter().filter(|(second, _)| *second >= first);
        let requests: u64 = covered.map(|(_, latencies)| latencies.len()).sum();
        let covered_s = (now - self.started).as_secs_f64() - first as f64;
        requests as f64 / covered_s.max(1.0)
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

/// Returns an empty histogram of microseconds, with 6 % precision. Takes about 2 KB.
fn latencies() -> Histogram<u32> {
    Histogram::new_with_max(LATENCY_US_MAX, 1).expect("the bounds are valid constants")
}

/// The node's static configuration.
#[derive(Debug, Clone, Default)]
pub struct NodeSettings {
    pub data_dir: PathBuf,
    /// The configured or generated file with the cluster secret. It may not exist.
    pub secret_file: PathBuf,
    /// The shell command that starts the node again, unless it has a supervisor.
    pub start_command: Option<String>,
    /// The URL under which a reverse proxy serves this node.
    pub public_url: Option<http::Uri>,
}

impl Service {
    /// Returns this node's report.
    pub async fn node_report(&self) -> NodeReport {
        let NodeSettings { data_dir, secret_file, start_command, .. } = self.deps().info.clone();
        NodeReport {
            node: Some(self.deps().node.clone()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: Some(FORMAT),
            data_dir: data_dir.display().to_string(),
            secret_file: secret_file.display().to_string(),
            start_command: match start_command {
                Some(_) if self.clearance != Clearance::Operator => {
                    Some("stegcluster serve".to_owned())
                }
                command => command,
            },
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
        let mut window = SlidingWindow::new(start);
        assert_eq!((window.qps(start, WINDOW_S), window.p95_ms(start)), (0.0, 0.0));
        for _ in 0..10 {
            window.record(start, Duration::from_secs(2));
        }
        for ms in 1..=1000 {
            window.record(at(59), Duration::from_micros(ms * 100));
        }
        let p95_ms = window.p95_ms(at(59));
        assert!((p95_ms - 96.0).abs() < 8.0, "p95 was {p95_ms}");
        assert!((window.qps(at(59), WINDOW_S) - 1010.0 / 59.0).abs() < 0.1);
        assert!(
            (window.qps(at(90), WINDOW_S) - 1000.0 / 59.0).abs() < 0.1,
            "the first ten are too old"
        );
        assert_eq!((window.qps(at(119), WINDOW_S), window.p95_ms(at(119))), (0.0, 0.0));
        window.record(at(120), Duration::from_millis(1));
        assert!(window.p95_ms(at(120)) < 2.0);
    }

    #[test]
    fn current_rate_follows_a_load_within_seconds() {
        let start = clock::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut window = SlidingWindow::new(start);
        for ms in (100_000..106_500).step_by(20) {
            window.record(at(ms), Duration::from_millis(1));
        }
        assert_eq!(window.qps(at(106_500), RECENT_S), 50.0);
        assert_eq!(window.qps(at(111_000), RECENT_S), 0.0);
    }

    #[test]
    fn latencies_beyond_the_maximum_are_counted() {
        let mut window = SlidingWindow::new(clock::now());
        window.record(clock::now(), Duration::MAX);
        assert!(window.p95_ms(clock::now()) >= LATENCY_US_MAX as f64 / 1000.0);
    }
}
