//! Decides whether a request is allowed, before any route sees it: checks which web page sent it
//! ([`origin_of`]) and what its token permits ([`allow`]).

use std::net::SocketAddr;

use http::header::{AUTHORIZATION, COOKIE, HeaderMap};
use http::request::Parts;
use http::{Method, Version};

use super::Context;
use super::error::HttpError;
use super::origin::{self, Origin};
use super::socket_owner;
use crate::auth::access::{Holder, Role};
use crate::ident::TokenName;

/// Returns the role that a call needs, or `None` if it never needs a token. Without a tokens file,
/// only calls with [`Role::Admin`] are checked.
pub(super) fn role_for(method: &Method, path: &str) -> Option<Role> {
    let reads = method == Method::GET || method == Method::HEAD;
    // Skip empty parts, so that extra slashes cannot bypass the check.
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    match (parts.next(), parts.next()) {
        (Some("admin"), _) => Some(Role::Admin),
        (Some("api"), Some("capacity" | "trace")) => Some(Role::Read),
        (Some("api"), _) => Some(if reads { Role::Read } else { Role::Embed }),
        (Some("cluster" | "metrics"), _) => Some(Role::Read),
        // Health checks, the dashboard's files, and unknown paths.
        _ => None,
    }
}

/// Returns where the request comes from.
///
/// # Errors
/// A foreign web page sends more than a plain GET, or the request names an unknown host.
pub(super) fn origin_of(context: &Context, head: &Parts) -> Result<Origin, HttpError> {
    let headers = &head.headers;
    let public_url = context.service.parts().about.public_url.as_ref();
    let origin =
        public_url.and_then(|url| origin::of_public_page(headers, url)).unwrap_or_else(|| {
            origin::of(headers, &context.service.status(), context.service.scheme())
        });
    let looks = head.method == Method::GET || head.method == Method::HEAD;
    let bare = !headers.contains_key(AUTHORIZATION) && !headers.contains_key(COOKIE);
    // Prevents DNS rebinding: a foreign page could point its own host name to this node, and then
    // read every answer. With tokens this is not needed, since such a page has none.
    if !context.access.asks_for_tokens()
        && let Some(host) = origin::strange_host(headers, &context.service.status())
        && !public_url.and_then(|url| url.host()).is_some_and(|own| own.eq_ignore_ascii_case(&host))
    {
        return Err(HttpError::StrangeHost { host });
    }
    let admin = role_for(&head.method, head.uri.path()) == Some(Role::Admin);
    match origin {
        // A plain GET is harmless: the browser hides the answer from the page, because no CORS
        // header allows it.
        Origin::Foreign if !(looks && bare) || admin => Err(HttpError::ForeignOrigin),
        origin => Ok(origin),
    }
}

/// Returns true if the client runs on this machine, as root or as the same user as this node. Only
/// Linux tells the user; elsewhere, every user counts. Requests through a reverse proxy do not
/// count, because a proxy on this machine also forwards requests from other machines. Our own
/// commands do not depend on this check: they get the node's admin token over a Unix socket.
fn is_near(head: &Parts, client: SocketAddr, server: SocketAddr) -> bool {
    let passed_on = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
    let user = rustix::process::geteuid().as_raw();
    client.ip().to_canonical().is_loopback()
        // By default, nginx adds none of these headers, but uses HTTP/1.0.
        && head.version != Version::HTTP_10
        && !passed_on.iter().any(|name| head.headers.contains_key(*name))
        && socket_owner::of(client, server)
            .map_or(cfg!(not(target_os = "linux")), |owner| owner == 0 || owner == user)
}

/// Checks that the request is allowed, and returns the name of its token, if it has one. `client`
/// and `server` are the two ends of the connection.
///
/// # Errors
/// - The token is missing, unknown, or does not permit this call.
/// - Too many wrong tokens came from this address.
/// - An operator command came from another machine or user, without the node's own token.
pub(super) fn allow(
    context: &Context,
    head: &Parts,
    client: SocketAddr,
    server: SocketAddr,
    from_page: bool,
) -> Result<Option<TokenName>, HttpError> {
    let Some(needed) = role_for(&head.method, head.uri.path()) else { return Ok(None) };
    let asks = context.access.asks_for_tokens();
    if !asks && needed < Role::Admin {
        return Ok(None);
    }
    // Local programs need no token, so ignore any token that they send.
    let has_proxy = context.service.parts().about.public_url.is_some();
    let is_local = || !has_proxy && is_near(head, client, server);
    if !asks && !from_page && (context.remote_admin || is_local()) {
        return Ok(None);
    }
    match bearer(&head.headers)? {
        Some(token) => {
            let holder = context.access.holder_of(token);
            let judged = context.guesses.judge(client.ip(), holder.as_ref());
            judged.map_err(|wait| HttpError::Guessing { wait })?;
            match holder {
                None => Err(HttpError::UnknownToken),
                Some(Holder { role: has, .. }) if has < needed => {
                    Err(HttpError::RoleTooSmall { has, needed })
                }
                Some(holder) => Ok(holder.name),
            }
        }
        None if asks => Err(HttpError::NoToken { needed }),
        // Even a page in a local browser needs the token from this node's data folder. Otherwise a
        // foreign page could inject faults through DNS rebinding.
        None if from_page => {
            Err(HttpError::NoOwnToken { file: context.access.own_path().to_owned() })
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
    fn each_call_needs_its_role() {
        let of =
            |method: &str, path| role_for(&Method::from_bytes(method.as_bytes()).unwrap(), path);
        for (method, path, expected) in [
            ("GET", "/", None),
            ("GET", "/app.js", None),
            ("GET", "/openapi.json", None),
            ("GET", "/healthz", None),
            ("GET", "/readyz", None),
            ("GET", "/leaderz", None),
            ("GET", "/metrics", Some(Role::Read)),
            ("GET", "/cluster/status", Some(Role::Read)),
            ("HEAD", "/cluster/events", Some(Role::Read)),
            ("GET", "/api/records", Some(Role::Read)),
            ("GET", "/api/ledger", Some(Role::Read)),
            ("POST", "/api/trace", Some(Role::Read)),
            ("POST", "/api/mark", Some(Role::Embed)),
            ("POST", "/api/capacity", Some(Role::Read)),
            ("POST", "/api/embed", Some(Role::Embed)),
            ("POST", "/api/extract", Some(Role::Embed)),
            ("POST", "/api/commit", Some(Role::Embed)),
            ("POST", "/admin/fail", Some(Role::Admin)),
            ("POST", "//admin//fail", Some(Role::Admin)),
        ] {
            assert_eq!(of(method, path), expected, "{method} {path}");
        }
    }

    #[test]
    fn a_token_is_read_from_its_header_and_nothing_else() {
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
