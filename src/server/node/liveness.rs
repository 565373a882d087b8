//! Shows other threads that the Raft runtime works, and ends a process that does not stop by
//! itself.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};
use stegcluster_api::cluster::{NodeCondition, Role};
use stegcluster_cluster::replica::Replica;
use stegcluster_platform::observe::activity::ActivityFlag;
use stegcluster_platform::observe::log;
use stegcluster_platform::rt::sleep_blocking;
use tokio::sync::watch;

/// The status expires this long after its last refresh. A refresh does not use the network.
pub const STATUS_AGE_MAX: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// A stopping process is killed if its Raft runtime does nothing for this long. The last step of a
/// stop, the shutdown of Raft itself, counts as such a time. If that hangs, either this limit or its
/// own timeout ends the process.
const STOP_STALL_MAX: Duration = Duration::from_secs(5);
/// A stopping process is killed after this long in any case. systemd waits for 30 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);

/// Counts the refreshes. It is global, like the signals that stop the process.
static REFRESHES: AtomicU64 = AtomicU64::new(0);
/// True during [`delay_stop`].
static IS_STOP_DELAYED: AtomicBool = AtomicBool::new(false);

/// Requests a new status on `updates` at regular intervals, and keeps `refreshes` active while Raft
/// responds. Run this in the task that publishes the status. Cancel-safe.
pub async fn refresh_status(
    replica: &Replica,
    updates: &watch::Sender<()>,
    refreshes: &ActivityFlag,
) {
    loop {
        updates.send_replace(());
        if raft_responds(replica).await {
            refreshes.touch();
            REFRESHES.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }
}

/// Returns false after a timeout if Raft's own task hangs. The runtime may have a second thread, on
/// which the other tasks still run.
async fn raft_responds(replica: &Replica) -> bool {
    let Some(consensus) = replica.consensus.get() else { return true };
    // Raft may have stopped, or wait for a failing disk. The status shows both.
    let has_stopped = consensus.role().0 == Role::Unknown;
    let condition = replica.health.condition();
    let disk_works = matches!(condition, NodeCondition::Healthy | NodeCondition::NoQuorum);
    has_stopped
        || !disk_works
        || tokio::time::timeout(REFRESH_INTERVAL, consensus.ping()).await.is_ok()
}

/// Awaits `work`, whose time does not count towards [`STOP_TIMEOUT`]. It needs a limit of its own.
pub async fn delay_stop<T>(work: impl Future<Output = T>) -> T {
    IS_STOP_DELAYED.store(true, Ordering::Relaxed);
    let result = work.await;
    IS_STOP_DELAYED.store(false, Ordering::Relaxed);
    result
}

/// Blocks the current thread, and kills the process if it does not exit in time. Call this after a
/// stop signal. It is as safe as a crash: all acknowledged records are on the disk.
pub fn enforce_stop() {
    // Add up the intervals, so that a pause of the whole process does not count.
    let mut waited = Duration::ZERO;
    let mut stalled = Duration::ZERO;
    while waited < STOP_TIMEOUT && stalled < STOP_STALL_MAX {
        let refreshes = REFRESHES.load(Ordering::Relaxed);
        sleep_blocking(REFRESH_INTERVAL);
        if !IS_STOP_DELAYED.load(Ordering::Relaxed) {
            waited += REFRESH_INTERVAL;
        }
        stalled += REFRESH_INTERVAL;
        if REFRESHES.load(Ordering::Relaxed) != refreshes {
            stalled = Duration::ZERO;
        }
    }
    tracing::error!(elapsed_ms = waited.as_millis(), "this node hangs while it stops; killing it");
    log::flush();
    // `exit` could hang too. Linux drops the signal if this is process 1, so abort then.
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use super::super::testing::unjoined_replica;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn status_is_current_only_while_its_task_runs() {
        let dir = tempfile::tempdir().unwrap();
        let replica = unjoined_replica(dir.path(), "127.0.0.1:1".to_owned());
        let updates = watch::Sender::new(());
        let refreshes = ActivityFlag::new(STATUS_AGE_MAX);
        let mut refreshing = Box::pin(refresh_status(&replica, &updates, &refreshes));
        for _ in 0..2 {
            tokio::time::timeout(STATUS_AGE_MAX * 3, &mut refreshing).await.unwrap_err();
            assert!(refreshes.is_active());
            tokio::time::advance(STATUS_AGE_MAX).await;
            assert!(!refreshes.is_active());
        }
    }
}
