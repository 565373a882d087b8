//! Reports each change of leader or members to the log, the events and the metrics.

use std::sync::Arc;

use super::Replica;
use crate::consensus::view::LeaderView;
use crate::ident::NodeName;
use crate::observe::events::Change;

/// Reports changes until the node stops.
pub async fn report(core: Replica) {
    let (events, mut views) = (&core.events, core.views.subscribe());
    let mut before = Arc::new(LeaderView::default());
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if (view.leader, view.leader.map(|_| view.term))
            != (before.leader, before.leader.map(|_| before.term))
        {
            leader_changed(&before, &view, &core);
        }
        if voters(&view) != voters(&before) || view.members.len() != before.members.len() {
            let learners = view.members.iter().filter(|m| !m.voter).map(|m| m.name.clone());
            let change =
                Change::MembershipChanged { voters: voters(&view), learners: learners.collect() };
            events.emit(view.term, change);
        }
        for gone in before.members.iter().filter(|known| !has(&view, &known.name)) {
            events.emit(view.term, Change::Removed { node: gone.name.clone() });
        }
        before = view;
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn has(view: &LeaderView, name: &NodeName) -> bool {
    view.members.iter().any(|member| member.name == *name)
}

fn voters(view: &LeaderView) -> Vec<NodeName> {
    view.voters().map(|voter| voter.name.clone()).collect()
}

fn leader_changed(before: &LeaderView, view: &LeaderView, core: &Replica) {
    let events = &core.events;
    let leader = view.leader_member().map(|leader| leader.name.clone());
    let term = view.term.0;
    match &leader {
        Some(_) if view.i_lead() => {
            tracing::warn!(term, "won the election: this node is the leader")
        }
        Some(leader) if before.i_lead() => {
            tracing::warn!(%leader, term, "stepped down: another node is the leader");
        }
        Some(leader) => tracing::info!(%leader, term, "following the leader"),
        None if before.i_lead() => tracing::warn!(term, "stepped down: no leader yet"),
        None => tracing::info!(term, "no leader at present"),
    }
    if leader.is_some() {
        core.metrics.raft_leader_changes_total.inc();
    }
    if before.i_lead() && !view.i_lead() {
        events.emit(view.term, Change::SteppedDown { node: events.reporter().clone() });
    }
    events.emit(view.term, Change::LeaderChanged { leader });
}
