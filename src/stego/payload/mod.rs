//! Converts between secrets and payloads, independently of any image.
//!
//! [`compress`] packs the secret. Method `lsb` without a passphrase then adds an unencrypted
//! [`header`]. In all other cases, [`envelope`] encrypts the packed secret with derived [`keys`].

pub(crate) mod compress;
pub(crate) mod envelope;
pub(crate) mod header;
pub(crate) mod keys;
pub(crate) mod mime;
pub(crate) mod normalise;
mod strength;
pub(crate) mod warning;
