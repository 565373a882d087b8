//! Notices that this machine has got another IP address, for example from DHCP. Begin with
//! [`AddressWatch::check`].

use std::net::{IpAddr, SocketAddr};

use stegcluster_host::net::own_address::{is_foreign, source_for};

/// Compares the advertised address with the addresses of this machine.
#[derive(Debug)]
pub struct AddressWatch {
    /// `None` for a host name: the peers follow its DNS record.
    advertised: Option<IpAddr>,
    /// True if this machine has had the advertised address since the node started.
    was_own: bool,
}

impl AddressWatch {
    /// Watches `advertised`, which is `HOST:PORT`.
    pub fn new(advertised: &str) -> Self {
        let advertised = advertised.parse::<SocketAddr>().ok().map(|address| address.ip());
        Self { advertised, was_own: false }
    }

    /// Returns the machine's new address, if it has lost the advertised one.
    pub fn check(&mut self, has_quorum: bool) -> Option<IpAddr> {
        let advertised = self.advertised?;
        if !is_foreign(advertised) {
            self.was_own = true;
            return None;
        }
        // Behind NAT, the advertised address is never ours. But it is then in another subnet.
        let has_moved = |new: &IpAddr| self.was_own || (!has_quorum && is_near(*new, advertised));
        source_for(advertised).filter(has_moved)
    }
}

/// Returns true if both addresses are in one subnet of the usual size: /24 or /64.
fn is_near(a: IpAddr, b: IpAddr) -> bool {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => a.octets()[..3] == b.octets()[..3],
        (IpAddr::V6(a), IpAddr::V6(b)) => a.segments()[..4] == b.segments()[..4],
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_address_host_name_and_nat_are_no_move() {
        for advertised in ["127.0.0.1:8081", "n1.example.org:8081", "203.0.113.9:8081"] {
            assert_eq!(AddressWatch::new(advertised).check(false), None, "{advertised}");
        }
    }
}
