//! CORS (WHATWG Fetch) and the dashboard's Content Security Policy.
//!
//! The dashboard's cluster view follows all nodes, so the pages of all members may call this node.
//! But anybody can take a member's address, so such a page is only a visitor: see
//! [`is_remote_page`].

use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderMap, HeaderValue, ORIGIN, VARY};
use http::request::Parts;
use http::{Method, StatusCode, Uri};
use stegcluster_api::cluster::{ClusterStatus, NodeStatus};

use super::reply::{self, Response};

/// Request headers that a page may set.
const ALLOWED_HEADERS: &str = "accept, authorization, content-type, idempotency-key, last-event-id, x-cluster-id, \
     x-durability, x-existing-copy, x-request-id, x-requested-with, x-test-run";
const ALLOWED_METHODS: &str = "GET, HEAD, POST";
/// How long a browser may cache a preflight response, in seconds.
const MAX_AGE_S: &str = "600";
/// Response headers that a page may read, besides the CORS-safelisted ones.
const EXPOSED_HEADERS: &str = "content-disposition, location, retry-after, www-authenticate, \
     x-capacity-bytes, x-changed-samples, x-cover-channels, x-cover-height, x-cover-width, \
     x-durability, x-lsb-per-channel, x-method, x-node, x-psnr-db, x-recovered-mime, \
     x-replayed, x-request-id, x-robustness, x-secret-size-bytes, x-stego-sha256, x-warning";

/// This machine's names, in lower case: the whole one, its first label, and that label with
/// `.local`.
static HOST_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let Ok(name) = sysinfo::System::host_name() else { return Vec::new() };
    let name = name.to_ascii_lowercase();
    let label = name.split('.').next().unwrap_or_default().to_owned();
    vec![format!("{label}.local"), label, name]
});

/// Where a request comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The request has no `Origin` header. Browsers also omit it from some GET requests.
    NonBrowser,
    /// A page from a node of this cluster, with the value of its `Origin` header.
    Page(HeaderValue),
    Foreign,
}

/// Returns where a request comes from. `status` lists the known nodes, and `node_scheme` is the URL
/// scheme under which browsers reach them: `http` or `https`.
pub fn classify(headers: &HeaderMap, status: &ClusterStatus, node_scheme: &str) -> Origin {
    let Some(origin) = headers.get(ORIGIN) else { return Origin::NonBrowser };
    let Some((scheme, addr)) = origin.to_str().ok().and_then(HostPort::parse_origin) else {
        return Origin::Foreign;
    };
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let own =
        host.and_then(|host| HostPort::parse(host, default_port(scheme))) == Some(addr.clone());
    // On a member's own machine, its page has a loopback address.
    let is_node = |node: &NodeStatus| {
        [node.ip.as_str(), "127.0.0.1"].iter().any(|ip| HostPort::new(ip, node.http_port) == addr)
    };
    let member = || scheme == node_scheme && status.nodes.iter().any(is_node);
    // Behind a proxy that rewrites `Host`, the dashboard is recognised by a custom header. Other
    // sites cannot send this header, because their CORS preflight fails.
    let dashboard = headers.get("x-requested-with").is_some_and(|value| value == "stegcluster");
    if own || dashboard || member() { Origin::Page(origin.clone()) } else { Origin::Foreign }
}

/// Returns true if a page that another machine served may have sent the request.
pub fn is_remote_page(headers: &HeaderMap, status: &ClusterStatus) -> bool {
    let host = host_name(headers);
    // Whoever has another member's name can serve a page, and then point the name at this machine.
    let own = status.nodes.iter().find(|node| status.node.as_ref() == Some(&node.id));
    if !is_own_name(&host) && !own.is_some_and(|node| node.ip.eq_ignore_ascii_case(&host)) {
        return true;
    }
    match headers.get(ORIGIN) {
        Some(origin) => {
            let page = origin.to_str().ok().and_then(HostPort::parse_origin);
            page.is_none_or(|(_, addr)| addr.host != host)
        }
        None => headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site"),
    }
}

/// Returns the `Origin` header if the request comes from a page at `public_url`.
pub fn match_public_url(headers: &HeaderMap, public_url: &Uri) -> Option<Origin> {
    let origin = headers.get(ORIGIN)?;
    let (scheme, addr) = HostPort::parse_origin(origin.to_str().ok()?)?;
    let public = HostPort::parse(public_url.authority()?.as_str(), default_port(scheme))?;
    (public_url.scheme_str() == Some(scheme) && addr == public)
        .then(|| Origin::Page(origin.clone()))
}

