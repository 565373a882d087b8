//! Gets the references that this node lacks from the other members. Begin with
//! [`References::converge`], which does that in the background. A trace, a backup and the removal of
//! a member do not wait for it, and fetch what they need.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use itertools::Itertools as _;
use stegcluster_api::cluster::ReferenceStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::REFERENCE_FETCH_TIMEOUT;
use stegcluster_cluster::peer::PeerError;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::StoreError;
use stegcluster_platform::clock;
use stegcluster_types::Digest;
use tokio::time::{sleep, timeout};

use super::offers::{self, Offer};
use super::peers::Peer;
use super::{Ids, References};

/// A peer sends at most this many references for one request. That takes 11 s at 30 Mbit/s.
const BATCH_MAX: usize = 128;
/// Up to this many missing references may be those of copies that are being marked right now.
const FEW_MAX: usize = 16;
/// The node that has marked sends such a reference within about this time.
const SPREAD_TIME: Duration = Duration::from_millis(500);
/// A trace waits this long for a few references, and then lets a peer trace.
const FEW_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an idle node looks at its disk, and at its peers' last status. That sends nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// New records are collected for this long.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The delay after a transfer without any result doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The result of one request for references.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fetched {
    /// Some of them have arrived, or are no longer on offer.
    Progress,
    /// No peer has one that this node can keep.
    NothingToAsk,
    Failed,
}

/// What the removal of a member costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Only that member has this many references.
    Certain(u64),
    /// It does not respond, and no other member has this many references.
    Possible(u64),
}

impl References {
    /// Fetches what this node lacks, and counts it for the status, until the node stops.
    pub async fn converge(self, replica: Replica) {
        let Some(store) = self.store.clone() else { return };
        let mut views = replica.views.subscribe();
        let mut backoff = CHECK_INTERVAL;
        loop {
            let applied = views.borrow().applied;
            match self.fetch_in_background(&replica).await {
                Ok(Fetched::Progress) => backoff = CHECK_INTERVAL,
                Ok(Fetched::Failed) => {
                    sleep(backoff).await;
                    backoff = BACKOFF_MAX.min(2 * backoff);
                }
                Ok(Fetched::NothingToAsk) => {
                    // The references themselves come first, because they exist only a few times.
                    let until = clock::now() + CHECK_INTERVAL;
                    while let Some(id) = store.next_unindexed().filter(|_| clock::now() < until) {
                        let store = store.clone();
                        self.rt.blocking(move || store.index(id)).await;
                    }
                    let changed = async { drop(views.wait_for(|it| it.applied != applied).await) };
                    if tokio::time::timeout_at(until, changed).await.is_ok() {
                        sleep(BATCH_INTERVAL).await;
                    }
                }
                // A failed store stays failed until the node opens it again.
                Err(cause) => return tracing::warn!(%cause, "cannot find the missing references"),
            }
        }
    }

    async fn fetch_in_background(&self, replica: &Replica) -> Result<Fetched, StoreError> {
        let mut missing = self.missing().await?;
        let mut outdated = self.peers_to_ask(&missing);
        if !outdated.is_empty() && missing.len() <= FEW_MAX {
            self.count(replica, missing.len(), None);
            sleep(SPREAD_TIME).await;
            missing = self.still_missing(&missing).await?;
            outdated = self.peers_to_ask(&missing);
        }
        self.ask(outdated, &missing).await;
        self.count(replica, missing.len(), Some(missing.len() - self.offered(&missing).len()));
        self.fetch_batch(&missing).await
    }

    /// Returns the peers that respond, and whose offer may have changed. Forgets the offers of those
    /// that do not respond.
    fn peers_to_ask(&self, missing: &BTreeSet<Digest>) -> Vec<Peer> {
        let mut peers = self.peers.all();
        peers.retain(|peer| peer.responds && !missing.is_empty());
        let mut offers = self.state.offers.lock();
        offers.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        let is_current =
            |peer: &Peer, offer: &Offer| offer.announced == peer.revision && offer.covers(missing);
        peers.retain(|peer| !offers.get(&peer.id).is_some_and(|offer| is_current(peer, offer)));
        peers
    }

