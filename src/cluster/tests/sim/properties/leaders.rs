//! Checks that each term has at most one leader (Raft dissertation, section 3.2.1: election
//! safety).

use std::collections::BTreeMap;

use stegcluster_api::ident::{NodeName, RaftId, Term};
use stegcluster_cluster::view::LeaderView;

/// Tracks the observed leader of each term.
#[derive(Default)]
pub struct ElectionChecker {
    by_term: BTreeMap<Term, (RaftId, NodeName)>,
    /// Number of terms with a leader in earlier clusters.
    past_terms: usize,
}

impl ElectionChecker {
    pub fn observe(&mut self, node: &NodeName, view: &LeaderView) -> Option<String> {
        let leader = view.leader?;
        let (first, by) = self.by_term.entry(view.term).or_insert_with(|| (leader, node.clone()));
        if *first == leader {
            return None;
        }

        Some(format!(
            "two leaders of term {}: {first} as {by} saw it, {leader} as {node} sees it",
            view.term
        ))
    }

    /// Clears the history when `recover` starts a new cluster.
    pub fn reset(&mut self) {
        self.past_terms += self.by_term.len();
        self.by_term.clear();
    }

    /// Returns the number of terms that had a leader.
    pub fn elections(&self) -> usize {
        self.past_terms + self.by_term.len()
    }
}
