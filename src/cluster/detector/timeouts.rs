//! Derives the timeouts of the failure detector and of elections from the network's RTO
//! (`peer::round_trip`). The configured timings are their lower bounds.

use std::time::Duration;

use stegcluster_config::Timings;

/// The leader sends this many keepalives per RTO, unless the configured interval is longer.
const KEEPALIVES_PER_RTO: u32 = 4;
const PROBES_PER_RTO: u32 = 2;
/// The RTO of a link without jitter is barely above its round-trip time, so a probe gets more.
const PROBE_TIMEOUT_RTOS: f64 = 1.5;
/// A voter needs a round trip to find a crashed leader's port closed. One more allows for loss.
const EVIDENCE_RTOS: u32 = 2;
/// The preferred candidate needs a round trip for its poll, and half of one to request a vote.
const STAGGER_RTOS: u32 = 2;
/// A candidate needs a round trip for its votes, or three if it must connect first.
const CAMPAIGN_RTOS: u32 = 4;

/// The timeouts for one state of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// The time between two keepalives of the leader.
    pub keepalive_interval: Duration,
    /// The time between two probes of a follower, once keepalives stop.
    pub probe_interval: Duration,
    /// How long one probe waits for its response.
    pub probe_timeout: Duration,
    /// About how long a leader may be silent before it is declared dead.
    pub silence_max: Duration,
    /// How long a voter may delay its response to a poll or a vote request, while it probes the
    /// leader.
    pub evidence_wait: Duration,
    /// How long a candidate delays its election for each candidate that ranks above it.
    pub stagger: Duration,
    /// The minimum time between two elections that one node's detector starts.
    pub campaign_spacing: Duration,
}

impl Timeouts {
    /// Returns the timeouts for a link whose round trips take at most `rto`.
    pub fn derive(timings: &Timings, rto: Duration) -> Self {
        let ms = Duration::from_millis;
        let probe_interval = ms(timings.probe_interval_ms).max(rto / PROBES_PER_RTO);
        let probe_timeout = ms(timings.probe_timeout_ms).max(rto.mul_f64(PROBE_TIMEOUT_RTOS));
        Self {
            keepalive_interval: ms(timings.probe_interval_ms).max(rto / KEEPALIVES_PER_RTO),
            probe_interval,
            probe_timeout,
            silence_max: probe_interval * timings.probe_misses + probe_timeout,
            evidence_wait: ms(timings.evidence_wait_ms()) + rto * EVIDENCE_RTOS,
            stagger: ms(timings.stagger_ms) + rto * STAGGER_RTOS,
            campaign_spacing: ms(timings.campaign_spacing_ms) + rto * CAMPAIGN_RTOS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn derive(rto_ms: u64) -> Timeouts {
        Timeouts::derive(&Timings::default(), Duration::from_millis(rto_ms))
    }

    #[test]
    fn fast_link_keeps_the_configured_detection_time() {
        assert_eq!(derive(0).silence_max, Duration::from_millis(125));
        assert_eq!(derive(30).silence_max, derive(0).silence_max);
    }

    #[test]
    fn timeouts_keep_their_order_on_every_link() {
        for rto_ms in [0, 20, 50, 100, 300, 1000, 5000] {
            let timeouts = derive(rto_ms);
            assert!(timeouts.probe_timeout > Duration::from_millis(rto_ms));
            assert!(timeouts.keepalive_interval <= timeouts.probe_interval);
            assert!(timeouts.evidence_wait > timeouts.probe_interval + timeouts.probe_timeout);
            assert!(timeouts.stagger < timeouts.campaign_spacing);
        }
    }
}