    /// Publishes the counts. Without a new count of the `unavailable` ones, the last one stays.
    fn count(&self, replica: &Replica, missing: usize, unavailable: Option<usize>) {
        let mut counted = self.state.counted.lock();
        let earlier = counted.unwrap_or_default();
        let missing = missing as u64;
        let unavailable =
            unavailable.map_or(earlier.unavailable.min(missing), |count| count as u64);
        *counted = Some(ReferenceStatus { missing, unavailable, ..earlier });
        replica.metrics.references_missing.set(missing.cast_signed());
        replica.metrics.references_unavailable.set(unavailable.cast_signed());
    }

    async fn still_missing(&self, ids: &BTreeSet<Digest>) -> Result<Ids, StoreError> {
        Ok(Arc::new(self.missing().await?.intersection(ids).copied().collect()))
    }

    fn offered(&self, ids: &BTreeSet<Digest>) -> BTreeSet<Digest> {
        offers::offered(&self.state.offers.lock(), ids)
    }

    /// Asks `peers` which of the `missing` references they have. Does not wait for a peer that has not
    /// responded lately, if another one has them all.
    async fn ask(&self, peers: Vec<Peer>, missing: &BTreeSet<Digest>) {
        let mut awaited = peers.iter().filter(|peer| peer.responds).count();
        let ask = |peer: Peer| async move {
            let offer = self.offer_of(&peer, missing).await;
            (peer, offer)
        };
        let mut answers: FuturesUnordered<_> = peers.into_iter().map(ask).collect();
        while let Some((peer, offer)) = answers.next().await {
            let mut offers = self.state.offers.lock();
            match offer {
                Ok(offer) => offers.insert(peer.id, offer),
                Err(_) => offers.remove(&peer.id),
            };
            awaited -= usize::from(peer.responds);
            if awaited == 0 && offers::offered(&offers, missing).len() == missing.len() {
                return;
            }
        }
    }

    async fn offer_of(&self, peer: &Peer, missing: &BTreeSet<Digest>) -> Result<Offer, PeerError> {
        let mut offer = self.state.offers.lock().get(&peer.id).cloned().unwrap_or_default();
        offer.announced = peer.revision;
        loop {
            let question = offer.question(missing);
            let answer = peer.ask(&question).await?;
            offer.record(question, answer);
            if offer.covers(missing) {
                return Ok(offer);
            }
        }
    }

    /// Returns the missing references that a peer has now.
    pub async fn fetchable(&self) -> Result<BTreeSet<Digest>, StoreError> {
        let peers = self.peers.all();
        let missing = if peers.is_empty() { Ids::default() } else { self.missing().await? };
        if !missing.is_empty() {
            self.ask(peers, &missing).await;
        }
        Ok(self.offered(&missing))
    }

    /// Has one peer send some of the references `ids`.
    async fn fetch_batch(&self, ids: &BTreeSet<Digest>) -> Result<Fetched, StoreError> {
        let Some(store) = self.store() else { return Ok(Fetched::NothingToAsk) };
        let mut offered = self.offered(ids);
        offered.retain(|id| !store.is_newer(*id));
        if offered.is_empty() || self.check_room().await.is_err() {
            return Ok(Fetched::NothingToAsk);
        }
        let _fetching = self.state.fetching.lock().await;
        let Some((peer, batch)) = self.choose_sender(&*self.still_missing(&offered).await?) else {
            return Ok(Fetched::Progress);
        };
        let unread = tokio::select! {
            unread = peer.request(&batch) => unread.ok(),
            () = self.wait_until_silent(&peer) => None,
        };
        let left = self.still_missing(&batch.iter().copied().collect()).await?;
        let mut offers = self.state.offers.lock();
        let has_progress =
            left.len() < batch.len() || unread.as_ref().is_some_and(|it| !it.is_empty());
        match (unread, offers.get_mut(&peer.id)) {
            (Some(unread), Some(offer)) => unread.into_iter().for_each(|id| offer.withdraw(id)),
            (Some(_), None) => {}
            (None, _) => drop(offers.remove(&peer.id)),
        }
        Ok(if has_progress { Fetched::Progress } else { Fetched::Failed })
    }

