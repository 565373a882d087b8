//! Recognises the usual slips in setting up several machines, and says what to do. Begin with
//! [`WrongAddress`] and [`diagnose`].

use std::net::IpAddr;
use std::path::Path;

use stegcluster_advice::machine::{WSL_ADVICE, leftover_advice};
use stegcluster_api::cluster::{ClusterStatus, NodeMode};
use stegcluster_api::machine::{has_leftover_cluster, is_loopback};
use stegcluster_cluster::peer::addresses::Location;
use stegcluster_cluster::replica::Replica;
use stegcluster_config::join::wrong_id;
use stegcluster_config::nodes::Endpoint;
use stegcluster_config::{Contact, ServeConfig};
use stegcluster_platform::net::dns;
use stegcluster_platform::net::own_address::{self, are_own, is_foreign, source_for};
use stegcluster_platform::step::{NodeRef, Step};

const CONNECT_ADVICE: &str = "connect it to the network of the other nodes";

/// What a node has seen of its machine and its network.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// The node runs in WSL2, expects connections from other machines, and has never had a working
    /// peer.
    pub is_behind_wsl: bool,
    /// The node was given no other node to contact.
    pub is_founder: bool,
    /// The value of `--join` that leads to this node, if it is a member.
    pub join_value: Option<String>,
}

/// The node list gives this node an address that its machine does not have.
#[derive(Debug, Clone, Copy)]
pub struct WrongAddress {
    listed: IpAddr,
    /// The address that the machine has instead. `None` if it has no network.
    pub actual: Option<IpAddr>,
}

impl WrongAddress {
    /// Returns `None` if the machine has the address `raft_addr`, or if that is unknown. Never blocks.
    pub fn find(raft_addr: &str) -> Option<Self> {
        let listed = dns::cached(raft_addr);
        if !listed.iter().all(|address| is_foreign(address.ip())) {
            return None;
        }
        let listed = listed.first()?.ip();
        Some(Self { listed, actual: source_for(listed).or_else(own_address::primary) })
    }

    /// Returns the warning of the node with `config`. Never blocks.
    pub fn warning(self, config: &ServeConfig, is_behind_wsl: bool) -> Option<String> {
        let Self { listed, actual } = self;
        if let Some(peer) = config.peers.iter().find(|peer| are_own(&dns::cached(&peer.raft_addr)))
        {
            return Some(format!(
                "this node is called {}, but {}",
                config.id,
                wrong_id(&peer.name)
            ));
        }
        if is_behind_wsl {
            // The list should have the address of Windows. Other warnings have the advice.
            return None;
        }
        let id = &config.id;
        Some(match actual {
            Some(actual) => format!(
                "the node list gives {id} the address {listed}, but this machine has {actual}; \
                 unless a router forwards {listed} to this machine (NAT), {}",
                Step::CorrectList
            ),
            None => format!(
                "this machine has no network, and so does not have {listed}, which the node list \
                 gives to {id}; {CONNECT_ADVICE}"
            ),
        })
    }
}

/// Returns the warning of a node in WSL2 that reaches other machines, although none reaches it.
pub fn nat_warning() -> String {
    format!(
        "this node runs in WSL2, behind NAT, so it reaches other nodes, but none reaches it; \
         {WSL_ADVICE}"
    )
}

/// Returns the warning of a single node that nodes of another cluster keep calling.
pub fn second_ledger_warning(caller: IpAddr) -> String {
    format!(
        "a node of another cluster at {caller} keeps calling this single node, so this machine \
         may have lost its data and begun a second ledger; before you mark anything, see \"A second \
         ledger\" in repair.md"
    )
}

