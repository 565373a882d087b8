//! Compiles the C libraries that tests preload into a node.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles `tests/cluster/NAME.c`, and returns the library's path.
///
/// # Errors
/// `cc` cannot be started.
pub fn compile_preload(name: &str) -> io::Result<PathBuf> {
    let source = format!("{}/tests/cluster/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name).with_extension("so");
    // Another test process may be using the library, so replace it in one step.
    let new = library.with_extension(std::process::id().to_string());
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O2", "-Wall", "-o"]).arg(&new).args([&source, "-ldl"]);
    assert!(cc.status()?.success(), "{source} does not compile");
    std::fs::rename(&new, &library).unwrap();
    Ok(library)
}
