//! Cancellation for blocking code, such as on Ctrl-C or at the end of a load test.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

type Callback = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct SignalState {
    triggered: bool,
    callbacks: Vec<Callback>,
}

#[derive(Default)]
struct SharedSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
}

/// A one-shot cancellation signal, shared by all its clones.
#[derive(Clone, Default)]
pub struct StopSignal {
    shared: Arc<SharedSignal>,
}

impl StopSignal {
    /// Creates an untriggered signal.
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes all waiters and runs the [`StopSignal::on_trigger`] callbacks.
    pub fn trigger(&self) {
        let callbacks = {
            let mut state = self.shared.state.lock();
            state.triggered = true;
            std::mem::take(&mut state.callbacks)
        };
        self.shared.changed.notify_all();
        callbacks.into_iter().for_each(|callback| callback());
    }

    /// Returns true if any clone has triggered the signal.
    pub fn is_triggered(&self) -> bool {
        self.shared.state.lock().triggered
    }

    /// Waits up to `duration` for the signal. Returns true if it was triggered.
    pub fn wait(&self, duration: Duration) -> bool {
        let mut state = self.shared.state.lock();
        self.shared.changed.wait_while_for(&mut state, |state| !state.triggered, duration);
        state.triggered
    }

    /// Registers `callback` to run on the triggering thread. Runs it immediately if the signal is
    /// already triggered.
    pub fn on_trigger(&self, callback: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.state.lock();
        if state.triggered {
            drop(state);
            callback();
        } else {
            state.callbacks.push(Box::new(callback));
        }
    }

    /// Returns a guard that triggers the signal on drop, so that waiters also stop after a panic.
    pub fn drop_guard(&self) -> StopGuard {
        StopGuard(self.clone())
    }
}

impl std::fmt::Debug for StopSignal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StopSignal").field(&self.is_triggered()).finish()
    }
}

/// See [`StopSignal::drop_guard`].
#[derive(Debug)]
pub struct StopGuard(StopSignal);

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.0.trigger();
    }
}

/// Ctrl-C state: the first press requests a graceful stop, and the second forces it.
#[derive(Debug, Clone, Default)]
pub struct Interrupt {
    /// Triggered by the first press.
    pub graceful: StopSignal,
    /// Triggered by the second press.
    pub forced: StopSignal,
}

impl Interrupt {
    /// Handles one Ctrl-C.
    pub fn raise(&self) {
        if self.graceful.is_triggered() {
            self.forced.trigger();
        } else {
            self.graceful.trigger();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn trigger_wakes_waiting_thread() {
        let stop = StopSignal::new();
        std::thread::scope(|scope| {
            scope.spawn(|| stop.trigger());
            assert!(stop.wait(Duration::from_secs(60)));
        });
        assert!(!StopSignal::new().wait(Duration::from_millis(1)));
    }

    #[test]
    fn guard_triggers_on_panic() {
        let stop = StopSignal::new();
        let guard = stop.drop_guard();
        let panicked = std::thread::spawn(move || {
            let _guard = guard;
            panic!("on purpose");
        });
        assert!(panicked.join().is_err());
        assert!(stop.is_triggered());
    }

    #[test]
    fn early_and_late_callbacks_run_once() {
        let stop = StopSignal::new();
        let ran = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
        let (first, second) = (ran.clone(), ran.clone());
        stop.on_trigger(move || assert!(!first[0].swap(true, Ordering::SeqCst)));
        stop.trigger();
        stop.trigger();
        stop.on_trigger(move || assert!(!second[1].swap(true, Ordering::SeqCst)));
        assert!(ran.iter().all(|flag| flag.load(Ordering::SeqCst)));
    }

    #[test]
    fn second_ctrl_c_forces_the_stop() {
        let interrupt = Interrupt::default();
        interrupt.raise();
        assert!(interrupt.graceful.is_triggered() && !interrupt.forced.is_triggered());
        interrupt.raise();
        assert!(interrupt.forced.is_triggered());
    }
}
