//! Detects that this node's disk was rolled back to an older copy. Begin with
//! [`RollbackGuard::verify`].
//!
//! Such a node has lost votes and acknowledged entries, so it must not use its old Raft id. The
//! copy is internally consistent, so only peers can detect the rollback. Each node therefore stores
//! the latest [`Checkpoint`] of every peer. After a restart, a node exchanges no votes or entries
//! with a peer until it has verified its disk against that peer's stored checkpoint.
//!
//! A peer may lie, so one report only makes the node cautious. The node gives up its data only
//! after a second peer has confirmed the report, or has shown that the cluster works without it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_host::clock;
use tokio::sync::watch;

use crate::store::{Batch, Column, LogWriter, Reader, StoreError, load};

const KEY: &[u8] = b"raft/checkpoints";
const DESCRIPTION: &str = "the checkpoints";
/// How many of its own process starts a node remembers. A checkpoint from an earlier start is
/// verified by term and log index only.
const STARTS_MAX: usize = 32;
/// How many peers must report a rollback to prove it.
const WITNESSES_MIN: usize = 2;

/// State that a node had on stable storage. No crash or power loss can undo it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    pub raft_id: RaftId,
    /// Identifies one process start by a counter and a random nonce. A node restored from an old
    /// disk copy reuses a counter value, but with a different nonce.
    pub start: (u64, u32),
    pub term: u64,
    /// The index of a committed entry in the node's log.
    pub index: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct CheckpointHistory {
    /// The nonce of each recent start of this node, by start counter.
    starts: BTreeMap<u64, u32>,
    peers: BTreeMap<NodeName, Checkpoint>,
}

impl CheckpointHistory {
    fn to_batch(&self) -> Result<Batch, StoreError> {
        let mut batch = Batch::default();
        batch.put_json(Column::Meta, KEY, DESCRIPTION, self)?;
        Ok(batch)
    }
}

/// The result of comparing this node's disk with one peer's checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Verdict {
    Verified,
    Accuses {
        evidence: String,
        /// True if the peer had not verified this process before. The node then takes no part in
        /// Raft. Otherwise it only ignores that peer.
        suspends: bool,
    },
}

#[derive(Debug, Default)]
struct Verdicts {
    peers: BTreeMap<NodeName, Verdict>,
    /// Describes the rollback, once it is confirmed.
    confirmed: Option<String>,
}

impl Verdicts {
    fn evidence(&self) -> impl Iterator<Item = &str> {
        self.peers.values().filter_map(|verdict| match verdict {
            Verdict::Verified => None,
            Verdict::Accuses { evidence, .. } => Some(evidence.as_str()),
        })
    }

    fn is_suspended(&self) -> bool {
        let suspends = |it: &Verdict| matches!(it, Verdict::Accuses { suspends: true, .. });
        self.confirmed.is_some() || self.peers.values().any(suspends)
    }

    fn confirm(&mut self) {
        let evidence = self.evidence().collect::<Vec<_>>().join("; ");
        self.confirmed.get_or_insert(format!("the data directory is an older copy: {evidence}"));
    }
}

/// Detects that this node's disk was restored from an older copy, by comparing it with the
/// checkpoints that peers hold. Also stores the peers' checkpoints.
#[derive(Debug)]
pub struct RollbackGuard {
    me: RaftId,
    start: (u64, u32),
    history: watch::Sender<CheckpointHistory>,
    verdicts: watch::Sender<Verdicts>,
}

impl RollbackGuard {
    /// Loads the checkpoint history and records this process start. The caller must fsync the
    /// returned batch before using the guard. Blocks on the disk.
    ///
    /// # Errors
    /// The store failed, or is corrupt.
    pub fn open(me: RaftId, store: &dyn Reader) -> Result<(Self, Batch), StoreError> {
        let mut history: CheckpointHistory =
            load(store, Column::Meta, KEY, DESCRIPTION)?.unwrap_or_default();
        let number = history.starts.last_key_value().map_or(1, |(last, _)| last + 1);
        let id = clock::uuid_v4().as_u128() as u32;
        history.starts.insert(number, id);
        if history.starts.len() > STARTS_MAX {
            history.starts.pop_first();
        }
        let batch = history.to_batch()?;
        let verdicts = watch::Sender::default();
        let history = watch::Sender::new(history);
        Ok((Self { me, start: (number, id), history, verdicts }, batch))
    }

