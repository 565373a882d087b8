//! Fast tests of the repository and the command line. They are one binary, because linking takes
//! longer than running them.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod advice;
mod choice;
mod cli;
mod cli_output;
mod config;
mod crate_graph;
mod directories;
mod docs;
mod drill_fakes;
mod embed;
mod generated;
mod imports;
mod interface;
mod pages;
mod passphrases;
mod reader;
mod robust;
#[cfg(target_os = "linux")]
mod sandbox;
mod scripts;
mod start;
mod text_files;
mod workspace;
