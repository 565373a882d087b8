//! Draws a chart of how long each fault of a drill interrupted writes.

use super::report::{DrillReport, DrillSummary};
use super::timeline::{IterationReport, MetricFn};
use stegcluster_plot::{Axis, Colour, Figure, Panel, Series, SeriesStyle, colours};

/// Plots `client_gap_ms` and `first_commit_ms` of every iteration, grouped by fault. The scale is
/// logarithmic, because the values range from milliseconds to seconds.
pub fn gaps(report: &DrillReport) -> Figure {
    let faults: Vec<&str> = report.summary.by_fault.keys().copied().collect();
    let mut panel = Panel::new(Axis::logarithmic("ms from the fault"));
    let metrics: [(&str, Colour, f64, MetricFn); 2] = [
        ("client gap", colours::BLUE, -0.14, |iteration| iteration.client_gap_ms),
        ("first commit", colours::ORANGE, 0.14, |iteration| iteration.first_commit_ms),
    ];
    for (name, colour, offset, metric) in metrics {
        let point = |iteration: &IterationReport| {
            let index = faults.iter().position(|fault| *fault == iteration.fault)?;
            Some((index as f64 + offset, metric(iteration)?))
        };
        let points: Vec<(f64, f64)> = report.iterations.iter().filter_map(point).collect();
        if !points.is_empty() {
            let series = Series { name: name.into(), colour, style: SeriesStyle::Dots, points };
            panel.series.push(series);
        }
    }
    // Shorten the longest names, so that all fit side by side.
    let short = |fault: &&str| match *fault {
        "kill-both-followers" => "kill-both".to_owned(),
        "rolling-restart" => "rolling".to_owned(),
        other => other.to_owned(),
    };
    let names = faults.iter().map(short).collect();
    Figure {
        title: "Client impact by fault".into(),
        subtitle: subtitle(report),
        footer: format!("stegcluster {}, seed {}", report.config.version, report.seed),
        x: Axis::categorical("", names),
        panels: vec![panel],
    }
}

fn subtitle(report: &DrillReport) -> String {
    let DrillSummary { acked, lost, duplicated, linearizable_missed, .. } = report.summary;
    let faults = report.iterations.len();
    let nodes = report.config.servers.len();
    format!(
        "{faults} faults on {nodes} nodes, {acked} acknowledged records: {lost} lost, \
         {duplicated} duplicated, {linearizable_missed} not linearizable"
    )
}
