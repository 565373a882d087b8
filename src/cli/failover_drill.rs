//! `stegcluster failover-drill`: injects faults under load, and verifies that no record is lost.

use std::io::IsTerminal as _;
use std::path::Path;

use anyhow::ensure;
use stegcluster_api::cluster::NodeStatus;
use stegcluster_api::failover::format_ms;
use stegcluster_api::ident::counted;
use stegcluster_ops::client::Interrupt;
use stegcluster_ops::discovery::STATUS_TIMEOUT;
use stegcluster_ops::drill::report::Verdict;
use stegcluster_ops::drill::timeline::{IterationReport, Quantiles, TimingStats};
use stegcluster_ops::drill::{self, DrillPlan, DrillReport, FaultKind, ProgressHooks, evidence};
use stegcluster_ops::fleet::Fleet;
use stegcluster_ops::health::address;
use stegcluster_ops::measurement::TIMES;

use crate::exit;
use crate::files::EscapedPath as _;
use crate::flags::servers::{Target, TargetArgs, in_test_run};
use crate::interrupt;
use crate::output::{self, term};
use crate::run_report::{self, ReportArgs};

/// The smallest cluster that survives the loss of a node.
const NODES_MIN: usize = 3;
const ITERATIONS_DEFAULT: u32 = 5;
/// Width of the line that names the target, in columns.
const WIDTH: usize = 80;

// The headings in the long help.
const FAULTS: &str = "Fault options";
const RESULTS: &str = "Result options";

/// Make the leader fail under load, and check for lost records
///
/// This drill is a test of failover: it makes the leader fail on purpose, and measures how quickly
/// another node takes over. It tests the cluster that `status` shows, and names that cluster in the
/// first line that it prints. On a terminal it asks for confirmation. Crashed nodes restart, even
/// if they run without `serve --supervise`. The drill starts temporary nodes only with --local, or
/// if no cluster is configured, runs, or is your current ledger.
///
/// By default, run this command on the machine of a member, as root or as the user who runs that
/// node. If the nodes were started with `serve --tokens FILE`, it works from any machine. It then
/// needs a token with the role admin from that file, and either HTTPS or the addresses of all
/// members in --servers.
///
/// The drill injects the faults in --faults in turn. Between two faults, it makes another node the
/// leader, so that each voting node gets its turn to fail. At the end, it reads its test records
/// from every node, checks that no read returned an outdated or changed record, and deletes the
/// records. Ctrl-C stops the drill early, with a report.
///
/// The drill fails if a record is lost, if a fault cannot be injected, if the cluster does not
/// recover, or if it does not serve the clients. Embeds, commits and reads are judged separately:
/// none may go unserved for more than 15 seconds, and fewer than 1 % of the embeds and of the commits
/// may fail. A drill that fails saves its evidence in the current directory. A slow election alone
/// does not fail the drill, because its duration depends on the machine.
///
/// Each fault hits the leader: crash (as SIGKILL), term (SIGTERM: transfers leadership and exits),
/// freeze (SIGSTOP), isolate (drops peer traffic) or transfer (leadership transfer).
///
/// The drill measures three durations for each fault. ELECTED runs from the fault until another
/// node has won the election. PAUSE is the longest time without a successful write; to measure it,
/// the drill keeps writing small records, at most one every 4 ms. CAUGHT UP runs from the fault
/// until the failed node is back and up to date.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster failover-drill --iterations 5
  stegcluster failover-drill --local 5 --faults all --report drill.html")]
#[command(after_long_help = "Examples:
  stegcluster failover-drill --iterations 5
  stegcluster failover-drill --local 5 --faults all --report drill.html
  stegcluster failover-drill --json > drill.json &&
      jq -e '.summary | .unmeasured == 0 and .pause_ms.p99 < 250' drill.json
  stegcluster failover-drill --clients 0 --iterations 100 --faults crash,freeze")]
pub struct FailoverDrillArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Proceed even if the other nodes have no quorum (more than half of the voting nodes) without
    /// the leader, so that the cluster cannot store records while the leader is down. Such an
    /// outage does not fail the drill
    #[arg(long, help_heading = FAULTS, hide_short_help = true)]
    allow_outage: bool,
    /// Also show the steps of each failover, the medians, and the checks
    #[arg(long, short, help_heading = RESULTS, hide_short_help = true)]
    verbose: bool,
    /// Number of faults [default: 5, or the length of the list in --faults if it is longer]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    iterations: Option<u32>,
    // Spelling out `std::vec::Vec` makes clap pass the whole list to `parse_faults` as one value.
    /// The faults to cause, separated by commas, or all: crash, term, freeze, isolate, transfer
    #[arg(long, value_name = "LIST", default_value = "crash", value_parser = drill::parse_faults)]
    faults: std::vec::Vec<FaultKind>,
    /// Number of clients that embed during the drill; 0 for an idle cluster
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(..=1000))]
    clients: u32,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// Runs the drill and reports the result.
