//! Runs one simulation, from its seed to its result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stegcluster_api::record::Record;
use stegcluster_cluster::view::VOTERS_MAX;
use stegcluster_platform::clock;
use stegcluster_platform::sim::mutation::Bug;
use stegcluster_platform::sim::net::LinkQuality;
use stegcluster_platform::sim::{self, random};
use tokio::runtime::{Builder, RngSeed};

use crate::clients::{self, StopFlag};
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::properties::{liveness, tolerance};
use crate::schedule::{ClusterState, Episode, FaultMix, SPARES, Schedule};
use crate::tasks::spawn;
use crate::trace;

#[derive(Debug, Clone, Copy)]
pub struct RunOptions {
    pub mix: FaultMix,
    /// A bug to inject, for mutation tests.
    pub bug: Option<Bug>,
}

impl Default for RunOptions {
    fn default() -> Self {
        Self { mix: FaultMix::All, bug: None }
    }
}

#[derive(Debug, Clone, Default)]
pub struct RunResult {
    pub violations: Vec<String>,
    pub trace: Vec<String>,
    pub stats: RunStats,
}

/// Coverage statistics of a run.
#[derive(Debug, Clone, Default)]
pub struct RunStats {
    /// Number of faults of each kind.
    pub faults: BTreeMap<String, u32>,
    pub acked: usize,
    pub unknown: u32,
    /// Number of times a node entered solo mode.
    pub solos: u32,
    /// Writes rejected because another embed has their id.
    pub conflicts: u32,
    /// Writes rejected in solo mode.
    pub rejected_writes: u32,
    /// Linearizable reads rejected in solo mode.
    pub rejected_reads: u32,
    /// Raft state checks on isolated nodes in solo mode.
    pub solo_checks: u32,
    pub reads: u32,
    pub elections: usize,
    pub votes: u32,
    /// Partitions during which a non-voter took the vote of a voter.
    pub moved_votes: u32,
    pub stable_periods: u32,
    /// Number of fault tolerance ("can lose") checks.
    pub losses: u32,
    /// Acknowledged entries that were verified on disk.
    pub durability_checks: u32,
    /// How many times a node received its ledger as a snapshot.
    pub snapshots: u32,
    pub simulated: Duration,
    /// The longest time from the end of the faults to a healthy cluster.
    pub recovery_max: Duration,
}

/// Time for retransmissions and leases to finish after a fault ends.
const SETTLE_TIME: Duration = Duration::from_millis(3500);

/// Maximum duration of a write on a slow disk.
const SLOW_WRITE_MAX: Duration = Duration::from_secs(1);

/// Maximum simulated duration of a run.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

thread_local! {
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Records panics of simulated processes, because tokio would hide them.
fn watch_panics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if sim::process::try_host().is_some() {
                PANICS.with_borrow_mut(|panics| panics.push(panic.to_string()));
            } else {
                default_hook(panic);
            }
        }));
    });
}

/// Runs the random simulation for `seed`, on a new thread to isolate thread-local state.
pub fn run(seed: u64, options: RunOptions) -> RunResult {
    scenario(seed, options.bug, move |seed| async move { random_run(seed, options.mix).await })
}

/// Runs `body` in a new simulation.
pub fn scenario<F, Fut>(seed: u64, bug: Option<Bug>, body: F) -> RunResult
where
    F: FnOnce(u64) -> Fut + Send + 'static,
    Fut: Future<Output = (Arc<Cluster>, Duration)>,
{
    watch_panics();
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    let running = thread.spawn(move || {
        let _run = sim::begin(seed);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .build()
            .unwrap();
        runtime.block_on(async {
            sim::mutation::set(bug);
            trace::begin();
            let started = clock::now();
            match tokio::time::timeout(RUN_TIMEOUT, body(seed)).await {
                Ok((cluster, recovery_max)) => {
                    collect_result(&cluster, started.elapsed(), recovery_max)
                }
                Err(_) => {
                    let message =
                        format!("the run did not end within {RUN_TIMEOUT:?} of simulated time");
                    RunResult {
                        violations: vec![message],
                        trace: trace::take(),
                        ..RunResult::default()
                    }
                }
            }
        })
    });
    running.unwrap().join().unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let message = format!("the harness panicked: {}", message.unwrap_or_default());
        RunResult { violations: vec![message], ..RunResult::default() }
    })
}

