//! A node's settings and its directory. Precedence, from highest to lowest: flags, environment
//! variables, `cluster.yaml`, saved restrictions, defaults.
//!
//! [`settings`] declares each setting, and [`resolve::resolve`] makes a [`ServeConfig`] of them.
//! `layer` and `file` read the sources. [`stored::inspect`] reads a data directory, `start` decides
//! what a start does, and [`join`] chooses the addresses. [`saved`] is what a node keeps for its next
//! start, and [`datadir`] has its other files. [`ledger`] decides which ledger a command
//! uses, and [`claim`] how long it keeps a node running. [`original_list`] reads old data.

#![warn(missing_docs)]
#![allow(rustdoc::bare_urls, reason = "some doc comments are also help texts")]

pub mod claim;
pub mod datadir;
mod defaults;
mod error;
mod file;
mod heading;
pub mod join;
mod layer;
pub mod ledger;
pub mod nodes;
pub mod on_demand;
pub mod original_list;
mod package;
mod phase1;
mod refusal;
pub mod resolve;
pub mod saved;
mod serve_config;
pub mod settings;
mod start;
pub mod stored;
mod survey;
mod timings;
mod tls;
pub mod user_dirs;
mod values;
mod yaml;

pub use self::error::{ConfigError, Source};
pub use self::layer::Layer;
pub use self::nodes::{Contact, PeerConfig};
pub use self::package::Package;
pub use self::serve_config::{Lifetime, ServeConfig, Start};
pub use self::settings::{Settings, SnapshotConfig};
pub use self::survey::runner_of_this_machine;
pub use self::timings::{TimingPreset, Timings};
pub use self::values::SoloAfter;
