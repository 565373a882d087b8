//! `stegcluster status`: queries all nodes concurrently, and prints a table and a diagnosis.

mod table;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use console::Term;
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_config::ledger::WayBack;
use stegcluster_config::ledger::choice::{Choice, Purpose, Reason};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_ops::diagnosis::{NoSource, Observations, diagnose};
use stegcluster_ops::discovery::{Cluster, STATUS_DELAY, SeedServers};
use stegcluster_ops::health::{self, Health, HealthReport};
use stegcluster_platform::clock;
use stegcluster_platform::local_node;
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_platform::step::{Runner, Step};

use self::table::render;
use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::duration;
use crate::flags::servers::ServersArgs;
use crate::interrupt;
use crate::output::term::Style;
use crate::output::{self, term};

/// How often `--wait` asks the nodes.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);
/// The table is fitted into this many columns.
const WIDTH: usize = 80;

/// Show the leader, each node's state, and what is wrong
///
/// This command finds the members, and asks each for its state, waiting at most the time in
/// --timeout. If a node responds, its row shows what it says about itself. If something is wrong,
/// the sentences below the table name the most important cause, and what helps. --json has all
/// warnings and measurements.
///
/// The cluster can store new records only while it has a quorum: more than half of the voting nodes
/// must run and reach each other.
///
/// A node is DOWN if its machine refuses connections, and BLOCKED if it runs, but no other node
/// reaches its Raft port, on which the nodes talk to each other. It is FROZEN if it accepts
/// connections and does not respond, and FOREIGN if something else responds at its address. If
/// connections are neither accepted nor refused, it is SILENT, and may or may not run.
///
/// If the node on this machine is down, the command tries the addresses of the other members, which
/// that node has saved. Without HTTPS, it cannot verify that those members are the ones who
/// respond, and it says so.
///
/// FSYNC is the 99th percentile of the times of a node's last 100 writes to its log.
/// REQ/S is the rate of requests in the last five seconds. The line `Log:` names the file to which
/// your own node logs.
///
/// On a terminal, and in our container, the last line is the link to the dashboard of your own
/// node. The link has the node's token, which you need there to mark, to trace and to see records.
///
/// To check only the node on this host, as a container does, use `stegcluster healthcheck`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster status
  stegcluster status --watch")]
#[command(after_long_help = "Examples:
  stegcluster status
  stegcluster status --watch
  stegcluster status --wait 2m
  stegcluster status --servers 10.0.0.1:8081
  stegcluster status --json | jq .leader_id")]
pub struct StatusArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// Keep showing the status until Ctrl-C is pressed
    #[arg(long, short, conflicts_with = "json")]
    watch: bool,
    /// Wait until the cluster is healthy, for at most TIME if you give one
    #[arg(long, value_name = "TIME", num_args = 0..=1, value_parser = duration::parse_nonzero, conflicts_with = "watch")]
    wait: Option<Option<Duration>>,
    /// With --watch: the time between two refreshes
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration::parse_nonzero, requires = "watch")]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    interval: Duration,
    /// Print JSON instead of the table
    #[arg(long)]
    json: bool,
    /// How long to wait for each node
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration::parse_nonzero)]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    timeout: Duration,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StatusJson<'a> {
    #[serde(flatten)]
    report: &'a HealthReport,
    /// The sentences below the table.
    diagnosis: Option<String>,
    /// The log files of the user's own nodes.
    log_files: Vec<PathBuf>,
    /// What the cluster is, unless it is the user's current ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<String>,
}

/// Prints the status once, or repeatedly with `--watch`.
pub fn run(args: StatusArgs) -> anyhow::Result<exit::Code> {
    let seeds = args.servers.seeds()?;
    let timeout = args.timeout;
    if args.watch {
        return watch(&seeds, &args);
    }
    let (cluster, seen) = match args.wait {
        Some(time_max) => wait(&seeds, timeout, time_max)?,
        None => observe(&seeds, timeout)?,
    };
    let log_files = log_files(&cluster.choice, &seen.report);
    let caveat = cluster.choice.caveat();
    if args.json {
        let diagnosis = diagnose(&seen).map(|diagnosis| diagnosis.to_string());
        output::emit_json(
            true,
            &StatusJson { report: &seen.report, diagnosis, log_files, target: caveat },
        )?;
    } else if let Some(text) = describe_without_server(&seeds, &cluster) {
        output::print_message(&text, Style::Plain);
    } else {
        print(&seen, caveat.as_deref());
        if !log_files.is_empty() {
            output::print(&format!(
                "\nLog: {}\n",
                log_files.iter().map(|it| it.escaped()).join("\n     ")
            ));
        }
        print_link(&cluster);
    }
    // A node that rejects the token has responded.
    let is_rejected = seen.report.health == Health::Unreachable && cluster.is_reachable();
    Ok(if is_rejected { exit::FAILED } else { code(seen.report.health) })
}

