//! `stegcluster bench`: load-tests the cluster. `files` loads the inputs, `progress` shows live
//! statistics, and `text` renders the result.

mod files;
mod progress;
mod text;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Resource, getrlimit};
use stegcluster_api::limits::QUEUE_TIMEOUT;
use stegcluster_ops::client::{Client, ClientError, Interrupt, RetryPolicy, StopSignal, TestRun};
use stegcluster_ops::drill::DrillTarget;
use stegcluster_ops::load::meter::LoadStats;
use stegcluster_ops::load::{
    BenchReport, LeaderMonitor, LoadError, LoadMeter, LoadMode, LoadPlan, RequestMix, generator,
};
use stegcluster_types::Method;

use crate::exit;
use crate::shared::report::{self, ReportArgs};
use crate::shared::servers::{OUTAGE_TIMEOUT, TargetArgs, in_test_run};
use crate::shared::{duration, interrupt, output, process};

/// How long local nodes may take to form a cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// Default number of clients for a closed loop.
const CLIENTS_CLOSED: u32 = 20;
/// Default number of requests per client in a closed loop.
const REQUESTS: u64 = 200;
/// Default number of clients for an open loop. This is enough to keep sending 256 requests/s while
/// the cluster stalls for one second.
const CLIENTS_OPEN: u32 = 256;
/// Each client is a thread. Beyond this limit, the load generator becomes the bottleneck.
const CLIENTS_MAX: u32 = 10_000;
/// How long a node that runs may take for a request. That outlasts the wait in its queue.
const ATTEMPT_TIMEOUT: Duration = QUEUE_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Requests leave a node that is silent for this long. TCP resends a lost connection request after a second.
const NODE_SILENCE_MAX: Duration = Duration::from_millis(1200);
/// File descriptors reserved for other uses, such as the logs and pipes of local nodes.
const RESERVED_FDS: u64 = 128;

// The headings in the long help.
const LOAD: &str = "Load options";
const TEST_DATA: &str = "Test data options";

/// Load-test the cluster, and report latency and errors
///
/// The default is a closed loop: each client waits for a response before it sends the next request,
/// and latency is measured from the send time. --rate selects an open loop: requests are scheduled
/// at a fixed rate, and latency is measured from the scheduled time, which avoids coordinated
/// omission.
///
/// Each request goes to the responding node with the fewest outstanding ones, so a fast node gets more.
/// A failed request is retried on another node with the same id, and its latency includes all
/// attempts. Ctrl-C stops the run and prints a partial report.
///
/// The covers, the secret files and the passphrase are test data: every member gets them, so use
/// nothing private. If the nodes use --tokens, this command needs TLS or --servers.
///
/// All records are test records: they stay out of listings and backups, and are deleted afterwards.
/// A node in solo mode embeds without a record, which counts as a success. A commit needs a quorum.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster bench --clients 20 --reqs 200
  stegcluster bench --local 3 --reqs 50 --report run.html")]
#[command(after_long_help = "Examples:
  stegcluster bench --clients 20 --reqs 200
  stegcluster bench --local 3 --reqs 50 --report run.html
  stegcluster bench --rate 500 --duration 60s --warm-up 5s --report run.html
  stegcluster bench --mode embed=70,extract=30 --cover photos/ --verify")]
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
    /// Duration of the run, excluding warm-up, such as 30s or 5m
    #[arg(long, value_name = "TIME", value_parser = duration::parse_nonzero)]
    duration: Option<Duration>,
    /// Warm-up time, such as 2s; excluded from the results
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "0s")]
    #[arg(help_heading = LOAD, hide_short_help = true)]
    warm_up: Duration,
    /// Request type: embed, extract, roundtrip or commit, or a mix such as embed=70,extract=30
    #[arg(long, value_name = "MODE", default_value_t = RequestMix::from(LoadMode::Embed))]
    #[arg(help_heading = LOAD, hide_short_help = true)]
    mode: RequestMix,
    /// Do not retry; count every rejection or timeout as a failure
    #[arg(long, help_heading = LOAD, hide_short_help = true)]
    no_retry: bool,
    /// Verify each result by reading it back from another node; excluded from latency
    #[arg(long, help_heading = LOAD, hide_short_help = true)]
    verify: bool,
    /// Cover image, or a directory of cover images. Every member gets these test data [default: the node's default cover]
    #[arg(long, value_name = "PATH", help_heading = TEST_DATA, hide_short_help = true)]
    cover: Vec<PathBuf>,
    /// File to embed, or a directory of files. Every member gets these test data [default: random bytes]
    #[arg(long, value_name = "PATH", conflicts_with = "secret_bytes")]
    #[arg(help_heading = TEST_DATA, hide_short_help = true)]
    secret: Vec<PathBuf>,
    /// Size of each random secret
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    #[arg(help_heading = TEST_DATA, hide_short_help = true)]
    secret_bytes: usize,
    /// Steganography method: lsb, adaptive or jpeg [default: chosen by the node]
    #[arg(long, value_name = "METHOD", help_heading = TEST_DATA, hide_short_help = true)]
    method: Option<Method>,
    /// Payload bits per sample, 1 to 4; only lsb supports more than 1
    #[arg(long, value_name = "N", help_heading = TEST_DATA, hide_short_help = true)]
    bits: Option<u8>,
    /// Encrypt with the test passphrase in this file, or `-` for standard input
    #[arg(long, value_name = "FILE", help_heading = TEST_DATA, hide_short_help = true)]
    passphrase_file: Option<PathBuf>,
    /// Seed for the random secrets
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    #[arg(help_heading = TEST_DATA, hide_short_help = true)]
    seed: u64,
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

