//! Extracts the arguments of handlers from a request. Begin with [`Call`].
//!
//! [`ClientService`] adds [`AuthorizedRequest`] to a request's extensions only after `auth` has
//! checked it. Handlers get the [`Service`] only from there, so no route can skip the checks.

use std::future::ready;

use http::{HeaderMap, HeaderValue, Method};
use serde::de::DeserializeOwned;
use stegcluster_api::codec::{DURABILITY, TEST_RUN};
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::Durability;
use stegcluster_platform::net::conn_limit::ConnPermit;
use utoipa::{IntoParams, ToSchema};
use warp::Filter;
use warp::filters::BoxedFilter;

use super::auth::Credential;
use super::body::Upload;
use super::error::HttpError;
use super::forms::field_names;
use super::multipart::Fields;
use super::{ClientService, HttpResult, request_id};
use crate::scheduler::Requester;
use crate::service::Service;

/// Largest JSON body, in bytes.
const JSON_BYTES_MAX: u64 = 16 * 1024;

/// Extra bytes allowed for a form's part headers, boundaries and preamble.
const FORM_OVERHEAD_BYTES: u64 = 64 * 1024;

/// The headers of a request that writes a record.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub struct WriteOptions {
    /// Any printable ASCII, with or without quotes around it. Requests with the same key and input
    /// give one record. The key is the record's id. If it has a space, a slash, a backslash or a quote,
    /// or more than 128 characters, the id is its SHA-256 hash.
    #[param(rename = "Idempotency-Key", value_type = Option<String>, nullable = false, min_length = 1)]
    pub id: Option<RecordId>,
    /// With `quorum`, a node rejects an embed instead of making it without a record: with 503 in
    /// solo mode, and with 429 if the client has no token and has reached its limit.
    /// `local` means the same as `none`. All other writes always need a quorum.
    #[param(rename = "X-Durability", required = false, default = "none")]
    pub min_durability: Durability,
    /// Makes the record a test record of this run, which listings and backups leave out. The
    /// cluster deletes a run 40 seconds after its last record. `/api/v1/mark` rejects this header.
    #[param(rename = "X-Test-Run", nullable = false)]
    pub test_run: Option<RecordId>,
    /// The name of the request's token.
    #[param(ignore)]
    pub by: Option<TokenName>,
}

/// The common arguments of admin handlers.
pub struct AdminRequest {
    pub service: Service,
    /// The name of the request's token.
    pub by: Option<TokenName>,
}

/// Matches the methods in `allowed`, which has the syntax of `Allow` (RFC 9110, section 10.2.1).
pub fn allow(allowed: &'static str) -> BoxedFilter<()> {
    let check = move |method: Method| {
        let is_allowed = allowed.split(", ").any(|name| method == name);
        ready(if is_allowed {
            Ok(())
        } else {
            Err(warp::reject::custom(HttpError::WrongMethod { allowed }))
        })
    };
    warp::method().and_then(check).untuple_one().boxed()
}

/// Extracts the [`Call`]. The body is an extension, because [`warp::body::stream`] would take it
/// away from [`ClientService`], which must drain it after a rejection.
pub fn call() -> BoxedFilter<(Call,)> {
    let query = warp::query::raw().or(warp::any().map(String::new)).unify().boxed();
    let head = warp::method().and(warp::header::headers_cloned()).and(query).boxed();
    let call = |method, headers, query, authorized| Call { method, headers, query, authorized };
    head.and(warp::ext::get()).map(call).boxed()
}

/// What [`ClientService`] knows about a request that it has authorized.
#[derive(Clone)]
pub struct AuthorizedRequest {
    pub connection: ClientService,
    /// The service, even while the node is paused.
    pub service: Service,
    pub credential: Credential,
    /// The name of the request's token.
    pub by: Option<TokenName>,
    /// The unread body.
    pub upload: Upload,
}

