//! Keeps this node's references.

mod checksum;
mod index;
mod store;

pub use self::store::{ReferenceError, ReferenceStore};
