//! Checks each request before routing: its origin ([`check_origin`]) and its token ([`authorize`]).

use std::net::SocketAddr;

use http::header::{AUTHORIZATION, COOKIE, HeaderMap};
use http::request::Parts;
use http::{Method, Version};
use stegcluster_api::ident::TokenName;
use stegcluster_host::auth::access::{Principal, Role};

use super::error::HttpError;
use super::origin::{self, Origin};
use super::socket_owner;
use super::{ClientService, ServerState};

/// Returns the role that a route requires, or `None` if the route is public. Without a token file,
/// only [`Role::Admin`] is enforced.
pub(super) fn required_role(method: &Method, path: &str) -> Option<Role> {
    let is_read = method == Method::GET || method == Method::HEAD;
    // Skip empty segments, so that extra slashes cannot bypass the check.
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    match (parts.next(), parts.next()) {
        // Only a backup has thumbnails and sealed keys.
        (Some("admin"), _) | (Some("api"), Some("ledger")) => Some(Role::Admin),
        (Some("api"), Some("capacity" | "trace" | "report" | "recipients")) => Some(Role::Read),
        (Some("api"), _) => Some(if is_read { Role::Read } else { Role::Embed }),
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

/// Returns true if the client runs on this host, as root or as the node's user. The user is only
/// checked on Linux. Proxied requests never count as local. The CLI does not rely on this check: it
/// fetches the admin token over a Unix socket.
fn is_local_user(head: &Parts, client: SocketAddr, server: SocketAddr) -> bool {
    let proxy_headers = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    let user = rustix::process::geteuid().as_raw();
    client.ip().to_canonical().is_loopback()
        // Treat HTTP/1.0 as proxied: by default, nginx uses that version and adds no proxy headers.
        && head.version != Version::HTTP_10
        && !proxy_headers.iter().any(|name| head.headers.contains_key(*name))
        && socket_owner::uid(client, server)
            .map_or(cfg!(not(target_os = "linux")), |owner| owner == 0 || owner == user)
}

/// Checks that the request is allowed, and returns the name of its token, if it has one.
///
/// # Errors
/// - The token is missing, unknown, or lacks the required role.
/// - The token is invalid, and its address has sent too many of those.
/// - An admin request came from another host or user, without the admin token.
pub(super) fn authorize(
    conn: &ClientService,
    head: &Parts,
    from_page: bool,
) -> Result<Option<TokenName>, HttpError> {
    let context = &conn.context;
    let Some(needed) = required_role(&head.method, head.uri.path()) else { return Ok(None) };
    let needs_token = context.access.requires_tokens();
    if !needs_token && needed < Role::Admin {
        return Ok(None);
    }
    let from_page = from_page || origin::is_browser(&head.headers);
    // Local non-browser clients need no token, so ignore any that they send.
    let has_proxy = context.service.deps().info.public_url.is_some();
    let is_local = || !has_proxy && is_local_user(head, conn.client, conn.server);
    if !needs_token && !from_page && (context.remote_admin || is_local()) {
        return Ok(None);
    }
    match bearer(&head.headers)? {
        Some(token) => match context.access.authenticate(token) {
            None => Err(match context.auth_limiter.record_failure(conn.client.ip()) {
                Ok(()) => HttpError::UnknownToken,
                Err(wait) => HttpError::AuthRateLimited { wait },
            }),
            Some(Principal { role: has, .. }) if has < needed => {
                Err(HttpError::InsufficientRole { has, needed })
            }
            Some(principal) => Ok(principal.name),
        },
        None if needs_token => Err(HttpError::NoToken { needed }),
        // Browsers need the admin token even on this host. Otherwise an attacker's page could
        // inject faults through DNS rebinding.
        None if from_page => {
            Err(HttpError::NoAdminToken { file: context.access.local_token_path().to_owned() })
        }
        None => Err(HttpError::NotLocal),
    }
}

/// Returns the token from the header `Authorization: Bearer TOKEN` (RFC 6750, section 2.1).
pub(super) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, HttpError> {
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
