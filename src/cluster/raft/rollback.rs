//! Detects that this node's disk was rolled back to an older copy.
//!
//! Such a node has lost votes and acknowledged entries, so it must not use its old Raft id. The
//! copy is internally consistent, so only peers can detect the rollback. Each node therefore stores
//! the latest [`Checkpoint`] of every peer. After a restart, a node exchanges no votes or entries
//! with a peer until it has verified its disk against that peer's stored checkpoint.
//!
//! A peer may lie. So a node signs its checkpoints with a key that only it has, and gives up its
//! data only for its own signature, or after reports from two peers. One unsigned report only keeps
//! it out of Raft. Such a report can be true: a leader knows of later entries, and a copy may be
//! older than the key.

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId};
use stegcluster_platform::clock;
use stegcluster_types::Digest;
use tokio::sync::watch;

use crate::store::{Batch, Column, LogWriter, Reader, StoreError, load};

const KEY: &[u8] = b"raft/checkpoints";
const DESCRIPTION: &str = "the checkpoints";
/// How many of its own process starts a node remembers. A checkpoint from an earlier start is
/// verified by term and log index only.
const STARTS_MAX: usize = 32;
/// How many peers must report a rollback to prove it without a signature.
const WITNESSES_MIN: usize = 2;
/// The length of a truncated HMAC-SHA256 (RFC 2104, section 5).
const MAC_BYTES: usize = 16;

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
    /// The latest part of this state that the node has signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<SignedState>,
}

