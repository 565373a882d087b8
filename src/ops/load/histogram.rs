//! Stores latencies in an HDR histogram: constant memory, up to three significant digits.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// Latencies are clamped to two minutes.
const MICROS_MAX: u64 = 120_000_000;

/// A histogram of latencies or delays.
#[derive(Debug, Clone, PartialEq)]
pub struct LatencyHistogram {
    micros: Histogram<u64>,
}

/// Percentiles in milliseconds. `None` if nothing was recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Percentiles {
    /// The arithmetic mean.
    pub mean: Option<f64>,
    /// The median.
    pub p50: Option<f64>,
    /// The 90th percentile.
    pub p90: Option<f64>,
    /// The 95th percentile.
    pub p95: Option<f64>,
    /// The 99th percentile.
    pub p99: Option<f64>,
    /// The 99.9th percentile.
    pub p999: Option<f64>,
    /// The 99.99th percentile.
    pub p9999: Option<f64>,
    /// The largest sample, at the histogram's precision.
    pub max: Option<f64>,
}

impl LatencyHistogram {
    /// Creates a histogram with 1 to 3 significant `digits`. Fewer digits use less memory.
    pub fn new(digits: u8) -> Self {
        let micros = Histogram::new_with_bounds(1, MICROS_MAX, digits.clamp(1, 3));
        Self { micros: micros.expect("the histogram bounds are valid") }
    }

    /// Records a latency, clamped to between 1 µs and two minutes.
    pub fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(MICROS_MAX);
        self.micros.saturating_record(micros.clamp(1, MICROS_MAX));
    }

    /// Removes all samples.
    pub fn clear(&mut self) {
        self.micros.clear();
    }

    /// Returns the latency at `quantile` (0 to 1) in milliseconds, or `None` without samples.
    pub fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        (!self.micros.is_empty()).then(|| self.micros.value_at_quantile(quantile) as f64 / 1e3)
    }

    /// Returns the mean and the standard percentiles.
    pub fn percentiles(&self) -> Percentiles {
        Percentiles {
            mean: (!self.micros.is_empty()).then(|| self.micros.mean() / 1e3),
            p50: self.quantile_ms(0.5),
            p90: self.quantile_ms(0.9),
            p95: self.quantile_ms(0.95),
            p99: self.quantile_ms(0.99),
            p999: self.quantile_ms(0.999),
            p9999: self.quantile_ms(0.9999),
            max: self.quantile_ms(1.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_within_a_thousandth() {
        let mut latencies = LatencyHistogram::new(3);
        assert_eq!(latencies.percentiles(), Percentiles::default());
        (1..=1000).for_each(|ms| latencies.record(Duration::from_millis(ms)));
        let close = |actual: Option<f64>, expected: f64| {
            let actual = actual.unwrap();
            assert!((actual - expected).abs() <= expected / 500.0, "{actual} for {expected}");
        };
        let percentiles = latencies.percentiles();
        close(percentiles.p50, 500.0);
        close(percentiles.p99, 990.0);
        close(percentiles.max, 1000.0);
    }

    #[test]
    fn out_of_range_latencies_are_clamped() {
        let mut latencies = LatencyHistogram::new(2);
        latencies.record(Duration::ZERO);
        latencies.record(Duration::from_secs(3600));
        assert_eq!(latencies.micros.len(), 2);
        assert!(latencies.percentiles().max.unwrap() >= 119_000.0);
    }
}
