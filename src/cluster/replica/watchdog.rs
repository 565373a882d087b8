//! Monitors this node's disk and quorum, and transfers leadership or stops the node on failure.
//! `detector::health` decides; this module does the I/O. It has its own thread, because the
//! runtimes may hang too.

use std::io;
use std::time::Duration;

use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::limits;
use stegcluster_platform::clock;
use tokio::sync::oneshot;

use super::Replica;
use crate::detector::health::{HealthAction, HealthLimits, HealthRules, HealthSample};
use crate::observe::events::EventKind;
use crate::raft::Consensus;
use crate::store::FreeSpace;

/// How often an idle node writes to its disk, to see whether it still works. Every real write is
/// monitored too, and a stall matters only to those.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(60);

struct Watchdog {
    replica: Replica,
    consensus: Consensus,
    limits: HealthLimits,
    rules: HealthRules,
    /// Signals that the node must exit, with the duration of the stalled write.
    exit: Option<oneshot::Sender<Duration>>,
}

/// Starts the watchdog, which runs until the runtime stops. If a stalled write forces an exit, the
/// receiver gets the duration of the stall.
pub fn start(replica: Replica, consensus: Consensus) -> io::Result<oneshot::Receiver<Duration>> {
    let rt = replica.rt.clone();
    let limits = HealthLimits::from_timings(&replica.config.timings);
    let (exit, receiver) = oneshot::channel();
    let rules = HealthRules::new(limits);
    let mut watchdog = Watchdog { replica, consensus, limits, rules, exit: Some(exit) };
    #[cfg(not(feature = "simulation"))]
    std::thread::Builder::new().name("watchdog".into()).spawn(move || {
        while !rt.token().is_cancelled() {
            let interval = watchdog.tick();
            stegcluster_platform::rt::sleep_blocking(interval);
        }
    })?;
    #[cfg(feature = "simulation")]
    rt.spawn_until_stop("watchdog", async move {
        loop {
            let interval = watchdog.tick();
            tokio::time::sleep(interval).await;
        }
    });
    Ok(receiver)
}

impl Watchdog {
    /// Checks the node once, and returns the time until the next check.
    fn tick(&mut self) -> Duration {
        let replica = &self.replica;
        let consensus = &self.consensus;
        consensus.probe_disk(IDLE_PROBE_INTERVAL);
        let view = consensus.view();
        let observation = HealthSample {
            is_leader: view.is_leader(),
            is_sole_voter: view.voters().count() <= 1,
            disk_full: replica.disk.free_space() != FreeSpace::Enough,
            writing_since: consensus.writing_since(),
            acked_at: consensus.quorum_acked_at(),
        };
        let now = clock::now();
        let age = observation.writing_since.map_or(0.0, |since| (now - since).as_secs_f64());
        replica.metrics.raft_write_age_seconds.set(age);
        let (condition, step) = self.rules.evaluate(now, &observation);
        if let Some(before) = replica.health.set(condition) {
            self.report(before, condition);
        }
        match step {
            None => {}
            Some(HealthAction::Transfer { stalled }) => {
                tracing::warn!(
                    elapsed_ms = clock::millis(stalled),
                    "this leader's disk is stuck; transferring leadership"
                );
                self.transfer_leadership("its disk is stuck");
            }
            Some(HealthAction::TransferDiskFull) => {
                tracing::warn!("this leader's disk is full; transferring leadership");
                self.transfer_leadership("its disk is full");
            }
            Some(HealthAction::Exit { stalled }) => {
                if let Some(exit) = self.exit.take() {
                    // Sending fails if the node is already stopping.
                    let _ = exit.send(stalled);
                }
            }
        }
        self.limits.tick()
    }

    fn report(&self, before: NodeCondition, now: NodeCondition) {
        match now {
            NodeCondition::Healthy => tracing::info!(%before, "this node is healthy again"),
            NodeCondition::SlowDisk | NodeCondition::StuckDisk => tracing::warn!(
                limit_ms = clock::millis(self.limits.transfer),
                "this node: {now}: a write to the Raft log takes too long"
            ),
            NodeCondition::FullDisk => tracing::warn!(
                limit_bytes = limits::DISK_LOW_BYTES,
                "this node: full disk: free some space; if none is left, the node exits"
            ),
            // These conditions are detected and logged elsewhere.
            NodeCondition::FailedDisk
            | NodeCondition::CorruptDisk
            | NodeCondition::MissingFiles
            | NodeCondition::StuckRuntime
            | NodeCondition::NotReplicating => {}
            NodeCondition::NoQuorum => tracing::warn!(
                limit_ms = clock::millis(self.limits.quorum),
                "this leader has no quorum: it rejects writes and reads with 503"
            ),
        }
        let node = self.replica.config.id.clone();
        self.replica.emit(EventKind::ConditionChanged { node, condition: now.to_string() });
    }

    fn transfer_leadership(&self, cause: &'static str) {
        let replica = self.replica.clone();
        self.replica.rt.spawn("transfer", async move { replica.transfer_leadership(cause).await });
    }
}
