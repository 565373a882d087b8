//! Parses `--servers`: the addresses of the nodes.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use derive_more::Display;
use itertools::Itertools as _;
use parking_lot::Mutex;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_config::nodes::{Endpoint, PORT_DEFAULT};
use stegcluster_platform::auth::RootCerts;
use stegcluster_platform::local_node::http_socket::SocketKey;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};
use stegcluster_platform::net::{dns, own_address};
use ureq::http::Uri;

use super::error::ClientError;
use super::token::Token;

/// The default timeouts are too short for round trips of at least this.
pub(crate) const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// The handshakes of TCP and TLS, the request, and one retransmission.
const ROUND_TRIPS_PER_REQUEST: u32 = 4;
/// TCP resends a lost connection request after this time (RFC 6298, section 2.1).
const SYN_RETRANSMISSION: Duration = Duration::from_secs(1);

/// Stands for an on-demand node, which has no port.
const ON_DEMAND_URL: &str = "http://127.0.0.1:0";

/// Returns what a message calls the server with this `url`.
pub(super) fn label(url: &str) -> &str {
    if url == ON_DEMAND_URL { "your node" } else { url }
}

/// An invalid server address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ParseServerError {
    #[error("{0:?} is not a server; write HOST, HOST:PORT, https://HOST:PORT or http://HOST:PORT")]
    Malformed(String),
    #[error("{0:?}: only https:// and http:// are supported")]
    Scheme(String),
    #[error("no server given")]
    None,
}

/// The client address of one node. Prints as its URL. Servers with the same URL are equal.
#[derive(Debug, Clone, Display)]
#[display("{}", label(url))]
pub struct Server {
    /// `http(s)://HOST:PORT`, with an optional reverse proxy path and no trailing slash.
    url: String,
    /// True if the user wrote no scheme.
    bare: bool,
    provenance: Provenance,
}

/// Who has told this command the address of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provenance {
    /// The user has written it.
    User,
    /// A node of the user has said on its Unix socket that it listens there. Requests without TLS
    /// go through the socket with this key, because another account may have the port by now.
    OwnNode(Option<SocketKey>),
    /// It is hearsay, such as a list of members, but the trusted certificates are the user's
    /// choice.
    Hearsay,
    /// Nobody vouches for it. The node of another user may even have supplied the trusted
    /// certificates.
    Stranger,
}

impl Provenance {
    /// Returns the provenance of the address that the user's own `node` has announced. Without a
    /// socket for HTTP or a certificate, nothing tells who responds at that address.
    pub fn of_own(node: &LocalNode) -> Self {
        if node.http_socket.is_some() || node.certificate.is_some() {
            Self::OwnNode(node.http_socket)
        } else {
            Self::Hearsay
        }
    }
}

impl Server {
    /// Returns the user's own `node`, or `None` if it has announced an invalid address.
    pub fn of_own(node: &LocalNode) -> Option<Self> {
        let provenance = Provenance::of_own(node);
        if node.kind == ProcessKind::OnDemand {
            return Some(Self { url: ON_DEMAND_URL.to_owned(), bare: false, provenance });
        }
        Some(Self { provenance, ..node.address.parse().ok()? })
    }

    /// Returns true if the server may get files, names, passphrases and tokens. No other code
    /// decides that.
    pub fn is_trusted(&self) -> bool {
        match self.provenance {
            Provenance::User => true,
            // The machine may have lost the address to another device.
            Provenance::OwnNode(_) => self.is_on_this_machine(),
            Provenance::Hearsay => self.has_tls(),
            Provenance::Stranger => false,
        }
    }

    /// Returns who has told the address.
    pub fn provenance(&self) -> Provenance {
        self.provenance
    }

    /// Sets who has told the address. A parsed server counts as written by the user.
    pub fn told_by(self, provenance: Provenance) -> Self {
        Self { provenance, ..self }
    }

    /// Returns true if a connection to this server stays on this machine.
    pub fn is_on_this_machine(&self) -> bool {
        own_address::are_own(&dns::cached(self.address()))
    }

