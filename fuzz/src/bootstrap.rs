//! The messages that nodes send to form a cluster.

#[path = "../../src/consensus/bootstrap/message.rs"]
pub mod message;
