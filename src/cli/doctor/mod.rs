//! `stegcluster doctor`: checks for common problems, and says how to fix each. Also works if the
//! cluster is down.
//!
//! Begin with [`run`]. `machine` checks this machine, `cluster` checks the nodes that answer, and
//! `election` explains why there is no leader.

mod cluster;
mod election;
mod host;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use itertools::Itertools as _;
use serde::Serialize;

use super::discovery::Seeds;
use super::serve::{PlaceArgs, environment};
use super::servers::{self, ServersArgs};
use super::term::{self, Style};
use super::{exit, output};
use crate::api::cluster::{ClusterStatus, NodeReport, NodeStatus};
use crate::config::raw::ConfigError;
use crate::config::resolve::{self, Resolved};
use crate::host::datadir::DataDir;
use crate::tools::client::{Client, ClientError, Patience, Server, Stop};

/// The answers of one server.
#[derive(Debug)]
pub struct Seen {
    pub server: Server,
    pub status: Result<ClusterStatus, ClientError>,
    /// `None` if the server did not answer, or its version does not support reports.
    pub report: Option<NodeReport>,
    pub rtt_ms: Option<f64>,
    /// The server's clock minus ours.
    pub skew_ms: Option<f64>,
}

impl Seen {
    fn name(&self) -> Option<&str> {
        Some(self.status.as_ref().ok()?.node.as_ref()?.as_str())
    }

    fn own(&self) -> Option<&NodeStatus> {
        self.status.as_ref().ok()?.own()
    }
}

/// Find problems of this machine and of the cluster, and how to fix them
///
/// First checks whether a node with the same flags can run on this machine: ports, data folder,
/// disk, limits. Then asks every node and compares the answers: connections, clocks, versions,
/// settings and disks. If there is no leader, explains why.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  stegcluster doctor
  stegcluster doctor --id n2 --config cluster.yaml
  stegcluster doctor --servers 10.0.0.1:8081,10.0.0.2:8081,10.0.0.3:8081
  stegcluster doctor --json | jq '.findings[] | select(.level != \"ok\")'")]
pub struct DoctorArgs {
    #[command(flatten)]
    servers: ServersArgs,
    #[command(flatten)]
    place: PlaceArgs,
    /// The cluster.yaml of this machine [default: the file in STEGCLUSTER_CONFIG, else
    /// /etc/stegcluster/cluster.yaml, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Milliseconds to wait for each node
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    timeout_ms: u64,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// How serious a finding is, in rising order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    /// Something works, but may fail soon or could work better.
    Warning,
    /// Something does not work.
    Problem,
}

