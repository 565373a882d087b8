//! Converts between secrets and payloads, independently of any image.
//!
//! [`compress`] packs the secret. A plain payload then gets a [`header`]. For all other payloads,
//! [`envelope`] encrypts it with [`keys`] derived from the passphrase.

pub(crate) mod compress;
pub(crate) mod envelope;
pub(crate) mod header;
pub(crate) mod keys;
pub(crate) mod mime;
