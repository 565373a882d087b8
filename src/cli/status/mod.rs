//! `stegcluster status`: queries all nodes concurrently, and prints a table or a live view.

mod table;

use std::time::Duration;

use stegcluster_ops::client::StopSignal;
use stegcluster_ops::discovery::Cluster;
use stegcluster_ops::health::{Health, HealthReport};

use self::table::{StyledLine, WIDE, render};
use crate::exit;
use crate::shared::servers::ServersArgs;
use crate::shared::term::{Screen, Style};
use crate::shared::{duration, interrupt, output, term};

/// The width of the output without `--wide`, in columns.
const WIDTH: usize = 80;

/// Show the leader, each node's state, and the fault tolerance
///
/// Discovers the members and queries each, waiting at most --timeout. A node's row is
/// self-reported if the node responds. Disagreements between nodes are listed below the table. The
/// output fits 80 columns; --wide shows more.
///
/// While the node on this host is down, this asks the addresses that the node remembers. Without TLS
/// it cannot verify them, and says so.
///
/// To check only the node on this host, as a container does, use `stegcluster healthcheck`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster status
  stegcluster status --watch")]
#[command(after_long_help = "Examples:
  stegcluster status
  stegcluster status --watch
  stegcluster status --servers 10.0.0.1:8081 --wide
  stegcluster status --json | jq .leader_id")]
pub struct StatusArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Keep showing the status until q or Ctrl-C is pressed
    #[arg(long, short, conflicts_with = "json")]
    watch: bool,
    /// With --watch: the time between two refreshes
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration::parse_nonzero, requires = "watch")]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    interval: Duration,
    /// Show all columns, however wide the table gets, and the head of the ledger's hash chain
    #[arg(long, conflicts_with = "json")]
    wide: bool,
    /// Print JSON instead of the table
    #[arg(long)]
    json: bool,
    /// How long to wait for each node
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration::parse_nonzero)]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    timeout: Duration,
}

/// Prints the status once, or repeatedly with `--watch`.
///
/// # Errors
/// The config file is invalid, or terminal I/O failed.
pub fn run(args: StatusArgs) -> anyhow::Result<exit::Code> {
    let seeds = args.servers.seeds()?;
    let timeout = args.timeout;
    if args.watch {
        let mut known: Option<Cluster> = None;
        let mut poll = || {
            // Start from the trusted nodes that responded last time, in case the seed has gone down.
            let refreshed =
                known.as_ref().map(|it| it.refresh(timeout)).filter(Cluster::is_reachable);
            let cluster = refreshed.unwrap_or_else(|| seeds.discover(timeout));
            let report = report(&cluster, known.as_ref().unwrap_or(&cluster), timeout);
            if cluster.is_reachable() {
                known = Some(cluster);
            }
            report
        };
        return watch(&mut poll, &interrupt::take_over().graceful, &args);
    }
    let cluster = seeds.discover(timeout).settled(timeout);
    let report = report(&cluster, &cluster, timeout);
    output::emit_json(args.json, &report)?;
    if !args.json {
        print_table(&report, args.width());
        for error in &report.errors {
            let lines = term::wrapped(&format!("stegcluster: {error}"), args.width(), 2);
            output::eprint(&lines.join("\n"));
        }
    }
    // A node that rejects the token has responded.
    let is_rejected = report.health == Health::Unreachable && cluster.is_reachable();
    Ok(if is_rejected { exit::FAILED } else { code(report.health) })
}

/// Returns the report of `cluster`. If no trusted node responds, asks the peers that `known` remembers.
fn report(cluster: &Cluster, known: &Cluster, timeout: Duration) -> HealthReport {
    let mut report = cluster.health_report();
    if !cluster.is_reachable()
        && let Some(unverified) = known.unverified_report(timeout)
    {
        if unverified.status.is_some() {
            return unverified;
        }
        report.errors.extend(unverified.errors);
    }
    report
}

