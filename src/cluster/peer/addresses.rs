//! Where this node and the other members are. Begin with [`PeerAddresses`].
//!
//! An address is a hint. A member is whoever proves itself on the nodes' link, as in WireGuard
//! (J. Donenfeld, 2017, section 2.1). Messages go to the address at which a member last responded
//! to a peer check. What a member announces, and the address from which it connects, only say where
//! `raft::peer_check` looks for it. So a NAT or a proxy cannot break a link that works.
//!
//! The addresses here override those in Raft's configuration, which only a quorum can change.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::{NodeName, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_config::nodes::Endpoint;
use stegcluster_platform::clock;
use tokio::sync::watch;

use crate::view::Member;

/// The addresses of one node process, each as `HOST:PORT`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The address for clients.
    pub http_addr: String,
    /// The address for peers.
    pub raft_addr: String,
    /// A random number for each start, which tells a node that has moved from a copy of that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u32>,
}

impl Location {
    /// Returns the location of a process that starts with `config`.
    pub fn at_start(config: &ServeConfig) -> Self {
        Self {
            http_addr: config.advertise.clone(),
            raft_addr: config.raft_advertise.clone(),
            process: Some(clock::uuid_v4().as_u128() as u32),
        }
    }

    /// Returns true if `other` is the same process, or one that has replaced it at its address.
    pub fn is_same_node(&self, other: &Self) -> bool {
        (self.process.is_some() && self.process == other.process)
            || self.raft_addr == other.raft_addr
    }

    /// Returns the IP address of the Raft port, or `None` for a host name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.raft_addr.parse::<SocketAddr>().ok().map(|address| address.ip())
    }

    /// Returns this location with another Raft address. A client port on the same host moves with
    /// it, unless that host is a name: a name follows its machine by itself.
    pub fn moved_to(&self, raft_addr: &str) -> Self {
        let (http_host, port) = split_addr(&self.http_addr);
        let mut moved = Self { raft_addr: raft_addr.to_owned(), ..self.clone() };
        if self.ip().is_some() && http_host == split_addr(&self.raft_addr).0 {
            moved.http_addr = Endpoint { host: split_addr(raft_addr).0, port }.to_string();
        }
        moved
    }

    /// Returns the Raft address with `ip` as its host, or `None` if its host is a name.
    pub fn raft_addr_at(&self, ip: IpAddr) -> Option<String> {
        let port = self.raft_addr.parse::<SocketAddr>().ok()?.port();
        Some(SocketAddr::new(ip.to_canonical(), port).to_string())
    }

    /// Returns `member` with the addresses of this location.
    pub fn apply_to(&self, member: &Member) -> Member {
        Member {
            http_addr: self.http_addr.clone(),
            raft_addr: self.raft_addr.clone(),
            ..member.clone()
        }
    }
}

/// What a member says about itself in a peer check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAnnouncement {
    /// The id of the member that announces itself.
    pub raft_id: RaftId,
    /// Where the member believes that it is. Others may reach it at another address.
    #[serde(flatten)]
    pub location: Location,
}

/// What this node knows about the whereabouts of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Whereabouts {
    announced: PeerAnnouncement,
    /// The source address of the node's last request.
    source: Option<IpAddr>,
    /// The Raft address at which the node last responded.
    reached_at: Option<String>,
}

/// The content of [`PeerAddresses`].
#[derive(Debug, Default)]
pub struct AddressTable {
    own: Location,
    peers: BTreeMap<NodeName, Whereabouts>,
}

/// How an announcement has arrived.
#[derive(Debug, Clone, Copy)]
pub enum Arrival<'a> {
    /// In a request from this source address.
    RequestFrom(IpAddr),
    /// In the response to a request that was sent to this Raft address.
    ResponseAt(&'a str),
}

/// The table of addresses that the whole node uses. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PeerAddresses {
    table: watch::Sender<AddressTable>,
    /// The name of each Raft id, according to Raft's membership. Ids are never reused.
    names: Arc<RwLock<BTreeMap<RaftId, NodeName>>>,
}

impl PeerAddresses {
    /// Returns where this node is.
    pub fn own(&self) -> Location {
        self.table.borrow().own.clone()
    }

    /// Sets where this node is.
    pub(super) fn set_own(&self, own: Location) {
        self.table.send_modify(|table| table.own = own);
    }

