//! The cluster's status as this node sees it. The node asks the other nodes for their state: a few
//! times a second while somebody reads the status, and once a second otherwise. Begin with
//! [`StatusParts::publish`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;

use super::Replica;
use super::security::Trusted;
use super::usage::update_usage;
use crate::api::cluster::{Access, ClusterStatus, Condition, Mode, NodeStatus, Role, split_addr};
use crate::clock;
use crate::consensus::detector::Opinion;
use crate::consensus::peer::PeerError;
use crate::consensus::peer::link::Lane;
use crate::consensus::peer::routes::{Admit, Routes};
use crate::consensus::raft::Consensus;
use crate::consensus::view::LeaderView;
use crate::http::PauseGate;
use crate::ident::{NodeName, RaftId, Term};
use crate::observe::activity::Recent;
use crate::observe::events::Change;
use crate::service::RequestStats;

const STATUS: &str = "/node/status";
/// The route for a node's final status before it ends.
const LAST_STATUS: &str = "/node/last-status";
/// How long sending the final status may take. Short, because clients wait for another node to take
/// over.
const TOLD_MAX: Duration = Duration::from_millis(50);
/// After somebody has read the status, the other nodes are asked often for this long.
const READ_WITHIN: Duration = Duration::from_secs(3);
/// How often each node is asked. The longer interval applies while nobody reads the status, all
/// nodes answer, and there is a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL_CALM: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_millis(300);
/// A node that leaves a request unanswered for this long is shown as unhealthy.
const HEALTHY_WITHIN: Duration = Duration::from_millis(500);
/// How long an unresponsive node is asked often. After that it may be gone for good.
const TROUBLED_FOR: Duration = Duration::from_secs(2);
/// How often CPU and memory use are measured. The longer interval applies while nobody reads the
/// status.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);
const USAGE_INTERVAL_CALM: Duration = Duration::from_secs(5);

/// The latest news about another node.
#[derive(Debug, Clone, Default)]
struct Heard {
    status: Option<NodeStatus>,
    at: Option<clock::Instant>,
    /// When the oldest request without an answer was sent.
    waiting: Option<clock::Instant>,
    refused: bool,
    /// Round-trip time of the last answered request.
    rtt: Option<Duration>,
    /// Why the last request failed.
    trouble: Option<String>,
    /// This node's detector declared the node dead, and it has not answered since.
    dead: bool,
}

/// The current leader, and since when this node knows it.
#[derive(Debug, Clone, Copy)]
struct Led {
    leader: RaftId,
    term: Term,
    /// Milliseconds since the Unix epoch.
    since_ms: u64,
}

/// The sources of the status. Clones share their state.
#[derive(Clone)]
pub struct StatusParts {
    core: Replica,
    stats: RequestStats,
    pause: PauseGate,
    trusted: Trusted,
    /// Notes when somebody reads the status.
    readers: Recent,
    started: clock::Instant,
    led: Arc<Mutex<Option<Led>>>,
    /// The last status of each other node.
    heard: Arc<Mutex<BTreeMap<NodeName, Heard>>>,
    published: watch::Sender<Arc<ClusterStatus>>,
}

impl StatusParts {
    pub fn new(core: Replica, stats: RequestStats, pause: PauseGate, trusted: Trusted) -> Self {
        let parts = Self {
            core,
            stats,
            pause,
            trusted,
            readers: Recent::new(READ_WITHIN),
            started: clock::now(),
            led: Arc::default(),
            heard: Arc::default(),
            published: watch::Sender::default(),
        };
        let own = parts.own();
        parts.published.send_replace(Arc::new(parts.cluster(own, &BTreeMap::new())));
        parts
    }

    /// Returns a channel with the newest status, and a [`Recent`] that must be told whenever
    /// somebody reads it.
    pub fn for_readers(&self) -> (watch::Receiver<Arc<ClusterStatus>>, Recent) {
        (self.published.subscribe(), self.readers.clone())
    }

