//! Generates load with many clients, one thread each. In a closed loop each client sends a request,
//! waits for the response, and sends the next. In an open loop requests are due at a steady rate,
//! and any free client sends the next one.
//!
//! Open-loop latency is measured from a request's *due* time, not its send time, as in `wrk2`. This
//! avoids coordinated omission, which hides server stalls from the percentiles (G. Tene, "How NOT
//! to Measure Latency", 2013).
//!
//! Clients are threads and not async tasks, because our client blocks. One machine can run 2,000 of
//! them, with 443 MB of memory.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use stegcluster_platform::clock::{self, Instant};

use super::meter::LoadMeter;
use super::mix::LoadMode;
use super::plan::{LoadError, LoadPlan};
use super::request::{ExtractInput, RequestContext, RequestFailure, RequestSample, prepare};
use super::seeded_rng;
use crate::client::{Client, StopSignal};

/// Stack size of each client thread. A release uses about 32 KiB, far below the 2 MiB default. With
/// TLS, a development build needs more than 128 KiB.
const STACK_BYTES: usize = 512 * 1024;
/// How long an open loop keeps sending its backlog after the deadline. Unsent requests then count
/// as failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The state that all client threads share.
struct LoadGenerator<'a> {
    client: &'a Client,
    plan: &'a LoadPlan,
    stop: &'a StopSignal,
    meter: &'a LoadMeter,
    images: Vec<ExtractInput>,
    /// Sequence number of the next open-loop request.
    next: AtomicU64,
}

/// The phase boundaries of a load test. Set once all client threads have started.
#[derive(Debug, Clone, Copy)]
struct LoadSchedule {
    start: Instant,
    /// End of the warm-up. Requests that were due earlier are not measured.
    measure_from: Instant,
    deadline: Option<Instant>,
}

/// Runs the whole load on `plan.clients` threads and returns when it is done or stopped.
///
/// # Errors
/// See [`LoadError`]. Requests that fail are counted, not returned.
pub fn run(
    client: &Client,
    plan: &LoadPlan,
    stop: &StopSignal,
    meter: &LoadMeter,
) -> Result<(), LoadError> {
    if plan.rate_rps.is_some() && plan.duration.is_none() {
        return Err(LoadError::NoDuration);
    }
    let images = prepare(client, plan)?;
    let generator = &LoadGenerator { client, plan, stop, meter, images, next: AtomicU64::new(0) };
    // Client threads wait until the schedule is set. If a thread cannot be spawned, the schedule is
    // set to `None` and the other threads exit.
    let schedule = &OnceLock::<Option<LoadSchedule>>::new();
    std::thread::scope(|scope| {
        for index in 0..plan.clients {
            let client =
                move || schedule.wait().map(|schedule| generator.run_client(index, schedule));
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            if let Err(cause) = thread.spawn_scoped(scope, client) {
                schedule.get_or_init(|| None);
                let wanted = plan.clients;
                return Err(LoadError::Threads { started: index, wanted, cause });
            }
        }
        let start = clock::now();
        let measure_from = start + plan.warm_up;
        let deadline = plan.duration.map(|duration| measure_from + duration);
        meter.restart(measure_from);
        schedule.get_or_init(|| Some(LoadSchedule { start, measure_from, deadline }));
        Ok(())
    })
}

