//! Reports slow requests to the user, so that a command does not appear to hang.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::StopSignal;

/// Receives the progress message of a slow request.
pub(crate) type SlowRequestHook = Arc<dyn Fn(&str) + Send + Sync>;

const SLOW_THRESHOLD: Duration = Duration::from_secs(1);

/// Monitors one in-flight request until dropped.
pub(crate) struct Watchdog {
    message: Arc<Mutex<String>>,
    done: StopSignal,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Spawns a thread that calls `hook` after [`SLOW_THRESHOLD`]. Ignores a failure to spawn.
    pub fn start(hook: SlowRequestHook) -> Self {
        let message = Arc::<Mutex<String>>::default();
        let done = StopSignal::new();
        let shared = Arc::clone(&message);
        let stop = done.clone();
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn(move || {
            if !stop.wait(SLOW_THRESHOLD) {
                hook(&shared.lock());
            }
        });
        Self { message, done, thread: thread.ok() }
    }

    /// Sets the message to report if the request is slow.
    pub fn set_message(&self, message: String) {
        *self.message.lock() = message;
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
    use super::*;

    #[test]
    fn only_slow_requests_are_reported() {
        let messages = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&messages);
        let hook: SlowRequestHook = Arc::new(move |text: &str| sink.lock().push(text.to_owned()));
        drop(Watchdog::start(Arc::clone(&hook)));
        assert!(messages.lock().is_empty());
        let watchdog = Watchdog::start(hook);
        watchdog.set_message("waiting for http://a:1".into());
        let deadline = stegcluster_host::clock::now() + Duration::from_secs(20);
        while messages.lock().is_empty() && stegcluster_host::clock::now() < deadline {
            std::thread::yield_now();
        }
        drop(watchdog);
        assert_eq!(*messages.lock(), ["waiting for http://a:1"]);
    }
}
