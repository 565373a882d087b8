//! Ends a request in progress when the operator deletes its token, or lowers the token's role.
//! Begin with [`TokenWatch`].

use futures_util::StreamExt as _;
use http::request::Parts;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use stegcluster_platform::auth::access::{AccessControl, TokenRevocation};
use warp::Reply as _;

use super::auth;
use super::error::HttpError;
use super::reply::Response;

/// Watches the token of one authorized request. It is empty if the request needs no token.
pub(super) struct TokenWatch(Option<TokenRevocation>);

impl TokenWatch {
    pub(super) fn new(access: &AccessControl, head: &Parts) -> Self {
        let token = auth::bearer(&head.headers).ok().flatten();
        let needed = auth::required_role(&head.method, head.uri.path());
        Self(token.zip(needed).and_then(|(token, needed)| access.revocation(token, needed)))
    }

    /// Runs `handler`, and then streams its response, while the token is valid.
    ///
    /// # Errors
    /// The token was revoked before the handler finished.
    pub(super) async fn run(
        self,
        handler: impl Future<Output = Response>,
    ) -> Result<Response, HttpError> {
        let Some(revocation) = self.0 else { return Ok(handler.await) };
        let mut revoked = Box::pin(revocation.wait());
        let response = tokio::select! {
            biased;
            () = &mut revoked => return Err(HttpError::UnknownToken),
            response = handler => response,
        };
        if response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        Ok(response.map(|body| {
            let chunks = body.into_data_stream().take_until(revoked);
            warp::reply::stream(chunks).into_response().into_body()
        }))
    }
}
