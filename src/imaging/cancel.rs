//! Stops long image work from another thread.
//!
//! Long loops call [`checkpoint`], which unwinds the stack of a cancelled job. So no function needs
//! an error for it, and no caller can mistake a cancellation for a fault of the file. Unwinding
//! frees the job's memory, and does not run the panic hook.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    /// The flag of the job that runs on this thread.
    static CURRENT: RefCell<Option<CancelFlag>> = const { RefCell::new(None) };
}

/// Cancels one job. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct CancelFlag(Arc<AtomicBool>);

/// The job stopped at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the job was cancelled")]
pub struct Cancelled;

impl CancelFlag {
    /// Makes the job stop at its next checkpoint, and kills its decoder process.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns true after [`Self::cancel`].
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Runs `job` on this thread. A panic of `job` is passed on.
    ///
    /// # Errors
    /// The job reached a checkpoint after [`Self::cancel`].
    pub fn run<T>(&self, job: impl FnOnce() -> T) -> Result<T, Cancelled> {
        let outer = CURRENT.replace(Some(self.clone()));
        let outcome = catch_unwind(AssertUnwindSafe(job));
        CURRENT.set(outer);
        match outcome {
            Ok(value) => Ok(value),
            Err(payload) if payload.is::<Cancelled>() => Err(Cancelled),
            Err(payload) => resume_unwind(payload),
        }
    }
}

/// Makes `work` a part of this thread's job, although a new thread runs it.
pub(crate) fn inherit(work: impl FnOnce() + Send) -> impl FnOnce() + Send {
    let flag = CURRENT.with_borrow(Clone::clone);
    move || {
        CURRENT.set(flag);
        work();
    }
}

/// Returns true if the job on this thread was cancelled.
pub(crate) fn is_requested() -> bool {
    CURRENT.with_borrow(|flag| flag.as_ref().is_some_and(CancelFlag::is_cancelled))
}

/// Ends the job on this thread if it was cancelled. Does nothing outside [`CancelFlag::run`].
pub fn checkpoint() {
    if is_requested() {
        resume_unwind(Box::new(Cancelled));
    }
}
