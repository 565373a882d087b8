//! Closes connections whose clients read responses too slowly. Otherwise a client could pin
//! megabytes of memory indefinitely (a slow-read attack). Begin with [`MinRateStream`].

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use stegcluster_api::limits::MinRate;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Measures the transfer rate while I/O is blocked on the client. Idle time does not count.
#[derive(Debug, Default)]
pub struct RateMeter {
    window: Option<Pin<Box<Sleep>>>,
    bytes: u64,
}

impl RateMeter {
    /// Discards the current measurement. Call this when I/O no longer waits for the client.
    pub fn reset(&mut self) {
        self.window = None;
        self.bytes = 0;
    }

    /// Counts `bytes` as transferred in the current measurement period.
    pub fn record(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Becomes ready if fewer than `rate.bytes_min` bytes were transferred during one
    /// `rate.window`. Call this while I/O is pending.
    pub fn poll_too_slow(&mut self, rate: &MinRate, context: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.window.is_none() {
                self.bytes = 0;
            }
            let window =
                self.window.get_or_insert_with(|| Box::pin(tokio::time::sleep(rate.window)));
            ready!(window.as_mut().poll(context));
            if self.bytes < rate.bytes_min {
                return Poll::Ready(());
            }
            self.window = None;
        }
    }
}

/// The minimum rate at which a client must read.
#[derive(Debug, Clone)]
pub struct RatePolicy {
    pub rate: MinRate,
    /// True while jobs wait for memory. Clients must then read faster, because unread responses
    /// occupy memory.
    pub memory_pressure: Arc<AtomicBool>,
}

/// Factor for the minimum rate while `memory_pressure` is set.
const PRESSURE_FACTOR: u64 = 64;

impl RatePolicy {
    fn current_rate(&self) -> MinRate {
        let factor = if self.memory_pressure.load(Ordering::Relaxed) { PRESSURE_FACTOR } else { 1 };
        MinRate { bytes_min: self.rate.bytes_min * factor, ..self.rate }
    }
}

/// Wraps a stream and fails writes that are too slow. Reads are unchanged.
#[derive(Debug)]
pub struct MinRateStream<S, F> {
    inner: S,
    policy: Option<RatePolicy>,
    meter: RateMeter,
    on_flushed: F,
}

impl<S, F> MinRateStream<S, F> {
    /// Wraps `inner`, and calls `on_flushed` after each successful flush. Without a policy, there is no
    /// minimum rate.
    pub fn new(inner: S, policy: Option<RatePolicy>, on_flushed: F) -> Self {
        Self { inner, policy, meter: RateMeter::default(), on_flushed }
    }

    /// Updates the measured rate after an attempt to write `len` bytes, and fails the write if
    /// the rate is too low.
    fn enforce(
        &mut self,
        context: &mut Context<'_>,
        len: usize,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let Some(rate) = self.policy.as_ref().map(RatePolicy::current_rate) else { return written };
        match written {
            Poll::Ready(Ok(bytes)) if bytes >= len => self.meter.reset(),
            Poll::Ready(Ok(bytes)) => self.meter.record(bytes as u64),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => {
                ready!(self.meter.poll_too_slow(&rate, context));
                let cause = "the response was read too slowly";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, cause)));
            }
        }
        written
    }
}

impl<S: AsyncRead + Unpin, F: Unpin> AsyncRead for MinRateStream<S, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin, F: Fn() + Unpin> AsyncWrite for MinRateStream<S, F> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.enforce(context, bytes.len(), written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = slices.iter().map(|slice| slice.len()).sum();
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.enforce(context, len, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, a write only fills a buffer, and flushing waits for the client.
        let flushed = Pin::new(&mut self.inner).poll_flush(context);
        ready!(self.enforce(context, 0, flushed.map_ok(|()| 0)))?;
        (self.on_flushed)();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.inner).poll_shutdown(context);
        self.enforce(context, 0, result.map_ok(|()| 0)).map_ok(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};

    use super::*;

    const RATE: MinRate = MinRate { window: Duration::from_secs(10), bytes_min: 1000 };

    fn policy() -> Option<RatePolicy> {
        Some(RatePolicy { rate: RATE, memory_pressure: Arc::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_times_out_after_one_window() {
        let (writer, reader) = tokio::io::duplex(64);
        let mut writer = MinRateStream::new(writer, policy(), || ());
        let started = tokio::time::Instant::now();
        let error = writer.write_all(&[0; 1000]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed().as_secs(), 10);
        drop(reader);
    }

    #[tokio::test(start_paused = true)]
    async fn flush_and_shutdown_time_out_too() {
        for shutdown in [false, true] {
            let (writer, _reader) = tokio::io::duplex(64);
            let mut writer = MinRateStream::new(BufWriter::new(writer), policy(), || ());
            writer.write_all(&[0; 1000]).await.unwrap();
            let sent = if shutdown { writer.shutdown().await } else { writer.flush().await };
            assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_readers_below_the_minimum_rate_time_out() {
        for (delay_s, succeeds) in [(0.5, true), (5.0, false)] {
            let (writer, mut reader) = tokio::io::duplex(100);
            let mut writer = MinRateStream::new(writer, policy(), || ());
            let reading = async move {
                let mut buffer = [0; 100];
                while reader.read_exact(&mut buffer).await.is_ok() {
                    tokio::time::sleep(Duration::from_secs_f64(delay_s)).await;
                }
            };
            // At 200 bytes per second this takes more than half a minute.
            let writing = async move { writer.write_all(&[0; 8000]).await };
            let (written, ()) = tokio::join!(writing, reading);
            assert_eq!(written.is_ok(), succeeds, "{delay_s}: {written:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_does_not_count() {
        let (writer, mut reader) = tokio::io::duplex(64);
        let mut writer = MinRateStream::new(writer, policy(), || ());
        for _ in 0..3 {
            writer.write_all(&[0; 64]).await.unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
            reader.read_exact(&mut [0; 64]).await.unwrap();
        }
    }
}
