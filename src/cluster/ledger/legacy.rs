//! Reads the membership as format 3 (versions 0.1.0 and 0.2.0) stored it. Begin with [`table`].
//!
//! That format has no table. The ledger lists the assigned and the retired Raft ids, and Raft's
//! configuration has the rest. The entries of old logs change those lists. A new cluster has none, so
//! its first table lists just the founders.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{InstanceUuid, NodeName, RaftId};

use super::membership::{Membership, MembershipTable};
use crate::view::Member;

/// The first half of an instance id that stands for an invitation.
const INVITATION_PREFIX: u64 = u64::MAX;

/// The command that assigns a Raft id to a data directory, unless it has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub name: NodeName,
    instance: InstanceUuid,
    /// The lowest id to assign.
    min_id: RaftId,
    /// If true, the command has no effect if another instance has an id under this name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    exclusive: bool,
}

/// The Raft id and name assigned to one data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RaftIdAssignment {
    raft_id: RaftId,
    name: NodeName,
}

type Assignments = BTreeMap<InstanceUuid, RaftIdAssignment>;

impl Assignment {
    pub(super) fn apply(self, next_raft_id: &mut RaftId, assigned: &mut Assignments) {
        let Self { name, instance, min_id, exclusive } = self;
        let is_taken = exclusive && assigned.values().any(|other| other.name == name);
        if is_taken || assigned.contains_key(&instance) {
            return;
        }
        let raft_id = min_id.max(*next_raft_id);
        *next_raft_id = RaftId(raft_id.0.saturating_add(1));
        assigned.insert(instance, RaftIdAssignment { raft_id, name });
    }
}

/// Derives the table from the ledger's lists, and from the `members` of Raft's configuration at
/// the same log position.
pub(super) fn table(
    next_raft_id: RaftId,
    assigned: &Assignments,
    retired: &BTreeSet<RaftId>,
    members: &[Member],
) -> MembershipTable {
    let mut table = MembershipTable::default();
    let mut assignments: Vec<_> = assigned.iter().collect();
    assignments.sort_by_key(|(_, assignment)| assignment.raft_id);
    for (instance, RaftIdAssignment { raft_id, name }) in assignments {
        let before = table.get(name);
        let membership = if retired.contains(raft_id) {
            Membership::Removed
        } else if instance.0.as_u64_pair().0 == INVITATION_PREFIX {
            Membership::Invited { is_new: before.is_none(), invitation: None }
        } else {
            Membership::active(*raft_id, Some(*instance))
        };
        table.insert(name.clone(), membership);
        table.reserve(*raft_id);
    }

    // A member keeps its name against an id that was only assigned, because an interrupted removal
    // leaves such an id. Of two members with one name, the later one has the higher id.
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| member.raft_id);
    for Member { raft_id, name, .. } in members {
        let raft_id = *raft_id;
        let membership = if retired.contains(&raft_id) {
            Membership::Removed
        } else {
            let own = assigned.iter().find(|(_, it)| it.raft_id == raft_id);
            Membership::active(raft_id, own.map(|(instance, _)| *instance))
        };
        table.insert(name.clone(), membership);
    }

    for raft_id in retired {
        table.reserve(*raft_id);
    }
    // `recover` has dropped the assignments of lost members.
    table.next_raft_id = table.next_raft_id.max(next_raft_id);
    table
}

#[cfg(test)]
mod tests {
    use super::super::apply::tests::apply_all;
    use super::super::membership::IdStatus;
    use super::super::membership::tests::name;
    use super::super::state::LedgerState;
    use super::*;
    use crate::store::MemoryStore;
    use crate::view::testing::member;

    /// Returns the table after log entries of version 0.2.0, with these `(id, node)` as members.
    fn table_after(log: &[String], members: &[(u64, &str)]) -> MembershipTable {
        let store = MemoryStore::default();
        apply_all(&store, log.iter().map(|json| serde_json::from_str(json).unwrap()).collect());
        let members: Vec<_> = members.iter().map(|(id, node)| member(*id, node)).collect();
        LedgerState::load(&store).unwrap().table(&members)
    }

    fn assign(node: &str, high: u64, low: u64) -> String {
        let instance = uuid::Uuid::from_u64_pair(high, low);
        format!(r#"{{"op":"assign","name":"{node}","instance":"{instance}","min_id":4}}"#)
    }

    fn retire(raft_id: u64) -> String {
        format!(r#"{{"op":"retire","raft_id":{raft_id}}}"#)
    }

    const FOUNDERS: [(u64, &str); 3] = [(1, "n1"), (2, "n2"), (3, "n3")];

    #[test]
    fn each_stage_of_an_old_removal_has_its_state() {
        let log = [assign("n3", 0, 1), retire(3), retire(4)];
        let status = |entries: usize, members: &[(u64, &str)]| {
            table_after(&log[..entries], members).status(&name(3), RaftId(3))
        };
        assert_eq!(status(1, &FOUNDERS), IdStatus::Active);
        assert_eq!(status(2, &FOUNDERS), IdStatus::Removed);
        assert_eq!(status(3, &FOUNDERS[..2]), IdStatus::Removed);
    }

    #[test]
    fn old_invitations_and_replacements_are_read() {
        let log = [
            assign("n3", 0, 1),
            retire(3),
            retire(4),
            assign("n3", INVITATION_PREFIX, 2),
            assign("n4", INVITATION_PREFIX, 3),
            assign("n2", 0, 4),
        ];
        let joining = table_after(&log, &FOUNDERS[..2]);
        assert_eq!(
            joining.get(&name(3)),
            Some(Membership::Invited { is_new: false, invitation: None })
        );
        assert_eq!(
            joining.get(&name(4)),
            Some(Membership::Invited { is_new: true, invitation: None })
        );
        assert_eq!(joining.status(&name(2), RaftId(7)), IdStatus::Unknown);

        let joined = table_after(&log, &[(1, "n1"), (7, "n2"), (2, "n2")]);
        assert_eq!(joined.status(&name(2), RaftId(7)), IdStatus::Active);
        assert_eq!(joined.status(&name(2), RaftId(2)), IdStatus::Replaced);
        assert_eq!(joined.next_raft_id, RaftId(8));
    }
}
