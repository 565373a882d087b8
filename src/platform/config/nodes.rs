//! Parses the node list (`--peers` or `nodes:`), and derives this node's listen and advertised
//! addresses. Start at `resolve_topology`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::str::FromStr;

use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;

use super::PeerConfig;
use super::source::{ConfigError, Result, Source, SourcedValue};
use crate::net::lookup::lookup;
use crate::net::own_address::are_own;

/// The default Raft port is the client port minus this number: 8081 gives 5001.
pub const RAFT_PORT_OFFSET: u16 = 3080;

/// The client port of an address that names none.
pub const PORT_DEFAULT: u16 = 8081;
const RAFT_PORT_DEFAULT: u16 = PORT_DEFAULT - RAFT_PORT_OFFSET;

const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT_DEFAULT);

/// Debian and Ubuntu map the machine's own name to this address in `/etc/hosts`.
const HOSTNAME_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// An unvalidated entry of the node list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEntry {
    pub name: String,
    /// `HOST[:PORT]` of the client port.
    pub address: String,
    /// The Raft port, as `HOST:PORT`, `HOST` or `PORT`.
    pub raft: Option<String>,
    pub source: Source,
}

/// A host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// IPv6 addresses are stored without brackets.
    pub host: String,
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

    /// Parses `HOST:PORT`, or a `HOST` whose port is `default_port`. Either may be written as a URL.
    ///
    /// # Errors
    /// What is wrong with `text`.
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

/// Splits `NAME=HOST[:PORT][/RAFT_PORT],...`.
pub(super) fn parse_peers(text: &str, at: &Source) -> Result<Vec<NodeEntry>> {
    let mut nodes = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let Some((name, address)) = part.split_once('=') else {
            let cause = format!(
                "{part:?} is not NAME=HOST[:PORT][/RAFT_PORT]; write, for instance, n1=10.0.0.1,n2=10.0.0.2"
            );
            return Err(ConfigError::Nodes { at: at.clone(), cause });
        };
        let (address, raft) = split_raft(address);
        let raft = raft.map(str::to_owned);
        let name = name.trim().to_owned();
        let address = address.trim().to_owned();
        nodes.push(NodeEntry { name, address, raft, source: at.clone() });
    }
    if nodes.is_empty() {
        let cause = "names no node; leave it out for a cluster of one".to_owned();
        return Err(ConfigError::Nodes { at: at.clone(), cause });
    }
    Ok(nodes)
}

/// Splits `ADDRESS[/RAFT]`.
pub(super) fn split_raft(text: &str) -> (&str, Option<&str>) {
    match text.trim_end_matches('/').rsplit_once('/') {
        // Two slashes follow the scheme of a URL.
        Some((address, raft)) if !address.ends_with('/') => (address, Some(raft)),
        _ => (text, None),
    }
}

/// Parses the value of `--peers` into all of its nodes, sorted by name.
///
/// # Errors
/// An entry is invalid, or two have the same name or address.
pub fn parse_node_list(text: &str) -> Result<Vec<PeerConfig>> {
    let source = Source::Flag("--peers".to_owned());
    let value = parse_peers(text, &source)?;
    listed_nodes(Some(&SourcedValue { value, source }))
}

/// Like [`parse_node_list`], for the entries of any source.
pub(super) fn listed_nodes(list: Option<&SourcedValue<Vec<NodeEntry>>>) -> Result<Vec<PeerConfig>> {
    let nodes = read_nodes(list)?;
    check_unique_addresses(nodes.iter(), None)?;
    Ok(to_peers(nodes))
}

fn to_peers(nodes: NodeMap) -> Vec<PeerConfig> {
    let peer = |(name, node): (NodeName, NodeAddrs)| PeerConfig {
        name,
        http_addr: node.http.to_string(),
        raft_addr: node.raft.to_string(),
    };
    nodes.into_iter().map(peer).collect()
}

/// A node's client and Raft addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeAddrs {
    http: Endpoint,
    raft: Endpoint,
    source: Source,
}

type NodeMap = BTreeMap<NodeName, NodeAddrs>;

