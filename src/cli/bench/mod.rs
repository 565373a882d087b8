//! `stegcluster bench`: sends many requests to the cluster, and reports latencies and errors.
//! `files` reads covers and secrets, `progress` shows the progress, and `text` and `picture` render
//! the report.

mod chart;
mod files;
mod progress;
mod text;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Resource, getrlimit};

use super::files::is_std;
use super::servers::{GroundArgs, REFUSED_MAX, interrupt};
use super::{exit, output, process};
use crate::record::Method;
use crate::tools::client::{Client, Interrupt, Patience, Stop};
use crate::tools::drill::Ground;
use crate::tools::load::meter::Totals;
use crate::tools::load::{
    BenchReport, LoadError, LoadPlan, Meter, Mix, Mode, Monitor, fresh_prefix, generator,
};

/// How long local nodes may take to form a cluster.
const FORM_MAX: Duration = Duration::from_secs(30);
/// Default number of clients for a closed loop.
const CLIENTS_CLOSED: u32 = 20;
/// Default number of requests of each client in a closed loop.
const REQUESTS: u64 = 200;
/// Default number of clients for an open loop. Up to 256 requests a second, this is enough to send
/// every request on time, even if the cluster pauses for a second.
const CLIENTS_OPEN: u32 = 256;
/// Maximum number of clients. Each client is a thread, and more threads would measure this machine
/// and not the cluster.
const CLIENTS_MAX: u32 = 10_000;
/// If there are more clients than this, each client sends its requests to only one server. This
/// saves connections.
const ROUND_MAX: usize = 64;
/// Open files that the program needs besides its connections, for instance for the logs and pipes
/// of local nodes.
const OTHER_FILES: u64 = 128;

/// Put load on the cluster, and report latencies, errors and the longest gap
///
/// By default the loop is closed: each client waits for an answer before it sends the next request,
/// and latency counts from when a request was sent. With --rate the loop is open: requests are due
/// at a steady rate, even if earlier ones are late, and latency counts from when a request was due.
/// So the latencies show an outage in every request that it delayed.
///
/// A request that fails is retried on another node under the same id, and its latency includes all
/// attempts. Ctrl-C ends the load with the report so far.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster bench --local 3 --clients 20 --reqs 200
  stegcluster bench --rate 500 --duration 60s --warm-up 5s --plot run.svg --json run.json
  stegcluster bench --mode embed=70,extract=30 --cover photos/ --secret letters/ --verify")]
pub struct BenchArgs {
    #[command(flatten)]
    ground: GroundArgs,
    /// Number of clients; with --rate, the maximum [default: 20; 256 with --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENTS_MAX)))]
    clients: Option<u32>,
    /// Requests of each client [default: 200, or as many as --duration allows]
    #[arg(long, value_name = "N", conflicts_with = "rate")]
    reqs: Option<u64>,
    /// Open loop: requests per second, from all clients together
    #[arg(long, value_name = "N", value_parser = rate, requires = "duration")]
    rate: Option<f64>,
    /// Duration of the load without the warm-up, such as 30s or 5m
    #[arg(long, value_name = "TIME", value_parser = some_time)]
    duration: Option<Duration>,
    /// Length of the warm-up, such as 2s; its requests do not count
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, default_value = "0s")]
    warm_up: Duration,
    /// The kind of requests: embed, extract, roundtrip or commit, or a mix such as
    /// embed=70,extract=30
    #[arg(long, value_name = "MODE", default_value_t = Mix::from(Mode::Embed))]
    mode: Mix,
    /// Do not retry: a request that a node refuses or does not answer counts as failed
    #[arg(long)]
    no_retry: bool,
    /// Read each result back through another node, and compare; this does not count as latency
    #[arg(long)]
    verify: bool,
    /// Hide secrets in this picture, or in the pictures of this folder [default: the node's own
    /// picture]
    #[arg(long, value_name = "PATH")]
    cover: Vec<PathBuf>,
    /// Hide this file, or the files of this folder [default: random bytes]
    #[arg(long, value_name = "PATH", conflicts_with = "secret_bytes")]
    secret: Vec<PathBuf>,
    /// Size of each random secret
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    secret_bytes: usize,
    /// How to hide secrets: lsb, spread, adaptive or jpeg [default: the node chooses]
    #[arg(long, value_name = "METHOD")]
    method: Option<Method>,
    /// Low bits of each colour sample to use, 1 to 4; more than 1 for lsb only
    #[arg(long, value_name = "N")]
    bits: Option<u8>,
    /// Encrypt with the passphrase on the first line of this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// The same seed gives the same secrets
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    seed: u64,
    /// Also write the report as JSON; `-` is standard output
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also draw an SVG chart of throughput, latencies and changes of leader over time
    #[arg(long, value_name = "FILE.svg", value_parser = output::svg_path)]
    plot: Option<PathBuf>,
}

fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate: &f64| (0.001..=1e6).contains(rate));
    rate.ok_or_else(|| "a rate is a number of requests a second, up to 1000000".to_owned())
}

fn some_time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if time.is_zero() { Err("must be longer than 0 s".to_owned()) } else { Ok(time) }
}

/// Runs a load and reports the result.
///
/// # Errors
/// Never. Problems are printed, and set the exit code.
pub fn run(args: BenchArgs) -> anyhow::Result<ExitCode> {
    Ok(load(&args).unwrap_or_else(|error| output::fail(exit::COULD_NOT_RUN, &format!("{error:#}"))))
}

fn load(args: &BenchArgs) -> anyhow::Result<ExitCode> {
    let interrupt = interrupt()?;
    // Check the output files first: an error after the load would waste the run.
    args.check_outputs()?;
    let (report, totals) = measure(args, &interrupt)?;
    if !args.json.as_deref().is_some_and(is_std) {
        output::print(&text::render(&report));
    }
    args.write_outputs(&report, &totals)?;
    let code =
        if report.counts.failed > 0 || report.counts.ok == 0 { exit::FAILED } else { exit::OK };
    Ok(ExitCode::from(code))
}

impl BenchArgs {
    fn check_outputs(&self) -> anyhow::Result<()> {
        let all = [&self.json, &self.plot];
        for path in all.into_iter().flatten().filter(|path| !is_std(path)) {
            let opened = std::fs::File::options().append(true).create(true).open(path);
            opened.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    fn write_outputs(&self, report: &BenchReport, totals: &Totals) -> anyhow::Result<()> {
        if let Some(path) = &self.json {
            output::write_json(path, report)?;
        }
        if let Some(path) = &self.plot {
            output::write(path, chart::figure(report, &totals.slices.rows()).svg())?;
        }
        Ok(())
    }
}

fn measure(args: &BenchArgs, interrupt: &Interrupt) -> anyhow::Result<(BenchReport, Totals)> {
    let plan = plan(args)?;
    // Keep `ground` until the load is over: dropping it stops the local nodes.
    let mut ground = match args.ground.local {
        Some(nodes) => args.ground.start_local(nodes, &interrupt.clean)?,
        None => {
            let cluster = args.ground.servers.cluster()?;
            cluster.status()?;
            for node in cluster.unreached() {
                output::say(&format!(
                    "{} does not respond to this host, and gets no load",
                    node.id
                ));
            }
            Ground::Remote(cluster.servers(), None)
        }
    };
    allow_files(&plan, ground.servers().len())?;
    if let Ground::Local(fleet) = &mut ground {
        output::note("waiting for the local nodes to form a cluster");
        fleet.wait_formed(FORM_MAX, &interrupt.clean)?;
    }
    let attempts_max = if args.no_retry { 1 } else { u32::MAX };
    let usual = match plan.mix.has(Mode::Embed) || plan.mix.has(Mode::Extract) {
        true => Patience::for_pictures(),
        false => Patience::default(),
    };
    let patience = Patience { attempts_max, refused_max: Some(REFUSED_MAX), ..usual };
    let client = Client::new(ground.servers().clone(), patience, interrupt.at_once.clone());
    let mut monitor = Monitor::default();
    monitor.poll(&client);
    anyhow::ensure!(monitor.first_term.is_some(), "no server answered: {}", client.servers());
    let (meter, done) = (Meter::start(), Stop::new());
    std::thread::scope(|scope| -> Result<(), LoadError> {
        let _guard = done.trip_on_drop();
        scope.spawn(|| monitor.watch(&client, &meter, &done));
        scope.spawn(|| progress::show(&meter, &done));
        generator::run(&client, &plan, &interrupt.clean, &meter)
    })?;
    monitor.poll(&client);
    if let Some(outage) = client.outage() {
        output::complain(&format!("the load ended early: {outage}"));
    }
    let interrupted = interrupt.clean.is_tripped();
    let totals = meter.totals();
    let report = BenchReport::new(&client, &plan, &totals, &monitor, interrupted);
    Ok((report, totals))
}

fn plan(args: &BenchArgs) -> anyhow::Result<LoadPlan> {
    let usual = if args.rate.is_some() { CLIENTS_OPEN } else { CLIENTS_CLOSED };
    let clients = args.clients.unwrap_or(usual) as usize;
    let usual = args.duration.is_none().then_some(REQUESTS);
    Ok(LoadPlan {
        mix: args.mode.clone(),
        clients,
        requests: args.reqs.or(usual),
        duration: args.duration,
        warm_up: args.warm_up,
        rate_rps: args.rate,
        sticky: clients > ROUND_MAX,
        verify: args.verify,
        secret_bytes: args.secret_bytes,
        material: files::material(args)?,
        seed: args.seed,
        id_prefix: fresh_prefix("bench"),
    })
}

/// Raises the limit of open files. Fails if the clients may need more than the system permits.
fn allow_files(plan: &LoadPlan, servers: usize) -> anyhow::Result<()> {
    let each = if plan.sticky { 2 } else { servers.max(1) };
    let needed = (plan.clients * each) as u64 + OTHER_FILES;
    process::open_more_files();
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
    struct Line {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parsed(line: &str) -> Result<BenchArgs, String> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        Line::try_parse_from(words).map(|line| line.bench).map_err(|error| error.to_string())
    }

    #[test]
    fn a_closed_loop_has_requests_or_a_duration_or_both() {
        let of = |line: &str| plan(&parsed(line).unwrap()).unwrap();
        let plain = of("");
        assert_eq!((plain.clients, plain.requests, plain.duration), (20, Some(200), None));
        let timed = of("--duration 30s --warm-up 2s");
        assert_eq!((timed.requests, timed.duration), (None, Some(Duration::from_secs(30))));
        assert_eq!(timed.warm_up, Duration::from_secs(2));
        assert_eq!(of("--duration 30s --reqs 7").requests, Some(7));
        assert!(of("--clients 2000").sticky && !plain.sticky);
    }

    #[test]
    fn an_open_loop_has_a_rate_and_a_duration() {
        let open = plan(&parsed("--rate 500 --duration 1m").unwrap()).unwrap();
        assert_eq!((open.rate_rps, open.clients, open.requests), (Some(500.0), 256, None));
        for (line, reason) in [
            ("--rate 500", "--duration"),
            ("--rate 0 --duration 1s", "requests a second"),
            ("--rate nan --duration 1s", "requests a second"),
            ("--rate 5 --duration 1s --reqs 2", "cannot be used with"),
            ("--duration 0s", "longer than 0 s"),
            ("--duration 5", "time unit"),
            ("--plot run.png", "charts are SVG files"),
            ("--clients 0", "1..=10000"),
            ("--mode embed=1,embed=2", "given twice"),
            ("--secret x --secret-bytes 9", "cannot be used with"),
        ] {
            let refused = parsed(line).unwrap_err();
            assert!(refused.contains(reason), "{line}: {refused}");
        }
    }
}
