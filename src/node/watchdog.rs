//! Watches this node's own disk and quorum, and acts on problems: hands over leadership, or ends
//! the node. `detector::health` decides; this module does the I/O. It runs in its own thread,
//! because the runtimes may hang too. Begin with [`start`].

use std::time::Duration;

use tokio::sync::oneshot;

use super::Replica;
use crate::api::cluster::Condition;
use crate::clock;
use crate::consensus::detector::health::{HealthRules, Limits, Sight, Step};
use crate::consensus::raft::Consensus;
use crate::host::store::Room;
use crate::limits;
use crate::observe::events::Change;

struct Watch {
    core: Replica,
    consensus: Consensus,
    limits: Limits,
    rules: HealthRules,
    /// Gets the age of the hanging write, once, when the node has to end.
    exit: Option<oneshot::Sender<Duration>>,
}

/// Starts watching, until the runtime stops. If a write hangs for so long that the node must end,
/// the receiver gets the age of that write.
///
/// # Errors
/// The thread cannot be started.
pub fn start(core: Replica, consensus: Consensus) -> std::io::Result<oneshot::Receiver<Duration>> {
    let (rt, limits) = (core.rt.clone(), Limits::of(&core.config.timings));
    let (exit, end) = oneshot::channel();
    let rules = HealthRules::new(limits);
    let mut watch = Watch { core, consensus, limits, rules, exit: Some(exit) };
    #[cfg(not(sim))]
    std::thread::Builder::new().name("self-watch".into()).spawn(move || {
        while !rt.token().is_cancelled() {
            let time = watch.look();
            crate::host::rt::pause_thread(time);
        }
    })?;
    #[cfg(sim)]
    rt.spawn_until_stop("self-watch", async move {
        loop {
            let time = watch.look();
            tokio::time::sleep(time).await;
        }
    });
    Ok(end)
}

impl Watch {
    /// Checks the node once, and returns the time until the next check.
    fn look(&mut self) -> Duration {
        let (core, consensus) = (&self.core, &self.consensus);
        // Test the disk now and then while nobody writes. A rare test is enough: an idle disk that
        // hangs does no harm yet, and the next real write is timed as usual.
        consensus.try_disk(self.limits.hand_over * 2);
        let view = consensus.view();
        let sight = Sight {
            leads: view.i_lead(),
            alone: view.voters().count() <= 1,
            full: core.disk.room() != Room::Enough,
            writing_since: consensus.writing_since(),
            acked: consensus.quorum_acked_at(),
        };
        let now = clock::now();
        let age = sight.writing_since.map_or(0.0, |since| (now - since).as_secs_f64());
        core.metrics.raft_write_age_seconds.set(age);
        let (condition, step) = self.rules.look(now, &sight);
        if let Some(before) = core.health.set(condition) {
            self.tell(before, condition);
        }
        match step {
            None => {}
            Some(Step::HandOver { stalled }) => {
                tracing::warn!(
                    elapsed_ms = clock::millis(stalled),
                    "this leader's disk is stuck; handing leadership over"
                );
                self.hand_over("its disk is stuck");
            }
            Some(Step::HandOverFull) => {
                tracing::warn!("this leader's disk is full; handing leadership over");
                self.hand_over("its disk is full");
            }
            Some(Step::Exit { stalled }) => {
                if let Some(exit) = self.exit.take() {
                    // Sending fails if the node is already stopping.
                    let _ = exit.send(stalled);
                }
            }
        }
        self.limits.tick()
    }

    fn tell(&self, before: Condition, now: Condition) {
        match now {
            Condition::Well => tracing::info!(%before, "this node is well again"),
            Condition::SlowDisk | Condition::StuckDisk => tracing::warn!(
                limit_ms = clock::millis(self.limits.hand_over),
                "this node: {now}: a write to the Raft log takes too long"
            ),
            Condition::FullDisk => tracing::warn!(
                limit_bytes = limits::DISK_LOW_BYTES,
                "this node: full disk: free some space; if none is left, the node stops until \
                 there is space again"
            ),
            // Other parts of the node find these conditions.
            Condition::FailedDisk | Condition::DamagedDisk | Condition::NotReplicating => {}
            Condition::NoQuorum => tracing::warn!(
                limit_ms = clock::millis(self.limits.quorum),
                "this leader has no quorum: it answers writes and reads with 503"
            ),
        }
        let node = self.core.config.id.clone();
        self.core.tell(Change::ConditionChanged { node, condition: now.to_string() });
    }

    fn hand_over(&self, cause: &'static str) {
        let core = self.core.clone();
        self.core.rt.spawn("hand-over", async move { core.hand_over(cause).await });
    }
}
