//! The properties that must hold in every run, one per file. Each checker observes events and
//! returns violations. Any violation fails the run.

mod bootstrap;
mod durability;
mod leaders;
mod lease;
pub mod liveness;
mod reads;
mod records;
mod solo;
mod terms;
pub mod tolerance;
mod voters;

use std::sync::{Arc, Mutex, MutexGuard};

use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_api::record::Record;
use stegcluster_cluster::view::LeaderView;

pub use self::bootstrap::BootstrapChecker;
pub use self::durability::DurabilityChecker;
pub use self::leaders::ElectionChecker;
pub use self::lease::LeaseChecker;
pub use self::reads::{ReadChecker, ReadSet};
pub use self::records::{PutOutcome, RecordChecker};
pub use self::solo::SoloChecker;
pub use self::terms::StabilityChecker;
pub use self::voters::VoterChecker;
use crate::trace;

/// All property checkers and their violations, behind a mutex.
#[derive(Default)]
pub struct Checks {
    inner: Mutex<Checkers>,
}

#[derive(Default)]
pub struct Checkers {
    pub solo: SoloChecker,
    pub leaders: ElectionChecker,
    pub bootstrap: BootstrapChecker,
    pub terms: StabilityChecker,
    pub lease: LeaseChecker,
    pub records: RecordChecker,
    pub reads: ReadChecker,
    pub durability: DurabilityChecker,
    pub voters: VoterChecker,
    /// How often `tolerance` killed nodes.
    pub losses: u32,
    /// Number of partitions during which a vote moved.
    pub moved_votes: u32,
    /// The cluster that `recover` has replaced. A survivor may still run in it.
    pub lost_cluster: Option<ClusterUuid>,
    violations: Vec<String>,
}

impl Checks {
    pub fn lock(&self) -> MutexGuard<'_, Checkers> {
        self.inner.lock().unwrap()
    }

    /// Passes a node's new view to the checkers.
    pub fn observe(&self, node: &NodeName, cluster: Option<ClusterUuid>, view: &Arc<LeaderView>) {
        let leader = view.leader.map_or(0, |leader| leader.0);
        trace::line(format_args!(
            "{node} sees leader {leader} of term {}, has leader {}, log {}, committed {}, applied {}",
            view.term, view.has_leader, view.last_log, view.committed, view.applied
        ));
        let mut inner = self.lock();
        let inner = &mut *inner;
        if cluster.is_some() && cluster == inner.lost_cluster {
            return;
        }
        let led = if view.is_leader() { cluster } else { None };
        let violations = [
            led.and_then(|cluster| inner.voters.observe(cluster, view, &inner.durability)),
            inner.solo.observe(node, view),
            inner.leaders.observe(node, view),
            inner.terms.observe(node, view),
            cluster.and_then(|cluster| inner.bootstrap.observe(node, cluster)),
            inner.lease.check_votes(),
        ];
        inner.report(violations.into_iter().flatten());
    }

    /// Called when a partition heals or a host is powered on.
    pub fn on_reconnect(&self) {
        let mut inner = self.lock();
        let violations = inner.solo.finish();
        inner.report(violations);
    }

    /// Reports a violation that the harness itself found.
    pub fn violation(&self, message: String) {
        self.lock().report([message]);
    }

    pub fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }
}

impl Checkers {
    /// Resets the checkers after `recover`. The new `cluster` has one member, with only `records`.
    pub fn on_recover(&mut self, cluster: ClusterUuid, records: &[Record]) {
        self.bootstrap = BootstrapChecker::recovered(cluster);
        self.leaders.reset();
        self.records.retain(records);
        self.reads.retain(records);
    }

    pub fn report(&mut self, violations: impl IntoIterator<Item = String>) {
        for message in violations {
            trace::line(format_args!("VIOLATION {message}"));
            self.violations.push(message);
        }
    }
}
