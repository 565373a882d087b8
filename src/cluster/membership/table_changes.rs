//! Changes the membership table. Only the leader can do this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::ident::{FORMAT, NodeName, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_platform::auth::{Invitation, InvitationTerms};
use stegcluster_platform::clock::Instant;
use stegcluster_platform::step::Step;
use tokio::sync::watch;

use crate::ledger::Command;
use crate::ledger::membership::{Change, ChangeError, IdStatus, Membership, MembershipTable};
use crate::raft::{Consensus, ConsensusCell, ProposeError, TransferError};
use crate::view::{Member, majority};

/// How long a removal waits for Raft to drop the node. The removal then continues
/// without the request.
pub const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a membership change failed.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MembersError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("the membership of {name} has changed meanwhile; try again")]
    Conflict { name: NodeName },
    #[error(transparent)]
    Table(#[from] ChangeError),
    #[error(
        "{leader} runs in isolation, because its node list has only itself; restart it without \
         that list, and then invite {name}"
    )]
    NoRaftPort { leader: NodeName, name: NodeName },
    #[error("{}", stegcluster_api::admin::member_runs(name))]
    IsRunning { name: NodeName },
    #[error("{name} is the leader; transfer leadership first")]
    IsLeader { name: NodeName },
    /// The remaining voters could commit neither this change nor any later entry.
    #[error(
        "without {name} there would be {voters} voters, and only {alive} of them respond; \
         bring the others back, or remove those first"
    )]
    QuorumLoss { name: NodeName, voters: usize, alive: usize },
    #[error(
        "{name} is removed, but the voters that respond cannot do without it yet; the leader \
         finishes the removal by itself. To watch that, {}",
        Step::ShowStatus
    )]
    RemovalPending { name: NodeName },
    #[error("the leader cannot leave: {0}")]
    Transfer(#[from] TransferError),
    #[error("the membership change failed: {0}")]
    Stopped(String),
}

impl From<ProposeError> for MembersError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::NotLeader,
            ProposeError::Stopped(cause) => Self::Stopped(cause),
        }
    }
}

/// Each node with the addresses that it has last told this leader.
pub(super) type NodeReports = BTreeMap<RaftId, Member>;

/// Changes the membership whenever this node leads. Cheap to clone.
#[derive(Clone)]
pub struct Members {
    pub(super) config: Arc<ServeConfig>,
    pub(super) cell: ConsensusCell,
    /// Only of nodes that the table has, and only while this node leads.
    pub(super) reports: watch::Sender<NodeReports>,
    /// The members in whose name an empty node has asked this one for a Raft id, and when.
    pub(super) emptied: Arc<Mutex<BTreeMap<RaftId, Instant>>>,
}

impl Members {
    /// Creates the handle for the node whose Raft instance will be in `cell`.
    pub fn new(config: &Arc<ServeConfig>, cell: &ConsensusCell) -> Self {
        Self {
            config: Arc::clone(config),
            cell: Arc::clone(cell),
            reports: watch::Sender::default(),
            emptied: Arc::default(),
        }
    }

    /// Returns the members that seem to have lost their data: a node without data has tried to join
    /// in their name, and they have not responded since.
    pub fn without_data(&self) -> Vec<Member> {
        let Some(consensus) = self.cell.get() else { return Vec::new() };
        let view = consensus.view();
        let mut emptied = self.emptied.lock();
        emptied
            .retain(|id, at| view.member(*id).is_some() && !consensus.has_reached_since(*id, *at));
        emptied.keys().filter_map(|id| view.member(*id).cloned()).collect()
    }

    /// Lets a node called `name` join, even if no member lists it or it was removed. This lasts
    /// until the node joins or is removed.
    pub async fn add(&self, name: &NodeName) -> Result<(), MembersError> {
        self.commit_invite(self.leader().await?, name, None).await
    }

    /// Like [`Self::add`], but returns an invitation with which one node gets the cluster secret
    /// within `validity`. That node replaces a member called `name`, which must not run.
    pub async fn invite(
        &self,
        name: &NodeName,
        validity: Duration,
    ) -> Result<Invitation, MembersError> {
        let consensus = self.leader().await?;
        let secret = consensus.links().secret();
        let secret =
            secret.ok_or_else(|| MembersError::Stopped("this node has no secret".into()))?;
        let view = consensus.view();
        if let Some(member) = view.members.iter().find(|member| member.name == *name)
            && consensus.responding([member].into_iter()).await.contains(&member.raft_id)
        {
            return Err(MembersError::IsRunning { name: name.clone() });
        }
        let terms = InvitationTerms::generate(validity);
        self.commit_invite(consensus, name, Some(terms)).await?;
        Ok(Invitation::new(consensus.cluster(), &secret, terms.id))
    }

