//! The commands that read, back up and restore the ledger. Each has its own module. `forget` is a
//! subcommand of `records`.

pub mod backup;
mod forget;
pub mod init;
pub mod keys;
pub mod records;
pub mod use_ledger;
