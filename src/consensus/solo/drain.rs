//! Moves journal entries to the ledger, under the same ids. An entry is deleted only after this
//! node has found it in its own copy of the ledger, if it has a current one. Begin with
//! [`Drain::run`].
//!
//! Every step may be repeated. After a crash or a lost quorum, the drain starts again with the
//! entries that are left in the journal, and the ledger never adds a record twice.
//!
//! The ledger may already hold another record under an entry's id. This happens if a client used
//! one `Idempotency-Key` for two embeds, one on each side of a partition. Both were acknowledged,
//! and records are immutable. So the record that is first in the ledger keeps the id, and the other
//! gets an id made from its old id and its content. Every node's ledger then has both, and each
//! picture is found by its digest.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::Solo;
use super::journal::{Journal, JournalError};
use crate::auth::MarkKey;
use crate::consensus::ledger::query::Ledger;
use crate::host::rt::RaftRt;
use crate::host::store::StoreError;
use crate::ident::{RecordId, Term};
use crate::observe::events::{Change, Events};
use crate::observe::metrics::Metrics;
use crate::record::{Digest, Record};

/// How many entries are moved before they are deleted from the journal together.
const BATCH: usize = 256;
/// How many entries are sent to the ledger at once. They share its fsyncs.
const AT_ONCE: usize = 32;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many ids are tried for an entry whose own id is taken. They can all be taken only if
/// somebody did that on purpose.
const CONFLICT_IDS_MAX: u32 = 16;
const CONFLICT_MARK: &str = ".conflict-";
const CONFLICT_HEX: usize = 16;

/// Why the ledger did not acknowledge a record. The record may have been committed anyway.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct SinkError(pub String);

/// The future that a call of [`Sink`] returns.
pub type SinkFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SinkError>> + Send + 'a>>;

/// Access to the ledger.
pub trait Sink: Send + Sync + 'static {
    /// Commits `record` unless its id exists already. Returns the record that the ledger holds
    /// under this id.
    fn put(&self, record: Record) -> SinkFuture<'_, Record>;

    /// Commits a watermark key, unless the ledger has it already.
    fn add_mark_key(&self, key: MarkKey) -> SinkFuture<'_, ()>;

    /// Waits until this node's copy of the ledger has everything that was committed before the
    /// call.
    fn settle(&self) -> SinkFuture<'_, ()>;

    /// Returns this node's copy of the ledger; `None` if the copy is not kept up to date.
    fn ledger(&self) -> Option<Ledger>;
}

/// Why some entries are still in the journal.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the ledger acknowledged {id} but does not have it; the journal keeps it")]
    Missing { id: RecordId },
}

/// Moves journal entries to the ledger, as the module docs describe.
pub struct Drain {
    pub journal: Journal,
    pub sink: Arc<dyn Sink>,
    pub solo: Solo,
    pub rt: RaftRt,
    pub events: Events,
    pub metrics: Arc<Metrics>,
}

/// An entry that the ledger has.
struct Moved {
    id: RecordId,
    /// The record as the ledger should hold it.
    record: Record,
}

