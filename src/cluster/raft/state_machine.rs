//! openraft's state machine: applies commands to the ledger, and sends or installs a whole ledger
//! as a snapshot. Begin with [`StateMachine`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::rt::RaftRt;
use tokio::sync::{mpsc, oneshot, watch};

use super::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use super::view::members_of;
use crate::ledger::apply::Applier;
use crate::ledger::chain::ChainHead;
use crate::ledger::export::{Importer, StagedLedger, discard, export};
use crate::ledger::membership::MembershipTable;
use crate::ledger::query::Ledger;
use crate::ledger::state::LedgerState;
use crate::ledger::{Outcome, RestoreStatus};
use crate::observe::metrics::Metrics;
use crate::store::{Batch, Column, Reader, Store, StoreError, WriteDurability, load};
use crate::view::publish;

const POSITION_KEY: &[u8] = b"raft/applied";

/// The maximum number of commands that are applied in one batch.
const APPLY_MAX: usize = 1024;

/// How many chunks of a snapshot may wait in memory; each has about 256 KiB.
const CHUNKS_MAX: usize = 4;

/// A snapshot transfer fails after this long without a sent chunk or a received keepalive. The
/// receiver also abandons it after this long without a chunk, if another snapshot has arrived.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Tracks when an outgoing snapshot last made progress. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SnapshotActivity(Arc<Mutex<Option<Instant>>>);

impl SnapshotActivity {
    pub(super) fn touch(&self) {
        *self.0.lock() = Some(clock::now());
    }

    /// Returns true if an outgoing snapshot made progress within [`IDLE_TIMEOUT`].
    pub fn is_active(&self) -> bool {
        let last = *self.0.lock();
        last.is_some_and(|last| last.elapsed() < IDLE_TIMEOUT)
    }
}

/// The last log entry that was applied to the ledger, and the membership at that point. Written in
/// the same batch as the ledger's changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AppliedState {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl AppliedState {
    /// Loads the state, or the default for an empty store. Fails if it is unreadable or corrupt.
    pub fn load(reader: &dyn Reader) -> Result<Self, StoreError> {
        Ok(load(reader, Column::Meta, POSITION_KEY, "the applied position")?.unwrap_or_default())
    }

    fn into_meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership }
    }

    /// Adds the state to `batch`. Fails only if it cannot be serialized.
    pub fn save(&self, batch: &mut Batch) -> Result<(), StoreError> {
        batch.put_json(Column::Meta, POSITION_KEY, "the applied position", self)
    }
}

/// A piece of a snapshot's stream.
pub type Chunk = Result<Bytes, io::Error>;

/// A snapshot's contents.
#[derive(Debug)]
pub enum SnapshotData {
    /// A point-in-time export of the ledger, read from the store as it is sent.
    Outgoing {
        /// The export, chunk by chunk. Dropping this stops the reader.
        ledger: mpsc::Receiver<Chunk>,
        /// The sender reports its progress here, which defers new snapshots.
        activity: SnapshotActivity,
    },
    /// A received and verified snapshot, staged on disk.
    Received(Box<StagedLedger>),
}

/// Implements openraft's state machine on the ledger. Cheap to clone.
#[derive(Clone)]
pub struct StateMachine {
    rt: RaftRt,
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    activity: SnapshotActivity,
    head: SharedHead,
    pub(super) membership: MembershipCache,
    /// What the last batch wrote to the store, so that the next one need not parse it again.
    position: Option<AppliedState>,
}

/// The cached head of the hash chain, for callers that must not block on the disk.
pub type SharedHead = Arc<Mutex<ChainHead>>;

/// The ledger's membership table and format, for callers that must not block on the disk.
#[derive(Clone, Default)]
pub(super) struct MembershipCache {
    pub table: watch::Sender<Arc<MembershipTable>>,
    pub format: watch::Sender<u32>,
}

impl MembershipCache {
    fn update(&self, state: &LedgerState, position: &AppliedState) {
        let raft_members = members_of(position.membership.membership());
        publish(&self.table, Arc::new(state.table(&raft_members)));
        publish(&self.format, state.version);
    }
}

type ApplyItem = (Entry, Option<ApplyResponder<TypeConfig>>);

impl StateMachine {
    /// Creates the state machine for `store`. It updates `head` after every change.
    pub fn new(rt: RaftRt, store: Arc<dyn Store>, metrics: Arc<Metrics>, head: SharedHead) -> Self {
        let activity = SnapshotActivity::default();
        Self {
            rt,
            store,
            metrics,
            activity,
            head,
            membership: MembershipCache::default(),
            position: None,
        }
    }

