//! Parses the node list (`--peers` or `nodes:`), and derives this node's listen and advertised
//! addresses. Start at [`NodeList`].

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::net::lookup::lookup;
use stegcluster_platform::net::own_address::are_own;

use crate::error::Mismatch;

/// The default Raft port is the client port minus this number: 8081 gives 5001.
pub const RAFT_PORT_OFFSET: u16 = 3080;

/// The client port of an address that names none.
pub const PORT_DEFAULT: u16 = 8081;
const RAFT_PORT_DEFAULT: u16 = PORT_DEFAULT - RAFT_PORT_OFFSET;

const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT_DEFAULT);

/// Debian and Ubuntu map the machine's own name to this address in `/etc/hosts`.
const HOSTNAME_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// A configured peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// The peer's name in the node list.
    pub name: NodeName,
    /// `HOST:PORT` of the peer's client port.
    pub http_addr: String,
    /// `HOST:PORT` of the peer's Raft port.
    pub raft_addr: String,
}

impl PeerConfig {
    /// Returns true if the Raft address is the one that follows from the client address.
    pub fn has_default_raft_addr(&self) -> bool {
        is_default_raft_addr(&self.http_addr, &self.raft_addr)
    }
}

/// The addresses at which another node may run, each as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Contact {
    /// `None` for an address in `--join`, which may be that of any member.
    pub name: Option<NodeName>,
    /// The address of the client port.
    pub http_addr: String,
    /// The address of the Raft port.
    pub raft_addr: String,
}

impl From<&PeerConfig> for Contact {
    fn from(peer: &PeerConfig) -> Self {
        let PeerConfig { name, http_addr, raft_addr } = peer.clone();
        Self { name: Some(name), http_addr, raft_addr }
    }
}

/// The value of `--join`. Clap would take a plain `Vec` for a repeated flag.
pub type Contacts = Vec<Contact>;

fn parse_contact(text: &str) -> Result<Contact, String> {
    let (address, raft) = split_raft(text.trim());
    let (http, raft) = parse_addrs(address, raft)?;
    Ok(Contact { name: None, http_addr: http.to_string(), raft_addr: raft.to_string() })
}

/// Parses `HOST[:PORT][/RAFT_PORT],...`.
pub fn parse_contacts(text: &str) -> Result<Contacts, String> {
    text.split(',').map(parse_contact).collect()
}

/// A host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// IPv6 addresses are stored without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not HOST or HOST:PORT, such as 10.0.0.1:8081");
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let host = match host.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')) {
            Some(inner) => inner.parse::<Ipv6Addr>().map_err(|_| invalid())?.to_string(),
            None => host.to_owned(),
        };
        if Self::is_host(&host) && (host.contains(':') == text.starts_with('[')) {
            Ok(Self { host, port })
        } else {
            Err(invalid())
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Endpoint {
    /// Returns true if `text` is a host name, or an IP address without brackets.
    pub fn is_host(text: &str) -> bool {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        !text.is_empty() && (text.chars().all(is_name) || text.parse::<IpAddr>().is_ok())
    }

    /// Parses `HOST:PORT`, or a `HOST` whose port is `default_port`. Either may be written as a
    /// URL.
    pub fn parse_or(text: &str, default_port: u16) -> Result<Self, String> {
        let text = without_scheme(text).trim_end_matches('/');
        text.parse().or_else(|error| {
            if let Ok(ip) = text.parse::<IpAddr>() {
                return Ok(SocketAddr::new(ip, default_port).into());
            }
            // Such a text is a port or a mistyped address, and no name.
            if text.chars().all(|c| c.is_ascii_digit() || c == '.') {
                return Err(error);
            }
            format!("{text}:{default_port}").parse().map_err(|_| error)
        })
    }

    /// Returns the host as an IP address, if it is one. `localhost` counts as 127.0.0.1.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        match self.host.as_str() {
            "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            host => host.parse().ok(),
        }
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Resolves the host to an address to bind. Prefers local addresses, then IPv4.
    fn resolve(&self) -> Result<SocketAddr, String> {
        if let Some(ip) = self.ip() {
            return Ok(SocketAddr::new(ip, self.port));
        }
        let failed = |cause| format!("the DNS lookup of {:?} failed: {cause}", self.host);
        let addrs = lookup(&self.to_string()).map_err(failed)?.into_iter();
        let best = addrs.min_by_key(|address| (!can_bind(address.ip()), address.is_ipv6()));
        best.ok_or_else(|| format!("host {:?} has no address", self.host))
    }

    /// Returns the listen address for this advertised endpoint. Except for loopback, it is a
    /// wildcard address, because an advertised DNS name or NAT address may not be bindable.
    fn listen_addr(&self) -> SocketAddr {
        let ip = match self.ip() {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
            // A host name may resolve to IPv4 or IPv6, and `[::]` accepts both.
            None if can_bind(Ipv6Addr::UNSPECIFIED.into()) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
            Some(IpAddr::V4(_)) | None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        };
        SocketAddr::new(ip, self.port)
    }
}

