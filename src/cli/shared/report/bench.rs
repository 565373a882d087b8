//! The report of `bench`. Begin with [`html()`].

use itertools::Itertools as _;
use maud::{Markup, html};
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::counted;
use stegcluster_ops::load::BenchReport;
use stegcluster_ops::load::meter::SLICE;
use stegcluster_ops::load::report::{NodeLossReport, NodeReport};
use stegcluster_ops::load::series::TimeBucket;
use stegcluster_report::frame::facts;

use super::chart::{Chart, Event, EventKind};
use super::{Criterion, Page, Run, slowest_failover, table};

/// Maximum run length, in seconds, that is plotted in slices.
const SLICED_S_MAX: f64 = 30.0;
/// With fewer requests in an average slice, its percentiles would mean nothing.
const SLICE_REQUESTS_MIN: f64 = 10.0;

/// The monitor notices a failed leader at most this many seconds after its fault.
const SAME_FAULT_S_MAX: f64 = 1.0;

/// Returns the page. `slices` has the results in short buckets, which the chart of a short run uses.
pub fn html(report: &BenchReport, slices: &[TimeBucket]) -> String {
    let failed = report.counts.failed;
    let verdict = match (failed, report.requests) {
        (_, 0) => "no request was completed".to_owned(),
        (0, requests) => format!("all {requests} requests succeeded"),
        (_, requests) => format!("{failed} of {requests} requests failed"),
    };
    let verdict = match report.rate_rps {
        Some(rate) if report.fell_behind => format!(
            "the cluster fell behind, with {:.1} of {rate} requests per second; {verdict}",
            report.throughput_rps
        ),
        _ => verdict,
    };
    let latency = &report.latency_ms;
    let mut findings = vec![
        format!(
            "The cluster completed {:.1} requests per second, for {:.1} s. Half of them took at most {}, \
             90 % at most {} and 99 % at most {}. The slowest took {}, and the mean was {}.",
            report.throughput_rps,
            report.duration_s,
            format_ms(latency.p50),
            format_ms(latency.p90),
            format_ms(latency.p99),
            format_ms(latency.max),
            format_ms(latency.mean)
        ),
        format!(
            "The longest time without a successful request was {}. The cluster held {}.",
            format_ms(report.max_gap_ms),
            counted(report.elections, "election")
        ),
    ];
    if report.counts.no_record > 0 {
        let embeds = counted(report.counts.no_record, "embed");
        findings.push(format!("{embeds} made no record, because the node had no quorum."));
    }
    if !report.node_losses.is_empty() {
        let nodes = report.node_losses.iter().map(|loss| &loss.node).unique().join(", ");
        findings.push(format!(
        "During the run, {nodes} stopped responding at least once. A load test does not look for lost records; \
         failover-drill does."
    ));
    }
    if report.interrupted {
        findings.push("The run was interrupted, so it is shorter than planned.".to_owned());
    }
    findings.extend(report.outage.iter().map(|cause| format!("The run ended early: {cause}")));
    let page = Page {
        title: "Load test",
        is_passed: failed == 0 && report.requests > 0 && !report.fell_behind,
        verdict,
        findings,
        run: Run {
            started_unix_ms: report.started_unix_ms,
            version: &report.version,
            is_temporary: report.local,
            nodes: &report.nodes,
            servers: &report.servers,
            load: describe_load(report),
        },
        criteria: vec![
            Criterion::failed_requests(failed, report.requests),
            Criterion::elections(
                &report
                    .leader_changes
                    .iter()
                    .filter_map(|it| it.measurement.times().elected_ms.map(Some))
                    .collect_vec(),
            ),
        ],
        results: nodes(report),
        chart: chart(report, slices),
        details: details(report),
    };
    page.html()
}

fn describe_load(report: &BenchReport) -> String {
    let clients = counted(report.clients, "client");
    let mode = &report.mode;
    match report.rate_rps {
        Some(rate) => format!(
            "{rate} requests ({mode}) were due in each second, from up to {clients}. A response time \
             counts from when its request was due."
        ),
        None => format!(
            "{clients} sent requests ({mode}), each after its previous response. A response time counts \
             from when its request was sent."
        ),
    }
}

