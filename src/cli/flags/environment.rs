//! The environment variables from which the settings of a node come.

use std::ffi::OsString;

/// Returns the environment variables, converted lossily so that errors can show invalid UTF-8.
pub fn variables() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}
