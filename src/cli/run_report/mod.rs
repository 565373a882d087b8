//! The report of `failover-drill` and of `bench`: one HTML file for a reader who did not see the
//! terminal. Begin with [`Page`], which has what both reports share.

pub mod bench;
mod chart;
pub mod drill;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use maud::{Html, html};
use stegcluster_api::failover::{PauseSource, Timeline, format_ms};
use stegcluster_api::ident::counted;
use stegcluster_ops::load::meter::FAILED_PERCENT_MAX;
use stegcluster_ops::load::meter::RequestCounts;
use stegcluster_report::diagram;
use stegcluster_report::frame::{self, facts};

use self::chart::Chart;
use crate::files::{EscapedPath as _, parent_dir};
use crate::output;
use crate::output::destination::Destination;

/// The deployment guide's criterion: a new leader must be elected within this time.
const ELECTION_MS_MAX: f64 = 100.0;

/// The title of a page ends within this many bytes.
const HEAD_BYTES: u64 = 1024;

/// The flags that ask for a report.
#[derive(Debug, clap::Args)]
pub struct ReportArgs {
    /// Also write a report with a chart, as one web page that prints well; replaces an earlier
    /// report of this command
    #[arg(long, value_name = "FILE.html", value_hint = clap::ValueHint::AnyPath, value_parser = output::html_path)]
    report: Option<Arc<Path>>,
    /// Let the report overwrite any file
    #[arg(long, requires = "report", hide_short_help = true)]
    force: bool,
}

impl ReportArgs {
    /// Opens the file before the run, for a report with this `title`.
    pub fn open(&self, title: &str) -> anyhow::Result<ReportFile> {
        let Some(path) = &self.report else { return Ok(ReportFile(None)) };
        parent_dir(path).metadata().with_context(|| format!("cannot write {}", path.escaped()))?;
        Ok(ReportFile(Some(Destination::open(path, self.force || is_report(path, title))?)))
    }
}

/// Returns true if the file at `path` is a [`Page`] with this `title`.
fn is_report(path: &Path, title: &str) -> bool {
    let mut start = Vec::new();
    path.is_file()
        && File::open(path).and_then(|it| it.take(HEAD_BYTES).read_to_end(&mut start)).is_ok()
        && frame::has_title(&String::from_utf8_lossy(&start), &format!("{title}, "))
}

/// Where the report goes, if one is wanted.
pub struct ReportFile(Option<Destination>);

impl ReportFile {
    /// Writes the page that `html` returns, if a report is wanted.
    pub fn write(&self, html: impl FnOnce() -> String) -> anyhow::Result<()> {
        let Some(file) = &self.0 else { return Ok(()) };
        file.write(html().as_bytes())?;
        output::eprint(&format!("report written to {}", file.describe()));
        Ok(())
    }
}

/// A report.
struct Page<'a> {
    /// The kind of run, such as `Failover drill`.
    title: &'a str,
    is_passed: bool,
    /// The result in a few words.
    verdict: String,
    /// The sentences below the verdict. An ordinary run has none.
    findings: Vec<String>,
    /// The name and the value of each key figure.
    figures: Vec<(&'static str, String)>,
    run: Run<'a>,
    criteria: Vec<Criterion>,
    /// Says which of the criteria change the verdict.
    criteria_note: &'static str,
    chart: Chart<'a>,
    /// The tables below the chart.
    results: Html,
    /// The sections that only this kind of run has.
    details: Html,
}

/// When, where and how a run took place.
struct Run<'a> {
    started_unix_ms: u64,
    version: &'a str,
    is_temporary: bool,
    /// The name of each node, in the order of `servers`.
    nodes: &'a [String],
    servers: &'a [String],
    /// Describes the requests.
    load: String,
}

/// One of the deployment guide's criteria.
pub struct Criterion {
    goal: String,
    pub measured: String,
    /// `None` if the run did not test it.
    pub is_met: Option<bool>,
}

impl Criterion {
    /// `failed` of all `counts` are no success.
    fn failed_requests(failed: u64, counts: RequestCounts) -> Self {
        let requests = counts.total();
        let goal = format!("Under {FAILED_PERCENT_MAX} % of the requests fail");
        if requests == 0 {
            return Self { goal, measured: "the run had no load".to_owned(), is_met: None };
        }
        let percent = counts.percent(failed);
        let measured = format!("{failed} of {requests} failed ({percent:.2} %)");
        Self { goal, measured, is_met: Some(!counts.reaches(failed, FAILED_PERCENT_MAX)) }
    }

