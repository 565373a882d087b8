//! This node's view of the cluster status. The peer checks bring the status of the members, and
//! this module polls the other nodes.

mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeStatus};
use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_cluster::observe::events::{EventKind, SequencedEvent};
use stegcluster_cluster::peer::PeerError;
use stegcluster_cluster::peer::link::Lane;
use stegcluster_cluster::peer::routes::{Access, Routes};
use stegcluster_cluster::peer_status::{POLL_INTERVAL, POLL_INTERVAL_IDLE, PeerMap, PeerStatus};
use stegcluster_cluster::replica::Replica;
use stegcluster_platform::clock;
use stegcluster_platform::observe::activity::ActivityFlag;
use tokio::sync::{broadcast, watch};

use super::liveness::{STATUS_AGE_MAX, refresh_status};
use super::machine::{self, MachineWatch};
use super::readiness::CatchUp;
use super::security::NodeCredentials;
use super::usage::update_usage;
use super::{links, non_members};
use crate::http::PauseGate;
use crate::references::References;
use crate::service::RequestStats;

const DIVERGED_WARNING: &str = "diverged";
const STATUS: &str = "/node/status";
/// The route for the status of a node that peers cannot poll, because it exits.
const LAST_STATUS: &str = "/node/last-status";
/// Timeout for sending the final status. It is short, because it delays the failover.
const LAST_STATUS_TIMEOUT: Duration = Duration::from_millis(50);
const POLL_TIMEOUT: Duration = Duration::from_millis(300);
/// A peer that does not respond for this long is shown as unhealthy.
const UNHEALTHY_AFTER: Duration = Duration::from_millis(500);
/// How long fast polling continues after a peer stops responding. Limited, because the peer may
/// never come back.
const FAST_POLL_WINDOW: Duration = Duration::from_secs(2);
/// A peer that runs polls this node at least once within this time.
const PEER_POLL_GAP_MAX: Duration = POLL_INTERVAL_IDLE.saturating_add(Duration::from_secs(1));
/// A process that has published no status for this long was frozen, or asleep.
const STALL_MIN: Duration = Duration::from_millis(1500);
/// Sampling interval for CPU and memory use while the status is being read.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);
const USAGE_INTERVAL_IDLE: Duration = Duration::from_secs(5);

/// The current leader, and when this node first saw it.
#[derive(Debug, Clone, Copy)]
struct LeaderTenure {
    leader: RaftId,
    term: Term,
    /// Milliseconds since the Unix epoch.
    since_ms: u64,
}

/// Collects and publishes the cluster status. Clones share their state.
#[derive(Clone)]
pub struct StatusPublisher {
    replica: Replica,
    references: References,
    stats: RequestStats,
    pause: PauseGate,
    credentials: NodeCredentials,
    /// Active while the published status is current.
    pub refreshes: ActivityFlag,
    /// True while this node is a member that has caught up.
    pub is_caught_up: Arc<AtomicBool>,
    started: clock::Instant,
    tenure: Arc<Mutex<Option<LeaderTenure>>>,
    published: watch::Sender<Arc<ClusterStatus>>,
    machine: Arc<Mutex<MachineWatch>>,
}

impl StatusPublisher {
    /// Creates the publisher, with an initial status in which all peers are unknown.
    pub fn new(
        replica: Replica,
        references: References,
        stats: RequestStats,
        pause: PauseGate,
        credentials: NodeCredentials,
    ) -> Self {
        let publisher = Self {
            machine: Arc::new(Mutex::new(MachineWatch::new(&replica.config))),
            replica,
            references,
            stats,
            pause,
            credentials,
            refreshes: ActivityFlag::new(STATUS_AGE_MAX),
            is_caught_up: Arc::default(),
            started: clock::now(),
            tenure: Arc::default(),
            published: watch::Sender::default(),
        };
        let own = publisher.own_status();
        let status = publisher.cluster_status(own, &PeerMap::new(), &mut BTreeMap::new());
        publisher.published.send_replace(Arc::new(status));
        publisher
    }

