//! Renders the cluster status: a line with its health, and a table with a row for each node.

use itertools::Itertools as _;
use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeMode, NodeStatus, Role};
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::counted;
use stegcluster_ops::diagnosis::{Absence, NoSource, Observations};
use stegcluster_ops::health::{Health, address};

use crate::output::term::{Style, wrapped};

/// A line of text and its style.
pub(super) type StyledLine = (String, Style);

/// The cells of one line of the table.
type Row = [String; HEADERS.len()];

const HEADERS: [&str; 10] =
    ["NODE", "ADDRESS", "ROLE", "STATE", "VOTER", "TERM", "COMMIT", "LAG", "FSYNC", "REQ/S"];
/// The columns from this one on have numbers, and are aligned to the right.
const FIRST_NUMBER: usize = 5;

/// Renders what `seen` has, with the text wrapped to `width` columns. The first line has the
/// `caveat` about the cluster, however long that is.
pub(super) fn render(seen: &Observations, caveat: Option<&str>, width: usize) -> Vec<StyledLine> {
    let report = &seen.report;
    let (health, style) = match report.health {
        Health::Healthy => ("healthy", Style::Good),
        Health::Degraded => ("DEGRADED", Style::Warning),
        Health::NoQuorum => ("NO QUORUM", Style::Bad),
        Health::Conflict => ("CONFLICT", Style::Bad),
        Health::Unreachable => ("UNREACHABLE", Style::Bad),
    };
    if matches!(seen.no_source, Some(NoSource::AccessDenied(_))) {
        return vec![(
            "NO ACCESS: a node responds, but does not show its status".to_owned(),
            style,
        )];
    }
    let Some(status) = &report.status else {
        return vec![(format!("{health}: no server sent its status"), style)];
    };
    let doubt = if report.verified { "" } else { " (unverified)" };
    let scope = match &status.node {
        Some(own) if report.health == Health::NoQuorum && others_may_commit(seen, status) => {
            format!(" on {own}")
        }
        _ => String::new(),
    };
    let header = format!("{health}{scope}: {}{doubt}", summary(status));
    let header = match caveat {
        Some(caveat) => vec![format!("{header} ({caveat})")],
        None => wrapped(&header, width, 2),
    };
    let mut lines: Vec<StyledLine> = header.into_iter().map(|line| (line, style)).collect();
    lines.push((String::new(), Style::Plain));
    lines.extend(table(seen, &status.nodes, width));
    if report.health == Health::Healthy
        && let Some(records) = status.nodes.iter().map(|node| node.records).max()
    {
        lines.push((String::new(), Style::Plain));
        lines.push((format!("ledger: {}", counted(records, "record")), Style::Faint));
    }
    if let Some(text) = missing_references(&status.nodes) {
        if report.health != Health::Healthy {
            lines.push((String::new(), Style::Plain));
        }
        lines.extend(wrapped(&text, width, 2).into_iter().map(|line| (line, Style::Plain)));
    }
    lines
}

/// Says which references the nodes that respond still lack, if any.
fn missing_references(nodes: &[NodeStatus]) -> Option<String> {
    let responding = nodes.iter().filter(|node| node.responds);
    let counts = responding.filter_map(|node| Some((&node.id, node.references?))).collect_vec();
    let unavailable = counts.iter().map(|(_, counts)| counts.unavailable).min()?;
    let mut clauses = Vec::new();
    for (node, counts) in counts {
        if let lacking @ 1.. = counts.missing.saturating_sub(unavailable) {
            clauses.push(format!("{node} still lacks {lacking}"));
        }
    }
    if unavailable > 0 {
        clauses.push(format!("{unavailable} cannot be fetched from any member"));
    }
    if clauses.is_empty() { None } else { Some(format!("references: {}", clauses.join("; "))) }
}

/// Returns true if a majority of the voters are not known to be down or without a quorum.
fn others_may_commit(seen: &Observations, status: &ClusterStatus) -> bool {
    status.has_majority(|voter| {
        let own = seen.statuses.iter().find(|it| it.node.as_ref() == Some(&voter.id));
        own.is_none_or(|own| own.quorum) && seen.absence(voter) != Some(Absence::Stopped)
    })
}

