//! Checks that an entry is on stable storage at a majority of voters when it is acknowledged. Joint
//! consensus requires a majority of both the old and the new voters.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use stegcluster_api::ident::{ClusterUuid, RaftId};
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::store::{Column, MemoryStore, Reader as _};
use stegcluster_platform::sim::hooks::AckEvent;

use crate::disk::SimStore;

/// Tracks the disk of every past and present member, including lost disks.
#[derive(Default)]
pub struct DurabilityChecker {
    disks: BTreeMap<(ClusterUuid, RaftId), Arc<SimStore>>,
    /// Number of acknowledged entries that were checked.
    pub checked: u32,
}

type VoterSet = BTreeSet<u64>;

impl DurabilityChecker {
    /// Registers the disk of member `me`.
    pub fn register(&mut self, cluster: ClusterUuid, me: RaftId, disk: &Arc<SimStore>) {
        self.disks.entry((cluster, me)).or_insert_with(|| Arc::clone(disk));
    }

    /// Returns true if the member has any log entry, or a ledger from a snapshot.
    pub fn has_any(&self, cluster: ClusterUuid, member: RaftId) -> bool {
        let Some(disk) = self.disks.get(&(cluster, member)) else { return false };
        let disk = disk.contents();
        let mut has_entry = false;
        let from = 0_u64.to_be_bytes();
        let to = u64::MAX.to_be_bytes();
        let scanned = disk.scan(Column::Log, &from, &to, &mut |_, _| {
            has_entry = true;
            ControlFlow::Break(())
        });
        scanned.unwrap();
        has_entry || applied(disk)["applied"]["index"].is_u64()
    }

    /// Returns a violation unless `entry` is durable on a majority of each voter set.
    pub fn acknowledged(
        &mut self,
        cluster: ClusterUuid,
        leader: RaftId,
        sets: &[VoterSet],
        entry: &AckEvent,
    ) -> Option<String> {
        self.checked += 1;
        let stores = |voter: &u64| {
            let disk = self.disks.get(&(cluster, RaftId(*voter)));
            disk.is_some_and(|disk| is_durable(disk, entry))
        };
        let has_quorum = |sets: &[VoterSet]| {
            sets.iter().all(|set| set.iter().filter(|voter| stores(voter)).count() > set.len() / 2)
        };
        if has_quorum(sets) {
            return None;
        }
        // The voters may have changed since the entry was committed, so try the earlier sets too.
        let disk = self.disks.get(&(cluster, leader))?;
        if memberships(disk.contents()).iter().any(|sets| has_quorum(sets)) {
            return None;
        }
        let all: VoterSet = sets.iter().flatten().copied().collect();
        let holders: Vec<_> = all.iter().filter(|voter| stores(voter)).collect();
        let subject = entry.record.as_ref().map_or_else(|| "an entry".into(), ToString::to_string);
        Some(format!(
            "{subject} was acknowledged (entry {}), but is on stable storage at only {holders:?} of \
             voters {sets:?}",
            entry.at
        ))
    }
}

/// The part of a log entry that the checks need.
#[derive(Deserialize)]
struct Entry {
    log_id: LogId,
}

#[derive(Deserialize)]
struct LogId {
    /// The leader's term.
    leader_id: u64,
}

/// Returns true if the entry or its record would survive a power failure of this disk.
fn is_durable(disk: &SimStore, entry: &AckEvent) -> bool {
    let key = entry.at.index.to_be_bytes();
    let found = disk.contents().read_stable(|stable| stable.get(Column::Log, &key).unwrap());
    if let Some(json) = found {
        let found: Entry = serde_json::from_slice(&json).unwrap();
        return found.log_id.leader_id == entry.at.term;
    }
    // The log may already be compacted, so check the ledger.
    let stable = disk.contents().stable();
    match &entry.record {
        Some(id) => Ledger::new(Arc::new(stable)).get(id).unwrap().is_some(),
        None => applied(&stable)["applied"]["index"].as_u64() >= Some(entry.at.index),
    }
}

fn applied(store: &MemoryStore) -> Value {
    let json = store.get(Column::Meta, b"raft/applied").unwrap();
    json.map_or(Value::Null, |json| serde_json::from_slice(&json).unwrap())
}

/// Returns every set of voters that the node's log still contains.
fn memberships(store: &MemoryStore) -> Vec<Vec<VoterSet>> {
    let mut found = Vec::new();
    let mut add = |membership: &Value| {
        if let Ok(sets) = serde_json::from_value(membership["configs"].clone()) {
            found.push(sets);
        }
    };
    let from = 0_u64.to_be_bytes();
    let to = u64::MAX.to_be_bytes();
    let scanned = store.scan(Column::Log, &from, &to, &mut |_, json| {
        let entry: Value = serde_json::from_slice(json).unwrap();
        add(&entry["payload"]["Membership"]);
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    if let Some(json) = store.get(Column::Meta, b"raft/applied").unwrap() {
        let position: Value = serde_json::from_slice(&json).unwrap();
        add(&position["membership"]["membership"]);
    }
    found
}
