//! Keeps the address that this node announces current while its machine moves.
//!
//! The peers find a node without this, from the source of its requests. But the node must notice
//! that its open connections are dead, and its status must show where clients reach it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use stegcluster_platform::net::own_address::{is_foreign, primary, source_for};

use super::Replica;

/// About as long as the followers need to suspect a silent leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The subject of the warning that the machine no longer has the address on which the node listens.
pub const LOST_ADDRESS_WARNING: &str = "own address";

/// Follows the address of this machine until the node stops. Cancel-safe.
pub async fn follow(replica: Replica) {
    let listen = replica.config.raft_listen.ip();
    if listen.is_unspecified() {
        follow_machine(&replica).await;
    } else if !listen.is_loopback() {
        watch_listen_address(&replica, listen).await;
    }
}

async fn follow_machine(replica: &Replica) {
    // Behind a NAT, the address in a node list never belongs to this machine.
    let mut was_own = replica.config.peers.is_empty();
    loop {
        let own = replica.links.addresses().own();
        let Some(announced) = own.ip() else { return };
        let is_own = !is_foreign(announced);
        was_own |= is_own;
        let new_ip = if was_own && !is_own {
            source_for(announced).or_else(primary)
        } else {
            better_ip(announced, &reached_at(replica))
        };
        if let Some(raft_addr) = new_ip.and_then(|ip| own.raft_addr_at(ip)) {
            let moved = own.moved_to(&raft_addr);
            tracing::info!(
                from = own.http_addr,
                to = moved.http_addr,
                "this node has a new address"
            );
            replica.links.move_to(moved);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the IP addresses at which the members reach this node.
fn reached_at(replica: &Replica) -> Vec<IpAddr> {
    let addrs = replica.consensus.get().map(|it| it.own_addrs_by_peers()).unwrap_or_default();
    addrs.iter().filter_map(|addr| addr.parse::<SocketAddr>().ok()).map(|it| it.ip()).collect()
}

/// Returns the address of this machine at which members reach it, if none does at `announced`. That
/// one may belong to a VPN, or come from an outdated node list.
fn better_ip(announced: IpAddr, reached_at: &[IpAddr]) -> Option<IpAddr> {
    if reached_at.contains(&announced) {
        return None;
    }
    reached_at.iter().copied().find(|ip| !ip.is_loopback() && !is_foreign(*ip))
}

/// A node that listens on one address cannot follow its machine. It can still send, so its
/// followers would keep a leader that they cannot reach.
async fn watch_listen_address(replica: &Replica, listen: IpAddr) {
    let mut is_lost = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let was_lost = std::mem::replace(&mut is_lost, is_foreign(listen));
        if !is_lost {
            replica.warnings.clear(LOST_ADDRESS_WARNING);
            continue;
        }
        if !was_lost {
            replica.links.close_all_idle();
        }
        replica.warnings.set(
            LOST_ADDRESS_WARNING,
            format!(
                "this node listens only on {listen}, and this machine no longer has that address; \
                 connect that network again, or restart the node with another --listen"
            ),
        );
        if replica.state.get().has_quorum() {
            replica.transfer_leadership("this node has lost its address").await;
        }
    }
}
