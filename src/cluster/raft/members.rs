//! Reads and changes Raft's configuration. `membership::converge` decides on the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use stegcluster_api::ident::{NodeName, RaftId};
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};

use super::types::MemberNode;
use super::view::members_of;
use super::{Consensus, ProposeError, propose_error};
use crate::state::Place;
use crate::view::{Member, RaftConfig};

/// The maximum lag, in entries, at which a learner is promoted. Commits may wait for the new voter
/// to catch up. The limit is above 0 because some entries are always in flight.
const LAG_MAX: u64 = 300;
/// Timeout for checking which members respond.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(500);

/// One change of Raft's configuration. Adding or removing one voter takes one log entry (Raft
/// dissertation, section 4.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Adds the node as a learner, or updates its addresses.
    SetNode(Member),
    /// Makes these members the voters. The other members stay as learners.
    SetVoters(BTreeSet<RaftId>),
    /// Removes a member that is not a voter.
    RemoveLearner(RaftId),
}

pub(super) fn to_node(member: &Member) -> MemberNode {
    MemberNode {
        name: member.name.clone(),
        http_addr: member.http_addr.clone(),
        raft_addr: member.raft_addr.clone(),
    }
}

impl Consensus {
    /// Returns the newest configuration in this node's log, which may not be committed yet.
    pub fn raft_config(&self) -> RaftConfig {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let sets = membership.get_joint_config().iter();
        RaftConfig {
            voter_sets: sets.map(|voters| voters.iter().copied().map(RaftId).collect()).collect(),
            members: members_of(membership),
        }
    }

    /// Returns the place of the node `id` in that configuration.
    pub fn place(&self, id: RaftId) -> Place {
        Place::of(id, &self.raft_config())
    }

    /// Returns true if the newest or the committed configuration has `id`. The quorum may then
    /// depend on that node.
    pub fn is_listed(&self, id: RaftId) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let configs = [&metrics.membership_config, &metrics.committed_membership_config];
        configs.iter().any(|config| config.get_node(&id.0).is_some())
    }

    /// Returns true if the node `name` with this Raft id was removed or replaced, and Raft no
    /// longer needs it.
    pub fn is_expelled(&self, name: &NodeName, id: RaftId) -> bool {
        self.table().status(name, id).is_dismissed() && !self.is_listed(id)
    }

    /// Commits `change`. Only the leader can do this.
    ///
    /// # Errors
    /// See [`ProposeError`]. A change of the voters may then be left half done.
    pub async fn change_config(&self, change: ConfigChange) -> Result<(), ProposeError> {
        let change = match change {
            ConfigChange::SetNode(member) => {
                ChangeMembers::SetNodes(BTreeMap::from([(member.raft_id.0, to_node(&member))]))
            }
            ConfigChange::SetVoters(voters) => {
                ChangeMembers::ReplaceAllVoters(voters.into_iter().map(|voter| voter.0).collect())
            }
            ConfigChange::RemoveLearner(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id.0])),
        };
        match self.raft.change_membership(change, true).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(error)) => Err(propose_error(error)),
            Err(RaftError::Fatal(fatal)) => Err(ProposeError::Stopped(fatal.to_string())),
        }
    }

    /// Returns true if `member` lags this leader by at most [`LAG_MAX`] entries.
    pub fn is_caught_up(&self, member: RaftId) -> bool {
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

    /// Returns this node and the members that it reaches, with the addresses that they have now.
    pub fn located_members(&self) -> Vec<Member> {
        let members = self.raft_config().members.into_iter();
        let reached = members.filter(|it| it.raft_id == self.me() || self.reaches(it.raft_id));
        reached.filter_map(|it| Some(self.ctx.location(it.raft_id)?.apply_to(&it))).collect()
    }

    /// Returns those of `members` that respond now, and this node.
    pub async fn responding<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
    ) -> BTreeSet<RaftId> {
        let mut responding = BTreeSet::from([self.me()]);
        for (member, response) in self.poll_voters(members, LIVENESS_TIMEOUT).await {
            if response.is_ok() {
                responding.insert(member.raft_id);
            }
        }
        responding
    }
}
