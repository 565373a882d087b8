//! Counts the bytes of a request body as they arrive, and reads the body to its end before the
//! answer is sent. Begin with [`Upload`].
//!
//! This module counts all bytes, not only those in form fields, so that an endless part header or
//! preamble cannot fill the memory. After a refusal, the rest of the body is read and dropped: most
//! clients send the whole body before they read the answer, and would otherwise see a reset
//! connection instead of the reason.

use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::HeaderMap;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body;

use crate::host::net;
use crate::limits::{PART_HEAD_BYTES_MAX, Pace};

type PollChunk = Poll<Option<Result<Bytes, UploadError>>>;
type Cause = Box<dyn Error + Send + Sync>;

/// Limits for reading a body.
#[derive(Debug, Clone, Copy)]
pub struct BodyBounds {
    /// Most bytes that the handler may read, including form headers. The server may then read and
    /// drop as many bytes again.
    pub bytes_max: u64,
    /// How long reading and dropping the rest may take.
    pub discard_max: Duration,
    /// Minimum rate at which the client must send.
    pub pace: Pace,
}

/// How much of a body was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Untouched,
    Reading,
    Whole,
    Failed(UploadError),
}

struct Source {
    body: UnsyncBoxBody<Bytes, Cause>,
    left_bytes: u64,
    progress: Progress,
    /// Measures how fast the client sends.
    sent: net::min_rate::Progress,
    /// Set while the header of a form part is read.
    head: Option<Head>,
}

/// Limits the header of a form part. The parser reads all available data before it parses them. So
/// when the limit is reached, the parser gets one chance to parse the data that it has. If it then
/// asks for more, the header is too long.
#[derive(Clone, Copy)]
struct Head {
    /// Bytes that the header may still have.
    left_bytes: u64,
    /// True once the parser has had its chance to parse.
    looked: bool,
}

/// The body of a request, which all clones share. The handler reads from one clone. The server then
/// reads the rest from another.
#[derive(Clone)]
pub struct Upload {
    source: Arc<Mutex<Source>>,
    bounds: BodyBounds,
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
    #[error("the head of a part is too long")]
    HeadTooLong,
    #[error("the body was cut short")]
    Broken,
}

impl Upload {
    pub fn new<B>(headers: &HeaderMap, body: B, bounds: BodyBounds) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Cause>,
    {
        let declared_bytes = body.size_hint().exact();
        let source = Source {
            left_bytes: bounds.bytes_max,
            progress: if body.is_end_stream() { Progress::Whole } else { Progress::Untouched },
            body: body.map_err(Into::into).boxed_unsync(),
            sent: net::min_rate::Progress::default(),
            head: None,
        };
        Self {
            source: Arc::new(Mutex::new(source)),
            bounds,
            expects_continue: headers.contains_key(http::header::EXPECT),
            declared_bytes,
            content_type: headers.get(http::header::CONTENT_TYPE).cloned(),
        }
    }

    /// Returns the multipart boundary, or `None` if the body is not a form.
    pub fn boundary(&self) -> Option<String> {
        multer::parse_boundary(self.content_type.as_ref()?.to_str().ok()?).ok()
    }

    /// Returns the body in pieces, as they arrive.
    pub fn pieces(&self) -> impl Stream<Item = Result<Bytes, UploadError>> + Send + 'static {
        let this = self.clone();
        stream::poll_fn(move |cx| this.lock().poll_piece(&this.bounds, cx))
    }

    /// Returns the length from the request's header, or `None` for a chunked body.
    ///
    /// # Errors
    /// The length is above the limit.
    pub fn declared_bytes(&self) -> Result<Option<u64>, UploadError> {
        match self.declared_bytes {
            Some(bytes) if bytes > self.bounds.bytes_max => Err(UploadError::TooLarge),
            declared => Ok(declared),
        }
    }

    /// Sets whether the form parser now reads the header of a part (true) or its content (false).
    pub fn is_in_head(&self, in_head: bool) {
        let head = Head { left_bytes: PART_HEAD_BYTES_MAX, looked: false };
        self.lock().head = in_head.then_some(head);
    }

    /// Reads and drops the rest of the body. Returns true if the end was reached. Otherwise the
    /// connection cannot be reused.
    pub async fn discard_rest(&self) -> bool {
        {
            let mut source = self.lock();
            match source.progress {
                Progress::Whole => return true,
                // The client waits for `100 Continue`, which it will not get, so it will not send
                // the body.
                Progress::Untouched if self.expects_continue => return false,
                Progress::Untouched
                | Progress::Reading
                | Progress::Failed(UploadError::TooLarge) => {}
                Progress::Failed(_) => return false,
            }
            source.progress = Progress::Reading;
            source.left_bytes = self.bounds.bytes_max;
            source.head = None;
        }
        let discarding = self.pieces().all(async |piece| piece.is_ok());
        tokio::time::timeout(self.bounds.discard_max, discarding).await.unwrap_or(false)
    }

    /// Locks the body for a single poll. There is only one reader at a time.
    fn lock(&self) -> MutexGuard<'_, Source> {
        self.source.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source {
    fn fail(&mut self, error: UploadError) -> PollChunk {
        self.progress = Progress::Failed(error);
        Poll::Ready(Some(Err(error)))
    }

    fn poll_piece(&mut self, bounds: &BodyBounds, cx: &mut Context<'_>) -> PollChunk {
        match self.progress {
            Progress::Untouched | Progress::Reading => self.progress = Progress::Reading,
            Progress::Whole => return Poll::Ready(None),
            Progress::Failed(error) => return self.fail(error),
        }
        if let Some(head) = self.head.as_mut().filter(|head| head.left_bytes == 0) {
            if head.looked {
                return Poll::Ready(Some(Err(UploadError::HeadTooLong)));
            }
            head.looked = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let piece = match Pin::new(&mut self.body).poll_frame(cx) {
            // Trailers count as an empty piece.
            Poll::Ready(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Poll::Ready(Some(Err(_))) => return self.fail(UploadError::Broken),
            Poll::Ready(None) => {
                self.progress = Progress::Whole;
                return Poll::Ready(None);
            }
            Poll::Pending => {
                std::task::ready!(self.sent.poll_too_slow(&bounds.pace, cx));
                return self.fail(UploadError::TooSlow);
            }
        };
        let bytes = piece.len() as u64;
        self.sent.passed(bytes);
        let Some(left_bytes) = self.left_bytes.checked_sub(bytes) else {
            return self.fail(UploadError::TooLarge);
        };
        self.left_bytes = left_bytes;
        if let Some(head) = &mut self.head {
            head.left_bytes = head.left_bytes.saturating_sub(bytes);
        }
        Poll::Ready(Some(Ok(piece)))
    }
}
