//! A blocking client of the public API, for our own commands and tests.
//!
//! See [`Client`]. `retry` decides about the next attempt, and `error` classifies failures.
//!
//! Every write carries an idempotency key, so retrying after a lost response is safe.

mod admin;
mod bodies;
mod connector;
mod error;
pub mod histories;
mod long_request;
mod resolver;
mod retry;
mod servers;
mod stop;
mod test_run;
mod text;
mod token;
mod transport;
mod unix_transport;
mod watchdog;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ureq::Agent;

pub use error::{ClientError, RetryError, TransportError};
pub(crate) use error::{absence_advice, missing_files_advice, recovery_advice};
pub use long_request::{SILENCE_BEFORE_RETRY, WORK_TIMEOUT};
pub use retry::RetryPolicy;
pub(crate) use servers::SLOW_ROUND_TRIP;
pub use servers::{AdminRelay, ParseServerError, Provenance, Server, Servers};
pub use stop::{Interrupt, StopGuard, StopSignal};
pub use test_run::TestRun;
pub use token::{InvalidToken, Token};
pub use watchdog::SlowRequestHook;

use bodies::{MultipartForm, commit, embed_form, page, record};
use long_request::LongRequests;
use parking_lot::Mutex;
use retry::{
    COOLDOWN, FailedAttempt, NextAttempt, OutageSign, Preference, Retries, ServerState,
    TimedAttempts,
};
use stegcluster_api::backup::LastBackup;
use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeReport, NodeStatus, Role};
use stegcluster_api::codec::{
    Consistency, IDEMPOTENCY_KEY, MarkResponse, RecordView, RecordsResponse,
};
use stegcluster_api::codec::{EXISTING_COPY, ImageFacts, LISTED_RECORD};
use stegcluster_api::filter::RecordFilter;
use stegcluster_api::ident::{RecordId, Term};
use stegcluster_api::limits::RECORDS_PAGE_MAX;
use stegcluster_api::percent_encode;
use stegcluster_api::problem::Code;
use stegcluster_api::record::{Durability, Recipient, Record, Title};
use stegcluster_api::trace::{AddReferenceResponse, TraceResponse};
use stegcluster_config::nodes::Endpoint;
use stegcluster_platform::auth::SecretText;
use stegcluster_platform::clock;
use stegcluster_types::{Background, CopyFormat, Digest, Metadata, Method};
use transport::{RawRequest, RawResponse};
use watchdog::Watchdog;

const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A successful response, with retry statistics.
#[derive(Debug, Clone, PartialEq)]
pub struct Response<T> {
    /// The decoded body.
    pub value: T,
    /// The server's index in [`Servers`].
    pub server_index: usize,
    /// Number of attempts, including the successful one.
    pub attempts: u32,
    /// Time since the first attempt began, including the backoffs.
    pub elapsed: Duration,
    /// The size of the bodies of the successful request and of its response.
    pub bytes: usize,
    /// Only for a raw stego image: whether the server made a record of the embed.
    pub durability: Option<Durability>,
    /// The node that did the work on an image. Through a proxy, that may differ each time.
    pub node: Option<stegcluster_api::ident::NodeName>,
}

/// The result of a request after all retries.
pub type RetryResult<T> = Result<Response<T>, RetryError>;
/// The result of one request to one server.
pub type ClientResult<T> = Result<T, ClientError>;

/// The parameters of an embed request.
#[derive(Clone, Copy, Default)]
pub struct EmbedRequest<'a> {
    /// The bytes to hide.
    pub secret: &'a [u8],
    /// The cover image file, or `None` for the default cover.
    pub cover: Option<&'a [u8]>,
    /// Encrypts the secret. `None` embeds it unencrypted.
    pub passphrase: Option<&'a str>,
    /// The embedding method, or `None` to let the node choose.
    pub method: Option<Method>,
}

