//! `stegcluster serve`: runs a node.

mod host;
mod local_cluster;
mod restart;

use std::path::PathBuf;

use clap::Args;
use stegcluster_cluster::replica::NodeError;
use stegcluster_config::resolve::{self, Layers, RESTART_VARIABLE};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Layer, Lifetime, ServeConfig, Settings, Source, datadir, settings};
use stegcluster_ops::fleet::NODES_MAX;
use stegcluster_platform::local_node::ProcessKind;
use stegcluster_platform::observe::log::{self, LogFilter, LogOutput};
use stegcluster_platform::process;
use stegcluster_platform::step::Runner;
use stegcluster_server::node::{self, ExitReason, ServeError, old_data};

use crate::exit;
use crate::flags::environment;
use crate::supervisor::{Restart, supervise};
use crate::{on_demand, output};

/// Run a node
///
/// The first time, run `serve --init`. It starts a single node with a new, empty ledger: the
/// database that records who got each marked copy. To try a cluster of three nodes on this machine,
/// run `serve --local 3`. Without --data-dir, that trial keeps nothing, and so marks no copies.
///
/// Without flags, this restarts the node of your current ledger, even if the machine has a new
/// address. It never creates a new ledger. If that node still runs, add --restart. On one machine,
/// `mark`, `trace`, `records`, `keys` and `backup` need no `serve`, because they run a single node by
/// themselves.
///
/// The node logs to standard error. Unless systemd or a container runs it, it also logs to a file in
/// ~/.local/state/stegcluster/logs.
///
/// For several machines, give every node the same --peers or --config; they form a cluster once all
/// of them are up. While the cluster forms, the nodes trust whoever responds at the listed
/// addresses. So if you do not trust everybody on the network, use invitations instead: start the
/// first node with --init --listen 0.0.0.0, and run `stegcluster members invite` there. It prints
/// the command to run on each of the other machines. In both cases, `serve` without flags restarts
/// a node later.
///
/// To store records, a node needs a quorum: more than half of the voting nodes must run and reach
/// each other. After 5 seconds without a quorum (see --solo-after), the node enters solo mode,
/// until the quorum returns. In solo mode, it still embeds and extracts, but stores no new records
/// and marks no copies.
#[derive(Debug, Args)]
#[command(args = settings::flags(), next_display_order = settings::all().count())]
#[command(after_help = "Examples:
  stegcluster serve --init
  stegcluster serve
  stegcluster serve --restart
  stegcluster serve --id n1 --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  stegcluster serve --local 3
  stegcluster serve --id n2 --config cluster.yaml --data-dir data/n2
  stegcluster serve --config cluster.yaml --print-config")]
pub struct ServeArgs {
    #[command(flatten)]
    settings: Layer,
    /// Run a cluster of N nodes on this machine
    ///
    /// They are supervised, and run until Ctrl-C. Their data is deleted afterwards, unless
    /// --data-dir is given. They take their settings only from flags, and ignore environment
    /// variables.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    #[arg(conflicts_with_all = [
        "id", "nodes", "listen", "raft_listen", "init", "join", "invitation", "config", "tokens",
        "tls.dir", "supervise", "print_config", "restart",
    ])]
    local: Option<u8>,
    /// First stop the node that has this data directory, if one runs
    ///
    /// The settings are checked before that, so a typing error leaves the old node running. Give the
    /// same flags as for any other start.
    #[arg(long)]
    restart: bool,
    /// A cluster.yaml with any settings
    ///
    /// The default is the file in STEGCLUSTER_CONFIG. Flags override environment variables, which
    /// override the file. A key with a dot is nested in the file: write log.format as `format:`
    /// below `log:`.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set any key of cluster.yaml
    ///
    /// An example is connections_max=500. `man stegcluster-serve` explains all keys.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print each setting and its source, and exit
    #[arg(long)]
    print_config: bool,
    /// Set by `--supervise` for the node that it starts
    #[arg(long, hide = true)]
    supervised: bool,
    /// Set by `serve --local` for the supervisors that it starts
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    /// Set by `bench --local` and the drill, to exclude their nodes from local discovery
    #[arg(long, hide = true)]
    unannounced: bool,
    /// Set by the command that deletes this node's data directory when it ends
    #[arg(long, hide = true)]
    temporary: bool,
}

/// What this process is to its node.
#[derive(Clone, Copy)]
enum ProcessRole {
    /// It starts the node as its child, and restarts it after a crash.
    Supervisor,
    /// It is the child of a supervisor.
    SupervisedNode,
    /// It is the node, and has no supervisor of ours.
    Node,
}

impl ProcessRole {
    fn of(args: &ServeArgs, settings: &Settings) -> Self {
        // A supervised node has all settings of its supervisor, including `supervise`.
        if args.supervised {
            Self::SupervisedNode
        } else if settings.supervise {
            Self::Supervisor
        } else {
            Self::Node
        }
    }
}

