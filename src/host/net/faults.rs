//! Injects network faults: drops the traffic of all or some peers, in one or both directions, or
//! refuses new connections. Begin with [`Gate`].
//!
//! Dropped traffic behaves as if a cable were unplugged: the sender waits until its own deadline.
//! Messages that still wait when the fault ends are delivered, as TCP would resend them.

use tokio::sync::watch;

use crate::api::cluster::Direction;
use crate::ident::NodeName;

/// The direction of traffic, as seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    In,
    Out,
}

/// Identifies a peer of a connection: by name on incoming ones, and by address on outgoing ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer<'a> {
    Name(&'a NodeName),
    RaftAddr(&'a str),
}

/// One peer whose traffic is dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub name: NodeName,
    /// `HOST:PORT`.
    pub raft_addr: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Faults {
    /// Directions in which the traffic of all peers is dropped.
    all: Vec<Direction>,
    some: Vec<(Target, Direction)>,
    /// New connections are refused.
    deaf: bool,
}

impl Faults {
    fn drops(&self, peer: Peer<'_>, way: Way) -> bool {
        let meant = |target: &Target| match peer {
            Peer::Name(name) => target.name == *name,
            Peer::RaftAddr(addr) => target.raft_addr == addr,
        };
        let some = self.some.iter().filter(|(target, _)| meant(target));
        let directions = self.all.iter().chain(some.map(|(_, direction)| direction));
        directions.copied().any(|direction| covers(direction, way))
    }
}

fn covers(direction: Direction, way: Way) -> bool {
    match direction {
        Direction::Both => true,
        Direction::In => way == Way::In,
        Direction::Out => way == Way::Out,
    }
}

/// Tells whether traffic with a peer may pass. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Gate {
    faults: watch::Sender<Faults>,
}

impl Gate {
    /// Also drops the traffic of all peers in `direction`. Earlier faults stay.
    pub fn shut_all(&self, direction: Direction) {
        self.faults.send_modify(|faults| faults.all.push(direction));
    }

    /// Also drops the traffic of these peers. Earlier faults stay.
    pub fn shut_some(&self, targets: Vec<Target>, direction: Direction) {
        self.faults.send_modify(|faults| {
            faults.some.extend(targets.into_iter().map(|target| (target, direction)));
        });
    }

    /// Refuses new connections. Open ones stay open.
    pub fn deafen(&self) {
        self.faults.send_modify(|faults| faults.deaf = true);
    }

    /// Ends all faults.
    pub fn open(&self) {
        self.faults.send_replace(Faults::default());
    }

    /// Returns true if the traffic of all peers is dropped in both directions.
    pub fn is_shut(&self) -> bool {
        let faults = self.faults.borrow();
        let covered = |way| faults.all.iter().any(|direction| covers(*direction, way));
        covered(Way::In) && covered(Way::Out)
    }

    /// Returns true if traffic with `peer` may pass now in this direction.
    pub fn lets(&self, peer: Peer<'_>, way: Way) -> bool {
        !self.faults.borrow().drops(peer, way)
    }

    /// Waits until traffic with `peer` may pass in this direction. Without a fault, this returns at
    /// once.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn passes(&self, peer: Peer<'_>, way: Way) {
        if !self.faults.borrow().drops(peer, way) {
            return;
        }
        let mut faults = self.faults.subscribe();
        // This cannot fail: `self` holds the sender.
        let _ = faults.wait_for(|faults| !faults.drops(peer, way)).await;
    }

    /// Returns true while the listener must refuse new connections.
    pub(super) fn is_deaf(&self) -> bool {
        self.faults.borrow().deaf
    }

    /// Waits until [`Gate::is_deaf`] no longer returns `deaf`.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub(super) async fn is_no_longer(&self, deaf: bool) {
        // This cannot fail: `self` holds the sender.
        let _ = self.faults.subscribe().wait_for(|faults| faults.deaf != deaf).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn name(name: &str) -> NodeName {
        name.parse().unwrap()
    }

    fn target(number: u16) -> Target {
        Target { name: name(&format!("n{number}")), raft_addr: format!("127.0.0.1:500{number}") }
    }

    fn drops(gate: &Gate, number: u16) -> [bool; 4] {
        let target = target(number);
        let (name, addr) = (Peer::Name(&target.name), Peer::RaftAddr(&target.raft_addr));
        let faults = gate.faults.borrow();
        [(name, Way::In), (name, Way::Out), (addr, Way::In), (addr, Way::Out)]
            .map(|(peer, way)| faults.drops(peer, way))
    }

    #[test]
    fn only_the_named_peers_are_cut_off_and_only_the_named_way() {
        let gate = Gate::default();
        assert_eq!(drops(&gate, 1), [false; 4]);
        gate.shut_some(vec![target(1)], Direction::In);
        assert_eq!(drops(&gate, 1), [true, false, true, false]);
        assert_eq!(drops(&gate, 2), [false; 4]);
        gate.shut_some(vec![target(1), target(2)], Direction::Out);
        assert_eq!(drops(&gate, 1), [true; 4]);
        assert_eq!(drops(&gate, 2), [false, true, false, true]);
        assert!(!gate.is_shut(), "others still pass");
        gate.shut_all(Direction::Both);
        assert!(gate.is_shut() && drops(&gate, 3) == [true; 4]);
        gate.open();
        assert_eq!(drops(&gate, 1), [false; 4]);
        gate.shut_all(Direction::Out);
        assert!(!gate.is_shut());
        gate.shut_all(Direction::In);
        assert!(gate.is_shut());
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_dropped_waits_and_goes_on_when_the_fault_ends() {
        let gate = Gate::default();
        let n1 = name("n1");
        gate.passes(Peer::Name(&n1), Way::In).await;
        gate.shut_all(Direction::Both);
        let waiting = gate.passes(Peer::Name(&n1), Way::In);
        let mut waiting = std::pin::pin!(waiting);
        let long = Duration::from_secs(60);
        assert!(tokio::time::timeout(long, waiting.as_mut()).await.is_err());
        gate.deafen();
        assert!(tokio::time::timeout(long, waiting.as_mut()).await.is_err());
        gate.open();
        waiting.await;
    }
}
