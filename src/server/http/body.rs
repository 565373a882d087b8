//! Enforces size and rate limits on request bodies. Begin with [`Upload`].
//!
//! All bytes count, including part headers and the preamble. The body of a rejected request is
//! drained before the response is sent. Most clients finish sending before they read, and would
//! otherwise see a connection reset instead of the error.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::HeaderMap;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body;
use parking_lot::Mutex;
use stegcluster_api::limits::{MinRate, PART_HEAD_BYTES_MAX};
use stegcluster_platform::net;

type ChunkPoll = Poll<Option<Result<Bytes, UploadError>>>;
type BoxError = Box<dyn Error + Send + Sync>;

/// The parser prepares its search for the boundary again for each chunk, so a long one costs CPU
/// time. RFC 2046 allows 70 bytes.
const BOUNDARY_BYTES_MAX: usize = 256;

/// Limits for reading a body.
#[derive(Debug, Clone, Copy)]
pub struct BodyLimits {
    /// Maximum bytes that the handler may read, including form headers. The server may then read
    /// and discard up to the same amount again.
    pub bytes_max: u64,
    /// Timeout for discarding the part of the body that the handler did not read.
    pub discard_timeout: Duration,
    /// Minimum rate at which the client must send.
    pub min_rate: MinRate,
}

/// How much of a body was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadState {
    Unread,
    Reading,
    Complete,
    Failed(UploadError),
}

struct BodyReader {
    body: UnsyncBoxBody<Bytes, BoxError>,
    remaining_bytes: u64,
    state: ReadState,
    /// Measures how fast the client sends.
    rate: net::min_rate::RateMeter,
    /// Set while the header of a form part is read.
    part_header: Option<PartHeaderLimit>,
}

/// Limits the size of a multipart header.
///
/// The parser only starts parsing when the body stream returns `Pending`, so the stream does that
/// once at the limit. If the parser then asks for more header bytes, the header is too long.
#[derive(Clone, Copy)]
struct PartHeaderLimit {
    remaining_bytes: u64,
    /// True once the stream has returned `Pending` to let the parser run.
    has_yielded: bool,
}

/// A shared handle to a request body. The handler reads through one clone, and the server drains
/// the rest through another.
#[derive(Clone)]
pub struct Upload {
    /// Locked for a single poll. There is only one reader at a time.
    reader: Arc<Mutex<BodyReader>>,
    limits: BodyLimits,
    /// The client waits for `100 Continue` before it sends (RFC 9110, section 10.1.1).
    expects_continue: bool,
    declared_bytes: Option<u64>,
    content_type: Option<http::HeaderValue>,
}

/// Why reading stopped before the end of the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    #[error("the body is too large")]
    TooLarge,
    #[error("the body arrives too slowly")]
    TooSlow,
    #[error("a part header is too long")]
    HeaderTooLong,
    #[error("the body was truncated")]
    Truncated,
}

impl Upload {
    /// Wraps `body` without reading from it.
    pub fn new<B>(headers: &HeaderMap, body: B, limits: BodyLimits) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let declared_bytes = body.size_hint().exact();
        let reader = BodyReader {
            remaining_bytes: limits.bytes_max,
            state: if body.is_end_stream() { ReadState::Complete } else { ReadState::Unread },
            body: body.map_err(Into::into).boxed_unsync(),
            rate: net::min_rate::RateMeter::default(),
            part_header: None,
        };
        Self {
            reader: Arc::new(Mutex::new(reader)),
            limits,
            expects_continue: headers.contains_key(http::header::EXPECT),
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

    /// Returns the body as a stream of chunks.
    pub fn chunks(&self) -> impl Stream<Item = Result<Bytes, UploadError>> + Send + 'static {
        let this = self.clone();
        stream::poll_fn(move |cx| this.reader.lock().poll_chunk(&this.limits, cx))
    }

    /// Returns the `Content-Length`, or `None` for a chunked body.
    ///
    /// # Errors
    /// The length is above the limit.
    pub fn declared_bytes(&self) -> Result<Option<u64>, UploadError> {
        match self.declared_bytes {
            Some(bytes) if bytes > self.limits.bytes_max => Err(UploadError::TooLarge),
            declared => Ok(declared),
        }
    }

    /// Sets whether the form parser now reads the header of a part (true) or its content (false).
    pub fn set_in_header(&self, in_header: bool) {
        let header = PartHeaderLimit { remaining_bytes: PART_HEAD_BYTES_MAX, has_yielded: false };
        self.reader.lock().part_header = in_header.then_some(header);
    }

    /// Reads and drops the rest of the body. Returns true if the end was reached. Otherwise the
    /// connection cannot be reused.
    pub async fn discard_rest(&self) -> bool {
        {
            let mut reader = self.reader.lock();
            match reader.state {
                ReadState::Complete => return true,
                // The client sends no body without a `100 Continue`.
                ReadState::Unread if self.expects_continue => return false,
                ReadState::Unread
                | ReadState::Reading
                | ReadState::Failed(UploadError::TooLarge) => {}
                ReadState::Failed(_) => return false,
            }
            reader.state = ReadState::Reading;
            reader.remaining_bytes = self.limits.bytes_max;
            reader.part_header = None;
        }
        let discarding = self.chunks().all(async |chunk| chunk.is_ok());
        tokio::time::timeout(self.limits.discard_timeout, discarding).await.unwrap_or(false)
    }
}

impl BodyReader {
    fn fail(&mut self, error: UploadError) -> ChunkPoll {
        self.state = ReadState::Failed(error);
        Poll::Ready(Some(Err(error)))
    }

    fn poll_chunk(&mut self, limits: &BodyLimits, cx: &mut Context<'_>) -> ChunkPoll {
        match self.state {
            ReadState::Unread | ReadState::Reading => self.state = ReadState::Reading,
            ReadState::Complete => return Poll::Ready(None),
            ReadState::Failed(error) => return self.fail(error),
        }
        if let Some(header) = self.part_header.as_mut().filter(|header| header.remaining_bytes == 0)
        {
            if header.has_yielded {
                return Poll::Ready(Some(Err(UploadError::HeaderTooLong)));
            }
            header.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let chunk = match Pin::new(&mut self.body).poll_frame(cx) {
            // Trailers count as an empty chunk.
            Poll::Ready(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Poll::Ready(Some(Err(_))) => return self.fail(UploadError::Truncated),
            Poll::Ready(None) => {
                self.state = ReadState::Complete;
                return Poll::Ready(None);
            }
            Poll::Pending => {
                std::task::ready!(self.rate.poll_too_slow(&limits.min_rate, cx));
                return self.fail(UploadError::TooSlow);
            }
        };
        let bytes = chunk.len() as u64;
        self.rate.record(bytes);
        let Some(remaining) = self.remaining_bytes.checked_sub(bytes) else {
            return self.fail(UploadError::TooLarge);
        };
        self.remaining_bytes = remaining;
        if let Some(header) = &mut self.part_header {
            header.remaining_bytes = header.remaining_bytes.saturating_sub(bytes);
        }
        Poll::Ready(Some(Ok(chunk)))
    }
}
