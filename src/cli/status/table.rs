//! Renders the cluster status as a table that fits the terminal width, followed by notes.

use itertools::Itertools as _;
use stegcluster_api::admin::{Direction, FaultAction};
use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeMode, NodeStatus, Role};
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::{NodeName, counted};
use stegcluster_ops::client::ClientError;
use stegcluster_ops::discovery::own_node_advice;
use stegcluster_ops::health::{Health, HealthReport, address};

use crate::shared::term::{Style, wrapped};

/// The width of `--wide`, which has all columns and the head of the ledger.
pub(super) const WIDE: usize = usize::MAX;

/// The only note below a table that no trusted node has sent.
const UNVERIFIED: &str = "could not verify these nodes: your own node does not respond, and any device \
    may have a member's address.";

const STATE: &str = "STATE";
const ISOLATED: &str = "isolated";

/// A line of text and its style.
pub(super) type StyledLine = (String, Style);

struct Column {
    header: &'static str,
    /// If the table is too wide, the columns with the highest ranks are left out first.
    rank: u8,
    /// Numeric columns are right-aligned.
    numeric: bool,
    /// True if the value needs a running node. The cell shows `-` for a node that is down.
    live: bool,
    cell: fn(&NodeStatus) -> String,
}

const fn text(header: &'static str, rank: u8, cell: fn(&NodeStatus) -> String) -> Column {
    Column { header, rank, numeric: false, live: false, cell }
}

const fn number(header: &'static str, rank: u8, cell: fn(&NodeStatus) -> String) -> Column {
    Column { header, rank, numeric: true, live: true, cell }
}

/// The columns from left to right.
const COLUMNS: &[Column] = &[
    text("NODE", 0, |node| node.id.to_string()),
    text("ADDRESS", 6, |node| address(node, node.http_port)),
    text("ROLE", 1, |node| node.role.to_string()),
    text(STATE, 2, state),
    text("VOTER", 9, |node| if node.voter { "yes" } else { "no" }.to_owned()),
    number("TERM", 3, |node| node.term.to_string()),
    number("COMMIT", 4, |node| node.commit.to_string()),
    number("APPLIED", 14, |node| node.applied.to_string()),
    number("LAG", 5, |node| node.lag.to_string()),
    Column { live: false, ..number("SEEN", 10, |node| format_ms(node.last_contact_ms)) },
    number("ACK", 15, |node| format_ms(node.quorum_ack_ms)),
    number("RTT", 18, |node| format_ms(node.link.map(|link| link.srtt_ms))),
    number("JITTER", 20, |node| format_ms(node.link.map(|link| link.rttvar_ms))),
    number("TIMEOUT", 19, |node| format_ms(node.link.map(|link| link.silence_max_ms))),
    number("FSYNC", 7, |node| format_ms(node.fsync_p99_ms)),
    Column { live: true, ..text("DETECTOR", 12, detector) },
    number("REQ/S", 8, |node| format!("{:.1}", node.qps_1m)),
    number("P95", 11, |node| format_ms(node.p95_ms)),
    number("CPU%", 16, |node| format!("{:.0}", node.cpu_pct)),
    number("MEM%", 17, |node| format!("{:.0}", node.mem_pct)),
    Column { live: true, ..text("VERSION", 13, |node| node.version.clone()) },
];

fn detector(node: &NodeStatus) -> String {
    node.detector.map_or(String::new(), |state| state.to_string())
}

/// Returns the node's state in a word or two.
fn state(node: &NodeStatus) -> String {
    let is_non_voting = !node.voter && node.raft_id.is_some();
    match node.mode {
        _ if node.condition == Some(NodeCondition::StuckRuntime) => "STUCK".to_owned(),
        _ if !node.responds && is_non_voting => "DOWN, no vote".to_owned(),
        _ if !node.responds => "DOWN".to_owned(),
        _ if node.is_missing_files() => NodeCondition::MissingFiles.to_string(),
        NodeMode::Failed => node.condition.unwrap_or_default().to_string(),
        NodeMode::Faulted if node.faults.contains(&FaultAction::Isolate) => ISOLATED.to_owned(),
        _ if node.is_catching_up() && node.last_error.is_none() => "catching up".to_owned(),
        NodeMode::Normal if !node.healthy => match node.condition {
            None | Some(NodeCondition::Healthy) => "unhealthy".to_owned(),
            Some(condition) => condition.to_string(),
        },
        NodeMode::Normal if is_non_voting => "non-voting".to_owned(),
        NodeMode::Normal => "up".to_owned(),
        NodeMode::Forming | NodeMode::Joining | NodeMode::Solo | NodeMode::Faulted => {
            node.mode.to_string()
        }
    }
}