/// The fields of a [`Checkpoint`], with a MAC that only their node can make or check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SignedState {
    start: (u64, u32),
    term: u64,
    index: u64,
    mac: [u8; MAC_BYTES],
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct CheckpointHistory {
    /// The nonce of each recent start of this node, by start counter.
    starts: BTreeMap<u64, u32>,
    peers: BTreeMap<NodeName, Checkpoint>,
    /// Signs this node's checkpoints. `None` before the first start.
    #[serde(default)]
    key: Option<Digest>,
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

fn log_unproved_report(peer: &NodeName, evidence: &str, suspends: bool) {
    let effect = if suspends { "takes no part in Raft" } else { "ignores that peer" };
    tracing::error!(
        %peer, evidence,
        "a peer reports, without proof, that the data directory is an older copy; this node \
         {effect} until a second peer confirms that. If none does, see \"A node with old data\" in \
         repair.md"
    );
}

/// Detects that this node's disk was restored from an older copy, by comparing it with the
/// checkpoints that peers hold. Also stores the peers' checkpoints.
#[derive(Debug)]
pub struct RollbackGuard {
    me: RaftId,
    start: (u64, u32),
    /// Has the key, and has read the cluster and the Raft id.
    signer: Hmac<Sha256>,
    history: watch::Sender<CheckpointHistory>,
    verdicts: watch::Sender<Verdicts>,
}

impl RollbackGuard {
    /// Loads the checkpoint history and records this process start. The caller must fsync the
    /// returned batch before using the guard. Blocks on the disk.
    pub fn open(
        cluster: ClusterUuid,
        me: RaftId,
        store: &dyn Reader,
    ) -> Result<(Self, Batch), StoreError> {
        let mut history: CheckpointHistory =
            load(store, Column::Meta, KEY, DESCRIPTION)?.unwrap_or_default();
        let number = history.starts.last_key_value().map_or(1, |(last, _)| last + 1);
        let id = clock::uuid_v4().as_u128() as u32;
        history.starts.insert(number, id);
        if history.starts.len() > STARTS_MAX {
            history.starts.pop_first();
        }
        let random = || clock::uuid_v4().into_bytes();
        let key = history.key.get_or_insert_with(|| Digest::sha256_parts([random(), random()]));
        let signer = Hmac::<Sha256>::new_from_slice(&key.0).expect("HMAC accepts any key length");
        // `recover` keeps the key, but begins another history.
        let signer = signer.chain_update(cluster.0.as_bytes()).chain_update(me.0.to_be_bytes());
        let batch = history.to_batch()?;
        let verdicts = watch::Sender::default();
        let history = watch::Sender::new(history);
        Ok((Self { me, start: (number, id), signer, history, verdicts }, batch))
    }

    /// Returns this node's checkpoint with this term and log index, without a signature.
    pub fn checkpoint(&self, term: u64, index: u64) -> Checkpoint {
        Checkpoint { raft_id: self.me, start: self.start, term, index, signed: None }
    }

    /// Returns a signed checkpoint for a peer. `term` and `index` must be on stable storage.
    pub fn sign(&self, term: u64, index: u64) -> Checkpoint {
        let checkpoint = self.checkpoint(term, index);
        let full_mac = self.mac_of(checkpoint).finalize().into_bytes();
        let mac = std::array::from_fn(|at| full_mac[at]);
        let signed = Some(SignedState { start: self.start, term, index, mac });
        Checkpoint { signed, ..checkpoint }
    }

    fn mac_of(
        &self,
        Checkpoint { start: (number, id), term, index, .. }: Checkpoint,
    ) -> Hmac<Sha256> {
        let fields = [number, u64::from(id), term, index];
        self.signer.clone().chain_update(fields.map(u64::to_be_bytes).as_flattened())
    }

    /// Returns the part of `seen` that this node itself has signed.
    pub fn signed_part(&self, seen: Checkpoint) -> Option<Checkpoint> {
        let SignedState { start, term, index, mac } = seen.signed?;
        let signed = Checkpoint { start, ..self.checkpoint(term, index) };
        self.mac_of(signed).verify_truncated_left(&mac).ok().map(|()| signed)
    }

    /// Verifies this node's `current` state against `seen`, the checkpoint that `peer` stored. Read
    /// `current` after `seen` arrives, or a delayed message could be mistaken for a rollback.
    pub fn verify(&self, peer: &NodeName, seen: Option<Checkpoint>, current: Checkpoint) {
        if seen.is_some_and(|seen| seen.raft_id > self.me) {
            // A successor has this node's name. That is no rollback: the node must stop, and not
            // take the name back (`membership::follower`).
            return;
        }
        let lost_state = seen.and_then(|seen| self.lost_state(seen, current));
        let is_proved = lost_state.is_some()
            && self.is_contradicted(seen.and_then(|it| self.signed_part(it)), current);
        self.verdicts.send_if_modified(|verdicts| {
            let verdict = match (lost_state, verdicts.peers.get(peer)) {
                (None, _) => Verdict::Verified,
                (Some(_), Some(Verdict::Accuses { .. })) if !is_proved => return false,
                (Some(lost_state), previous) => {
                    let evidence = format!("{peer} saw this node {lost_state}");
                    let suspends = previous.is_none();
                    if !is_proved {
                        log_unproved_report(peer, &evidence, suspends);
                    }
                    Verdict::Accuses { evidence, suspends }
                }
            };
            let is_new = verdicts.peers.insert(peer.clone(), verdict.clone()) != Some(verdict);
            if is_proved || verdicts.evidence().count() >= WITNESSES_MIN {
                verdicts.confirm();
            }
            is_new || is_proved
        });
    }

    /// Returns true if `seen` has state that `current` lacks.
    pub fn is_contradicted(&self, seen: Option<Checkpoint>, current: Checkpoint) -> bool {
        seen.is_some_and(|seen| self.lost_state(seen, current).is_some())
    }

    fn lost_state(&self, seen: Checkpoint, current: Checkpoint) -> Option<String> {
        if seen.raft_id != self.me {
            return None;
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
                    signed: old.signed.max(new.signed),
                },
                _ => new,
            };
            history.peers.insert(peer.clone(), merged) != Some(merged)
        });
    }

    /// Writes the peers' checkpoints whenever they change. Cancel-safe.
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
        let (guard, batch) =
            RollbackGuard::open(ClusterUuid(uuid::Uuid::nil()), RaftId(2), store).unwrap();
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
    fn lost_entry_or_term_is_a_rollback() {
        let store = MemoryStore::default();
        let seen = start(&store).checkpoint(3, 10);
        assert!(!verifies(&store, Checkpoint { index: 11, ..seen }));
        assert!(!verifies(&store, Checkpoint { term: 4, ..seen }));
        assert!(verifies(&store, Checkpoint { raft_id: RaftId(1), index: 11, ..seen }));
    }

    #[test]
    fn replaced_node_neither_votes_nor_rejoins() {
        let guard = start(&MemoryStore::default());
        let current = guard.checkpoint(3, 10);
        for peer in ["n1", "n3"].map(|peer| peer.parse().unwrap()) {
            guard.verify(&peer, Some(Checkpoint { raft_id: RaftId(4), ..current }), current);
            assert!(!guard.is_verified(&peer));
        }
        assert_eq!(guard.verdicts.borrow().confirmed, None);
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
            }
            assert_eq!(guard.verdicts.borrow().confirmed, None);
            assert!(!guard.is_verified(&liar));
            assert_eq!(guard.is_verified(&honest), was_verified);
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

    /// Starts a node in term 3 with 10 entries, and returns whether one report of `seen` makes it
    /// give up its data.
    fn is_convinced(store: &MemoryStore, seen: Checkpoint) -> bool {
        let guard = start(store);
        guard.verify(&"n1".parse().unwrap(), Some(seen), guard.checkpoint(3, 10));
        guard.verdicts.borrow().confirmed.is_some()
    }

    #[test]
    fn own_signature_proves_a_rollback() {
        let store = MemoryStore::default();
        let first = start(&store);
        let copy = store.stable();
        assert!(!is_convinced(&store, first.sign(3, 10)));
        assert!(is_convinced(&store, first.sign(3, 11)));
        assert!(is_convinced(&store, first.sign(4, 10)));
        assert!(is_convinced(&copy, start(&store).sign(3, 10)));
    }

    #[test]
    fn changed_or_foreign_signature_proves_nothing() {
        let store = MemoryStore::default();
        let honest = start(&store).sign(3, 10);
        let signed = honest.signed.unwrap();
        let other_cluster = ClusterUuid(uuid::Uuid::max());
        let (recovered, _) = RollbackGuard::open(other_cluster, RaftId(2), &store).unwrap();
        for signed in [
            Some(signed),
            Some(SignedState { index: 99, ..signed }),
            Some(SignedState { term: 99, ..signed }),
            Some(SignedState { start: (99, 0), ..signed }),
            start(&MemoryStore::default()).sign(3, 99).signed,
            recovered.sign(3, 99).signed,
        ] {
            let report = Checkpoint { index: 99, signed, ..honest };
            assert!(!is_convinced(&store, report), "{signed:?}");
        }
    }

    #[test]
    fn peer_keeps_the_latest_signature() {
        let signer = start(&MemoryStore::default());
        let witness = start(&MemoryStore::default());
        let peer = "n2".parse().unwrap();
        for checkpoint in [signer.sign(3, 11), signer.sign(3, 10), signer.checkpoint(3, 12)] {
            witness.record(&peer, checkpoint);
        }
        let expected = Checkpoint { index: 12, ..signer.sign(3, 11) };
        assert_eq!(witness.peer_checkpoint(&peer), Some(expected));
    }
}