    /// Returns a channel with the latest status, and an [`ActivityFlag`] to notify on each read.
    pub fn subscribe(&self) -> (watch::Receiver<Arc<ClusterStatus>>, ActivityFlag) {
        (self.published.subscribe(), self.replica.statuses.readers.clone())
    }

    /// Adds the routes that serve this node's status, and that receive a peer's final status.
    pub fn mount(&self, routes: &mut Routes) {
        let publisher = self.clone();
        routes.json(STATUS, Access::Joiners, move |envelope, (): ()| {
            publisher.replica.statuses.record_request(&envelope.from);
            let own = publisher.own_status();
            async move { Ok(own) }
        });
        let publisher = self.clone();
        routes.json(LAST_STATUS, Access::Members, move |envelope, last: NodeStatus| {
            publisher.replica.statuses.update(&envelope.from, |peer| peer.status = Some(last));
            async { Ok(()) }
        });
    }

    /// Pushes the final status to all peers, so that they learn why this node exits.
    pub async fn send_last_status(&self) {
        let own = self.own_status();
        let requests = self.peer_addrs().into_iter().map(|(name, (_, addr))| {
            let link = self.replica.links.to_node(&name, addr, Lane::Background);
            let own = &own;
            async move { link.call::<_, ()>(LAST_STATUS, own, LAST_STATUS_TIMEOUT).await }
        });
        // Ignore errors: a node that misses the message still notices that this one is gone.
        join_all(requests).await;
    }

    /// Publishes a status after each poll, and whenever the leader, the detector's verdict, or
    /// this node's state or condition changes. Runs until the node stops.
    pub async fn publish(self) {
        let (updated, updates) = watch::channel(());
        // Run concurrently, so that an unresponsive peer does not delay a leader update.
        tokio::select! {
            () = self.poll_unchecked_peers() => {}
            () = self.sample_usage() => {}
            () = self.watch_machine(&updated) => {}
            () = refresh_status(&self.replica, &updated, &self.refreshes) => {}
            () = self.publish_changes(updates) => {}
        }
    }

    async fn watch_machine(&self, changed: &watch::Sender<()>) {
        loop {
            let status = Arc::clone(&self.published.borrow());
            let silent = if status.quorum { Vec::new() } else { self.silent_peers() };
            if self.machine.lock().check(&self.replica, &status, &silent) {
                changed.send_replace(());
            }
            tokio::time::sleep(machine::CHECK_INTERVAL).await;
        }
    }

    /// Returns the Raft addresses of all peers if nothing at all comes back from any of them, and
    /// otherwise none.
    fn silent_peers(&self) -> Vec<String> {
        let addrs = self.peer_addrs();
        let peers = self.replica.statuses.all();
        let is_silent = |name| {
            let error = peers.get(name).and_then(|peer| peer.last_error.as_ref());
            error.is_some_and(PeerError::is_silence)
        };
        if self.replica.links.faults().is_isolated() || !addrs.keys().all(is_silent) {
            return Vec::new();
        }
        addrs.into_values().map(|(_, raft_addr)| raft_addr).collect()
    }

    async fn sample_usage(&self) {
        let mut activations = self.replica.statuses.readers.subscribe();
        loop {
            let metrics = Arc::clone(&self.replica.metrics);
            self.replica.rt.blocking(move || update_usage(&metrics)).await;
            let sampled_at = clock::now();
            if !self.replica.statuses.readers.is_active() {
                // Ignore the result: a timeout is normal, and `self` keeps the channel open.
                let _ = tokio::time::timeout(USAGE_INTERVAL_IDLE, activations.changed()).await;
            }
            tokio::time::sleep_until(sampled_at + USAGE_INTERVAL).await;
        }
    }