fn observe(seeds: &SeedServers, timeout: Duration) -> anyhow::Result<(Cluster, Observations)> {
    let mut cluster = seeds.discover(timeout)?.settled(timeout);
    let mut seen = cluster.observe(&cluster, timeout);
    if seen.broken_link().is_some() {
        // A node that has just started looks blocked until its peers poll it again.
        sleep_blocking(STATUS_DELAY);
        cluster = seeds.discover(timeout)?;
        seen = cluster.observe(&cluster, timeout);
    }
    Ok((cluster, seen))
}

/// Observes until the cluster is healthy, a node denies access, `time_max` is over, or the user
/// presses Ctrl-C.
fn wait(
    seeds: &SeedServers,
    timeout: Duration,
    time_max: Option<Duration>,
) -> anyhow::Result<(Cluster, Observations)> {
    let stop = interrupt::take_over().graceful;
    let started = clock::now();
    let mut has_waited = false;
    loop {
        let (cluster, seen) = observe(seeds, timeout)?;
        let is_over = seen.report.health == Health::Healthy
            || matches!(seen.no_source, Some(NoSource::AccessDenied(_)))
            || time_max.is_some_and(|time| started.elapsed() >= time);
        if !is_over && !std::mem::replace(&mut has_waited, true) {
            output::progress("waiting until the cluster is healthy");
        }
        if is_over || stop.wait(WAIT_INTERVAL) {
            return Ok((cluster, seen));
        }
    }
}

/// Describes the user's ledger, if its node is stopped and commands start it by themselves.
fn describe_without_server(seeds: &SeedServers, cluster: &Cluster) -> Option<String> {
    let dir = crate::on_demand::on_demand_dir(seeds, &cluster.choice).ok()??;
    let Some(WayBack::Start(start)) = &cluster.choice.way_back else { return None };
    Some(format!(
        "no server: your ledger is in {}, and has a single node, which `mark`, `trace`, `records`, \
         `keys` and `backup` start when they need it; for the dashboard and the HTTP API, {}",
        dir.escaped(),
        Step::StartHere(start.first()?.clone())
    ))
}

/// Returns the log files of the user's running members, or else those of the stopped ledger.
fn log_files(choice: &Choice, report: &HealthReport) -> Vec<PathBuf> {
    let mut nodes = if choice.reason == Reason::NamedServers || choice.reason == Reason::PackageList
    {
        local_node::running()
    } else {
        choice.processes.clone()
    };
    nodes.retain(|node| node.is_trusted);
    if let Some(status) = &report.status {
        let members = status.nodes.iter().map(|it| health::address(it, it.http_port)).collect_vec();
        nodes.retain(|node| members.contains(&node.advertise));
    }
    let mut files = nodes.into_iter().filter_map(|node| node.log_file).collect_vec();
    if files.is_empty() && matches!(choice.reason, Reason::Current | Reason::NamedDir) {
        let names = choice.ledger.nodes.iter().flat_map(|node| &node.name);
        files.extend(names.filter_map(|name| UserDirs::of_this_process().log_file(name)));
    }
    files.into_iter().filter(|file| file.to_str().is_some() && file.exists()).unique().collect()
}

