//! The errors of a configuration, and the source of a value, to which they point.

use derive_more::Display;

/// Where a value comes from. Shown in errors and by `serve --print-config`.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum Source {
    /// A command-line flag, such as `--listen`.
    Flag(String),
    /// An environment variable.
    Variable(String),
    /// The configuration file.
    #[display("{path}{}", line.map(|line| format!(" line {line}")).unwrap_or_default())]
    File {
        /// The file's path, as messages show it.
        path: String,
        /// Counts from 1. `None` if unknown.
        line: Option<usize>,
    },
    /// A restriction that the node has kept from its last start.
    #[display("settings.json")]
    Saved,
    /// Nobody has set the value.
    #[display("default")]
    Default,
}

/// A value that does not fit the other settings or this machine. `Layer::locate` adds its source.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Mismatch {
    /// The settings that are involved, the likeliest cause first.
    pub keys: Vec<&'static str>,
    pub cause: String,
}

impl Mismatch {
    pub fn new(keys: &[&'static str], cause: impl Into<String>) -> Self {
        Self { keys: keys.to_vec(), cause: cause.into() }
    }

    /// Fails unless `condition` holds.
    pub fn require(
        condition: bool,
        cause: impl Into<String>,
        keys: &[&'static str],
    ) -> Result<(), Self> {
        if condition { Ok(()) } else { Err(Self::new(keys, cause)) }
    }
}

/// A result whose error defaults to [`ConfigError`].
pub type Result<T, E = ConfigError> = std::result::Result<T, E>;

/// An invalid configuration. Each message is one line, and the process exits with code 2.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ConfigError {
    #[error("{path}: {cause}; check the path given with --config or STEGCLUSTER_CONFIG")]
    Unreadable { path: String, cause: std::io::Error },
    /// A source has no keys and values, or has an unknown key.
    #[error("{at}: {cause}")]
    Syntax { at: Source, cause: String },
    #[error("{at}: {key}: {cause}")]
    Value { at: Source, key: String, cause: String },
    /// The content of the data directory keeps the node from starting.
    #[error("data_dir: {0}")]
    DataDir(String),
    /// The settings select no node that may start.
    #[error("{0}")]
    Refused(String),
    #[error("HOME is not set, so there is no default data directory; name one with --data-dir")]
    NoHome,
}
