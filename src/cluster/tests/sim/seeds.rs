//! Runs many simulations, each with its own seed, on all cores.
//!
//! | variable | meaning |
//! |---|---|
//! | `STEGCLUSTER_SIM_SEED` | run this seed only, and print its trace |
//! | `STEGCLUSTER_SIM_RUNS` | number of runs; the default is suitable before a commit |
//! | `STEGCLUSTER_SIM_FROM` | the first seed |
//! | `STEGCLUSTER_SIM_KEEP_GOING` | do not stop at the first failure |
//! | `STEGCLUSTER_SIM_MINUTES` | keep running new seeds for this many minutes |

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::run::{RunOptions, RunResult, RunStats, run};
use crate::schedule::FaultMix;

/// The default number of runs.
const RUNS: u64 = 2000;
/// Print the progress after this many runs.
const PROGRESS_INTERVAL: u64 = 250;
/// With this many runs, every kind of fault must occur.
const COVERAGE_RUNS: u64 = 150;
/// Number of `Fault` variants that `schedule` generates.
const FAULT_KINDS: usize = 34;
/// Number of trace lines to show for a failed run.
const TRACE_TAIL_LINES: usize = 60;

fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text:?} is not a number")))
}

#[allow(clippy::disallowed_methods, reason = "the harness measures real time")]
fn real_time() -> std::time::Instant {
    std::time::Instant::now()
}

/// Describes a failed run.
pub fn report(seed: u64, outcome: &RunResult) -> String {
    let from = outcome.trace.len().saturating_sub(TRACE_TAIL_LINES);
    let lines = outcome.trace[from..].join("\n");
    format!(
        "\nseed {seed} failed:\n  {}\nthe end of its trace:\n{lines}\n",
        outcome.violations.join("\n  ")
    )
}

/// Totals of many runs.
#[derive(Default)]
struct Totals {
    runs: u64,
    stats: RunStats,
}

impl Totals {
    fn add(&mut self, stats: &RunStats, elapsed: Duration) {
        self.runs += 1;
        if self.runs.is_multiple_of(PROGRESS_INTERVAL) {
            println!("{} runs in {:.0} s", self.runs, elapsed.as_secs_f64());
        }
        let total = &mut self.stats;
        total.acked += stats.acked;
        total.unknown += stats.unknown;
        total.solos += stats.solos;
        total.rejected_writes += stats.rejected_writes;
        total.conflicts += stats.conflicts;
        total.rejected_reads += stats.rejected_reads;
        total.solo_checks += stats.solo_checks;
        total.reads += stats.reads;
        total.elections += stats.elections;
        total.losses += stats.losses;
        total.votes += stats.votes;
        total.moved_votes += stats.moved_votes;
        total.stable_periods += stats.stable_periods;
        total.durability_checks += stats.durability_checks;
        total.snapshots += stats.snapshots;
        total.simulated += stats.simulated;
        total.recovery_max = total.recovery_max.max(stats.recovery_max);
        for (kind, times) in &stats.faults {
            *total.faults.entry(kind.clone()).or_default() += times;
        }
    }

    fn print(&self, elapsed: Duration) {
        let Self { runs, stats } = self;
        println!(
            "{runs} runs in {:.1} s ({:.0} per minute), {:.0} s simulated: {} records acknowledged \
             by a quorum, {} unknown, {} id conflicts, \
             {} durability checks, {} snapshots, {} linearizable reads, \
             {} elections, {} votes, {} partitions that moved a vote, \
             {} stable periods, {} \"can lose\" checks, recovered within \
             {:.1} s, faults {:?}; solo mode: {} activations, {} writes rejected, \
             {} linearizable reads rejected, {} Raft state checks",
            elapsed.as_secs_f64(),
            *runs as f64 * 60.0 / elapsed.as_secs_f64(),
            stats.simulated.as_secs_f64(),
            stats.acked,
            stats.unknown,
            stats.conflicts,
            stats.durability_checks,
            stats.snapshots,
            stats.reads,
            stats.elections,
            stats.votes,
            stats.moved_votes,
            stats.stable_periods,
            stats.losses,
            stats.recovery_max.as_secs_f64(),
            stats.faults,
            stats.solos,
            stats.rejected_writes,
            stats.rejected_reads,
            stats.solo_checks,
        );
    }
}

#[test]
fn every_property_holds_for_all_seeds() {
    if let Some(seed) = env_number("STEGCLUSTER_SIM_SEED") {
        let outcome = run(seed, RunOptions { mix: FaultMix::from_seed(seed), bug: None });
        println!("{}", outcome.trace.join("\n"));
        println!("{:?}", outcome.stats);
        assert!(outcome.violations.is_empty(), "{}", report(seed, &outcome));
        return;
    }
    let minutes = env_number("STEGCLUSTER_SIM_MINUTES");
    let from = env_number("STEGCLUSTER_SIM_FROM").unwrap_or(1);
    let runs = match minutes {
        Some(_) => u64::MAX - from,
        None => env_number("STEGCLUSTER_SIM_RUNS").unwrap_or(RUNS),
    };
    let keep_going = std::env::var_os("STEGCLUSTER_SIM_KEEP_GOING").is_some();
    let started = real_time();
    let is_expired = || minutes.is_some_and(|m| started.elapsed() > Duration::from_secs(60 * m));
    let next = AtomicU64::new(0);
    let failed = AtomicBool::new(false);
    let failures = Mutex::new(Vec::new());
    let totals = Mutex::new(Totals::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !failed.load(Ordering::Relaxed) && !is_expired() {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= runs {
                        break;
                    }
                    let seed = from + number;
                    let outcome =
                        run(seed, RunOptions { mix: FaultMix::from_seed(seed), bug: None });
                    totals.lock().unwrap().add(&outcome.stats, started.elapsed());
                    if !outcome.violations.is_empty() {
                        failed.store(!keep_going, Ordering::Relaxed);
                        println!("seed {seed}: {}", outcome.violations[0]);
                        let replay = format!("replay it: STEGCLUSTER_SIM_SEED={seed} make sim\n");
                        failures.lock().unwrap().push(report(seed, &outcome) + &replay);
                    }
                }
            });
        }
    });
    let totals = totals.into_inner().unwrap();
    totals.print(started.elapsed());
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.concat());
    // Verify that the checkers were exercised.
    let stats = totals.stats;
    assert!(stats.acked > 0 && stats.reads > 0 && stats.votes > 0 && stats.stable_periods > 0);
    if totals.runs >= COVERAGE_RUNS {
        assert!(stats.solos > 0 && stats.rejected_writes > 0, "solo mode was never exercised");
        assert!(stats.conflicts > 0 && stats.rejected_reads > 0 && stats.solo_checks > 0);
        assert!(stats.losses > 0, "\"can lose\" was never tested");
        assert!(stats.moved_votes > 0, "no vote moved during a partition");
        assert_eq!(stats.faults.len(), FAULT_KINDS, "not every kind of fault: {:?}", stats.faults);
    }
}