/// This node's listen and advertised addresses, and its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topology {
    pub listen: SourcedValue<SocketAddr>,
    pub raft_listen: SourcedValue<SocketAddr>,
    pub advertise: String,
    pub raft_advertise: String,
    pub peers: Vec<PeerConfig>,
    pub warnings: Vec<String>,
}

/// Derives the addresses of this node and its peers. `nodes` has this node, or is `None`.
///
/// # Errors
/// An address is invalid or duplicated, or peers could not reach this node.
pub(super) fn resolve_topology(
    id: &NodeName,
    nodes: Option<&SourcedValue<Vec<NodeEntry>>>,
    listen: Option<&SourcedValue<String>>,
    raft_listen: Option<&SourcedValue<String>>,
) -> Result<Topology> {
    let mut known = read_nodes(nodes)?;
    let own = known.remove(id);
    let listen = match (listen, &own) {
        (Some(raw), _) => {
            parse_listen(raw, "listen", own.as_ref().map(|own| &own.http), PORT_DEFAULT)?
        }
        (None, Some(own)) => {
            SourcedValue { value: own.http.listen_addr(), source: own_entry(id, own) }
        }
        (None, None) => SourcedValue { value: LISTEN_DEFAULT, source: Source::Default },
    };
    let advertise = match &own {
        Some(own) => SourcedValue { value: own.http.clone(), source: own_entry(id, own) },
        None => advertise_listen(listen.value),
    };
    let raft_listen = match (raft_listen, &own) {
        (Some(raw), _) => {
            let port = default_raft_port(listen.value.port()).unwrap_or(RAFT_PORT_DEFAULT);
            parse_listen(raw, "raft_listen", own.as_ref().map(|own| &own.raft), port)?
        }
        (None, Some(own)) => {
            let mut value = own.raft.listen_addr();
            // If both ports advertise the same host, bind the Raft port to the --listen interface
            // too.
            let is_open = !value.ip().is_loopback() && !listen.value.ip().is_loopback();
            if is_open && own.raft.host == own.http.host {
                value.set_ip(listen.value.ip());
            }
            SourcedValue { value, source: own_entry(id, own) }
        }
        (None, None) => {
            let port = default_raft_port(listen.value.port()).map_err(|cause| {
                ConfigError::Value { at: listen.source.clone(), field: "listen".to_owned(), cause }
            })?;
            let source = Source::Derived("listen's port - 3080".to_owned());
            SourcedValue { value: SocketAddr::new(listen.value.ip(), port), source }
        }
    };
    let raft_advertise = match &own {
        Some(own) => own.raft.clone(),
        None => {
            let host = match raft_listen.value.ip() {
                ip if ip.is_unspecified() || ip.is_loopback() => advertise.value.host.clone(),
                ip => ip.to_string(),
            };
            Endpoint { host, port: raft_listen.value.port() }
        }
    };
    if listen.value == raft_listen.value && listen.value.port() != 0 {
        let cause = format!("clients and other nodes cannot share {}", listen.value);
        let at = raft_listen.source;
        return Err(ConfigError::Value { at, field: "raft_listen".to_owned(), cause });
    }
    let this = NodeAddrs { http: advertise.value, raft: raft_advertise, source: advertise.source };
    // A duplicate address is reported at its second use. Check this node last, so that the error
    // points at its flags instead of the node list.
    check_unique_addresses(known.iter().chain([(id, &this)]), Some(id))?;
    let warnings = warnings(&known, &this.raft, &raft_listen);
    Ok(Topology {
        listen,
        raft_listen,
        advertise: this.http.to_string(),
        raft_advertise: this.raft.to_string(),
        peers: to_peers(known),
        warnings,
    })
}

fn own_entry(id: &NodeName, own: &NodeAddrs) -> Source {
    Source::Derived(format!("{id}'s entry, {}", own.source))
}