    /// Polls the peers whose status no peer check brings: those that are no members yet, and those
    /// whose checks fail. The response, or the error, says what is wrong.
    async fn poll_unchecked_peers(&self) {
        let Replica { consensus, links, statuses, views, .. } = &self.replica;
        let mut activations = statuses.readers.subscribe();
        let mut responses = statuses.subscribe();
        let mut views = views.subscribe();
        loop {
            let polled_at = clock::now();
            let mut others = self.peer_addrs();
            let names = others.iter().map(|(name, (_, addr))| (addr.clone(), name.clone()));
            links.traffic().set_names(names.collect());
            others.retain(|name, _| !consensus.get().is_some_and(|it| it.is_checking(name)));
            join_all(others.iter().map(|(name, (_, addr))| self.poll_peer(name, addr))).await;
            loop {
                // A failed check, or the loss of the leader, shortens the interval.
                tokio::select! {
                    () = tokio::time::sleep_until(polled_at + self.poll_interval()) => break,
                    _ = activations.changed() => break,
                    _ = responses.changed() => {}
                    _ = views.changed() => {}
                }
            }
        }
    }

    fn poll_interval(&self) -> Duration {
        let has_leader = self.replica.views.borrow().leader.is_some();
        let peers = self.replica.statuses.all();
        let is_pending = |peer: &PeerStatus| {
            peer.pending_since.is_some_and(|since| since.elapsed() < FAST_POLL_WINDOW)
        };
        let healthy = has_leader && !peers.values().any(is_pending);
        if healthy && !self.replica.statuses.readers.is_active() {
            POLL_INTERVAL_IDLE
        } else {
            POLL_INTERVAL
        }
    }

    async fn publish_changes(&self, mut updates: watch::Receiver<()>) {
        let statuses = &self.replica.statuses;
        let mut responses = statuses.subscribe();
        let mut views = self.replica.views.subscribe();
        let mut suspicions = self.replica.suspicion.subscribe();
        let mut states = self.replica.state.subscribe();
        let mut conditions = self.replica.health.subscribe();
        let (_, mut events) = self.replica.events.subscribe(0);
        let mut healthy: BTreeMap<NodeName, bool> = BTreeMap::new();
        let mut lagging = BTreeMap::new();
        let mut catch_up = CatchUp::default();
        let mut published_at = clock::now();
        loop {
            let changed = tokio::select! {
                changed = updates.changed() => changed,
                changed = responses.changed() => changed,
                changed = views.changed() => changed,
                changed = suspicions.changed() => changed,
                changed = states.changed() => changed,
                changed = conditions.changed() => changed,
                () = wait_for_fault(&mut events) => Ok(()),
                () = catch_up.wait_for_target(&self.replica.views) => Ok(()),
            };
            if changed.is_err() {
                return;
            }
            if std::mem::replace(&mut published_at, clock::now()).elapsed() > STALL_MIN {
                // The peers had no chance to respond while this process did not run.
                for name in self.peer_addrs().keys() {
                    statuses.update(name, |peer| peer.pending_since = None);
                }
            }
            self.mark_dead_leader();
            self.update_warnings();
            let known = statuses.all().clone();
            let status = self.cluster_status(self.own_status(), &known, &mut lagging);
            healthy.retain(|name, _| {
                let known = status.nodes.iter().any(|node| node.id == *name);
                if !known {
                    // This fails only if there is no such metric.
                    let _ = self.replica.metrics.peer_healthy.remove_label_values(&[name.as_str()]);
                    links::remove_metrics(&self.replica.metrics, name);
                }
                known
            });
            let metrics = &self.replica.metrics;
            links::export(metrics, &status.nodes);
            metrics.cluster_healthy.set(i64::from(status.healthy));
            metrics.cluster_quorum.set(i64::from(status.quorum));
            metrics.cluster_can_lose.set(i64::from(status.can_lose));
            for node in &status.nodes {
                let gauge = metrics.peer_healthy.with_label_values(&[node.id.as_str()]);
                gauge.set(i64::from(node.healthy));
                // This includes a restarted node that is still opening its store.
                let may_catch_up = lagging.contains_key(&node.id)
                    && node.condition != Some(NodeCondition::NotReplicating);
                if !may_catch_up
                    && healthy.insert(node.id.clone(), node.healthy) == Some(!node.healthy)
                {
                    self.report_health(node);
                }
            }
            self.is_caught_up.store(catch_up.update(&status), Ordering::Relaxed);
            self.published.send_replace(Arc::new(status));
        }
    }

