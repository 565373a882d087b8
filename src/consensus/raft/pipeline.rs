//! Sends log entries to a follower without waiting for the answer to each message (pipelining; Raft
//! dissertation, section 10.2.2). Begin with [`send`].
//!
//! openraft sends in sessions. Most sessions need only one message, for example to find the last
//! entry that both logs have, or to report a new commit index. So the first message is an ordinary
//! request. The second one opens an exchange, in which many messages share one connection and
//! arrive in order. Any error ends the exchange. Then openraft starts a new session where the
//! follower's log ends.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::AnyError;
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use tokio::sync::mpsc;

use super::types::{Entry, LogId, TypeConfig, position};
use crate::consensus::peer::PeerError;
use crate::consensus::peer::exchange::{Listener, Speaker};
use crate::consensus::peer::link::Link;

pub const APPEND: &str = "/raft/append";
/// Like [`APPEND`], but for many messages in one exchange.
pub const APPEND_ALL: &str = "/raft/append-all";

/// The maximum number of messages without an answer. A higher maximum would only make messages
/// smaller, because entries that have to wait are sent together in the next message.
pub(super) const UNANSWERED_MAX: usize = 8;

/// A new leader first assumes that a follower lacks at most this many entries of earlier terms.
const OLD_ENTRIES_SENT: usize = 32;

type Request = AppendEntriesRequest<TypeConfig>;
type Response = AppendEntriesResponse<TypeConfig>;
type Answer = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

pub(super) fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error {
        // A stale connection may have broken while the message was sent: try again at once.
        PeerError::Unreachable { .. } => RPCError::Network(NetworkError::new(&error)),
        // openraft waits for the back-off, and then tries again.
        other => RPCError::Unreachable(Unreachable::new(&AnyError::new(&other))),
    }
}

/// Sends `requests`, and returns the answers in the same order. Ends after the first error, and
/// after the first answer that is not a success. A message without an answer after `answer_max` is
/// an error.
pub(super) fn send<S>(link: Link, requests: S, answer_max: Duration) -> BoxStream<'static, Answer>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let stage = Some(Stage::Asking { link, requests, answer_max, asked: false });
    Box::pin(stream::unfold(stage, |stage| async move { stage?.next().await }))
}

enum Stage<S> {
    /// The start of a session: the first request is sent alone, and the second one opens the
    /// exchange.
    Asking {
        link: Link,
        requests: S,
        answer_max: Duration,
        asked: bool,
    },
    Flowing(Flow),
}

type Step<S> = Option<(Answer, Option<Stage<S>>)>;

impl<S> Stage<S>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    async fn next(self) -> Step<S> {
        let (link, mut requests, answer_max, asked) = match self {
            Self::Asking { link, requests, answer_max, asked } => {
                (link, requests, answer_max, asked)
            }
            Self::Flowing(flow) => return flow.next().await,
        };
        let request = requests.next().await?;
        if asked {
            return match link.open(APPEND_ALL, answer_max).await {
                Ok(exchange) => {
                    Flow::new(&link, exchange, request, requests, answer_max).next().await
                }
                Err(error) => Some((Err(rpc_error(error)), None)),
            };
        }
        let sent = Sent::of(&request);
        match append_tail_first(&link, &request, answer_max).await {
            Ok(response) => {
                let (answer, goes_on) = sent.answered(response);
                let asking = Self::Asking { link, requests, answer_max, asked: true };
                Some((answer, goes_on.then_some(asking)))
            }
            Err(error) => Some((Err(rpc_error(error)), None)),
        }
    }
}

/// Sends only the end of `request` if it has many entries of earlier terms. Sends all of it after a
/// conflict.
///
/// A new leader of openraft searches each follower's log from the middle, with full batches of
/// entries that the follower usually has. A follower that accepts the end of a batch has all entries
/// before it (Log Matching Property, Raft paper section 5.3).
async fn append_tail_first(
    link: &Link,
    request: &Request,
    timeout: Duration,
) -> Result<Response, PeerError> {
    let is_old = |entry: &Entry| position(Some(&entry.log_id())).term < request.vote.leader_id.term;
    let skipped = request.entries.partition_point(is_old).saturating_sub(OLD_ENTRIES_SENT);
    if let ([.., prev], tail) = request.entries.split_at(skipped) {
        let tail = Request { prev_log_id: Some(prev.log_id()), entries: tail.to_vec(), ..*request };
        let response: Response = link.call(APPEND, &tail, timeout).await?;
        if !response.is_conflict() {
            return Ok(response);
        }
    }
    link.call(APPEND, request, timeout).await
}

