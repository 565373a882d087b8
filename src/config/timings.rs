//! Timings of Raft and the failure detector: the two presets. The detector must
//! always fire before Raft's election timeout.
//!
//! These are lower bounds: a node extends its timeouts by the round trips that it measures.

use std::time::Duration;

use derive_more::Display;
use serde::Deserialize;

/// A set of timings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Display, Deserialize)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum TimingPreset {
    /// The fastest failover that the network allows, for RTTs up to about 700 ms.
    #[default]
    Lan,
    /// Long timeouts from the start, for even slower links or for links with long stalls.
    Wan,
}

impl TimingPreset {
    /// Returns the preset's timings.
    pub const fn timings(self) -> Timings {
        match self {
            Self::Lan => Timings::LAN,
            Self::Wan => Timings::WAN,
        }
    }

    /// Returns the default time without a quorum before a node enters solo mode. It is a quarter
    /// longer than [`Timings::fallback_election_max_ms`], but short enough that an isolated node soon
    /// serves clients again.
    pub const fn solo_after(self) -> Duration {
        Duration::from_millis(self.timings().fallback_election_max_ms() * 5 / 4)
    }
}

/// Intervals and timeouts of Raft and of the failure detector, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Time between two heartbeats. The leader skips the next one to a follower that has just
    /// responded.
    pub heartbeat_interval_ms: u64,
    /// Lower bound of Raft's randomized election timeout, the fallback for the failure detector.
    pub election_timeout_min_ms: u64,
    /// Upper bound of Raft's randomized election timeout, and the length of a leader's lease.
    pub election_timeout_max_ms: u64,
    /// Interval of the leader's keepalives, and of a follower's probes when keepalives stop.
    pub probe_interval_ms: u64,
    /// Timeout of one probe.
    pub probe_timeout_ms: u64,
    /// Number of consecutive failed probes or connection attempts that declare the leader dead.
    pub probe_misses: u32,
    /// Delay before a failed connection attempt to the leader is replaced by a new one.
    pub reconnect_interval_ms: u64,
    /// Timeout of the suspicion poll, which asks the other voters whether they have lost the leader.
    pub suspicion_poll_ms: u64,
    /// A candidate delays its election by this much for each candidate that ranks above it.
    /// Candidates rank by most up-to-date log, then by lowest Raft id.
    pub stagger_ms: u64,
    /// Minimum time between two elections that one node's failure detector starts.
    pub campaign_spacing_ms: u64,
    /// A leader transfers leadership if a log write takes longer than this.
    pub fsync_transfer_ms: u64,
    /// A node exits if a log write takes longer than this.
    pub fsync_exit_ms: u64,
}

impl Timings {
    const LAN: Self = Self {
        // Heartbeats renew the lease of two seconds, which survives five lost ones. Commit
        // notifications and failure detection do not depend on heartbeats, so a shorter interval
        // would not help.
        heartbeat_interval_ms: 250,
        // Normally the detector starts an election much sooner. This timer only has to be longer
        // than any pause of a busy but healthy machine.
        election_timeout_min_ms: 1000,
        election_timeout_max_ms: 2000,
        probe_interval_ms: 25,
        // A healthy Raft runtime responds in well under 1 ms, even on a saturated host.
        probe_timeout_ms: 50,
        probe_misses: 3,
        // A refused connection proves that the process is not listening.
        reconnect_interval_ms: 1,
        // A polled voter may wait a third of this (83 ms) for its own failure detector, which can
        // fire up to 75 ms later than that of the polling node.
        suspicion_poll_ms: 250,
        // Long enough for the preferred candidate to win before the next one starts and splits the
        // vote. On a busy host, a candidate took 95 ms just to fsync its own vote.
        stagger_ms: 150,
        // With less, votes from one election could arrive during the next.
        campaign_spacing_ms: 300,
        // About 100 times a normal fsync, so that a merely busy disk does not trigger a transfer.
        fsync_transfer_ms: 500,
        // Generous, because an overloaded file system can stall an fsync for seconds and still
        // recover. A leader transfers leadership much sooner.
        fsync_exit_ms: 10_000,
    };

    /// Every timeout is long enough for a few round trips of 300 ms.
    const WAN: Self = Self {
        heartbeat_interval_ms: 500,
        election_timeout_min_ms: 5000,
        election_timeout_max_ms: 10_000,
        probe_interval_ms: 250,
        probe_timeout_ms: 1000,
        probe_misses: 3,
        reconnect_interval_ms: 50,
        suspicion_poll_ms: 4000,
        stagger_ms: 1000,
        campaign_spacing_ms: 3000,
        // Higher than on a LAN, because a leadership transfer is more expensive.
        fsync_transfer_ms: 1000,
        fsync_exit_ms: 20_000,
    };

    /// Returns the longest time until Raft's own timer starts an election, in milliseconds. openraft
    /// first waits for the end of the leader's lease, and only then for the election timeout.
    pub const fn fallback_election_max_ms(&self) -> u64 {
        2 * self.election_timeout_max_ms
    }

    /// Returns how long a voter may delay its response to a suspicion poll while it probes the
    /// leader, in milliseconds.
    pub const fn evidence_wait_ms(&self) -> u64 {
        self.suspicion_poll_ms / 3
    }
}

impl Default for Timings {
    fn default() -> Self {
        TimingPreset::default().timings()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn solo_mode_waits_for_the_lease_and_the_election_timeout() {
        for (preset, seconds) in [(TimingPreset::Lan, 5), (TimingPreset::Wan, 25)] {
            assert_eq!(preset.solo_after(), Duration::from_secs(seconds));
        }
    }

    #[test]
    fn presets_leave_time_for_their_elections() {
        for timings in [TimingPreset::Lan, TimingPreset::Wan].map(TimingPreset::timings) {
            // The detector must suspect a silent leader before Raft's own timer fires.
            let probe_ms = timings.probe_interval_ms + timings.probe_timeout_ms;
            assert!(u64::from(timings.probe_misses) * probe_ms < timings.election_timeout_min_ms);
            // One late heartbeat must not start an election.
            assert!(timings.heartbeat_interval_ms * 3 < timings.election_timeout_min_ms);
            // A polled voter must wait long enough for its own failure detector to fire.
            assert!(
                timings.evidence_wait_ms() > timings.probe_interval_ms + timings.probe_timeout_ms
            );
            // The next candidate must start before the previous one may campaign again.
            assert!(timings.stagger_ms < timings.campaign_spacing_ms);
        }
    }
}