    /// Returns this node's checkpoint with this term and log index.
    pub fn checkpoint(&self, term: u64, index: u64) -> Checkpoint {
        Checkpoint { raft_id: self.me, start: self.start, term, index }
    }

    /// Verifies this node's `current` state against `seen`, the checkpoint that `peer` stored. Read
    /// `current` after `seen` arrives, or a delayed message could be mistaken for a rollback.
    pub fn verify(&self, peer: &NodeName, seen: Option<Checkpoint>, current: Checkpoint) {
        let lost_state = seen.and_then(|seen| self.lost_state(seen, current));
        self.verdicts.send_if_modified(|verdicts| {
            let previous = verdicts.peers.get(peer);
            let verdict = match (lost_state, previous) {
                (None, _) => Verdict::Verified,
                (Some(_), Some(Verdict::Accuses { .. })) => return false,
                (Some(lost_state), previous) => {
                    let evidence = format!("{peer} saw this node {lost_state}");
                    let suspends = previous.is_none();
                    let effect = if suspends {
                        "waits for a quorum of its peers to confirm that"
                    } else {
                        "ignores that peer until another one confirms that"
                    };
                    tracing::error!(
                        %peer, evidence,
                        "a peer reports that the data directory is an older copy; this node \
                         {effect}. If it is wrong, stop that peer, and restart this node"
                    );
                    Verdict::Accuses { evidence, suspends }
                }
            };
            let is_new = verdicts.peers.insert(peer.clone(), verdict.clone()) != Some(verdict);
            if verdicts.evidence().count() >= WITNESSES_MIN {
                verdicts.confirm();
            }
            is_new
        });
    }

    /// Confirms another peer's report if `peer` has committed entries that this suspended node
    /// lacks. The others then have a quorum without this node, so a rejoin loses nothing.
    pub fn note_progress(&self, peer: &NodeName, theirs: Option<Checkpoint>, current: Checkpoint) {
        let is_ahead = theirs.is_some_and(|theirs| theirs.index > current.index);
        self.verdicts.send_if_modified(|verdicts| {
            let confirms = is_ahead
                && verdicts.is_suspended()
                && verdicts.peers.get(peer) == Some(&Verdict::Verified);
            if confirms {
                verdicts.confirm();
            }
            confirms
        });
    }

    /// Returns true if `seen` has state that `current` lacks.
    pub fn is_contradicted(&self, seen: Option<Checkpoint>, current: Checkpoint) -> bool {
        seen.is_some_and(|seen| self.lost_state(seen, current).is_some())
    }

    fn lost_state(&self, seen: Checkpoint, current: Checkpoint) -> Option<String> {
        if seen.raft_id != self.me {
            return (seen.raft_id > self.me).then(|| format!("rejoin as member {}", seen.raft_id));
        }
        let (number, id) = seen.start;
        let known_id = self.history.borrow().starts.get(&number).copied();
        if seen.index > current.index {
            Some(format!("store entry {}, but its log ends at {}", seen.index, current.index))
        } else if seen.term > current.term {
            Some(format!("in term {}, but it is in term {}", seen.term, current.term))
        } else if number > self.start.0 || known_id.is_some_and(|known| known != id) {
            Some("run after the copy was made".to_owned())
        } else {
            None
        }
    }

    /// Returns true if this node may exchange votes and entries with `peer`.
    pub fn is_verified(&self, peer: &NodeName) -> bool {
        let verdicts = self.verdicts.borrow();
        !verdicts.is_suspended() && verdicts.peers.get(peer) == Some(&Verdict::Verified)
    }

    /// Waits until a rollback is detected, and returns the evidence. Cancel-safe.
    pub async fn detected(&self) -> String {
        let mut verdicts = self.verdicts.subscribe();
        let failed = verdicts.wait_for(|verdicts| verdicts.confirmed.is_some()).await;
        failed.ok().and_then(|failed| failed.confirmed.clone()).unwrap_or_default()
    }

    /// Returns the latest checkpoint of `peer`.
    pub fn peer_checkpoint(&self, peer: &NodeName) -> Option<Checkpoint> {
        self.history.borrow().peers.get(peer).copied()
    }