fn without_scheme(text: &str) -> &str {
    text.strip_prefix("http://").or(text.strip_prefix("https://")).unwrap_or(text)
}

/// The machine at an address, as far as that shows without a name lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Machine {
    This,
    Host(String),
}

impl Machine {
    /// Returns the machine at `HOST:PORT`.
    pub fn at(addr: &str) -> Self {
        let (host, port) = split_addr(addr);
        let endpoint = Endpoint { host, port };
        match endpoint.ip() {
            Some(ip) if are_own(&[SocketAddr::new(ip, port)]) => Self::This,
            Some(_) | None => Self::Host(endpoint.host),
        }
    }
}

/// Returns true if `ip` is an address of this host.
pub fn can_bind(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }
}

/// Returns the client addresses in the value of `--peers`, unparsed and in order.
pub fn client_addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter_map(|entry| Some(split_raft(entry.split_once('=')?.1).0))
}

/// Splits `ADDRESS[/RAFT]`.
fn split_raft(text: &str) -> (&str, Option<&str>) {
    let host_at = text.find("://").map_or(0, |at| at + "://".len());
    match text[host_at..].trim_end_matches('/').split_once('/') {
        Some((host, raft)) => (&text[..host_at + host.len()], Some(raft)),
        None => (text, None),
    }
}

/// A valid node list: no name and no address occurs twice. It is parsed from
/// `NAME=HOST[:PORT][/RAFT_PORT],...`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeList(BTreeMap<NodeName, NodeAddrs>);

/// A node's client and Raft addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeAddrs {
    http: Endpoint,
    raft: Endpoint,
}

/// This node's listen and advertised addresses, and its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topology {
    pub listen: SocketAddr,
    pub raft_listen: SocketAddr,
    pub advertise: String,
    pub raft_advertise: String,
    pub peers: Vec<PeerConfig>,
    pub warnings: Vec<String>,
}

impl FromStr for NodeList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut list = Self::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let Some((name, addresses)) = entry.split_once('=') else {
                return Err(format!(
                    "{entry:?} is not NAME=HOST[:PORT][/RAFT_PORT]; write, for instance, n1=10.0.0.1,n2=10.0.0.2"
                ));
            };
            let name = name.trim().parse::<NodeName>().map_err(|error| error.to_string())?;
            let (address, raft) = split_raft(addresses);
            list.add(name, address.trim(), raft)?;
        }
        if list.0.is_empty() {
            return Err(
                "the node list is empty; to start a single node, use --init instead".to_owned()
            );
        }
        Ok(list)
    }
}

impl NodeList {
    /// Adds a node. `raft` is `HOST:PORT`, `HOST` or `PORT`.
    pub(super) fn add(
        &mut self,
        name: NodeName,
        address: &str,
        raft: Option<&str>,
    ) -> Result<(), String> {
        let (http, raft) = parse_addrs(address, raft).map_err(|it| format!("node {name}: {it}"))?;
        if http == raft {
            return Err(format!(
                "node {name} has {http} for clients and for Raft, but these need different ports"
            ));
        }
        if self.0.contains_key(&name) {
            return Err(format!("node {name} is listed twice"));
        }
        for (owner, node) in &self.0 {
            let is_taken = |endpoint: &&Endpoint| [&node.http, &node.raft].contains(endpoint);
            if let Some(taken) = [&http, &raft].into_iter().find(is_taken) {
                return Err(format!("nodes {owner} and {name} have the same address {taken}"));
            }
        }
        self.0.insert(name, NodeAddrs { http, raft });
        Ok(())
    }

