//! stegcluster: a Raft-replicated service for image watermarking and steganography.
//!
//! A module imports only from modules above it in this list. Modules of the first group may also
//! import each other. `docs/ARCHITECTURE.md` has a diagram.
//! This library exists for the binary, the tests and the benches; it is not a published API.

#![allow(rustdoc::private_intra_doc_links, reason = "the docs are built with private items")]
#![allow(rustdoc::bare_urls, reason = "some doc comments are also help texts")]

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

// Building blocks that do not depend on the cluster.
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

// The client operations (`service`), their HTTP API (`http`), and the wiring (`node`).
mod service;

mod http;

pub mod node;

pub mod cli;
