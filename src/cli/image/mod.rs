//! The commands that work on images. Each has its own module. `backend` runs steganography in the
//! cluster or offline, and `batch` runs a command on many files.

pub mod analyze;
mod backend;
mod batch;
pub mod capacity;
pub mod embed;
pub mod extract;
pub mod mark;
pub mod trace;
