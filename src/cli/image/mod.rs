//! The commands that work on images. Each has its own module. `batch` runs a command on many files,
//! and `passphrase` gets a passphrase.

mod batch;
pub mod capacity;
pub mod embed;
pub mod extract;
pub mod failure;
pub mod mark;
pub mod passphrase;
pub mod reader;
pub mod trace;
