//! Group commit: sends records to the leader in batches, which share RPCs, log writes and fsyncs.
//! Begin with [`Batcher`].
//!
//! Below the in-flight limit, all queued records are sent immediately. So a single record is not
//! delayed, and under load batches grow in size rather than in number (as in Nagle's algorithm, RFC
//! 896).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use parking_lot::Mutex;
use stegcluster_api::limits::SUBMIT_TIMEOUT;
use stegcluster_api::record::Record;
use stegcluster_platform::clock;
use stegcluster_platform::rt::RaftRt;
use tokio::sync::{Notify, oneshot};

use crate::ledger::{Command, Outcome};
use crate::peer::PeerError;
use crate::peer::link::Link;
use crate::raft::{Consensus, ProposeError};

/// The route for an array of records. The response has one [`PutResponse`] for each.
pub(super) const PUT_ALL: &str = "/service/put-all";

/// The leader's limit on batches in flight is the commit latency divided by this value, and at
/// least 1. Concurrent batches help on a slow network, but only add fsyncs on a fast one.
const LATENCY_PER_BATCH: Duration = Duration::from_millis(4);
const LOCAL_IN_FLIGHT_MAX: usize = 4;
/// The commit latency is estimated as the minimum of this many samples, to exclude scheduling
/// delays.
const LATENCY_SAMPLES: usize = 8;
/// The maximum number of batches in flight to a remote leader, which batches them again.
const REMOTE_IN_FLIGHT_MAX: usize = 4;
/// The sender waits for a fuller batch if the previous batch and the queue together have at least
/// this many records.
const LINGER_RECORDS_MIN: usize = 8;
/// How long a batch may wait for more records. Tokio's timer adds up to a millisecond.
const LINGER: Duration = Duration::from_millis(1);
/// How long a batch may wait for more records while codec jobs are queued. Fewer, larger batches
/// leave more CPU time for those jobs.
const BUSY_LINGER: Duration = Duration::from_millis(2);
/// The maximum number of records in a batch (about 80 kB).
const RECORDS_MAX: usize = 256;
/// Records queued for this long bypass the in-flight limit, because earlier batches may be stuck.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(20);

/// How long to wait before a retry. A new leader accepts records almost at once.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// The status with which a leader without a quorum rejects other nodes' requests.
pub(super) const NO_QUORUM: StatusCode = StatusCode::GATEWAY_TIMEOUT;
/// How long a candidate or a new leader keeps a batch that it cannot propose yet.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(300);

/// Why one attempt failed.
#[derive(Debug, Clone, Copy)]
pub(super) enum AttemptError {
    Retry,
    /// The leader reports that it has no quorum.
    NoQuorum,
    Stopped,
}

impl From<ProposeError> for AttemptError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::Retry,
            ProposeError::Stopped(_) => Self::Stopped,
        }
    }
}

impl From<PeerError> for AttemptError {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Rejected { status, .. } if status == NO_QUORUM.as_u16() => Self::NoQuorum,
            _ => Self::Retry,
        }
    }
}

/// The acknowledgement of a record that a quorum has stored.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Receipt {
    /// The record that is stored under this id: the submitted one, or an earlier one.
    pub record: Record,
    /// True if there was already a record with this id.
    pub replayed: bool,
}

/// The result for one record of a [`PUT_ALL`] request. Errors are retryable.
pub(super) type PutResponse = Result<Receipt, String>;

/// A handle to the leader, on this node or another.
#[derive(Clone)]
pub(super) enum LeaderHandle {
    Local(Consensus),
    /// A link of `Lane::Service` to the leader's node.
    Remote(Link),
}

impl LeaderHandle {
    /// Returns the leader's address, or an empty string for this node.
    fn key(&self) -> &str {
        match self {
            Self::Local(_) => "",
            Self::Remote(link) => link.addr(),
        }
    }
}

type PutResult = Result<Receipt, AttemptError>;

struct PendingPut {
    record: Record,
    reply: oneshot::Sender<PutResult>,
}

impl PendingPut {
    fn respond(self, result: PutResult) {
        // An error means that the caller was cancelled.
        let _ = self.reply.send(result);
    }
}

/// The records queued for one leader.
#[derive(Default)]
struct LeaderQueue {
    pending: VecDeque<PendingPut>,
    /// The number of sender tasks. Each sends one batch at a time until the queue is empty.
    in_flight: usize,
    /// Set while a sender waits for a fuller batch: the target queue length, and the signal to wake
    /// it.
    linger: Option<(usize, Arc<Notify>)>,
}

/// The latencies of the latest local commits, newest first.
#[derive(Debug, Default)]
struct CommitLatency(VecDeque<Duration>);

