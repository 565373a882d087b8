//! The report of `failover-drill`.

use itertools::Itertools as _;
use maud::{Html, html};
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::counted;
use stegcluster_ops::drill::DrillReport;
use stegcluster_ops::drill::report::Verdict;
use stegcluster_ops::drill::timeline::IterationReport;
use stegcluster_report::frame::facts;
use stegcluster_report::plot::Event;

use super::chart::Chart;
use super::{Criterion, Page, Run, slowest_failover, table, time_cell};

const INTRODUCTION: &str = "The nodes of the cluster keep a common ledger of records. One node, the \
    leader, puts all writes in order. The drill breaks a node on purpose while clients write, and the \
    others must then elect a new leader. This is called a failover. At the end, the drill looks on every \
    node for each record whose write was acknowledged, that is, confirmed to its client.";

const TRANSFERS: &str = "Between faults, the drill may transfer leadership to a voter that has not \
    failed yet. So a row may begin with another leader than the one that the row above elected.";

/// Explains why the drill checks more records than its load has made requests.
pub const MORE_RECORDS: &str = "There are more records than requests, because the drill also writes small records to time each pause.";

/// A gap between writes is reported if it is this much longer than every measured pause.
const GAP_MARGIN_MS: f64 = 1000.0;

const COLUMNS: [(&str, &str); 5] = [
    ("Leader", "The leader before the fault, and after it."),
    ("Elected", "From the fault until another node had won the election."),
    (
        "Pause",
        "The longest time in which no write succeeded. The drill sends one every few milliseconds.",
    ),
    (
        "Caught up",
        "From the fault until the broken node was back, and had all records. It includes the time for which the drill kept the node away.",
    ),
    ("Failed", "The writes that got no acknowledgement, even after their retries on other nodes."),
];

/// The title of the page.
pub const TITLE: &str = "Failover drill";

/// Returns the page.
pub fn html(report: &DrillReport) -> String {
    let verdict = match report.verdict {
        Verdict::Passed if report.summary.acked == 0 => "passed, but no record was checked",
        Verdict::Interrupted if report.summary.acked == 0 => {
            "interrupted, and no record was checked"
        }
        Verdict::RequestsFailed if report.summary.acked == 0 => {
            "failed, because the cluster did not serve its clients; no record was checked"
        }
        Verdict::Passed => "passed, and no record was lost",
        Verdict::Interrupted => "interrupted, and no record was lost",
        Verdict::RequestsFailed => {
            "failed, because the cluster did not serve its clients, but no record was lost"
        }
        Verdict::Unfinished => "failed, because it could not be completed",
        Verdict::Unsafe => "failed, because a guarantee was broken",
    };
    let page = Page {
        title: TITLE,
        is_passed: report.verdict == Verdict::Passed,
        verdict: verdict.to_owned(),
        findings: report
            .summary
            .examples
            .iter()
            .chain(&report.summary.unfinished)
            .chain(&report.summary.unserved)
            .cloned()
            .chain(cautions(report))
            .chain(
                report
                    .summary
                    .commonest_failure
                    .iter()
                    .map(|cause| format!("The commonest error of a request was: {cause}")),
            )
            .collect(),
        figures: figures(report),
        run: Run {
            started_unix_ms: report.started_unix_ms,
            version: report.config.version,
            is_temporary: report.config.plan.local,
            nodes: &report.config.nodes,
            servers: &report.config.servers,
            load: describe_load(report),
        },
        criteria: vec![
            Criterion::failed_requests(report.summary.counts.failed, report.summary.counts),
            election_criterion(&report.iterations),
        ],
        criteria_note: "The drill fails if it misses the first criterion. How long an election \
            takes depends on the machine, so the second criterion does not change the verdict.",
        chart: chart(report),
        results: results(report),
        details: details(report),
    };
    page.html()
}

/// Returns a sentence for each trouble that neither the verdict nor the times of the faults show.
pub fn cautions(report: &DrillReport) -> Vec<String> {
    let summary = &report.summary;
    let mut cautions = Vec::new();
    let longest_pause_ms = summary.times["pause_ms"].max.unwrap_or(0.0);
    if summary.longest_gap_ms.is_some_and(|gap_ms| gap_ms > longest_pause_ms + GAP_MARGIN_MS) {
        cautions.push(format!(
            "The cluster stored no record for {}, which no measured pause explains. The clients \
             had to wait. The logs of the nodes show whether other nodes failed too.",
            format_ms(summary.longest_gap_ms)
        ));
    }
    if let Some(caution) = summary.counts.describe_no_record() {
        cautions.push(format!("{caution}."));
    }
    for (number, iteration) in (1..).zip(&report.iterations) {
        let missing =
            stegcluster_ops::drill::timeline::describe_missing(&iteration.missing_histories);
        cautions.extend(missing.map(|missing| format!("For fault {number}, {missing}.")));
    }
    // Otherwise the reason for the early end explains the missing times.
    if summary.unmeasured > 0 && summary.unfinished.is_none() {
        let faults = counted(summary.unmeasured, "fault");
        cautions.push(format!(
            "The drill could not time {faults}, for example because other nodes restarted meanwhile."
        ));
    }
    cautions
}

