//! Judges whether the cluster has served the drill's clients, for each kind of request by itself.
//! Commits are so many that their successes would hide the failure of every embed.

use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;

use super::history::{ClientRole, OpKind, OpResult, Operation};
use super::plan::DrillPlan;
use crate::load::meter::RequestCounts;

/// When the cluster had to serve. All times count from the start of the drill.
#[derive(Debug, Clone)]
pub(super) struct Demand {
    /// While the clients ran.
    pub load: Range<Duration>,
    /// The faults that were meant to cause an outage, each until its recovery.
    pub allowed_outages: Vec<Range<Duration>>,
    /// True if Ctrl-C has ended the drill, maybe before the first response.
    pub is_interrupted: bool,
}

/// Returns a sentence for each way in which the cluster has not served the requests of `plan`.
pub(super) fn check(operations: &[Operation], plan: &DrillPlan, demand: &Demand) -> Vec<String> {
    let writes: &[OpKind] = if plan.clients > 0 { &[OpKind::Embed, OpKind::Commit] } else { &[] };
    let kinds = writes.iter().copied().chain([OpKind::Read]);
    kinds.filter_map(|kind| check_kind(operations, kind, plan.failover_timeout, demand)).collect()
}

fn check_kind(
    operations: &[Operation],
    kind: OpKind,
    outage_max: Duration,
    demand: &Demand,
) -> Option<String> {
    let requests = operations.iter().filter(|op| op.kind == kind && op.role != ClientRole::Probe);
    let (served, failed): (Vec<&Operation>, Vec<&Operation>) = requests
        .partition(|op| !matches!(op.result, OpResult::Failed { .. } | OpResult::Unknown { .. }));
    if served.is_empty() && !demand.is_interrupted {
        return Some(format!("no {kind} was served"));
    }
    let outage = longest_outage(&served, demand);
    if outage > outage_max {
        return Some(format!(
            "no {kind} was served for {:.1} s, and a failover may take {} s",
            outage.as_secs_f64(),
            outage_max.as_secs()
        ));
    }
    // A read goes to one node without retries, so it fails while that node is down.
    if kind == OpKind::Read {
        return None;
    }
    let is_excused = |op: &Operation| {
        demand.allowed_outages.iter().any(|it| op.invoked < it.end && it.start < op.completed)
    };
    let counts = RequestCounts {
        ok: served.len() as u64,
        failed: failed.into_iter().filter(|op| !is_excused(op)).count() as u64,
        ..RequestCounts::default()
    };
    let sentence = format!("{} of {} {kind}s failed", counts.failed, counts.total());
    counts.has_too_many_failures().then_some(sentence)
}

/// Returns the longest time under load in which no request was served, and no outage was allowed.
fn longest_outage(served: &[&Operation], demand: &Demand) -> Duration {
    let Range { start, end } = demand.load;
    let responses = served.iter().map(|op| op.completed.min(end)).chain([end]).map(|at| at..at);
    let covered = responses.chain(demand.allowed_outages.iter().cloned());
    let mut covered_until = start;
    let mut longest = Duration::ZERO;
    for interval in covered.sorted_by_key(|interval| interval.start) {
        longest = longest.max(interval.start.saturating_sub(covered_until));
        covered_until = covered_until.max(interval.end);
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [OpKind; 3] = [OpKind::Embed, OpKind::Commit, OpKind::Read];

    /// Returns a served request of each kind in each second of a minute, unless `is_missing`.
    fn minute(is_missing: impl Fn(OpKind, u64) -> bool) -> Vec<Operation> {
        let requests = ALL.into_iter().cartesian_product(0..60);
        let served = |(kind, second)| Operation {
            role: ClientRole::Load,
            server: None,
            kind,
            id: "id".parse().unwrap(),
            invoked: Duration::from_secs(second),
            completed: Duration::from_secs(second),
            attempts: 1,
            result: OpResult::NoRecord,
        };
        requests.filter(|&(kind, second)| !is_missing(kind, second)).map(served).collect()
    }

    fn problems(
        operations: &[Operation],
        clients: usize,
        allowed: Option<Range<u64>>,
    ) -> Vec<String> {
        let seconds = |it: Range<u64>| Duration::from_secs(it.start)..Duration::from_secs(it.end);
        let allowed_outages = allowed.into_iter().map(seconds).collect();
        let demand = Demand { load: seconds(0..60), allowed_outages, is_interrupted: false };
        check(operations, &DrillPlan { clients, ..DrillPlan::default() }, &demand)
    }

    #[test]
    fn each_kind_of_request_is_judged_by_itself() {
        assert_eq!(problems(&minute(|_, _| false), 4, None), [""; 0]);
        for blocked in ALL {
            let expected = format!("no {blocked} was served");
            assert_eq!(problems(&minute(|kind, _| kind == blocked), 4, None), [expected]);
        }
        let mut operations = minute(|_, _| false);
        operations[0].result = OpResult::Failed { cause: String::new() };
        assert_eq!(problems(&operations, 4, None), ["1 of 60 embeds failed"]);
        operations.extend(minute(|_, _| false));
        assert_eq!(problems(&operations, 4, None), [""; 0], "that is under 1 %");
    }

    #[test]
    fn outage_fails_at_any_time_and_without_load_unless_it_was_meant() {
        for outage in [0..20, 20..40, 40..60] {
            let operations = minute(|_, second| outage.contains(&second));
            assert_eq!(problems(&operations, 4, None).len(), ALL.len(), "{outage:?}");
            assert!(problems(&operations, 0, None)[0].starts_with("no read was served for 2"));
            assert_eq!(problems(&operations, 4, Some(outage)), [""; 0]);
        }
        assert_eq!(problems(&minute(|_, second| (20..34).contains(&second)), 4, None), [""; 0]);
    }
}
