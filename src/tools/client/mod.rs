//! A blocking client of the public API, for our own commands and tests.
//!
//! Begin with [`Client`]. `retry` decides which server comes next, and `error` says whether a
//! failed request may have taken effect.
//!
//! Every call that writes has an id, and each retry sends the same id. So even if the answer to a
//! write is lost, a retry does not write a second time.

mod admin;
mod bodies;
mod error;
pub mod events;
mod resolver;
mod retry;
mod servers;
mod stop;
mod tls;
mod token;
mod transport;
mod watchdog;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ureq::Agent;

pub use error::{CallError, ClientError};
pub use servers::{Relay, Server, ServerError, Servers};
pub use stop::{Interrupt, Stop, TripOnDrop};
pub use token::{NoToken, Token};

use crate::api::cluster::{ClusterStatus, NodeReport};
use crate::api::codec::{
    CapacityResponse, Consistency, EmbedResponse, ExtractResponse, IDEMPOTENCY_KEY, MarkResponse,
    RecordView, RecordsResponse, TraceResponse, WantedFormat,
};
use crate::clock;
use crate::ident::{RecordId, Term};
use crate::record::{Durability, Method, Record};
use bodies::{Form, commit, embed_form, page, picture_form, record};
use retry::{Against, asked_pause, choose, jittered, less_busy, pause};
use transport::{Outgoing, Reply, exchange};
use watchdog::{Notice, Waiting};

/// For this long, an unreachable server is tried only after the others. So a dead host costs one
/// connect timeout a second, and not one for each request.
const AVOID: Duration = Duration::from_secs(1);

/// Timeout for asking the servers whether they have a quorum.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeouts and retry limits of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// Timeout for connecting. A node on the same network answers within a few ms, or it is down.
    pub connect_max: Duration,
    /// Timeout for the whole answer of one server.
    pub attempt_max: Duration,
    /// Timeout for the call with all its retries.
    pub deadline: Duration,
    /// How long to keep trying while no server accepts a connection, or no server has a quorum.
    /// After that, all later calls fail at once too. `None`: each call tries until its deadline.
    pub refused_max: Option<Duration>,
    /// Maximum number of requests in one call.
    pub attempts_max: u32,
}

impl Patience {
    /// Returns timeouts for work on pictures. Such a request may wait in the node's queue first.
    pub fn for_pictures() -> Self {
        let attempt_max = crate::limits::PATIENCE + Duration::from_secs(10);
        Self { attempt_max, deadline: attempt_max * 2, ..Self::default() }
    }
}

impl Default for Patience {
    /// An attempt may take longer than the node's own retries ([`crate::limits::SUBMIT_MAX`]). So
    /// the client waits for a slow commit instead of sending the write again.
    fn default() -> Self {
        Self {
            connect_max: Duration::from_millis(300),
            attempt_max: Duration::from_secs(10),
            deadline: Duration::from_secs(30),
            refused_max: None,
            attempts_max: u32::MAX,
        }
    }
}

/// A call's result, with the server that answered, the attempts and the time.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer<T> {
    pub value: T,
    /// The server's index in [`Servers`].
    pub server_index: usize,
    /// Number of requests sent; 1 if the first was answered.
    pub attempts: u32,
    pub elapsed: Duration,
    /// For a picture: whether a quorum or one node alone acknowledged its record. `None` if the
    /// server did not say.
    pub durability: Option<Durability>,
}

/// The result of a call, after all its retries.
pub type Called<T> = Result<Answer<T>, CallError>;
/// The result of one request to one server.
pub type Asked<T> = Result<T, ClientError>;

/// What to hide, in which cover, and how.
#[derive(Clone, Copy, Default)]
pub struct EmbedRequest<'a> {
    pub secret: &'a [u8],
    /// The secret's file name, which is hidden with it.
    pub name: Option<&'a str>,
    /// `None`: the node's default cover.
    pub cover: Option<&'a [u8]>,
    pub passphrase: Option<&'a str>,
    /// `None`: the node's choice.
    pub method: Option<Method>,
    /// Low bits of each colour sample to use; `None`: the node's choice.
    pub bits: Option<u8>,
    pub format: WantedFormat,
    /// Whether to keep the cover's texts, camera data and dates. These can reveal where the cover
    /// comes from. `None`: a JPEG keeps them, a PNG does not.
    pub keep_metadata: Option<bool>,
    /// Asks for [`EmbedResponse::quality`]. Nodes refuse this for [`Client::embed_picture`].
    pub report: bool,
}

