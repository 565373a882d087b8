//! Decides which nodes may use the peer routes, and which may join. Begin with [`Admission`].

use std::sync::Arc;

use futures_util::future::join_all;
use stegcluster_api::ident::{InstanceUuid, NodeName};

use super::acceptor::PaxosAcceptor;
use super::message::HelloResponse;
use super::verify::{HELLO, HELLO_TIMEOUT};
use crate::ledger::query::RaftIds;
use crate::peer::link::Lane;
use crate::peer::routes::{Privilege, Rejection, SenderKind};
use crate::raft::{Consensus, ConsensusCell, Standing};
use crate::view::Member;

/// Checks a node's name against the membership, the ledger and the configuration. Cheap to clone.
#[derive(Clone)]
pub struct Admission {
    acceptor: PaxosAcceptor,
    cell: ConsensusCell,
}

impl Admission {
    /// Creates the checks for the node whose Raft instance will be in `cell`.
    pub fn new(acceptor: &PaxosAcceptor, cell: &ConsensusCell) -> Self {
        Self { acceptor: acceptor.clone(), cell: Arc::clone(cell) }
    }

    /// Succeeds if the node `name` has `privilege`.
    ///
    /// # Errors
    /// The node lacks the privilege, or this node cannot tell yet.
    pub fn authorize(
        &self,
        name: &NodeName,
        privilege: Privilege,
    ) -> Result<SenderKind, Rejection> {
        let Some(consensus) = self.cell.get() else {
            return match privilege {
                Privilege::Observe => Ok(SenderKind::NonMember),
                _ => Err(Rejection::unavailable("this node is still starting")),
            };
        };
        let standing = consensus.standing(name);
        let is_allowed = match (privilege, standing) {
            (_, Standing::Member) => return Ok(SenderKind::Member),
            (Privilege::Member, _) | (Privilege::Consensus, Standing::Outsider) => false,
            (Privilege::Drain, _) => consensus.raft_ids().has_joined(name),
            (Privilege::Consensus | Privilege::Observe, Standing::Presumed) => true,
            (Privilege::Observe, Standing::Outsider) if !self.is_configured(name) => false,
            (Privilege::Consensus | Privilege::Observe, _) => {
                !self.is_removed(&consensus.raft_ids(), name)
            }
        };
        if is_allowed {
            return Ok(SenderKind::NonMember);
        }
        let me = &self.acceptor.config.id;
        Err(Rejection::forbidden(format!("{me} does not know {name} as a member of its cluster")))
    }

    /// Succeeds if the leader `consensus` may assign a Raft id to `name`, or add it as a learner.
    pub(super) async fn check_join(
        &self,
        consensus: &Consensus,
        name: &NodeName,
    ) -> Result<(), Rejection> {
        let ids = consensus.raft_ids();
        let view = consensus.view();
        let stays = |it: &Member| it.name == *name && !ids.retired.contains(&it.raft_id);
        if view.members.iter().any(stays) || ids.is_invited(name) {
            return Ok(());
        }
        let cause = if self.is_removed(&ids, name) {
            format!("{name} was removed from this cluster")
        } else if self.is_configured(name) || is_listed_by_a_member(consensus, name).await {
            return Ok(());
        } else {
            format!("no member of this cluster has {name} in its --peers")
        };
        Err(Rejection::forbidden(format!(
            "{cause}. To admit it, run on a member: stegcluster members add {name}=HOST:PORT"
        )))
    }

    /// Returns true if `name` can join through this leader only after an invitation.
    pub fn needs_invitation(&self, consensus: &Consensus, name: &NodeName) -> bool {
        self.is_removed(&consensus.raft_ids(), name) || !self.is_configured(name)
    }

    fn is_configured(&self, name: &NodeName) -> bool {
        self.acceptor.config.peers.iter().any(|peer| peer.name == *name)
    }

    /// Returns true if an operator has removed `name`, and has not added it again.
    fn is_removed(&self, ids: &RaftIds, name: &NodeName) -> bool {
        // Version 0.1.0 retired only a founder's own id, whose name the ledger does not have.
        let founders = self.acceptor.chosen().map(|config| config.founders).unwrap_or_default();
        let as_founder = founders.iter().filter(|it| it.name == *name).map(|it| it.raft_id);
        let mut all = ids.of(name).chain(as_founder);
        all.any(|id| ids.retired.contains(&id)) && !ids.is_invited(name)
    }
}

/// Asks the other members whether their configuration has `name`.
async fn is_listed_by_a_member(consensus: &Consensus, name: &NodeName) -> bool {
    let view = consensus.view();
    let others = view.members.iter().filter(|member| member.raft_id != consensus.me());
    let hellos =
        others.map(|member| {
            let link =
                consensus.links().to_member(member.raft_id, &member.raft_addr, Lane::Service);
            async move {
                link.call::<_, HelloResponse>(HELLO, &None::<InstanceUuid>, HELLO_TIMEOUT).await
            }
        });
    join_all(hellos).await.into_iter().flatten().any(|hello| hello.configured.contains(name))
}