    /// Returns the base URL, without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> &str {
        self.url.split('/').nth(2).unwrap_or(&self.url)
    }

    /// Returns true if requests to this server cross a network without TLS.
    pub fn is_exposed(&self) -> bool {
        !self.has_tls() && !self.is_on_this_machine()
    }

    /// Returns true if the server must show a certificate.
    pub fn has_tls(&self) -> bool {
        self.url.starts_with("https://")
    }

    /// Returns the server with `https://`, unless the user wrote a scheme.
    fn default_to_https(self) -> Self {
        if self.bare {
            Self { url: format!("https://{}", self.address()), bare: false, ..self }
        } else {
            self
        }
    }
}

impl PartialEq for Server {
    fn eq(&self, other: &Self) -> bool {
        self.url == other.url
    }
}

impl Eq for Server {}

impl FromStr for Server {
    type Err = ParseServerError;

    fn from_str(text: &str) -> Result<Self, ParseServerError> {
        let text = text.trim();
        let (scheme, address, bare) = match text.split_once("://") {
            Some((scheme @ ("http" | "https"), address)) => (scheme, address, false),
            Some(_) => return Err(ParseServerError::Scheme(text.to_owned())),
            None => ("http", text, true),
        };
        let malformed = || ParseServerError::Malformed(text.to_owned());
        let mut address = address.trim_end_matches('/').to_owned();
        if bare {
            address =
                Endpoint::parse_or(&address, PORT_DEFAULT).map_err(|_| malformed())?.to_string();
        }
        let url = format!("{scheme}://{address}");
        let uri: Uri = url.parse().map_err(|_| malformed())?;
        let authority = uri.authority().ok_or_else(malformed)?;
        let path = address.strip_prefix(authority.as_str()).ok_or_else(malformed)?;
        if address.contains(['@', '?', '#']) || authority.host().is_empty() {
            return Err(malformed());
        }
        match authority.port_u16() {
            Some(0) => Err(malformed()),
            Some(_) => Ok(Self { url, bare, provenance: Provenance::User }),
            None if authority.as_str() != authority.host() => Err(malformed()),
            None => {
                let port = if scheme == "https" { 443 } else { 80 };
                Ok(Self {
                    url: format!("{scheme}://{authority}:{port}{path}"),
                    bare,
                    provenance: Provenance::User,
                })
            }
        }
    }
}

/// A node on this host whose token this user has. It forwards admin requests to its peers.
#[derive(Debug, Clone)]
pub struct AdminRelay {
    /// The name of the node that forwards.
    pub node: NodeName,
    /// Where this host reaches that node.
    pub server: Server,
    /// The node's local admin token, which is never sent to another server.
    token: Arc<Mutex<Token>>,
}

impl AdminRelay {
    /// Creates the relay for `node`, whose local admin token is `token`.
    pub fn new(node: NodeName, server: Server, token: Token) -> Self {
        Self { node, server, token: Arc::new(Mutex::new(token)) }
    }

    /// Calls `send` with the token. After a 401, fetches the token again and repeats the call,
    /// because a new `serve` has a new token.
    pub(super) fn with_token<T>(
        &self,
        send: impl Fn(&Token) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let token = self.token.lock().clone();
        let response = send(&token);
        if matches!(response, Err(ClientError::Rejected { status: 401, .. }))
            && let Some(current) = self.fetch_token()
        {
            self.token.lock().clone_from(&current);
            return send(&current);
        }
        response
    }

    fn fetch_token(&self) -> Option<Token> {
        let mut nodes = local_node::running();
        nodes.retain(|node| node.address == self.server.address());
        nodes.into_iter().max_by_key(|node| node.is_trusted)?.admin_token?.parse().ok()
    }
}

/// The servers in the given order, without duplicates. There is at least one.
#[derive(Debug, Clone, Display)]
#[display("{}", list.iter().join(", "))]
pub struct Servers {
    list: Vec<Server>,
    token: Option<Token>,
    /// See [`Servers::in_cluster`].
    pub(crate) cluster: Option<ClusterUuid>,
    /// The certificates that `https://` servers are checked against.
    pub(super) roots: Option<RootCerts>,
    pub(super) relays: Vec<AdminRelay>,
    /// Added to the timeouts for connecting and for single requests. Zero on a fast network.
    pub(super) slack: Duration,
}

