//! The membership table: which node names belong to the cluster, and with which Raft id. Begin
//! with [`MembershipTable::after`], which has all transitions.
//!
//! ```text
//!              Invite                    Join
//!  (no entry) ───────▶ Invited ───────────────────▶ Active
//!      │                ▲  │                        ▲ │ ▲ │
//!      └────────────────│──│────────── Join ────────┘ │ └─┘ Join, Invite
//!                Invite │  │ Remove                   │ Remove
//!                       │  ▼                          │
//!                      Removed ◀──────────────────────┘
//! ```
//!
//! The table is the only source of these facts. Raft's configuration follows it
//! (`membership::converge`). A Raft id is never used twice, so a dismissed id stays dismissed, and
//! even a stale replica may tell a node that it was removed or replaced.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{InstanceUuid, NodeName, RaftId};
use stegcluster_platform::auth::{InvitationId, InvitationTerms};
use stegcluster_platform::step::Step;

/// The state of one node name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Membership {
    /// An operator lets a node with this name join.
    Invited {
        /// True if the table had no entry for the name. It counts in the comparison of
        /// [`MembershipTable::apply`], so all replicas must derive it alike.
        is_new: bool,
        /// The invitation whose holder gets the cluster secret.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        invitation: Option<InvitationTerms>,
    },
    /// A node has the name, and belongs to the cluster.
    Active {
        /// That node's id. A node that replaces it gets a higher one.
        raft_id: RaftId,
        /// The data directory that asked for the id. `None` for a founder.
        instance: Option<InstanceUuid>,
        /// The invitation with which the node comes back after it has lost its data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        invitation: Option<InvitationTerms>,
    },
    /// The name is barred until an operator admits it again.
    Removed,
}

impl Membership {
    /// Returns an active node without an invitation.
    pub fn active(raft_id: RaftId, instance: Option<InstanceUuid>) -> Self {
        Self::Active { raft_id, instance, invitation: None }
    }

    /// Returns the name's invitation, which may have expired.
    pub fn invitation(self) -> Option<InvitationTerms> {
        match self {
            Self::Invited { invitation, .. } | Self::Active { invitation, .. } => invitation,
            Self::Removed => None,
        }
    }

    /// Returns true if the name has an invitation that has expired. No node may then join under it.
    pub fn is_expired(self) -> bool {
        matches!(self, Self::Invited { invitation: Some(terms), .. } if terms.is_expired())
    }

    /// Returns the entry without the invitation of an active node.
    fn without_invitation_of_member(self) -> Self {
        match self {
            Self::Active { raft_id, instance, .. } => Self::active(raft_id, instance),
            Self::Invited { .. } | Self::Removed => self,
        }
    }

    /// Returns the Raft id of the node that has the name.
    pub fn raft_id(self) -> Option<RaftId> {
        match self {
            Self::Active { raft_id, .. } => Some(raft_id),
            Self::Invited { .. } | Self::Removed => None,
        }
    }
}

/// A change of one name's [`Membership`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum Change {
    /// Lets a node with the name join. This ends an earlier invitation. An active node stays active
    /// until another one uses the invitation.
    Invite {
        /// `None` if the node must already know the cluster secret.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        invitation: Option<InvitationTerms>,
    },
    /// Gives the name and a new Raft id to a data directory. This replaces an active node.
    Join {
        /// The id of the data directory that joins.
        instance: InstanceUuid,
    },
    /// Removes the node, or withdraws its invitation.
    Remove,
}

/// Why the table does not allow a [`Change`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ChangeError {
    #[error(
        "{0} is not a member of this cluster, and is not invited; to see the members, {show}",
        show = Step::ShowStatus
    )]
    Unknown(NodeName),
    #[error("{0} was removed from this cluster; to admit it, {add}", add = Step::Add(.0.clone()))]
    Removed(NodeName),
    #[error("{0} is the last member of this cluster")]
    LastMember(NodeName),
}

/// What the table says about one Raft id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IdStatus {
    /// This replica of the table is older than the id.
    #[default]
    Unknown,
    /// The node with this id has the name.
    Active,
    /// No node has the name any more.
    Removed,
    /// Another data directory has taken the name.
    Replaced,
}

impl IdStatus {
    /// Returns true if the id has lost its rights for good.
    pub fn is_dismissed(self) -> bool {
        matches!(self, Self::Removed | Self::Replaced)
    }
}

/// The membership of every name that the cluster has ever admitted or invited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MembershipTable {
    pub(super) names: BTreeMap<NodeName, Membership>,
    /// All ids that the cluster has used are below this one.
    pub(super) next_raft_id: RaftId,
}

impl MembershipTable {
    /// Returns the entry of `name`.
    pub fn get(&self, name: &NodeName) -> Option<Membership> {
        self.names.get(name).copied()
    }

