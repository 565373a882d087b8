//! Leadership transfer (Raft dissertation, section 3.10) to a responsive voter with an up-to-date
//! log and a healthy disk.
//!
//! The leader accepts no entries during a transfer, and openraft gives up only after an election
//! timeout. The old leader then campaigns like any other voter. So it first asks the voters which
//! of them can take over.

use std::cmp::Reverse;
use std::time::Duration;

use itertools::Itertools as _;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use stegcluster_api::admin::TransferReport;
use stegcluster_api::ident::{LogPosition, NodeName, Term};
use stegcluster_config::Timings;
use stegcluster_platform::clock;
use stegcluster_platform::step::Step;

use super::Consensus;
use super::types::position;
use crate::peer::PeerError;
use crate::peer::link::Lane;
use crate::store::FreeSpace;
use crate::view::{LeaderView, Member};

/// The route that returns a node's [`VoterStatus`].
pub const VOTER_STATUS: &str = "/raft/voter-status";

const RPC_TIMEOUT: Duration = Duration::from_millis(300);
/// How long the old leader waits for the next one. With the `lan` preset, this includes the
/// election after a failed transfer.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// A voter is ineligible if a write has been pending for longer than this: its disk may be stuck.
const STALLED_MS_MAX: f64 = 100.0;
/// A voter is ineligible if it lags by more entries than this: its catch-up would delay clients.
const LAG_MAX: u64 = 1000;

/// How often the old leader polls the voters for the new leader. If its disk is stuck, it cannot
/// persist its vote, so its own view never shows the new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A voter's leader, log and disk state, which decide whether it can take over.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VoterStatus {
    pub term: Term,
    pub leader: Option<NodeName>,
    pub last_log: LogPosition,
    /// The commit index.
    pub committed: u64,
    /// Age of the oldest pending write, in milliseconds; 0 if there is none.
    pub stalled_ms: f64,
    /// True if the disk is full or nearly full.
    pub disk_full: bool,
}

impl VoterStatus {
    /// Returns true if the voter's disk is neither slow nor full.
    pub fn is_disk_healthy(&self, timings: &Timings) -> bool {
        !self.disk_full && self.stalled_ms < timings.fsync_transfer_ms as f64
    }
}

/// Why a leadership transfer failed. The leader may have changed anyway.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TransferError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("a leadership transfer is already in progress")]
    Busy,
    #[error("{name} is not a voter of this cluster; the voters are {voters}")]
    NoSuchVoter { name: NodeName, voters: String },
    #[error("no other voter can lead now: {cause}")]
    NoSuccessor { cause: String },
    #[error("{name} cannot lead now: {cause}")]
    Ineligible { name: NodeName, cause: String },
    #[error("{target} did not take over in time; {leader} leads term {term} instead")]
    OtherLeader { target: NodeName, leader: NodeName, term: Term },
    #[error(
        "no other node took over within {} ms; to see who leads, {}",
        .0.as_millis(),
        Step::ShowStatus
    )]
    Timeout(Duration),
    #[error("consensus has stopped: {0}")]
    Stopped(String),
}

/// A voter and the result of its status request.
pub(super) type PolledVoter = (Member, Result<VoterStatus, PeerError>);

impl Consensus {
    /// Returns this node's leader, log and disk state.
    pub fn voter_status(&self) -> VoterStatus {
        let last_log = position(self.raft.data_metrics().borrow_watched().last_log.as_ref());
        let age = self.writing_since().map(|since| since.elapsed());
        let view = self.view();
        VoterStatus {
            term: view.term,
            leader: view.leader_member().map(|leader| leader.name.clone()),
            last_log,
            committed: view.committed,
            stalled_ms: age.map_or(0.0, clock::millis),
            disk_full: self.ctx.disk.free_space() != FreeSpace::Enough,
        }
    }

    /// Returns true during a leadership transfer from this node.
    pub fn is_transferring(&self) -> bool {
        self.transferring.available_permits() == 0
    }