    /// Returns a peer that has some of `ids`, and those. The leader comes last, because its queue
    /// delays every write, and the news of its crash.
    fn choose_sender(&self, ids: &BTreeSet<Digest>) -> Option<(Peer, Vec<Digest>)> {
        let peers = self.peers.all().into_iter().sorted_by_key(|peer| peer.is_leader);
        let offers = self.state.offers.lock();
        peers.into_iter().find_map(|peer| {
            let offer = offers.get(&peer.id)?;
            let batch =
                ids.iter().filter(|id| offer.has(id)).take(BATCH_MAX).copied().collect_vec();
            if batch.is_empty() { None } else { Some((peer, batch)) }
        })
    }

    /// Waits until `peer` no longer responds. The kernel of a frozen peer keeps its connections open.
    async fn wait_until_silent(&self, peer: &Peer) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.peers.all().iter().any(|it| it.id == peer.id && it.responds) {
                return;
            }
        }
    }

    /// Fetches the references `ids` for at most `time`, as far as the peers have offered them.
    pub async fn fetch(&self, ids: &BTreeSet<Digest>, time: Duration) -> Result<(), StoreError> {
        let fetch = async {
            // Each failure rules out one sender.
            let mut attempts = self.peers.all().len();
            while attempts > 0 {
                match self.fetch_batch(&*self.still_missing(ids).await?).await? {
                    Fetched::Progress => {}
                    Fetched::Failed => attempts -= 1,
                    Fetched::NothingToAsk => break,
                }
            }
            Ok(())
        };
        timeout(time, fetch).await.unwrap_or(Ok(()))
    }

    /// Gets the references that a trace lacks, if they are few. Returns those that it still lacks and
    /// that a peer has.
    pub async fn fetch_few(&self) -> Result<Ids, StoreError> {
        let fetchable = self.fetchable().await?;
        if fetchable.is_empty() || fetchable.len() > FEW_MAX {
            return Ok(Arc::new(fetchable));
        }
        self.fetch(&fetchable, FEW_TIMEOUT).await?;
        self.still_missing(&fetchable).await
    }

    /// Returns the peer with the most references, if it has more than this node, and one of `lacking`.
    pub async fn better_peer(&self, lacking: &BTreeSet<Digest>) -> Option<Peer> {
        let own_count = self.held().await.len();
        let peers = self.peers.all();
        let offers = self.state.offers.lock();
        let offered = peers.into_iter().filter_map(|peer| Some((offers.get(&peer.id)?, peer)));
        let better = offered
            .filter(|(offer, _)| offer.count > own_count && lacking.iter().any(|id| offer.has(id)));
        better
            .min_by_key(|(offer, peer)| (Reverse(offer.count), peer.is_leader))
            .map(|(_, peer)| peer)
    }

    /// Waits a limited time until another member has each reference that only `leaving` has. Returns
    /// `None` if that is no peer.
    pub async fn rescue(&self, leaving: &NodeName) -> Result<Option<Loss>, StoreError> {
        let deadline = clock::now() + REFERENCE_FETCH_TIMEOUT;
        loop {
            let peers = self.peers.all();
            let Some(peer) = peers.iter().find(|peer| peer.name == *leaving).cloned() else {
                return Ok(None);
            };
            let missing = self.missing().await?;
            if missing.is_empty() {
                return Ok(Some(Loss::Certain(0)));
            }
            self.ask(peers, &missing).await;
            let mut others = self.state.offers.lock().clone();
            let own_offer = others.remove(&peer.id);
            let mut sole = &*missing - &offers::offered(&others, &missing);
            let Some(own_offer) = own_offer else {
                return Ok(Some(Loss::Possible(sole.len() as u64)));
            };
            sole.retain(|id| own_offer.has(id));
            if sole.is_empty() || clock::now() >= deadline {
                return Ok(Some(Loss::Certain(sole.len() as u64)));
            }
            self.fetch(&sole, deadline.saturating_duration_since(clock::now())).await?;
            // If this node cannot keep them, the others fetch them meanwhile.
            sleep(BATCH_INTERVAL).await;
        }
    }
}
