//! Watches how responses are written: ends those that stall, and tells when one is sent.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{STALL_TIMEOUT, STREAM_CHUNK_TIMEOUT, TRANSFER_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::{self, Instant};

/// An extension of a response, with which its handler learns when the response is written.
#[derive(Debug, Clone)]
pub struct WriteGuard {
    _cancel_on_drop: Arc<DropGuard>,
}

impl WriteGuard {
    /// Returns a guard and a future. The future completes once the kernel has the whole response
    /// that carries the guard, or once that response can no longer be sent.
    pub fn new() -> (Self, impl Future<Output = ()>) {
        let token = CancellationToken::new();
        (Self { _cancel_on_drop: Arc::new(token.clone().drop_guard()) }, token.cancelled_owned())
    }
}

/// What a connection's service tells its [`WatchedStream`].
#[derive(Default)]
pub(super) struct Responses {
    /// The guards of the responses in hyper's buffer, whose size bounds their number. Each flush
    /// clears them.
    pub unflushed: Vec<WriteGuard>,
    /// The kind of the newest response.
    pub kind: ResponseKind,
}

/// Decides how long a client may take to read a response.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum ResponseKind {
    /// The node has the whole response in memory, and hyper offers it at once.
    #[default]
    Buffered,
    /// hyper offers one chunk at a time, which takes little memory. So the client may pause.
    Streamed,
}

impl ResponseKind {
    /// Returns the timeout for all that one write has offered.
    fn total_timeout(self) -> Duration {
        match self {
            Self::Buffered => TRANSFER_TIMEOUT,
            Self::Streamed => STREAM_CHUNK_TIMEOUT,
        }
    }

    /// Returns how long the client may read nothing.
    fn stall_timeout(self) -> Duration {
        match self {
            Self::Buffered => STALL_TIMEOUT,
            Self::Streamed => STREAM_CHUNK_TIMEOUT,
        }
    }
}

/// A stream whose writes fail if the client stops reading, or reads far too slowly.
pub(super) struct WatchedStream<S> {
    inner: S,
    blocked: Option<BlockedWrite>,
    responses: Arc<Mutex<Responses>>,
}

/// A write that the stream could not take at once.
struct BlockedWrite {
    unsent_bytes: usize,
    kind: ResponseKind,
    /// When all of `unsent_bytes` must be sent.
    deadline: Instant,
    /// Ends at `deadline`, or earlier if nothing is sent.
    timer: Pin<Box<Sleep>>,
}

impl BlockedWrite {
    fn new(unsent_bytes: usize, kind: ResponseKind) -> Self {
        let deadline = clock::now() + kind.total_timeout();
        let timer = Box::pin(tokio::time::sleep(kind.stall_timeout()));
        Self { unsent_bytes, kind, deadline, timer }
    }

    fn record_progress(&mut self, bytes: usize) {
        self.unsent_bytes = self.unsent_bytes.saturating_sub(bytes);
        let stalled_at = clock::now() + self.kind.stall_timeout();
        self.timer.as_mut().reset(stalled_at.min(self.deadline));
    }
}

impl<S> WatchedStream<S> {
    pub fn new(inner: S, responses: Arc<Mutex<Responses>>) -> Self {
        Self { inner, blocked: None, responses }
    }

    /// Returns the result of an attempt to write `offered_bytes`, or an error after a timeout.
    fn watch(
        &mut self,
        context: &mut Context<'_>,
        offered_bytes: usize,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(result) = written {
            let bytes = result?;
            if let Some(blocked) = &mut self.blocked {
                blocked.record_progress(bytes);
            }
            self.blocked.take_if(|blocked| blocked.unsent_bytes == 0);
            return Poll::Ready(Ok(bytes));
        }
        let blocked = self
            .blocked
            .get_or_insert_with(|| BlockedWrite::new(offered_bytes, self.responses.lock().kind));
        ready!(blocked.timer.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the response was read too slowly",
        )))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.watch(context, bytes.len(), written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.watch(context, slices.iter().map(|slice| slice.len()).sum(), written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, a write only fills a buffer, and flushing waits for the client.
        let flushed = Pin::new(&mut self.inner).poll_flush(context);
        ready!(self.watch(context, 0, flushed.map_ok(|()| 0)))?;
        self.responses.lock().unflushed.clear();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.inner).poll_shutdown(context);
        self.watch(context, 0, result.map_ok(|()| 0)).map_ok(drop)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const KB: usize = 1000;

    /// Writes `chunks` of `chunk_kb` to a client that reads 1 kB after each `pause`. Returns the
    /// time after which the write has failed.
    async fn failure_time(
        kind: ResponseKind,
        chunks: usize,
        chunk_kb: usize,
        pause: Duration,
    ) -> Option<Duration> {
        let (server, mut client) = tokio::io::duplex(KB);
        let responses = Responses { kind, ..Responses::default() };
        let mut server = WatchedStream::new(server, Arc::new(Mutex::new(responses)));
        let reading = async {
            while client.read_exact(&mut [0; KB]).await.is_ok() {
                tokio::time::sleep(pause).await;
            }
        };
        let started = clock::now();
        let writing = async move {
            for _ in 0..chunks {
                if server.write_all(&vec![0; chunk_kb * KB]).await.is_err() {
                    return Some(started.elapsed());
                }
            }
            None
        };
        tokio::join!(writing, reading).0
    }

    #[tokio::test(start_paused = true)]
    async fn response_must_make_progress_and_has_a_generous_deadline() {
        let write = |kb, pause| failure_time(ResponseKind::Buffered, 1, kb, pause);
        let short_pause = STALL_TIMEOUT - Duration::from_secs(1);
        assert_eq!(write(100, short_pause).await, None);
        assert_eq!(write(100, 2 * STALL_TIMEOUT).await, Some(STALL_TIMEOUT));
        assert_eq!(write(1000, short_pause).await, Some(TRANSFER_TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn stream_may_pause_and_has_a_deadline_only_for_each_chunk() {
        let write =
            |chunks, kb| failure_time(ResponseKind::Streamed, chunks, kb, 5 * STALL_TIMEOUT);
        assert_eq!(write(100, 2).await, None);
        assert_eq!(write(1, 100).await, Some(STREAM_CHUNK_TIMEOUT));
    }
}