impl Servers {
    /// Creates a list without credentials, dropping duplicates.
    pub fn new(servers: impl IntoIterator<Item = Server>) -> Result<Self, ParseServerError> {
        let list = dedup(servers);
        if list.is_empty() {
            return Err(ParseServerError::None);
        }
        let slack = Duration::ZERO;
        Ok(Self { list, token: None, cluster: None, roots: None, relays: Vec::new(), slack })
    }

    /// Returns the servers that match `predicate`, or all servers if none matches.
    pub fn filter_or_all(&self, mut predicate: impl FnMut(&Server) -> bool) -> Self {
        let list = self.iter().filter(|server| predicate(server)).cloned().collect_vec();
        if list.is_empty() { self.clone() } else { Self { list, ..self.clone() } }
    }

    /// Returns a list of `servers` with this list's credentials, or `None` if `servers` is empty.
    pub fn with_list(&self, servers: impl IntoIterator<Item = Server>) -> Option<Self> {
        let list = dedup(servers);
        (!list.is_empty()).then(|| Self { list, ..self.clone() })
    }

    /// Extends the timeouts if a round trip to these servers may take `round_trip`.
    pub fn with_round_trip(self, round_trip: Duration) -> Self {
        if round_trip < SLOW_ROUND_TRIP {
            return self;
        }
        let slack = round_trip.min(ROUND_TRIP_MAX) * ROUND_TRIPS_PER_REQUEST + SYN_RETRANSMISSION;
        Self { slack: slack.max(self.slack), ..self }
    }

    /// Applies [`Server::told_by`] to all servers.
    pub fn told_by(self, provenance: Provenance) -> Self {
        Self { list: self.list.into_iter().map(|it| it.told_by(provenance)).collect(), ..self }
    }

    /// Sends admin requests through `relays`. Any other request to one of them has its token too.
    pub fn with_relays(self, relays: Vec<AdminRelay>) -> Self {
        Self { relays, ..self }
    }

    /// Names `cluster` in each request, so that a node of any other cluster refuses it.
    pub fn in_cluster(self, cluster: Option<ClusterUuid>) -> Self {
        Self { cluster, ..self }
    }

    /// Sets the token that the trusted servers get.
    pub fn with_token(self, token: Option<Token>) -> Self {
        Self { token, ..self }
    }

    /// Calls `send` with the token for `server`: its own if it is a relay, and else the user's.
    pub(super) fn with_token_for<T>(
        &self,
        server: &Server,
        send: impl Fn(Option<&Token>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        match self.relays.iter().find(|relay| relay.server == *server) {
            Some(relay) => relay.with_token(|token| send(Some(token))),
            None => send(self.token_for(server)),
        }
    }

    /// Returns the user's token, if `server` may get it.
    pub fn token_for(&self, server: &Server) -> Option<&Token> {
        let token = self.token.as_ref()?;
        if server.is_trusted() { Some(token) } else { None }
    }

    /// Also accepts the `https://` servers that `roots` trust, if there are any. Servers
    /// that were written without a scheme now use `https://`.
    pub fn with_roots(self, roots: impl Into<Option<RootCerts>>) -> Self {
        let Some(mut roots) = roots.into() else { return self };
        roots.extend(self.roots.unwrap_or_default());
        let list = dedup(self.list.into_iter().map(Server::default_to_https));
        Self { list, roots: Some(roots), ..self }
    }

    /// Switches `other` to `https://` if it has no explicit scheme and this list has a CA.
    pub fn default_to_https(&self, other: Server) -> Server {
        if self.roots.is_some() { other.default_to_https() } else { other }
    }

    /// Returns the number of servers.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Always false: there is at least one server.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Iterates over the servers in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Server> {
        self.list.iter()
    }

    /// Calls `request` for all servers at once, and returns the results in the order of the
    /// servers.
    pub(crate) fn map_concurrently<T: Send>(
        &self,
        request: impl Fn(&Server) -> T + Sync,
    ) -> Vec<T> {
        std::thread::scope(|scope| {
            let threads = self.iter().map(|server| scope.spawn(|| request(server))).collect_vec();
            threads.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
        })
    }

    /// Returns the server at `index`, wrapping around.
    pub fn nth(&self, index: usize) -> &Server {
        &self.list[index % self.list.len()]
    }
}

fn dedup(servers: impl IntoIterator<Item = Server>) -> Vec<Server> {
    servers.into_iter().unique_by(|server| server.url.clone()).collect()
}