    fn update_warnings(&self) {
        let warnings = &self.replica.warnings;
        // The next check of the machine would come too late for the first status with a quorum.
        if self.replica.state.get().has_quorum() && self.replica.views.borrow().members.len() > 1 {
            warnings.clear(machine::SETUP_WARNING);
            warnings.clear(machine::WRONG_ADDRESS_WARNING);
            warnings.clear(machine::NAT_WARNING);
        }
        non_members::update_warnings(&self.replica);
        let Some(consensus) = self.replica.consensus.get() else { return };
        let diverged = consensus.diverged_peers();
        if diverged.is_empty() {
            warnings.clear(DIVERGED_WARNING);
        } else {
            let peers = diverged.iter().join(", ");
            let warning = format!(
                "the ledgers have diverged: this node has other records than {peers}; keep all \
                 data directories, and see \"Diverged ledgers\" in repair.md"
            );
            warnings.set(DIVERGED_WARNING, warning);
        }
    }

    /// Reports a change of a node's health to the log and the events.
    fn report_health(&self, node: &NodeStatus) {
        let peer = &node.id;
        match node.condition.filter(|condition| *condition != NodeCondition::Healthy) {
            Some(NodeCondition::NotReplicating) if *peer == self.replica.config.id => {
                tracing::warn!(
                    "the leader reports that this node does not replicate, so it gets no new \
                     records; check the network between this node and the leader"
                );
            }
            // The watchdog and the admin executor log this node's other problems.
            _ if *peer == self.replica.config.id => {}
            _ if node.healthy => tracing::info!(%peer, "{peer} is healthy"),
            _ if !node.responds => tracing::warn!(%peer, "{peer} does not respond"),
            Some(cause) => tracing::warn!(%peer, %cause, "{peer} is unhealthy"),
            None => tracing::warn!(%peer, cause = %node.mode, "{peer} is unhealthy"),
        }
        // "n2 is down, reported by n2" would help nobody. The other nodes report this one.
        if *peer != self.replica.config.id {
            self.replica
                .emit(EventKind::HealthChanged { node: peer.clone(), healthy: node.healthy });
        }
    }

    /// Marks the leader as dead if the failure detector says so, even if the leader responded to
    /// the last status request.
    fn mark_dead_leader(&self) {
        let Some(leader) = self.replica.suspicion.dead_leader() else { return };
        let name = self.replica.views.borrow().member(leader).map(|member| member.name.clone());
        if let Some(name) = name {
            self.replica.statuses.update(&name, |peer| peer.dead = true);
        }
    }

    /// Returns the names and the HTTP and Raft addresses of the other members. Until this node
    /// knows any, it returns those of its node list.
    fn peer_addrs(&self) -> BTreeMap<NodeName, (String, String)> {
        let config = &self.replica.config;
        let view = self.replica.views.borrow();
        let members = view.members.iter().map(|it| (&it.name, &it.http_addr, &it.raft_addr));
        let nodes: Vec<_> =
            if view.members.is_empty() { config.nodes().collect() } else { members.collect() };
        let others = nodes.into_iter().filter(|(name, ..)| **name != config.id);
        others.map(|(name, http, raft)| (name.clone(), (http.clone(), raft.clone()))).collect()
    }

    /// Asks the node `name` for its status, and records the result.
    async fn poll_peer(&self, name: &NodeName, addr: &str) {
        let link = self.replica.links.to_node(name, addr, Lane::Background);
        let request = async {
            let status: NodeStatus = link.call(STATUS, &(), POLL_TIMEOUT).await?;
            if status.id != *name {
                return Err(PeerError::OtherNode { peer: addr.to_owned(), name: status.id });
            }
            Ok(Some(status))
        };
        // The status shows the error.
        let _ = self.replica.statuses.poll(name, request).await;
    }
}

