//! Access control of the client port: tokens and their roles.
//!
//! `http::guard` decides which request needs which role. Only SHA-256 digests of tokens are kept,
//! and tokens are never printed. Begin with [`Access`]. `tokens` parses the operator's file.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

pub use super::tokens::{Holder, Role, TokensError, is_token};

use super::tokens::Tokens;
use crate::limits::TOKENS_FILE_BYTES_MAX;
use crate::observe::warnings::Warnings;

/// The file in the data folder with the node's own admin token. If there is no tokens file, web
/// pages and other machines need this token for admin requests.
pub const OWN_FILE: &str = "admin.token";
/// 256 bits cannot be guessed.
const TOKEN_BYTES: usize = 32;

/// The operator's tokens file or the node's own token cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("tokens {}: {cause}", path.display())]
    Tokens { path: PathBuf, cause: TokensError },
    #[error("cannot read or make {}: {cause}", path.display())]
    Own { path: PathBuf, cause: io::Error },
}

/// A tokens file should have none of these mode bits: write access for the group, any access for
/// others.
const OTHERS_MODE: u32 = 0o027;

#[derive(Debug)]
struct File {
    path: PathBuf,
    tokens: RwLock<Tokens>,
}

/// Looks up what a token allows. Clones share their tokens.
#[derive(Debug, Clone)]
pub struct Access {
    /// The operator's tokens file, if one is configured.
    file: Option<Arc<File>>,
    /// Digest of the node's own token for admin requests. The token itself is in the file
    /// `own_path`.
    own: [u8; 32],
    own_path: PathBuf,
    warnings: Warnings,
}

/// Key of the tokens file in [`Warnings`].
const SUBJECT: &str = "tokens";

impl Access {
    /// Reads the operator's tokens from `file`, if given, and the node's own token from `data_dir`.
    /// Creates the node's own token if there is none. Blocks on the disk.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub fn open(
        file: Option<&Path>,
        data_dir: &Path,
        warnings: Warnings,
    ) -> Result<Self, AccessError> {
        let file = file.map(|path| {
            let tokens =
                read(path).map_err(|cause| AccessError::Tokens { path: path.into(), cause })?;
            warn_of_mode(path, &warnings);
            Ok(Arc::new(File { path: path.to_owned(), tokens: RwLock::new(tokens) }))
        });
        let own_path = data_dir.join(OWN_FILE);
        let own = own_token(data_dir)
            .map_err(|cause| AccessError::Own { path: own_path.clone(), cause })?;
        let file = file.transpose()?;
        Ok(Self { file, own, own_path, warnings })
    }

    /// Returns whether every request needs a token from the operator's file.
    pub fn asks_for_tokens(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the file with the node's own token for admin requests. That token is valid only if
    /// the operator configured no tokens file.
    pub fn own_path(&self) -> &Path {
        &self.own_path
    }

    /// Returns the role and name of `token`, or `None` if it is not valid. The time this takes does
    /// not depend on the token.
    pub fn holder_of(&self, token: &str) -> Option<Holder> {
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        match &self.file {
            Some(file) => {
                let tokens = file.tokens.read().unwrap_or_else(PoisonError::into_inner);
                tokens.holder_of(&digest).cloned()
            }
            None => bool::from(digest.ct_eq(&self.own))
                .then_some(Holder { role: Role::Admin, name: None }),
        }
    }

    /// Reads the operator's file again if it has changed. If the new file cannot be used, the old
    /// tokens stay valid and a warning is set. Blocks on the disk.
    pub fn look(&self) {
        let Some(file) = &self.file else { return };
        let path = file.path.display();
        match read(&file.path) {
            Ok(tokens) => {
                warn_of_mode(&file.path, &self.warnings);
                let mut current = file.tokens.write().unwrap_or_else(PoisonError::into_inner);
                if *current != tokens {
                    tracing::info!("read the changed tokens in {path}");
                    *current = tokens;
                }
            }
            Err(cause) => {
                let sentence = format!("tokens {path}: {cause}; the previous tokens stay valid");
                self.warnings.set(SUBJECT, sentence);
            }
        }
    }
}

fn read(path: &Path) -> Result<Tokens, TokensError> {
    if fs::metadata(path)?.len() > TOKENS_FILE_BYTES_MAX {
        return Err(TokensError::TooLarge);
    }
    Zeroizing::new(fs::read_to_string(path)?).parse()
}