/// A request whose route is known. Its methods return the arguments of handlers.
pub struct Call {
    pub method: Method,
    pub headers: HeaderMap,
    query: String,
    pub authorized: AuthorizedRequest,
}

impl Call {
    /// Returns the service, unless the node is paused.
    pub fn service(&self) -> HttpResult<Service> {
        self.authorized.connection.context.pause.check()?;
        Ok(self.service_even_if_paused())
    }

    /// Returns the service for a route that must work during the fault `pause`.
    pub fn service_even_if_paused(&self) -> Service {
        self.authorized.service.clone()
    }

    /// Returns the arguments of an admin handler, which also works while the node is paused.
    pub fn admin(&self) -> AdminRequest {
        AdminRequest { service: self.service_even_if_paused(), by: self.authorized.by.clone() }
    }

    /// Returns the unread body.
    pub fn upload(&self) -> Upload {
        self.authorized.upload.clone()
    }

    /// Acquires a permit for a streaming response. Fails if too many streams are open.
    pub fn stream_permit(&self) -> HttpResult<ConnPermit> {
        let ClientService { context, client, .. } = &self.authorized.connection;
        let remote = match self.authorized.service.requester() {
            Requester::Own => None,
            Requester::Visitor { .. } => Some(client.ip()),
        };
        context.streams.acquire(remote).map_err(HttpError::TooManyStreams)
    }

    /// Parses the query. The error names the invalid parameter.
    pub fn query<T: DeserializeOwned>(&self) -> HttpResult<T> {
        serde_urlencoded::from_str(&self.query).map_err(HttpError::invalid("the query"))
    }

    /// Parses the headers of a write. Rejects invalid ones with 400.
    pub fn write_options(&self) -> HttpResult<WriteOptions> {
        let headers = &self.headers;
        let id = request_id::record_id(headers)?;
        let test_run = headers.get(TEST_RUN).map(|run| run.to_str().unwrap_or_default().parse());
        let test_run = test_run.transpose().map_err(HttpError::invalid("X-Test-Run"))?;
        let min_durability = match headers.get(DURABILITY).map(HeaderValue::as_bytes) {
            None | Some(b"none" | b"local") => Durability::None,
            Some(b"quorum") => Durability::Quorum,
            _ => return Err(HttpError::BadRequest("X-Durability is `quorum` or `none`".into())),
        };
        Ok(WriteOptions { id, min_durability, test_run, by: self.authorized.by.clone() })
    }

    /// Reads a small JSON body. It reserves no memory, so it works on an overloaded node.
    pub async fn json<T: DeserializeOwned>(&self) -> HttpResult<T> {
        parse_json(&self.authorized.upload.read_small(JSON_BYTES_MAX).await?)
    }

    /// Like [`Self::json`], but an empty body gives the default.
    pub async fn optional_json<T: DeserializeOwned + Default>(&self) -> HttpResult<T> {
        let body = self.authorized.upload.read_small(JSON_BYTES_MAX).await?;
        if body.is_empty() { Ok(T::default()) } else { parse_json(&body) }
    }

    /// Reads a multipart form with the fields of `T`: see [`read_form`].
    pub async fn form<T: ToSchema>(&self) -> HttpResult<Fields> {
        read_form::<T>(&self.authorized.service, self.upload()).await
    }
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> HttpResult<T> {
    serde_json::from_slice(body).map_err(HttpError::invalid("body"))
}

/// Waits until the node has memory for the form, then reads it. It may have the fields of `T`.
pub async fn read_form<T: ToSchema>(service: &Service, upload: Upload) -> HttpResult<Fields> {
    let boundary = upload.boundary().ok_or(HttpError::NotMultipart)?;
    let body = upload.read(service, service.body_bytes_max() + FORM_OVERHEAD_BYTES).await?;
    let names = field_names::<T>();
    let known: Vec<&str> = names.iter().map(String::as_str).collect();
    Fields::parse(body, &boundary, &known).await
}
