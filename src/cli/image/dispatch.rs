//! Spreads the items of a batch over several nodes, and keeps their output in order. Begin with [`run`].

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};

use anyhow::Result;
use parking_lot::Mutex;
use stegcluster_api::problem::Code;
use stegcluster_ops::client::{
    ClientError, RetryError, RetryResult, SILENCE_BEFORE_RETRY, TransportError,
};

use crate::shared::{interrupt, output};

/// While an item is unfinished, the workers begin at most this many later ones.
const ITEMS_AHEAD_MAX: usize = 256;
/// An item that has this much to print waits until the earlier items are finished.
const PRINTS_WAITING_MAX: usize = 1024;

type Print = Box<dyn FnOnce() + Send>;

/// The thread that works on an item, and the node that it uses.
pub struct Worker {
    /// An index into the client's servers.
    server: Cell<usize>,
    /// True if a request was slow, and another node had to respond to it. The worker then gives up its node.
    has_lost_time: Cell<bool>,
    prints: SyncSender<Print>,
}

impl Worker {
    /// Calls `request` with the server to try first. Later requests for this item go to the server that
    /// responded, so the copies of an image stay on one node, and a dead node is not tried for each of them.
    ///
    /// # Errors
    /// That of `request`.
    pub fn send<T>(&self, request: impl FnOnce(usize) -> RetryResult<T>) -> Result<T, RetryError> {
        let response = request(self.server.get())?;
        let has_moved = self.server.replace(response.server_index) != response.server_index;
        if has_moved && response.elapsed >= SILENCE_BEFORE_RETRY {
            self.has_lost_time.set(true);
        }
        Ok(response.value)
    }

    /// Calls `print` once all earlier items have printed their output.
    pub fn defer(&self, print: impl FnOnce() + Send + 'static) {
        // An error means that the main thread has panicked.
        let _ = self.prints.send(Box::new(print));
    }

    /// Defers [`output::print`].
    pub fn print(&self, text: String) {
        self.defer(move || output::print(&text));
    }

    /// Defers [`output::warn`].
    pub fn warn(&self, path: &Path, warning: &str) {
        let path = path.to_owned();
        let warning = warning.to_owned();
        self.defer(move || output::warn(&path, &warning));
    }
}

/// An item that a worker has begun, as the main thread sees it.
struct BegunItem<'a, Item, Done> {
    item: &'a Item,
    prints: Receiver<Print>,
    outcome: Receiver<Outcome<Done>>,
}

struct Outcome<Done> {
    result: Result<Done>,
    /// See [`affects_all_items`].
    stops_batch: bool,
}

/// Processes `items`, with one [`Worker`] for each server. Each item passes three steps:
///
/// 1. `prepare` runs for one item at a time, in the order of `items`. It may wait for earlier items.
/// 2. `work` runs for several items at once.
/// 3. `finish` gets the results in the order of `items`, on the calling thread.
///
/// Stops at the first error that would repeat for all other items, and returns the items that
/// were not tried. They include those that were under way and met such an error too.
pub fn run<'a, Item: Sync, Prepared, Done: Send>(
    items: &'a [Item],
    server_count: usize,
    prepare: impl FnMut(&'a Item) -> Prepared + Send,
    work: impl Fn(Prepared, &Worker) -> Result<Done> + Sync,
    mut finish: impl FnMut(&'a Item, Result<Done>),
) -> Vec<&'a Item> {
    let queue = Mutex::new((items.iter(), prepare));
    let is_stopped = AtomicBool::new(false);
    // `own` is the index of the worker's server.
    let run_worker = |mut own: usize, begun: SyncSender<BegunItem<'a, Item, Done>>| loop {
        let mut queue = queue.lock();
        let (items, prepare) = &mut *queue;
        let Some(item) = items.next() else { return };
        let prepared = prepare(item);
        let (print_sender, prints) = mpsc::sync_channel(PRINTS_WAITING_MAX);
        let (outcome_sender, outcome) = mpsc::sync_channel(1);
        if is_stopped.load(Ordering::Relaxed)
            || begun.send(BegunItem { item, prints, outcome }).is_err()
        {
            return;
        }
        drop(queue);
        let server = Cell::new(own);
        let worker = Worker { server, has_lost_time: Cell::new(false), prints: print_sender };
        let result = work(prepared, &worker);
        let stops_batch = result.as_ref().is_err_and(affects_all_items);
        is_stopped.fetch_or(stops_batch, Ordering::Relaxed);
        if worker.has_lost_time.get() {
            own = (own + 1) % server_count;
        }
        // An error means that the main thread has panicked.
        let _ = outcome_sender.send(Outcome { result, stops_batch });
    };
    std::thread::scope(|scope| {
        let (begun, in_order) = mpsc::sync_channel(ITEMS_AHEAD_MAX);
        for own in 0..server_count.min(items.len()) {
            let begun = begun.clone();
            scope.spawn(move || run_worker(own, begun));
        }
        drop(begun);
        let mut begun_count = 0;
        let mut not_tried = Vec::new();
        let mut has_reported_stop = false;
        for BegunItem { item, prints, outcome } in in_order {
            begun_count += 1;
            prints.into_iter().for_each(|print| print());
            // Without a result, the worker has panicked. The end of the scope passes that on.
            let Ok(Outcome { result, stops_batch }) = outcome.recv() else { continue };
            if stops_batch && has_reported_stop {
                not_tried.push(item);
            } else {
                finish(item, result);
            }
            has_reported_stop |= stops_batch;
        }
        not_tried.extend(&items[begun_count..]);
        not_tried
    })
}