fn collect_result(cluster: &Cluster, simulated: Duration, recovery_max: Duration) -> RunResult {
    for panic in PANICS.take() {
        cluster.checks.violation(format!("a node panicked: {panic}"));
    }
    let violations = cluster.checks.violations();
    let checks = cluster.checks.lock();
    let stats = RunStats {
        faults: cluster.faults.lock().unwrap().clone(),
        acked: checks.records.acked(),
        unknown: checks.records.unknown,
        solos: checks.solo.activations,
        conflicts: checks.records.rejected,
        rejected_writes: checks.solo.rejected_writes,
        rejected_reads: checks.solo.rejected_reads,
        solo_checks: checks.solo.compared,
        reads: checks.reads.completed,
        elections: checks.leaders.elections(),
        votes: checks.lease.granted,
        moved_votes: checks.moved_votes,
        stable_periods: checks.terms.stable_periods,
        losses: checks.losses,
        durability_checks: checks.durability.checked,
        snapshots: cluster.hosts.iter().map(|host| host.snapshots()).sum(),
        simulated,
        recovery_max,
    };
    RunResult { violations, trace: trace::take(), stats }
}

/// Alternates between faults and stable periods, while clients write and read.
async fn random_run(seed: u64, mix: FaultMix) -> (Arc<Cluster>, Duration) {
    let mut schedule = Schedule::new(seed, mix);
    let cluster = Cluster::with_spares(
        &schedule.solo_after,
        SPARES,
        Some(schedule.twin_of),
        schedule.snapshots,
    );
    let cluster = Arc::new(cluster);
    trace::line(format_args!(
        "{} hosts, {:?}, solo after {:?}, {} writers, burst of {}",
        schedule.hosts, schedule.snapshots, schedule.solo_after, schedule.writers, schedule.bulk
    ));
    sim::process::set_yield_rate(schedule.yield_rate);
    let delay_ms = (0, schedule.delay_ms);
    sim::disk::set_default(schedule.fsync_ms);
    sim::net::set_reset_rate(schedule.reset_rate);
    sim::net::set_default_quality(LinkQuality { delay_ms, ..LinkQuality::default() });
    let stop = StopFlag::default();
    let mut clients = Vec::new();
    for client in 1..=schedule.writers {
        clients.push(spawn(clients::write(Arc::clone(&cluster), client, Arc::clone(&stop))));
    }
    for _ in 0..schedule.readers {
        clients.push(spawn(clients::read(Arc::clone(&cluster), Arc::clone(&stop))));
    }
    let recovery_max = run_schedule(&mut schedule, &cluster).await;
    stop.store(true, Ordering::Relaxed);
    clients.append(&mut cluster.write_tasks.lock().unwrap());
    for client in clients {
        if client.await.is_err() {
            cluster.checks.violation("a client of the harness panicked".into());
        }
    }
    if cluster.checks.violations().is_empty() {
        check_final_state(&cluster).await;
    }
    (cluster, recovery_max)
}

/// Starts the hosts and runs all episodes. Returns the longest recovery time.
async fn run_schedule(schedule: &mut Schedule, cluster: &Arc<Cluster>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut state = ClusterState::default();
    let late = cluster.founders - 1;
    for host in &cluster.hosts[..late] {
        host.start();
        sim::advance(schedule.millis(0, 400)).await;
    }
    if let Some(ms) = schedule.late_ms {
        // Until this host starts, the others must not form a cluster.
        let host = Arc::clone(&cluster.hosts[late]);
        spawn(async move {
            sim::advance(Duration::from_millis(ms)).await;
            host.start();
        });
        sim::advance(schedule.millis(0, 3000)).await;
    } else {
        cluster.hosts[late].start();
        // Sometimes skip the wait, so that faults occur during bootstrap.
        if schedule.chance(60) {
            state.healthy = await_recovery(cluster, &mut longest).await;
        }
    }
    for _ in 0..schedule.episodes {
        if !cluster.checks.violations().is_empty() {
            return longest;
        }
        state.is_fragile &= !state.healthy;
        if state.healthy {
            let records = std::mem::take(&mut schedule.bulk);
            let writing = spawn(clients::write_many(Arc::clone(cluster), records));
            cluster.write_tasks.lock().unwrap().push(writing);
        }
        let leader = cluster.leader();
        state.leader = leader.map_or(0, |index| cluster.hosts[index].twin_of.unwrap_or(index));
        // A host can be added only to an existing cluster.
        state.spare = leader.and_then(|_| {
            cluster.hosts.iter().position(|host| host.is_outside() && host.twin_of.is_none())
        });
        let is_member = |index: &usize| {
            !cluster.hosts[*index].is_outside() && cluster.hosts[*index].twin_of.is_none()
        };
        state.members = (0..cluster.hosts.len()).filter(is_member).collect();
        let episode = schedule.episode(state.clone());
        if state.healthy && schedule.chance(60) {
            run_stable_period(schedule, cluster, &episode).await;
        } else {
            run_episode(cluster, &episode).await;
        }
        state.healthy = false;
        state.is_fragile |=
            episode.faults.iter().chain(&episode.reaction).any(Fault::needs_recovery);
        // Often the next fault comes before the cluster has recovered. After `recover`, always
        // wait: all other hosts are new and must copy the remaining data.
        let recovered = matches!(episode.reaction, Some(Fault::Recover(_)));
        if recovered || schedule.chance(60) {
            state.healthy = await_recovery(cluster, &mut longest).await;
        } else {
            sim::advance(schedule.millis(0, 1500)).await;
            cluster.restart_exited();
        }
    }
    await_recovery(cluster, &mut longest).await;
    longest
}

