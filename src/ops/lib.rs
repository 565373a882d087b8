//! Building blocks of the CLI: an HTTP client, local clusters, load tests, fault drills and charts.

pub mod client;
pub mod drill;
pub mod fleet;
pub mod load;
pub mod plot;
pub mod units;
