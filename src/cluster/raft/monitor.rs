//! Monitors and publishes the replication state, and makes a leader step down if it cannot commit.
//! The rules are in `progress`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use openraft::{Instant as _, ServerState};
use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::ident::{RaftId, Term};
use stegcluster_platform::clock::{self, Instant};
#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use tokio::sync::watch;

use super::Consensus;
use super::peer_check::HealthReport;
use super::progress::{LeaderSample, ProgressTracker, VoterProgress};
use super::types::{TRANSFER, TypeConfig, Vote};
use crate::peer::link::Lane;
use crate::view::{LeaderView, Member, ReplicationHealth, publish};

/// How often a new leader polls for its first commit and acknowledgements.
const NEW_LEADER_TICK: Duration = Duration::from_millis(10);

impl Consensus {
    /// Publishes this node's health report and the replication state. A leader computes that state;
    /// a follower copies it from the leader's report. Cancel-safe.
    pub(super) async fn monitor(self, replication: watch::Sender<Option<ReplicationHealth>>) {
        let timings = self.ctx.timings;
        let tick = Duration::from_millis(timings.heartbeat_interval_ms);
        let mut views = self.views();
        let mut peers = self.checks.peers.subscribe();
        let mut conditions = self.ctx.health.subscribe();
        let mut progress: Option<ProgressTracker> = None;
        loop {
            let view = self.view();
            let now = clock::now();
            let (reaches, mut reports) = self.recent_checks();
            let disk_ok = self.voter_status().is_disk_healthy(&timings);
            let mut own = HealthReport { reaches, disk_ok, replication: None };
            let mut is_new = false;
            reports.insert(self.me(), own.clone());
            if let Some((term, sample)) = self.sample(&reports) {
                progress.take_if(|progress| progress.term != term);
                let progress = progress.get_or_insert_with(|| {
                    ProgressTracker::new(self.me(), term, self.lease(), now)
                });
                progress.timeout = self.lease();
                is_new = now - progress.elected < tick;
                // A new leader withholds its report until its first commit, which the extra
                // messages would delay.
                let state = progress.evaluate(now, &sample);
                if state.commits || !is_new {
                    own.replication = Some(state);
                }
            }
            let from_leader = view.leader.and_then(|leader| reports.remove(&leader)?.replication);
            publish(&replication, own.replication.clone().or(from_leader));
            publish(&self.checks.own, own);
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                _ = peers.changed() => {}
                _ = conditions.changed() => {}
                () = tokio::time::sleep(if is_new { NEW_LEADER_TICK } else { tick }) => {}
            }
        }
    }

    /// Returns how long a member may take to acknowledge a message.
    fn lease(&self) -> Duration {
        self.ctx.links.extended(Duration::from_millis(self.ctx.timings.election_timeout_max_ms))
    }

    /// Returns the members that this node reaches, and the reports that it has received recently.
    fn recent_checks(&self) -> (BTreeSet<RaftId>, BTreeMap<RaftId, HealthReport>) {
        // Long enough for the pause of an idle cluster, and then a check that times out.
        let is_recent = |at: Instant| at.elapsed() < self.lease() * 2;
        let peers = self.checks.peers.borrow();
        let reached = peers.iter().filter(|(_, peer)| peer.reached.is_some_and(is_recent));
        let reports = peers.iter().filter_map(|(id, peer)| match &peer.report {
            Some((at, report)) if is_recent(*at) => Some((*id, report.clone())),
            _ => None,
        });
        (reached.map(|(id, _)| *id).collect(), reports.collect())
    }

    /// Samples the replication progress. Returns `None` if this node is not the leader.
    fn sample(&self, reports: &BTreeMap<RaftId, HealthReport>) -> Option<(Term, LeaderSample)> {
        // The watchdog notices a regained lease a moment later, and writes are refused until then.
        let has_lease =
            self.view().has_leader && self.ctx.health.condition() != NodeCondition::NoQuorum;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let matched = metrics.replication.as_ref()?;
        let heartbeats = metrics.heartbeat.as_ref()?;
        let voter = |id: u64| {
            let HealthReport { reaches, disk_ok, .. } =
                reports.get(&RaftId(id)).cloned().unwrap_or_default();
            let acked = heartbeats.get(&id).copied().flatten();
            let acked = acked.is_some_and(|at| at.into_inner().elapsed() < self.lease());
            let responsive = disk_ok && (acked || id == metrics.id);
            let matched = matched.get(&id).copied().flatten().map(|entry| entry.index());
            #[cfg(feature = "simulation")]
            if mutation::is_active(Bug::HealthFromHeartbeats) {
                let reaches = heartbeats.keys().copied().map(RaftId).collect();
                return (
                    RaftId(id),
                    VoterProgress { matched: metrics.last_log_index, responsive, reaches },
                );
            }
            (RaftId(id), VoterProgress { matched, responsive, reaches })
        };
        let term = metrics.current_term;
        let committed = metrics.local_committed.filter(|id| id.committed_leader_id().term == term);
        let sample = LeaderSample {
            last_index: metrics.last_log_index?,
            committed: committed.map(|entry| entry.index()),
            has_lease,
            is_joint: metrics.membership_config.get_joint_config().len() > 1,
            voters: metrics.membership_config.voter_ids().map(voter).collect(),
        };
        Some((Term(term), sample))
    }

    /// Steps down whenever this leader cannot commit but another voter could. Followers would not
    /// start an election, because heartbeats still arrive. Cancel-safe.
    pub(super) async fn step_down_when_stalled(self) {
        let timeout = Duration::from_millis(self.ctx.timings.election_timeout_min_ms);
        let mut views = self.views();
        while views.wait_for(|view| is_stalled(view)).await.is_ok() {
            let vote = self.raft.metrics().borrow_watched().vote;
            let committed = self.view().committed;
            // Check twice: voters that have just reconnected need time to catch up.
            let had_successor = self.successor(timeout).await.is_some();
            let recovered = async { views.wait_for(|view| !is_stalled(view)).await.is_ok() };
            let recovery_timeout = self.ctx.links.extended(timeout);
            if tokio::time::timeout(recovery_timeout, recovered).await.is_ok() || !had_successor {
                continue;
            }
            let Some(successor) = self.successor(timeout).await else { continue };
            // Followers that lag on a full link would lag under any leader.
            let view = self.view();
            if !is_stalled(&view) || view.committed > committed || self.is_transferring() {
                continue;
            }
            let peer = &successor.name;
            tracing::warn!(%peer, "this leader cannot replicate to a majority: stepping down");
            self.request_election(vote, successor, timeout).await;
        }
    }

    /// Stops Raft in a process that keeps running. If this node was the leader, it tells another
    /// voter to take over, because the followers' failure detectors would notice nothing.
    pub async fn resign(&self) {
        let timeout = Duration::from_millis(self.ctx.timings.election_timeout_min_ms);
        let vote = self.raft.metrics().borrow_watched().vote;
        self.shutdown().await;
        let was_leader = vote.committed && vote.leader_id.voted_for == self.me().0;
        if was_leader && let Some(successor) = self.successor(timeout).await {
            self.request_election(vote, successor, timeout).await;
        }
    }

    /// Tells `successor` to start an election that replaces the leader of `vote`.
    async fn request_election(&self, vote: Vote, successor: Member, timeout: Duration) {
        let Member { raft_id, name, raft_addr, .. } = successor;
        // Omit the log id: the successor would wait for entries that it cannot receive. The
        // election still guarantees that the winner has all committed entries.
        let request = TransferLeaderRequest::<TypeConfig>::new(vote, raft_id.0, None);
        let link = self.ctx.links.to_member(raft_id, raft_addr, Lane::Raft);
        let response: Result<TransferLeaderResponse<TypeConfig>, _> =
            link.call(TRANSFER, &request, timeout).await;
        if let Err(cause) = response {
            tracing::warn!(peer = %name, %cause, "the voter did not take over");
        }
    }

    /// Returns a voter that could win an election and commit without this node.
    async fn successor(&self, timeout: Duration) -> Option<Member> {
        let view = self.view();
        let responses = self.poll_voters(view.voters(), timeout).await.into_iter();
        let logs: BTreeMap<RaftId, _> = responses
            .filter_map(|(voter, status)| Some((voter.raft_id, status.ok()?)))
            .filter(|(_, status)| status.is_disk_healthy(&self.ctx.timings))
            .map(|(id, status)| (id, status.last_log))
            .collect();
        let (_, reports) = self.recent_checks();
        // If a voter's health report is missing, assume that it reaches all members. The fault may
        // be in this leader's own network.
        let reaches = |a, b| reports.get(&a).is_none_or(|report| report.reaches.contains(&b));
        let followers = |a: RaftId| {
            let follows = |b: RaftId| a == b || (reaches(a, b) && reaches(b, a));
            logs.iter().filter(|(b, log)| follows(**b) && **log <= logs[&a]).count()
        };
        let (count, best) = logs.keys().map(|&id| (followers(id), id)).max()?;
        if count < view.quorum_size() {
            return None;
        }
        view.member(best).cloned()
    }
}

/// Returns true if this node is a leader that cannot commit or cannot replicate to a majority.
fn is_stalled(view: &LeaderView) -> bool {
    let stalled = |state: &ReplicationHealth| {
        !state.commits || view.voters().count() < view.quorum_size() + state.stalled.len()
    };
    view.is_leader() && view.replication.as_ref().is_some_and(stalled)
}