pub fn run(args: FailoverDrillArgs) -> anyhow::Result<exit::Code> {
    let report_file = args.report.open(run_report::drill::TITLE)?;
    let DrillSetup { mut target, interrupt, name_width, expects_outages } = args.setup()?;
    let print = |text: &str| {
        if !args.json {
            output::print(text)
        }
    };
    let plan = DrillPlan { local: target.fleet.is_some(), expects_outages, ..args.plan() };
    if plan.iterations > 1 && args.verbose {
        print("Between faults, the drill transfers leadership until every voter has led.\n");
    }
    let table = FaultTable::new(&plan, name_width);
    let on_iteration = |number: u32, report: &IterationReport| {
        print(&table.row(number, report, args.verbose));
    };
    let progress = |text: &str| {
        if args.verbose {
            output::progress(text);
        }
    };
    let hooks = ProgressHooks { progress: &progress, iteration: &on_iteration };
    let run = || drill::run(&target.servers, &plan, &interrupt, &hooks);
    let outcome = match in_test_run(&plan.test_run, &target, run) {
        Ok(outcome) => outcome,
        Err(error) => {
            keep_nodes(&mut target);
            return Err(error.into());
        }
    };
    let report = &outcome.report;
    print(&render(report, args.verbose));
    // After Ctrl-C, `Command::run` replaces each of these codes but `FAILED` with 130.
    let mut code = match report.verdict {
        Verdict::Unsafe => exit::FAILED,
        Verdict::RequestsFailed | Verdict::Unfinished => exit::NEGATIVE,
        Verdict::Passed | Verdict::Interrupted => exit::OK,
    };
    if code != exit::OK {
        if let Some(Err(error)) = target.fleet.as_mut().map(Fleet::check_alive) {
            output::error(&error.to_string());
        }
        match evidence::save(Path::new("."), &outcome, target.fleet.as_mut()) {
            Ok(dir) => output::eprint(&format!("the evidence is in {}", dir.escaped())),
            Err(error) => {
                output::error(&format!("the evidence could not be saved: {error}"));
                keep_nodes(&mut target);
            }
        }
    }
    output::emit_json(args.json, report)?;
    if let Err(error) = report_file.write(|| run_report::drill::html(report)) {
        code = output::fail(exit::FAILED, &format!("{error:#}"));
    }
    Ok(code)
}

/// Preserves the temporary directory of local nodes, and prints its path.
fn keep_nodes(target: &mut Target) {
    if let Some(fleet) = &mut target.fleet {
        fleet.keep_dir();
        let dir = fleet.dir().escaped();
        output::eprint(&format!("the nodes' logs and data are in {dir}"));
    }
}

struct DrillSetup {
    target: Target,
    interrupt: Interrupt,
    /// The length of the longest node name.
    name_width: usize,
    /// See [`DrillPlan::expects_outages`].
    expects_outages: bool,
}

impl FailoverDrillArgs {
    fn print_target(&self, target: &str) {
        let line = term::wrapped(&format!("target: {target}"), WIDTH, 2).join("\n");
        if self.json { output::eprint(&line) } else { output::print(&(line + "\n")) }
    }

