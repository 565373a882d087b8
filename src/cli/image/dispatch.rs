//! Spreads the items of a batch over several nodes, and keeps their output in order. Begin with [`run`].

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};

use anyhow::Result;
use parking_lot::Mutex;
use stegcluster_api::problem::Code;
use stegcluster_ops::client::{ClientError, RetryError, RetryResult};

use crate::{interrupt, output};

/// While an item is unfinished, the workers begin at most this many later ones.
const ITEMS_AHEAD_MAX: usize = 256;
/// An item that has this much to print waits until the earlier items are finished.
const PRINTS_WAITING_MAX: usize = 1024;

type Print = Box<dyn FnOnce() + Send>;

/// The thread that works on an item, and the node that it uses.
pub struct Worker {
    /// An index into the client's servers.
    server: Cell<usize>,
    prints: SyncSender<Print>,
}

impl Worker {
    /// Calls `request` with the server to try first. Later requests go to the server that responded, so
    /// the copies of an image stay on one node, and a dead node is not tried for each of them.
    ///
    /// # Errors
    /// That of `request`.
    pub fn send<T>(&self, request: impl FnOnce(usize) -> RetryResult<T>) -> Result<T, RetryError> {
        let response = request(self.server.get())?;
        self.server.set(response.server_index);
        Ok(response.value)
    }

    /// Returns the server that responded last, as an index into the client's servers.
    pub fn server(&self) -> usize {
        self.server.get()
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
    result: Receiver<Result<Done>>,
}

/// Processes `items`, with one [`Worker`] for each of `servers`. Each item passes three steps:
///
/// 1. `plan` runs for one item at a time, in the order of `items`. It decides whatever depends on earlier
///    items, such as the names of files.
/// 2. `work` runs for several items at once.
/// 3. `finish` gets the results in the order of `items`, on the calling thread.
///
/// Stops at the first error that would repeat for all other items, and returns the number of items that
/// were not tried. They include those that were under way and met such an error too.
pub fn run<'a, Item: Sync, Plan, Done: Send>(
    items: &'a [Item],
    servers: &[usize],
    plan: impl FnMut(&'a Item, &Worker) -> Result<Plan> + Send,
    work: impl Fn(Plan, &Worker) -> Result<Done> + Sync,
    mut finish: impl FnMut(&'a Item, Result<Done>),
) -> usize {
    let queue = Mutex::new((items.iter(), plan));
    let is_stopped = AtomicBool::new(false);
    let run_worker = |mut server: usize, begun: SyncSender<BegunItem<'a, Item, Done>>| loop {
        let mut queue = queue.lock();
        let (items, plan) = &mut *queue;
        let Some(item) = items.next() else { return };
        if is_stopped.load(Ordering::Relaxed) {
            return;
        }
        let (print_sender, prints) = mpsc::sync_channel(PRINTS_WAITING_MAX);
        let (result_sender, result) = mpsc::sync_channel(1);
        if begun.send(BegunItem { item, prints, result }).is_err() {
            return;
        }
        let worker = Worker { server: Cell::new(server), prints: print_sender };
        let planned = plan(item, &worker);
        drop(queue);
        let result = planned.and_then(|planned| work(planned, &worker));
        is_stopped.fetch_or(result.as_ref().is_err_and(affects_all_items), Ordering::Relaxed);
        server = worker.server();
        // An error means that the main thread has panicked.
        let _ = result_sender.send(result);
    };
    std::thread::scope(|scope| {
        let (begun, in_order) = mpsc::sync_channel(ITEMS_AHEAD_MAX);
        for &server in servers.iter().take(items.len()) {
            let begun = begun.clone();
            scope.spawn(move || run_worker(server, begun));
        }
        drop(begun);
        let mut finished = 0;
        let mut has_reported_stop = false;
        for BegunItem { item, prints, result } in in_order {
            prints.into_iter().for_each(|print| print());
            // Without a result, the worker has panicked. The end of the scope passes that on.
            let Ok(result) = result.recv() else { continue };
            let is_stop = result.as_ref().is_err_and(affects_all_items);
            if !(is_stop && has_reported_stop) {
                finish(item, result);
                finished += 1;
            }
            has_reported_stop |= is_stop;
        }
        items.len() - finished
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
        other => other.suggests_no_quorum(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use stegcluster_ops::client::Response;

    use super::*;

    const SERVERS: [usize; 3] = [0, 1, 2];

    #[test]
    fn items_overlap_but_are_planned_and_printed_in_order() {
        let log = Arc::new(Mutex::new(Vec::new()));
        let (last_is_done, wait_for_last) = mpsc::sync_channel(1);
        let wait_for_last = Mutex::new(wait_for_last);
        let mut planned = Vec::new();
        let plan = |&item: &u8, _: &Worker| {
            planned.push(item);
            Ok(item)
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
        assert_eq!(run(&[0, 1, 2, 3], &SERVERS, plan, work, finish), 0);
        assert_eq!(planned, [0, 1, 2, 3]);
        let expected = "print 0, done 0, print 1, failed 1, print 2, done 2, print 3, done 3";
        assert_eq!(log.lock().join(", "), expected);
    }

    #[test]
    fn an_outage_is_reported_once_and_stops_the_batch() {
        let all_have_begun = Barrier::new(SERVERS.len());
        let work = |(), _: &Worker| -> Result<()> {
            all_have_begun.wait();
            let last = ClientError::Stopped;
            Err(RetryError { last, attempts: 1, elapsed: Duration::ZERO, outcome_unknown: false }
                .into())
        };
        let mut reported = Vec::new();
        let not_tried =
            run(&[0, 1, 2, 3, 4], &SERVERS, |_, _| Ok(()), work, |&item, _| reported.push(item));
        assert_eq!((reported, not_tried), (vec![0], 4));
    }

    #[test]
    fn a_worker_stays_with_the_server_that_responded() {
        let respond = |first| {
            let elapsed = Duration::ZERO;
            Ok(Response { value: first, server_index: 2, attempts: 2, elapsed, durability: None })
        };
        let work = |(), worker: &Worker| Ok([worker.send(respond)?, worker.send(respond)?]);
        let mut asked = Vec::new();
        run(&[(), ()], &[1], |(), _| Ok(()), work, |(), result| asked.extend(result.unwrap()));
        assert_eq!(asked, [1, 2, 2, 2]);
    }
}
