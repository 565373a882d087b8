//! Pipelines `AppendEntries` requests to a follower (Raft dissertation, section 10.2.2). Begin with
//! [`send`].
//!
//! openraft replicates in sessions. Most need only one request, for example to find the last
//! matching entry or to send a new commit index. So the first request is a unary RPC, and the
//! second opens an ordered stream. Any error ends the session, and openraft starts a new one from
//! the end of the follower's log.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::AnyError;
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use tokio::sync::mpsc;

use super::types::{Entry, LogId, TypeConfig, position};
use crate::peer::PeerError;
use crate::peer::link::Link;
use crate::peer::stream::{StreamReceiver, StreamSender};

/// The route for one `AppendEntries` request.
pub const APPEND: &str = "/raft/append";
/// The route for a stream of `AppendEntries` requests.
pub const APPEND_ALL: &str = "/raft/append-all";

/// The maximum number of requests in flight. A higher limit would only shrink the requests, because
/// waiting entries are batched into the next one.
pub(super) const IN_FLIGHT_MAX: usize = 8;

/// A new leader first assumes that a follower lacks at most this many entries of earlier terms.
const OLD_ENTRIES_SENT: usize = 32;

type Request = AppendEntriesRequest<TypeConfig>;
type Response = AppendEntriesResponse<TypeConfig>;
type AppendResult = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

pub(super) fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error {
        // A stale connection may have broken while the message was sent: try again immediately.
        PeerError::Unreachable { .. } => RPCError::Network(NetworkError::new(&error)),
        // openraft waits for the backoff, and then tries again.
        other => RPCError::Unreachable(Unreachable::new(&AnyError::new(&other))),
    }
}

/// Sends the requests in `input` and yields their results in order. The stream ends after the first
/// error or unsuccessful response. `timeout` applies to each response.
pub(super) fn send<S>(link: Link, input: S, timeout: Duration) -> BoxStream<'static, AppendResult>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let session = Some(PipelineState::Unary { link, requests: input, timeout, sent_first: false });
    Box::pin(stream::unfold(session, |session| async move { session?.next().await }))
}

enum PipelineState<S> {
    /// No stream is open yet. The first request is a unary RPC, and the second opens the stream.
    Unary {
        link: Link,
        requests: S,
        timeout: Duration,
        sent_first: bool,
    },
    Pipelined(Pipeline),
}

type PipelineStep<S> = Option<(AppendResult, Option<PipelineState<S>>)>;

impl<S> PipelineState<S>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    async fn next(self) -> PipelineStep<S> {
        let (link, mut requests, timeout, sent_first) = match self {
            Self::Unary { link, requests, timeout, sent_first } => {
                (link, requests, timeout, sent_first)
            }
            Self::Pipelined(pipeline) => return pipeline.next().await,
        };
        let request = requests.next().await?;
        if sent_first {
            return match link.open_stream(APPEND_ALL, timeout).await {
                Ok(halves) => Pipeline::new(&link, halves, request, requests, timeout).next().await,
                Err(error) => Some((Err(rpc_error(error)), None)),
            };
        }
        let sent = EntryRange::new(&request);
        match append_tail_first(&link, &request, timeout).await {
            Ok(response) => {
                let (result, proceed) = sent.to_result(response);
                let unary = Self::Unary { link, requests, timeout, sent_first: true };
                Some((result, proceed.then_some(unary)))
            }
            Err(error) => Some((Err(rpc_error(error)), None)),
        }
    }
}

/// Sends only the tail of a request with many entries from earlier terms. Falls back to the full
/// request on a conflict.
///
/// A new openraft leader bisects each follower's log, sending full batches that the follower
/// usually has. A follower that accepts the tail has all earlier entries (Log Matching Property,
/// Raft paper, section 5.3).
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

/// The log range `(prev, last]` of one request.
#[derive(Debug, Clone, Copy)]
struct EntryRange {
    prev: Option<LogId>,
    last: Option<LogId>,
}

