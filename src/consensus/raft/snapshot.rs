//! Sends the whole ledger to a member that is too far behind to catch up from the log.
//!
//! The leader streams the ledger in one message: begin with [`send`]. The member receives and
//! installs it in a separate task, which does not end when the connection breaks: see [`mount`].
//! The member reports every second that it is still working. So a transfer may take as long as it
//! needs, and fails only when there is no progress.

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
use tokio::sync::mpsc;

use super::Consensus;
use super::rpc::{LateConsensus, for_itself, leader_of, ready, term_of};
use super::state_machine::{Chunk, IDLE_MAX, Sending, SnapshotData, receive};
use super::types::{Snapshot, SnapshotHead, TypeConfig};
use crate::consensus::detector::Contact;
use crate::consensus::ledger::export::discard;
use crate::consensus::peer::link::Link;
use crate::consensus::peer::routes::{Admit, Refusal, Routes, streamed};
use crate::host::net::dial::{self, Body};
use crate::ident::NodeName;
use crate::limits::PEER_BODY_READ_MAX;
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

const SNAPSHOT: &str = "/raft/snapshot";

/// How often a member that receives a ledger reports that it is still working. Simulated ledgers
/// are small, so simulation uses a shorter time.
const SIGN_INTERVAL: Duration = Duration::from_millis(if cfg!(sim) { 10 } else { 1000 });
/// How long to wait after a connection broke before asking the member whether it has the ledger.
const ASK_INTERVAL: Duration = Duration::from_millis(if cfg!(sim) { 10 } else { 200 });
/// Longest first line of the stream, in bytes.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The member's final answer: it has the ledger, or the reason why it does not.
type Taken = Result<SnapshotResponse<TypeConfig>, String>;

/// Sends `ledger` to `peer` and waits until that member has installed it. If the connection breaks,
/// asks the member until it answers. Logs the first error at once, because that may take long.
///
/// # Errors
/// The member does not have the ledger. It must be sent again.
///
/// # Cancel safety
/// Safe: if the whole ledger has arrived, the member still installs it.
pub async fn send(
    peer: &NodeName,
    link: &Link,
    head: &SnapshotHead,
    ledger: mpsc::Receiver<Chunk>,
    sending: &Sending,
) -> Result<SnapshotResponse<TypeConfig>, AnyError> {
    let mut line = serde_json::to_vec(head).map_err(|error| AnyError::new(&error))?;
    line.push(b'\n');
    let line = Bytes::from(line);
    let mut body = with_head(line.clone(), ledger);
    let mut told = false;
    let mut tell = |cause: &str| {
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%peer, cause, "failed to send a snapshot; trying again");
        }
    };
    loop {
        let sending = sending.clone();
        let link = link.current();
        match link.call_streaming(SNAPSHOT, body, IDLE_MAX, move || sending.moved()).await {
            Ok(Taken::Ok(answer)) => return Ok(answer),
            Ok(Taken::Err(reason)) => {
                tell(&reason);
                return Err(AnyError::error(reason));
            }
            Err(error) => tell(&error.to_string()),
        }
        tokio::time::sleep(ASK_INTERVAL).await;
        // Send only the head now. The member then answers whether the whole ledger arrived before
        // the connection broke.
        body = with_head(line.clone(), mpsc::channel(1).1);
    }
}

fn with_head(line: Bytes, mut ledger: mpsc::Receiver<Chunk>) -> Body {
    let ledger = stream::poll_fn(move |context| ledger.poll_recv(context));
    dial::streamed(stream::iter([Ok(line)]).chain(ledger))
}

/// Mounts the handler that receives a ledger.
pub fn mount(routes: &mut Routes, late: &LateConsensus, contact: &Contact) {
    let (late, contact) = (Arc::clone(late), contact.clone());
    routes.raw(SNAPSHOT, Admit::Members, move |envelope, mut body| {
        let (late, contact) = (Arc::clone(&late), contact.clone());
        async move {
            let consensus = ready(&late)?;
            let (head, rest) = read_head(&mut body).await?;
            for_itself(&consensus, &envelope, &head.vote)?;
            let taking = async move {
                // Receive one ledger at a time. The slot is held until openraft has finished with
                // the ledger.
                let slots = Arc::clone(&consensus.snapshot_slot);
                #[cfg(sim)]
                let slots = if mutation::is(Bug::ReuseGeneration) { Arc::default() } else { slots };
                let slot = slots.lock_owned().await;
                let rt = consensus.rt().clone();
                let task = rt.spawn("snapshot", async move {
                    let taken = take(&consensus, &contact, head, rest, body).await;
                    drop(slot);
                    taken
                });
                task.await.unwrap_or_else(|error| Err(error.to_string()))
            };
            Ok(streamed(signs_until(taking)))
        }
    });
}

