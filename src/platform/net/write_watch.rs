//! Watches how responses are written: gives them a deadline, and tells when one is sent. Begin with
//! [`WatchedStream`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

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

/// The guards of the responses in hyper's buffer, whose size bounds their number.
pub(super) type Unflushed = Arc<Mutex<Vec<WriteGuard>>>;

/// A stream that must send within a timeout all that a blocked write has offered. hyper offers an
/// ordinary response at once, and a streamed one chunk by chunk. So an ordinary response has a
/// deadline, and a stream must only make progress.
pub(super) struct WatchedStream<S> {
    inner: S,
    timeout: Duration,
    blocked: Option<BlockedWrite>,
    /// Cleared by each flush.
    unflushed: Unflushed,
}

struct BlockedWrite {
    unsent_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl<S> WatchedStream<S> {
    pub fn new(inner: S, timeout: Duration, unflushed: Unflushed) -> Self {
        Self { inner, timeout, blocked: None, unflushed }
    }

    /// Returns the result of an attempt to write `offered_bytes`, or an error after the deadline.
    fn watch(
        &mut self,
        context: &mut Context<'_>,
        offered_bytes: usize,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(result) = written {
            let bytes = result?;
            if let Some(blocked) = &mut self.blocked {
                blocked.unsent_bytes = blocked.unsent_bytes.saturating_sub(bytes);
            }
            self.blocked.take_if(|blocked| blocked.unsent_bytes == 0);
            return Poll::Ready(Ok(bytes));
        }
        let blocked = self.blocked.get_or_insert_with(|| BlockedWrite {
            unsent_bytes: offered_bytes,
            deadline: Box::pin(tokio::time::sleep(self.timeout)),
        });
        ready!(blocked.deadline.as_mut().poll(context));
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
        self.unflushed.lock().clear();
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

    /// Writes 1,000 kB in chunks, with a timeout of a minute, to a client that reads 1 kB a second.
    async fn write_to_slow_client(chunk_bytes: usize) -> io::Result<()> {
        let (server, mut client) = tokio::io::duplex(1000);
        let mut server = WatchedStream::new(server, Duration::from_mins(1), Unflushed::default());
        let reading = async {
            while client.read_exact(&mut [0; 1000]).await.is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        let writing = async move {
            for chunk in vec![0; 1_000_000].chunks(chunk_bytes) {
                server.write_all(chunk).await?;
            }
            Ok(())
        };
        tokio::join!(writing, reading).0
    }

    #[tokio::test(start_paused = true)]
    async fn response_has_a_deadline_but_a_stream_must_only_make_progress() {
        let error = write_to_slow_client(1_000_000).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        write_to_slow_client(50_000).await.unwrap();
    }
}
