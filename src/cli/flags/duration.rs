//! Parses the value of every flag that takes a time.

use std::time::Duration;

/// Parses a duration with its unit, such as `500ms` or `2m`.
pub fn parse(text: &str) -> Result<Duration, String> {
    stegcluster_api::parse_duration(text)
        .map_err(|_| "write a number and its unit, such as 500ms, 30s or 2h".to_owned())
}

/// Like [`parse`], but rejects zero.
pub fn parse_nonzero(text: &str) -> Result<Duration, String> {
    let duration = parse(text)?;
    if duration.is_zero() { Err("must be longer than 0 s".to_owned()) } else { Ok(duration) }
}
