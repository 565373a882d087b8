//! `stegcluster bench`: load-tests the cluster. `progress` shows live statistics,
//! and `text` renders the result.

mod progress;
mod text;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Resource, getrlimit};
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_config::ledger::choice::Purpose;
use stegcluster_ops::client::{
    Client, ClientError, Interrupt, RetryPolicy, Servers, StopSignal, TestRun,
};
use stegcluster_ops::discovery::Cluster;
use stegcluster_ops::discovery::{DiscoveryError, STATUS_TIMEOUT};
use stegcluster_ops::load::meter::FAILED_PERCENT_MAX;
use stegcluster_ops::load::meter::LoadStats;
use stegcluster_ops::load::{
    self, BenchReport, LeaderMonitor, LoadError, LoadMeter, LoadMode, LoadPlan, Pacing, Secret,
    TestData, Verdict,
};
use stegcluster_platform::process;
use stegcluster_types::Method;

use crate::exit;
use crate::flags::duration;
use crate::flags::servers::{OUTAGE_TIMEOUT, Target, TargetArgs, in_test_run};
use crate::image::passphrase;
use crate::run_report::bench::Attempts;
use crate::run_report::{self, ReportArgs};
use crate::{files, interrupt, output};

/// Default number of clients for a closed loop.
const CLIENTS_CLOSED: u32 = 20;
/// Default number of requests per client in a closed loop.
const REQUESTS: u64 = 200;
/// Default number of clients for an open loop. This is enough to keep sending 256 requests/s while
/// the cluster stalls for one second.
const CLIENTS_OPEN: u32 = 256;
/// Each client is a thread. Beyond this limit, the load generator becomes the bottleneck.
const CLIENTS_MAX: u32 = 10_000;
/// File descriptors reserved for other uses, such as the logs and pipes of local nodes.
const RESERVED_FDS: u64 = 128;

// The headings in the long help.
const LOAD: &str = "Load options";
const TEST_DATA: &str = "Test data options";

/// Load-test the cluster, and report latency and errors
///
/// The default is a closed loop: each client waits for a response before it sends the next request,
/// and latency is measured from the send time. --rate selects an open loop: requests are scheduled
/// at a fixed rate, and latency is measured from the scheduled time. So if the cluster stalls, the
/// delay counts for every request that had to wait. A closed loop sends fewer requests then, and
/// hides most of that delay ("coordinated omission").
///
/// Each request goes to the responding node that has the fewest unfinished requests, so a fast node
/// gets more. If a request fails, it is sent to another node with the same request id. Its latency
/// includes all attempts. Ctrl-C stops the run and prints a partial report.
///
/// The load goes to all members. With --cover, --secret or --passphrase-file, it goes only to those
/// that you trust: your own node, the nodes in --servers, and nodes with HTTPS. If the nodes were
/// started with `serve --tokens`, this command needs HTTPS or --servers.
///
/// In this test, each embed is done by a node, which also stores a record of it. These test records
/// stay out of listings and backups, and are deleted afterwards.
///
/// The last line is the verdict. The run passes if less than 1 % of the requests fail.
///
/// To store a record, a node needs a quorum: more than half of the voting nodes. After some time
/// without a quorum, a node enters solo mode. It then serves each embed, but stores no record. That
/// is no success, and the command exits with 5.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster bench --clients 20 --reqs 200
  stegcluster bench --local 3 --reqs 50 --report run.html")]
#[command(after_long_help = "Examples:
  stegcluster bench --clients 20 --reqs 200
  stegcluster bench --local 3 --reqs 50 --report run.html
  stegcluster bench --rate 500 --duration 60s --report run.html
  stegcluster bench --mode roundtrip --cover photo.jpg")]
