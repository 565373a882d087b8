//! Generates load with many clients, one thread each. In a closed loop each client sends a request,
//! waits for the answer, and sends the next. In an open loop requests are due at a steady rate, and
//! any free client sends the next one.
//!
//! In an open loop, latency counts from when a request is *due*, not from when a client was free to
//! send it. Otherwise, if a server stops for a second, each client would have only one slow request
//! and send nothing else in that second. The percentiles would hardly show the problem. This error
//! is called "coordinated omission" (G. Tene, "How NOT to Measure Latency", 2013; his `wrk2` counts
//! like this module).
//!
//! Clients are threads and not async tasks, because our client blocks. One machine can run 2,000 of
//! them, with 443 MB of memory.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;

use super::meter::Meter;
use super::mix::Mode;
use super::plan::{LoadError, LoadPlan};
use super::request::{Context, Done, Failure, Prepared, prepare};
use super::seeded_rng;
use crate::clock::{self, Instant};
use crate::tools::client::{Client, Stop};

/// Stack size of each client thread. A client uses some 32 KiB, measured with 2,000 clients. The
/// default of 2 MiB would only reserve address space that is never used.
const STACK_BYTES: usize = 128 * 1024;
/// Up to this many clients share one connection pool. With more, each client has its own
/// connections, because every request searches the whole pool.
const SHARED_POOL_MAX: usize = 64;
/// Overdue requests of an open loop are still sent for this long after its end. After that they
/// count as failed.
const OVERDUE_MAX: Duration = Duration::from_secs(10);

/// Shared by all clients of a load.
struct Common<'a> {
    client: &'a Client,
    plan: &'a LoadPlan,
    stop: &'a Stop,
    meter: &'a Meter,
    pictures: Vec<Prepared>,
    /// The number of the next request of an open loop.
    next: AtomicU64,
}

/// When each phase of the load begins. Set once all client threads run.
#[derive(Debug, Clone, Copy)]
struct Start {
    begin: Instant,
    /// Requests that are due from this time on are counted.
    counted_from: Instant,
    until: Option<Instant>,
}

/// Runs the whole load on `plan.clients` threads and returns when it is done or stopped.
///
/// # Errors
/// See [`LoadError`]. Requests that fail are counted, not returned.
pub fn run(client: &Client, plan: &LoadPlan, stop: &Stop, meter: &Meter) -> Result<(), LoadError> {
    plan.record_id(0, 0)?;
    if plan.rate_rps.is_some() && plan.duration.is_none() {
        return Err(LoadError::Endless);
    }
    let pictures = prepare(client, plan)?;
    let common = &Common { client, plan, stop, meter, pictures, next: AtomicU64::new(0) };
    // Client threads wait until all of them run. If one cannot be started, the others get `None`.
    let start = &OnceLock::<Option<Start>>::new();
    std::thread::scope(|scope| {
        for number in 0..plan.clients {
            let client = move || start.wait().map(|start| common.run_client(number, start));
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            if let Err(cause) = thread.spawn_scoped(scope, client) {
                start.get_or_init(|| None);
                let wanted = plan.clients;
                return Err(LoadError::Threads { started: number, wanted, cause });
            }
        }
        let begin = clock::now();
        let counted_from = begin + plan.warm_up;
        let until = plan.duration.map(|duration| counted_from + duration);
        meter.restart(counted_from);
        start.get_or_init(|| Some(Start { begin, counted_from, until }));
        Ok(())
    })
}

impl Common<'_> {
    fn run_client(&self, number: usize, start: Start) {
        keep_time_well();
        let own = (self.plan.clients > SHARED_POOL_MAX).then(|| self.client.with_own_connections());
        let client = own.as_ref().unwrap_or(self.client);
        let context = Context { client, plan: self.plan, pictures: &self.pictures };
        let random = seeded_rng(self.plan.seed, number as u64);
        match self.plan.rate_rps {
            None => self.run_closed(&context, number, start, random),
            Some(rate_rps) => self.run_open(&context, number, start, random, rate_rps),
        }
    }

    fn run_closed(&self, context: &Context<'_>, number: usize, start: Start, mut random: SmallRng) {
        let mut counted = 0;
        for sequence in 0.. {
            let enough = self.plan.requests.is_some_and(|most| counted >= most);
            let late = start.until.is_some_and(|until| clock::now() >= until);
            if enough || late || self.stop.is_tripped() || self.client.outage().is_some() {
                return;
            }
            // The prefix was checked before the threads were started.
            let Ok(id) = self.plan.record_id(number, sequence) else { return };
            let first = self.first_server(context, number, number + sequence as usize);
            let done = context.send(first, &id, &mut random, None);
            counted += u64::from(done.started >= start.counted_from);
            self.meter.record(&done);
        }
    }

    fn run_open(
        &self,
        context: &Context<'_>,
        number: usize,
        start: Start,
        mut random: SmallRng,
        rate_rps: f64,
    ) {
        // An open loop has a duration: `run` checks it.
        let Some(until) = start.until else { return };
        let total = (rate_rps * (until - start.begin).as_secs_f64()).round() as u64;
        loop {
            let ticket = self.next.fetch_add(1, Ordering::Relaxed);
            // Calculate each due time from the start of the load: adding up intervals would also
            // add up rounding errors.
            let due = start.begin + Duration::from_secs_f64(ticket as f64 / rate_rps);
            let now = clock::now();
            if ticket >= total
                || self.client.outage().is_some()
                || self.stop.wait(due.saturating_duration_since(now))
            {
                return;
            }
            let Ok(id) = self.plan.record_id(number, ticket) else { return };
            let done = if now > until + OVERDUE_MAX {
                self.never_sent(due, now)
            } else {
                let first = self.first_server(context, number, ticket as usize);
                context.send(first, &id, &mut random, Some(due))
            };
            self.meter.record(&done);
        }
    }

    /// Returns the server to ask first. A sticky client always begins with its own server.
    /// Otherwise the servers take turns, and busy ones are avoided.
    fn first_server(&self, context: &Context<'_>, number: usize, turn: usize) -> usize {
        if self.plan.sticky { number } else { context.client.less_busy(turn) }
    }

    /// Returns the result of a request that was not sent, because it was overdue for too long.
    fn never_sent(&self, due: Instant, now: Instant) -> Done {
        let cause = format!("overdue and never sent: all {} clients were busy", self.plan.clients);
        Done {
            mode: self.plan.mix.modes().next().unwrap_or(Mode::Embed),
            started: due,
            sent: now,
            ended: now,
            outcome: Err(Failure { cause, outcome_unknown: false }),
            verified: None,
            server: None,
            attempts: 0,
        }
    }
}

