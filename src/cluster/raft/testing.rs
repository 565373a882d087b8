//! Starts the leader of a cluster, and makes its messages, for tests.
#![allow(clippy::unwrap_used, reason = "tests; clippy does not see that in simulations")]

use std::sync::Arc;

use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId as _;
use stegcluster_api::ident::ClusterUuid;
use stegcluster_config::{SnapshotConfig, Timings};
use stegcluster_platform::clock;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::rt::RaftRt;
use tokio::sync::watch;

use super::types::{AppendRequest, Entry, LogId, Vote};
use super::{Consensus, RaftContext};
use crate::peer::addresses::Location;
use crate::peer::envelope::LocalPeer;
use crate::peer::link::Links;
use crate::store::{Disk, LogWriter, Store};
use crate::view::Member;
pub use crate::view::testing::member;

/// Starts the first of `founders`, and returns it once it leads.
pub async fn start_leader(store: Arc<dyn Store>, founders: &[Member]) -> Consensus {
    let rt = RaftRt::new(tokio::runtime::Handle::current());
    let me = &founders[0];
    let cluster = ClusterUuid(clock::uuid_v4());
    let sender = LocalPeer::new(me.name.clone());
    sender.join(cluster, me.raft_id);
    let links = Links::new(rt, sender, FaultGate::default());
    let Member { http_addr, raft_addr, .. } = me.clone();
    links.move_to(Location { http_addr, raft_addr, process: None });
    let metrics = Arc::default();
    let ctx = RaftContext {
        me: me.raft_id,
        cluster,
        cluster_name: "test".into(),
        founders: founders.to_vec(),
        contacts: None,
        timings: Timings::default(),
        snapshots: SnapshotConfig::default(),
        writer: LogWriter::start(Arc::clone(&store), Arc::clone(&metrics)).unwrap(),
        store,
        links,
        statuses: Default::default(),
        suspicion: Default::default(),
        health: Default::default(),
        metrics,
        disk: Disk::default(),
    };
    let (views, mut seen) = watch::channel(Arc::default());
    let consensus = Consensus::start(ctx, views).await.unwrap();
    // Mark the rollback check as passed: the other founders are test doubles that do not run it.
    for founder in founders {
        consensus.rollback.verify(&founder.name, None, consensus.rollback.checkpoint(0, 0));
    }
    if founders.len() > 1 {
        consensus.raft.trigger().elect(false).await.unwrap();
    }
    seen.wait_for(|view| view.is_leader() && view.has_leader).await.unwrap();
    consensus
}

/// Starts `n1` as the only member of a cluster, and returns it once it leads.
pub async fn single_node() -> Consensus {
    let store = Arc::new(crate::store::MemoryStore::default());
    let consensus = start_leader(store, &[member(1, "n1")]).await;
    // Raft rejects membership changes until the leader's first entry is committed.
    consensus.wait_applied(1).await.unwrap();
    consensus
}

/// Returns the log id of entry `index`, in term 1.
pub fn log_id(index: u64) -> LogId {
    LogId::new(openraft::impls::leader_id_std::LeaderId::new(1, 1).to_committed(), index)
}

/// Returns a request with `entries` blank entries after entry `prev`, all in term 1.
pub fn append_request(prev: u64, entries: u64) -> AppendRequest {
    AppendRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(log_id(prev)),
        entries: (1..=entries).map(|next| Entry::new_blank(log_id(prev + next))).collect(),
        leader_commit: None,
    }
}
