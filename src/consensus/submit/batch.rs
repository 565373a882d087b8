//! Sends records to the leader in groups. The records of a group share the cost of a commit: the
//! message to the leader, the write to its log, the fsyncs and the messages to followers. Begin
//! with [`Groups`].
//!
//! While few groups are in flight, the next one leaves at once, with all records that wait by then.
//! So a single record does not wait, and under load the groups become larger instead of more
//! numerous (as in Nagle's algorithm, RFC 896).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use tokio::sync::{Notify, oneshot};

use crate::clock;
use crate::consensus::ledger::{Command, Outcome};
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::Link;
use crate::consensus::raft::{Consensus, ProposeError};
use crate::consensus::solo::Submitted;
use crate::host::rt::RaftRt;
use crate::limits::SUBMIT_MAX;
use crate::observe::metrics::Metrics;
use crate::record::{Durability, Record};

/// The route for an array of records. The answer has one [`Entered`] for each.
pub(super) const PUT_ALL: &str = "/service/put-all";

/// The leader may have one group in flight for every 4 ms that its fastest recent commit took, but
/// at least one. With fast commits, a second group would only split the records that share an
/// fsync. With a slow network, a second group keeps the disks busy.
const FLIGHT_EACH: Duration = Duration::from_millis(4);
const FLIGHTS_HERE_MAX: usize = 4;
/// How many recent commits are compared to find the fastest. Slower ones may have waited for a
/// processor.
const COMMITS_JUDGED: usize = 8;
/// How many messages may be in flight to a leader on another node. That leader adds their records
/// to its own groups.
const FLIGHTS_THERE_MAX: usize = 4;
/// If at least this many records are likely to come soon, the next group waits for most of them.
const CROWD: usize = 8;
/// How long a group may wait for such records. Tokio's timer may add up to a millisecond.
const CROWD_WAIT_MAX: Duration = Duration::from_millis(1);
/// While jobs are queued for codec threads, a group may wait this long for more records, even if
/// few are likely to come. Larger groups leave more processor time for those jobs.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(2);
/// The most records in one group: some 80 kB.
const RECORDS_MAX: usize = 256;
/// Records that have waited this long are sent even if too many groups are in flight, because those
/// groups may be stuck.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// How long to wait before a retry. A new leader accepts records after about a round trip.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
/// The status with which a leader without a quorum refuses other nodes' requests.
pub(super) const NO_QUORUM: StatusCode = StatusCode::GATEWAY_TIMEOUT;
/// How long a new leader keeps records waiting until a quorum has acknowledged it.
const NEW_LEADER_MAX: Duration = Duration::from_millis(300);

/// Why one attempt failed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Attempt {
    Again,
    /// The leader reports that it has no quorum.
    NoQuorum,
    Stopped,
}

impl From<ProposeError> for Attempt {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::Again,
            ProposeError::Stopped(_) => Self::Stopped,
        }
    }
}

impl From<PeerError> for Attempt {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Rejected { status, .. } if status == NO_QUORUM.as_u16() => Self::NoQuorum,
            _ => Self::Again,
        }
    }
}

/// The outcome for one record of a [`PUT_ALL`] request. An error says why the record was not
/// accepted; a retry may succeed.
pub(super) type Entered = Result<Submitted, String>;

/// Where the leader is: on this node or on another one.
#[derive(Clone)]
pub(super) enum Leader {
    Here(Consensus),
    /// A link of `Lane::Service` to the leader's node.
    There(Link),
}

impl Leader {
    /// Returns the leader's address, or an empty string for this node.
    fn key(&self) -> &str {
        match self {
            Self::Here(_) => "",
            Self::There(link) => link.addr(),
        }
    }
}

type Answer = Result<Submitted, Attempt>;

struct Waiting {
    record: Record,
    answer: oneshot::Sender<Answer>,
}

impl Waiting {
    fn answer(self, answer: Answer) {
        // This fails if the caller has given up, which is fine.
        let _ = self.answer.send(answer);
    }
}

/// Records that wait for one leader, and the tasks that send them.
#[derive(Default)]
struct Way {
    waiting: VecDeque<Waiting>,
    /// How many tasks are sending. Each sends one group after the other until nothing waits.
    flights: usize,
    /// Notified once this many records wait.
    awaited: Option<(usize, Arc<Notify>)>,
}

