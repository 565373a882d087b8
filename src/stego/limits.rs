//! Limits on secrets and passphrases.

/// Maximum size of a secret, compressed or not. Guards against decompression bombs.
pub const SECRET_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum size of a passphrase or a key file.
pub const PASSPHRASE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum size of a robust secret and its name, after compression. It is a part of the format.
pub const ROBUST_BYTES_MAX: u64 = 4096;
/// The memory for deriving the key of a robust secret. It is a part of the format.
pub const ROBUST_KEY_BYTES: u64 = 32 * 1024 * 1024;
/// Extraction looks for no robust secret in an image with a shorter side.
pub const ROBUST_SIDE_PIXELS_MIN: u32 = 100;
