//! Remembers which of this node's missing references each peer has. Does no I/O.
//!
//! A node asks a peer about each reference once. After that, the peer only says what it has added.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::RaftId;
use stegcluster_types::Digest;

/// One question has at most this many ids, which take 67 kB.
const IDS_MAX: usize = 1000;
/// A peer sends at most this many references for one request. That takes 11 s at 30 Mbit/s.
const BATCH_MAX: usize = 128;

/// Asks a peer which references it has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Question {
    pub ids: Vec<Digest>,
    /// The `revision` of the peer's last response.
    pub since: Option<u64>,
}

/// What a peer has.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OfferResponse {
    pub revision: u64,
    /// The number of all its references.
    pub count: usize,
    /// For each id of the question, whether the peer has that reference.
    pub has: Vec<bool>,
    /// What the peer has got since the question's revision. `None` if it cannot tell, as after a
    /// restart.
    pub added: Option<Vec<Digest>>,
}

/// What one peer has reported.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    revision: Option<u64>,
    /// See [`OfferResponse::count`].
    pub count: usize,
    has: Arc<BTreeMap<Digest, bool>>,
    /// The requests in a row that have brought nothing.
    pub failures: usize,
    /// The revision in the peer's status when it last reported. That status may lag behind.
    pub announced: Option<u64>,
}

impl Offer {
    /// Returns the next question about the `missing` references, and forgets all others.
    pub fn question(&mut self, missing: &BTreeSet<Digest>) -> Question {
        Arc::make_mut(&mut self.has).retain(|id, _| missing.contains(id));
        let unknown = missing.iter().filter(|id| !self.has.contains_key(id));
        Question { ids: unknown.take(IDS_MAX).copied().collect(), since: self.revision }
    }

    /// Records the `response` to `question`.
    pub fn record(&mut self, question: Question, response: OfferResponse) {
        let known = Arc::make_mut(&mut self.has);
        match response.added {
            Some(added) => {
                for id in added {
                    known.entry(id).and_modify(|has| *has = true);
                }
            }
            None if self.revision == Some(response.revision) => {}
            None => known.clear(),
        }
        let has = response.has.into_iter().chain(std::iter::repeat(false));
        known.extend(question.ids.into_iter().zip(has));
        self.revision = Some(response.revision);
        self.count = response.count;
    }

    /// Returns true if the peer has reported on each of the `missing` references.
    pub fn covers(&self, missing: &BTreeSet<Digest>) -> bool {
        missing.iter().all(|id| self.has.contains_key(id))
    }

    pub fn has(&self, id: &Digest) -> bool {
        self.has.get(id) == Some(&true)
    }

    /// Returns those of `ids` that the peer should send next. After a failure that is one, and
    /// another each time, because this node may be unable to store any, or only this one.
    pub fn batch(&self, ids: &BTreeSet<Digest>) -> Vec<Digest> {
        let offered = ids.iter().filter(|id| self.has(id)).copied();
        match self.failures {
            0 => offered.take(BATCH_MAX).collect(),
            failures => Vec::from_iter(offered.cycle().nth(failures)),
        }
    }

    /// Records that the peer could not send `ids` after all.
    pub fn withdraw(&mut self, ids: Vec<Digest>) {
        for id in ids {
            Arc::make_mut(&mut self.has).insert(id, false);
        }
    }
}

/// The offers of the peers that have responded to the last question.
pub type Offers = BTreeMap<RaftId, Offer>;

/// Returns those of `ids` that at least one peer has.
pub fn offered(offers: &Offers, ids: &BTreeSet<Digest>) -> BTreeSet<Digest> {
    ids.iter().filter(|id| offers.values().any(|offer| offer.has(id))).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_is_asked_once_until_the_peer_restarts() {
        let missing: BTreeSet<_> =
            (0..1500_u32).map(|it| Digest::sha256(&it.to_le_bytes())).collect();
        let first = *missing.first().unwrap();
        let mut offer = Offer::default();
        let mut ask = |revision, added| {
            let question = offer.question(&missing);
            let asked = question.ids.len();
            offer.record(question, OfferResponse { revision, added, ..OfferResponse::default() });
            (asked, offer.covers(&missing), offer.has(&first))
        };
        assert_eq!(ask(7, None), (1000, false, false));
        assert_eq!(ask(7, None), (500, true, false));
        assert_eq!(ask(8, Some(vec![first])), (0, true, true));
        assert_eq!(ask(99, None), (0, false, false));
        assert_eq!(ask(99, Some(vec![])), (1000, false, false));
    }

    #[test]
    fn failed_transfer_is_repeated_with_one_reference_and_then_with_another() {
        let ids = [1, 2, 3].map(|byte| Digest([byte; 32]));
        let mut offer = Offer::default();
        let question = offer.question(&ids.into());
        offer.record(
            question,
            OfferResponse { has: vec![true, false, true], ..OfferResponse::default() },
        );
        let batch = |failures| Offer { failures, ..offer.clone() }.batch(&ids.into());
        assert_eq!([0, 1, 2].map(batch), [vec![ids[0], ids[2]], vec![ids[2]], vec![ids[0]]]);
    }
}
