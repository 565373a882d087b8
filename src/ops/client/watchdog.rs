//! Reports slow requests to the user, so that a command does not appear to hang.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::StopSignal;

/// Runs on a thread of its own once a request is slow. It gets the reason if the request is being
/// retried, and a signal for the end of the request. It may block until that signal.
pub type SlowRequestHook = fn(retry_reason: Option<&str>, done: &StopSignal);

const SLOW_THRESHOLD: Duration = Duration::from_secs(1);

/// Monitors one in-flight request until dropped.
pub(crate) struct Watchdog {
    retry_reason: Arc<Mutex<Option<String>>>,
    done: StopSignal,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Spawns a thread that calls `hook` after [`SLOW_THRESHOLD`]. Ignores a failure to spawn.
    pub fn start(hook: SlowRequestHook) -> Self {
        let retry_reason = Arc::<Mutex<Option<String>>>::default();
        let done = StopSignal::new();
        let shared = Arc::clone(&retry_reason);
        let stop = done.clone();
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn(move || {
            if !stop.wait(SLOW_THRESHOLD) {
                let reason = shared.lock().clone();
                hook(reason.as_deref(), &stop);
            }
        });
        Self { retry_reason, done, thread: thread.ok() }
    }

    /// Says why the request is being retried.
    pub fn set_retry_reason(&self, reason: String) {
        *self.retry_reason.lock() = Some(reason);
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.done.trigger();
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    static REASONS: Mutex<Vec<Option<String>>> = Mutex::new(Vec::new());
    static CALLED: LazyLock<StopSignal> = LazyLock::new(StopSignal::new);

    fn hook(reason: Option<&str>, done: &StopSignal) {
        REASONS.lock().push(reason.map(str::to_owned));
        CALLED.trigger();
        done.wait(Duration::from_secs(600));
    }

    #[test]
    fn only_a_slow_request_is_reported_and_its_end_releases_the_hook() {
        drop(Watchdog::start(hook));
        let watchdog = Watchdog::start(hook);
        watchdog.set_retry_reason("a:1 has no quorum".into());
        assert!(CALLED.wait(Duration::from_secs(60)));
        drop(watchdog);
        assert_eq!(*REASONS.lock(), [Some("a:1 has no quorum".to_owned())]);
    }
}