impl FromStr for Servers {
    type Err = ParseServerError;

    /// Parses a comma-separated list. An entry may also be one of `serve --peers`, whose name and
    /// Raft port do not matter here.
    fn from_str(text: &str) -> Result<Self, ParseServerError> {
        let parts = text.split(',').filter(|part| !part.trim().is_empty());
        let parse = |part: &str| match part.split_once('=') {
            Some((name, _)) if name.contains("://") => part.parse(),
            Some((_name, url)) if url.contains("://") => url.split('/').take(3).join("/").parse(),
            Some((_name, address)) => address.split('/').next().unwrap_or(address).parse(),
            None => part.parse(),
        };
        Self::new(parts.map(parse).collect::<Result<Vec<Server>, _>>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_optional() {
        let servers: Servers =
            "127.0.0.1:8081, http://n2.example:8082/,http://[::1]:8083,http://127.0.0.1:8081"
                .parse()
                .unwrap();
        let urls: Vec<&str> = servers.iter().map(Server::url).collect();
        assert_eq!(urls, ["http://127.0.0.1:8081", "http://n2.example:8082", "http://[::1]:8083"]);
        assert_eq!(servers.nth(4).address(), "n2.example:8082");
    }

    #[test]
    fn url_of_a_proxy_may_have_a_path_and_no_port() {
        let server: Server = "https://example.org/steg/".parse().unwrap();
        assert_eq!(server.url(), "https://example.org:443/steg");
        assert_eq!(server.address(), "example.org:443");
        for bad in ["http://a:99999", "http://a/x?y"] {
            assert!(bad.parse::<Server>().is_err(), "{bad}");
        }
    }

    #[test]
    fn trust_follows_from_who_has_told_the_address() {
        let urls = ["127.0.0.1:1", "203.0.113.1:1", "https://203.0.113.1:1"];
        for (provenance, expected) in [
            (Provenance::User, [true, true, true]),
            (Provenance::OwnNode(None), [true, false, false]),
            (Provenance::Hearsay, [false, false, true]),
            (Provenance::Stranger, [false, false, false]),
        ] {
            let is_trusted =
                |url: &str| url.parse::<Server>().unwrap().told_by(provenance).is_trusted();
            assert_eq!(urls.map(is_trusted), expected, "{provenance:?}");
        }
    }

    #[test]
    fn scheme_or_ca_enables_https() {
        let servers: Servers = "a:1,http://b:2,https://c:3,https://a:1".parse().unwrap();
        let urls =
            |servers: &Servers| servers.iter().map(|s| s.url().to_owned()).collect::<Vec<_>>();
        let given = ["http://a:1", "http://b:2", "https://c:3", "https://a:1"];
        assert_eq!(urls(&servers), given);
        assert_eq!(servers.default_to_https("d:4".parse().unwrap()).url(), "http://d:4");
        let servers = servers.with_roots(RootCerts::default());
        assert_eq!(urls(&servers), ["https://a:1", "http://b:2", "https://c:3"]);
        assert_eq!(servers.nth(2).address(), "c:3");
        assert_eq!(servers.default_to_https("d:4".parse().unwrap()).url(), "https://d:4");
    }

    #[test]
    fn port_is_optional() {
        let servers: Servers = "laptop2.local,::1,http://proxy".parse().unwrap();
        let expected = "http://laptop2.local:8081, http://[::1]:8081, http://proxy:80";
        assert_eq!(servers.to_string(), expected);
    }

    #[test]
    fn invalid_servers_are_rejected() {
        let error = |text: &str| text.parse::<Server>().unwrap_err();
        assert!(matches!(error("ftp://a:1"), ParseServerError::Scheme(_)));
        for bad in ["", "http://", "a b:1", "a:1/x", "a:0", "a:99999", "u@a:1", ":1", "8081"] {
            assert!(matches!(error(bad), ParseServerError::Malformed(_)));
        }
        assert_eq!(" , ".parse::<Servers>().unwrap_err(), ParseServerError::None);
    }

    #[test]
    fn peer_list_gives_the_client_addresses() {
        let servers: Servers = "n1=a,n2=b:8082/6000,c:1,n3=http://c:1/".parse().unwrap();
        assert_eq!(servers.to_string(), "http://a:8081, http://b:8082, http://c:1");
    }
}
