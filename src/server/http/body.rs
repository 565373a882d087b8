//! Reads the body of a request into one buffer, within its limits.
//!
//! The body of a rejected request is drained before the response is sent. Most clients finish
//! sending before they read, and would otherwise see a connection reset instead of the error.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body;
use stegcluster_api::limits::{BODY_DISCARD_TIMEOUT, STALL_TIMEOUT, TRANSFER_TIMEOUT};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::HttpResult;
use super::error::HttpError;
use crate::service::Service;

/// The search for a boundary is slower if it is long. RFC 2046 allows 70 bytes.
const BOUNDARY_BYTES_MAX: usize = 256;

/// What to do with the part of a body that no handler has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remainder {
    Drain,
    /// It will not arrive: the client has stalled, or waits for `100 Continue` (RFC 9110, section
    /// 10.1.1).
    Close,
}

struct BodyReader {
    body: UnsyncBoxBody<Bytes, ()>,
    remainder: Remainder,
}

/// A shared handle to a request body. The handler reads through one clone, and the server drains
/// the rest through another.
#[derive(Clone)]
pub struct Upload {
    reader: Arc<Mutex<BodyReader>>,
    /// The `Content-Length`. A chunked body has none.
    declared_bytes: Option<u64>,
    content_type: Option<http::HeaderValue>,
}

impl Upload {
    /// Wraps `body` without reading from it.
    pub fn new(headers: &HeaderMap, body: impl Body<Data = Bytes> + Send + 'static) -> Self {
        let declared_bytes = body.size_hint().exact();
        let is_withheld = headers.contains_key(http::header::EXPECT) && !body.is_end_stream();
        let remainder = if is_withheld { Remainder::Close } else { Remainder::Drain };
        let reader = BodyReader { body: body.map_err(drop).boxed_unsync(), remainder };
        Self {
            reader: Arc::new(Mutex::new(reader)),
            declared_bytes,
            content_type: headers.get(http::header::CONTENT_TYPE).cloned(),
        }
    }

    /// Returns the multipart boundary, or `None` if the body is not a form.
    pub fn boundary(&self) -> Option<String> {
        multer::parse_boundary(self.content_type.as_ref()?.to_str().ok()?)
            .ok()
            .filter(|boundary| boundary.len() <= BOUNDARY_BYTES_MAX)
    }

    /// Waits until the node has memory for the body, and then reads it. The memory stays reserved
    /// until the request and its jobs have ended.
    ///
    /// # Errors
    /// Like [`Self::read_small`]. Or the node is busy, or has too little memory.
    pub async fn read(&self, service: &Service, bytes_max: u64) -> HttpResult<Bytes> {
        let reserved_bytes = match self.declared_bytes {
            Some(bytes) if bytes > bytes_max => return Err(HttpError::BodyTooLarge { bytes_max }),
            Some(bytes) => bytes,
            // Visitors get no more, and the own user would have to wait for them.
            None => bytes_max.min(service.deps().scheduler.bodies.bytes() / 2),
        };
        let mut memory = service.reserve_body(reserved_bytes).await?;
        let on_chunk = |bytes| service.deps().scheduler.bodies.record_arrival(bytes);
        let body = self.receive(reserved_bytes, on_chunk).await?;
        memory.shrink(body.len() as u64);
        service.keep_body(memory);
        Ok(body)
    }

    /// Reads the body without reserving memory, so it also works on an overloaded node.
    ///
    /// # Errors
    /// The body is larger than `bytes_max`, stalled, too slow, or truncated.
    pub async fn read_small(&self, bytes_max: u64) -> HttpResult<Bytes> {
        self.receive(bytes_max, |_| {}).await
    }

    /// Reads the body, and calls `on_chunk` with the size of each part that arrives.
    async fn receive(&self, bytes_max: u64, on_chunk: impl Fn(u64)) -> HttpResult<Bytes> {
        let too_large = HttpError::BodyTooLarge { bytes_max };
        let capacity = self.declared_bytes.unwrap_or(0);
        if capacity > bytes_max {
            return Err(too_large);
        }
        let mut reader = self.reader.lock().await;
        reader.remainder = Remainder::Drain;
        let reading = async {
            let mut buffer = Vec::with_capacity(capacity as usize);
            loop {
                let next = timeout(STALL_TIMEOUT, reader.body.frame()).await;
                let Some(frame) = next.map_err(|_| HttpError::BodyStalled)? else { break };
                let frame = frame.map_err(|()| HttpError::BodyTruncated)?;
                // Trailers count as an empty chunk.
                let chunk = frame.into_data().unwrap_or_default();
                if (buffer.len() + chunk.len()) as u64 > bytes_max {
                    return Err(too_large);
                }
                buffer.extend_from_slice(&chunk);
                on_chunk(chunk.len() as u64);
            }
            buffer.shrink_to_fit();
            Ok(Bytes::from(buffer))
        };
        let result =
            timeout(TRANSFER_TIMEOUT, reading).await.unwrap_or(Err(HttpError::BodyTooSlow));
        if let Err(HttpError::BodyStalled | HttpError::BodyTooSlow | HttpError::BodyTruncated) =
            result
        {
            reader.remainder = Remainder::Close;
        }
        result
    }