/// Makes waits of this thread end at most about 1 µs late. By default Linux allows 50 µs, which an
/// open loop would add to each latency.
fn keep_time_well() {
    #[cfg(target_os = "linux")]
    {
        // If this is not permitted, the measured latencies are a little longer, but still true.
        let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1000));
    }
}

#[cfg(test)]
mod tests {
    use super::super::meter::Totals;
    use super::super::plan::fresh_prefix;
    use super::*;
    use crate::tools::client::{Patience, Servers};

    fn plan() -> LoadPlan {
        LoadPlan {
            mix: Mode::Commit.into(),
            clients: 3,
            requests: Some(4),
            secret_bytes: 16,
            seed: 1,
            id_prefix: fresh_prefix("test"),
            duration: None,
            warm_up: Duration::ZERO,
            rate_rps: None,
            sticky: false,
            verify: false,
            material: Default::default(),
        }
    }

    /// Returns a client that gives up soon, for a server that refuses connections.
    fn client_of_nobody() -> Client {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap().to_string().parse().unwrap();
        let patience = Patience { deadline: Duration::from_millis(20), ..Patience::default() };
        Client::new(Servers::new([server]).unwrap(), patience, Stop::new())
    }

    fn totals(plan: &LoadPlan) -> Result<Totals, LoadError> {
        let meter = Meter::start();
        run(&client_of_nobody(), plan, &Stop::new(), &meter)?;
        Ok(meter.totals())
    }

    #[test]
    fn every_client_makes_every_request() {
        let totals = totals(&plan()).unwrap();
        assert_eq!((totals.counts.ok, totals.counts.failed, totals.counts.unknown), (0, 12, 0));
        assert!(totals.failures[0].0.contains("connection refused"), "{:?}", totals.failures);
    }

    #[test]
    fn open_loop_makes_as_many_requests_as_were_due_however_slow_they_are() {
        // Each request takes 20 ms, so two clients cannot keep up with 200 requests a second.
        let open = LoadPlan {
            rate_rps: Some(200.0),
            duration: Some(Duration::from_millis(300)),
            warm_up: Duration::from_millis(100),
            clients: 2,
            requests: None,
            ..plan()
        };
        let made = totals(&open).unwrap();
        assert_eq!(made.counts.failed, 60);
        assert!(made.send_delay.percentiles().max.unwrap() > 100.0, "{made:?}");
        let endless = LoadPlan { duration: None, ..open };
        assert!(matches!(totals(&endless), Err(LoadError::Endless)));
    }

    #[test]
    fn requests_of_the_warm_up_are_not_counted() {
        let warm_up = Duration::from_millis(60);
        let begun = clock::now();
        assert_eq!(totals(&LoadPlan { warm_up, ..plan() }).unwrap().counts.failed, 12);
        assert!(clock::now() - begun > warm_up);
    }

    #[test]
    fn many_clients_have_connections_of_their_own() {
        let clients = SHARED_POOL_MAX + 1;
        let totals = totals(&LoadPlan { clients, requests: Some(1), ..plan() }).unwrap();
        assert_eq!(totals.counts.failed, clients as u64);
    }

    #[test]
    fn stopped_load_ends() {
        let (client, stop, meter) = (client_of_nobody(), Stop::new(), Meter::start());
        let endless = LoadPlan { requests: None, ..plan() };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while meter.live().failed == 0 {
                    std::thread::yield_now();
                }
                stop.trip();
            });
            run(&client, &endless, &stop, &meter).unwrap();
        });
        assert!(meter.totals().counts.failed > 0);
    }

    #[test]
    fn prefix_that_is_no_id_is_refused_at_once() {
        let bad = LoadPlan { id_prefix: "a b".into(), ..plan() };
        assert!(matches!(totals(&bad), Err(LoadError::Prefix(_))));
    }
}
