//! The drill's settings and service level objectives (SLOs), such as `pause_ms.p99<250`.
//!
//! An SLO is `METRIC[.STAT] OPERATOR LIMIT`, where the metric is a field of the report's summary.
//! Durations take a statistic (`p50`, `p99` or the default `max`) and a limit in ms, or in seconds
//! with an `s` suffix. Counts take an absolute limit or a percentage of all writes.

use std::str::FromStr;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::faults::FaultKind;
use crate::client::TestRun;
use crate::measurement::TIMES;

/// The count metrics that an SLO can use. [`TIMES`] lists the duration metrics.
const COUNTS: [&str; 9] = [
    "ok",
    "failed",
    "unknown",
    "retried",
    "acked",
    "lost",
    "duplicated",
    "spurious_elections",
    "repeated_votes",
];
const STATS: [&str; 3] = ["p50", "p99", "max"];
/// Longer operators come first, because `<` would also match `<=`.
const OPERATORS: [(&str, Comparator); 4] = [
    ("<=", |value, limit| value <= limit),
    (">=", |value, limit| value >= limit),
    ("<", |value, limit| value < limit),
    (">", |value, limit| value > limit),
];

type Comparator = fn(f64, f64) -> bool;

/// The faults, workload and timeouts of a drill.
#[derive(Debug, Clone, Serialize)]
pub struct DrillPlan {
    /// The run for all records of the drill. The caller renews and ends it.
    #[serde(skip)]
    pub test_run: TestRun,
    pub iterations: u32,
    /// The faults to inject. Each pass over this list uses a seeded random order. Duplicates are
    /// allowed.
    pub faults: Vec<FaultKind>,
    /// Number of embed clients. If nonzero, each server also gets one commit client.
    pub clients: usize,
    /// Minimum interval between one client's writes. Without it, the workload would saturate the
    /// host and distort the measured failover times.
    pub pace_ms: u64,
    pub seed: u64,
    /// How long to wait for a stable leader before each fault.
    pub settle_timeout: Duration,
    /// Time limit from the fault to the first acknowledged write.
    pub failover_timeout: Duration,
    /// Time limit from the end of the fault until the node is back and has caught up.
    pub rejoin_timeout: Duration,
    /// How long a node of a remote cluster stays frozen. This is long enough for a new leader to
    /// take over.
    #[serde(skip)]
    pub freeze: Duration,
    /// After this time, a crashed or stopped node of a remote cluster restarts itself, unless it
    /// has a supervisor. `None`: it stays down.
    #[serde(skip)]
    pub downtime: Option<Duration>,
    /// The SLOs that the whole drill must meet.
    pub slo: Vec<Slo>,
}

impl Default for DrillPlan {
    fn default() -> Self {
        Self {
            test_run: TestRun::generate(),
            iterations: 5,
            faults: vec![FaultKind::Crash],
            clients: 4,
            pace_ms: 50,
            seed: 0,
            settle_timeout: Duration::from_secs(30),
            failover_timeout: Duration::from_secs(15),
            rejoin_timeout: Duration::from_secs(60),
            freeze: Duration::from_millis(1500),
            downtime: Some(Duration::from_secs(1)),
            slo: Vec::new(),
        }
    }
}

/// A service level objective, such as `failed<0.1%`.
#[derive(Debug, Clone)]
pub struct Slo {
    text: String,
    metric: SloMetric,
    compare: Comparator,
    limit: f64,
}

