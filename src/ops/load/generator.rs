//! Generates load with many clients.
//!
//! Clients are threads and not async tasks, because our client blocks. One machine can run 2,000 of
//! them, with 443 MB of memory.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use stegcluster_api::ident::RecordId;
use stegcluster_api::limits::QUEUE_TIMEOUT;
use stegcluster_platform::clock::{self, Instant};

use super::request::{LoadMode, Outcome, Requester, Sample, TestData};
use crate::client::{Client, RetryError, RetryPolicy, Servers, StopSignal};

/// Stack size of each client thread. A release uses about 32 KiB, far below the 2 MiB default. With
/// TLS, a development build needs more than 128 KiB.
const STACK_BYTES: usize = 512 * 1024;
/// How long an open loop keeps sending its backlog after its end. Unsent requests then count as
/// failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that runs may take for a request. That outlasts the wait in a queue that
/// stands still. A load does not wait for as long as a user would.
const ATTEMPT_TIMEOUT: Duration = QUEUE_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Requests leave a node that is silent for this long. TCP resends a lost connection request after
/// a second.
const NODE_SILENCE_MAX: Duration = Duration::from_millis(1200);

/// What the clients send, and when.
pub struct LoadPlan {
    /// The kind of request that every client sends.
    pub mode: LoadMode,
    /// The number of concurrent clients. Each has a thread.
    pub clients: usize,
    /// When requests are due, and when the load ends.
    pub pacing: Pacing,
    /// What the embeds contain.
    pub data: TestData,
}

/// When requests are due.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pacing {
    /// Each client waits for a response before it sends its next request. Without a limit, only a
    /// stop ends the load.
    Closed {
        /// For each client.
        requests_max: Option<u64>,
        /// No request begins later than this after the start.
        duration_max: Option<Duration>,
        /// The least time from one request of a client to its next.
        interval: Duration,
    },
    /// Requests are due at a steady rate, and any free client sends the next one.
    ///
    /// Latency counts from when a request was due, as in `wrk2`. This avoids coordinated omission,
    /// which hides a server's stalls from the percentiles (G. Tene, "How NOT to Measure Latency",
    /// 2013).
    Open {
        /// Requests per second, of all clients together.
        rate_rps: f64,
        /// The length of the schedule.
        duration: Duration,
    },
}

/// Why a load could not start.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LoadError {
    #[error("no stego image to extract from")]
    Preparation(#[source] Box<RetryError>),
    #[error("only {started} of {wanted} clients could be started: {cause}")]
    Threads { started: usize, wanted: usize, cause: io::Error },
}

/// Takes the samples while the load runs. A list of them all would grow too large in a long run.
pub trait SampleSink: Sync {
    /// Learns that all clients are ready, and begin at `start`.
    fn begin(&self, _start: Instant) {}

    /// Learns the id of a request that is about to be sent.
    fn announce(&self, _id: &RecordId) {}

    /// Takes a finished request.
    fn record(&self, sample: Sample);
}

/// Returns a client for [`run`]. It waits for a busy node, and soon leaves a silent one.
pub fn client(servers: Servers, policy: RetryPolicy, stop: StopSignal) -> Client {
    Client::new(servers, RetryPolicy { total_timeout: ATTEMPT_TIMEOUT, ..policy }, stop)
        .waiting_for_work(ATTEMPT_TIMEOUT, NODE_SILENCE_MAX)
}

/// Runs the clients of `plan`, and gives `sink` a sample of each request. Returns when they are
/// done, or after `stop` or an outage.
///
/// # Errors
/// See [`LoadError`]. A request that fails is a sample, not an error.
pub fn run(
    client: &Client,
    plan: &LoadPlan,
    stop: &StopSignal,
    sink: &dyn SampleSink,
) -> Result<(), LoadError> {
    let requester = Requester::prepare(client, plan.mode, &plan.data)
        .map_err(|error| LoadError::Preparation(Box::new(error)))?;
    let generator = &Generator { client, requester, plan, stop, sink, next: AtomicU64::new(0) };
    let start = &OnceLock::new();
    std::thread::scope(|scope| {
        for index in 0..plan.clients {
            let client = move || match *start.wait() {
                StartSignal::At(start) => generator.run_client(start),
                StartSignal::Cancelled => {}
            };
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            if let Err(cause) = thread.spawn_scoped(scope, client) {
                start.get_or_init(|| StartSignal::Cancelled);
                return Err(LoadError::Threads { started: index, wanted: plan.clients, cause });
            }
        }
        let now = clock::now();
        sink.begin(now);
        start.get_or_init(|| StartSignal::At(now));
        Ok(())
    })
}

/// The signal for which each client thread waits.
#[derive(Clone, Copy)]
enum StartSignal {
    At(Instant),
    /// Not all threads could be spawned.
    Cancelled,
}