impl CommitLatency {
    fn record(&mut self, elapsed: Duration) {
        self.0.truncate(LATENCY_SAMPLES - 1);
        self.0.push_front(elapsed);
    }

    /// Returns how many batches may be in flight.
    fn in_flight_max(&self) -> usize {
        if self.0.len() < LATENCY_SAMPLES {
            // The writes that waited for this new leader must not wait for each other too.
            return LOCAL_IN_FLIGHT_MAX;
        }
        let min = self.0.iter().min();
        let in_flight = min.map_or(1, |min| min.as_nanos() / LATENCY_PER_BATCH.as_nanos());
        usize::try_from(in_flight).unwrap_or(usize::MAX).clamp(1, LOCAL_IN_FLIGHT_MAX)
    }
}

/// Tells the batcher whether codec jobs wait on this node. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct CodecBacklog(Arc<AtomicBool>);

impl CodecBacklog {
    /// Records that this many jobs wait now.
    pub fn update(&self, queued_jobs: usize) {
        self.0.store(queued_jobs > 0, Ordering::Relaxed);
    }

    /// Returns true if no job waits.
    pub fn is_empty(&self) -> bool {
        !self.0.load(Ordering::Relaxed)
    }
}

/// Batches records on their way to the leader. Cheap to clone.
#[derive(Clone)]
pub(super) struct Batcher {
    rt: RaftRt,
    backlog: CodecBacklog,
    /// Keyed by [`LeaderHandle::key`]. Holds only leaders for which records wait or are in flight.
    queues: Arc<Mutex<BTreeMap<String, LeaderQueue>>>,
    latency: Arc<Mutex<CommitLatency>>,
}

impl Batcher {
    pub fn new(rt: RaftRt, backlog: CodecBacklog) -> Self {
        Self { rt, backlog, queues: Arc::default(), latency: Arc::default() }
    }

    /// Sends `record` to the leader once, without a retry.
    ///
    /// # Cancel safety
    /// Cancelling drops a record that is still queued. One that was already sent may commit.
    pub async fn put(&self, leader: &LeaderHandle, record: Record) -> PutResult {
        let mut results = self.put_all(leader, [record]).await;
        results.pop().unwrap_or(Err(AttemptError::Retry))
    }

    /// Sends all `records` to the leader once. Returns their results in the same order.
    pub async fn put_all(
        &self,
        leader: &LeaderHandle,
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<PutResult> {
        let mut results = join_all(self.enqueue(leader, records));
        let limit = match leader {
            LeaderHandle::Local(_) => self.latency.lock().in_flight_max(),
            LeaderHandle::Remote(_) => REMOTE_IN_FLIGHT_MAX,
        };
        self.spawn_sender(leader, limit);
        let results = match tokio::time::timeout(QUEUE_WAIT_MAX, &mut results).await {
            Ok(results) => results,
            Err(_) => {
                self.spawn_sender(leader, usize::MAX);
                results.await
            }
        };
        // A result is missing if the leader returned too few, or if the runtime has shut down.
        results.into_iter().map(|result| result.unwrap_or(Err(AttemptError::Retry))).collect()
    }

    fn enqueue(
        &self,
        leader: &LeaderHandle,
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<oneshot::Receiver<PutResult>> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(leader.key().to_owned()).or_default();
        let enqueue = |record| {
            let (reply, receiver) = oneshot::channel();
            queue.pending.push_back(PendingPut { record, reply });
            receiver
        };
        let receivers = records.into_iter().map(enqueue).collect();
        if let Some((target, filled)) = &queue.linger
            && queue.pending.len() >= *target
        {
            filled.notify_one();
        }
        receivers
    }

    /// Spawns a sender task if records are queued and fewer than `limit` senders are running.
    fn spawn_sender(&self, leader: &LeaderHandle, limit: usize) {
        match self.queues.lock().get_mut(leader.key()) {
            Some(queue) if !queue.pending.is_empty() && queue.in_flight < limit => {
                queue.in_flight += 1
            }
            _ => return,
        }
        let this = self.clone();
        let leader = leader.clone();
        self.rt.spawn("commit", async move {
            while let Some(batch) = this.next_batch(leader.key()) {
                match &leader {
                    LeaderHandle::Local(consensus) => {
                        let records = batch.len();
                        let started = clock::now();
                        propose(consensus, batch).await;
                        this.latency.lock().record(started.elapsed());
                        this.linger(leader.key(), records).await;
                    }
                    LeaderHandle::Remote(link) => forward(link, batch).await,
                }
            }
        });
    }

    /// Dequeues the next batch. Returns `None` if the queue is empty; the sender must then exit.
    fn next_batch(&self, key: &str) -> Option<Vec<PendingPut>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(key)?;
        let mut batch = Vec::new();
        while batch.len() < RECORDS_MAX
            && let Some(pending) = queue.pending.pop_front()
        {
            // Skip records whose caller was cancelled or switched to a new leader.
            if !pending.reply.is_closed() {
                batch.push(pending);
            }
        }
        if !batch.is_empty() {
            return Some(batch);
        }
        assert!(queue.in_flight > 0, "only a running sender takes a batch");
        queue.in_flight -= 1;
        if queue.in_flight == 0 {
            queues.remove(key);
        }
        None
    }

