//! The report of `failover-drill`. Begin with [`html()`].

use itertools::Itertools as _;
use maud::{Markup, html};
use stegcluster_ops::drill::DrillReport;
use stegcluster_ops::drill::report::Verdict;
use stegcluster_ops::drill::timeline::{IterationReport, Milestone};

use super::chart::{Chart, Event, EventKind};
use super::{Criterion, ELECTION_MS_MAX, Page, Run, definitions, milliseconds, table};
use crate::output::count;

const INTRODUCTION: &str = "The nodes of the cluster keep a common ledger of records. One node, the \
    leader, puts all writes in order. The drill breaks a node on purpose while clients write, and the \
    others must then elect a new leader. This is called a failover. At the end, the drill looks on every \
    node for each record whose write was acknowledged, that is, confirmed to its client.";

const COLUMNS: [(&str, &str); 7] = [
    ("Leader", "The leader before the fault, and after it."),
    ("Elected", "From the fault until another node showed itself as the leader."),
    (
        "First write",
        "From the fault until another node acknowledged a new write. A leader that hands its role over still takes writes, so this can precede the election.",
    ),
    ("Pause", "The longest time in which no client's write succeeded."),
    ("Rejoin", "From the return of the broken node until it had all records again."),
    (
        "Recovered",
        "From the fault until that same moment. It includes the time for which the drill kept the node away.",
    ),
    ("Failed", "The writes that got no acknowledgement, even after their retries on other nodes."),
];

const TIMELINE_TERMS: [(&str, &str); 3] = [
    (
        "first commit",
        "The first write of the table above. The drill sends such small writes to time the failover.",
    ),
    (
        "first response",
        "The first success for one of the clients. It comes later if a client must first retry, or hide a file.",
    ),
    ("solo mode", "A node without a majority still hides files in images, but makes no records."),
];

/// Returns the page.
pub fn html(report: &DrillReport) -> String {
    let counts = report.summary.counts;
    let failed = counts.failed + counts.unknown;
    let verdict = match report.verdict() {
        Verdict::Passed if report.summary.acked == 0 => "passed, but no record was checked",
        Verdict::Interrupted if report.summary.acked == 0 => {
            "interrupted, and no record was checked"
        }
        Verdict::Passed => "passed, and no record was lost",
        Verdict::Interrupted => "interrupted, and no record was lost",
        Verdict::TargetMissed => "failed, because a target was missed",
        Verdict::Unfinished => "failed, because the cluster did not recover",
        Verdict::Unsafe => "failed, because a guarantee was broken",
    };
    let page = Page {
        title: "Failover drill",
        is_passed: report.verdict() == Verdict::Passed,
        verdict: verdict.to_owned(),
        findings: findings(report),
        run: Run {
            started_unix_ms: report.started_unix_ms,
            version: report.config.version,
            is_temporary: report.config.local,
            nodes: &report.config.nodes,
            servers: &report.config.servers,
            load: describe_load(report),
        },
        criteria: vec![
            Criterion::failed_requests(failed, counts.ok + failed),
            election_criterion(&report.iterations),
        ],
        chart: chart(report),
        details: details(report),
    };
    page.html()
}

/// Says what failed, for how long, and whether anything was lost.
fn findings(report: &DrillReport) -> Vec<String> {
    let summary = &report.summary;
    let kinds =
        summary.by_fault.iter().map(|(fault, stats)| format!("{} × {fault}", stats.iterations));
    let mut findings = Vec::new();
    if !report.iterations.is_empty() {
        findings.push(format!(
            "The drill caused {} on purpose: {}.",
            count(report.iterations.len(), "fault", "faults"),
            kinds.format(", ")
        ));
    }
    // After Ctrl-C, the load ends before the drill does.
    let pause_ms = match summary.times["client_gap_ms"].max {
        Some(_) if !summary.interrupted => Some(summary.max_gap_ms),
        around_faults => around_faults,
    };
    if pause_ms.is_some() {
        findings.push(format!(
            "The longest pause without a successful write was {}.",
            milliseconds(pause_ms)
        ));
    }
    findings.push(match summary.acked {
        0 => "No record was checked.".to_owned(),
        acked => format!(
            "The clients and the drill itself had {acked} records acknowledged. Of these, {} were lost, and {} were stored twice.",
            summary.lost, summary.duplicated
        ),
    });
    findings.extend(summary.examples.iter().chain(&summary.unfinished).cloned());
    findings.extend(summary.missed.iter().map(|miss| format!("The run missed its target {miss}.")));
    findings
}