/// The state that all client threads share.
struct Generator<'a> {
    client: &'a Client,
    requester: Requester<'a>,
    plan: &'a LoadPlan,
    stop: &'a StopSignal,
    sink: &'a dyn SampleSink,
    /// Sequence number of the next request of an open loop.
    next: AtomicU64,
}

impl Generator<'_> {
    fn run_client(&self, start: Instant) {
        match self.plan.pacing {
            Pacing::Closed { requests_max, duration_max, interval } => {
                let mut next = start;
                for _ in 0..requests_max.unwrap_or(u64::MAX) {
                    if !self.wait_until(next)
                        || duration_max.is_some_and(|it| start.elapsed() >= it)
                    {
                        return;
                    }
                    next = clock::now() + interval;
                    self.send(None);
                }
            }
            Pacing::Open { rate_rps, duration } => self.run_open(start, rate_rps, duration),
        }
    }

    fn run_open(&self, start: Instant, rate_rps: f64, duration: Duration) {
        reduce_timer_slack();
        let total = (rate_rps * duration.as_secs_f64()).round() as u64;
        loop {
            let sequence = self.next.fetch_add(1, Ordering::Relaxed);
            // Compute due times from the start, so that rounding errors do not accumulate.
            let due = start + Duration::from_secs_f64(sequence as f64 / rate_rps);
            if sequence >= total || !self.wait_until(due) {
                return;
            }
            if start.elapsed().saturating_sub(duration) <= DRAIN_TIMEOUT {
                self.send(Some(due));
            } else {
                let clients = self.plan.clients;
                let cause = format!("overdue and never sent: all {clients} clients were busy");
                let outcome = Outcome::Failed { cause, is_unknown: false };
                self.sink.record(Sample::unsent(clock::uuid_v7().into(), due, outcome));
            }
        }
    }

    /// Returns false if the load must end instead.
    fn wait_until(&self, due: Instant) -> bool {
        self.client.outage().is_none()
            && !self.stop.wait(due.saturating_duration_since(clock::now()))
    }

    fn send(&self, due: Option<Instant>) {
        let id = RecordId::from(clock::uuid_v7());
        self.sink.announce(&id);
        self.sink.record(self.requester.send(id, due));
    }
}

/// Reduces this thread's timer slack to 1 µs. Linux's default of 50 µs would add to every open-loop
/// latency.
fn reduce_timer_slack() {
    // Best effort: a failure only increases the measured latencies slightly.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1000));
}

#[cfg(test)]
mod tests {
    use super::super::meter::{LoadMeter, LoadStats};
    use super::*;

    fn closed(requests_max: Option<u64>, interval: Duration) -> Pacing {
        Pacing::Closed { requests_max, duration_max: None, interval }
    }

    /// Runs three clients whose server refuses connections. Each request fails after three
    /// attempts.
    fn run_failing(pacing: Pacing, stop: &StopSignal, meter: &LoadMeter) -> LoadStats {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap().to_string().parse().unwrap();
        drop(listener);
        let policy = RetryPolicy {
            attempts_max: 3,
            connect_timeout: Duration::from_secs(60),
            ..RetryPolicy::default()
        };
        let client = Client::new(Servers::new([server]).unwrap(), policy, StopSignal::new());
        let plan =
            LoadPlan { mode: LoadMode::Commit, clients: 3, pacing, data: TestData::default() };
        run(&client, &plan, stop, meter).unwrap();
        meter.totals()
    }

    fn totals(pacing: Pacing) -> LoadStats {
        run_failing(pacing, &StopSignal::new(), &LoadMeter::default())
    }

    #[test]
    fn every_client_makes_every_request_and_keeps_its_interval() {
        let interval = Duration::from_millis(80);
        let totals = totals(closed(Some(4), interval));
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 12, 0));
        assert!(totals.failures.keys().all(|it| it.contains("connection refused")), "{totals:?}");
        assert_eq!(
            totals.per_responder[&crate::load::meter::Responder::Server(0)].counts.failed,
            12
        );
        assert!(totals.duration() >= 3 * interval, "{totals:?}");
    }

    #[test]
    fn open_loop_sends_every_scheduled_request() {
        // Each request backs off for at least 17 ms, so three clients cannot send 300 a second.
        let totals = totals(Pacing::Open { rate_rps: 300.0, duration: Duration::from_millis(300) });
        assert_eq!(totals.counts.failed, 90);
        assert!(totals.send_delay.percentiles().max.unwrap() > 100.0, "{totals:?}");
    }

    #[test]
    fn stopped_load_ends() {
        let stop = StopSignal::new();
        let meter = LoadMeter::default();
        let totals = std::thread::scope(|scope| {
            scope.spawn(|| {
                while meter.live().failed == 0 {
                    std::thread::yield_now();
                }
                stop.trigger();
            });
            run_failing(closed(None, Duration::ZERO), &stop, &meter)
        });
        assert!(totals.counts.failed > 0);
    }
}
