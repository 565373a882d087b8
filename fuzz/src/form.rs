//! Fuzzes the server's reader of multipart forms.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;

use crate::http::body::{BodyLimits, Upload};
use crate::http::multipart::{Fields, UNDECLARED_BYTES};
use crate::limits;
use crate::service::admission::{AdmissionController, WorkKind};

const FIELDS: &[&str] = &["file", "cover", "passphrase", "bits"];

/// Parses a form. Byte 0 sets the chunk size, byte 1 selects the `Content-Type` variant, and the
/// rest is the body. Accepted fields must not exceed the input size, and no reservation may leak.
pub fn form(input: &[u8]) {
    let Some((&[size, variant], body)) = input.split_first_chunk() else { return };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(read(usize::from(size) + 1, variant, Bytes::copy_from_slice(body)));
}

async fn read(chunk: usize, variant: u8, body: Bytes) {
    let admission = AdmissionController::new(1 << 20, limits::QUEUE_TIMEOUT);
    let permit = admission.admit(WorkKind::Other, UNDECLARED_BYTES).await;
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
        .step_by(chunk)
        .map(|at| Ok::<_, Infallible>(Frame::data(body.slice(at..length.min(at + chunk)))))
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
