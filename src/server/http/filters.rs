//! The warp filters that extract the arguments of handlers. They reject with an [`HttpError`], and
//! are boxed to keep the compile time low.
//!
//! [`ClientService`] adds itself to a request's extensions only after `auth` has authorized the
//! request. Handlers get the [`Service`] only from there, so no route can skip the checks.

use std::future::ready;

use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, Method};
use serde::de::DeserializeOwned;
use stegcluster_api::codec::{DURABILITY, TEST_RUN};
use stegcluster_api::ident::{RecordId, TokenName};
use stegcluster_api::record::Durability;
use stegcluster_platform::net::conn_limit::ConnPermit;
use utoipa::{IntoParams, ToSchema};
use warp::filters::BoxedFilter;
use warp::{Filter, Rejection};

use super::body::Upload;
use super::error::HttpError;
use super::forms::{FieldNames, field_names};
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

/// Adapts `result` for [`Filter::and_then`].
fn or_reject<T>(result: HttpResult<T>) -> std::future::Ready<Result<T, Rejection>> {
    ready(result.map_err(warp::reject::custom))
}

/// Matches the methods in `allowed`, which has the syntax of `Allow` (RFC 9110, section 10.2.1).
pub fn allow(allowed: &'static str) -> BoxedFilter<()> {
    let check = move |method: Method| {
        let is_allowed = allowed.split(", ").any(|name| method == name);
        or_reject(is_allowed.then_some(()).ok_or(HttpError::WrongMethod { allowed }))
    };
    warp::method().and_then(check).untuple_one().boxed()
}

/// Extracts the connection's [`ClientService`].
pub fn connection() -> BoxedFilter<(ClientService,)> {
    warp::ext::get().boxed()
}

/// Extracts the request's headers.
pub fn headers() -> BoxedFilter<(HeaderMap,)> {
    warp::header::headers_cloned().boxed()
}

/// Extracts the [`Service`], even while the node is paused.
pub fn service() -> BoxedFilter<(Service,)> {
    warp::ext::get().boxed()
}

/// Like [`service`], but rejects the request while the node is paused.
pub fn unpaused_service() -> BoxedFilter<(Service,)> {
    let check = |ClientService { context, .. }, service: Service| {
        or_reject(context.pause.check().map(|()| service))
    };
    connection().and(service()).and_then(check).boxed()
}

/// Acquires a permit for a streaming response. Rejects if too many streams are open.
pub fn stream_permit() -> BoxedFilter<(ConnPermit,)> {
    let acquire = |ClientService { context, client, .. }, service: Service| {
        let remote = match service.requester() {
            Requester::Own => None,
            Requester::Visitor { .. } => Some(client.ip()),
        };
        or_reject(context.streams.acquire(remote).map_err(HttpError::TooManyStreams))
    };
    connection().and(service()).and_then(acquire).boxed()
}

/// Like [`warp::query()`], but the error names the invalid parameter.
pub fn query<T: DeserializeOwned + Send + 'static>() -> BoxedFilter<(T,)> {
    let parse = |query: String| {
        or_reject(serde_urlencoded::from_str(&query).map_err(HttpError::invalid("the query")))
    };
    warp::query::raw().or(warp::any().map(String::new)).unify().and_then(parse).boxed()
}

/// Extracts [`WriteOptions`]. Rejects invalid headers with 400.
pub fn write_options() -> BoxedFilter<(WriteOptions,)> {
    let parse = |headers: HeaderMap, by| {
        let id = request_id::record_id(&headers)?;
        let test_run = headers.get(TEST_RUN).map(|run| run.to_str().unwrap_or_default().parse());
        let test_run = test_run.transpose().map_err(HttpError::invalid("X-Test-Run"))?;
        let min_durability = match headers.get(DURABILITY).map(HeaderValue::as_bytes) {
            None | Some(b"none" | b"local") => Durability::None,
            Some(b"quorum") => Durability::Quorum,
            _ => return Err(HttpError::BadRequest("X-Durability is `quorum` or `none`".into())),
        };
        Ok(WriteOptions { id, min_durability, test_run, by })
    };
    headers().and(warp::ext::optional()).map(parse).and_then(or_reject).boxed()
}

/// Extracts an [`AdminRequest`].
pub fn admin_request() -> BoxedFilter<(AdminRequest,)> {
    service().and(warp::ext::optional()).map(|service, by| AdminRequest { service, by }).boxed()
}

/// Extracts the unread body stream. [`warp::body::stream`] would take the body away from
/// [`ClientService`], which must drain it after a rejection.
pub fn upload() -> BoxedFilter<(Upload,)> {
    warp::ext::get().boxed()
}

/// Extracts a small JSON body. It reserves no memory, so it works on an overloaded node.
pub fn json<T: DeserializeOwned + Send + 'static>() -> BoxedFilter<(T,)> {
    small_body().and_then(|body: Bytes| or_reject(parse_json(&body))).boxed()
}

/// Like [`json`], but an empty body gives the default.
pub fn optional_json<T: DeserializeOwned + Default + Send + 'static>() -> BoxedFilter<(T,)> {
    let parse =
        |body: Bytes| or_reject(if body.is_empty() { Ok(T::default()) } else { parse_json(&body) });
    small_body().and_then(parse).boxed()
}

fn small_body() -> BoxedFilter<(Bytes,)> {
    let read = |upload: Upload| async move { upload.read_small(JSON_BYTES_MAX).await }.boxed();
    upload().then(read).and_then(or_reject).boxed()
}

fn parse_json<T: DeserializeOwned>(body: &[u8]) -> HttpResult<T> {
    serde_json::from_slice(body).map_err(HttpError::invalid("body"))
}

/// Extracts a multipart form with the fields of `T`: see [`read_form`].
pub fn form<T: ToSchema>() -> BoxedFilter<(Fields,)> {
    form_with(field_names::<T>())
}

fn form_with(known: FieldNames) -> BoxedFilter<(Fields,)> {
    let read = move |service, upload| read_form(service, upload, known.clone()).boxed();
    service().and(upload()).then(read).and_then(or_reject).boxed()
}

/// Waits until the node has memory for the form, then reads it. `known` lists the allowed fields.
pub async fn read_form(service: Service, upload: Upload, known: FieldNames) -> HttpResult<Fields> {
    let boundary = upload.boundary().ok_or(HttpError::NotMultipart)?;
    let body = upload.read(&service, service.body_bytes_max() + FORM_OVERHEAD_BYTES).await?;
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    Fields::parse(body, &boundary, &known).await
}
