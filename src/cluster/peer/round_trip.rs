//! Estimates the round-trip time to one peer, from which the timeouts are derived. Does no I/O.
//!
//! The estimate is TCP's retransmission timeout (RTO, RFC 6298): the smoothed round-trip time plus
//! four times its variation. We differ in two points:
//!
//! - The RTO grows with the first slow sample, but shrinks only after [`HOLD`].
//! - A slow sample is forgotten if the next one is fast. It then measured an outage, not the link,
//!   and must not slow down the next failover.

use std::time::Duration;

use stegcluster_platform::clock::Instant;

/// The weights of a new sample, and the factor of the variation (RFC 6298, section 2).
const ALPHA: f64 = 1.0 / 8.0;
const BETA: f64 = 1.0 / 4.0;
const K: u32 = 4;
/// A peak of the RTO is kept for this long, and then halves every [`HALF_LIFE`]. After a minute,
/// even [`RTO_MAX`] has fallen to 5 ms.
const HOLD: Duration = Duration::from_secs(20);
const HALF_LIFE: Duration = Duration::from_secs(4);
/// The upper bound of the RTO.
pub const RTO_MAX: Duration = Duration::from_secs(5);
/// A single sample raises the RTO to at most this.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(1);

/// The measurements of the link to one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoundTrip {
    /// The smoothed round-trip time.
    pub smoothed: Duration,
    /// The mean deviation of the round-trip time.
    pub variation: Duration,
    /// Hardly any round trip takes longer than this.
    pub rto: Duration,
}

/// A maximum that decays.
#[derive(Debug, Clone, Copy)]
struct Peak {
    value: Duration,
    at: Instant,
}

impl Peak {
    fn value_at(self, now: Instant) -> Duration {
        let decaying = now.saturating_duration_since(self.at + HOLD);
        self.value.mul_f64(0.5_f64.powf(decaying.div_duration_f64(HALF_LIFE)))
    }
}

/// The latest exchanges with the peer that overlap in time. One outage can delay all of them.
#[derive(Debug, Clone, Copy)]
struct Flight {
    /// When the first response arrived, and when its request was sent.
    sent: Instant,
    received: Instant,
    slowest: Duration,
}

/// The round-trip statistics of one peer.
#[derive(Debug, Clone, Default)]
pub struct RoundTripEstimator {
    flight: Option<Flight>,
    /// `None` until the second flight.
    confirmed: Option<RoundTrip>,
    peak: Option<Peak>,
}

impl RoundTripEstimator {
    /// Records a request that the peer responded to without any work.
    pub fn record(&mut self, sent: Instant, received: Instant) {
        let sample = received.saturating_duration_since(sent);
        match &mut self.flight {
            // A later request has overtaken this one, so its delay is over.
            Some(flight) if sent < flight.sent => {}
            Some(flight) if sent < flight.received => flight.slowest = flight.slowest.max(sample),
            flight => {
                if let Some(previous) = flight.replace(Flight { sent, received, slowest: sample }) {
                    self.confirm(previous.slowest.min(sample), received);
                }
            }
        }
    }

    /// Raises the RTO to at least `rto`.
    pub fn raise(&mut self, rto: Duration, now: Instant) {
        let value = rto.min(RTO_MAX);
        if self.peak.is_none_or(|peak| value >= peak.value_at(now)) {
            self.peak = Some(Peak { value, at: now });
        }
    }

    /// Returns the estimate, or `None` before the first sample.
    pub fn estimate(&self, now: Instant) -> Option<RoundTrip> {
        let flight = self.flight?;
        let latest = Peak { value: flight.slowest.min(UNCONFIRMED_MAX), at: flight.received };
        let peak = self.peak.map_or(Duration::ZERO, |peak| peak.value_at(now));
        let first = RoundTrip { smoothed: flight.slowest, ..RoundTrip::default() };
        Some(RoundTrip { rto: peak.max(latest.value_at(now)), ..self.confirmed.unwrap_or(first) })
    }

    fn confirm(&mut self, sample: Duration, now: Instant) {
        let old = self.confirmed.unwrap_or(RoundTrip { smoothed: sample, ..RoundTrip::default() });
        let deviation = old.smoothed.abs_diff(sample);
        let variation = old.variation.mul_f64(1.0 - BETA) + deviation.mul_f64(BETA);
        let smoothed = old.smoothed.mul_f64(1.0 - ALPHA) + sample.mul_f64(ALPHA);
        let rto = smoothed + variation * K;
        self.confirmed = Some(RoundTrip { smoothed, variation, rto });
        self.raise(rto.max(sample), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An estimator that gets two samples a second.
    struct Sampler {
        estimator: RoundTripEstimator,
        now: Instant,
    }

    impl Sampler {
        fn new() -> Self {
            Self {
                estimator: RoundTripEstimator::default(),
                now: stegcluster_platform::clock::now(),
            }
        }

        /// Records the samples, and returns the RTO in milliseconds.
        fn record(&mut self, samples_ms: impl IntoIterator<Item = u64>) -> u128 {
            for ms in samples_ms {
                let sent = self.now + Duration::from_millis(500);
                self.now = sent + Duration::from_millis(ms);
                self.estimator.record(sent, self.now);
            }
            self.estimator.estimate(self.now).unwrap().rto.as_millis()
        }
    }

    #[test]
    fn rto_grows_with_the_first_slow_sample() {
        let mut sampler = Sampler::new();
        assert_eq!(sampler.record([1; 20]), 1);
        assert_eq!(sampler.record([300]), 300);
    }

    #[test]
    fn one_outage_is_forgotten_after_the_next_fast_sample() {
        let mut sampler = Sampler::new();
        sampler.record([1; 20]);
        let outage_began = sampler.now;
        assert_eq!(sampler.record([3000]), UNCONFIRMED_MAX.as_millis());
        // The outage also delayed this request.
        sampler.estimator.record(outage_began + Duration::from_secs(1), sampler.now);
        assert_eq!(sampler.record([1]), 1);
        // This response was retransmitted late.
        sampler.estimator.record(outage_began, sampler.now);
        assert_eq!(sampler.record([]), 1);
    }

    #[test]
    fn rto_covers_the_jitter() {
        let mut sampler = Sampler::new();
        let rto = sampler.record([40, 60, 150, 190, 90, 70, 220, 120].repeat(10));
        assert!((220..400).contains(&rto), "{rto}");
    }

    #[test]
    fn rto_shrinks_slowly_and_has_recovered_after_a_minute() {
        let mut sampler = Sampler::new();
        sampler.record([800; 40]);
        assert!(sampler.record([1; 30]) >= 800);
        let rto = sampler.record([1; 90]);
        assert!(rto <= 10, "{rto}");
    }

    #[test]
    fn rto_of_a_peer_that_is_gone_decays() {
        let mut sampler = Sampler::new();
        assert_eq!(sampler.record([9000; 5]), RTO_MAX.as_millis());
        sampler.now += Duration::from_secs(60);
        assert!(sampler.record([]) <= 5);
    }
}