async fn run_episode(cluster: &Arc<Cluster>, episode: &Episode) {
    // Start half of the episodes during a write.
    if let Some(leader) = cluster.leader()
        && random::draw(|r| r.chance(50))
    {
        let shared = Arc::clone(cluster);
        let host = Arc::clone(&cluster.hosts[leader]);
        let writing = spawn(async move {
            clients::put_new(&shared, &host).await;
        });
        cluster.write_tasks.lock().unwrap().push(writing);
        sim::advance(Duration::from_millis(random::draw(|r| r.range(0..=3)))).await;
    }
    let votes_before = cluster.votes();
    // Inject the faults either simultaneously or staggered.
    let gap_ms = random::draw(|r| if r.chance(50) { r.range(0..=400) } else { 0 });
    for fault in &episode.faults {
        fault.begin(cluster).await;
        sim::advance(Duration::from_millis(gap_ms)).await;
    }
    sim::advance(episode.duration).await;
    if let (Some((_, learners)), Some((voters, _))) = (votes_before, cluster.votes())
        && episode.faults.iter().all(Fault::is_partition)
        && voters.len() == VOTERS_MAX
        && learners.iter().any(|learner| voters.contains(learner))
    {
        cluster.checks.lock().moved_votes += 1;
    }
    let is_stable = cluster.checks.lock().terms.is_stable();
    if !is_stable
        && episode.faults.iter().all(tolerance::is_steady)
        && random::draw(|r| r.chance(30))
    {
        tolerance::check(cluster).await;
    }
    if let Some(then) = &episode.reaction {
        then.begin(cluster).await;
    }
    for fault in &episode.faults {
        fault.end(cluster).await;
        sim::advance(Duration::from_millis(gap_ms)).await;
    }
}

/// Runs a stable period, then the episode. If the episode is harmless, the stability check stays
/// active during it.
async fn run_stable_period(schedule: &mut Schedule, cluster: &Arc<Cluster>, episode: &Episode) {
    sim::advance(SETTLE_TIME).await;
    let (Some((leader, term)), Some(host)) = (liveness::healthy_leader(cluster), cluster.leader())
    else {
        // Skip the stable period: the cluster has not recovered from the last fault.
        return run_episode(cluster, episode).await;
    };
    cluster.checks.lock().terms.begin_stable(leader, term);
    trace::line(format_args!("STABLE under leader {leader} of term {term}"));
    sim::advance(schedule.millis(200, 2000)).await;
    let hosts = cluster.hosts.len();
    let single = episode.faults.len() == 1 && episode.reaction.is_none();
    let harmless = single && episode.faults[0].is_harmless(host, hosts);
    if harmless {
        run_episode(cluster, episode).await;
        sim::advance(SETTLE_TIME).await;
        cluster.checks.lock().terms.end_stable();
    } else {
        cluster.checks.lock().terms.end_stable();
        run_episode(cluster, episode).await;
    }
}

/// Waits until the cluster is healthy. Returns false on timeout.
async fn await_recovery(cluster: &Cluster, longest: &mut Duration) -> bool {
    sim::advance(Duration::from_millis(20)).await;
    cluster.restart_exited();
    let started = clock::now();
    let healthy = liveness::await_healthy(cluster).await.is_some();
    *longest = (*longest).max(started.elapsed());
    healthy
}

/// Checks the final state: every member can write and read, and all ledgers are equal and complete.
pub async fn check_final_state(cluster: &Cluster) {
    // A pending write on a faulty disk can still fail and stop its node after the fault ends.
    sim::advance(SLOW_WRITE_MAX).await;
    liveness::await_healthy(cluster).await;
    for host in cluster.members() {
        if !clients::put_new(cluster, host).await {
            cluster.checks.violation(format!("{} cannot write after all faults", host.name));
        }
    }
    for host in cluster.members() {
        if !clients::read_once(cluster, host).await {
            cluster.checks.violation(format!("{} cannot read after all faults", host.name));
        }
    }
    let mut ledgers: Vec<(String, Vec<Record>)> = Vec::new();
    for host in cluster.members() {
        let name = host.name.to_string();
        let Some((count, records)) = clients::ledger_of(host) else {
            cluster.checks.violation(format!("{name}'s ledger cannot be read"));
            continue;
        };
        let violations = cluster.checks.lock().records.check_ledger(&name, count, &records);
        cluster.checks.lock().report(violations);
        ledgers.push((name, records));
    }
    let mut checks = cluster.checks.lock();
    let violations = checks.records.compare_ledgers(&ledgers);
    checks.report(violations);
}
