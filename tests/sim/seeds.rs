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

use crate::run::{Options, Outcome, Stats, run};
use crate::schedule::Mix;

/// The default number of runs.
const RUNS: u64 = 2000;
/// Print the progress after this many runs.
const PRINTED: u64 = 250;
/// With this many runs, every kind of fault must occur.
const ENOUGH: u64 = 150;
/// Number of kinds of faults that `schedule` draws.
const KINDS: usize = 28;
/// Number of trace lines to show for a failed run.
const SHOWN: usize = 60;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text:?} is not a number")))
}

#[allow(clippy::disallowed_methods, reason = "real time, of the harness")]
fn real_time() -> std::time::Instant {
    std::time::Instant::now()
}

/// Describes a failed run.
pub fn report(seed: u64, outcome: &Outcome) -> String {
    let from = outcome.trace.len().saturating_sub(SHOWN);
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
    stats: Stats,
}

impl Totals {
    fn add(&mut self, stats: &Stats, took: Duration) {
        self.runs += 1;
        if self.runs.is_multiple_of(PRINTED) {
            println!("{} runs in {:.0} s", self.runs, took.as_secs_f64());
        }
        let total = &mut self.stats;
        total.acked += stats.acked;
        total.unknown += stats.unknown;
        total.solos += stats.solos;
        total.acked_alone += stats.acked_alone;
        total.drained += stats.drained;
        total.conflicts += stats.conflicts;
        total.refused_reads += stats.refused_reads;
        total.hermits += stats.hermits;
        total.reads += stats.reads;
        total.elections += stats.elections;
        total.losses += stats.losses;
        total.votes += stats.votes;
        total.calm_times += stats.calm_times;
        total.looked_for += stats.looked_for;
        total.snapshots += stats.snapshots;
        total.simulated += stats.simulated;
        total.healed_within = total.healed_within.max(stats.healed_within);
        for (kind, times) in &stats.faults {
            *total.faults.entry(kind.clone()).or_default() += times;
        }
    }

    fn print(&self, took: Duration) {
        let Self { runs, stats } = self;
        println!(
            "{runs} runs in {:.1} s ({:.0} a minute), {:.0} s simulated: {} records acknowledged by a \
             quorum, {} unknown, {} entries looked for on disks, {} snapshots, {} linearizable \
             reads, {} elections, {} votes, {} calm periods, {} tests of \"can lose\", \
             healed within {:.1} s, faults {:?}; nodes served alone {} times and acknowledged {} \
             records, {} drained, {} of them under another id; they refused {} linearizable reads, \
             and their Raft state was checked {} times",
            took.as_secs_f64(),
            *runs as f64 * 60.0 / took.as_secs_f64(),
            stats.simulated.as_secs_f64(),
            stats.acked,
            stats.unknown,
            stats.looked_for,
            stats.snapshots,
            stats.reads,
            stats.elections,
            stats.votes,
            stats.calm_times,
            stats.losses,
            stats.healed_within.as_secs_f64(),
            stats.faults,
            stats.solos,
            stats.acked_alone,
            stats.drained,
            stats.conflicts,
            stats.refused_reads,
            stats.hermits,
        );
    }
}

#[test]
fn every_property_holds_whatever_the_seed() {
    if let Some(seed) = number("STEGCLUSTER_SIM_SEED") {
        let outcome = run(seed, Options { mix: Mix::of(seed), bug: None });
        println!("{}", outcome.trace.join("\n"));
        println!("{:?}", outcome.stats);
        assert!(outcome.violations.is_empty(), "{}", report(seed, &outcome));
        return;
    }
    let minutes = number("STEGCLUSTER_SIM_MINUTES");
    let from = number("STEGCLUSTER_SIM_FROM").unwrap_or(1);
    let runs = match minutes {
        Some(_) => u64::MAX - from,
        None => number("STEGCLUSTER_SIM_RUNS").unwrap_or(RUNS),
    };
    let keep_going = std::env::var_os("STEGCLUSTER_SIM_KEEP_GOING").is_some();
    let began = real_time();
    let over = || minutes.is_some_and(|m| began.elapsed() > Duration::from_secs(60 * m));
    let next = AtomicU64::new(0);
    let failed = AtomicBool::new(false);
    let failures = Mutex::new(Vec::new());
    let totals = Mutex::new(Totals::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !failed.load(Ordering::Relaxed) && !over() {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= runs {
                        break;
                    }
                    let seed = from + number;
                    let outcome = run(seed, Options { mix: Mix::of(seed), bug: None });
                    totals.lock().unwrap().add(&outcome.stats, began.elapsed());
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
    totals.print(began.elapsed());
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.concat());
    // Checks prove nothing if they never had anything to check.
    let stats = totals.stats;
    assert!(stats.acked > 0 && stats.reads > 0 && stats.votes > 0 && stats.calm_times > 0);
    if totals.runs >= ENOUGH {
        assert!(
            stats.solos > 0 && stats.acked_alone > 0 && stats.drained > 0,
            "nobody served alone"
        );
        assert!(stats.conflicts > 0 && stats.refused_reads > 0 && stats.hermits > 0);
        assert!(stats.losses > 0, "\"can lose\" was never tested");
        assert_eq!(stats.faults.len(), KINDS, "not every kind of fault: {:?}", stats.faults);
    }
}