    /// Adds the routes on which other nodes ask for this node's status, and send their own final
    /// status.
    pub fn mount(&self, routes: &mut Routes) {
        let parts = self.clone();
        routes.json(STATUS, Admit::Newcomers, move |_, (): ()| {
            let own = parts.own();
            async move { Ok(own) }
        });
        let parts = self.clone();
        routes.json(LAST_STATUS, Admit::Members, move |envelope, last: NodeStatus| {
            parts.heard().entry(envelope.from).or_default().status = Some(last);
            async { Ok(()) }
        });
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<NodeName, Heard>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the final status to the other nodes. They would otherwise not learn why this node
    /// ends, since they ask only now and then.
    pub async fn tell_last(&self) {
        let own = self.own();
        let telling = self.others().into_values().map(|(_, addr)| {
            let link = self.core.links.to(addr, Lane::Service);
            let own = &own;
            async move { link.call::<_, ()>(LAST_STATUS, own, TOLD_MAX).await }
        });
        // Ignore errors: a node that misses the message still notices that this one is gone.
        futures_util::future::join_all(telling).await;
    }

    /// Publishes a new status after each answer of another node, and whenever the leader, the
    /// detector's verdict, solo mode or this node's condition changes. Runs until the node stops.
    pub async fn publish(self) {
        let (answered, answers) = watch::channel(());
        // Run these independently, so that waiting for a silent node does not delay news about a
        // new leader.
        tokio::select! {
            () = self.keep_asking(&answered) => {}
            () = self.keep_reading_usage() => {}
            () = self.publish_news(answers) => {}
        }
    }

    async fn keep_reading_usage(&self) {
        let mut begins = self.readers.beginnings();
        loop {
            let metrics = Arc::clone(&self.core.metrics);
            self.core.rt.blocking(move || update_usage(&metrics)).await;
            let read = clock::now();
            if !self.readers.is() {
                // Ignore the result: a timeout is normal, and `self` keeps the channel open.
                let _ = tokio::time::timeout(USAGE_INTERVAL_CALM, begins.changed()).await;
            }
            tokio::time::sleep_until(read + USAGE_INTERVAL).await;
        }
    }

    /// Asks all other nodes at regular intervals. It also asks at once when the leader changes or
    /// when somebody begins to read the status, because the last answers are old then. It asks all
    /// nodes in parallel, so a silent node does not delay the others.
    async fn keep_asking(&self, answered: &watch::Sender<()>) {
        let mut begins = self.readers.beginnings();
        let mut asked_at = clock::now();
        let mut due_at = asked_at;
        let mut views = self.core.views.subscribe();
        let mut led = None;
        let mut asking = FuturesUnordered::new();
        let mut asked = BTreeSet::new();
        loop {
            let due = tokio::select! {
                () = tokio::time::sleep_until(due_at) => true,
                begun = begins.changed() => begun.is_ok(),
                changed = views.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let view = views.borrow_and_update();
                    led.replace((view.leader, view.term)) != led
                }
                Some(name) = asking.next() => {
                    asked.remove(&name);
                    answered.send_replace(());
                    due_at = asked_at + self.poll_interval();
                    false
                }
            };
            if due {
                let others = self.others();
                let names = others.iter().map(|(name, (_, addr))| (addr.clone(), name.clone()));
                self.core.links.traffic().set_names(names.collect());
                for (name, (_, addr)) in others {
                    if asked.insert(name.clone()) {
                        asking.push(self.ask(name, addr));
                    }
                }
                asked_at = clock::now();
                due_at = asked_at + self.poll_interval();
            }
        }
    }

    fn poll_interval(&self) -> Duration {
        let heard = self.heard();
        let troubled = |of: &Heard| of.waiting.is_some_and(|since| since.elapsed() < TROUBLED_FOR);
        let well = self.core.views.borrow().leader.is_some() && !heard.values().any(troubled);
        if well && !self.readers.is() { POLL_INTERVAL_CALM } else { POLL_INTERVAL }
    }