impl EntryRange {
    fn new(request: &Request) -> Self {
        let last = request.entries.last().map(RaftEntry::log_id);
        Self { prev: request.prev_log_id, last: last.or(request.prev_log_id) }
    }

    /// Converts a response for openraft. Also returns whether the session can continue.
    fn to_result(self, response: Response) -> (AppendResult, bool) {
        let proceed = match &response {
            AppendEntriesResponse::Success => true,
            AppendEntriesResponse::PartialSuccess(last) => *last == self.last,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => false,
        };
        if self.prev.is_none() && response.is_conflict() {
            // A request that starts at the first log entry cannot conflict.
            let error = PeerError::Malformed {
                peer: "the follower".into(),
                cause: "it reported a conflict at the start of the log".into(),
            };
            return (Err(rpc_error(error)), false);
        }
        (Ok(response.into_stream_result(self.prev, self.last)), proceed)
    }
}

/// The receiving side of an open append stream. A separate task sends the requests.
struct Pipeline {
    receiver: StreamReceiver,
    /// The requests that await a response, oldest first.
    in_flight: mpsc::Receiver<EntryRange>,
    timeout: Duration,
}

impl Pipeline {
    fn new<S>(
        link: &Link,
        (sender, receiver): (StreamSender, StreamReceiver),
        first: Request,
        rest: S,
        timeout: Duration,
    ) -> Self
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        // Subtract one: `Self::next` takes a request out of the channel before its response
        // arrives, and that request is still in flight.
        let (sent, in_flight) = mpsc::channel(IN_FLIGHT_MAX - 1);
        link.rt().spawn_until_stop("entries", async move {
            tokio::select! {
                biased;
                // The pipeline was dropped. Leave the remaining requests for its replacement.
                () = sent.closed() => {}
                () = send_all(sender, first, rest, &sent) => {}
            }
        });
        Self { receiver, in_flight, timeout }
    }

    async fn next<S>(mut self) -> PipelineStep<S> {
        let (sent, received) = tokio::select! {
            biased;
            sent = self.in_flight.recv() => {
                let sent = sent?;
                let received = tokio::time::timeout(self.timeout, self.receiver.recv()).await;
                let timed_out = |_| Err(self.receiver.link.timeout_error(self.timeout));
                (Some(sent), received.unwrap_or_else(timed_out))
            }
            // The other task may have sent a message since `in_flight` was read above.
            result = self.receiver.recv::<Response>() => (self.in_flight.try_recv().ok(), result),
        };
        let error = match (sent, received) {
            (Some(sent), Ok(Some(response))) => {
                let (result, proceed) = sent.to_result(response);
                if !proceed {
                    self.receiver.record_lost(self.in_flight.len());
                }
                return Some((result, proceed.then_some(PipelineState::Pipelined(self))));
            }
            // The follower closed the stream with no request in flight.
            (None, Ok(None)) => return None,
            (Some(_), Ok(None)) => self.receiver.link.unreachable("it closed the stream"),
            (None, Ok(Some(_))) => self.receiver.link.malformed("it sent an unexpected response"),
            (_, Err(error)) => error,
        };
        self.receiver.record_lost(usize::from(sent.is_some()) + self.in_flight.len());
        Some((Err(rpc_error(error)), None))
    }
}