#[command(mut_arg("servers", |arg| arg.visible_alias("server-list")))]
pub struct BenchArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of clients; with --rate, the maximum [default: 20; 256 with --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENTS_MAX)))]
    #[arg(visible_alias = "num-clients")]
    clients: Option<u32>,
    /// Requests per client [default: 200, or as many as --duration allows]
    #[arg(long, visible_alias = "reqs-per-client", value_name = "N", conflicts_with = "rate")]
    reqs: Option<u64>,
    /// Run an open loop at this total number of requests per second
    #[arg(long, value_name = "N", value_parser = parse_rate, requires = "duration")]
    #[arg(help_heading = LOAD, hide_short_help = true)]
    rate: Option<f64>,
    /// Duration of the run, such as 30s or 5m
    #[arg(long, value_name = "TIME", value_parser = duration::parse_nonzero)]
    duration: Option<Duration>,
    /// Request type: embed, extract, roundtrip (embed, then extract) or commit (only store a
    /// record, without an image)
    #[arg(long, value_name = "MODE", default_value_t = LoadMode::Embed)]
    #[arg(help_heading = LOAD, hide_short_help = true)]
    mode: LoadMode,
    /// Do not retry; count every rejection or timeout as a failure
    #[arg(long, help_heading = LOAD, hide_short_help = true)]
    no_retry: bool,
    /// Cover image, in which the test file is hidden. [default: the node's default cover]
    #[arg(long, value_name = "FILE", help_heading = TEST_DATA, hide_short_help = true)]
    cover: Option<PathBuf>,
    /// File to embed [default: random bytes]
    #[arg(long, value_name = "FILE", conflicts_with = "secret_bytes")]
    #[arg(help_heading = TEST_DATA, hide_short_help = true)]
    secret: Option<PathBuf>,
    /// Size of each random secret
    #[arg(long, value_name = "BYTES", default_value_t = Secret::BYTES_DEFAULT)]
    #[arg(help_heading = TEST_DATA, hide_short_help = true)]
    secret_bytes: usize,
    /// Steganography method: lsb, adaptive or jpeg [default: chosen by the node]
    #[arg(long, value_name = "METHOD", help_heading = TEST_DATA, hide_short_help = true)]
    method: Option<Method>,
    /// Encrypt with the test passphrase in this file, or `-` for standard input
    #[arg(long, value_name = "FILE", help_heading = TEST_DATA, hide_short_help = true)]
    passphrase_file: Option<PathBuf>,
    /// Fail if this share of the requests, or more, fail or store nothing
    #[arg(long, value_name = "PERCENT", default_value_t = FAILED_PERCENT_MAX, value_parser = parse_percent)]
    max_failed: f64,
    /// Also show all percentiles, the retries, and the traffic
    #[arg(long, short)]
    verbose: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    report: ReportArgs,
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate: &f64| (0.001..=1e6).contains(rate));
    rate.ok_or_else(|| "a rate is a number of requests a second, up to 1000000".to_owned())
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    percent.filter(|it: &f64| (0.0..=100.0).contains(it)).ok_or("write a number from 0 to 100")
}

/// Runs the benchmark and prints its report.
pub fn run(args: &BenchArgs) -> anyhow::Result<exit::Code> {
    let report_file = args.report.open(run_report::bench::TITLE)?;
    let interrupt = interrupt::take_over();
    let Measurement { report, totals, outage } = measure(args, &interrupt)?;
    // The verdict is the last line.
    let outage = outage.map(|it| output::report_after(None, "the load ended early: ", &it.into()));
    output::emit(args.json, &report, |report| text::render(report, args.verbose))?;
    let attempts = if args.no_retry { Attempts::One } else { Attempts::WithRetries };
    report_file.write(|| run_report::bench::html(&report, &totals.slices(), attempts))?;
    if let Some(code) = outage {
        return Ok(code);
    }
    Ok(match report.verdict {
        // After Ctrl-C, `Command::run` replaces the code.
        Verdict::Passed | Verdict::Interrupted => exit::OK,
        Verdict::RequestsFailed => exit::NEGATIVE,
        Verdict::NoQuorum => exit::NO_QUORUM,
    })
}

struct Measurement {
    report: BenchReport,
    totals: LoadStats,
    /// The error that ended the load early, if any.
    outage: Option<ClientError>,
}

fn measure(args: &BenchArgs, interrupt: &Interrupt) -> anyhow::Result<Measurement> {
    let plan = plan(args)?;
    let (target, cluster) = match args.target.local {
        Some(nodes) => (args.target.start_local(nodes, interrupt)?, None),
        None => {
            let cluster = find_cluster(args)?;
            let servers = cluster.as_own_user(loaded_members(args, &cluster)?);
            (Target { servers, fleet: None }, Some(cluster))
        }
    };
    ensure_fd_limit(&plan, target.servers.len())?;
    let attempts_max = if args.no_retry { 1 } else { u32::MAX };
    let policy = RetryPolicy {
        attempts_max,
        outage_timeout: Some(OUTAGE_TIMEOUT),
        ..RetryPolicy::default()
    };
    let run = TestRun::generate();
    let client =
        load::client(target.servers.clone(), policy, interrupt.forced.clone()).with_test_run(&run);
    let send = || send_load(args, &client, &plan, interrupt);
    let measurement = in_test_run(&run, &target, send)?;
    if let Some(cluster) = &cluster {
        explain_idle_members(args, cluster, &measurement.report);
    }
    Ok(measurement)
}

