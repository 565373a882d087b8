//! Finds where a follower's log matches that of a new leader, in one or two round trips. Begin with
//! [`MatchFinder::first_request`].
//!
//! openraft bisects the log, with a round trip for each step. But a voter names its last entry when
//! it votes, and any other follower is asked for it. The leader sends the entries after that one.
//! The response tells it up to where the logs are equal (Log Matching Property, Raft paper, section
//! 5.3), and [`respond`] then answers the steps of the bisection without the network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use stegcluster_api::ident::{LogPosition, RaftId};

use super::leader_transfer::{VOTER_STATUS, VoterStatus};
use super::log_store::LogStore;
use super::types::{AppendRequest, AppendResponse, LogId, position};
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

/// Makes a new leader's first request to one follower.
pub(super) struct MatchFinder {
    follower: RaftId,
    log: LogStore,
    voter_logs: VoterLogs,
}

impl MatchFinder {
    pub fn new(follower: RaftId, log: LogStore, voter_logs: VoterLogs) -> Self {
        Self { follower, log, voter_logs }
    }

    /// Returns a request with the entries that the follower lacks, to be sent in place of `probe`.
    /// Returns `None` unless the logs agree at a recent entry.
    ///
    /// # Errors
    /// The follower had to be asked, and did not respond within `timeout`.
    pub async fn first_request(
        &self,
        link: &Link,
        probe: &AppendRequest,
        timeout: Duration,
    ) -> Result<Option<AppendRequest>, PeerError> {
        let voter_log = self.voter_logs.0.lock().remove(&self.follower);
        let voted = voter_log.filter(|log| log.term == probe.vote.leader_id.term);
        let mut prev = voted.and_then(|log| self.find(position(log.last.as_ref())));
        if prev.is_none() {
            let status: VoterStatus = link.call(VOTER_STATUS, &(), timeout).await?;
            // The log of a former leader often ends with entries that were never committed.
            prev = self.find(status.last_log).or_else(|| self.log.cached_id(status.committed));
        }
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

/// Returns the response to `probe` of a follower that has just acknowledged the leader's log up to
/// `matched`. Returns `None` if the probe continues at that entry: it must then be sent.
pub(super) fn respond(probe: &AppendRequest, matched: LogId) -> Option<AppendResponse> {
    let last = probe.entries.last()?.log_id();
    match probe.prev_log_id.cmp(&Some(matched)) {
        std::cmp::Ordering::Less if last <= matched => Some(AppendResponse::Success),
        std::cmp::Ordering::Less => Some(AppendResponse::PartialSuccess(Some(matched))),
        std::cmp::Ordering::Equal => None,
        std::cmp::Ordering::Greater => Some(AppendResponse::Conflict),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{append_request, log_id};

    #[test]
    fn response_never_claims_more_than_the_follower_acknowledged() {
        let respond = |prev, entries| respond(&append_request(prev, entries), log_id(50));
        assert_eq!(respond(10, 40), Some(AppendResponse::Success));
        assert_eq!(respond(10, 41), Some(AppendResponse::PartialSuccess(Some(log_id(50)))));
        assert_eq!(respond(50, 5), None);
        assert_eq!(respond(51, 5), Some(AppendResponse::Conflict));
        // A request without entries carries a commit index, which the follower must receive.
        assert_eq!(respond(10, 0), None);
    }
}