    /// Fills the cache of the membership from the store.
    pub(super) async fn load_membership(&self) -> Result<(), StoreError> {
        let store = Arc::clone(&self.store);
        let membership = self.membership.clone();
        let load = move || {
            membership.update(&LedgerState::load(&*store)?, &AppliedState::load(&*store)?);
            Ok(())
        };
        self.rt.blocking(load).await
    }

    fn set_head(&self, head: ChainHead) {
        *self.head.lock() = head;
    }

    async fn apply_batch(&mut self, entries: Vec<ApplyItem>) -> Result<(), StoreError> {
        let store = Arc::clone(&self.store);
        let metrics = Arc::clone(&self.metrics);
        let membership = self.membership.clone();
        let cached = self.position.take();
        let apply = move || -> Result<_, StoreError> {
            let mut position = cached.map_or_else(|| AppliedState::load(&*store), Ok)?;
            let head = apply_entries(&*store, &metrics, &membership, &mut position, entries)?;
            Ok((position, head))
        };
        let (position, head) = self.rt.blocking(apply).await?;
        self.position = Some(position);
        self.set_head(head);
        Ok(())
    }

    fn outgoing(&self, ledger: mpsc::Receiver<Chunk>) -> SnapshotData {
        SnapshotData::Outgoing { ledger, activity: self.activity.clone() }
    }

