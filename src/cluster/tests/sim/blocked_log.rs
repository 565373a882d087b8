//! Tests a failover while the log's output is blocked. The nodes use the real subscriber and queue.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use stegcluster_api::limits::LOG_LINES_MAX;
use stegcluster_platform::observe::log::{self, LogFormat};
use stegcluster_platform::observe::log_queue::LogQueue;

use crate::properties::tolerance::writes_commit;
use crate::run::check_final_state;
use crate::scenarios::{ensure, with_cluster};

/// Real time, because a node that waited for the output would stop the simulated clock too.
/// Only a failing test waits this long. A passing one may be slow, because it gets only idle CPU
/// time.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(300);

/// Blocks until the sender of `release` is dropped, or for [`BLOCK_TIMEOUT`].
struct BlockedOutput {
    release: Receiver<()>,
    timed_out: Arc<AtomicBool>,
}

impl Write for BlockedOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !self.timed_out.load(Ordering::Acquire)
            && self.release.recv_timeout(BLOCK_TIMEOUT) == Err(RecvTimeoutError::Timeout)
        {
            self.timed_out.store(true, Ordering::Release);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn nodes_whose_log_is_blocked_replace_a_crashed_leader() {
    with_cluster(3, |cluster, leader| async move {
        let (blocking, release) = sync_channel(0);
        let timed_out = Arc::<AtomicBool>::default();
        let output = BlockedOutput { release, timed_out: Arc::clone(&timed_out) };
        let queue = Arc::new(LogQueue::new(output));
        let filter = log::LogFilter { setting: "debug", additions: "" };
        let subscriber = log::subscriber(LogFormat::Text, filter, false, Arc::clone(&queue));
        let _logging = tracing::subscriber::set_default(subscriber.unwrap());
        (0..=LOG_LINES_MAX).for_each(|_| queue.push(b"fills the queue\n"));
        let dropped = queue.dropped_lines();

        cluster.hosts[leader].kill();
        ensure(&cluster, writes_commit(&cluster).await, || "writes did not resume".into());
        cluster.hosts[leader].start();
        check_final_state(&cluster).await;
        assert!(!timed_out.load(Ordering::Acquire), "the run waited for the log's output");
        assert!(queue.dropped_lines() > dropped, "the nodes logged nothing");
        drop(blocking);
    });
}