/// How long this node's latest commits took, newest first.
#[derive(Debug, Default)]
struct Pace(VecDeque<Duration>);

impl Pace {
    fn took(&mut self, time: Duration) {
        self.0.truncate(COMMITS_JUDGED - 1);
        self.0.push_front(time);
    }

    /// Returns how many groups may be in flight at once.
    fn flights(&self) -> usize {
        let least = self.0.iter().min().filter(|_| self.0.len() == COMMITS_JUDGED);
        let flights = least.map_or(1, |least| least.as_nanos() / FLIGHT_EACH.as_nanos());
        usize::try_from(flights).unwrap_or(usize::MAX).clamp(1, FLIGHTS_HERE_MAX)
    }
}

/// Sends records to the leader in groups, as the module docs describe. Cheap to clone.
#[derive(Clone)]
pub(super) struct Groups {
    rt: RaftRt,
    metrics: Arc<Metrics>,
    /// Keyed by [`Leader::key`]. Holds only leaders for which records wait or are in flight.
    ways: Arc<Mutex<BTreeMap<String, Way>>>,
    pace: Arc<Mutex<Pace>>,
}

impl Groups {
    pub fn new(rt: RaftRt, metrics: Arc<Metrics>) -> Self {
        Self { rt, metrics, ways: Arc::default(), pace: Arc::default() }
    }

    /// Sends `record` to the leader once, without a retry.
    ///
    /// # Cancel safety
    /// If this is cancelled, a record that still waits is not sent. A record that was already sent
    /// may be committed.
    pub async fn put(&self, leader: &Leader, record: Record) -> Answer {
        let mut answers = self.put_all(leader, [record]).await;
        answers.pop().unwrap_or(Err(Attempt::Again))
    }

