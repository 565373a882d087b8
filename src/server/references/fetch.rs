//! Gets the references that this node lacks from the other members. Begin with
//! [`References::converge`], which does that in the background. A trace, a backup and the removal of
//! a member do not wait for it, and fetch what they need after a [`Survey`] of their own.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use stegcluster_api::cluster::ReferenceStatus;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::{REFERENCE_FETCH_TIMEOUT, REFERENCES_FEW_MAX};
use stegcluster_cluster::peer::PeerError;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::StoreError;
use stegcluster_platform::clock;
use stegcluster_types::Digest;
use tokio::time::{sleep, timeout, timeout_at};

use super::offers::{self, Offer, Offers};
use super::peers::Peer;
use super::{Ids, References};

/// The node that has marked sends a new reference within about this time.
const SPREAD_TIME: Duration = Duration::from_millis(500);
/// How often an idle node looks at its disk, and at its peers' last status. That sends nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// New records are collected for this long.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// A peer whose status has failed gets this long for a response.
const SILENCE_MAX: Duration = Duration::from_millis(250);
/// The delay after a transfer without any result doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The references that this node lacks, and what the peers have reported about them.
#[derive(Clone, Default)]
pub struct Survey {
    missing: Ids,
    offers: Offers,
}

impl Survey {
    /// Returns the missing references that a peer has.
    pub fn fetchable(&self) -> BTreeSet<Digest> {
        offers::offered(&self.offers, &self.missing)
    }
}

/// A peer that has references which this node lacks.
pub struct Holder {
    pub peer: Peer,
    /// True if it has every reference that this node has or could fetch.
    pub has_all: bool,
}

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
    /// It does not say what it has, and no other member has this many references.
    Possible(u64),
}

impl References {
    /// Fetches what this node lacks, and counts it for the status, until the node stops.
    pub async fn converge(self, replica: Replica) {
        let mut views = replica.views.subscribe();
        let mut survey = Survey::default();
        let mut backoff = CHECK_INTERVAL;
        loop {
            let applied = views.borrow().applied;
            match self.fetch_in_background(&replica, &mut survey).await {
                Ok(Fetched::Progress) => backoff = CHECK_INTERVAL,
                Ok(Fetched::Failed) => {
                    sleep(backoff).await;
                    backoff = BACKOFF_MAX.min(2 * backoff);
                }
                Ok(Fetched::NothingToAsk) => {
                    let until = clock::now() + CHECK_INTERVAL;
                    // The references themselves came first, because they exist only a few times.
                    while clock::now() < until && self.index_one().await {}
                    let changed = async { drop(views.wait_for(|it| it.applied != applied).await) };
                    if timeout_at(until, changed).await.is_ok() {
                        sleep(BATCH_INTERVAL).await;
                    }
                }
                // A failed store stays failed until the node opens it again.
                Err(cause) => return tracing::warn!(%cause, "cannot find the missing references"),
            }
        }
    }

    /// Gives one reference its entry in the index. Returns false if none lacks that.
    async fn index_one(&self) -> bool {
        let Some(store) = self.store.clone() else { return false };
        let Some(id) = store.next_unindexed() else { return false };
        self.rt.blocking(move || store.index(id)).await;
        true
    }

    async fn fetch_in_background(
        &self,
        replica: &Replica,
        survey: &mut Survey,
    ) -> Result<Fetched, StoreError> {
        let earlier = std::mem::replace(&mut survey.missing, self.missing().await?);
        if (1..=REFERENCES_FEW_MAX).contains(&survey.missing.difference(&earlier).count()) {
            sleep(SPREAD_TIME).await;
            survey.missing = self.still_missing(&survey.missing).await?;
        }
        let mut peers = self.peers.all();
        peers.retain(Peer::keeps_references);
        survey.offers.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        peers.retain(|peer| {
            let is_current =
                |offer: &Offer| offer.announced == peer.revision && offer.covers(&survey.missing);
            !survey.offers.get(&peer.id).is_some_and(is_current)
        });
        self.ask(peers, survey).await;
        self.state.offers.lock().clone_from(&survey.offers);
        self.publish_counts(replica, survey);
        self.fetch_batch(survey).await
    }

