//! Runs one simulation, from its seed to its result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stegcluster::clock;
use stegcluster::record::{Durability, Record};
use stegcluster::sim::{self, mutation::Bug, net::Quality, random};
use tokio::runtime::{Builder, RngSeed};

use crate::clients::{self, Stop};
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::properties::{liveness, tolerance};
use crate::schedule::{Episode, Mix, SPARES, Schedule, Situation};
use crate::trace;

/// The options of a run.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub mix: Mix,
    /// A bug to plant in the product.
    pub bug: Option<Bug>,
}

impl Default for Options {
    fn default() -> Self {
        Self { mix: Mix::All, bug: None }
    }
}

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    pub violations: Vec<String>,
    pub trace: Vec<String>,
    pub stats: Stats,
}

/// Statistics, which show that a run checked something.
#[derive(Debug, Clone, Default)]
pub struct Stats {
    /// Number of faults of each kind.
    pub faults: BTreeMap<String, u32>,
    pub acked: usize,
    pub unknown: u32,
    /// How often a node began to serve alone.
    pub solos: u32,
    /// Records that a node acknowledged alone.
    pub acked_alone: usize,
    /// Journal entries that reached the ledger.
    pub drained: u64,
    /// Ids under which two embeds were acknowledged.
    pub conflicts: u32,
    /// Linearizable reads refused by nodes that served alone.
    pub refused_reads: u32,
    /// Checks of the Raft state of nodes that heard nobody and served alone.
    pub hermits: u32,
    pub reads: u32,
    pub elections: usize,
    pub votes: u32,
    pub calm_times: u32,
    /// How often as many nodes were killed as the cluster said it could lose.
    pub losses: u32,
    /// Acknowledged entries that were looked for on the disks.
    pub looked_for: u32,
    /// How many times a node received its ledger as a snapshot.
    pub snapshots: u32,
    pub simulated: Duration,
    /// The longest time from the end of the faults to a healthy cluster.
    pub healed_within: Duration,
}

/// A fault has effects for this long after its end, because kernels resend late and leases must
/// expire.
const AFTERMATH: Duration = Duration::from_millis(3500);

/// The slowest write on the slowest disk ends within this time.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// The most simulated time that a run may take.
const LONGEST: Duration = Duration::from_secs(600);

thread_local! {
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Records panics of simulated processes, because tokio would hide them.
fn watch_panics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if sim::process::try_host().is_some() {
                PANICS.with_borrow_mut(|panics| panics.push(panic.to_string()));
            } else {
                usual(panic);
            }
        }));
    });
}

/// Runs `seed` on a new thread, so that nothing remains from earlier runs.
pub fn run(seed: u64, options: Options) -> Outcome {
    scenario(seed, options.bug, move |seed| async move { random_run(seed, options.mix).await })
}

/// Runs `body` in a new simulation.
pub fn scenario<F, Fut>(seed: u64, bug: Option<Bug>, body: F) -> Outcome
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
            let began = clock::now();
            match tokio::time::timeout(LONGEST, body(seed)).await {
                Ok((cluster, healed)) => judge(&cluster, began.elapsed(), healed),
                Err(_) => {
                    let what = format!("the run did not end within {LONGEST:?} of simulated time");
                    Outcome { violations: vec![what], trace: trace::take(), ..Outcome::default() }
                }
            }
        })
    });
    running.unwrap().join().unwrap_or_else(|panic| {
        let what = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let what = format!("the harness panicked: {}", what.unwrap_or_default());
        Outcome { violations: vec![what], ..Outcome::default() }
    })
}

fn judge(cluster: &Cluster, simulated: Duration, healed_within: Duration) -> Outcome {
    for panic in PANICS.take() {
        cluster.checks.violation(format!("a node panicked: {panic}"));
    }
    let violations = cluster.checks.violations();
    let checks = cluster.checks.lock();
    let stats = Stats {
        faults: cluster.faults.lock().unwrap().clone(),
        acked: checks.records.acked(),
        unknown: checks.records.unknown,
        solos: checks.alone.begun,
        acked_alone: checks.records.acked_alone(),
        drained: checks.alone.drained + cluster.drained(),
        conflicts: checks.records.conflicts,
        refused_reads: checks.alone.refused_reads,
        hermits: checks.alone.compared,
        reads: checks.reads.answered,
        elections: checks.leaders.elections(),
        votes: checks.evidence.granted,
        calm_times: checks.terms.calm_times,
        losses: checks.losses,
        looked_for: checks.stable.looked_for,
        snapshots: cluster.hosts.iter().map(|host| host.snapshots()).sum(),
        simulated,
        healed_within,
    };
    Outcome { violations, trace: trace::take(), stats }
}