/// Returns true if the user has interrupted the command, or if the cluster is unavailable or rejects
/// this client.
fn affects_all_items(error: &anyhow::Error) -> bool {
    if interrupt::is_raised() {
        return true;
    }
    error.downcast_ref::<RetryError>().is_some_and(|RetryError { last, .. }| match last {
        ClientError::Rejected { code: Some(Code::Unauthorized | Code::Forbidden), .. } => true,
        ClientError::NoQuorum { .. } | ClientError::Stopped => true,
        ClientError::NotSent { .. } | ClientError::Untrusted { .. } => true,
        ClientError::NoResponse { cause: TransportError::Silent(_), .. } => true,
        other => other.suggests_no_quorum(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use std::sync::{Arc, Barrier};

    use stegcluster_ops::client::Response;

    use super::*;

    const SERVERS: usize = 3;

    #[test]
    fn items_overlap_but_are_planned_and_printed_in_order() {
        let log = Arc::new(Mutex::new(Vec::new()));
        let (last_is_done, wait_for_last) = mpsc::sync_channel(1);
        let wait_for_last = Mutex::new(wait_for_last);
        let mut planned = Vec::new();
        let plan = |&item: &u8| {
            planned.push(item);
            item
        };
        let work = |item, worker: &Worker| {
            if item == 0 {
                wait_for_last.lock().recv_timeout(Duration::from_secs(60))?;
            }
            let log = Arc::clone(&log);
            worker.defer(move || log.lock().push(format!("print {item}")));
            if item == 3 {
                last_is_done.send(())?;
            }
            anyhow::ensure!(item != 1, "a bad file");
            Ok(())
        };
        let finish = |item: &u8, result: Result<()>| {
            log.lock().push(format!("{} {item}", if result.is_ok() { "done" } else { "failed" }));
        };
        assert_eq!(run(&[0, 1, 2, 3], SERVERS, plan, work, finish).len(), 0);
        assert_eq!(planned, [0, 1, 2, 3]);
        let expected = "print 0, done 0, print 1, failed 1, print 2, done 2, print 3, done 3";
        assert_eq!(log.lock().join(", "), expected);
    }

    #[test]
    fn an_outage_is_reported_once_and_stops_the_batch() {
        let all_have_begun = Barrier::new(SERVERS);
        let work = |(), _: &Worker| -> Result<()> {
            all_have_begun.wait();
            let last = ClientError::Stopped;
            Err(RetryError { last, attempts: 1, elapsed: Duration::ZERO, outcome_unknown: false }
                .into())
        };
        let mut reported = Vec::new();
        let not_tried =
            run(&[0, 1, 2, 3, 4], SERVERS, |_| (), work, |&item, _| reported.push(item)).len();
        assert_eq!((reported, not_tried), (vec![0], 4));
    }

    #[test]
    fn a_worker_moves_for_one_item_and_gives_up_only_a_node_that_costs_time() {
        let asked = Mutex::new(Vec::new());
        for (elapsed, later) in [(Duration::ZERO, 0), (SILENCE_BEFORE_RETRY, 1)] {
            // The second worker is kept busy, so the first one gets the third item.
            let third_is_done = Barrier::new(2);
            let second_has_begun = Barrier::new(2);
            let respond = |first| {
                asked.lock().push(first);
                Ok(Response {
                    value: (),
                    server_index: 2,
                    attempts: 2,
                    elapsed,
                    bytes: 0,
                    durability: None,
                })
            };
            let work = |item: u8, worker: &Worker| {
                if item < 2 {
                    second_has_begun.wait();
                }
                if item == 2 || worker.server.get() == 0 {
                    worker.send(respond)?;
                    worker.send(respond)?;
                }
                if item == 2 || worker.server.get() == 1 {
                    third_is_done.wait();
                }
                Ok(())
            };
            run(&[0, 1, 2], 2, |&item| item, work, |_, result| result.unwrap()).len();
            assert_eq!(std::mem::take(&mut *asked.lock()), [0, 2, later, 2]);
        }
    }
}