    /// Selects and prints the drill target, and checks that it tolerates the faults.
    fn setup(&self) -> anyhow::Result<DrillSetup> {
        if let Some(nodes) = self.target.local {
            return self.temporary(nodes, "--local");
        }
        let cluster = self.target.servers.seeds()?.discover(STATUS_TIMEOUT)?;
        if cluster.is_unknown() {
            return self.temporary(NODES_MIN, "no cluster is configured or running");
        }
        let status = cluster.status()?;
        let name = |node: &NodeStatus| format!("{}={}", node.id, address(node, node.http_port));
        let nodes: Vec<String> = status.nodes.iter().map(name).collect();
        let name =
            cluster.choice.caveat().unwrap_or_else(|| format!("cluster {}", status.cluster_name));
        self.print_target(&format!("{name}, {}", nodes.join(" ")));
        ensure!(
            nodes.len() >= NODES_MIN || self.allow_outage,
            "a cluster of {} would lose its quorum without its leader; use --local 3 to drill \
             temporary nodes, or --allow-outage",
            nodes.len()
        );
        let keeps_all_nodes = self.faults.iter().all(|fault| *fault == FaultKind::Transfer);
        let ready = cluster.ready_for_faults(output::show_slow_request)?;
        let servers = ready.fault_targets(self.allow_outage || keeps_all_nodes)?;
        let target = Target { servers, fleet: None };
        // Ask before taking over Ctrl-C, so that it aborts the prompt.
        let faults = self.plan().iterations;
        // Every node comes back, so a script needs no --yes.
        let is_script = !std::io::stdin().is_terminal();
        let question = format!("This makes nodes of that cluster fail {faults} times. Continue?");
        ensure!(
            self.yes || is_script || output::confirm(&question)?,
            "cancelled; --yes skips the prompt, and --local 3 uses temporary nodes"
        );
        let name_width = status.nodes.iter().map(|node| node.id.as_str().len()).max().unwrap_or(0);
        let expects_outages = self.allow_outage && ready.status()?.can_lose == 0;
        Ok(DrillSetup { target, interrupt: interrupt::take_over(), name_width, expects_outages })
    }

    fn temporary(&self, nodes: usize, reason: &str) -> anyhow::Result<DrillSetup> {
        ensure!(nodes >= NODES_MIN, "a drill needs at least {NODES_MIN} nodes; use --local 3");
        self.print_target(&format!("{nodes} temporary nodes on this host ({reason})"));
        let interrupt = interrupt::take_over();
        let target = self.target.start_local(nodes, &interrupt)?;
        Ok(DrillSetup {
            target,
            interrupt,
            name_width: format!("n{nodes}").len(),
            expects_outages: false,
        })
    }

    fn plan(&self) -> DrillPlan {
        let faults = self.faults.clone();
        DrillPlan {
            iterations: self.iterations.unwrap_or(ITERATIONS_DEFAULT.max(faults.len() as u32)),
            faults,
            clients: self.clients as usize,
            ..DrillPlan::default()
        }
    }
}

/// A table with one row per fault. Rows are streamed, so column widths are computed up front.
struct FaultTable {
    number_width: usize,
    fault_width: usize,
    leaders_width: usize,
}

impl FaultTable {
    const HEADER: [&str; 7] = ["#", "FAULT", "LEADER", "ELECTED", "PAUSE", "CAUGHT UP", "FAILED"];

    fn new(plan: &DrillPlan, name_width: usize) -> Self {
        let faults = plan.faults.iter().map(|fault| fault.as_str().len());
        Self {
            number_width: plan.iterations.to_string().len(),
            fault_width: faults.fold("FAULT".len(), usize::max),
            leaders_width: 2 * name_width + " -> ".len(),
        }
    }

    fn line(&self, cells: [&str; 7]) -> String {
        let [number, fault, leaders, elected, pause, caught_up, failed] = cells;
        let Self { number_width, fault_width, leaders_width } = *self;
        format!(
            "{number:>number_width$}  {fault:fault_width$}  {leaders:leaders_width$}  {elected:>7}  \
             {pause:>7}  {caught_up:>9}  {failed:>6}\n"
        )
    }

    /// Renders the row for one fault. Row 1 includes the header, and `verbose` adds the timeline.
    fn row(&self, number: u32, report: &IterationReport, verbose: bool) -> String {
        let mut text =
            if number == 1 { format!("\n{}", self.line(Self::HEADER)) } else { String::new() };
        let times = report.measurement.times();
        text += &self.line([
            &number.to_string(),
            report.fault.as_str(),
            &format!("{} -> {}", report.old_leader, report.new_leader.as_deref().unwrap_or("?")),
            &format_ms(times.elected_ms),
            &format_ms(times.pause_ms),
            &format_ms(times.caught_up_ms),
            &report.failed.to_string(),
        ]);
        if verbose {
            text.extend(
                report.measurement.steps().iter().map(|step| output::step(step.at_ms, &step.label)),
            );
        }
        text
    }
}