#[derive(Debug, Clone, Copy)]
enum SloMetric {
    /// A duration metric and its statistic, such as `p99`.
    Time(&'static str, &'static str),
    Count(&'static str),
    /// A count as a percentage of all writes.
    Percent(&'static str),
}

impl Slo {
    /// Parses a comma-separated list of SLOs.
    ///
    /// # Errors
    /// The list is empty or contains an invalid SLO.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let slos = text.split(',').map(str::trim).filter(|slo| !slo.is_empty());
        let parse = |slo: &str| slo.parse().map_err(|error| format!("{slo:?}: {error}"));
        let slos: Vec<Self> = slos.map(parse).collect::<Result<_, _>>()?;
        if slos.is_empty() {
            return Err("no SLO; for example pause_ms.p99<250".to_owned());
        }
        Ok(slos)
    }

    /// Describes the violation if the report's JSON `summary` misses this SLO.
    pub(super) fn violation(&self, summary: &Value) -> Option<String> {
        let count = |name: &str| summary[name].as_f64();
        let (value, unit) = match self.metric {
            SloMetric::Time(..) if count("unmeasured") > Some(0.0) => {
                return Some(format!("{}: not every fault was measured", self.text));
            }
            SloMetric::Time(time, stat) => (summary[time][stat].as_f64(), " ms"),
            SloMetric::Count(name) => (count(name), ""),
            SloMetric::Percent(name) => {
                let writes: f64 = ["ok", "failed", "unknown"].into_iter().filter_map(count).sum();
                let percent = if writes > 0.0 {
                    count(name).map(|count| count * 100.0 / writes)
                } else {
                    None
                };
                (percent, "%")
            }
        };
        match value {
            None => Some(format!("{}: it was not measured", self.text)),
            Some(value) if (self.compare)(value, self.limit) => None,
            Some(value) => Some(format!("{}: it was {}{unit}", self.text, format_number(value))),
        }
    }
}

impl Serialize for Slo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

/// Formats `value` with up to three decimals and without trailing zeros.
fn format_number(value: f64) -> String {
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let split = |(operator, compare): &(&str, Comparator)| {
            text.split_once(operator).map(|(name, limit)| (name.trim(), *compare, limit.trim()))
        };
        let Some((name, compare, limit)) = OPERATORS.iter().find_map(split) else {
            return Err("expected one of <, <=, > and >=".to_owned());
        };
        let (base, stat) = match name.split_once('.') {
            Some((base, stat)) => (base, Some(stat)),
            None => (name, None),
        };
        let known =
            |names: &[&'static str], name| names.iter().copied().find(|known| *known == name);
        let times = TIMES.map(|(name, _)| name);
        let (metric, limit) = if let Some(time) = known(&times, base) {
            let stat = stat.unwrap_or("max");
            let Some(stat) = known(&STATS, stat) else {
                return Err(format!("unknown statistic {stat:?}; known: {}", STATS.join(", ")));
            };
            (SloMetric::Time(time, stat), parse_millis(limit)?)
        } else if let Some(count) = known(&COUNTS, base) {
            if stat.is_some() {
                return Err(format!("{base} is a count and has no statistic"));
            }
            match limit.strip_suffix('%') {
                Some(percent) => (SloMetric::Percent(count), parse_number(percent)?),
                None => (SloMetric::Count(count), parse_number(limit)?),
            }
        } else {
            let all = [&times[..], &COUNTS].concat().join(", ");
            return Err(format!("unknown metric {base:?}; known: {all}"));
        };
        Ok(Self { text: text.to_owned(), metric, compare, limit })
    }
}

fn parse_millis(limit: &str) -> Result<f64, String> {
    if limit.ends_with('%') {
        return Err("a duration limit must be in ms or s, not in %".to_owned());
    }
    match (limit.strip_suffix("ms"), limit.strip_suffix('s')) {
        (Some(ms), _) => parse_number(ms),
        (None, Some(seconds)) => Ok(parse_number(seconds)? * 1e3),
        (None, None) => parse_number(limit),
    }
}

fn parse_number(text: &str) -> Result<f64, String> {
    let number: Option<f64> = text.trim().parse().ok();
    let number = number.filter(|number| number.is_finite() && *number >= 0.0);
    number.ok_or_else(|| format!("{text:?} is not a valid limit: expected a number, 0 or greater"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn violations(text: &str) -> Vec<String> {
        let slos = Slo::parse_list(text).unwrap();
        let stats = json!({"p50": 12.0, "p99": 240.0, "max": 1250.5});
        let summary = json!({"pause_ms": stats, "caught_up_ms": {"max": null}, "ok": 1990,
            "failed": 2, "unknown": 8, "lost": 0});
        slos.iter().filter_map(|slo| slo.violation(&summary)).collect()
    }

    #[test]
    fn met_slos_are_not_reported() {
        let met = "pause_ms.p99<250, pause_ms.p50<=12,pause_ms<1.5s,failed<0.2%,\
                   lost<=0,ok>1000,ok>=1990,unknown<9,pause_ms.p99<240.5ms";
        assert_eq!(violations(met), Vec::<String>::new());
    }

    #[test]
    fn missed_slos_are_reported_with_their_values() {
        let text = "pause_ms.p99<240,pause_ms<=1s,failed<0.1%,ok>5000,caught_up_ms<9";
        assert_eq!(
            violations(text),
            [
                "pause_ms.p99<240: it was 240 ms",
                "pause_ms<=1s: it was 1250.5 ms",
                "failed<0.1%: it was 0.1%",
                "ok>5000: it was 1990",
                "caught_up_ms<9: it was not measured",
            ]
        );
    }

    #[test]
    fn parse_errors_are_explained() {
        for (text, expected) in [
            ("client_gap.p99<250", "unknown metric \"client_gap\"; known: elected_ms,"),
            ("faild<1", "unknown metric \"faild\""),
            ("pause_ms.p98<250", "unknown statistic \"p98\"; known: p50, p99, max"),
            ("failed.p99<1", "is a count and has no statistic"),
            ("pause_ms=5", "one of <, <=, > and >="),
            ("pause_ms<5%", "not in %"),
            ("pause_ms<soon", "\"soon\" is not a valid limit"),
            ("failed<-1", "0 or greater"),
            ("", "no SLO"),
        ] {
            let error = Slo::parse_list(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
