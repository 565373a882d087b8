//! `stegcluster failover-drill`: makes nodes fail under load, again and again, and checks that no
//! record is lost.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;

use super::discovery::STATUS_TIMEOUT;
use super::files::is_std;
use super::health::address;
use super::servers::{GroundArgs, interrupt, ready_for_faults};
use super::{exit, output, term};
use crate::api::cluster::NodeStatus;
use crate::tools::client::Interrupt;
use crate::tools::drill::timeline::{IterationReport, Moment, Spread, Times};
use crate::tools::drill::{
    self, DrillPlan, DrillReport, FaultKind, Ground, RestartCommand, Slo, Telling, artifacts, chart,
};

/// The smallest cluster that survives the loss of a node.
const NODES_MIN: usize = 3;
/// Width of a timeline, in columns.
const WIDTH: usize = 80;

/// Make nodes fail under load, again and again, and check that no record is lost
///
/// The drill uses the cluster that `status` shows, and names it in its first line. On a terminal it
/// asks first. Run it on the host of any member, as root or as the node's user; with --tokens it
/// needs an admin token. Crashed nodes start again, also without --supervise. The drill starts
/// temporary nodes only with --local, or if no cluster is configured or running.
///
/// Each round has every fault of --faults once, in an order that depends on the seed. At the end,
/// the drill reads the ledger from every node and checks the history of all operations. Ctrl-C ends
/// the drill early, with a report.
///
/// Faults of the leader: crash (SIGKILL), term (SIGTERM, so that it hands over and stops), freeze
/// (SIGSTOP), isolate (peer traffic is dropped), isolate-oneway (the same, but only in one
/// direction, chosen at random), disk-slow (each write takes 800 ms), disk-full (no write finds
/// space), transfer (a planned hand-over). Other faults: rolling-restart (each node in turn by
/// SIGTERM), kill-both-followers (the leader must work alone) and wipe (a follower loses its data
/// folder). The last two need local nodes.
///
/// During each fault of the leader, the drill also sends a small write to each survivor every 5 ms,
/// without waiting for earlier answers. In the report, 1ST COMMIT is the time until a write that
/// was sent after the fault is acknowledged. GAP is the longest time without a successful write of
/// the load. With --load 0, it counts the small writes instead. In the JSON report, view_ms is the
/// time from the first commit until every survivor shows the new leader.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster failover-drill --iterations 5
  stegcluster failover-drill --local 5 --faults all --rounds 2 --html drill.html --plot gaps.svg
  stegcluster failover-drill --faults crash,freeze --slo 'client_gap_ms.p99<250,failed<0.1%'
  stegcluster failover-drill --load 0 --iterations 100 --slo 'first_commit_ms<=60'
  stegcluster failover-drill --servers 10.0.0.1:8081,10.0.0.2:8081,10.0.0.3:8081 \\
      --restart-cmd 'ssh $STEGCLUSTER_HOST systemctl start stegcluster'")]
pub struct FailoverDrillArgs {
    #[command(flatten)]
    ground: GroundArgs,
    /// Do not ask before drilling a running cluster
    #[arg(long, short)]
    yes: bool,
    /// Go on even if the cluster loses its quorum without the leader
    #[arg(long)]
    force: bool,
    /// Also show the stages of each failover, the medians, and the checks
    #[arg(long, short)]
    verbose: bool,
    /// Number of faults
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    iterations: u32,
    /// Cause each fault this many times, instead of --iterations
    #[arg(long, value_name = "N", conflicts_with = "iterations", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    // Write the full path of `Vec`. For a plain `Vec`, clap would expect several values.
    /// The faults to cause, separated by commas, or all: crash, term, freeze, isolate,
    /// isolate-oneway, disk-slow, disk-full, transfer, kill-both-followers, rolling-restart, wipe
    #[arg(long, value_name = "LIST", default_value = "crash", value_parser = drill::faults)]
    faults: std::vec::Vec<FaultKind>,
    /// Number of clients that embed during the drill; 0 for an idle cluster
    #[arg(long, visible_alias = "clients", value_name = "CLIENTS", default_value_t = 4, value_parser = clap::value_parser!(u32).range(..=1000))]
    load: u32,
    /// Minimum time between two embeds of one client, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 50)]
    pace_ms: u64,
    /// Size of each secret
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    secret_bytes: usize,
    /// The same seed gives the same secrets, pauses and order of faults
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    seed: u64,
    /// Let the process end after crash and term, and restart it with this shell command. The variables
    /// STEGCLUSTER_NODE, STEGCLUSTER_HOST and STEGCLUSTER_PORT tell it which node
    #[arg(long, value_name = "COMMAND", conflicts_with = "local")]
    restart_cmd: Option<String>,
    /// Exit with 2 if a target is missed. A target is MEASURE[.p50|.p99|.max] < LIMIT; separate
    /// targets by commas, such as client_gap_ms.p99<250,failed<0.1%
    #[arg(long, value_name = "TARGETS", value_parser = Slo::list)]
    slo: Option<std::vec::Vec<Slo>>,
    /// Also write the report as JSON; `-` is standard output
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also draw an SVG chart of the gaps
    #[arg(long, value_name = "FILE.svg", value_parser = output::svg_path)]
    plot: Option<PathBuf>,
    /// Also write the report as a single HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Where to save the history, ledgers and logs if a record is lost, doubled or read stale
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    evidence: PathBuf,
}

