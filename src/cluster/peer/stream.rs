//! A bidirectional stream that pipelines requests over one connection.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use stegcluster_api::traffic::RpcKind;
use stegcluster_platform::net::dial;
use stegcluster_platform::net::faults::TrafficFlow;
use tokio::sync::mpsc;

use super::PeerError;
use super::frames::{FrameError, FrameReader};
use super::link::Link;
use super::message_log::StreamLines;
use crate::observe::traffic::RpcEvent;

/// Capacity of the outgoing queue. The sender blocks when it is full.
const QUEUED_FRAMES_MAX: usize = 2;

/// The sending half of a stream. Dropping it ends the request body.
pub struct StreamSender {
    link: Link,
    path: &'static str,
    kind: RpcKind,
    lines: StreamLines,
    frames: mpsc::Sender<Result<Bytes, io::Error>>,
}

/// The receiving half of a stream.
pub struct StreamReceiver {
    /// The link on which the stream was opened.
    pub link: Link,
    kind: RpcKind,
    lines: StreamLines,
    responses: FrameReader<Incoming>,
    /// A received response that an injected fault is delaying.
    delayed: Option<Bytes>,
}

impl Link {
    /// Opens a stream to `path`, beginning with the frame `first`. Further frames need not wait
    /// until the peer has accepted the stream. The future sends the request, and fails unless the
    /// peer accepts it within the [extended](Self::extended) `timeout`.
    pub fn open_stream(
        &self,
        path: &'static str,
        first: Bytes,
        timeout: Duration,
    ) -> (StreamSender, impl Future<Output = Result<StreamReceiver, PeerError>>) {
        let lines = StreamLines::default();
        lines.begin(self.log(), path, &first);
        let (frames, mut queue) = mpsc::channel(QUEUED_FRAMES_MAX);
        let rest = stream::poll_fn(move |context| queue.poll_recv(context));
        let body = dial::streamed(stream::iter([Ok(first)]).chain(rest));
        let kind = self.kind(path);
        self.counts.count(kind, RpcEvent::Sent);
        let sender = StreamSender { link: self.clone(), path, kind, lines: lines.clone(), frames };
        let request = async move {
            let response = self.send(Method::POST, path, body, None).await?;
            match response.status() {
                StatusCode::OK => Ok(response),
                status => Err(self.rejected(status, "it does not accept a stream".to_owned())),
            }
        };
        let opening = async move {
            let opened = self.with_timeout(timeout, request).await;
            if opened.is_err() {
                self.counts.count(kind, RpcEvent::Lost);
                lines.take_oldest().end(&opened);
            }
            let responses = FrameReader::new(opened?.into_body());
            Ok(StreamReceiver { link: self.clone(), kind, lines, responses, delayed: None })
        };
        (sender, opening)
    }
}

impl StreamSender {
    /// Sends `frame` after all earlier ones.
    ///
    /// # Cancel safety
    /// If cancelled, the frame may or may not be sent.
    pub async fn send(&self, frame: Bytes) -> Result<(), PeerError> {
        self.link.counts.count(self.kind, RpcEvent::Sent);
        self.lines.begin(self.link.log(), self.path, &frame);
        self.link.apply_faults(TrafficFlow::Out).await;
        let sent = self.frames.send(Ok(frame)).await;
        sent.map_err(|_| self.link.unreachable("the connection is closed"))
    }
}

impl StreamReceiver {
    /// Returns the next response, or `None` if the peer has closed the stream.
    ///
    /// # Cancel safety
    /// Safe: a response that has arrived is kept for the next call.
    pub async fn recv<A: DeserializeOwned>(&mut self) -> Result<Option<A>, PeerError> {
        let result = self.next_response().await;
        self.log_failure(result)
    }

    async fn next_response<A: DeserializeOwned>(&mut self) -> Result<Option<A>, PeerError> {
        if self.delayed.is_none() {
            let frame = tokio::select! {
                biased;
                frame = self.responses.next() => frame,
                // An idle stream would otherwise swallow the next request.
                error = self.link.wait_for_move() => return Err(error),
            };
            self.delayed = frame.map_err(|error| match error {
                FrameError::Disconnected(_) => self.link.unreachable(error),
                other => self.link.malformed(other),
            })?;
        }
        self.link.apply_faults(TrafficFlow::In).await;
        let Some(json) = self.delayed.take() else { return Ok(None) };
        self.link.counts.count(self.kind, RpcEvent::Responded);
        self.lines.take_oldest().respond(StatusCode::OK, &json);
        serde_json::from_slice(&json).map(Some).map_err(|error| self.link.malformed(error))
    }

    /// Like [`Self::recv`], but fails after the [extended](Link::extended) `timeout`.
    pub async fn recv_within<A: DeserializeOwned>(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<A>, PeerError> {
        let link = self.link.clone();
        let result = link.with_timeout(timeout, self.next_response()).await;
        self.log_failure(result)
    }

    /// Gives an error in `result` to the log line of the oldest request, and returns `result`.
    fn log_failure<T>(&self, result: Result<T, PeerError>) -> Result<T, PeerError> {
        if result.is_err() {
            self.lines.take_oldest().end(&result);
        }
        result
    }

    /// Adds `messages` to the traffic counter of lost requests.
    pub fn record_lost(&self, messages: usize) {
        for _ in 0..messages {
            self.link.counts.count(self.kind, RpcEvent::Lost);
        }
    }
}
