//! Sends a snapshot to a follower that is too far behind to catch up from the log.
//!
//! The leader streams the ledger in one request: begin with [`send`]. The follower installs it in a
//! task that outlives the connection: see [`mount`]. `peer::bulk` paces the transfer.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use openraft::AnyError;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::SnapshotResponse;
use stegcluster_api::ident::NodeName;
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use tokio::sync::{mpsc, watch};

use super::Consensus;
use super::rpc::{ConsensusCell, check_sender, get_consensus, leader_of, term_of};
use super::state_machine::{Chunk, IDLE_TIMEOUT, SnapshotActivity, SnapshotData, receive};
use super::types::{Snapshot, SnapshotHeader, TypeConfig};
use crate::detector::LastContact;
use crate::ledger::export::discard;
use crate::peer::bulk::{next_chunk, report_progress};
use crate::peer::link::Link;
use crate::peer::routes::{Access, Rejection, Routes};

const SNAPSHOT: &str = "/raft/snapshot";

/// The delay after a connection error before querying whether the snapshot was installed.
const RETRY_INTERVAL: Duration =
    Duration::from_millis(if cfg!(feature = "simulation") { 10 } else { 200 });
const HEADER_BYTES_MAX: usize = 64 * 1024;

/// The follower's final response. An error explains why the snapshot was not installed.
type InstallResult = Result<SnapshotResponse<TypeConfig>, String>;