fn read_nodes(nodes: Option<&SourcedValue<Vec<NodeEntry>>>) -> Result<NodeMap> {
    let mut known = BTreeMap::new();
    let Some(nodes) = nodes else { return Ok(known) };
    if nodes.value.is_empty() {
        let cause = "nodes: names no node; leave it out for a cluster of one".to_owned();
        return Err(ConfigError::Nodes { at: nodes.source.clone(), cause });
    }
    for entry in &nodes.value {
        let at = entry.source.clone();
        let name = entry.name.parse::<NodeName>().map_err(|error| error.to_string());
        let name = name.map_err(|cause| ConfigError::Nodes { at: at.clone(), cause })?;
        let field = format!("node {name}");
        let invalid = |cause| ConfigError::Value { at: at.clone(), field: field.clone(), cause };
        let (http, raft) = parse_addrs(&entry.address, entry.raft.as_deref()).map_err(invalid)?;
        let node = NodeAddrs { http, raft, source: at.clone() };
        if known.insert(name.clone(), node).is_some() {
            let cause = format!("node {name} is listed twice");
            return Err(ConfigError::Nodes { at, cause });
        }
    }
    Ok(known)
}

/// Parses the client address and the Raft address at which other machines reach a node. The host
/// and port for Raft default to values derived from the client address.
pub(super) fn parse_addrs(
    address: &str,
    raft: Option<&str>,
) -> Result<(Endpoint, Endpoint), String> {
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
            "the default Raft port, {client} - {RAFT_PORT_OFFSET}, is below 1; give one with --raft-listen, \
             and as HOST:PORT/RAFT_PORT in --peers"
        )),
    }
}

/// Parses and resolves a listen address. `listed` is this port's address in the node list. Without
/// a port, the address has that of `listed`, or else `default_port`.
fn parse_listen(
    raw: &SourcedValue<String>,
    field: &str,
    listed: Option<&Endpoint>,
    default_port: u16,
) -> Result<SourcedValue<SocketAddr>> {
    let port = listed.map_or(default_port, |listed| listed.port);
    let bound = Endpoint::parse_or(&raw.value, port).and_then(|endpoint| {
        let address = endpoint.resolve()?;
        // Debian resolves the host's own name to 127.0.1.1, which peers cannot reach. Listen on all
        // interfaces instead.
        let is_placeholder = address.ip() == HOSTNAME_LOOPBACK && listed == Some(&endpoint);
        Ok(if is_placeholder { endpoint.listen_addr() } else { address })
    });
    let source = raw.source.clone();
    match bound {
        Ok(value) => Ok(SourcedValue { value, source }),
        Err(cause) => Err(ConfigError::Value { at: source, field: field.to_owned(), cause }),
    }
}

/// Returns the address that a node without peers shows in its status.
fn advertise_listen(listen: SocketAddr) -> SourcedValue<Endpoint> {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    let value = Endpoint::from(SocketAddr::new(ip, listen.port()));
    SourcedValue { value, source: Source::Derived("listen".to_owned()) }
}

/// Rejects an address that `nodes` have twice. `id` is the name of this node, if it is among them.
fn check_unique_addresses<'a>(
    nodes: impl Iterator<Item = (&'a NodeName, &'a NodeAddrs)>,
    id: Option<&NodeName>,
) -> Result<()> {
    let mut owners: BTreeMap<&Endpoint, &NodeName> = BTreeMap::new();
    for (name, node) in nodes {
        for endpoint in [&node.http, &node.raft].into_iter().filter(|it| it.port != 0) {
            if let Some(owner) = owners.insert(endpoint, name) {
                let cause = format!("nodes {owner} and {name} have the same address {endpoint}");
                let cause = match (owner == name, Some(name) == id) {
                    (true, _) => format!("node {name} has {endpoint} for clients and for Raft"),
                    (false, true) => format!("{cause}; is this node really {name}? see --id"),
                    (false, false) => cause,
                };
                return Err(ConfigError::Nodes { at: node.source.clone(), cause });
            }
        }
    }
    Ok(())
}

