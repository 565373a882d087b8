//! The check of the `form` fuzz target. It is in this crate, because the reader of forms is private.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use stegcluster_api::limits;

use super::body::{BodyLimits, Upload};
use super::multipart::{Fields, UNDECLARED_BYTES};
use crate::scheduler::admission::{AdmissionController, Requester};
use crate::service::WorkKind;

const FIELDS: &[&str] = &["file", "cover", "passphrase", "bits"];

/// Parses a form that arrives in chunks of `chunk_bytes`. `variant` selects the `Content-Type`.
/// Accepted fields must not exceed the body's size, and no reservation may leak.
pub async fn read_form(chunk_bytes: usize, variant: u8, body: Vec<u8>) {
    let body = Bytes::from(body);
    let admission = AdmissionController::new(1 << 20, limits::QUEUE_TIMEOUT);
    let permit = admission.admit(Requester::default(), WorkKind::Other, UNDECLARED_BYTES).await;
    let mut permit = permit.expect("no other request is active");
    let content_type = match variant % 4 {
        0 => "multipart/form-data; boundary=B",
        1 => "multipart/form-data; boundary=\"B\"",
        2 => "multipart/form-data; boundary=",
        _ => "multipart/form-data",
    };
    let Ok(boundary) = multer::parse_boundary(content_type) else { return };
    let length = body.len();
    let chunks: Vec<_> = (0..length)
        .step_by(chunk_bytes)
        .map(|at| Ok::<_, Infallible>(Frame::data(body.slice(at..length.min(at + chunk_bytes)))))
        .collect();
    let bounds = BodyLimits {
        bytes_max: limits::BODY_BYTES_MAX,
        discard_timeout: Duration::from_secs(1),
        min_rate: limits::BODY_MIN_RATE,
    };
    let upload = Upload::new(&HeaderMap::new(), StreamBody::new(stream::iter(chunks)), bounds);
    if let Ok(mut fields) = Fields::read(&upload, boundary, &mut permit, FIELDS).await {
        let values = FIELDS.iter().filter_map(|name| fields.required(name).ok());
        assert!(values.map(|field| field.len()).sum::<usize>() <= length);
    }
    drop(permit);
    assert_eq!(admission.reserved_bytes(), 0);
}