/// Calls the nodes in [`Servers`]. Clones share their connections and what they know about the
/// servers.
#[derive(Clone)]
pub struct Client {
    servers: Servers,
    agent: Agent,
    patience: Patience,
    stop: Stop,
    known: Arc<Mutex<Vec<Against>>>,
    /// See [`Client::telling`].
    notice: Option<Notice>,
    /// See [`Client::outage`].
    outage: Arc<OnceLock<ClientError>>,
}

impl Client {
    /// Creates a client. When `stop` trips, all its requests fail at once, running and later ones,
    /// and no call tries again.
    pub fn new(servers: Servers, patience: Patience, stop: Stop) -> Self {
        let known = Arc::new(Mutex::new(vec![Against::default(); servers.len()]));
        let agent = transport::agent(patience.connect_max, &servers, &stop);
        Self { agent, servers, patience, stop, known, notice: None, outage: Arc::default() }
    }

    /// Sets the timeout for one server's answer.
    pub fn with_attempt_max(mut self, attempt_max: Duration) -> Self {
        self.patience.attempt_max = attempt_max;
        self
    }

    /// If a call has no answer after a second, `notice` gets a sentence that says what the call
    /// waits for.
    pub fn telling(self, notice: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { notice: Some(Arc::new(notice)), ..self }
    }

    /// Returns why this client has given up, if it has: see [`Patience::refused_max`].
    pub fn outage(&self) -> Option<&ClientError> {
        self.outage.get()
    }

    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// Returns a client with its own connections. Use this if there are thousands of threads,
    /// because only one thread at a time can search a shared pool. Both clients share what they
    /// know about the servers, and the signal that stops them.
    pub fn with_own_connections(&self) -> Self {
        let agent = transport::agent(self.patience.connect_max, &self.servers, &self.stop);
        Self { agent, ..self.clone() }
    }

    /// Hides a secret. Returns the picture in base64, with details about it. `first` is the index
    /// of the server to try first.
    pub fn embed(
        &self,
        first: usize,
        id: &RecordId,
        request: &EmbedRequest<'_>,
    ) -> Called<EmbedResponse> {
        let outgoing = embed_form(id, request).header("accept", "application/json");
        self.call(first, &outgoing, Reply::json)
    }

    /// Hides a secret and returns the picture alone.
    pub fn embed_picture(
        &self,
        first: usize,
        id: &RecordId,
        request: &EmbedRequest<'_>,
    ) -> Called<Vec<u8>> {
        let outgoing = embed_form(id, request).header("accept", "image/*");
        self.call(first, &outgoing, |reply| Ok(reply.body))
    }

    /// Extracts a secret. Returns it in base64, with its media type and file name.
    pub fn extract(
        &self,
        first: usize,
        picture: &[u8],
        passphrase: Option<&str>,
    ) -> Called<ExtractResponse> {
        let outgoing = picture_form("/api/extract", picture, passphrase);
        self.call(first, &outgoing.header("accept", "application/json"), Reply::json)
    }

    /// Extracts a secret and returns only its bytes.
    pub fn extract_bytes(
        &self,
        first: usize,
        picture: &[u8],
        passphrase: Option<&str>,
    ) -> Called<Vec<u8>> {
        let outgoing = picture_form("/api/extract", picture, passphrase)
            .header("accept", "application/octet-stream");
        self.call(first, &outgoing, |reply| Ok(reply.body))
    }

    /// Returns how many bytes a cover can hide with each method. If `cover` is `None`, asks about
    /// the server's default cover. `encrypted` says whether the secret will have a passphrase.
    pub fn capacity(
        &self,
        first: usize,
        cover: Option<&[u8]>,
        encrypted: bool,
    ) -> Called<CapacityResponse> {
        let outgoing = match cover {
            None => Outgoing::get(format!("/api/capacity?encrypted={encrypted}")),
            Some(cover) => Form::new()
                .text("encrypted", Some(encrypted))
                .file("cover", cover)
                .post("/api/capacity"),
        };
        self.call(first, &outgoing, Reply::json)
    }

    /// Marks a picture invisibly for one recipient.
    pub fn mark(
        &self,
        first: usize,
        id: &RecordId,
        picture: &[u8],
        recipient: &str,
    ) -> Called<MarkResponse> {
        let form = Form::new().text("for", Some(recipient)).file("file", picture);
        let outgoing = form.post("/api/mark").header(IDEMPOTENCY_KEY, id.as_str());
        self.call(first, &outgoing.header("accept", "application/json"), Reply::json)
    }

    /// Searches for the record of a picture.
    pub fn trace(
        &self,
        first: usize,
        picture: &[u8],
        consistency: Consistency,
    ) -> Called<TraceResponse> {
        let path = format!("/api/trace?consistency={consistency}");
        self.call(first, &picture_form(&path, picture, None), Reply::json)
    }