    fn publish_counts(&self, replica: &Replica, survey: &Survey) {
        let missing = survey.missing.len() as u64;
        let unavailable = missing - survey.fetchable().len() as u64;
        *self.state.counted.lock() = Some(ReferenceStatus { missing, unavailable, revision: 0 });
        replica.metrics.references_missing.set(missing.cast_signed());
        replica.metrics.references_unavailable.set(unavailable.cast_signed());
    }

    async fn still_missing(&self, ids: &BTreeSet<Digest>) -> Result<Ids, StoreError> {
        Ok(Arc::new(self.missing().await?.intersection(ids).copied().collect()))
    }

    /// Asks all peers which of the missing references they have now.
    pub async fn survey(&self) -> Result<Survey, StoreError> {
        let peers = self.peers.all();
        if peers.is_empty() {
            return Ok(Survey::default());
        }
        let mut offers = self.state.offers.lock().clone();
        offers.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        let mut survey = Survey { missing: self.missing().await?, offers };
        self.ask(peers, &mut survey).await;
        Ok(survey)
    }

    /// Updates the offers of `peers`. One that does not respond has none afterwards.
    async fn ask(&self, peers: Vec<Peer>, survey: &mut Survey) {
        let Survey { missing, offers } = survey;
        if missing.is_empty() {
            return offers.clear();
        }
        let missing = &**missing;
        let ask = |peer: Peer| {
            let known = offers.remove(&peer.id).unwrap_or_default();
            async move {
                let offer = self.unless_silent(&peer, updated_offer(&peer, known, missing)).await?;
                Some((peer.id, offer))
            }
        };
        let responses = join_all(peers.into_iter().map(ask).collect_vec()).await;
        offers.extend(responses.into_iter().flatten());
    }

    /// Returns the result of a `request`, unless it fails or `peer` no longer responds. The kernel of a
    /// frozen peer keeps its connections open.
    async fn unless_silent<T>(
        &self,
        peer: &Peer,
        request: impl Future<Output = Result<T, PeerError>>,
    ) -> Option<T> {
        let mut request = std::pin::pin!(request);
        loop {
            if let Ok(result) = timeout(SILENCE_MAX, &mut request).await {
                return result.ok();
            }
            self.peers.all().iter().find(|it| it.id == peer.id && it.responds)?;
        }
    }

    /// Has one peer send some of the missing references.
    async fn fetch_batch(&self, survey: &mut Survey) -> Result<Fetched, StoreError> {
        let Some(store) = self.store() else { return Ok(Fetched::NothingToAsk) };
        let mut wanted = survey.fetchable();
        wanted.retain(|id| !store.is_newer(*id));
        if wanted.is_empty() || self.check_free_space().await.is_err() {
            return Ok(Fetched::NothingToAsk);
        }
        let _fetching = self.state.fetching.lock().await;
        survey.missing = self.still_missing(&survey.missing).await?;
        wanted.retain(|id| survey.missing.contains(id));
        if wanted.is_empty() {
            return Ok(Fetched::Progress);
        }
        // The leader comes last, because its queue delays every write, and the news of its crash.
        let senders = self.peers.all().into_iter().filter_map(|peer| {
            let offer = survey.offers.get(&peer.id)?;
            let batch = offer.batch(&wanted);
            if batch.is_empty() { None } else { Some((offer.failures, peer, batch)) }
        });
        let sender = senders.min_by_key(|(failures, peer, _)| (*failures, peer.is_leader));
        let Some((_, peer, batch)) = sender else { return Ok(Fetched::NothingToAsk) };
        let unread = self.unless_silent(&peer, peer.request(&batch)).await.unwrap_or_default();
        survey.missing = self.still_missing(&survey.missing).await?;
        let has_progress =
            !unread.is_empty() || batch.iter().any(|id| !survey.missing.contains(id));
        let offer = survey.offers.entry(peer.id).or_default();
        offer.withdraw(unread);
        offer.failures = if has_progress { 0 } else { offer.failures + 1 };
        Ok(if has_progress { Fetched::Progress } else { Fetched::Failed })
    }