fn summary(status: &ClusterStatus) -> String {
    if status.cluster_uuid.is_none() {
        let missing = status.nodes.iter().filter(|node| !node.responds);
        let missing = missing.map(|node| node.id.as_str()).join(", ");
        let waiting = if missing.is_empty() { "" } else { ", waiting for " };
        return format!("cluster {} has not formed yet{waiting}{missing}", status.cluster_name);
    }
    let listed = status.nodes.iter().find(|node| node.responds && node.role == Role::Leader);
    let is_absent = |name| status.nodes.iter().any(|node| &node.id == name && !node.responds);
    let leader = match (&status.leader_id, listed, &status.node) {
        (Some(leader), ..) if is_absent(leader) => format!("{leader} (no response)"),
        (Some(leader), ..) => leader.to_string(),
        (None, Some(leader), _) if leader.mode == NodeMode::Solo => format!("{} (solo)", leader.id),
        (None, Some(leader), Some(own)) => format!("{} (without {own})", leader.id),
        (None, ..) => "none".to_owned(),
    };
    let quorum = status.outlook().clause();
    let name = &status.cluster_name;
    let term = status.term;
    format!("cluster {name}, leader {leader}, term {term}, {quorum}")
}

fn table(seen: &Observations, nodes: &[NodeStatus], width: usize) -> Vec<StyledLine> {
    let mut rows = vec![(HEADERS.map(str::to_owned), Style::Faint)];
    for node in nodes {
        let absence = seen.absence(node);
        let style = match node.mode {
            _ if absence.is_some() || !node.healthy => Style::Bad,
            NodeMode::Normal => Style::Plain,
            _ => Style::Warning,
        };
        let is_current = node.responds || seen.report.isolated.contains(&node.id);
        rows.push((row(node, absence, is_current), style));
    }
    let widest = |column: usize| rows.iter().map(|(row, _)| row[column].chars().count()).max();
    let widths = (0..HEADERS.len()).filter_map(widest).collect_vec();
    // Long addresses or states leave room for only one space.
    let roomy_width = widths.iter().sum::<usize>() + 2 * (widths.len() - 1);
    let gap = if roomy_width <= width { "  " } else { " " };
    let pad = |(column, cell): (usize, &String)| {
        let width = widths[column];
        if column >= FIRST_NUMBER { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
    };
    rows.iter().map(|(row, style)| (row.iter().enumerate().map(pad).join(gap), *style)).collect()
}

/// Returns the cells of `node`. `is_current` is false if its numbers are those of an earlier
/// contact.
fn row(node: &NodeStatus, absence: Option<Absence>, is_current: bool) -> Row {
    let number = |text: String| if is_current { text } else { "-".to_owned() };
    [
        node.id.to_string(),
        address(node, node.http_port),
        node.role.to_string(),
        state(node, absence, is_current),
        if node.voter { "yes" } else { "no" }.to_owned(),
        number(node.term.to_string()),
        number(node.commit.to_string()),
        number(node.lag.to_string()),
        number(format_ms(node.fsync_p99_ms)),
        number(format!("{:.1}", node.qps_5s.unwrap_or(node.qps_1m))),
    ]
}

/// Returns the node's state in a word or two.
fn state(node: &NodeStatus, absence: Option<Absence>, is_current: bool) -> String {
    let word = match (absence, node.mode) {
        _ if node.condition == Some(NodeCondition::StuckRuntime) => "STUCK",
        (Some(Absence::Stopped), _) => "DOWN",
        (Some(Absence::Frozen), _) => "FROZEN",
        (Some(Absence::Silent), _) => "SILENT",
        (Some(Absence::Blocked), _) => "BLOCKED",
        (Some(Absence::Foreign), _) => "FOREIGN",
        (Some(Absence::Isolated), NodeMode::Solo) if is_current => "solo",
        (Some(Absence::Isolated), _) => "isolated",
        (None, _) if !is_current => "unreached",
        (None, _) if node.is_missing_files() => return NodeCondition::MissingFiles.to_string(),
        (None, NodeMode::Failed) => return node.condition.unwrap_or_default().to_string(),
        (None, NodeMode::Faulted) if !node.cut_links.is_empty() => "isolated",
        (None, _) if node.is_catching_up() && node.last_error.is_none() => "catching up",
        (None, NodeMode::Normal) if !node.healthy => match node.condition {
            None | Some(NodeCondition::Healthy) => "unhealthy",
            Some(condition) => return condition.to_string(),
        },
        (None, NodeMode::Normal) => "up",
        (None, mode) => return mode.to_string(),
    };
    word.to_owned()
}
