//! Keeps one node in line with the membership table. Every member runs this, the leader too.
//!
//! A node reports to the leader while Raft's configuration lacks it.
//! It also reports while it has no quorum: a node that was removed or replaced in its
//! absence never receives that log entry, so it must ask.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use stegcluster_api::ident::{InstanceUuid, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_platform::clock::{self, Instant};

use super::table_changes::Members;
use crate::bootstrap::message::{JoinRequest, JoinResponse};
use crate::bootstrap::send_join;
use crate::ledger::membership::IdStatus;
use crate::observe::events::{EventBus, EventKind};
use crate::raft::Consensus;
use crate::state::{Dismissal, NodeState, PeerRefusal, Place, StateChannel};
use crate::view::LeaderView;

/// A node without a quorum reports at this interval. It is longer than a failover, and well below
/// the timeout for solo mode.
const ISOLATED_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between reports while the leader has a step to take for this node.
const PENDING_INTERVAL: Duration = Duration::from_millis(200);
/// Includes the leader's search for a copy of this node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a node that its membership concerns.
pub struct Reporter {
    /// Has this node's name, and the configured nodes that also get the reports.
    pub config: Arc<ServeConfig>,
    /// The id of this node's data directory.
    pub instance: InstanceUuid,
    /// This node's running Raft instance.
    pub consensus: Consensus,
    /// Knows which members have lost their data. They get no report.
    pub members: Members,
    /// Tells whether this node has a quorum.
    pub state: StateChannel,
    /// Is set while another node refuses this one.
    pub refusal: PeerRefusal,
    /// Gets an event when this node has joined.
    pub events: EventBus,
}

impl Reporter {
    /// Runs until this node must stop, and returns why.
    ///
    /// # Cancel safety
    /// Safe: each step is idempotent.
    pub async fn run(&self) -> Dismissal {
        let mut has_joined = self.is_placed();
        let started = clock::now();
        loop {
            if !has_joined && self.is_placed() {
                has_joined = true;
                self.announce_join();
            }
            if self.is_settled() && self.state.get().has_quorum() {
                self.refusal.clear();
            } else if let Some(dismissal) = self.report(started).await {
                return dismissal;
            }
            self.wait_for_next_report(has_joined).await;
        }
    }

    /// Returns true if the leader needs no report from this node.
    fn is_settled(&self) -> bool {
        let is_listed = self.consensus.view().member(self.consensus.me()).is_some();
        is_listed && self.consensus.own_status() == IdStatus::Active
    }

    fn place(&self) -> Place {
        self.consensus.place(self.consensus.me())
    }

    fn is_placed(&self) -> bool {
        self.place() != Place::Pending
    }

    fn announce_join(&self) {
        let role = if self.place() == Place::Voter { "a voter" } else { "a non-voting member" };
        tracing::info!("this node is {role} of the cluster");
        let node = self.config.id.clone();
        self.events.emit(self.consensus.view().term, EventKind::Joined { node });
    }

    async fn wait_for_next_report(&self, has_joined: bool) {
        let mut tables = self.consensus.tables();
        if !self.is_settled() || !has_joined {
            // Ignore the result: both a timeout and a new table are reasons to look again.
            let _ = tokio::time::timeout(PENDING_INTERVAL, tables.changed()).await;
            return;
        }
        let isolated = async {
            loop {
                self.state.wait_for(|state| !state.has_quorum()).await;
                let regained = self.state.wait_for(NodeState::has_quorum);
                if tokio::time::timeout(ISOLATED_INTERVAL, regained).await.is_err() {
                    return;
                }
                self.refusal.clear();
            }
        };
        let mut views = self.consensus.views();
        let members = views.borrow_and_update().members.clone();
        tokio::select! {
            () = isolated => {}
            Ok(()) = tables.changed() => {}
            true = async { views.wait_for(|view| view.members != members).await.is_ok() } => {}
        }
    }

    /// Sends a report to all nodes that this one knows. Returns why it must stop, unless a leader
    /// contradicts that.
    async fn report(&self, started: Instant) -> Option<Dismissal> {
        let me = self.consensus.me();
        let request = JoinRequest::new(&self.config, self.instance, self.consensus.links());
        let request = JoinRequest { raft_id: Some(me), ..request };
        let view = self.consensus.view();
        let addrs = self.contacts(&view, me);
        let request = &request;
        let send = |addr| send_join(self.consensus.links(), addr, request, REPORT_TIMEOUT);
        let mut responses: FuturesUnordered<_> =
            addrs.iter().map(String::as_str).map(send).collect();
        let mut dismissal = None;
        let mut refusals = BTreeSet::new();
        let mut is_any_silent = false;
        while let Some(response) = responses.next().await {
            match response {
                Ok(JoinResponse::Admitted) => {
                    self.refusal.clear();
                    return None;
                }
                Ok(response) => dismissal = dismissal.or(response.dismissal()),
                Err(error) if error.is_refusal() => _ = refusals.insert(error.to_string()),
                Err(error) => is_any_silent |= error.is_silence(),
            }
        }
        // A silent node may be the one that has refused this node, so the warning outlasts a
        // silence.
        if refusals.is_empty() && !is_any_silent {
            self.refusal.clear();
        }
        // The other founders of a new cluster learn its secret a moment after this node.
        let is_forming = view.applied == 0 && started.elapsed() < ISOLATED_INTERVAL;
        if let Some(cause) = refusals.first()
            && dismissal.is_none()
            && !is_forming
            && !self.state.get().has_quorum()
        {
            self.refusal.set(cause);
        }
        dismissal
    }

    /// Returns the Raft addresses of the members and the configured nodes. A node with an empty log
    /// knows no members.
    fn contacts(&self, view: &LeaderView, me: RaftId) -> BTreeSet<String> {
        let config = &self.config;
        let mut addrs = BTreeSet::new();
        if !config.has_raft_port() {
            return addrs;
        }
        addrs.extend(config.contacts().map(|contact| contact.raft_addr));
        let others = view.members.iter().filter(|member| member.raft_id != me);
        addrs.extend(others.map(|member| member.raft_addr.clone()));
        // An empty node refuses everybody, which says nothing about this one.
        for member in self.members.without_data() {
            addrs.remove(&member.raft_addr);
        }
        // A leader without a lease may have been deposed and removed, so only the others can tell.
        if view.is_leader() && view.has_leader {
            addrs.insert(self.consensus.links().addresses().own().raft_addr);
        }
        addrs
    }
}
