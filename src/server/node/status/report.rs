//! Builds this node's status and the cluster's, from the replica and the polled peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::admin::FaultAction;
use stegcluster_api::cluster::{
    AuthMode, ClusterStatus, LinkStatus, NodeCondition, NodeMode, NodeStatus, Obstacle,
    ObstacleKind, Role, secret_replacement, split_addr,
};
use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_cluster::bootstrap::BOOTSTRAP_WARNING;
use stegcluster_cluster::peer::PeerError;
use stegcluster_cluster::peer_status::{PeerMap, PeerStatus};
use stegcluster_cluster::replica::LOST_ADDRESS_WARNING;
use stegcluster_cluster::state::{NodeState, Place, REFUSED_WARNING};
use stegcluster_cluster::view::LeaderView;
use stegcluster_platform::auth::ClusterSecret;
use stegcluster_platform::clock;

use super::{DIVERGED_WARNING, LeaderTenure, PEER_POLL_GAP_MAX, StatusPublisher, UNHEALTHY_AFTER};
use crate::node::readiness::role_without_cluster;
use crate::node::{links, machine, non_members};

/// The dashboard draws this many entries of each node's log.
const LOG_TAIL_ENTRIES: usize = 12;
/// A lagging voter is `not replicating` once it has made no progress for this long. On a link of
/// 100 ms, the leader counted a restarted node again after 1.6 s. An idle node asks for a status
/// every 4 s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The subjects of the warnings that may keep a node from working with others, the most telling
/// first.
const OBSTACLES: [(&str, ObstacleKind); 9] = [
    (DIVERGED_WARNING, ObstacleKind::Known),
    (LOST_ADDRESS_WARNING, ObstacleKind::Known),
    (machine::WRONG_ADDRESS_WARNING, ObstacleKind::Known),
    (REFUSED_WARNING, ObstacleKind::Known),
    (machine::NAT_WARNING, ObstacleKind::Known),
    (machine::SECOND_LEDGER_WARNING, ObstacleKind::Known),
    (machine::SETUP_WARNING, ObstacleKind::Guessed),
    (BOOTSTRAP_WARNING, ObstacleKind::Waiting),
    (non_members::UNLISTED_WARNING, ObstacleKind::Waiting),
];

/// The furthest point that a lagging voter has reached, and when. So a snapshot that fails again
/// and again is no progress.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    applied: u64,
    snapshot_bytes: u64,
    since: clock::Instant,
}

impl Progress {
    fn of(node: &NodeStatus) -> Self {
        Self { applied: node.applied, snapshot_bytes: node.snapshot_bytes, since: clock::now() }
    }

    fn is_passed_by(&self, node: &NodeStatus) -> bool {
        node.applied > self.applied || node.snapshot_bytes > self.snapshot_bytes
    }
}

impl StatusPublisher {
    /// Returns the mode of a node in `state`, or `Faulted` if an injected fault hides it.
    fn mode(&self, state: &NodeState) -> NodeMode {
        // Report solo mode even if an injected network fault caused it, because clients need to
        // know.
        let is_isolated = self.replica.links.faults().is_isolated() && *state != NodeState::Solo;
        if self.pause.is_paused() || is_isolated { NodeMode::Faulted } else { state.mode() }
    }

