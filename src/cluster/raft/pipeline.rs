//! Pipelines `AppendEntries` requests to a follower (Raft dissertation, section 10.2.2).
//!
//! openraft replicates in sessions. A *probe* has only one request, to find the last matching entry
//! or to send a new commit index, and is a unary RPC. Any other session is an ordered stream. Any
//! error ends the session, and openraft starts a new one from the end of the follower's log.
//!
//! Requests are split into batches that fit a [`SendWindow`]. The follower responds to each batch,
//! so a session times out only if it makes no progress.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::AnyError;
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::AppendError;
use stegcluster_platform::clock;
use tokio::sync::{mpsc, watch};

use super::batches::Batches;
use super::log_match::{KnownMatch, MatchFinder};
use super::types::{AppendRequest, AppendResponse, LogId, TypeConfig};
use crate::peer::PeerError;
use crate::peer::frames::{compress_frame, encode_frame};
use crate::peer::link::Link;
use crate::peer::stream::{StreamReceiver, StreamSender};
use crate::peer::window::{BYTES_INITIAL, MESSAGE_BYTES_MAX, SendWindow};

/// The route for one `AppendEntries` request.
pub const APPEND: &str = "/raft/append";
/// The route for a stream of `AppendEntries` requests.
pub const APPEND_ALL: &str = "/raft/append-all";

/// The maximum number of requests in flight. A higher limit would only shrink the requests, because
/// waiting entries are batched into the next one.
pub(super) const IN_FLIGHT_MAX: usize = 8;

/// The size of a batch that the follower may well reject.
const PROBE_BYTES_MAX: usize = 4 * 1024;
/// A batch's timeout grows by the time that it takes at this rate, which is 128 kbit/s.
const BYTES_PER_S_MIN: f64 = 16_000.0;
/// Batches are compressed while responses take at least this long. On a faster link, compression
/// would cost more time than it saves.
const COMPRESSION_DELAY_MIN: Duration = Duration::from_millis(20);
const COMPRESSION_RATIO_MAX: usize = 8;

pub(super) type AppendResult =
    Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;
type Requests = Pin<Box<dyn Stream<Item = AppendRequest> + Send>>;

pub(super) fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error {
        // A stale connection may have broken while the message was sent: try again immediately.
        PeerError::Unreachable { .. } => RPCError::Network(NetworkError::new(&error)),
        // openraft waits for the backoff, and then tries again.
        other => RPCError::Unreachable(Unreachable::new(&AnyError::new(&other))),
    }
}

/// Returns the timeout of a batch of `bytes` bytes.
fn batch_timeout(timeout: Duration, bytes: usize) -> Duration {
    timeout + Duration::from_secs_f64(bytes as f64 / BYTES_PER_S_MIN)
}

/// Replicates to one follower, one session at a time.
pub(super) struct Replicator {
    /// `None` once it has done its work.
    finder: Option<MatchFinder>,
    follower: FollowerState,
}

/// What the latest result says about the follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FollowerState {
    /// It may reject the next batch. So a session begins with a unary RPC, whose connection
    /// survives a rejection.
    Unknown,
    /// Its log matches up to this entry, which openraft's search approaches.
    Matched(KnownMatch),
    Accepting,
}

impl FollowerState {
    fn after(result: &AppendResult) -> Self {
        if matches!(result, Ok(Ok(_))) { Self::Accepting } else { Self::Unknown }
    }
}

/// The state of a session between two results.
enum Session {
    New(Requests),
    /// No stream is open yet.
    Waiting(Backlog),
    Pipelined(Box<Pipeline>),
}

/// A result, and the session if it can continue.
type Step = (AppendResult, Option<Session>);

impl Replicator {
    pub fn new(finder: Option<MatchFinder>) -> Self {
        Self { finder, follower: FollowerState::Unknown }
    }