fn chart<'a>(report: &'a BenchReport, slices: &'a [TimeBucket]) -> Chart<'a> {
    let requests_per_slice = report.requests as f64 / slices.len().max(1) as f64;
    let is_dense = report.duration_s <= SLICED_S_MAX && requests_per_slice >= SLICE_REQUESTS_MIN;
    let is_sliced = is_dense || report.timeline.len() <= 2;
    let (buckets, bucket_s) =
        if is_sliced { (slices, SLICE.as_secs_f64()) } else { (&report.timeline[..], 1.0) };
    // The run ends within the last bucket, whose rate would be too low.
    let whole = buckets.partition_point(|bucket| bucket.t_s + bucket_s <= report.duration_s);
    let changes =
        report.leader_changes.iter().filter(|it| (0.0..=report.duration_s).contains(&it.t_s));
    let events = changes.map(|change| Event {
        t_s: change.t_s,
        kind: EventKind::NewLeader,
        label: format!("{} leads", change.leader),
    });
    let fault = |t_s, label| Event { t_s, kind: EventKind::Fault, label };
    let failovers =
        report.leader_changes.iter().filter_map(|it| it.fault_t_s.zip(it.measurement.0.as_ref()));
    let is_explained = |loss: &&NodeLossReport| {
        failovers.clone().any(|(t_s, it)| {
            it.old_leader.as_str() == loss.node && (t_s - loss.t_s).abs() < SAME_FAULT_S_MAX
        })
    };
    let losses = report.node_losses.iter().filter(|loss| !is_explained(loss));
    let faults = (failovers
        .clone()
        .filter_map(|(t_s, it)| Some(fault(t_s, it.steps.first()?.label.clone()))))
    .chain(losses.map(|loss| fault(loss.t_s, format!("{} is silent", loss.node))))
    .filter(|event| (0.0..=report.duration_s).contains(&event.t_s));
    let buckets = if whole == 0 { buckets } else { &buckets[..whole] };
    Chart { buckets, bucket_s, rate_rps: report.rate_rps, events: faults.chain(events).collect() }
}

fn details(report: &BenchReport) -> Markup {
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
            ("Failed", "The request got no successful response, even after its retries on other nodes."),
            ("Median", "Half of the successful requests took at most this long, with their retries."),
            ("99 %", "All but one in a hundred took at most this long."),
            ("Pause", "In a failover, the time until the new leader's first commit. A client may wait longer."),
        ]))
    }
}

fn nodes(report: &BenchReport) -> Markup {
    let row = |(name, node): (&String, &NodeReport)| {
        let latency = &node.latency_ms;
        let counts = [name.clone(), node.ok.to_string(), node.failed.to_string()];
        counts.into_iter().chain([latency.p50, latency.p99, latency.max].map(format_ms)).collect()
    };
    table(
        &["Node", "Succeeded", "Failed", "Median", "99 %", "Slowest"],
        report.per_node.iter().map(row),
    )
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::load::report::LeaderChangeReport;

    use super::*;

    fn buckets(count: usize, length_s: f64, ok: u64) -> Vec<TimeBucket> {
        let bucket =
            |n: usize| TimeBucket { t_s: n as f64 * length_s, ok, ..TimeBucket::default() };
        (0..count).map(bucket).collect()
    }

    fn report(duration_s: f64) -> BenchReport {
        let timeline = buckets(duration_s.ceil() as usize, 1.0, 500);
        let requests = timeline.len() as u64 * 500;
        BenchReport { duration_s, requests, timeline, ..BenchReport::default() }
    }

    #[test]
    fn short_runs_use_whole_slices() {
        let short = report(3.04);
        assert_eq!(chart(&short, &buckets(31, 0.1, 50)).buckets.len(), 30);
        let slow = BenchReport { requests: 31, ..short };
        assert_eq!(chart(&slow, &buckets(31, 0.1, 1)).buckets.len(), 3);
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
        run.failures.insert("<script>".to_owned(), 45);
        let page = html(&run, &[]);
        for part in
            ["45 of 4500 requests failed", "(1.00 %)</td><td>NOT MET", "n2 leads", "was due"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
        let behind =
            html(&BenchReport { fell_behind: true, rate_rps: Some(15.0), ..report(9.0) }, &[]);
        assert!(behind.contains("fell behind") && !behind.contains("class=\"good\""), "{behind}");
        assert!(!page.contains("n1 leads") && !page.contains("<script>"), "{page}");
    }
}