    /// `times_ms` has `None` for a fault after which no leader was elected.
    fn elections(times_ms: &[Option<f64>]) -> Self {
        let goal = format!("A new leader is elected within {ELECTION_MS_MAX} ms");
        if times_ms.is_empty() {
            return Self { goal, measured: "no election was timed".to_owned(), is_met: None };
        }
        let in_time = times_ms.iter().flatten().filter(|&&ms| ms <= ELECTION_MS_MAX).count();
        let elections = counted(times_ms.len(), "election");
        let mut measured = format!("{in_time} of {elections} took at most {ELECTION_MS_MAX} ms");
        if times_ms.contains(&None) {
            measured += "; after some fault, no leader was elected";
        }
        Self { goal, measured, is_met: Some(in_time == times_ms.len()) }
    }

    fn row(&self) -> Vec<String> {
        let result = match self.is_met {
            Some(true) => "met",
            Some(false) => "NOT MET",
            None => "not tested",
        };
        vec![self.goal.clone(), self.measured.clone(), result.to_owned()]
    }
}

impl Page<'_> {
    fn html(&self) -> String {
        let body = html! {
            header class=[self.is_passed.then_some("good")] {
                h1 { (self.title) ": " (self.verdict) }
                @for finding in &self.findings { p { (finding) } }
            }
            main {
                dl { @for (name, value) in &self.figures { div { dt { (name) } dd { (value) } } } }
                @for missed in self.criteria.iter().filter(|it| it.is_met == Some(false)) {
                    div class="unmet" {
                        p { strong { "This criterion of the guide was not met: " } "“" (missed.goal) ".” " (missed.measured) "." }
                    }
                }
                (self.chart.html())
                (self.results)
                h2 { "The criteria of the deployment guide" }
                (table(&["Criterion", "Measured", "Result"], self.criteria.iter().map(Criterion::row)))
                p class="quiet" { (self.criteria_note) }
                (self.details)
                h2 { "What was tested" }
                (self.run.table())
            }
        };
        frame::page(&format!("{}, {}", self.title, self.run.date()), &body)
    }
}

impl Run<'_> {
    fn date(&self) -> String {
        let started = UNIX_EPOCH + Duration::from_millis(self.started_unix_ms);
        humantime::format_rfc3339_seconds(started)
            .to_string()
            .replace('T', " ")
            .replace('Z', " UTC")
    }

    fn table(&self) -> Html {
        let count = counted(self.servers.len(), "node");
        let target = if self.is_temporary {
            format!("Temporary: the command started {count} on one machine, only for this run.")
        } else {
            format!("A running cluster, of which {count} took part.")
        };
        let nodes =
            self.nodes.iter().zip(self.servers).map(|(name, url)| format!("{name} at {url}"));
        let rows = [
            ("Date", self.date()),
            ("Program", format!("stegcluster {}", self.version)),
            ("Cluster", target),
            ("Nodes", nodes.collect::<Vec<_>>().join(", ")),
            ("Load", self.load.clone()),
        ];
        facts(None, &rows)
    }
}

/// Returns the diagram of the timeline with the longest pause, or nothing if there is no
/// timeline. Each timeline comes with its name.
fn slowest_failover<'a>(timelines: impl Iterator<Item = (String, &'a Timeline)>) -> Html {
    // A pause without a length has not ended.
    let pause_ms = |timeline: &Timeline| timeline.times.pause_ms.unwrap_or(f64::INFINITY);
    let slowest = timelines.max_by(|(_, a), (_, b)| pause_ms(a).total_cmp(&pause_ms(b)));
    let Some((name, timeline)) = slowest else { return html! {} };
    let band = match timeline.pause_source {
        PauseSource::Probe => "is the pause in writes",
        PauseSource::FirstCommit => "lasts until the new leader's first commit",
    };
    html! {
        section {
            h2 { "The slowest failover, step by step: " (name) }
            p class="quiet" {
                "Each node has a lane, which shows its role and its term. A term is a numbered period with at most "
                "one leader. An arrow is a message between two nodes, and the shaded band " (band) "."
            }
            div class="timeline" {
                div class="scrolls" tabindex="0" { (diagram(timeline)) }
                table {
                    @for step in &timeline.steps {
                        tr { td class="time" { (format_ms(step.at_ms)) } td { (step.sentence) } }
                    }
                }
            }
        }
    }
}

/// Formats a time for a table, where it must stay on one line.
fn time_cell(ms: Option<f64>) -> String {
    format_ms(ms).replace(' ', "\u{a0}")
}

fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Html {
    html! {
        div class="scrolls" tabindex="0" {
            table class="long" {
                thead { tr { @for name in header { th { (name) } } } }
                @for row in rows { tr { @for cell in row { td { (cell) } } } }
            }
        }
    }
}
