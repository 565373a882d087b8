//! Limits on secrets and passphrases.

/// Maximum size of a secret, compressed or not. Guards against decompression bombs.
pub const SECRET_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum size of a passphrase or a key file.
pub const PASSPHRASE_BYTES_MAX: usize = 16 * 1024 * 1024;
