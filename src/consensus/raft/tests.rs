//! Runs openraft's own storage tests on both of our stores, and tests a cluster of one node.
#![allow(clippy::unwrap_used, reason = "tests; clippy does not see that behind `not(sim)`")]

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use openraft::storage::RaftLogStorage as _;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader as _, StorageError};

use super::MembersError;
use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::testing::{alone, member};
use super::types::{TRANSFER, TypeConfig, Vote};
use crate::consensus::detector::{Contact, Verdict};
use crate::consensus::peer::PeerError;
use crate::consensus::peer::envelope::Sender;
use crate::consensus::peer::link::{Lane, Links};
use crate::consensus::peer::routes::Routes;
use crate::consensus::peer::testing::serve;
use crate::host::net::faults::Gate;
use crate::host::rt::RaftRt;
use crate::host::store::{LogWriter, MemoryStore, RocksStore, Store};
use crate::ident::RaftId;
use crate::observe::events::Events;

fn open(store: Arc<dyn Store>) -> (LogStore, StateMachine) {
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    let writer = LogWriter::start(Arc::clone(&store), Arc::default()).unwrap();
    let log = LogStore::open(rt.clone(), Arc::clone(&store), writer).unwrap();
    (log, StateMachine::new(rt, store, Arc::default(), Arc::default()))
}

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for OnDisk {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let (log, machine) = open(Arc::new(RocksStore::open(folder.path()).unwrap()));
        Ok((folder, log, machine))
    }
}

struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, ()> for InMemory {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let (log, machine) = open(Arc::new(MemoryStore::default()));
        Ok(((), log, machine))
    }
}

#[test]
fn openraft_suite_on_rocksdb() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Suite::test_all(OnDisk)).unwrap();
}

#[test]
fn openraft_suite_in_memory() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Suite::test_all(InMemory)).unwrap();
}

#[test]
fn a_crash_forgets_no_vote() {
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
async fn the_new_node_of_a_replaced_member_is_promoted() {
    let consensus = alone().await;
    let (new, is_behind) =
        (member(2, "n1"), |done| matches!(done, Err(MembersError::Behind { .. })));
    assert!(is_behind(consensus.admit(&new).await));
    consensus.views().wait_for(|view| view.members.len() == 2).await.unwrap();
    assert!(is_behind(consensus.promote(&new.name).await));
}

#[tokio::test]
async fn only_the_leader_itself_can_hand_its_leadership_over() {
    let consensus = alone().await;
    let (rt, late) = (consensus.rt().clone(), Arc::new(OnceLock::from(consensus.clone())));
    let mut routes = Routes::default();
    let events = Events::new("n1".parse().unwrap());
    let (contact, verdict, gate) = (Contact::default(), Verdict::default(), Gate::default());
    super::mount(&mut routes, &late, &contact, &verdict, &events, &gate);
    let (addr, _stop) = serve(&rt, routes, consensus.parts.links.sender().clone()).await;

    let sender = Sender::new("n2".parse().unwrap());
    sender.join(consensus.cluster(), RaftId(2));
    let link = Links::new(rt, sender, Gate::default()).to(addr, Lane::Vote);
    let request = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(1, 1), 1, None);
    let answer =
        link.call::<_, serde_json::Value>(TRANSFER, &request, Duration::from_secs(5)).await;
    assert!(matches!(answer, Err(PeerError::Rejected { status: 403, .. })), "{answer:?}");
}
