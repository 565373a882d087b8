//! Limits on secrets and passphrases.

/// Maximum size of a secret, compressed or not. Guards against decompression bombs.
pub const SECRET_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum length of a passphrase.
pub const PASSPHRASE_BYTES_MAX: usize = 1024;
