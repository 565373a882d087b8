//! Tests who may do what, and what a hostile client achieves.

pub mod admin_origin;
mod admin_token;
#[cfg(target_os = "linux")]
mod every_command;
#[cfg(target_os = "linux")]
mod floods;
pub mod hostile;
pub mod https;
pub mod peer_auth;
#[cfg(target_os = "linux")]
mod proxy;
mod secrets;
#[cfg(target_os = "linux")]
mod slow_files;
mod tokens;
