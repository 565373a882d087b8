//! Detects that this node and a peer have committed different entries.
//!
//! This happens if a node with a rolled-back disk helps to elect a leader (`rollback`). Either side
//! may then have the only copy of a record, so the two nodes reject each other's Raft messages. The
//! side with a majority keeps its quorum, and an operator merges the records of the other side.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::entry::RaftEntry as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, RaftId};

use super::Consensus;
use super::log_store::{PURGED_KEY, read_range};
use super::state_machine::AppliedState;
use super::types::{LogId, SnapshotHeader};
use crate::ledger::chain::ChainHead;
use crate::ledger::export::{StagedLedger, discard};
use crate::ledger::state::LedgerState;
use crate::store::{Column, Reader, StoreError, load};

/// The last entry that a node has applied, and the head of its ledger after that entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerPosition {
    pub applied: Option<LogId>,
    pub head: ChainHead,
}

impl LedgerPosition {
    fn load(view: &dyn Reader) -> Result<Self, StoreError> {
        Ok(Self { applied: AppliedState::load(view)?.applied, head: LedgerState::load(view)?.head })
    }

    /// Returns true if the history in `view` cannot lead to or from this position. The node that
    /// has applied fewer entries may be unable to tell.
    fn contradicts(&self, view: &dyn Reader) -> Result<bool, StoreError> {
        let Some(theirs) = self.applied else { return Ok(false) };
        let Some(own) = AppliedState::load(view)?.applied else { return Ok(false) };
        // Log ids are ordered by term first. Within one history, a later entry has a greater id.
        if theirs.index() > own.index() {
            return Ok(theirs < own);
        }
        if theirs > own || !LedgerState::load(view)?.extends(view, self.head)? {
            return Ok(true);
        }
        // The records match, but other entries may differ. While a snapshot replaces the log, that
        // log may still have entries that were never committed.
        let purged: Option<LogId> = load(view, Column::Meta, PURGED_KEY, "the purge position")?;
        let is_purged = purged.is_some_and(|purged| theirs.index() <= purged.index());
        if is_purged || logged_id(view, own.index())? != Some(own) {
            return Ok(false);
        }
        Ok(logged_id(view, theirs.index())?.is_some_and(|logged| logged != theirs))
    }
}

fn logged_id(view: &dyn Reader, index: u64) -> Result<Option<LogId>, StoreError> {
    Ok(read_range(view, index, index.saturating_add(1))?.first().map(|entry| entry.log_id()))
}

/// The result of comparing this node's ledger with that of one peer.
#[derive(Debug, Clone, Copy)]
struct Comparison {
    raft_id: RaftId,
    has_diverged: bool,
}

/// The latest comparison with each peer. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Comparisons(Arc<Mutex<BTreeMap<NodeName, Comparison>>>);

impl Comparisons {
    /// Stores a result. A divergence lasts until a new member takes the peer's name.
    pub fn record(&self, peer: &NodeName, raft_id: RaftId, has_diverged: bool) {
        let mut peers = self.0.lock();
        let known = peers.get(peer).filter(|known| known.raft_id == raft_id);
        let has_diverged = has_diverged || known.is_some_and(|known| known.has_diverged);
        peers.insert(peer.clone(), Comparison { raft_id, has_diverged });
    }

    /// Returns the Raft id of `peer` if its ledger has diverged.
    pub fn diverged(&self, peer: &NodeName) -> Option<RaftId> {
        self.0.lock().get(peer).filter(|known| known.has_diverged).map(|known| known.raft_id)
    }

    fn contains(&self, peer: &NodeName, raft_id: RaftId) -> bool {
        self.0.lock().get(peer).is_some_and(|known| known.raft_id == raft_id)
    }
}

