//! The report of one fault, and the statistics of several. See [`IterationReport`].

use std::collections::BTreeMap;

use serde::Serialize;

use super::faults::FaultKind;
use crate::measurement::{Measurement, TIMES};

/// One fault and its effects.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct IterationReport {
    /// What has hit the leader.
    pub fault: FaultKind,
    /// When the fault began, in seconds since the start of the drill.
    pub t_s: f64,
    /// The name of the node that the fault hit.
    pub old_leader: String,
    /// `None` if no leader was elected in time.
    pub new_leader: Option<String>,
    /// The term of the new leader, or of the old one if there is none.
    pub term: u64,
    /// The timeline of the failover, if the nodes' histories have it.
    #[serde(flatten)]
    pub measurement: Measurement,
    /// The running nodes that did not send their history in time. The timeline lacks their steps,
    /// and maybe some of its times.
    pub missing_histories: Vec<String>,
    /// The load's writes that succeeded during this fault and its recovery.
    pub ok: u64,
    /// Includes the writes of unknown outcome.
    pub failed: u64,
    /// The failed writes that may have taken effect.
    pub unknown: u64,
}

/// Returns a sentence on the `nodes` whose histories a timeline lacks, if there are any.
pub fn describe_missing(nodes: &[String]) -> Option<String> {
    let names = nodes.join(", ");
    (!nodes.is_empty()).then(|| {
        format!("the timeline is incomplete, because the history of {names} did not arrive in time")
    })
}

/// Nearest-rank percentiles. `None` if there are no samples.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Quantiles {
    /// The median.
    pub p50: Option<f64>,
    /// The 99th percentile. Equals `max` with fewer than 100 samples.
    pub p99: Option<f64>,
    /// The largest sample.
    pub max: Option<f64>,
}

impl Quantiles {
    /// Computes the percentiles of `values`, skipping `None`.
    pub fn from_samples(values: impl Iterator<Item = Option<f64>>) -> Self {
        let mut values: Vec<f64> = values.flatten().collect();
        values.sort_unstable_by(f64::total_cmp);
        let rank = |quantile: f64| {
            let rank = (quantile * values.len() as f64).ceil() as usize;
            values.get(rank.saturating_sub(1)).copied()
        };
        Self { p50: rank(0.5), p99: rank(0.99), max: rank(1.0) }
    }
}

/// The percentiles of each time, by its name.
pub type TimingStats = BTreeMap<&'static str, Quantiles>;

/// Computes the percentiles of each time over `iterations`.
pub fn times<'a>(iterations: impl Iterator<Item = &'a IterationReport> + Clone) -> TimingStats {
    let all = iterations.map(|iteration| iteration.measurement.times());
    TIMES
        .into_iter()
        .map(|(name, get)| (name, Quantiles::from_samples(all.clone().map(get))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_nearest_rank_and_skip_missing_samples() {
        let quantiles =
            Quantiles::from_samples([Some(3.0), None, Some(1.0), Some(2.0)].into_iter());
        assert_eq!(quantiles, Quantiles { p50: Some(2.0), p99: Some(3.0), max: Some(3.0) });
        assert_eq!(Quantiles::from_samples(std::iter::empty()), Quantiles::default());
    }
}
