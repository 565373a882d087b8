//! Keeps one node in line with the membership table. Every member runs this, the leader too. Begin
//! with [`Follower::run`].
//!
//! A node reports to the leader while Raft's configuration lacks it or its addresses, and while it
//! is leaving. It also reports while it has no quorum: a node that was removed or replaced in its
//! absence never receives that log entry, so it must ask.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use stegcluster_api::ident::RaftId;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::observe::events::{EventBus, EventKind};
use tokio::sync::watch;

use crate::bootstrap::message::{JoinRequest, JoinResponse};
use crate::bootstrap::{PaxosAcceptor, send_join};
use crate::ledger::membership::IdStatus;
use crate::raft::Consensus;
use crate::solo::Journal;
use crate::state::{Dismissal, NodeState, Place, Refusal, RefusalTally, StateChannel};
use crate::store::StoreError;
use crate::submit::Submitter;
use crate::view::{LeaderView, publish};

/// A node without a quorum reports at this interval. It is longer than a failover, and well below
/// the timeout for solo mode.
const ISOLATED_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between reports while the leader has a step to take for this node.
const PENDING_INTERVAL: Duration = Duration::from_millis(200);
/// Includes the leader's search for a copy of this node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a node that its membership concerns.
pub struct Follower {
    pub acceptor: PaxosAcceptor,
    pub consensus: Consensus,
    pub submitter: Submitter,
    pub journal: Journal,
    pub state: StateChannel,
    /// Set while this node's peers refuse it.
    pub refusal: watch::Sender<Option<Refusal>>,
    pub events: EventBus,
}

impl Follower {
    /// Runs until this node must stop, and returns why. The caller must then close the journal.
    ///
    /// # Errors
    /// The disk failed.
    ///
    /// # Cancel safety
    /// Safe: each step is idempotent.
    pub async fn run(&self) -> Result<Dismissal, StoreError> {
        let mut has_reported_drained = false;
        let mut has_joined = self.is_placed();
        let started = clock::now();
        let mut tally = RefusalTally::new(&self.refusal);
        loop {
            self.update_journal().await?;
            if !has_joined && self.is_placed() {
                has_joined = true;
                self.announce_join();
            }
            let is_leaving = self.consensus.own_status() == IdStatus::Leaving;
            let is_drained =
                is_leaving && self.journal.is_closed() && self.journal.size().records == 0;
            assert!(
                !has_reported_drained || self.journal.size().records == 0,
                "a journal stays empty once the leader has heard that it is"
            );
            has_reported_drained |= is_drained;

            if self.is_settled() && self.state.get().has_quorum() {
                tally.clear();
            } else if let Some(dismissal) = self.report(is_drained, started, &mut tally).await {
                return Ok(dismissal);
            }
            self.wait_for_next_report(has_joined, &mut tally).await;
        }
    }

    /// Closes the journal of a node that is leaving, dismissed or refused, so that a restart does not
    /// bring solo mode back. Opens it again only if a linearizable read shows that the node is active.
    async fn update_journal(&self) -> Result<(), StoreError> {
        let status = self.consensus.own_status();
        let is_refused = matches!(self.state.get(), NodeState::Rejected(Refusal::Peers { .. }));
        if status == IdStatus::Leaving || status.is_dismissed() || is_refused {
            return self.journal.close().await;
        }
        if self.journal.is_closed()
            && self.state.get().has_quorum()
            && self.submitter.barrier().await.is_ok()
            && self.consensus.own_status() == IdStatus::Active
        {
            self.journal.reopen().await?;
        }
        Ok(())
    }

    /// Returns true if the leader needs no report from this node.
    fn is_settled(&self) -> bool {
        let config = &self.acceptor.config;
        let view = self.consensus.view();
        let is_current = view.member(self.consensus.me()).is_some_and(|listed| {
            listed.http_addr == config.advertise && listed.raft_addr == config.raft_advertise
        });
        // A node without a Raft port may run on a copy of a live member's data.
        let is_listed = is_current || !config.has_raft_port();
        is_listed && self.consensus.own_status() == IdStatus::Active && !self.journal.is_closed()
    }

    fn place(&self) -> Place {
        Place::of(self.consensus.me(), &self.consensus.raft_config())
    }

    fn is_placed(&self) -> bool {
        self.place() != Place::Pending
    }

    fn announce_join(&self) {
        let role = if self.place() == Place::Voter { "a voter" } else { "a non-voting member" };
        tracing::info!("this node is {role} of the cluster");
        let node = self.acceptor.config.id.clone();
        self.events.emit(self.consensus.view().term, EventKind::Joined { node });
    }

    async fn wait_for_next_report(&self, has_joined: bool, tally: &mut RefusalTally) {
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
                tally.clear();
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
    async fn report(
        &self,
        is_drained: bool,
        started: Instant,
        tally: &mut RefusalTally,
    ) -> Option<Dismissal> {
        let me = self.consensus.me();
        let request = JoinRequest {
            raft_id: Some(me),
            is_drained,
            ..JoinRequest::new(&self.acceptor.config, self.acceptor.identity().instance)
        };
        let view = self.consensus.view();
        let addrs = self.contacts(&view, me);
        let request = &request;
        let send = |addr| async move {
            (addr, send_join(self.consensus.links(), addr, request, REPORT_TIMEOUT).await)
        };
        let mut responses: FuturesUnordered<_> =
            addrs.iter().map(String::as_str).map(send).collect();
        let is_non_voter = |addr| view.members.iter().any(|it| it.raft_addr == addr && !it.voter);
        let mut dismissal = None;
        while let Some((addr, response)) = responses.next().await {
            match response {
                Ok(JoinResponse::Admitted) => {
                    tally.clear();
                    return None;
                }
                Ok(response) => match response.dismissal() {
                    Some(told) => {
                        // Reject writes now: a silent node may take a second to time out.
                        publish(&self.refusal, Some(Refusal::Dismissed(told.clone())));
                        dismissal = Some(told);
                    }
                    // Non-voting nodes can never give this node a quorum.
                    None if is_non_voter(addr) => tally.ignore(addr),
                    None => tally.accept(addr),
                },
                Err(error) if error.is_refusal() => tally.refuse(addr, error),
                Err(_) => {}
            }
        }
        // The other founders of a new cluster learn its secret a moment after this node.
        let is_forming = view.applied == 0 && started.elapsed() < ISOLATED_INTERVAL;
        if dismissal.is_none() && !is_forming {
            tally.publish();
        }
        dismissal
    }

    /// Returns the Raft addresses of the members and the configured nodes. A node with an empty log
    /// knows no members.
    fn contacts(&self, view: &LeaderView, me: RaftId) -> BTreeSet<String> {
        let config = &self.acceptor.config;
        let mut addrs = BTreeSet::new();
        if !config.has_raft_port() {
            return addrs;
        }
        addrs.extend(config.contacts().map(|contact| contact.raft_addr));
        let others = view.members.iter().filter(|member| member.raft_id != me);
        addrs.extend(others.map(|member| member.raft_addr.clone()));
        // A leader without a lease may have been deposed and removed, so only the others can tell.
        if view.is_leader() && view.has_leader {
            addrs.insert(config.raft_advertise.clone());
        }
        addrs
    }
}
