//! Checks what a node does when it loses its place in the cluster, or has no vote. Together with
//! `records`, this shows that each acknowledged record is in the ledger, or that its node has
//! reported it as stranded.

use stegcluster_api::ident::NodeName;
use stegcluster_cluster::state::Dismissal;
use stegcluster_cluster::view::LeaderView;

/// Checks the exit of `node`, which reports `reported` stranded records and has `stored` on its disk.
pub fn check_dismissal(
    node: &NodeName,
    cause: &Dismissal,
    reported: u64,
    stored: u64,
    was_forced: bool,
) -> Option<String> {
    if reported < stored {
        return Some(format!("{node} reports {reported} stranded records, and has {stored}"));
    }
    if *cause == Dismissal::Removed && !was_forced && stored > 0 {
        return Some(format!("{node} was removed without force, and kept {stored} records"));
    }
    None
}

/// Checks the view of a node that enters solo mode.
pub fn check_solo(node: &NodeName, view: &LeaderView) -> Option<String> {
    let me = view.me?;
    if view.member(me).is_some_and(|member| member.voter) {
        return None;
    }
    Some(format!("{node} entered solo mode, and is no voter"))
}