    /// Reads and drops the rest of the body. Returns true if the end was reached. Otherwise the
    /// connection cannot be reused.
    pub async fn discard_rest(&self) -> bool {
        let mut reader = self.reader.lock().await;
        if reader.remainder == Remainder::Close {
            return false;
        }
        let draining = async {
            while let Some(frame) = reader.body.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(BODY_DISCARD_TIMEOUT, draining).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use futures_util::{Stream, StreamExt as _, stream};
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;
    use stegcluster_api::limits::{BODY_BYTES_MAX, QUEUE_TIMEOUT};

    use super::*;
    use crate::scheduler::Requester;
    use crate::service::Clearance;
    use crate::service::testing::TestService;

    const MIB: usize = 1 << 20;

    fn chunked(chunks: impl Stream<Item = Bytes> + Send + 'static) -> Upload {
        let frames = chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        Upload::new(&HeaderMap::new(), StreamBody::new(frames))
    }

    #[tokio::test]
    async fn body_keeps_only_the_memory_of_its_bytes() {
        let declared = Upload::new(&HeaderMap::new(), Full::new(Bytes::from(vec![0; 50 * MIB])));
        let undeclared = chunked(stream::iter([Bytes::from(vec![0; MIB])]));
        for (upload, bytes) in [(declared, 50 * MIB), (undeclared, MIB)] {
            let fixture = TestService::new();
            assert_eq!(upload.read(&fixture.service, BODY_BYTES_MAX).await.unwrap().len(), bytes);
            assert_eq!(fixture.service.held_bytes(), bytes as u64);
        }
    }

    #[tokio::test]
    async fn endless_body_is_rejected_with_its_limit() {
        let endless = chunked(stream::repeat(Bytes::from(vec![0; MIB])));
        let result = endless.read(&TestService::new().service, BODY_BYTES_MAX).await;
        assert!(matches!(result, Err(HttpError::BodyTooLarge { bytes_max: 0x200_0000 })));
    }

    /// Returns a body of `bytes`, with a pause before each of them.
    fn dripping(bytes: usize, pause: Duration) -> Upload {
        chunked(stream::repeat(Bytes::from_static(b"x")).take(bytes).then(move |byte| async move {
            tokio::time::sleep(pause).await;
            byte
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn slow_body_arrives_but_a_stalled_or_endless_one_is_rejected_and_not_drained() {
        let short_pause = STALL_TIMEOUT - Duration::from_secs(1);
        assert_eq!(dripping(60, short_pause).read_small(1000).await.unwrap().len(), 60);

        let started = tokio::time::Instant::now();
        let stalled = dripping(60, 2 * STALL_TIMEOUT);
        assert!(matches!(stalled.read_small(1000).await, Err(HttpError::BodyStalled)));
        assert!(!stalled.discard_rest().await);
        assert_eq!(started.elapsed(), STALL_TIMEOUT);

        let started = tokio::time::Instant::now();
        let endless = dripping(1000, short_pause);
        assert!(matches!(endless.read_small(1000).await, Err(HttpError::BodyTooSlow)));
        assert!(!endless.discard_rest().await);
        assert_eq!(started.elapsed(), TRANSFER_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn body_waits_for_memory_as_long_as_the_upload_before_it_makes_progress() {
        let fixture = TestService::new();
        let request = || fixture.service.for_request(Requester::Own, Clearance::Reader);
        let slow = chunked(stream::repeat(Bytes::from(vec![0; MIB])).take(20).then(async |part| {
            tokio::time::sleep(STALL_TIMEOUT / 2).await;
            part
        }));
        let all_bytes = fixture.service.deps().scheduler.bodies.bytes() as usize;
        let waiting = Upload::new(&HeaderMap::new(), Full::new(Bytes::from(vec![0; all_bytes])));
        let read = async |upload: Upload| upload.read(&request(), BODY_BYTES_MAX).await.unwrap();
        let started = tokio::time::Instant::now();
        let (first, second) = tokio::join!(read(slow), read(waiting));
        assert_eq!((first.len(), second.len()), (20 * MIB, all_bytes));
        assert!(started.elapsed() > 3 * QUEUE_TIMEOUT);
    }
}