/// Renders the report, word-wrapped to `width` columns.
pub(super) fn render(report: &HealthReport, width: usize) -> Vec<StyledLine> {
    let (health, style) = match report.health {
        Health::Healthy => ("healthy", Style::Good),
        Health::Degraded => ("DEGRADED", Style::Warning),
        Health::NoQuorum => ("NO QUORUM", Style::Bad),
        Health::Conflict => ("CONFLICT", Style::Bad),
        Health::Unreachable => ("UNREACHABLE", Style::Bad),
    };
    let Some(status) = &report.status else {
        return vec![(format!("{health}: no server sent its status"), style)];
    };
    let doubt = if report.verified { "" } else { " (unverified)" };
    let header = format!("{health}: {}{doubt}", summary(status));
    let wrap =
        |text: &str, style| wrapped(text, width, 2).into_iter().map(move |line| (line, style));
    let mut lines: Vec<StyledLine> = wrap(&header, style).collect();
    lines.push((String::new(), Style::Plain));
    lines.extend(table(&status.nodes, &report.isolated, width));
    let longest = status.nodes.iter().filter(|node| node.ledger_head.is_some());
    if let Some(node) = longest.max_by_key(|node| node.records)
        && let Some(head) = node.ledger_head
    {
        lines.push((String::new(), Style::Plain));
        let mut ledger = format!("ledger: {}", counted(node.records, "record"));
        if width == WIDE && node.records > 0 {
            ledger += &format!(", head {head}");
        }
        lines.extend(wrap(&ledger, Style::Faint));
    }
    let notes: Vec<StyledLine> = notes(report, status);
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
    let listed = status.nodes.iter().find(|node| node.responds && node.role == Role::Leader);
    let is_down = |name| status.nodes.iter().any(|node| &node.id == name && !node.responds);
    let leader = match (&status.leader_id, listed, &status.node) {
        (Some(leader), ..) if is_down(leader) => format!("{leader} (down)"),
        (Some(leader), ..) => leader.to_string(),
        (None, Some(leader), _) if leader.mode == NodeMode::Solo => format!("{} (solo)", leader.id),
        (None, Some(leader), Some(own)) => format!("{} (without {own})", leader.id),
        (None, ..) => "none".to_owned(),
    };
    let quorum = match (status.quorum, status.can_lose) {
        (false, _) => "no quorum".to_owned(),
        (true, _) if status.nodes.len() == 1 => "a single node: no redundancy".to_owned(),
        (true, more) => format!("can lose {more} more"),
    };
    let name = &status.cluster_name;
    let term = status.term;
    format!("cluster {name}, leader {leader}, term {term}, {quorum}")
}

/// A column with its cell for each node.
struct FilledColumn {
    column: &'static Column,
    cells: Vec<String>,
    /// The width of the header or of the widest cell.
    width: usize,
}

/// Spaces between two columns.
const GAP: usize = 2;

fn table(nodes: &[NodeStatus], isolated: &[NodeName], width: usize) -> Vec<StyledLine> {
    let fill = |column: &'static Column| {
        let cells: Vec<String> =
            nodes.iter().map(|node| cell(column, node, isolated.contains(&node.id))).collect();
        let widest = cells.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        FilledColumn { column, cells, width: widest.max(column.header.len()) }
    };
    let mut columns: Vec<FilledColumn> = COLUMNS.iter().map(fill).collect();
    while columns.len() > 1 && total_width(&columns) > width {
        let last = columns.iter().position_max_by_key(|filled| filled.column.rank);
        columns.remove(last.unwrap_or(0));
    }
    let line = |cell: &dyn Fn(&FilledColumn) -> String| {
        let padded = columns.iter().map(|filled| {
            let text = cell(filled);
            let width = filled.width;
            if filled.column.numeric {
                format!("{text:>width$}")
            } else {
                format!("{text:<width$}")
            }
        });
        padded.collect::<Vec<_>>().join(&" ".repeat(GAP)).trim_end().to_owned()
    };
    let mut lines = vec![(line(&|filled| filled.column.header.to_owned()), Style::Faint)];
    for (row, node) in nodes.iter().enumerate() {
        let style = match (node.healthy, node.mode) {
            (false, _) => Style::Bad,
            (true, NodeMode::Normal) => Style::Plain,
            (true, _) => Style::Warning,
        };
        lines.push((line(&|filled| filled.cells[row].clone()), style));
    }
    lines
}