/// A host and port in normalised form.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HostPort {
    host: String,
    port: u16,
}

/// Returns the default port of a scheme, which browsers leave out.
fn default_port(scheme: &str) -> u16 {
    if scheme == "https" { 443 } else { 80 }
}

impl HostPort {
    fn new(host: &str, port: u16) -> Self {
        let host = host.trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
        // Treat `localhost` like `127.0.0.1`: people type the name, while the configuration has the
        // address.
        let host = match host.as_str() {
            "localhost" => "127.0.0.1".to_owned(),
            other => other.parse::<Ipv6Addr>().map_or(host, |ip| ip.to_string()),
        };
        Self { host, port }
    }

    /// Parses `HOST` or `HOST:PORT`, as in the `Host` header.
    fn parse(text: &str, default_port: u16) -> Option<Self> {
        let authority: http::uri::Authority = text.parse().ok()?;
        if authority.as_str().contains('@') || authority.host().is_empty() {
            return None;
        }
        Some(Self::new(authority.host(), authority.port_u16().unwrap_or(default_port)))
    }

    /// Parses `SCHEME://HOST[:PORT]`, as browsers write an origin (RFC 6454, section 6.1).
    fn parse_origin(text: &str) -> Option<(&'static str, Self)> {
        let (scheme, rest) = text.split_once("://")?;
        let scheme = ["http", "https"].into_iter().find(|known| *known == scheme)?;
        Some((scheme, Self::parse(rest, default_port(scheme))?))
    }
}

/// Returns the `Host` name if it could be used for DNS rebinding. Only IP addresses and our own
/// names are safe: `localhost`, and the names of this machine and of the members' hosts. A device
/// in the local network can own any other name, also one without a dot.
pub fn unknown_host(headers: &HeaderMap, status: &ClusterStatus) -> Option<String> {
    let name = host_name(headers);
    let known =
        is_own_name(&name) || status.nodes.iter().any(|node| node.ip.eq_ignore_ascii_case(&name));
    (!known).then_some(name)
}

/// Returns the normalised name in the `Host` header, or an empty string.
fn host_name(headers: &HeaderMap) -> String {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    HostPort::parse(host, 0).map_or_else(|| host.to_owned(), |addr| addr.host)
}

/// Returns true if a request that has arrived under `name` was meant for this machine.
fn is_own_name(name: &str) -> bool {
    name.is_empty()
        || name.parse::<IpAddr>().is_ok()
        || name.ends_with(".localhost")
        || HOST_NAMES.iter().any(|own| own == name)
}

/// Responds to a CORS preflight request. Returns `None` for other requests.
pub fn preflight(head: &Parts) -> Option<Response> {
    let is_preflight = head.method == Method::OPTIONS
        && head.headers.contains_key("access-control-request-method");
    is_preflight.then(|| {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        reply::header(&mut response, "access-control-allow-methods", ALLOWED_METHODS);
        reply::header(&mut response, "access-control-allow-headers", ALLOWED_HEADERS);
        reply::header(&mut response, "access-control-max-age", MAX_AGE_S);
        response
    })
}

/// Adds headers that let the page read the response.
pub fn add_cors_headers(response: &mut Response, origin: &Origin) {
    let headers = response.headers_mut();
    // Always set `Vary`, so that caches do not reuse the response for another origin.
    headers.append(VARY, HeaderValue::from_static("origin"));
    let Origin::Page(origin) = origin else { return };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    reply::header(response, "access-control-expose-headers", EXPOSED_HEADERS);
}