fn warnings(
    peers: &NodeMap,
    raft_advertise: &Endpoint,
    bound: &SourcedValue<SocketAddr>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let count = peers.len() + 1;
    if count.is_multiple_of(2) {
        let odd = count - 1;
        warnings.push(format!("{count} nodes survive no more failures than {odd}; use 1, 3 or 5"));
    }
    let SourcedValue { value: address, source } = bound;
    let is_local = address.ip().is_loopback() && !raft_advertise.is_loopback();
    if !peers.is_empty() && (raft_advertise.port != address.port() || is_local) {
        warnings.push(format!(
            "the other nodes connect to {raft_advertise}, but this node listens on {address} \
             ({source}); this works only if something forwards these connections"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flag(name: &str, value: &str) -> SourcedValue<String> {
        SourcedValue { value: value.to_owned(), source: Source::Flag(name.to_owned()) }
    }

    fn resolve(id: &str, peers: &str, listen: &str, raft_listen: &str) -> Result<Topology> {
        let at = Source::Flag("--peers".to_owned());
        let nodes = match peers {
            "" => None,
            text => Some(SourcedValue { value: parse_peers(text, &at)?, source: at }),
        };
        let optional = |name: &str, text: &str| (!text.is_empty()).then(|| flag(name, text));
        let (listen, raft_listen) =
            (optional("--listen", listen), optional("--raft-listen", raft_listen));
        resolve_topology(
            &id.parse().unwrap(),
            nodes.as_ref(),
            listen.as_ref(),
            raft_listen.as_ref(),
        )
    }

    /// One line: listen, raft_listen, advertise, raft_advertise, then the peers.
    fn format(topology: &Topology) -> String {
        let mut text = format!(
            "{} {} {} {}",
            topology.listen.value,
            topology.raft_listen.value,
            topology.advertise,
            topology.raft_advertise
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
        let urls = parse_node_list("n1=http://a,n2=http://b:8082/,n3=https://[::3]:8083/6003");
        assert_eq!(urls.unwrap(), parse_node_list("n1=a,n2=b:8082,n3=[::3]:8083/6003").unwrap());
    }

    #[test]
    fn address_errors_suggest_a_fix() {
        let table = [
            ("n1", "n2:8082", "", "--peers: \"n2:8082\" is not NAME=HOST[:PORT][/RAFT_PORT]"),
            ("n1", ",", "", "--peers: names no node; leave it out for a cluster of one"),
            ("n1", "n1=ftp://a:1", "", "--peers: node n1: \"ftp://a:1\" is not HOST"),
            ("n1", "n1=a:8081,n1=b:8081", "", "--peers: node n1 is listed twice"),
            ("n1", "n1=a:80", "", "--peers: node n1: the default Raft port, 80 - 3080, is below 1"),
            ("n1", "n1=a:8081/0", "", "--peers: node n1: \"0\" is not a Raft port"),
            ("n1", "n1=a:0", "", "--peers: node n1: its port must be a fixed one"),
            ("n1", "n1=0.0.0.0:8081", "", "--peers: node n1: 0.0.0.0:8081 is not an address"),
            ("n1", "n 1=a:8081", "", "--peers: the name \"n 1\" must be"),
            (
                "n1",
                "n1=a:8080,n2=a:8081,n3=a:8081",
                "",
                "--peers: nodes n2 and n3 have the same address a:8081",
            ),
            ("n1", "n1=10.0.0.1:8081/8081", "", "cannot share 0.0.0.0:8081"),
            ("n1", "", "8081", "--listen: listen: \"8081\" is not HOST or HOST:PORT"),
            ("n1", "", "127.0.0.1:80", "--listen: listen: the default Raft port, 80 - 3080"),
        ];
        for (id, peers, listen, expected) in table {
            let error = resolve(id, peers, listen, "").unwrap_err().to_string();
            assert!(error.contains(expected), "{id} {peers} {listen}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }

    #[test]
    fn unusual_settings_only_cause_warnings() {
        let even = resolve("n1", "n1=127.0.0.1:8081,n2=127.0.0.1:8082", "", "").unwrap();
        assert_eq!(even.warnings, ["2 nodes survive no more failures than 1; use 1, 3 or 5"]);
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
