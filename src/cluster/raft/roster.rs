//! Decides whether a node that the local membership table does not know may still be a member. Begin
//! with [`Consensus::standing`].
//!
//! The local table may be stale, and only a leader can update it. So Raft must work with some nodes
//! that this node does not know yet. Members send their [`Roster`] in each peer check.

use std::collections::BTreeSet;

use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::NodeName;

use super::Consensus;
use super::types::position;

/// The names in one node's membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The log index of the membership entry.
    index: u64,
    names: BTreeSet<NodeName>,
}

/// What Raft suggests about a node that the local membership table does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The table may be behind Raft, which has or may have the node.
    Presumed,
    /// This node has no working leader, so it cannot tell.
    Unknown,
    /// This node is up to date, and Raft does not have the other node.
    Outsider,
}

impl Consensus {
    pub(super) fn roster(&self) -> Roster {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let names = stored.membership().nodes().map(|(_, node)| node.name.clone()).collect();
        Roster { index: position(stored.log_id().as_ref()).index, names }
    }

    /// Returns what Raft suggests about `name`, without disk I/O.
    pub fn standing(&self, name: &NodeName) -> Standing {
        let view = self.view();
        // A configuration counts as soon as it is in the log, and the table only once it is applied.
        let is_listed = view.members.iter().any(|member| member.name == *name);
        // A new node replays old memberships before it reaches the one that lists it.
        let is_replaying = !view.members.is_empty() && view.member(self.me()).is_none();
        // The leader is newer than the membership, or is committing its own removal.
        let unlisted_leader = view.leader.filter(|leader| view.member(*leader).is_none());
        let addresses = self.ctx.links.addresses();
        let leads = unlisted_leader.is_some_and(|leader| addresses.has_announced(name, leader));
        if is_listed || is_replaying || leads || self.is_in_newer_roster(name) {
            Standing::Presumed
        } else if view.has_leader && view.is_committing() && view.leader_member().is_some() {
            Standing::Outsider
        } else {
            Standing::Unknown
        }
    }

    fn is_in_newer_roster(&self, name: &NodeName) -> bool {
        let own_index = self.roster().index;
        let peers = self.checks.peers.borrow();
        let mut rosters = peers.values().filter_map(|peer| peer.roster.as_ref());
        rosters.any(|roster| roster.index > own_index && roster.names.contains(name))
    }
}
