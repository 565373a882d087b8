//! Checks liveness: within a bounded time after the last fault, the cluster has one leader, and
//! every member has its place and can write.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_cluster::ledger::membership::IdStatus;
use stegcluster_cluster::raft::Consensus;
use stegcluster_cluster::state::NodeState;
use stegcluster_cluster::view::LeaderView;
use stegcluster_platform::{clock, sim};

use crate::cluster::Cluster;
use crate::host::NodeHandle;

/// Maximum time from the last fault to a healthy cluster. It allows for a wiped node's rejoin and
/// for TCP retransmission backoff.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// The beginning of the violation of liveness.
pub const NOT_HEALTHY: &str = "not healthy";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the agreed leader and term, if the cluster is healthy.
pub fn healthy_leader(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let is_changing = Arc::strong_count(&cluster.changes) > 1
        || cluster.hosts.iter().any(|host| !host.is_wanted() && !host.is_outside());
    let spare = (cluster.voters() as u32 - 1) / 2;
    let is_healthy = |running: NodeHandle| {
        let replica = running.replica;
        let view = replica.views.borrow();
        replica.state.get() == NodeState::Member { has_quorum: true }
            && view.is_committing()
            && view.can_lose() == spare
            && replica.consensus.get().is_some_and(|it| has_only_active_members(it, &view))
    };
    if is_changing || !cluster.members().filter_map(|host| host.running()).all(is_healthy) {
        return None;
    }
    agreed_leader(cluster)
}

fn has_only_active_members(consensus: &Consensus, view: &LeaderView) -> bool {
    let table = consensus.table();
    view.members.iter().all(|member| table.status(&member.name, member.raft_id) == IdStatus::Active)
}

/// Returns the agreed leader and term, if all expected members are running and are the only ones.
pub fn agreed_leader(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let mut agreed = None;
    for host in cluster.members() {
        let running = host.running()?;
        if running.stop.is_cancelled() || host.is_rolled_back() {
            return None;
        }
        let view = running.replica.views.borrow().clone();
        let leader = view.leader?;
        let me = view.me?;
        let is_listed = |name: &NodeName| view.members.iter().any(|member| member.name == *name);
        let complete = view.has_leader
            && cluster.members().all(|host| is_listed(&host.name))
            && view.members.len() == cluster.members().count()
            && view.voters().count() == cluster.voters()
            && view.member(me).is_some_and(|member| member.name == host.name);
        if !complete || *agreed.get_or_insert((leader, view.term)) != (leader, view.term) {
            return None;
        }
    }
    agreed
}

/// Waits until the cluster is healthy. Reports a violation and returns `None` on timeout.
pub async fn await_healthy(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let started = clock::now();
    loop {
        if let Some(agreed) = healthy_leader(cluster) {
            return Some(agreed);
        }
        if started.elapsed() > RECOVERY_TIMEOUT {
            let corruptions: Vec<_> =
                cluster.hosts.iter().filter_map(|host| host.corruption()).collect();
            cluster.checks.lock().report(corruptions);
            let inside = cluster.hosts.iter().filter(|host| host.is_wanted() || !host.is_outside());
            let views: Vec<_> = inside.map(describe).collect();
            let s = RECOVERY_TIMEOUT.as_secs();
            let message = format!("{NOT_HEALTHY} {s} s after the last fault: {}", views.join("; "));
            cluster.checks.violation(message);
            return None;
        }
        cluster.restart_exited();
        sim::advance(POLL_INTERVAL).await;
    }
}

fn describe(host: &Arc<crate::host::Host>) -> String {
    let Some(running) = host.running() else {
        return format!("{} is down", host.name);
    };
    let view = running.replica.views.borrow().clone();
    let members: Vec<_> = view
        .members
        .iter()
        .map(|m| format!("{}{}{}", m.name, m.raft_id, if m.voter { "" } else { " learner" }))
        .collect();
    format!(
        "{} (member {:?}) sees leader {:?} of term {}, members {}, {:?}",
        host.name,
        view.me.map(|me| me.0),
        view.leader.map(|leader| leader.0),
        view.term,
        members.join(" "),
        running.replica.state.get(),
    )
}