    /// Returns all nodes, sorted by name.
    pub fn peers(&self) -> Vec<PeerConfig> {
        let peer = |(name, node): (&NodeName, &NodeAddrs)| PeerConfig {
            name: name.clone(),
            http_addr: node.http.to_string(),
            raft_addr: node.raft.to_string(),
        };
        self.0.iter().map(peer).collect()
    }

    /// Derives the addresses of the node `id` and its peers. The list has that node, or is empty.
    pub(super) fn topology(
        mut self,
        id: &NodeName,
        listen: Option<&str>,
        raft_listen: Option<&str>,
    ) -> Result<Topology, Mismatch> {
        let in_listen = |cause| Mismatch::new(&["listen"], cause);
        let in_raft_listen = |cause| Mismatch::new(&["raft_listen", "listen", "nodes"], cause);
        let own = self.0.remove(id);
        let listen = match (listen, own.as_ref().map(|own| &own.http)) {
            (Some(text), listed) => parse_listen(text, listed, PORT_DEFAULT).map_err(in_listen)?,
            (None, Some(listed)) => listed.listen_addr(),
            (None, None) => LISTEN_DEFAULT,
        };
        let raft_port = default_raft_port(listen.port());
        let raft_listen = match (raft_listen, own.as_ref()) {
            (Some(text), own) => {
                let port = raft_port.unwrap_or(RAFT_PORT_DEFAULT);
                parse_listen(text, own.map(|own| &own.raft), port).map_err(in_raft_listen)?
            }
            (None, Some(own)) => own.raft_listen(listen),
            (None, None) => SocketAddr::new(listen.ip(), raft_port.map_err(in_listen)?),
        };
        if listen == raft_listen && listen.port() != 0 {
            return Err(in_raft_listen(format!("clients and other nodes cannot share {listen}")));
        }
        let own = own.unwrap_or_else(|| NodeAddrs::without_peers(listen, raft_listen));
        Ok(Topology {
            listen,
            raft_listen,
            advertise: own.http.to_string(),
            raft_advertise: own.raft.to_string(),
            peers: self.peers(),
            warnings: warnings(self.0.len() + 1, &own.raft, raft_listen),
        })
    }
}

impl NodeAddrs {
    /// Returns the addresses that a node without peers shows in its status.
    fn without_peers(listen: SocketAddr, raft_listen: SocketAddr) -> Self {
        let ip = match listen.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            ip => ip,
        };
        let mut raft = raft_listen;
        if raft.ip().is_unspecified() || raft.ip().is_loopback() {
            raft.set_ip(ip);
        }
        Self { http: SocketAddr::new(ip, listen.port()).into(), raft: raft.into() }
    }

    /// Returns the default listen address for peers. If both ports advertise the same host, it is
    /// on the interface of `listen`.
    fn raft_listen(&self, listen: SocketAddr) -> SocketAddr {
        let mut address = self.raft.listen_addr();
        let is_open = !address.ip().is_loopback() && !listen.ip().is_loopback();
        if is_open && self.raft.host == self.http.host {
            address.set_ip(listen.ip());
        }
        address
    }
}

/// Parses the client address and the Raft address at which other machines reach a node. The host
/// and port for Raft default to values derived from the client address.
fn parse_addrs(address: &str, raft: Option<&str>) -> Result<(Endpoint, Endpoint), String> {
    let http = Endpoint::parse_or(address, PORT_DEFAULT)?;
    if http.port == 0 {
        return Err("its port must be a fixed one, not 0".to_owned());
    }
    if http.ip().is_some_and(|ip| ip.is_unspecified()) {
        return Err(format!("{http} is not an address that other machines can connect to"));
    }
    let on_same_host = |port| Endpoint { host: http.host.clone(), port };
    let raft = match raft.map(str::trim) {
        None => on_same_host(default_raft_port(http.port)?),
        Some(text) if text.chars().all(|c| c.is_ascii_digit()) => match text.parse() {
            Ok(0) | Err(_) => return Err(format!("{text:?} is not a Raft port, 1 to 65535")),
            Ok(port) => on_same_host(port),
        },
        Some(text) => {
            Endpoint::parse_or(text, default_raft_port(http.port).unwrap_or(RAFT_PORT_DEFAULT))?
        }
    };
    Ok((http, raft))
}

