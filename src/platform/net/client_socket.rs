//! A client's socket, whose writes go on as soon as a slow client has read a little.
//!
//! Linux reports a full socket as writable again only after half of its unsent bytes have left,
//! which can be 256 KiB. A client that reads slowly would then look as if it had stalled. The kernel
//! accepts more bytes long before that, so this socket tries a blocked write again by itself.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::TcpStream;

/// How often a blocked write is tried again. A stall is noticed at most this much later.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An accepted connection of the client port, below TLS.
pub(super) struct ClientSocket {
    stream: TcpStream,
    /// The timer for the next attempt, while a write is blocked.
    retry: Option<Pin<Box<Sleep>>>,
}

impl ClientSocket {
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, retry: None }
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        if written.is_ready() {
            self.retry = None;
            return written;
        }
        loop {
            let start_timer = || Box::pin(tokio::time::sleep(RETRY_INTERVAL));
            ready!(self.retry.get_or_insert_with(start_timer).as_mut().poll(context));
            self.retry = None;
            match super::write_without_waiting(&self.stream, slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
