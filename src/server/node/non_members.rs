//! Tracks the nodes that this node's configuration lists, but that are not members. The ledger shows
//! which of them an operator has removed. Begin with [`RemovedNodes::track`].

use std::collections::BTreeSet;
use std::sync::Arc;

use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::ident::NodeName;
use stegcluster_cluster::replica::Replica;

const WARNING: &str = "not joined";

/// The configured nodes that an operator has removed from the cluster. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct RemovedNodes(Arc<Mutex<BTreeSet<NodeName>>>);

impl RemovedNodes {
    /// Returns true if `name` was removed, and has not joined again.
    pub fn contains(&self, name: &NodeName) -> bool {
        self.0.lock().contains(name)
    }

    /// Keeps the set current, and warns of configured nodes that never joined. Cancel-safe.
    pub async fn track(&self, replica: &Replica) {
        let mut views = replica.views.subscribe();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            // A node that is still joining does not know the current members.
            if view.voters().any(|voter| Some(voter.raft_id) == view.me) {
                let is_member = |name: &NodeName| view.members.iter().any(|it| it.name == *name);
                let configured = replica.config.peers.iter().map(|peer| peer.name.clone());
                self.update(replica, configured.filter(|name| !is_member(name)).collect());
            }
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    fn update(&self, replica: &Replica, non_members: BTreeSet<NodeName>) {
        let Some(consensus) = replica.consensus.get() else { return };
        let ids = consensus.raft_ids();
        // A removal assigns an unused Raft id to the name.
        let mut removed = non_members.clone();
        removed.retain(|name| ids.assigned.values().contains(name));
        let missing = non_members.difference(&removed).join(", ");
        *self.0.lock() = removed;
        if missing.is_empty() {
            return replica.warnings.clear(WARNING);
        }
        let warning = format!(
            "configured, but not a member: {missing}. Start each with an empty data directory, or \
             delete it from --peers or cluster.yaml"
        );
        replica.warnings.set(WARNING, warning);
    }
}
