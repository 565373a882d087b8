//! Waits for a response as long as its node shows that it runs. Begin with
//! [`Client::waiting_for_work`].
//!
//! No fixed timeout suits an image: a slow node needs minutes, and a frozen one should cost seconds. A
//! node limits the time of each request itself. So the client only has to notice a node that has stopped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use stegcluster_api::limits::{JOB_TIMEOUT_MAX, QUEUE_TIMEOUT_S_MAX};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::net::{dns, own_address};
use ureq::Agent;

use super::transport::{self, RawRequest, RawResponse};
use super::{Client, ClientError, ClientResult, Server, StopSignal, TransportError};

/// A request leaves a node that has been silent for this long, if another node responds.
pub const SILENCE_BEFORE_RETRY: Duration = Duration::from_secs(3);
/// Without another node, the client waits this long for a silent one.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// No setting lets a node take longer for one job.
const WORK_TIMEOUT: Duration =
    Duration::from_secs(QUEUE_TIMEOUT_S_MAX).saturating_add(JOB_TIMEOUT_MAX);

/// The connections of a client that waits for its nodes' work.
pub(super) struct LongRequests {
    /// Asks whether a node runs. It allows for a link that an upload fills.
    prober: Agent,
    /// Each request takes an agent for itself, because only a whole agent can be aborted.
    idle: Mutex<Vec<Agent>>,
}

impl Client {
    /// Makes each attempt of a request with retries last as long as its node runs.
    /// [`RetryPolicy::total_timeout`](super::RetryPolicy::total_timeout) then does not count the first
    /// attempt on each node.
    pub fn waiting_for_work(self) -> Self {
        let timeout = SILENCE_BEFORE_RETRY + self.servers.slack;
        let prober = transport::agent(timeout, &self.servers, &self.stop);
        Self {
            long_requests: Some(Arc::new(LongRequests { prober, idle: Mutex::default() })),
            ..self
        }
    }
}

impl LongRequests {
    /// Sends `request` once, and abandons it if `server` falls silent.
    pub fn send(
        &self,
        client: &Client,
        server: &Server,
        request: &RawRequest,
    ) -> ClientResult<RawResponse> {
        let idle = self.idle.lock().pop();
        let agent = idle.unwrap_or_else(|| client.new_agent());
        let last_heard = Mutex::new(clock::now());
        let done = StopSignal::new();
        let (result, silence) = std::thread::scope(|scope| {
            let guard = done.drop_guard();
            let watcher = scope.spawn(|| {
                self.wait_for_silence(client, server, &last_heard, &done)
                    .inspect(|_| agent.clone().shutdown())
            });
            let on_progress = || *last_heard.lock() = clock::now();
            let token = client.servers.token_for(server);
            let result = transport::send_tracked(
                &agent,
                server.url(),
                token,
                request,
                WORK_TIMEOUT,
                &on_progress,
            );
            drop(guard);
            (result, watcher.join().expect("the watcher does not panic"))
        });
        let Some(silence) = silence else {
            self.idle.lock().push(agent);
            return result;
        };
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

    /// Returns how long `server` has been silent, once that is too long. Returns `None` if the request
    /// is `done` before.
    fn wait_for_silence(
        &self,
        client: &Client,
        server: &Server,
        last_heard: &Mutex<Instant>,
        done: &StopSignal,
    ) -> Option<Duration> {
        let silence = || last_heard.lock().elapsed();
        let has_other_node =
            || client.servers.iter().any(|other| other != server && self.responds(client, other));
        let mut first_source = None;
        while !done.wait(PROBE_INTERVAL) {
            if silence() < PROBE_INTERVAL {
                continue;
            }
            // If this machine has a new address, a probe succeeds, but the request's connection is dead.
            let source =
                dns::cached(server.address()).first().map(|it| own_address::source_for(it.ip()));
            if *first_source.get_or_insert(source) != source {
                return Some(silence());
            }
            if self.responds(client, server) {
                *last_heard.lock() = clock::now();
            } else if silence() >= SILENCE_MAX
                || (silence() >= SILENCE_BEFORE_RETRY && has_other_node())
            {
                return Some(silence());
            }
        }
        None
    }

    /// Returns true if `server` sends any response, even an error.
    fn responds(&self, client: &Client, server: &Server) -> bool {
        let timeout = SILENCE_BEFORE_RETRY + client.servers.slack;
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
