//! Changes the cluster's members in small, safe steps. A new node is first a learner and then a
//! voter. A voter with the same name, which the new node replaces, leaves in that second step.
//! Begin with [`Consensus::admit`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};

use super::types::{MemberNode, TypeConfig};
use super::{Consensus, ProposeError};
use crate::clock;
use crate::consensus::ledger::Command;
use crate::consensus::view::{LeaderView, Member};
use crate::ident::{InstanceUuid, NodeName, RaftId};
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

/// The maximum number of entries that may be missing in a learner's log when it becomes a voter.
/// Commits may have to wait until the new voter has them. The maximum is not 0, because some
/// entries are always on their way.
const LAG_MAX: u64 = 300;

/// How long the voters of a new membership may take to answer.
const ALIVE_WITHIN: Duration = Duration::from_millis(500);

/// How long to wait before trying again to finish a change of membership.
const FINISH_INTERVAL: Duration = Duration::from_millis(100);

/// Why a change of membership did not take place.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembersError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("another change of membership is under way")]
    Busy,
    #[error("{name} is still receiving the ledger; it becomes a voter once it has caught up")]
    Behind { name: NodeName },
    /// The node cannot become a voter now, because one more failure would then stop all writes.
    #[error(
        "with {name} there would be {voters} voters, and only {alive} of them answer; it becomes a \
         voter once the others are back or were removed"
    )]
    NoneToSpare { name: NodeName, voters: usize, alive: usize },
    #[error("{name} is not a member of this cluster; the members are {members}")]
    NoSuchMember { name: NodeName, members: String },
    #[error("{name} leads; hand leadership over first")]
    Leads { name: NodeName },
    /// The remaining voters could commit neither this change nor any later entry.
    #[error(
        "without {name} there would be {voters} voters, and only {alive} of them answer; \
         bring the others back, or remove those first"
    )]
    WouldStop { name: NodeName, voters: usize, alive: usize },
    #[error("the change of membership failed: {0}")]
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

pub(super) fn node_of(member: &Member) -> MemberNode {
    MemberNode {
        name: member.name.clone(),
        http_addr: member.http_addr.clone(),
        raft_addr: member.raft_addr.clone(),
    }
}

impl Consensus {
    fn view_as_leader(&self) -> Result<Arc<LeaderView>, MembersError> {
        Some(self.view()).filter(|view| view.i_lead()).ok_or(MembersError::NotLeader)
    }