    async fn commit_invite(
        &self,
        consensus: &Consensus,
        name: &NodeName,
        invitation: Option<InvitationTerms>,
    ) -> Result<(), MembersError> {
        let config = &self.config;
        if !config.has_raft_port() {
            return Err(MembersError::NoRaftPort { leader: config.id.clone(), name: name.clone() });
        }
        let change = Change::Invite { invitation };
        self.change(consensus, &consensus.table(), name, change).await?;
        Ok(())
    }

    /// Removes the node `name`, or withdraws its invitation, and waits until Raft has dropped it.
    /// The node need not respond.
    ///
    /// # Cancel safety
    /// Safe: a removal that has begun is finished by this leader or by a later one.
    pub async fn remove(&self, name: &NodeName) -> Result<(), MembersError> {
        let consensus = self.leader().await?;
        let table = consensus.table();
        let raft_id = table.get(name).and_then(Membership::raft_id);
        table.after(name, Change::Remove)?;
        if let Some(raft_id) = raft_id {
            check_removal(consensus, &table, name, raft_id).await?;
        }
        self.change(consensus, &table, name, Change::Remove).await?;

        let Some(raft_id) = raft_id else { return Ok(()) };
        let expelled = async {
            while !consensus.is_expelled(name, raft_id) {
                tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(REMOVAL_TIMEOUT, expelled).await;
        waited.map_err(|_| MembersError::RemovalPending { name: name.clone() })
    }

    /// Returns this node's Raft instance once a quorum has confirmed that it leads, and its table
    /// has all committed changes.
    pub(super) async fn leader(&self) -> Result<&Consensus, MembersError> {
        let consensus = self.cell.get().ok_or(MembersError::NotLeader)?;
        consensus.wait_applied(consensus.read_index().await?).await?;
        Ok(consensus)
    }

    /// Commits `change`, which the caller has decided on from `table`. Returns the new membership.
    /// A change that is refused, or that has no effect, writes nothing.
    pub(super) async fn change(
        &self,
        consensus: &Consensus,
        table: &MembershipTable,
        name: &NodeName,
        change: Change,
    ) -> Result<Membership, MembersError> {
        let expected = table.get(name);
        let wanted = table.after(name, change)?;
        if expected == Some(wanted) {
            return Ok(wanted);
        }
        self.store_table(consensus).await?;
        consensus
            .propose(Command::ChangeMembership { name: name.clone(), expected, change })
            .await?;

        // The change has taken effect if it would have no further one.
        let table = consensus.table();
        let membership = table.after(name, change)?;
        if table.get(name) != Some(membership) {
            return Err(MembersError::Conflict { name: name.clone() });
        }
        tracing::info!(peer = %name, "{name} {}", describe(membership));
        Ok(membership)
    }

    /// Makes the ledger store its membership table and its format, unless it has done so. The caller
    /// has used [`Self::leader`].
    pub(super) async fn store_table(&self, consensus: &Consensus) -> Result<(), MembersError> {
        if !consensus.has_current_format() {
            let members = MembershipTable::clone(&consensus.table());
            consensus.propose(Command::RaiseFormat { version: FORMAT, members }).await?;
        }
        Ok(())
    }
}

/// Succeeds if the member `name` can leave now.
async fn check_removal(
    consensus: &Consensus,
    table: &MembershipTable,
    name: &NodeName,
    raft_id: RaftId,
) -> Result<(), MembersError> {
    if raft_id == consensus.me() {
        return Err(MembersError::IsLeader { name: name.clone() });
    }
    let view = consensus.view();
    let responding = consensus.responding(view.members.iter()).await;
    let stays = |voter: &&Member| {
        voter.raft_id != raft_id && table.status(&voter.name, voter.raft_id) == IdStatus::Active
    };
    let voters = view.voters().filter(stays).count();
    let alive = view.voters().filter(stays).filter(|it| responding.contains(&it.raft_id)).count();
    if alive < majority(voters) {
        return Err(MembersError::QuorumLoss { name: name.clone(), voters, alive });
    }
    Ok(())
}

fn describe(membership: Membership) -> String {
    match membership {
        Membership::Invited { .. } => "may join, at an operator's request".to_owned(),
        Membership::Active { invitation: Some(_), .. } => "may join again".to_owned(),
        Membership::Active { raft_id, .. } => format!("joins as member {raft_id}"),
        Membership::Removed => "is removed".to_owned(),
    }
}
