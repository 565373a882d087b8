//! Finds the periodic pattern at an unknown scale and rotation. Begin with [`detector`].
//!
//! [`warp`] searches the image's [`spectrum`], with first guesses from [`log_polar`]. [`known_ids`]
//! helps if the pattern is too weak to decode.

pub(crate) mod detector;
pub(crate) mod known_ids;
pub(crate) mod log_polar;
pub(crate) mod spectrum;
pub(crate) mod warp;