impl BenchArgs {
    /// Returns true if the requests have something of the user's.
    fn has_private_data(&self) -> bool {
        self.cover.is_some() || self.secret.is_some() || self.passphrase_file.is_some()
    }
}

/// Finds the cluster that `status` shows. Mere test data needs no node of the user's own.
fn find_cluster(args: &BenchArgs) -> anyhow::Result<Cluster> {
    let servers = &args.target.servers;
    let cluster = match servers.cluster(Purpose::Failover) {
        Err(error)
            if !args.has_private_data()
                && matches!(error.downcast_ref(), Some(DiscoveryError::OwnNodeDown { .. })) =>
        {
            servers.seeds()?.discover(STATUS_TIMEOUT)?.via_remembered_peers().ok_or(error)?
        }
        found => found?,
    };
    crate::choice::name_target(&cluster, args.json);
    cluster.status()?;
    if !servers.names_servers() {
        cluster.require_all_members()?;
    }
    Ok(cluster)
}

/// Returns the members that get the load. The user's files go only to the trusted ones.
fn loaded_members(args: &BenchArgs, cluster: &Cluster) -> anyhow::Result<Servers> {
    Ok(if args.has_private_data() { cluster.trusted()? } else { cluster.members() })
}

/// Says why members have got no load. Only the responses show which ones a proxy has used.
fn explain_idle_members(args: &BenchArgs, cluster: &Cluster, report: &BenchReport) {
    let members = cluster.best().into_iter().flat_map(|status| &status.nodes);
    for node in members.filter(|node| !report.per_node.contains_key(node.id.as_str())) {
        let has_responded = cluster.unreachable().all(|it| it.id != node.id);
        let cause = if cluster.lacks_token_for(node) {
            "it is not in --servers"
        } else if !has_responded {
            "it does not respond to this host"
        } else if args.has_private_data() {
            "your files go only to trusted nodes; if you trust it, name it in --servers too"
        } else {
            continue;
        };
        output::warning(&format!("{} got no load, because {cause}", node.id));
    }
}

fn send_load(
    args: &BenchArgs,
    client: &Client,
    plan: &LoadPlan,
    interrupt: &Interrupt,
) -> anyhow::Result<Measurement> {
    let monitor = LeaderMonitor::start(client);
    anyhow::ensure!(
        monitor.first_term.is_some(),
        "no server sent its status: {}",
        client.servers()
    );
    let total = match plan.pacing {
        Pacing::Closed { requests_max, .. } => {
            requests_max.map(|each| each.saturating_mul(plan.clients as u64))
        }
        Pacing::Open { .. } => None,
    };
    let meter = LoadMeter::default();
    let done = StopSignal::new();
    let (monitor, totals) = std::thread::scope(|scope| -> Result<_, LoadError> {
        let guard = done.drop_guard();
        let watcher = scope.spawn(|| monitor.watch(client, &done));
        scope.spawn(|| progress::show(&meter, total, &done));
        load::run(client, plan, &interrupt.graceful, &meter)?;
        let totals = meter.totals();
        drop(guard);
        Ok((watcher.join().expect("the monitor does not panic"), totals))
    })?;
    let interrupted = interrupt.graceful.is_triggered();
    let is_local = args.target.local.is_some();
    let report =
        BenchReport::new(client, plan, &totals, &monitor, interrupted, is_local, args.max_failed);
    Ok(Measurement { report, totals, outage: client.outage().cloned() })
}

fn plan(args: &BenchArgs) -> anyhow::Result<LoadPlan> {
    let default = if args.rate.is_some() { CLIENTS_OPEN } else { CLIENTS_CLOSED };
    let clients = args.clients.unwrap_or(default) as usize;
    let default = args.duration.is_none().then_some(REQUESTS);
    let pacing = match (args.rate, args.duration) {
        (Some(rate_rps), Some(duration)) => Pacing::Open { rate_rps, duration },
        (_, duration_max) => Pacing::Closed {
            requests_max: args.reqs.or(default),
            duration_max,
            interval: Duration::ZERO,
        },
    };
    Ok(LoadPlan { mode: args.mode, clients, pacing, data: read_test_data(args)? })
}

