//! Parses the operator's tokens file. Each line is `ROLE NAME TOKEN`; lines that begin with `#` are
//! comments. In place of a token, a line may have `sha256:` and the token's SHA-256 in hex.

use std::collections::BTreeSet;
use std::io;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use stegcluster_api::ident::TokenName;
use stegcluster_api::limits::{TOKEN_BYTES_MAX, TOKEN_BYTES_MIN, TOKENS_MAX};
use stegcluster_types::{Digest, display_as_json};
use subtle::{ConditionallySelectable as _, ConstantTimeEq as _};

/// Begins the hash of a token. No token has a colon.
const HASH_PREFIX: &str = "sha256:";

/// The rights of a token. Each role includes the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// See the cluster's status, events and metrics, but no record.
    Monitor,
    /// Read records and trace images.
    Read,
    /// Embed and extract.
    Embed,
    /// Inject faults, change the membership, and make backups.
    Admin,
}

display_as_json!(Role);

/// The role and the name of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// What the token's holder may do. The local token has [`Role::Admin`].
    pub role: Role,
    /// `None` for the local token.
    pub name: Option<TokenName>,
}

/// Why a tokens file cannot be used. The messages never contain a token.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TokensError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("more than {TOKENS_MAX} tokens")]
    TooMany,
    #[error("there is no token in it")]
    Empty,
    #[error("line {line}: write ROLE NAME TOKEN, with spaces between")]
    Malformed { line: usize },
    #[error("line {line}: the role must be monitor, read, embed or admin")]
    UnknownRole { line: usize },
    #[error(
        "line {line}: a token has {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} letters, digits and \
         -._~+/= (RFC 6750); to make one, run `openssl rand -hex 32`"
    )]
    InvalidToken { line: usize },
    #[error("line {line}: the hash of a token is {HASH_PREFIX} and 64 hex digits")]
    InvalidHash { line: usize },
    #[error("line {line}: a name has 1 to 64 letters, digits and -_.")]
    InvalidName { line: usize },
    #[error("line {line}: this name or this token was given before")]
    Duplicate { line: usize },
}

/// The digest of each token, with the token's role and name.
#[derive(Debug, Default, PartialEq)]
pub(super) struct TokenTable {
    entries: Vec<([u8; 32], Principal)>,
}

impl TokenTable {
    /// Returns the principal for a token's SHA-256 digest. Compares every entry in constant time,
    /// to prevent timing attacks.
    pub fn authenticate(&self, digest: &[u8; 32]) -> Option<&Principal> {
        let mut found = u32::MAX;
        for (number, (known, _)) in (0..).zip(&self.entries) {
            found.conditional_assign(&number, known.ct_eq(digest));
        }
        Some(&self.entries.get(usize::try_from(found).ok()?)?.1)
    }
}

impl FromStr for TokenTable {
    type Err = TokensError;

    fn from_str(text: &str) -> Result<Self, TokensError> {
        let mut tokens = Self::default();
        let mut names = BTreeSet::new();
        for (line, text) in (1..).zip(text.lines()) {
            let text = text.trim();
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let words: Vec<&str> = text.split_whitespace().collect();
            let [role, name, token] = words[..] else {
                return Err(TokensError::Malformed { line });
            };
            let role = match role {
                "monitor" => Role::Monitor,
                "read" => Role::Read,
                "embed" => Role::Embed,
                "admin" => Role::Admin,
                _ => return Err(TokensError::UnknownRole { line }),
            };
            let Digest(digest) = match token.strip_prefix(HASH_PREFIX) {
                Some(hex) => hex.parse().map_err(|_| TokensError::InvalidHash { line })?,
                None if is_token(token) => Digest::sha256(token.as_bytes()),
                None => return Err(TokensError::InvalidToken { line }),
            };
            let known = tokens.entries.iter().any(|(known, _)| *known == digest);
            let name: TokenName = name.parse().map_err(|_| TokensError::InvalidName { line })?;
            if !names.insert(name.clone()) || known {
                return Err(TokensError::Duplicate { line });
            }
            if tokens.entries.len() == TOKENS_MAX {
                return Err(TokensError::TooMany);
            }
            tokens.entries.push((digest, Principal { role, name: Some(name) }));
        }
        // An empty file would lock out every client.
        if tokens.entries.is_empty() { Err(TokensError::Empty) } else { Ok(tokens) }
    }
}

/// Returns whether `text` is a `b64token` (RFC 6750, section 2.1) that is long enough to be hard to
/// guess.
pub fn is_token(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&text.len()) && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_admits_its_token_and_is_no_token_itself() {
        let token = "t".repeat(TOKEN_BYTES_MIN);
        let hash = format!("{HASH_PREFIX}{}", Digest::sha256(token.as_bytes()));
        let table: TokenTable = format!("read anna {hash}").parse().unwrap();
        assert!(table.authenticate(&Digest::sha256(token.as_bytes()).0).is_some());
        assert!(table.authenticate(&Digest::sha256(hash.as_bytes()).0).is_none());
        let error = "read anna sha256:abc".parse::<TokenTable>().unwrap_err();
        assert!(matches!(error, TokensError::InvalidHash { line: 1 }));
    }

    const A: &str = "aaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbb";

    fn role(tokens: &TokenTable, token: &str) -> Option<Role> {
        tokens.authenticate(&Digest::sha256(token.as_bytes()).0).map(|principal| principal.role)
    }

    #[test]
    fn each_token_has_the_role_of_its_line() {
        let text = format!("# people\n\n read  monitor\t{A}\nadmin ops {B}  \n");
        let tokens: TokenTable = text.parse().unwrap();
        assert_eq!(role(&tokens, A), Some(Role::Read));
        assert_eq!(role(&tokens, B), Some(Role::Admin));
        for unknown in ["", "monitor", &A[1..], &format!("{A}a")] {
            assert_eq!(role(&tokens, unknown), None, "{unknown}");
        }
    }

    #[test]
    fn errors_give_the_line_but_never_the_token() {
        for (text, expected) in [
            ("".to_owned(), "no token"),
            ("# nothing\n".to_owned(), "no token"),
            (format!("read {A}"), "line 1: write ROLE NAME TOKEN"),
            (format!("read a {A} more"), "line 1: write ROLE NAME TOKEN"),
            (format!("\nroot a {A}"), "line 2: the role"),
            (format!("READ a {A}"), "line 1: the role"),
            (format!("read a/b {A}"), "line 1: a name has"),
            ("read a short".to_owned(), "line 1: a token has"),
            (format!("read a {A}\u{e9}"), "line 1: a token has"),
            (format!("read a {}", "x".repeat(TOKEN_BYTES_MAX + 1)), "line 1: a token has"),
            (format!("read a {A}\nread a {B}"), "line 2: this name or this token"),
            (format!("read a {A}\nadmin b {A}"), "line 2: this name or this token"),
        ] {
            let error = text.parse::<TokenTable>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
            assert!(!error.contains(A) && !error.contains("short"), "{error}");
        }
        let many: String =
            (0..=TOKENS_MAX).map(|number| format!("read n{number} {A}{number}\n")).collect();
        assert!(matches!(many.parse::<TokenTable>(), Err(TokensError::TooMany)));
    }
}
