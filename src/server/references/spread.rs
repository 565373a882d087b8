//! Stores a new reference, and sends it to all members. Begin with [`References::spread`].

use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use stegcluster_api::limits::REFERENCE_MAJORITY_TIMEOUT;
use stegcluster_cluster::view::majority;
use stegcluster_platform::clock;
use stegcluster_types::Digest;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::References;
use super::file::ReferenceFile;
use super::peers::Peer;
use super::store::ReferenceError;

/// The wait for a majority, which all requests about one image share.
pub(super) type Spreading = Shared<BoxFuture<'static, Option<Shortfall>>>;

/// Why a majority does not have a new reference.
#[derive(Debug, Clone)]
pub enum Shortfall {
    /// No member has it. The error is that of this node.
    Nowhere(ReferenceError),
    /// Too few members have it. The others fetch it when they can.
    Minority,
}

impl References {
    /// Returns true if this node should make the reference `id` from its original. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// It lacks the reference, and no member could keep one.
    pub fn should_make(&self, id: Digest) -> Result<bool, ReferenceError> {
        let Some(store) = self.store() else { return Ok(self.has_keeping_peer()) };
        if store.read(id).is_some() {
            return Ok(false);
        }
        if !self.has_keeping_peer() {
            store.check_free_space()?;
        }
        Ok(true)
    }

    /// Stores `file` here and on the other members, unless its image is erased. Waits until a
    /// majority has it, but for a limited time. The work goes on if this future is dropped.
    pub async fn spread(&self, file: ReferenceFile) -> Option<Shortfall> {
        let id = file.id();
        let this = self.clone();
        let start = || {
            let task = self.rt.spawn("reference", async move {
                let shortfall = this.store_everywhere(file).await;
                this.state.spreading.lock().remove(&id);
                shortfall
            });
            task.map(|joined| joined.unwrap_or(Some(Shortfall::Minority))).boxed().shared()
        };
        let spreading = self.state.spreading.lock().entry(id).or_insert_with(start).clone();
        spreading.await
    }

    /// Waits for a [`Self::spread`] of the reference `id`, if another request has begun one.
    pub async fn join_spreading(&self, id: Digest) -> Option<Shortfall> {
        let spreading = self.state.spreading.lock().get(&id).cloned();
        spreading?.await
    }

    /// Stores a `file` from a backup, unless its image is erased. Returns whether it is stored. The
    /// other members fetch it by themselves, unless this node cannot keep it.
    pub async fn restore(&self, file: ReferenceFile) -> Result<bool, ReferenceError> {
        match self.keep_if_wanted(&file).await {
            Err(refusal) => {
                let deadline = clock::now() + REFERENCE_MAJORITY_TIMEOUT;
                let transfers = self.send_to_all(&file, deadline);
                let is_stored = transfers.any(|peer| async move { matches!(peer, Ok(Some(_))) });
                if is_stored.await { Ok(true) } else { Err(refusal) }
            }
            kept => kept,
        }
    }

    async fn store_everywhere(&self, file: ReferenceFile) -> Option<Shortfall> {
        let deadline = clock::now() + REFERENCE_MAJORITY_TIMEOUT;
        let own = self.keep(&file).await;
        if let Ok(false) = own {
            return None;
        }
        let is_own_voter = self.peers.is_own_voter();
        let voters = self.peers.all().iter().filter(|peer| peer.is_voter).count();
        let needed = majority(voters + usize::from(is_own_voter));
        let mut transfers = self.send_to_all(&file, deadline);
        if let Some(store) = self.store.clone() {
            self.rt.blocking(move || store.index(file.id())).await;
        }
        let mut votes = usize::from(own.is_ok() && is_own_voter);
        let mut shortfall = own.err().map_or(Shortfall::Minority, Shortfall::Nowhere);
        while votes < needed {
            let Ok(Some(transfer)) = timeout_at(deadline, transfers.next()).await else {
                return Some(shortfall);
            };
            if let Ok(Some(holder)) = transfer {
                votes += usize::from(holder.is_voter);
                shortfall = Shortfall::Minority;
            }
        }
        None
    }

    /// Starts a task for each peer, which returns that peer if it has stored `file`. A transfer that
    /// cannot begin before `deadline` is left out.
    fn send_to_all(
        &self,
        file: &ReferenceFile,
        deadline: Instant,
    ) -> FuturesUnordered<JoinHandle<Option<Peer>>> {
        let start = |peer: Peer| {
            let file = file.clone();
            let send = async move {
                let _permit = timeout_at(deadline, peer.new_transfers.acquire()).await.ok()?;
                let stored = peer.send(stream::iter([file])).await.ok()?;
                if stored == 1 { Some(peer.clone()) } else { None }
            };
            let stop = self.rt.token().clone();
            self.rt.spawn("reference", async move { stop.run_until_cancelled(send).await? })
        };
        self.peers.all().into_iter().map(start).collect()
    }
}
