//! The part of the network code that reads a body.

#[path = "../../src/host/net/min_rate.rs"]
pub mod min_rate;
