//! Compiles the C libraries that tests preload into a node. Every machine that builds RocksDB has
//! `cc`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Environment variables, with their values.
pub type Preload = Vec<(&'static str, PathBuf)>;

/// Compiles `tests/cluster/support/NAME.c`, and returns the variables that preload the library.
///
/// `LD_PRELOAD` cannot hold a path with a space, so the directory is in `LD_LIBRARY_PATH`.
pub fn compile_preload(name: &str) -> Preload {
    let source = format!("{}/tests/cluster/support/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let file_name = Path::new(name).with_extension("so");
    let library = dir.join(&file_name);
    // Another test process may be using the library, so replace it in one step.
    let new = library.with_extension(std::process::id().to_string());
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O2", "-Wall", "-o"]).arg(&new).args([&source, "-ldl"]);
    assert!(cc.status().unwrap().success(), "{source} does not compile");
    std::fs::rename(&new, &library).unwrap();
    let inherited = env::var_os("LD_LIBRARY_PATH");
    let dirs = [dir.to_owned()].into_iter().chain(inherited.iter().flat_map(env::split_paths));
    vec![("LD_LIBRARY_PATH", env::join_paths(dirs).unwrap().into()), ("LD_PRELOAD", file_name)]
}