    async fn publish_news(&self, mut answers: watch::Receiver<()>) {
        let mut views = self.core.views.subscribe();
        let mut verdicts = self.core.verdict.changes();
        let mut solo = self.core.solo.changes();
        let mut conditions = self.core.health.subscribe();
        let mut healthy: BTreeMap<NodeName, bool> = BTreeMap::new();
        loop {
            let changed = tokio::select! {
                answered = answers.changed() => answered,
                changed = views.changed() => changed,
                changed = verdicts.changed() => changed,
                changed = solo.changed() => changed,
                changed = conditions.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            self.note_dead();
            self.update_warnings();
            let known = self.heard().clone();
            let status = self.cluster(self.own(), &known);
            healthy.retain(|name, _| {
                let known = status.nodes.iter().any(|node| node.id == *name);
                if !known {
                    // This fails only if there is no such metric.
                    let _ = self.core.metrics.peer_healthy.remove_label_values(&[name.as_str()]);
                }
                known
            });
            let metrics = &self.core.metrics;
            metrics.cluster_healthy.set(i64::from(status.healthy));
            metrics.cluster_quorum.set(i64::from(status.quorum));
            metrics.cluster_can_lose.set(i64::from(status.can_lose));
            for node in &status.nodes {
                let gauge = metrics.peer_healthy.with_label_values(&[node.id.as_str()]);
                gauge.set(i64::from(node.healthy));
                if healthy.insert(node.id.clone(), node.healthy) == Some(!node.healthy) {
                    self.report_health(node);
                }
            }
            self.published.send_replace(Arc::new(status));
        }
    }

    fn update_warnings(&self) {
        let Some(consensus) = self.core.late.get() else { return };
        if let Some(leader) = consensus.diverged_from() {
            let warning = format!(
                "the ledgers have diverged: this node has acknowledged records that {leader} \
                 lacks. Keep its data directory, and see \"Diverged ledgers\" in RUNBOOK.md"
            );
            self.core.warnings.set("diverged", warning);
        }
        let peers = consensus.mtu_black_holes();
        if peers.is_empty() {
            return self.core.warnings.clear("mtu");
        }
        let peers = peers.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        let warning =
            format!("large messages to {peers} are lost, small ones arrive: check the MTU");
        self.core.warnings.set("mtu", warning);
    }

    /// Reports a change of a node's health to the log and the events.
    fn report_health(&self, node: &NodeStatus) {
        let peer = &node.id;
        match node.condition.filter(|condition| *condition != Condition::Well) {
            Some(Condition::NotReplicating) if *peer == self.core.config.id => {
                tracing::warn!("the leader reports that this node does not replicate");
            }
            // The disk watch and the admin requests log this node's other problems.
            _ if *peer == self.core.config.id => {}
            _ if node.healthy => tracing::info!(%peer, "the node is healthy"),
            _ if !node.responds => tracing::warn!(%peer, "the node does not answer"),
            Some(cause) => tracing::warn!(%peer, %cause, "the node is unhealthy"),
            None => tracing::warn!(%peer, cause = %node.mode, "the node is unhealthy"),
        }
        self.core.tell(Change::HealthChanged { node: peer.clone(), healthy: node.healthy });
    }

    /// Marks the leader as dead if the detector says so: this is newer than the leader's last
    /// answer.
    fn note_dead(&self) {
        let Some(leader) = self.core.verdict.condemned() else { return };
        let name = self.core.views.borrow().member(leader).map(|member| member.name.clone());
        if let Some(name) = name {
            let mut heard = self.heard();
            heard.entry(name).or_default().dead = true;
        }
    }

    /// Returns the names and the HTTP and Raft addresses of all other nodes: members, and
    /// configured nodes that are not members yet.
    fn others(&self) -> BTreeMap<NodeName, (String, String)> {
        let (config, view) = (&self.core.config, self.core.views.borrow());
        let members = view.members.iter().map(|it| (&it.name, &it.http_addr, &it.raft_addr));
        // A member's addresses replace the configured ones.
        let others = config.nodes().chain(members).filter(|(name, ..)| **name != config.id);
        others.map(|(name, http, raft)| (name.clone(), (http.clone(), raft.clone()))).collect()
    }

    /// Asks one node for its status, stores the answer, and returns the node's name.
    async fn ask(&self, name: NodeName, addr: String) -> NodeName {
        let link = self.core.links.to(addr, Lane::Service);
        let asked = clock::now();
        self.heard().entry(name.clone()).or_default().waiting.get_or_insert(asked);
        let answer = link.call::<_, NodeStatus>(STATUS, &(), ANSWER_MAX).await;
        let rtt = Some(asked.elapsed());
        let mut heard = self.heard();
        let entry = heard.entry(name.clone()).or_default();
        entry.refused = matches!(answer, Err(PeerError::Refused { .. }));
        match answer {
            Ok(status) if status.id != name => {
                entry.refused = true;
                entry.trouble = Some(format!("{} now belongs to {}", link.addr(), status.id));
            }
            Ok(status) => {
                let at = Some(clock::now());
                let status = Some(status);
                *entry = Heard { status, at, rtt, ..Heard::default() };
            }
            Err(error) => entry.trouble = Some(error.to_string()),
        }
        name
    }

    fn mode(&self, consensus: Option<&Consensus>, view: &LeaderView) -> Mode {
        if self.pause.is_shut() {
            return Mode::Faulted;
        }
        // Report solo mode even if an injected network fault caused it, because clients need to
        // know.
        if self.core.solo.is_on() {
            return Mode::Solo;
        }
        if self.core.links.gate().is_shut() {
            return Mode::Faulted;
        }
        let voter = votes(view);
        match consensus {
            None => Mode::Forming,
            Some(_) if voter => Mode::Normal,
            Some(_) => Mode::Joining,
        }
    }

    /// Returns this node's own status.
    fn own(&self) -> NodeStatus {
        let view = Arc::clone(&self.core.views.borrow());
        let consensus = self.core.late.get();
        let config = &self.core.config;
        let mut own =
            NodeStatus::unknown(config.id.clone(), &config.advertise, &config.raft_advertise);
        own.mode = self.mode(consensus, &view);
        let condition = self.core.health.condition();
        let disk_well = matches!(condition, Condition::Well | Condition::NoQuorum);
        own.healthy = own.mode != Mode::Faulted && disk_well;
        own.responds = true;
        own.condition = Some(condition);
        if let Some(consensus) = consensus {
            (own.role, own.quorum_ack_ms) = consensus.role();
            own.write_age_ms =
                consensus.writing_since().map(|since| clock::millis(since.elapsed()));
            own.handing_over = consensus.is_handing_over();
            if !self.has_quorum(&view) {
                own.denied = consensus.denials();
            }
            let head = consensus.head();
            (own.records, own.ledger_head) = (head.records, Some(head.hash));
        }
        own.last_log = view.last_log;
        own.raft_id = view.me.map(|me| me.0);
        own.voter = own.mode == Mode::Normal || (own.mode == Mode::Solo && votes(&view));
        own.term = view.term.0;
        own.leader = view.leader_member().map(|leader| leader.name.clone());
        if own.mode == Mode::Solo {
            // A solo node leads its clients, unless it waits with others for the first bootstrap.
            let responds = |peer: &Heard| peer.at.is_some() && peer.trouble.is_none();
            let waits = consensus.is_none() && self.heard().values().any(responds);
            own.role = if waits { Role::Unknown } else { Role::Leader };
            own.leader = None;
        }
        own.journal = self.core.journal.size().records;
        own.commit = view.committed;
        own.applied = view.applied;
        own.last_contact_ms = Some(0.0);
        own.fsync_p99_ms = quantile_ms(&self.core.metrics.raft_fsync_seconds, 0.99);
        own.detector = Some(self.core.verdict.opinion().into());
        let usage = |resource| self.core.metrics.process_percent.with_label_values(&[resource]);
        (own.cpu_pct, own.mem_pct) = (usage("cpu").get(), usage("memory").get());
        own.qps_1m = self.stats.qps_1m();
        own.p95_ms = self.stats.p95_ms();
        own.uptime_s = self.started.elapsed().as_secs_f64();
        own.version = env!("CARGO_PKG_VERSION").to_owned();
        own
    }

    /// Builds the status of all nodes. This node's view of the log says who leads and who votes.
    fn cluster(&self, own: NodeStatus, heard: &BTreeMap<NodeName, Heard>) -> ClusterStatus {
        let view = Arc::clone(&self.core.views.borrow());
        // A node that serves alone cannot use a leader, even if it still hears one.
        let leader = view.leader_member().filter(|_| own.mode != Mode::Solo);
        let mut nodes = vec![own];
        for (name, (http_addr, raft_addr)) in self.others() {
            let heard = heard.get(&name).cloned().unwrap_or_default();
            nodes.push(other(name, &http_addr, &raft_addr, heard, &view));
        }
        nodes.sort_by(|a, b| a.id.cmp(&b.id));
        let commit = nodes.iter().map(|node| node.commit).max().unwrap_or(0);
        for node in &mut nodes {
            node.lag = commit.saturating_sub(node.applied);
            if node.healthy && node.mode != Mode::Solo && view.is_stalled(&node.id) {
                (node.healthy, node.condition) = (false, Some(Condition::NotReplicating));
            }
        }
        let voters_up = nodes.iter().filter(|node| node.voter && node.healthy).count();
        let quorum = self.has_quorum(&view);
        let spare = |voters: usize| voters.saturating_sub(view.quorum_size()) as u32;
        // This node may notice a failure before the leader reports it.
        let can_lose = if quorum { view.can_lose().min(spare(voters_up)) } else { 0 };
        let is_healthy = |node: &NodeStatus| node.healthy && node.voter && node.mode != Mode::Solo;
        let healthy =
            quorum && can_lose == spare(view.voters().count()) && nodes.iter().all(is_healthy);
        let advertised = view.i_lead().then_some(&self.core.config.advertise);
        ClusterStatus {
            cluster_name: self.core.config.cluster_name.clone(),
            cluster_uuid: self.core.links.sender().cluster(),
            node: Some(self.core.config.id.clone()),
            term: view.term.0,
            leader_id: leader.map(|leader| leader.name.clone()),
            leader_address: leader.map(|leader| advertised.unwrap_or(&leader.http_addr).clone()),
            leader_since_ms: self.led_since(leader.map(|leader| leader.raft_id), view.term),
            quorum,
            can_lose,
            healthy,
            warnings: [self.trusted.warnings(), self.core.warnings.list()].concat(),
            access: if self.core.config.tokens.is_some() { Access::Tokens } else { Access::Open },
            nodes,
        }
    }

    fn led_since(&self, leader: Option<RaftId>, term: Term) -> Option<u64> {
        let leader = leader?;
        let mut led = self.led.lock().unwrap_or_else(PoisonError::into_inner);
        let known = led.filter(|led| (led.leader, led.term) == (leader, term));
        let now = known.unwrap_or_else(|| Led { leader, term, since_ms: clock::unix_ms() });
        *led = Some(now);
        Some(now.since_ms)
    }

    fn has_quorum(&self, view: &LeaderView) -> bool {
        if self.core.links.gate().is_shut() || self.core.solo.is_on() || !view.commits() {
            return false;
        }
        let lease_ms = self.core.config.timings.election_timeout_max_ms as f64;
        match self.core.late.get() {
            Some(_) if view.i_lead() && self.core.health.condition() == Condition::StuckDisk => {
                false
            }
            Some(consensus) if view.i_lead() => {
                let acked = consensus.role().1.is_some_and(|ms| ms < lease_ms);
                view.voters().count() <= 1 || acked
            }
            Some(_) => {
                let dead = matches!(self.core.verdict.opinion(), Opinion::Dead(_));
                let recent =
                    self.core.contact.age().is_some_and(|age| clock::millis(age) < lease_ms);
                view.leader.is_some() && !dead && recent
            }
            None => false,
        }
    }
}

/// Returns true if this node is a voter.
fn votes(view: &LeaderView) -> bool {
    view.me.and_then(|me| view.member(me)).is_some_and(|member| member.voter)
}

fn other(
    name: NodeName,
    http_addr: &str,
    raft_addr: &str,
    heard: Heard,
    view: &LeaderView,
) -> NodeStatus {
    let age = heard.at.map(|at| at.elapsed());
    let answers = heard.waiting.is_none_or(|since| since.elapsed() < HEALTHY_WITHIN);
    let mut node =
        heard.status.unwrap_or_else(|| NodeStatus::unknown(name.clone(), http_addr, raft_addr));
    (node.ip, node.http_port) = split_addr(http_addr);
    node.last_contact_ms = age.map(clock::millis);
    node.rtt_ms = heard.rtt.map(clock::millis);
    node.trouble = heard.trouble;
    node.responds = !heard.refused && !heard.dead && answers && age.is_some();
    node.healthy &= node.responds;
    let member = view.members.iter().find(|member| member.name == name);
    node.voter = member.is_some_and(|member| member.voter);
    // Before this node knows any members, use the id that the other node reported. Later, a node
    // that is not a member has none.
    let known = view.members.is_empty().then_some(node.raft_id).flatten();
    node.raft_id = member.map(|member| member.raft_id.0).or(known);
    let leads = member.is_some_and(|member| view.leader == Some(member.raft_id));
    if leads {
        node.role = Role::Leader;
    } else if !node.healthy {
        node.role = Role::Unknown;
    } else if node.role == Role::Leader && view.leader.is_some() && node.term <= view.term.0 {
        // The node answered before the new leader took over.
        node.role = Role::Follower;
    }
    node
}

/// Returns the quantile in milliseconds, rounded up to the bound of its bucket. `None` if there are
/// no samples, or if the quantile is above the last bound.
fn quantile_ms(histogram: &prometheus::Histogram, quantile: f64) -> Option<f64> {
    use prometheus::core::Metric;
    let metric = histogram.metric();
    let histogram = metric.get_histogram();
    let rank = histogram.get_sample_count() as f64 * quantile;
    if histogram.get_sample_count() == 0 {
        return None;
    }
    let bucket =
        histogram.get_bucket().iter().find(|bucket| bucket.cumulative_count() as f64 >= rank);
    bucket.map(|bucket| bucket.upper_bound() * 1e3)
}

#[cfg(test)]
#[cfg(not(sim))]
mod tests {
    use super::super::replica::tests::newcomer;
    use super::*;
    use crate::consensus::view::Member;

    #[tokio::test]
    async fn removed_node_leaves_the_metrics() {
        let folder = tempfile::tempdir().unwrap();
        let core = newcomer(folder.path(), "127.0.0.1:1".to_owned());
        let (views, metrics) = (core.views.clone(), Arc::clone(&core.metrics));
        let status =
            StatusParts::new(core, Default::default(), Default::default(), Trusted::default());
        let (_answered, answers) = watch::channel(());
        let mut publishing = Box::pin(status.publish_news(answers));
        assert!(futures_util::poll!(&mut publishing).is_pending());
        let joined = Member {
            raft_id: RaftId(9),
            name: "n9".parse().unwrap(),
            http_addr: "127.0.0.1:2".to_owned(),
            raft_addr: "127.0.0.1:3".to_owned(),
            voter: true,
        };
        for (members, shown) in [(vec![joined], true), (vec![], false)] {
            views.send_replace(Arc::new(LeaderView { members, ..LeaderView::default() }));
            assert!(futures_util::poll!(&mut publishing).is_pending());
            assert_eq!(metrics.render().contains("peer_healthy{peer=\"n9\"}"), shown);
        }
    }
}
