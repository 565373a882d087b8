//! Tests the log store, and a cluster of one node. The server crate runs openraft's storage tests.
#![allow(clippy::unwrap_used, reason = "tests; clippy does not see that behind `not(sim)`")]

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::RaftLogReader as _;
use openraft::raft::TransferLeaderRequest;
use openraft::storage::RaftLogStorage as _;
use stegcluster_api::cluster::NodeCondition;
use stegcluster_api::ident::RaftId;
use stegcluster_config::Timings;
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::rt::RaftRt;

use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::testing::single_node;
use super::types::{TRANSFER, TypeConfig, Vote};
use crate::detector::{ElectionRequest, LastContact, Suspicion};
use crate::observe::events::EventBus;
use crate::observe::metrics::Metrics;
use crate::peer::PeerError;
use crate::peer::envelope::LocalPeer;
use crate::peer::link::{Lane, Links};
use crate::peer::routes::Routes;
use crate::peer::testing::serve;
use crate::store::{LogWriter, MemoryStore, Store};

fn open(store: Arc<dyn Store>) -> (LogStore, StateMachine) {
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    let writer = LogWriter::start(Arc::clone(&store), Arc::default()).unwrap();
    let log = LogStore::open(rt.clone(), Arc::clone(&store), writer).unwrap();
    (log, StateMachine::new(rt, store, Arc::default(), Arc::default()))
}

#[test]
fn vote_survives_a_crash() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let store = Arc::new(MemoryStore::default());
        let mut log = open(Arc::clone(&store) as Arc<dyn Store>).0;
        let after_crash = async || {
            store.crash();
            open(Arc::clone(&store) as Arc<dyn Store>).0.read_vote().await.unwrap()
        };
        for vote in [Vote::new(3, 1), Vote::new_committed(3, 1), Vote::new_committed(4, 2)] {
            log.save_vote(&vote).await.unwrap();
            assert_eq!(after_crash().await, Some(vote));
        }
    });
}

#[tokio::test]
async fn only_the_leader_can_transfer_leadership() {
    let consensus = single_node().await;
    let (rt, cell) = (consensus.rt().clone(), Arc::new(OnceLock::from(consensus.clone())));
    let mut routes = Routes::default();
    let events = EventBus::new("n1".parse().unwrap());
    let (contact, suspicion, faults) =
        (LastContact::default(), Suspicion::default(), FaultGate::default());
    super::mount(&mut routes, &cell, &contact, &suspicion, &events, &faults);
    let (addr, _stop) = serve(&rt, routes, consensus.ctx.links.sender().clone()).await;

    let sender = LocalPeer::new("n2".parse().unwrap());
    sender.join(consensus.cluster(), RaftId(2));
    let link = Links::new(rt, sender, FaultGate::default()).to(addr, Lane::Raft);
    let request = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(1, 1), 1, None);
    let response =
        link.call::<_, serde_json::Value>(TRANSFER, &request, Duration::from_secs(60)).await;
    assert!(matches!(response, Err(PeerError::Rejected { status: 403, .. })), "{response:?}");
}

#[tokio::test]
async fn node_waits_between_campaigns_that_nobody_wins() {
    // A leader ignores a request to campaign, so each election ends without a winner.
    let consensus = single_node().await;
    let (leader, term) = (RaftId(1), consensus.view().term);
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    let request = ElectionRequest {
        leader,
        leader_name: "n1".parse().unwrap(),
        term,
        cause: crate::detector::FailureKind::Crashed,
    };
    sender.send(request).await.unwrap();
    drop(sender);
    let timings = Timings { campaign_spacing_ms: 50, ..Timings::default() };
    let (events, metrics) = (EventBus::new("n1".parse().unwrap()), Arc::<Metrics>::default());
    let (cell, started) = (Arc::new(OnceLock::from(consensus)), clock::now());
    super::run_campaigns(requests, cell, timings, events, Arc::clone(&metrics)).await;
    assert_eq!(metrics.raft_campaigns_total.get(), 3);
    assert!(started.elapsed() >= Duration::from_millis(2 * 50), "{:?}", started.elapsed());
}

#[tokio::test]
async fn leader_reports_no_commits_while_it_refuses_writes() {
    let consensus = single_node().await;
    let reports = async |commits: bool| {
        let mut views = consensus.views();
        let reported = views.wait_for(|view| view.is_committing() == commits);
        tokio::time::timeout(Duration::from_secs(30), reported).await.unwrap().unwrap();
    };
    for (condition, commits) in [(NodeCondition::NoQuorum, false), (NodeCondition::Healthy, true)] {
        reports(!commits).await;
        consensus.ctx.health.set(condition);
        reports(commits).await;
    }
}
