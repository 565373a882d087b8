//! Looks up a host name without loading code into this process. `dns` caches the results.
//!
//! `getaddrinfo` loads the modules in `/etc/nsswitch.conf`, and with them the machine's own glibc.
//! A static binary does not survive that. So on Linux a child process, `getent`, asks those
//! modules. A machine without `getent`, such as a bare container, has none, and `stub_resolver` is
//! enough.

use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use itertools::Itertools as _;
use parking_lot::{Condvar, Mutex};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::limits::{DNS_LOOKUPS_MAX, DNS_TIMEOUT};

use super::stub_resolver;
use crate::clock::{self, Instant};
use crate::rt::sleep_blocking;

/// Where to look for `getent`. A service may have no useful PATH.
const GETENT_PATHS: [&str; 2] = ["/usr/bin/getent", "getent"];
/// The exit code of `getent` for a name without an address.
const GETENT_NOT_FOUND: i32 = 2;
/// How often to check whether `getent` has ended.
const GETENT_POLL: Duration = Duration::from_millis(2);

/// The number of lookups that run.
static RUNNING: Mutex<usize> = Mutex::new(0);
static LOOKUP_ENDED: Condvar = Condvar::new();

/// The right to run one of [`DNS_LOOKUPS_MAX`] lookups.
struct LookupSlot;

impl LookupSlot {
    fn acquire(deadline: Instant) -> io::Result<Self> {
        let mut running = RUNNING.lock();
        let timeout = deadline.saturating_duration_since(clock::now());
        LOOKUP_ENDED.wait_while_for(&mut running, |running| *running >= DNS_LOOKUPS_MAX, timeout);
        if *running >= DNS_LOOKUPS_MAX {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "too many other lookups hang"));
        }
        *running += 1;
        Ok(Self)
    }
}

impl Drop for LookupSlot {
    fn drop(&mut self) {
        *RUNNING.lock() -= 1;
        LOOKUP_ENDED.notify_one();
    }
}

/// Returns the addresses of `addr` (`HOST:PORT`), in the order that the system prefers. There is at
/// least one. Blocks until the name servers respond or time out, and while too many others run.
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
        let deadline = clock::now() + DNS_TIMEOUT;
        let _slot = LookupSlot::acquire(deadline)?;
        match ask_getent(&host, port, deadline)? {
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
fn ask_getent(host: &str, port: u16, deadline: Instant) -> io::Result<Option<Vec<SocketAddr>>> {
    let spawn = |path| {
        let mut command = Command::new(path);
        // Standard input may be the client port, which a slow child must not keep open.
        command.args(["ahosts", host]).stdin(Stdio::null()).stderr(Stdio::null());
        command.stdout(Stdio::piped()).spawn().ok()
    };
    let Some(mut child) = GETENT_PATHS.into_iter().find_map(spawn) else { return Ok(None) };
    match (wait_or_kill(&mut child, deadline)?.code(), child.stdout) {
        (Some(0), Some(mut stdout)) => {
            let mut output = Vec::new();
            stdout.read_to_end(&mut output)?;
            Ok(Some(parse_getent(&String::from_utf8_lossy(&output), port)))
        }
        (Some(GETENT_NOT_FOUND), _) => Ok(Some(Vec::new())),
        _ => Ok(None),
    }
}

/// Waits for `child`, and kills it at `deadline`. Its output must fit into its pipe.
fn wait_or_kill(child: &mut Child, deadline: Instant) -> io::Result<ExitStatus> {
    while clock::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        sleep_blocking(GETENT_POLL);
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::new(io::ErrorKind::TimedOut, "no response in time"))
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

    #[test]
    #[cfg(not(feature = "simulation"))]
    fn hanging_child_is_killed_at_its_deadline() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let error = wait_or_kill(&mut child, clock::now() + 5 * GETENT_POLL).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(child.try_wait().unwrap().is_some());
    }

    #[test]
    #[cfg(not(feature = "simulation"))]
    fn lookups_beyond_the_limit_wait_for_a_slot() {
        let acquire = |timeout| LookupSlot::acquire(clock::now() + timeout);
        let mut slots: Vec<_> =
            (0..DNS_LOOKUPS_MAX).map(|_| acquire(DNS_TIMEOUT).unwrap()).collect();
        assert!(acquire(GETENT_POLL).is_err());
        slots.pop();
        assert!(acquire(DNS_TIMEOUT).is_ok());
    }
}
