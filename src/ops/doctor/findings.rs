//! The results of the checks. Begin with [`Findings`].

use std::fmt::Display;

use serde::Serialize;

/// The severity of a finding, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Ok,
    /// Working, but degraded or at risk.
    Warning,
    /// Not working.
    Problem,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub level: Severity,
    /// `machine` or `cluster`.
    pub about: &'static str,
    /// The subject of the check, such as `client port`.
    pub subject: String,
    pub text: String,
    /// Advice for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// Collects findings about this machine or about the cluster.
pub struct Findings {
    about: &'static str,
    pub list: Vec<Finding>,
}

impl Findings {
    /// Creates an empty list. `about` is `machine` or `cluster`.
    pub fn new(about: &'static str) -> Self {
        Self { about, list: Vec::new() }
    }

    /// Adds a check that passed.
    pub fn ok(&mut self, subject: impl Display, text: impl Display) {
        self.add(Severity::Ok, subject, text);
    }

    /// Adds a warning.
    pub fn warn(&mut self, subject: impl Display, text: impl Display, advice: impl Display) {
        self.add(Severity::Warning, subject, text).advice = Some(advice.to_string());
    }

    pub(super) fn problem(
        &mut self,
        subject: impl Display,
        text: impl Display,
        advice: impl Display,
    ) {
        self.add(Severity::Problem, subject, text).advice = Some(advice.to_string());
    }

    pub(super) fn add(
        &mut self,
        level: Severity,
        subject: impl Display,
        text: impl Display,
    ) -> &mut Finding {
        self.list.push(Finding {
            level,
            about: self.about,
            subject: subject.to_string(),
            text: text.to_string(),
            advice: None,
        });
        self.list.last_mut().expect("just pushed")
    }
}