    /// Fetches the missing references for at most `time`, as far as the peers have offered them.
    pub async fn fetch(&self, survey: &mut Survey, time: Duration) -> Result<(), StoreError> {
        let fetch = async {
            // After a failure, another peer is asked.
            let mut attempts = survey.offers.len();
            while attempts > 0 {
                match self.fetch_batch(survey).await? {
                    Fetched::Progress => {}
                    Fetched::Failed => attempts -= 1,
                    Fetched::NothingToAsk => break,
                }
            }
            Ok::<_, StoreError>(())
        };
        timeout(time, fetch).await.unwrap_or(Ok(()))?;
        survey.missing = self.still_missing(&survey.missing).await?;
        Ok(())
    }

    /// Returns the peers that have some of the missing references, the one with the most first.
    pub async fn holders(&self, survey: &Survey) -> Vec<Holder> {
        let lacking = survey.fetchable();
        let all_count = self.held().await.len() + lacking.len();
        let peers = self.peers.all().into_iter();
        peers
            .filter_map(|peer| Some((survey.offers.get(&peer.id)?, peer)))
            .filter(|(offer, _)| lacking.iter().any(|id| offer.has(id)))
            .sorted_by_key(|(offer, peer)| (Reverse(offer.count), peer.is_leader))
            .map(|(offer, peer)| Holder { peer, has_all: offer.count >= all_count })
            .collect()
    }

    /// Waits a limited time until another member has each reference that only `leaving` has. Returns
    /// `None` if that is no peer, or if the ledger cannot be read.
    pub async fn rescue(&self, leaving: NodeName) -> Option<Loss> {
        let this = self.clone();
        // The caller is on Raft's runtime, and the sets of ids may be large.
        self.rt.spawn("rescue", async move { this.rescue_here(&leaving).await }).await.ok()?
    }

    async fn rescue_here(&self, leaving: &NodeName) -> Option<Loss> {
        let deadline = clock::now() + REFERENCE_FETCH_TIMEOUT;
        loop {
            let peer = self.peers.all().into_iter().find(|peer| peer.name == *leaving)?;
            let mut survey = self.survey().await.ok()?;
            let offer = survey.offers.remove(&peer.id);
            let mut sole = &*survey.missing - &survey.fetchable();
            sole.retain(|id| offer.as_ref().is_none_or(|offer| offer.has(id)));
            let count = sole.len() as u64;
            let may_arrive = count > 0 && (offer.is_some() || peer.keeps_references());
            if !may_arrive || clock::now() >= deadline {
                return Some(offer.map_or(Loss::Possible(count), |_| Loss::Certain(count)));
            }
            survey.missing = Arc::new(sole);
            survey.offers.extend(offer.map(|offer| (peer.id, offer)));
            self.fetch(&mut survey, deadline.saturating_duration_since(clock::now())).await.ok()?;
            // If this node cannot keep them, the others fetch them meanwhile.
            sleep(BATCH_INTERVAL).await;
        }
    }
}

/// Asks `peer` until its `offer` covers the `missing` references.
async fn updated_offer(
    peer: &Peer,
    mut offer: Offer,
    missing: &BTreeSet<Digest>,
) -> Result<Offer, PeerError> {
    offer.announced = peer.revision;
    loop {
        let question = offer.question(missing);
        let response = peer.ask(&question).await?;
        offer.record(question, response);
        if offer.covers(missing) {
            return Ok(offer);
        }
    }
}
