//! Turns a secret into a payload and back. Knows nothing about images.
//!
//! `compress` comes first. A plain payload then gets a `header`. All others are encrypted in an
//! `envelope`, with `keys` from the passphrase.

pub(crate) mod compress;
pub(crate) mod envelope;
pub(crate) mod header;
pub(crate) mod keys;
pub(crate) mod mime;
