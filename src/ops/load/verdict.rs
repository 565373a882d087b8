//! Judges a load test. The text, the JSON, the report and the exit code of `bench` follow this.

use serde::Serialize;
use stegcluster_api::ident::counted;

use super::meter::RequestCounts;

/// How a load test has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Few enough requests have failed or stored nothing.
    Passed,
    /// Ctrl-C has ended a run that would have passed.
    Interrupted,
    /// Too many requests have failed or stored nothing, or none was completed.
    #[default]
    RequestsFailed,
    /// The cluster had no quorum, so requests have stored nothing.
    NoQuorum,
}

/// What decides the verdict of a load test.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Findings {
    pub counts: RequestCounts,
    pub max_failed_percent: f64,
    /// True if the run has ended early, because the cluster did not work.
    pub has_outage: bool,
    /// True if a node was seen to have no quorum.
    pub lacked_quorum: bool,
    pub is_interrupted: bool,
}

impl Verdict {
    pub(super) fn of(findings: Findings) -> Self {
        let has_failed = findings.has_outage
            || findings.counts.ok == 0
            || findings.counts.reaches(findings.counts.unstored(), findings.max_failed_percent);
        if findings.lacked_quorum && (findings.counts.no_record > 0 || has_failed) {
            Self::NoQuorum
        } else if has_failed {
            Self::RequestsFailed
        } else if findings.is_interrupted {
            Self::Interrupted
        } else {
            Self::Passed
        }
    }

    /// Returns the first word of the verdict's line.
    pub fn label(self) -> &'static str {
        match self {
            Self::Passed => "PASS",
            Self::Interrupted => "INTERRUPTED",
            Self::RequestsFailed | Self::NoQuorum => "FAIL",
        }
    }

    /// Returns the reason for this verdict, without a full stop.
    pub(super) fn reason(self, counts: RequestCounts, max_failed_percent: f64) -> String {
        let RequestCounts { ok, no_record, failed, .. } = counts;
        let requests = counted(counts.total(), "request");
        let percent = counts.percent(counts.unstored());
        let limit = format!("{percent:.2} %, and the limit is {max_failed_percent} %");
        match (self, failed, no_record) {
            _ if counts.total() == 0 => "no request was completed".to_owned(),
            (Self::NoQuorum, 0, _) => format!(
                "no quorum: all {requests} were served, but {} stored a record",
                if ok == 0 { "none".to_owned() } else { format!("only {ok}") }
            ),
            (Self::NoQuorum, _, 0) => format!("no quorum: {failed} of {requests} failed"),
            (Self::NoQuorum, ..) => {
                format!("no quorum: {failed} of {requests} failed, and {no_record} stored nothing")
            }
            (_, 0, 0) => format!("all {requests} succeeded"),
            (_, _, 0) => format!("{failed} of {requests} failed ({limit})"),
            _ => format!("{failed} of {requests} failed, and {no_record} stored nothing ({limit})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(ok: u64, no_record: u64, failed: u64, lacked_quorum: bool, limit: f64) -> String {
        let counts = RequestCounts { ok, no_record, failed, ..RequestCounts::default() };
        let findings =
            Findings { counts, max_failed_percent: limit, lacked_quorum, ..Findings::default() };
        let verdict = Verdict::of(findings);
        format!("{}: {}", verdict.label(), verdict.reason(counts, limit))
    }

    #[test]
    fn embed_without_a_record_is_no_success() {
        let lone = "FAIL: no quorum: all 9 requests were served, but none stored a record";
        assert_eq!(judged(0, 9, 0, true, 1.0), lone);
        assert!(judged(999, 1, 0, true, 100.0).starts_with("FAIL: no quorum"));
        assert!(
            judged(90, 10, 0, false, 1.0).starts_with("FAIL: 0 of 100 requests failed, and 10")
        );
    }

    #[test]
    fn share_of_failures_must_be_under_the_limit() {
        assert_eq!(judged(100, 0, 0, true, 0.0), "PASS: all 100 requests succeeded");
        assert!(judged(100, 0, 1, false, 1.0).starts_with("PASS: 1 of 101"));
        assert!(judged(99, 0, 1, false, 1.0).starts_with("FAIL: 1 of 100"));
        assert!(judged(96, 0, 4, false, 5.0).starts_with("PASS"));
        assert_eq!(judged(0, 0, 0, false, 1.0), "FAIL: no request was completed");
    }
}
