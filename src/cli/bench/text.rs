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
/// With fewer requests, the 99th percentile is the maximum.
const P99_REQUESTS_MIN: u64 = 100;
/// Maximum number of leader changes to list. The JSON report has all of them.
const LEADER_CHANGES_MAX: usize = 10;

/// Returns the result, which ends with the verdict. `is_verbose` adds figures for specialists.
pub(super) fn render(report: &BenchReport, is_verbose: bool) -> String {
    let per_second = report.requests as f64 / report.duration_s.max(f64::EPSILON);
    let mut text = format!(
        "{} ({}) from {} in {:.1} s, {per_second:.1} a second\n",
        counted(report.requests, "request"),
        report.mode,
        counted(report.clients, "client"),
        report.duration_s,
    );
    text += &if is_verbose { details(report) } else { latency(report) };
    text += &schedule_warnings(report);
    if is_verbose || report.elections > 0 || !report.node_losses.is_empty() {
        let gap = format_ms(report.max_gap_ms);
        text += &format!("longest gap without a success {gap}, elections {}\n", report.elections);
    }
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
    // An outage has an error of its own.
    if is_verbose || report.outage.is_none() {
        for (failure, times) in &report.failures {
            text += &format!("failed {times} times: {failure}\n");
        }
    }
    text + &format!("\n{}: {}\n", report.verdict.label(), report.headline())
}

fn latency(report: &BenchReport) -> String {
    let Percentiles { p50, p99, max, .. } = report.latency_ms;
    let p99 = match report.requests >= P99_REQUESTS_MIN {
        true => format!("p99 {}, ", format_ms(p99)),
        false => String::new(),
    };
    format!("latency: median {}, {p99}longest {}\n", format_ms(p50), format_ms(max))
}

fn details(report: &BenchReport) -> String {
    let model = match report.rate_rps {
        Some(rate) => format!("open loop at {rate} a second; latency from when a request was due"),
        None => "closed loop; latency from when a request was sent".to_owned(),
    };
    let RequestCounts { ok, no_record, failed, unknown, retried } = report.counts;
    let mut text = format!(
        "{model}\nok {ok}, no record {no_record}, failed {failed}, unknown {unknown}, retried \
         {retried}, {:.2} MB/s\nlatency ms: {}\n",
        report.bytes_per_s / 1e6,
        percentiles(&report.latency_ms)
    );
    if let Some(service) = &report.service_ms {
        text += &format!("service time ms: {}\n", percentiles(service));
    }
    text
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

/// Says whether an open loop has missed its schedule.
fn schedule_warnings(report: &BenchReport) -> String {
    let Some(delay) = &report.send_delay_ms else { return String::new() };
    let mut text = String::new();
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
    let has_no_record = report.counts.no_record > 0;
    let row = |(name, part): (&String, &NodeReport)| {
        let mut cells = vec![name.clone(), part.ok.to_string()];
        if has_no_record {
            cells.push(part.no_record.to_string());
        }
        cells.push(part.failed.to_string());
        cells.extend([part.latency_ms.p50, part.latency_ms.max].map(format_ms));
        cells
    };
    let mut header = vec!["NODE", "OK"];
    if has_no_record {
        header.push("NO RECORD");
    }
    header.extend(["FAILED", "MEDIAN", "LONGEST"]);
    table(&header, &report.per_node.iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_states_the_latency_origin() {
        let latency_ms =
            Percentiles { p50: Some(1.24), p99: Some(900.0), ..Percentiles::default() };
        let closed =
            BenchReport { mode: "embed".into(), clients: 20, latency_ms, ..Default::default() };
        assert!(!render(&closed, false).contains("loop"));
        let text = render(&closed, true);
        assert!(text.contains("closed loop; latency from when"), "{text}");
        assert!(text.contains("was sent\n") && !text.contains("service time ms"), "{text}");
        let open = BenchReport {
            rate_rps: Some(500.0),
            service_ms: Some(latency_ms),
            send_delay_ms: Some(latency_ms),
            ..closed
        };
        let text = render(&open, true);
        assert!(text.contains("was due\n") && text.contains("service time ms: p50 1.2"), "{text}");
        assert!(text.contains("sent late: p99 900 ms"), "{text}");
    }
}