    /// Stores a checkpoint of `peer`. Checkpoints may arrive out of order.
    pub fn record(&self, peer: &NodeName, new: Checkpoint) {
        self.history.send_if_modified(|history| {
            let merged = match history.peers.get(peer) {
                Some(old) if old.raft_id > new.raft_id => return false,
                Some(old) if old.raft_id == new.raft_id => Checkpoint {
                    raft_id: old.raft_id,
                    start: if new.start.0 > old.start.0 { new.start } else { old.start },
                    term: old.term.max(new.term),
                    index: old.index.max(new.index),
                },
                _ => new,
            };
            history.peers.insert(peer.clone(), merged) != Some(merged)
        });
    }

    /// Writes the peers' checkpoints whenever they change. Cancel-safe.
    ///
    /// # Errors
    /// The writer has stopped.
    pub async fn persist(&self, writer: &LogWriter) -> Result<(), StoreError> {
        let mut changes = self.history.subscribe();
        let mut synced_starts = Vec::new();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let history = changes.borrow_and_update().clone();
            let starts: Vec<_> = history.peers.values().map(|peer| peer.start).collect();
            if starts == synced_starts {
                // Only terms and indexes changed, so the log's next fsync is soon enough.
                writer.write_buffered(history.to_batch()?).await?;
            } else {
                writer.write_and_wait(history.to_batch()?).await?;
                synced_starts = starts;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, Store, WriteDurability};

    fn start(store: &MemoryStore) -> RollbackGuard {
        let (guard, batch) = RollbackGuard::open(RaftId(2), store).unwrap();
        store.write(batch, WriteDurability::Synced).unwrap();
        guard
    }

    /// Starts a node in term 3 with 10 entries, and returns whether it verifies against `seen`.
    fn verifies(store: &MemoryStore, seen: Checkpoint) -> bool {
        let (guard, peer) = (start(store), "n1".parse().unwrap());
        assert!(!guard.is_verified(&peer));
        guard.verify(&peer, Some(seen), guard.checkpoint(3, 10));
        guard.is_verified(&peer)
    }

    #[test]
    fn restarts_are_not_a_rollback() {
        let store = MemoryStore::default();
        let seen = start(&store).checkpoint(3, 10);
        assert!((0..2 * STARTS_MAX).all(|_| verifies(&store, seen)));
    }

    #[test]
    fn lost_entry_term_or_raft_id_is_a_rollback() {
        let store = MemoryStore::default();
        let seen = start(&store).checkpoint(3, 10);
        assert!(!verifies(&store, Checkpoint { index: 11, ..seen }));
        assert!(!verifies(&store, Checkpoint { term: 4, ..seen }));
        assert!(!verifies(&store, Checkpoint { raft_id: RaftId(4), ..seen }));
        assert!(verifies(&store, Checkpoint { raft_id: RaftId(1), index: 11, ..seen }));
    }

    #[test]
    fn one_peer_cannot_prove_a_rollback() {
        let liar: NodeName = "n1".parse().unwrap();
        let honest: NodeName = "n3".parse().unwrap();
        for was_verified in [false, true] {
            let guard = start(&MemoryStore::default());
            let current = guard.checkpoint(3, 10);
            let ahead = Some(Checkpoint { index: 99, ..current });
            if was_verified {
                guard.verify(&liar, None, current);
            }
            guard.verify(&honest, Some(current), current);
            for _ in 0..2 {
                guard.verify(&liar, ahead, current);
                guard.note_progress(&liar, ahead, current);
            }
            assert_eq!(guard.verdicts.borrow().confirmed, None);
            assert!(!guard.is_verified(&liar));
            assert_eq!(guard.is_verified(&honest), was_verified);
            guard.note_progress(&honest, ahead, current);
            assert_eq!(guard.verdicts.borrow().confirmed.is_none(), was_verified);
            guard.verify(&honest, ahead, current);
            assert!(guard.verdicts.borrow().confirmed.is_some());
        }
    }

    #[test]
    fn restarts_of_a_copy_do_not_mask_a_rollback() {
        let store = MemoryStore::default();
        let copy = store.stable();
        start(&store);
        let seen = start(&store).checkpoint(3, 10);
        assert!((0..4).all(|_| !verifies(&copy, seen)));
    }
}
