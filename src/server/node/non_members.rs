//! Compares the membership table with this node's configuration and with Raft's, and warns of what
//! an operator must finish. Begin with [`update_warnings`].

use std::sync::Arc;

use stegcluster_api::ident::NodeName;
use stegcluster_cluster::ledger::membership::Membership;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::state::NodeState;

const NOT_JOINED_WARNING: &str = "not joined";
const LEAVING_WARNING: &str = "leaving";
const UNLISTED_WARNING: &str = "unlisted";

/// Returns the entry of `name` in this node's membership table.
pub fn membership(replica: &Replica, name: &NodeName) -> Option<Membership> {
    replica.consensus.get()?.table().get(name)
}

/// Returns the names whose membership `is_wanted` accepts, sorted.
fn names(replica: &Replica, is_wanted: impl Fn(Membership) -> bool) -> Vec<NodeName> {
    let Some(consensus) = replica.consensus.get() else { return Vec::new() };
    let table = consensus.table();
    let entries = table.entries().filter(|(_, membership)| is_wanted(*membership));
    entries.map(|(name, _)| name.clone()).collect()
}

/// Returns the names that may join now.
pub fn invited(replica: &Replica) -> Vec<NodeName> {
    names(replica, |it| matches!(it, Membership::Invited { .. }) && !it.is_expired())
}

/// Returns the nodes that are still leaving.
pub fn leaving(replica: &Replica) -> Vec<NodeName> {
    names(replica, |it| matches!(it, Membership::Leaving { .. }))
}

/// Returns the nodes that have a Raft id, but have not reported to a leader since they got it.
pub fn unlisted(replica: &Replica) -> Vec<NodeName> {
    let view = Arc::clone(&replica.views.borrow());
    names(
        replica,
        |it| matches!(it, Membership::Active { raft_id, .. } if view.member(raft_id).is_none()),
    )
}

/// Warns of nodes that have not joined, and of nodes that are still leaving.
pub fn update_warnings(replica: &Replica) {
    // Any other node may not know the current members.
    if !matches!(replica.state.get(), NodeState::Member { .. }) {
        return;
    }
    let view = Arc::clone(&replica.views.borrow());
    let is_missing = |name: &&NodeName| {
        view.members.iter().all(|member| member.name != **name)
            && matches!(membership(replica, name), None | Some(Membership::Invited { .. }))
    };
    let missing = replica.config.peers.iter().map(|peer| &peer.name).filter(is_missing);
    replica.warnings.update_for_nodes(NOT_JOINED_WARNING, missing, |missing| {
        format!(
            "configured, but not a member: {missing}. Delete each from --peers or cluster.yaml. Or \
             run `stegcluster drain` on its old data directory, if it has one, and start it with an \
             empty data directory"
        )
    });
    let others = unlisted(replica).into_iter().filter(|name| *name != replica.config.id);
    replica.warnings.update_for_nodes(UNLISTED_WARNING, others, |unlisted| {
        format!(
            "admitted, but not yet running as a member: {unlisted}. If this lasts, start each. If one \
             never runs again, use `stegcluster members remove --force`"
        )
    });
    replica.warnings.update_for_nodes(LEAVING_WARNING, leaving(replica), |leaving| {
        format!(
            "leaving: {leaving}. A node is removed once it has drained its journal. If it never \
             runs again, use `stegcluster members remove --force`"
        )
    });
}
