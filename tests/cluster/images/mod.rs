//! Tests hiding, marking and tracing on real nodes.

#[cfg(target_os = "linux")]
mod cores;
mod decoder_processes;
mod delivery;
mod image_files;
#[cfg(target_os = "linux")]
mod reference_copies;
pub mod references;
mod stego;
mod watermarks;