/// Sends a snapshot to `peer` and waits until it is installed. After a connection error, polls the
/// peer for the result until it responds. Logs only the first error.
///
/// # Errors
/// The peer did not install the snapshot, so it must be sent again.
///
/// # Cancel safety
/// Safe: if the whole ledger has arrived, the member still installs it.
pub async fn send(
    peer: &NodeName,
    link: &Link,
    header: &SnapshotHeader,
    ledger: mpsc::Receiver<Chunk>,
    activity: &SnapshotActivity,
) -> Result<SnapshotResponse<TypeConfig>, AnyError> {
    let mut line = serde_json::to_vec(header).map_err(|error| AnyError::new(&error))?;
    line.push(b'\n');
    let line = Bytes::from(line);
    let mut ledger = Some(ledger);
    let mut warned = false;
    let mut warn_once = |cause: &str| {
        if !std::mem::replace(&mut warned, true) {
            tracing::warn!(%peer, cause, "failed to send a snapshot; trying again");
        }
    };
    loop {
        let activity = activity.clone();
        let link = link.refreshed();
        // A retry has only the header, to learn whether the first attempt was installed.
        let mut ledger = ledger.take().unwrap_or_else(|| mpsc::channel(1).1);
        let chunks = stream::poll_fn(move |context| ledger.poll_recv(context)).boxed();
        let on_progress = move || activity.touch();
        let result =
            link.call_paced(SNAPSHOT, Some(line.clone()), chunks, IDLE_TIMEOUT, on_progress).await;
        match result {
            Ok(InstallResult::Ok(response)) => return Ok(response),
            Ok(InstallResult::Err(reason)) => {
                warn_once(&reason);
                return Err(AnyError::error(reason));
            }
            Err(error) => warn_once(&error.to_string()),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

impl Consensus {
    /// Returns how much this node has received of a snapshot, or 0 while it receives none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }
}

/// Mounts the handler that receives snapshots.
pub fn mount(routes: &mut Routes, cell: &ConsensusCell, contact: &LastContact) {
    let cell = Arc::clone(cell);
    let contact = contact.clone();
    let arrivals = watch::Sender::new(());
    routes.raw(SNAPSHOT, Access::Members, move |envelope, request| async move {
        // The header is small, and only one snapshot at a time is read further.
        let mut body = request.incoming;
        let consensus = get_consensus(&cell)?;
        let (header, rest) = read_header(&mut body).await?;
        check_sender(&consensus, &envelope.from, &header.vote)?;
        arrivals.send_replace(());
        let body = IncomingLedger { body, later_arrivals: arrivals.subscribe() };
        let (read_bytes, reading) = watch::channel(0);
        let installing = async move {
            // Receive one snapshot at a time. Hold the lock until openraft has installed it.
            let lock = Arc::clone(&consensus.snapshot_lock);
            #[cfg(feature = "simulation")]
            let lock =
                if mutation::is_active(Bug::ReuseGeneration) { Arc::default() } else { lock };
            let guard = lock.lock_owned().await;
            let rt = consensus.rt().clone();
            let task = rt.spawn("snapshot", async move {
                let result =
                    install(&consensus, &contact, &envelope.from, header, rest, body, &read_bytes)
                        .await;
                consensus.snapshot_bytes.store(0, Ordering::Relaxed);
                drop(guard);
                result
            });
            task.await.unwrap_or_else(|error| Err(error.to_string()))
        };
        Ok(report_progress(installing, reading))
    });
}

/// The part of a snapshot that has not been read yet.
struct IncomingLedger {
    body: Incoming,
    /// Changes when another snapshot arrives, which then waits for this one.
    later_arrivals: watch::Receiver<()>,
}

impl IncomingLedger {
    /// Returns the next bytes. Fails after [`IDLE_TIMEOUT`] if another snapshot has arrived,
    /// because a sender that has lost its power or its address cannot close its connection.
    /// Otherwise it waits up to `PEER_BODY_TIMEOUT`, because a sender on a slow link extends its
    /// own timeout.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let superseded = async {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            self.later_arrivals.changed().await
        };
        tokio::select! {
            biased;
            chunk = next_chunk(&mut self.body) => chunk,
            Ok(()) = superseded => Err(io::Error::other("the snapshot stalled, and another has arrived")),
        }
    }
}

/// Stages the snapshot on disk and has openraft install it. The caller holds `snapshot_lock`.
async fn install(
    consensus: &Consensus,
    contact: &LastContact,
    peer: &NodeName,
    header: SnapshotHeader,
    rest: Bytes,
    mut body: IncomingLedger,
    read_bytes: &watch::Sender<usize>,
) -> InstallResult {
    let vote = header.vote;
    let meta = header.meta.clone();
    let (applied, own_vote) = {
        let metrics = consensus.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_applied, metrics.vote)
    };
    if meta.last_log_id <= applied {
        // Already applied, for example by an attempt whose response was lost.
        return Ok(SnapshotResponse::new(own_vote));
    }

    let (sender, chunks) = mpsc::channel(2);
    let store = Arc::clone(&consensus.ctx.store);
    let importing = consensus.rt().consume(chunks, move |next| receive(&store, next));
    let feeding = async move {
        let mut next = Ok(Some(rest));
        while let Some(chunk) = next.transpose() {
            let broken = chunk.is_err();
            if !broken {
                contact.record(leader_of(&vote), term_of(&vote));
            }
            read_bytes.send_modify(|bytes| *bytes += chunk.as_ref().map_or(0, Bytes::len));
            consensus.snapshot_bytes.store(*read_bytes.borrow() as u64, Ordering::Relaxed);
            // If `send` fails, the importer has stopped and returns its own error.
            if sender.send(chunk).await.is_err() || broken {
                break;
            }
            next = body.next().await;
        }
    };
    let (imported, ()) = tokio::join!(importing, feeding);
    let imported = imported.map_err(|error| error.to_string())?;
    let imported = consensus.check_snapshot(peer, &header, imported).await?;
    let generation = imported.generation();
    let index = meta.last_log_id.map_or(0, |last| last.index());
    tracing::info!(index, records = imported.head().records, "snapshot received from the leader");

    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(imported)) };
    let installing = consensus.raft.install_full_snapshot(vote, snapshot);
    let response = installing.await.map_err(|fatal| fatal.to_string())?;
    // openraft ignores a snapshot that contains nothing new. Delete the import in that case.
    let store = Arc::clone(&consensus.ctx.store);
    let discarded = consensus.rt().blocking(move || discard(&*store, generation)).await;
    discarded.map_err(|error| error.to_string())?;
    Ok(response)
}

/// Reads the header line. Also returns any bytes that were read past it.
async fn read_header(body: &mut Incoming) -> Result<(SnapshotHeader, Bytes), Rejection> {
    let mut start = Vec::new();
    let end = loop {
        if let Some(end) = start.iter().position(|byte| *byte == b'\n') {
            break end;
        }
        if start.len() > HEADER_BYTES_MAX {
            return Err(Rejection::bad_request("the snapshot header is too long"));
        }
        match next_chunk(body).await {
            Ok(Some(chunk)) => start.extend_from_slice(&chunk),
            Ok(None) => return Err(Rejection::bad_request("the snapshot header is truncated")),
            Err(error) => return Err(Rejection::bad_request(error)),
        }
    };
    let header = serde_json::from_slice(&start[..end])
        .map_err(|error| Rejection::bad_request(format!("the snapshot header: {error}")))?;
    Ok((header, Bytes::from(start.split_off(end + 1))))
}
