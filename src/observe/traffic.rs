//! Counts the messages that this node sends to its peers, by peer and kind, so that operators can
//! watch an election live. Begin with [`Traffic`].
//!
//! Counting must be cheap, because every heartbeat is counted: it takes one or two atomic
//! additions. Each watcher reads the counters at its own pace and computes the difference.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use utoipa::ToSchema;

use crate::ident::NodeName;
use crate::limits::TRAFFIC_PEERS_MAX;

/// Kinds of messages between nodes, as watchers see them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A leader's heartbeat, without entries.
    Heartbeat,
    /// Log entries, or the commit index.
    Append,
    /// Asks the leader whether it is alive.
    Probe,
    /// Asks a peer whether it also considers the leader dead.
    Preround,
    Prevote,
    Vote,
    /// Leadership is being handed over.
    Transfer,
    Snapshot,
    /// Everything else: forwarded records and reads, status, cluster formation, operator commands.
    Other,
}

/// All kinds, in the order of the enum, with their names in JSON and metrics.
const KINDS: [(Kind, &str); 9] = [
    (Kind::Heartbeat, "heartbeat"),
    (Kind::Append, "append"),
    (Kind::Probe, "probe"),
    (Kind::Preround, "preround"),
    (Kind::Prevote, "prevote"),
    (Kind::Vote, "vote"),
    (Kind::Transfer, "transfer"),
    (Kind::Snapshot, "snapshot"),
    (Kind::Other, "other"),
];

impl Kind {
    /// Returns true for election messages. They are rare, and an election ends quickly, so watchers
    /// are told at once.
    fn is_urgent(self) -> bool {
        matches!(self, Self::Preround | Self::Prevote | Self::Vote | Self::Transfer)
    }
}

/// How a request to a peer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// The connection was refused, or the peer said no.
    Refused,
    /// No answer in time, or an unreadable one.
    Lost,
}

/// The counters of each kind of message.
#[derive(Debug, Clone, Copy)]
enum Count {
    Sent,
    Answered,
    Refused,
    Lost,
    Granted,
}

/// One number for each [`Kind`] and [`Count`].
type Table<T> = [[T; 5]; KINDS.len()];

/// The counters of one peer. Clones share them.
#[derive(Debug, Clone)]
pub struct PeerCounts {
    counters: Arc<Table<AtomicU64>>,
    urgent: watch::Sender<()>,
}

impl PeerCounts {
    pub fn sent(&self, kind: Kind) {
        self.count(kind, Count::Sent);
    }

    pub fn ended(&self, kind: Kind, outcome: Outcome) {
        self.count(
            kind,
            match outcome {
                Outcome::Answered => Count::Answered,
                Outcome::Refused => Count::Refused,
                Outcome::Lost => Count::Lost,
            },
        );
    }

    /// Counts a positive answer: a granted vote, or agreement that the leader is dead.
    pub fn granted(&self, kind: Kind) {
        self.count(kind, Count::Granted);
    }

    fn count(&self, kind: Kind, count: Count) {
        self.counters[kind as usize][count as usize].fetch_add(1, Ordering::Relaxed);
        if kind.is_urgent() {
            self.urgent.send_replace(());
        }
    }

    fn read(&self) -> Table<u64> {
        self.counters.each_ref().map(|kind| kind.each_ref().map(|one| one.load(Ordering::Relaxed)))
    }
}

/// The counters of all peers. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Traffic {
    peers: Arc<Mutex<BTreeMap<String, PeerCounts>>>,
    names: Arc<Mutex<BTreeMap<String, NodeName>>>,
    urgent: watch::Sender<()>,
}

impl Traffic {
    /// Returns the counters for the peer at `addr`. Beyond [`TRAFFIC_PEERS_MAX`] addresses, it
    /// returns counters that nobody reads.
    pub fn peer(&self, addr: &str) -> PeerCounts {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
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
        *self.names.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Returns how many requests since the start had each outcome. The labels are the peer's name,
    /// the kind of message and the outcome. Peers without a known name are left out.
    pub fn endings(&self) -> Vec<([String; 3], u64)> {
        let outcomes =
            [("ok", Count::Answered), ("refused", Count::Refused), ("lost", Count::Lost)];
        let (names, mut endings) = (self.names(), Vec::new());
        for (addr, counts) in self.peers() {
            let Some(name) = names.get(&addr) else { continue };
            for ((_, kind), counts) in KINDS.iter().zip(counts.read()) {
                endings.extend(outcomes.map(|(outcome, count)| {
                    ([name.as_str(), kind, outcome].map(str::to_owned), counts[count as usize])
                }));
            }
        }
        endings
    }

    fn peers(&self) -> BTreeMap<String, PeerCounts> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn names(&self) -> BTreeMap<String, NodeName> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a watcher that reports all messages from now on.
    pub fn watch(&self) -> TrafficWatch {
        let mut watch = TrafficWatch {
            traffic: self.clone(),
            before: BTreeMap::new(),
            urgent: self.urgent.subscribe(),
        };
        watch.news();
        watch
    }
}

/// Messages of one kind to one peer, since the previous `traffic` event of the same stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sent {
    /// The peer's name, or its address if the name is not known.
    pub to: String,
    pub kind: Kind,
    /// Messages sent.
    pub count: u64,
    /// Answers received, possibly to messages of an earlier report.
    pub answered: u64,
    /// Messages refused by the peer or by its machine, possibly from an earlier report.
    pub refused: u64,
    /// Positive answers: granted votes, and agreements that the leader is dead.
    pub granted: u64,
}

