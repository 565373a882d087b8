//! Waits for a response as long as its node shows that it runs.
//!
//! No fixed timeout suits an image: a slow node needs minutes, and a frozen one should cost
//! seconds. A node limits the time of each request itself. So the client has to notice a node that
//! has stopped.
//!
//! A probe says nothing about the request's own connection. So a response that has begun must
//! make progress. Before that, the node may be waiting for memory or working on a job, so the client
//! asks it whether it has the request.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Deserialize;
use stegcluster_api::limits::STALL_TIMEOUT;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::{dns, own_address};
use ureq::Agent;

use super::transport::{self, Progress, RawRequest, RawResponse, Tracker};
use super::{Client, ClientError, ClientResult, Server, Token, TransportError};

/// The silence after which a user's image goes to another node. That may waste much work.
pub const SILENCE_BEFORE_RETRY: Duration = Duration::from_secs(3);
/// Without another node, the client waits this long for a silent one.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A node is probed after this fraction of the silence that ends its requests.
const PROBES_PER_SILENCE: u32 = 4;
/// The client asks about a request that has shown no sign of life for this long.
const ASK_AFTER: Duration = Duration::from_secs(5);
/// A request is lost if its node has denied having it for this long. Until then, a proxy may still
/// be receiving it, or may send the question to another node.
pub(super) const LOST_AFTER: Duration = Duration::from_secs(25);
/// How often in a row the client asks about a request that is denied. A proxy that takes its nodes in
/// turn then reaches each of them.
const QUESTIONS_MAX: usize = 10;
/// The most requests about which one probe asks.
const ASKED_MAX: usize = 100;
/// How long a node that has a request may take for it. The node's own limits end it sooner.
pub const WORK_TIMEOUT: Duration = Duration::from_hours(1);

/// The connections of a client that waits for its nodes' work.
pub(super) struct LongRequests {
    /// Asks whether a node runs. It allows for a link that an upload fills.
    prober: Agent,
    work_timeout: Duration,
    silence_before_retry: Duration,
    /// One for each of the client's servers.
    watches: Vec<Mutex<ServerWatch>>,
}

/// The requests to one server. Each takes an agent for itself, because only a whole agent can be
/// aborted.
#[derive(Default)]
struct ServerWatch {
    idle: Vec<Agent>,
    /// The requests in flight, by their threads. The watcher removes those that it aborts.
    in_flight: HashMap<ThreadId, InFlight>,
    /// The server's last sign of life, or the start of the wait for one.
    last_heard: Option<Instant>,
    /// Why the watcher has aborted each request, until its thread notices.
    aborted: HashMap<ThreadId, TransportError>,
    has_watcher: bool,
}

struct InFlight {
    agent: Agent,
    /// The random number by which the node knows this attempt.
    attempt: u32,
    /// When a part of the request was last sent, or when the node last said that it has it.
    confirmed_at: Instant,
    /// When the last part of the response arrived. `None` until the response has begun.
    received_at: Option<Instant>,
}

/// The part of a node's response to `/healthz` that is about requests.
#[derive(Deserialize)]
struct KnownAttempts {
    attempts: Vec<u32>,
}

impl ServerWatch {
    /// Notes a sign of life on the connection of this thread's request.
    fn record(&mut self, progress: Progress) {
        let now = clock::now();
        self.last_heard = Some(now);
        let Some(request) = self.in_flight.get_mut(&thread::current().id()) else { return };
        match progress {
            Progress::Sent => request.confirmed_at = now,
            Progress::Received => request.received_at = Some(now),
        }
    }

    /// Closes the connections of the requests that `is_doomed` selects.
    fn abort(&mut self, cause: &TransportError, is_doomed: impl Fn(&InFlight) -> bool) {
        for (thread, request) in self.in_flight.extract_if(|_, request| is_doomed(request)) {
            self.aborted.insert(thread, cause.clone());
            request.agent.shutdown();
        }
    }

    /// Closes the connections whose response has stalled.
    fn abort_stalled(&mut self) {
        let has_stalled = |at: Instant| at.elapsed() >= STALL_TIMEOUT;
        let cause = TransportError::Silent(STALL_TIMEOUT);
        self.abort(&cause, |request| request.received_at.is_some_and(has_stalled));
    }

    /// Returns the attempts to ask the node about, the quietest first.
    fn quiet_attempts(&self) -> Vec<u32> {
        let waiting = self.in_flight.values().filter(|it| it.received_at.is_none());
        let quiet = waiting.filter(|it| it.confirmed_at.elapsed() >= ASK_AFTER);
        quiet.k_smallest_by_key(ASKED_MAX, |it| it.confirmed_at).map(|it| it.attempt).collect()
    }

    /// Notes that the node has only the `known` ones of the `asked` attempts, and closes the
    /// connections of those that are lost.
    fn abort_unknown(&mut self, asked: &[u32], known: &[u32]) {
        for request in self.in_flight.values_mut().filter(|it| known.contains(&it.attempt)) {
            request.confirmed_at = clock::now();
        }
        self.abort(&TransportError::Lost, |request| {
            asked.contains(&request.attempt)
                && request.received_at.is_none()
                && request.confirmed_at.elapsed() >= LOST_AFTER
        });
    }

    fn silence(&self) -> Duration {
        self.last_heard.map(|at| at.elapsed()).unwrap_or_default()
    }

    /// Returns true if a request is in flight. Otherwise the watcher must end.
    fn keep_watching(&mut self) -> bool {
        self.has_watcher = !self.in_flight.is_empty();
        self.has_watcher
    }

    /// Closes all connections, also the idle ones, if the server has been silent for `silence_max`.
    fn abort_after(&mut self, silence_max: Duration) {
        if self.silence() < silence_max {
            return;
        }
        self.abort(&TransportError::Silent(self.silence()), |_| true);
        self.idle.drain(..).for_each(|agent| agent.shutdown());
    }
}