/// The place of a message's entries in the log: `prev` is the entry before them.
#[derive(Debug, Clone, Copy)]
struct Sent {
    prev: Option<LogId>,
    last: Option<LogId>,
}

impl Sent {
    fn of(request: &Request) -> Self {
        let last = request.entries.last().map(RaftEntry::log_id);
        Self { prev: request.prev_log_id, last: last.or(request.prev_log_id) }
    }

    /// Returns the answer for openraft, and whether the answers after it may still be successes.
    fn answered(self, response: Response) -> (Answer, bool) {
        let goes_on = match &response {
            AppendEntriesResponse::Success => true,
            AppendEntriesResponse::PartialSuccess(last) => *last == self.last,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => false,
        };
        if self.prev.is_none() && response.is_conflict() {
            // The message begins with the first entry of the log, so there is no earlier entry that
            // could conflict.
            let error = PeerError::Unreadable {
                peer: "the follower".into(),
                cause: "it says that its log conflicts with an empty one".into(),
            };
            return (Err(rpc_error(error)), false);
        }
        (Ok(response.into_stream_result(self.prev, self.last)), goes_on)
    }
}

/// An open exchange. A task of its own sends the messages.
struct Flow {
    listener: Listener,
    /// The messages that have no answer yet.
    unanswered: mpsc::Receiver<Sent>,
    answer_max: Duration,
}

impl Flow {
    fn new<S>(
        link: &Link,
        (speaker, listener): (Speaker, Listener),
        first: Request,
        rest: S,
        answer_max: Duration,
    ) -> Self
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        // One more message may be unanswered: the one whose answer `next` is waiting for.
        let (sent, unanswered) = mpsc::channel(UNANSWERED_MAX - 1);
        link.rt().spawn_until_stop("entries", async move {
            tokio::select! {
                biased;
                // Take no more entries: openraft's next session reads from the same source.
                () = sent.closed() => {}
                () = say_all(speaker, first, rest, &sent) => {}
            }
        });
        Self { listener, unanswered, answer_max }
    }

    async fn next<S>(mut self) -> Step<S> {
        let (sent, heard) = tokio::select! {
            biased;
            sent = self.unanswered.recv() => {
                let sent = sent?;
                let heard = tokio::time::timeout(self.answer_max, self.listener.hear()).await;
                let overdue = |_| {
                    let (peer, ms) = (self.listener.peer(), self.answer_max.as_millis());
                    Err(PeerError::Timeout { peer, ms })
                };
                (Some(sent), heard.unwrap_or_else(overdue))
            }
            // The other task may have sent a message since `unanswered` was read above.
            heard = self.listener.hear::<Response>() => (self.unanswered.try_recv().ok(), heard),
        };
        let error = match (sent, heard) {
            (Some(sent), Ok(Some(response))) => {
                let (answer, goes_on) = sent.answered(response);
                if !goes_on {
                    self.listener.lost(self.unanswered.len());
                }
                return Some((answer, goes_on.then_some(Stage::Flowing(self))));
            }
            // The follower has answered everything, and is stopping.
            (None, Ok(None)) => return None,
            (Some(_), Ok(None)) => {
                let (peer, cause) = (self.listener.peer(), "it ended the exchange".into());
                PeerError::Unreachable { peer, cause }
            }
            (None, Ok(Some(_))) => {
                let (peer, cause) =
                    (self.listener.peer(), "it answered a message that was never sent".into());
                PeerError::Unreadable { peer, cause }
            }
            (_, Err(error)) => error,
        };
        self.listener.lost(usize::from(sent.is_some()) + self.unanswered.len());
        Some((Err(rpc_error(error)), None))
    }
}

/// Sends `first` and then `rest`. Waits while too many messages are unanswered.
async fn say_all(
    speaker: Speaker,
    first: Request,
    mut rest: impl Stream<Item = Request> + Unpin,
    sent: &mpsc::Sender<Sent>,
) {
    let mut next = Some(first);
    while let Some(request) = next {
        // Stop at any error. If `sent` is closed, nobody waits for answers any more. If the message
        // cannot be sent, `Flow::next` notices that its answer is missing.
        if sent.send(Sent::of(&request)).await.is_err() || speaker.say(&request).await.is_err() {
            return;
        }
        next = rest.next().await;
    }
}

#[cfg(test)]
#[cfg(not(sim))]
#[path = "pipeline_tests.rs"]
mod tests;
