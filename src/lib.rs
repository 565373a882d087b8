//! stegcluster: traces leaked pictures, hides files in pictures, and survives lost machines.
//!
//! A module imports only from modules above it in this list. Modules of the first group may also
//! import each other. `docs/ARCHITECTURE.md` has a diagram.
//! This library exists for the binary, the tests and the benches; it is not a published API.

// Plain types, no I/O.
pub mod api;
pub mod clock;
pub mod ident;
pub mod limits;
pub mod observe;
pub mod record;
#[cfg(sim)]
#[path = "../tests/sim/machine/mod.rs"]
pub mod sim;

// Independent building blocks that know nothing of clusters.
pub mod auth;
pub mod imaging;
pub mod pool;

pub mod config;
pub mod host;
pub mod steganalysis;
pub mod stego;
pub mod watermark;

pub mod consensus;
pub mod tools;

// The use cases (`service`), their HTTP interface (`http`), and the node that connects all modules
// (`node`).
pub mod service;

pub mod http;

pub mod node;

pub mod cli;
