//! Sends a snapshot to a follower that is too far behind to catch up from the log.
//!
//! The leader streams the ledger in one request: begin with [`send`]. The follower installs it in a
//! task that outlives the connection: see [`mount`]. Meanwhile it sends a keepalive every second,
//! so the transfer needs only an idle timeout.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use openraft::AnyError;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::SnapshotResponse;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::PEER_BODY_TIMEOUT;
use stegcluster_host::net::dial::{self, Body};
#[cfg(feature = "simulation")]
use stegcluster_host::sim::mutation::{self, Bug};
use tokio::sync::mpsc;

use super::Consensus;
use super::rpc::{ConsensusCell, check_sender, get_consensus, leader_of, term_of};
use super::state_machine::{Chunk, IDLE_TIMEOUT, SnapshotActivity, SnapshotData, receive};
use super::types::{Snapshot, SnapshotHeader, TypeConfig};
use crate::detector::LastContact;
use crate::ledger::export::discard;
use crate::peer::link::Link;
use crate::peer::routes::{Access, Rejection, Routes, streamed};

const SNAPSHOT: &str = "/raft/snapshot";

/// The interval between the follower's keepalives. Shorter in simulation, where ledgers are small.
const KEEPALIVE_INTERVAL: Duration =
    Duration::from_millis(if cfg!(feature = "simulation") { 10 } else { 1000 });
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
    let mut body = with_header(line.clone(), ledger);
    let mut warned = false;
    let mut warn_once = |cause: &str| {
        if !std::mem::replace(&mut warned, true) {
            tracing::warn!(%peer, cause, "failed to send a snapshot; trying again");
        }
    };
    loop {
        let activity = activity.clone();
        let link = link.refreshed();
        match link.call_streaming(SNAPSHOT, body, IDLE_TIMEOUT, move || activity.touch()).await {
            Ok(InstallResult::Ok(response)) => return Ok(response),
            Ok(InstallResult::Err(reason)) => {
                warn_once(&reason);
                return Err(AnyError::error(reason));
            }
            Err(error) => warn_once(&error.to_string()),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        // Retry with the header only, to learn whether the first attempt was installed.
        body = with_header(line.clone(), mpsc::channel(1).1);
    }
}

fn with_header(line: Bytes, mut ledger: mpsc::Receiver<Chunk>) -> Body {
    let ledger = stream::poll_fn(move |context| ledger.poll_recv(context));
    dial::streamed(stream::iter([Ok(line)]).chain(ledger))
}

/// Mounts the handler that receives snapshots.
pub fn mount(routes: &mut Routes, cell: &ConsensusCell, contact: &LastContact) {
    let cell = Arc::clone(cell);
    let contact = contact.clone();
    routes.raw(SNAPSHOT, Access::Members, move |envelope, mut body| async move {
        let consensus = get_consensus(&cell)?;
        let (header, rest) = read_header(&mut body).await?;
        check_sender(&consensus, &envelope.from, &header.vote)?;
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
                    install(&consensus, &contact, &envelope.from, header, rest, body).await;
                drop(guard);
                result
            });
            task.await.unwrap_or_else(|error| Err(error.to_string()))
        };
        Ok(streamed(with_keepalives(installing)))
    });
}

/// Streams a space every [`KEEPALIVE_INTERVAL`] until `installing` ends, and then its result as
/// JSON.
fn with_keepalives(
    installing: impl Future<Output = InstallResult> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    stream::unfold(Some(Box::pin(installing)), |installing| async move {
        let mut installing = installing?;
        match tokio::time::timeout(KEEPALIVE_INTERVAL, &mut installing).await {
            Err(_) => Some((Ok(Bytes::from_static(b" ")), Some(installing))),
            Ok(result) => {
                let json = serde_json::to_vec(&result).map_err(io::Error::other);
                Some((json.map(Bytes::from), None))
            }
        }
    })
}

/// Stages the snapshot on disk and has openraft install it. The caller holds `snapshot_lock`.
async fn install(
    consensus: &Consensus,
    contact: &LastContact,
    peer: &NodeName,
    header: SnapshotHeader,
    rest: Bytes,
    mut body: Incoming,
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
            contact.record(leader_of(&vote), term_of(&vote));
            let broken = chunk.is_err();
            // If `send` fails, the importer has stopped and returns its own error.
            if sender.send(chunk).await.is_err() || broken {
                break;
            }
            next = next_chunk(&mut body).await;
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

async fn next_chunk(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    // Without this timeout, a stalled sender would block all later snapshots.
    let frame = tokio::time::timeout(PEER_BODY_TIMEOUT, body.frame()).await;
    match frame.map_err(|_| io::Error::other("the snapshot stream timed out"))? {
        None => Ok(None),
        Some(Ok(frame)) => Ok(Some(frame.into_data().unwrap_or_default())),
        Some(Err(error)) => {
            Err(io::Error::other(format!("the connection broke during the snapshot: {error}")))
        }
    }
}