impl StatusArgs {
    fn width(&self) -> usize {
        if self.wide { WIDE } else { term::columns().unwrap_or(WIDTH).min(WIDTH) }
    }
}

fn code(health: Health) -> exit::Code {
    match health {
        Health::Healthy => exit::OK,
        Health::Degraded => exit::NEGATIVE,
        Health::NoQuorum | Health::Conflict => exit::NO_QUORUM,
        Health::Unreachable => exit::UNREACHABLE,
    }
}

/// Refreshes the report until `stop` is triggered, the user quits, or stdout is closed.
fn watch(
    poll: &mut dyn FnMut() -> HealthReport,
    stop: &StopSignal,
    args: &StatusArgs,
) -> anyhow::Result<exit::Code> {
    let interval = args.interval;
    let screen = term::columns().is_some().then(Screen::open).transpose()?;
    loop {
        let report = poll();
        let quit = match &screen {
            Some(screen) => {
                screen.show(&live(&report, term::size().0.min(args.width())))?;
                screen.wait_for_quit(interval, stop)
            }
            None => {
                print_table(&report, args.width());
                !output::try_print("\n") || stop.wait(interval)
            }
        };
        if quit {
            return Ok(code(report.health));
        }
    }
}

fn live(report: &HealthReport, columns: usize) -> Vec<StyledLine> {
    let mut lines = render(report, columns);
    lines.push((String::new(), Style::Plain));
    for error in &report.errors {
        lines.extend(term::wrapped(error, columns, 2).into_iter().map(|line| (line, Style::Bad)));
    }
    lines.push(("q quits".to_owned(), Style::Faint));
    lines
}

fn print_table(report: &HealthReport, width: usize) {
    for (line, style) in render(report, width) {
        output::print_styled(&line, style);
        output::print("\n");
    }
}

#[cfg(test)]
mod tests {
    //! Tests health assessment and table rendering.

