//! Moves journal entries to the ledger under the same ids. Begin with [`Drain::run`]. The node
//! deletes an entry only after its own replica of the ledger contains the record.
//!
//! Every step is idempotent. After a crash or a lost quorum, the drain resumes with the remaining
//! entries, and the ledger ignores duplicates.
//!
//! Ids conflict if a client used one `Idempotency-Key` for different embeds on both sides of a
//! partition. Both records were acknowledged and are immutable. The first one committed keeps the
//! id, and the other gets an id derived from its old id and content. Both remain searchable by
//! digest.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use stegcluster_api::ident::{RecordId, Term};
use stegcluster_api::record::{Record, RecordKey};
use stegcluster_platform::auth::WatermarkKey;
use stegcluster_platform::observe::events::{EventBus, EventKind};
use stegcluster_platform::observe::metrics::Metrics;
use stegcluster_platform::rt::RaftRt;

use super::journal::{Journal, JournalError};
use crate::ledger::query::Ledger;
use crate::ledger::restore::{CONFLICT_IDS_MAX, conflict_id};
use crate::state::{NodeState, StateChannel};
use crate::store::StoreError;

/// How many entries are moved before they are deleted from the journal together.
const BATCH_SIZE: usize = 256;
/// How many entries are submitted concurrently, so that they share fsyncs.
const CONCURRENCY: usize = 32;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Why the ledger did not acknowledge a record. The record may have been committed anyway.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct SinkError(pub String);

/// The future returned by [`LedgerSink`] methods.
pub type SinkFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SinkError>> + Send + 'a>>;

/// The ledger that a [`Drain`] submits to.
pub trait LedgerSink: Send + Sync + 'static {
    /// Commits `record` unless its id exists already. Returns the record that the ledger holds
    /// under this id.
    fn put(&self, record: Record) -> SinkFuture<'_, Record>;

    /// Commits a watermark key, unless the ledger has it already.
    fn add_watermark_key(&self, key: WatermarkKey) -> SinkFuture<'_, ()>;

    /// Waits until this node's copy of the ledger has everything that was committed before the
    /// call.
    fn barrier(&self) -> SinkFuture<'_, ()>;

    /// Returns this node's copy of the ledger; `None` until the node belongs to a cluster.
    fn ledger(&self) -> Option<Ledger>;
}

/// Why the drain failed. The remaining entries stay in the journal.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    LedgerSink(#[from] SinkError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the ledger acknowledged {id} but does not have it; the journal keeps it")]
    Missing { id: RecordId },
}

/// The task that moves journal entries to the ledger.
pub struct Drain {
    pub journal: Journal,
    pub sink: Arc<dyn LedgerSink>,
    pub state: StateChannel,
    pub rt: RaftRt,
    pub events: EventBus,
    pub metrics: Arc<Metrics>,
}

/// A committed entry, with its id in the journal.
struct DrainedEntry {
    id: RecordId,
    /// The submitted record. Its id differs from `id` after a conflict.
    record: Record,
}