fn warn_of_mode(path: &Path, warnings: &Warnings) {
    if fs::metadata(path).is_ok_and(|found| found.mode() & OTHERS_MODE != 0) {
        let path = path.display();
        let sentence = format!("tokens {path}: other users may read or write it; chmod 600 {path}");
        warnings.set(SUBJECT, sentence);
    } else {
        warnings.clear(SUBJECT);
    }
}

/// Returns the digest of the token in `folder`. Creates a new token if there is no file, or no
/// valid token in it.
fn own_token(folder: &Path) -> io::Result<[u8; 32]> {
    let path = folder.join(OWN_FILE);
    let found = match fs::read(&path) {
        Ok(bytes) => Zeroizing::new(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Zeroizing::default(),
        Err(error) => return Err(error),
    };
    let found = found.trim_ascii();
    if BASE64_URL_SAFE_NO_PAD.decode(found).is_ok_and(|bytes| bytes.len() == TOKEN_BYTES) {
        return Ok(Sha256::digest(found).into());
    }
    let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
    getrandom::fill(bytes.as_mut_slice()).map_err(|error| io::Error::other(error.to_string()))?;
    let token = Zeroizing::new(BASE64_URL_SAFE_NO_PAD.encode(bytes.as_slice()));
    // Write to a temporary file first, so that a crash cannot leave half a token.
    let temporary = folder.join(format!("{OWN_FILE}.tmp"));
    let _ = fs::remove_file(&temporary);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    writeln!(file, "{}", token.as_str())?;
    file.sync_all()?;
    fs::rename(&temporary, &path)?;
    Ok(Sha256::digest(token.as_bytes()).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const READER: &str = "reader-token-0123456789";
    const ADMIN: &str = "admin-token-0123456789ab";

    fn role_of(access: &Access, token: &str) -> Option<Role> {
        access.holder_of(token).map(|holder| holder.role)
    }

    fn write(path: &Path, text: &str, mode: u32) {
        std::fs::write(path, text).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn without_a_file_only_the_nodes_own_token_counts_and_it_stays() {
        let folder = tempfile::tempdir().unwrap();
        let access = Access::open(None, folder.path(), Warnings::default()).unwrap();
        assert!(!access.asks_for_tokens());
        let token = std::fs::read_to_string(access.own_path()).unwrap();
        // 32 bytes in base64url without padding, and a line end.
        assert_eq!((token.len(), token.trim().len()), (44, 43));
        let mode = std::fs::metadata(access.own_path()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(role_of(&access, token.trim()), Some(Role::Admin));
        for other in ["", "x", &token.trim()[1..]] {
            assert_eq!(role_of(&access, other), None, "{other}");
        }
        let again = Access::open(None, folder.path(), Warnings::default()).unwrap();
        assert_eq!(role_of(&again, token.trim()), Some(Role::Admin));
        assert!(!format!("{access:?}").contains(token.trim()));
    }

    #[test]
    fn the_file_is_read_again_when_it_changes_and_kept_when_it_breaks() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        write(&path, &format!("read r {READER}\n"), 0o600);
        let warnings = Warnings::default();
        let access = Access::open(Some(&path), folder.path(), warnings.clone()).unwrap();
        assert!(access.asks_for_tokens());
        assert_eq!(role_of(&access, READER), Some(Role::Read));
        let own = std::fs::read_to_string(access.own_path()).unwrap();
        assert_eq!(role_of(&access, own.trim()), None, "only the operator's tokens count");

        write(&path, &format!("embed r {READER}\nadmin a {ADMIN}\n"), 0o644);
        access.look();
        assert_eq!(role_of(&access, READER), Some(Role::Embed));
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));
        assert!(warnings.list()[0].contains("chmod 600"), "{:?}", warnings.list());

        write(&path, "admin a short\n", 0o600);
        access.look();
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));
        assert!(warnings.list()[0].contains("line 1"), "{:?}", warnings.list());
        std::fs::remove_file(&path).unwrap();
        access.look();
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));

        write(&path, &format!("admin a {ADMIN}\n"), 0o600);
        access.look();
        assert_eq!((role_of(&access, READER), warnings.list()), (None, vec![]));
    }

    #[test]
    fn a_node_does_not_start_with_tokens_that_cannot_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let open = || Access::open(Some(&path), folder.path(), Warnings::default());
        let missing = open().unwrap_err().to_string();
        assert!(missing.contains("tokens: No such file"), "{missing}");
        write(&path, &format!("admin a {ADMIN}\nroot b {READER}\n"), 0o600);
        let wrong = open().unwrap_err().to_string();
        assert!(wrong.contains("line 2") && !wrong.contains(READER), "{wrong}");
    }
}
