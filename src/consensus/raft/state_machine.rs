//! openraft's state machine: applies commands to the ledger, and sends or installs a whole ledger
//! as a snapshot. Begin with [`StateMachine`].

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::clock::{self, Instant};
use crate::consensus::ledger::Outcome;
use crate::consensus::ledger::apply::{Applier, LedgerState};
use crate::consensus::ledger::chain::Head;
use crate::consensus::ledger::export::{Imported, Importer, discard, export};
use crate::host::rt::RaftRt;
use crate::host::store::{Batch, Column, Durability, Reader, Store, StoreError, load};
use crate::observe::metrics::Metrics;

const POSITION_KEY: &[u8] = b"raft/applied";

/// The maximum number of commands that are applied in one batch.
const APPLY_MAX: usize = 1024;

/// How many chunks of a snapshot may wait in memory; each has about 256 KiB.
const CHUNKS_MAX: usize = 4;

/// Sending a ledger fails after this time without progress: no byte was sent, and the member did
/// not report.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(5);

/// Whether this node is sending a ledger to anyone. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Sending(Arc<Mutex<Option<Instant>>>);

impl Sending {
    pub(super) fn moved(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock::now());
    }

    /// Returns true if the sending of a ledger made progress within the last [`IDLE_MAX`].
    pub fn is_on(&self) -> bool {
        let moved = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        moved.is_some_and(|moved| moved.elapsed() < IDLE_MAX)
    }
}

/// The last log entry that was applied to the ledger, and the membership at that point. Written in
/// the same batch as the ledger's changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Position {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl Position {
    pub fn load(reader: &dyn Reader) -> Result<Self, StoreError> {
        Ok(load(reader, Column::Meta, POSITION_KEY, "the applied position")?.unwrap_or_default())
    }

    fn into_meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership }
    }

    pub fn save(&self, batch: &mut Batch) -> Result<(), StoreError> {
        batch.put_json(Column::Meta, POSITION_KEY, "the applied position", self)
    }
}

/// A piece of a snapshot's stream.
pub type Chunk = Result<Bytes, io::Error>;

/// A snapshot's contents.
#[derive(Debug)]
pub enum SnapshotData {
    /// The ledger as of one moment. It is read from the store only as fast as it is sent.
    Outgoing { ledger: mpsc::Receiver<Chunk>, sending: Sending },
    /// A ledger that arrived completely, was checked, and is on this node's disk.
    Received(Box<Imported>),
}

#[derive(Clone)]
pub struct StateMachine {
    rt: RaftRt,
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    sending: Sending,
    head: LedgerHead,
}

/// The end of this node's chain of records, for callers that must not wait for the disk.
pub type LedgerHead = Arc<Mutex<Head>>;

type Applied = (Entry, Option<ApplyResponder<TypeConfig>>);

impl StateMachine {
    pub fn new(rt: RaftRt, store: Arc<dyn Store>, metrics: Arc<Metrics>, head: LedgerHead) -> Self {
        Self { rt, store, metrics, sending: Sending::default(), head }
    }

    fn set_head(&self, head: Head) {
        *self.head.lock().unwrap_or_else(PoisonError::into_inner) = head;
    }

    async fn apply_batch(&self, entries: Vec<Applied>) -> Result<(), StoreError> {
        let store = Arc::clone(&self.store);
        let metrics = Arc::clone(&self.metrics);
        let head = self.rt.blocking(move || apply_entries(&*store, &metrics, entries)).await?;
        self.set_head(head);
        Ok(())
    }

    fn outgoing(&self, ledger: mpsc::Receiver<Chunk>) -> SnapshotData {
        SnapshotData::Outgoing { ledger, sending: self.sending.clone() }
    }

