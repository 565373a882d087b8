//! Events for operators, such as a new leader, sent to all subscribers as they happen. Begin with
//! [`Events`].

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use utoipa::ToSchema;

use crate::clock;
use crate::ident::{NodeName, RecordId, Term};
use crate::limits::{EVENTS_HISTORY_MAX, EVENTS_MAX};

/// A change in the cluster or on one node. `/cluster/events` shows the variant's name as `kind`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Change {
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
    /// The leader handed its leadership over on purpose.
    HandedOver {
        node: NodeName,
        to: NodeName,
        cause: String,
    },
    /// The node's own condition changed: its disk or its quorum.
    ConditionChanged {
        node: NodeName,
        condition: String,
    },
    /// The node reached no quorum for too long, and now serves alone.
    SoloBegan {
        node: NodeName,
    },
    /// The node reaches a quorum again. `records` records still wait in its journal.
    SoloEnded {
        node: NodeName,
        records: u64,
    },
    /// All records that the node acknowledged alone are now in the ledger.
    JournalDrained {
        node: NodeName,
        records: u64,
    },
    /// Two different embeds were acknowledged with the same id. The second one to enter the ledger
    /// got a new id.
    RecordConflict {
        node: NodeName,
        id: RecordId,
        kept_as: RecordId,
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
    pub change: Change,
}

/// An event and its sequence number on the reporting node.
#[derive(Debug, Clone, PartialEq)]
pub struct Numbered {
    /// Starts at 1 whenever the process starts.
    pub number: u64,
    pub event: Event,
}

#[derive(Debug, Default)]
struct History {
    last_number: u64,
    kept: VecDeque<Numbered>,
}

/// Sends events to subscribers. Clones share their subscribers.
#[derive(Debug, Clone)]
pub struct Events {
    reporter: NodeName,
    /// Milliseconds since the Unix epoch.
    started_ms: u64,
    sender: broadcast::Sender<Numbered>,
    history: Arc<Mutex<History>>,
}

impl Events {
    pub fn new(reporter: NodeName) -> Self {
        // A slow subscriber loses the oldest events and is told how many (`Change::Missed`).
        let (sender, _) = broadcast::channel(EVENTS_MAX);
        Self { reporter, started_ms: clock::unix_ms(), sender, history: Arc::default() }
    }

    /// Sends an event to all subscribers. Never waits.
    pub fn emit(&self, term: Term, change: Change) {
        let event =
            Event { time_ms: clock::unix_ms(), reporter: self.reporter.clone(), term, change };
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        history.last_number += 1;
        let numbered = Numbered { number: history.last_number, event };
        if history.kept.len() >= EVENTS_HISTORY_MAX {
            history.kept.pop_front();
        }
        history.kept.push_back(numbered.clone());
        // Send under the lock, so that events arrive in the order of their numbers. An error only
        // means that there are no subscribers.
        let _ = self.sender.send(numbered);
    }

    /// Returns up to `history` past events, and a receiver for all later ones. No event is missing
    /// or sent twice.
    pub fn subscribe(&self, history: usize) -> (Vec<Numbered>, broadcast::Receiver<Numbered>) {
        let kept = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let skipped = kept.kept.len().saturating_sub(history);
        (kept.kept.iter().skip(skipped).cloned().collect(), self.sender.subscribe())
    }

    pub fn reporter(&self) -> &NodeName {
        &self.reporter
    }

    /// Returns when this process started, in milliseconds since the Unix epoch. Together with this
    /// time, event numbers are unique across restarts.
    pub fn started_ms(&self) -> u64 {
        self.started_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emit(events: &Events, times: u64) {
        for term in 1..=times {
            events.emit(Term(term), Change::LeaderChanged { leader: None });
        }
    }

    #[tokio::test]
    async fn history_and_what_follows_are_whole_and_bounded() {
        let events = Events::new("n1".parse().unwrap());
        let numbers = |kept: &[Numbered]| kept.iter().map(|e| e.number).collect::<Vec<_>>();
        emit(&events, 3);
        let (past, mut coming) = events.subscribe(2);
        assert_eq!(numbers(&past), [2, 3]);
        assert!(events.subscribe(0).0.is_empty());
        emit(&events, 1);
        assert_eq!(coming.recv().await.unwrap().number, 4);
        emit(&events, EVENTS_HISTORY_MAX as u64);
        let (past, _) = events.subscribe(usize::MAX);
        assert_eq!(past.len(), EVENTS_HISTORY_MAX);
        assert_eq!(past.last().unwrap().number, EVENTS_HISTORY_MAX as u64 + 4);
    }

    #[test]
    fn the_new_kinds_have_their_names() {
        let change = Change::SteppedDown { node: "n1".parse().unwrap() };
        let json = serde_json::to_value(change).unwrap();
        assert_eq!(json, serde_json::json!({ "kind": "stepped_down", "node": "n1" }));
    }
}
