//! Sends many messages over one connection without waiting for the answer to each. Begin with
//! [`Link::open`].

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::PeerError;
use super::frames::{FrameError, Frames, frame};
use super::link::Link;
use crate::host::net::dial;
use crate::host::net::faults::Way;
use crate::observe::traffic::{Kind, Outcome};

/// How many frames may wait for the connection. If there are more, the sender waits.
const WAITING_MAX: usize = 2;

/// Sends the messages of an exchange. Dropping it tells the peer that no more messages follow.
pub struct Speaker {
    link: Link,
    kind: Kind,
    frames: mpsc::Sender<Result<Bytes, io::Error>>,
}

/// Receives the answers of an exchange.
pub struct Listener {
    pub link: Link,
    kind: Kind,
    answers: Frames<Incoming>,
    /// An answer that has arrived but is held back by the fault gate.
    held: Option<Bytes>,
}

impl Link {
    /// Opens an exchange in which messages do not wait for answers. The peer must accept the
    /// exchange in the time `within`.
    ///
    /// # Errors
    /// See [`PeerError`]. No message was sent.
    pub async fn open(
        &self,
        path: &str,
        within: Duration,
    ) -> Result<(Speaker, Listener), PeerError> {
        let (frames, mut waiting) = mpsc::channel(WAITING_MAX);
        let body = dial::streamed(stream::poll_fn(move |context| waiting.poll_recv(context)));
        let sent = self.within(within, self.send(Method::POST, path, body, None)).await?;
        if sent.response.status() != StatusCode::OK {
            let reason = "it does not accept a stream of messages".to_owned();
            return Err(self.rejected(sent.response.status(), reason));
        }
        let (link, kind) = (self.clone(), self.kind(path));
        let answers = Frames::new(sent.response.into_body());
        let speaker = Speaker { link: link.clone(), kind, frames };
        Ok((speaker, Listener { link, kind, answers, held: None }))
    }
}

impl Speaker {
    /// Sends `message` after all earlier ones.
    ///
    /// # Errors
    /// The connection is gone, or the message cannot be written as JSON.
    ///
    /// # Cancel safety
    /// If cancelled, the message may or may not be sent.
    pub async fn say<M: Serialize>(&self, message: &M) -> Result<(), PeerError> {
        let frame = frame(message)
            .map_err(|error| self.link.unreadable(format!("our own message: {error}")))?;
        self.link.counts().sent(self.kind);
        self.link.pass_gate(Way::Out).await;
        let sent = self.frames.send(Ok(frame)).await;
        sent.map_err(|_| self.link.unreachable("the connection is gone"))
    }
}

impl Listener {
    /// Returns the next answer, or `None` if the other side has ended the exchange.
    ///
    /// # Errors
    /// The connection broke, or the answer cannot be read.
    ///
    /// # Cancel safety
    /// Safe: an answer that has arrived is kept for the next call.
    pub async fn hear<A: DeserializeOwned>(&mut self) -> Result<Option<A>, PeerError> {
        if self.held.is_none() {
            self.held = self.answers.next().await.map_err(|error| match error {
                FrameError::Broken(_) => self.link.unreachable(error),
                other => self.link.unreadable(other),
            })?;
        }
        self.link.pass_gate(Way::In).await;
        let Some(json) = self.held.take() else { return Ok(None) };
        self.link.counts().ended(self.kind, Outcome::Answered);
        serde_json::from_slice(&json).map(Some).map_err(|error| self.link.unreadable(error))
    }

    /// Counts `messages` as lost, because their answers will not come.
    pub fn lost(&self, messages: usize) {
        for _ in 0..messages {
            self.link.counts().ended(self.kind, Outcome::Lost);
        }
    }
}
