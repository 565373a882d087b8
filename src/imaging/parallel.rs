//! Lets one job use a second core, or more if calls are nested. Begin with [`join`].
//!
//! Results never depend on the number of cores: the work is always divided in the same way, and
//! with one core its parts run in turn.
//!
//! Each call starts a scoped thread, which takes about 50 µs. That thread has the priority of its
//! job, and is cancelled with it. A pool such as rayon's would mix the jobs of a node's own user
//! with those of visitors, and its work stealing could wait for a cache entry that the same thread
//! is loading.

use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread;

use crate::cancel;

/// [`split_rows`] uses one thread below this many values. They take about a millisecond to decode,
/// and waking another core can take as long.
const SPLIT_VALUES_MIN: usize = 1 << 20;

static HAS_SECOND_CORE: LazyLock<bool> =
    LazyLock::new(|| thread::available_parallelism().is_ok_and(|cores| cores.get() > 1));

/// Runs `first` on another thread and `second` on this one, and returns both results. The caller
/// must allow for the memory of both at once. A panic of either is passed on.
pub fn join<A: Send, B>(first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B) {
    let mut first = Some(first);
    let mut second = Some(second);
    let mut first_result = None;
    let mut second_result = None;
    run_both(&mut || first_result = first.take().map(|work| work()), &mut || {
        second_result = second.take().map(|work| work());
    });
    first_result.zip(second_result).expect("`run_both` calls each closure once")
}

/// Returns the result of `work` for each of the `items`, in their order.
pub fn map<T: Sync, U: Send>(items: &[T], work: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let map_part = |part: &[T]| part.iter().map(&work).collect::<Vec<U>>();
    if items.len() < 2 {
        return map_part(items);
    }
    let (front, back) = items.split_at(items.len() / 2);
    let (mut results, rest) = join(|| map_part(front), || map_part(back));
    results.extend(rest);
    results
}

/// Calls `work` for each half of the rows of `values`, with the index of its first row. A small
/// image is passed whole. The last row may be shorter than `row_length`.
pub fn split_rows<T: Send>(
    values: &mut [T],
    row_length: usize,
    work: impl Fn(usize, &mut [T]) + Sync,
) {
    let upper_rows =
        if values.len() < SPLIT_VALUES_MIN { 0 } else { values.len() / row_length / 2 };
    if upper_rows == 0 {
        return work(0, values);
    }
    let (upper, lower) = values.split_at_mut(upper_rows * row_length);
    join(|| work(0, upper), || work(upper_rows, lower));
}

/// Calls each closure once. It is not generic, so the code for threads exists only once.
fn run_both(first: &mut (dyn FnMut() + Send), second: &mut dyn FnMut()) {
    let has_threads = !cfg!(target_arch = "wasm32") && *HAS_SECOND_CORE;
    if !has_threads || run_side_by_side(first, second).is_err() {
        first();
        second();
    }
}

/// Fails, and calls neither closure, if no thread can be started.
fn run_side_by_side(
    first: &mut (dyn FnMut() + Send),
    second: &mut dyn FnMut(),
) -> std::io::Result<()> {
    thread::scope(|scope| {
        let other = thread::Builder::new().spawn_scoped(scope, cancel::inherit(first))?;
        second();
        other.join().unwrap_or_else(|payload| resume_unwind(payload));
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;
    use crate::cancel::{CancelFlag, Cancelled, checkpoint};

    #[test]
    fn results_keep_the_order_of_their_items() {
        for count in [0, 1, 2, 7] {
            let items: Vec<u32> = (0..count).collect();
            assert_eq!(map(&items, |item| item + 1), Vec::from_iter(1..=count));
        }
    }

    #[test]
    fn each_row_is_visited_once_with_its_index() {
        let large = SPLIT_VALUES_MIN + 13;
        for (length, row_length) in [(0, 1), (100, 7), (large, 1000), (large, large - 1)] {
            let mut values = vec![0; length];
            split_rows(&mut values, row_length, |first_row, rows| {
                for (row, y) in rows.chunks_mut(row_length).zip(first_row..) {
                    row.iter_mut().for_each(|value| *value += y + 1);
                }
            });
            assert!(values.iter().enumerate().all(|(i, &value)| value == i / row_length + 1));
        }
    }

    #[test]
    fn cancellation_stops_the_other_thread() {
        let flag = CancelFlag::default();
        flag.cancel();
        assert_eq!(flag.run(|| join(checkpoint, || ())), Err(Cancelled));
        assert_eq!(flag.run(|| join(checkpoint, checkpoint)), Err(Cancelled));
    }

    #[test]
    fn panic_of_the_other_thread_reaches_the_caller() {
        let payload = catch_unwind(|| join(|| resume_unwind(Box::new(7)), || ())).unwrap_err();
        assert_eq!(payload.downcast_ref(), Some(&7));
    }
}