    /// Waits briefly for more records after a batch of `completed` records, because clients often
    /// submit again right after a response. Returns immediately if few records are expected and no
    /// codec jobs are queued.
    async fn linger(&self, key: &str, completed: usize) {
        let Some((filled, timeout)) = self.start_linger(key, completed) else { return };
        // After a timeout, send a smaller batch.
        let _ = tokio::time::timeout(timeout, filled.notified()).await;
        if let Some(queue) = self.queues.lock().get_mut(key) {
            queue.linger = None;
        }
    }

    fn start_linger(&self, key: &str, completed: usize) -> Option<(Arc<Notify>, Duration)> {
        let busy = !self.backlog.is_empty();
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(key)?;
        let expected = completed + queue.pending.len();
        let target = expected.max(LINGER_RECORDS_MIN) * 3 / 4;
        if (expected < LINGER_RECORDS_MIN && !busy) || queue.pending.len() >= target {
            return None;
        }
        let filled = Arc::new(Notify::new());
        queue.linger = Some((target, Arc::clone(&filled)));
        Some((filled, if busy { BUSY_LINGER } else { LINGER }))
    }
}

/// Commits a batch on the local leader.
///
/// A node rejects records until it has won its election, and a quorum has acknowledged it. This
/// function waits meanwhile, which is quicker than a retry from another node.
async fn propose(consensus: &Consensus, mut batch: Vec<PendingPut>) {
    let deadline = clock::now() + NEW_LEADER_TIMEOUT;
    let mut views = consensus.views();
    // After a timeout, the proposal fails.
    let _ = tokio::time::timeout_at(deadline, views.wait_for(|view| !view.is_candidate())).await;
    loop {
        let is_leader = views.borrow_and_update().is_leader();
        let put = |pending: &PendingPut| Command::Put { record: pending.record.clone() };
        let outcomes = consensus.propose_all(batch.iter().map(put)).await;
        let may_retry = is_leader && clock::now() < deadline;
        for (pending, outcome) in std::mem::take(&mut batch).into_iter().zip(outcomes) {
            match outcome {
                Ok(Outcome::Put { record, replayed }) => {
                    assert_eq!(record.id, pending.record.id, "each put gets its own outcome");
                    pending.respond(Ok(Receipt { record, replayed }));
                }
                // Unreachable: `Command::Put` always yields `Outcome::Put`.
                Ok(_) => pending.respond(Err(AttemptError::Stopped)),
                Err(ProposeError::NotLeader) if may_retry => batch.push(pending),
                Err(error) => pending.respond(Err(error.into())),
            }
        }
        if batch.is_empty() {
            return;
        }
        // The view changes when a quorum acknowledges this leader.
        tokio::select! {
            _ = views.changed() => {}
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
        }
    }
}

