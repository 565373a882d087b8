//! Parsers for the values of settings. Each error says what is expected; the caller adds the key
//! and the source.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use serde::de::value::Error as ValueError;
use serde::de::{DeserializeOwned, IntoDeserializer as _};
use stegcluster_api::limits;
use stegcluster_platform::observe::log::check_filter;

/// When a node without a quorum enters solo mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SoloAfter {
    /// After this time without a quorum.
    Timeout(Duration),
    /// The node keeps waiting for a quorum.
    Never,
}

/// `None` stands for the empty text, which overrides the URL of another source. Clap would take a
/// plain `Option` for a setting that may be unset.
pub type UrlOrEmpty = Option<String>;

/// Returns a parser for an integer in `range`.
pub fn integer<T: FromStr + Display + PartialOrd + Clone>(
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| match text.parse() {
        Ok(value) if range.contains(&value) => Ok(value),
        _ => Err(format!("{text:?} is not an integer from {} to {}", range.start(), range.end())),
    }
}

/// Parses the serde name of a variant of `T`.
pub fn variant<T: DeserializeOwned>(text: &str) -> Result<T, ValueError> {
    T::deserialize(text.into_deserializer())
}

pub fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

pub fn cluster_name(text: &str) -> Result<String, String> {
    let fits = (1..=limits::CLUSTER_NAME_MAX).contains(&text.chars().count());
    if fits && !text.contains(char::is_control) {
        Ok(text.to_owned())
    } else {
        Err(format!("must be 1 to {} printable characters", limits::CLUSTER_NAME_MAX))
    }
}

pub fn log_filter(text: &str) -> Result<String, String> {
    check_filter(text).map(|()| text.to_owned())
}

pub fn url_or_empty(text: &str) -> Result<UrlOrEmpty, String> {
    match text.parse::<http::Uri>() {
        _ if text.is_empty() => Ok(None),
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(Some(text.to_owned())),
        _ => Err(format!("{text:?} is not a URL such as https://example.com/steg/")),
    }
}

pub fn solo_after(text: &str) -> Result<SoloAfter, String> {
    if text == "never" {
        return Ok(SoloAfter::Never);
    }
    match stegcluster_api::parse_duration(text) {
        Ok(time) if time.is_zero() => Err("must be positive, or never".to_owned()),
        Ok(time) => Ok(SoloAfter::Timeout(time)),
        Err(_) => Err(format!("{text:?} is not a duration, such as 5s or 1500ms, or never")),
    }
}

/// Writes the text that `solo_after` parses.
impl Display for SoloAfter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Timeout(time) => write!(f, "{}", humantime::format_duration(*time)),
            Self::Never => f.write_str("never"),
        }
    }
}