/// Renders the summary: any problems, followed by the verdict.
fn render(report: &DrillReport, verbose: bool) -> String {
    let summary = &report.summary;
    let mut text = if verbose { details(report) } else { String::new() } + "\n";
    for problem in summary.examples.iter().chain(&summary.unfinished).chain(&summary.unserved) {
        text += &format!("! {problem}\n");
    }
    let verdict = match report.verdict {
        Verdict::Passed => "PASS",
        Verdict::Interrupted => "INTERRUPTED",
        Verdict::RequestsFailed | Verdict::Unfinished | Verdict::Unsafe => "FAIL",
    };
    let done = report.iterations.len();
    let planned = report.config.plan.iterations;
    // The line has room in 80 columns for only one of the two adjectives.
    let (acknowledged, temporary) =
        if report.config.plan.local { ("", "temporary ") } else { ("acknowledged ", "") };
    let nodes = format!("{} {temporary}nodes", report.config.servers.len());
    let records = match summary.acked {
        0 => format!("no record was checked on {nodes}"),
        acked => format!(
            "{acked} {acknowledged}records on {nodes}: lost {}, duplicated {}",
            summary.lost, summary.duplicated
        ),
    };
    let failed = summary.counts.failed;
    if report.config.plan.clients > 0 {
        text += &format!("{failed} of {} requests failed\n", summary.counts.total());
    }
    if let Some(cause) = &summary.commonest_failure {
        text += &format!("the commonest error was: {cause}\n");
    }
    if verbose && run_report::drill::has_more_records(report) {
        text +=
            &format!("{}\n", term::wrapped(run_report::drill::MORE_RECORDS, WIDTH, 0).join("\n"));
    }
    if summary.repeated_votes > 0 {
        let votes = counted(summary.repeated_votes, "vote");
        text += &format!("{votes} had no winner, so the nodes voted again; that only costs time\n");
    }
    if summary.spurious_elections > 0 {
        let leaders = counted(summary.spurious_elections, "healthy leader");
        text += &format!(
            "! the cluster replaced {leaders} that the drill had not touched;\n  is a machine \
                 or the network overloaded?\n"
        );
    }
    for caution in run_report::drill::cautions(report) {
        text += &format!("{}\n", term::wrapped(&format!("! {caution}"), WIDTH, 2).join("\n"));
    }
    let elections = run_report::drill::election_criterion(&report.iterations);
    if elections.is_met.is_some() {
        let round_trip = format_ms(summary.round_trip_ms);
        text += &format!("{}; a round trip takes {round_trip}\n", elections.measured);
    }
    if report.verdict == Verdict::RequestsFailed {
        let no_loss = if summary.acked > 0 { ", but no record was lost" } else { "" };
        text += &format!("! the cluster did not serve its clients{no_loss}\n");
    }
    text + &format!("{verdict}: {done}/{planned} faults; {records}\n")
}

/// Renders the median and maximum times per fault kind, and the results of the safety checks.
fn details(report: &DrillReport) -> String {
    let header = ["FAULT", "N", "ELECTED", "PAUSE", "CAUGHT UP", "FAILED", "UNKNOWN"];
    let summary = &report.summary;
    let mut rows: Vec<Vec<String>> = Vec::new();
    for (fault, stats) in &summary.by_fault {
        let same =
            || report.iterations.iter().filter(|iteration| iteration.fault.as_str() == *fault);
        let failed = same().map(|iteration| iteration.failed).sum();
        let unknown = same().map(|iteration| iteration.unknown).sum();
        rows.push(row(fault, stats.iterations, &stats.times, failed, unknown));
    }
    if summary.by_fault.len() > 1 {
        let failed = summary.counts.failed;
        let unknown = summary.counts.unknown;
        rows.push(row("all", report.iterations.len(), &summary.times, failed, unknown));
    }
    let mut text = "\n".to_owned() + &output::table(&header, &rows);
    text += "times as median/longest\n\n";
    text += &format!(
        "load: ok {}, no record {}, failed {}, unknown {}, retried {}\n",
        summary.counts.ok,
        summary.counts.no_record,
        summary.counts.failed,
        summary.counts.unknown,
        summary.counts.retried
    );
    text += &format!(
        "history: {} operations with {} reads, {} records were outdated or changed when read\n",
        summary.linearizable_checked, summary.linearizable_reads, summary.linearizable_missed
    );
    text += &format!(
        "leaders: {} terms had a leader, {} of them had two (must be 0)\n",
        summary.terms_led, summary.terms_conflicting
    );
    text
}

fn row(fault: &str, count: usize, times: &TimingStats, failed: u64, unknown: u64) -> Vec<String> {
    let pair = |time: &str| match times[time] {
        Quantiles { p50: None, .. } => "-".to_owned(),
        Quantiles { p50, max, .. } => format!("{}/{}", format_ms(p50), format_ms(max)),
    };
    let mut cells = vec![fault.to_owned(), count.to_string()];
    cells.extend(TIMES.map(|(name, _)| pair(name)));
    cells.extend([failed.to_string(), unknown.to_string()]);
    cells
}
