//! Checks that a healthy leader stays: without a fault that affects a majority, neither the leader
//! nor the term may change.

use stegcluster::consensus::view::LeaderView;
use stegcluster::ident::{NodeName, RaftId, Term};

/// The leader that must stay at present.
#[derive(Default)]
pub struct Terms {
    calm: Option<(RaftId, Term)>,
    /// How many calm periods began. Tests use this to see that the check was active.
    pub calm_times: u32,
}

impl Terms {
    /// Begins a calm period, in which this leader must stay.
    pub fn begin_calm(&mut self, leader: RaftId, term: Term) {
        self.calm = Some((leader, term));
        self.calm_times += 1;
    }

    pub fn is_calm(&self) -> bool {
        self.calm.is_some()
    }

    pub fn end_calm(&mut self) {
        self.calm = None;
    }

    pub fn saw(&mut self, node: &NodeName, view: &LeaderView) -> Option<String> {
        let (leader, term) = self.calm?;
        // A node that was unreachable may still report an earlier term.
        let changed =
            view.term > term || (view.term == term && view.leader.is_some_and(|l| l != leader));
        changed.then(|| {
            let now = view.leader.map_or("nobody".into(), |leader| leader.to_string());
            format!(
                "the healthy leader {leader} of term {term} was deposed: {node} sees {now} in term {}",
                view.term
            )
        })
    }
}