    /// Stores an announcement of `name`.
    pub fn record(&self, name: &NodeName, announced: &PeerAnnouncement, arrival: Arrival<'_>) {
        self.table.send_if_modified(|table| {
            let before = table.peers.get(name);
            let announced = announced.clone();
            let mut after = match before {
                Some(known) if known.announced.raft_id == announced.raft_id => {
                    Whereabouts { announced, ..known.clone() }
                }
                Some(_) | None => Whereabouts { announced, source: None, reached_at: None },
            };
            match arrival {
                Arrival::RequestFrom(source) => after.source = Some(source),
                Arrival::ResponseAt(raft_addr) => after.reached_at = Some(raft_addr.to_owned()),
            }
            let is_new = before != Some(&after);
            table.peers.insert(name.clone(), after);
            is_new
        });
    }

    /// Records that the membership lists `member` as `name`. Only that node can then announce the
    /// member's addresses.
    pub fn bind(&self, member: RaftId, name: &NodeName) {
        if self.names.read().get(&member) != Some(name) {
            self.names.write().insert(member, name.clone());
        }
    }

    /// Returns the name that is bound to `member`.
    pub fn name_of(&self, member: RaftId) -> Option<NodeName> {
        self.names.read().get(&member).cloned()
    }

    fn read<T>(&self, member: RaftId, read: impl FnOnce(&Whereabouts) -> Option<T>) -> Option<T> {
        let name = self.name_of(member)?;
        let table = self.table.borrow();
        read(table.peers.get(&name).filter(|it| it.announced.raft_id == member)?)
    }

    /// Returns the location that `member` has last announced.
    pub fn announced(&self, member: RaftId) -> Option<Location> {
        self.read(member, |it| Some(it.announced.location.clone()))
    }

    /// Returns the Raft address at which `member` last responded, if it has since this node
    /// started.
    pub fn reached_at(&self, member: RaftId) -> Option<String> {
        self.read(member, |it| it.reached_at.clone())
    }

    /// Like [`Self::reached_at`], but with the client address that follows from it.
    pub fn location(&self, member: RaftId) -> Option<Location> {
        self.read(member, |it| Some(it.announced.location.moved_to(it.reached_at.as_ref()?)))
    }

    /// Returns the Raft address of `member` on the machine from which it last connected.
    pub fn seen_at(&self, member: RaftId) -> Option<String> {
        self.read(member, |it| it.announced.location.raft_addr_at(it.source?))
    }

    /// Subscribes to changes of any address.
    pub fn subscribe(&self) -> watch::Receiver<AddressTable> {
        self.table.subscribe()
    }

    /// Waits until `read` returns something else than at the first poll. Cancel-safe.
    pub async fn wait_for_change<T: PartialEq>(&self, read: impl Fn() -> T) {
        let mut changes = self.subscribe();
        let before = read();
        // `self` holds the sender, so the channel stays open.
        while changes.changed().await.is_ok() && read() == before {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> PeerAnnouncement {
        let location = Location {
            http_addr: format!("{host}:8081"),
            raft_addr: format!("{host}:5001"),
            process: None,
        };
        PeerAnnouncement { raft_id: RaftId(4), location }
    }

    fn table_with_n4() -> (PeerAddresses, NodeName) {
        let addresses = PeerAddresses::default();
        let n4 = "n4".parse().unwrap();
        addresses.bind(RaftId(4), &n4);
        (addresses, n4)
    }

    #[test]
    fn node_cannot_announce_the_addresses_of_another_member() {
        let (addresses, _) = table_with_n4();
        addresses.record(&"n2".parse().unwrap(), &at("b"), Arrival::ResponseAt("b:5001"));
        assert_eq!(addresses.location(RaftId(4)), None);
    }

    #[test]
    fn only_a_response_moves_a_member() {
        let (addresses, n4) = table_with_n4();
        addresses.record(&n4, &at("10.0.0.4"), Arrival::ResponseAt("10.0.0.4:5001"));
        let nat = Arrival::RequestFrom("::ffff:10.0.0.9".parse().unwrap());
        addresses.record(&n4, &at("10.0.0.5"), nat);
        assert_eq!(addresses.location(RaftId(4)).unwrap().http_addr, "10.0.0.4:8081");
        assert_eq!(addresses.seen_at(RaftId(4)).unwrap(), "10.0.0.9:5001");
        addresses.record(&n4, &at("10.0.0.5"), Arrival::ResponseAt("10.0.0.9:5001"));
        assert_eq!(addresses.location(RaftId(4)), Some(at("10.0.0.9").location));
    }

    #[test]
    fn host_name_is_not_replaced_by_an_ip_address() {
        let (addresses, n4) = table_with_n4();
        addresses.record(&n4, &at("n4.example"), Arrival::RequestFrom([10, 0, 0, 9].into()));
        assert_eq!(addresses.seen_at(RaftId(4)), None);
        addresses.record(&n4, &at("n4.example"), Arrival::ResponseAt("10.0.0.4:5001"));
        assert_eq!(addresses.location(RaftId(4)).unwrap().http_addr, "n4.example:8081");
    }
}
