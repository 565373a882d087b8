//! Decides which nodes may use the peer routes. Begin with [`authorize`].

use stegcluster_platform::config::ServeConfig;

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
    let is_configured = config.peers.iter().any(|peer| peer.name == *name);
    let is_allowed = match (privilege, consensus.standing(name)) {
        (Privilege::Member, _) | (Privilege::Consensus, Standing::Outsider) => false,
        (Privilege::Consensus | Privilege::Observe, Standing::Presumed) => true,
        (Privilege::Observe, Standing::Outsider) => is_configured && !is_removed,
        (Privilege::Consensus | Privilege::Observe, Standing::Unknown) => !is_removed,
    };
    if is_allowed { Ok(SenderKind::NonMember) } else { refuse() }
}
