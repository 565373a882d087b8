//! The report of `bench`.

use itertools::Itertools as _;
use maud::{Html, html};
use stegcluster_api::failover::{Timeline, format_ms};
use stegcluster_api::ident::counted;
use stegcluster_ops::load::BenchReport;
use stegcluster_ops::load::Verdict;
use stegcluster_ops::load::report::NodeReport;
use stegcluster_ops::load::series::TimeBucket;
use stegcluster_report::frame::facts;
use stegcluster_report::plot::Event;

use super::chart::Chart;
use super::{Criterion, Page, Run, slowest_failover, table, time_cell};

/// The monitor notices a failed leader at most this many seconds after its fault.
const SAME_FAULT_S_MAX: f64 = 1.0;

/// The title of the page.
pub const TITLE: &str = "Load test";

/// How often a request of the run could be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempts {
    One,
    WithRetries,
}

/// Returns the page. `slices` has the buckets of the chart.
pub fn html(report: &BenchReport, slices: &[TimeBucket], attempts: Attempts) -> String {
    let verdict = report.headline();
    let verdict = match report.rate_rps {
        Some(rate) if report.fell_behind => format!(
            "the cluster fell behind, with {:.1} of {rate} requests per second; {verdict}",
            report.throughput_rps
        ),
        _ => verdict,
    };
    let mut findings = Vec::new();
    if let Some(caution) = report.counts.describe_no_record() {
        findings.push(format!("{caution}."));
    }
    if !report.node_losses.is_empty() {
        let caution = "A node stopped responding during this run. bench does not check whether \
            records were lost; failover-drill does.";
        findings.push(caution.to_owned());
    }
    if report.interrupted {
        findings.push("The run was interrupted, so it is shorter than planned.".to_owned());
    }
    findings.extend(report.outage.iter().map(|cause| format!("The run ended early: {cause}")));
    let incidents = incidents(report);
    let event = |(number, it): (usize, &Incident)| Event {
        x: it.t_s,
        number,
        description: it.description.clone(),
    };
    let events = (1..).zip(&incidents).map(event).collect();
    let page = Page {
        title: TITLE,
        is_passed: report.verdict == Verdict::Passed,
        verdict,
        findings,
        figures: figures(report),
        run: Run {
            started_unix_ms: report.started_unix_ms,
            version: &report.version,
            is_temporary: report.local,
            nodes: &report.nodes,
            servers: &report.addresses,
            load: describe_load(report),
        },
        criteria: vec![
            Criterion::failed_requests(report.counts.unstored(), report.counts),
            Criterion::elections(
                &report
                    .leader_changes
                    .iter()
                    .filter_map(|it| it.measurement.times().elected_ms.map(Some))
                    .collect_vec(),
            ),
        ],
        criteria_note: "The first criterion decides the verdict, unless the quorum was missing. The second \
             is only for your information.",
        chart: Chart { buckets: slices, rate_rps: report.rate_rps, events },
        results: html! { (incident_table(&incidents)) (nodes(report)) },
        details: details(report, attempts),
    };
    page.html()
}

fn figures(report: &BenchReport) -> Vec<(&'static str, String)> {
    vec![
        ("Requests per second", format!("{:.1}", report.throughput_rps)),
        ("Mean latency", format_ms(report.latency_ms.mean)),
        ("Latency p50", format_ms(report.latency_ms.p50)),
        ("Latency p99", format_ms(report.latency_ms.p99)),
        ("Longest gap", format_ms(report.max_gap_ms)),
        ("Elections", report.elections.to_string()),
    ]
}

fn describe_load(report: &BenchReport) -> String {
    let clients = counted(report.clients, "client");
    let mode = &report.mode;
    let duration = format_ms(report.duration_s * 1e3);
    match report.rate_rps {
        Some(rate) => format!(
            "{rate} requests ({mode}) were due in each second, from up to {clients}. The latency \
             counts from when its request was due. The run took {duration}."
        ),
        None => format!(
            "{clients} sent requests ({mode}), each after its previous response. The latency counts \
             from when its request was sent. The run took {duration}."
        ),
    }
}

/// A failover, or the loss of a node that caused none.
struct Incident {
    /// When it began, in seconds since the start of the run.
    t_s: f64,
    description: String,
    elected_ms: Option<f64>,
    first_commit_ms: Option<f64>,
}

