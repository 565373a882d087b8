//! The settings of a drill, and its targets, such as `client_gap_ms.p99<250,failed<0.1%`.
//!
//! A target has three parts: a measure from the report's summary, a comparison sign, and a limit.
//! If the measure is a time, a statistic may follow after a dot: `p50`, `p99` or `max` (the
//! default). The limit of a time is in milliseconds, or in seconds with an `s`. The limit of a
//! count may be a percentage of all writes, with a `%`.

use std::str::FromStr;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::faults::FaultKind;
use super::timeline::TIMES;

/// Counts in the summary that targets can name. Targets can also name the times in [`TIMES`].
const COUNTS: [&str; 8] =
    ["ok", "failed", "unknown", "retried", "acked", "lost", "duplicated", "spurious_elections"];
const STATS: [&str; 3] = ["p50", "p99", "max"];
/// Longer signs come first, because a search for `<` would also find `<=`.
const SIGNS: [(&str, Holds); 4] = [
    ("<=", |value, limit| value <= limit),
    (">=", |value, limit| value >= limit),
    ("<", |value, limit| value < limit),
    (">", |value, limit| value > limit),
];

type Holds = fn(f64, f64) -> bool;

/// Which faults to inflict, how many, under what load, and the time limits.
#[derive(Debug, Clone, Serialize)]
pub struct DrillPlan {
    pub iterations: u32,
    /// Each round has all of these faults, in a random order that depends on the seed. A fault that
    /// is listed twice comes twice in each round.
    pub faults: Vec<FaultKind>,
    /// Clients that embed. If there are any, one more client for each server writes small records.
    pub clients: usize,
    /// Minimum time between the starts of two writes of one client, in milliseconds. The load must
    /// not use all of the machine: otherwise the gap would measure the machine and not the
    /// failover.
    pub pace_ms: u64,
    pub secret_bytes: usize,
    pub seed: u64,
    /// How long to wait before a fault until all nodes follow one leader.
    pub settle_max: Duration,
    /// Time limit from the fault to the first acknowledged write.
    pub failover_max: Duration,
    /// Time limit from the end of the fault until the node is back and has caught up.
    pub return_max: Duration,
    /// How long a node of a remote cluster stays frozen. This is long enough for a new leader to
    /// take over.
    #[serde(skip)]
    pub freeze: Duration,
    /// After this time, a crashed or stopped node of a remote cluster restarts itself, unless it
    /// has a supervisor. `None`: it stays down.
    #[serde(skip)]
    pub downtime: Option<Duration>,
    /// Targets for the drill as a whole.
    pub slo: Vec<Slo>,
}

impl Default for DrillPlan {
    fn default() -> Self {
        Self {
            iterations: 5,
            faults: vec![FaultKind::Crash],
            clients: 4,
            pace_ms: 50,
            secret_bytes: 1024,
            seed: 0,
            settle_max: Duration::from_secs(30),
            failover_max: Duration::from_secs(15),
            return_max: Duration::from_secs(60),
            freeze: Duration::from_millis(1500),
            downtime: Some(Duration::from_secs(1)),
            slo: Vec::new(),
        }
    }
}

/// One target for the drill as a whole.
#[derive(Debug, Clone)]
pub struct Slo {
    text: String,
    measure: Measure,
    holds: Holds,
    limit: f64,
}