/// Runs the drill and reports the result.
///
/// # Errors
/// Never. Problems are printed, and set the exit code.
pub fn run(args: FailoverDrillArgs) -> anyhow::Result<ExitCode> {
    let Target { mut ground, interrupt, name_width } = match args.target() {
        Ok(target) => target,
        Err(error) => return Ok(output::fail(exit::COULD_NOT_RUN, &format!("{error:#}"))),
    };
    let say = |text: &str| {
        if !args.json_takes_stdout() {
            output::print(text)
        }
    };
    let plan = args.plan();
    let table = Table::new(&plan, &ground, name_width);
    let told = |number: u32, report: &IterationReport| {
        say(&table.row(number, report, args.verbose));
    };
    let progress = |text: &str| {
        if args.verbose {
            output::note(text);
        }
    };
    let telling = Telling { progress: &progress, iteration: &told };
    let drilled = match drill::run(&mut ground, &plan, &interrupt, &telling) {
        Ok(drilled) => drilled,
        Err(error) => {
            keep_nodes(&mut ground);
            return Ok(output::fail(exit::COULD_NOT_RUN, &error));
        }
    };
    let report = &drilled.report;
    say(&render(report, args.verbose));
    let mut code = match (report.is_sound(), report.met_targets()) {
        (false, _) => exit::LOST,
        (true, false) => exit::TARGET_MISSED,
        (true, true) if report.summary.interrupted => exit::COULD_NOT_RUN,
        (true, true) => exit::OK,
    };
    if !report.is_sound() || report.summary.unfinished.is_some() {
        match artifacts::keep(&args.evidence, &drilled, &mut ground) {
            Ok(folder) => output::say(&format!("the evidence is in {}", folder.display())),
            Err(error) => {
                output::complain(&format!("the evidence could not be kept: {error}"));
                keep_nodes(&mut ground);
            }
        }
    }
    if let Err(error) = args.write(report, &table) {
        output::complain(&format!("{error:#}"));
        // A lost record matters more than a report that could not be written.
        code = if report.is_sound() { exit::COULD_NOT_RUN } else { exit::LOST };
    }
    Ok(ExitCode::from(code))
}

/// Keeps the folder of local nodes, and says where it is.
fn keep_nodes(ground: &mut Ground) {
    if let Ground::Local(fleet) = ground {
        fleet.keep_folder();
        let folder = fleet.folder().display();
        output::say(&format!("the nodes' logs and data are in {folder}"));
    }
}

/// The nodes to drill.
struct Target {
    ground: Ground,
    interrupt: Interrupt,
    /// The length of the longest node name.
    name_width: usize,
}

/// Asks the user at the terminal whether to go on.
fn confirm(faults: u32) -> anyhow::Result<()> {
    write!(io::stderr(), "This makes nodes of that cluster fail {faults} times. Continue? [y/N] ")?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let agreed = ["y", "yes"].contains(&line.trim().to_lowercase().as_str());
    ensure!(agreed, "cancelled; --yes skips the question, and --local 3 uses temporary nodes");
    Ok(())
}

impl FailoverDrillArgs {
    fn json_takes_stdout(&self) -> bool {
        self.json.as_deref().is_some_and(is_std)
    }

    fn name_target(&self, target: &str) {
        let line = term::wrapped(&format!("target: {target}"), WIDTH, 2).join("\n");
        if self.json_takes_stdout() { output::say(&line) } else { output::print(&(line + "\n")) }
    }

