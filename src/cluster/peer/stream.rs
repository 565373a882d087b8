//! A bidirectional stream that pipelines requests over one connection. Begin with
//! [`Link::open_stream`].

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stegcluster_api::traffic::RpcKind;
use stegcluster_host::net::dial;
use stegcluster_host::net::faults::TrafficFlow;
use stegcluster_host::observe::traffic::RpcOutcome;
use tokio::sync::mpsc;

use super::PeerError;
use super::frames::{FrameError, FrameReader, encode_frame};
use super::link::Link;

/// Capacity of the outgoing queue. The sender blocks when it is full.
const QUEUED_FRAMES_MAX: usize = 2;

/// The sending half of a stream. Dropping it ends the request body.
pub struct StreamSender {
    link: Link,
    kind: RpcKind,
    frames: mpsc::Sender<Result<Bytes, io::Error>>,
}

/// The receiving half of a stream.
pub struct StreamReceiver {
    pub link: Link,
    kind: RpcKind,
    responses: FrameReader<Incoming>,
    /// A received response that an injected fault is delaying.
    delayed: Option<Bytes>,
}

impl Link {
    /// Opens a stream to `path`. The peer must accept it within `timeout`.
    ///
    /// # Errors
    /// See [`PeerError`]. No message was sent.
    pub async fn open_stream(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<(StreamSender, StreamReceiver), PeerError> {
        let (frames, mut queue) = mpsc::channel(QUEUED_FRAMES_MAX);
        let body = dial::streamed(stream::poll_fn(move |context| queue.poll_recv(context)));
        let sent = self.with_timeout(timeout, self.send(Method::POST, path, body, None)).await?;
        if sent.response.status() != StatusCode::OK {
            let reason = "it does not accept a stream of messages".to_owned();
            return Err(self.rejected(sent.response.status(), reason));
        }
        let link = self.clone();
        let kind = self.kind(path);
        let responses = FrameReader::new(sent.response.into_body());
        let sender = StreamSender { link: link.clone(), kind, frames };
        Ok((sender, StreamReceiver { link, kind, responses, delayed: None }))
    }
}

impl StreamSender {
    /// Sends `message` after all earlier ones.
    ///
    /// # Errors
    /// The connection is closed, or the message cannot be serialized.
    ///
    /// # Cancel safety
    /// If cancelled, the message may or may not be sent.
    pub async fn send<M: Serialize>(&self, message: &M) -> Result<(), PeerError> {
        let frame = encode_frame(message)
            .map_err(|error| self.link.malformed(format!("cannot serialize: {error}")))?;
        self.link.counts.sent(self.kind);
        self.link.apply_faults(TrafficFlow::Out).await;
        let sent = self.frames.send(Ok(frame)).await;
        sent.map_err(|_| self.link.unreachable("the connection is closed"))
    }
}

impl StreamReceiver {
    /// Returns the next response, or `None` if the peer has closed the stream.
    ///
    /// # Errors
    /// The connection broke, or the response cannot be read.
    ///
    /// # Cancel safety
    /// Safe: a response that has arrived is kept for the next call.
    pub async fn recv<A: DeserializeOwned>(&mut self) -> Result<Option<A>, PeerError> {
        if self.delayed.is_none() {
            self.delayed = self.responses.next().await.map_err(|error| match error {
                FrameError::Disconnected(_) => self.link.unreachable(error),
                other => self.link.malformed(other),
            })?;
        }
        self.link.apply_faults(TrafficFlow::In).await;
        let Some(json) = self.delayed.take() else { return Ok(None) };
        self.link.counts.completed(self.kind, RpcOutcome::Responded);
        serde_json::from_slice(&json).map(Some).map_err(|error| self.link.malformed(error))
    }

    /// Adds `messages` to the traffic counter of lost requests.
    pub fn record_lost(&self, messages: usize) {
        for _ in 0..messages {
            self.link.counts.completed(self.kind, RpcOutcome::Lost);
        }
    }
}