    pub(in crate::node) fn own_status(&self) -> NodeStatus {
        let view = Arc::clone(&self.replica.views.borrow());
        let consensus = self.replica.consensus.get();
        let config = &self.replica.config;
        let location = self.replica.links.addresses().own();
        let mut own =
            NodeStatus::unknown(config.id.clone(), &location.http_addr, &location.raft_addr);
        let state = self.replica.state.get();
        own.mode = self.mode(&state);
        let condition = self.replica.health.condition();
        let disk_healthy = matches!(condition, NodeCondition::Healthy | NodeCondition::NoQuorum);
        own.healthy = disk_healthy && own.mode != NodeMode::Faulted;
        own.responds = true;
        self.machine.lock().describe(&mut own);
        own.condition = Some(condition);
        if let Some(consensus) = consensus {
            (own.role, own.quorum_ack_ms) = consensus.role();
            own.write_age_ms =
                consensus.writing_since().map(|since| clock::millis(since.elapsed()));
            own.snapshot_bytes = consensus.snapshot_bytes();
            own.transferring = consensus.is_transferring();
            if !state.has_quorum() {
                own.denied = consensus.denials();
            }
            own.log_tail = consensus.log_tail(LOG_TAIL_ENTRIES);
            let head = consensus.head();
            (own.records, own.ledger_head) = (head.records, Some(head.hash));
        }
        own.last_log = view.last_log;
        own.raft_id = view.me.map(|me| me.0);
        own.voter = is_voter(&view);
        self.describe_faults(&mut own);
        own.term = view.term.0;
        own.leader = view.leader_member().map(|leader| leader.name.clone());
        if own.mode == NodeMode::Solo {
            own.role = Role::Leader;
            own.leader = None;
        }
        if consensus.is_none() {
            let peers = self.replica.statuses.all();
            let responding = peers.values().filter(|peer| peer.last_error.is_none());
            own.role = role_without_cluster(&own, responding.flat_map(|peer| &peer.status));
        }
        // The operator must see that all nodes have the same new secret.
        let new_secret = self.credentials.secret.new_secret();
        own.new_secret_fingerprint = new_secret.as_ref().map(ClusterSecret::fingerprint);
        own.test_records = self.replica.metrics.test_records.get().unsigned_abs();
        own.references = self.references.status();
        own.commit = view.committed;
        own.applied = view.applied;
        own.last_contact_ms = Some(0.0);
        own.fsync_p99_ms =
            Some(self.replica.metrics.raft_fsync_p99_seconds.get() * 1e3).filter(|ms| *ms > 0.0);
        own.detector = Some(self.replica.suspicion.liveness().into());
        let usage = |resource| self.replica.metrics.process_percent.with_label_values(&[resource]);
        (own.cpu_pct, own.mem_pct) = (usage("cpu").get(), usage("memory").get());
        own.qps_1m = self.stats.qps_1m();
        own.qps_5s = Some(self.stats.qps_5s());
        own.p95_ms = self.stats.p95_ms();
        own.uptime_s = self.started.elapsed().as_secs_f64();
        own.version = env!("CARGO_PKG_VERSION").to_owned();
        own
    }

    fn describe_faults(&self, own: &mut NodeStatus) {
        let gate = self.replica.links.faults();
        let cut = |peer| gate.dropped(&peer).map(|direction| (peer, direction));
        own.cut_links = self.peer_addrs().into_keys().filter_map(cut).collect();
        let faults = [
            (gate.is_isolated() || !own.cut_links.is_empty()).then_some(FaultAction::Isolate),
            gate.is_refusing().then_some(FaultAction::Deafen),
            self.pause.is_paused().then_some(FaultAction::Pause),
        ];
        own.faults = faults.into_iter().flatten().collect();
    }

    /// Builds the cluster status. The leader and the voters come from this node's Raft view.
    /// `lagging` remembers, between calls, the voters that respond and that the leader does not
    /// count.
    pub(super) fn cluster_status(
        &self,
        own: NodeStatus,
        peers: &PeerMap,
        lagging: &mut BTreeMap<NodeName, Progress>,
    ) -> ClusterStatus {
        let view = Arc::clone(&self.replica.views.borrow());
        // A solo node reports no leader, even if it still receives heartbeats.
        let leader = if own.mode == NodeMode::Solo { None } else { view.leader_member() };
        let is_solo_leader = own.mode == NodeMode::Solo && own.role == Role::Leader;
        let mut nodes = vec![own];
        for (name, (http_addr, raft_addr)) in self.peer_addrs() {
            let peer = peers.get(&name).cloned().unwrap_or_default();
            let link = links::status(&self.replica, &raft_addr);
            let mut node = peer_status(name, &http_addr, &raft_addr, peer, link, &view);
            // The leader that Raft remembers may have stopped long ago.
            if is_solo_leader && node.role == Role::Leader {
                node.role = Role::Unknown;
            }
            nodes.push(node);
        }
        nodes.sort_by(|a, b| a.id.cmp(&b.id));
        let warnings = &self.replica.warnings;
        warnings.update("secrets", secret_replacement(&nodes));
        let commit = nodes.iter().map(|node| node.commit).max().unwrap_or(0);
        let earlier = std::mem::take(lagging);
        let timeout = self.replica.links.extended(PROGRESS_TIMEOUT);
        for node in &mut nodes {
            node.lag = commit.saturating_sub(node.applied);
            if node.healthy && node.mode != NodeMode::Solo && view.is_stalled(&node.id) {
                node.healthy = false;
                let progress = match earlier.get(&node.id) {
                    Some(progress) if !progress.is_passed_by(node) => *progress,
                    _ => Progress::of(node),
                };
                lagging.insert(node.id.clone(), progress);
                if progress.since.elapsed() >= timeout {
                    node.condition = Some(NodeCondition::NotReplicating);
                }
            }
        }
        let voters_up = nodes.iter().filter(|node| node.voter && node.healthy).count();
        let quorum = self.replica.state.get().has_quorum();
        let spare = |voters: usize| voters.saturating_sub(view.quorum_size()) as u32;
        // Also count the healthy voters, because the leader's figure may not reflect a recent
        // failure.
        let can_lose = if quorum { view.can_lose().min(spare(voters_up)) } else { 0 };
        let is_healthy = |node: &NodeStatus| {
            let Some(member) = view.members.iter().find(|it| it.name == node.id) else {
                return true;
            };
            let consensus = self.replica.consensus.get();
            let has_place = consensus.is_some_and(|it| it.place(member.raft_id) != Place::Pending);
            node.healthy && has_place && node.mode == NodeMode::Normal
        };
        let is_changing = !non_members::unlisted(&self.replica).is_empty()
            || non_members::has_dismissed_member(&self.replica);
        let healthy = quorum
            && !is_changing
            && can_lose == spare(view.voters().count())
            && nodes.iter().all(is_healthy);
        let config = &self.replica.config;
        ClusterStatus {
            cluster_name: config.cluster_name.clone(),
            cluster_uuid: self.replica.links.sender().cluster(),
            node: Some(config.id.clone()),
            term: view.term.0,
            leader_id: leader.map(|leader| leader.name.clone()),
            leader_address: leader.map(|leader| leader.http_addr.clone()),
            leader_since_ms: self.leader_since(leader.map(|leader| leader.raft_id), view.term),
            quorum,
            can_lose,
            healthy,
            warnings: [self.credentials.warnings(), self.replica.warnings.list()].concat(),
            obstacle: OBSTACLES
                .into_iter()
                .find_map(|(subject, kind)| Some(Obstacle { kind, text: warnings.get(subject)? })),
            refused: self.replica.refusal.is_set(),
            temporary: config.lifetime == stegcluster_config::Lifetime::Temporary,
            access: if config.settings.tokens.is_some() {
                AuthMode::Tokens
            } else {
                AuthMode::Open
            },
            open: config.settings.open && config.settings.tokens.is_none(),
            nodes,
            invited: non_members::invited(&self.replica),
            lost_data: self.replica.members.without_data().into_iter().map(|it| it.name).collect(),
            verdict: None,
        }
        .with_verdict()
    }

