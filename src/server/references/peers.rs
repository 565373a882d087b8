//! The messages with which the members share their references. Begin with [`References::mount`].
//!
//! A reference always travels in a request, because only the side that opens a connection can give
//! its packets a low priority. So a node that lacks references asks a peer to send them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_api::limits::{REFERENCE_BYTES_MAX, REFERENCE_FETCH_TIMEOUT, TRANSFER_TIMEOUT};
use stegcluster_cluster::peer::PeerError;
use stegcluster_cluster::peer::link::{Lane, Link};
use stegcluster_cluster::peer::parts::{self, PartReader};
use stegcluster_cluster::peer::routes::{Access, Rejection, Routes};
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::view::Member;
use stegcluster_types::Digest;
use tokio::sync::Semaphore;

use super::file::ReferenceFile;
use super::offers::{OfferResponse, Question};
use super::{ReferenceError, References, WRITES_MAX};

const ASK: &str = "/references/ask";
const SEND: &str = "/references/send";
const STORE: &str = "/references/store";

/// How many new references are on their way to one peer at once.
const NEW_TRANSFERS_MAX: usize = 2;
/// How many references a sender reads ahead.
const READS_MAX: usize = 4;

/// The other members. The default has none.
#[derive(Clone, Default)]
pub(super) struct Peers {
    replica: Option<Replica>,
    /// See [`Peer::new_transfers`].
    new_transfers: Arc<Mutex<BTreeMap<RaftId, Arc<Semaphore>>>>,
}

/// Another member, as this node sees it now.
#[derive(Clone)]
pub struct Peer {
    pub(super) id: RaftId,
    pub(super) name: NodeName,
    /// Its packets get no priority.
    pub link: Link,
    pub(super) is_voter: bool,
    pub(super) is_leader: bool,
    /// False if the last request for its status has failed.
    pub(super) responds: bool,
    pub(super) has_status: bool,
    /// The revision of its references in its last status.
    pub(super) revision: Option<u64>,
    /// Has a permit for each new reference that may be sent to it now.
    pub(super) new_transfers: Arc<Semaphore>,
}

impl Peers {
    pub fn of(replica: &Replica) -> Self {
        // An isolated node has members, and talks to none of them.
        let replica = replica.config.has_raft_port().then(|| replica.clone());
        Self { replica, new_transfers: Arc::default() }
    }

    pub fn all(&self) -> Vec<Peer> {
        let Some(replica) = &self.replica else { return Vec::new() };
        let view = Arc::clone(&replica.views.borrow());
        let mut new_transfers = self.new_transfers.lock();
        new_transfers.retain(|id, _| view.member(*id).is_some());
        let describe = |member: &Member| {
            let statuses = replica.statuses.all();
            let known = statuses.get(&member.name);
            let status = known.and_then(|known| known.status.as_ref());
            let permits = new_transfers.entry(member.raft_id);
            Peer {
                id: member.raft_id,
                name: member.name.clone(),
                link: replica.links.to_member(member.raft_id, &member.raft_addr, Lane::Bulk),
                is_voter: member.voter,
                is_leader: view.leader == Some(member.raft_id),
                responds: known.is_none_or(|known| known.last_error.is_none() && !known.dead),
                has_status: status.is_some(),
                revision: status.and_then(|status| Some(status.references?.revision)),
                new_transfers: Arc::clone(
                    permits.or_insert_with(|| Arc::new(Semaphore::new(NEW_TRANSFERS_MAX))),
                ),
            }
        };
        view.members.iter().filter(|it| it.name != replica.config.id).map(describe).collect()
    }

    /// Returns true if this node counts towards a majority.
    pub fn is_own_voter(&self) -> bool {
        let Some(replica) = &self.replica else { return true };
        let view = replica.views.borrow();
        view.voters().any(|voter| Some(voter.raft_id) == view.me)
    }
}

impl Peer {
    /// Returns true if the peer responds, and its status says that it keeps references.
    pub(super) fn keeps_references(&self) -> bool {
        self.responds && self.revision.is_some()
    }

    pub(super) async fn ask(&self, question: &Question) -> Result<OfferResponse, PeerError> {
        self.link.call(ASK, question, REFERENCE_FETCH_TIMEOUT).await
    }