impl Drain {
    /// Drains the journal whenever it has entries and the node has a quorum. Runs until the node stops.
    ///
    /// # Cancel safety
    /// Safe: every step is idempotent.
    pub async fn run(self) {
        let mut sizes = self.journal.watch_size();
        let mut drained = 0_u64;
        let mut warned = false;
        loop {
            if sizes.wait_for(|size| size.records > 0).await.is_err() {
                return;
            }
            self.state.wait_for(NodeState::has_quorum).await;
            let result = tokio::select! {
                // Entries in flight may still be committed. They also stay in the journal, and are
                // sent again later.
                _ = self.state.wait_for(|state| !state.has_quorum()) => continue,
                result = self.drain_all(&mut drained) => result,
            };
            match result {
                Ok(()) => warned = false,
                Err(error) => {
                    if !std::mem::replace(&mut warned, true) {
                        let records = self.journal.size().records;
                        tracing::warn!(cause = %error, records, "the journal waits for a quorum");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Moves all entries to the ledger. `drained` accumulates their count across failed calls, and
    /// is reset once the journal is empty.
    ///
    /// # Errors
    /// The ledger did not accept an entry, or the disk failed.
    ///
    /// # Cancel safety
    /// Safe: every step is idempotent.
    pub async fn drain_all(&self, drained: &mut u64) -> Result<(), DrainError> {
        while self.journal.size().records > 0 {
            *drained += self.drain_batch().await?;
        }
        let records = std::mem::take(drained);
        if records > 0 {
            tracing::info!(records, "drained the journal to the ledger");
            let node = self.events.reporter().clone();
            self.events.emit(Term(0), EventKind::JournalDrained { node, records });
        }
        Ok(())
    }

    /// Moves up to [`BATCH_SIZE`] entries and returns how many it moved.
    async fn drain_batch(&self) -> Result<u64, DrainError> {
        // Check for a quorum first. Without one, every entry would wait for its own timeout.
        self.sink.barrier().await?;
        let records = self.journal.next_to_drain(BATCH_SIZE);
        self.journal.commit_watermark_key(|key| self.sink.add_watermark_key(key)).await?;
        let entries: Vec<DrainedEntry> = stream::iter(records)
            .map(|record| self.submit(record))
            .buffer_unordered(CONCURRENCY)
            .try_collect()
            .await?;
        // Wait until the commits are applied locally, so that readers find each record in the
        // ledger before it leaves the journal.
        self.sink.barrier().await?;
        let ledger = self.sink.ledger().expect("a barrier succeeds only on a member");
        let entries = self.rt.blocking(move || verify(&ledger, entries)).await?;
        let count = entries.len() as u64;
        let key = |entry: DrainedEntry| RecordKey { test_run: entry.record.test_run, id: entry.id };
        self.journal.remove(entries.into_iter().map(key).collect()).await?;
        self.metrics.journal_drained_total.inc_by(count);
        Ok(count)
    }

    async fn submit(&self, record: Record) -> Result<DrainedEntry, DrainError> {
        let id = record.id.clone();
        #[cfg(feature = "simulation")]
        let record = renamed(record);
        let mut stored = self.sink.put(record.clone()).await?;
        let mut record = record;
        if stored.by != record.by {
            record = record.scoped_to_token();
            stored = self.sink.put(record.clone()).await?;
        }
        if stored.is_same_embed(&record) {
            return Ok(DrainedEntry { id, record });
        }
        for attempt in 0..CONFLICT_IDS_MAX {
            let other = Record { id: conflict_id(&record, attempt), ..record.clone() };
            if self.sink.put(other.clone()).await?.is_same_embed(&other) {
                tracing::error!(
                    record = %id, kept_as = %other.id,
                    "two embeds were acknowledged under the same id; this one gets a new id"
                );
                self.metrics.journal_conflicts_total.inc();
                let node = self.events.reporter().clone();
                self.events.emit(Term(0), EventKind::RecordConflict { node });
                return Ok(DrainedEntry { id, record: other });
            }
        }
        let reason = format!("{id} and {CONFLICT_IDS_MAX} derived ids belong to other embeds");
        Err(SinkError(reason).into())
    }
}

/// Gives the record a new id if the simulation injects `DrainUnderNewIds`.
#[cfg(feature = "simulation")]
fn renamed(record: Record) -> Record {
    use stegcluster_platform::sim::mutation::{self, Bug};
    if !mutation::is_active(Bug::DrainUnderNewIds) {
        return record;
    }
    Record { id: stegcluster_platform::clock::uuid_v4().into(), ..record }
}

/// Returns `entries` if the ledger holds all of these records.
fn verify(ledger: &Ledger, entries: Vec<DrainedEntry>) -> Result<Vec<DrainedEntry>, DrainError> {
    for DrainedEntry { id, record } in &entries {
        if !ledger.by_key(&record.key())?.is_some_and(|stored| stored.is_same_embed(record)) {
            return Err(DrainError::Missing { id: id.clone() });
        }
    }
    Ok(entries)
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests of journal, known records and drain, with stores in memory. Acknowledged records must
    //! survive a crash and reach the ledger once, whatever fails on the way.

    use std::collections::BTreeMap;
    use std::sync::Mutex;

    use proptest::prelude::*;
    use stegcluster_api::record::Durability;
    use stegcluster_fixtures::records::record;
    use stegcluster_types::{Digest, Method};

    use super::super::{JournalSize, KnownRecords, Receipt};
    use super::*;
    use crate::ledger::apply::Applier;
    use crate::ledger::state::LedgerState;
    use crate::ledger::{Command, Outcome};
    use crate::store::{self, LogWriter, MemoryStore, Store};

    /// How a put fails.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum PutFault {
        None,
        /// The record never reaches the leader.
        RequestLost,
        /// The record is committed, but the response is lost.
        ResponseLost,
        /// The record is acknowledged but not committed. This must never happen. Even if it does,
        /// no record may be lost.
        FalseAck,
    }

    /// An in-memory ledger with injectable put failures.
    #[derive(Default)]
    struct FakeCluster {
        store: Arc<MemoryStore>,
        writing: Mutex<()>,
        /// The faults of the next puts, in reverse order.
        faults: Mutex<Vec<PutFault>>,
    }

    impl FakeCluster {
        fn commit(&self, record: Record) -> Record {
            let _writing = self.writing.lock().unwrap();
            let mut applier = Applier::new(&*self.store, LedgerState::load(&*self.store).unwrap());
            let outcome = applier.apply(Command::Put { record }).unwrap();
            self.store.write(applier.finish().unwrap().0, store::WriteDurability::Synced).unwrap();
            match outcome {
                Outcome::Put { record, .. } => record,
                other => panic!("{other:?}"),
            }
        }

        fn records(&self) -> Vec<Record> {
            Ledger::new(self.store.clone()).page(None, 10_000).unwrap().0
        }
    }

    impl LedgerSink for FakeCluster {
        fn put(&self, record: Record) -> SinkFuture<'_, Record> {
            Box::pin(async move {
                let fault = self.faults.lock().unwrap().pop().unwrap_or(PutFault::None);
                let lost = || SinkError("no quorum".into());
                match fault {
                    PutFault::None => Ok(self.commit(record)),
                    PutFault::RequestLost => Err(lost()),
                    PutFault::ResponseLost => {
                        self.commit(record);
                        Err(lost())
                    }
                    PutFault::FalseAck => Ok(record),
                }
            })
        }

        fn add_watermark_key(
            &self,
            _key: stegcluster_platform::auth::WatermarkKey,
        ) -> SinkFuture<'_, ()> {
            Box::pin(async { Err(SinkError("this ledger rejects keys".into())) })
        }

        fn barrier(&self) -> SinkFuture<'_, ()> {
            Box::pin(async { Ok(()) })
        }

        fn ledger(&self) -> Option<Ledger> {
            Some(Ledger::new(self.store.clone()))
        }
    }

    /// A node with its own disk.
    struct TestNode {
        store: Arc<MemoryStore>,
        journal: Journal,
        cluster: Arc<FakeCluster>,
        state: StateChannel,
        events: EventBus,
        metrics: Arc<Metrics>,
    }

    fn open(store: &Arc<MemoryStore>, capacity: Option<JournalSize>) -> Journal {
        let (rt, metrics) = (RaftRt::new(tokio::runtime::Handle::current()), Arc::default());
        let writer = LogWriter::start(store.clone(), Arc::clone(&metrics)).unwrap();
        match capacity {
            Some(capacity) => {
                Journal::with_capacity(store.clone(), writer, rt, metrics, capacity).unwrap()
            }
            None => Journal::open(store.clone(), writer, rt, metrics).unwrap(),
        }
    }

    impl TestNode {
        fn new(name: &str, cluster: &Arc<FakeCluster>) -> Self {
            let store = Arc::new(MemoryStore::default());
            let metrics = Arc::new(Metrics::new());
            let journal = open(&store, None);
            Self {
                store,
                journal,
                cluster: Arc::clone(cluster),
                state: StateChannel::default(),
                events: EventBus::new(name.parse().unwrap()),
                metrics,
            }
        }

        /// Simulates a power loss and a restart.
        fn crash(&mut self) {
            self.store.crash();
            self.journal = open(&self.store, None);
        }

        fn drain(&self) -> Drain {
            Drain {
                journal: self.journal.clone(),
                sink: self.cluster.clone(),
                state: self.state.clone(),
                rt: RaftRt::new(tokio::runtime::Handle::current()),
                events: self.events.clone(),
                metrics: Arc::clone(&self.metrics),
            }
        }

        async fn append(&self, id: &str, content: &str) -> Receipt {
            self.journal.append(record(id, content)).await.unwrap()
        }
    }

    #[tokio::test]
    async fn concurrent_appends_with_one_id_store_one_record() {
        let cluster = Arc::new(FakeCluster::default());
        let mut node = TestNode::new("n1", &cluster);
        let contents: Vec<String> = (0..50).map(|number| format!("{}", number % 7)).collect();
        let appends = contents.iter().map(|content| node.append("same", content));
        let appended = futures_util::future::join_all(appends).await;
        assert!(appended.iter().all(|one| one.record == appended[0].record));
        assert_eq!(appended.iter().filter(|one| !one.replayed).count(), 1);
        assert_eq!(appended[0].record.durability, Durability::Local);
        assert!(appended.iter().all(|one| one.durability == Durability::Local));
        assert_eq!(node.journal.size().records, 1);
        let before = node.journal.size();
        node.crash();
        assert_eq!(node.journal.size(), before, "counted again from the disk");
        assert_eq!(node.journal.page(None, 10), [appended[0].record.clone()]);
    }

    #[tokio::test]
    async fn closed_journal_counts_a_record_that_is_still_being_written_and_stays_closed() {
        let cluster = Arc::new(FakeCluster::default());
        let mut node = TestNode::new("n1", &cluster);
        let writer = LogWriter::start(node.store.clone(), Arc::default()).unwrap();
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        node.journal =
            Journal::open(node.store.clone(), writer.clone(), rt, Arc::default()).unwrap();
        // Callbacks run in order, so this one delays all later acknowledgements.
        let (resume, resumed) = std::sync::mpsc::sync_channel(1);
        writer.write(store::Batch::default(), Box::new(move |_| resumed.recv().unwrap())).await;

        let leave = async {
            node.journal.watch_size().wait_for(|size| size.records == 1).await.unwrap();
            let mut closing = Box::pin(node.journal.close());
            assert!(futures_util::poll!(&mut closing).is_pending());
            assert_eq!(node.journal.real_records(), 1);
            resume.send(()).unwrap();
            closing.await.unwrap();
        };
        tokio::join!(node.append("late", "x"), leave);

        node.crash();
        let rejected = node.journal.append(record("later", "x")).await;
        assert!(matches!(rejected, Err(JournalError::Closed)), "{rejected:?}");
        node.journal.reopen().await.unwrap();
        node.crash();
        node.append("later", "x").await;
        assert_eq!(node.journal.real_records(), 2);
    }

    #[tokio::test]
    async fn record_in_the_local_ledger_is_not_journalled() {
        let cluster = Arc::new(FakeCluster::default());
        let node = TestNode::new("n1", &cluster);
        let known = record("known", "x");
        let mut applier = Applier::new(&*node.store, LedgerState::default());
        applier.apply(Command::Put { record: known.clone() }).unwrap();
        node.store.write(applier.finish().unwrap().0, store::WriteDurability::Synced).unwrap();
        let appended = node.append("known", "y").await;
        let durability = Durability::Quorum;
        assert_eq!(appended, Receipt { record: known, replayed: true, durability });
        assert_eq!(node.journal.size(), JournalSize::default());
    }

    #[tokio::test]
    async fn full_journal_rejects_until_entries_are_removed() {
        let store = Arc::new(MemoryStore::default());
        let capacity = JournalSize { records: 2, bytes: 1 << 20 };
        let journal = open(&store, Some(capacity));
        for id in ["a", "b"] {
            journal.append(record(id, id)).await.unwrap();
        }
        let rejected = journal.append(record("c", "c")).await;
        assert!(matches!(rejected, Err(JournalError::Full { records: 2, .. })), "{rejected:?}");
        let again = journal.append(record("a", "a")).await.unwrap();
        assert!(again.replayed, "a full journal still finds its entries");
        journal.remove(["a", "absent"].map(|id| record(id, "").key()).into()).await.unwrap();
        assert_eq!(journal.size().records, 1);
        journal.append(record("c", "c")).await.unwrap();
        let narrow = JournalSize { records: 100, bytes: journal.size().bytes };
        let journal = open(&store, Some(narrow));
        let rejected = journal.append(record("d", "d")).await;
        assert!(matches!(rejected, Err(JournalError::Full { .. })), "{rejected:?}");
    }

    #[tokio::test]
    async fn listings_interleave_ledger_and_journal() {
        use crate::ledger::listing::tests::{assert_pages, filters, records};
        let cluster = Arc::new(FakeCluster::default());
        let node = TestNode::new("n1", &cluster);
        for (number, record) in records().into_iter().enumerate() {
            // Some ids are in both, with different times.
            let time_ms = record.time_ms + if number % 5 == 2 { 3000 } else { 0 };
            if number % 5 <= 2 {
                node.journal.append(Record { time_ms, ..record.clone() }).await.unwrap();
            }
            if number % 5 >= 2 {
                cluster.commit(record);
            }
        }
        let known = KnownRecords::new(Ledger::new(cluster.store.clone()), Some(node.journal));
        for filter in filters() {
            assert_pages(&filter, |after, limit| known.list(&filter, after, limit));
        }
    }

    #[tokio::test]
    async fn test_records_cannot_fill_the_journal() {
        let capacity = JournalSize { records: 2, bytes: 1 << 20 };
        let journal = open(&Arc::default(), Some(capacity));
        let test_record = |id| Record { test_run: "run".parse().ok(), ..record(id, id) };
        journal.append(test_record("a")).await.unwrap();
        assert!(matches!(journal.append(test_record("b")).await, Err(JournalError::Full { .. })));
        assert_eq!(journal.by_stego_digest(&test_record("a").stego_sha256), None);
        assert!(!journal.append(record("a", "real")).await.unwrap().replayed);
    }

    #[tokio::test]
    async fn known_records_merge_ledger_and_journal() {
        let cluster = Arc::new(FakeCluster::default());
        let node = TestNode::new("n1", &cluster);
        for id in ["b", "d", "f"] {
            cluster.commit(record(id, id));
        }
        for id in ["a", "c", "d", "e"] {
            node.append(id, "solo").await;
        }
        let known =
            KnownRecords::new(Ledger::new(cluster.store.clone()), Some(node.journal.clone()));
        assert_eq!(known.count().unwrap(), 6);
        let get = |id: &str| known.get(&id.parse().unwrap()).unwrap();
        assert_eq!(get("d"), Some(record("d", "d")), "the ledger's record counts");
        assert_eq!(get("c").unwrap().durability, Durability::Local);
        assert_eq!(get("z"), None);
        let found = known.by_stego_digest(&Digest::sha256(b"solo")).unwrap().unwrap();
        assert_eq!(found.id.as_str(), "a");
        assert_eq!(known.by_stego_digest(&Digest::sha256(b"f")).unwrap().unwrap().id.as_str(), "f");
        // A record without an image must not match the digest of the empty string.
        let bare = Record { method: Method::None, ..record("g", "") };
        node.journal.append(bare).await.unwrap();
        assert_eq!(known.by_stego_digest(&Digest::sha256(b"")).unwrap(), None);
    }

    #[tokio::test]
    async fn the_drain_waits_for_the_end_of_solo_and_keeps_ids_and_contents() {
        let cluster = Arc::new(FakeCluster::default());
        let node = TestNode::new("n1", &cluster);
        node.state.set(NodeState::Solo);
        let mut events = node.events.subscribe(0).1;
        let draining = tokio::task::JoinSet::from_iter([node.drain().run()]);
        let mut appended = Vec::new();
        for number in 0..600 {
            appended.push(node.append(&format!("r{number:03}"), &format!("{number}")).await.record);
        }
        assert_eq!(cluster.records(), []);
        // The drain repeats a failed put.
        *cluster.faults.lock().unwrap() = vec![PutFault::RequestLost, PutFault::ResponseLost];
        node.state.set(NodeState::Member { has_quorum: true });
        let mut sizes = node.journal.watch_size();
        sizes.wait_for(|size| size.records == 0).await.unwrap();
        assert_eq!(cluster.records(), appended);
        let change = events.recv().await.unwrap().event.change;
        assert!(matches!(change, EventKind::JournalDrained { records: 600, .. }), "{change:?}");
        drop(draining);
    }

    #[tokio::test]
    async fn an_entry_that_the_ledger_does_not_hold_is_kept() {
        let cluster = Arc::new(FakeCluster::default());
        let node = TestNode::new("n1", &cluster);
        node.append("a", "a").await;
        *cluster.faults.lock().unwrap() = vec![PutFault::FalseAck];
        let failed = node.drain().drain_batch().await;
        assert!(matches!(failed, Err(DrainError::Missing { .. })), "{failed:?}");
        assert_eq!(node.journal.size().records, 1);
        assert_eq!(node.drain().drain_batch().await.unwrap(), 1);
        assert_eq!(cluster.records().len(), 1);
    }

    #[tokio::test]
    async fn id_conflict_keeps_both_records_and_emits_an_event() {
        let cluster = Arc::new(FakeCluster::default());
        let (one, two) = (TestNode::new("n1", &cluster), TestNode::new("n2", &cluster));
        one.append("key", "first").await;
        let lost = two.append("key", "second").await.record;
        let mut events = two.events.subscribe(0).1;
        one.drain().drain_batch().await.unwrap();
        two.drain().drain_batch().await.unwrap();
        let records = cluster.records();
        assert_eq!(records.len(), 2, "{records:?}");
        assert_eq!(
            (records[0].id.as_str(), records[0].stego_sha256),
            ("key", Digest::sha256(b"first"))
        );
        assert!(records[1].id.as_str().starts_with("key.conflict-"), "{records:?}");
        assert_eq!(Record { id: lost.id.clone(), ..records[1].clone() }, lost);
        let change = events.recv().await.unwrap().event.change;
        assert!(matches!(change, EventKind::RecordConflict { .. }), "{change:?}");
        assert_eq!(two.metrics.journal_conflicts_total.get(), 1);
        assert_eq!(one.metrics.journal_conflicts_total.get(), 0);
    }

    #[test]
    fn conflict_ids_are_valid_and_distinct() {
        let long = "x".repeat(RecordId::LENGTH_MAX);
        let ids = [record(&long, "a"), record(&long, "b")].map(|record| conflict_id(&record, 0));
        assert_ne!(ids[0], ids[1]);
        assert_eq!(ids[0].as_str().len(), RecordId::LENGTH_MAX);
        assert_ne!(ids[0], conflict_id(&record(&long, "a"), 1));
    }

    /// One operation of the property test.
    #[derive(Debug, Clone)]
    enum Op {
        Append {
            node: usize,
            id: u8,
            content: u8,
        },
        /// Another node commits a record through a quorum.
        Commit {
            id: u8,
            content: u8,
        },
        Drain {
            node: usize,
            faults: Vec<PutFault>,
        },
        Crash {
            node: usize,
        },
    }

    fn ops() -> impl Strategy<Value = Vec<Op>> {
        let fault = prop::sample::select(vec![
            PutFault::None,
            PutFault::RequestLost,
            PutFault::ResponseLost,
        ]);
        let op = prop_oneof![
            4 => (0..2_usize, 0..12_u8, 0..2_u8)
                .prop_map(|(node, id, content)| Op::Append { node, id, content }),
            1 => (0..12_u8, 0..2_u8).prop_map(|(id, content)| Op::Commit { id, content }),
            1 => (0..2_usize, prop::collection::vec(fault, 0..6))
                .prop_map(|(node, faults)| Op::Drain { node, faults }),
            1 => (0..2_usize).prop_map(|node| Op::Crash { node }),
        ];
        prop::collection::vec(op, 1..40)
    }

    /// Every acknowledged record, keyed by id and content.
    type AckedRecords = BTreeMap<(String, Digest), Record>;

    async fn run_ops(ops: Vec<Op>) -> (AckedRecords, Arc<FakeCluster>, [TestNode; 2]) {
        let cluster = Arc::new(FakeCluster::default());
        let mut nodes = ["n1", "n2"].map(|name| TestNode::new(name, &cluster));
        let mut acked = AckedRecords::new();
        let mut ack = |record: Record| {
            acked.entry((record.id.to_string(), record.stego_sha256)).or_insert(record);
        };
        for op in ops {
            match op {
                Op::Append { node, id, content } => {
                    ack(nodes[node].append(&format!("r{id}"), &content.to_string()).await.record);
                }
                Op::Commit { id, content } => {
                    ack(cluster.commit(record(&format!("r{id}"), &content.to_string())));
                }
                Op::Drain { node, faults } => {
                    *cluster.faults.lock().unwrap() = faults;
                    // The drain may fail here. Only the final state matters.
                    let _ = nodes[node].drain().drain_batch().await;
                    cluster.faults.lock().unwrap().clear();
                }
                Op::Crash { node } => nodes[node].crash(),
            }
        }
        for node in &nodes {
            while node.journal.size().records > 0 {
                node.drain().drain_batch().await.unwrap();
            }
        }
        (acked, cluster, nodes)
    }

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!(64))]

        /// The ledger holds each acknowledged record once and unchanged. If another record already
        /// has that id, the ledger holds the record under a new id made from the old one.
        #[test]
        fn ledger_converges_to_all_acknowledged_records(ops in ops()) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let (acked, cluster, _nodes) = runtime.block_on(run_ops(ops));
            let stored = cluster.records();
            prop_assert_eq!(stored.len(), acked.len(), "{:#?} {:#?}", stored, acked);
            for acknowledged in acked.values() {
                let own_or_other = |stored: &&Record| {
                    stored.is_same_embed(acknowledged) || stored.id == conflict_id(acknowledged, 0)
                };
                let found: Vec<_> = stored.iter().filter(own_or_other).collect();
                prop_assert_eq!(found.len(), 1);
                prop_assert_eq!(found[0].stego_sha256, acknowledged.stego_sha256);
            }
        }
    }

    #[tokio::test]
    async fn watermark_key_survives_a_crash_and_a_salvage_and_goes_before_the_records() {
        let cluster = Arc::new(FakeCluster::default());
        let mut node = TestNode::new("n1", &cluster);
        let key = node.journal.create_watermark_key().await.unwrap();
        node.crash();
        assert_eq!(node.journal.create_watermark_key().await.unwrap(), key);
        let repaired = Arc::new(MemoryStore::default());
        crate::solo::salvage(&*node.store, &*repaired).unwrap().1.unwrap();
        assert_eq!(open(&repaired, None).watermark_key(), Some(&key));

        // The fake cluster rejects watermark keys. The key must be committed first, so the record
        // stays in the journal.
        node.append("a", "a").await;
        node.drain().drain_all(&mut 0).await.unwrap_err();
        assert_eq!(node.journal.size().records, 1);
    }
}
