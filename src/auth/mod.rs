//! How nodes authenticate each other, and how clients authenticate nodes: by certificates, or by a
//! secret that all nodes of a cluster share. `access` has the clients' tokens and their roles. This
//! module opens no sockets: `net` runs the handshakes that are prepared here.
//!
//! Begin with [`PeerTrust`]. `certificates` reads the files, `tls` makes TLS configurations from
//! them and keeps these up to date, `verify` decides which certificates belong to nodes, `make`
//! issues certificates, `roots` is the client's side, `secret` has the shared secret, `mark_key`
//! the key of the invisible marks, and `words` explains failed handshakes.

pub mod access;
pub mod certificates;
pub mod issue;
pub mod roots;
pub mod secret;
pub mod tls;
pub mod tls_errors;
mod tokens;
mod verify;
mod watermark_key;

use std::path::PathBuf;
use std::sync::Arc;

pub use certificates::Facts;
pub use roots::Roots;
pub use secret::{ClusterSecret, Keyring, SecretText};
pub use tls::{Tls, TlsFiles};
pub use watermark_key::{MarkKey, MarkKeyError};

use crate::ident::NodeName;

/// How a node authenticates its peers. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub enum PeerTrust {
    /// Accepts every peer that reaches the Raft port. Only for tests and simulation.
    #[default]
    Open,
    /// By certificates of one CA. Connections are encrypted.
    Tls(Tls),
    /// By a secret that all nodes share. Connections are encrypted.
    Secret(Keyring),
}

/// The node names that a peer's certificate proved. `None` where peers prove no name: with a shared
/// secret, any member may use any name.
pub type Proven = Option<Arc<[NodeName]>>;

/// A certificate, key or secret file that cannot be read or used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("{}: {cause}", file.display())]
    Unreadable { file: PathBuf, cause: std::io::Error },
    #[error("{}: {cause}", file.display())]
    Unusable { file: PathBuf, cause: String },
}

impl TrustError {
    fn unusable(file: &std::path::Path, cause: impl Into<String>) -> Self {
        Self::Unusable { file: file.to_owned(), cause: cause.into() }
    }
}

/// Larger files are refused. A chain of certificates has a few thousand bytes.
const FILE_BYTES_MAX: u64 = 256 * 1024;

fn read(file: &std::path::Path) -> Result<zeroize::Zeroizing<Vec<u8>>, TrustError> {
    use std::io::Read as _;

    let unreadable = |cause| TrustError::Unreadable { file: file.to_owned(), cause };
    let opened = std::fs::File::open(file).map_err(unreadable)?;
    // Allocate the whole buffer at once: a buffer that grows leaves copies of a key in memory.
    let room = opened.metadata().map_or(0, |about| about.len()).min(FILE_BYTES_MAX) + 1;
    let mut bytes = zeroize::Zeroizing::new(Vec::with_capacity(usize::try_from(room).unwrap_or(0)));
    opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(TrustError::unusable(file, format!("larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Returns a warning if other users than the owner may read or write `file`.
fn too_open(file: &std::path::Path) -> Option<String> {
    use std::os::unix::fs::PermissionsExt as _;

    let mode = std::fs::metadata(file).ok()?.permissions().mode() & 0o777;
    (mode & 0o077 != 0).then(|| {
        let file = file.display();
        format!("{file} can be read by others (mode {mode:03o}): chmod 600 {file}")
    })
}
