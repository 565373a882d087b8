//! `stegcluster kill-leader`: makes the leader fail, as a drill with one iteration does, and shows
//! step by step how the cluster recovers.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::discovery::STATUS_TIMEOUT;
use super::servers::{ServersArgs, interrupt, ready_for_faults};
use super::{exit, output};
use crate::tools::client::Interrupt;
use crate::tools::drill::timeline::IterationReport;
use crate::tools::drill::{self, DrillPlan, FaultKind, Ground};

/// With `--force`: how long to wait for a supervisor to restore the quorum, in milliseconds.
const NO_QUORUM_TIMEOUT_MS: u64 = 3000;

/// Make the leader fail on purpose, wait for the next one, and show each step
///
/// With kill, the leader's process ends at once. With term, it hands over leadership first. With
/// stop, it freezes, and continues after --stop-ms. This command does not start the process again:
/// the node's supervisor must do that. Meanwhile the command writes small records, to measure when
/// writes succeed again. Run it on the host of any member, as root or as the node's user. If the
/// nodes use --tokens, it needs an admin token, and works from any host.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster kill-leader
  stegcluster kill-leader --signal stop --wait
  stegcluster kill-leader --servers 10.0.0.1:8081,10.0.0.2:8081,10.0.0.3:8081 --timeout-ms 5000")]
pub struct KillLeaderArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The signal that makes the leader fail: kill (SIGKILL), term (SIGTERM) or stop (SIGSTOP)
    #[arg(long, value_name = "SIGNAL", value_enum, default_value_t = Loss::Kill)]
    signal: Loss,
    /// Also wait until the old leader is back and has caught up
    #[arg(long)]
    wait: bool,
    /// Go on even if the cluster loses its quorum without the leader
    #[arg(long)]
    force: bool,
    /// With --signal stop: milliseconds until the leader continues
    #[arg(long, value_name = "MS", default_value_t = 2000)]
    stop_ms: u64,
    /// Print JSON instead of the timeline
    #[arg(long)]
    json: bool,
    /// Milliseconds to wait for the new leader, and with --wait for the old one
    #[arg(long, value_name = "MS", default_value_t = 15_000)]
    timeout_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Loss {
    Kill,
    Term,
    Stop,
}

/// The report that `--json` prints. Times count from the fault, except `write_pause_ms`.
#[derive(Debug, Serialize)]
struct Report {
    schema: u32,
    signal: Loss,
    old_leader: String,
    old_term: u64,
    new_leader: String,
    term: u64,
    elect_ms: f64,
    /// When a survivor acknowledged the first write that was sent after the fault.
    first_commit_ms: Option<f64>,
    /// The longest time between two acknowledged writes.
    write_pause_ms: Option<f64>,
    /// With `--wait`: when the old leader was back and had every entry.
    caught_up_ms: Option<f64>,
    timeline: Vec<Step>,
}

/// One step of the timeline.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Step {
    at_ms: f64,
    what: String,
}