    /// Returns a point-in-time snapshot whose contents are read lazily. Dropping it stops the
    /// reader.
    async fn snapshot(&self) -> Result<Snapshot<SnapshotData>, StoreError> {
        let store = Arc::clone(&self.store);
        let (meta_sender, meta) = oneshot::channel();
        let (chunk_sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.rt.clone();
        self.rt.spawn("snapshot", async move {
            rt.produce(chunk_sender, move |emit| read_snapshot(&*store, meta_sender, emit)).await;
        });
        let meta = meta
            .await
            .unwrap_or_else(|_| Err(StoreError::Io("the snapshot's reader stopped".into())))?;
        Ok(Snapshot { meta, snapshot: self.outgoing(chunks) })
    }
}

fn read_snapshot(
    store: &dyn Store,
    meta: oneshot::Sender<Result<SnapshotMeta, StoreError>>,
    emit: &mut dyn FnMut(Chunk) -> bool,
) {
    let mut meta = Some(meta);
    let result = store.view(&mut |view| {
        let position = AppliedState::load(view)?;
        if let Some(meta) = meta.take()
            && meta.send(Ok(position.into_meta())).is_err()
        {
            return Ok(());
        }
        export(view, &mut |chunk| emit(Ok(chunk.into())))
    });
    if let Err(error) = result {
        match meta.take() {
            Some(meta) => drop(meta.send(Err(error))),
            None => drop(emit(Err(error.into()))),
        }
    }
}

fn apply_entries(
    store: &dyn Store,
    metrics: &Metrics,
    cache: &MembershipCache,
    position: &mut AppliedState,
    entries: Vec<ApplyItem>,
) -> Result<ChainHead, StoreError> {
    let before = LedgerState::load(store)?;
    let records_before = before.head.records;
    let mut applier = Applier::new(store, before);
    let mut responses = Vec::with_capacity(entries.len());
    let mut records = 0;
    let mut has_changed_members = false;
    for (entry, responder) in entries {
        let log_id = entry.log_id();
        assert!(
            position.applied.is_none_or(|applied| applied.index() < log_id.index()),
            "entries are applied once, and in order"
        );
        if let Some(membership) = entry.get_membership() {
            position.membership = StoredMembership::new(Some(log_id), membership);
            has_changed_members = true;
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => applier.apply(command)?,
            EntryPayload::Blank | EntryPayload::Membership(_) => Outcome::Empty,
        };
        match &outcome {
            Outcome::Put { record, replayed: false } if record.test_run.is_some() => {
                metrics.test_records.inc()
            }
            Outcome::Put { replayed: false, .. }
            | Outcome::Restored { status: RestoreStatus::Added, .. } => records += 1,
            Outcome::TestRunEnded { records } => metrics.test_records.sub(*records as i64),
            Outcome::Membership => has_changed_members = true,
            _ => {}
        }
        position.applied = Some(log_id);
        #[cfg(feature = "simulation")]
        if responder.is_some() {
            let record = match &outcome {
                Outcome::Put { record, .. } => Some(record.id.clone()),
                _ => None,
            };
            stegcluster_platform::sim::hooks::acknowledged(
                log_id.leader_id.term,
                log_id.index(),
                record,
            );
        }
        responses.extend(responder.map(|responder| (responder, outcome)));
    }
    let (mut batch, state) = applier.finish()?;
    assert!(
        (records_before..=records_before + records).contains(&state.head.records),
        "the ledger never shrinks, and gains only records that are reported as new"
    );
    position.save(&mut batch)?;
    if has_changed_members {
        cache.update(&state, position);
    }
    // Respond first: the write below may queue behind the log's fsync. This is safe, because the
    // entries are durable on a quorum and are applied again after a crash. Linearizable reads wait
    // for the applied index, which advances only after this function returns.
    for (responder, outcome) in responses {
        responder.send(outcome);
    }
    store.write(batch, WriteDurability::Buffered)?;
    metrics.ledger_records_total.inc_by(records);
    Ok(state.head)
}

/// Sets the gauge of test records from the store. Applying entries then keeps it up to date.
pub(super) fn count_test_records(
    store: Arc<dyn Store>,
    metrics: &Metrics,
) -> Result<(), StoreError> {
    let records: u64 = Ledger::new(store).test_runs()?.values().sum();
    metrics.test_records.set(records as i64);
    Ok(())
}

/// Stages a streamed snapshot in the store, without replacing the current ledger.
///
/// # Errors
/// The stream broke or is corrupt, or the disk failed. The current ledger is untouched.
pub fn receive(
    store: &Arc<dyn Store>,
    next: &mut dyn FnMut() -> Option<Chunk>,
) -> Result<StagedLedger, StoreError> {
    let mut importer = Importer::new(Arc::clone(store))?;
    let generation = importer.generation();
    let import = move || {
        while let Some(chunk) = next() {
            let chunk = chunk.map_err(|error| StoreError::corrupt("a snapshot's stream", error))?;
            importer.push(&chunk)?;
        }
        importer.finish()
    };
    import().or_else(|error| {
        discard(&**store, generation)?;
        Err(error)
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let store = Arc::clone(&self.store);
        let position = self.rt.blocking(move || AppliedState::load(&*store)).await?;
        Ok((position.applied, position.membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        while let Some(entry) = entries.next().await {
            batch.push(entry?);
            if batch.len() == APPLY_MAX {
                self.apply_batch(std::mem::take(&mut batch)).await?;
            }
        }
        if !batch.is_empty() {
            self.apply_batch(batch).await?;
        }
        Ok(())
    }

    /// Defers building a snapshot while one is being sent, unless `force` is set. After a new
    /// snapshot, openraft purges log entries that the receiving follower may still need.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self> {
        if self.activity.is_active() && !force {
            return None;
        }
        Some(self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        self.position = None;
        let store = Arc::clone(&self.store);
        let position =
            AppliedState { applied: meta.last_log_id, membership: meta.last_membership.clone() };
        let imported = match snapshot {
            SnapshotData::Received(imported) => *imported,
            SnapshotData::Outgoing { ledger, .. } => {
                let store = Arc::clone(&store);
                self.rt.consume(ledger, move |next| receive(&store, next)).await?
            }
        };
        let head = imported.head();
        let metrics = Arc::clone(&self.metrics);
        let install = move || -> Result<(), StoreError> {
            let mut batch = imported.install(&*store)?;
            position.save(&mut batch)?;
            store.write(batch, WriteDurability::Synced)?;
            count_test_records(store, &metrics)
        };
        self.rt.blocking(install).await?;
        self.load_membership().await?;
        self.set_head(head);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotData>>, io::Error> {
        // No snapshot has to be built first: the ledger on disk can be sent at any time.
        let snapshot = self.snapshot().await?;
        if snapshot.meta.last_log_id.is_none() {
            return Ok(None);
        }
        Ok(Some(snapshot))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    /// Returns only the snapshot's metadata. openraft calls `get_current_snapshot` for the
    /// contents.
    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotData>, io::Error> {
        let store = Arc::clone(&self.store);
        let position = self.rt.blocking(move || AppliedState::load(&*store)).await?;
        let (_, empty) = mpsc::channel(1);
        Ok(Snapshot { meta: position.into_meta(), snapshot: self.outgoing(empty) })
    }
}
