//! The `stegcluster` binary. It only calls `run`; everything else is in the library.

use std::process::ExitCode;

/// jemalloc, configured in `.cargo/config.toml`. A node uses no huge pages: see
/// `process::disable_huge_pages`.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    stegcluster::run()
}
