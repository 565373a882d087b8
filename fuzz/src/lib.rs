//! The code of the fuzz targets. The product's source files are included as modules, not as a
//! dependency, so that the targets can call private functions.

// Each target uses only a part of the codec, and the tests of the codec are not compiled here.
#![allow(dead_code, unused_imports)]

#[path = "../../src/clock.rs"]
pub mod clock;
#[path = "../../src/config/mod.rs"]
pub mod config;
#[path = "../../src/ident.rs"]
pub mod ident;
#[path = "../../src/imaging/mod.rs"]
pub mod imaging;
#[path = "../../src/limits.rs"]
pub mod limits;
#[path = "../../src/record/mod.rs"]
pub mod record;
#[path = "../../src/stego/mod.rs"]
pub mod stego;
#[path = "../../src/consensus/view.rs"]
pub mod view;

pub mod api;
pub mod auth;
pub mod bootstrap;
pub mod form;
pub mod http;
pub mod ledger;
pub mod net;
pub mod observe;
pub mod payload;
pub mod peer;
pub mod raft;
pub mod service;
pub mod targets;

pub mod yaml;

/// The included files refer to other modules by these paths.
pub mod consensus {
    pub use crate::{bootstrap, ledger, peer, raft, view};
}
pub mod host {
    pub use crate::net;
}