/// Forwards a batch to a remote leader.
async fn forward(link: &Link, batch: Vec<PendingPut>) {
    let records: Vec<&Record> = batch.iter().map(|pending| &pending.record).collect();
    match link.call::<_, Vec<PutResponse>>(PUT_ALL, &records, SUBMIT_TIMEOUT).await {
        // If results are missing, their callers see a closed channel and retry.
        Ok(results) => {
            for (pending, response) in batch.into_iter().zip(results) {
                pending.respond(response.map_err(|_| AttemptError::Retry));
            }
        }
        Err(error) => {
            tracing::debug!(records = batch.len(), cause = %error, "sending the records failed");
            let failure = AttemptError::from(error);
            batch.into_iter().for_each(|pending| pending.respond(Err(failure)));
        }
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests batches to a fake remote leader over real connections.

    use std::sync::atomic::{AtomicUsize, Ordering};

    use stegcluster_fixtures::records::record;
    use stegcluster_platform::net::faults::FaultGate;
    use tokio::sync::watch;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::link::{Lane, Links};
    use crate::peer::routes::{Access, Routes};
    use crate::peer::testing;

    /// The fake leader never responds to a batch with this text in a record id.
    const STUCK: &str = "stuck";

    struct FakeLeader {
        batcher: Batcher,
        leader: LeaderHandle,
        messages: Arc<AtomicUsize>,
        /// The fake leader responds only while this is true.
        open: watch::Sender<bool>,
        _stop: CancellationToken,
    }

    /// Starts a leader that accepts every record.
    async fn peer() -> FakeLeader {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (open, opened) = watch::channel(true);
        let messages = Arc::new(AtomicUsize::new(0));
        let handle = {
            let messages = Arc::clone(&messages);
            move |records: Vec<Record>| {
                let (messages, mut opened) = (Arc::clone(&messages), opened.clone());
                async move {
                    messages.fetch_add(1, Ordering::Relaxed);
                    opened.wait_for(|open| *open).await.unwrap();
                    if records.iter().any(|record| record.id.as_str().contains(STUCK)) {
                        std::future::pending::<()>().await;
                    }
                    let receipt = |record| Receipt { record, replayed: false };
                    records.into_iter().map(receipt).collect::<Vec<_>>()
                }
            }
        };
        let mut routes = Routes::default();
        routes.json(PUT_ALL, Access::Joiners, move |_, records: Vec<Record>| {
            let receipts = handle(records);
            async move { Ok(receipts.await.into_iter().map(PutResponse::Ok).collect::<Vec<_>>()) }
        });
        let (addr, stop) = testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links =
            Links::new(rt.clone(), LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        let leader = LeaderHandle::Remote(links.to(addr, Lane::Service));
        FakeLeader {
            batcher: Batcher::new(rt, CodecBacklog::default()),
            leader,
            messages,
            open,
            _stop: stop,
        }
    }

    async fn put_many(peer: &FakeLeader, count: usize) {
        let records = (0..count).map(|number| record(&format!("r{number}"), "image"));
        let put = |record: Record| async move {
            let receipt = peer.batcher.put(&peer.leader, record.clone()).await.unwrap();
            assert_eq!(receipt.record, record);
        };
        join_all(records.map(put)).await;
        let queues = peer.batcher.queues.lock();
        assert!(queues.is_empty(), "{} queues are left", queues.len());
    }

    #[tokio::test]
    async fn queued_records_are_batched_and_get_their_own_results() {
        let peer = peer().await;
        peer.open.send_replace(false);
        let opening = async {
            let received = || peer.messages.load(Ordering::Relaxed);
            while received() == 0 {
                tokio::task::yield_now().await;
            }
            peer.open.send_replace(true);
        };
        tokio::join!(put_many(&peer, 200), opening);
        let messages = peer.messages.load(Ordering::Relaxed);
        assert!(messages <= 2 * REMOTE_IN_FLIGHT_MAX, "{messages} messages for 200 records");
    }

    #[tokio::test]
    async fn stuck_batch_does_not_block_later_records() {
        let peer = peer().await;
        let mut stuck = Vec::new();
        for number in 0..REMOTE_IN_FLIGHT_MAX {
            let (batcher, leader) = (peer.batcher.clone(), peer.leader.clone());
            let record = record(&format!("{STUCK}-{number}"), "image");
            stuck.push(
                peer.batcher.rt.spawn("stuck", async move { batcher.put(&leader, record).await }),
            );
            while peer.messages.load(Ordering::Relaxed) <= number {
                tokio::task::yield_now().await;
            }
        }
        let free = record("free", "image");
        let receipt = peer.batcher.put(&peer.leader, free.clone()).await.unwrap();
        assert_eq!(receipt.record, free);
        assert!(stuck.iter().all(|stuck| !stuck.is_finished()));
    }

    #[test]
    fn slower_commits_allow_more_batches_in_flight() {
        let in_flight = |millis: &[u64]| {
            let mut latency = CommitLatency::default();
            millis.iter().for_each(|ms| latency.record(Duration::from_millis(*ms)));
            latency.in_flight_max()
        };
        let long = [20; LATENCY_SAMPLES];
        assert_eq!(in_flight(&[]), LOCAL_IN_FLIGHT_MAX);
        assert_eq!(in_flight(&[1; LATENCY_SAMPLES - 1]), LOCAL_IN_FLIGHT_MAX);
        assert_eq!(in_flight(&long), LOCAL_IN_FLIGHT_MAX);
        assert_eq!(in_flight(&[9; LATENCY_SAMPLES]), 2);
        // A single fast commit in the window lowers the limit.
        let quick = |before: usize| [vec![1], vec![20; before]].concat();
        assert_eq!(in_flight(&quick(LATENCY_SAMPLES - 1)), 1);
        assert_eq!(in_flight(&quick(LATENCY_SAMPLES)), LOCAL_IN_FLIGHT_MAX);
    }
}
