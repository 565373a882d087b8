//! `stegcluster doctor`: diagnoses common problems and suggests fixes, even if the cluster is down.
//!
//! Start at [`run`]. The checks are in [`stegcluster_ops::doctor`].

use std::time::Duration;

use itertools::Itertools as _;
use serde::Serialize;
use stegcluster_config::datadir::DataDir;
use stegcluster_config::resolve::{self, Layers, ResolvedConfig};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{ConfigError, Entry, Layer, settings};
use stegcluster_imaging::subprocess;
use stegcluster_ops::client::{Client, RetryPolicy, StopSignal};
use stegcluster_ops::discovery::{DiscoveryError, SeedServers};
use stegcluster_ops::doctor::findings::{Finding, Findings, Severity};
use stegcluster_ops::doctor::{address, cluster, host, probe};
use stegcluster_ops::health::Health;

use crate::exit;
use crate::serve::environment;
use crate::shared::servers::{self, ServersArgs};
use crate::shared::term::{self, Style};
use crate::shared::{duration, output};

/// The settings that describe the node to check.
const NODE_KEYS: [&str; 5] = ["id", "nodes", "listen", "raft_listen", "data_dir"];

/// Diagnose this host and the cluster, and suggest fixes
///
/// First checks whether a node can run on this host: ports, data directory, disk and limits. The
/// flags for that node mean the same as in `serve`. Then queries every node, and compares
/// connectivity, versions, settings and disks. If there is no leader, explains why. Also shows
/// what the nodes warn of, such as a wrong clock.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster doctor
  stegcluster doctor --id n2 --config cluster.yaml
  stegcluster doctor --servers 10.0.0.1:8081,10.0.0.2:8081,10.0.0.3:8081
  stegcluster doctor --json | jq '.findings[] | select(.level != \"ok\")'")]
#[command(args = settings::flags().filter(|flag| NODE_KEYS.contains(&flag.get_id().as_str())))]
#[command(next_display_order = settings::all().count())]
pub struct DoctorArgs {
    #[command(flatten)]
    servers: ServersArgs,
    #[command(flatten)]
    node: Layer,
    /// How long to wait for each node
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration::parse_nonzero)]
    timeout: Duration,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct DoctorReport {
    schema: u32,
    level: Severity,
    findings: Vec<Finding>,
}

/// Runs all checks and prints the findings.
///
/// # Errors
/// The configuration is not valid.
pub fn run(args: DoctorArgs) -> anyhow::Result<exit::Code> {
    let (resolved, refusal) = args.resolve()?;
    let timeout = args.timeout;
    let discovered = args.seeds(&resolved)?.discover(timeout).settled(timeout);
    let mut machine = Findings::new("machine");
    // The host checks need the local node's actual settings. The resolved config is assumed to
    // match them if node flags were given, or if its data directory is in use.
    let is_described =
        args.node != Layer::default() || DataDir::lock_holder(&resolved.config.data_dir).is_some();
    // A node without files has no lock file. The host checks would advise to stop its process.
    let mut own_rows = discovered.nodes.iter().filter_map(|(_, status)| status.own());
    let is_described =
        is_described && refusal.is_none() && !own_rows.any(|own| own.is_missing_files());
    let running = if is_described { &[] } else { discovered.local_nodes() };
    for node in running {
        machine.ok(format!("node at {}", node.address), "runs on this host");
    }
    let title = if running.is_empty() {
        match &refusal {
            Some(refusal) => host::refused(refusal, &mut machine),
            None => host::check(&resolved.config, &mut machine),
        }
        if let Some(confinement) = subprocess::confinement() {
            host::sandbox(
                "decoder sandbox",
                std::env::consts::OS,
                &confinement.missing(),
                &mut machine,
            );
        }
        // After a refusal, the id may be only the default of a new machine.
        if refusal.is_some() { "this machine".to_owned() } else { args.title(&resolved) }
    } else {
        "this machine (to check a node's ports and disk, give its --id, --peers and --data-dir)"
            .to_owned()
    };
    let client = Client::new(discovered.all_servers(), RetryPolicy::default(), StopSignal::new());
    let probes = probe::probe_all(&client, &discovered, timeout);
    // Without an id, the configuration may describe another machine.
    let is_local = is_described && (args.node.has("id") || resolved.config.data_dir.exists());
    let config = &resolved.config;
    if is_local && config.entry == Entry::Form {
        address::check_local(&config.id, &config.advertise, &config.peers, &probes, &mut machine);
    }
    let mut nodes = Findings::new("cluster");
    cluster::check(&probes, &mut nodes);
    if let Err(DiscoveryError::MembersNeedToken { servers }) = discovered.require_all_members() {
        nodes.warn(
            "other members",
            "not checked, because they need your token",
            format!("add --servers {servers}"),
        );
    }
    let all_failed = probes.iter().all(|probe| probe.status.is_err());
    let findings = [machine.list, nodes.list].concat();
    let level = findings.iter().map(|finding| finding.level).max().unwrap_or(Severity::Ok);
    let report = DoctorReport { schema: 1, level, findings };
    output::emit_json(args.json, &report)?;
    if !args.json {
        print(&report, &title, &format!("cluster at {}", client.servers()));
    }
    Ok(match (discovered.health_report().health, level) {
        _ if all_failed && discovered.is_reachable() => exit::FAILED,
        _ if all_failed => exit::UNREACHABLE,
        (Health::NoQuorum | Health::Conflict, _) => exit::NO_QUORUM,
        (_, Severity::Ok) => exit::OK,
        (_, Severity::Warning | Severity::Problem) => exit::NEGATIVE,
    })
}