/// Returns true if a reader needs [`MORE_RECORDS`].
pub fn has_more_records(report: &DrillReport) -> bool {
    report.config.plan.clients > 0 && report.summary.acked > report.summary.counts.ok
}

fn figures(report: &DrillReport) -> Vec<(&'static str, String)> {
    let summary = &report.summary;
    let has_load = report.config.plan.clients > 0;
    let failed = if has_load { summary.counts.failed.to_string() } else { "-".to_owned() };
    let lost = if summary.acked == 0 { "-".to_owned() } else { summary.lost.to_string() };
    vec![
        ("Faults", report.iterations.len().to_string()),
        ("Slowest election", format_ms(summary.times["elected_ms"].max)),
        ("Longest pause", format_ms(summary.times["pause_ms"].max)),
        ("Failed requests", failed),
        ("Records checked", summary.acked.to_string()),
        ("Records lost", lost),
    ]
}

fn describe_load(report: &DrillReport) -> String {
    match report.config.plan.clients {
        0 => "None. The chart shows only the small writes that the drill sent to measure how long \
            each failover took."
            .to_owned(),
        clients => format!(
            "{} hid files in images. In addition, one client per node wrote small records. Each \
             client sent a request at most every {} ms.",
            counted(clients, "client"),
            report.config.plan.pace_ms
        ),
    }
}

/// Only the faults that needed an election count. One without a new leader misses the criterion.
pub fn election_criterion(iterations: &[IterationReport]) -> Criterion {
    let time = |it: &IterationReport| match (it.measurement.times().elected_ms, &it.new_leader) {
        (None, Some(_)) => None,
        (elected_ms, _) => Some(elected_ms),
    };
    Criterion::elections(&iterations.iter().filter_map(time).collect_vec())
}

fn chart(report: &DrillReport) -> Chart<'_> {
    let event = |(number, it): (usize, &IterationReport)| Event {
        x: it.t_s,
        number,
        description: it.fault.to_string(),
    };
    let events = (1..).zip(&report.iterations).map(event).collect();
    Chart { buckets: &report.timeline, rate_rps: None, events }
}

fn results(report: &DrillReport) -> Html {
    let header = [&["#", "Fault"][..], &COLUMNS.map(|(name, _)| name)].concat();
    html! {
        (table(&header, (1..).zip(&report.iterations).map(|(number, it)| row(number, it))))
        @if report.iterations.len() > 1 { p class="quiet" { (TRANSFERS) } }
    }
}

fn details(report: &DrillReport) -> Html {
    let faults = report.config.plan.faults.iter().unique_by(|fault| fault.as_str());
    let timelines = (1..).zip(&report.iterations).filter_map(|(number, it)| {
        Some((format!("fault {number} ({})", it.fault), it.measurement.0.as_ref()?))
    });
    html! {
        (slowest_failover(timelines))
        h2 { "The checks" }
        (checks(report))
        @if has_more_records(report) { p class="quiet" { (MORE_RECORDS) } }
        h2 { "How to read the figures" }
        p { (INTRODUCTION) }
        (facts(None, &faults.map(|fault| (fault.as_str(), fault.description())).chain(COLUMNS).collect_vec()))
    }
}

fn row(number: u32, iteration: &IterationReport) -> Vec<String> {
    let new_leader = iteration.new_leader.as_deref().unwrap_or("none");
    let times = iteration.measurement.times();
    vec![
        number.to_string(),
        iteration.fault.to_string(),
        format!("{}\u{a0}→\u{a0}{new_leader}", iteration.old_leader),
        time_cell(times.elected_ms),
        time_cell(times.pause_ms),
        time_cell(times.caught_up_ms),
        iteration.failed.to_string(),
    ]
}

fn checks(report: &DrillReport) -> Html {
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
            "Records that were outdated or changed when a client read them",
            found(summary.linearizable_missed, summary.linearizable_reads, "reads"),
        ),
        ("Terms with two leaders", found(summary.terms_conflicting, summary.terms_led, "terms")),
        ("Healthy leaders that were replaced", summary.spurious_elections.to_string()),
        ("Votes that nobody won, and that were repeated", summary.repeated_votes.to_string()),
    ];
    table(&["Check", "Found"], rows.map(|(check, found)| vec![check.to_owned(), found]))
}

#[cfg(test)]
mod tests {
    use stegcluster_analysis::timeline::with_probe;
    use stegcluster_api::failover::{AlignedHistory, Fact, NodeHistory, Observation, Times};
    use stegcluster_ops::drill::report::{DrillConfig, DrillSummary};
    use stegcluster_ops::drill::timeline::times;
    use stegcluster_ops::drill::{DrillPlan, FaultKind};
    use stegcluster_ops::measurement::Measurement;

    use super::*;