/// Sends `first` and then `rest`, with at most [`IN_FLIGHT_MAX`] requests in flight.
async fn send_all(
    sender: StreamSender,
    first: Request,
    mut rest: impl Stream<Item = Request> + Unpin,
    sent: &mpsc::Sender<EntryRange>,
) {
    let mut next = Some(first);
    while let Some(request) = next {
        let range = EntryRange::new(&request);
        // Neither error needs reporting. A closed `sent` means that the session is over, and
        // `Pipeline::next` detects a failed send by the missing response.
        if sent.send(range).await.is_err() || sender.send(&request).await.is_err() {
            return;
        }
        next = rest.next().await;
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests the pipeline against fake followers over real connections.

    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream;
    use openraft::vote::RaftLeaderId as _;
    use stegcluster_host::net::faults::FaultGate;
    use stegcluster_host::rt::RaftRt;
    use tokio::sync::{mpsc, watch};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::frames::{FrameReader, encode_frame};
    use crate::peer::link::{Lane, LinkPool};
    use crate::peer::routes::{Access, Rejection, Routes, streamed};
    use crate::peer::testing;
    use crate::raft::types::Vote;

    /// A timeout so long that no test reaches it.
    const TIMEOUT: Duration = Duration::from_secs(20);

    /// How a fake follower responds on the stream. Requests are numbered from 1.
    #[derive(Clone)]
    enum Behavior {
        /// Withholds all responses until the channel is true, and then accepts every request.
        Blocked(watch::Receiver<bool>),
        /// Responds to the nth request with a conflict.
        ConflictAt(usize),
        /// Closes the stream at the nth request.
        CloseAt(usize),
    }

    struct FakeFollower {
        link: Link,
        links: LinkPool,
        unary_calls: Arc<AtomicUsize>,
        messages: watch::Receiver<usize>,
        _stop: CancellationToken,
    }

    fn respond(number: usize, behavior: &Behavior) -> Option<Response> {
        Some(match behavior {
            Behavior::ConflictAt(at) if *at == number => AppendEntriesResponse::Conflict,
            Behavior::CloseAt(at) if *at == number => return None,
            _ => AppendEntriesResponse::Success,
        })
    }

    async fn follower(behavior: Behavior) -> FakeFollower {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (unary_calls, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
        let count = Arc::clone(&unary_calls);
        routes.json(APPEND, Access::Joiners, move |_, _: Request| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Ok(Response::Success) }
        });
        let (received, messages) = watch::channel(0);
        let reading = rt.clone();
        routes.raw(APPEND_ALL, Access::Joiners, move |_, body| {
            let (received, behavior, rt) = (received.clone(), behavior.clone(), reading.clone());
            // Read messages as they arrive, even while no responses are sent.
            let (sender, numbers) = mpsc::channel(64);
            rt.spawn("follower", async move {
                let mut frames = FrameReader::new(body);
                while let Ok(Some(json)) = frames.next().await {
                    serde_json::from_slice::<Request>(&json).unwrap();
                    received.send_modify(|received| *received += 1);
                    let number = *received.borrow();
                    let _ = sender.send(number).await;
                }
            });
            let responses =
                stream::unfold((numbers, behavior), |(mut numbers, behavior)| async move {
                    let number = numbers.recv().await?;
                    if let Behavior::Blocked(released) = &behavior {
                        released.clone().wait_for(|released| *released).await.unwrap();
                    }
                    let response = respond(number, &behavior)?;
                    Some((Ok(encode_frame(&response).unwrap()), (numbers, behavior)))
                });
            async move { Ok::<_, Rejection>(streamed(responses)) }
        });
        let (addr, stop) = testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
        let links = LinkPool::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        links.traffic().set_names([(addr.clone(), "n2".parse().unwrap())].into());
        let link = links.to(addr, Lane::Entries);
        FakeFollower { link, links, unary_calls, messages, _stop: stop }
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

    /// Returns the last log id of each successful append, and the final error, if any.
    async fn collect(
        mut results: BoxStream<'_, AppendResult>,
    ) -> (Vec<Option<LogId>>, Option<String>) {
        let mut successes = Vec::new();
        while let Some(result) = results.next().await {
            match result {
                Ok(Ok(last)) => successes.push(last),
                Ok(Err(conflict)) => return (successes, Some(conflict.to_string())),
                Err(error) => return (successes, Some(error.to_string())),
            }
        }
        (successes, None)
    }

    fn ids(range: std::ops::Range<u64>) -> Vec<Option<LogId>> {
        range.map(|index| Some(id(index))).collect()
    }

    #[tokio::test]
    async fn appends_are_pipelined_up_to_the_in_flight_limit() {
        let (release, released) = watch::channel(false);
        let follower = follower(Behavior::Blocked(released)).await;
        let (mut messages, count) = (follower.messages.clone(), 3 * IN_FLIGHT_MAX as u64);
        let mut results = send(follower.link.clone(), requests(1, 1 + count), TIMEOUT);
        assert_eq!(results.next().await.unwrap().unwrap().unwrap(), Some(id(1)));
        // While the follower is blocked, the leader sends only up to the in-flight limit.
        let waiting = async {
            let second = results.next().await;
            (second, collect(results).await)
        };
        let watching = async {
            messages.wait_for(|received| *received == IN_FLIGHT_MAX).await.unwrap();
            let more = messages.wait_for(|received| *received > IN_FLIGHT_MAX);
            let more = tokio::time::timeout(Duration::from_millis(50), more).await;
            assert!(more.is_err(), "too many requests in flight: {more:?}");
            release.send(true).unwrap();
        };
        let ((second, (others, end)), ()) = tokio::join!(waiting, watching);
        assert_eq!(second.unwrap().unwrap().unwrap(), Some(id(2)));
        assert_eq!((others, end), (ids(3..count + 2), None));
        assert_eq!(follower.unary_calls.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn conflict_ends_the_session_and_reports_its_log_id() {
        let follower = follower(Behavior::ConflictAt(3)).await;
        let results = send(follower.link.clone(), requests(1, 9), TIMEOUT);
        let (successes, end) = collect(results).await;
        assert_eq!(successes, ids(1..4));
        assert_eq!(end.as_deref(), Some(format!("Conflict({})", id(3)).as_str()));
        // Nothing comes before the first entry of a log, so a conflict there is an error.
        let first = EntryRange { prev: None, last: Some(id(0)) };
        assert!(first.to_result(AppendEntriesResponse::Conflict).0.is_err());
    }

    #[tokio::test]
    async fn disconnect_or_timeout_fails_the_session() {
        let closing = follower(Behavior::CloseAt(2)).await;
        let (successes, end) = collect(send(closing.link.clone(), requests(1, 9), TIMEOUT)).await;
        assert_eq!(successes, ids(1..3));
        assert!(end.unwrap().contains("it closed the stream"));

        let (_release, released) = watch::channel(false);
        let silent = follower(Behavior::Blocked(released)).await;
        let short = Duration::from_millis(150);
        let more = requests(1, 3).chain(stream::pending());
        let (successes, end) = collect(send(silent.link.clone(), more, short)).await;
        assert_eq!(successes, ids(1..2));
        assert!(end.unwrap().contains("did not respond within 150 ms"));
        let lost: u64 = silent
            .links
            .traffic()
            .totals()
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
            routes.json(APPEND, Access::Joiners, move |_, request: Request| {
                count.fetch_add(request.entries.len(), Ordering::Relaxed);
                let matches = request.prev_log_id <= Some(id(follower_last));
                async move { Ok(if matches { Response::Success } else { Response::Conflict }) }
            });
            let (addr, _stop) =
                testing::serve(&rt, routes, LocalPeer::new("n2".parse().unwrap())).await;
            let links =
                LinkPool::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
            let request = Request {
                vote: Vote::new_committed(2, 1),
                prev_log_id: Some(id(0)),
                entries: (1..=500).map(|index| Entry::new_blank(id(index))).collect(),
                leader_commit: None,
            };
            let responses = send(links.to(addr, Lane::Entries), stream::iter([request]), TIMEOUT);
            assert_eq!(collect(responses).await, (vec![Some(id(500))], None));
            assert_eq!(received.load(Ordering::Relaxed), expected);
        }
    }
}
