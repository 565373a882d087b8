//! Decides which nodes may use the peer routes. Begin with [`authorize`].

use stegcluster_config::ServeConfig;

use crate::ledger::membership::{IdStatus, Membership};
use crate::peer::envelope::Envelope;
use crate::peer::routes::{Privilege, Rejection, SenderKind};
use crate::raft::{ConsensusCell, Standing};

/// Succeeds if the sender of `envelope` has `privilege` on the node with this `config`.
///
/// # Errors
/// The sender lacks the privilege, or this node cannot tell yet.
pub fn authorize(
    config: &ServeConfig,
    cell: &ConsensusCell,
    envelope: &Envelope,
    privilege: Privilege,
) -> Result<SenderKind, Rejection> {
    let Some(consensus) = cell.get() else {
        return match privilege {
            Privilege::Observe => Ok(SenderKind::NonMember),
            _ => Err(Rejection::unavailable("this node is still starting")),
        };
    };
    let name = &envelope.from;
    let refuse = || {
        let me = &config.id;
        Err(Rejection::forbidden(format!("{me} does not know {name} as a member of its cluster")))
    };

    // The view comes first, so that the table is at least as new.
    let view = consensus.view();
    let table = consensus.table();
    if let Some(raft_id) = envelope.raft_id {
        match table.status(name, raft_id) {
            IdStatus::Active => return Ok(SenderKind::Member),
            IdStatus::Removed | IdStatus::Replaced => {
                // The entry that drops a voter from Raft's configuration may need that voter.
                let is_needed = privilege == Privilege::Consensus && consensus.is_listed(raft_id);
                return if is_needed { Ok(SenderKind::NonMember) } else { refuse() };
            }
            IdStatus::Unknown => {}
        }
    }

    let is_removed = table.get(name) == Some(Membership::Removed);
    // A sole voter has given out every Raft id of its cluster itself, unless its data is old.
    let has_newer_id =
        !envelope.is_unauthenticated() && envelope.cluster.is_some() && envelope.raft_id.is_some();
    let standing = consensus.standing(name);
    let is_table_current = view.is_committing() && view.applied >= view.committed;
    let is_stranger = !is_removed && standing == Standing::Outsider;
    if has_newer_id && is_table_current && is_stranger && consensus.is_sole_voter() {
        return Err(consensus.stop_as_outdated());
    }
    let is_configured = config.peers.iter().any(|peer| peer.name == *name);
    let is_allowed = match (privilege, standing) {
        (Privilege::Member, _) | (Privilege::Consensus, Standing::Outsider) => false,
        (_, Standing::Presumed) => true,
        (Privilege::Observe, Standing::Outsider) => is_configured && !is_removed,
        (_, Standing::Unknown) => !is_removed,
    };
    if is_allowed { Ok(SenderKind::NonMember) } else { refuse() }
}