/// Reports traffic to one watcher. It remembers the counters of its last report.
#[derive(Debug)]
pub struct TrafficWatch {
    traffic: Traffic,
    before: BTreeMap<String, Table<u64>>,
    urgent: watch::Receiver<()>,
}

impl TrafficWatch {
    /// Returns the messages that were sent and answered since the last call.
    pub fn news(&mut self) -> Vec<Sent> {
        // A message that is counted during this read is either included below or marks `urgent`
        // again.
        self.urgent.mark_unchanged();
        let names = self.traffic.names();
        let mut news = Vec::new();
        for (addr, counts) in self.traffic.peers() {
            let now = counts.read();
            let before = self.before.insert(addr.clone(), now).unwrap_or_default();
            let to = names.get(&addr).map_or(addr, NodeName::to_string);
            for ((kind, _), (now, before)) in KINDS.iter().zip(now.iter().zip(before)) {
                let new = |count: Count| now[count as usize] - before[count as usize];
                let sent = Sent {
                    to: to.clone(),
                    kind: *kind,
                    count: new(Count::Sent),
                    answered: new(Count::Answered),
                    refused: new(Count::Refused),
                    granted: new(Count::Granted),
                };
                if sent.count + sent.answered + sent.refused + sent.granted > 0 {
                    news.push(sent);
                }
            }
        }
        news
    }

    /// Waits for an election message, which should be reported at once.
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
    fn every_kind_has_the_place_of_its_number() {
        for (place, (kind, _)) in KINDS.iter().enumerate() {
            assert_eq!(*kind as usize, place);
            assert_eq!(serde_json::to_value(kind).unwrap(), KINDS[*kind as usize].1);
        }
    }

    #[test]
    fn watcher_reports_each_message_once() {
        let traffic = Traffic::default();
        let n2 = traffic.peer("10.0.0.2:5002");
        n2.sent(Kind::Heartbeat);
        let mut watch = traffic.watch();
        assert_eq!(watch.news(), []);
        traffic.set_names(BTreeMap::from([("10.0.0.2:5002".to_owned(), "n2".parse().unwrap())]));
        n2.ended(Kind::Heartbeat, Outcome::Answered);
        // A second link to the same peer shares its counters.
        let again = traffic.peer("10.0.0.2:5002");
        again.sent(Kind::Vote);
        again.ended(Kind::Vote, Outcome::Refused);
        traffic.peer("10.0.0.3:5003").sent(Kind::Probe);
        let sent = |to: &str, kind, count, answered, refused| {
            let to = to.to_owned();
            Sent { to, kind, count, answered, refused, granted: 0 }
        };
        let expected = [
            sent("n2", Kind::Heartbeat, 0, 1, 0),
            sent("n2", Kind::Vote, 1, 0, 1),
            sent("10.0.0.3:5003", Kind::Probe, 1, 0, 0),
        ];
        assert_eq!(watch.news(), expected);
        assert_eq!(watch.news(), []);
    }

    #[tokio::test]
    async fn votes_are_urgent_and_heartbeats_are_not() {
        let traffic = Traffic::default();
        let n2 = traffic.peer("n2");
        let mut watch = traffic.watch();
        n2.sent(Kind::Heartbeat);
        assert!(futures_util::poll!(Box::pin(watch.urgent())).is_pending());
        n2.sent(Kind::Vote);
        watch.urgent().await;
        n2.granted(Kind::Vote);
        watch.urgent().await;
        assert_eq!(watch.news()[1].granted, 1);
        assert!(futures_util::poll!(Box::pin(watch.urgent())).is_pending());
    }

    #[test]
    fn addresses_beyond_the_bound_are_not_counted() {
        let traffic = Traffic::default();
        for number in 0..=TRAFFIC_PEERS_MAX {
            traffic.peer(&number.to_string()).sent(Kind::Other);
        }
        let mut watch = traffic.watch();
        traffic.peer(&TRAFFIC_PEERS_MAX.to_string()).sent(Kind::Other);
        assert_eq!(watch.news(), []);
        traffic.peer("0").sent(Kind::Other);
        assert_eq!(watch.news().len(), 1);
    }
}