fn describe_load(report: &DrillReport) -> String {
    match report.config.plan.clients {
        0 => "None. The chart shows only the writes with which the drill timed each failover."
            .to_owned(),
        clients => format!(
            "{} hid files in images, and one more for each node wrote small records. Each sent a request \
             at most every {} ms.",
            count(clients, "client", "clients"),
            report.config.plan.pace_ms
        ),
    }
}

/// Only the faults that needed an election count. One without a new leader misses the criterion.
fn election_criterion(iterations: &[IterationReport]) -> Criterion {
    let elections = iterations.iter().filter(|it| it.elect_ms.is_some() || it.new_leader.is_none());
    let times_ms = elections.map(|iteration| iteration.elect_ms).collect_vec();
    if times_ms.is_empty() {
        return Criterion::election("no election was timed".to_owned(), None);
    }
    let in_time = times_ms.iter().flatten().filter(|&&ms| ms <= ELECTION_MS_MAX).count();
    let slowest = if times_ms.contains(&None) {
        "after one fault, no leader was elected".to_owned()
    } else {
        format!(
            "the slowest took {}",
            milliseconds(times_ms.iter().flatten().copied().reduce(f64::max))
        )
    };
    let measured = format!("{in_time} of {} in time; {slowest}", times_ms.len());
    Criterion::election(measured, Some(in_time == times_ms.len()))
}

fn chart(report: &DrillReport) -> Chart<'_> {
    let mut events = Vec::new();
    for (number, iteration) in (1..).zip(&report.iterations) {
        let label = format!("{number}: {}", iteration.fault);
        events.push(Event { t_s: iteration.t_s, kind: EventKind::Fault, label });
        if let Some((leader, after_ms)) = iteration.new_leader.as_ref().zip(iteration.elect_ms) {
            let t_s = iteration.t_s + after_ms / 1e3;
            events.push(Event {
                t_s,
                kind: EventKind::NewLeader,
                label: format!("{leader} leads"),
            });
        }
    }
    // Temporary nodes need some time to form their cluster, and the last bucket is incomplete.
    let all = report.timeline.split_last().map_or(&[][..], |(_, whole)| whole);
    let first_event_s = events.first().map_or(f64::INFINITY, |event| event.t_s);
    let idle = all.iter().take_while(|it| it.ok + it.failed == 0 && it.t_s < first_event_s).count();
    let bucket_s = report.timeline.get(1).map_or(1.0, |second| second.t_s);
    Chart { buckets: &all[idle.saturating_sub(1)..], bucket_s, rate_rps: None, events }
}

fn details(report: &DrillReport) -> Markup {
    let header = [&["#", "Fault"][..], &COLUMNS.map(|(name, _)| name)].concat();
    let faults = report.config.plan.faults.iter().unique_by(|fault| fault.as_str());
    html! {
        h2 { "The faults" }
        p { (INTRODUCTION) }
        (table(&header, (1..).zip(&report.iterations).map(|(number, it)| row(number, it))))
        (definitions(faults.map(|fault| (fault.as_str(), fault.description())).chain(COLUMNS)))
        h2 { "The timeline of each fault" }
        p class="quiet" {
            "All times count from the fault. The other nodes first suspect the leader, then declare it dead, "
            "and then a majority of them (a quorum) agrees to hold an election. Each election begins a new term, "
            "which is numbered. The fault that is called term is unrelated: it is short for the signal SIGTERM."
        }
        div class="timelines" {
            @for (number, iteration) in (1..).zip(&report.iterations) { (timeline(number, iteration)) }
        }
        (definitions(TIMELINE_TERMS))
        h2 { "The checks" }
        (checks(report))
    }
}