    /// Sends all `records` to the leader once. Returns one answer for each, in the same order.
    pub async fn put_all(
        &self,
        leader: &Leader,
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<Answer> {
        let mut answers = join_all(self.enqueue(leader, records));
        let flights_max = match leader {
            Leader::Here(_) => self.pace().flights(),
            Leader::There(_) => FLIGHTS_THERE_MAX,
        };
        self.fly(leader, flights_max);
        let answers = match tokio::time::timeout(WAIT_MAX, &mut answers).await {
            Ok(answers) => answers,
            Err(_) => {
                self.fly(leader, usize::MAX);
                answers.await
            }
        };
        // An answer is missing if the leader sent too few, or if the runtime has shut down.
        answers.into_iter().map(|answer| answer.unwrap_or(Err(Attempt::Again))).collect()
    }

    fn enqueue(
        &self,
        leader: &Leader,
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<oneshot::Receiver<Answer>> {
        let mut ways = self.ways();
        let way = ways.entry(leader.key().to_owned()).or_default();
        let enqueue = |record| {
            let (answer, answered) = oneshot::channel();
            way.waiting.push_back(Waiting { record, answer });
            answered
        };
        let answered = records.into_iter().map(enqueue).collect();
        if let Some((most, gathered)) = &way.awaited
            && way.waiting.len() >= *most
        {
            gathered.notify_one();
        }
        answered
    }

    /// Starts one more sending task, if records wait and fewer than `flights_max` tasks are
    /// running.
    fn fly(&self, leader: &Leader, flights_max: usize) {
        match self.ways().get_mut(leader.key()) {
            Some(way) if !way.waiting.is_empty() && way.flights < flights_max => way.flights += 1,
            _ => return,
        }
        let (this, leader) = (self.clone(), leader.clone());
        self.rt.spawn("commit", async move {
            while let Some(group) = this.next(leader.key()) {
                match &leader {
                    Leader::Here(consensus) => {
                        let (records, left) = (group.len(), clock::now());
                        enter(consensus, group).await;
                        this.pace().took(left.elapsed());
                        this.gather(leader.key(), records).await;
                    }
                    Leader::There(link) => send(link, group).await,
                }
            }
        });
    }

    /// Takes the next group to send. Returns `None` if nothing waits; the calling task then ends.
    fn next(&self, key: &str) -> Option<Vec<Waiting>> {
        let mut ways = self.ways();
        let way = ways.get_mut(key)?;
        let mut group = Vec::new();
        while group.len() < RECORDS_MAX
            && let Some(waiting) = way.waiting.pop_front()
        {
            // Skip records whose caller has given up or found a new leader.
            if !waiting.answer.is_closed() {
                group.push(waiting);
            }
        }
        if !group.is_empty() {
            return Some(group);
        }
        way.flights -= 1;
        if way.flights == 0 {
            ways.remove(key);
        }
        None
    }

    /// Waits briefly for more records after `answered` records were answered, because clients often
    /// send their next record right after an answer. Does not wait if few records are likely to
    /// come, unless jobs are queued for codec threads.
    async fn gather(&self, key: &str, answered: usize) {
        let Some((gathered, within)) = self.await_others(key, answered) else { return };
        // An error means that too few records came in time.
        let _ = tokio::time::timeout(within, gathered.notified()).await;
        if let Some(way) = self.ways().get_mut(key) {
            way.awaited = None;
        }
    }

    fn await_others(&self, key: &str, answered: usize) -> Option<(Arc<Notify>, Duration)> {
        let busy = self.metrics.codec_queue.get() > 0;
        let mut ways = self.ways();
        let way = ways.get_mut(key)?;
        let crowd = answered + way.waiting.len();
        let most = crowd.max(CROWD) * 3 / 4;
        if (crowd < CROWD && !busy) || way.waiting.len() >= most {
            return None;
        }
        let gathered = Arc::new(Notify::new());
        way.awaited = Some((most, Arc::clone(&gathered)));
        Some((gathered, if busy { BUSY_WAIT_MAX } else { CROWD_WAIT_MAX }))
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nothing panics while this lock is held, so poisoning can be ignored.
    fn ways(&self) -> MutexGuard<'_, BTreeMap<String, Way>> {
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Commits a batch on this node, which leads.
///
/// A newly elected leader refuses records for about a round trip, until a quorum has acknowledged
/// it. This function retries meanwhile, which is quicker than a retry from another node.
async fn enter(consensus: &Consensus, mut batch: Vec<Waiting>) {
    let until = clock::now() + NEW_LEADER_MAX;
    let mut views = consensus.views();
    loop {
        let leads = views.borrow_and_update().i_lead();
        let put = |waiting: &Waiting| Command::Put { record: waiting.record.clone() };
        let outcomes = consensus.propose_all(batch.iter().map(put)).await;
        let may_retry = leads && clock::now() < until;
        for (waiting, outcome) in std::mem::take(&mut batch).into_iter().zip(outcomes) {
            match outcome {
                Ok(Outcome::Put { record, replayed }) => {
                    let durability = Durability::Quorum;
                    waiting.answer(Ok(Submitted { record, replayed, durability }));
                }
                // The ledger gives a put no other outcome.
                Ok(_) => waiting.answer(Err(Attempt::Stopped)),
                Err(ProposeError::NotLeader) if may_retry => batch.push(waiting),
                Err(error) => waiting.answer(Err(error.into())),
            }
        }
        if batch.is_empty() {
            return;
        }
        // The view changes when a quorum acknowledges this leader.
        tokio::select! {
            _ = views.changed() => {}
            () = tokio::time::sleep(RETRY_PAUSE) => {}
        }
    }
}

/// Sends a group to the leader's node.
async fn send(link: &Link, group: Vec<Waiting>) {
    let records: Vec<&Record> = group.iter().map(|waiting| &waiting.record).collect();
    match link.call::<_, Vec<Entered>>(PUT_ALL, &records, SUBMIT_MAX).await {
        // If there are too few answers, the other callers notice the dropped sender.
        Ok(answers) => {
            for (waiting, entered) in group.into_iter().zip(answers) {
                waiting.answer(entered.map_err(|_| Attempt::Again));
            }
        }
        Err(error) => {
            tracing::debug!(records = group.len(), cause = %error, "sending the records failed");
            let attempt = Attempt::from(error);
            group.into_iter().for_each(|waiting| waiting.answer(Err(attempt)));
        }
    }
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    //! Tests of groups that are sent to another node over real connections.

    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::watch;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::consensus::peer::envelope::Sender;
    use crate::consensus::peer::link::{Lane, Links};
    use crate::consensus::peer::routes::{Admit, Routes};
    use crate::consensus::peer::testing;
    use crate::host::net::faults::Gate;

    /// Records with this in their ids are never answered.
    const STUCK: &str = "stuck";

    struct Peer {
        groups: Groups,
        leader: Leader,
        messages: Arc<AtomicUsize>,
        /// The peer answers only while this is true.
        open: watch::Sender<bool>,
        _stop: CancellationToken,
    }

    /// Starts a leader that accepts every record.
    async fn peer() -> Peer {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (open, opened) = watch::channel(true);
        let messages = Arc::new(AtomicUsize::new(0));
        let take = {
            let messages = Arc::clone(&messages);
            move |records: Vec<Record>| {
                let (messages, mut opened) = (Arc::clone(&messages), opened.clone());
                async move {
                    messages.fetch_add(1, Ordering::Relaxed);
                    opened.wait_for(|open| *open).await.unwrap();
                    if records.iter().any(|record| record.id.as_str().contains(STUCK)) {
                        std::future::pending::<()>().await;
                    }
                    let durability = Durability::Quorum;
                    let taken = |record| Submitted { record, replayed: false, durability };
                    records.into_iter().map(taken).collect::<Vec<_>>()
                }
            }
        };
        let mut routes = Routes::default();
        routes.json(PUT_ALL, Admit::Newcomers, move |_, records: Vec<Record>| {
            let taking = take(records);
            async move { Ok(taking.await.into_iter().map(Entered::Ok).collect::<Vec<_>>()) }
        });
        let (addr, stop) = testing::serve(&rt, routes, Sender::new("n2".parse().unwrap())).await;
        let links = Links::new(rt.clone(), Sender::new("n1".parse().unwrap()), Gate::default());
        let leader = Leader::There(links.to(addr, Lane::Service));
        Peer { groups: Groups::new(rt, Arc::default()), leader, messages, open, _stop: stop }
    }

    async fn put_many(peer: &Peer, count: usize) {
        let records = (0..count).map(|number| record(&format!("r{number}"), "picture"));
        let put = |record: Record| async move {
            let submitted = peer.groups.put(&peer.leader, record.clone()).await.unwrap();
            assert_eq!(submitted.record, record);
        };
        join_all(records.map(put)).await;
        let ways = peer.groups.ways();
        assert!(ways.is_empty(), "{} ways are left", ways.len());
    }

    #[tokio::test]
    async fn waiting_records_share_a_message_and_get_their_own_answers() {
        let peer = peer().await;
        peer.open.send_replace(false);
        let opening = async {
            let on_their_way = || peer.messages.load(Ordering::Relaxed);
            while on_their_way() == 0 {
                tokio::task::yield_now().await;
            }
            peer.open.send_replace(true);
        };
        tokio::join!(put_many(&peer, 200), opening);
        let messages = peer.messages.load(Ordering::Relaxed);
        assert!(messages <= 2 * FLIGHTS_THERE_MAX, "{messages} messages for 200 records");
    }

    #[tokio::test]
    async fn stuck_group_does_not_block_later_records() {
        let peer = peer().await;
        let mut held = Vec::new();
        for number in 0..FLIGHTS_THERE_MAX {
            let (groups, leader) = (peer.groups.clone(), peer.leader.clone());
            let record = record(&format!("{STUCK}-{number}"), "picture");
            held.push(
                peer.groups.rt.spawn("held", async move { groups.put(&leader, record).await }),
            );
            while peer.messages.load(Ordering::Relaxed) <= number {
                tokio::task::yield_now().await;
            }
        }
        let free = record("free", "picture");
        let submitted = peer.groups.put(&peer.leader, free.clone()).await.unwrap();
        assert_eq!(submitted.record, free);
        assert!(held.iter().all(|held| !held.is_finished()));
    }

    #[test]
    fn slower_commits_allow_more_groups_in_flight() {
        let flights = |millis: &[u64]| {
            let mut pace = Pace::default();
            millis.iter().for_each(|ms| pace.took(Duration::from_millis(*ms)));
            pace.flights()
        };
        let long = [20; COMMITS_JUDGED];
        assert_eq!(flights(&[]), 1);
        assert_eq!(flights(&long[1..]), 1);
        assert_eq!(flights(&long), FLIGHTS_HERE_MAX);
        assert_eq!(flights(&[9; COMMITS_JUDGED]), 2);
        // One quick commit among the recent ones means that the others were slow for another
        // reason.
        let quick = |before: usize| [vec![1], vec![20; before]].concat();
        assert_eq!(flights(&quick(COMMITS_JUDGED - 1)), 1);
        assert_eq!(flights(&quick(COMMITS_JUDGED)), FLIGHTS_HERE_MAX);
    }
}