    /// Stores a record without a picture: the smallest possible write.
    pub fn commit(&self, first: usize, id: &RecordId) -> Called<Record> {
        let answer: Answer<Record> = self.call(first, &commit(id), Reply::json)?;
        Ok(Answer { durability: Some(answer.value.durability), ..answer })
    }

    /// Like [`Client::commit`], but sends one request to one server, with the timeout
    /// `attempt_max`.
    pub fn commit_once(
        &self,
        server: &Server,
        id: &RecordId,
        attempt_max: Duration,
    ) -> Asked<Record> {
        self.ask(server, &commit(id), attempt_max)
    }

    /// Reads one record linearizably.
    pub fn record(&self, first: usize, id: &RecordId) -> Called<RecordView> {
        self.call(first, &record(id), Reply::json)
    }

    /// Reads one page of the ledger from any server.
    pub fn records(
        &self,
        first: usize,
        after: Option<&RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Called<RecordsResponse> {
        self.call(first, &page(after, limit, consistency), Reply::json)
    }

    /// Reads one page of the ledger from `server` only.
    pub fn records_of(
        &self,
        server: &Server,
        after: Option<&RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> Asked<RecordsResponse> {
        self.ask(server, &page(after, limit, consistency), self.patience.attempt_max)
    }

    /// Reads one record from `server` only, without retries.
    pub fn record_of(&self, server: &Server, id: &RecordId) -> Asked<RecordView> {
        self.ask(server, &record(id), self.patience.attempt_max)
    }

    /// Returns the cluster's status as `server` sees it. Sends one request, with the timeout
    /// `within`.
    pub fn status(&self, server: &Server, within: Duration) -> Asked<ClusterStatus> {
        self.ask(server, &Outgoing::get("/cluster/status"), within)
    }

    /// Succeeds if `server` serves requests. Sends one request.
    pub fn ready(&self, server: &Server, within: Duration) -> Asked<serde::de::IgnoredAny> {
        self.ask(server, &Outgoing::get("/readyz"), within)
    }

    /// Returns the settings of `server` and the resources of its machine. Sends one request.
    pub fn report(&self, server: &Server, within: Duration) -> Asked<NodeReport> {
        self.ask(server, &Outgoing::get("/cluster/node"), within)
    }

    /// Asks all servers for their [`Client::status`] at the same time. Returns the answers in the
    /// order of the servers.
    pub fn statuses(&self, within: Duration) -> Vec<Result<ClusterStatus, ClientError>> {
        std::thread::scope(|scope| {
            let ask = |server| scope.spawn(move || self.status(server, within));
            let asked: Vec<_> = self.servers.iter().map(ask).collect();
            asked
                .into_iter()
                .map(|asked| asked.join().unwrap_or(Err(ClientError::Stopped)))
                .collect()
        })
    }

    /// Streams the whole ledger of `server` to `sink`. Returns the number of bytes written. There
    /// is no timeout once the answer has begun.
    ///
    /// # Errors
    /// The request fails, the connection breaks, or `sink` cannot be written.
    pub fn ledger(
        &self,
        server: &Server,
        consistency: Consistency,
        sink: &mut dyn std::io::Write,
    ) -> Asked<u64> {
        let path = format!("/api/ledger?consistency={consistency}");
        let mut body =
            transport::open(&self.agent, server.url(), &path, self.patience.attempt_max)?;
        std::io::copy(&mut body, sink).map_err(|error| ClientError::NoAnswer {
            server: server.to_string(),
            cause: format!("the answer broke off: {}", transport::plain(&error)),
        })
    }

    /// Sends one request to one server, without retries.
    fn ask<T: serde::de::DeserializeOwned>(
        &self,
        server: &Server,
        outgoing: &Outgoing,
        within: Duration,
    ) -> Asked<T> {
        exchange(&self.agent, server.url(), outgoing, within)?.json()
    }

    /// Tries one server after the other until one succeeds or returns a final error. Gives up at
    /// the deadline, or after the maximum number of attempts.
    fn call<T>(
        &self,
        first: usize,
        outgoing: &Outgoing,
        read: impl Fn(Reply) -> Asked<T>,
    ) -> Called<T> {
        let started = clock::now();
        let until = started + self.patience.deadline;
        let mut asked_until = vec![None; self.servers.len()];
        let mut attempts: u32 = 0;
        let mut outcome_unknown = false;
        let mut last = ClientError::Stopped;
        let mut refused_since = started;
        let waiting = self.notice.clone().map(Waiting::start);
        while !self.stop.is_tripped()
            && attempts < self.patience.attempts_max
            && self.outage().is_none()
        {
            let now = clock::now();
            let left = until.saturating_duration_since(now);
            if left.is_zero() {
                break;
            }
            let choice = choose(first + attempts as usize, &self.known(&asked_until), now);
            if !choice.wait.is_zero() {
                if choice.wait >= left || self.stop.wait(choice.wait) {
                    break;
                }
                continue;
            }
            let server_index = choice.server;
            let server = self.servers.nth(server_index).url();
            if let Some(waiting) = waiting.as_ref().filter(|_| attempts == 0) {
                waiting.says(format!("waiting for {server}"));
            }
            attempts += 1;
            let attempt_max = self.patience.attempt_max.min(left);
            let reply = exchange(&self.agent, server, outgoing, attempt_max);
            if let Ok(Reply { busy: Some(busy), .. }) = &reply {
                self.lock_known()[server_index].busy = Some((*busy, clock::now()));
            }
            let durability = reply.as_ref().ok().and_then(|reply| reply.durability);
            let result = reply.and_then(&read);
            let is_unreachable = result.as_ref().is_err_and(ClientError::is_unreachable);
            self.lock_known()[server_index].unreachable_until =
                is_unreachable.then(|| clock::now() + AVOID);
            let error = match result {
                Ok(value) => {
                    let elapsed = clock::now() - started;
                    return Ok(Answer { value, server_index, attempts, elapsed, durability });
                }
                Err(error) => error,
            };
            outcome_unknown |= error.outcome_unknown();
            if let Some(wait) = error.retry_after() {
                asked_until[server_index] = Some(clock::now() + asked_pause(wait));
            }
            if matches!(error, ClientError::Untrusted { .. }) {
                // Retries do not make a server trusted, so this call does not ask it again.
                asked_until[server_index] = Some(until);
            }
            let refused = matches!(error, ClientError::NotSent { .. });
            if let Some(waiting) = &waiting {
                waiting.says(format!("no success yet ({error}); trying again"));
            }
            if !refused {
                refused_since = clock::now();
            }
            self.detect_outage(&error, started, refused_since);
            last = error;
            if !last.is_retryable() {
                break;
            }
            self.stop.wait(jittered(pause(attempts), 0.5).min(left));
        }
        let last = self.outage().cloned().unwrap_or(last);
        Err(CallError { last, attempts, elapsed: clock::now() - started, outcome_unknown })
    }

    /// Gives up if `error` belongs to an outage that is longer than [`Patience::refused_max`]. The
    /// call began at `started`, and no server has accepted a connection since `refused_since`.
    fn detect_outage(
        &self,
        error: &ClientError,
        started: clock::Instant,
        refused_since: clock::Instant,
    ) {
        let Some(max) = self.patience.refused_max else { return };
        if matches!(error, ClientError::NotSent { .. }) && refused_since.elapsed() >= max {
            self.outage.get_or_init(|| error.clone());
        } else if error.suggests_no_quorum() && started.elapsed() >= max {
            let statuses: Vec<_> =
                self.statuses(QUORUM_CHECK_TIMEOUT).into_iter().flatten().collect();
            let best = statuses.iter().max_by_key(|status| (status.quorum, status.term));
            if let Some(status) = best.filter(|status| !status.quorum) {
                self.outage.get_or_init(|| ClientError::no_quorum(status));
            }
        }
    }

    /// Returns the reasons not to try each server now, including those that arose during this call.
    fn known(&self, asked_until: &[Option<clock::Instant>]) -> Vec<Against> {
        let known = self.lock_known();
        let with_asked = |(against, asked): (&Against, &Option<clock::Instant>)| Against {
            asked_until: *asked,
            ..*against
        };
        known.iter().zip(asked_until).map(with_asked).collect()
    }

    /// Returns the index of the server to begin a call with: `first` or a random other server, more
    /// often the one with the shorter queue.
    pub fn less_busy(&self, first: usize) -> usize {
        less_busy(first, &self.lock_known(), clock::now(), rand::random())
    }

    fn lock_known(&self) -> MutexGuard<'_, Vec<Against>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("servers", &self.servers).finish_non_exhaustive()
    }
}

/// Returns true if `status` shows a new leader after `old_leader` of `old_term` was lost: another
/// node, or the same node elected again.
pub fn shows_new_leader(status: &ClusterStatus, old_leader: &str, old_term: Term) -> bool {
    let Some(leader) = &status.leader_id else { return false };
    let elected_anew = || {
        status.nodes.iter().any(|node| {
            node.id == *leader
                && node.role == crate::api::cluster::Role::Leader
                && node.term > old_term.0
        })
    };
    status.term > old_term.0 && (leader.as_str() != old_leader || elected_anew())
}

#[cfg(test)]
mod tests;