/// Returns each address at which another machine may reach this node, the announced one first. Any
/// of them may belong to a VPN or to a bridge for containers.
pub fn own_contacts(replica: &Replica) -> Vec<Contact> {
    let own = replica.links.addresses().own();
    let listen = replica.config.raft_listen.ip();
    let mut ips = if listen.is_unspecified() { own_address::all() } else { Vec::new() };
    ips.retain(|ip| ip.is_ipv4() || listen.is_ipv6());
    let others = ips.into_iter().filter_map(|ip| Some(own.moved_to(&own.raft_addr_at(ip)?)));
    let contact =
        |it: Location| Contact { name: None, http_addr: it.http_addr, raft_addr: it.raft_addr };
    std::iter::once(own.clone()).chain(others).map(contact).collect()
}

/// Returns a warning if the node with this `status` needs a network, and its machine has none.
pub fn offline_warning(status: &ClusterStatus) -> Option<String> {
    let needs_network = !status.quorum && status.nodes.iter().any(|node| !is_loopback(node));
    let is_offline = needs_network && own_address::all().is_empty();
    is_offline.then(|| format!("this machine has no network; {CONNECT_ADVICE}"))
}

/// Returns the likely reason why the node with this `status` works with no other node.
pub fn diagnose(status: &ClusterStatus, seen: &Surroundings, data_dir: &Path) -> Option<String> {
    let own = status.own()?;
    if has_leftover_cluster(status) {
        return Some(format!(
            "the data directory {} belongs to another cluster, whose nodes all ran on this machine; \
             {}",
            data_dir.display(),
            leftover_advice(NodeRef::new(&own.id, data_dir))
        ));
    }
    if seen.is_behind_wsl {
        return Some(format!(
            "this node runs in WSL2, behind NAT, and has no working peer yet; {WSL_ADVICE}"
        ));
    }
    if own.mode == NodeMode::Joining && own.term == 0 && !seen.is_founder {
        let address = Endpoint { host: own.ip.clone(), port: own.raft_port };
        return Some(format!(
            "the cluster has admitted this node, but no leader has reached it at {address}; open \
             the ports {} and {} in this machine's firewall, or give another address with \
             --listen",
            own.raft_port, own.http_port
        ));
    }
    let mut others = status.nodes.iter().filter(|node| node.id != own.id).peekable();
    let has_lost_members = others.peek().is_some() && others.all(|node| !node.responds);
    if let Some(join) = &seen.join_value
        && has_lost_members
        && !is_loopback(own)
        && !status.quorum
        && own.faults.is_empty()
    {
        return Some(format!(
            "no other member responds at its last known address; check that their machines are \
             on, and in this network. If all addresses have changed, {}",
            Step::AnnounceAddress(join.clone())
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use stegcluster_api::cluster::NodeStatus;

    use super::*;

    /// Returns the status of n1 at 10.0.0.1, whose only other voter is at `peer`.
    fn status(peer: &str) -> ClusterStatus {
        let node = |name: &str, addr: &str| NodeStatus {
            voter: true,
            ..NodeStatus::unknown(name.parse().unwrap(), addr, addr)
        };
        let nodes = vec![node("n1", "10.0.0.1:1"), node("n2", peer)];
        ClusterStatus { node: Some(nodes[0].id.clone()), nodes, ..ClusterStatus::default() }
    }

    #[test]
    fn each_slip_names_its_cause() {
        stegcluster_advice::install();
        let nothing = Surroundings::default();
        let wsl = Surroundings { is_behind_wsl: true, ..nothing.clone() };
        let lost = Surroundings { join_value: Some("10.0.0.1".into()), ..nothing.clone() };
        let remote = status("10.0.0.2:1");
        let mut unreached = remote.clone();
        unreached.nodes[0].mode = NodeMode::Joining;
        for (status, seen, expected) in [
            (&status("127.0.0.1:2"), &nothing, "data/n1 belongs to another cluster"),
            (&unreached, &wsl, "networkingMode=mirrored"),
            (&unreached, &nothing, "this machine's firewall"),
            (&remote, &lost, "`stegcluster serve --restart --join 10.0.0.1`"),
        ] {
            let cause = diagnose(status, seen, Path::new("data/n1")).unwrap();
            assert!(cause.contains(expected), "{cause}");
        }
        assert_eq!(diagnose(&remote, &nothing, Path::new("data/n1")), None);
    }
}
