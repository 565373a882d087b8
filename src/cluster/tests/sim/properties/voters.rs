//! Checks that a learner is promoted only after it has caught up. Otherwise, commits that need the
//! new voter would block until its snapshot arrives. Also checks the number of voters.

use std::collections::{BTreeMap, BTreeSet};

use stegcluster_api::ident::{ClusterUuid, RaftId};
use stegcluster_cluster::view::{LeaderView, VOTERS_MAX};

use super::DurabilityChecker;

/// Tracks the past and present voters of each cluster.
#[derive(Default)]
pub struct VoterChecker {
    known: BTreeMap<ClusterUuid, BTreeSet<RaftId>>,
    /// Number of nodes that became voters after bootstrap.
    pub joined: u32,
}

impl VoterChecker {
    /// Checks the voters in a leader's new view.
    pub fn observe(
        &mut self,
        cluster: ClusterUuid,
        view: &LeaderView,
        disks: &DurabilityChecker,
    ) -> Option<String> {
        let voters: BTreeSet<RaftId> = view.voters().map(|voter| voter.raft_id).collect();
        let known = self.known.entry(cluster).or_default();
        let is_initial = known.is_empty();
        let added: Vec<RaftId> = voters.difference(known).copied().collect();
        known.extend(&added);
        if is_initial {
            return None;
        }
        self.joined += added.len() as u32;
        if !added.is_empty() && voters.len() > VOTERS_MAX {
            return Some(format!("{added:?} joined the voters, which are now {voters:?}"));
        }
        added.into_iter().find(|voter| !disks.has_any(cluster, *voter)).map(|voter| {
            let entries = view.committed;
            format!("member {voter} became a voter before it had any of {entries} entries")
        })
    }
}
