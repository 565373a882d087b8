//! Checks leader stability: the leader and term must not change unless a fault affects a majority.

use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_cluster::view::LeaderView;

/// Tracks the expected leader and term during a stable period.
#[derive(Default)]
pub struct StabilityChecker {
    expected: Option<(RaftId, Term)>,
    /// Number of stable periods, to verify that the check ran.
    pub stable_periods: u32,
}

impl StabilityChecker {
    /// Starts a stable period, during which the leader and term must not change.
    pub fn begin_stable(&mut self, leader: RaftId, term: Term) {
        self.expected = Some((leader, term));
        self.stable_periods += 1;
    }

    pub fn is_stable(&self) -> bool {
        self.expected.is_some()
    }

    pub fn end_stable(&mut self) {
        self.expected = None;
    }

    pub fn observe(&mut self, node: &NodeName, view: &LeaderView) -> Option<String> {
        let (leader, term) = self.expected?;
        // A node that was unreachable may still report an earlier term.
        let changed =
            view.term > term || (view.term == term && view.leader.is_some_and(|l| l != leader));
        if !changed {
            return None;
        }
        let now = view.leader.map_or("nobody".into(), |leader| leader.to_string());
        Some(format!(
            "healthy leader {leader} of term {term} was deposed: {node} sees {now} in term {}",
            view.term
        ))
    }
}
