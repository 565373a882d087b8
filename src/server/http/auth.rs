//! Checks each request before routing: its origin ([`check_origin`]), the cluster that it means
//! ([`check_cluster`]) and its token ([`authorize`]).

use http::header::{AUTHORIZATION, COOKIE, HOST, HeaderMap};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, Uri, Version};
use stegcluster_api::codec::CLUSTER_ID;
use stegcluster_api::ident::{ClusterUuid, TokenName};
use stegcluster_config::ServeConfig;
use stegcluster_platform::auth::access::{Principal, Role};
use stegcluster_platform::net::serve::remote_address;
use stegcluster_platform::step::Runner;

use super::error::HttpError;
use super::origin::{self, Origin};
use super::{ClientService, ServerState};
use crate::scheduler::Requester;
use crate::service::{Clearance, NotReady};

/// Who may use the private routes of a node that has no tokens file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    /// Whoever has the node's token, and is on the node's machine. A projector may show that token.
    Private,
    /// Whoever has the node's token. Through a container's published port, even the host looks like
    /// another machine.
    Container,
    /// Anybody. Admin requests still need the node's token.
    Open,
}

impl Exposure {
    /// Returns the exposure of a node with this `config`.
    pub fn of(config: &ServeConfig) -> Self {
        if config.settings.open && config.settings.tokens.is_none() {
            Self::Open
        } else if Runner::current() == Runner::Container {
            Self::Container
        } else {
            Self::Private
        }
    }
}

/// The routes below `/api` that neither reveal nor record a name. Any other one is private.
const NAMELESS_ROUTES: [&str; 8] =
    ["capacity", "commit", "compare", "dataset", "embed", "extract", "status", "test-runs"];

/// Returns the first two segments of `path`, without the version of the API. Skips empty ones, so
/// that extra slashes cannot bypass a check.
fn segments(path: &str) -> (Option<&str>, Option<&str>) {
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    match (parts.next(), parts.next()) {
        (Some("api"), Some("v1")) => (Some("api"), parts.next()),
        first_two => first_two,
    }
}

/// Returns true if a node without tokens demands its own token for `path`.
pub(super) fn is_private(path: &str) -> bool {
    matches!(segments(path), (Some("api"), Some(route)) if !NAMELESS_ROUTES.contains(&route))
}

/// Returns the role that a route requires, or `None` if the route is public. Without a token file,
/// only admin routes and private routes need a token.
pub(super) fn required_role(method: &Method, path: &str) -> Option<Role> {
    let is_read = method == Method::GET || method == Method::HEAD;
    match segments(path) {
        (Some("admin"), _) => Some(Role::Admin),
        (Some("api"), Some("status")) => Some(Role::Monitor),
        (
            Some("api"),
            Some("capacity" | "trace" | "report" | "recipients" | "pixel-digest" | "delivery"),
        ) => Some(Role::Read),
        // Whoever may trace with an original may also send it beforehand.
        (Some("api"), Some("references")) => Some(Role::Read),
        (Some("api"), _) => Some(if is_read { Role::Read } else { Role::Embed }),
        // An invited machine has no token. The route serves only while an invitation is open.
        (Some("cluster"), Some("program")) => None,
        (Some("cluster" | "metrics"), _) => Some(Role::Monitor),
        // Health checks, the dashboard's files, and unknown paths.
        _ => None,
    }
}

/// Validates the `Origin` and `Host` headers.
///
/// # Errors
/// The host is unknown, or a page from outside the cluster sent a write, an admin request or
/// credentials.
pub(super) fn check_origin(context: &ServerState, head: &Parts) -> Result<Origin, HttpError> {
    let headers = &head.headers;
    let public_url = context.service.deps().info.public_url.as_ref();
    let origin =
        public_url.and_then(|url| origin::match_public_url(headers, url)).unwrap_or_else(|| {
            origin::classify(headers, &context.service.status(), context.service.scheme())
        });
    let is_read = head.method == Method::GET || head.method == Method::HEAD;
    let is_anonymous = !headers.contains_key(AUTHORIZATION) && !headers.contains_key(COOKIE);
    // Prevent DNS rebinding: an attacker's page could point its host name at this node and read the
    // responses. The check is unnecessary if all clients need a token.
    if !context.access.requires_tokens()
        && let Some(host) = origin::unknown_host(headers, &context.service.status())
        && !public_url.and_then(|url| url.host()).is_some_and(|own| own.eq_ignore_ascii_case(&host))
    {
        return Err(HttpError::UnknownHost { host });
    }
    let admin = required_role(&head.method, head.uri.path()) == Some(Role::Admin);
    match origin {
        // Other sites may send reads without credentials. The response gets no CORS headers, so the
        // browser hides it from the page.
        Origin::Foreign if !(is_read && is_anonymous) || admin => Err(HttpError::ForeignOrigin),
        origin => Ok(origin),
    }
}

