//! Authentication of peers, servers and clients. This module opens no sockets: `net` runs the
//! handshakes. Begin with [`PeerAuth`].
//!
//! - `access`, `tokens`: bearer tokens and roles.
//! - `tls`, `roots`: HTTPS, on the side of the node and of the commands.
//! - `secret`: the shared cluster secret and its Noise handshake.
//! - `invitation`: the key with which a new node gets the secret, once.
//! - `keyring`: the secrets that a node accepts, and their replacement.

pub mod access;
mod invitation;
mod keyring;
mod roots;
pub mod secret;
pub mod tls;
mod tokens;

use std::path::PathBuf;

pub use invitation::{Invitation, InvitationId, InvitationTerms};
pub use keyring::{HandshakeKey, KeyKind, Keyring};
pub use roots::RootCerts;
pub use secret::{ClusterSecret, SecretFile, SecretText};
pub use tls::{Tls, TlsFiles};

/// How a node authenticates its peers. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub enum PeerAuth {
    /// Accepts every peer that reaches the Raft port. Only for tests and simulation.
    #[default]
    Open,
    /// Noise, keyed by a secret that all nodes share.
    Secret(Keyring),
}

/// A certificate, key or secret file that cannot be read or used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum CredentialError {
    #[error("{}: {cause}", file.display())]
    Unreadable { file: PathBuf, cause: std::io::Error },
    #[error("{}: {cause}", file.display())]
    Unusable { file: PathBuf, cause: String },
}

impl CredentialError {
    fn unusable(file: &std::path::Path, cause: impl Into<String>) -> Self {
        Self::Unusable { file: file.to_owned(), cause: cause.into() }
    }
}

/// Larger files are rejected. A chain of certificates has a few thousand bytes.
const FILE_BYTES_MAX: u64 = 256 * 1024;

fn read(file: &std::path::Path) -> Result<zeroize::Zeroizing<Vec<u8>>, CredentialError> {
    use std::io::Read as _;

    let unreadable = |cause| CredentialError::Unreadable { file: file.to_owned(), cause };
    let opened = std::fs::File::open(file).map_err(unreadable)?;
    // Preallocate: reallocation would leave copies of a key in memory.
    let capacity = opened.metadata().map_or(0, |meta| meta.len()).min(FILE_BYTES_MAX) + 1;
    let mut bytes =
        zeroize::Zeroizing::new(Vec::with_capacity(usize::try_from(capacity).unwrap_or(0)));
    opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(CredentialError::unusable(file, format!("larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Unix permission bits that let the group write a file, or give other users any access. The group
/// may read, because Kubernetes gives a secret to a pod through the pod's group.
const UNSAFE_MODE_BITS: u32 = 0o027;

/// Returns a warning if `file` has [`UNSAFE_MODE_BITS`].
fn permission_warning(file: &std::path::Path) -> Option<String> {
    use std::os::unix::fs::PermissionsExt as _;

    let mode = std::fs::metadata(file).ok()?.permissions().mode() & 0o777;
    (mode & UNSAFE_MODE_BITS != 0).then(|| {
        let file = file.display();
        format!(
            "{file} can be read by others (mode {mode:03o}): chmod 600 {file}, or mount it with \
             mode 0400"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn only_the_owner_may_write_a_secret_and_only_its_group_may_read_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (mode, is_safe) in [(0o600, true), (0o440, true), (0o660, false), (0o604, false)] {
            file.as_file().set_permissions(std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(super::permission_warning(file.path()).is_none(), is_safe, "{mode:o}");
        }
    }
}