    /// Transfers leadership to `to`, or to the best eligible voter, and waits for the new leader.
    ///
    /// # Errors
    /// See [`TransferError`]. After `OtherLeader` and `Timeout`, any voter may lead.
    ///
    /// # Cancel safety
    /// A transfer that has started continues even if this future is dropped.
    pub async fn transfer_leadership(
        &self,
        to: Option<&NodeName>,
    ) -> Result<TransferReport, TransferError> {
        let _permit = self.transferring.try_acquire().map_err(|_| TransferError::Busy)?;
        let view = self.view();
        let from = match view.leader_member() {
            Some(leader) if view.is_leader() => leader.name.clone(),
            _ => return Err(TransferError::NotLeader),
        };
        if to == Some(&from) {
            return Ok(report(from.clone(), from, view.term, Duration::ZERO));
        }
        let polled = self.poll_voters(view.voters(), RPC_TIMEOUT).await;
        if newer_leader(&polled, view.term).is_some() {
            return Err(TransferError::NotLeader);
        }
        let target = successor(polled, to, self.voter_status().last_log, &view)?;
        let started = clock::now();
        tracing::info!(peer = %target.name, term = view.term.0, "transferring leadership");
        let triggered = self.raft.trigger().transfer_leader(target.raft_id.0).await;
        triggered.map_err(|fatal| TransferError::Stopped(fatal.to_string()))?;
        let Some((leader, term)) = self.next_leader(&view).await else {
            return Err(TransferError::Timeout(started.elapsed()));
        };
        if leader == from || to.is_some_and(|to| *to != leader) {
            return Err(TransferError::OtherLeader { target: target.name, leader, term });
        }
        Ok(report(from, leader, term, started.elapsed()))
    }

    /// Requests the status of all other `voters` concurrently. This also opens the connections for
    /// the transfer request.
    pub(super) async fn poll_voters<'a>(
        &self,
        voters: impl Iterator<Item = &'a Member>,
        timeout: Duration,
    ) -> Vec<PolledVoter> {
        let requests = voters.filter(|voter| voter.raft_id != self.me()).map(|voter| async move {
            let link = self.ctx.links.to_member(voter.raft_id, &voter.raft_addr, Lane::Raft);
            (voter.clone(), link.call::<_, VoterStatus>(VOTER_STATUS, &(), timeout).await)
        });
        futures_util::future::join_all(requests).await
    }

    /// Waits for a leader in a term after `old.term`, by watching the local view and polling the
    /// voters. Returns `None` after [`TAKEOVER_TIMEOUT`], plus some round trips.
    async fn next_leader(&self, old: &LeaderView) -> Option<(NodeName, Term)> {
        let timeout = self.ctx.links.extended(TAKEOVER_TIMEOUT);
        let mut views = self.views();
        let local = async {
            let next = views.wait_for(|view| view.term > old.term && view.leader.is_some());
            let view = next.await.ok()?;
            view.leader_member().map(|leader| (leader.name.clone(), view.term))
        };
        let remote = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let polled = self.poll_voters(old.voters(), RPC_TIMEOUT).await;
                if let Some(next) = newer_leader(&polled, old.term) {
                    return next;
                }
            }
        };
        tokio::select! {
            local = local => local,
            remote = remote => Some(remote),
            () = tokio::time::sleep(timeout) => None,
        }
    }
}

/// Returns the newest leader that any voter reports for a term after `term`.
fn newer_leader(polled: &[PolledVoter], term: Term) -> Option<(NodeName, Term)> {
    let statuses = polled.iter().filter_map(|(_, response)| response.as_ref().ok());
    let later = statuses.filter(|status| status.term > term);
    later
        .filter_map(|status| Some((status.leader.clone()?, status.term)))
        .max_by_key(|(_, term)| *term)
}

fn report(
    old_leader: NodeName,
    new_leader: NodeName,
    term: Term,
    took: Duration,
) -> TransferReport {
    TransferReport { old_leader, new_leader, term: term.0, elapsed_ms: clock::millis(took) }
}

/// Returns the end of a voter's log, or why the voter cannot take over.
fn eligible_log(
    response: Result<VoterStatus, PeerError>,
    ours: LogPosition,
) -> Result<LogPosition, String> {
    let status = response.map_err(|error| error.to_string())?;
    let behind = ours.index.saturating_sub(status.last_log.index);
    if status.stalled_ms > STALLED_MS_MAX {
        Err(format!("its disk has not finished a write for {:.0} ms", status.stalled_ms))
    } else if status.disk_full {
        Err("its disk is full".to_owned())
    } else if behind > LAG_MAX {
        Err(format!("its log is {behind} entries behind; try again when it has caught up"))
    } else {
        Ok(status.last_log)
    }
}

