//! A bounded queue between the threads that log and the output, which may block for any time: a
//! terminal after Ctrl-S, a pipe that nobody reads, or a file on a stuck disk.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use stegcluster_api::limits::LOG_LINES_MAX;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};

/// The longest wait for the output in [`LogQueue::flush`].
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes lines on a dedicated thread. Drops the lines that do not fit into the queue.
pub struct LogQueue {
    lines: NonBlocking,
    pushed: AtomicUsize,
    written: Arc<WrittenLines>,
    /// The lines that wait for [`Self::release`].
    held: Mutex<Vec<Vec<u8>>>,
    /// Changes only under the lock of `held`. A running node reads it without that lock, which a
    /// thread of low priority could keep for long.
    is_holding: AtomicBool,
    /// Dropping this is the library's only flush. But it ends the thread, and with a full queue it
    /// prints to standard output, which may block too. So a process keeps it until it exits.
    _worker: WorkerGuard,
}

/// The lines that the output has accepted or rejected.
#[derive(Default)]
struct WrittenLines {
    count: Mutex<usize>,
    changed: Condvar,
}

impl LogQueue {
    /// Starts the thread that writes to `output`.
    pub fn new(output: impl Write + Send + 'static) -> Self {
        let written = Arc::<WrittenLines>::default();
        let output = CountingOutput { output, written: Arc::clone(&written) };
        let builder = NonBlockingBuilder::default().buffered_lines_limit(LOG_LINES_MAX);
        let (lines, worker) = builder.lossy(true).thread_name("log").finish(output);
        Self {
            lines,
            pushed: AtomicUsize::new(0),
            written,
            held: Mutex::default(),
            is_holding: AtomicBool::new(false),
            _worker: worker,
        }
    }

    /// Makes [`Self::push_or_hold`] keep its lines until [`Self::release`].
    pub fn hold(&self) {
        let _held = self.held.lock();
        self.is_holding.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::push`], but keeps the line back while this queue holds its lines.
    pub fn push_or_hold(&self, line: &[u8]) {
        if self.is_holding.load(Ordering::Relaxed) {
            let mut held = self.held.lock();
            if self.is_holding.load(Ordering::Relaxed) && held.len() < LOG_LINES_MAX {
                held.push(line.to_vec());
                return;
            }
        }
        self.push(line);
    }

    /// Queues the held lines, and holds no further ones.
    pub fn release(&self) {
        if self.is_holding.load(Ordering::Relaxed) {
            let mut held = self.held.lock();
            held.drain(..).for_each(|line| self.push(&line));
            self.is_holding.store(false, Ordering::Relaxed);
        }
    }

    /// Queues `line`, which includes its newline. Never waits for the output.
    pub fn push(&self, line: &[u8]) {
        self.pushed.fetch_add(1, Ordering::Relaxed);
        // A lossy queue returns no errors.
        let _ = self.lines.clone().write_all(line);
    }

    /// Returns how many lines found the queue full.
    pub fn dropped_lines(&self) -> usize {
        self.lines.error_counter().dropped_lines()
    }

    /// Waits until the queued lines are written, but for at most a second.
    pub fn flush(&self) {
        let pushed = self.pushed.load(Ordering::Relaxed);
        let is_pending = |written: &mut usize| *written + self.dropped_lines() < pushed;
        let mut written = self.written.count.lock();
        self.written.changed.wait_while_for(&mut written, is_pending, FLUSH_TIMEOUT);
    }
}

/// The output, as the queue's thread uses it.
struct CountingOutput<W> {
    output: W,
    written: Arc<WrittenLines>,
}

impl<W: Write> Write for CountingOutput<W> {
    /// Each call gets one whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // There is no other place to report this error.
        let _ = self.output.write_all(line);
        *self.written.count.lock() += 1;
        self.written.changed.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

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

    #[test]
    fn blocked_output_blocks_nobody_and_loses_only_the_overflow() {
        let output = LockedOutput::default();
        let queue = LogQueue::new(output.clone());
        let blocked = output.0.lock();
        let lines = 2 * LOG_LINES_MAX;
        (0..lines).for_each(|_| queue.push(b"\n"));
        queue.flush();
        let dropped = queue.dropped_lines();
        // The thread may have taken one line from the queue before it was full.
        assert!((LOG_LINES_MAX - 1..=LOG_LINES_MAX).contains(&dropped), "{dropped}");
        drop(blocked);
        // On a slow machine, a flush may give up.
        let started = clock::now();
        while output.0.lock().len() < lines - dropped {
            assert!(started.elapsed() < Duration::from_secs(60), "timed out");
            queue.flush();
        }
    }

    #[test]
    fn flush_waits_for_the_queued_lines() {
        let output = LockedOutput::default();
        let queue = LogQueue::new(output.clone());
        (0..100).for_each(|_| queue.push(b"\n"));
        let started = clock::now();
        queue.flush();
        assert!(output.0.lock().len() == 100 || started.elapsed() >= FLUSH_TIMEOUT);
    }
}
