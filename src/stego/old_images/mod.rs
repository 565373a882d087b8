//! Reads the images that earlier versions and phase1-steg-cluster wrote. Nothing here writes one.
//!
//! `extract` has the two readers, for the method `spread` and for the payload of `phase1`.
//! `passphrases` lists the ways in which earlier versions read a passphrase.

pub(crate) mod extract;
pub(crate) mod passphrases;
pub(crate) mod phase1;
pub(crate) mod spread;
