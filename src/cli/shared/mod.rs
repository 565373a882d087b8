//! What several commands need: flags, files, output, processes, and the web page of `bench` and the drill.

pub mod destination;
pub mod duration;
pub mod files;
pub mod help;
pub mod interrupt;
pub mod output;
pub mod process;
pub mod report;
pub mod servers;
pub mod term;
