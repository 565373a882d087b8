//! Records what this node sees of failovers, for [`Timeline`](stegcluster_api::failover::Timeline).
//! Begin with [`HistoryRecorder`].

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use stegcluster_api::failover::{Fact, MessageKind, NodeHistory, Observation, Side};
use stegcluster_api::ident::{NodeName, Term};

use crate::clock::{self, Instant, millis};

/// A failover takes about ten observations on each node.
const OBSERVATIONS_MAX: usize = 256;

/// The newest observations of this process. Recording never waits for I/O. Clones share their state.
#[derive(Debug, Clone)]
pub struct HistoryRecorder {
    node: NodeName,
    started: Instant,
    started_unix_ms: u64,
    observations: Arc<Mutex<VecDeque<Observation>>>,
}

impl HistoryRecorder {
    /// Starts the history of `node`.
    pub fn new(node: NodeName) -> Self {
        Self {
            node,
            started: clock::now(),
            started_unix_ms: clock::unix_ms(),
            observations: Arc::default(),
        }
    }

    /// Records that `fact` has just become true.
    pub fn record(&self, term: Term, fact: Fact) {
        self.record_at(clock::now(), term, fact);
    }

    /// Records that `fact` becomes true at the time `at`.
    pub fn record_at(&self, at: Instant, term: Term, fact: Fact) {
        let at_ms = millis(at.saturating_duration_since(self.started));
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

    /// Returns the observations of `first_term` and later terms.
    pub fn since(&self, first_term: Term) -> NodeHistory {
        let observations = self.observations.lock();
        NodeHistory {
            node: self.node.clone(),
            process: self.started_unix_ms,
            now_ms: millis(self.started.elapsed()),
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
        let now = clock::now();
        let fact = Fact::Message { kind, side, peer, is_granted, took_ms: millis(now - began) };
        recorder.record_at(now, term, fact);
    }
}
