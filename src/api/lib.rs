//! The JSON that clients see, with its limits and the rules that derive one field from others.
//!
//! The server and our own client share them, so that both always agree. Nothing here does I/O,
//! reads a clock or draws random numbers. Begin with [`record::Record`].

#![warn(missing_docs)]

pub mod admin;
pub mod backup;
pub mod cluster;
pub mod codec;
pub mod erasure;
pub mod failover;
pub mod filter;
pub mod ident;
pub mod keys;
pub mod limits;
pub mod machine;
pub mod mail_address;
pub mod problem;
pub mod record;
pub mod trace;
pub mod traffic;
pub mod verdict;

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Encodes everything except the unreserved characters (RFC 3986, section 2.3) as `%XX`.
pub fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Parses a duration such as `1500ms` or `1h 30m`.
///
/// # Errors
/// The text is not a duration, or has a number with more than nine digits. `humantime` panics if
/// the parts add up to 2^64 seconds.
pub fn parse_duration(text: &str) -> Result<Duration, humantime::DurationError> {
    let mut numbers = text.split(char::is_alphabetic);
    if text.len() > 64 || numbers.any(|it| it.bytes().filter(u8::is_ascii_digit).count() > 9) {
        return Err(humantime::DurationError::NumberOverflow);
    }
    humantime::parse_duration(text)
}

/// Returns `text` as one word for a POSIX shell, with quotes only if it needs them.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
