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
    /// The reporter has learned of a new leader, or no longer knows one.
    LeaderChanged {
        /// The new leader, or null if the reporter knows none.
        #[schema(required)]
        leader: Option<NodeName>,
    },
    /// The reporter sees another node become healthy or unhealthy.
    HealthChanged {
        /// The node whose health changed. It is never the reporter.
        node: NodeName,
        /// The node's health after the change.
        healthy: bool,
    },
    /// The voters or the number of members changed.
    MembershipChanged {
        /// All members that vote, after the change.
        voters: Vec<NodeName>,
        /// All members that replicate the log without a vote, after the change.
        learners: Vec<NodeName>,
    },
    /// The reporter failed to reach the leader.
    Suspected {
        /// The leader that was not reached.
        leader: NodeName,
        /// Why the attempt failed, such as `connection refused` or `no response`.
        cause: String,
        /// The number of the failed attempt, from 1.
        attempt: u32,
    },
    /// A node starts an election, because a quorum has lost the leader.
    Campaigning {
        /// The candidate.
        node: NodeName,
    },
    /// A node granted or denied its vote in the event's term.
    Voted {
        /// The voter.
        node: NodeName,
        /// The node that asked for the vote.
        candidate: NodeName,
        /// False if the voter denied its vote.
        granted: bool,
    },
    /// The node is no longer the leader.
    SteppedDown {
        /// The former leader.
        node: NodeName,
    },
    /// The reporter has formed a new cluster with the other founders.
    Formed {
        /// The founders, including the reporter.
        members: Vec<NodeName>,
    },
    /// A new node has become a voter or a non-voting member.
    Joined {
        /// The new member, which reports this itself.
        node: NodeName,
    },
    /// The node is no longer a member.
    Removed {
        /// The former member.
        node: NodeName,
    },
    /// The leader transferred leadership.
    Transferred {
        /// The former leader.
        node: NodeName,
        /// The new leader.
        to: NodeName,
        /// The reason for the transfer, in words.
        cause: String,
    },
    /// The node's disk or quorum condition changed.
    ConditionChanged {
        /// The affected node, which reports this itself.
        node: NodeName,
        /// The new condition.
        condition: String,
    },
    /// The node had no quorum for too long and switched to solo mode.
    SoloStarted {
        /// The node in solo mode, which reports this itself.
        node: NodeName,
    },
    /// The node regained a quorum.
    SoloEnded {
        /// The node that left solo mode, which reports this itself.
        node: NodeName,
    },
    /// An operator has injected a fault.
    Fault {
        /// The node that has the fault.
        node: NodeName,
        /// The kind of fault.
        action: String,
    },
    /// An injected fault has ended.
    Restored {
        /// The node that had the fault.
        node: NodeName,
    },
    /// The subscriber was too slow and missed some events.
    Missed {
        /// How many events were dropped.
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
    /// The Raft term to which the change belongs.
    #[schema(value_type = u64)]
    pub term: Term,
    /// What happened.
    #[serde(flatten)]
    pub change: EventKind,
}

/// An event and its sequence number on the reporting node.
#[derive(Debug, Clone, PartialEq)]
pub struct SequencedEvent {
    /// Starts at 1 whenever the process starts.
    pub seq: u64,
    /// The event as clients get it.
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