    /// Returns a snapshot of the ledger as it is now. Its contents are read while they are sent,
    /// from a view that later writes do not change. Dropping the snapshot stops the reading.
    async fn snapshot(&self) -> Result<Snapshot<SnapshotData>, StoreError> {
        let store = Arc::clone(&self.store);
        let (meta_sender, meta) = oneshot::channel();
        let (chunk_sender, chunks) = mpsc::channel(CHUNKS_MAX);
        let rt = self.rt.clone();
        self.rt.spawn("snapshot", async move {
            rt.produce(chunk_sender, move |give| read_snapshot(&*store, meta_sender, give)).await;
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
    give: &mut dyn FnMut(Chunk) -> bool,
) {
    let mut meta = Some(meta);
    let result = store.view(&mut |view| {
        let position = Position::load(view)?;
        if let Some(meta) = meta.take()
            && meta.send(Ok(position.into_meta())).is_err()
        {
            return Ok(());
        }
        export(view, &mut |chunk| give(Ok(chunk.into())))
    });
    if let Err(error) = result {
        match meta.take() {
            Some(meta) => drop(meta.send(Err(error))),
            None => drop(give(Err(error.into()))),
        }
    }
}

fn apply_entries(
    store: &dyn Store,
    metrics: &Metrics,
    entries: Vec<Applied>,
) -> Result<Head, StoreError> {
    let mut position = Position::load(store)?;
    let mut applier = Applier::new(store, LedgerState::load(store)?);
    let mut answers = Vec::with_capacity(entries.len());
    let mut records = 0;
    for (entry, responder) in entries {
        let log_id = entry.log_id();
        if let Some(membership) = entry.get_membership() {
            position.membership = StoredMembership::new(Some(log_id), membership);
        }
        let outcome = match entry.payload {
            EntryPayload::Normal(command) => applier.apply(command)?,
            EntryPayload::Blank | EntryPayload::Membership(_) => Outcome::Nothing,
        };
        records += u64::from(matches!(outcome, Outcome::Put { replayed: false, .. }));
        position.applied = Some(log_id);
        #[cfg(sim)]
        if responder.is_some() {
            let record = match &outcome {
                Outcome::Put { record, .. } => Some(record.id.clone()),
                _ => None,
            };
            crate::sim::hooks::acknowledged(log_id.leader_id.term, log_id.index(), record);
        }
        answers.extend(responder.map(|responder| (responder, outcome)));
    }
    let (mut batch, state) = applier.finish()?;
    position.save(&mut batch)?;
    // Answer first: the write below may queue behind the log's fsync. This is safe, because a
    // quorum has these entries on stable storage, and after a crash they are applied again. Reads
    // still see the new records: they wait until Raft counts these entries as applied, which is
    // after this function returns.
    for (responder, outcome) in answers {
        responder.send(outcome);
    }
    store.write(batch, Durability::Buffered)?;
    metrics.ledger_records_total.inc_by(records);
    Ok(state.head)
}

/// Writes a snapshot that arrives as a stream into the store. It does not replace the current
/// ledger yet.
///
/// # Errors
/// The stream broke or is damaged, or the disk failed. The current ledger is untouched.
pub fn receive(
    store: &Arc<dyn Store>,
    take: &mut dyn FnMut() -> Option<Chunk>,
) -> Result<Imported, StoreError> {
    let mut importer = Importer::new(Arc::clone(store))?;
    let generation = importer.generation();
    let import = move || {
        while let Some(chunk) = take() {
            let chunk = chunk.map_err(|error| StoreError::corrupt("a snapshot's stream", error))?;
            importer.push(&chunk)?;
        }
        let imported = importer.finish()?;
        imported.check(&**store)?;
        Ok(imported)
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
        let position = self.rt.blocking(move || Position::load(&*store)).await?;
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

    /// Returns `None` while a ledger is being sent, unless `force` is set. After each snapshot that
    /// it builds, openraft deletes the older log entries. But the member that receives the ledger
    /// still needs the log entries after it. Without them, it would need another ledger.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self> {
        (force || !self.sending.is_on()).then(|| self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let store = Arc::clone(&self.store);
        let position =
            Position { applied: meta.last_log_id, membership: meta.last_membership.clone() };
        let imported = match snapshot {
            SnapshotData::Received(imported) => *imported,
            SnapshotData::Outgoing { ledger, .. } => {
                let store = Arc::clone(&store);
                self.rt.consume(ledger, move |take| receive(&store, take)).await?
            }
        };
        let head = imported.head();
        let install = move || -> Result<(), StoreError> {
            let mut batch = imported.install(&*store)?;
            position.save(&mut batch)?;
            store.write(batch, Durability::Synced)
        };
        self.rt.blocking(install).await?;
        self.set_head(head);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotData>>, io::Error> {
        // No snapshot has to be built first: the ledger on disk can be sent at any time.
        let snapshot = self.snapshot().await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    /// Returns the position of a snapshot, without contents. openraft only uses the position here.
    /// When it has to send a snapshot, it calls `get_current_snapshot`.
    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotData>, io::Error> {
        let store = Arc::clone(&self.store);
        let position = self.rt.blocking(move || Position::load(&*store)).await?;
        let (_, nothing) = mpsc::channel(1);
        Ok(Snapshot { meta: position.into_meta(), snapshot: self.outgoing(nothing) })
    }
}
