//! Ends a connection when the node drops the secret that authenticated it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// A stream whose reads and writes fail once a token is cancelled, also those that already wait.
pub(super) struct RevocableStream<S> {
    stream: S,
    revoked: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<S: Unpin> RevocableStream<S> {
    pub(super) fn new(stream: S, revoked: CancellationToken) -> Self {
        Self { stream, revoked: Box::pin(revoked.cancelled_owned()) }
    }

    pub(super) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Returns the stream unless it is revoked. A later revocation wakes the task.
    fn checked(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if self.revoked.as_mut().poll(context).is_ready() {
            let cause = "this node has dropped the secret of the connection";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, cause));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RevocableStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().checked(context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RevocableStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().checked(context)?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().checked(context)?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().checked(context)?.poll_shutdown(context)
    }
}
