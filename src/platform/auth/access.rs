//! Access control of the client port: tokens and their roles.
//!
//! `http::auth` decides which request needs which role. Only SHA-256 digests of tokens are kept,
//! and tokens are never printed. `tokens` parses the operator's file.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::RwLock;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

pub use super::tokens::{Principal, Role, TokensError, is_token};

use stegcluster_api::limits::TOKENS_FILE_BYTES_MAX;

use super::tokens::TokenTable;
use crate::draft::{Draft, Existing, PRIVATE_MODE};
use crate::observe::warnings::Warnings;

/// The file in the data directory with the local admin token. Without a tokens file, admin requests,
/// records, `mark` and `trace` need this token.
pub const LOCAL_TOKEN_FILE: &str = "admin.token";
/// The environment variable that passes [`local_token`] on to the same node, or to those of a
/// fleet.
pub const INHERITED_TOKEN_VARIABLE: &str = "STEGCLUSTER_INHERITED_TOKEN";
/// Length of a generated token: 256 random bits.
const TOKEN_BYTES: usize = 32;

/// The operator's tokens file or the local token cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AccessError {
    #[error("tokens {}: {cause}", path.display())]
    Tokens { path: PathBuf, cause: TokensError },
    #[error("cannot write {}: {cause}", path.display())]
    LocalToken { path: PathBuf, cause: io::Error },
}

#[derive(Debug)]
struct TokenFile {
    path: PathBuf,
    tokens: RwLock<TokenTable>,
}

/// Authenticates bearer tokens. Clones share their state.
#[derive(Debug, Clone)]
pub struct AccessControl {
    /// The operator's tokens file, if one is configured.
    file: Option<Arc<TokenFile>>,
    local_token_path: PathBuf,
    warnings: Warnings,
}

/// The key under which [`Warnings`] stores a problem with the tokens file.
const WARNING_KEY: &str = "tokens";

impl AccessControl {
    /// Reads the operator's tokens from `file`, if given, and writes the local token into the
    /// locked `data_dir`. Blocks on the disk.
    pub fn open(
        file: Option<&Path>,
        data_dir: &Path,
        warnings: Warnings,
    ) -> Result<Self, AccessError> {
        let file = file.map(|path| {
            let tokens = read_at_start(path)?;
            check_permissions(path, &warnings);
            Ok(Arc::new(TokenFile { path: path.to_owned(), tokens: RwLock::new(tokens) }))
        });
        let local_token_path = data_dir.join(LOCAL_TOKEN_FILE);
        store_local_token(&local_token_path, PRIVATE_MODE)
            .map_err(|cause| AccessError::LocalToken { path: local_token_path.clone(), cause })?;
        let file = file.transpose()?;
        Ok(Self { file, local_token_path, warnings })
    }

    /// Checks that [`Self::open`] would accept the tokens in `file`. Blocks on the disk.
    pub fn check_file(file: &Path) -> Result<(), AccessError> {
        read_at_start(file).map(drop)
    }

    /// Returns whether every request needs a token from the operator's file.
    pub fn requires_tokens(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the file with the local token for admin requests. That token is valid only if the
    /// operator configured no tokens file.
    pub fn local_token_path(&self) -> &Path {
        &self.local_token_path
    }

    /// Returns the role and name of `token`, or `None` if it is invalid. Compares in constant time.
    pub fn authenticate(&self, token: &str) -> Option<Principal> {
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        match &self.file {
            Some(file) => {
                let tokens = file.tokens.read();
                tokens.authenticate(&digest).cloned()
            }
            None => bool::from(digest.ct_eq(&Sha256::digest(local_token())))
                .then_some(Principal { role: Role::Admin, name: None }),
        }
    }

    /// Reads the operator's file again if it has changed. If the new file cannot be used, the old
    /// tokens stay valid and a warning is set. Blocks on the disk.
    pub fn reload(&self) {
        let Some(file) = &self.file else { return };
        let path = file.path.display();
        match read(&file.path) {
            Ok(tokens) => {
                check_permissions(&file.path, &self.warnings);
                let mut current = file.tokens.write();
                if *current != tokens {
                    tracing::info!("reloaded the tokens from {path}");
                    *current = tokens;
                }
            }
            Err(cause) => {
                let message = format!("tokens {path}: {cause}; the previous tokens stay valid");
                self.warnings.set(WARNING_KEY, message);
            }
        }
    }
}

fn read_at_start(path: &Path) -> Result<TokenTable, AccessError> {
    read(path).map_err(|cause| AccessError::Tokens { path: path.into(), cause })
}

fn read(path: &Path) -> Result<TokenTable, TokensError> {
    crate::text_file::read_path(path, TOKENS_FILE_BYTES_MAX)?.parse()
}

fn check_permissions(path: &Path, warnings: &Warnings) {
    let warning = super::permission_warning(path).map(|warning| format!("tokens {warning}"));
    warnings.update(WARNING_KEY, warning);
}

/// Returns the admin token of this `serve`. It is new, unless this process has inherited it.
pub fn local_token() -> &'static str {
    static TOKEN: LazyLock<String> =
        LazyLock::new(|| match std::env::var(INHERITED_TOKEN_VARIABLE) {
            Ok(inherited) if is_token(&inherited) => inherited,
            Ok(_) | Err(_) => {
                let mut bytes = [0; TOKEN_BYTES];
                getrandom::fill(&mut bytes).expect("the system has random numbers");
                BASE64_URL_SAFE_NO_PAD.encode(bytes)
            }
        });
    &TOKEN
}

