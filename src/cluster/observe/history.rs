//! Records what this node sees of failovers, for [`Timeline`](stegcluster_api::failover::Timeline).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::failover::{
    Fact, MessageKind, NodeHistory, OBSERVATIONS_MAX, Observation, Side,
};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_platform::clock::{self, Instant, millis};

/// The newest observations of this process. Recording never waits for I/O. Clones share their
/// state.
#[derive(Debug, Clone)]
pub struct HistoryRecorder {
    node: NodeName,
    /// On the clock of [`clock::steady`].
    started: Duration,
    started_unix_ms: u64,
    observations: Arc<Mutex<VecDeque<Observation>>>,
}

impl HistoryRecorder {
    /// Starts the history of `node`.
    pub fn new(node: NodeName) -> Self {
        Self {
            node,
            started: clock::steady(),
            started_unix_ms: clock::unix_ms(),
            observations: Arc::default(),
        }
    }

    /// Records that `fact` has just become true.
    pub fn record(&self, term: Term, fact: Fact) {
        self.record_in(Duration::ZERO, term, fact);
    }

    /// Records that `fact` becomes true after `delay`.
    pub fn record_in(&self, delay: Duration, term: Term, fact: Fact) {
        let at_ms = self.now_ms() + millis(delay);
        let mut observations = self.observations.lock();
        if observations.len() == OBSERVATIONS_MAX {
            observations.pop_front();
        }
        observations.push_back(Observation { at_ms, term: term.0, fact });
    }

    /// Notes that this node sends a request to `peer` now, or has just received one.
    pub fn begin(&self, kind: MessageKind, side: Side, peer: &NodeName, term: Term) -> OpenMessage {
        OpenMessage {
            recorder: self.clone(),
            kind,
            side,
            peer: peer.clone(),
            term,
            began: clock::now(),
        }
    }

    fn now_ms(&self) -> f64 {
        millis(clock::steady().saturating_sub(self.started))
    }

    /// Returns the observations of `first_term` and later terms.
    pub fn since(&self, first_term: Term) -> NodeHistory {
        let observations = self.observations.lock();
        NodeHistory {
            node: self.node.clone(),
            process: self.started_unix_ms,
            now_ms: self.now_ms(),
            observations: observations
                .iter()
                .filter(|it| it.term >= first_term.0)
                .cloned()
                .collect(),
        }
    }
}

/// A request without a response so far. If it is dropped, nothing is recorded.
#[derive(Debug)]
#[must_use]
pub struct OpenMessage {
    recorder: HistoryRecorder,
    kind: MessageKind,
    side: Side,
    peer: NodeName,
    term: Term,
    began: Instant,
}

impl OpenMessage {
    /// Records the request, whose response has just arrived or is about to leave.
    pub fn finish(self, is_granted: bool) {
        let Self { recorder, kind, side, peer, term, began } = self;
        let fact = Fact::Message { kind, side, peer, is_granted, took_ms: millis(began.elapsed()) };
        recorder.record(term, fact);
    }
}
