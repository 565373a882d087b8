//! The timings of Raft and of the failure detector: presets, single settings, and checks that the
//! detector always reacts before Raft's slower election timer.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::merge::{Merge, show_patience};
use super::raw::{ConfigError, key};
use crate::limits;

/// Default values for all timings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    /// One machine, one rack, one site: round trips under some 10 ms.
    #[default]
    Lan,
    /// Sites far apart: round trips up to some 300 ms.
    Wan,
}

impl Preset {
    pub const fn timings(self) -> Timings {
        match self {
            Self::Lan => Timings::LAN,
            Self::Wan => Timings::WAN,
        }
    }

    /// Returns the default of `solo_after`. It is longer than any election, but short enough that a
    /// node without a quorum soon serves again.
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
    /// The source of the defaults. It alone sets the fields that are not serialized.
    pub preset: Preset,
    /// Time between two heartbeats from the leader to its followers.
    pub heartbeat_interval_ms: u64,
    /// Raft's own election timer expires between these two times. It is the fallback if the
    /// detector does not find that the leader is dead.
    pub election_timeout_min_ms: u64,
    pub election_timeout_max_ms: u64,
    /// The leader sends each follower a sign of life (a pulse) at this interval. A follower that
    /// misses the pulses asks the leader (probes it) at the same interval.
    pub probe_interval_ms: u64,
    /// How long an answer to a probe may take.
    pub probe_timeout_ms: u64,
    /// This many probes or connection attempts in a row must fail before a leader counts as dead.
    pub probe_misses: u32,
    /// After the connection to the leader has closed: time between the connection attempts that
    /// confirm a crash.
    #[serde(skip)]
    pub confirm_interval_ms: u64,
    /// Timeout for the other voters' answer to the question whether the leader is dead.
    #[serde(skip)]
    pub preround_timeout_ms: u64,
    /// A candidate waits this long for each candidate that has a newer log, or the same log and a
    /// lower Raft id. An election takes less time.
    #[serde(skip)]
    pub turn_ms: u64,
    /// Minimum time between two campaigns of one node.
    pub campaign_spacing_ms: u64,
    /// A leader hands over if a write to its log takes longer than this.
    pub fsync_handover_ms: u64,
    /// A node's process ends if a write to its log takes longer than this.
    pub fsync_exit_ms: u64,
}

impl Timings {
    const LAN: Self = Self {
        preset: Preset::Lan,
        // A quarter of the election timeout, so that one or two lost heartbeats change nothing.
        // Faster heartbeats would not help: commits are announced without them, and the detector
        // uses pulses to find a silent leader.
        heartbeat_interval_ms: 250,
        // Normally the detector starts an election much sooner. This timer only has to be longer
        // than any pause of a busy but healthy machine.
        election_timeout_min_ms: 1000,
        election_timeout_max_ms: 2000,
        probe_interval_ms: 25,
        // A healthy Raft runtime answers in well under 1 ms even on a saturated machine.
        probe_timeout_ms: 50,
        probe_misses: 3,
        // If the kernel refuses a connection, the process is certainly not listening. Three
        // attempts only rule out a short interruption.
        confirm_interval_ms: 1,
        // A voter may wait a third of this time (83 ms) before it answers, because it may notice a
        // silent leader up to 75 ms later than the node that asks.
        preround_timeout_ms: 250,
        // The better candidate has just answered, so it is alive and worth waiting for. On a busy
        // machine the fsync of its own vote alone took 95 ms, and a split vote costs far more than
        // waiting.
        turn_ms: 150,
        campaign_spacing_ms: 300,
        // About a hundred times the duration of a normal fsync, so that a busy disk does not reach
        // this limit.
        fsync_handover_ms: 500,
        // Another node leads by then, so there is no hurry. A flooded file system may delay an
        // fsync for seconds, and a node that would recover should not end.
        fsync_exit_ms: 10_000,
    };

    /// Every timeout is long enough for a few round trips of 300 ms.
    const WAN: Self = Self {
        preset: Preset::Wan,
        heartbeat_interval_ms: 500,
        election_timeout_min_ms: 5000,
        election_timeout_max_ms: 10_000,
        probe_interval_ms: 250,
        probe_timeout_ms: 1000,
        probe_misses: 3,
        confirm_interval_ms: 50,
        preround_timeout_ms: 4000,
        turn_ms: 1000,
        campaign_spacing_ms: 3000,
        // Disks are as fast as on a LAN, but a hand-over takes longer.
        fsync_handover_ms: 1000,
        fsync_exit_ms: 20_000,
    };

    /// Returns an upper bound for the time that the detector needs to suspect a silent leader, in
    /// milliseconds.
    pub const fn suspect_after_ms(&self) -> u64 {
        (self.probe_misses as u64)
            .saturating_mul(self.probe_interval_ms.saturating_add(self.probe_timeout_ms))
    }