    fn failover(elect_ms: Option<f64>) -> IterationReport {
        let new_leader = elect_ms.map(|_| "n2".to_owned());
        let leader = "n1".parse().unwrap();
        let refused = Fact::FailedProbe {
            leader,
            attempt: 1,
            is_refused: true,
            took_ms: 0.0,
            silent_ms: 0.0,
        };
        let node = "n2".parse().unwrap();
        let observations = vec![
            Observation { at_ms: 0.0, term: 1, fact: refused },
            Observation { at_ms: 20.0, term: 2, fact: Fact::Leader("n2".parse().unwrap()) },
        ];
        let history = NodeHistory { node, process: 1, now_ms: 0.0, observations };
        let mut timeline =
            with_probe(1, &[AlignedHistory::new(history, 0.0, 0.0)], &[30.0]).unwrap();
        timeline.times =
            Times { elected_ms: elect_ms, caught_up_ms: Some(1234.0), ..timeline.times };
        let measurement = Measurement(Some(timeline));
        IterationReport {
            fault: FaultKind::Crash,
            old_leader: "n1".into(),
            new_leader,
            measurement,
            ..Default::default()
        }
    }

    fn report(iterations: Vec<IterationReport>, local: bool) -> DrillReport {
        let summary =
            DrillSummary { times: times(iterations.iter()), acked: 9, ..Default::default() };
        let nodes = vec!["n1".to_owned()];
        let servers = vec!["http://10.0.0.1:8081".to_owned()];
        let plan = DrillPlan { local, ..DrillPlan::default() };
        let config = DrillConfig { nodes, servers, plan, version: "1.2.3" };
        let started_unix_ms = 86_400_000;
        DrillReport {
            schema: 1,
            verdict: Verdict::Passed,
            started_unix_ms,
            iterations,
            timeline: Vec::new(),
            summary,
            config,
        }
    }

    #[test]
    fn page_says_when_and_where_and_draws_its_fault() {
        let page = html(&report(vec![failover(Some(20.0))], true));
        for part in [
            "1970-01-02",
            "stegcluster 1.2.3",
            "Temporary",
            "n1 at http://10.0.0.1:8081",
            "<td>1234\u{a0}ms",
            "1: crash",
            "Writes paused for 30 ms.",
            "<h2>The slowest failover",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!html(&report(Vec::new(), false)).contains("Temporary"));
    }

    #[test]
    fn page_begins_with_the_figures_and_draws_only_the_longest_pause() {
        let mut iterations = vec![failover(Some(20.0)); 3];
        iterations[1].measurement.0.as_mut().unwrap().times.pause_ms = Some(90.0);
        let page = html(&report(iterations, true));
        assert_eq!(page.matches("class=\"diagram\"").count(), 1);
        assert!(page.contains("step by step: fault 2 (crash)"), "{page}");
        let (beginning, _) = page.split_once("<table").unwrap();
        assert!(beginning.contains("<dd>90 ms") && beginning.contains("<svg"), "{beginning}");
    }

    #[test]
    fn passed_drill_still_reports_an_outage_that_its_faults_do_not_explain() {
        let mut report = report(vec![failover(Some(20.0))], true);
        report.summary.longest_gap_ms = Some(500.0);
        assert!(cautions(&report).is_empty());
        report.summary.longest_gap_ms = Some(20_000.0);
        report.summary.counts.no_record = 320;
        report.summary.unmeasured = 1;
        let page = html(&report);
        let (header, _) = page.split_once("</header>").unwrap();
        for part in ["stored no record for 20", "320 embeds made no record", "not time 1 fault"] {
            assert!(header.contains(part), "{part}: {header}");
        }
    }

    #[test]
    fn slow_election_misses_its_criterion_but_does_not_change_the_verdict() {
        let is_met = |times: &[Option<f64>]| {
            election_criterion(&times.iter().map(|&ms| failover(ms)).collect_vec()).is_met
        };
        assert_eq!(is_met(&[]), None);
        assert_eq!(is_met(&[Some(20.0), Some(100.0)]), Some(true));
        assert_eq!(is_met(&[Some(20.0), Some(101.0)]), Some(false));
        assert_eq!(is_met(&[Some(20.0), None]), Some(false));

        let mut slow = report(vec![failover(Some(130.0))], true);
        let page = html(&slow);
        let (verdict, rest) = page.split_once("</header>").unwrap();
        assert!(verdict.contains("<header class=\"good\"><h1>Failover drill: passed"), "{page}");
        assert!(
            !verdict.contains("not met")
                && rest.contains("This criterion of the guide was not met"),
            "{page}"
        );
        let mut unchecked = slow.clone();
        unchecked.summary.acked = 0;
        assert!(!html(&unchecked).contains("no record was lost"));
        slow.summary.lost = 1;
        slow.verdict = Verdict::Unsafe;
        assert!(
            html(&slow).contains("<h1>Failover drill: failed")
                && html(&slow).contains("Records lost</dt><dd>1<")
        );
    }
}
