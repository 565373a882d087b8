//! Collects the histories of all members, from which the dashboard replays a failover.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use stegcluster_api::admin::FaultAction;
use stegcluster_api::failover::{AlignedHistory, Fact};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_cluster::observe::events::EventKind;
use stegcluster_cluster::peer::link::Lane;
use stegcluster_cluster::peer::routes::{Access, Routes};
use stegcluster_cluster::replica::Replica;
use stegcluster_platform::clock::{self, millis};
use tokio::sync::mpsc;

use crate::service::failover::HistoryRequest;

/// This route bypasses injected network faults, so that a replay shows an isolated node too.
const HISTORY: &str = "/node/history";
const FAULT_NOTICE: &str = "/node/fault-notice";
const TIMEOUT: Duration = Duration::from_millis(300);
/// However many clients ask, the members are asked at most this often.
const COLLECTION_INTERVAL: Duration = Duration::from_millis(200);
const REQUESTS_MAX: usize = 64;
/// The members send this many terms before the current one. Split votes take one each.
const EARLIER_TERMS_MAX: u64 = 8;

/// Tells a peer that an injected fault stops this process, and with it its history and its events.
#[derive(Debug, Serialize, Deserialize)]
struct FaultNotice {
    action: FaultAction,
    term: Term,
}

/// Adds an injected fault of `node` to this node's history and events.
pub fn record_fault(replica: &Replica, node: NodeName, action: FaultAction, term: Term) {
    // A frozen peer keeps its history, and only that one says when the freeze ends.
    if node == replica.config.id || action != FaultAction::Freeze {
        // A peer fails when the response to its notice arrives.
        let view = replica.views.borrow();
        let peer = view.members.iter().rfind(|member| member.name == node);
        let delay =
            peer.map(|peer| replica.links.one_way_delay(&peer.raft_addr)).unwrap_or_default();
        replica.links.history().record_in(delay, term, Fact::Fault { node: node.clone(), action });
    }
    replica.emit(EventKind::Fault { node, action: action.to_string() });
}

/// Tells the peers that this process is about to stop, and waits until one of them knows. Without
/// that, the timeline begins when the others notice the fault.
pub async fn announce_fault(replica: &Replica, action: FaultAction) {
    let view = Arc::clone(&replica.views.borrow());
    let mut calls = FuturesUnordered::new();
    for peer in view.members.iter().filter(|member| member.name != replica.config.id) {
        let link = replica.links.to_member(peer.raft_id, &peer.raft_addr, Lane::Background);
        let notice = FaultNotice { action, term: view.term };
        calls.push(async move { link.call::<_, ()>(FAULT_NOTICE, &notice, TIMEOUT).await });
    }
    // The other calls are dropped, because a freeze would deliver them only after its end.
    while let Some(result) = calls.next().await {
        if result.is_ok() {
            return;
        }
    }
}

/// Adds the routes for the peers, and returns the queue of the task that collects all.
pub fn start(routes: &mut Routes, replica: &Replica) -> mpsc::Sender<HistoryRequest> {
    let recorder = replica.links.history().clone();
    routes.json(HISTORY, Access::Members, move |_, first_term: Term| {
        let history = recorder.since(first_term);
        async { Ok(history) }
    });
    routes.bypass_faults(HISTORY);
    let witness = replica.clone();
    routes.json(FAULT_NOTICE, Access::Members, move |envelope, notice: FaultNotice| {
        record_fault(&witness, envelope.from, notice.action, notice.term);
        async { Ok(()) }
    });
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    replica.rt.spawn_until_stop("histories", serve(replica.clone(), requests));
    sender
}

async fn serve(replica: Replica, mut requests: mpsc::Receiver<HistoryRequest>) {
    let mut waiting = Vec::new();
    while requests.recv_many(&mut waiting, REQUESTS_MAX).await > 0 {
        let histories: Arc<[AlignedHistory]> = collect(&replica).await.into();
        for request in waiting.drain(..) {
            // Sending fails if the client has left.
            let _ = request.send(Arc::clone(&histories));
        }
        tokio::time::sleep(COLLECTION_INTERVAL).await;
    }
}

/// Returns the histories of this node and of the members that respond.
async fn collect(replica: &Replica) -> Vec<AlignedHistory> {
    let view = Arc::clone(&replica.views.borrow());
    let first_term = Term(view.term.0.saturating_sub(EARLIER_TERMS_MAX));
    let origin = clock::now();
    let own = AlignedHistory::new(replica.links.history().since(first_term), 0.0, 0.0);
    let peers = view.members.iter().filter(|member| member.name != replica.config.id);
    let requests = peers.map(|member| async move {
        let link = &replica.links.to_member(member.raft_id, &member.raft_addr, Lane::Admin);
        let request = |term| async move { link.call(HISTORY, &Term(term), TIMEOUT).await.ok() };
        let fetch = AlignedHistory::fetch(first_term.0, || millis(origin.elapsed()), request);
        fetch.await.filter(|it| it.history.node == member.name)
    });
    futures_util::future::join_all(requests).await.into_iter().flatten().chain([own]).collect()
}
