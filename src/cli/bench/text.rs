//! Renders a report as text.

use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::counted;
use stegcluster_ops::load::BenchReport;
use stegcluster_ops::load::histogram::Percentiles;
use stegcluster_ops::load::meter::RequestCounts;
use stegcluster_ops::load::report::NodeReport;

use crate::output::table;

/// Warn if requests are sent more than this far behind schedule, at the 99th percentile. Shorter
/// delays may be timer jitter.
const SEND_DELAY_WARN_MS: f64 = 5.0;
/// Maximum number of leader changes to list. The JSON report has all of them.
const LEADER_CHANGES_MAX: usize = 10;

pub(super) fn render(report: &BenchReport) -> String {
    let mut text = header(report);
    let RequestCounts { ok, failed, unknown, retried, .. } = report.counts;
    let percent = report.error_rate * 100.0;
    text += &format!(
        "ok {ok}, failed {failed} ({percent:.2} %), unknown {unknown}, retried {retried}\n"
    );
    if let Some(caution) = report.counts.describe_no_record() {
        text += &format!("{caution}\n");
    }
    text += &format!("latency ms: {}\n", percentiles(&report.latency_ms));
    text += &open_loop(report);
    let gap = format_ms(report.max_gap_ms);
    let elections = report.elections;
    text += &format!("longest gap without a success {gap}, elections {elections}\n");
    for change in report.leader_changes.iter().take(LEADER_CHANGES_MAX) {
        let at = change.t_s;
        let leader = &change.leader;
        let term = change.term;
        text += &format!("  {leader} leads from {at:.3} s on (term {term})");
        if let (Some(fault), Some(elected_ms)) =
            (change.measurement.steps().first(), change.measurement.times().elected_ms)
        {
            text += &format!(", elected {} after {}", format_ms(elected_ms), fault.label);
        }
        text += "\n";
    }
    text += &format!("\n{}", nodes(report));
    for (failure, times) in &report.failures {
        text += &format!("failed {times} times: {failure}\n");
    }
    text
}

/// Describes the workload: loop type, kind of request and number of clients.
fn title(report: &BenchReport) -> String {
    let mode = &report.mode;
    let clients = counted(report.clients, "client");
    match report.rate_rps {
        Some(rate) => format!("open loop: {mode} at {rate} a second by up to {clients}"),
        None => format!("closed loop: {mode} by {clients}"),
    }
}

fn header(report: &BenchReport) -> String {
    let from = if report.rate_rps.is_some() { "due" } else { "sent" };
    format!(
        "{}; latency from when a request was {from}\n{} requests in {:.1} s, {:.1} a second, {:.2} MB/s{}\n",
        title(report),
        report.requests,
        report.duration_s,
        report.throughput_rps,
        report.bytes_per_s / 1e6,
        if report.interrupted { " (interrupted)" } else { "" },
    )
}

/// Lists the percentiles in milliseconds. With their units, they would not fit on one line.
fn percentiles(all: &Percentiles) -> String {
    let ms = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.1}"));
    format!(
        "p50 {}, p90 {}, p99 {}, p99.9 {}, max {}, mean {}",
        ms(all.p50),
        ms(all.p90),
        ms(all.p99),
        ms(all.p999),
        ms(all.max),
        ms(all.mean),
    )
}

fn open_loop(report: &BenchReport) -> String {
    let (Some(service), Some(delay)) = (&report.service_ms, &report.send_delay_ms) else {
        return String::new();
    };
    let mut text = format!("service time ms: {}\n", percentiles(service));
    if let (true, Some(rate)) = (report.fell_behind, report.rate_rps) {
        let reached = report.throughput_rps;
        text += &format!(
            "the cluster fell behind: it reached {reached:.1} of {rate} requests a second\n"
        );
    }
    if delay.p99.is_some_and(|p99| p99 > SEND_DELAY_WARN_MS) {
        text += &format!(
            "sent late: p99 {}, max {} (no client was free, or this machine was busy)\n",
            format_ms(delay.p99),
            format_ms(delay.max),
        );
    }
    text
}

fn nodes(report: &BenchReport) -> String {
    let row = |(name, part): (&String, &NodeReport)| {
        let latency = &part.latency_ms;
        let ok = part.ok.to_string();
        let failed = part.failed.to_string();
        vec![
            name.clone(),
            ok,
            failed,
            format_ms(latency.p50),
            format_ms(latency.p99),
            format_ms(latency.max),
        ]
    };
    let rows: Vec<Vec<String>> = report.per_node.iter().map(row).collect();
    table(&["NODE", "OK", "FAILED", "P50", "P99", "MAX"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_counts_the_embeds_without_a_record() {
        let mut report = BenchReport::default();
        assert!(!render(&report).contains("no record"));
        report.counts.no_record = 7;
        assert!(render(&report).contains("7 embeds made no record"));
    }

    #[test]
    fn report_states_the_latency_origin() {
        let latency_ms =
            Percentiles { p50: Some(1.24), p99: Some(900.0), ..Percentiles::default() };
        let closed =
            BenchReport { mode: "embed".into(), clients: 20, latency_ms, ..Default::default() };
        let text = render(&closed);
        assert!(text.starts_with("closed loop: embed by 20 clients; latency from when"), "{text}");
        assert!(text.contains("was sent\n") && !text.contains("service time ms"), "{text}");
        let open = BenchReport {
            rate_rps: Some(500.0),
            service_ms: Some(latency_ms),
            send_delay_ms: Some(latency_ms),
            ..closed
        };
        let text = render(&open);
        assert!(text.contains("was due\n") && text.contains("service time ms: p50 1.2"), "{text}");
        assert!(text.contains("sent late: p99 900 ms"), "{text}");
    }
}