    /// Chooses the nodes, names them, and checks that they may be drilled.
    fn target(&self) -> anyhow::Result<Target> {
        if let Some(nodes) = self.ground.local {
            return self.temporary(nodes, "--local");
        }
        let cluster = self.ground.servers.seeds()?.discover(STATUS_TIMEOUT);
        if cluster.is_absent() {
            return self.temporary(NODES_MIN, "no cluster is configured or running");
        }
        let status = cluster.status()?;
        let name = |node: &NodeStatus| format!("{}={}", node.id, address(node, node.http_port));
        let nodes: Vec<String> = status.nodes.iter().map(name).collect();
        self.name_target(&format!("cluster {}, {}", status.cluster_name, nodes.join(" ")));
        ensure!(
            nodes.len() >= NODES_MIN || self.force,
            "a cluster of {} would lose its quorum without its leader; use --local 3 to drill \
             temporary nodes, or --force",
            nodes.len()
        );
        let keeps_all_nodes = self.faults.iter().all(|fault| *fault == FaultKind::Transfer);
        let servers = ready_for_faults(&cluster)?.fault_targets(self.force || keeps_all_nodes)?;
        let ground = Ground::Remote(servers, self.restart_cmd.clone().map(RestartCommand));
        ground.can(&self.faults)?;
        // Ask before catching Ctrl-C, so that Ctrl-C still ends the question.
        if !self.yes && io::stdin().is_terminal() {
            confirm(self.plan().iterations)?;
        }
        let name_width = status.nodes.iter().map(|node| node.id.as_str().len()).max().unwrap_or(0);
        Ok(Target { ground, interrupt: interrupt()?, name_width })
    }

    fn temporary(&self, nodes: usize, reason: &str) -> anyhow::Result<Target> {
        ensure!(nodes >= NODES_MIN, "a drill needs at least {NODES_MIN} nodes; use --local 3");
        self.name_target(&format!("{nodes} temporary nodes on this host ({reason})"));
        let interrupt = interrupt()?;
        // The first Ctrl-C must not stop the nodes, because the drill reads their ledgers before it
        // ends.
        let ground = self.ground.start_local(nodes, &interrupt.at_once)?;
        Ok(Target { ground, interrupt, name_width: format!("n{nodes}").len() })
    }

    fn plan(&self) -> DrillPlan {
        let faults = self.faults.clone();
        let in_rounds = self.rounds.map(|rounds| rounds.saturating_mul(faults.len() as u32));
        DrillPlan {
            iterations: in_rounds.unwrap_or(self.iterations),
            faults,
            clients: self.load as usize,
            pace_ms: self.pace_ms,
            secret_bytes: self.secret_bytes,
            seed: self.seed,
            slo: self.slo.clone().unwrap_or_default(),
            downtime: DrillPlan::default().downtime.filter(|_| self.restart_cmd.is_none()),
            ..DrillPlan::default()
        }
    }

    /// Writes the report files that the flags ask for.
    fn write(&self, report: &DrillReport, table: &Table) -> anyhow::Result<()> {
        if let Some(path) = &self.json {
            output::write_json(path, report)?;
        }
        if let Some(path) = &self.plot {
            output::write(path, chart::gaps(report).svg())?;
        }
        if let Some(path) = &self.html {
            output::write(path, page(report, table))?;
        }
        Ok(())
    }
}

/// The table with one row for each fault. Rows are printed as they come, so the widths are fixed.
struct Table {
    number_width: usize,
    fault_width: usize,
    leaders_width: usize,
}

impl Table {
    const HEAD: [&str; 8] =
        ["#", "FAULT", "LEADER", "ELECT", "1ST COMMIT", "GAP", "REJOIN", "FAILED"];

    fn new(plan: &DrillPlan, ground: &Ground, name_width: usize) -> Self {
        let faults = plan.faults.iter().map(|fault| ground.word(*fault).len());
        Self {
            number_width: plan.iterations.to_string().len(),
            fault_width: faults.fold("FAULT".len(), usize::max),
            leaders_width: 2 * name_width + " -> ".len(),
        }
    }

    fn line(
        &self,
        [number, fault, leaders, elect, commit, gap, rejoin, failed]: [&str; 8],
    ) -> String {
        let Self { number_width, fault_width, leaders_width } = *self;
        format!(
            "{number:>number_width$}  {fault:fault_width$}  {leaders:leaders_width$}  {elect:>5}  \
             {commit:>10}  {gap:>5}  {rejoin:>6}  {failed:>6}\n"
        )
    }

    /// Renders one fault, after the header if it is the first. `verbose` adds its timeline.
    fn row(&self, number: u32, report: &IterationReport, verbose: bool) -> String {
        let mut text =
            if number == 1 { format!("\n{}", self.line(Self::HEAD)) } else { String::new() };
        text += &self.line([
            &number.to_string(),
            report.fault,
            &format!("{} -> {}", report.old_leader, report.new_leader.as_deref().unwrap_or("?")),
            &output::span(report.elect_ms),
            &output::span(report.first_commit_ms),
            &output::span(report.client_gap_ms),
            &output::span(report.rejoin_ms),
            &(report.failed + report.unknown).to_string(),
        ]);
        if verbose {
            let moment = |it: &Moment| format!("{} {}", output::ms(Some(it.t_ms)), it.what);
            let moments: Vec<String> = report.timeline.iter().map(moment).collect();
            for line in term::wrapped(&moments.join(" > "), WIDTH - 4, 0) {
                text += &format!("    {line}\n");
            }
        }
        text
    }
}