    /// Sends `requests`, and yields the result of each batch in order. The stream ends after the
    /// first error or unsuccessful response. The follower has `timeout` to store each batch.
    pub fn send(
        &mut self,
        link: Link,
        requests: Requests,
        timeout: Duration,
    ) -> BoxStream<'_, AppendResult> {
        let start = (self, link, Some(Session::New(requests)));
        Box::pin(stream::unfold(start, move |(this, link, session)| async move {
            let (result, session) = match session? {
                Session::New(requests) => {
                    let mut requests = requests.peekable();
                    let first = requests.next().await?;
                    #[allow(clippy::disallowed_methods, reason = "`peek` is cancel-safe")]
                    if matches!(Pin::new(&mut requests).peek().now_or_never(), Some(None)) {
                        let result = this.probe(&link, first, timeout).await;
                        return Some((result, (this, link, None)));
                    }
                    let backlog =
                        Backlog { batches: Batches::new(first), requests: Box::pin(requests) };
                    this.begin(&link, backlog, timeout).await?
                }
                Session::Waiting(backlog) => Pipeline::open(&link, backlog, timeout).await?,
                Session::Pipelined(pipeline) => pipeline.next().await?,
            };
            this.follower = FollowerState::after(&result);
            Some((result, (this, link, session)))
        }))
    }

    async fn begin(&self, link: &Link, mut backlog: Backlog, timeout: Duration) -> Option<Step> {
        if self.follower != FollowerState::Unknown {
            return Pipeline::open(link, backlog, timeout).await;
        }
        Some(match send_batch(link, &mut backlog.batches, PROBE_BYTES_MAX, timeout).await? {
            Ok((sent, response)) => sent.to_step(response, Session::Waiting(backlog)),
            Err(error) => (Err(rpc_error(error)), None),
        })
    }

    /// Sends the first batch of a probe, unless its result is known.
    async fn probe(
        &mut self,
        link: &Link,
        probe: AppendRequest,
        timeout: Duration,
    ) -> AppendResult {
        if let Some(finder) = &self.finder
            && !probe.entries.is_empty()
        {
            // Keep the finder after an error. A node that has just started rejects entries briefly.
            let matched = find_match(finder, link, &probe, timeout).await.map_err(rpc_error)?;
            self.follower =
                matched.map(KnownMatch::new).map_or(FollowerState::Unknown, FollowerState::Matched);
            self.finder = None;
        }
        if let FollowerState::Matched(known) = &mut self.follower
            && let Some(result) = known.respond(&probe)
        {
            return Ok(result);
        }
        let sent = send_batch(link, &mut Batches::new(probe), PROBE_BYTES_MAX, timeout).await;
        let result = match sent.expect("a request has a first batch") {
            Ok((sent, response)) => sent.to_result(response),
            Err(error) => Err(rpc_error(error)),
        };
        self.follower = FollowerState::after(&result);
        result
    }
}

/// Returns up to where the follower's log matches. Unless its vote has shown that, this first sends
/// the entries that it lacks.
async fn find_match(
    finder: &MatchFinder,
    link: &Link,
    probe: &AppendRequest,
    timeout: Duration,
) -> Result<Option<LogId>, PeerError> {
    if let Some(matched) = finder.take_vote(probe) {
        return Ok(Some(matched));
    }
    let Some(request) = finder.first_request(link, probe, timeout).await? else { return Ok(None) };
    let mut batches = Batches::new(request);
    let mut matched = None;
    // openraft's own probes would send only eight entries per round trip.
    while let Some(batch) = batches.next_batch(BYTES_INITIAL) {
        // A new leader may need this follower for its first commit.
        let response: AppendResponse =
            link.call_hedged(APPEND, &batch, batch_timeout(timeout, BYTES_INITIAL)).await?;
        if response != AppendResponse::Success {
            break;
        }
        matched = EntryRange::new(&batch).last;
    }
    Ok(matched)
}

