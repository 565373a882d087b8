//! The properties that must hold in every run, with one file for each. Each property is told about
//! events and returns violations. A run fails if there is any violation.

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

use stegcluster::consensus::view::LeaderView;
use stegcluster::ident::{ClusterUuid, NodeName};
use stegcluster::record::Record;

pub use self::bootstrap::Formations;
pub use self::durability::Stable;
pub use self::leaders::Leaders;
pub use self::lease::Evidence;
pub use self::reads::{Reads, Wanted};
pub use self::records::{Records, Told};
pub use self::solo::Alone;
pub use self::terms::Terms;
pub use self::voters::Voters;
use crate::trace;

/// All properties, and the violations that they found.
#[derive(Default)]
pub struct Checks {
    inner: Mutex<Inner>,
}

#[derive(Default)]
pub struct Inner {
    pub alone: Alone,
    pub leaders: Leaders,
    pub formations: Formations,
    pub terms: Terms,
    pub evidence: Evidence,
    pub records: Records,
    pub reads: Reads,
    pub stable: Stable,
    pub voters: Voters,
    /// How often `tolerance` killed nodes.
    pub losses: u32,
    violations: Vec<String>,
}

impl Checks {
    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    /// Tells the properties that a node's view has changed.
    pub fn saw(&self, node: &NodeName, cluster: Option<ClusterUuid>, view: &Arc<LeaderView>) {
        let leader = view.leader.map_or(0, |leader| leader.0);
        trace::line(format_args!(
            "{node} sees leader {leader} of term {}, quorum {}, log {}, committed {}, applied {}",
            view.term, view.quorum, view.last_log, view.committed, view.applied
        ));
        let mut inner = self.lock();
        let inner = &mut *inner;
        let led = cluster.filter(|_| view.i_lead());
        let found = [
            led.and_then(|cluster| inner.voters.saw(cluster, view, &inner.stable)),
            inner.alone.saw(node, view),
            inner.leaders.saw(node, view),
            inner.terms.saw(node, view),
            cluster.and_then(|cluster| inner.formations.saw(node, cluster)),
            inner.evidence.weigh_votes(),
        ];
        inner.report(found.into_iter().flatten());
    }

    /// Tells the properties that a cut ended or a machine was turned on, so that messages may
    /// arrive again.
    pub fn everyone_may_be_heard(&self) {
        let mut inner = self.lock();
        let found = inner.alone.all_left();
        inner.report(found);
    }

    /// Reports a violation that the harness itself found.
    pub fn violation(&self, what: String) {
        self.lock().report([what]);
    }

    pub fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }
}

impl Inner {
    /// Tells the properties that all disks but one were lost. The remaining node is now the only
    /// member of the new `cluster`, and has the records in `holds`.
    pub fn only_one_is_left(&mut self, cluster: ClusterUuid, holds: &[Record]) {
        self.formations = Formations::recovered(cluster);
        self.leaders.forget();
        self.records.only_left(holds);
        self.reads.only_left(holds);
    }

    pub fn report(&mut self, found: impl IntoIterator<Item = String>) {
        for what in found {
            trace::line(format_args!("VIOLATION {what}"));
            self.violations.push(what);
        }
    }
}