    /// Has the peer send these references to this node. Returns those that it could not read.
    pub(super) async fn request(&self, ids: &[Digest]) -> Result<Vec<Digest>, PeerError> {
        // The peer notices a transfer that stalls, and the kernel a machine that is gone.
        self.link.call(SEND, ids, TRANSFER_TIMEOUT).await
    }

    /// Sends `files`, and returns how many of them the peer has stored.
    pub(super) async fn send(
        &self,
        files: impl Stream<Item = ReferenceFile> + Send + 'static,
    ) -> Result<usize, PeerError> {
        let parts = |file: ReferenceFile| {
            stream::iter([Bytes::copy_from_slice(&file.id().0), file.bytes().clone()])
        };
        self.link.call_with_parts(STORE, files.flat_map(parts)).await
    }
}

impl References {
    /// Adds the routes for the other members.
    pub fn mount(&self, routes: &mut Routes) {
        let this = self.clone();
        routes.json(ASK, Access::Members, move |_, question| async move {
            this.respond(question).await.map_err(Rejection::unavailable)
        });
        let this = self.clone();
        routes.json(SEND, Access::Members, move |envelope, ids| async move {
            let peer = this.peers.all().into_iter().find(|it| Some(it.id) == envelope.raft_id);
            let peer = peer.ok_or_else(|| Rejection::unavailable("it is no member here yet"))?;
            this.send_stored(&peer, ids).await.map_err(Rejection::unavailable)
        });
        let this = self.clone();
        routes.raw(STORE, Access::Members, move |_, request| async move {
            this.check_free_space().await.map_err(Rejection::unavailable)?;
            Ok(parts::receive(request, move |parts| this.store_parts(parts)))
        });
    }

    async fn respond(&self, question: Question) -> Result<OfferResponse, ReferenceError> {
        let store = self.store.clone().ok_or(ReferenceError::TurnedOff)?;
        let response = move || {
            // A reference that arrives after this line is in the next response.
            let (revision, added) = store.added_since(question.since);
            let held = store.ids();
            let has = question.ids.iter().map(|id| held.contains(id)).collect();
            OfferResponse { revision, count: held.len(), has, added }
        };
        Ok(self.rt.blocking(response).await)
    }

    /// Sends the references `ids` to `peer`. Returns those that this node could not read.
    async fn send_stored(&self, peer: &Peer, ids: Vec<Digest>) -> Result<Vec<Digest>, PeerError> {
        let unread = Arc::<Mutex<Vec<Digest>>>::default();
        let this = self.clone();
        let lacking = Arc::clone(&unread);
        let read = move |id: Digest| {
            let store = this.store.clone();
            let rt = this.rt.clone();
            let lacking = Arc::clone(&lacking);
            async move {
                let file = rt.blocking(move || store?.read(id)).await;
                if file.is_none() {
                    lacking.lock().push(id);
                }
                file
            }
        };
        peer.send(stream::iter(ids).map(read).buffered(READS_MAX).flat_map(stream::iter)).await?;
        Ok(std::mem::take(&mut unread.lock()))
    }

    /// Stores the references of one transfer, and returns how many of them this node has now.
    async fn store_parts(self, mut parts: PartReader) -> usize {
        let files = stream::try_unfold(&mut parts, |parts| async move {
            std::io::Result::Ok(next_file(parts).await?.map(|file| (file, parts)))
        });
        let this = &self;
        let keep = |(id, bytes): (Digest, Bytes)| async move {
            let file = this.rt.blocking(move || ReferenceFile::parse(id, bytes)).await;
            let Ok(file) = file else { return Ok(false) };
            let kept = this.keep(&file).await;
            Ok(kept
                .inspect_err(|cause| tracing::warn!(%cause, "a peer's reference was not stored"))
                .unwrap_or(false))
        };
        let results = files.map_ok(keep).try_buffer_unordered(WRITES_MAX).boxed();
        let count = |count, is_kept| async move { Ok(count + usize::from(is_kept)) };
        let stored = results.try_fold(0, count).await.unwrap_or(0);
        parts.skip_rest().await;
        stored
    }
}

/// Returns the id and the bytes of the next reference.
async fn next_file(parts: &mut PartReader) -> std::io::Result<Option<(Digest, Bytes)>> {
    let Some(id) = parts.next(size_of::<Digest>()).await? else { return Ok(None) };
    let id = Digest((*id).try_into().map_err(std::io::Error::other)?);
    Ok(parts.next(REFERENCE_BYTES_MAX).await?.map(|bytes| (id, bytes)))
}
