//! Logs each failed request, so that an operator can find it by its id.
//!
//! A line has nothing of the request's path, query or body, and not the error's message, because any
//! of them may have a recipient or a title. Of an internal error, it has a cause that is free of both.

use std::collections::HashMap;
use std::net::IpAddr;

use http::HeaderMap;
use parking_lot::Mutex;
use stegcluster_api::codec::IDEMPOTENCY_KEY;
use stegcluster_api::ident::TokenName;
use stegcluster_api::limits::LOGGED_FAILURES_BURST;
use stegcluster_platform::clock;
use stegcluster_platform::observe::throttle::Throttle;

use super::auth::Credential;
use super::reply::{self, Failure, Response};
use super::request_id::{self, REQUEST_ID};

/// The routes whose 503 is an answer, and no failure.
const HEALTH_ROUTES: [&str; 3] = ["healthz", "readyz", "leaderz"];

/// An extension of a response, with the metrics label of its route.
#[derive(Clone, Copy)]
pub(super) struct RouteLabel(pub &'static str);

/// Who has sent a request. Each has a throttle of its own, so that a flood from one sender does not
/// hide the failures of another.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Sender {
    /// The node's own token has no name.
    Token(Option<TokenName>),
    WithId,
    /// Such as a browser that asks for an icon, or a scanner.
    WithoutId,
}

/// What the log says about a request if it fails.
pub(super) struct RequestLabel {
    request_id: Option<String>,
    idempotency_key: Option<String>,
    sender: Sender,
    client: IpAddr,
}

impl RequestLabel {
    pub fn new(headers: &HeaderMap, credential: &Credential, client: IpAddr) -> Self {
        let request_id = request_id::for_log(headers, REQUEST_ID);
        let idempotency_key = request_id::for_log(headers, IDEMPOTENCY_KEY);
        let sender = match credential {
            Credential::Valid(principal) => Sender::Token(principal.name.clone()),
            _ if request_id.is_some() || idempotency_key.is_some() => Sender::WithId,
            _ => Sender::WithoutId,
        };
        Self { request_id, idempotency_key, sender, client }
    }
}

/// The throttles of the senders. Only the operator's tokens file can add to them. Internal errors
/// are counted apart, so that a sender's own mistakes do not hide them.
#[derive(Default)]
pub(super) struct FailureLog {
    by_sender: Mutex<HashMap<Sender, Throttle>>,
    internal: Mutex<Throttle>,
}

impl FailureLog {
    /// If `response` is an error, logs it, and adds the id under which the log has it.
    pub fn report(&self, request: RequestLabel, response: &mut Response) {
        let Some(Failure { code, internal_cause }) = response.extensions_mut().remove() else {
            return;
        };
        let route = response.extensions().get().map(|RouteLabel(route)| *route);
        if route.is_some_and(|route| HEALTH_ROUTES.contains(&route)) {
            return;
        }
        let RequestLabel { request_id, idempotency_key: key, sender, client } = request;
        let id = request_id.or(key.clone()).unwrap_or_else(|| clock::uuid_v7().to_string());
        reply::header(response, REQUEST_ID, &id);

        let key = key.filter(|key| *key != id);
        let status = response.status().as_u16();
        let code = serde_json::to_value(code).unwrap_or_default();
        let code = code.as_str();
        let by = match &sender {
            Sender::Token(name) => name.as_ref().map(TokenName::as_str),
            Sender::WithId | Sender::WithoutId => None,
        };
        if let Some(cause) = internal_cause {
            let admitted = self.internal.lock().admit(LOGGED_FAILURES_BURST);
            let Some(suppressed) = admitted else { return };
            tracing::error!(id, key, by, %client, route, status, code, suppressed, cause, "a request failed");
        } else {
            let admitted = self
                .by_sender
                .lock()
                .entry(sender.clone())
                .or_default()
                .admit(LOGGED_FAILURES_BURST);
            let Some(suppressed) = admitted else { return };
            tracing::info!(id, key, by, %client, route, status, code, suppressed, "a request failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use stegcluster_cluster::store::StoreError;

    use super::super::error::{HttpError, respond};
    use super::*;
    use crate::service::ServiceError;

    #[test]
    fn cause_of_an_internal_error_quotes_no_entry() {
        let error = StoreError::Corrupt { what: "a record", cause: "unexpected \"Ida\"".into() };
        let error = HttpError::Service(ServiceError::Store(error));
        let failure: Failure =
            respond(&error, &Default::default()).extensions_mut().remove().unwrap();
        assert_eq!(failure.internal_cause.unwrap(), "a record in the store is corrupt");
    }
}
