//! Counts the messages that this node sends to its peers, by peer and kind, so that operators can
//! watch an election live. See [`TrafficCounters`].
//!
//! Counting must be cheap, because every heartbeat is counted: it takes one or two atomic
//! additions. Each watcher reads the counters at its own pace and computes the difference.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::TRAFFIC_PEERS_MAX;
use stegcluster_api::traffic::{RpcKind, TrafficDelta};
use tokio::sync::watch;

/// All kinds, in the order of the enum, with their names in JSON and metrics.
const KINDS: [(RpcKind, &str); 9] = [
    (RpcKind::Heartbeat, "heartbeat"),
    (RpcKind::Append, "append"),
    (RpcKind::Probe, "probe"),
    (RpcKind::SuspicionPoll, "suspicion_poll"),
    (RpcKind::Prevote, "prevote"),
    (RpcKind::Vote, "vote"),
    (RpcKind::Transfer, "transfer"),
    (RpcKind::Snapshot, "snapshot"),
    (RpcKind::Other, "other"),
];

/// Returns true for election messages, which are rare and wake watchers immediately.
fn is_urgent(kind: RpcKind) -> bool {
    matches!(kind, RpcKind::SuspicionPoll | RpcKind::Prevote | RpcKind::Vote | RpcKind::Transfer)
}

/// What is counted for each kind of request to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RpcEvent {
    /// A request began, whatever its outcome.
    Sent,
    /// The peer responded without an error.
    Responded,
    /// The connection was refused, or the peer rejected the request.
    Rejected,
    /// The request timed out, or the response was invalid.
    Lost,
    /// The response was positive: a granted vote, or agreement that the leader is lost.
    Granted,
}

/// One number for each [`RpcKind`] and [`RpcEvent`].
type CounterTable<T> = [[T; 5]; KINDS.len()];

/// The counters of one peer. Clones share them.
#[derive(Debug, Clone)]
pub struct PeerCounts {
    counters: Arc<CounterTable<AtomicU64>>,
    urgent: watch::Sender<()>,
}

impl PeerCounts {
    /// Counts one `event` of a request of this `kind`.
    pub fn count(&self, kind: RpcKind, event: RpcEvent) {
        self.counters[kind as usize][event as usize].fetch_add(1, Ordering::Relaxed);
        if is_urgent(kind) {
            self.urgent.send_replace(());
        }
    }

    fn read(&self) -> CounterTable<u64> {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        self.counters.each_ref().map(|kind| kind.each_ref().map(load))
    }
}

/// The counters of all peers. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct TrafficCounters {
    peers: Arc<Mutex<BTreeMap<String, PeerCounts>>>,
    names: Arc<Mutex<BTreeMap<String, NodeName>>>,
    urgent: watch::Sender<()>,
}

impl TrafficCounters {
    /// Returns the counters for the peer at `addr`. Peers beyond [`TRAFFIC_PEERS_MAX`] get detached
    /// counters that are never reported.
    pub fn peer(&self, addr: &str) -> PeerCounts {
        let mut peers = self.peers.lock();
        if let Some(counts) = peers.get(addr) {
            return counts.clone();
        }
        let counts = PeerCounts { counters: Arc::default(), urgent: self.urgent.clone() };
        if peers.len() < TRAFFIC_PEERS_MAX {
            peers.insert(addr.to_owned(), counts.clone());
        }
        counts
    }

    /// Sets the known node names by address.
    pub fn set_names(&self, names: BTreeMap<String, NodeName>) {
        *self.names.lock() = names;
    }

    /// Returns cumulative request counts, labelled `[peer, kind, outcome]`. Omits peers whose name
    /// is unknown.
    pub fn totals(&self) -> Vec<([String; 3], u64)> {
        let outcomes = [
            ("ok", RpcEvent::Responded),
            ("rejected", RpcEvent::Rejected),
            ("lost", RpcEvent::Lost),
        ];
        let names = self.names();
        let mut totals = Vec::new();
        for (addr, counts) in self.peers() {
            let Some(name) = names.get(&addr) else { continue };
            for ((_, kind), counts) in KINDS.iter().zip(counts.read()) {
                totals.extend(outcomes.map(|(outcome, count)| {
                    ([name.as_str(), kind, outcome].map(str::to_owned), counts[count as usize])
                }));
            }
        }
        totals
    }

    fn peers(&self) -> BTreeMap<String, PeerCounts> {
        self.peers.lock().clone()
    }

    fn names(&self) -> BTreeMap<String, NodeName> {
        self.names.lock().clone()
    }

    /// Returns a watcher that reports all messages from now on.
    pub fn watch(&self) -> TrafficWatch {
        let mut watch = TrafficWatch {
            traffic: self.clone(),
            previous: BTreeMap::new(),
            urgent: self.urgent.subscribe(),
        };
        watch.take_deltas();
        watch
    }
}

