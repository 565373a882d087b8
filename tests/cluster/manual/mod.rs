//! Runs the examples of the manual, and the old deployment guide's scenarios.

mod deployment_guide;
#[cfg(target_os = "linux")]
pub mod guide;
#[cfg(target_os = "linux")]
pub mod laptops;
#[cfg(target_os = "linux")]
mod operate;
