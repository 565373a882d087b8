//! Checks that the cluster recovers within a limit of simulated time after the last fault: it has
//! one leader, every member is a voter, and every member can write.

use std::sync::Arc;
use std::time::Duration;

use stegcluster::clock;
use stegcluster::ident::{RaftId, Term};
use stegcluster::sim;

use crate::cluster::Cluster;
use crate::host::Running;

/// The longest time from the end of the last fault to a healthy cluster. Most of it is for a node
/// with an empty disk, and for late resends by the kernel.
pub const BOUND: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(20);

/// Returns the leader and term that all nodes agree on, if the cluster is healthy and all records
/// that were acknowledged alone have reached the ledger.
pub fn whole(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let alone =
        |running: Running| running.core.solo.is_on() || running.core.journal.size().records > 0;
    let mut running = cluster.members().filter_map(|host| host.running());
    let leaving = Arc::strong_count(&cluster.removals) > 1
        || cluster.hosts.iter().any(|host| !host.is_wanted() && !host.is_out());
    let spare = (cluster.members().count() as u32 - 1) / 2;
    let healthy = cluster.members().filter_map(|host| host.running()).all(|running| {
        let view = running.core.views.borrow();
        view.commits() && view.can_lose() == spare
    });
    led(cluster).filter(|_| healthy && !leaving && !running.any(alone))
}

/// Returns the leader and term that all nodes agree on, if exactly the members are voters and all
/// run.
pub fn led(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let mut agreed = None;
    for host in cluster.members() {
        let running = host.running()?;
        if running.stop.is_cancelled() || host.is_rolled_back() {
            return None;
        }
        let view = running.core.views.borrow().clone();
        let (leader, me) = (view.leader?, view.me?);
        let voters: Vec<_> = view.voters().map(|voter| voter.name.clone()).collect();
        let all = cluster.members().all(|host| voters.contains(&host.name));
        let whole = view.quorum
            && all
            && voters.len() == cluster.members().count()
            && view.member(me).is_some_and(|member| member.name == host.name && member.voter);
        if !whole || *agreed.get_or_insert((leader, view.term)) != (leader, view.term) {
            return None;
        }
    }
    agreed
}

/// Waits until the cluster is healthy. Reports a violation and returns `None` if this takes too
/// long.
pub async fn await_whole(cluster: &Cluster) -> Option<(RaftId, Term)> {
    let began = clock::now();
    loop {
        if let Some(agreed) = whole(cluster) {
            return Some(agreed);
        }
        if began.elapsed() > BOUND {
            let views: Vec<_> = cluster.members().map(describe).collect();
            let s = BOUND.as_secs();
            let what = format!("not whole {s} s after the last fault: {}", views.join("; "));
            cluster.checks.violation(what);
            return None;
        }
        cluster.restart_ended();
        sim::pass(LOOK).await;
    }
}

fn describe(host: &Arc<crate::host::Host>) -> String {
    let Some(running) = host.running() else {
        return format!("{} does not run, with {} in its journal", host.name, host.journal());
    };
    let view = running.core.views.borrow().clone();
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
        running.core.solo.is_on(),
        running.core.journal.size().records
    )
}
