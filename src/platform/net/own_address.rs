//! Asks the kernel which IP addresses this machine has. Nothing here sends a packet or blocks.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// A UDP socket needs some port to connect to. This is the discard port (RFC 863).
const ANY_PORT: u16 = 9;
/// Only a default route leads to this address, which is reserved for documentation (RFC 5737).
const DISTANT_IP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// Returns true if the kernel says that `ip` is not an address of this machine.
pub fn is_foreign(ip: IpAddr) -> bool {
    #[cfg(feature = "simulation")]
    if let Some(own) = crate::sim::net::own_address() {
        return ip != own;
    }
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Returns true if `addresses` is not empty, and a connection to any of them stays on this machine.
pub fn are_own(addresses: &[SocketAddr]) -> bool {
    let is_listed = |ip: IpAddr| match if_addrs::get_if_addrs() {
        Ok(interfaces) => interfaces.iter().any(|interface| interface.ip() == ip),
        // A sandbox may forbid the list.
        Err(_) => !is_foreign(ip),
    };
    let is_own = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified() || is_listed(ip);
    !addresses.is_empty() && addresses.iter().all(|address| is_own(address.ip().to_canonical()))
}

/// Returns the wildcard address of the IP version of `ip`.
pub(super) fn unspecified_like(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Returns the address from which this machine would connect to `ip`, or `None` without a route.
pub fn source_for(ip: IpAddr) -> Option<IpAddr> {
    #[cfg(feature = "simulation")]
    if let Some(own) = crate::sim::net::own_address() {
        return Some(own);
    }
    let socket = UdpSocket::bind((unspecified_like(ip), 0)).ok()?;
    socket.connect((ip, ANY_PORT)).ok()?;
    let source = socket.local_addr().ok()?.ip();
    (!source.is_unspecified() && !source.is_loopback()).then_some(source)
}

/// Returns the address at which other machines most likely reach this one: that of the default
/// route, or else the first one of a working interface. Prefers IPv4.
pub fn primary() -> Option<IpAddr> {
    source_for(DISTANT_IP.into()).or_else(|| all().into_iter().min_by_key(IpAddr::is_ipv6))
}

/// Returns the addresses of all working interfaces, except for loopback.
pub fn all() -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().into_iter().flatten();
    let usable = interfaces.filter(|it| it.is_oper_up() && !it.is_loopback());
    usable.map(|interface| interface.ip()).collect()
}

/// Returns true if this machine has an address in the subnet of `ip`. Assumes the usual size of a
/// subnet: /24 or /64.
pub fn is_neighbour(ip: IpAddr) -> bool {
    match (source_for(ip), ip) {
        (Some(IpAddr::V4(own)), IpAddr::V4(other)) => own.octets()[..3] == other.octets()[..3],
        (Some(IpAddr::V6(own)), IpAddr::V6(other)) => own.segments()[..4] == other.segments()[..4],
        _ => false,
    }
}

/// Returns true in the Windows Subsystem for Linux 2, whose default network is a NAT.
pub fn is_wsl2() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.contains("microsoft-standard") || release.contains("WSL2")
}