/// Writes [`local_token`] to the file `path`, which gets exactly this `mode`. Blocks on the disk.
pub fn store_local_token(path: &Path, mode: u32) -> io::Result<()> {
    let draft = Draft::beside(path, PRIVATE_MODE)?;
    writeln!(draft.file(), "{}", local_token())?;
    if mode != PRIVATE_MODE {
        // The umask would remove the group's bits from the mode of a new file.
        draft.file().set_permissions(Permissions::from_mode(mode))?;
    }
    draft.publish(path, Existing::Replace)
}

#[cfg(test)]
mod tests {
    use super::*;

    const READER: &str = "reader-token-0123456789";
    const ADMIN: &str = "admin-token-0123456789ab";

    fn role_of(access: &AccessControl, token: &str) -> Option<Role> {
        access.authenticate(token).map(|principal| principal.role)
    }

    fn write(path: &Path, text: &str, mode: u32) {
        std::fs::write(path, text).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn local_token_is_the_default_and_replaces_an_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        let earlier = "A".repeat(43);
        write(&dir.path().join(LOCAL_TOKEN_FILE), &earlier, 0o600);
        let access = AccessControl::open(None, dir.path(), Warnings::default()).unwrap();
        assert!(!access.requires_tokens());
        let token = std::fs::read_to_string(access.local_token_path()).unwrap();
        // 32 bytes in base64url without padding, and a newline.
        assert_eq!((token.len(), token.trim().len()), (44, 43));
        let mode = std::fs::metadata(access.local_token_path()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(role_of(&access, token.trim()), Some(Role::Admin));
        for other in ["", "x", &earlier, &token.trim()[1..]] {
            assert_eq!(role_of(&access, other), None, "{other}");
        }
        assert!(!format!("{access:?}").contains(token.trim()));
    }

    #[test]
    fn reload_applies_changes_and_ignores_an_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        write(&path, &format!("read r {READER}\n"), 0o600);
        let warnings = Warnings::default();
        let access = AccessControl::open(Some(&path), dir.path(), warnings.clone()).unwrap();
        assert!(access.requires_tokens());
        assert_eq!(role_of(&access, READER), Some(Role::Read));
        let local_token = std::fs::read_to_string(access.local_token_path()).unwrap();
        assert_eq!(role_of(&access, local_token.trim()), None, "only the operator's tokens count");

        write(&path, &format!("embed r {READER}\nadmin a {ADMIN}\n"), 0o644);
        access.reload();
        assert_eq!(role_of(&access, READER), Some(Role::Embed));
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));
        assert!(warnings.list()[0].contains("chmod 600"), "{:?}", warnings.list());

        write(&path, "admin a short\n", 0o600);
        access.reload();
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));
        assert!(warnings.list()[0].contains("line 1"), "{:?}", warnings.list());
        std::fs::remove_file(&path).unwrap();
        access.reload();
        assert_eq!(role_of(&access, ADMIN), Some(Role::Admin));

        write(&path, &format!("admin a {ADMIN}\n"), 0o600);
        access.reload();
        assert_eq!((role_of(&access, READER), warnings.list()), (None, vec![]));
    }

    #[test]
    fn invalid_token_file_fails_startup() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let open = || AccessControl::open(Some(&path), dir.path(), Warnings::default());
        let missing = open().unwrap_err().to_string();
        assert!(missing.contains("tokens: No such file"), "{missing}");
        write(&path, &format!("admin a {ADMIN}\nroot b {READER}\n"), 0o600);
        let error = open().unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains(READER), "{error}");
    }
}
