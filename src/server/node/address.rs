//! Notices that this machine has got another IP address, for example from DHCP. Begin with
//! [`AddressWatch::check`].

use std::net::{IpAddr, SocketAddr};

use stegcluster_platform::net::own_address::{self, is_foreign, is_neighbour, source_for};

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
        if self.was_own || (!has_quorum && is_neighbour(advertised)) {
            source_for(advertised).or_else(own_address::primary)
        } else {
            None
        }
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