    /// Takes `member` one step closer to being a voter: adds it as a learner or, once it has caught
    /// up, makes it a voter. Updates its addresses, and replaces any other member with the same
    /// name. Does not wait until the learner has caught up: the node must ask again.
    ///
    /// # Errors
    /// `member` is not a voter yet: see [`MembersError`].
    pub async fn admit(&self, member: &Member) -> Result<(), MembersError> {
        let Ok(mut obstacle) = self.members_slot.try_lock() else { return Err(MembersError::Busy) };
        self.finish_change().await?;
        let view = self.view_as_leader()?;
        let (id, name) = (member.raft_id, &member.name);
        let former = |other: &&Member| other.name == *name && other.raft_id != id;
        let known = view.member(id);
        // The view already shows announced addresses, so compare with the log.
        let logged =
            self.raft.metrics().borrow_watched().membership_config.get_node(&id.0).cloned();
        match logged {
            Some(logged) if logged != node_of(member) => {
                let nodes = BTreeMap::from([(id.0, node_of(member))]);
                self.raft.change_membership(ChangeMembers::SetNodes(nodes), true).await?;
            }
            Some(_) => {}
            None => {
                let gone = |other: &&Member| former(other) && !other.voter;
                let gone: BTreeSet<u64> =
                    view.members.iter().filter(gone).map(|other| other.raft_id.0).collect();
                if !gone.is_empty() {
                    self.raft.change_membership(ChangeMembers::RemoveNodes(gone), true).await?;
                }
                tracing::info!(peer = %name, "adding the node as a learner");
                self.raft.add_learner(id.0, node_of(member), false).await?;
            }
        }
        if known.is_some_and(|known| known.voter) {
            return Ok(());
        }
        if !self.keeps_up(id) {
            return Err(MembersError::Behind { name: name.clone() });
        }
        let (replaced, staying): (Vec<&Member>, Vec<&Member>) = view.voters().partition(former);
        let voters: Vec<&Member> = staying.into_iter().chain([member]).collect();
        let alive = self.alive(&voters).await;
        // One voter more than a majority must answer, so that the next failure does not stop
        // writes. With two voters this is impossible, but a second copy of the data is worth more.
        let spare = usize::from(voters.len() > 2);
        if alive < voters.len() / 2 + 1 + spare {
            let error =
                MembersError::NoneToSpare { name: name.clone(), voters: voters.len(), alive };
            let reason = error.to_string();
            if *obstacle != reason {
                tracing::warn!("{reason}");
                *obstacle = reason;
            }
            return Err(error);
        }
        tracing::info!(peer = %name, "making the learner a voter");
        // Give Raft only the changes. `view` may not show the newest voter yet, so a complete list
        // could remove that voter.
        let changes = vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([id.0])),
            ChangeMembers::RemoveVoters(replaced.iter().map(|voter| voter.raft_id.0).collect()),
        ];
        // `false`: a replaced voter leaves the cluster, instead of becoming a learner.
        self.raft.change_membership(ChangeMembers::Batch(changes), false).await?;
        Ok(())
    }

    /// Returns true if at most [`LAG_MAX`] entries of this leader's log are missing on `member`.
    fn keeps_up(&self, member: RaftId) -> bool {
        #[cfg(sim)]
        if mutation::is(Bug::AdmitEarly) {
            return true;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&member.0)?.as_ref());
        matched.is_some_and(|matched| last.saturating_sub(matched.index()) <= LAG_MAX)
    }

    /// Removes every member called `name` for good: its number can never join again. Refuses unless
    /// a majority of the remaining voters answers now.
    ///
    /// # Errors
    /// See [`MembersError`]. After `NotLeader` and `Failed`, the removal may be half done. Then it
    /// must be repeated.
    pub async fn remove(&self, name: &NodeName) -> Result<(), MembersError> {
        let Ok(_slot) = self.members_slot.try_lock() else { return Err(MembersError::Busy) };
        self.finish_change().await?;
        let view = self.view_as_leader()?;
        let leaving: Vec<&Member> = view.members.iter().filter(|m| m.name == *name).collect();
        if leaving.is_empty() {
            return Err(no_such_member(name, &view));
        }
        if leaving.iter().any(|member| member.raft_id == self.parts.me) {
            return Err(MembersError::Leads { name: name.clone() });
        }
        let staying: Vec<&Member> = view.voters().filter(|voter| voter.name != *name).collect();
        let alive = self.alive(&staying).await;
        if alive <= staying.len() / 2 {
            let voters = staying.len();
            return Err(MembersError::WouldStop { name: name.clone(), voters, alive });
        }
        // The ledger does not contain the founders. So give this name one more number, which nobody
        // uses. Otherwise a new node could get a removed founder's number, or a stranger could get
        // the cluster's secret under a removed founder's name.
        let unused = Command::Assign {
            name: name.clone(),
            instance: InstanceUuid(clock::fresh_uuid()),
            at_least: view.next_raft_id(),
            first: true,
        };
        // Retire the numbers first. Otherwise the removed node would join again at once.
        let retire = leaving.iter().map(|member| Command::Retire { raft_id: member.raft_id });
        for outcome in self.propose_all([unused].into_iter().chain(retire)).await {
            outcome.map_err(|error| match error {
                ProposeError::NotLeader => MembersError::NotLeader,
                ProposeError::Stopped(cause) => MembersError::Failed(cause),
            })?;
        }
        let ids = |voter: bool| -> BTreeSet<u64> {
            leaving.iter().filter(|m| m.voter == voter).map(|m| m.raft_id.0).collect()
        };
        tracing::info!(peer = %name, "removing the node, as an operator asked");
        let (voters, learners) = (ids(true), ids(false));
        if !voters.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveVoters(voters), false).await?;
        }
        if !learners.is_empty() {
            self.raft.change_membership(ChangeMembers::RemoveNodes(learners), false).await?;
        }
        Ok(())
    }

    /// Makes the learner called `name` a voter. Does nothing if `name` is a voter already.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn promote(&self, name: &NodeName) -> Result<(), MembersError> {
        let view = self.view_as_leader()?;
        // While a node is being replaced, its former self has the same name and a lower number.
        let called = view.members.iter().filter(|member| member.name == *name);
        match called.max_by_key(|member| member.raft_id) {
            Some(member) => self.admit(member).await,
            None => Err(no_such_member(name, &view)),
        }
    }

    /// Returns how many of `voters` answer now, this node included.
    async fn alive(&self, voters: &[&Member]) -> usize {
        let asked = self.ask(voters.iter().copied(), ALIVE_WITHIN).await;
        let silent = asked.iter().filter(|(_, answer)| answer.is_err()).count();
        voters.len() - silent
    }

    /// Whenever this node leads, finishes a change of voters that a former leader left half done.
    /// Runs until Raft stops.
    ///
    /// A change of voters takes two log entries. Between them, every commit needs a majority of the
    /// old voters and of the new ones. If the leader is lost at that point, every later commit
    /// would still need the old voters, even those that are gone for good.
    pub(super) async fn keep_changes_finished(self) {
        // These metrics change with the leader and the members, but not with each record or
        // heartbeat.
        let mut server = self.raft.server_metrics();
        loop {
            while self.is_half_changed() {
                {
                    // Wait while this node itself is changing the members.
                    let _slot = self.members_slot.lock().await;
                    if let Err(error) = self.finish_change().await {
                        tracing::debug!(cause = %error, "the change of membership cannot be finished yet");
                    }
                }
                if self.is_half_changed() {
                    tokio::time::sleep(FINISH_INTERVAL).await;
                }
            }
            if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns true if this node leads, and a change of voters is half done.
    fn is_half_changed(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        metrics.state == ServerState::Leader && membership.get_joint_config().len() > 1
    }

    /// Finishes a change of voters that is half done: only the newer set remains. The caller has
    /// locked `members_slot`.
    async fn finish_change(&self) -> Result<(), MembersError> {
        if !self.is_half_changed() {
            return Ok(());
        }
        let newer = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().last().cloned()
        };
        let Some(newer) = newer else { return Ok(()) };
        tracing::info!(voters = ?newer, "finishing a change of membership that was left half done");
        self.raft.change_membership(ChangeMembers::ReplaceAllVoters(newer), false).await?;
        Ok(())
    }
}
