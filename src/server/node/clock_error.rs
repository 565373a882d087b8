//! Estimates the error of this machine's wall clock, which dates the records. Begin with
//! [`ClockWatch::check`].
//!
//! The reference is the median of all nodes' clocks. A jump that they share, or that of a single
//! node, shows against the time since boot.

use std::collections::BTreeMap;
use std::time::Duration;

use stegcluster_api::ident::NodeName;
use stegcluster_api::machine::CLOCK_ERROR_MS_MAX;
use stegcluster_platform::clock;

/// A peer's clock counts for this long after its last response.
const SAMPLE_AGE_MS_MAX: i64 = 5000;
/// How long a jump is reported. Nothing says whether the time was right before it or after it.
const JUMP_AGE_MS_MAX: i64 = 3_600_000;

/// Both clocks of this machine at one moment, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct ClockReading {
    wall_ms: i64,
    steady_ms: i64,
}

impl ClockReading {
    /// Reads the clocks.
    pub fn now() -> Self {
        Self {
            wall_ms: clock::unix_ms().cast_signed(),
            steady_ms: clock::steady().as_millis() as i64,
        }
    }

    /// Returns how far the wall clock has jumped forward since `earlier`.
    fn jump_since(self, earlier: Self) -> i64 {
        (self.wall_ms - earlier.wall_ms) - (self.steady_ms - earlier.steady_ms)
    }
}

/// One comparison with a peer's clock.
#[derive(Debug, Clone, Copy)]
struct PeerSample {
    at: ClockReading,
    /// This machine's clock minus the peer's.
    ahead_ms: i64,
}

/// Compares the wall clock with those of the peers, and with its own past.
#[derive(Debug)]
pub struct ClockWatch {
    peers: BTreeMap<NodeName, PeerSample>,
    /// The last reading at which no jump was reported.
    baseline: ClockReading,
    was_skewed: bool,
}

impl ClockWatch {
    /// Starts watching, and assumes that the clock is right at `now`.
    pub fn new(now: ClockReading) -> Self {
        Self { peers: BTreeMap::new(), baseline: now, was_skewed: false }
    }

    /// Records that `peer` has just reported the time `peer_ms`, in a request that took `rtt`.
    pub fn record(&mut self, peer: &NodeName, peer_ms: u64, rtt: Duration, now: ClockReading) {
        let Ok(peer_ms) = i64::try_from(peer_ms) else { return };
        // The peer read its clock at some time during the request. Assume the smallest skew.
        let most = now.wall_ms.saturating_sub(peer_ms);
        let ahead_ms = 0.clamp(most.saturating_sub(rtt.as_millis() as i64), most);
        self.peers.insert(peer.clone(), PeerSample { at: now, ahead_ms });
    }

    /// Returns how many milliseconds the clock is ahead, as far as this node can tell.
    pub fn check(&mut self, now: ClockReading) -> i64 {
        // A sample from before a jump describes a clock that no longer exists.
        self.peers.retain(|_, sample| {
            now.steady_ms - sample.at.steady_ms < SAMPLE_AGE_MS_MAX
                && !is_large(now.jump_since(sample.at))
        });
        let skew = self.skew();
        let is_corrected = self.was_skewed && skew.is_some_and(|skew| !is_large(skew));
        self.was_skewed = skew.map_or(self.was_skewed, is_large);
        let is_old = now.steady_ms - self.baseline.steady_ms > JUMP_AGE_MS_MAX;
        if is_corrected || is_old || !is_large(now.jump_since(self.baseline)) {
            self.baseline = now;
        }
        let jump = now.jump_since(self.baseline);
        skew.filter(|skew| is_large(*skew) || jump == 0).unwrap_or(jump)
    }

    /// Returns this clock minus the median of all clocks, or `None` without peers. Of two medians,
    /// the more distant one counts: if two nodes disagree, either may be wrong.
    fn skew(&self) -> Option<i64> {
        if self.peers.is_empty() {
            return None;
        }
        let mut all: Vec<i64> = self.peers.values().map(|it| it.ahead_ms).chain([0]).collect();
        all.sort_unstable();
        let medians = [all[(all.len() - 1) / 2], all[all.len() / 2]];
        medians.into_iter().max_by_key(|ms| ms.unsigned_abs())
    }
}

fn is_large(error_ms: i64) -> bool {
    error_ms.unsigned_abs() > CLOCK_ERROR_MS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_700_000_000_000;
    const YEAR_MS: i64 = 365 * 86_400_000;

    /// Reads a clock that is `ahead_ms` wrong, `seconds` after the start.
    fn reading(seconds: i64, ahead_ms: i64) -> ClockReading {
        ClockReading { wall_ms: START_MS + seconds * 1000 + ahead_ms, steady_ms: seconds * 1000 }
    }

    /// Checks a clock against peers. All errors are relative to the true time.
    fn check(watch: &mut ClockWatch, seconds: i64, own_ms: i64, peers_ms: &[i64]) -> i64 {
        let now = reading(seconds, own_ms);
        for (index, error_ms) in peers_ms.iter().enumerate() {
            let peer = format!("n{index}").parse().unwrap();
            let time_ms = reading(seconds, *error_ms).wall_ms.cast_unsigned();
            watch.record(&peer, time_ms, Duration::ZERO, now);
        }
        watch.check(now)
    }

    #[test]
    fn only_clocks_that_differ_from_the_majority_are_wrong() {
        for (own_ms, peers_ms, expected) in [
            (YEAR_MS, &[0, 0][..], YEAR_MS),
            (-YEAR_MS, &[0, 0, 0, -YEAR_MS], -YEAR_MS),
            (0, &[0, YEAR_MS], 0),
            (0, &[YEAR_MS], -YEAR_MS),
            (40, &[0, 0], 40),
        ] {
            let mut watch = ClockWatch::new(reading(0, own_ms));
            assert_eq!(check(&mut watch, 1, own_ms, peers_ms), expected, "{own_ms} {peers_ms:?}");
        }
    }

    #[test]
    fn jump_without_a_witness_is_reported_for_an_hour_or_until_it_is_undone() {
        for peers in [0, 2] {
            let mut watch = ClockWatch::new(reading(0, 0));
            let mut all_at = |seconds, ms| check(&mut watch, seconds, ms, &vec![ms; peers]);
            assert_eq!(all_at(1, YEAR_MS), YEAR_MS);
            assert_eq!(all_at(2, 0), 0);
            assert_eq!(all_at(3, -YEAR_MS), -YEAR_MS);
            assert_eq!(all_at(3000, -YEAR_MS), -YEAR_MS);
            assert_eq!(all_at(4000, -YEAR_MS), 0);
        }
    }

    #[test]
    fn jump_to_the_time_of_the_peers_is_a_correction() {
        let mut watch = ClockWatch::new(reading(0, YEAR_MS));
        assert_eq!(check(&mut watch, 1, YEAR_MS, &[0, 0]), YEAR_MS);
        assert_eq!(check(&mut watch, 2, 0, &[0, 0]), 0);
    }

    #[test]
    fn slow_response_and_silent_peer_are_no_skew() {
        let mut watch = ClockWatch::new(reading(0, 0));
        let peer = "n2".parse().unwrap();
        watch.record(&peer, START_MS.cast_unsigned(), Duration::from_secs(30), reading(20, 0));
        assert_eq!(watch.check(reading(20, 0)), 0);
        watch.record(&peer, 0, Duration::ZERO, reading(21, 0));
        assert_eq!(watch.check(reading(30, 0)), 0);
    }
}