impl Level {
    /// Returns the mark before a finding, and its colour.
    fn shown(self) -> (&'static str, Style) {
        match self {
            Self::Ok => ("ok", Style::Good),
            Self::Warning => ("warn", Style::Warning),
            Self::Problem => ("FIX", Style::Bad),
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Finding {
    level: Level,
    /// `machine` or `cluster`.
    about: &'static str,
    /// The subject of the check, such as `client port`.
    subject: String,
    /// The result of the check.
    text: String,
    /// Advice for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

/// Collects findings about this machine or about the cluster.
struct Findings {
    about: &'static str,
    list: Vec<Finding>,
}

/// Anything that can become a text of a finding.
trait Text: Into<String> {}
impl<T: Into<String>> Text for T {}

impl Findings {
    fn new(about: &'static str) -> Self {
        Self { about, list: Vec::new() }
    }

    fn ok(&mut self, subject: impl Text, text: impl Text) {
        self.add(Level::Ok, subject, text, None);
    }

    fn warn(&mut self, subject: impl Text, text: impl Text, advice: impl Text) {
        self.add(Level::Warning, subject, text, Some(advice.into()));
    }

    fn problem(&mut self, subject: impl Text, text: impl Text, advice: impl Text) {
        self.add(Level::Problem, subject, text, Some(advice.into()));
    }

    fn add(&mut self, level: Level, subject: impl Text, text: impl Text, advice: Option<String>) {
        let (subject, text) = (subject.into(), text.into());
        self.list.push(Finding { level, about: self.about, subject, text, advice });
    }
}

#[derive(Debug, Serialize)]
struct Report {
    schema: u32,
    level: Level,
    findings: Vec<Finding>,
}

/// Runs all checks and prints the findings.
///
/// # Errors
/// The configuration is not valid.
pub fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let resolved = args.resolve()?;
    let timeout = Duration::from_millis(args.timeout_ms);
    let discovered = args.seeds(&resolved)?.discover(timeout).settled(timeout);
    let mut machine = Findings::new("machine");
    // Without flags, the defaults may not describe the node that runs here.
    let is_described =
        args.place.is_given() || DataDir::holder(&resolved.config.data_dir).is_some();
    let running = if is_described { Vec::new() } else { discovered.local_nodes() };
    for node in &running {
        machine.ok(format!("node at {}", node.address), "runs on this host");
    }
    let title = if running.is_empty() {
        host::look(&resolved.config, &mut machine);
        args.title(&resolved)
    } else {
        "this machine (to check its ports and disk, add the flags of `serve`)".to_owned()
    };
    let client = Client::new(discovered.all_servers(), Patience::default(), Stop::new());
    let seen = cluster::ask(&client, &discovered, timeout);
    let mut nodes = Findings::new("cluster");
    cluster::look(&seen, &mut nodes);
    let nobody = seen.iter().all(|seen| seen.status.is_err());
    let findings = [machine.list, nodes.list].concat();
    let level = findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Ok);
    let report = Report { schema: 1, level, findings };
    if args.json {
        output::print(&output::json(&report)?);
    } else {
        print(&report, &title, &format!("cluster at {}", client.servers()));
    }
    Ok(ExitCode::from(match level {
        _ if nobody => exit::UNREACHABLE,
        Level::Ok => exit::OK,
        Level::Warning => exit::WARNED,
        Level::Problem => exit::BROKEN,
    }))
}

impl DoctorArgs {
    fn resolve(&self) -> Result<Resolved, ConfigError> {
        let here = Path::new(servers::FILE);
        let by_variable =
            std::env::var_os(resolve::CONFIG_VARIABLE).is_some_and(|path| !path.is_empty());
        let file = self.config.as_deref().or((!by_variable && here.is_file()).then_some(here));
        resolve::load(self.place.partial()?, file, environment())
    }

    /// Returns the usual seeds, or the nodes of `--peers` or `--config`.
    fn seeds(&self, resolved: &Resolved) -> anyhow::Result<Seeds> {
        let config = &resolved.config;
        if self.servers.servers.is_some() || resolved.nodes_source.is_none() {
            return self.servers.seeds();
        }
        let servers = config.nodes().map(|(_, address, _)| address).join(",").parse()?;
        let ca = config.security.tls.as_ref().map(|tls| tls.ca.as_path());
        self.servers.trust.seeds(Some(servers::with_ca(servers, ca)?))
    }

    fn title(&self, resolved: &Resolved) -> String {
        let id = &resolved.config.id;
        let hint = match (&self.place.id, resolved.config.peers.is_empty()) {
            (None, false) => " (for another node, use --id)",
            _ => "",
        };
        format!("this machine, as {id}{hint}")
    }
}

/// Columns before the text: a mark such as `warn`, and two spaces.
const MARGIN: usize = 6;
/// Width of the output if it does not go to a terminal.
const WIDTH: usize = 100;

fn print(report: &Report, machine: &str, cluster: &str) {
    let width = term::columns().unwrap_or(WIDTH).max(40);
    for (about, title) in [("machine", machine), ("cluster", cluster)] {
        output::print(&format!("{}\n", term::wrapped(title, width, 2).join("\n")));
        let findings = report.findings.iter().filter(|finding| finding.about == about);
        findings.for_each(|finding| print_one(finding, width));
        output::print("\n");
    }
    let count = |level| report.findings.iter().filter(|finding| finding.level == level).count();
    let text = match (count(Level::Problem), count(Level::Warning)) {
        (0, 0) => "nothing to do".to_owned(),
        (0, warnings) => format!("{warnings} to check"),
        (problems, 0) => format!("{problems} to fix"),
        (problems, warnings) => format!("{problems} to fix, {warnings} to check"),
    };
    output::print(&format!("{}\n", term::styled(&text, report.level.shown().1)));
}

fn print_one(finding: &Finding, width: usize) {
    let lines = |text: &str| {
        let text = term::wrapped(text, width - MARGIN, 0);
        text.join(&format!("\n{}", " ".repeat(MARGIN)))
    };
    let (mark, style) = finding.level.shown();
    let mark = term::styled(&format!("{mark:<MARGIN$}"), style);
    output::print(&format!("{mark}{}\n", lines(&format!("{}: {}", finding.subject, finding.text))));
    if let Some(advice) = &finding.advice {
        output::print(&format!("{:MARGIN$}{}\n", "", lines(&format!("-> {advice}"))));
    }
}