/// Sends the next batch as a unary RPC. Returns `None` if there is none.
async fn send_batch(
    link: &Link,
    batches: &mut Batches,
    bytes_max: usize,
    timeout: Duration,
) -> Option<Result<(EntryRange, AppendResponse), PeerError>> {
    let batch = batches.next_batch(bytes_max)?;
    let bytes = if batch.entries.is_empty() { 0 } else { bytes_max };
    let response = link.call(APPEND, &batch, batch_timeout(timeout, bytes)).await;
    Some(response.map(|response| (EntryRange::new(&batch), response)))
}

/// The log range `(prev, last]` of one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryRange {
    prev: Option<LogId>,
    last: Option<LogId>,
}

impl EntryRange {
    pub fn new(request: &AppendRequest) -> Self {
        let last = request.entries.last().map(RaftEntry::log_id);
        Self { prev: request.prev_log_id, last: last.or(request.prev_log_id) }
    }

    /// Converts a response for openraft.
    pub fn to_result(self, response: AppendResponse) -> AppendResult {
        match (response, self.prev) {
            (AppendResponse::Success, _) => Ok(Ok(self.last)),
            (AppendResponse::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (AppendResponse::Conflict, Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            // A request that starts at the first log entry cannot conflict.
            (AppendResponse::Conflict, None) => Err(rpc_error(PeerError::Malformed {
                peer: "the follower".into(),
                cause: "it reported a conflict at the start of the log".into(),
            })),
        }
    }

    /// Converts a response. The session continues only if the follower stored the whole range.
    fn to_step(self, response: AppendResponse, session: Session) -> Step {
        let result = self.to_result(response);
        if self.is_stored(&result) { (result, Some(session)) } else { (result, None) }
    }

    fn is_stored(self, result: &AppendResult) -> bool {
        matches!(result, Ok(Ok(last)) if *last == self.last)
    }
}

/// The entries of a session that have not been sent yet.
struct Backlog {
    batches: Batches,
    requests: Requests,
}

impl Backlog {
    /// Waits for entries or a commit index, and returns them as a frame of about `bytes_max` bytes
    /// at most. Returns `None` at the end of the session.
    async fn next_frame(&mut self, bytes_max: usize) -> Option<(EntryRange, Bytes)> {
        if self.batches.is_empty() {
            self.batches = Batches::new(self.requests.next().await?);
        }
        let batch = self.batches.next_batch(bytes_max)?;
        let frame = encode_frame(&batch).expect("the log stores its entries as JSON");
        Some((EntryRange::new(&batch), frame))
    }
}

/// The receiving side of an open append stream. A separate task sends the requests.
struct Pipeline {
    receiver: StreamReceiver,
    /// The requests that await a response, oldest first.
    in_flight: mpsc::Receiver<EntryRange>,
    window: watch::Sender<SendWindow>,
    timeout: Duration,
}

impl Pipeline {
    /// Opens the stream with the next batch, and returns the result of that batch.
    async fn open(link: &Link, mut backlog: Backlog, timeout: Duration) -> Option<Step> {
        let mut window = SendWindow::default();
        let (first, frame) = backlog.next_frame(window.message_bytes_max()).await?;
        window.on_sent(frame.len(), clock::now());
        let (sender, opening) = link.open_stream(APPEND_ALL, frame, timeout);
        let rto = link.rto();
        let window = watch::Sender::new(window);
        // Subtract one: `Self::next` takes a request out of the channel before its response
        // arrives, and that request is still in flight.
        let (sent, in_flight) = mpsc::channel(IN_FLIGHT_MAX - 1);
        sent.try_send(first).expect("the channel is empty");
        let own_window = window.clone();
        link.rt().spawn_until_stop("entries", async move {
            tokio::select! {
                biased;
                // The pipeline was dropped. Leave the remaining requests for its replacement.
                () = sent.closed() => {}
                _ = send_all(sender, backlog, &own_window, &sent, rto) => {}
            }
        });
        match opening.await {
            Ok(receiver) => Box::new(Self { receiver, in_flight, window, timeout }).next().await,
            Err(error) => Some((Err(rpc_error(error)), None)),
        }
    }

    async fn next(mut self: Box<Self>) -> Option<Step> {
        let (sent, received) = tokio::select! {
            biased;
            sent = self.in_flight.recv() => {
                let sent = sent?;
                let bytes = self.window.borrow().oldest_bytes().unwrap_or(0);
                (Some(sent), self.receiver.recv_within(batch_timeout(self.timeout, bytes)).await)
            }
            // The other task may have sent a message since `in_flight` was read above.
            result = self.receiver.recv() => (self.in_flight.try_recv().ok(), result),
        };
        let error = match (sent, received) {
            (Some(sent), Ok(Some(response))) => {
                let result = sent.to_result(response);
                if !sent.is_stored(&result) {
                    self.receiver.record_lost(self.in_flight.len());
                    return Some((result, None));
                }
                self.window.send_modify(|window| window.on_acknowledged(clock::now()));
                return Some((result, Some(Session::Pipelined(self))));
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

/// Sends the backlog within the window, with at most [`IN_FLIGHT_MAX`] requests in flight. Returns
/// `None` when the session is over. [`Pipeline::next`] detects a failure by the missing response.
/// Until the first response, `rto` stands for the link's delay.
async fn send_all(
    sender: StreamSender,
    mut backlog: Backlog,
    window: &watch::Sender<SendWindow>,
    sent: &mpsc::Sender<EntryRange>,
    rto: Duration,
) -> Option<()> {
    let mut changes = window.subscribe();
    // That of the last frame predicts how many entries fit into the next.
    let mut compression_ratio = 1;
    loop {
        // Wait before taking the next entries, so that those that arrive meanwhile share a batch.
        let slot = sent.reserve().await.ok()?;
        let bytes_max = changes.wait_for(SendWindow::is_open).await.ok()?.message_bytes_max();
        let json_bytes_max = (bytes_max * compression_ratio).min(MESSAGE_BYTES_MAX);
        let (range, json) = backlog.next_frame(json_bytes_max).await?;
        let json_bytes = json.len();
        let delay = window.borrow().last_delay().unwrap_or(rto);
        let compresses = delay >= COMPRESSION_DELAY_MIN;
        let frame = if compresses { compress_frame(json) } else { json };
        compression_ratio = (json_bytes / frame.len()).clamp(1, COMPRESSION_RATIO_MAX);
        window.send_modify(|window| window.on_sent(frame.len(), clock::now()));
        slot.send(range);
        sender.send(frame).await.ok()?;
        // If this leader crashes, its resets wait behind all that it has queued.
        let pause = window.borrow().pause();
        if backlog.batches.is_empty() && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    //! Tests the pipeline against fake followers over real connections.

    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream;
    use stegcluster_platform::net::faults::FaultGate;
    use stegcluster_platform::rt::RaftRt;
    use tokio::sync::{mpsc, watch};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::peer::envelope::LocalPeer;
    use crate::peer::frames::{FrameReader, encode_frame};
    use crate::peer::link::{Lane, Links};
    use crate::peer::routes::{Access, Rejection, Routes, streamed};
    use crate::peer::testing;
    use crate::raft::testing::{append_request, log_id as id};

    /// A timeout so long that no test reaches it.
    const TIMEOUT: Duration = Duration::from_secs(60);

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
        links: Links,
        unary_calls: Arc<AtomicUsize>,
        messages: watch::Receiver<usize>,
        _stop: CancellationToken,
    }

    fn respond(number: usize, behavior: &Behavior) -> Option<AppendResponse> {
        Some(match behavior {
            Behavior::ConflictAt(at) if *at == number => AppendResponse::Conflict,
            Behavior::CloseAt(at) if *at == number => return None,
            _ => AppendResponse::Success,
        })
    }

    async fn follower(behavior: Behavior) -> FakeFollower {
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        let (unary_calls, mut routes) = (Arc::new(AtomicUsize::new(0)), Routes::default());
        let count = Arc::clone(&unary_calls);
        routes.json(APPEND, Access::Joiners, move |_, _: AppendRequest| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Ok(AppendResponse::Success) }
        });
        let (received, messages) = watch::channel(0);
        let reading = rt.clone();
        routes.raw(APPEND_ALL, Access::Joiners, move |_, body| {
            let (received, behavior, rt) = (received.clone(), behavior.clone(), reading.clone());
            // Read messages as they arrive, even while no responses are sent.
            let (sender, numbers) = mpsc::channel(64);
            rt.spawn("follower", async move {
                let mut frames = FrameReader::new(body.incoming);
                while let Ok(Some(json)) = frames.next().await {
                    serde_json::from_slice::<AppendRequest>(&json).unwrap();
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
        let links = Links::new(rt, LocalPeer::new("n1".parse().unwrap()), FaultGate::default());
        links.traffic().set_names([(addr.clone(), "n2".parse().unwrap())].into());
        let link = links.to(addr, Lane::Raft);
        FakeFollower { link, links, unary_calls, messages, _stop: stop }
    }

    /// Returns `count` messages with one entry each. The first one has entry `first`.
    fn requests(first: u64, count: u64) -> Requests {
        Box::pin(stream::iter((first..first + count).map(|index| append_request(index - 1, 1))))
    }

    /// Runs a session of a new replicator.
    fn send(link: Link, requests: Requests, timeout: Duration) -> BoxStream<'static, AppendResult> {
        Box::leak(Box::new(Replicator::new(None))).send(link, requests, timeout)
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
        assert!(first.to_result(AppendResponse::Conflict).is_err());
    }

    #[tokio::test]
    async fn disconnect_fails_the_session() {
        let closing = follower(Behavior::CloseAt(2)).await;
        let (successes, end) = collect(send(closing.link.clone(), requests(1, 9), TIMEOUT)).await;
        assert_eq!(successes, ids(1..3));
        assert!(end.unwrap().contains("it closed the stream"));
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_fails_the_session() {
        let (_release, released) = watch::channel(false);
        let silent = follower(Behavior::Blocked(released)).await;
        let short = Duration::from_millis(150);
        let more = Box::pin(requests(1, 3).chain(stream::pending()));
        let sending = collect(send(silent.link.clone(), more, short));
        // A paused clock advances only while the runtime is idle.
        let holding_clock = async {
            while *silent.messages.borrow() < 2 {
                tokio::task::yield_now().await;
            }
        };
        let ((successes, end), ()) = tokio::join!(sending, holding_clock);
        assert_eq!(successes, ids(1..2));
        assert!(end.unwrap().contains("did not respond within"));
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
    async fn large_request_is_sent_in_batches_that_stop_at_the_window() {
        let (release, released) = watch::channel(false);
        let follower = follower(Behavior::Blocked(released)).await;
        let mut messages = follower.messages.clone();
        let large = stream::iter([append_request(0, 3000), append_request(3000, 1)]);
        let sending = collect(send(follower.link.clone(), Box::pin(large), TIMEOUT));
        let watching = async {
            messages.wait_for(|received| *received >= 4).await.unwrap();
            let more = messages.wait_for(|received| *received > 5);
            let more = tokio::time::timeout(Duration::from_millis(50), more).await;
            assert!(more.is_err(), "too many bytes in flight: {more:?}");
            release.send(true).unwrap();
        };
        let ((successes, end), ()) = tokio::join!(sending, watching);
        assert_eq!((successes.last(), end), (Some(&Some(id(3001))), None));
        assert!(successes.len() > 5 && successes.is_sorted(), "{successes:?}");
    }

    #[tokio::test]
    async fn probe_sends_one_batch_and_reports_only_that() {
        let follower = follower(Behavior::CloseAt(1)).await;
        let probe = Box::pin(stream::iter([append_request(0, 1000)]));
        let (successes, end) = collect(send(follower.link.clone(), probe, TIMEOUT)).await;
        assert!(matches!(successes[..], [Some(last)] if last < id(200)), "{successes:?}");
        assert_eq!((follower.unary_calls.load(Ordering::Relaxed), end), (1, None));
    }
}