#[derive(Debug, Clone, Copy)]
enum Measure {
    /// A time and its statistic.
    Time(&'static str, &'static str),
    Count(&'static str),
    /// A count as a percentage of all writes.
    Share(&'static str),
}

impl Slo {
    /// Parses targets that are separated by commas.
    ///
    /// # Errors
    /// Names the first target that is invalid.
    pub fn list(text: &str) -> Result<Vec<Self>, String> {
        let targets = text.split(',').map(str::trim).filter(|target| !target.is_empty());
        let parse = |target: &str| target.parse().map_err(|error| format!("{target:?}: {error}"));
        let targets: Vec<Self> = targets.map(parse).collect::<Result<_, _>>()?;
        if targets.is_empty() {
            return Err("no target; for example client_gap_ms.p99<250".to_owned());
        }
        Ok(targets)
    }

    /// Returns a sentence if `summary`, the report's summary as JSON, misses the target.
    pub(super) fn missed(&self, summary: &Value) -> Option<String> {
        let count = |name: &str| summary[name].as_f64();
        let (value, unit) = match self.measure {
            Measure::Time(time, stat) => (summary[time][stat].as_f64(), " ms"),
            Measure::Count(name) => (count(name), ""),
            Measure::Share(name) => {
                let writes: f64 = ["ok", "failed", "unknown"].into_iter().filter_map(count).sum();
                (count(name).filter(|_| writes > 0.0).map(|count| count * 100.0 / writes), "%")
            }
        };
        match value {
            None => Some(format!("{}: it was not measured", self.text)),
            Some(value) if (self.holds)(value, self.limit) => None,
            Some(value) => Some(format!("{}: it was {}{unit}", self.text, plain(value))),
        }
    }
}

impl Serialize for Slo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

/// Formats `value` with up to three decimals and without trailing zeros.
fn plain(value: f64) -> String {
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let split = |(word, holds): &(&str, Holds)| {
            text.split_once(word).map(|(name, limit)| (name.trim(), *holds, limit.trim()))
        };
        let Some((name, holds, limit)) = SIGNS.iter().find_map(split) else {
            return Err("a target has one of <, <=, > and >= in it".to_owned());
        };
        let (base, stat) = match name.split_once('.') {
            Some((base, stat)) => (base, Some(stat)),
            None => (name, None),
        };
        let known =
            |names: &[&'static str], name| names.iter().copied().find(|known| *known == name);
        let times = TIMES.map(|(name, _)| name);
        let (measure, limit) = if let Some(time) = known(&times, base) {
            let stat = stat.unwrap_or("max");
            let Some(stat) = known(&STATS, stat) else {
                return Err(format!("no statistic {stat:?}; known: {}", STATS.join(", ")));
            };
            (Measure::Time(time, stat), milliseconds(limit)?)
        } else if let Some(count) = known(&COUNTS, base) {
            if stat.is_some() {
                return Err(format!("{base} is a count and has no statistic"));
            }
            match limit.strip_suffix('%') {
                Some(share) => (Measure::Share(count), number(share)?),
                None => (Measure::Count(count), number(limit)?),
            }
        } else {
            let all = [&times[..], &COUNTS].concat().join(", ");
            return Err(format!("no measure {base:?}; known: {all}"));
        };
        Ok(Self { text: text.to_owned(), measure, holds, limit })
    }
}

fn milliseconds(limit: &str) -> Result<f64, String> {
    if limit.ends_with('%') {
        return Err("a time is limited in ms or s, not in %".to_owned());
    }
    match (limit.strip_suffix("ms"), limit.strip_suffix('s')) {
        (Some(ms), _) => number(ms),
        (None, Some(seconds)) => Ok(number(seconds)? * 1e3),
        (None, None) => number(limit),
    }
}

fn number(text: &str) -> Result<f64, String> {
    let number: Option<f64> = text.trim().parse().ok();
    let number = number.filter(|number| number.is_finite() && *number >= 0.0);
    number.ok_or_else(|| format!("{text:?} is no limit: a number, 0 or greater"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn missed(text: &str) -> Vec<String> {
        let targets = Slo::list(text).unwrap();
        let spread = json!({"p50": 12.0, "p99": 240.0, "max": 1250.5});
        let summary = json!({"client_gap_ms": spread, "view_ms": {"max": null}, "ok": 1990,
            "failed": 2, "unknown": 8, "lost": 0});
        targets.iter().filter_map(|target| target.missed(&summary)).collect()
    }

    #[test]
    fn met_targets_are_not_reported() {
        let met = "client_gap_ms.p99<250, client_gap_ms.p50<=12,client_gap_ms<1.5s,failed<0.2%,\
                   lost<=0,ok>1000,ok>=1990,unknown<9,client_gap_ms.p99<240.5ms";
        assert_eq!(missed(met), Vec::<String>::new());
    }

    #[test]
    fn missed_targets_are_reported_with_their_values() {
        let text = "client_gap_ms.p99<240,client_gap_ms<=1s,failed<0.1%,ok>5000,view_ms<9";
        assert_eq!(
            missed(text),
            [
                "client_gap_ms.p99<240: it was 240 ms",
                "client_gap_ms<=1s: it was 1250.5 ms",
                "failed<0.1%: it was 0.1%",
                "ok>5000: it was 1990",
                "view_ms<9: it was not measured",
            ]
        );
    }

    #[test]
    fn mistakes_are_explained() {
        for (text, part) in [
            ("client_gap.p99<250", "no measure \"client_gap\"; known: detect_ms,"),
            ("faild<1", "no measure \"faild\""),
            ("client_gap_ms.p98<250", "no statistic \"p98\"; known: p50, p99, max"),
            ("failed.p99<1", "is a count and has no statistic"),
            ("client_gap_ms=5", "one of <, <=, > and >="),
            ("client_gap_ms<5%", "not in %"),
            ("client_gap_ms<soon", "\"soon\" is no limit"),
            ("failed<-1", "0 or greater"),
            ("", "no target"),
        ] {
            let error = Slo::list(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