    /// Returns the name that has the invitation `id`. An invitation that was used,
    /// withdrawn or replaced has none.
    pub fn invited_with(&self, id: InvitationId) -> Option<&NodeName> {
        let has_id = |membership: Membership| membership.invitation().is_some_and(|it| it.id == id);
        self.entries().find(|(_, membership)| has_id(*membership)).map(|(name, _)| name)
    }

    /// Returns true if any name, also a member's, has an invitation that has not expired.
    pub fn has_open_invitation(&self) -> bool {
        let mut invitations = self.names.values().filter_map(|entry| entry.invitation());
        invitations.any(|terms| !terms.is_expired())
    }

    /// Returns all entries, sorted by name.
    pub fn entries(&self) -> impl Iterator<Item = (&NodeName, Membership)> {
        self.names.iter().map(|(name, membership)| (name, *membership))
    }

    /// Returns the status of the node that calls itself `name`, and has this Raft id.
    pub fn status(&self, name: &NodeName, raft_id: RaftId) -> IdStatus {
        if raft_id >= self.next_raft_id {
            return IdStatus::Unknown;
        }
        match self.get(name).and_then(Membership::raft_id) {
            None => IdStatus::Removed,
            Some(holder) if holder > raft_id => IdStatus::Replaced,
            // A replay of a log of format 3 can list the ids out of order.
            Some(holder) if holder < raft_id => IdStatus::Unknown,
            Some(_) => IdStatus::Active,
        }
    }

    /// Returns the membership of `name` after `change`. A repeated change has no further effect.
    pub fn after(&self, name: &NodeName, change: Change) -> Result<Membership, ChangeError> {
        use Membership::{Active, Invited, Removed};
        match (change, self.get(name)) {
            (Change::Invite { invitation }, None) => Ok(Invited { is_new: true, invitation }),
            (Change::Invite { invitation }, Some(Removed)) => {
                Ok(Invited { is_new: false, invitation })
            }
            (Change::Invite { invitation }, Some(Invited { is_new, .. })) => {
                Ok(Invited { is_new, invitation })
            }
            (Change::Invite { invitation }, Some(Active { raft_id, instance, .. })) => {
                Ok(Active { raft_id, instance, invitation })
            }

            (Change::Join { .. }, Some(Removed)) => Err(ChangeError::Removed(name.clone())),
            (Change::Join { instance }, Some(unchanged @ Active { instance: holder, .. }))
                if holder == Some(instance) =>
            {
                Ok(unchanged)
            }
            (Change::Join { instance }, None | Some(Invited { .. } | Active { .. })) => {
                Ok(Membership::active(self.next_raft_id, Some(instance)))
            }

            (Change::Remove, None) => Err(ChangeError::Unknown(name.clone())),
            (Change::Remove, Some(Active { .. })) if self.active_count() == 1 => {
                Err(ChangeError::LastMember(name.clone()))
            }
            (Change::Remove, Some(_)) => Ok(Removed),
        }
    }

    /// Applies `change`, if the table allows it and the entry of `name` is still `expected`. The
    /// comparison keeps a decision from taking effect after its reasons have changed.
    pub fn apply(&mut self, name: NodeName, expected: Option<Membership>, change: Change) {
        // Stored logs rely on this comparison: a replay must come to the same result.
        let [actual, expected] = [self.get(&name), expected]
            .map(|entry| entry.map(Membership::without_invitation_of_member));
        if actual != expected {
            return;
        }
        if let Ok(membership) = self.after(&name, change) {
            self.insert(name, membership);
        }
    }

    /// Makes `name` the only active node, after `recover`. The names of the other active nodes
    /// become free, so that empty nodes with a credential can take them. Removed names stay barred.
    pub fn keep_only(&mut self, name: NodeName, raft_id: RaftId) {
        self.names.retain(|_, membership| !matches!(membership, Membership::Active { .. }));
        self.insert(name, Membership::active(raft_id, None));
        assert_eq!(self.active_count(), 1, "a recovered cluster has one member");
    }

    pub(super) fn insert(&mut self, name: NodeName, membership: Membership) {
        if let Some(raft_id) = membership.raft_id() {
            self.reserve(raft_id);
        }
        self.names.insert(name, membership);
    }

    /// Makes sure that no new node gets `raft_id`.
    pub fn reserve(&mut self, raft_id: RaftId) {
        self.next_raft_id = self.next_raft_id.max(RaftId(raft_id.0.saturating_add(1)));
    }

