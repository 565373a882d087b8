//! Puts load on a cluster and measures what clients see: latencies, the longest gap without a
//! success, a timeline. This module uses only the public API of the nodes.
//!
//! Begin with [`generator::run`]. `plan` has the settings, and `meter` counts the results.

pub mod generator;
pub mod histogram;
pub mod meter;
pub mod mix;
pub mod monitor;
mod plan;
pub mod random;
pub mod report;
mod request;
pub mod timeline;

pub use meter::Meter;
pub use mix::{Mix, Mode};
pub use monitor::Monitor;
pub use plan::{LoadError, LoadPlan, Material, fresh_prefix};
pub use report::BenchReport;