/// Returns the voter `to`, or else the eligible one with the most up-to-date log and the lowest
/// Raft id.
fn successor(
    polled: Vec<PolledVoter>,
    to: Option<&NodeName>,
    ours: LogPosition,
    view: &LeaderView,
) -> Result<Member, TransferError> {
    let mut eligible = Vec::new();
    let mut causes = Vec::new();
    for (voter, response) in polled {
        if to.is_some_and(|to| *to != voter.name) {
            continue;
        }
        match eligible_log(response, ours) {
            Ok(last_log) => eligible.push((voter, last_log)),
            Err(cause) if to.is_some() => {
                return Err(TransferError::Ineligible { name: voter.name, cause });
            }
            Err(cause) => causes.push(format!("{}: {cause}", voter.name)),
        }
    }
    let best = eligible.into_iter().max_by_key(|(voter, log)| (*log, Reverse(voter.raft_id)));
    match (best, to) {
        (Some((voter, _)), _) => Ok(voter),
        (None, Some(name)) => {
            let voters = view.voters().map(|voter| voter.name.as_str()).join(", ");
            Err(TransferError::NoSuchVoter { name: name.clone(), voters })
        }
        (None, None) if causes.is_empty() => {
            Err(TransferError::NoSuccessor { cause: "this node is the only one".to_owned() })
        }
        (None, None) => Err(TransferError::NoSuccessor { cause: causes.join("; ") }),
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_api::ident::RaftId;

    use super::*;

    fn voter(number: u64) -> Member {
        Member {
            raft_id: RaftId(number),
            name: format!("n{number}").parse().unwrap(),
            http_addr: String::new(),
            raft_addr: String::new(),
            voter: true,
        }
    }

    fn responded(number: u64, index: u64, stalled_ms: f64) -> PolledVoter {
        let last_log = LogPosition { term: 3, index };
        let leader = Some("n1".parse().unwrap());
        (
            voter(number),
            Ok(VoterStatus {
                term: Term(3),
                leader,
                last_log,
                committed: 0,
                stalled_ms,
                disk_full: false,
            }),
        )
    }

    fn silent(number: u64) -> PolledVoter {
        let peer = format!("n{number}");
        (voter(number), Err(PeerError::Timeout { peer, ms: 300 }))
    }

    fn choose(polled: Vec<PolledVoter>, to: Option<&str>) -> Result<String, TransferError> {
        let to = to.map(|name| name.parse().unwrap());
        let members = polled.iter().map(|(voter, _)| voter.clone()).chain([voter(1)]).collect();
        let view = LeaderView { members, ..LeaderView::default() };
        let ours = LogPosition { term: 3, index: 5000 };
        Ok(successor(polled, to.as_ref(), ours, &view)?.name.to_string())
    }

    #[test]
    fn successor_is_chosen_by_log_then_id() {
        let polled =
            vec![responded(2, 4998, 0.0), responded(4, 5000, 0.0), responded(3, 5000, 3.0)];
        assert_eq!(choose(polled.clone(), None).unwrap(), "n3");
        assert_eq!(choose(polled, Some("n2")).unwrap(), "n2");
    }

    #[test]
    fn silent_stalled_or_lagging_voters_are_skipped() {
        let mut full = responded(6, 5000, 0.0);
        full.1.as_mut().unwrap().disk_full = true;
        let polled = vec![silent(2), responded(3, 5000, 400.0), responded(4, 3999, 0.0), full];
        let with_one = [polled.clone(), vec![responded(5, 4000, 0.0)]].concat();
        assert_eq!(choose(with_one, None).unwrap(), "n5");
        let error = choose(polled.clone(), None).unwrap_err().to_string();
        for part in [
            "n2: n2 did not respond",
            "n3: its disk",
            "n4: its log is 1001 entries",
            "n6: its disk is full",
        ] {
            assert!(error.contains(part), "{error}");
        }
        for (to, part) in [("n2", "300 ms"), ("n3", "400 ms"), ("n4", "1001 entries behind")] {
            let error = choose(polled.clone(), Some(to)).unwrap_err();
            assert!(matches!(error, TransferError::Ineligible { .. }), "{error:?}");
            assert!(error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn unknown_target_error_lists_the_voters() {
        let error = choose(vec![responded(2, 5000, 0.0)], Some("n9")).unwrap_err();
        assert!(error.to_string().contains("n9 is not a voter"), "{error}");
        assert!(error.to_string().contains("n2, n1"), "{error}");
        let sole_voter = choose(Vec::new(), None).unwrap_err();
        assert!(sole_voter.to_string().contains("the only one"), "{sole_voter}");
    }

    #[test]
    fn new_leader_is_learned_from_its_followers() {
        let mut polled = vec![responded(2, 5000, 0.0), silent(3), responded(4, 5000, 0.0)];
        assert_eq!(newer_leader(&polled, Term(3)), None);
        let Ok(status) = &mut polled[2].1 else { unreachable!() };
        status.term = Term(4);
        status.leader = None;
        assert_eq!(newer_leader(&polled, Term(3)), None, "a candidate is not a leader");
        let Ok(status) = &mut polled[0].1 else { unreachable!() };
        (status.term, status.leader) = (Term(4), Some("n2".parse().unwrap()));
        assert_eq!(newer_leader(&polled, Term(3)), Some(("n2".parse().unwrap(), Term(4))));
    }
}
