//! The addresses that members have announced since this node started.
//!
//! Announced addresses override those in Raft's membership. Updating the membership needs a quorum,
//! which would be unreachable after a majority changed addresses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, RaftId};
use tokio::sync::watch;

/// A member's current addresses, each as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAnnouncement {
    pub raft_id: RaftId,
    pub http_addr: String,
    pub raft_addr: String,
}

/// The latest announcement of each node. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PeerAddresses(watch::Sender<BTreeMap<NodeName, PeerAnnouncement>>);

impl PeerAddresses {
    /// Stores an announcement, and removes any other with the same Raft address.
    pub fn insert(&self, name: &NodeName, announcement: &PeerAnnouncement) {
        self.0.send_if_modified(|all| {
            let is_new = all.get(name) != Some(announcement);
            if is_new {
                all.retain(|_, other| other.raft_addr != announcement.raft_addr);
                all.insert(name.clone(), announcement.clone());
            }
            is_new
        });
    }

    /// Returns the latest announcement of `member`.
    pub fn get(&self, member: RaftId) -> Option<PeerAnnouncement> {
        self.0.borrow().values().find(|announced| announced.raft_id == member).cloned()
    }

    /// Returns the node that announced this Raft address.
    pub fn owner(&self, raft_addr: &str) -> Option<NodeName> {
        let all = self.0.borrow();
        let owner = all.iter().find(|(_, announced)| announced.raft_addr == raft_addr);
        owner.map(|(name, _)| name.clone())
    }

    /// Subscribes to changes of the announcements.
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeName, PeerAnnouncement>> {
        self.0.subscribe()
    }
}
