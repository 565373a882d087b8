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
use crate::consensus::peer::link::Link;
use crate::consensus::peer::stream::{Listener, Speaker};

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
                let overdue = |_| Err(self.listener.link.timeout(self.answer_max));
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
            (Some(_), Ok(None)) => self.listener.link.unreachable("it ended the exchange"),
            (None, Ok(Some(_))) => {
                self.listener.link.unreadable("it answered a message that was never sent")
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
mod tests {
    //! Tests the pipeline over real connections. The followers are fakes that answer as each test
    //! wants.

    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream;
    use openraft::vote::RaftLeaderId as _;
    use tokio::sync::{mpsc, watch};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::consensus::peer::envelope::Sender;
    use crate::consensus::peer::frames::{Frames, frame};
    use crate::consensus::peer::link::{Lane, Links};
    use crate::consensus::peer::routes::{Admit, Refusal, Routes, streamed};
    use crate::consensus::peer::testing;
    use crate::consensus::raft::types::Vote;
    use crate::host::net::faults::Gate;
    use crate::host::rt::RaftRt;

    /// A timeout so long that no test reaches it.
    const PATIENCE: Duration = Duration::from_secs(20);

    /// How a fake follower answers the messages of an exchange.
    #[derive(Clone)]
    enum Manner {
        /// Answers nothing until the channel says true, and then every message with a success.
        Patient(watch::Receiver<bool>),
        /// Answers the message with this number with a conflict.
        Conflicting(usize),
        /// Ends the exchange instead of answering the message with this number.
        Leaving(usize),
    }

    struct Follower {
        link: Link,
        links: Links,
        questions: Arc<AtomicUsize>,
        messages: watch::Receiver<usize>,
        _stop: CancellationToken,
    }

    fn answer(number: usize, manner: &Manner) -> Option<Response> {
        Some(match manner {
            Manner::Conflicting(at) if *at == number => AppendEntriesResponse::Conflict,
            Manner::Leaving(at) if *at == number => return None,
            _ => AppendEntriesResponse::Success,
        })
    }

    async fn follower(manner: Manner) -> Follower {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (questions, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
        let count = Arc::clone(&questions);
        routes.json(APPEND, Admit::Newcomers, move |_, _: Request| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Ok(Response::Success) }
        });
        let (came, messages) = watch::channel(0);
        let reading = rt.clone();
        routes.raw(APPEND_ALL, Admit::Newcomers, move |_, body| {
            let (came, manner, rt) = (came.clone(), manner.clone(), reading.clone());
            // Read messages as they arrive, even while no answers are sent.
            let (sender, numbers) = mpsc::channel(64);
            rt.spawn("follower", async move {
                let mut frames = Frames::new(body);
                while let Ok(Some(json)) = frames.next().await {
                    serde_json::from_slice::<Request>(&json).unwrap();
                    came.send_modify(|came| *came += 1);
                    let number = *came.borrow();
                    let _ = sender.send(number).await;
                }
            });
            let answers = stream::unfold((numbers, manner), |(mut numbers, manner)| async move {
                let number = numbers.recv().await?;
                if let Manner::Patient(may) = &manner {
                    may.clone().wait_for(|may| *may).await.unwrap();
                }
                let answer = answer(number, &manner)?;
                Some((Ok(frame(&answer).unwrap()), (numbers, manner)))
            });
            async move { Ok::<_, Refusal>(streamed(answers)) }
        });
        let (addr, stop) = testing::serve(&rt, routes, Sender::new("n2".parse().unwrap())).await;
        let links = Links::new(rt, Sender::new("n1".parse().unwrap()), Gate::default());
        links.traffic().set_names([(addr.clone(), "n2".parse().unwrap())].into());
        let link = links.to(addr, Lane::Entries);
        Follower { link, links, questions, messages, _stop: stop }
    }

    fn id(index: u64) -> LogId {
        LogId::new(openraft::impls::leader_id_std::LeaderId::new(1, 1).to_committed(), index)
    }

    /// Returns `count` messages with one entry each. The first one has entry `first`.
    fn requests(first: u64, count: u64) -> impl Stream<Item = Request> + Send + Unpin + 'static {
        stream::iter((first..first + count).map(|index| AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: index.checked_sub(1).map(id),
            entries: vec![Entry::new_blank(id(index))],
            leader_commit: None,
        }))
    }

    /// Collects the last entry of each success, and the error that ended the answers, if any.
    async fn all(mut answers: BoxStream<'_, Answer>) -> (Vec<Option<LogId>>, Option<String>) {
        let mut successes = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Ok(last)) => successes.push(last),
                Ok(Err(no)) => return (successes, Some(no.to_string())),
                Err(error) => return (successes, Some(error.to_string())),
            }
        }
        (successes, None)
    }

    fn ids(range: std::ops::Range<u64>) -> Vec<Option<LogId>> {
        range.map(|index| Some(id(index))).collect()
    }

    #[tokio::test]
    async fn messages_leave_without_the_answers_to_those_before_up_to_a_bound() {
        let (let_answer, may) = watch::channel(false);
        let follower = follower(Manner::Patient(may)).await;
        let (mut messages, count) = (follower.messages.clone(), 3 * UNANSWERED_MAX as u64);
        let mut answers = send(follower.link.clone(), requests(1, 1 + count), PATIENCE);
        assert_eq!(answers.next().await.unwrap().unwrap().unwrap(), Some(id(1)));
        // While the second answer is missing, the follower gets the messages that may be sent
        // without it.
        let waiting = async {
            let second = answers.next().await;
            (second, all(answers).await)
        };
        let watching = async {
            messages.wait_for(|came| *came == UNANSWERED_MAX).await.unwrap();
            let more = messages.wait_for(|came| *came > UNANSWERED_MAX);
            let more = tokio::time::timeout(Duration::from_millis(50), more).await;
            assert!(more.is_err(), "more than may be unanswered: {more:?}");
            let_answer.send(true).unwrap();
        };
        let ((second, (others, end)), ()) = tokio::join!(waiting, watching);
        assert_eq!(second.unwrap().unwrap().unwrap(), Some(id(2)));
        assert_eq!((others, end), (ids(3..count + 2), None));
        assert_eq!(follower.questions.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_conflict_ends_the_session_with_its_place() {
        let follower = follower(Manner::Conflicting(3)).await;
        let answers = send(follower.link.clone(), requests(1, 9), PATIENCE);
        let (successes, end) = all(answers).await;
        assert_eq!(successes, ids(1..4));
        assert_eq!(end.as_deref(), Some(format!("Conflict({})", id(3)).as_str()));
        // Nothing comes before the first entry of a log, so a conflict there is an error.
        let nothing = Sent { prev: None, last: Some(id(0)) };
        assert!(nothing.answered(AppendEntriesResponse::Conflict).0.is_err());
    }

    #[tokio::test]
    async fn a_follower_that_goes_or_falls_silent_ends_the_session_with_an_error() {
        let leaving = follower(Manner::Leaving(2)).await;
        let (successes, end) = all(send(leaving.link.clone(), requests(1, 9), PATIENCE)).await;
        assert_eq!(successes, ids(1..3));
        assert!(end.unwrap().contains("it ended the exchange"));

        let (_let_answer, may) = watch::channel(false);
        let silent = follower(Manner::Patient(may)).await;
        let short = Duration::from_millis(150);
        let more = requests(1, 3).chain(stream::pending());
        let (successes, end) = all(send(silent.link.clone(), more, short)).await;
        assert_eq!(successes, ids(1..2));
        assert!(end.unwrap().contains("did not answer within 150 ms"));
        let lost: u64 = silent
            .links
            .traffic()
            .endings()
            .iter()
            .filter(|([_, kind, outcome], _)| kind == "append" && outcome == "lost")
            .map(|(_, count)| count)
            .sum();
        assert_eq!(lost, 2);
    }

    #[tokio::test]
    async fn new_leader_sends_old_entries_only_to_a_follower_that_lacks_them() {
        for (follower_last, expected) in [(499, OLD_ENTRIES_SENT), (7, OLD_ENTRIES_SENT + 500)] {
            let rt = RaftRt::new(tokio::runtime::Handle::current());
            let (received, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
            let count = Arc::clone(&received);
            routes.json(APPEND, Admit::Newcomers, move |_, request: Request| {
                count.fetch_add(request.entries.len(), Ordering::Relaxed);
                let matches = request.prev_log_id <= Some(id(follower_last));
                async move { Ok(if matches { Response::Success } else { Response::Conflict }) }
            });
            let (addr, _stop) =
                testing::serve(&rt, routes, Sender::new("n2".parse().unwrap())).await;
            let links = Links::new(rt, Sender::new("n1".parse().unwrap()), Gate::default());
            let request = Request {
                vote: Vote::new_committed(2, 1),
                prev_log_id: Some(id(0)),
                entries: (1..=500).map(|index| Entry::new_blank(id(index))).collect(),
                leader_commit: None,
            };
            let responses = send(links.to(addr, Lane::Entries), stream::iter([request]), PATIENCE);
            assert_eq!(all(responses).await, (vec![Some(id(500))], None));
            assert_eq!(received.load(Ordering::Relaxed), expected);
        }
    }
}