/// Runs the node, or prints its configuration.
pub fn run(args: &ServeArgs) -> anyhow::Result<exit::Code> {
    if process::is_process_1() {
        return supervise(Restart::Never);
    }
    let mut flags = args.settings.clone();
    for assignment in &args.set {
        flags.assignment(assignment)?;
    }
    if let Some(nodes) = args.local {
        return run_local(nodes, flags);
    }
    if args.exit_with_parent {
        process::exit_with_parent();
    }
    let layers = resolve::read_layers(flags, args.config.as_deref(), environment::variables())?;
    layers.runner.adopt();
    let mut resolved = resolve::resolve(&layers)?;
    if args.print_config {
        output::print(&resolved.to_yaml());
        resolved.warnings.iter().for_each(|warning| output::warning(warning));
        return Ok(exit::OK);
    }
    // A directory that becomes a backup needs nothing of what a start lacks.
    if resolved.check_start().is_err() && old_data::needs_backup(&resolved.config.data_dir) {
        check_owner(&resolved.config)?;
        node::upgrade_data_dir(&resolved.config)?;
    }
    // A node that starts again by itself, or by its supervisor, must not stop that supervisor.
    if args.restart && !args.supervised && std::env::var_os(RESTART_VARIABLE).is_none() {
        restart::stop_old_node(&resolved)?;
    }
    resolved.check_start()?;
    if args.temporary {
        resolved.config.lifetime = Lifetime::Temporary;
    }
    let config = &resolved.config;
    // This call is for a supervisor, which has the admin token in its memory too. The log is not on
    // yet, so a failure is silent. A node repeats the call in `host::prepare`, and logs a failure.
    process::disable_core_dumps();
    // systemd, a container's runtime and a fleet keep what their node writes to standard error.
    let needs_file =
        layers.runner == Runner::Terminal && !args.exit_with_parent && !args.unannounced;
    let stderr = LogOutput::Stderr { colour: console::colors_enabled_stderr() };
    let file = if needs_file { log_file(config) } else { None };
    // The first output formats the fields of spans for both, so it must be the one without colour.
    let outputs = file.into_iter().chain([stderr]);
    let additions = log_additions(&resolved.values);
    let filter = LogFilter { setting: &config.settings.log_filter, additions: &additions };
    log::init(config.settings.log_format, filter, outputs).map_err(anyhow::Error::msg)?;
    match ProcessRole::of(args, &config.settings) {
        ProcessRole::Supervisor => {
            log::release();
            if !args.unannounced {
                node::announce(ProcessKind::Supervisor, config);
            }
            return supervise(Restart::AfterCrash { listen: config.listen });
        }
        ProcessRole::SupervisedNode => process::exit_with_parent(),
        ProcessRole::Node => {}
    }
    for warning in &resolved.warnings {
        tracing::warn!("{warning}");
    }
    host::prepare();
    check_owner(config)?;
    for flag in resolved.kept_flags() {
        tracing::info!("keeping {flag} from the last start");
    }
    if !args.unannounced {
        node::announce(ProcessKind::Node, config);
    }
    on_demand::wait_for_commands(&config.data_dir);
    run_node(resolved.config)
}

/// Runs the node of `config::on_demand`. It logs only to its file.
pub fn run_on_demand(config: ServeConfig) -> anyhow::Result<exit::Code> {
    let filter = LogFilter { setting: &config.settings.log_filter, additions: "" };
    log::init(config.settings.log_format, filter, log_file(&config)).map_err(anyhow::Error::msg)?;
    host::prepare();
    check_owner(&config)?;
    run_node(config)
}

fn log_file(config: &ServeConfig) -> Option<LogOutput> {
    UserDirs::of_this_process().log_file(&config.id).map(LogOutput::File)
}

/// Fails if another user could read or replace the node's files.
fn check_owner(config: &ServeConfig) -> Result<(), ServeError> {
    datadir::reject_other_user(&config.data_dir, config.settings.secret_file.as_deref())
        .map_err(|error| NodeError::from(error).into())
}

fn run_node(config: ServeConfig) -> anyhow::Result<exit::Code> {
    match node::serve(config).map_err(anyhow::Error::from) {
        Ok(ExitReason::Stopped) => Ok(exit::OK),
        Ok(ExitReason::Restart) => Ok(exit::RESTART),
        Err(error) => {
            // A refusal needs no other line, but those before a failure may explain it.
            if exit::from_error(&error) != exit::USAGE {
                log::release();
            }
            tracing::error!(name: log::FILE_ONLY, "{error:#}");
            Err(error)
        }
    }
}

/// Runs `nodes` nodes that all have the settings in `flags`. They share out its data directory.
fn run_local(nodes: u8, mut flags: Layer) -> anyhow::Result<exit::Code> {
    let data_dir = flags.text("data_dir").map(PathBuf::from);
    let shared = flags.iter().filter(|(key, _)| *key != "data_dir");
    let shared = shared.map(|(key, text)| format!("--set={key}={text}").into()).collect();
    // Report an invalid setting here, and not in the log of each node.
    flags.insert(Source::Flag("--local".to_owned()), "nodes", "n1=127.0.0.1")?;
    resolve::resolve(&Layers { flags, ..Layers::default() })?;
    local_cluster::run(nodes.into(), data_dir, shared)
}

/// Returns what `RUST_LOG` adds to the log. The node's own setting overrides it.
fn log_additions(settings: &Layer) -> String {
    if settings.has("log.filter") {
        return String::new();
    }
    std::env::var(log::ADDITIONS_VARIABLE).unwrap_or_default()
}
