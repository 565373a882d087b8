//! A node: the client operations, their HTTP API, and the database. Begin with [`node::serve`].
//!
//! This is the only crate in which images and the cluster meet, and the only one that links
//! RocksDB.

#![warn(missing_docs)]

mod http;
pub mod node;
mod references;
pub mod rocks;
mod scheduler;
mod service;

pub use self::http::dashboard::{READER_NAME, reader_page};
pub use self::http::error::NoReader;
#[doc(hidden)]
pub use self::http::fuzzing;
pub use self::references::{ReferenceFile, Unusable};
