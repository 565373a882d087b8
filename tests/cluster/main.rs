//! Integration tests on local clusters of real node processes.
//!
//! `support` starts the processes, waits for conditions and sends HTTP requests. Each test has its
//! own ports and directory. `.config/nextest.toml` says which tests may run side by side.

#![allow(clippy::unwrap_used, reason = "test code")]
#![cfg_attr(
    not(target_os = "linux"),
    allow(unused, reason = "some helpers serve only tests of Linux")
)]

mod cli;
mod consensus;
mod images;
mod manual;
mod membership;
mod node;
#[cfg(target_os = "linux")]
#[path = "../it/pages.rs"]
mod pages;
mod security;
mod storage;
mod support;