/// A subscription that yields counter changes since its last read.
#[derive(Debug)]
pub struct TrafficWatch {
    traffic: TrafficCounters,
    previous: BTreeMap<String, CounterTable<u64>>,
    urgent: watch::Receiver<()>,
}

impl TrafficWatch {
    /// Returns the traffic since the last call.
    pub fn take_deltas(&mut self) -> Vec<TrafficDelta> {
        // Reset before reading, so that a concurrent update cannot be missed.
        self.urgent.mark_unchanged();
        let names = self.traffic.names();
        let mut deltas = Vec::new();
        for (addr, counts) in self.traffic.peers() {
            let now = counts.read();
            let previous = self.previous.insert(addr.clone(), now).unwrap_or_default();
            let to = names.get(&addr).map_or(addr, NodeName::to_string);
            for ((kind, _), (now, previous)) in KINDS.iter().zip(now.iter().zip(previous)) {
                let diff = |count: RpcEvent| now[count as usize] - previous[count as usize];
                let delta = TrafficDelta {
                    to: to.clone(),
                    kind: *kind,
                    count: diff(RpcEvent::Sent),
                    responded: diff(RpcEvent::Responded),
                    rejected: diff(RpcEvent::Rejected),
                    granted: diff(RpcEvent::Granted),
                };
                if delta.count + delta.responded + delta.rejected + delta.granted > 0 {
                    deltas.push(delta);
                }
            }
        }
        deltas
    }

    /// Waits for an election message, which should be reported immediately.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn urgent(&mut self) {
        if self.urgent.changed().await.is_err() {
            // Cannot happen: `self` holds a sender.
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_table_matches_the_enum() {
        for (index, (kind, _)) in KINDS.iter().enumerate() {
            assert_eq!(*kind as usize, index);
            assert_eq!(serde_json::to_value(kind).unwrap(), KINDS[*kind as usize].1);
        }
    }

    #[test]
    fn watcher_reports_each_message_once() {
        let traffic = TrafficCounters::default();
        let n2 = traffic.peer("10.0.0.2:5002");
        n2.count(RpcKind::Heartbeat, RpcEvent::Sent);
        let mut watch = traffic.watch();
        assert_eq!(watch.take_deltas(), []);
        traffic.set_names(BTreeMap::from([("10.0.0.2:5002".to_owned(), "n2".parse().unwrap())]));
        n2.count(RpcKind::Heartbeat, RpcEvent::Responded);
        // A second link to the same peer shares its counters.
        let second_link = traffic.peer("10.0.0.2:5002");
        second_link.count(RpcKind::Vote, RpcEvent::Sent);
        second_link.count(RpcKind::Vote, RpcEvent::Rejected);
        traffic.peer("10.0.0.3:5003").count(RpcKind::Probe, RpcEvent::Sent);
        let delta = |to: &str, kind, count, responded, rejected| {
            let to = to.to_owned();
            TrafficDelta { to, kind, count, responded, rejected, granted: 0 }
        };
        let expected = [
            delta("n2", RpcKind::Heartbeat, 0, 1, 0),
            delta("n2", RpcKind::Vote, 1, 0, 1),
            delta("10.0.0.3:5003", RpcKind::Probe, 1, 0, 0),
        ];
        assert_eq!(watch.take_deltas(), expected);
        assert_eq!(watch.take_deltas(), []);
    }

    #[tokio::test]
    async fn votes_are_urgent_and_heartbeats_are_not() {
        let traffic = TrafficCounters::default();
        let n2 = traffic.peer("n2");
        let mut watch = traffic.watch();
        n2.count(RpcKind::Heartbeat, RpcEvent::Sent);
        assert!(futures_util::poll!(Box::pin(watch.urgent())).is_pending());
        n2.count(RpcKind::Vote, RpcEvent::Sent);
        watch.urgent().await;
        n2.count(RpcKind::Vote, RpcEvent::Granted);
        watch.urgent().await;
        assert_eq!(watch.take_deltas()[1].granted, 1);
        assert!(futures_util::poll!(Box::pin(watch.urgent())).is_pending());
    }

    #[test]
    fn addresses_beyond_the_bound_are_not_counted() {
        let traffic = TrafficCounters::default();
        for number in 0..=TRAFFIC_PEERS_MAX {
            traffic.peer(&number.to_string()).count(RpcKind::Other, RpcEvent::Sent);
        }
        let mut watch = traffic.watch();
        traffic.peer(&TRAFFIC_PEERS_MAX.to_string()).count(RpcKind::Other, RpcEvent::Sent);
        assert_eq!(watch.take_deltas(), []);
        traffic.peer("0").count(RpcKind::Other, RpcEvent::Sent);
        assert_eq!(watch.take_deltas().len(), 1);
    }
}