impl Consensus {
    /// Compares this node's ledger with that of `peer`, and stores the result. Returns this node's
    /// position, or `None` if the store failed.
    pub(super) async fn compare_ledgers(
        &self,
        peer: &NodeName,
        raft_id: RaftId,
        theirs: LedgerPosition,
    ) -> Option<LedgerPosition> {
        let (own, has_diverged) = self.read_position(theirs).await?;
        self.comparisons.record(peer, raft_id, has_diverged);
        Some(own)
    }

    /// Returns this node's position, or `None` if the store failed.
    pub(super) async fn ledger_position(&self) -> Option<LedgerPosition> {
        self.read_position(LedgerPosition::default()).await.map(|(own, _)| own)
    }

    /// Returns this node's position, and whether `other` contradicts it.
    async fn read_position(&self, other: LedgerPosition) -> Option<(LedgerPosition, bool)> {
        let store = Arc::clone(&self.ctx.store);
        let read = move || {
            let mut result = None;
            // Ignore the error: the node reports a failed read and exits.
            let _ = store.view(&mut |view| {
                result = Some((LedgerPosition::load(view)?, other.contradicts(view)?));
                Ok(())
            });
            result
        };
        self.rt().blocking(read).await
    }

    /// Returns the `snapshot` from `peer` if it has all records and watermark keys of this node.
    /// Otherwise deletes it.
    ///
    /// # Errors
    /// Returns the reason for the leader.
    pub(super) async fn check_snapshot(
        &self,
        peer: &NodeName,
        header: &SnapshotHeader,
        snapshot: StagedLedger,
    ) -> Result<StagedLedger, String> {
        let store = Arc::clone(&self.ctx.store);
        let check = move || -> Result<_, StoreError> {
            if snapshot.extends_current(&*store)? {
                return Ok(Ok(snapshot));
            }
            discard(&*store, snapshot.generation())?;
            Ok(Err(LedgerPosition::load(&*store)?))
        };
        let checked = self.rt().blocking(check).await.map_err(|error| error.to_string())?;
        checked.map_err(|own| {
            // This node may have overtaken the snapshot meanwhile. And if the peer's own ledger is
            // known to match, the snapshot is forged.
            let raft_id = RaftId(header.vote.leader_id.voted_for);
            if own.applied < header.meta.last_log_id && !self.comparisons.contains(peer, raft_id) {
                self.comparisons.record(peer, raft_id, true);
            }
            let records = own.head.records;
            format!(
                "snapshot rejected: it does not begin with the {records} records of this node, or \
                 lacks one of its watermark keys"
            )
        })
    }

    /// Returns the members that have committed other entries than this node.
    pub fn diverged_peers(&self) -> Vec<NodeName> {
        let view = self.view();
        let members = view.members.iter();
        let diverged = members.filter(|it| self.comparisons.diverged(&it.name) == Some(it.raft_id));
        diverged.map(|member| member.name.clone()).collect()
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use openraft::vote::RaftLeaderId as _;
    use stegcluster_fixtures::records::record;

    use super::super::log_store::key;
    use super::super::testing::single_node;
    use super::super::types::{Entry, SnapshotMeta, Vote};
    use super::*;
    use crate::ledger::Command;
    use crate::ledger::apply::Applier;
    use crate::ledger::export::{Importer, export};
    use crate::store::{MemoryStore, Store, WriteDurability};

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(openraft::impls::leader_id_std::LeaderId::new(term, 1).to_committed(), index)
    }

    /// Returns a store that has applied `entries`, such as `1a 2`: a term, and maybe a record id.
    fn history(entries: &str, is_purged: bool) -> MemoryStore {
        let store = MemoryStore::default();
        for (entry, index) in entries.split_whitespace().zip(1..) {
            let (term, id) = entry.split_at(1);
            let applied = log_id(term.parse().unwrap(), index);
            let mut applier = Applier::new(&store, LedgerState::load(&store).unwrap());
            if !id.is_empty() {
                applier.apply(Command::Put { record: record(id, id) }).unwrap();
            }
            let (mut batch, _) = applier.finish().unwrap();
            AppliedState { applied: Some(applied), ..Default::default() }.save(&mut batch).unwrap();
            if !is_purged {
                let entry = Entry::new_blank(applied);
                batch.put_json(Column::Log, key(index), "an entry", &entry).unwrap();
            }
            store.write(batch, WriteDurability::Synced).unwrap();
        }
        store
    }

