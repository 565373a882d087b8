//! Timings of Raft and the failure detector: presets, overrides and validation. The detector must
//! always fire before Raft's election timeout.
//!
//! These are lower bounds: a node extends its timeouts by the round trips that it measures.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stegcluster_api::limits;

use super::merge::{LayerMerger, format_solo_after};
use super::raw::key;
use super::source::Result;

/// Default values for all timings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimingPreset {
    /// The fastest failover that the network allows, for RTTs up to about 700 ms.
    #[default]
    Lan,
    /// Long timeouts from the start, for even slower links or for links with long stalls.
    Wan,
}

impl TimingPreset {
    /// Returns the preset's default timings.
    pub const fn timings(self) -> Timings {
        match self {
            Self::Lan => Timings::LAN,
            Self::Wan => Timings::WAN,
        }
    }

    /// Returns the default time without a quorum before a node enters solo mode. It is longer than
    /// any election, but short enough that an isolated node soon serves clients again.
    pub const fn solo_after(self) -> Duration {
        match self {
            Self::Lan => Duration::from_secs(5),
            Self::Wan => Duration::from_secs(20),
        }
    }
}

/// Intervals and timeouts of Raft and of the failure detector, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Timings {
    /// The preset that supplies the defaults. Fields marked `serde(skip)` cannot be overridden.
    pub preset: TimingPreset,
    /// Time between two heartbeats from the leader to its followers.
    pub heartbeat_interval_ms: u64,
    /// Lower bound of Raft's randomized election timeout, the fallback for the failure detector.
    pub election_timeout_min_ms: u64,
    pub election_timeout_max_ms: u64,
    /// Interval of the leader's keepalives, and of a follower's probes when keepalives stop.
    pub probe_interval_ms: u64,
    /// Timeout of one probe.
    pub probe_timeout_ms: u64,
    /// Number of consecutive failed probes or connection attempts that declare the leader dead.
    pub probe_misses: u32,
    /// Interval between reconnect attempts after the connection to the leader closes.
    #[serde(skip)]
    pub reconnect_interval_ms: u64,
    /// Timeout of the suspicion poll, which asks the other voters whether the leader is dead.
    #[serde(skip)]
    pub suspicion_poll_ms: u64,
    /// A candidate delays its election by this much for each candidate that ranks above it.
    /// Candidates rank by most up-to-date log, then by lowest Raft id.
    #[serde(skip)]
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
        preset: TimingPreset::Lan,
        // A quarter of the election timeout, to tolerate two lost heartbeats. Commit notifications
        // and failure detection do not depend on heartbeats, so a shorter interval would not help.
        heartbeat_interval_ms: 250,
        // Normally the detector starts an election much sooner. This timer only has to be longer
        // than any pause of a busy but healthy machine.
        election_timeout_min_ms: 1000,
        election_timeout_max_ms: 2000,
        probe_interval_ms: 25,
        // A healthy Raft runtime responds in well under 1 ms, even on a saturated host.
        probe_timeout_ms: 50,
        probe_misses: 3,
        // A refused connection proves that the process is not listening. The retries only rule out
        // a transient failure.
        reconnect_interval_ms: 1,
        // A polled voter may wait a third of this (83 ms) for its own failure detector, which can
        // fire up to 75 ms later than that of the polling node.
        suspicion_poll_ms: 250,
        // Long enough for the preferred candidate to win before the next one starts and splits the
        // vote. On a busy host, a candidate took 95 ms just to fsync its own vote.
        stagger_ms: 150,
        campaign_spacing_ms: 300,
        // About 100 times a normal fsync, so that a merely busy disk does not trigger a transfer.
        fsync_transfer_ms: 500,
        // Generous, because an overloaded file system can stall an fsync for seconds and still
        // recover. A leader transfers leadership much sooner.
        fsync_exit_ms: 10_000,
    };

    /// Every timeout is long enough for a few round trips of 300 ms.
    const WAN: Self = Self {
        preset: TimingPreset::Wan,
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

    /// Returns an upper bound for the time that the detector needs to suspect a silent leader, in
    /// milliseconds.
    pub const fn suspect_after_ms(&self) -> u64 {
        (self.probe_misses as u64)
            .saturating_mul(self.probe_interval_ms.saturating_add(self.probe_timeout_ms))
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

impl LayerMerger<'_> {
    /// Applies the configured overrides to `preset`, and validates the result.
    pub fn timings(
        &mut self,
        preset: TimingPreset,
        solo_after: Option<Duration>,
    ) -> Result<Timings> {
        let base = preset.timings();
        let min = self.milliseconds(key::ELECTION_TIMEOUT_MIN_MS, base.election_timeout_min_ms)?;
        // Scale the default heartbeat interval down for a short election timeout.
        let heartbeat = base.heartbeat_interval_ms.min(min / 4).max(1);
        let max = self.milliseconds(key::ELECTION_TIMEOUT_MAX_MS, base.election_timeout_max_ms)?;
        let misses = 1..=limits::PROBE_MISSES_MAX;
        let timings = Timings {
            heartbeat_interval_ms: self.milliseconds(key::HEARTBEAT_INTERVAL_MS, heartbeat)?,
            election_timeout_min_ms: min,
            election_timeout_max_ms: max,
            probe_interval_ms: self.milliseconds(key::PROBE_INTERVAL_MS, base.probe_interval_ms)?,
            probe_timeout_ms: self.milliseconds(key::PROBE_TIMEOUT_MS, base.probe_timeout_ms)?,
            probe_misses: self.integer(key::PROBE_MISSES, base.probe_misses, misses)?,
            // Below the LAN value, votes from one election could arrive during the next.
            campaign_spacing_ms: self.integer(
                key::CAMPAIGN_SPACING_MS,
                base.campaign_spacing_ms,
                Timings::LAN.campaign_spacing_ms..=limits::TIMING_MS_MAX,
            )?,
            fsync_transfer_ms: self.milliseconds(key::FSYNC_TRANSFER_MS, base.fsync_transfer_ms)?,
            fsync_exit_ms: self.milliseconds(key::FSYNC_EXIT_MS, base.fsync_exit_ms)?,
            ..base
        };
        self.check(&timings, solo_after)?;
        Ok(timings)
    }

    /// Checks that the timings are mutually consistent.
    fn check(&self, timings: &Timings, solo_after: Option<Duration>) -> Result<()> {
        let min = timings.election_timeout_min_ms;
        let max = timings.election_timeout_max_ms;
        let suspect = timings.suspect_after_ms();
        self.require(
            suspect < min,
            format!(
                "probe_misses * (probe_interval_ms + probe_timeout_ms) = {suspect} must be under \
                 election_timeout_min_ms = {min}, or the election timer fires before the detector"
            ),
            &[
                key::PROBE_MISSES,
                key::PROBE_INTERVAL_MS,
                key::PROBE_TIMEOUT_MS,
                key::ELECTION_TIMEOUT_MIN_MS,
            ],
        )?;
        let heartbeats = timings.heartbeat_interval_ms * 3;
        self.require(
            heartbeats < min,
            format!(
                "heartbeat_interval_ms * 3 = {heartbeats} must be under election_timeout_min_ms = {min}, \
                 or one late heartbeat starts an election"
            ),
            &[key::HEARTBEAT_INTERVAL_MS, key::ELECTION_TIMEOUT_MIN_MS],
        )?;
        self.require(
            min < max,
            format!(
                "election_timeout_min_ms = {min} must be under election_timeout_max_ms = \
                 {max}, so that nodes do not campaign in lockstep"
            ),
            &[key::ELECTION_TIMEOUT_MIN_MS, key::ELECTION_TIMEOUT_MAX_MS],
        )?;
        let transfer_twice_ms = timings.fsync_transfer_ms * 2;
        let exit_ms = timings.fsync_exit_ms;
        self.require(
            transfer_twice_ms < exit_ms,
            format!(
                "fsync_transfer_ms * 2 = {transfer_twice_ms} must be under \
                 fsync_exit_ms = {exit_ms}, or a leader exits before another can take over"
            ),
            &[key::FSYNC_TRANSFER_MS, key::FSYNC_EXIT_MS],
        )?;
        self.require(
            solo_after.is_none_or(|time| time > Duration::from_millis(max)),
            format!(
                "solo_after = {} must be over election_timeout_max_ms = {max}, \
                 or nodes go solo during an election",
                format_solo_after(solo_after),
            ),
            &[key::SOLO_AFTER, key::ELECTION_TIMEOUT_MAX_MS],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_leave_time_for_their_elections() {
        for timings in [TimingPreset::Lan, TimingPreset::Wan].map(TimingPreset::timings) {
            // A polled voter must wait long enough for its own failure detector to fire.
            assert!(
                timings.evidence_wait_ms() > timings.probe_interval_ms + timings.probe_timeout_ms
            );
            // The next candidate must start before the previous one may campaign again.
            assert!(timings.stagger_ms < timings.campaign_spacing_ms);
        }
    }
}
