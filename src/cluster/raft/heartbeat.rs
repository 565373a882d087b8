//! Sends a leader's heartbeats to one follower.
//!
//! openraft has one heartbeat in flight, and waits for it however late it is. So a lost packet, or
//! a link that has just become slow, could cost the leader its lease. Here heartbeats overlap, and
//! a late response counts for the next heartbeat. The lease then means that a quorum has responded
//! recently, as in the Raft dissertation, section 6.2. This is safe, because no read trusts the
//! lease.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use stegcluster_platform::clock::{self, Instant};
use tokio::task::JoinHandle;

use super::pipeline::APPEND;
use super::types::{AppendRequest, AppendResponse, LogId};
use crate::peer::PeerError;
use crate::peer::link::Link;

/// Each heartbeat in flight has its own connection, so a lost packet delays only one.
const IN_FLIGHT_MAX: usize = 4;
/// A heartbeat is cancelled after this many of openraft's timeouts. That closes its connection, and
/// on a link that has just become slow, a new one might come too late for the lease.
const LIFETIME_TIMEOUTS: u32 = 5;

/// A heartbeat that has ended.
struct Completion {
    prev_log_id: Option<LogId>,
    sent: Instant,
    result: Result<AppendResponse, PeerError>,
}

/// The heartbeats in flight to one follower.
#[derive(Default)]
pub(super) struct Heartbeats {
    in_flight: FuturesUnordered<JoinHandle<Completion>>,
}

impl Heartbeats {
    /// Sends `request`, and returns its response if that arrives within `timeout`. Otherwise
    /// returns a response to an earlier heartbeat that has not been returned yet.
    pub async fn send(
        &mut self,
        link: Link,
        request: AppendRequest,
        timeout: Duration,
    ) -> Result<AppendResponse, PeerError> {
        let sent = clock::now();
        let prev_log_id = request.prev_log_id;
        let lifetime = timeout * LIFETIME_TIMEOUTS;
        let is_applicable = |earlier: &Completion| {
            // A conflict is about one log id. A very old response means that this process was
            // paused.
            let is_recent = sent - earlier.sent <= link.extended(lifetime);
            let applies = |response: &AppendResponse| {
                *response != AppendResponse::Conflict || earlier.prev_log_id == prev_log_id
            };
            is_recent && earlier.result.as_ref().is_ok_and(applies)
        };
        let mut late = None;
        #[allow(clippy::disallowed_methods, reason = "`next` is cancel-safe")]
        while let Some(Some(Ok(earlier))) = self.in_flight.next().now_or_never() {
            late = Some(earlier).filter(is_applicable).or(late);
        }
        if self.in_flight.len() < IN_FLIGHT_MAX {
            let own_link = link.clone();
            self.in_flight.push(link.rt().spawn("heartbeat", async move {
                let result = own_link.until_stop(own_link.call(APPEND, &request, lifetime)).await;
                Completion { prev_log_id, sent, result }
            }));
        }
        let deadline = sent + timeout;
        while let Ok(Some(Ok(next))) =
            tokio::time::timeout_at(deadline, self.in_flight.next()).await
        {
            if next.sent == sent {
                return next.result;
            }
            late = Some(next).filter(is_applicable).or(late);
        }
        late.map_or_else(|| Err(link.timeout_error(timeout)), |late| late.result)
    }
}
