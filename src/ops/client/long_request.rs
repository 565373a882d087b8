//! Waits for a response as long as its node shows that it runs.
//!
//! No fixed timeout suits an image: a slow node needs minutes, and a frozen one should cost
//! seconds. A node limits the time of each request itself. So the client has to notice a node that
//! has stopped.
//!
//! A probe says nothing about the request's own connection. So a response that has begun must
//! make progress. Before that, the node may be waiting for memory or working on a job, and only a
//! generous timeout ends the wait.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::STALL_TIMEOUT;
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::{dns, own_address};
use ureq::Agent;

use super::transport::{self, Progress, RawRequest, RawResponse};
use super::{Client, ClientError, ClientResult, Server, TransportError};

/// The silence after which a user's image goes to another node. That may waste much work.
pub const SILENCE_BEFORE_RETRY: Duration = Duration::from_secs(3);
/// Without another node, the client waits this long for a silent one.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A node is probed after this fraction of the silence that ends its requests.
const PROBES_PER_SILENCE: u32 = 4;
/// How long a node that responds to probes may take for an image. The node's own limits end a
/// request sooner, so this matters only if a proxy or a NAT has lost the request.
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
    /// The silence after which the watcher last aborted the requests.
    aborted_after: Duration,
    has_watcher: bool,
}

struct InFlight {
    agent: Agent,
    /// When the last part of the response arrived. `None` until the response has begun.
    received_at: Option<Instant>,
}

impl ServerWatch {
    /// Notes a sign of life on the connection of this thread's request.
    fn record(&mut self, progress: Progress) {
        let now = clock::now();
        self.last_heard = Some(now);
        if let Progress::Received = progress
            && let Some(request) = self.in_flight.get_mut(&thread::current().id())
        {
            request.received_at = Some(now);
        }
    }

    /// Closes the connections whose response has stalled.
    fn abort_stalled(&mut self) {
        let has_stalled = |at: Instant| at.elapsed() >= STALL_TIMEOUT;
        for (_, request) in
            self.in_flight.extract_if(|_, it| it.received_at.is_some_and(has_stalled))
        {
            self.aborted_after = STALL_TIMEOUT;
            request.agent.shutdown();
        }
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
        self.aborted_after = self.silence();
        let busy = self.in_flight.drain().map(|(_, request)| request.agent);
        for agent in busy.chain(self.idle.drain(..)) {
            agent.shutdown();
        }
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
        token: Option<&super::Token>,
        request: &RawRequest,
    ) -> ClientResult<RawResponse> {
        let server = client.servers.nth(index);
        let agent = self.begin(client, index);
        let on_progress = |progress| self.watches[index].lock().record(progress);
        let result = transport::send_tracked(
            &agent,
            server.url(),
            token,
            request,
            self.work_timeout,
            &on_progress,
        );
        let mut watch = self.watches[index].lock();
        if watch.in_flight.remove(&thread::current().id()).is_some() {
            watch.idle.push(agent);
            return result;
        }
        let silence = watch.aborted_after;
        result.map_err(|error| {
            if !matches!(error, ClientError::NoResponse { .. }) {
                return error;
            }
            let cause = TransportError::Silent(silence);
            let error = ClientError::NoResponse { server: server.to_string(), cause };
            if silence >= SILENCE_MAX {
                client.outage.get_or_init(|| error.clone());
            }
            error
        })
    }

    /// Returns the agent for this thread's request to the server at `index`, and has that server
    /// watched.
    fn begin(self: &Arc<Self>, client: &Client, index: usize) -> Agent {
        let idle = self.watches[index].lock().idle.pop();
        let agent = idle.unwrap_or_else(|| client.new_agent());
        let mut watch = self.watches[index].lock();
        if watch.in_flight.is_empty() {
            watch.last_heard = Some(clock::now());
        }
        watch
            .in_flight
            .insert(thread::current().id(), InFlight { agent: agent.clone(), received_at: None });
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
