//! Fuzzes configuration files.

use stegcluster_config::Layer;
use stegcluster_config::resolve::{Layers, resolve};

/// Reads any text as `cluster.yaml`. It must be rejected with an error message, or give a
/// configuration that stays the same when it is printed and read again.
pub fn config(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let file = match Layer::from_yaml("cluster.yaml", text) {
        Ok(file) => file,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let resolved = match resolve(&Layers { file, ..Layers::default() }) {
        Ok(resolved) => resolved,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let printed = resolved.to_yaml();
    let again = Layer::from_yaml("printed.yaml", &printed)
        .and_then(|file| resolve(&Layers { file, ..Layers::default() }));
    let mut again = again.unwrap_or_else(|error| panic!("{error}:\n{printed}")).config;
    // This field holds settings as they were written, and the printed file also writes the
    // defaults. The other fields hold the resolved values, so those are still compared.
    again.restricting_settings.clone_from(&resolved.config.restricting_settings);
    assert_eq!(again, resolved.config, "{printed}");
}