fn read_test_data(args: &BenchArgs) -> anyhow::Result<TestData> {
    files::check_stdin(&[
        ("the passphrase", args.passphrase_file.as_slice()),
        ("the cover", args.cover.as_slice()),
        ("the secret", args.secret.as_slice()),
    ])?;
    let passphrase = args.passphrase_file.as_deref().map(passphrase::read).transpose()?;
    let cover = args.cover.as_deref().map(|path| files::read_image(path, FILES_BYTES_MAX));
    let cover = cover.transpose().context("--cover")?;
    let secret = match &args.secret {
        Some(path) => Secret::File(files::read(path, FILES_BYTES_MAX).context("--secret")?),
        None => Secret::Random { bytes: args.secret_bytes },
    };
    let bytes = secret.size().saturating_add(cover.as_ref().map_or(0, Vec::len));
    files::check_size(bytes as u64, FILES_BYTES_MAX)
        .context("the cover and the secret together")?;
    let passphrase = passphrase.map(|passphrase| passphrase.as_str().to_owned());
    Ok(TestData { cover, secret, passphrase, method: args.method })
}

/// Raises the open file limit, and fails if it is still too low for `plan`.
fn ensure_fd_limit(plan: &LoadPlan, servers: usize) -> anyhow::Result<()> {
    let needed = (plan.clients * servers) as u64 + RESERVED_FDS;
    process::raise_fd_limit();
    let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    anyhow::ensure!(
        allowed >= needed,
        "{} clients need up to {needed} open files, and this process may have {allowed}; raise the \
         limit (ulimit -Hn), or use fewer clients",
        plan.clients
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parse(line: &str) -> Result<BenchArgs, String> {
        let args = std::iter::once("bench").chain(line.split_whitespace());
        TestCli::try_parse_from(args).map(|line| line.bench).map_err(|error| error.to_string())
    }

    #[test]
    fn a_closed_loop_has_requests_or_a_duration_or_both() {
        let plan_for = |line: &str| plan(&parse(line).unwrap()).unwrap();
        let plain = plan_for("");
        let closed = |requests_max, duration_max| Pacing::Closed {
            requests_max,
            duration_max,
            interval: Duration::ZERO,
        };
        assert_eq!((plain.clients, plain.pacing), (20, closed(Some(200), None)));
        let duration = Some(Duration::from_secs(30));
        assert_eq!(plan_for("--duration 30s").pacing, closed(None, duration));
        assert_eq!(plan_for("--duration 30s --reqs 7").pacing, closed(Some(7), duration));
    }

    #[test]
    fn flags_of_the_deployment_guide_are_aliases() {
        let urls = "http://172.20.10.2:8081,http://172.20.10.3:8082";
        let line = format!("--mode embed --num-clients 7 --reqs-per-client 9 --server-list {urls}");
        let args = parse(&line).unwrap();
        assert_eq!((args.clients, args.reqs), (Some(7), Some(9)));
        let servers = args.target.servers.named().unwrap().unwrap();
        assert_eq!(servers.iter().map(|server| server.url()).collect::<Vec<_>>().join(","), urls);
    }

    #[test]
    fn an_open_loop_has_a_rate_and_a_duration() {
        let open = plan(&parse("--rate 500 --duration 1m").unwrap()).unwrap();
        let pacing = Pacing::Open { rate_rps: 500.0, duration: Duration::from_secs(60) };
        assert_eq!((open.pacing, open.clients), (pacing, 256));
        for (line, reason) in [
            ("--rate 500", "--duration"),
            ("--rate 0 --duration 1s", "requests a second"),
            ("--rate nan --duration 1s", "requests a second"),
            ("--rate 5 --duration 1s --reqs 2", "cannot be used with"),
            ("--duration 0s", "longer than 0 s"),
            ("--duration 5", "its unit"),
            ("--report run.png", "a report is a web page"),
            ("--clients 0", "1..=10000"),
            ("--mode flood", "the modes are embed"),
            ("--secret x --secret-bytes 9", "cannot be used with"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
