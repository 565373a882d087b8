//! Compares the membership table with Raft's configuration, and warns of what
//! an operator must finish.

use std::sync::Arc;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_cluster::ledger::membership::Membership;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::state::NodeState;
use stegcluster_platform::step::Step;

/// The subject of the warning that an admitted node has not joined.
pub const UNLISTED_WARNING: &str = "unlisted";

/// Returns the names whose membership `is_wanted` accepts, sorted.
fn names(replica: &Replica, is_wanted: impl Fn(Membership) -> bool) -> Vec<NodeName> {
    let Some(consensus) = replica.consensus.get() else { return Vec::new() };
    let table = consensus.table();
    let entries = table.entries().filter(|(_, membership)| is_wanted(*membership));
    entries.map(|(name, _)| name.clone()).collect()
}

/// Returns the names that may join now, or whose node has been admitted, and that Raft lacks.
pub fn invited(replica: &Replica) -> Vec<NodeName> {
    let view = Arc::clone(&replica.views.borrow());
    let mut names = names(replica, |it| it != Membership::Removed && !it.is_expired());
    names.retain(|name| view.members.iter().all(|member| member.name != *name));
    names
}

/// Returns the nodes that have a Raft id, but have not reported to a leader since they got it.
pub fn unlisted(replica: &Replica) -> Vec<NodeName> {
    let view = Arc::clone(&replica.views.borrow());
    names(
        replica,
        |it| matches!(it, Membership::Active { raft_id, .. } if view.member(raft_id).is_none()),
    )
}

/// Returns true while Raft's configuration still has a node that was removed or replaced.
pub fn has_dismissed_member(replica: &Replica) -> bool {
    let Some(consensus) = replica.consensus.get() else { return false };
    let table = consensus.table();
    consensus.view().members.iter().any(|it| table.status(&it.name, it.raft_id).is_dismissed())
}

/// Warns of nodes that have not joined.
pub fn update_warnings(replica: &Replica) {
    // Any other node may not know the current members.
    if !matches!(replica.state.get(), NodeState::Member { .. }) {
        return;
    }
    let others = unlisted(replica).into_iter().filter(|name| *name != replica.config.id).join(", ");
    let warning = format!(
        "accepted by the cluster, but not running as a member: {others}; start such a node, or \
         else {}",
        Step::Remove(None)
    );
    replica.warnings.update_if_lasting(UNLISTED_WARNING, (!others.is_empty()).then_some(warning));
}
