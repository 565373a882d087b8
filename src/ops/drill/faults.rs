//! The faults that a drill can inject.

use std::str::FromStr;

use derive_more::Display;
use serde::Serialize;

/// A value of `--faults`. Each one hits the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Display, Serialize)]
#[display("{}", self.as_str())]
#[serde(rename_all = "lowercase")]
pub enum FaultKind {
    /// The process exits without a warning.
    #[default]
    Crash,
    /// The process shuts down gracefully, and first transfers leadership.
    Term,
    /// The process is suspended, as if its machine slept.
    Freeze,
    /// The leader's traffic with its peers is dropped.
    Isolate,
    /// The leader transfers leadership, and keeps running.
    Transfer,
}

impl FaultKind {
    /// Every fault, as selected by `--faults all`.
    pub const ALL: [Self; 5] =
        [Self::Crash, Self::Term, Self::Freeze, Self::Isolate, Self::Transfer];

    /// Returns the fault's name in `--faults`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Term => "term",
            Self::Freeze => "freeze",
            Self::Isolate => "isolate",
            Self::Transfer => "transfer",
        }
    }

    /// Explains the fault to the reader of a report.
    pub fn description(self) -> &'static str {
        match self {
            Self::Crash => "The leader's process is killed without a warning.",
            Self::Term => "The leader is told to stop. It first hands its role to another node.",
            Self::Freeze => "The leader's process is suspended, as if its machine slept.",
            Self::Isolate => "The leader's network connections to the other nodes are cut.",
            Self::Transfer => "The leader hands its role to another node, and keeps running.",
        }
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|kind| kind.as_str() == text);
        let names = Self::ALL.map(Self::as_str).join(", ");
        known.ok_or_else(|| format!("unknown fault {text:?}; known: {names}, all"))
    }
}

/// Parses a list such as `crash,term`, or `all`.
pub fn parse_faults(text: &str) -> Result<Vec<FaultKind>, String> {
    let mut faults = Vec::new();
    for name in text.split(',').map(str::trim) {
        match name {
            "all" => faults.extend(FaultKind::ALL),
            name => faults.push(name.parse()?),
        }
    }
    Ok(faults)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_parsed_as_they_are_printed() {
        for kind in FaultKind::ALL {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
        assert_eq!(parse_faults("crash, term").unwrap(), [FaultKind::Crash, FaultKind::Term]);
        assert_eq!(parse_faults("all").unwrap(), FaultKind::ALL);
        assert!(parse_faults("fire").unwrap_err().contains("; known: crash, term"));
    }
}