    fn active_count(&self) -> usize {
        self.names.values().filter(|it| matches!(it, Membership::Active { .. })).count()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use uuid::Uuid;

    use super::*;

    pub(crate) fn name(number: u64) -> NodeName {
        format!("n{number}").parse().unwrap()
    }

    pub(crate) fn join(instance: u128) -> Change {
        Change::Join { instance: InstanceUuid(Uuid::from_u128(instance)) }
    }

    /// Returns a table in which `n1` has the Raft id 1, and so on.
    pub(crate) fn founded(founders: u64) -> MembershipTable {
        let mut table = MembershipTable::default();
        for id in 1..=founders {
            table.insert(name(id), Membership::active(RaftId(id), None));
        }
        table
    }

    pub(crate) fn change(table: &mut MembershipTable, node: u64, change: Change) {
        table.after(&name(node), change).unwrap();
        table.apply(name(node), table.get(&name(node)), change);
    }

    #[test]
    fn invitation_of_a_member_does_not_stop_a_change() {
        let mut table = founded(3);
        let expected = table.get(&name(3));
        let terms = InvitationTerms { id: InvitationId(1), expires_at_ms: 0 };
        change(&mut table, 3, Change::Invite { invitation: Some(terms) });
        table.apply(name(3), expected, Change::Remove);
        assert_eq!(table.get(&name(3)), Some(Membership::Removed));
    }

    #[test]
    fn invitation_is_open_until_it_is_used_withdrawn_or_expired() {
        let invite = |expires_at_ms| Change::Invite {
            invitation: Some(InvitationTerms { id: InvitationId(1), expires_at_ms }),
        };
        for end in [join(7), Change::Remove, invite(0), Change::Invite { invitation: None }] {
            for member_or_new in [3, 4] {
                let mut table = founded(3);
                change(&mut table, member_or_new, invite(u64::MAX));
                assert!(table.has_open_invitation());
                change(&mut table, member_or_new, end);
                assert!(!table.has_open_invitation(), "{end:?}");
            }
        }
    }

    #[test]
    fn replaced_node_is_dismissed_and_its_id_is_not_reused() {
        let mut table = founded(3);
        assert_eq!(table.status(&name(3), RaftId(4)), IdStatus::Unknown);
        for instance in [7, 7, 8] {
            change(&mut table, 3, join(instance));
        }
        let statuses = [3, 4, 5, 6].map(|id| table.status(&name(3), RaftId(id)));
        let expected =
            [IdStatus::Replaced, IdStatus::Replaced, IdStatus::Active, IdStatus::Unknown];
        assert_eq!(statuses, expected);
    }

    #[test]
    fn removed_name_needs_an_invitation_and_its_old_id_stays_dismissed() {
        let mut table = founded(3);
        change(&mut table, 3, Change::Remove);
        assert_eq!(table.after(&name(3), join(7)), Err(ChangeError::Removed(name(3))));
        change(&mut table, 3, Change::Invite { invitation: None });
        assert_eq!(
            table.get(&name(3)),
            Some(Membership::Invited { is_new: false, invitation: None })
        );
        assert_eq!(table.status(&name(3), RaftId(3)), IdStatus::Removed);
        change(&mut table, 3, join(7));
        assert!(table.status(&name(3), RaftId(3)).is_dismissed());
        assert_eq!(table.status(&name(3), RaftId(4)), IdStatus::Active);
    }

    #[test]
    fn invitation_ends_when_it_is_used_withdrawn_or_replaced() {
        let terms = |id| InvitationTerms { id: InvitationId(id), expires_at_ms: 0 };
        let invite = |id| Change::Invite { invitation: Some(terms(id)) };
        for end in [join(7), Change::Remove, invite(2), Change::Invite { invitation: None }] {
            // With two founders, the invitation is for a member.
            for mut table in [founded(1), founded(2)] {
                let status = table.status(&name(2), RaftId(2));
                change(&mut table, 2, invite(1));
                assert_eq!(table.invited_with(InvitationId(1)), Some(&name(2)));
                assert_eq!(table.status(&name(2), RaftId(2)), status);
                change(&mut table, 2, end);
                assert_eq!(table.invited_with(InvitationId(1)), None, "{end:?}");
            }
        }
    }

    #[test]
    fn last_member_stays() {
        let mut table = founded(2);
        change(&mut table, 1, Change::Remove);
        assert_eq!(table.after(&name(2), Change::Remove), Err(ChangeError::LastMember(name(2))));
    }

    #[test]
    fn change_that_was_decided_on_an_older_entry_has_no_effect() {
        let mut table = founded(3);
        let seen = table.get(&name(3));
        change(&mut table, 3, join(7));
        let before = table.clone();
        table.apply(name(3), seen, join(8));
        table.apply(name(3), seen, Change::Remove);
        assert_eq!(table, before);
    }

    #[test]
    fn recovery_frees_the_names_of_lost_members_only() {
        let mut table = founded(4);
        change(&mut table, 3, Change::Remove);
        change(&mut table, 4, Change::Remove);
        table.keep_only(name(1), RaftId(1));
        assert_eq!(table.after(&name(2), join(7)).unwrap().raft_id(), Some(RaftId(5)));
        for barred in [3, 4] {
            assert_eq!(table.get(&name(barred)), Some(Membership::Removed));
        }
    }
}
