//! Copies of the types from `trust` that configurations and messages contain. Certificates are not
//! fuzzed, because libraries parse them.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ident::NodeName;

/// Like the product's type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
    pub client: Option<(PathBuf, PathBuf)>,
}

/// The secret as messages contain it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretText(String);

/// The key as the log contains it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkKey(String);

pub type Proven = Option<Arc<[NodeName]>>;

pub mod issue {
    pub const CA_CERT: &str = "ca.pem";
    pub const NODE_CERT: &str = "node.pem";
    pub const NODE_KEY: &str = "node.key";
}