/// The parameters of a request for a watermarked copy.
#[derive(Clone, Copy)]
pub struct MarkRequest<'a> {
    /// The file of the original.
    pub image: &'a [u8],
    /// Whom the ledger names for this copy.
    pub recipient: &'a Recipient,
    /// The image's name in the ledger, or `None` to record no title.
    pub title: Option<&'a Title>,
    /// The file format of the copy.
    pub format: CopyFormat,
    /// The colour that fills transparent areas, or `None` to keep them.
    pub background: Option<Background>,
    /// The metadata to keep, or `None` for the default.
    pub metadata: Option<Metadata>,
    /// True to get the copy that the recipient has already, if there is one.
    pub wants_existing: bool,
    /// The record that a manifest lists for this recipient and this image.
    pub listed: Option<&'a RecordId>,
}

/// A blocking API client. Clones share their connection pool and per-server state.
///
/// A request goes to the least busy server, is retried on the others, and fails with
/// [`RetryError`]. Methods that take a `server` make one attempt, and fail with [`ClientError`].
#[derive(Clone)]
pub struct Client {
    servers: Servers,
    agent: Agent,
    policy: RetryPolicy,
    stop: StopSignal,
    states: Arc<Mutex<Vec<ServerState>>>,
    routing: Routing,
    /// See [`Client::on_slow_request`].
    on_slow: Option<SlowRequestHook>,
    /// See [`Client::on_exposed_upload`].
    on_exposed: Option<fn(&Server)>,
    /// See [`Client::outage`].
    outage: Arc<OnceLock<ClientError>>,
    /// See [`Client::with_test_run`].
    test_run: Option<RecordId>,
    /// See [`Client::waiting_for_work`].
    long_requests: Option<Arc<LongRequests>>,
}

/// How a client chooses between servers that respond.
#[derive(Clone)]
enum Routing {
    /// Equally busy servers take turns. This counts the requests.
    Balanced(Arc<AtomicUsize>),
    /// See [`Client::session`].
    Session(Arc<Mutex<Preference>>),
}

impl Routing {
    fn preference(&self) -> Preference {
        match self {
            Self::Balanced(turn) => Preference::LeastBusyFrom(turn.fetch_add(1, Ordering::Relaxed)),
            Self::Session(preference) => *preference.lock(),
        }
    }

    fn record_success(&self, server_index: usize) {
        if let Self::Session(preference) = self {
            *preference.lock() = Preference::Server(server_index);
        }
    }
}

impl Client {
    /// Creates a client. Triggering `stop` aborts all its current and future requests.
    pub fn new(servers: Servers, policy: RetryPolicy, stop: StopSignal) -> Self {
        let states = Arc::new(Mutex::new(vec![ServerState::default(); servers.len()]));
        let connect_timeout = policy.connect_timeout + servers.slack;
        let policy = RetryPolicy { connect_timeout, ..policy };
        let agent = transport::agent(policy.connect_timeout, &servers, &stop);
        Self {
            agent,
            servers,
            policy,
            stop,
            states,
            routing: Routing::Balanced(Arc::default()),
            on_slow: None,
            on_exposed: None,
            outage: Arc::default(),
            test_run: None,
            long_requests: None,
        }
    }

    /// Returns a clone for requests that belong together. The first one goes to the least busy
    /// server, or to the first of several. The others stay with the server that responded last,
    /// until it fails. That node has the image in its cache, and its stale reads agree with each
    /// other.
    pub fn session(&self) -> Self {
        self.session_in_turn(0)
    }

    /// Like [`Self::session`], for one of many. Equally busy servers get consecutive turns.
    pub fn session_in_turn(&self, turn: usize) -> Self {
        let preference = Mutex::new(Preference::LeastBusyFrom(turn));
        Self { routing: Routing::Session(Arc::new(preference)), ..self.clone() }
    }

    /// Sets [`RetryPolicy::attempt_timeout`].
    pub fn with_attempt_timeout(mut self, timeout: Duration) -> Self {
        self.policy.attempt_timeout = timeout;
        self
    }