    /// Returns how long a voter that is asked about the leader may wait to complete its own
    /// evidence, in milliseconds. The asking node waits longer than this.
    pub const fn ripen_ms(&self) -> u64 {
        self.preround_timeout_ms / 3
    }
}

impl Default for Timings {
    fn default() -> Self {
        Preset::default().timings()
    }
}

impl Merge<'_> {
    pub(super) fn timings(
        &mut self,
        preset: Preset,
        solo_after: Option<Duration>,
    ) -> Result<Timings, ConfigError> {
        let base = preset.timings();
        let least =
            self.milliseconds(key::ELECTION_TIMEOUT_MIN_MS, base.election_timeout_min_ms)?;
        // If only the election timeout is set, use a heartbeat interval that fits it.
        let beat = base.heartbeat_interval_ms.min(least / 4).max(1);
        let most = self.milliseconds(key::ELECTION_TIMEOUT_MAX_MS, base.election_timeout_max_ms)?;
        let timings = Timings {
            heartbeat_interval_ms: self.milliseconds(key::HEARTBEAT_INTERVAL_MS, beat)?,
            election_timeout_min_ms: least,
            election_timeout_max_ms: most,
            probe_interval_ms: self.milliseconds(key::PROBE_INTERVAL_MS, base.probe_interval_ms)?,
            probe_timeout_ms: self.milliseconds(key::PROBE_TIMEOUT_MS, base.probe_timeout_ms)?,
            probe_misses: self.whole(
                key::PROBE_MISSES,
                base.probe_misses,
                1..=limits::PROBE_MISSES_MAX,
            )?,
            // With less time, votes of one election could arrive during the next one.
            campaign_spacing_ms: self.whole(
                key::CAMPAIGN_SPACING_MS,
                base.campaign_spacing_ms,
                Timings::LAN.campaign_spacing_ms..=limits::TIMING_MS_MAX,
            )?,
            fsync_handover_ms: self.milliseconds(key::FSYNC_HANDOVER_MS, base.fsync_handover_ms)?,
            fsync_exit_ms: self.milliseconds(key::FSYNC_EXIT_MS, base.fsync_exit_ms)?,
            ..base
        };
        self.check(&timings, solo_after)?;
        Ok(timings)
    }

    /// Checks that the timings fit together.
    fn check(&self, timings: &Timings, solo_after: Option<Duration>) -> Result<(), ConfigError> {
        let (least, most) = (timings.election_timeout_min_ms, timings.election_timeout_max_ms);
        let suspect = timings.suspect_after_ms();
        self.require(
            suspect < least,
            format!(
                "probe_misses * (probe_interval_ms + probe_timeout_ms) = {suspect} must be under \
                 election_timeout_min_ms = {least}, or the slow timer beats the detector"
            ),
            &[
                key::PROBE_MISSES,
                key::PROBE_INTERVAL_MS,
                key::PROBE_TIMEOUT_MS,
                key::ELECTION_TIMEOUT_MIN_MS,
            ],
        )?;
        let beats = timings.heartbeat_interval_ms * 3;
        self.require(
            beats < least,
            format!(
                "heartbeat_interval_ms * 3 = {beats} must be under election_timeout_min_ms = {least}, \
                 or one late heartbeat starts an election"
            ),
            &[key::HEARTBEAT_INTERVAL_MS, key::ELECTION_TIMEOUT_MIN_MS],
        )?;
        self.require(
            least < most,
            format!(
                "election_timeout_min_ms = {least} must be under election_timeout_max_ms = \
                 {most}, so that nodes do not campaign in step"
            ),
            &[key::ELECTION_TIMEOUT_MIN_MS, key::ELECTION_TIMEOUT_MAX_MS],
        )?;
        let (twice, exit) = (timings.fsync_handover_ms * 2, timings.fsync_exit_ms);
        self.require(
            twice < exit,
            format!(
                "fsync_handover_ms * 2 = {twice} must be under fsync_exit_ms = {exit}, \
                 or a leader exits before another can take over"
            ),
            &[key::FSYNC_HANDOVER_MS, key::FSYNC_EXIT_MS],
        )?;
        self.require(
            solo_after.is_none_or(|time| time > Duration::from_millis(most)),
            format!(
                "solo_after = {} must be over election_timeout_max_ms = {most}, \
                 or nodes go solo during an election",
                show_patience(solo_after),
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
        for timings in [Preset::Lan, Preset::Wan].map(Preset::timings) {
            // Two followers may find the same leader dead this far apart.
            assert!(timings.ripen_ms() > timings.probe_interval_ms + timings.probe_timeout_ms);
            // A candidate's turn ends before it may campaign again.
            assert!(timings.turn_ms < timings.campaign_spacing_ms);
        }
    }
}
