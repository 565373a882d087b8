//! Sends much data to a peer in one request, without filling the queues of a slow link. The sender
//! begins with [`Link::call_paced`], and the receiver with [`report_progress`].
//!
//! The receiver acknowledges what it has read, so that the sender can keep the transfer within a
//! [`SendWindow`]. It also sends a keepalive every second, so the transfer needs only an idle
//! timeout. Both are white space before the JSON of the response.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::limits::PEER_BODY_TIMEOUT;
use stegcluster_platform::clock;
use stegcluster_platform::net::dial;
use tokio::sync::watch;

use super::PeerError;
use super::link::Link;
use super::routes::{PeerResponse, streamed};
use super::window::SendWindow;

/// The interval between the receiver's keepalives. Shorter in simulation, where ledgers are small.
const KEEPALIVE_INTERVAL: Duration =
    Duration::from_millis(if cfg!(feature = "simulation") { 10 } else { 1000 });

/// The receiver sends this byte for every [`BYTES_PER_ACK`] bytes that it has read.
const ACK: u8 = b'\t';
const BYTES_PER_ACK: usize = 1024;
const KEEPALIVE: u8 = b' ';

impl Link {
    /// Sends `head` at once, and then `chunks` as fast as the receiver acknowledges them. The other
    /// arguments are those of [`Link::call_streaming`].
    pub async fn call_paced<A: DeserializeOwned>(
        &self,
        path: &str,
        head: Option<Bytes>,
        chunks: BoxStream<'static, io::Result<Bytes>>,
        idle_timeout: Duration,
        on_progress: impl Fn() + Send + Sync + 'static,
    ) -> Result<A, PeerError> {
        let pacing = Arc::new(watch::Sender::new(Pacing::default()));
        let unsent = Unsent { chunk: Bytes::new(), chunks, pacing: Arc::downgrade(&pacing) };
        let paced =
            stream::unfold(unsent, |mut unsent| async { Some((unsent.next().await?, unsent)) });
        let body = dial::streamed(stream::iter(head.map(Ok)).chain(paced));
        let on_received = |bytes: &[u8]| pacing.send_modify(|pacing| pacing.on_received(bytes));
        self.call_streaming(path, body, idle_timeout, on_progress, on_received).await
    }
}

/// The sender's account of one transfer.
#[derive(Default)]
struct Pacing {
    window: SendWindow,
    /// The receiver has read this much, and less than [`BYTES_PER_ACK`] more.
    acknowledged_bytes: usize,
    /// The size of all messages that have left the window.
    retired_bytes: usize,
}

impl Pacing {
    fn is_open(&self) -> bool {
        self.window.is_open()
    }

    fn on_sent(&mut self, bytes: usize) {
        self.window.on_sent(bytes, clock::now());
    }

    fn on_received(&mut self, response: &[u8]) {
        self.acknowledged_bytes += response.iter().filter(|it| **it == ACK).count() * BYTES_PER_ACK;
        while let Some(bytes) = self.window.oldest_bytes()
            && self.retired_bytes + bytes < self.acknowledged_bytes + BYTES_PER_ACK
        {
            self.retired_bytes += bytes;
            self.window.on_acknowledged(clock::now());
        }
    }
}

/// The data that has not been sent yet.
struct Unsent {
    chunk: Bytes,
    chunks: BoxStream<'static, io::Result<Bytes>>,
    /// Gone once the request has ended or was cancelled.
    pacing: Weak<watch::Sender<Pacing>>,
}

impl Unsent {
    /// Waits until the window is open, and returns the next bytes.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        while self.chunk.is_empty() {
            self.chunk = match self.chunks.next().await? {
                Ok(chunk) => chunk,
                Err(error) => return Some(Err(error)),
            };
        }
        Some(self.take_message().await.ok_or_else(|| io::Error::other("the request has ended")))
    }

    async fn take_message(&mut self) -> Option<Bytes> {
        let mut changes = self.pacing.upgrade()?.subscribe();
        let bytes_max = changes.wait_for(Pacing::is_open).await.ok()?.window.message_bytes_max();
        let message = self.chunk.split_to(bytes_max.min(self.chunk.len()));
        self.pacing.upgrade()?.send_modify(|pacing| pacing.on_sent(message.len()));
        Some(message)
    }
}

/// Returns a response that streams acknowledgements for `read_bytes`, or else keepalives, until
/// `work` ends. It then has the result of `work` as JSON.
pub fn report_progress<A: Serialize>(
    work: impl Future<Output = A> + Send + 'static,
    read_bytes: watch::Receiver<usize>,
) -> PeerResponse {
    streamed(stream::unfold(Some((Box::pin(work), read_bytes, 0)), |state| async move {
        let (mut work, mut read_bytes, acks_sent) = state?;
        let acks_due = async {
            let read = read_bytes.wait_for(|bytes| bytes / BYTES_PER_ACK > acks_sent).await.ok()?;
            Some(*read / BYTES_PER_ACK - acks_sent)
        };
        let acks = tokio::select! {
            biased;
            result = &mut work => {
                let json = serde_json::to_vec(&result).map_err(io::Error::other);
                return Some((json.map(Bytes::from), None));
            }
            Some(acks) = acks_due => acks,
            () = tokio::time::sleep(KEEPALIVE_INTERVAL) => 0,
        };
        let bytes = if acks == 0 { vec![KEEPALIVE] } else { vec![ACK; acks] };
        Some((Ok(bytes.into()), Some((work, read_bytes, acks_sent + acks))))
    }))
}

/// Returns the next bytes of a transfer, or `None` at its end.
pub async fn next_chunk(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    // Without this timeout, a stalled sender would keep its connection and its work for ever.
    let frame = tokio::time::timeout(PEER_BODY_TIMEOUT, body.frame()).await;
    match frame.map_err(|_| io::Error::other("the transfer timed out"))? {
        None => Ok(None),
        Some(Ok(frame)) => Ok(Some(frame.into_data().unwrap_or_default())),
        Some(Err(error)) => {
            Err(io::Error::other(format!("the connection broke during the transfer: {error}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_opens_although_the_last_bytes_are_never_acknowledged() {
        let mut pacing = Pacing::default();
        pacing.on_sent(40 * BYTES_PER_ACK + 7);
        pacing.on_received(&[ACK; 39]);
        assert!(!pacing.is_open());
        pacing.on_received(&[ACK]);
        assert!(pacing.is_open());
    }
}