/// Makes the leader fail, waits for the next one, and reports what happened.
///
/// # Errors
/// There is no leader, the leader could not be made to fail, or no other node took over in time.
pub fn run(args: KillLeaderArgs) -> anyhow::Result<ExitCode> {
    let cluster = ready_for_faults(&args.servers.seeds()?.discover(STATUS_TIMEOUT))?;
    let (status, servers) = (cluster.status()?, cluster.fault_targets(args.force)?);
    let stop = interrupt()?.clean;
    let old = status.leader_id.as_ref().context("no node leads; see stegcluster status")?;
    let old_term = status.term;
    let (signal, fault) = match args.signal {
        Loss::Kill => ("SIGKILL", FaultKind::Crash),
        Loss::Term => ("SIGTERM", FaultKind::Term),
        Loss::Stop => ("SIGSTOP", FaultKind::Freeze),
    };
    if !args.json {
        output::print(&format!("{signal} to {old}, leader of term {old_term}\n"));
    }
    let loses_quorum = status.can_lose == 0;
    let waited = match loses_quorum && !args.wait {
        true => args.timeout_ms.min(NO_QUORUM_TIMEOUT_MS),
        false => args.timeout_ms,
    };
    let within = Duration::from_millis(waited);
    let plan = DrillPlan {
        faults: vec![fault],
        clients: 0,
        failover_max: within,
        return_max: if args.wait { within } else { Duration::ZERO },
        freeze: Duration::from_millis(args.stop_ms),
        downtime: None,
        ..DrillPlan::default()
    };
    // The first Ctrl-C ends everything at once, because there are no records to check afterwards.
    let interrupt = Interrupt { clean: stop.clone(), at_once: stop };
    let mut ground = Ground::Remote(servers, None);
    let (seen, _) = drill::fail_over(&mut ground, &plan, &interrupt, status)?;

    let timeline = timeline(&seen);
    if !args.json {
        timeline.iter().for_each(|step| output::print(&output::step(step.at_ms, &step.what)));
    }
    let new_leader = seen.new_leader.zip(seen.elect_ms);
    let (new_leader, elect_ms) = new_leader.with_context(|| match loses_quorum {
        true => format!("no new leader: there is no quorum without {old}; start it again"),
        false => format!("{old} is gone, and no new leader came within {waited} ms"),
    })?;
    let report = Report {
        schema: 1,
        signal: args.signal,
        old_leader: seen.old_leader,
        old_term,
        new_leader,
        term: seen.term,
        elect_ms,
        first_commit_ms: seen.first_commit_ms,
        write_pause_ms: seen.client_gap_ms,
        caught_up_ms: seen.caught_up_ms,
        timeline,
    };
    output::answer(args.json, &report, sentence)?;
    ensure!(
        !args.wait || report.caught_up_ms.is_some(),
        "{old} did not come back within {waited} ms; a supervisor must start it again \
         (serve --supervise, or systemd)"
    );
    Ok(ExitCode::from(exit::OK))
}

/// Returns the steps that were seen, in order.
fn timeline(seen: &IterationReport) -> Vec<Step> {
    let (old, stages) = (&seen.old_leader, seen.stages);
    let new = seen.new_leader.as_deref().unwrap_or("nobody");
    let steps = [
        (stages.suspected_ms, format!("a node suspects that {old} is dead")),
        (stages.condemned_ms, format!("{new} has evidence that {old} is dead")),
        (stages.agreed_ms, format!("{new} stands for election")),
        (stages.won_ms.or(seen.elect_ms), format!("{new} leads, in term {}", seen.term)),
        (seen.first_commit_ms, "writes resume".to_owned()),
        (seen.caught_up_ms, format!("{old} is back, and has every entry")),
    ];
    let seen = steps.into_iter().filter_map(|(at_ms, what)| Some(Step { at_ms: at_ms?, what }));
    let mut steps: Vec<Step> = seen.collect();
    steps.sort_by(|a, b| a.at_ms.total_cmp(&b.at_ms));
    steps
}

fn sentence(report: &Report) -> String {
    let Report { old_leader, old_term, new_leader, term, .. } = report;
    let (elect, pause) = (output::ms(Some(report.elect_ms)), output::ms(report.write_pause_ms));
    format!(
        "{old_leader} (term {old_term}) was lost; {new_leader} leads in term {term} after {elect} ms; \
         no write for {pause} ms\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_has_the_steps_that_were_seen_in_order() {
        let mut seen = IterationReport {
            old_leader: "n1".to_owned(),
            new_leader: Some("n2".to_owned()),
            term: 3,
            elect_ms: Some(9.0),
            first_commit_ms: Some(8.0),
            ..IterationReport::default()
        };
        seen.stages.suspected_ms = Some(2.0);
        let steps: Vec<(f64, String)> =
            timeline(&seen).into_iter().map(|step| (step.at_ms, step.what)).collect();
        let expected = [
            (2.0, "a node suspects that n1 is dead"),
            (8.0, "writes resume"),
            (9.0, "n2 leads, in term 3"),
        ];
        assert_eq!(steps, expected.map(|(at_ms, what)| (at_ms, what.to_owned())));
    }
}
