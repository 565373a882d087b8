//! Finds where a follower's log matches that of a new leader.
//!
//! openraft probes the end of the leader's log first, and searches further back after a conflict.
//! Each probe takes a round trip, and writes wait for the last one. But a voter names its last
//! entry when it votes. If the leader has that entry, their logs are equal up to it (Log Matching
//! Property, Raft paper, section 5.3), and [`KnownMatch`] answers the probes without the network.
//! So waiting writes travel right behind the leader's first entry. Any other follower is asked for
//! its last entry, and gets the entries after that one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use openraft::raft::{AppendError, AppendResult};
use parking_lot::Mutex;
use stegcluster_api::ident::{LogPosition, RaftId};

use super::leader_transfer::{VOTER_STATUS, VoterStatus};
use super::log_store::LogStore;
use super::types::{AppendRequest, LogId, TypeConfig, position};
use crate::peer::PeerError;
use crate::peer::link::Link;

/// A follower that lacks more entries than this gets the others over a stream, which is faster.
const ENTRIES_MAX: usize = 128;

/// The end of a voter's log when it voted for this node in `term`.
#[derive(Debug, Clone, Copy)]
struct VoterLog {
    term: u64,
    last: Option<LogId>,
}

/// The logs of the nodes that last voted for this node. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct VoterLogs(Arc<Mutex<BTreeMap<RaftId, VoterLog>>>);

impl VoterLogs {
    /// Records that `voter` granted its vote in `term`, with a log that ends at `last`.
    pub fn record(&self, voter: RaftId, term: u64, last: Option<LogId>) {
        self.0.lock().insert(voter, VoterLog { term, last });
    }
}

/// Finds the end of one follower's log.
pub(super) struct MatchFinder {
    follower: RaftId,
    log: LogStore,
    voter_logs: VoterLogs,
}

impl MatchFinder {
    pub fn new(follower: RaftId, log: LogStore, voter_logs: VoterLogs) -> Self {
        Self { follower, log, voter_logs }
    }

    /// Returns the entry that the follower named with its vote, if this leader has it too.
    ///
    /// The vote counts as an acknowledgement of that entry: it was synced after the entry, and
    /// shuts out all older leaders. This commits nothing, because the entry is of an older term. It
    /// starts the leader's lease, which no read trusts.
    pub fn take_vote(&self, probe: &AppendRequest) -> Option<LogId> {
        let term = probe.vote.leader_id.term;
        let voter_log = self.voter_logs.0.lock().remove(&self.follower)?;
        let last = position(voter_log.last.as_ref());
        let is_new_leader = position(probe.leader_commit.as_ref()).term < term;
        if voter_log.term == term && last.term < term && is_new_leader {
            self.find(last)
        } else {
            None
        }
    }

    /// Returns a request with the entries that the follower lacks, to be sent in place of `probe`.
    /// Returns `None` unless the logs agree at a recent entry.
    pub async fn first_request(
        &self,
        link: &Link,
        probe: &AppendRequest,
        timeout: Duration,
    ) -> Result<Option<AppendRequest>, PeerError> {
        let status: VoterStatus = link.call(VOTER_STATUS, &(), timeout).await?;
        // The log of a former leader often ends with entries that were never committed.
        let prev = self.find(status.last_log).or_else(|| self.log.cached_id(status.committed));
        Ok(prev.and_then(|prev| self.request_after(prev, probe)))
    }

    /// Returns the id of this node's entry at `end`, if that entry is recent.
    fn find(&self, end: LogPosition) -> Option<LogId> {
        self.log.cached_id(end.index).filter(|id| position(Some(id)) == end)
    }

    fn request_after(&self, prev: LogId, probe: &AppendRequest) -> Option<AppendRequest> {
        let entries = self.log.entries_after(prev, probe.vote.leader_id.term, ENTRIES_MAX)?;
        Some(AppendRequest { prev_log_id: Some(prev), entries, ..*probe })
    }
}

/// The entry up to which a follower has just acknowledged the leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KnownMatch {
    matched: LogId,
    /// True once a result has told openraft of this entry.
    is_reported: bool,
}

impl KnownMatch {
    pub fn new(matched: LogId) -> Self {
        Self { matched, is_reported: false }
    }

    /// Returns the result of `probe`, or `None` if it has no entries: it must then be sent.
    pub fn respond(&mut self, probe: &AppendRequest) -> Option<AppendResult<TypeConfig>> {
        let first = probe.entries.first()?.log_id();
        let last = probe.entries.last()?.log_id();
        let lacks = |log_id| Err(AppendError::Conflict { log_id, hint: None });
        Some(match probe.prev_log_id {
            Some(prev) if prev > self.matched => lacks(prev),
            // This ends the search.
            Some(prev) if prev == self.matched && self.is_reported => lacks(first),
            Some(_) | None => {
                self.is_reported = last >= self.matched;
                Ok(Some(last.min(self.matched)))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{append_request, log_id};

    #[test]
    fn response_never_claims_more_than_the_follower_acknowledged() {
        let mut known = KnownMatch::new(log_id(50));
        let mut respond = |prev, entries| known.respond(&append_request(prev, entries));
        let lacks = |index| Err(AppendError::Conflict { log_id: log_id(index), hint: None });
        assert_eq!(respond(10, 39), Some(Ok(Some(log_id(49)))));
        assert_eq!(respond(50, 5), Some(Ok(Some(log_id(50)))));
        assert_eq!(respond(10, 41), Some(Ok(Some(log_id(50)))));
        assert_eq!(respond(50, 5), Some(lacks(51)));
        assert_eq!(respond(52, 5), Some(lacks(52)));
        // A request without entries carries a commit index, which the follower must receive.
        assert_eq!(respond(10, 0), None);
    }
}