/// Prints the link to the dashboard. It has the node's token, so a file or a pipe does not get it.
/// The exception is `docker exec`, which gives a command no terminal by default.
fn print_link(cluster: &Cluster) {
    if (std::io::stdout().is_terminal() || Runner::current() == Runner::Container)
        && let Some(link) = cluster.dashboard_link()
    {
        output::print(&format!("\nDashboard: {link}\n"));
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

/// Redraws the status until the user presses Ctrl-C, or stdout is closed.
fn watch(seeds: &SeedServers, args: &StatusArgs) -> anyhow::Result<exit::Code> {
    let stop = &interrupt::take_over().graceful;
    let timeout = args.timeout;
    let mut known: Option<Cluster> = None;
    loop {
        // Start from the trusted nodes that responded last time, in case the seed has gone down.
        let refreshed = known.as_ref().map(|it| it.refresh(timeout)).filter(Cluster::is_reachable);
        let cluster = match refreshed {
            Some(cluster) => cluster,
            None => {
                let mut choice = seeds.choose(Purpose::Failover)?;
                if choice.reason == Reason::NamedServers {
                    let met = known.as_ref().and_then(Cluster::uuid);
                    choice.ledger.cluster = choice.ledger.cluster.or(met);
                }
                seeds.reach(choice, timeout)
            }
        };
        let caveat = cluster.choice.caveat();
        let seen = cluster.observe(known.as_ref().unwrap_or(&cluster), timeout);
        if cluster.is_reachable() {
            known = Some(cluster);
        }
        term::clear();
        print(&seen, caveat.as_deref());
        if !output::try_print("\n") || stop.wait(args.interval) {
            return Ok(code(seen.report.health));
        }
    }
}

/// Prints the table and the diagnosis. Without a table, the diagnosis is an error message.
fn print(seen: &Observations, caveat: Option<&str>) {
    for (line, style) in render(seen, caveat, term::width(&Term::stdout()).min(WIDTH)) {
        output::print_styled(&line, style);
        output::print("\n");
    }
    match diagnose(seen) {
        Some(diagnosis) if seen.report.status.is_none() => output::error(&diagnosis),
        Some(diagnosis) => {
            output::print("\n");
            output::print_message(&diagnosis.to_string(), Style::Warning);
        }
        None => {}
    }
}

#[cfg(test)]
mod tests {
    //! Tests health assessment and table rendering.

    use stegcluster_api::cluster::{
        ClusterStatus, LinkFailure, NodeMode, NodeStatus, Obstacle, ObstacleKind, Role,
    };
    use stegcluster_api::ident::ClusterUuid;
    use stegcluster_ops::client::{ClientError, TransportError};
    use stegcluster_ops::health::{StatusResult, most_current};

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
        let statuses = results.iter().flatten().cloned().collect();
        let lines =
            render(&Observations { statuses, ..Observations::new(assess(results)) }, None, width);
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
        let warning = "another node refuses this one: another secret".to_owned();
        refused.obstacle = Some(Obstacle { kind: ObstacleKind::Known, text: warning });
        refused.refused = true;
        let results = [Ok(leader), Ok(refused)];
        assert!(text(&results, WIDTH).contains("Unknown  solo"), "{}", text(&results, WIDTH));
        let statuses = results.iter().flatten().cloned().collect();
        let seen = Observations { statuses, ..Observations::new(assess(&results)) };
        let sentences = diagnose(&seen).unwrap().to_string();
        assert_eq!(sentences, "n2: another node refuses this one: another secret");
    }

    #[test]
    fn node_that_wants_a_token_is_not_called_unreachable() {
        let no_source = Some(NoSource::AccessDenied("401".to_owned()));
        let seen = Observations { no_source, ..Observations::new(assess(&[])) };
        assert!(render(&seen, None, WIDTH)[0].0.starts_with("NO ACCESS: "));
    }

    #[test]
    fn node_without_a_ledger_has_not_diverged() {
        let mut leader = status("n1", Role::Leader, 2);
        leader.nodes[0].ledger_head = Some(stegcluster_types::Digest::default());
        assert_eq!(health(&[Ok(leader), Ok(status("n2", Role::Follower, 2))]), Health::Healthy);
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
        down.nodes[1].link_failure = Some(LinkFailure::Refused);
        let minority = text(&[Ok(down.clone())], usize::MAX);
        assert!(minority.contains("leader n1, term 3, quorum in doubt\n"), "{minority}");

        down.nodes.push(NodeStatus { id: "n3".parse().unwrap(), ..down.nodes[0].clone() });
        let text = text(&[Ok(down)], usize::MAX);
        assert!(text.starts_with("DEGRADED: cluster test, leader n1, term 3, can lose 1 more\n"));
        assert!(text.contains("n2    127.0.0.1:1  Follower  DOWN   yes"), "{text}");
    }

    #[test]
    fn no_quorum_is_said_of_one_node_while_the_others_may_commit() {
        for (failure, start) in
            [(LinkFailure::Silent, "NO QUORUM on n1: "), (LinkFailure::Refused, "NO QUORUM: ")]
        {
            let mut own = status("n1", Role::Follower, 3);
            own.quorum = false;
            own.nodes[1].responds = false;
            own.nodes[1].link_failure = Some(failure);
            own.nodes.push(NodeStatus { id: "n3".parse().unwrap(), ..own.nodes[1].clone() });
            let text = text(&[Ok(own)], usize::MAX);
            assert!(text.starts_with(start), "{text}");
        }
    }

    #[test]
    fn table_has_ten_columns_and_fits_with_a_long_address() {
        let mut status = status("n1", Role::Leader, 3);
        status.nodes[0].ip = "192.168.100.200".into();
        status.nodes[0].http_port = 8081;
        let text = text(&[Ok(status)], WIDTH);
        assert_eq!(text.lines().nth(2).unwrap().split_whitespace().count(), 10, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
    }

    #[test]
    fn own_status_wins_over_that_of_a_peer() {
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
    }

    #[test]
    fn node_that_does_not_replicate_is_not_shown_as_down() {
        let mut status = ClusterStatus { healthy: false, ..status("n1", Role::Leader, 3) };
        status.nodes[1].healthy = false;
        status.nodes[1].condition = Some(stegcluster_api::cluster::NodeCondition::NotReplicating);
        let text = text(&[Ok(status)], usize::MAX);
        assert!(text.contains("Follower  not replicating") && !text.contains("DOWN"), "{text}");
    }

    #[test]
    fn remembered_leader_that_is_down_is_marked() {
        let mut restarted = status("n1", Role::Follower, 3);
        restarted.leader_id = Some(restarted.nodes[1].id.clone());
        restarted.nodes[1].responds = false;
        let text = text(&[Ok(restarted)], 80);
        assert!(text.contains("leader n2 (no response)"), "{text}");
    }
}
