//! Reports each change of leader or members to the log, the events and the metrics.

use std::sync::Arc;

use stegcluster_api::ident::NodeName;

use super::Replica;
use crate::observe::events::EventKind;
use crate::view::LeaderView;

/// Reports changes until the node stops.
pub async fn report(replica: Replica) {
    let events = &replica.events;
    let mut views = replica.views.subscribe();
    let mut before = Arc::new(LeaderView::default());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        // A new follower learns the leader's id first, and its name only with the membership.
        let known_leader = |view: &LeaderView| Some((view.leader_member()?.raft_id, view.term));
        if known_leader(&view) != known_leader(&before) {
            leader_changed(&before, &view, &replica);
        }
        if voters(&view) != voters(&before) || view.members.len() != before.members.len() {
            let learners = view.members.iter().filter(|m| !m.voter).map(|m| m.name.clone());
            let change = EventKind::MembershipChanged {
                voters: voters(&view),
                learners: learners.collect(),
            };
            events.emit(view.term, change);
        }
        for removed in before.members.iter().filter(|old| !has_member(&view, &old.name)) {
            events.emit(view.term, EventKind::Removed { node: removed.name.clone() });
        }
        before = view;
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn has_member(view: &LeaderView, name: &NodeName) -> bool {
    view.members.iter().any(|member| member.name == *name)
}

fn voters(view: &LeaderView) -> Vec<NodeName> {
    view.voters().map(|voter| voter.name.clone()).collect()
}

fn leader_changed(before: &LeaderView, view: &LeaderView, replica: &Replica) {
    let events = &replica.events;
    let leader = view.leader_member().map(|leader| leader.name.clone());
    let term = view.term.0;
    let is_planned = replica.consensus.get().is_some_and(|it| it.is_transferring());
    let is_deposed = before.is_leader() && !is_planned;
    match &leader {
        // The only voter elects itself at each start, which is no sign of a fault.
        Some(_) if view.is_leader() && view.voters().count() == 1 => {
            tracing::info!(term, "won election and became LEADER for term {term}");
        }
        Some(_) if view.is_leader() => {
            tracing::warn!(term, "won election and became LEADER for term {term}");
        }
        Some(leader) if is_deposed => {
            tracing::warn!(%leader, term, "stepped down: another node is the leader");
        }
        // After a restart, this is the leader that Raft remembers, which may be down.
        Some(leader) => {
            tracing::info!(%leader, term, "this node knows {leader} as the leader of term {term}");
        }
        None if is_deposed => tracing::warn!(term, "stepped down: no leader yet"),
        None => tracing::info!(term, "no leader at present"),
    }
    if leader.is_some() {
        replica.metrics.raft_leader_changes_total.inc();
    }
    if before.is_leader() && !view.is_leader() {
        events.emit(view.term, EventKind::SteppedDown { node: events.reporter().clone() });
    }
    events.emit(view.term, EventKind::LeaderChanged { leader });
}
