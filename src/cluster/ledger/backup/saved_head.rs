//! The head that `backup create` prints and `backup verify --head` takes.

use std::fmt;
use std::str::FromStr;

use stegcluster_api::record::KeyId;
use stegcluster_types::Digest;

/// The head of the hash chain, and the id of each watermark key: `HASH+KEY+KEY`. Keys are not
/// records, so the hash does not cover them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedHead {
    /// The head of the committed records.
    pub hash: Digest,
    /// Empty in a head from `status --json`, or from version 0.1.0.
    pub keys: Vec<KeyId>,
}

impl fmt::Display for SavedHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.hash)?;
        self.keys.iter().try_for_each(|key| write!(f, "+{key}"))
    }
}

impl FromStr for SavedHead {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split('+');
        let hash = parts.next().unwrap_or_default().parse::<Digest>();
        let keys: Result<Vec<_>, _> = parts.map(|key| KeyId::try_from(key.to_owned())).collect();
        Ok(Self {
            hash: hash.map_err(|error| error.to_string())?,
            keys: keys.map_err(|error| error.to_string())?,
        })
    }
}
