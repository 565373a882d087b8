//! The `stegcluster` binary. It only calls `run`; everything else is in the library.

use std::process::ExitCode;

/// jemalloc, configured in `.cargo/config.toml`.
///
/// Buffers of at least 256 KiB (`oversize_threshold`) come from one arena of huge pages
/// (`huge_arena_pac_thp`, which needs `metadata_thp`). The kernel frees those much faster, and a
/// killed leader closes its connections only after that. With `background_thread`, a freed buffer
/// stays for some seconds, and the next job reuses it. Otherwise each free would split huge pages.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    stegcluster::run()
}