impl Client {
    /// Makes each attempt of a request with retries last as long as its node runs, within
    /// `work_timeout`. [`RetryPolicy::total_timeout`](super::RetryPolicy::total_timeout) then does
    /// not count the first attempt on each node. A request leaves its node after
    /// `silence_before_retry`, if another one responds.
    pub fn waiting_for_work(self, work_timeout: Duration, silence_before_retry: Duration) -> Self {
        let timeout = silence_before_retry + self.servers.slack;
        let prober = transport::agent(timeout, &self.servers, &self.stop);
        let watches = self.servers.iter().map(|_| Mutex::default()).collect();
        Self {
            long_requests: Some(Arc::new(LongRequests {
                prober,
                work_timeout,
                silence_before_retry,
                watches,
            })),
            ..self
        }
    }
}

impl LongRequests {
    /// Sends `request` once, and abandons it if the server at `index` falls silent.
    pub fn send(
        self: &Arc<Self>,
        client: &Client,
        index: usize,
        token: Option<&Token>,
        request: &RawRequest,
    ) -> ClientResult<RawResponse> {
        let server = client.servers.nth(index);
        let attempt = rand::random();
        let agent = self.begin(client, index, attempt);
        let on_progress = |progress| self.watches[index].lock().record(progress);
        let result = transport::send_tracked(
            &agent,
            server.url(),
            token,
            request,
            self.work_timeout,
            Some(Tracker { attempt, on_progress: &on_progress }),
        );
        let mut watch = self.watches[index].lock();
        if watch.in_flight.remove(&thread::current().id()).is_some() {
            watch.idle.push(agent);
            return result;
        }
        let cause = watch.aborted.remove(&thread::current().id());
        result.map_err(|error| {
            let (ClientError::NoResponse { .. }, Some(cause)) = (&error, cause) else {
                return error;
            };
            let is_outage = matches!(cause, TransportError::Silent(time) if time >= SILENCE_MAX);
            let error = ClientError::NoResponse { server: server.to_string(), cause };
            if is_outage {
                client.outage.get_or_init(|| error.clone());
            }
            error
        })
    }

    /// Returns the agent for this thread's request to the server at `index`, and has that server
    /// watched.
    fn begin(self: &Arc<Self>, client: &Client, index: usize, attempt: u32) -> Agent {
        let idle = self.watches[index].lock().idle.pop();
        let agent = idle.unwrap_or_else(|| client.new_agent());
        let mut watch = self.watches[index].lock();
        if watch.in_flight.is_empty() {
            watch.last_heard = Some(clock::now());
        }
        let request = InFlight {
            agent: agent.clone(),
            attempt,
            confirmed_at: clock::now(),
            received_at: None,
        };
        watch.in_flight.insert(thread::current().id(), request);
        if !watch.has_watcher {
            let requests = Arc::clone(self);
            let client = client.clone();
            // If no thread is left, the next request tries again.
            let watcher = thread::Builder::new().spawn(move || requests.watch(&client, index));
            watch.has_watcher = watcher.is_ok();
        }
        agent
    }

    /// Aborts the requests to the server at `index` whenever it has been silent for too long.
    /// Returns once none is in flight.
    fn watch(&self, client: &Client, index: usize) {
        let server = client.servers.nth(index);
        let watch = &self.watches[index];
        let silence = || watch.lock().silence();
        let has_other_node =
            || client.servers.iter().any(|other| other != server && self.responds(client, other));
        let interval = self.silence_before_retry / PROBES_PER_SILENCE;
        let mut last_source = None;
        while !client.stop.wait(interval) && watch.lock().keep_watching() {
            watch.lock().abort_stalled();
            // A silent node would only make the question wait.
            if silence() < self.silence_before_retry {
                self.abort_lost(client, index);
            }
            if silence() < interval {
                continue;
            }
            // If this machine has a new address, a probe succeeds, but the requests' connections
            // are dead.
            let source =
                dns::cached(server.address()).first().map(|it| own_address::source_for(it.ip()));
            if last_source.replace(source).is_some_and(|last| last != source) {
                watch.lock().abort_after(interval);
            } else if self.responds(client, server) {
                watch.lock().last_heard = Some(clock::now());
            } else if silence() >= self.silence_before_retry {
                let silence_max =
                    if has_other_node() { self.silence_before_retry } else { SILENCE_MAX };
                watch.lock().abort_after(silence_max);
            }
        }
    }

    /// Asks the server at `index` about the requests that have been quiet for long, and aborts
    /// those that it does not have.
    fn abort_lost(&self, client: &Client, index: usize) {
        let timeout = self.silence_before_retry + client.servers.slack;
        let url = client.servers.nth(index).url();
        let started = clock::now();
        for _ in 0..QUESTIONS_MAX {
            let asked = self.watches[index].lock().quiet_attempts();
            if asked.is_empty() || started.elapsed() >= timeout {
                return;
            }
            let question = RawRequest::get(format!("/healthz?attempts={}", asked.iter().join(",")));
            let response = transport::send(&self.prober, url, None, &question, timeout);
            let Ok(KnownAttempts { attempts }) = response.and_then(RawResponse::json) else {
                return;
            };
            self.watches[index].lock().abort_unknown(&asked, &attempts);
        }
    }

    /// Returns true if `server` sends any response, even an error.
    fn responds(&self, client: &Client, server: &Server) -> bool {
        let timeout = self.silence_before_retry + client.servers.slack;
        let probe = transport::send(
            &self.prober,
            server.url(),
            None,
            &RawRequest::get("/healthz"),
            timeout,
        );
        !probe.is_err_and(|error| error.is_unreachable())
    }
}
