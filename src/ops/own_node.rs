//! Finds out why the user's own node does not respond.

use std::net::{IpAddr, SocketAddr};

use stegcluster_config::Package;
use stegcluster_config::ledger::WayBack;
use stegcluster_config::ledger::choice::Choice;
use stegcluster_platform::local_node::LocalNode;
use stegcluster_platform::net::own_address;
use stegcluster_platform::step::{Runner, Step};

/// The state of a user's node that does not respond.
#[derive(Debug, Clone, PartialEq)]
pub enum OwnNode {
    /// It runs, but listens on this address, which its machine no longer has.
    LostAddress(IpAddr),
    /// It runs, and should listen at this `HOST:PORT`.
    Unresponsive(String),
    /// It does not run.
    Stopped(WayBack),
    /// Nothing on this machine tells of a node.
    Unknown,
}

impl OwnNode {
    /// Returns the state of the node that a command has chosen. Blocks.
    pub fn of(choice: &Choice) -> Self {
        if let Some(running) = choice.processes.iter().find(|node| node.is_trusted) {
            return Self::running(running);
        }
        let service = || Some(WayBack::StartService(Package::find()?.nodes_or_unknown()));
        choice.way_back.clone().or_else(service).map_or(Self::Unknown, Self::Stopped)
    }

    fn running(node: &LocalNode) -> Self {
        match node.address.parse::<SocketAddr>() {
            Ok(address) if own_address::is_foreign(address.ip()) => Self::LostAddress(address.ip()),
            _ => Self::Unresponsive(node.address.clone()),
        }
    }

    /// Returns `cause`, followed by what is known about the node, and by the hint.
    pub fn after(&self, cause: &str) -> String {
        match self {
            Self::LostAddress(ip) => format!(
                "{cause}: it runs, but this machine no longer has its address {ip}; connect that \
                 network again, or restart the node with another --listen"
            ),
            Self::Unresponsive(address) => format!(
                "{cause}: its process exists, so it is still starting, is frozen, or has a firewall \
                 in front of {address}; try again, or resume it with `fg` if you have suspended it"
            ),
            Self::Stopped(way_back) => way_back.after(cause, Runner::current()),
            Self::Unknown => format!("{cause}; {}", Step::AskServe),
        }
    }

    /// Returns the error of a host on which discovery finds no cluster.
    pub(crate) fn not_found(&self) -> String {
        match self {
            Self::Unknown => format!(
                "no node runs on this host; name a running one with --servers. To try three \
                 temporary nodes, {}",
                Step::LocalTrial
            ),
            _ => self.after("no node runs for your ledger"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_node_without_its_address_gets_other_advice() {
        for (address, is_lost) in [("203.0.113.9:8081", true), ("127.0.0.1:8081", false)] {
            let node = LocalNode { address: address.into(), ..LocalNode::default() };
            assert_eq!(OwnNode::running(&node).after("").contains("--listen"), is_lost);
        }
    }
}
