//! Load testing through the public API: measures latency, throughput and availability gaps.
//!
//! See [`generator::run`]. `plan` has the settings, and `meter` counts the results.

pub mod generator;
pub mod histogram;
pub mod meter;
pub mod mix;
pub mod monitor;
mod plan;
pub mod report;
mod request;
pub mod series;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;

pub use meter::LoadMeter;
pub use mix::{LoadMode, RequestMix};
pub use monitor::LeaderMonitor;
pub use plan::{Corpus, LoadError, LoadPlan};
pub use report::BenchReport;

/// Returns a reproducible generator for test data. Each `stream` of a seed has its own sequence.
pub(super) fn seeded_rng(seed: u64, stream: u64) -> SmallRng {
    SmallRng::seed_from_u64(seed ^ stream.rotate_left(32))
}
