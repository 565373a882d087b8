//! Looks up a host name without loading code into this process. Begin with [`lookup`]. `dns` caches
//! the results.
//!
//! `getaddrinfo` loads the modules in `/etc/nsswitch.conf`, and with them the machine's own glibc.
//! A static binary does not survive that. So on Linux a child process, `getent`, asks those
//! modules. A machine without `getent`, such as a bare container, has none, and `stub_resolver` is
//! enough.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::{Command, Stdio};

use itertools::Itertools as _;
use stegcluster_api::cluster::split_addr;

use super::stub_resolver;

/// Where to look for `getent`. A service may have no useful PATH.
const GETENT_PATHS: [&str; 2] = ["/usr/bin/getent", "getent"];
/// The exit code of `getent` for a name without an address.
const GETENT_NOT_FOUND: i32 = 2;

/// Returns the addresses of `addr` (`HOST:PORT`), in the order that the system prefers. There is at
/// least one. Blocks until the name servers respond or time out.
///
/// # Errors
/// The name is unknown, or no name server responds.
pub fn lookup(addr: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = addr.parse() {
        return Ok(vec![literal]);
    }
    let (host, port) = split_addr(addr);
    let addresses = if host == "localhost" {
        // RFC 6761, section 6.3.
        with_port([Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()], port)
    } else if host.is_empty() || host.starts_with('-') {
        // `getent` would take this for an option.
        Vec::new()
    } else if cfg!(target_os = "linux") {
        match ask_getent(&host, port) {
            // A server often has no module for `.local` names.
            Some(addresses) if addresses.is_empty() => {
                with_port(stub_resolver::resolve_by_multicast(&host).unwrap_or_default(), port)
            }
            Some(addresses) => addresses,
            None => with_port(stub_resolver::resolve(&host)?, port),
        }
    } else {
        #[expect(clippy::disallowed_methods, reason = "only the binary for Linux is static")]
        std::net::ToSocketAddrs::to_socket_addrs(addr)?.collect()
    };
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "no address was found"));
    }
    Ok(addresses)
}

fn with_port(ips: impl IntoIterator<Item = IpAddr>, port: u16) -> Vec<SocketAddr> {
    ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()
}

/// Returns the addresses that `getent` finds, or `None` if this machine has no working `getent`.
fn ask_getent(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    // Standard input may be the client port, which a slow child must not keep open.
    let run = |path| Command::new(path).args(["ahosts", host]).stdin(Stdio::null()).output().ok();
    let output = GETENT_PATHS.into_iter().find_map(run)?;
    match output.status.code() {
        Some(0) => Some(parse_getent(&String::from_utf8_lossy(&output.stdout), port)),
        Some(GETENT_NOT_FOUND) => Some(Vec::new()),
        _ => None,
    }
}

/// Parses lines that begin with an address. `getent` prints each address once per socket type.
fn parse_getent(output: &str, port: u16) -> Vec<SocketAddr> {
    let parse = |ip: &str| {
        // An IPv6 address may have a zone, as in `fe80::1%2`, which only a socket address can hold.
        format!("{ip}:{port}").parse().or_else(|_| format!("[{ip}]:{port}").parse()).ok()
    };
    output.lines().filter_map(|line| parse(line.split_whitespace().next()?)).unique().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_from_getent_counts_once() {
        let output = "10.0.0.2  STREAM laptop2.local\n10.0.0.2  DGRAM\nfe80::1%2 STREAM\n\nnoise\n";
        assert_eq!(parse_getent(output, 80).iter().join(" "), "10.0.0.2:80 [fe80::1%2]:80");
    }

    #[test]
    fn literals_and_localhost_need_no_lookup_and_an_option_is_no_name() {
        assert_eq!(lookup("[::1]:80").unwrap().iter().join(" "), "[::1]:80");
        assert_eq!(lookup("localhost:80").unwrap().iter().join(" "), "127.0.0.1:80 [::1]:80");
        assert_eq!(lookup("--help:80").unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
