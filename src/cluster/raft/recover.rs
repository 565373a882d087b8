//! Reads and rewrites Raft's state on the disk of a stopped node, after its cluster has lost its
//! majority permanently. Begin with [`inspect`], then read [`rewrite`].
//!
//! After the rewrite, the node is in the state that it would have after installing a snapshot: its
//! log is empty, its ledger is complete up to the last log entry, and it is the only member. All
//! entries of the old log are applied first, even those that may not be committed. The lost leader
//! may have acknowledged them, and an extra record does less harm than a lost one.

use std::collections::{BTreeMap, BTreeSet};

use openraft::entry::RaftEntry;
use openraft::{EntryPayload, Membership};
use stegcluster_api::ident::{FORMAT, LogPosition, Term};

use super::log_store::{COMMITTED_KEY, PURGED_KEY, VOTE_KEY, key, read_range};
use super::members::to_node;
use super::state_machine::AppliedState;
use super::types::{Entry, LogId, StoredMembership, Vote, position};
use super::view::members_of;
use crate::ledger::apply::Applier;
use crate::ledger::state::LedgerState;
use crate::store::{Batch, Column, Reader, StoreError, load};
use crate::view::Member;

/// The Raft state on a node's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftSummary {
    /// The newer of the saved vote's term and the last log entry's term.
    pub term: Term,
    /// The last log entry.
    pub last_log: LogPosition,
    /// The last entry applied to the ledger.
    pub applied: LogPosition,
    /// The members, as listed in the newest membership that the node has stored.
    pub members: Vec<Member>,
    /// The number of records in the ledger.
    pub records: u64,
    /// The number of log entries not yet applied.
    pub unapplied: u64,
}

struct StoredState {
    vote: Option<Vote>,
    last: Option<LogId>,
    position: AppliedState,
    state: LedgerState,
    unapplied: Vec<Entry>,
}

fn load_state(reader: &dyn Reader) -> Result<StoredState, StoreError> {
    let position = AppliedState::load(reader)?;
    let purged: Option<LogId> = load(reader, Column::Meta, PURGED_KEY, "the purge position")?;
    let next = position.applied.as_ref().map_or(0, |applied| applied.index() + 1);
    let unapplied = read_range(reader, next, u64::MAX)?;
    for (expected, entry) in (next..).zip(&unapplied) {
        if entry.log_id().index() != expected {
            let cause = format!("entry {expected} is missing");
            return Err(StoreError::corrupt("the log", cause));
        }
    }
    let last = unapplied.last().map(RaftEntry::log_id).max(position.applied).max(purged);
    Ok(StoredState {
        vote: load(reader, Column::Meta, VOTE_KEY, "the vote")?,
        last,
        state: LedgerState::load(reader)?,
        position,
        unapplied,
    })
}

/// Returns the members of the newest membership. It is valid as soon as it is in the log, even
/// before it is committed (Raft dissertation, section 4.1).
fn members(stored: &StoredState) -> Vec<Member> {
    let newest = stored.unapplied.iter().rev().find_map(RaftEntry::get_membership);
    let membership = newest.unwrap_or_else(|| stored.position.membership.membership().clone());
    members_of(&membership)
}

/// Reads the node's state. Changes nothing.
pub fn inspect(reader: &dyn Reader) -> Result<RaftSummary, StoreError> {
    let stored = load_state(reader)?;
    let last_log = position(stored.last.as_ref());
    let voted = stored.vote.map_or(0, |vote| vote.leader_id.term);
    Ok(RaftSummary {
        term: Term(voted.max(last_log.term)),
        last_log,
        applied: position(stored.position.applied.as_ref()),
        members: members(&stored),
        records: stored.state.head.records,
        unapplied: stored.unapplied.len() as u64,
    })
}

/// Returns the changes that apply every entry of the log and make `me` the only member. The caller
/// must write them as one synced batch. The saved vote stays, so that no term is used twice.
pub fn rewrite(reader: &dyn Reader, me: &Member) -> Result<Batch, StoreError> {
    let stored = load_state(reader)?;
    let members = members(&stored);
    let Some(last) = stored.last else {
        return Err(StoreError::corrupt("the log", "it is empty: there is nothing to recover"));
    };
    let mut applier = Applier::new(reader, stored.state);
    for entry in stored.unapplied {
        if let EntryPayload::Normal(command) = entry.payload {
            applier.apply(command)?;
        }
    }
    let (mut batch, state) = applier.finish()?;
    batch.extend(sole_member(state, &members, me, last)?);
    Ok(batch)
}

