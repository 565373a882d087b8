//! Renders the status of a cluster as text: a table with as many columns as fit, and notes with
//! further details.

use itertools::Itertools as _;

use super::health::{Health, Report, address};
use super::output::span;
use super::term::{Style, wrapped};
use crate::api::cluster::{ClusterStatus, Condition, Mode, NodeStatus};
use crate::tools::client::ClientError;

/// A line of text and its style.
pub(super) type Line = (String, Style);

/// A column of the table.
struct Column {
    head: &'static str,
    /// If the table is too wide, the columns with the highest ranks are left out first.
    rank: u8,
    /// Align to the right, as for numbers.
    number: bool,
    /// Show `-` for a node that is down.
    fresh: bool,
    cell: fn(&NodeStatus) -> String,
}

const fn text(head: &'static str, rank: u8, cell: fn(&NodeStatus) -> String) -> Column {
    Column { head, rank, number: false, fresh: false, cell }
}

const fn number(head: &'static str, rank: u8, cell: fn(&NodeStatus) -> String) -> Column {
    Column { head, rank, number: true, fresh: true, cell }
}

/// The columns from left to right.
const COLUMNS: &[Column] = &[
    text("NODE", 0, |node| node.id.to_string()),
    text("ADDRESS", 6, |node| address(node, node.http_port)),
    text("ROLE", 1, |node| node.role.to_string()),
    text("STATE", 2, state),
    text("VOTER", 9, |node| if node.voter { "yes" } else { "no" }.to_owned()),
    number("TERM", 3, |node| node.term.to_string()),
    number("COMMIT", 4, |node| node.commit.to_string()),
    number("APPLIED", 14, |node| node.applied.to_string()),
    number("LAG", 5, |node| node.lag.to_string()),
    Column { fresh: false, ..number("SEEN", 10, |node| span(node.last_contact_ms)) },
    number("ACK", 15, |node| span(node.quorum_ack_ms)),
    number("FSYNC", 7, |node| span(node.fsync_p99_ms)),
    Column {
        number: false,
        ..number("DETECTOR", 12, |node| {
            node.detector.map_or(String::new(), |state| state.to_string())
        })
    },
    number("REQ/S", 8, |node| format!("{:.1}", node.qps_1m)),
    number("P95", 11, |node| span(Some(node.p95_ms))),
    number("CPU%", 16, |node| format!("{:.0}", node.cpu_pct)),
    number("MEM%", 17, |node| format!("{:.0}", node.mem_pct)),
    Column { number: false, ..number("VERSION", 13, |node| node.version.clone()) },
];

/// Returns the node's state in a word or two.
pub(super) fn state(node: &NodeStatus) -> String {
    match node.mode {
        _ if !node.responds => "DOWN".to_owned(),
        Mode::Normal if !node.healthy => node.condition.unwrap_or_default().to_string(),
        Mode::Normal => "up".to_owned(),
        Mode::Forming | Mode::Joining | Mode::Solo | Mode::Faulted => node.mode.to_string(),
    }
}

/// Renders the whole report in lines of at most `width` characters. Longer words stay whole.
pub(super) fn render(report: &Report, width: usize) -> Vec<Line> {
    let (health, style) = match report.health {
        Health::Healthy => ("healthy", Style::Good),
        Health::Degraded => ("DEGRADED", Style::Warning),
        Health::NoQuorum => ("NO QUORUM", Style::Bad),
        Health::Conflict => ("CONFLICT", Style::Bad),
        Health::Unreachable => ("UNREACHABLE", Style::Bad),
    };
    let Some(status) = &report.status else {
        return vec![(format!("{health}: no server answered"), style)];
    };
    let head = format!("{health}: {}", summary(status));
    let wrap =
        |text: &str, style| wrapped(text, width, 2).into_iter().map(move |line| (line, style));
    let mut lines: Vec<Line> = wrap(&head, style).collect();
    lines.push((String::new(), Style::Plain));
    lines.extend(table(&status.nodes, width));
    let longest = status.nodes.iter().filter(|node| node.ledger_head.is_some());
    if let Some(node) = longest.max_by_key(|node| node.records)
        && let Some(head) = node.ledger_head
    {
        lines.push((String::new(), Style::Plain));
        let ledger = format!("ledger: {} records, head {head}", node.records);
        lines.extend(wrap(&ledger, Style::Faint));
    }
    let notes: Vec<Line> = notes(report, status);
    if !notes.is_empty() {
        lines.push((String::new(), Style::Plain));
    }
    lines.extend(notes.iter().flat_map(|(note, style)| wrap(note, *style)));
    lines
}

