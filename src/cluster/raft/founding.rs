//! Starts Raft in a new cluster.
//!
//! Every founder stores the same [`first_entry`] before its Raft starts. So it knows the voters
//! before it votes, and any majority of the founders can elect a leader.
//!
//! openraft's `initialize` does not give this guarantee: it refuses a node that has voted. If the
//! first candidate fails before it replicates an entry, its voters would wait for it forever.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::EntryPayload;
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::RaftLeaderId as _;

use super::Consensus;
use super::members::to_node;
use super::peer_check::Search;
use super::types::{Entry, LogId, MemberNode};
use crate::view::Member;

/// How long the first election waits until the other founders can vote.
const READY_TIMEOUT: Duration = Duration::from_millis(500);
/// The poll interval while waiting for a founder to start.
const READY_INTERVAL: Duration = Duration::from_millis(10);

/// Returns entry 0 of term 0, which makes `founders` the voters, or `None` without founders.
pub fn first_entry(founders: &[Member]) -> Option<Entry> {
    // A log id has only the term of this leader id.
    let term_zero = LeaderId::new(0, founders.first()?.raft_id.0).to_committed();
    let voters: BTreeMap<u64, MemberNode> =
        founders.iter().map(|founder| (founder.raft_id.0, to_node(founder))).collect();
    let payload = EntryPayload::Membership(voters.into());
    Some(Entry { log_id: LogId::new(term_zero, 0), payload })
}

impl Consensus {
    /// Starts an election if this is the first founder, and it has seen none yet. This only saves
    /// time: if the election fails, Raft's election timers take over. A sole founder elects
    /// itself without a timer.
    pub async fn start_first_election(self) {
        let Some((first, others)) = self.ctx.founders.split_first() else { return };
        let has_seen_election = || self.log.durable().term > 0;
        if first.raft_id != self.me() || others.is_empty() || has_seen_election() {
            return;
        }
        self.wait_until_ready(others).await;
        if !has_seen_election()
            && let Err(error) = self.raft.trigger().elect(false).await
        {
            tracing::error!(cause = %error, "the first election could not be started");
        }
    }

    /// Waits until all `founders` can vote, or for [`READY_TIMEOUT`]. Cancel-safe.
    async fn wait_until_ready(&self, founders: &[Member]) {
        let ready = async |founder: &Member| {
            self.links().addresses().bind(founder.raft_id, &founder.name);
            while self.locate(founder, Search::Narrow).await.is_err() {
                tokio::time::sleep(READY_INTERVAL).await;
            }
        };
        let all = join_all(founders.iter().map(ready));
        // Ignore a timeout: a late founder catches up through replication.
        let _ = tokio::time::timeout(self.links().extended(READY_TIMEOUT), all).await;
    }
}
