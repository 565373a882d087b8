//! Injects network faults: drops the traffic of all or some peers, in one or both directions, or
//! refuses new connections.
//!
//! Dropped traffic behaves as if a cable were unplugged: the sender waits until its own deadline.
//! Messages that are pending when the fault ends are delivered, like TCP retransmissions.

use stegcluster_api::admin::Direction;
use stegcluster_api::ident::NodeName;
use tokio::sync::watch;

/// The direction of traffic, as seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficFlow {
    /// From a peer to this node.
    In,
    /// From this node to a peer.
    Out,
}

/// Identifies a peer: by name on incoming connections, by address on outgoing connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerRef<'a> {
    /// The name that the peer claims, or that this node expects.
    Name(&'a NodeName),
    /// The `HOST:PORT` that this node dials.
    RaftAddr(&'a str),
}

/// One peer whose traffic is dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolatedPeer {
    /// Matches the traffic for which the peer's name is known.
    pub name: NodeName,
    /// `HOST:PORT`.
    pub raft_addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NetworkFaults {
    /// Directions in which the traffic of all peers is dropped.
    all: Vec<Direction>,
    per_peer: Vec<(IsolatedPeer, Direction)>,
    /// New connections are refused.
    refusing: bool,
}

impl NetworkFaults {
    fn drops(&self, peer: PeerRef<'_>, flow: TrafficFlow) -> bool {
        let is_match = |target: &IsolatedPeer| match peer {
            PeerRef::Name(name) => target.name == *name,
            PeerRef::RaftAddr(addr) => target.raft_addr == addr,
        };
        let per_peer = self.per_peer.iter().filter(|(target, _)| is_match(target));
        let directions = self.all.iter().chain(per_peer.map(|(_, direction)| direction));
        directions.copied().any(|direction| covers(direction, flow))
    }
}

fn covers(direction: Direction, flow: TrafficFlow) -> bool {
    match direction {
        Direction::Both => true,
        Direction::In => flow == TrafficFlow::In,
        Direction::Out => flow == TrafficFlow::Out,
    }
}

/// Applies injected faults to peer traffic. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct FaultGate {
    faults: watch::Sender<NetworkFaults>,
}

impl FaultGate {
    /// Drops the traffic of all peers in `direction`, in addition to existing faults.
    pub fn block_all(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.all.push(direction));
    }

    /// Drops the traffic of `targets` in `direction`, in addition to existing faults.
    pub fn block_peers(&self, targets: Vec<IsolatedPeer>, direction: Direction) {
        self.faults.send_modify(|faults| {
            faults.per_peer.extend(targets.into_iter().map(|target| (target, direction)));
        });
    }

    /// Refuses new connections. Established connections are unaffected.
    pub fn refuse_connections(&self) {
        self.faults.send_modify(|faults| faults.refusing = true);
    }

    /// Clears all faults.
    pub fn restore(&self) {
        self.faults.send_replace(NetworkFaults::default());
    }

    /// Returns true if the traffic of all peers is dropped in both directions.
    pub fn is_isolated(&self) -> bool {
        let faults = self.faults.borrow();
        let covered = |flow| faults.all.iter().any(|direction| covers(*direction, flow));
        covered(TrafficFlow::In) && covered(TrafficFlow::Out)
    }

    /// Returns the direction in which the traffic of `peer` is dropped, if it is.
    pub fn dropped(&self, peer: &NodeName) -> Option<Direction> {
        let drops = |flow| !self.allows(PeerRef::Name(peer), flow);
        match (drops(TrafficFlow::In), drops(TrafficFlow::Out)) {
            (true, true) => Some(Direction::Both),
            (true, false) => Some(Direction::In),
            (false, true) => Some(Direction::Out),
            (false, false) => None,
        }
    }

    /// Returns true if traffic with `peer` may pass now in this direction.
    pub fn allows(&self, peer: PeerRef<'_>, flow: TrafficFlow) -> bool {
        !self.faults.borrow().drops(peer, flow)
    }

    /// Waits until traffic with `peer` is allowed in this direction.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn wait_allowed(&self, peer: PeerRef<'_>, flow: TrafficFlow) {
        if !self.faults.borrow().drops(peer, flow) {
            return;
        }
        let mut faults = self.faults.subscribe();
        // This cannot fail: `self` holds the sender.
        let _ = faults.wait_for(|faults| !faults.drops(peer, flow)).await;
    }

    /// Returns true while the listener must refuse new connections.
    pub fn is_refusing(&self) -> bool {
        self.faults.borrow().refusing
    }

    /// Waits until [`FaultGate::is_refusing`] no longer returns `refusing`.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub(super) async fn refusing_changed(&self, refusing: bool) {
        // This cannot fail: `self` holds the sender.
        let _ = self.faults.subscribe().wait_for(|faults| faults.refusing != refusing).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn name(name: &str) -> NodeName {
        name.parse().unwrap()
    }

    fn target(number: u16) -> IsolatedPeer {
        IsolatedPeer {
            name: name(&format!("n{number}")),
            raft_addr: format!("127.0.0.1:500{number}"),
        }
    }

    fn drops(gate: &FaultGate, number: u16) -> [bool; 4] {
        let target = target(number);
        let (name, addr) = (PeerRef::Name(&target.name), PeerRef::RaftAddr(&target.raft_addr));
        let faults = gate.faults.borrow();
        [
            (name, TrafficFlow::In),
            (name, TrafficFlow::Out),
            (addr, TrafficFlow::In),
            (addr, TrafficFlow::Out),
        ]
        .map(|(peer, flow)| faults.drops(peer, flow))
    }

    #[test]
    fn only_the_given_peers_and_directions_are_blocked() {
        let gate = FaultGate::default();
        assert_eq!(drops(&gate, 1), [false; 4]);
        gate.block_peers(vec![target(1)], Direction::In);
        assert_eq!(drops(&gate, 1), [true, false, true, false]);
        assert_eq!(drops(&gate, 2), [false; 4]);
        gate.block_peers(vec![target(1), target(2)], Direction::Out);
        assert_eq!(drops(&gate, 1), [true; 4]);
        assert_eq!(drops(&gate, 2), [false, true, false, true]);
        assert!(!gate.is_isolated(), "others still pass");
        gate.block_all(Direction::Both);
        assert!(gate.is_isolated() && drops(&gate, 3) == [true; 4]);
        gate.restore();
        assert_eq!(drops(&gate, 1), [false; 4]);
        gate.block_all(Direction::Out);
        assert!(!gate.is_isolated());
        gate.block_all(Direction::In);
        assert!(gate.is_isolated());
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_traffic_resumes_when_the_fault_ends() {
        let gate = FaultGate::default();
        let n1 = name("n1");
        gate.wait_allowed(PeerRef::Name(&n1), TrafficFlow::In).await;
        gate.block_all(Direction::Both);
        let waiting = gate.wait_allowed(PeerRef::Name(&n1), TrafficFlow::In);
        let mut waiting = std::pin::pin!(waiting);
        let long = Duration::from_secs(60);
        assert!(tokio::time::timeout(long, waiting.as_mut()).await.is_err());
        gate.refuse_connections();
        assert!(tokio::time::timeout(long, waiting.as_mut()).await.is_err());
        gate.restore();
        waiting.await;
    }
}