/// Returns the incidents during the run, sorted by time.
fn incidents(report: &BenchReport) -> Vec<Incident> {
    let mut incidents = Vec::new();
    let mut losses = report.node_losses.clone();
    for change in &report.leader_changes {
        let t_s = change.fault_t_s.unwrap_or(change.t_s);
        if let Some(timeline) = &change.measurement.0 {
            losses.retain(|loss| {
                loss.node != timeline.old_leader.as_str()
                    || (t_s - loss.t_s).abs() >= SAME_FAULT_S_MAX
            });
        }
        let description = match change.measurement.steps().first() {
            Some(fault) => format!("{}, {} leads", fault.label, change.leader),
            None => format!("{} leads", change.leader),
        };
        let elected_ms = change.measurement.times().elected_ms;
        let first_commit_ms = change.measurement.0.as_ref().and_then(Timeline::first_commit_ms);
        incidents.push(Incident { t_s, description, elected_ms, first_commit_ms });
    }
    for loss in losses {
        let description = format!("{} is silent", loss.node);
        incidents.push(Incident {
            t_s: loss.t_s,
            description,
            elected_ms: None,
            first_commit_ms: None,
        });
    }
    incidents.retain(|it| (0.0..=report.duration_s).contains(&it.t_s));
    incidents.sort_by(|a, b| a.t_s.total_cmp(&b.t_s));
    incidents
}

fn incident_table(incidents: &[Incident]) -> Html {
    let row = |(number, it): (usize, &Incident)| {
        vec![
            number.to_string(),
            format!("{:.1}\u{a0}s", it.t_s),
            it.description.clone(),
            time_cell(it.elected_ms),
            time_cell(it.first_commit_ms),
        ]
    };
    html! {
        @if !incidents.is_empty() {
            (table(&["#", "At", "Event", "Elected", "First commit"], (1..).zip(incidents).map(row)))
        }
    }
}

fn details(report: &BenchReport, attempts: Attempts) -> Html {
    let (failed, median) = if attempts == Attempts::WithRetries {
        (
            "The request got no successful response, even after its retries on other nodes.",
            "The median. Half of the successful requests took at most this long, with their retries.",
        )
    } else {
        (
            "The request got no successful response. Each request was sent only once.",
            "The median. Half of the successful requests took at most this long.",
        )
    };
    let failures =
        report.failures.iter().map(|(cause, times)| vec![times.to_string(), cause.clone()]);
    let timelines = report.leader_changes.iter().filter_map(|it| {
        Some((format!("term {}, from {:.1} s on", it.term, it.t_s), it.measurement.0.as_ref()?))
    });
    html! {
        (slowest_failover(timelines))
        @if !report.failures.is_empty() {
            h2 { "Why requests failed" }
            (table(&["Requests", "Cause"], failures))
        }
        h2 { "How to read the figures" }
        (facts(None, &[
            ("Failed", failed),
            ("Latency p50", median),
            ("Latency p99", "All but one in a hundred took at most this long."),
            ("Longest gap", "The longest time in which no request succeeded."),
            ("First commit", "From the fault until the new leader had stored its first entry on a majority of the nodes. A client may wait longer."),
        ]))
    }
}

fn nodes(report: &BenchReport) -> Html {
    let row = |(name, node): (&String, &NodeReport)| {
        let latency = &node.latency_ms;
        let counts = [
            name.clone(),
            node.ok.to_string(),
            node.no_record.to_string(),
            node.failed.to_string(),
        ];
        counts.into_iter().chain([latency.p50, latency.p99, latency.max].map(time_cell)).collect()
    };
    table(
        &["Node", "OK", "No record", "Failed", "p50", "p99", "Max"],
        report.per_node.iter().map(row),
    )
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::load::report::LeaderChangeReport;

    use super::*;

    fn report(duration_s: f64) -> BenchReport {
        BenchReport { duration_s, requests: 4500, ..BenchReport::default() }
    }

    #[test]
    fn page_mentions_retries_only_if_the_run_had_them() {
        for (attempts, has_retries) in [(Attempts::WithRetries, true), (Attempts::One, false)] {
            assert_eq!(html(&report(9.0), &[], attempts).contains("retr"), has_retries);
        }
    }

    #[test]
    fn page_has_the_verdict_the_leaders_and_no_foreign_markup() {
        let change = |t_s, leader: &str| LeaderChangeReport {
            t_s,
            leader: leader.into(),
            term: 2,
            ..Default::default()
        };
        let leader_changes = vec![change(-1.0, "n1"), change(2.5, "n2")];
        let mut run = BenchReport { leader_changes, rate_rps: Some(500.0), ..report(9.0) };
        run.counts.failed = 45;
        run.counts.ok = 4455;
        run.failures.insert("<script>".to_owned(), 45);
        let page = html(&run, &[], Attempts::WithRetries);
        for part in
            ["45 of 4500 requests failed", "(1.00 %)</td><td>NOT MET", "n2 leads", "was due"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
        let behind = html(
            &BenchReport {
                fell_behind: true,
                verdict: Verdict::Passed,
                rate_rps: Some(15.0),
                ..report(9.0)
            },
            &[],
            Attempts::WithRetries,
        );
        assert!(behind.contains("fell behind") && behind.contains("class=\"good\""), "{behind}");
        assert!(!page.contains("n1 leads") && !page.contains("<script>"), "{page}");
    }
}
