//! Draws a chart of the gaps that a drill measured.

use super::report::DrillReport;
use super::timeline::IterationReport;
use crate::tools::plot::{Axis, Colour, Figure, Panel, Series, Shape, colours};

type Pick = fn(&IterationReport) -> Option<f64>;

/// Draws the client gap and the first commit of every iteration, grouped by fault. The scale is
/// logarithmic, because some faults cost milliseconds and others seconds.
pub fn gaps(report: &DrillReport) -> Figure {
    let faults: Vec<&str> = report.summary.by_fault.keys().copied().collect();
    let mut panel = Panel::new(Axis::logarithmic("ms from the fault"));
    let measures: [(&str, Colour, f64, Pick); 2] = [
        ("client gap", colours::BLUE, -0.14, |iteration| iteration.client_gap_ms),
        ("first commit", colours::ORANGE, 0.14, |iteration| iteration.first_commit_ms),
    ];
    for (name, colour, aside, pick) in measures {
        let point = |iteration: &IterationReport| {
            let place = faults.iter().position(|fault| *fault == iteration.fault)?;
            Some((place as f64 + aside, pick(iteration)?))
        };
        let points: Vec<(f64, f64)> = report.iterations.iter().filter_map(point).collect();
        if !points.is_empty() {
            panel.series.push(Series { name: name.into(), colour, shape: Shape::Dots, points });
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
        title: "What each fault cost the clients".into(),
        subtitle: subtitle(report),
        footer: format!("stegcluster {}, seed {}", report.config.version, report.seed),
        x: Axis::of_names("", names),
        panels: vec![panel],
    }
}

fn subtitle(report: &DrillReport) -> String {
    let (summary, nodes) = (&report.summary, report.config.servers.len());
    format!(
        "{} faults on {nodes} nodes, {} acknowledged records: {} lost, {} doubled, \
         {} not linearizable",
        report.iterations.len(),
        summary.acked,
        summary.lost,
        summary.duplicated,
        summary.linearizable_missed
    )
}
