//! The commands that work on images. Each has its own module. `backend` embeds in the
//! cluster or offline, and `batch` runs a command on many files. `passphrase` gets a passphrase,
//! if necessary with a `prompt`. `directory` packs a directory that is the secret.

pub mod analyze;
mod backend;
mod batch;
pub mod capacity;
mod directory;
mod dispatch;
pub mod embed;
pub mod extract;
pub mod failure;
mod manifest;
pub mod mark;
mod names;
pub mod passphrase;
mod prompt;
pub mod reader;
pub mod trace;