    fn either_detects(a: &MemoryStore, b: &MemoryStore) -> bool {
        let detects = |own: &MemoryStore, other: &MemoryStore| {
            LedgerPosition::load(other).unwrap().contradicts(own).unwrap()
        };
        detects(a, b) || detects(b, a)
    }

    #[test]
    fn node_that_is_only_behind_has_not_diverged() {
        for is_purged in [false, true] {
            let ahead = history("1a 1b 2 2c", is_purged);
            for behind in ["", "1a", "1a 1b 2", "1a 1b 2 2c"] {
                assert!(!either_detects(&ahead, &history(behind, is_purged)), "{behind}");
            }
        }
    }

    #[test]
    fn different_records_are_detected_in_any_term_even_without_a_log() {
        for is_purged in [false, true] {
            let intact = history("1a 2b 2c", is_purged);
            for other in ["1a 3", "1a 3 3 3", "1a 3 3x 3y", "1a 2x", "1a 2x 2y 2z", "1a 1x"] {
                assert!(either_detects(&intact, &history(other, is_purged)), "{other}");
            }
        }
    }

    #[test]
    fn different_entries_without_records_are_detected() {
        assert!(either_detects(&history("1a 1", false), &history("1a 2 2b", false)));
    }

    #[test]
    fn divergence_lasts_until_the_peer_is_replaced() {
        let comparisons = Comparisons::default();
        let peer = "n2".parse().unwrap();
        comparisons.record(&peer, RaftId(2), true);
        comparisons.record(&peer, RaftId(2), false);
        assert_eq!(comparisons.diverged(&peer), Some(RaftId(2)));
        comparisons.record(&peer, RaftId(4), false);
        assert_eq!(comparisons.diverged(&peer), None);
    }

    #[tokio::test]
    async fn newer_snapshot_that_lacks_a_record_is_a_divergence() {
        let consensus = single_node().await;
        consensus.propose(Command::Put { record: record("a", "a") }).await.unwrap();
        consensus.wait_applied(2).await.unwrap();
        let peer = "n2".parse().unwrap();
        for (last, diverged) in [(log_id(1, 1), None), (log_id(9, 9), Some(RaftId(2)))] {
            let mut importer = Importer::new(Arc::clone(&consensus.ctx.store)).unwrap();
            export(&MemoryStore::default(), &mut |chunk| importer.push(&chunk).is_ok()).unwrap();
            let meta =
                SnapshotMeta { last_log_id: Some(last), last_membership: Default::default() };
            let header = SnapshotHeader { vote: Vote::new_committed(9, 2), meta };
            let checked =
                consensus.check_snapshot(&peer, &header, importer.finish().unwrap()).await;
            assert!(checked.is_err());
            assert_eq!(consensus.comparisons.diverged(&peer), diverged);
        }
    }

    #[tokio::test]
    async fn snapshot_that_lacks_a_watermark_key_is_rejected() {
        let consensus = single_node().await;
        let key = crate::watermark_key::WatermarkKey::generate();
        consensus.propose(Command::AddWatermarkKey { key }).await.unwrap();
        consensus.wait_applied(2).await.unwrap();
        let store = &consensus.ctx.store;
        let empty: Arc<dyn Store> = Arc::new(MemoryStore::default());
        for (source, is_accepted) in [(&empty, false), (store, true)] {
            let mut chunks = Vec::new();
            export(&**source, &mut |chunk| {
                chunks.extend(chunk);
                true
            })
            .unwrap();
            let mut importer = Importer::new(Arc::clone(store)).unwrap();
            importer.push(&chunks).unwrap();
            assert_eq!(importer.finish().unwrap().extends_current(&**store).unwrap(), is_accepted);
        }
    }
}
