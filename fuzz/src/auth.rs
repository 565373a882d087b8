//! Stubs for the `auth` types in configurations and messages. Certificates are not fuzzed, because
//! libraries parse them.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ident::NodeName;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
    pub client: Option<(PathBuf, PathBuf)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretText(String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatermarkKey(String);

pub type CertNames = Option<Arc<[NodeName]>>;

pub mod issue {
    pub const CA_CERT: &str = "ca.pem";
    pub const NODE_CERT: &str = "node.pem";
    pub const NODE_KEY: &str = "node.key";
}
