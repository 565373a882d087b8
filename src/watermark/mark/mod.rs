//! Makes watermarked copies. Begin with [`copy`].
//!
//! [`embed`] computes the signal, with the help of [`graphic`] for slides and charts. [`check`]
//! measures whether a copy survives each simulated [`attack`]. [`strengths`] chooses what to try,
//! from its [`visibility`].

pub(crate) mod attack;
pub(crate) mod check;
pub(crate) mod copy;
pub(crate) mod embed;
pub(crate) mod error;
pub(crate) mod graphic;
pub(crate) mod pure;
pub(crate) mod strengths;
pub(crate) mod visibility;
