//! Formats measurements for people.

/// Formats milliseconds in a suitable unit, such as `0.4ms`, `12ms`, `3.4s` or `7min`.
pub fn duration(ms: impl Into<Option<f64>>) -> String {
    match ms.into() {
        None => "-".to_owned(),
        Some(ms) if ms < 9.95 => format!("{ms:.1}ms"),
        Some(ms) if ms < 999.5 => format!("{ms:.0}ms"),
        Some(ms) if ms < 99_950.0 => format!("{:.1}s", ms / 1000.0),
        Some(ms) => format!("{:.0}min", ms / 60_000.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        let texts = [0.0, 9.94, 12.3, 999.0, 1000.0, 99_900.0, 600_000.0].map(duration);
        assert_eq!(texts, ["0.0ms", "9.9ms", "12ms", "999ms", "1.0s", "99.9s", "10min"]);
        assert_eq!(duration(None), "-");
    }
}