impl Drain {
    /// Empties the journal whenever it has entries and the node does not serve alone. Runs until
    /// the node stops.
    ///
    /// # Cancel safety
    /// Safe: every step may be repeated.
    pub async fn run(self) {
        let mut sizes = self.journal.sizes();
        let mut drained = 0_u64;
        let mut complained = false;
        loop {
            self.solo.is(false).await;
            if sizes.wait_for(|size| size.records > 0).await.is_err() {
                return;
            }
            let emptied = tokio::select! {
                // Entries in flight may still be committed. They also stay in the journal, and are
                // sent again later.
                () = self.solo.is(true) => continue,
                emptied = self.empty(&mut drained) => emptied,
            };
            match emptied {
                Ok(()) => complained = false,
                Err(error) => {
                    if !std::mem::replace(&mut complained, true) {
                        let records = self.journal.size().records;
                        tracing::warn!(cause = %error, records, "the journal waits for a quorum");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Moves all entries to the ledger. `drained` counts the moved entries, also over several
    /// failed calls, and is set to 0 when the journal is empty.
    ///
    /// # Errors
    /// The ledger did not accept an entry, or the disk failed.
    ///
    /// # Cancel safety
    /// Safe: every step may be repeated.
    pub async fn empty(&self, drained: &mut u64) -> Result<(), DrainError> {
        while self.journal.size().records > 0 {
            *drained += self.batch().await?;
        }
        let records = std::mem::take(drained);
        if records > 0 {
            tracing::info!(
                records,
                "the ledger now has all records that this node acknowledged alone"
            );
            let node = self.events.reporter().clone();
            self.events.emit(Term(0), Change::JournalDrained { node, records });
        }
        Ok(())
    }

    /// Moves up to [`BATCH`] entries and returns how many it moved.
    async fn batch(&self) -> Result<u64, DrainError> {
        // Check for a quorum first. Without one, every entry would wait for its own timeout.
        self.sink.settle().await?;
        let records = self.journal.page(None, BATCH);
        self.journal.commit_mark_key(|key| self.sink.add_mark_key(key)).await?;
        let moved: Vec<Moved> = stream::iter(records)
            .map(|record| self.enter(record))
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;
        // A commit is acknowledged before this node has applied it. Wait for that, so that readers
        // find an entry in the ledger before it disappears from the journal.
        self.sink.settle().await?;
        let moved = match self.sink.ledger() {
            Some(ledger) => self.rt.blocking(move || checked(&ledger, moved)).await?,
            None => moved,
        };
        let count = moved.len() as u64;
        self.journal.remove(moved.into_iter().map(|moved| moved.id).collect()).await?;
        self.metrics.journal_drained_total.inc_by(count);
        Ok(count)
    }

    async fn enter(&self, record: Record) -> Result<Moved, DrainError> {
        let id = record.id.clone();
        #[cfg(sim)]
        let record = renamed(record);
        let held = self.sink.put(record.clone()).await?;
        if held.same_embed(&record) {
            return Ok(Moved { id, record });
        }
        for attempt in 0..CONFLICT_IDS_MAX {
            let other = Record { id: conflict_id(&record, attempt), ..record.clone() };
            if self.sink.put(other.clone()).await?.same_embed(&other) {
                tracing::error!(
                    record = %id, kept_as = %other.id,
                    "two embeds were acknowledged under the same id; this one gets a new id"
                );
                self.metrics.journal_conflicts_total.inc();
                let node = self.events.reporter().clone();
                let change =
                    Change::RecordConflict { node, id: id.clone(), kept_as: other.id.clone() };
                self.events.emit(Term(0), change);
                return Ok(Moved { id, record: other });
            }
        }
        let reason = format!("{id} and {CONFLICT_IDS_MAX} ids made of it belong to other embeds");
        Err(SinkError(reason).into())
    }
}

/// Returns the record, but under a new id if the simulation has planted this bug.
#[cfg(sim)]
fn renamed(record: Record) -> Record {
    use crate::sim::mutation::{self, Bug};
    if !mutation::is(Bug::DrainUnderNewIds) {
        return record;
    }
    Record { id: crate::clock::fresh_uuid().into(), ..record }
}

/// Returns `moved` if the ledger holds all of these records.
fn checked(ledger: &Ledger, moved: Vec<Moved>) -> Result<Vec<Moved>, DrainError> {
    for Moved { id, record } in &moved {
        if !ledger.get(&record.id)?.is_some_and(|held| held.same_embed(record)) {
            return Err(DrainError::Missing { id: id.clone() });
        }
    }
    Ok(moved)
}

/// Returns the id for a record whose own id is taken. Every node makes the same id for the same
/// record and `attempt`.
fn conflict_id(record: &Record, attempt: u32) -> RecordId {
    let Record { id, cover_sha256, stego_sha256, .. } = record;
    let hash = Digest::of(format!("{id} {cover_sha256} {stego_sha256} {attempt}").as_bytes());
    let room = RecordId::LENGTH_MAX - CONFLICT_MARK.len() - CONFLICT_HEX;
    // Ids are ASCII, so they can be cut at any byte.
    let base = &id.as_str()[..id.as_str().len().min(room)];
    let hex = &hash.to_string()[..CONFLICT_HEX];
    format!("{base}{CONFLICT_MARK}{hex}").parse().expect("a short enough id with ASCII added")
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    //! Tests of journal, known records and drain, with stores in memory. Acknowledged records must
    //! survive a crash and reach the ledger once, whatever fails on the way.

    use std::collections::BTreeMap;
    use std::sync::Mutex;

    use proptest::prelude::*;

    use super::super::{KnownRecords, Size, Submitted};
    use super::*;
    use crate::consensus::ledger::apply::tests::record;
    use crate::consensus::ledger::apply::{Applier, LedgerState};
    use crate::consensus::ledger::{Command, Outcome};
    use crate::host::store::{self, LogWriter, MemoryStore, Store};
    use crate::record::{Durability, Method};

    /// How a put fails.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Fault {
        None,
        /// The record never reaches the leader.
        Before,
        /// The record is committed, but the answer is lost.
        After,
        /// The record is acknowledged but not committed. This must never happen. Even if it does,
        /// no record may be lost.
        Lie,
    }

    /// A cluster's ledger. Putting a record into it can fail.
    #[derive(Default)]
    struct Cluster {
        store: Arc<MemoryStore>,
        writing: Mutex<()>,
        /// The faults of the next puts, in reverse order.
        faults: Mutex<Vec<Fault>>,
    }

    impl Cluster {
        fn commit(&self, record: Record) -> Record {
            let _writing = self.writing.lock().unwrap();
            let mut applier = Applier::new(&*self.store, LedgerState::load(&*self.store).unwrap());
            let outcome = applier.apply(Command::Put { record }).unwrap();
            self.store.write(applier.finish().unwrap().0, store::Durability::Synced).unwrap();
            match outcome {
                Outcome::Put { record, .. } => record,
                other => panic!("{other:?}"),
            }
        }

        fn records(&self) -> Vec<Record> {
            Ledger::new(self.store.clone()).page(None, 10_000).unwrap().0
        }
    }

    impl Sink for Cluster {
        fn put(&self, record: Record) -> SinkFuture<'_, Record> {
            Box::pin(async move {
                let fault = self.faults.lock().unwrap().pop().unwrap_or(Fault::None);
                let lost = || SinkError("no quorum".into());
                match fault {
                    Fault::None => Ok(self.commit(record)),
                    Fault::Before => Err(lost()),
                    Fault::After => {
                        self.commit(record);
                        Err(lost())
                    }
                    Fault::Lie => Ok(record),
                }
            })
        }

        fn add_mark_key(&self, _key: crate::auth::MarkKey) -> SinkFuture<'_, ()> {
            Box::pin(async { Err(SinkError("this ledger refuses keys".into())) })
        }

        fn settle(&self) -> SinkFuture<'_, ()> {
            Box::pin(async { Ok(()) })
        }

        fn ledger(&self) -> Option<Ledger> {
            Some(Ledger::new(self.store.clone()))
        }
    }

    /// A node with its own disk.
    struct Node {
        store: Arc<MemoryStore>,
        journal: Journal,
        cluster: Arc<Cluster>,
        solo: Solo,
        events: Events,
        metrics: Arc<Metrics>,
    }

    fn open(store: &Arc<MemoryStore>, room: Option<Size>) -> Journal {
        let (rt, metrics) = (RaftRt::new(tokio::runtime::Handle::current()), Arc::default());
        let writer = LogWriter::start(store.clone(), Arc::clone(&metrics)).unwrap();
        match room {
            Some(room) => Journal::with_room(store.clone(), writer, rt, metrics, room).unwrap(),
            None => Journal::open(store.clone(), writer, rt, metrics).unwrap(),
        }
    }

    impl Node {
        fn new(name: &str, cluster: &Arc<Cluster>) -> Self {
            let store = Arc::new(MemoryStore::default());
            let metrics = Arc::new(Metrics::new());
            let journal = open(&store, None);
            let (cluster, solo) = (Arc::clone(cluster), Solo::default());
            Self {
                store,
                journal,
                cluster,
                solo,
                events: Events::new(name.parse().unwrap()),
                metrics,
            }
        }

        /// Simulates a power cut and a restart.
        fn crash(&mut self) {
            self.store.crash();
            self.journal = open(&self.store, None);
        }

        fn drain(&self) -> Drain {
            Drain {
                journal: self.journal.clone(),
                sink: self.cluster.clone(),
                solo: self.solo.clone(),
                rt: RaftRt::new(tokio::runtime::Handle::current()),
                events: self.events.clone(),
                metrics: Arc::clone(&self.metrics),
            }
        }

        async fn enter(&self, id: &str, content: &str) -> Submitted {
            self.journal.enter(record(id, content)).await.unwrap()
        }
    }

    #[tokio::test]
    async fn of_many_at_once_under_one_id_one_is_entered_and_all_are_told_of_it() {
        let cluster = Arc::new(Cluster::default());
        let mut node = Node::new("n1", &cluster);
        let contents: Vec<String> = (0..50).map(|number| format!("{}", number % 7)).collect();
        let entering = contents.iter().map(|content| node.enter("same", content));
        let entered = futures_util::future::join_all(entering).await;
        assert!(entered.iter().all(|one| one.record == entered[0].record));
        assert_eq!(entered.iter().filter(|one| !one.replayed).count(), 1);
        assert_eq!(entered[0].record.durability, Durability::Local);
        assert!(entered.iter().all(|one| one.durability == Durability::Local));
        assert_eq!(node.journal.size().records, 1);
        let before = node.journal.size();
        node.crash();
        assert_eq!(node.journal.size(), before, "counted again from the disk");
        assert_eq!(node.journal.page(None, 10), [entered[0].record.clone()]);
    }

    #[tokio::test]
    async fn what_the_own_copy_of_the_ledger_has_is_not_journalled() {
        let cluster = Arc::new(Cluster::default());
        let node = Node::new("n1", &cluster);
        let known = record("known", "x");
        let mut applier = Applier::new(&*node.store, LedgerState::default());
        applier.apply(Command::Put { record: known.clone() }).unwrap();
        node.store.write(applier.finish().unwrap().0, store::Durability::Synced).unwrap();
        let entered = node.enter("known", "y").await;
        let durability = Durability::Quorum;
        assert_eq!(entered, Submitted { record: known, replayed: true, durability });
        assert_eq!(node.journal.size(), Size::default());
    }

    #[tokio::test]
    async fn a_full_journal_refuses_and_takes_again_when_there_is_room() {
        let store = Arc::new(MemoryStore::default());
        let room = Size { records: 2, bytes: 1 << 20 };
        let journal = open(&store, Some(room));
        for id in ["a", "b"] {
            journal.enter(record(id, id)).await.unwrap();
        }
        let refused = journal.enter(record("c", "c")).await;
        assert!(matches!(refused, Err(JournalError::Full { records: 2, .. })), "{refused:?}");
        let again = journal.enter(record("a", "a")).await.unwrap();
        assert!(again.replayed, "a full journal still finds its entries");
        journal
            .remove(vec!["a".parse().unwrap(), "never there".replace(' ', "").parse().unwrap()])
            .await
            .unwrap();
        assert_eq!(journal.size().records, 1);
        journal.enter(record("c", "c")).await.unwrap();
        let narrow = Size { records: 100, bytes: journal.size().bytes };
        let journal = open(&store, Some(narrow));
        let refused = journal.enter(record("d", "d")).await;
        assert!(matches!(refused, Err(JournalError::Full { .. })), "{refused:?}");
    }

    #[tokio::test]
    async fn the_books_show_ledger_and_journal_as_one() {
        let cluster = Arc::new(Cluster::default());
        let node = Node::new("n1", &cluster);
        for id in ["b", "d", "f"] {
            cluster.commit(record(id, id));
        }
        for id in ["a", "c", "d", "e"] {
            node.enter(id, "alone").await;
        }
        let books =
            KnownRecords::new(Ledger::new(cluster.store.clone()), Some(node.journal.clone()));
        let mut after = None;
        let mut ids = Vec::new();
        loop {
            let (page, total) = books.page(after.as_ref(), 2).unwrap();
            assert_eq!(total, 6);
            let Some(last) = page.last() else { break };
            after = Some(last.id.clone());
            ids.extend(page.iter().map(|record| record.id.to_string()));
        }
        assert_eq!(ids, ["a", "b", "c", "d", "e", "f"]);
        let get = |id: &str| books.get(&id.parse().unwrap()).unwrap();
        assert_eq!(get("d"), Some(record("d", "d")), "the ledger's record counts");
        assert_eq!(get("c").unwrap().durability, Durability::Local);
        assert_eq!(get("z"), None);
        let found = books.by_stego_digest(&Digest::of(b"alone")).unwrap().unwrap();
        assert_eq!(found.id.as_str(), "a");
        assert_eq!(books.by_stego_digest(&Digest::of(b"f")).unwrap().unwrap().id.as_str(), "f");
        // A record without a picture is not found by the digest of no data.
        let bare = Record { method: Method::None, ..record("g", "") };
        node.journal.enter(bare).await.unwrap();
        assert_eq!(books.by_stego_digest(&Digest::of(b"")).unwrap(), None);
    }

    #[tokio::test]
    async fn the_drain_waits_for_the_end_of_solo_and_keeps_ids_and_contents() {
        let cluster = Arc::new(Cluster::default());
        let node = Node::new("n1", &cluster);
        node.solo.set(true);
        let mut events = node.events.subscribe(0).1;
        let draining = tokio::task::JoinSet::from_iter([node.drain().run()]);
        let mut entered = Vec::new();
        for number in 0..600 {
            entered.push(node.enter(&format!("r{number:03}"), &format!("{number}")).await.record);
        }
        assert_eq!(cluster.records(), []);
        // The drain repeats a failed put.
        *cluster.faults.lock().unwrap() = vec![Fault::Before, Fault::After];
        node.solo.set(false);
        let mut sizes = node.journal.sizes();
        sizes.wait_for(|size| size.records == 0).await.unwrap();
        assert_eq!(cluster.records(), entered);
        let told = events.recv().await.unwrap().event.change;
        assert!(matches!(told, Change::JournalDrained { records: 600, .. }), "{told:?}");
        drop(draining);
    }

    #[tokio::test]
    async fn an_entry_that_the_ledger_does_not_hold_is_kept() {
        let cluster = Arc::new(Cluster::default());
        let node = Node::new("n1", &cluster);
        node.enter("a", "a").await;
        *cluster.faults.lock().unwrap() = vec![Fault::Lie];
        let failed = node.drain().batch().await;
        assert!(matches!(failed, Err(DrainError::Missing { .. })), "{failed:?}");
        assert_eq!(node.journal.size().records, 1);
        assert_eq!(node.drain().batch().await.unwrap(), 1);
        assert_eq!(cluster.records().len(), 1);
    }

    #[tokio::test]
    async fn of_two_embeds_under_one_id_both_are_kept_and_the_second_is_told_of() {
        let cluster = Arc::new(Cluster::default());
        let (one, two) = (Node::new("n1", &cluster), Node::new("n2", &cluster));
        one.enter("key", "first").await;
        let lost = two.enter("key", "second").await.record;
        let mut events = two.events.subscribe(0).1;
        one.drain().batch().await.unwrap();
        two.drain().batch().await.unwrap();
        let records = cluster.records();
        assert_eq!(records.len(), 2, "{records:?}");
        assert_eq!(
            (records[0].id.as_str(), records[0].stego_sha256),
            ("key", Digest::of(b"first"))
        );
        assert!(records[1].id.as_str().starts_with("key.conflict-"), "{records:?}");
        assert_eq!(Record { id: lost.id.clone(), ..records[1].clone() }, lost);
        let Change::RecordConflict { kept_as, .. } = events.recv().await.unwrap().event.change
        else {
            panic!("another event");
        };
        assert_eq!(kept_as, records[1].id);
        assert_eq!(two.metrics.journal_conflicts_total.get(), 1);
        assert_eq!(one.metrics.journal_conflicts_total.get(), 0);
    }

    #[test]
    fn the_id_of_a_conflict_is_an_id_and_its_own() {
        let long = "x".repeat(RecordId::LENGTH_MAX);
        let ids = [record(&long, "a"), record(&long, "b")].map(|record| conflict_id(&record, 0));
        assert_ne!(ids[0], ids[1]);
        assert_eq!(ids[0].as_str().len(), RecordId::LENGTH_MAX);
        assert_ne!(ids[0], conflict_id(&record(&long, "a"), 1));
    }

    /// An event in the life of nodes that serve alone and later reach the cluster again.
    #[derive(Debug, Clone)]
    enum Step {
        Enter {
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
            faults: Vec<Fault>,
        },
        Crash {
            node: usize,
        },
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let fault = prop::sample::select(vec![Fault::None, Fault::Before, Fault::After]);
        let step = prop_oneof![
            4 => (0..2_usize, 0..12_u8, 0..2_u8)
                .prop_map(|(node, id, content)| Step::Enter { node, id, content }),
            1 => (0..12_u8, 0..2_u8).prop_map(|(id, content)| Step::Commit { id, content }),
            1 => (0..2_usize, prop::collection::vec(fault, 0..6))
                .prop_map(|(node, faults)| Step::Drain { node, faults }),
            1 => (0..2_usize).prop_map(|node| Step::Crash { node }),
        ];
        prop::collection::vec(step, 1..40)
    }

    /// Every acknowledged record, keyed by id and content.
    type Acknowledged = BTreeMap<(String, Digest), Record>;

    async fn play(steps: Vec<Step>) -> (Acknowledged, Arc<Cluster>, [Node; 2]) {
        let cluster = Arc::new(Cluster::default());
        let mut nodes = ["n1", "n2"].map(|name| Node::new(name, &cluster));
        let mut told = Acknowledged::new();
        let mut tell = |record: Record| {
            told.entry((record.id.to_string(), record.stego_sha256)).or_insert(record);
        };
        for step in steps {
            match step {
                Step::Enter { node, id, content } => {
                    tell(nodes[node].enter(&format!("r{id}"), &content.to_string()).await.record);
                }
                Step::Commit { id, content } => {
                    tell(cluster.commit(record(&format!("r{id}"), &content.to_string())));
                }
                Step::Drain { node, faults } => {
                    *cluster.faults.lock().unwrap() = faults;
                    // The drain may fail here. Only the final state matters.
                    let _ = nodes[node].drain().batch().await;
                    cluster.faults.lock().unwrap().clear();
                }
                Step::Crash { node } => nodes[node].crash(),
            }
        }
        for node in &nodes {
            while node.journal.size().records > 0 {
                node.drain().batch().await.unwrap();
            }
        }
        (told, cluster, nodes)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// The ledger holds each acknowledged record once and unchanged. If another record already
        /// has that id, the ledger holds the record under a new id made from the old one.
        #[test]
        fn the_ledger_ends_as_the_union_of_what_was_acknowledged(steps in steps()) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let (told, cluster, _nodes) = runtime.block_on(play(steps));
            let held = cluster.records();
            prop_assert_eq!(held.len(), told.len(), "{:#?} {:#?}", held, told);
            for acknowledged in told.values() {
                let own_or_other = |held: &&Record| {
                    held.same_embed(acknowledged) || held.id == conflict_id(acknowledged, 0)
                };
                let found: Vec<_> = held.iter().filter(own_or_other).collect();
                prop_assert_eq!(found.len(), 1);
                prop_assert_eq!(found[0].stego_sha256, acknowledged.stego_sha256);
            }
        }
    }

    #[tokio::test]
    async fn watermark_key_survives_a_crash_and_a_salvage_and_goes_before_the_records() {
        let cluster = Arc::new(Cluster::default());
        let mut node = Node::new("n1", &cluster);
        let key = node.journal.create_mark_key().await.unwrap();
        node.crash();
        assert_eq!(node.journal.create_mark_key().await.unwrap(), key);
        let repaired = Arc::new(MemoryStore::default());
        crate::consensus::solo::salvage(&*node.store, &*repaired).unwrap().1.unwrap();
        assert_eq!(open(&repaired, None).mark_key(), Some(&key));

        // This ledger refuses keys, so the record must stay in the journal.
        node.enter("a", "a").await;
        node.drain().empty(&mut 0).await.unwrap_err();
        assert_eq!(node.journal.size().records, 1);
    }
}
