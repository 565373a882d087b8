//! Identifiers of nodes, clusters, terms and records.
//!
//! Each has its own newtype, so that a term cannot be passed as a node id.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use stegcluster_types::display_as_json;
use utoipa::ToSchema;
use uuid::Uuid;

/// Version of the format in which nodes write messages, data directories and log entries. Increase
/// it when an older release could misread something new.
pub const FORMAT: u32 = 5;
/// The oldest format of the records and backups that this release can read.
pub const FORMAT_OLDEST: u32 = 3;

/// The error for a text that is not a valid [`NodeName`] or [`RecordId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum IdentError {
    #[error(
        "the name {0:?} must be 1 to {NAME_LENGTH_MAX} characters of a-z, A-Z, 0-9, '-', '_' or '.'"
    )]
    Name(String),
    #[error(
        "record id must be 1 to {max} visible ASCII characters, without quotes, slashes or spaces",
        max = RecordId::LENGTH_MAX
    )]
    RecordId,
}

/// Formats a count with its noun, such as `1 record` or `2 records`. The plural must be regular,
/// like `keys` or `copies`.
pub fn counted(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    if count == "1" {
        return format!("1 {noun}");
    }
    match noun.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{count} {stem}ies"),
        _ => format!("{count} {noun}s"),
    }
}

/// Longest name of a node or a token, in characters.
const NAME_LENGTH_MAX: usize = 64;

/// Implements the conversions of a newtype around a `String` that `FromStr` validates.
macro_rules! string_newtype {
    ($name:ident) => {
        impl $name {
            /// Returns the validated text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = <Self as FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

/// Defines a type for names that an operator chooses.
macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        #[derive(ToSchema)]
        #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")]
        pub struct $name(String);

        string_newtype!($name);

        impl FromStr for $name {
            type Err = IdentError;

            fn from_str(text: &str) -> Result<Self, IdentError> {
                let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
                let starts_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
                if starts_well && text.len() <= NAME_LENGTH_MAX && text.chars().all(allowed) {
                    Ok(Self(text.to_owned()))
                } else {
                    Err(IdentError::Name(text.chars().take(80).collect()))
                }
            }
        }
    };
}

name_type! {
    /// The name a user gives a node, such as `n1`. Unique within a cluster.
    NodeName
}

/// A placeholder, for types that need a default. openraft requires one for a member.
impl Default for NodeName {
    fn default() -> Self {
        Self("unknown".to_owned())
    }
}

name_type! {
    /// The name of an access token, chosen by the operator. Each record shows which token was used.
    TokenName
}

/// The Raft id of a voter or learner. The ledger assigns ids and never reuses them.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RaftId(pub u64);

display_as_json!(RaftId);

/// Raft's logical clock. Each term has at most one leader.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Term(pub u64);

display_as_json!(Term);

/// The term and index of a log's last entry. Ordered as Raft compares logs: by term, then by index
/// (Raft dissertation, section 3.6.1).
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
pub struct LogPosition {
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The entry's place in the log.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}

/// Identifies a cluster. Generated at bootstrap, and sent with every peer message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterUuid(pub Uuid);

display_as_json!(ClusterUuid);

impl FromStr for ClusterUuid {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, uuid::Error> {
        text.parse().map(Self)
    }
}

/// Identifies a data directory. Generated once when the directory is created, so a node with a
/// wiped disk is a new instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InstanceUuid(pub Uuid);

display_as_json!(InstanceUuid);

/// A ledger entry's key: a UUIDv7, or the client's `Idempotency-Key`. It is visible ASCII without
/// quotes, slashes or spaces.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(min_length = 1, max_length = 128)]
pub struct RecordId(String);

impl RecordId {
    /// A short id is this many characters from the end, where a UUID has 48 random bits. The start
    /// of a version 7 UUID is a time, which many records share.
    pub const SHORT_LENGTH: usize = 12;

    /// Returns true if `text` is the short form of this id, with or without a leading ellipsis.
    pub fn has_short_id(&self, text: &str) -> bool {
        let end = text.trim_start_matches('…');
        end.len() == Self::SHORT_LENGTH && self.as_str().ends_with(end)
    }

    /// Longest id, in bytes.
    pub const LENGTH_MAX: usize = 128;
}

string_newtype!(RecordId);

impl From<Uuid> for RecordId {
    fn from(uuid: Uuid) -> Self {
        Self(uuid.to_string())
    }
}

impl FromStr for RecordId {
    type Err = IdentError;

    fn from_str(text: &str) -> Result<Self, IdentError> {
        let allowed = |b: u8| b.is_ascii_graphic() && !matches!(b, b'"' | b'/' | b'\\');
        if (1..=Self::LENGTH_MAX).contains(&text.len()) && text.bytes().all(allowed) {
            Ok(Self(text.to_owned()))
        } else {
            Err(IdentError::RecordId)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_checked() {
        for good in ["n1", "N-2", "rack1.host_3"] {
            assert_eq!(good.parse::<NodeName>().unwrap().as_str(), good);
        }
        for bad in ["", "-n1", "n 1", "n/1", "é", &"x".repeat(65)] {
            assert!(bad.parse::<NodeName>().is_err(), "{bad:?} was accepted");
        }
    }

    #[test]
    fn record_ids_are_checked() {
        assert!("0190-abc:x".parse::<RecordId>().is_ok());
        for bad in ["", "a b", "a/b", "a\"b", "a\nb", &"x".repeat(129)] {
            assert!(bad.parse::<RecordId>().is_err(), "{bad:?} was accepted");
        }
    }

    #[test]
    fn a_later_term_beats_a_longer_log() {
        let older = LogPosition { term: 1, index: 9 };
        let newer = LogPosition { term: 2, index: 1 };
        assert!(newer > older);
    }
}