/// Alternates between faults and calm periods, while clients write and read.
async fn random_run(seed: u64, mix: Mix) -> (Arc<Cluster>, Duration) {
    let mut schedule = Schedule::new(seed, mix);
    let cluster = Cluster::with_spares(&schedule.solo_after, SPARES, schedule.snapshots);
    let cluster = Arc::new(cluster);
    trace::line(format_args!(
        "{} hosts, {:?}, solo after {:?}, {} writers, {} records at once",
        schedule.hosts, schedule.snapshots, schedule.solo_after, schedule.writers, schedule.bulk
    ));
    sim::process::shuffle(schedule.shuffle);
    let delay_ms = (0, schedule.delay_ms);
    sim::disk::set_default(schedule.fsync_ms);
    sim::net::break_connections(schedule.breaks);
    sim::net::set_default_quality(Quality { delay_ms, loss_percent: 0 });
    let stop = Stop::default();
    let mut clients = Vec::new();
    for client in 1..=schedule.writers {
        clients.push(spawn(clients::write(Arc::clone(&cluster), client, Arc::clone(&stop))));
    }
    for _ in 0..schedule.readers {
        clients.push(spawn(clients::read(Arc::clone(&cluster), Arc::clone(&stop))));
    }
    let healed = lead(&mut schedule, &cluster).await;
    stop.store(true, Ordering::Relaxed);
    clients.append(&mut cluster.writing.lock().unwrap());
    for client in clients {
        if client.await.is_err() {
            cluster.checks.violation("a client of the harness panicked".into());
        }
    }
    if cluster.checks.violations().is_empty() {
        settle(&cluster).await;
    }
    (cluster, healed)
}

/// Spawns a task of the harness. Faults do not affect it.
pub fn spawn<F>(future: F) -> tokio::task::JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    #[allow(clippy::disallowed_methods, reason = "a task of the simulation's own")]
    tokio::spawn(future)
}

/// Starts the hosts and runs all episodes. Returns the longest time that the cluster took to heal.
async fn lead(schedule: &mut Schedule, cluster: &Arc<Cluster>) -> Duration {
    let mut longest = Duration::ZERO;
    let mut now = Situation::default();
    let late = cluster.founders - 1;
    for host in &cluster.hosts[..late] {
        host.start();
        sim::pass(schedule.millis(0, 400)).await;
    }
    if let Some(ms) = schedule.late_ms {
        // Until this host starts, the others must not form a cluster.
        let host = Arc::clone(&cluster.hosts[late]);
        spawn(async move {
            sim::pass(Duration::from_millis(ms)).await;
            host.start();
        });
        sim::pass(schedule.millis(0, 3000)).await;
    } else {
        cluster.hosts[late].start();
        // Faults may come while the cluster forms.
        if schedule.chance(60) {
            now.whole = heal(cluster, &mut longest).await;
        }
    }
    for _ in 0..schedule.episodes {
        if !cluster.checks.violations().is_empty() {
            return longest;
        }
        now.disk_lost &= !now.whole;
        if now.whole {
            let records = std::mem::take(&mut schedule.bulk);
            let writing = spawn(clients::write_many(Arc::clone(cluster), records));
            cluster.writing.lock().unwrap().push(writing);
        }
        let leader = cluster.leader();
        now.leader = leader.unwrap_or(0);
        // A host can be added only to an existing cluster.
        now.out = leader.and_then(|_| cluster.hosts.iter().position(|host| host.is_out()));
        now.members =
            (0..cluster.hosts.len()).filter(|host| !cluster.hosts[*host].is_out()).collect();
        let episode = schedule.episode(now.clone());
        if now.whole && schedule.chance(60) {
            calm(schedule, cluster, &episode).await;
        } else {
            go_through(cluster, &episode).await;
        }
        now.whole = false;
        now.disk_lost |= episode.faults.iter().chain(&episode.then).any(Fault::takes_a_disk);
        // Often the next fault comes before the cluster has recovered. After `recover`, always
        // wait: all other hosts are new and must copy the remaining data.
        let recovered = episode.faults.iter().any(|fault| matches!(fault, Fault::Recover(_)));
        if recovered || schedule.chance(60) {
            now.whole = heal(cluster, &mut longest).await;
        } else {
            sim::pass(schedule.millis(0, 1500)).await;
            cluster.restart_ended();
        }
    }
    heal(cluster, &mut longest).await;
    longest
}