/// Returns the whole report as one HTML page, for example to attach to a ticket.
fn page(report: &DrillReport, table: &Table) -> String {
    let iterations = (1..).zip(&report.iterations);
    let mut text: String = iterations.map(|(number, one)| table.row(number, one, true)).collect();
    text += &render(report, true);
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\
         <title>Failover drill</title>\n<body>\n{}\n<pre>{text}</pre>\n</body></html>\n",
        chart::gaps(report).svg()
    )
}

/// Renders the end of the report: the problems, and the verdict in the last line.
fn render(report: &DrillReport, verbose: bool) -> String {
    let summary = &report.summary;
    let mut text = if verbose { details(report) } else { String::new() } + "\n";
    for sentence in summary.examples.iter().chain(&summary.missed).chain(&summary.unfinished) {
        text += &format!("! {sentence}\n");
    }
    let verdict = match report.is_sound() && report.met_targets() {
        false => "FAIL",
        true if summary.interrupted => "INTERRUPTED",
        true => "PASS",
    };
    let (made, planned) = (report.iterations.len(), report.config.plan.iterations);
    let records = match summary.acked {
        0 => "no record was checked".to_owned(),
        acked => format!(
            "{acked} acknowledged records on {} nodes: lost {}, doubled {}",
            report.config.servers.len(),
            summary.lost,
            summary.duplicated
        ),
    };
    text + &format!("{verdict}: {made} of {planned} faults; {records}\n")
}

/// Renders a table with a row for each kind of fault (median and longest times), and the checks.
fn details(report: &DrillReport) -> String {
    let head =
        ["FAULT", "N", "DETECT", "ELECT", "1ST COMMIT", "GAP", "REJOIN", "FAILED", "UNKNOWN"];
    let summary = &report.summary;
    let mut rows: Vec<Vec<String>> = Vec::new();
    for (fault, of) in &summary.by_fault {
        let same = || report.iterations.iter().filter(|iteration| iteration.fault == *fault);
        let failed = same().map(|iteration| iteration.failed).sum();
        let unknown = same().map(|iteration| iteration.unknown).sum();
        rows.push(row(fault, of.iterations, &of.times, failed, unknown));
    }
    if summary.by_fault.len() > 1 {
        let (failed, unknown) = (summary.counts.failed, summary.counts.unknown);
        rows.push(row("all", report.iterations.len(), &summary.times, failed, unknown));
    }
    let mut text = "\n".to_owned() + &output::table(&head, &rows);
    text += "times in ms from the fault: median/longest\n\n";
    for (fault, of) in &summary.by_fault {
        text += &stages(fault, &of.times);
    }
    text += &format!(
        "load: ok {}, failed {}, unknown {}, retried {}; longest gap {} ms; seed {}\n",
        summary.counts.ok,
        summary.counts.failed,
        summary.counts.unknown,
        summary.counts.retried,
        output::ms(Some(summary.max_gap_ms)),
        report.seed
    );
    text += &format!(
        "history: {} operations with {} reads, {} records not linearizable\n",
        summary.linearizable_checked, summary.linearizable_reads, summary.linearizable_missed
    );
    text += &format!(
        "leaders: {} terms led, {} of them by two nodes; spurious elections: {}\n",
        summary.terms_led, summary.terms_conflicting, summary.spurious_elections
    );
    text
}

/// Returns the median times from the fault to each stage up to the first commit. Returns nothing if
/// no node won an election.
fn stages(fault: &str, times: &Times) -> String {
    if times["won_ms"].p50.is_none() {
        return String::new();
    }
    let stages = [
        ("suspected", times["suspected_ms"]),
        ("held dead", times["condemned_ms"]),
        ("agreed", times["agreed_ms"]),
        ("won", times["won_ms"]),
        ("first commit", times["first_commit_ms"]),
    ];
    let seen = stages.iter().filter(|(_, spread)| spread.p50.is_some());
    let words: Vec<String> =
        seen.map(|(word, spread)| format!("{word} {}", output::ms(spread.p50))).collect();
    format!("{fault}, medians from the fault on: {}\n", words.join(", "))
}

fn row(fault: &str, iterations: usize, times: &Times, failed: u64, unknown: u64) -> Vec<String> {
    let pair = |time: &str| match times[time] {
        Spread { p50: None, .. } => "-".to_owned(),
        Spread { p50, max, .. } => format!("{}/{}", output::ms(p50), output::ms(max)),
    };
    let mut cells = vec![fault.to_owned(), iterations.to_string()];
    let shown = ["detect_ms", "elect_ms", "first_commit_ms", "client_gap_ms", "rejoin_ms"];
    cells.extend(shown.map(pair));
    cells.extend([failed.to_string(), unknown.to_string()]);
    cells
}
