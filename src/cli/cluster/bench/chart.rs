//! Plots a benchmark's throughput, latency and leader changes over time.

use stegcluster_ops::load::BenchReport;
use stegcluster_ops::load::timeline::TimeBucket;
use stegcluster_plot::{Annotation, Axis, Colour, Figure, Panel, Series, SeriesStyle, colours};

use super::text::title;
use crate::output::ms;

/// Maximum run length, in seconds, that is plotted at 100 ms resolution.
const FINE_S_MAX: f64 = 30.0;
/// Minimum average number of requests per 100 ms bucket for meaningful percentiles.
const FINE_REQUESTS_MIN: f64 = 10.0;

/// A timeline bucket and its length in seconds.
type Row<'a> = (&'a TimeBucket, f64);

/// Builds the chart. `slices` holds the results in 100 ms buckets, which are used for short runs.
pub(super) fn figure(report: &BenchReport, slices: &[TimeBucket]) -> Figure {
    let rows = rows(report, slices);
    let label = "Elapsed time (s)".to_owned();
    // Round up, so that the axis of a run of 9.98 s ends at 10 s.
    let max = Some((report.duration_s * 10.0).ceil() / 10.0);
    let x = Axis { label, min: Some(0.0), max, ..Axis::default() };
    Figure {
        title: title(report),
        subtitle: subtitle(report),
        footer: format!("stegcluster {} bench · {}", report.version, start_time(report)),
        x,
        panels: vec![throughput(report, &rows), latency(report, &rows)],
    }
}

fn throughput(report: &BenchReport, rows: &[Row<'_>]) -> Panel {
    let mut panel = Panel::new(Axis::from_zero("Requests per second"));
    let area = SeriesStyle::Area;
    let ok = series(rows, "succeeded", colours::BLUE, area, |(row, s)| row.ok as f64 / s);
    panel.series.push(ok);
    if report.counts.failed > 0 {
        let failed = series(rows, "failed", colours::RED, area, |(row, s)| row.failed as f64 / s);
        panel.series.push(failed);
    }
    if let Some(rate) = report.rate_rps {
        let label = format!("due: {rate} a second");
        panel.annotations.push(Annotation::Horizontal { y: rate, label, colour: colours::GREY });
    }
    panel.annotations.extend(leader_markers(report, true));
    panel
}

fn latency(report: &BenchReport, rows: &[Row<'_>]) -> Panel {
    let origin = if report.rate_rps.is_some() { "due" } else { "sent" };
    let label = format!("Latency in ms, from when a request was {origin}");
    let mut panel = Panel::new(Axis::logarithmic(label));
    panel.height = 1.25;
    let line = SeriesStyle::Line;
    // A bucket without responses is NaN, which leaves a gap in the line.
    panel.series = vec![
        series(rows, "max", colours::ORANGE, line, |(row, _)| row.max_ms.unwrap_or(f64::NAN)),
        series(rows, "p90", colours::RED, line, |(row, _)| row.p90_ms.unwrap_or(f64::NAN)),
        series(rows, "p50", colours::GREEN, line, |(row, _)| row.p50_ms.unwrap_or(f64::NAN)),
    ];
    panel.annotations = leader_markers(report, false);
    panel
}

fn series(
    rows: &[Row<'_>],
    name: &str,
    colour: Colour,
    style: SeriesStyle,
    y: fn(&Row<'_>) -> f64,
) -> Series {
    let points = rows.iter().map(|row| (row.0.t_s + row.1 / 2.0, y(row))).collect();
    Series { name: name.into(), colour, style, points }
}

/// Returns a vertical line for each leader change, with the leader's name if `labelled`.
fn leader_markers(report: &BenchReport, labelled: bool) -> Vec<Annotation> {
    let run = 0.0..=report.duration_s;
    let changes = report.leader_changes.iter().filter(|change| run.contains(&change.t_s));
    let marker = |change: &stegcluster_ops::load::report::LeaderChangeReport| {
        let text = format!("{} leads", change.leader);
        let label = if labelled { text } else { String::new() };
        Annotation::Vertical { x: change.t_s, label, colour: colours::PURPLE }
    };
    changes.map(marker).collect()
}

fn subtitle(report: &BenchReport) -> String {
    let latency = &report.latency_ms;
    let mut parts = vec![
        format!("{} requests in {:.1} s", report.requests, report.duration_s),
        format!("{:.0} a second", report.throughput_rps),
        format!("{} failed", report.counts.failed),
        format!(
            "ms: p50 {}, p99 {}, p99.9 {}, max {}",
            ms(latency.p50),
            ms(latency.p99),
            ms(latency.p999),
            ms(latency.max)
        ),
        format!("longest gap {} ms", ms(report.max_gap_ms)),
    ];
    if report.servers.len() > 1 {
        parts.push(format!("{} nodes", report.servers.len()));
    }
    parts.join(" · ")
}

fn start_time(report: &BenchReport) -> String {
    let since_epoch = std::time::Duration::from_millis(report.started_unix_ms);
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + since_epoch).to_string()
}

fn rows<'a>(report: &'a BenchReport, slices: &'a [TimeBucket]) -> Vec<Row<'a>> {
    let per_slice = report.requests as f64 / slices.len().max(1) as f64;
    let fine = report.duration_s <= FINE_S_MAX && per_slice >= FINE_REQUESTS_MIN;
    let (rows, length_s) = if fine { (slices, 0.1) } else { (&report.timeline[..], 1.0) };
    // Drop a final bucket that is at most half as long as the others, because its rate is noisy.
    let row = |row: &'a TimeBucket| (row, (report.duration_s - row.t_s).min(length_s));
    rows.iter().map(row).filter(|(_, covered_s)| *covered_s > length_s / 2.0).collect()
}

#[cfg(test)]
mod tests {
    use stegcluster_ops::load::report::LeaderChangeReport;

    use super::*;

    fn seconds(count: usize, length_s: f64, ok: u64) -> Vec<TimeBucket> {
        let row = |n: usize| TimeBucket {
            t_s: n as f64 * length_s,
            ok,
            p50_ms: Some(2.0),
            p99_ms: Some(n as f64),
            ..TimeBucket::default()
        };
        (0..count).map(row).collect()
    }

    fn report(duration_s: f64) -> BenchReport {
        let timeline = seconds(duration_s.ceil() as usize, 1.0, 500);
        let requests = timeline.len() as u64 * 500;
        BenchReport { duration_s, requests, timeline, ..BenchReport::default() }
    }

    #[test]
    fn short_runs_use_100_ms_slices() {
        let short = report(3.04);
        let slices = seconds(31, 0.1, 50);
        let drawn = rows(&short, &slices);
        assert_eq!(drawn.len(), 30);
        assert!((drawn[29].1 - 0.1).abs() < 1e-9, "{drawn:?}");
        let slow = BenchReport { requests: 31, ..short };
        assert_eq!(rows(&slow, &seconds(31, 0.1, 1)).len(), 3);
    }

    #[test]
    fn chart_labels_leader_changes_and_latency_origin() {
        let change = |t_s, leader: &str| LeaderChangeReport { t_s, leader: leader.into(), term: 2 };
        let leader_changes = vec![change(-1.0, "n1"), change(2.5, "n2")];
        let mut run = BenchReport { leader_changes, rate_rps: Some(500.0), ..report(9.0) };
        run.counts.failed = 1;
        let svg = figure(&run, &[]).svg();
        assert!(svg.contains("n2 leads") && !svg.contains("n1 leads"));
        assert!(svg.contains("was due") && svg.contains("due: 500 a second"));
        assert!(svg.contains("failed"));
    }
}