/// Runs the benchmark and prints its report.
///
/// # Errors
/// An input cannot be read, no node responds, or the report cannot be written.
pub fn run(args: &BenchArgs) -> anyhow::Result<exit::Code> {
    let report_file = args.report.open()?;
    let interrupt = interrupt::take_over();
    let Measurement { report, totals, outage } = measure(args, &interrupt)?;
    output::emit(args.json, &report, text::render)?;
    report_file.write(|| report::bench::html(&report, &totals.slices.rows()))?;
    if let Some(outage) = outage {
        return Err(outage).context("the load ended early");
    }
    let code =
        if report.counts.failed > 0 || report.counts.ok == 0 { exit::NEGATIVE } else { exit::OK };
    Ok(code)
}

struct Measurement {
    report: BenchReport,
    totals: LoadStats,
    /// The error that ended the load early, if any.
    outage: Option<ClientError>,
}

fn measure(args: &BenchArgs, interrupt: &Interrupt) -> anyhow::Result<Measurement> {
    let plan = plan(args)?;
    // Keep `target` until the load is over: dropping it stops the local nodes.
    let mut target = match args.target.local {
        Some(nodes) => args.target.start_local(nodes, &interrupt.graceful)?,
        None => {
            let cluster = args.target.servers.cluster()?;
            cluster.status()?;
            if !args.target.servers.names_servers() {
                cluster.require_all_members()?;
            }
            for node in cluster.unreachable() {
                let cause = if cluster.lacks_token_for(node) {
                    "is not in --servers"
                } else {
                    "does not respond to this host"
                };
                output::eprint(&format!("{} {cause}, and gets no load", node.id));
            }
            DrillTarget::Remote(cluster.members(), None)
        }
    };
    ensure_fd_limit(&plan, target.servers().len())?;
    if let DrillTarget::Local(fleet) = &mut target {
        output::progress("waiting for the local nodes to form a cluster");
        fleet.wait_formed(BOOTSTRAP_TIMEOUT, &interrupt.graceful)?;
    }
    let attempts_max = if args.no_retry { 1 } else { u32::MAX };
    let policy = RetryPolicy {
        attempts_max,
        outage_timeout: Some(OUTAGE_TIMEOUT),
        total_timeout: ATTEMPT_TIMEOUT,
        ..RetryPolicy::default()
    };
    let client = Client::new(target.servers().clone(), policy, interrupt.forced.clone());
    let run = TestRun::generate();
    let client = client
        .waiting_for_work(ATTEMPT_TIMEOUT..=ATTEMPT_TIMEOUT, NODE_SILENCE_MAX)
        .with_test_run(&run);
    in_test_run(&run, &mut target, |_| {
        send_load(&client, &plan, interrupt, args.target.local.is_some())
    })
}

fn send_load(
    client: &Client,
    plan: &LoadPlan,
    interrupt: &Interrupt,
    is_local: bool,
) -> anyhow::Result<Measurement> {
    let monitor = LeaderMonitor::start(client);
    anyhow::ensure!(
        monitor.first_term.is_some(),
        "no server sent its status: {}",
        client.servers()
    );
    let total = plan.requests.map(|each| each.saturating_mul(plan.clients as u64));
    let meter = LoadMeter::start();
    let done = StopSignal::new();
    let (monitor, totals) = std::thread::scope(|scope| -> Result<_, LoadError> {
        let guard = done.drop_guard();
        let watcher = scope.spawn(|| monitor.watch(client, &meter, &done));
        scope.spawn(|| progress::show(&meter, total, &done));
        generator::run(client, plan, &interrupt.graceful, &meter)?;
        let totals = meter.totals();
        drop(guard);
        Ok((watcher.join().expect("the monitor does not panic"), totals))
    })?;
    let interrupted = interrupt.graceful.is_triggered();
    let report = BenchReport::new(client, plan, &totals, &monitor, interrupted, is_local);
    Ok(Measurement { report, totals, outage: client.outage().cloned() })
}

fn plan(args: &BenchArgs) -> anyhow::Result<LoadPlan> {
    let default = if args.rate.is_some() { CLIENTS_OPEN } else { CLIENTS_CLOSED };
    let clients = args.clients.unwrap_or(default) as usize;
    let default = args.duration.is_none().then_some(REQUESTS);
    Ok(LoadPlan {
        mix: args.mode.clone(),
        clients,
        requests: args.reqs.or(default),
        duration: args.duration,
        warm_up: args.warm_up,
        rate_rps: args.rate,
        verify: args.verify,
        secret_bytes: args.secret_bytes,
        corpus: files::load_corpus(args)?,
        seed: args.seed,
    })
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
        assert_eq!((plain.clients, plain.requests, plain.duration), (20, Some(200), None));
        let timed = plan_for("--duration 30s --warm-up 2s");
        assert_eq!((timed.requests, timed.duration), (None, Some(Duration::from_secs(30))));
        assert_eq!(timed.warm_up, Duration::from_secs(2));
        assert_eq!(plan_for("--duration 30s --reqs 7").requests, Some(7));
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
        assert_eq!((open.rate_rps, open.clients, open.requests), (Some(500.0), 256, None));
        for (line, reason) in [
            ("--rate 500", "--duration"),
            ("--rate 0 --duration 1s", "requests a second"),
            ("--rate nan --duration 1s", "requests a second"),
            ("--rate 5 --duration 1s --reqs 2", "cannot be used with"),
            ("--duration 0s", "longer than 0 s"),
            ("--duration 5", "its unit"),
            ("--report run.png", "a report is a web page"),
            ("--clients 0", "1..=10000"),
            ("--mode embed=1,embed=2", "given twice"),
            ("--secret x --secret-bytes 9", "cannot be used with"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
