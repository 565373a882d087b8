//! Broadcasts cluster events, such as leader changes, to subscribers. See [`EventBus`].

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{NodeName, Term};
use stegcluster_api::limits::{EVENTS_HISTORY_MAX, EVENTS_MAX};
use stegcluster_platform::clock;
use tokio::sync::broadcast::{self, Receiver};
use utoipa::ToSchema;

/// A change in the cluster or on one node. `/cluster/events` shows the variant's name as `kind`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EventKind {
    LeaderChanged {
        #[schema(required)]
        leader: Option<NodeName>,
    },
    HealthChanged {
        node: NodeName,
        healthy: bool,
    },
    MembershipChanged {
        voters: Vec<NodeName>,
        learners: Vec<NodeName>,
    },
    Suspected {
        leader: NodeName,
        cause: String,
        attempt: u32,
    },
    Campaigning {
        node: NodeName,
    },
    /// A node granted or denied its vote in the event's term.
    Voted {
        /// The voter.
        node: NodeName,
        candidate: NodeName,
        granted: bool,
    },
    /// The node is no longer the leader.
    SteppedDown {
        node: NodeName,
    },
    Formed {
        members: Vec<NodeName>,
    },
    Joined {
        node: NodeName,
    },
    /// The node is no longer a member.
    Removed {
        node: NodeName,
    },
    /// The leader transferred leadership to `to`.
    Transferred {
        node: NodeName,
        to: NodeName,
        cause: String,
    },
    /// The node's disk or quorum condition changed.
    ConditionChanged {
        node: NodeName,
        condition: String,
    },
    /// The node had no quorum for too long and switched to solo mode.
    SoloStarted {
        node: NodeName,
    },
    /// The node regained a quorum.
    SoloEnded {
        node: NodeName,
    },
    Fault {
        node: NodeName,
        action: String,
    },
    /// An injected fault has ended.
    Restored {
        node: NodeName,
    },
    /// The subscriber was too slow and missed this number of events.
    Missed {
        events: u64,
    },
}

/// A change, with the time and the node that reports it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Event {
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The node that reports the change.
    pub reporter: NodeName,
    #[schema(value_type = u64)]
    pub term: Term,
    #[serde(flatten)]
    pub change: EventKind,
}

/// An event and its sequence number on the reporting node.
#[derive(Debug, Clone, PartialEq)]
pub struct SequencedEvent {
    /// Starts at 1 whenever the process starts.
    pub seq: u64,
    pub event: Event,
}

#[derive(Debug, Default)]
struct EventBuffer {
    last_seq: u64,
    events: VecDeque<SequencedEvent>,
}

/// The node's event bus. Clones share their subscribers.
#[derive(Debug, Clone)]
pub struct EventBus {
    reporter: NodeName,
    /// Milliseconds since the Unix epoch.
    started_ms: u64,
    sender: broadcast::Sender<SequencedEvent>,
    history: Arc<Mutex<EventBuffer>>,
}

impl EventBus {
    /// Creates an event bus for the node `reporter`.
    pub fn new(reporter: NodeName) -> Self {
        // A slow subscriber loses the oldest events and receives `EventKind::Missed` instead.
        let (sender, _) = broadcast::channel(EVENTS_MAX);
        Self { reporter, started_ms: clock::unix_ms(), sender, history: Arc::default() }
    }

    /// Sends an event to all subscribers without blocking.
    pub fn emit(&self, term: Term, change: EventKind) {
        let event =
            Event { time_ms: clock::unix_ms(), reporter: self.reporter.clone(), term, change };
        let mut history = self.history.lock();
        history.last_seq += 1;
        let sequenced = SequencedEvent { seq: history.last_seq, event };
        if history.events.len() >= EVENTS_HISTORY_MAX {
            history.events.pop_front();
        }
        history.events.push_back(sequenced.clone());
        // Send under the lock to preserve sequence order. This only fails without subscribers.
        let _ = self.sender.send(sequenced);
    }

    /// Returns up to `limit` past events, and a receiver for all later ones. No event is missing
    /// or sent twice.
    pub fn subscribe(&self, limit: usize) -> (Vec<SequencedEvent>, Receiver<SequencedEvent>) {
        let history = self.history.lock();
        let skipped = history.events.len().saturating_sub(limit);
        (history.events.iter().skip(skipped).cloned().collect(), self.sender.subscribe())
    }

    /// Returns the name of this node.
    pub fn reporter(&self) -> &NodeName {
        &self.reporter
    }

    /// Returns the process start time in Unix milliseconds. It disambiguates sequence numbers
    /// across restarts.
    pub fn started_ms(&self) -> u64 {
        self.started_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emit(events: &EventBus, count: u64) {
        for term in 1..=count {
            events.emit(Term(term), EventKind::LeaderChanged { leader: None });
        }
    }

    #[tokio::test]
    async fn subscription_has_bounded_history_and_no_gaps() {
        let events = EventBus::new("n1".parse().unwrap());
        let seqs = |events: &[SequencedEvent]| events.iter().map(|e| e.seq).collect::<Vec<_>>();
        emit(&events, 3);
        let (past, mut live) = events.subscribe(2);
        assert_eq!(seqs(&past), [2, 3]);
        assert!(events.subscribe(0).0.is_empty());
        emit(&events, 1);
        assert_eq!(live.recv().await.unwrap().seq, 4);
        emit(&events, EVENTS_HISTORY_MAX as u64);
        let (past, _) = events.subscribe(usize::MAX);
        assert_eq!(past.len(), EVENTS_HISTORY_MAX);
        assert_eq!(past.last().unwrap().seq, EVENTS_HISTORY_MAX as u64 + 4);
    }

    #[test]
    fn kind_is_serialized_in_snake_case() {
        let change = EventKind::SteppedDown { node: "n1".parse().unwrap() };
        let json = serde_json::to_value(change).unwrap();
        assert_eq!(json, serde_json::json!({ "kind": "stepped_down", "node": "n1" }));
    }
}
