//! Tests how the commands find their nodes and their ledger, and what they print.

#[cfg(target_os = "linux")]
mod advice;
mod bench;
#[cfg(target_os = "linux")]
pub mod commands;
#[cfg(target_os = "linux")]
mod current_ledger;
mod drills;
#[cfg(target_os = "linux")]
mod on_demand;
mod own_ledger;
mod test_runs;
mod transcripts;
