//! Builds openraft's configuration from the node's settings.

use openraft::{Config, SnapshotPolicy};
use stegcluster_config::{SnapshotConfig, Timings};

/// The least time between a follower's last acknowledgement and its next heartbeat, in percent of
/// the heartbeat interval. It lies halfway between two heartbeats, so that jitter does not matter.
const HEARTBEAT_GAP_PERCENT: u64 = 150;

/// Returns the validated openraft configuration.
///
/// # Errors
/// The timings contradict each other in a way that `config` does not check.
pub fn options(
    cluster_name: &str,
    timings: &Timings,
    snapshots: &SnapshotConfig,
) -> Result<Config, openraft::ConfigError> {
    Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: timings.heartbeat_interval_ms,
        // A follower that has acknowledged the last heartbeat, or entries since, is spared the next
        // one.
        heartbeat_min_interval: Some(timings.heartbeat_interval_ms * HEARTBEAT_GAP_PERCENT / 100),
        election_timeout_min: timings.election_timeout_min_ms,
        election_timeout_max: timings.election_timeout_max_ms,
        // A returning node that cannot win an election must not raise the term.
        enable_pre_vote: Some(true),
        // A restarted leader must be elected again: its log may be out of date.
        enable_leader_restore: Some(false),
        // A leader without a quorum pauses its heartbeats from time to time, so that its followers'
        // election timers can fire.
        quorum_loss_probe_interval: Some(timings.election_timeout_max_ms * 2),
        // Tolerate a follower whose log shrinks. This happens when a virtual machine is restored
        // from a memory snapshot and responds before the rollback is detected.
        allow_log_reversion: Some(true),
        // The pause before an unreachable peer is tried again. openraft's default would
        // delay a returning node.
        backoff: Some("20ms ...20ms".to_owned()),
        max_payload_entries: 1024,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshots.every_entries),
        max_in_snapshot_log_to_keep: snapshots.keep_entries,
        // Purge in batches, because each purge costs a write.
        purge_batch_size: (snapshots.every_entries / 10).clamp(1, 1000),
        // Send entries to followers while the leader's own fsync still runs. This saves each commit
        // the time of one fsync.
        broadcast_submitted_on_append: Some(true),
        ..Config::default()
    }
    .validate()
}
