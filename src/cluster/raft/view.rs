//! Turns openraft's metrics into the [`LeaderView`] that the rest of the node watches.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use stegcluster_api::failover::Fact;
use stegcluster_api::ident::{LogPosition, RaftId, Term};
use stegcluster_platform::clock;
use tokio::sync::watch;

use super::types::{MemberNode, Membership, TypeConfig, position};
use super::{Raft, RaftContext};
use crate::view::{LeaderView, Member, ReplicationHealth};

/// The minimum interval between notifications if only log positions changed. Each record changes
/// them about three times.
const POSITIONS_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes this node's view until Raft stops. The channel always has the newest view. Tasks that
/// wait for a change are woken immediately, or within [`POSITIONS_INTERVAL`] if only log positions
/// changed.
pub async fn publish(
    ctx: Arc<RaftContext>,
    raft: Raft,
    views: watch::Sender<Arc<LeaderView>>,
    mut replication: watch::Receiver<Option<ReplicationHealth>>,
) {
    let mut addresses = ctx.links.addresses().subscribe();
    let metrics = &ctx.metrics;
    let lease = Duration::from_millis(ctx.timings.election_timeout_max_ms);
    let mut raft_metrics = raft.metrics();
    let mut notified_at = clock::now();
    let mut dirty = false;
    let mut progress = (Term::default(), TermProgress::NoLeader);
    loop {
        let last_log = position(raft.data_metrics().borrow_watched().last_log.as_ref());
        let mut view = build_view(ctx.me, &raft_metrics.borrow_watched(), last_log, lease);
        record_progress(&ctx, &view, &raft_metrics.borrow_watched(), &mut progress);
        let is_current =
            |state: &ReplicationHealth| view.leader.is_some() && state.term == view.term;
        view.replication = replication.borrow_and_update().clone().filter(is_current);
        for member in &mut view.members {
            ctx.links.addresses().bind(member.raft_id, &member.name);
            if let Some(location) = ctx.location(member.raft_id) {
                *member = location.apply_to(member);
            }
        }
        metrics.raft_term.set(view.term.0 as i64);
        metrics.raft_is_leader.set(i64::from(view.is_leader()));
        metrics.raft_committed_index.set(view.committed as i64);
        metrics.raft_applied_index.set(view.applied as i64);
        metrics.raft_last_log_index.set(view.last_log.index as i64);
        let due = notified_at.elapsed() >= POSITIONS_INTERVAL;
        let notified = views.send_if_modified(|current| {
            let urgent = !view.differs_in_positions_only(current);
            dirty |= **current != view;
            *current = Arc::new(view);
            urgent || (dirty && due)
        });
        if notified {
            notified_at = clock::now();
            dirty = false;
        }
        tokio::select! {
            changed = raft_metrics.changed() => if changed.is_err() { return },
            Ok(()) = replication.changed() => {}
            Ok(()) = addresses.changed() => {}
            () = tokio::time::sleep_until(notified_at + POSITIONS_INTERVAL), if dirty => {}
        }
    }
}

/// How far this node has come in a term.
#[derive(Debug, Clone, Copy)]
enum TermProgress {
    NoLeader,
    /// The node knows of no committed entry of the term.
    NoCommit,
    /// The node has caught up when it has applied this index.
    Applying(u64),
    CaughtUp,
}

/// Records in the history when this node learns the leader of a term, and when it has caught up
/// with it.
fn record_progress(
    ctx: &RaftContext,
    view: &LeaderView,
    metrics: &RaftMetrics<TypeConfig>,
    (term, progress): &mut (Term, TermProgress),
) {
    if *term != view.term {
        *term = view.term;
        *progress = TermProgress::NoLeader;
    }
    if let (TermProgress::NoLeader, Some(leader)) = (*progress, view.leader_member()) {
        ctx.links.history().record(*term, Fact::Leader(leader.name.clone()));
        *progress = TermProgress::NoCommit;
    }
    let committed = position(metrics.cluster_committed.as_ref());
    if matches!(progress, TermProgress::NoCommit) && committed.term == term.0 {
        *progress = TermProgress::Applying(committed.index);
    }
    if matches!(progress, TermProgress::Applying(index) if view.applied >= *index) {
        ctx.links.history().record(*term, Fact::CaughtUp);
        *progress = TermProgress::CaughtUp;
    }
}

/// Returns when a quorum last acknowledged this leader. A sole voter is its own quorum.
pub(super) fn quorum_acked_at(metrics: &RaftMetrics<TypeConfig>) -> Option<clock::Instant> {
    if metrics.state == ServerState::Leader && metrics.membership_config.voter_ids().count() <= 1 {
        return Some(clock::now());
    }
    clock::now().checked_sub(metrics.last_quorum_acked?.into_inner().elapsed())
}

pub(super) fn members_of(membership: &Membership) -> Vec<Member> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(id, node): (&u64, &MemberNode)| Member {
        raft_id: RaftId(*id),
        name: node.name.clone(),
        http_addr: node.http_addr.clone(),
        raft_addr: node.raft_addr.clone(),
        voter: voters.contains(id),
    };
    membership.nodes().map(member).collect()
}

fn build_view(
    me: RaftId,
    metrics: &RaftMetrics<TypeConfig>,
    last_log: LogPosition,
    lease: Duration,
) -> LeaderView {
    let leader = metrics.current_leader.map(RaftId);
    // This is the vote on the disk, which may be behind the term and the leader.
    let vote = metrics.vote;
    let is_electing =
        leader.is_none() && !vote.committed && vote.leader_id.term == metrics.current_term;
    let candidate = if is_electing { Some(RaftId(vote.leader_id.voted_for)) } else { None };
    let has_leader = match metrics.state {
        ServerState::Leader => quorum_acked_at(metrics).is_some_and(|at| at.elapsed() < lease),
        _ => leader.is_some(),
    };
    let membership = metrics.membership_config.membership();
    LeaderView {
        me: Some(me),
        leader,
        candidate,
        term: Term(metrics.current_term),
        has_leader,
        last_log,
        committed: metrics.local_committed.map_or(0, |log_id| log_id.index()),
        applied: metrics.last_applied.map_or(0, |log_id| log_id.index()),
        members: members_of(membership),
        replication: None,
    }
}
