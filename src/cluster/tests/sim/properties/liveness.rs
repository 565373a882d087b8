//! Checks liveness: within a bounded time after the last fault, the cluster has one leader, and
//! every member is a voter and can write.

use std::sync::Arc;
use std::time::Duration;

use stegcluster_api::ident::{RaftId, Term};
use stegcluster_host::{clock, sim};

use crate::cluster::Cluster;
use crate::host::NodeHandle;

/// Maximum time from the last fault to a healthy cluster. It allows for a wiped node's rejoin and
/// for TCP retransmission backoff.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the agreed leader and term, if the cluster is healthy and all journals are drained.
pub fn healthy_leader(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let is_solo = |running: NodeHandle| {
        running.replica.solo.is_on() || running.replica.journal.size().records > 0
    };
    let mut running = cluster.members().filter_map(|host| host.running());
    let leaving = Arc::strong_count(&cluster.removals) > 1
        || cluster.hosts.iter().any(|host| !host.is_wanted() && !host.is_outside());
    let spare = (cluster.members().count() as u32 - 1) / 2;
    let healthy = cluster.members().filter_map(|host| host.running()).all(|running| {
        let view = running.replica.views.borrow();
        view.is_committing() && view.can_lose() == spare
    });
    agreed_leader(cluster).filter(|_| healthy && !leaving && !running.any(is_solo))
}

/// Returns the agreed leader and term, if all expected members are running and are the only voters.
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
        let voters: Vec<_> = view.voters().map(|voter| voter.name.clone()).collect();
        let all = cluster.members().all(|host| voters.contains(&host.name));
        let complete = view.quorum
            && all
            && voters.len() == cluster.members().count()
            && view.member(me).is_some_and(|member| member.name == host.name && member.voter);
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
            let views: Vec<_> = cluster.members().map(describe).collect();
            let s = RECOVERY_TIMEOUT.as_secs();
            let message = format!("not healthy {s} s after the last fault: {}", views.join("; "));
            cluster.checks.violation(message);
            return None;
        }
        cluster.restart_exited();
        sim::advance(POLL_INTERVAL).await;
    }
}

fn describe(host: &Arc<crate::host::Host>) -> String {
    let Some(running) = host.running() else {
        return format!("{} is down, with {} journal records", host.name, host.journal_len());
    };
    let view = running.replica.views.borrow().clone();
    let members: Vec<_> = view
        .members
        .iter()
        .map(|m| format!("{}{}{}", m.name, m.raft_id, if m.voter { "" } else { " learner" }))
        .collect();
    format!(
        "{} (member {:?}) sees leader {:?} of term {}, quorum {}, members {}, solo {}, {} in the \
         journal",
        host.name,
        view.me.map(|me| me.0),
        view.leader.map(|leader| leader.0),
        view.term,
        view.quorum,
        members.join(" "),
        running.replica.solo.is_on(),
        running.replica.journal.size().records
    )
}