/// Returns the dashboard's Content Security Policy: same-origin resources, and no inline scripts.
///
/// The page may connect to any address with the nodes' `scheme`, because members join and move while
/// it is open. `streams.js` and `api.js` decide what goes where.
pub fn content_security_policy(scheme: &str) -> String {
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
         connect-src 'self' {scheme}:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_local_name_is_known() {
        let unknown = |host: &str| {
            let headers = HeaderMap::from_iter([(HOST, format!("{host}:8081").parse().unwrap())]);
            unknown_host(&headers, &ClusterStatus::default())
        };
        let own = &HOST_NAMES[1];
        assert_eq!(unknown(own), None);
        assert_eq!(unknown(&format!("{own}.local")), None);
        assert!(unknown(&format!("not-{own}.local")).is_some());
    }

    fn status(addresses: &[&str]) -> ClusterStatus {
        let node = |address: &&str| NodeStatus::unknown("n1".parse().unwrap(), address, "x:1");
        ClusterStatus { nodes: addresses.iter().map(node).collect(), ..ClusterStatus::default() }
    }

    #[test]
    fn pages_of_members_are_accepted_and_others_are_foreign() {
        let status = status(&["10.0.0.1:8081", "127.0.0.1:8082", "[fd00::1]:8083"]);
        for (host, origin, is_allowed) in [
            // Pages of this node itself, under any name.
            ("n1.example:8081", "http://n1.example:8081", true),
            ("N1.example:8081", "http://n1.example:8081", true),
            ("n1.example", "http://n1.example", true),
            ("n1.example", "https://n1.example", true),
            ("n1.example:443", "https://n1.example", true),
            ("[::1]:8081", "http://[::1]:8081", true),
            // Pages of other members, under their addresses.
            ("10.0.0.1:8081", "http://127.0.0.1:8082", true),
            ("10.0.0.1:8081", "http://localhost:8082", true),
            ("10.0.0.1:8081", "http://[fd00:0::1]:8083", true),
            ("127.0.0.1:8082", "http://10.0.0.1:8081", true),
            ("[fd00::1]:8083", "http://127.0.0.1:8081", true),
            // Foreign pages.
            ("10.0.0.1:8081", "http://127.0.0.1:3000", false),
            ("10.0.0.1:8081", "https://10.0.0.1:8082", false),
            ("10.0.0.1:8081", "https://127.0.0.1:8082", false),
            ("10.0.0.1:8081", "http://10.0.0.1", false),
            ("10.0.0.1:8081", "http://10.0.0.1:8082", false),
            ("10.0.0.1:8081", "http://evil.example", false),
            ("10.0.0.1:8081", "http://10.0.0.1:8081@evil.example", false),
            ("10.0.0.1:8081", "null", false),
            ("10.0.0.1:8081", "file://", false),
            ("10.0.0.1:8081", "", false),
        ] {
            let headers = [(HOST, host), (ORIGIN, origin)];
            let headers =
                HeaderMap::from_iter(headers.map(|(name, value)| (name, value.parse().unwrap())));
            let actual = classify(&headers, &status, "http");
            let expected = if is_allowed {
                Origin::Page(HeaderValue::from_str(origin).unwrap())
            } else {
                Origin::Foreign
            };
            assert_eq!(actual, expected, "{origin} at {host}");
        }
        assert_eq!(classify(&HeaderMap::new(), &status, "http"), Origin::NonBrowser);
        // If the nodes use TLS, a page that was loaded without TLS is foreign.
        let at = |origin: &str| HeaderMap::from_iter([(ORIGIN, origin.parse().unwrap())]);
        let (safe, plain) = ("https://127.0.0.1:8082", "http://127.0.0.1:8082");
        assert!(matches!(classify(&at(safe), &status, "https"), Origin::Page(_)));
        assert_eq!(classify(&at(plain), &status, "https"), Origin::Foreign);
    }

    #[test]
    fn page_under_another_members_name_is_remote() {
        let headers = HeaderMap::from_iter([(HOST, "stego1.example:8081".parse().unwrap())]);
        let mut status = status(&["stego1.example:8081"]);
        for (own, is_remote) in [("n1", false), ("n2", true)] {
            status.node = Some(own.parse().unwrap());
            assert_eq!(is_remote_page(&headers, &status), is_remote, "{own}");
        }
    }

    #[test]
    fn unknown_host_names_are_reported() {
        let status = status(&["stego1.example:8081"]);
        for (host, is_unknown) in [
            ("127.0.0.1:8081", false),
            ("[::1]:8081", false),
            ("localhost", false),
            ("evil:8081", true),
            ("Stego1.Example:8081", false),
            ("evil.example:8081", true),
            ("127.0.0.1.evil.example", true),
        ] {
            let headers = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);
            assert_eq!(unknown_host(&headers, &status).is_some(), is_unknown, "{host}");
        }
    }
}
