//! The flags that several commands have, and the layout of the help.

pub mod duration;
pub mod environment;
pub mod help;
pub mod servers;
pub mod usage;
