//! The addresses that members have announced since this node started.
//!
//! Announced addresses override those in Raft's membership. Updating the membership needs a quorum,
//! which would be unreachable after a majority changed addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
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
pub struct PeerAddresses {
    announced: watch::Sender<BTreeMap<NodeName, PeerAnnouncement>>,
    /// The name of each Raft id, according to Raft's membership. Ids are never reused.
    names: Arc<RwLock<BTreeMap<RaftId, NodeName>>>,
}

impl PeerAddresses {
    /// Stores an announcement, and removes any other with the same Raft address.
    pub fn insert(&self, name: &NodeName, announcement: &PeerAnnouncement) {
        self.announced.send_if_modified(|all| {
            let is_new = all.get(name) != Some(announcement);
            if is_new {
                all.retain(|_, other| other.raft_addr != announcement.raft_addr);
                all.insert(name.clone(), announcement.clone());
            }
            is_new
        });
    }

    /// Records that the membership lists `member` as `name`. Only that node can then announce the
    /// member's addresses or, with certificates, receive its messages.
    pub fn bind(&self, member: RaftId, name: &NodeName) {
        if self.names.read().get(&member) != Some(name) {
            self.names.write().insert(member, name.clone());
        }
    }

    /// Returns the name that is bound to `member`.
    pub fn name_of(&self, member: RaftId) -> Option<NodeName> {
        self.names.read().get(&member).cloned()
    }

    /// Returns true if `name` has last announced itself as `member`.
    pub fn has_announced(&self, name: &NodeName, member: RaftId) -> bool {
        self.announced.borrow().get(name).is_some_and(|announced| announced.raft_id == member)
    }

    /// Returns the latest announcement of `member`.
    pub fn get(&self, member: RaftId) -> Option<PeerAnnouncement> {
        let name = self.name_of(member)?;
        self.announced.borrow().get(&name).filter(|announced| announced.raft_id == member).cloned()
    }

    /// Returns the node that announced this Raft address.
    pub fn owner(&self, raft_addr: &str) -> Option<NodeName> {
        let all = self.announced.borrow();
        let owner = all.iter().find(|(_, announced)| announced.raft_addr == raft_addr);
        owner.map(|(name, _)| name.clone())
    }

    /// Subscribes to changes of the announcements.
    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeName, PeerAnnouncement>> {
        self.announced.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_cannot_announce_the_addresses_of_a_future_member() {
        let addresses = PeerAddresses::default();
        let at = |addr: &str| PeerAnnouncement {
            raft_id: RaftId(4),
            http_addr: addr.to_owned(),
            raft_addr: addr.to_owned(),
        };
        let n4 = "n4".parse().unwrap();
        addresses.insert(&"n2".parse().unwrap(), &at("b:1"));
        addresses.bind(RaftId(4), &n4);
        assert_eq!(addresses.get(RaftId(4)), None);
        addresses.insert(&n4, &at("d:1"));
        assert_eq!(addresses.get(RaftId(4)), Some(at("d:1")));
    }
}
