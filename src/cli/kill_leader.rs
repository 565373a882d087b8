//! `stegcluster kill-leader`: runs a single drill iteration, and prints the failover timeline.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::NodeName;
use stegcluster_api::record::escape_invisible;
use stegcluster_api::shell_word;
use stegcluster_config::resolve::CONFIG_VARIABLE;
use stegcluster_config::settings;
use stegcluster_ops::client::{ClientError, Interrupt};
use stegcluster_ops::discovery::{Cluster, STATUS_TIMEOUT};
use stegcluster_ops::drill::{self, DrillPlan, FaultKind, IterationOutcome, Recovery};
use stegcluster_ops::measurement::Measurement;

use crate::exit;
use crate::flags::duration;
use crate::flags::servers::{ServersArgs, Target, connect, in_test_run};
use crate::output::term::Style;
use crate::{interrupt, output};

const PROGRAM: &str = "stegcluster";
/// With `--allow-outage`: how long to wait for a supervisor to restore the quorum.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Kill the leader, and show a timeline of the failover
///
/// A failover is the election of a new leader after the old leader has failed. This command keeps
/// writing test records, to measure when the cluster accepts writes again.
///
/// With --signal crash, the leader exits immediately. With --signal term, it transfers leadership
/// before it exits. With --signal freeze, it is suspended, and resumes after the time in
/// --freeze-for.
///
/// A node that has exited starts again only if it has a supervisor, such as systemd or
/// `serve --supervise`, or if you give --wait. Otherwise it stays down, and the last line of the
/// output says how to start it.
///
/// By default, run this command on the machine of a member, as root or as the user who runs that
/// node. If the nodes were started with `serve --tokens FILE`, it works from any machine. It then
/// needs a token with the role admin from that file, and either HTTPS or the addresses of all
/// members in --servers.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster kill-leader
  stegcluster kill-leader --signal freeze --wait")]
#[command(after_long_help = "Examples:
  stegcluster kill-leader
  stegcluster kill-leader --signal freeze --wait
  stegcluster kill-leader --servers 10.0.0.1:8081 --timeout 5s")]
pub struct KillLeaderArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// How the leader fails: crash (as by SIGKILL), term (SIGTERM) or freeze (SIGSTOP)
    #[arg(long, value_name = "SIGNAL", value_enum, default_value_t = KillSignal::Crash)]
    signal: KillSignal,
    /// Restart the old leader if nothing else does, and wait until it is up to date
    #[arg(long)]
    wait: bool,
    /// Proceed even if the other nodes have no quorum (more than half of the voting nodes) without
    /// the leader, and so cannot store records
    #[arg(long)]
    allow_outage: bool,
    /// With --signal freeze: the time until the leader resumes
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration::parse_nonzero)]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    freeze_for: Duration,
    /// Print JSON instead of the timeline
    #[arg(long)]
    json: bool,
    /// How long to wait for the new leader, and with --wait for the old one
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration::parse_nonzero)]
    #[arg(help_heading = "Timing options", hide_short_help = true)]
    timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum KillSignal {
    Crash,
    Term,
    Freeze,
}

/// The output of `--json`.
#[derive(Debug, Serialize)]
struct FailoverReport {
    schema: u32,
    signal: KillSignal,
    old_leader: String,
    old_term: u64,
    new_leader: String,
    term: u64,
    #[serde(flatten)]
    measurement: Measurement,
    /// The running nodes whose steps the timeline lacks.
    missing_histories: Vec<String>,
    /// The shell command that starts the old leader again on its machine, if it stays down.
    start_command: Option<String>,
}

/// Kills the leader, waits for a new one, and prints the timeline.
pub fn run(args: KillLeaderArgs) -> anyhow::Result<exit::Code> {
    let cluster = args.servers.seeds()?.discover(STATUS_TIMEOUT)?;
    crate::choice::name_target(&cluster, args.json);
    let cluster = cluster.ready_for_faults(output::show_slow_request)?;
    let status = cluster.status()?;
    let servers = cluster.fault_targets(args.allow_outage)?;
    let stop = interrupt::take_over().graceful;
    let old =
        status.leader_id.as_ref().context("no node leads; to see why, run `stegcluster status`")?;
    let old_term = status.term;
    let (signal, fault) = match args.signal {
        KillSignal::Crash => ("SIGKILL", FaultKind::Crash),
        KillSignal::Term => ("SIGTERM", FaultKind::Term),
        KillSignal::Freeze => ("SIGSTOP", FaultKind::Freeze),
    };
    let stays_down = !args.wait && args.signal != KillSignal::Freeze;
    let start_command = if stays_down { start_command(&cluster, old) } else { None };
    if !args.json {
        output::print(&format!("{signal} to {old}, leader of term {old_term}\n"));
    }
    let loses_quorum = status.can_lose == 0;
    let timeout =
        if loses_quorum && !args.wait { args.timeout.min(NO_QUORUM_TIMEOUT) } else { args.timeout };
    let timeout_ms = timeout.as_millis();
    let plan = DrillPlan {
        faults: vec![fault],
        clients: 0,
        failover_timeout: timeout,
        rejoin_timeout: if args.wait { timeout } else { Duration::ZERO },
        freeze: args.freeze_for,
        downtime: if args.wait { DrillPlan::default().downtime } else { None },
        ..DrillPlan::default()
    };
    // Abort on the first Ctrl-C. Unlike the drill, this command has no final verification.
    let interrupt = Interrupt { graceful: stop.clone(), forced: stop };
    let target = Target { servers, fleet: None };
    let IterationOutcome { report: failover, recovery } =
        in_test_run(&plan.test_run, &target, || {
            drill::fail_over(&target.servers, &plan, &interrupt, status)
        })?;

    if !args.json {
        for step in failover.measurement.steps() {
            output::print(&output::step(step.at_ms, &step.label));
        }
    }
    let hint = match &start_command {
        Some(command) => start_hint(old.as_str(), command),
        None => "to see why, run `stegcluster status`".to_owned(),
    };
    let Some(new_leader) = failover.new_leader else {
        ensure!(
            !loses_quorum,
            ClientError::NoQuorum {
                advice: format!("no leader can be elected without {old}; {hint}")
            }
        );
        bail!("no new leader replaced {old} within {timeout_ms} ms; {hint}");
    };
    ensure!(
        recovery != Recovery::NoWrite,
        "{new_leader} replaced {old}, but no write succeeded within {timeout_ms} ms; {hint}"
    );
    let report = FailoverReport {
        schema: 1,
        signal: args.signal,
        old_leader: failover.old_leader,
        old_term,
        new_leader,
        term: failover.term,
        measurement: failover.measurement,
        missing_histories: failover.missing_histories,
        start_command,
    };
    output::emit(args.json, &report, summary)?;
    if report.start_command.is_some() && !args.json {
        let cause = format!("{old} stays down, unless systemd or a container restarts it");
        output::print_message(&format!("{cause}; {hint}"), Style::Plain);
    }
    if let Some(warning) = drill::timeline::describe_missing(&report.missing_histories) {
        output::warning(&warning);
    }
    ensure!(
        !args.wait || recovery == Recovery::Complete,
        "{old} did not come back within {timeout_ms} ms; see its log"
    );
    Ok(exit::OK)
}