/// Returns true if `raft_addr` is the one that follows from the client address `http_addr`.
pub(super) fn is_default_raft_addr(http_addr: &str, raft_addr: &str) -> bool {
    parse_addrs(http_addr, None).is_ok_and(|(_, raft)| raft.to_string() == raft_addr)
}

/// Returns the default Raft port for a client port. Port 0 (ephemeral) maps to 0.
fn default_raft_port(client: u16) -> Result<u16, String> {
    match client.checked_sub(RAFT_PORT_OFFSET) {
        _ if client == 0 => Ok(0),
        Some(port) if port > 0 => Ok(port),
        _ => Err(format!(
            "the default Raft port is the client port minus {RAFT_PORT_OFFSET}, and {client} is \
             too low for that; use a higher client port, or give a Raft port with --raft-listen, \
             and as HOST:PORT/RAFT_PORT in --peers"
        )),
    }
}

/// Parses and resolves a listen address. `listed` is this port's address in the node list. Without
/// a port, the address has that of `listed`, or else `default_port`.
fn parse_listen(
    text: &str,
    listed: Option<&Endpoint>,
    default_port: u16,
) -> Result<SocketAddr, String> {
    let endpoint = Endpoint::parse_or(text, listed.map_or(default_port, |listed| listed.port))?;
    let address = endpoint.resolve()?;
    // Debian resolves the host's own name to 127.0.1.1, which peers cannot reach. Listen on all
    // interfaces instead.
    let is_placeholder = address.ip() == HOSTNAME_LOOPBACK && listed == Some(&endpoint);
    Ok(if is_placeholder { endpoint.listen_addr() } else { address })
}

