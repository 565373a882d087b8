//! What a node takes from its machine: time, threads, processes, sockets, credentials and the log.
//!
//! This crate knows neither Raft nor images. With the feature `simulation`, the module `sim`
//! replaces the clock, the threads, the network and the disk. Begin with [`rt`] and [`net`].

#![warn(missing_docs)]
#![allow(rustdoc::bare_urls, reason = "some doc comments are also help texts")]

pub mod auth;
pub mod clock;
pub mod draft;
pub mod executable;
pub mod local_node;
pub mod net;
pub mod observe;
pub mod process;
pub mod rt;
#[cfg(feature = "simulation")]
pub mod sim;
pub mod step;
pub mod text_file;

/// True if this build has a simulated network and disk. Such a binary must not serve.
pub const IS_SIMULATED: bool = cfg!(feature = "simulation");