async fn go_through(cluster: &Arc<Cluster>, episode: &Episode) {
    // Half of all faults strike in the middle of a write.
    if let Some(leader) = cluster.leader().filter(|_| random::draw(|r| r.chance(50))) {
        let (of, host) = (Arc::clone(cluster), Arc::clone(&cluster.hosts[leader]));
        let writing = spawn(async move {
            clients::put_new(&of, &host, Durability::Local).await;
        });
        cluster.writing.lock().unwrap().push(writing);
        sim::pass(Duration::from_millis(random::draw(|r| r.within(0..=3)))).await;
    }
    // Begin the faults all at once, or one after the other.
    let apart = random::draw(|r| if r.chance(50) { r.within(0..=400) } else { 0 });
    for fault in &episode.faults {
        fault.begin(cluster).await;
        sim::pass(Duration::from_millis(apart)).await;
    }
    sim::pass(episode.lasts).await;
    let is_calm = cluster.checks.lock().terms.is_calm();
    if !is_calm && episode.faults.iter().all(tolerance::is_steady) && random::draw(|r| r.chance(30))
    {
        tolerance::check(cluster).await;
    }
    if let Some(then) = &episode.then {
        then.begin(cluster).await;
    }
    for fault in &episode.faults {
        fault.end(cluster).await;
        sim::pass(Duration::from_millis(apart)).await;
    }
}

/// Waits for a calm period, then runs the episode. If the episode must not depose the leader, the
/// calm period includes it. Otherwise the calm period ends first.
async fn calm(schedule: &mut Schedule, cluster: &Arc<Cluster>, episode: &Episode) {
    sim::pass(AFTERMATH).await;
    let (Some((leader, term)), Some(host)) = (liveness::whole(cluster), cluster.leader()) else {
        // The cluster has not recovered from the last fault. The episode adds to that fault.
        return go_through(cluster, episode).await;
    };
    cluster.checks.lock().terms.begin_calm(leader, term);
    trace::line(format_args!("CALM under leader {leader} of term {term}"));
    sim::pass(schedule.millis(200, 2000)).await;
    let hosts = cluster.hosts.len();
    let single = episode.faults.len() == 1 && episode.then.is_none();
    let harmless = single && episode.faults[0].is_harmless(host, hosts);
    if harmless {
        go_through(cluster, episode).await;
        sim::pass(AFTERMATH).await;
        cluster.checks.lock().terms.end_calm();
    } else {
        cluster.checks.lock().terms.end_calm();
        go_through(cluster, episode).await;
    }
}

/// Waits until the cluster is healthy. Returns whether it is.
async fn heal(cluster: &Cluster, longest: &mut Duration) -> bool {
    sim::pass(Duration::from_millis(20)).await;
    cluster.restart_ended();
    let began = clock::now();
    let whole = liveness::await_whole(cluster).await.is_some();
    *longest = (*longest).max(began.elapsed());
    whole
}

/// Checks the final state: every member can write and read, and all ledgers are equal and complete.
pub async fn settle(cluster: &Cluster) {
    // A write that began on a bad disk may fail after the fault is over, and only then end its
    // node.
    sim::pass(LAST_WRITE).await;
    liveness::await_whole(cluster).await;
    for host in cluster.members() {
        if clients::put_new(cluster, host, Durability::Local).await != Some(Durability::Quorum) {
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
        let found = cluster.checks.lock().records.judge(&name, count, &records);
        cluster.checks.lock().report(found);
        ledgers.push((name, records));
    }
    let mut checks = cluster.checks.lock();
    let found = checks.records.account(&ledgers);
    checks.report(found);
}