/// Streams a space every [`SIGN_INTERVAL`] until `taking` ends, and then its result as JSON.
fn signs_until(
    taking: impl Future<Output = Taken> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    stream::unfold(Some(Box::pin(taking)), |taking| async move {
        let mut taking = taking?;
        match tokio::time::timeout(SIGN_INTERVAL, &mut taking).await {
            Err(_) => Some((Ok(Bytes::from_static(b" ")), Some(taking))),
            Ok(taken) => {
                let json = serde_json::to_vec(&taken).map_err(io::Error::other);
                Some((json.map(Bytes::from), None))
            }
        }
    })
}

/// Imports the ledger without changing the current one, and then tells openraft to install it. The
/// caller has locked `snapshot_slot`.
async fn take(
    consensus: &Consensus,
    contact: &Contact,
    head: SnapshotHead,
    rest: Bytes,
    mut body: Incoming,
) -> Taken {
    let SnapshotHead { vote, meta } = head;
    let (applied, own_vote) = {
        let metrics = consensus.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_applied, metrics.vote)
    };
    if meta.last_log_id <= applied {
        // This node has the ledger already, for example because the connection broke after it had
        // arrived.
        return Ok(SnapshotResponse::new(own_vote));
    }

    let (sender, chunks) = mpsc::channel(2);
    let store = Arc::clone(&consensus.parts.store);
    let importing = consensus.rt().consume(chunks, move |take| receive(&store, take));
    let feeding = async move {
        let mut next = Ok(Some(rest));
        while let Some(chunk) = next.transpose() {
            contact.heard(leader_of(&vote), term_of(&vote));
            let broken = chunk.is_err();
            // If `send` fails, the importer has stopped, and its own result says why.
            if sender.send(chunk).await.is_err() || broken {
                break;
            }
            next = next_chunk(&mut body).await;
        }
    };
    let (imported, ()) = tokio::join!(importing, feeding);
    let imported = imported.map_err(|error| error.to_string())?;
    let generation = imported.generation();
    let index = meta.last_log_id.map_or(0, |last| last.index());
    tracing::info!(index, records = imported.head().records, "snapshot received from the leader");

    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(Box::new(imported)) };
    let installing = consensus.raft.install_full_snapshot(vote, snapshot);
    let answer = installing.await.map_err(|fatal| fatal.to_string())?;
    // openraft ignores a snapshot that contains nothing new. Delete the import in that case.
    let store = Arc::clone(&consensus.parts.store);
    let discarded = consensus.rt().blocking(move || discard(&*store, generation)).await;
    discarded.map_err(|error| error.to_string())?;
    Ok(answer)
}

/// Reads the first line. Also returns the part of the ledger that arrived together with it.
async fn read_head(body: &mut Incoming) -> Result<(SnapshotHead, Bytes), Refusal> {
    let mut start = Vec::new();
    let end = loop {
        if let Some(end) = start.iter().position(|byte| *byte == b'\n') {
            break end;
        }
        if start.len() > HEAD_BYTES_MAX {
            return Err(Refusal::bad_request("the snapshot's head is too long"));
        }
        match next_chunk(body).await {
            Ok(Some(chunk)) => start.extend_from_slice(&chunk),
            Ok(None) => return Err(Refusal::bad_request("the snapshot's head was cut short")),
            Err(error) => return Err(Refusal::bad_request(error.to_string())),
        }
    };
    let head = serde_json::from_slice(&start[..end])
        .map_err(|error| Refusal::bad_request(format!("the snapshot's head: {error}")))?;
    Ok((head, Bytes::from(start.split_off(end + 1))))
}

async fn next_chunk(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    // Without this timeout, a sender that stops would block all later snapshots.
    let frame = tokio::time::timeout(PEER_BODY_READ_MAX, body.frame()).await;
    match frame.map_err(|_| io::Error::other("no more of the snapshot arrived in time"))? {
        None => Ok(None),
        Some(Ok(frame)) => Ok(Some(frame.into_data().unwrap_or_default())),
        Some(Err(error)) => {
            Err(io::Error::other(format!("the connection broke during the snapshot: {error}")))
        }
    }
}