fn summary(status: &ClusterStatus) -> String {
    if status.cluster_uuid.is_none() {
        let missing = status.nodes.iter().filter(|node| !node.responds);
        let missing = missing.map(|node| node.id.as_str()).join(", ");
        let waiting = if missing.is_empty() { "" } else { ", waiting for " };
        return format!("cluster {} has not formed yet{waiting}{missing}", status.cluster_name);
    }
    let leader = status.leader_id.as_ref().map_or("none".to_owned(), ToString::to_string);
    let quorum = match (status.quorum, status.can_lose) {
        (false, _) => "no quorum".to_owned(),
        (true, _) if status.nodes.len() == 1 => "a single node: no redundancy".to_owned(),
        (true, more) => format!("can lose {more} more"),
    };
    let (name, term) = (&status.cluster_name, status.term);
    format!("cluster {name}, leader {leader}, term {term}, {quorum}")
}

/// A column, its cells, and the width of the widest cell.
type Filled<'a> = (&'a Column, Vec<String>, usize);

/// Spaces between two columns.
const GAP: usize = 2;

fn table(nodes: &[NodeStatus], width: usize) -> Vec<Line> {
    let filled = |column: &'static Column| -> Filled<'_> {
        let cells: Vec<String> = nodes.iter().map(|node| cell(column, node)).collect();
        let widest = cells.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        (column, cells, widest.max(column.head.len()))
    };
    let mut columns: Vec<Filled<'_>> = COLUMNS.iter().map(filled).collect();
    while columns.len() > 1 && total(columns.iter()) > width {
        let last = columns.iter().position_max_by_key(|(column, ..)| column.rank);
        columns.remove(last.unwrap_or(0));
    }
    let line = |cell: &dyn Fn(&Filled<'_>) -> String| {
        let padded = columns.iter().map(|column| {
            let (text, width) = (cell(column), column.2);
            if column.0.number { format!("{text:>width$}") } else { format!("{text:<width$}") }
        });
        padded.collect::<Vec<_>>().join(&" ".repeat(GAP)).trim_end().to_owned()
    };
    let mut lines = vec![(line(&|(column, ..)| column.head.to_owned()), Style::Faint)];
    for (row, node) in nodes.iter().enumerate() {
        let style = match (node.healthy, node.mode) {
            (false, _) => Style::Bad,
            (true, Mode::Normal) => Style::Plain,
            (true, _) => Style::Warning,
        };
        lines.push((line(&|(_, cells, _)| cells[row].clone()), style));
    }
    lines
}

fn total<'a>(columns: impl Iterator<Item = &'a Filled<'a>>) -> usize {
    columns.map(|(_, _, width)| width + GAP).sum::<usize>().saturating_sub(GAP)
}

fn cell(column: &Column, node: &NodeStatus) -> String {
    let text = if column.fresh && !node.responds { String::new() } else { (column.cell)(node) };
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Returns notes with details that are not in the table, or only in a table wider than 80 columns.
fn notes(report: &Report, status: &ClusterStatus) -> Vec<Line> {
    let mut notes: Vec<Line> =
        status.warnings.iter().map(|warning| (warning.clone(), Style::Warning)).collect();
    // Before the cluster has formed, the nodes' own warnings name the way out.
    if report.health == Health::NoQuorum && status.cluster_uuid.is_some() {
        notes.push((ClientError::no_quorum(status).to_string(), Style::Bad));
    }
    for node in &status.nodes {
        let id = &node.id;
        if let (false, Some(trouble)) = (node.responds, &node.trouble) {
            notes.push((format!("{id} is down: {trouble}"), Style::Bad));
        }
        if let (true, Some(condition)) = (node.responds, node.condition)
            && condition != Condition::Well
        {
            notes.push((format!("{id} reports a problem: {condition}"), Style::Bad));
        }
        if node.handing_over {
            notes.push((format!("{id} is handing leadership over"), Style::Warning));
        }
        if let (true, Some(leader)) = (node.healthy, node.detector)
            && leader.is_doubtful()
        {
            notes.push((format!("{id}'s detector: {leader}"), Style::Warning));
        }
        if node.journal > 0 {
            let records = node.journal;
            let note =
                format!("{id}: {records} records are only on its disk, and wait for a quorum");
            notes.push((note, Style::Warning));
        }
        for denial in &node.denied {
            let (by, cause) = (&denial.by, &denial.cause);
            notes.push((format!("{by} {denial} {id}: {cause}"), Style::Warning));
        }
    }
    let versions = status.nodes.iter().filter(|node| node.healthy).map(|node| &node.version);
    let versions = versions.filter(|version| !version.is_empty());
    if !versions.clone().all_equal() {
        let versions = versions.unique().join(", ");
        notes.push((format!("the nodes run different versions: {versions}"), Style::Warning));
    }
    let said = report.disagreements.iter();
    notes.extend(said.map(|said| (said.clone(), Style::Warning)));
    notes
}