fn total_width(columns: &[FilledColumn]) -> usize {
    columns.iter().map(|filled| filled.width + GAP).sum::<usize>().saturating_sub(GAP)
}

/// `is_isolated` is true if the node responds to this command, but not to its peers.
fn cell(column: &Column, node: &NodeStatus, is_isolated: bool) -> String {
    let text = if is_isolated && column.header == STATE && node.mode != NodeMode::Solo {
        ISOLATED.to_owned()
    } else if is_isolated {
        (column.cell)(&NodeStatus { responds: true, ..node.clone() })
    } else if column.live && !node.responds {
        String::new()
    } else {
        (column.cell)(node)
    };
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Names the injected faults of `node`, if it has any.
fn fault_note(node: &NodeStatus) -> Option<StyledLine> {
    if node.faults.is_empty() {
        return None;
    }
    let link = |(peer, direction): (&NodeName, &Direction)| match direction {
        Direction::In => format!("from {peer}"),
        Direction::Out => format!("to {peer}"),
        Direction::Both => format!("with {peer}"),
    };
    let mut note =
        format!("{} has the injected fault {}", node.id, node.faults.iter().join(" and "));
    if !node.cut_links.is_empty() {
        note +=
            &format!(", which drops its traffic {}", node.cut_links.iter().map(link).join(" and "));
    }
    Some((note + "; POST /admin/faults/end with an admin token ends that", Style::Warning))
}

/// Returns the warnings and errors to print below the table.
fn notes(report: &HealthReport, status: &ClusterStatus) -> Vec<StyledLine> {
    if !report.verified {
        let note = format!(
            "{UNVERIFIED} {}. Or name a member that you trust with --servers",
            own_node_advice()
        );
        return vec![(note, Style::Warning)];
    }
    let running = |node: &&NodeStatus| node.responds || report.isolated.contains(&node.id);
    let mut notes: Vec<StyledLine> =
        status.nodes.iter().filter(running).filter_map(fault_note).collect();
    // A cut link explains the lost quorum, the suspicions and the denied votes.
    let has_cut_links = status.nodes.iter().filter(running).any(|node| !node.cut_links.is_empty());
    notes.extend(status.warnings.iter().map(|warning| (warning.clone(), Style::Warning)));
    // Skip this hint during bootstrap, and if a node's peers refuse it. The warnings then give better
    // advice.
    if report.health == Health::NoQuorum
        && status.cluster_uuid.is_some()
        && !has_cut_links
        && (!status.refused || status.needs_recovery())
    {
        notes.push((ClientError::no_quorum(status).to_string(), Style::Bad));
    }
    for node in &status.nodes {
        let id = &node.id;
        if let (false, Some(last_error)) = (running(&node), &node.last_error) {
            notes.push((format!("{id} is down: {last_error}"), Style::Bad));
        }
        match (running(&node), node.condition) {
            (false, _) | (_, None | Some(NodeCondition::Healthy)) => {}
            (_, Some(NodeCondition::NoQuorum | NodeCondition::NotReplicating)) if has_cut_links => {
            }
            (true, Some(condition)) => {
                notes.push((format!("{id} reports a problem: {condition}"), Style::Bad))
            }
        }
        if has_cut_links {
            continue;
        }
        if node.transferring && node.responds {
            notes.push((format!("{id} is transferring leadership"), Style::Warning));
        }
        if let (true, Some(leader)) = (node.healthy, node.detector)
            && leader.is_suspect()
        {
            notes.push((format!("{id}'s detector: {leader}"), Style::Warning));
        }
        for denial in &node.denied {
            let by = &denial.by;
            let cause = &denial.cause;
            notes.push((format!("{by} {denial} {id}: {cause}"), Style::Warning));
        }
    }
    if status.quorum {
        for name in &status.lost_data {
            let note = format!(
                "{name} seems to have lost its data; `stegcluster members invite {name}` brings it back"
            );
            notes.push((note, Style::Warning));
        }
    }
    for name in &status.invited {
        let note = format!(
            "{name} is invited, and has not joined; `stegcluster members remove {name}` withdraws that"
        );
        notes.push((note, Style::Plain));
    }
    let versions = status.nodes.iter().filter(|node| node.healthy).map(|node| &node.version);
    let versions = versions.filter(|version| !version.is_empty());
    if !versions.clone().all_equal() {
        let versions = versions.unique().join(", ");
        notes.push((format!("the nodes run different versions: {versions}"), Style::Warning));
    }
    let disagreements = report.disagreements.iter();
    notes.extend(disagreements.map(|text| (text.clone(), Style::Warning)));
    notes
}
