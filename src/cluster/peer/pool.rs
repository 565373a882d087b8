//! Keeps the idle connections to peers.
//!
//! Each peer has a few *lanes* with separate connections. Concurrent requests on one lane get a
//! connection each, but a new one takes two round trips. So the lanes keep other requests from
//! taking the open connection that a vote, a write or a probe needs.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits::PEER_IDLE_MAX;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::dial::Connection;
use tokio::sync::Notify;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The steps of an election, which follow each other, and then the entries.
    Raft,
    /// Forwarded writes and reads, and bootstrap.
    Service,
    /// Heartbeats, peer checks, the second copy of a late request, and whatever else is less
    /// urgent.
    Background,
    /// The failure detector's probes of the leader.
    Probe,
    /// The leader's keepalives. It has no idle connection, so a dial shows whether the leader
    /// listens.
    Watch,
    /// A snapshot, whose packets get no priority on Wi-Fi.
    Snapshot,
    /// References and forwarded traces, which get no priority either.
    Bulk,
    /// The probe that measures the round-trip time after a timeout.
    Measurement,
    /// Admin requests. They bypass injected network faults, so that they can clear those faults.
    Admin,
}

/// An address, a lane, and the node that was expected there. An address may pass to another node.
pub(super) type PoolKey = (String, Lane, Option<NodeName>);

/// A request may keep a lane's only connection for this long, before the lane counts as
/// unconnected.
const BUSY_MAX: Duration = Duration::from_secs(1);

/// A connection that is not needed in reserve is closed once it has been idle for this long.
/// Tuned on the drill, on the simulated hotspot.
const SURPLUS_IDLE_MAX: Duration = Duration::from_millis(500);

/// How long a link has not been used. A greater value needs a request more urgently, so
/// `Unconnected` must stay the last variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Idleness {
    /// The last request began this long ago.
    Unused(Duration),
    /// The link has no idle connection, and no request that is younger than `BUSY_MAX`.
    Unconnected,
}

impl Idleness {
    /// Returns true if the link has been unused for `time`, or has no connection.
    pub fn is_at_least(self, time: Duration) -> bool {
        self >= Self::Unused(time)
    }
}

/// The idle connections of one lane.
#[derive(Default)]
struct LanePool {
    /// Each with the time when it became idle, the newest last.
    connections: Vec<(Connection, Instant)>,
    /// When the latest request began.
    used_at: Option<Instant>,
}

impl LanePool {
    fn is_connected(&self) -> bool {
        self.connections.iter().any(|(connection, _)| !connection.sender.is_closed())
    }
}

/// The idle connections of all peers and lanes.
#[derive(Default)]
pub(super) struct IdleConnections {
    lanes: Mutex<BTreeMap<PoolKey, LanePool>>,
    /// Notified whenever a connection becomes idle.
    became_idle: Notify,
}

impl IdleConnections {
    fn take(&self, key: &PoolKey) -> Option<Connection> {
        let mut idle = self.lanes.lock();
        let connections = &mut idle.get_mut(key)?.connections;
        std::iter::from_fn(|| Some(connections.pop()?.0))
            .find(|connection| connection.is_ready_for(&key.0))
    }

    /// Waits until a connection for `key` is idle, and takes it. Cancel-safe.
    pub async fn wait_for(&self, key: &PoolKey) -> Connection {
        loop {
            let became_idle = self.became_idle.notified();
            if let Some(connection) = self.take(key) {
                return connection;
            }
            became_idle.await;
        }
    }

    /// Keeps `connection` for the next request, unless its lane has enough.
    pub fn put(&self, key: PoolKey, connection: Connection) {
        let mut idle = self.lanes.lock();
        let connections = &mut idle.entry(key).or_default().connections;
        connections.retain(|(connection, _)| !connection.sender.is_closed());
        if connections.len() < PEER_IDLE_MAX {
            connections.push((connection, clock::now()));
            self.became_idle.notify_waiters();
        }
    }

    /// Notes that a request begins, and returns when the previous one began.
    pub fn begin_request(&self, key: &PoolKey, now: Instant) -> Option<Instant> {
        self.lanes.lock().entry(key.clone()).or_default().used_at.replace(now)
    }

    pub fn is_connected(&self, key: &PoolKey) -> bool {
        self.lanes.lock().get(key).is_some_and(LanePool::is_connected)
    }

    pub fn idleness(&self, key: &PoolKey) -> Idleness {
        let idle = self.lanes.lock();
        let Some(lane) = idle.get(key) else { return Idleness::Unconnected };
        match lane.used_at.map(|at| at.elapsed()) {
            Some(unused) if lane.is_connected() || unused < BUSY_MAX => Idleness::Unused(unused),
            Some(_) | None => Idleness::Unconnected,
        }
    }

    pub fn close_surplus(&self, peer: &str, reserve: &[Lane]) {
        let mut idle = self.lanes.lock();
        for ((_, lane, _), pool) in idle.iter_mut().filter(|((addr, ..), _)| *addr == peer) {
            let connections = &mut pool.connections;
            let kept = if reserve.contains(lane) { connections.pop() } else { None };
            connections.retain(|(_, since)| since.elapsed() < SURPLUS_IDLE_MAX);
            connections.extend(kept);
        }
    }

    pub fn close(&self, peer: &str) {
        self.lanes.lock().retain(|(addr, ..), _| *addr != peer);
    }

    pub fn close_all(&self) {
        self.lanes.lock().clear();
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use std::sync::Arc;

    use stegcluster_platform::net::faults::FaultGate;
    use stegcluster_platform::rt::RaftRt;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::link::Links;
    use crate::peer::routes::{Access, Routes};
    use crate::peer::testing;

    #[tokio::test]
    async fn only_a_lane_in_reserve_keeps_an_idle_connection() {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let mut routes = Routes::default();
        let both = Arc::new(tokio::sync::Barrier::new(2));
        routes.json("/meet", Access::Joiners, |_, (): ()| async move {
            both.wait().await;
            Ok(())
        });
        let (addr, _stop) =
            testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links = Links::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        let lanes = [Lane::Raft, Lane::Service].map(|lane| links.to(addr.clone(), lane));
        for link in &lanes {
            let meet = || link.call::<_, ()>("/meet", &(), Duration::from_secs(60));
            tokio::try_join!(meet(), meet()).unwrap();
        }
        let idle_counts = || {
            lanes.each_ref().map(|link| links.idle.lanes.lock()[&link.pool_key()].connections.len())
        };
        assert_eq!(idle_counts(), [2, 2]);
        tokio::time::pause();
        tokio::time::advance(SURPLUS_IDLE_MAX).await;
        lanes[0].close_surplus(&[Lane::Raft]);
        assert_eq!(idle_counts(), [1, 0]);
    }
}