    use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeStatus, Role};
    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_ops::client::ClientError;
    use stegcluster_ops::health::{self, StatusResult, most_current};

    use stegcluster_ops::client::TransportError;

    use super::*;

    fn status(node: &str, role: Role, term: u64) -> ClusterStatus {
        let own = |name: &str| {
            let mut own = NodeStatus::unknown(name.parse().unwrap(), "127.0.0.1:1", "");
            (own.healthy, own.mode, own.term, own.voter) = (true, NodeMode::Normal, term, true);
            own.responds = true;
            own.role = if name == node { role } else { Role::Follower };
            own
        };
        ClusterStatus {
            cluster_name: "test".into(),
            cluster_uuid: Some(ClusterUuid(uuid::Uuid::from_u128(1))),
            node: node.parse().ok(),
            leader_id: "n1".parse().ok(),
            term,
            quorum: true,
            can_lose: 1,
            healthy: true,
            nodes: ["n1", "n2"].map(own).into(),
            ..ClusterStatus::default()
        }
    }

    fn assess(results: &[StatusResult]) -> HealthReport {
        health::assess(most_current(results.iter().flatten()), results)
    }

    fn health(results: &[StatusResult]) -> Health {
        assess(results).health
    }

    fn refused() -> ClientError {
        let server = "http://127.0.0.1:2".to_owned();
        ClientError::NotSent { server, cause: TransportError::Refused }
    }

    fn text(results: &[StatusResult], width: usize) -> String {
        let lines = render(&assess(results), width);
        lines.into_iter().map(|(line, _)| line + "\n").collect()
    }

    #[test]
    fn solo_node_is_shown_as_leader_only_if_no_other_node_is() {
        let solo = |name| {
            let mut status = status(name, Role::Leader, 3);
            (status.quorum, status.leader_id) = (false, None);
            for node in &mut status.nodes {
                let is_own = node.id.as_str() == name;
                node.role = if is_own { Role::Leader } else { Role::Unknown };
                node.mode = NodeMode::Solo;
            }
            Ok(status)
        };
        let leaders = |results: &[_]| {
            let nodes = assess(results).status.unwrap().nodes;
            nodes.iter().filter(|node| node.role == Role::Leader).count()
        };
        assert_eq!(leaders(&[solo("n1")]), 1);
        assert_eq!(leaders(&[solo("n1"), solo("n2")]), 0);
    }

    #[test]
    fn solo_node_is_the_leader_although_the_last_leader_is_down() {
        let mut solo = status("n2", Role::Leader, 3);
        (solo.quorum, solo.leader_id) = (false, None);
        solo.nodes[1].mode = NodeMode::Solo;
        solo.nodes[0].role = Role::Leader;
        solo.nodes[0].responds = false;
        let nodes = assess(&[Ok(solo)]).status.unwrap().nodes;
        assert_eq!([nodes[0].role, nodes[1].role], [Role::Unknown, Role::Leader]);
    }

    #[test]
    fn node_that_its_peers_refuse_shows_its_warning_and_is_not_down() {
        let mut leader = status("n1", Role::Leader, 3);
        leader.nodes[1].healthy = false;
        leader.nodes[1].responds = false;
        let mut refused = status("n2", Role::Leader, 3);
        (refused.quorum, refused.leader_id) = (false, None);
        refused.nodes[1].mode = NodeMode::Solo;
        refused.warnings.push("another node refuses this one: another secret".into());
        refused.refused = true;
        let text = text(&[Ok(leader), Ok(refused)], usize::MAX);
        assert!(
            text.contains("n2: another node refuses this one") && !text.contains("DOWN"),
            "{text}"
        );
    }

    #[test]
    fn node_without_a_ledger_has_not_diverged() {
        let mut leader = status("n1", Role::Leader, 2);
        leader.nodes[0].ledger_head = Some(stegcluster_types::Digest::default());
        let report = assess(&[Ok(leader), Ok(status("n2", Role::Follower, 2))]);
        assert_eq!(report.disagreements, Vec::<String>::new());
    }

    #[test]
    fn health_combines_all_responses() {
        let leader = || status("n1", Role::Leader, 3);
        let follower = || status("n2", Role::Follower, 3);
        assert_eq!(health(&[Ok(leader()), Ok(follower())]), Health::Healthy);
        // A node that is unreachable only from this host does not degrade the cluster.
        assert_eq!(health(&[Ok(leader()), Err(refused())]), Health::Healthy);
        assert_eq!(health(&[Err(refused())]), Health::Unreachable);
        let isolated = ClusterStatus { quorum: false, ..leader() };
        assert_eq!(health(&[Ok(isolated), Err(refused())]), Health::NoQuorum);
        assert_eq!(health(&[Ok(leader()), Ok(status("n2", Role::Leader, 3))]), Health::Conflict);
        // Two leaders in different terms are not a conflict.
        assert_eq!(health(&[Ok(leader()), Ok(status("n2", Role::Leader, 4))]), Health::Healthy);
        let foreign =
            ClusterStatus { cluster_uuid: Some(ClusterUuid(uuid::Uuid::nil())), ..follower() };
        assert_eq!(health(&[Ok(leader()), Ok(foreign)]), Health::Conflict);
        let (mut leader, mut follower) = (leader(), follower());
        leader.nodes[0].ledger_head = Some(stegcluster_types::Digest::sha256(b"one"));
        follower.nodes[1].ledger_head = Some(stegcluster_types::Digest::sha256(b"another"));
        assert_eq!(health(&[Ok(leader), Ok(follower)]), Health::Conflict);
    }

    #[test]
    fn table_shows_leader_and_fault_tolerance() {
        let mut down = status("n1", Role::Leader, 3);
        down.healthy = false;
        down.nodes[1].healthy = false;
        down.nodes[1].responds = false;
        down.nodes[1].last_error = Some("127.0.0.1:2 refused the connection".into());
        let text = text(&[Ok(down)], usize::MAX);
        assert!(text.starts_with("DEGRADED: cluster test, leader n1, term 3, can lose 1 more\n"));
        assert!(text.contains("n2    127.0.0.1:1  Follower  DOWN   yes"), "{text}");
        assert!(text.ends_with("\nn2 is down: 127.0.0.1:2 refused the connection\n"), "{text}");
    }

    #[test]
    fn head_is_shown_only_wide_and_only_if_there_are_records() {
        let has_head = |records, width| {
            let mut status = status("n1", Role::Leader, 3);
            status.nodes[0].ledger_head = Some(stegcluster_types::Digest::default());
            status.nodes[0].records = records;
            text(&[Ok(status)], width).contains("head")
        };
        assert_eq!(
            [has_head(1, WIDE), has_head(1, WIDTH), has_head(0, WIDE)],
            [true, false, false]
        );
    }

    #[test]
    fn columns_are_dropped_until_the_table_fits() {
        let mut wide = status("n1", Role::Leader, 3);
        wide.nodes[0].version = "1.2.3-with-a-long-suffix".into();
        let results = [Ok(wide)];
        for width in [30, 40, 60, 80, 100, 140] {
            let text = text(&results, width);
            let table: Vec<&str> =
                text.lines().skip_while(|line| !line.is_empty()).skip(1).take(3).collect();
            assert!(table.iter().all(|line| line.chars().count() <= width), "{width}:\n{text}");
            assert!(table[0].starts_with("NODE"), "{text}");
        }
        let at_80 = text(&results, 80);
        let head = at_80.lines().nth(2).unwrap();
        for column in ["ADDRESS", "ROLE", "STATE", "TERM", "COMMIT", "LAG", "FSYNC"] {
            assert!(head.contains(column), "{column} is missing at 80 columns: {head}");
        }
        assert!(text(&results, usize::MAX).contains("1.2.3-with-a-long-suffix"));
    }

    #[test]
    fn own_status_wins_and_disagreements_are_reported() {
        let mut leader = status("n1", Role::Leader, 3);
        // n1's view of n2 is stale.
        (leader.nodes[1].term, leader.nodes[1].last_contact_ms) = (2, Some(12.0));
        leader.nodes[1].healthy = false;
        leader.nodes[1].responds = false;
        leader.nodes[1].last_error = Some("127.0.0.1:2 did not respond within 300 ms".into());
        let mut other = status("n2", Role::Follower, 3);
        other.leader_id = None;
        other.nodes[1].commit = 77;
        let report = assess(&[Ok(leader), Ok(other)]);
        let n2 = &report.status.as_ref().unwrap().nodes[1];
        assert_eq!((n2.term, n2.commit, n2.last_contact_ms), (3, 77, Some(12.0)));
        assert_eq!(
            report.disagreements,
            [
                "n1 reports that n1 leads, in term 3; n2 reports that nobody leads, in term 3",
                "n1 cannot reach n2: 127.0.0.1:2 did not respond within 300 ms",
            ]
        );
    }

    #[test]
    fn node_that_does_not_replicate_is_not_shown_as_down() {
        let mut status = ClusterStatus { healthy: false, ..status("n1", Role::Leader, 3) };
        status.nodes[1].healthy = false;
        status.nodes[1].condition = Some(stegcluster_api::cluster::NodeCondition::NotReplicating);
        let text = text(&[Ok(status)], 80);
        assert!(text.contains("Follower  not replicating") && !text.contains("DOWN"), "{text}");
    }

    #[test]
    fn remembered_leader_that_is_down_is_marked() {
        let mut restarted = status("n1", Role::Follower, 3);
        restarted.leader_id = Some(restarted.nodes[1].id.clone());
        restarted.nodes[1].responds = false;
        let text = text(&[Ok(restarted)], 80);
        assert!(text.contains("leader n2 (down)"), "{text}");
    }

    #[test]
    fn narrow_table_shows_that_a_node_that_is_down_has_no_vote() {
        let mut leader = status("n1", Role::Leader, 3);
        leader.nodes[1].responds = false;
        leader.nodes[1].voter = false;
        leader.nodes[1].raft_id = Some(2);
        assert!(text(&[Ok(leader)], 60).contains("DOWN, no vote"));
    }
}