/// Checks that this node belongs to the cluster that the request names, if it names one.
pub(super) fn check_cluster(context: &ServerState, head: &Parts) -> Result<(), HttpError> {
    let Some(value) = head.headers.get(CLUSTER_ID) else { return Ok(()) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let meant: ClusterUuid = text.parse().map_err(HttpError::invalid("X-Cluster-Id"))?;
    match context.service.status().cluster_uuid {
        Some(own) if own == meant => Ok(()),
        Some(_) => Err(HttpError::OtherCluster),
        // This node may yet get into any cluster. Until then, it serves only its status.
        None if required_role(&head.method, head.uri.path()) > Some(Role::Monitor) => {
            Err(NotReady::Joining.into())
        }
        None => Ok(()),
    }
}

/// Returns true if the request seems to come through a proxy, whose address says nothing about the
/// client.
fn is_proxied(head: &Parts, public_url: Option<&Uri>) -> bool {
    let host =
        head.headers.get(HOST).and_then(|host| host.to_str().ok()?.parse::<Authority>().ok());
    let public_host = public_url.and_then(Uri::host);
    if host.zip(public_host).is_some_and(|(host, public)| host.host().eq_ignore_ascii_case(public))
    {
        return true;
    }
    let proxy_headers = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    // By default, nginx uses HTTP/1.0, and adds no proxy headers.
    head.version == Version::HTTP_10
        || proxy_headers.iter().any(|name| head.headers.contains_key(*name))
}

/// Returns true if neither a proxy nor another machine's page seems to have sent the request. A
/// tunnel passes this check, so it must never give a right by itself.
fn is_direct(conn: &ClientService, head: &Parts) -> bool {
    let service = &conn.context.service;
    !is_proxied(head, service.deps().info.public_url.as_ref())
        && !origin::is_remote_page(&head.headers, &service.status())
}

/// Returns true if the request seems to come straight from this machine.
fn is_local(conn: &ClientService, head: &Parts) -> bool {
    let ip = conn.client.ip().to_canonical();
    (ip.is_loopback() || ip == conn.server.ip().to_canonical()) && is_direct(conn, head)
}

/// Returns whose share of the node a request uses. Tokens do not matter for that.
pub(super) fn requester(conn: &ClientService, head: &Parts) -> Requester {
    if remote_address(conn.client, conn.server).is_none() && is_local(conn, head) {
        Requester::Own
    } else {
        Requester::Visitor { address: conn.client.ip(), connection: conn.disconnect.clone() }
    }
}

/// What a request has shown to the node.
#[derive(Debug, Clone)]
pub enum Credential {
    /// The request comes from where no token works.
    Unusable,
    Missing,
    /// The token is malformed, unknown or removed.
    Invalid,
    Valid(Principal),
}

impl Credential {
    /// Checks the request's token against the tokens that the node has now.
    pub(super) fn of(conn: &ClientService, head: &Parts) -> Self {
        let ServerState { access, exposure, .. } = &*conn.context;
        let is_usable = match exposure {
            _ if access.requires_tokens() => true,
            Exposure::Private => is_local(conn, head),
            Exposure::Container => is_direct(conn, head),
            Exposure::Open => true,
        };
        if !is_usable {
            return Self::Unusable;
        }
        match bearer(&head.headers) {
            Ok(None) => Self::Missing,
            Ok(Some(token)) => access.authenticate(token).map_or(Self::Invalid, Self::Valid),
            Err(_) => Self::Invalid,
        }
    }
}

/// Returns how much the response to an authorized request may reveal.
pub(super) fn clearance(context: &ServerState, credential: &Credential) -> Clearance {
    match credential {
        Credential::Valid(Principal { role: Role::Admin, .. }) => Clearance::Operator,
        Credential::Valid(Principal { role, .. }) if *role >= Role::Read => Clearance::Reader,
        _ if context.exposure == Exposure::Open => Clearance::Reader,
        _ => Clearance::Visitor,
    }
}

/// Checks that the request is allowed, and returns the name of its token, if it has one.
///
/// # Errors
/// The route needs a token, and `credential` is missing, is invalid, or lacks the required role.
pub(super) fn authorize(
    context: &ServerState,
    head: &Parts,
    credential: &Credential,
) -> Result<Option<TokenName>, HttpError> {
    let Some(needed) = required_role(&head.method, head.uri.path()) else { return Ok(None) };
    let has_tokens_file = context.access.requires_tokens();
    let is_admin = needed == Role::Admin;
    let is_closed = is_private(head.uri.path()) && context.exposure != Exposure::Open;
    if !has_tokens_file && !is_admin && !is_closed {
        return Ok(None);
    }
    match credential {
        Credential::Valid(Principal { role: has, .. }) if *has < needed => {
            Err(HttpError::InsufficientRole { has: *has, needed })
        }
        Credential::Valid(principal) => Ok(principal.name.clone()),
        Credential::Invalid => Err(HttpError::UnknownToken),
        Credential::Missing if has_tokens_file => Err(HttpError::NoToken { needed }),
        Credential::Missing | Credential::Unusable if is_admin => Err(HttpError::NoAdminToken),
        Credential::Missing => Err(HttpError::NoNodeToken),
        Credential::Unusable => Err(HttpError::Private),
    }
}

/// Returns false if the node has a tokens file, and the token in `headers` is no longer in it.
pub(super) fn is_token_current(context: &ServerState, headers: &HeaderMap) -> bool {
    let is_known = |token| context.access.authenticate(token).is_some();
    !context.access.requires_tokens() || bearer(headers).is_ok_and(|it| it.is_some_and(is_known))
}

/// Returns the token from the header `Authorization: Bearer TOKEN` (RFC 6750, section 2.1).
fn bearer(headers: &HeaderMap) -> Result<Option<&str>, HttpError> {
    let Some(value) = headers.get(AUTHORIZATION) else { return Ok(None) };
    match value.to_str().ok().and_then(|text| text.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        _ => Err(HttpError::UnknownToken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bearer_tokens_are_parsed() {
        for (value, expected) in [
            ("Bearer abc", Ok(Some("abc"))),
            ("bearer  abc ", Ok(Some("abc"))),
            ("Basic abc", Err(())),
            ("abc", Err(())),
        ] {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
            assert_eq!(bearer(&headers).map_err(|_| ()), expected, "{value}");
        }
        assert!(bearer(&HeaderMap::new()).unwrap().is_none());
    }
}
