//! Simulates threads as stackful coroutines.
//!
//! A simulated thread yields while it blocks on the disk or a channel, so threads interleave as on
//! a real machine. They all run on one OS thread, in an order determined by the seed.

use std::cell::RefCell;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use generator::{Gn, StaticGenerator, co_yield_with};
use parking_lot::Mutex;

/// Stack size of a simulated thread. Only touched pages use memory.
const STACK_BYTES: usize = 1024 * 1024;

type Stack = StaticGenerator<(), ()>;

thread_local! {
    /// Wakes the task that runs the current simulated thread.
    static WAKER: RefCell<Option<Waker>> = const { RefCell::new(None) };
    /// Stacks of finished threads, for reuse.
    static STACKS: RefCell<Vec<Stack>> = const { RefCell::new(Vec::new()) };
}

/// A simulated thread. It runs while it is awaited, and ends when it is dropped.
pub struct Thread<T> {
    stack: Option<Stack>,
    returned: Arc<Mutex<Option<T>>>,
}

/// Creates a simulated thread that runs `work`.
pub fn run<T, W>(work: W) -> Thread<T>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    let returned = Arc::<Mutex<Option<T>>>::default();
    let result = Arc::clone(&returned);
    let work = move || {
        let value = work();
        *result.lock() = Some(value);
    };
    let stack = match STACKS.with_borrow_mut(Vec::pop) {
        Some(mut stack) => {
            stack.init_code(work);
            stack
        }
        None => Gn::<()>::new_coroutine(STACK_BYTES / size_of::<usize>(), work),
    };
    Thread { stack: Some(stack), returned }
}

impl<T> Future for Thread<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Some(stack) = &mut self.stack else { return Poll::Pending };
        let outer = WAKER.replace(Some(context.waker().clone()));
        stack.resume();
        WAKER.set(outer);
        if !stack.is_done() {
            return Poll::Pending;
        }
        if let Some(panic) = stack.get_panic_data() {
            std::panic::resume_unwind(panic);
        }
        STACKS.with_borrow_mut(|stacks| stacks.extend(self.stack.take()));
        let returned = self.returned.lock().take();
        returned.map_or(Poll::Pending, Poll::Ready)
    }
}

/// Returns true on a simulated thread, where [`block_on`] is allowed.
pub fn can_block() -> bool {
    WAKER.with_borrow(Option::is_some) && !std::thread::panicking()
}

/// Waits for `future` on the current simulated thread.
///
/// # Panics
/// Outside of a simulated thread.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        let waker = WAKER.with_borrow(Clone::clone).expect("a simulated thread");
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        co_yield_with(());
    }
}