impl DoctorArgs {
    /// Returns the node's settings. If `serve` would refuse them on this machine, also returns why.
    fn resolve(&self) -> Result<(ResolvedConfig, Option<String>), ConfigError> {
        let file = servers::config_file(self.servers.config.as_deref());
        let layers = resolve::read_layers(self.node.clone(), file.as_deref(), environment())?;
        match resolve::resolve(&layers) {
            Err(ConfigError::Refused(refusal)) => {
                let on_new_machine = Layers { user_dirs: UserDirs::default(), ..layers };
                Ok((resolve::resolve(&on_new_machine)?, Some(refusal)))
            }
            resolved => Ok((resolved?, None)),
        }
    }

    /// Returns the nodes from `--peers` or `--config`, or else the default seeds.
    fn seeds(&self, resolved: &ResolvedConfig) -> anyhow::Result<SeedServers> {
        let config = &resolved.config;
        if self.servers.names_servers() || !resolved.values.has("nodes") {
            return self.servers.seeds();
        }
        let servers = config.nodes().map(|(_, address, _)| address).join(",").parse()?;
        let ca = config.tls.as_ref().map(|tls| tls.ca.as_path());
        self.servers.auth.seeds(Some(servers::with_ca(servers, ca)?))
    }

    fn title(&self, resolved: &ResolvedConfig) -> String {
        let id = &resolved.config.id;
        let hint = match (self.node.text("id"), resolved.config.peers.is_empty()) {
            (None, false) => " (for another node, use --id)",
            _ => "",
        };
        format!("this machine, as {id}{hint}")
    }
}

/// Width of the severity label, including padding.
const MARGIN: usize = 6;
/// Output width if stdout is not a terminal.
const WIDTH: usize = 100;

fn print(report: &DoctorReport, machine: &str, cluster: &str) {
    let width = term::columns().unwrap_or(WIDTH).max(40);
    for (about, title) in [("machine", machine), ("cluster", cluster)] {
        output::print(&format!("{}\n", term::wrapped(title, width, 2).join("\n")));
        let findings = report.findings.iter().filter(|finding| finding.about == about);
        findings.for_each(|finding| print_finding(finding, width));
        output::print("\n");
    }
    let count = |level| report.findings.iter().filter(|finding| finding.level == level).count();
    let text = match (count(Severity::Problem), count(Severity::Warning)) {
        (0, 0) => "nothing to do".to_owned(),
        (0, warnings) => format!("{warnings} to check"),
        (problems, 0) => format!("{problems} to fix"),
        (problems, warnings) => format!("{problems} to fix, {warnings} to check"),
    };
    output::print_styled(&text, style(report.level));
    output::print("\n");
}

fn print_finding(finding: &Finding, width: usize) {
    let lines = |text: &str| {
        let text = term::wrapped(text, width - MARGIN, 0);
        text.join(&format!("\n{}", " ".repeat(MARGIN)))
    };
    let label = label(finding.level);
    output::print_styled(&format!("{label:<MARGIN$}"), style(finding.level));
    let text = lines(&format!("{}: {}", finding.subject, finding.text));
    output::print(&format!("{text}\n"));
    if let Some(advice) = &finding.advice {
        output::print(&format!("{:MARGIN$}{}\n", "", lines(&format!("-> {advice}"))));
    }
}

/// Returns the prefix of a finding.
fn label(level: Severity) -> &'static str {
    match level {
        Severity::Ok => "ok",
        Severity::Warning => "warn",
        Severity::Problem => "FIX",
    }
}

fn style(level: Severity) -> Style {
    match level {
        Severity::Ok => Style::Good,
        Severity::Warning => Style::Warning,
        Severity::Problem => Style::Bad,
    }
}