impl LoadGenerator<'_> {
    fn run_client(&self, index: usize, schedule: LoadSchedule) {
        reduce_timer_slack();
        let context = RequestContext { client: self.client, plan: self.plan, images: &self.images };
        match self.plan.rate_rps {
            None => self.run_closed(&context, index, schedule),
            Some(rate_rps) => self.run_open(&context, index, schedule, rate_rps),
        }
    }

    fn run_closed(&self, context: &RequestContext<'_>, index: usize, schedule: LoadSchedule) {
        let mut rng = seeded_rng(self.plan.seed, index as u64);
        let mut measured = 0;
        loop {
            let done = self.plan.requests.is_some_and(|max| measured >= max);
            let expired = schedule.deadline.is_some_and(|deadline| clock::now() >= deadline);
            if done || expired || self.stop.is_triggered() || self.client.outage().is_some() {
                return;
            }
            let sample = context.send(&mut rng, None);
            measured += u64::from(sample.due >= schedule.measure_from);
            self.meter.record(&sample);
        }
    }

    fn run_open(
        &self,
        context: &RequestContext<'_>,
        index: usize,
        schedule: LoadSchedule,
        rps: f64,
    ) {
        let mut rng = seeded_rng(self.plan.seed, index as u64);
        // `run` has checked that an open loop has a duration.
        let Some(deadline) = schedule.deadline else { return };
        let total = (rps * (deadline - schedule.start).as_secs_f64()).round() as u64;
        loop {
            let sequence = self.next.fetch_add(1, Ordering::Relaxed);
            // Compute due times from the start, so that rounding errors do not accumulate.
            let due = schedule.start + Duration::from_secs_f64(sequence as f64 / rps);
            let now = clock::now();
            if sequence >= total
                || self.client.outage().is_some()
                || self.stop.wait(due.saturating_duration_since(now))
            {
                return;
            }
            let sample = if now > deadline + DRAIN_TIMEOUT {
                self.never_sent(due, now)
            } else {
                context.send(&mut rng, Some(due))
            };
            self.meter.record(&sample);
        }
    }

    /// Returns the result of a request that was not sent, because it was overdue for too long.
    fn never_sent(&self, due: Instant, now: Instant) -> RequestSample {
        let cause = format!("overdue and never sent: all {} clients were busy", self.plan.clients);
        RequestSample {
            mode: self.plan.mix.modes().next().unwrap_or(LoadMode::Embed),
            due,
            sent: now,
            completed: now,
            outcome: Err(RequestFailure { cause, outcome_unknown: false }),
            verified: None,
            no_record: false,
            server: None,
            attempts: 0,
            bytes: 0,
        }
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
    use super::super::meter::LoadStats;
    use super::*;
    use crate::client::{RetryPolicy, Servers};

    fn plan() -> LoadPlan {
        LoadPlan {
            mix: LoadMode::Commit.into(),
            clients: 3,
            requests: Some(4),
            secret_bytes: 16,
            seed: 1,
            duration: None,
            warm_up: Duration::ZERO,
            rate_rps: None,
            verify: false,
            corpus: Default::default(),
        }
    }

    /// Returns a client whose server refuses connections. Each request fails after three attempts.
    fn failing_client() -> Client {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap().to_string().parse().unwrap();
        let policy = RetryPolicy {
            attempts_max: 3,
            connect_timeout: Duration::from_secs(60),
            ..RetryPolicy::default()
        };
        Client::new(Servers::new([server]).unwrap(), policy, StopSignal::new())
    }

    fn totals(plan: &LoadPlan) -> Result<LoadStats, LoadError> {
        let meter = LoadMeter::start();
        run(&failing_client(), plan, &StopSignal::new(), &meter)?;
        Ok(meter.totals())
    }

    #[test]
    fn every_client_makes_every_request() {
        let totals = totals(&plan()).unwrap();
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 12, 0));
        assert!(totals.failures[0].0.contains("connection refused"), "{:?}", totals.failures);
    }

    #[test]
    fn open_loop_sends_every_scheduled_request() {
        // Each request backs off for at least 17 ms, so two clients cannot send 200 a second.
        let open = LoadPlan {
            rate_rps: Some(200.0),
            duration: Some(Duration::from_millis(300)),
            warm_up: Duration::from_millis(100),
            clients: 2,
            requests: None,
            ..plan()
        };
        let result = totals(&open).unwrap();
        assert_eq!(result.counts.failed, 60);
        assert!(result.send_delay.percentiles().max.unwrap() > 100.0, "{result:?}");
        let endless = LoadPlan { duration: None, ..open };
        assert!(matches!(totals(&endless), Err(LoadError::NoDuration)));
    }

    #[test]
    fn warm_up_requests_are_not_counted() {
        let warm_up = Duration::from_millis(60);
        let started = clock::now();
        assert_eq!(totals(&LoadPlan { warm_up, ..plan() }).unwrap().counts.failed, 12);
        assert!(clock::now() - started > warm_up);
    }

    #[test]
    fn stopped_load_ends() {
        let (client, stop, meter) = (failing_client(), StopSignal::new(), LoadMeter::start());
        let endless = LoadPlan { requests: None, ..plan() };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while meter.live().failed == 0 {
                    std::thread::yield_now();
                }
                stop.trigger();
            });
            run(&client, &endless, &stop, &meter).unwrap();
        });
        assert!(meter.totals().counts.failed > 0);
    }
}