    /// Calls `on_slow` when a request takes longer than a second.
    pub fn on_slow_request(self, on_slow: SlowRequestHook) -> Self {
        Self { on_slow: Some(on_slow), ..self }
    }

    /// Calls `on_exposed` before each upload of a file that crosses a network without TLS.
    pub fn on_exposed_upload(self, on_exposed: fn(&Server)) -> Self {
        Self { on_exposed: Some(on_exposed), ..self }
    }

    fn report_exposure(&self, server: &Server, request: &RawRequest) {
        if let Some(on_exposed) = self.on_exposed
            && request.has_files()
            && server.is_exposed()
        {
            on_exposed(server);
        }
    }

    /// Returns the error that opened the circuit breaker ([`RetryPolicy::outage_timeout`]), if any.
    pub fn outage(&self) -> Option<&ClientError> {
        self.outage.get()
    }

    /// Returns the signal that aborts this client's requests.
    pub fn stop_signal(&self) -> &StopSignal {
        &self.stop
    }

    /// Returns the configured servers.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    fn new_agent(&self) -> Agent {
        transport::agent(self.policy.connect_timeout, &self.servers, &self.stop)
    }

    /// Embeds a secret and returns the raw stego image.
    pub fn embed_image(&self, id: &RecordId, request: &EmbedRequest<'_>) -> RetryResult<Vec<u8>> {
        let raw = embed_form(self.test_run.as_ref(), id, request).header("accept", "image/*");
        self.send(&raw, |response| Ok(response.body))
    }

    /// Extracts a secret and returns only its bytes.
    pub fn extract_bytes(&self, image: &[u8], passphrase: Option<&str>) -> RetryResult<Vec<u8>> {
        let form = MultipartForm::new().text("passphrase", passphrase).file("file", image);
        let request = form.post("/api/v1/extract").header("accept", "application/octet-stream");
        self.send(&request, |response| Ok(response.body))
    }

    /// Watermarks an image for one recipient.
    pub fn mark(&self, id: &RecordId, request: &MarkRequest<'_>) -> RetryResult<MarkResponse> {
        let form = MultipartForm::new()
            .text("for", Some(request.recipient.stored()))
            .text("title", request.title.map(Title::stored))
            .text("format", Some(request.format))
            .text("background", request.background)
            .text("metadata", request.metadata)
            // A file name would become the default title.
            .named_file("file", "", request.image);
        let mut post = form
            .post("/api/v1/mark")
            .header(IDEMPOTENCY_KEY, id.as_str())
            .header(EXISTING_COPY, if request.wants_existing { "true" } else { "false" });
        if let Some(listed) = request.listed {
            post = post.header(LISTED_RECORD, listed.as_str());
        }
        self.send(&post.header("accept", "application/json"), RawResponse::json)
    }

    /// Returns what the ledger knows about the `image` with this file `name`.
    pub fn image_facts(&self, image: &[u8], name: &str) -> RetryResult<ImageFacts> {
        let form = MultipartForm::new().named_file("file", name, image);
        self.send(&form.post("/api/delivery/image"), RawResponse::json)
    }

    /// Returns what the last backup of a node lacks.
    pub fn last_backup(&self) -> RetryResult<LastBackup> {
        self.send(&RawRequest::get("/api/last-backup"), RawResponse::json)
    }

    /// Searches for the recipients of an image. `originals` are files that it may show. With
    /// `is_blind`, the node uses none of its references.
    pub fn trace(
        &self,
        image: &[u8],
        originals: &[Vec<u8>],
        is_blind: bool,
        consistency: Consistency,
    ) -> RetryResult<TraceResponse> {
        let blind = if is_blind { "&blind=true" } else { "" };
        let path = format!("/api/v1/trace?consistency={consistency}{blind}");
        let form = MultipartForm::new().file("file", image);
        let form = originals.iter().fold(form, |form, original| form.file("original", original));
        self.send(&form.post(&path), RawResponse::json)
    }

    /// Returns those of up to `REFERENCE_IDS_MAX` `ids` whose reference the node lacks, and needs.
    /// With `must_verify`, a damaged one counts too.
    pub fn missing_references(
        &self,
        ids: &[Digest],
        must_verify: bool,
        consistency: Consistency,
    ) -> RetryResult<Vec<Digest>> {
        let path =
            format!("/api/references/missing?consistency={consistency}&verify={must_verify}");
        self.send(
            &RawRequest::post(path, "application/json", bodies::json(&ids)),
            RawResponse::json,
        )
    }

    /// Sends an original, so that the node keeps its reference.
    pub fn add_reference(
        &self,
        original: &[u8],
        consistency: Consistency,
    ) -> RetryResult<AddReferenceResponse> {
        let path = format!("/api/references?consistency={consistency}");
        self.send(&MultipartForm::new().file("file", original).post(&path), RawResponse::json)
    }

    /// Stores a record without an image: the smallest possible write.
    pub fn commit(&self, id: &RecordId) -> RetryResult<Record> {
        self.send(&commit(self.test_run.as_ref(), id), RawResponse::json)
    }

    /// Like [`Client::commit`], but makes a single attempt on `server`.
    pub fn commit_once(
        &self,
        server: &Server,
        id: &RecordId,
        timeout: Duration,
    ) -> ClientResult<Record> {
        self.send_once(server, &commit(self.test_run.as_ref(), id), timeout)
    }

    /// Reads one record linearizably.
    pub fn record(&self, id: &RecordId) -> RetryResult<RecordView> {
        self.send(&record(self.test_run.as_ref(), id), RawResponse::json)
    }

    /// Reads one record from the first server that responds, even without a quorum.
    pub fn stale_record(&self, id: &RecordId) -> RetryResult<RecordView> {
        let request = RawRequest::get(record(None, id).path + "?consistency=stale");
        self.send(&request, RawResponse::json)
    }

    /// Reads one page of the matching records from any server, newest first.
    pub fn records(
        &self,
        filter: &RecordFilter,
        after: Option<&RecordId>,
        limit: usize,
        consistency: Consistency,
    ) -> RetryResult<RecordsResponse> {
        self.send(&page(filter, after, limit, consistency), RawResponse::json)
    }

    /// Like [`Client::records`], for the records in which a node finds `text`, for example as a part
    /// of the recipient or the title. Even an empty page may have a successor.
    pub fn search(
        &self,
        filter: &RecordFilter,
        text: &str,
        after: Option<&RecordId>,
        consistency: Consistency,
    ) -> RetryResult<RecordsResponse> {
        let path = page(filter, after, RECORDS_PAGE_MAX, consistency).path;
        self.send(&RawRequest::get(format!("{path}&q={}", percent_encode(text))), RawResponse::json)
    }

    /// Reads one record from `server` only, without retries.
    pub fn record_from(&self, server: &Server, id: &RecordId) -> ClientResult<RecordView> {
        self.send_once(server, &record(self.test_run.as_ref(), id), self.policy.attempt_timeout)
    }

    /// Returns the cluster's status as `server` sees it. Each address in it is a valid one.
    pub fn status(&self, server: &Server, timeout: Duration) -> ClientResult<ClusterStatus> {
        let status: ClusterStatus =
            self.send_once(server, &RawRequest::get("/api/v1/status"), timeout)?;
        if let Some(node) = status.nodes.iter().find(|node| !Endpoint::is_host(&node.ip)) {
            let cause = format!("the address of {} is no host name and no IP address", node.id);
            return Err(ClientError::BadResponse { server: server.to_string(), cause });
        }
        Ok(status)
    }

    /// Succeeds if a write to `server` reaches a quorum. `accept_solo` also accepts solo mode.
    pub fn ready(
        &self,
        server: &Server,
        accept_solo: bool,
        timeout: Duration,
    ) -> ClientResult<serde::de::IgnoredAny> {
        let path = if accept_solo { "/readyz?solo=true" } else { "/readyz" };
        self.send_once(server, &RawRequest::get(path), timeout)
    }

    /// Returns where `server` keeps its files, and how it was started.
    pub fn report(&self, server: &Server, timeout: Duration) -> ClientResult<NodeReport> {
        self.send_once(server, &RawRequest::get("/cluster/node"), timeout)
    }

    /// Fetches [`Client::status`] from all servers concurrently. Results are in server order.
    pub fn statuses(&self, timeout: Duration) -> Vec<ClientResult<ClusterStatus>> {
        self.servers.map_concurrently(|server| self.status(server, timeout))
    }

    /// Streams the whole ledger of `server` to `sink`. Returns the number of bytes written. Once
    /// the response has begun, only a pause of a minute is a timeout. The server seals the keys
    /// with `secret`, if there is one.
    ///
    /// This is an admin request. It uses the node's admin token if `server` runs on this host.
    pub fn ledger(
        &self,
        server: &Server,
        consistency: Consistency,
        secret: Option<&SecretText>,
        with_references: bool,
        sink: &mut dyn std::io::Write,
    ) -> ClientResult<u64> {
        let path = format!("/admin/backup?consistency={consistency}");
        let timeout = self.policy.attempt_timeout;
        let references = with_references.to_string();
        let mut headers = vec![(stegcluster_api::codec::BACKUP_REFERENCES, references.as_str())];
        headers
            .extend(secret.map(|secret| (stegcluster_api::codec::BACKUP_SECRET, secret.expose())));
        let open = |server: &Server, token: Option<&Token>| {
            transport::stream(&self.agent, server.url(), &path, token, &headers, timeout)
        };
        let mut body = match open(server, self.servers.token_for(server)) {
            Err(error @ ClientError::Rejected { status: 401 | 403, .. }) => {
                let node = self.status(server, timeout).ok().and_then(|status| status.node);
                let relay =
                    self.servers.relays.iter().find(|relay| Some(&relay.node) == node.as_ref());
                let relay = relay.ok_or(error)?;
                relay.with_token(|token| open(&relay.server, Some(token)))?
            }
            result => result?,
        };
        std::io::copy(&mut body, sink).map_err(|error| ClientError::NoResponse {
            server: server.to_string(),
            cause: TransportError::Other(format!(
                "truncated body: {}",
                transport::describe(&error)
            )),
        })
    }

    /// Sends one request to one server, without retries.
    fn send_once<T: serde::de::DeserializeOwned>(
        &self,
        server: &Server,
        request: &RawRequest,
        timeout: Duration,
    ) -> ClientResult<T> {
        let timeout = timeout + self.servers.slack;
        let send = |token: Option<&Token>| {
            transport::send(&self.agent, server.url(), token, request, timeout)
        };
        self.servers.with_token_for(server, send)?.json()
    }

    /// Makes one attempt of a request that has `remaining` time for its retries.
    fn attempt(
        &self,
        server_index: usize,
        request: &RawRequest,
        remaining: Duration,
    ) -> ClientResult<RawResponse> {
        let server = self.servers.nth(server_index);
        self.report_exposure(server, request);
        let timeout = self.policy.attempt_timeout.min(remaining);
        self.servers.with_token_for(server, |token| match &self.long_requests {
            Some(long_requests) => long_requests.send(self, server_index, token, request),
            None => transport::send(&self.agent, server.url(), token, request, timeout),
        })
    }

    /// Tries the servers in turn until success, a permanent error, or the retry policy's limits.
    fn send<T>(
        &self,
        request: &RawRequest,
        parse: impl Fn(RawResponse) -> ClientResult<T>,
    ) -> RetryResult<T> {
        let mut retries = self.begin_request();
        let watchdog = self.on_slow.map(Watchdog::start);
        while let Some(server_index) = self.await_attempt(&retries) {
            let sent = clock::now();
            let result = self.attempt(server_index, request, retries.remaining(sent));
            self.end_attempt(server_index, result.as_ref().err());
            let result = result.and_then(|raw| {
                Ok(Response {
                    server_index,
                    attempts: retries.failures() + 1,
                    elapsed: retries.elapsed(clock::now()),
                    bytes: request.body.as_ref().map_or(0, Vec::len) + raw.body.len(),
                    durability: raw.durability,
                    node: raw.node.clone(),
                    value: parse(raw)?,
                })
            });
            let error = match result {
                Ok(response) => {
                    self.routing.record_success(server_index);
                    return Ok(response);
                }
                Err(error) => error,
            };
            if let Some(watchdog) = &watchdog {
                watchdog.set_retry_reason(error.retry_message());
            }
            retries.record(server_index, error.clone(), sent, clock::now());
            if let Some(sign) = retries.outage_sign(clock::now())
                && let Some(outage) = self.confirm_outage(sign, error)
            {
                self.outage.get_or_init(|| outage);
            }
        }
        Err(retries.into_error(self.outage(), clock::now()))
    }

    fn begin_request(&self) -> Retries {
        let timed = match self.long_requests {
            Some(_) => TimedAttempts::AfterFirstRound,
            None => TimedAttempts::All,
        };
        let preference = self.routing.preference();
        Retries::new(self.policy, preference, timed, self.servers.len(), clock::now())
    }

    /// Waits until the next attempt is due, and returns its server. Returns `None` if the request
    /// must end instead.
    fn await_attempt(&self, retries: &Retries) -> Option<usize> {
        while !self.stop.is_triggered() && self.outage().is_none() {
            // The attempt is counted under this lock, before another thread can choose a server.
            let mut states = self.states.lock();
            match retries.next(&states, clock::now()) {
                NextAttempt::Send(server_index) => {
                    states[server_index].outstanding += 1;
                    return Some(server_index);
                }
                NextAttempt::Wait(wait) => {
                    drop(states);
                    self.stop.wait(wait);
                }
                NextAttempt::GiveUp => break,
            }
        }
        None
    }

    /// Returns the error that opens the circuit breaker, if `sign` is right. `error` is that of the
    /// last attempt.
    fn confirm_outage(&self, sign: OutageSign, error: ClientError) -> Option<ClientError> {
        if sign == OutageSign::NoConnection {
            return Some(error);
        }
        let statuses: Vec<_> = self.statuses(QUORUM_CHECK_TIMEOUT).into_iter().flatten().collect();
        let best = statuses.iter().max_by_key(|status| (status.quorum, status.term))?;
        let is_solo =
            |status: &ClusterStatus| status.own().is_some_and(|own| own.mode == NodeMode::Solo);
        let has_waited = sign == OutageSign::QuorumOverdue || statuses.iter().all(is_solo);
        if has_waited && !best.quorum { Some(ClientError::no_quorum(best)) } else { None }
    }

    fn end_attempt(&self, server_index: usize, error: Option<&ClientError>) {
        let cooldown_end = clock::now() + COOLDOWN;
        let state = &mut self.states.lock()[server_index];
        state.outstanding -= 1;
        state.failure = match error {
            // A busy server works, and its outstanding requests show its load.
            Some(ClientError::Rejected { code: Some(Code::Busy), .. }) => None,
            Some(error) if error.is_retryable() => {
                Some(FailedAttempt { cooldown_end, is_unreachable: error.is_unreachable() })
            }
            Some(_) | None => None,
        };
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("servers", &self.servers).finish_non_exhaustive()
    }
}

/// Returns true if `status` shows a leader elected after `old_term`, including a re-elected
/// `old_leader`.
pub fn shows_new_leader(status: &ClusterStatus, old_leader: &str, old_term: Term) -> bool {
    let Some(leader) = &status.leader_id else { return false };
    let is_reelected = |node: &NodeStatus| {
        node.id == *leader && node.role == Role::Leader && node.term > old_term.0
    };
    let is_new = leader.as_str() != old_leader || status.nodes.iter().any(is_reelected);
    status.term > old_term.0 && is_new
}

#[cfg(test)]
mod tests;
