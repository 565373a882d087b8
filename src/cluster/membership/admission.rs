//! Decides which holders of the secret may use the peer routes.

use crate::ledger::membership::{IdStatus, Membership};
use crate::peer::envelope::Envelope;
use crate::peer::routes::{Rejection, SenderKind};
use crate::raft::ConsensusCell;

/// Returns whether the sender of `envelope` is a member. An unknown Raft id passes, because the
/// local table may be stale, and that node may be the new leader.
///
/// # Errors
/// The sender was removed or replaced, or it proves that this node's data is outdated.
pub fn authorize(cell: &ConsensusCell, envelope: &Envelope) -> Result<SenderKind, Rejection> {
    let Some(consensus) = cell.get() else { return Ok(SenderKind::NonMember) };
    let name = &envelope.from;
    let refuse = || {
        let me = consensus.links().sender().name();
        Err(Rejection::forbidden(format!("{me} does not know {name} as a member of its cluster")))
    };

    // The view comes first, so that the table is at least as new.
    let view = consensus.view();
    let table = consensus.table();
    let is_removed = table.get(name) == Some(Membership::Removed);
    let Some(raft_id) = envelope.raft_id else {
        return if is_removed { refuse() } else { Ok(SenderKind::NonMember) };
    };
    match table.status(name, raft_id) {
        IdStatus::Active => Ok(SenderKind::Member),
        // The entry that drops a voter from Raft's configuration may need that voter.
        _ if consensus.is_listed(raft_id) => Ok(SenderKind::NonMember),
        IdStatus::Removed | IdStatus::Replaced => refuse(),
        IdStatus::Unknown => {
            // A sole voter has given out every Raft id of its cluster itself, unless its data is
            // old.
            let is_table_current =
                view.is_leader() && view.is_committing() && view.applied >= view.committed;
            let is_member = !envelope.is_unauthenticated() && envelope.cluster.is_some();
            if is_member && is_table_current && consensus.is_sole_voter() {
                return if is_removed { refuse() } else { Err(consensus.stop_as_outdated()) };
            }
            Ok(SenderKind::NonMember)
        }
    }
}
