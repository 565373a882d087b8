//! The commands in the Raft log.

#[path = "../../src/consensus/ledger/command.rs"]
pub mod command;

pub use command::{Command, Outcome};