/// Asks the node `name` for the command that starts it. A supervised node has none.
fn start_command(cluster: &Cluster, name: &NodeName) -> Option<String> {
    let (server, _) =
        cluster.nodes.iter().find(|(_, status)| status.node.as_ref() == Some(name))?;
    let client = connect(cluster.as_own_user(cluster.members()), STATUS_TIMEOUT);
    let command = client.report(server, STATUS_TIMEOUT).ok()?.start_command?;
    match requoted(&command) {
        Some(command) if server.is_trusted() => Some(command),
        // If the node needs more flags, its refusal to start names them.
        Some(_) | None => Some(format!("{PROGRAM} serve --id {name}")),
    }
}

/// Builds a server's start command anew, with each word quoted. Returns `None` unless it has the
/// form `cd DIR && [VARIABLE=VALUE]... PROGRAM serve [FLAG]...`, with our variables. The line runs
/// no program but ours.
fn requoted(command: &str) -> Option<String> {
    let words = shlex::split(command)?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let ["cd", dir, "&&", rest @ ..] = &words[..] else { return None };
    let assignments: Vec<String> =
        rest.iter().map_while(|word| requoted_assignment(word)).collect();
    let [program, "serve", flags @ ..] = &rest[assignments.len()..] else { return None };
    // A shell would take a word with `=` for another variable.
    let is_ours = Path::new(program).ends_with(PROGRAM) && !program.contains('=');
    let program = if is_ours { program } else { PROGRAM };
    let command = [program, "serve"].into_iter().chain(flags.iter().copied()).map(shell_word);
    Some(format!("cd {} && {}", shell_word(dir), assignments.into_iter().chain(command).join(" ")))
}

fn requoted_assignment(word: &str) -> Option<String> {
    let (name, value) = word.split_once('=')?;
    let is_ours = name == CONFIG_VARIABLE || settings::with_variable(name).is_some();
    is_ours.then(|| format!("{name}={}", shell_word(value)))
}

/// The `command` has a line of its own already, because it may have backticks.
fn start_hint(name: &str, command: &str) -> String {
    format!("to start {name}, run this on its machine:\n  {}", escape_invisible(command))
}

fn summary(report: &FailoverReport) -> String {
    let FailoverReport { old_leader, new_leader, term, .. } = report;
    let mut text = format!("{old_leader} was lost, {new_leader} leads term {term}: ");
    let times = report.measurement.times();
    let named = [
        ("elected", times.elected_ms),
        ("pause", times.pause_ms),
        ("caught up", times.caught_up_ms),
    ];
    let known =
        named.into_iter().filter_map(|(name, ms)| Some(format!("{name} {}", format_ms(ms?))));
    text += &match report.measurement.0 {
        Some(_) => format!("{}\n", known.format(", ")),
        None => "the failover could not be timed, because no node remembers how the failover \
            began\n"
            .to_owned(),
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_command_of_a_server_runs_only_our_program() {
        let honest = r"cd '/my dir' && STEGCLUSTER_ID='a b' ./stegcluster serve --cover 'it'\''s'";
        for (sent, expected) in [
            (honest, Some(honest)),
            ("cd $(x) && stegcluster serve;reboot", None),
            (
                "cd $(x) && stegcluster serve ; `y`",
                Some("cd '$(x)' && stegcluster serve ';' '`y`'"),
            ),
            ("cd / && curl serve x", Some("cd / && stegcluster serve x")),
            ("cd / && PATH=/stegcluster serve", Some("cd / && stegcluster serve")),
            ("cd / && LD_PRELOAD=x stegcluster serve", None),
            ("reboot", None),
        ] {
            assert_eq!(requoted(sent).as_deref(), expected, "{sent}");
        }
    }
}
