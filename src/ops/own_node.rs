//! Finds out why the user's own node does not respond.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use stegcluster_api::advice::{Runner, Step};
use stegcluster_config::Package;
use stegcluster_config::ledger::WayBack;
use stegcluster_config::ledger::choice::Choice;
use stegcluster_platform::local_node::LocalNode;
use stegcluster_platform::net::own_address;

/// The state of a user's node that does not respond. It displays as advice, without the last full
/// stop.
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
}

impl fmt::Display for OwnNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LostAddress(ip) => write!(
                f,
                "It runs, but this machine no longer has its address {ip}. Connect that network \
                 again, or restart the node with another --listen"
            ),
            Self::Unresponsive(address) => write!(
                f,
                "Its process exists, so it is still starting, is frozen, or has a firewall in \
                 front of {address}. A freeze from `kill-leader`, the drill or the dashboard ends \
                 by itself. If you have suspended it, resume it with `fg` or `kill -CONT`"
            ),
            Self::Stopped(way_back) => f.write_str(&way_back.describe(Runner::current())),
            Self::Unknown => write!(f, "To start one, {}", Step::AskServe),
        }
    }
}

/// Returns the sentences, without full stops, for a host on which discovery finds no cluster.
pub(crate) fn not_found(own: &OwnNode) -> [String; 3] {
    let others = format!(
        "If your cluster runs on other machines, give their addresses with --servers. To try \
         three nodes on this machine, {}",
        Step::LocalTrial
    );
    let cause = match own {
        OwnNode::Unknown => "no node runs on this host",
        _ => "no node runs for your ledger",
    };
    [cause.to_owned(), own.to_string(), others]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_node_without_its_address_gets_other_advice() {
        for (address, is_lost) in [("203.0.113.9:8081", true), ("127.0.0.1:8081", false)] {
            let node = LocalNode { address: address.into(), ..LocalNode::default() };
            assert_eq!(OwnNode::running(&node).to_string().contains("--listen"), is_lost);
        }
    }
}