/// Returns the changes that replace `members` with `me`, and leave an empty log after `last`.
fn sole_member(
    mut state: LedgerState,
    members: &[Member],
    me: &Member,
    last: LogId,
) -> Result<Batch, StoreError> {
    let mut table = state.table(members);
    // A new node must never get the Raft id of a lost member.
    members.iter().for_each(|member| table.reserve(member.raft_id));
    table.keep_only(me.name.clone(), me.raft_id);
    state.raise_format(FORMAT, table);
    let mut batch = Batch::default();
    state.save(&mut batch)?;
    let voters = vec![BTreeSet::from([me.raft_id.0])];
    let nodes = BTreeMap::from([(me.raft_id.0, to_node(me))]);
    let membership = Membership::new(voters, nodes)
        .map_err(|error| StoreError::corrupt("the new membership", error))?;
    let membership = StoredMembership::new(Some(last), membership);
    AppliedState { applied: Some(last), membership }.save(&mut batch)?;
    batch.delete_range(Column::Log, key(0), key(u64::MAX));
    batch.put_json(Column::Meta, PURGED_KEY, "the purge position", &last)?;
    batch.put_json(Column::Meta, COMMITTED_KEY, "the commit position", &Some(last))?;
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId as _;
    use stegcluster_fixtures::records::record;

    use stegcluster_api::ident::RaftId;

    use super::*;
    use crate::ledger::Command;
    use crate::ledger::membership::tests::{join, name};
    use crate::ledger::query::Ledger;
    use crate::store::{MemoryStore, Store, WriteDurability};

    fn member(id: u64) -> Member {
        Member {
            raft_id: RaftId(id),
            name: format!("n{id}").parse().unwrap(),
            http_addr: format!("127.0.0.1:808{id}"),
            raft_addr: format!("127.0.0.1:500{id}"),
            voter: true,
        }
    }

    fn id(term: u64, index: u64) -> LogId {
        let leader = openraft::impls::leader_id_std::LeaderId::new(term, 1);
        LogId::new(leader.to_committed(), index)
    }

    /// Returns a store with three unapplied entries: a three-node membership and two records.
    fn survivor() -> MemoryStore {
        let store = MemoryStore::default();
        let members: BTreeMap<u64, _> = (1..=3).map(|id| (id, to_node(&member(id)))).collect();
        let membership = Membership::new(vec![members.keys().copied().collect()], members).unwrap();
        let put = |name| EntryPayload::Normal(Command::Put { record: record(name, name) });
        let payloads = [EntryPayload::Membership(membership), put("a"), put("b")];
        let mut batch = Batch::default();
        for (index, payload) in (0..).zip(payloads) {
            let entry = Entry { log_id: id(2, index), payload };
            batch.put_json(Column::Log, key(index), "an entry", &entry).unwrap();
        }
        store.write(batch, WriteDurability::Synced).unwrap();
        store
    }

    #[test]
    fn rewrite_applies_every_log_entry() {
        let store = survivor();
        let before = inspect(&store).unwrap();
        assert_eq!((before.records, before.unapplied), (0, 3));
        assert_eq!(before.last_log, LogPosition { term: 2, index: 2 });
        assert_eq!(before.members, [1, 2, 3].map(member));

        let batch = rewrite(&store, &member(1)).unwrap();
        store.write(batch, WriteDurability::Synced).unwrap();
        let after = inspect(&store).unwrap();
        assert_eq!((after.records, after.unapplied), (2, 0));
        assert_eq!((after.last_log, after.applied), (before.last_log, before.last_log));
        assert_eq!(after.members, [member(1)]);
        let table = LedgerState::load(&store).unwrap().table(&[]);
        assert_eq!(table.after(&name(2), join(7)).unwrap().raft_id(), Some(RaftId(4)));
        // A second rewrite changes nothing.
        let batch = rewrite(&store, &member(1)).unwrap();
        store.write(batch, WriteDurability::Synced).unwrap();
        assert_eq!(inspect(&store).unwrap(), after);
        let ledger = Ledger::new(std::sync::Arc::new(store));
        assert_eq!(ledger.page(None, 10).unwrap().0, [record("a", "a"), record("b", "b")]);
    }

    #[test]
    fn log_with_a_gap_is_rejected() {
        let store = survivor();
        let mut batch = Batch::default();
        batch.delete(Column::Log, key(1));
        store.write(batch, WriteDurability::Synced).unwrap();
        assert!(inspect(&store).is_err());
        assert!(rewrite(&MemoryStore::default(), &member(1)).is_err());
    }
}
