//! Closes connections whose clients read their answers too slowly. Otherwise a client could request
//! megabytes, read them byte by byte, and hold their memory as long as it likes. Begin with
//! [`Paced`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::limits::Pace;

/// Measures the transfer rate while we wait for the other side. Time in which we ourselves have
/// nothing to send or read does not count.
#[derive(Debug, Default)]
pub struct Progress {
    window: Option<Pin<Box<Sleep>>>,
    bytes: u64,
}

impl Progress {
    /// Stops measuring, because the other side has kept up and we do not wait for it.
    pub fn rests(&mut self) {
        self.window = None;
        self.bytes = 0;
    }

    /// Counts `bytes` that were transferred, while more are to come.
    pub fn passed(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Call this when no data can be transferred now. The result is ready once a whole window had
    /// too few bytes.
    pub fn poll_too_slow(&mut self, pace: &Pace, context: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.window.is_none() {
                self.bytes = 0;
            }
            let window =
                self.window.get_or_insert_with(|| Box::pin(tokio::time::sleep(pace.window)));
            ready!(window.as_mut().poll(context));
            if self.bytes < pace.bytes_min {
                return Poll::Ready(());
            }
            self.window = None;
        }
    }
}

/// The rate at which the other side must read.
#[derive(Debug, Clone)]
pub struct Demand {
    pub pace: Pace,
    /// True while jobs wait for memory. Answers hold memory, so they must then be read faster.
    pub hurry: Arc<AtomicBool>,
}

/// Factor for the minimum rate while `hurry` is set.
const HURRY: u64 = 64;

impl Demand {
    fn now(&self) -> Pace {
        let times = if self.hurry.load(Ordering::Relaxed) { HURRY } else { 1 };
        Pace { bytes_min: self.pace.bytes_min * times, ..self.pace }
    }
}

/// Wraps a stream and fails writes that are too slow. Reads are unchanged.
#[derive(Debug)]
pub struct Paced<S> {
    inner: S,
    demand: Option<Demand>,
    progress: Progress,
}

impl<S> Paced<S> {
    /// Wraps `inner`. Without a demand there is no minimum rate.
    pub fn new(inner: S, demand: Option<Demand>) -> Self {
        Self { inner, demand, progress: Progress::default() }
    }

    /// Updates the measured rate after an attempt to write `wanted` bytes, and fails the write if
    /// the rate is too low.
    fn judge(
        &mut self,
        context: &mut Context<'_>,
        wanted: usize,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let Some(pace) = self.demand.as_ref().map(Demand::now) else { return written };
        match written {
            Poll::Ready(Ok(bytes)) if bytes >= wanted => self.progress.rests(),
            Poll::Ready(Ok(bytes)) => self.progress.passed(bytes as u64),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => {
                ready!(self.progress.poll_too_slow(&pace, context));
                let cause = "the answer was read too slowly";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, cause)));
            }
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.judge(context, bytes.len(), written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wanted = slices.iter().map(|slice| slice.len()).sum();
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.judge(context, wanted, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, a write only fills a buffer, and flushing waits for the client.
        let flushed = Pin::new(&mut self.inner).poll_flush(context);
        self.judge(context, 0, flushed.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.inner).poll_shutdown(context);
        self.judge(context, 0, ended.map_ok(|()| 0)).map_ok(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};

    use super::*;

    const PACE: Pace = Pace { window: Duration::from_secs(10), bytes_min: 1000 };

    fn demand() -> Option<Demand> {
        Some(Demand { pace: PACE, hurry: Arc::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_takes_nothing_is_given_up_after_a_window() {
        let (near, far) = tokio::io::duplex(64);
        let mut near = Paced::new(near, demand());
        let started = tokio::time::Instant::now();
        let error = near.write_all(&[0; 1000]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed().as_secs(), 10);
        drop(far);
    }

    #[tokio::test(start_paused = true)]
    async fn buffered_answer_must_be_read_too() {
        for ends in [false, true] {
            let (near, _far) = tokio::io::duplex(64);
            let mut near = Paced::new(BufWriter::new(near), demand());
            near.write_all(&[0; 1000]).await.unwrap();
            let sent = if ends { near.shutdown().await } else { near.flush().await };
            assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_that_gets_on_is_waited_for_and_a_slower_one_is_not() {
        for (each_s, patient) in [(0.5, true), (5.0, false)] {
            let (near, mut far) = tokio::io::duplex(100);
            let mut near = Paced::new(near, demand());
            let reading = async move {
                let mut buffer = [0; 100];
                while far.read_exact(&mut buffer).await.is_ok() {
                    tokio::time::sleep(Duration::from_secs_f64(each_s)).await;
                }
            };
            // At 200 bytes per second this takes more than half a minute.
            let writing = async move { near.write_all(&[0; 8000]).await };
            let (written, ()) = tokio::join!(writing, reading);
            assert_eq!(written.is_ok(), patient, "{each_s}: {written:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_nothing_is_written_does_not_count() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut near = Paced::new(near, demand());
        for _ in 0..3 {
            near.write_all(&[0; 64]).await.unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
            far.read_exact(&mut [0; 64]).await.unwrap();
        }
    }
}