    fn leader_since(&self, leader: Option<RaftId>, term: Term) -> Option<u64> {
        let leader = leader?;
        let mut tenure = self.tenure.lock();
        let known = tenure.filter(|tenure| (tenure.leader, tenure.term) == (leader, term));
        let now =
            known.unwrap_or_else(|| LeaderTenure { leader, term, since_ms: clock::unix_ms() });
        *tenure = Some(now);
        Some(now.since_ms)
    }
}

/// Returns true if this node is a voter.
fn is_voter(view: &LeaderView) -> bool {
    view.me.and_then(|me| view.member(me)).is_some_and(|member| member.voter)
}

fn peer_status(
    name: NodeName,
    http_addr: &str,
    raft_addr: &str,
    peer: PeerStatus,
    link: Option<LinkStatus>,
    view: &LeaderView,
) -> NodeStatus {
    let age = peer.received_at.map(|at| at.elapsed());
    let timeout = links::extended(UNHEALTHY_AFTER, link);
    let in_time = peer.pending_since.is_none_or(|since| since.elapsed() < timeout);
    let mut node =
        peer.status.unwrap_or_else(|| NodeStatus::unknown(name.clone(), http_addr, raft_addr));
    (node.ip, node.http_port) = split_addr(http_addr);
    node.last_contact_ms = age.map(clock::millis);
    node.rtt_ms = peer.rtt.map(clock::millis);
    node.link = link;
    let is_gone =
        matches!(peer.last_error, Some(PeerError::Refused { .. } | PeerError::OtherNode { .. }));
    node.link_failure = peer.last_error.as_ref().map(PeerError::link_failure);
    node.sends_requests = peer.polled_us_at.is_some_and(|at| at.elapsed() < PEER_POLL_GAP_MAX);
    node.last_error = peer.last_error.map(|error| error.to_string());
    node.responds = !is_gone && !peer.dead && in_time && age.is_some();
    node.healthy &= node.responds;
    let member = view.members.iter().find(|member| member.name == name);
    node.voter = member.is_some_and(|member| member.voter);
    // Use the peer's self-reported Raft id only while the membership is unknown.
    let known = if view.members.is_empty() { node.raft_id } else { None };
    node.raft_id = member.map(|member| member.raft_id.0).or(known);
    let leads = member.is_some_and(|member| view.leader == Some(member.raft_id));
    if leads {
        node.role = Role::Leader;
    } else if !node.healthy {
        node.role = Role::Unknown;
    } else if node.role == Role::Leader && view.leader.is_some() && node.term <= view.term.0 {
        // The peer sent this status before the current leader was elected.
        node.role = Role::Follower;
    }
    node
}