/// Returns the warnings of a node that listens for peers on `address`, in a list of `count` nodes.
fn warnings(count: usize, raft_advertise: &Endpoint, address: SocketAddr) -> Vec<String> {
    let mut warnings = Vec::new();
    if count.is_multiple_of(2) {
        let odd = count - 1;
        warnings.push(format!(
            "a cluster of {count} nodes survives only as many failures as a cluster of {odd}, \
             because more than half of the nodes must work; use 1, 3 or 5 nodes"
        ));
    }
    let is_local = address.ip().is_loopback() && !raft_advertise.is_loopback();
    if count > 1 && (raft_advertise.port != address.port() || is_local) {
        warnings.push(format!(
            "the other nodes connect to {raft_advertise}, but this node listens on {address} \
             (--raft-listen), which works only if something forwards these connections"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the topology, or the key and the cause of the error. An empty text is an unset
    /// setting.
    fn resolve(id: &str, peers: &str, listen: &str, raft_listen: &str) -> Result<Topology, String> {
        let list = match peers {
            "" => NodeList::default(),
            text => text.parse().map_err(|cause| format!("nodes: {cause}"))?,
        };
        let [listen, raft_listen] = [listen, raft_listen].map(|it| (!it.is_empty()).then_some(it));
        let topology = list.topology(&id.parse().unwrap(), listen, raft_listen);
        topology.map_err(|mismatch| format!("{}: {}", mismatch.keys[0], mismatch.cause))
    }

    /// One line: listen, raft_listen, advertise, raft_advertise, then the peers.
    fn format(topology: &Topology) -> String {
        let mut text = format!(
            "{} {} {} {}",
            topology.listen, topology.raft_listen, topology.advertise, topology.raft_advertise
        );
        for peer in &topology.peers {
            text += &format!(" {}={}/{}", peer.name, peer.http_addr, peer.raft_addr);
        }
        text
    }

    #[test]
    fn addresses_come_from_flags_or_the_node_list() {
        let one = "127.0.0.1:8081 127.0.0.1:5001 127.0.0.1:8081 127.0.0.1:5001";
        let three = "n1=10.0.0.1:8081,n2=10.0.0.2:8082,n3=host-3:8083/6003";
        let local = "n1=127.0.0.1:8081,n2=localhost:8082";
        let table = [
            ("n1", "", "", "", one),
            (
                "n1",
                "",
                "0.0.0.0:9000",
                "",
                "0.0.0.0:9000 0.0.0.0:5920 127.0.0.1:9000 127.0.0.1:5920",
            ),
            ("n1", "", "127.0.0.1:0", "", "127.0.0.1:0 127.0.0.1:0 127.0.0.1:0 127.0.0.1:0"),
            (
                "n1",
                "",
                "127.0.0.1:80",
                "127.0.0.1:81",
                "127.0.0.1:80 127.0.0.1:81 127.0.0.1:80 127.0.0.1:81",
            ),
            ("n1", "", "[::1]:8081", "", "[::1]:8081 [::1]:5001 [::1]:8081 [::1]:5001"),
            (
                "n1",
                three,
                "",
                "",
                "0.0.0.0:8081 0.0.0.0:5001 10.0.0.1:8081 10.0.0.1:5001 \
                 n2=10.0.0.2:8082/10.0.0.2:5002 n3=host-3:8083/host-3:6003",
            ),
            (
                "n3",
                three,
                "",
                "",
                "[::]:8083 [::]:6003 host-3:8083 host-3:6003 \
                 n1=10.0.0.1:8081/10.0.0.1:5001 n2=10.0.0.2:8082/10.0.0.2:5002",
            ),
            // --listen changes the bind address, but not the advertised address.
            (
                "n1",
                three,
                "10.0.0.9:7000",
                "",
                "10.0.0.9:7000 10.0.0.9:5001 10.0.0.1:8081 10.0.0.1:5001 \
                 n2=10.0.0.2:8082/10.0.0.2:5002 n3=host-3:8083/host-3:6003",
            ),
            // The Raft port must be open to the other nodes, even if the client port is not.
            (
                "n1",
                "n1=127.0.0.1:8081/10.0.0.1:5001",
                "",
                "",
                "127.0.0.1:8081 0.0.0.0:5001 127.0.0.1:8081 10.0.0.1:5001",
            ),
            (
                "n1",
                "n1=10.0.0.1:8081",
                "127.0.0.1:7000",
                "",
                "127.0.0.1:7000 0.0.0.0:5001 10.0.0.1:8081 10.0.0.1:5001",
            ),
            // The Raft port stays on loopback if it is advertised on loopback.
            (
                "n1",
                "n1=127.0.0.1:8081",
                "0.0.0.0:8081",
                "",
                "0.0.0.0:8081 127.0.0.1:5001 127.0.0.1:8081 127.0.0.1:5001",
            ),
            (
                "n2",
                local,
                "",
                "",
                "127.0.0.1:8082 127.0.0.1:5002 localhost:8082 localhost:5002 n1=127.0.0.1:8081/127.0.0.1:5001",
            ),
        ];
        for (id, peers, listen, raft_listen, expected) in table {
            let topology = resolve(id, peers, listen, raft_listen).unwrap();
            assert_eq!(format(&topology), expected, "{id} {peers} {listen} {raft_listen}");
        }
    }

    #[test]
    fn ports_are_optional() {
        let topology = resolve("n1", "n1=10.0.0.1,n2=::2/6002,n3=[::3]/h3", "0.0.0.0", "").unwrap();
        let expected = "0.0.0.0:8081 0.0.0.0:5001 10.0.0.1:8081 10.0.0.1:5001 \
                        n2=[::2]:8081/[::2]:6002 n3=[::3]:8081/h3:5001";
        assert_eq!(format(&topology), expected);
        let topology = resolve("n1", "n1=10.0.0.1:9000", "0.0.0.0", "0.0.0.0").unwrap();
        assert_eq!(format(&topology), "0.0.0.0:9000 0.0.0.0:5920 10.0.0.1:9000 10.0.0.1:5920");
        for typo in ["n1=8081", "n1=10.0.0", "n1=10.0.0.1:", "n1=10.0.0.1:x"] {
            assert!(resolve("n1", typo, "", "").is_err(), "{typo}");
        }
    }

    #[test]
    fn address_may_be_a_url() {
        let urls = NodeList::from_str("n1=http://a,n2=http://b:8082/,n3=https://[::3]:8083/6003");
        assert_eq!(urls.unwrap(), NodeList::from_str("n1=a,n2=b:8082,n3=[::3]:8083/6003").unwrap());
    }

    #[test]
    fn address_errors_suggest_a_fix() {
        let table = [
            ("n1", "n2:8082", "", "nodes: \"n2:8082\" is not NAME=HOST[:PORT][/RAFT_PORT]"),
            (
                "n1",
                ",",
                "",
                "nodes: the node list is empty; to start a single node, use --init instead",
            ),
            ("n1", "n1=ftp://a:1", "", "nodes: node n1: \"ftp://a:1\" is not HOST"),
            ("n1", "n1=a:8081,n1=b:8081", "", "nodes: node n1 is listed twice"),
            (
                "n1",
                "n1=a:80",
                "",
                "nodes: node n1: the default Raft port is the client port minus 3080, and 80 is \
                 too low",
            ),
            ("n1", "n1=a:8081/0", "", "nodes: node n1: \"0\" is not a Raft port"),
            ("n1", "n1=a:0", "", "nodes: node n1: its port must be a fixed one"),
            ("n1", "n1=0.0.0.0:8081", "", "nodes: node n1: 0.0.0.0:8081 is not an address"),
            ("n1", "n 1=a:8081", "", "nodes: the name \"n 1\" must be"),
            (
                "n1",
                "n1=a:8080,n2=a:8081,n3=a:8081",
                "",
                "nodes: nodes n2 and n3 have the same address a:8081",
            ),
            ("n1", "n1=10.0.0.1:8081/8081", "", "has 10.0.0.1:8081 for clients and for Raft"),
            ("n1", "n1=10.0.0.1:8081/10.0.0.2:8081", "", "cannot share 0.0.0.0:8081"),
            ("n1", "", "8081", "listen: \"8081\" is not HOST or HOST:PORT"),
            (
                "n1",
                "",
                "127.0.0.1:80",
                "listen: the default Raft port is the client port minus 3080, and 80",
            ),
        ];
        for (id, peers, listen, expected) in table {
            let error = resolve(id, peers, listen, "").unwrap_err();
            assert!(error.contains(expected), "{id} {peers} {listen}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn unusual_settings_only_cause_warnings() {
        let even = resolve("n1", "n1=127.0.0.1:8081,n2=127.0.0.1:8082", "", "").unwrap();
        assert_eq!(
            even.warnings,
            [
                "a cluster of 2 nodes survives only as many failures as a cluster of 1, because more \
                 than half of the nodes must work; use 1, 3 or 5 nodes"
            ]
        );
        let three = "n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083";
        assert!(resolve("n1", three, "", "").unwrap().warnings.is_empty());
        let forwarded = resolve("n1", three, "", "127.0.0.1:6001").unwrap();
        assert!(forwarded.warnings[0].contains("listens on 127.0.0.1:6001 (--raft-listen)"));
        let remote = "n1=10.0.0.1:8081,n2=10.0.0.2:8081,n3=10.0.0.3:8081";
        let local = resolve("n1", remote, "", "127.0.0.1:5001").unwrap();
        assert!(local.warnings[0].contains("listens on 127.0.0.1:5001 (--raft-listen)"));
    }

    #[test]
    fn endpoints_round_trip() {
        for text in ["a:1", "10.0.0.1:65535", "[::1]:8081", "my-host.example:80"] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
        }
        for text in ["", ":80", "a", "a:", "a:65536", "::1:80", "[::1]", "[a]:80", "a b:1", "a/b:1"]
        {
            assert!(text.parse::<Endpoint>().is_err(), "{text:?} was accepted");
        }
    }
}
