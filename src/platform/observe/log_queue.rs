//! A bounded queue between the threads that log and the output, which may block for any time: a
//! terminal after Ctrl-S, a pipe that nobody reads, or a file on a stuck disk. Begin with
//! [`LogQueue`].

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use stegcluster_api::limits::LOG_LINES_MAX;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

use crate::clock::{self, Instant};

/// The output counts as blocked once a single line has taken this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// The longest wait for a slow output in [`LogQueue::flush`].
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1500);

/// Writes lines on a dedicated thread. Drops and counts the lines that do not fit into the queue.
pub struct LogQueue {
    lines: NonBlocking,
    shared: Arc<Shared>,
    /// Ends the thread when dropped. With a full queue it then prints to standard output, which may
    /// block too. So a process keeps its queue until it exits, and calls [`Self::flush`].
    _worker: WorkerGuard,
}

#[derive(Default)]
struct Shared {
    progress: Mutex<Progress>,
    line_done: Condvar,
    /// Counts the lines that found the queue full.
    overflow: OnceLock<ErrorCounter>,
}

#[derive(Default)]
struct Progress {
    submitted: u64,
    written: u64,
    /// Lines for which the output returned an error.
    failed: u64,
    /// When the current write began; `None` if there is none.
    writing_since: Option<Instant>,
}

impl Shared {
    fn dropped(&self, progress: &Progress) -> u64 {
        progress.failed + self.overflow.get().map_or(0, ErrorCounter::dropped_lines) as u64
    }
}

impl LogQueue {
    /// Starts the thread that writes to `output`.
    pub fn new(output: impl Write + Send + 'static) -> Self {
        let shared = Arc::<Shared>::default();
        let output =
            CountingOutput { output, shared: Arc::clone(&shared), works: true, reported: 0 };
        let builder = NonBlockingBuilder::default().buffered_lines_limit(LOG_LINES_MAX);
        let (lines, worker) = builder.lossy(true).thread_name("log").finish(output);
        shared.overflow.get_or_init(|| lines.error_counter());
        Self { lines, shared, _worker: worker }
    }

    /// Queues `line`, which includes its newline. Never waits for the output.
    pub fn push(&self, line: &[u8]) {
        self.shared.progress.lock().submitted += 1;
        // A lossy queue returns no errors.
        let _ = self.lines.clone().write_all(line);
    }

    /// Returns how many lines were lost, because the queue was full or the output failed.
    pub fn dropped_lines(&self) -> u64 {
        self.shared.dropped(&self.shared.progress.lock())
    }

    /// Returns true if the output has not accepted the current line for a second.
    pub fn is_blocked(&self) -> bool {
        let since = self.shared.progress.lock().writing_since;
        since.is_some_and(|since| since.elapsed() >= BLOCKED_AFTER)
    }

    /// Waits until the queued lines are written. Gives up if the output is blocked or slow.
    pub fn flush(&self) {
        let timeout_at = clock::now() + FLUSH_TIMEOUT;
        let mut progress = self.shared.progress.lock();
        while progress.written + self.shared.dropped(&progress) < progress.submitted {
            let blocked_at = progress.writing_since.map(|since| since + BLOCKED_AFTER);
            let deadline = blocked_at.map_or(timeout_at, |at| at.min(timeout_at));
            if clock::now() >= deadline {
                return;
            }
            self.shared.line_done.wait_until(&mut progress, deadline.into_std());
        }
    }
}

/// The output, as the queue's thread uses it.
struct CountingOutput<W> {
    output: W,
    shared: Arc<Shared>,
    /// The last write succeeded.
    works: bool,
    /// The number of dropped lines that the log has reported.
    reported: u64,
}

impl<W: Write> Write for CountingOutput<W> {
    /// Each call gets one whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.shared.progress.lock().writing_since = Some(clock::now());
        self.works = self.output.write_all(line).is_ok();
        let mut progress = self.shared.progress.lock();
        progress.writing_since = None;
        if self.works {
            progress.written += 1;
        } else {
            progress.failed += 1;
        }
        self.shared.line_done.notify_all();
        Ok(line.len())
    }

    /// Reports a gap in the log. The thread calls this whenever it has emptied the queue.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = self.shared.dropped(&self.shared.progress.lock());
        if self.works && dropped > self.reported {
            let lines = dropped - self.reported;
            self.reported = dropped;
            tracing::warn!(lines, "dropped log lines, because standard error did not accept them");
        }
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An output that blocks while a test holds its lock.
    #[derive(Clone, Default)]
    struct LockedOutput(Arc<Mutex<Vec<u8>>>);

    impl Write for LockedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn wait_until(condition: impl Fn() -> bool) {
        let started = clock::now();
        while !condition() {
            assert!(started.elapsed() < Duration::from_secs(60), "timed out");
            std::thread::yield_now();
        }
    }

    /// Flushes the queue. If the flush gives up on a slow machine, waits for the remaining lines.
    fn flush_fully(queue: &LogQueue) {
        let started = clock::now();
        queue.flush();
        if started.elapsed() >= BLOCKED_AFTER / 2 {
            wait_until(|| {
                let progress = queue.shared.progress.lock();
                progress.written + queue.shared.dropped(&progress) == progress.submitted
            });
        }
    }

    #[test]
    fn blocked_output_loses_only_the_lines_that_are_counted() {
        let output = LockedOutput::default();
        let queue = LogQueue::new(output.clone());
        let blocked = output.0.lock();
        let lines = 2 * LOG_LINES_MAX;
        (0..lines).for_each(|_| queue.push(b"\n"));
        queue.flush();
        wait_until(|| queue.is_blocked());
        let dropped = queue.dropped_lines() as usize;
        // The thread may have taken one line from the queue before it was full.
        assert!((LOG_LINES_MAX - 1..=LOG_LINES_MAX).contains(&dropped), "{dropped}");
        drop(blocked);
        wait_until(|| !queue.is_blocked());
        flush_fully(&queue);
        assert_eq!(output.0.lock().len(), lines - dropped);
    }

    #[test]
    fn lines_that_the_output_rejects_are_counted() {
        let queue = LogQueue::new(io::Cursor::new([0; 4]));
        (0..5).for_each(|_| queue.push(b"a\n"));
        flush_fully(&queue);
        assert_eq!(queue.dropped_lines(), 3);
    }
}
