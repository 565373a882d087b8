//! Membership changes. A new node joins as a learner and is promoted once it has caught up. The
//! promotion also removes any older voter with the same name. Begin with [`Consensus::admit`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use stegcluster_api::ident::{InstanceUuid, NodeName, RaftId};
use stegcluster_host::clock;
#[cfg(feature = "simulation")]
use stegcluster_host::sim::mutation::{self, Bug};

use super::types::{MemberNode, TypeConfig};
use super::{Consensus, ProposeError};
use crate::ledger::Command;
use crate::ledger::state::new_invitation;
use crate::view::{LeaderView, Member};

/// The maximum lag, in entries, at which a learner is promoted. Commits may wait for the new voter
/// to catch up. The limit is above 0 because some entries are always in flight.
const LAG_MAX: u64 = 300;

/// Timeout for checking that the voters of a new configuration respond.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a removal waits for another membership change to finish.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval between attempts to leave a joint configuration.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Why a membership change failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembersError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("another membership change is in progress")]
    Busy,
    #[error("{name} is still receiving the ledger; it becomes a voter once it has caught up")]
    Lagging { name: NodeName },
    /// The node cannot become a voter now, because one more failure would then stop all writes.
    #[error(
        "with {name} there would be {voters} voters, and only {alive} of them respond; it becomes \
         a voter once the others are back or were removed"
    )]
    NoSpareVoter { name: NodeName, voters: usize, alive: usize },
    #[error("{name} is not a member of this cluster; the members are {members}")]
    NoSuchMember { name: NodeName, members: String },
    #[error("{name} is the leader; transfer leadership first")]
    IsLeader { name: NodeName },
    /// The remaining voters could commit neither this change nor any later entry.
    #[error(
        "without {name} there would be {voters} voters, and only {alive} of them respond; \
         bring the others back, or remove those first"
    )]
    QuorumLoss { name: NodeName, voters: usize, alive: usize },
    #[error("the membership change failed: {0}")]
    Failed(String),
}

fn no_such_member(name: &NodeName, view: &LeaderView) -> MembersError {
    let members: Vec<&str> = view.members.iter().map(|member| member.name.as_str()).collect();
    MembersError::NoSuchMember { name: name.clone(), members: members.join(", ") }
}

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl From<WriteError> for MembersError {
    fn from(error: WriteError) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Self::NotLeader,
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<ProposeError> for MembersError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::NotLeader,
            ProposeError::Stopped(cause) => Self::Failed(cause),
        }
    }
}

pub(super) fn to_node(member: &Member) -> MemberNode {
    MemberNode {
        name: member.name.clone(),
        http_addr: member.http_addr.clone(),
        raft_addr: member.raft_addr.clone(),
    }
}

impl Consensus {
    fn view_as_leader(&self) -> Result<Arc<LeaderView>, MembersError> {
        Some(self.view()).filter(|view| view.is_leader()).ok_or(MembersError::NotLeader)
    }

