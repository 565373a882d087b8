//! The `stegcluster` binary. It only calls `run`; everything else is in the library.

use std::process::ExitCode;

/// jemalloc, with huge pages (configured in `.cargo/config.toml`). The kernel closes the
/// connections of a killed process only after it has freed each page of its memory. With fewer,
/// larger pages, the other nodes notice the failure sooner.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    stegcluster::run()
}
