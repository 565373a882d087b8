//! Builds responses: JSON, raw bytes or a stream.

use std::error::Error;

use base64::engine::general_purpose::PAD;
use base64::engine::{Engine as _, Simd};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use serde::Serialize;
use stegcluster_api::problem::Code;
use stegcluster_platform::net::conn_limit::ConnPermit;
use warp::Reply;

use crate::scheduler::Reservation;

type BoxError = Box<dyn Error + Send + Sync>;
pub type Response = warp::reply::Response;

/// An extension of the response to a failed request.
#[derive(Clone)]
pub(super) struct Failure {
    pub code: Code,
    /// The cause of an internal error, which only an operator can mend.
    pub internal_cause: Option<String>,
}

/// Returns a JSON response.
pub fn json<T: Serialize>(status: StatusCode, body: &T) -> Response {
    bytes(status, "application/json", to_json(body).into())
}

/// Serializes an API type as JSON.
pub fn to_json<T: Serialize>(body: &T) -> Vec<u8> {
    serde_json::to_vec(body).expect("API types serialize to JSON")
}

/// Returns `body` as JSON with one more field, which contains `data` in base64.
/// This avoids extra copies of large data. `body` must be a struct with at least one field, and
/// without a field of that name.
pub fn json_with_base64<T: Serialize>(body: &T, field: &str, data: &[u8]) -> Vec<u8> {
    let mut json = to_json(body);
    let encoded_bytes = data.len().div_ceil(3) * 4;
    json.reserve_exact(encoded_bytes + field.len() + 8);
    // Remove the closing brace, which must come after the new field.
    json.pop();
    json.extend_from_slice(b",\"");
    json.extend_from_slice(field.as_bytes());
    json.extend_from_slice(b"\":\"");
    let start = json.len();
    json.resize(start + encoded_bytes, 0);
    Simd::standard(PAD).encode_slice(data, &mut json[start..]).expect("the buffer is large enough");
    json.extend_from_slice(b"\"}");
    json
}

/// Wraps `bytes` so that their part of `memory` stays reserved until they are sent.
pub fn with_guard(bytes: Bytes, memory: Reservation) -> Bytes {
    struct GuardedBytes {
        bytes: Bytes,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for GuardedBytes {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    let memory = memory.into_response(bytes.len() as u64);
    Bytes::from_owner(GuardedBytes { bytes, _memory: memory })
}

/// Returns a response with a body that is already JSON. Its part of `memory` stays reserved until
/// the body is sent.
pub fn json_with_guard(mut body: Vec<u8>, memory: Reservation) -> Response {
    body.shrink_to_fit();
    bytes(StatusCode::OK, "application/json", with_guard(body.into(), memory))
}

/// Returns a JSON response with status 200.
pub fn ok<T: Serialize>(body: &T) -> Response {
    json(StatusCode::OK, body)
}

/// Returns a response with a raw body.
pub fn bytes(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a streaming response. A stream error closes the connection, so that the client notices
/// the truncation. The response holds `permit` until the stream ends, or the client disconnects.
pub fn stream<E: Into<BoxError> + Send + 'static>(
    content_type: &'static str,
    body: impl Stream<Item = Result<Bytes, E>> + Send + Sync + 'static,
    permit: ConnPermit,
) -> Response {
    let body = body.inspect(move |_| {
        let _permit = &permit;
    });
    let mut response = warp::reply::stream(body).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Sets a header, or does nothing if the value is invalid. Callers only pass printable ASCII.
pub fn header(response: &mut Response, name: &'static str, value: impl ToString) {
    if let Ok(value) = HeaderValue::from_str(&value.to_string()) {
        response.headers_mut().insert(HeaderName::from_static(name), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_becomes_a_field_in_base64() {
        #[derive(Serialize)]
        struct Body {
            name: &'static str,
        }
        let data: Vec<u8> = (0..=255).collect();
        for length in [0, 1, 2, 256] {
            let body = Body { name: "a\"b" };
            let body = json_with_base64(&body, "image", &data[..length]);
            let expected = serde_json::json!({
                "name": "a\"b",
                "image": base64::Engine::encode(&base64::prelude::BASE64_STANDARD, &data[..length]),
            });
            let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(body, expected, "{length}");
        }
    }
}
