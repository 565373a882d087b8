//! Tests how a cluster forms, who is in it, and where its members are.

mod admin;
pub mod bootstrap;
#[cfg(target_os = "linux")]
mod dns;
mod members;
mod revoke;
mod single_node;
