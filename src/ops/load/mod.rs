//! Load through the public API, for `bench` and the drill.
//!
//! [`run`] runs the clients, and hands over a [`Sample`] of each request. The drill checks the
//! samples. For `bench`, `meter` summarises them, and `monitor` watches the leader meanwhile.

mod generator;
pub mod histogram;
pub mod meter;
pub mod monitor;
pub mod report;
mod request;
pub mod series;
mod verdict;

pub use generator::{LoadError, LoadPlan, Pacing, SampleSink, client, run};
pub use meter::LoadMeter;
pub use monitor::LeaderMonitor;
pub use report::BenchReport;
pub use request::{LoadMode, Outcome, Sample, Secret, TestData};
pub use verdict::Verdict;