/// Waits until an injected fault begins or ends, or until `events` has missed some. Cancel-safe.
async fn wait_for_fault(events: &mut broadcast::Receiver<SequencedEvent>) {
    while let Ok(SequencedEvent { event, .. }) = events.recv().await {
        if matches!(event.change, EventKind::Fault { .. } | EventKind::Restored { .. }) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_cluster::state::NodeState;
    use stegcluster_cluster::view::{LeaderView, Member, ReplicationHealth};

    use super::super::testing::unjoined_replica;
    use super::*;

    fn publisher_of(replica: Replica) -> StatusPublisher {
        let references = crate::node::testing::references_of(&replica);
        StatusPublisher::new(
            replica,
            references,
            Default::default(),
            Default::default(),
            Default::default(),
        )
    }

    fn voter(id: u64, name: &str) -> Member {
        Member {
            raft_id: RaftId(id),
            name: name.parse().unwrap(),
            http_addr: "127.0.0.1:2".to_owned(),
            raft_addr: "127.0.0.1:3".to_owned(),
            voter: true,
        }
    }

    #[tokio::test]
    async fn advice_for_a_lone_node_ends_with_the_first_quorum() {
        let dir = tempfile::tempdir().unwrap();
        let replica = unjoined_replica(dir.path(), "127.0.0.1:1".to_owned());
        let members = vec![voter(1, replica.config.id.as_str()), voter(9, "n9")];
        replica.views.send_replace(Arc::new(LeaderView { members, ..LeaderView::default() }));
        replica.warnings.set(machine::SETUP_WARNING, "no other member responds".to_owned());
        let publisher = publisher_of(replica.clone());
        for has_quorum in [false, true] {
            replica.state.set(NodeState::Member { has_quorum });
            publisher.update_warnings();
            assert_eq!(replica.warnings.has(machine::SETUP_WARNING), !has_quorum);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lagging_voter_catches_up_while_it_applies_entries_or_its_snapshot_grows() {
        let dir = tempfile::tempdir().unwrap();
        let replica = unjoined_replica(dir.path(), "127.0.0.1:1".to_owned());
        let me = voter(1, replica.config.id.as_str());
        let report = ReplicationHealth {
            term: Term(1),
            commits: true,
            can_lose: 0,
            stalled: [me.raft_id].into(),
        };
        let view =
            LeaderView { members: vec![me], replication: Some(report), ..LeaderView::default() };
        replica.views.send_replace(Arc::new(view));
        let publisher = publisher_of(replica);
        let mut lagging = BTreeMap::new();
        for (applied, commit, snapshot_bytes, is_catching_up) in [
            // A restarted node learns only later how far it is behind.
            (1, 1, 0, true),
            (2, 9, 0, true),
            (2, 9, 0, false),
            (3, 9, 0, true),
            (3, 9, 100, true),
            (3, 9, 200, true),
            (3, 9, 200, false),
            (3, 9, 0, false),
            (3, 9, 100, false),
            (3, 9, 300, true),
            (8, 9, 0, true),
        ] {
            let mut own = publisher.own_status();
            own.mode = stegcluster_api::cluster::NodeMode::Normal;
            own.applied = applied;
            own.commit = commit;
            own.snapshot_bytes = snapshot_bytes;
            let own = &publisher.cluster_status(own, &PeerMap::new(), &mut lagging).nodes[0];
            assert_eq!((own.healthy, own.is_catching_up()), (false, is_catching_up));
            tokio::time::advance(Duration::from_secs(60)).await;
        }
    }

    #[tokio::test]
    async fn removed_node_leaves_the_metrics() {
        let dir = tempfile::tempdir().unwrap();
        let replica = unjoined_replica(dir.path(), "127.0.0.1:1".to_owned());
        let (views, metrics) = (replica.views.clone(), Arc::clone(&replica.metrics));
        let status = publisher_of(replica);
        let (_updated, updates) = watch::channel(());
        let mut publishing = Box::pin(status.publish_changes(updates));
        assert!(futures_util::poll!(&mut publishing).is_pending());
        for (members, shown) in [(vec![voter(9, "n9")], true), (vec![], false)] {
            views.send_replace(Arc::new(LeaderView { members, ..LeaderView::default() }));
            assert!(futures_util::poll!(&mut publishing).is_pending());
            assert_eq!(metrics.render().contains("peer_healthy{peer=\"n9\"}"), shown);
        }
    }
}
