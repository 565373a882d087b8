//! Tracks the source of each config value, so that errors can point to it.

use derive_more::Display;

/// Where a value comes from. Shown in errors and by `serve --print-config`.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum Source {
    /// A command-line flag, such as `--listen`.
    Flag(String),
    /// An environment variable.
    Variable(String),
    /// The configuration file and, if known, the line.
    #[display("{path}{}", line.map(|line| format!(" line {line}")).unwrap_or_default())]
    File { path: String, line: Option<usize> },
    /// A restriction that the node has kept from its last start.
    #[display("settings.json")]
    Saved,
    /// Derived from other settings, as described by the string.
    Derived(String),
    #[display("default")]
    Default,
}

/// A value and its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcedValue<T> {
    pub value: T,
    pub source: Source,
}

/// A result whose error defaults to [`ConfigError`].
pub type Result<T, E = ConfigError> = std::result::Result<T, E>;

/// An invalid configuration. Each message is one line, and the process exits with code 2.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{path}: {cause}; check the path given with --config or STEGCLUSTER_CONFIG")]
    Unreadable { path: String, cause: std::io::Error },
    #[error("{at}: this is not valid YAML: {cause}; check the indentation and the quotes there")]
    Syntax { at: Source, cause: String },
    #[error("{at}: unknown key `{key}`; known here: {known}")]
    UnknownKey { at: Source, key: String, known: String },
    #[error("{at}: {field}: {cause}")]
    Value { at: Source, field: String, cause: String },
    #[error("{at}: {cause}")]
    Nodes { at: Source, cause: String },
    #[error("{at}: node `{id}` is not among the configured nodes ({known}); select one with --id")]
    UnknownNode { at: Source, id: String, known: String },
    /// Without `--data-dir`, the settings select no node that this machine may start.
    #[error("{0}")]
    Refused(String),
    #[error("HOME is not set, so there is no default data directory; name one with --data-dir")]
    NoHome,
}

impl ConfigError {
    /// Returns the error for a data directory whose content keeps the node from starting.
    pub(super) fn in_data_dir(cause: String) -> Self {
        Self::Nodes { at: Source::Derived("data_dir".to_owned()), cause }
    }
}