fn row(number: u32, iteration: &IterationReport) -> Vec<String> {
    let new_leader = iteration.new_leader.as_deref().unwrap_or("none");
    vec![
        number.to_string(),
        iteration.fault.to_owned(),
        format!("{} → {new_leader}", iteration.old_leader),
        milliseconds(iteration.elect_ms),
        milliseconds(iteration.first_commit_ms),
        milliseconds(iteration.client_gap_ms),
        milliseconds(iteration.rejoin_ms),
        milliseconds(iteration.caught_up_ms),
        (iteration.failed + iteration.unknown).to_string(),
    ]
}

fn timeline(number: u32, iteration: &IterationReport) -> Markup {
    html! {
        table {
            caption { "Fault " (number) ": " (iteration.fault) }
            @for Milestone { t_ms, label } in &iteration.timeline {
                tr { td class="time" { (milliseconds(*t_ms)) } td { (label) } }
            }
        }
    }
}

fn checks(report: &DrillReport) -> Markup {
    let summary = &report.summary;
    let found = |found: u64, among: u64, what: &str| match among {
        0 => "not checked".to_owned(),
        _ => format!("{found}, among {among} {what}"),
    };
    let rows = [
        ("Records that a node lacks", found(summary.lost, summary.acked, "acknowledged records")),
        (
            "Records that a node has twice",
            found(summary.duplicated, summary.acked, "acknowledged records"),
        ),
        (
            "Records that a read returned outdated or changed",
            found(summary.linearizable_missed, summary.linearizable_reads, "reads"),
        ),
        ("Terms with two leaders", found(summary.terms_conflicting, summary.terms_led, "terms")),
        ("Elections that no fault caused", summary.spurious_elections.to_string()),
    ];
    table(&["Check", "Found"], rows.map(|(check, found)| vec![check.to_owned(), found]))
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::drill::DrillPlan;
    use stegcluster_ops::drill::report::{DrillConfig, DrillSummary};
    use stegcluster_ops::drill::timeline::times;

    use super::*;

    fn failover(elect_ms: Option<f64>) -> IterationReport {
        let new_leader = elect_ms.map(|_| "n2".to_owned());
        let times = IterationReport {
            rejoin_ms: Some(7.0),
            caught_up_ms: Some(1234.0),
            ..Default::default()
        };
        IterationReport { fault: "crash", old_leader: "n1".into(), new_leader, elect_ms, ..times }
    }

    fn report(iterations: Vec<IterationReport>, local: bool) -> DrillReport {
        let summary =
            DrillSummary { times: times(iterations.iter()), acked: 9, ..Default::default() };
        let nodes = vec!["n1".to_owned()];
        let servers = vec!["http://10.0.0.1:8081".to_owned()];
        let config =
            DrillConfig { local, nodes, servers, plan: DrillPlan::default(), version: "1.2.3" };
        let started_unix_ms = 86_400_000;
        DrillReport {
            schema: 1,
            started_unix_ms,
            iterations,
            timeline: Vec::new(),
            summary,
            seed: 0,
            config,
        }
    }

    #[test]
    fn page_says_when_and_where_and_counts_the_rejoin_from_the_fault() {
        let page = html(&report(vec![failover(Some(20.0))], true));
        for part in [
            "1970-01-02",
            "stegcluster 1.2.3",
            "Temporary",
            "n1 at http://10.0.0.1:8081",
            "<td>1234 ms",
            "n2 leads",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!html(&report(Vec::new(), false)).contains("Temporary"));
    }

    #[test]
    fn slow_election_misses_its_criterion_but_only_a_loss_changes_the_verdict() {
        let is_met = |times: &[Option<f64>]| {
            election_criterion(&times.iter().map(|&ms| failover(ms)).collect_vec()).is_met
        };
        assert_eq!(is_met(&[]), None);
        assert_eq!(is_met(&[Some(20.0), Some(100.0)]), Some(true));
        assert_eq!(is_met(&[Some(20.0), Some(101.0)]), Some(false));
        assert_eq!(is_met(&[Some(20.0), None]), Some(false));

        let mut slow = report(vec![failover(Some(130.0))], true);
        assert!(html(&slow).contains("<h1>Failover drill: passed"));
        let mut unchecked = slow.clone();
        unchecked.summary.acked = 0;
        assert!(!html(&unchecked).contains("no record was lost"));
        slow.summary.lost = 1;
        assert!(
            html(&slow).contains("<h1>Failover drill: failed")
                && html(&slow).contains("1 were lost")
        );
    }
}
