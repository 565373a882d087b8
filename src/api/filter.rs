//! Selects the records of a listing by recipient, image and time.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use stegcluster_types::Digest;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::record::{Recipient, Record, TIME_MS_MAX};

/// Conditions that a record must all meet. The default selects every record except test records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordFilter {
    /// The whole name. See [`Recipient::selects`].
    pub recipient: Option<Recipient>,
    /// The SHA-256 of the original, of the image that was made from it, or of a parent's original.
    pub image: Option<Digest>,
    /// The earliest time of a record, inclusive.
    pub since: Option<Since>,
}

impl RecordFilter {
    /// Returns true if `record` meets all conditions.
    pub fn matches(&self, record: &Record) -> bool {
        let recipient = record.mark.as_ref().and_then(|mark| mark.recipient.as_ref());
        let is_for = |name: &Recipient| recipient.is_some_and(|recipient| name.selects(recipient));
        record.test_run.is_none()
            && self.since.is_none_or(|since| record.time_ms >= since.time_ms)
            && self.image.is_none_or(|image| record.images().any(|it| it == image))
            && self.recipient.as_ref().is_none_or(is_for)
    }
}

/// An inclusive lower bound for a record's time.
///
/// Parses from a date (midnight in UTC), an RFC 3339 time, or a duration before now. Displays as
/// RFC 3339, so that all pages of a listing have the same bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Since {
    time_ms: u64,
}

/// The error from parsing an invalid [`Since`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a date (2026-03-01), a time (2026-03-01T09:30:00Z) or a duration (7d, 12h)")]
pub struct SinceError;

impl Since {
    /// Returns the bound in milliseconds since the Unix epoch.
    pub fn time_ms(self) -> u64 {
        self.time_ms
    }

    /// Parses a bound. A duration counts back from `now_ms`, in milliseconds since the Unix epoch.
    pub fn parse(text: &str, now_ms: u64) -> Result<Self, SinceError> {
        let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339);
        let time_ms = match parse(text).or_else(|_| parse(&format!("{text}T00:00:00Z"))) {
            Ok(time) => time.unix_timestamp_nanos() / 1_000_000,
            Err(_) => {
                let age = crate::parse_duration(text).map_err(|_| SinceError)?;
                i128::from(now_ms).saturating_sub_unsigned(age.as_millis())
            }
        };
        Ok(Self { time_ms: time_ms.clamp(0, TIME_MS_MAX.into()) as u64 })
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(self.time_ms)).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn since_is_a_date_a_time_or_a_duration() {
        for (text, expected) in [
            ("2026-03-01", "2026-03-01T00:00:00.000Z"),
            ("2026-03-01T09:30:00.25Z", "2026-03-01T09:30:00.250Z"),
            ("2026-03-01T00:30:00+02:00", "2026-02-28T22:30:00.000Z"),
            ("1900-01-01", "1970-01-01T00:00:00.000Z"),
            ("5000years", "1970-01-01T00:00:00.000Z"),
            ("9999-12-31T23:59:59-12:00", "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(Since::parse(text, NOW_MS).unwrap().to_string(), expected);
        }
        assert_eq!(Since::parse("7d", NOW_MS).unwrap().time_ms, NOW_MS - 7 * 86_400_000);
        let overflow = "18446744073709551615s 1000000000ns";
        for text in ["", "7", "-7d", "2026-02-30", "2026-03-01T09:30:00", "yesterday", overflow] {
            assert_eq!(Since::parse(text, NOW_MS), Err(SinceError), "{text}");
        }
    }
}