    /// Adds `member` as a learner or, once it has caught up, promotes it to voter. Also updates its
    /// addresses and replaces any other member with the same name. Does not wait for the learner to
    /// catch up: the caller must retry.
    ///
    /// # Errors
    /// `member` is not a voter yet: see [`MembersError`].
    pub async fn admit(&self, member: &Member) -> Result<(), MembersError> {
        let Ok(mut last_warning) = self.members_lock.try_lock() else {
            return Err(MembersError::Busy);
        };
        self.leave_joint().await?;
        let view = self.view_as_leader()?;
        let id = member.raft_id;
        let name = &member.name;
        let is_replaced = |other: &&Member| other.name == *name && other.raft_id != id;
        let known = view.member(id);
        // Read the addresses stored in Raft's log. The view shows the latest announced addresses,
        // which would hide an outdated entry.
        let logged =
            self.raft.metrics().borrow_watched().membership_config.get_node(&id.0).cloned();
        match logged {
            Some(logged) if logged != to_node(member) => {
                let nodes = BTreeMap::from([(id.0, to_node(member))]);
                self.raft.change_membership(ChangeMembers::SetNodes(nodes), true).await?;
            }
            Some(_) => {}
            None => {
                let stale = |other: &&Member| is_replaced(other) && !other.voter;
                let stale: BTreeSet<u64> =
                    view.members.iter().filter(stale).map(|other| other.raft_id.0).collect();
                if !stale.is_empty() {
                    self.raft.change_membership(ChangeMembers::RemoveNodes(stale), true).await?;
                }
                tracing::info!(peer = %name, "adding the node as a learner");
                self.raft.add_learner(id.0, to_node(member), false).await?;
            }
        }
        if known.is_some_and(|known| known.voter) {
            return Ok(());
        }
        if !self.is_caught_up(id) {
            return Err(MembersError::Lagging { name: name.clone() });
        }
        let (replaced, staying): (Vec<&Member>, Vec<&Member>) =
            view.voters().partition(is_replaced);
        let voters: Vec<&Member> = staying.into_iter().chain([member]).collect();
        let alive = self.count_alive(&voters).await;
        // Require one more live voter than a majority, so that writes survive the next failure. A
        // two-voter cluster cannot meet this rule and is exempt.
        let spare = usize::from(voters.len() > 2);
        if alive < voters.len() / 2 + 1 + spare {
            let error =
                MembersError::NoSpareVoter { name: name.clone(), voters: voters.len(), alive };
            let reason = error.to_string();
            if *last_warning != reason {
                tracing::warn!("{reason}");
                *last_warning = reason;
            }
            return Err(error);
        }
        tracing::info!(peer = %name, "making the learner a voter");
        // Submit a delta: `view` may be stale, so a full list could drop the newest voter.
        let changes = vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([id.0])),
            ChangeMembers::RemoveVoters(replaced.iter().map(|voter| voter.raft_id.0).collect()),
        ];
        // `false`: a replaced voter leaves the cluster, instead of becoming a learner.
        self.raft.change_membership(ChangeMembers::Batch(changes), false).await?;
        tracing::info!(peer = %name, "the node is a voter");
        Ok(())
    }

    /// Returns true if `member` lags this leader by at most [`LAG_MAX`] entries.
    fn is_caught_up(&self, member: RaftId) -> bool {
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::AdmitEarly) {
            return true;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&member.0)?.as_ref());
        matched.is_some_and(|matched| last.saturating_sub(matched.index()) <= LAG_MAX)
    }

    /// Removes every member called `name` and retires its Raft id, or withdraws its invitation. A
    /// majority of the remaining voters must be reachable.
    ///
    /// # Errors
    /// See [`MembersError`]. After `NotLeader` or `Failed`, the removal may be incomplete and must
    /// be retried.
    pub async fn remove(&self, name: &NodeName) -> Result<(), MembersError> {
        // A promotion that is already visible may still hold the lock, as in `members replace`.
        let locking = tokio::time::timeout(LOCK_TIMEOUT, self.members_lock.lock());
        let Ok(_guard) = locking.await else { return Err(MembersError::Busy) };
        self.leave_joint().await?;
        let view = self.view_as_leader()?;
        let leaving: Vec<&Member> = view.members.iter().filter(|m| m.name == *name).collect();
        if leaving.is_empty() && !self.raft_ids().is_invited(name) {
            return Err(no_such_member(name, &view));
        }
        if leaving.iter().any(|member| member.raft_id == self.ctx.me) {
            return Err(MembersError::IsLeader { name: name.clone() });
        }
        let staying: Vec<&Member> = view.voters().filter(|voter| voter.name != *name).collect();
        let alive = self.count_alive(&staying).await;
        if alive <= staying.len() / 2 {
            let voters = staying.len();
            return Err(MembersError::QuorumLoss { name: name.clone(), voters, alive });
        }
        // Assign a placeholder Raft id to the name, because the ledger has no entry for a founder.
        // This keeps new nodes from reusing the removed id, and from claiming the name to obtain
        // the cluster secret.
        let unused = Command::Assign {
            name: name.clone(),
            instance: InstanceUuid(clock::uuid_v4()),
            min_id: view.next_raft_id(),
            exclusive: true,
        };
        self.propose(unused).await?;
        // Retire the ids first. Otherwise the removed node would rejoin immediately. This includes
        // the placeholder, an invitation, and any id that the node has requested but not used.
        let mut retiring: BTreeSet<RaftId> = self.raft_ids().of(name).collect();
        retiring.extend(leaving.iter().map(|member| member.raft_id));
        let retire = retiring.into_iter().map(|raft_id| Command::Retire { raft_id });
        for outcome in self.propose_all(retire).await {
            outcome?;
        }
        let ids = |voter: bool| -> BTreeSet<u64> {
            leaving.iter().filter(|m| m.voter == voter).map(|m| m.raft_id.0).collect()
        };
        tracing::info!(peer = %name, "removing the node at an operator's request");
        let voters = ids(true);
        let learners = ids(false);
        if !voters.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveVoters(voters), false).await?;
        }
        if !learners.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveNodes(learners), false).await?;
        }
        Ok(())
    }

    /// Lets a node called `name` join, even if no member lists it or it was removed. The invitation
    /// lasts until the name is removed.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn invite(&self, name: &NodeName) -> Result<(), MembersError> {
        let min_id = self.view_as_leader()?.next_raft_id();
        if !self.raft_ids().is_invited(name) {
            let name = name.clone();
            tracing::info!(peer = %name, "the node may join, at an operator's request");
            let instance = new_invitation();
            self.propose(Command::Assign { name, instance, min_id, exclusive: false }).await?;
        }
        Ok(())
    }

    /// Returns the invited names that are not members, sorted.
    pub fn open_invitations(&self) -> Vec<NodeName> {
        let view = self.view();
        let is_open = |name: &&NodeName| view.members.iter().all(|member| member.name != **name);
        self.raft_ids().invited().into_iter().filter(is_open).cloned().collect()
    }

    /// Makes the learner called `name` a voter. Does nothing if `name` is a voter already.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn promote(&self, name: &NodeName) -> Result<(), MembersError> {
        let view = self.view_as_leader()?;
        // During a replacement, two members share the name. The new one has the higher id.
        let named = view.members.iter().filter(|member| member.name == *name);
        match named.max_by_key(|member| member.raft_id) {
            Some(member) => self.admit(member).await,
            None => Err(no_such_member(name, &view)),
        }
    }

    /// Returns how many of `voters` respond, including this node.
    async fn count_alive(&self, voters: &[&Member]) -> usize {
        let polled = self.poll_voters(voters.iter().copied(), LIVENESS_TIMEOUT).await;
        let silent = polled.iter().filter(|(_, response)| response.is_err()).count();
        voters.len() - silent
    }

    /// Completes any joint configuration that this node inherits as leader. Runs until Raft stops.
    ///
    /// Joint consensus takes two log entries (Raft paper, section 6). If the leader fails between
    /// them, commits keep needing a majority of the old voters, which may be permanently down.
    pub(super) async fn finish_joint_configs(self) {
        // These metrics change with the leader and the members, but not with each record or
        // heartbeat.
        let mut server = self.raft.server_metrics();
        loop {
            while self.incoming_voters().is_some() {
                {
                    // Wait for any membership change that this node is running.
                    let _guard = self.members_lock.lock().await;
                    if let Err(error) = self.leave_joint().await {
                        tracing::debug!(cause = %error, "cannot leave the joint configuration yet");
                    }
                }
                if self.incoming_voters().is_some() {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
            if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the new voter set if this node is the leader of a joint configuration.
    fn incoming_voters(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        let is_joint_leader = metrics.state == ServerState::Leader && configs.len() > 1;
        configs.last().filter(|_| is_joint_leader).cloned()
    }

    /// Moves from a joint configuration to its new voter set. The caller holds `members_lock`.
    async fn leave_joint(&self) -> Result<(), MembersError> {
        let Some(newer) = self.incoming_voters() else { return Ok(()) };
        tracing::info!(voters = ?newer, "completing an interrupted membership change");
        self.raft.change_membership(ChangeMembers::ReplaceAllVoters(newer), false).await?;
        Ok(())
    }
}
