//! `stegcluster serve`: runs a node.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use stegcluster_cluster::replica::NodeError;
use stegcluster_ops::fleet::NODES_MAX;
use stegcluster_platform::config::raw::{ConfigError, Layer, key};
use stegcluster_platform::config::resolve::{self, Layers, ResolvedConfig};
use stegcluster_platform::datadir;
use stegcluster_platform::local_node;
use stegcluster_platform::observe::log;
use stegcluster_server::node::{self, ExitReason, ServeError};

use super::local_cluster;
use crate::{exit, init, output, process, term};

/// A node's id, addresses and data directory. Shared by `serve` and `doctor`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// This node's name [default: n1]
    #[arg(long, value_name = "NAME")]
    pub id: Option<String>,
    /// All nodes and their client addresses; this node is optional. PORT defaults to 8081, and
    /// RAFT_PORT to PORT minus 3080
    #[arg(long, value_name = "NAME=HOST[:PORT][/RAFT_PORT],...")]
    peers: Vec<String>,
    /// Listen address for clients [default: this node's entry in --peers, or its last port;
    /// else 0.0.0.0:8081, and 127.0.0.1:8081 for a single node]
    #[arg(long, value_name = "HOST[:PORT]")]
    listen: Option<String>,
    /// Listen address for peers [default: the client port minus 3080]
    #[arg(long, value_name = "HOST[:PORT]")]
    raft_listen: Option<String>,
    /// The node's data directory [default: ~/.local/share/stegcluster/node]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

impl NodeArgs {
    /// Returns true if any of these flags is given.
    pub fn is_set(&self) -> bool {
        let flags = [&self.id, &self.listen, &self.raft_listen, &self.data_dir];
        !self.peers.is_empty() || flags.iter().any(|flag| flag.is_some())
    }

    /// Converts these flags to a config layer.
    ///
    /// # Errors
    /// The node list is invalid.
    pub fn layer(&self) -> Result<Layer, ConfigError> {
        let mut layer = Layer::default();
        let peers = (!self.peers.is_empty()).then(|| self.peers.join(","));
        let flags = [
            ("--id", key::ID, self.id.as_deref()),
            ("--listen", key::LISTEN, self.listen.as_deref()),
            ("--raft-listen", key::RAFT_LISTEN, self.raft_listen.as_deref()),
            ("--data-dir", key::DATA_DIR, self.data_dir.as_deref()),
            ("--peers", key::NODES, peers.as_deref()),
        ];
        set_flags(&mut layer, &flags)?;
        Ok(layer)
    }
}

/// A flag's name, config key and value.
type Flag<'a> = (&'a str, &'a str, Option<&'a str>);

/// Adds each flag that has a value to `layer`.
fn set_flags(layer: &mut Layer, flags: &[Flag<'_>]) -> Result<(), ConfigError> {
    for (flag, key, value) in flags {
        if let Some(value) = value {
            layer.flag(flag, key, value)?;
        }
    }
    Ok(())
}

/// Run a node
///
/// Without flags, the node is a cluster of one, and is ready immediately. --local 3 runs three
/// nodes on this machine.
///
/// For several machines, give every node the same --peers or --config; they form a cluster once all of
/// them are up. Or start the first with --init, and `stegcluster members invite` prints a line for each
/// other one. A member later starts with no flags, in any working directory and at any address. Without
/// --data-dir, a machine begins no second ledger until `stegcluster start-over`.
///
/// After --solo-after without a quorum, a node serves in solo mode until the quorum returns: it embeds
/// and extracts, but makes no records.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  stegcluster serve
  stegcluster serve --local 3
  stegcluster serve --init
  stegcluster serve --id n1 --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  stegcluster serve --id n2 --config cluster.yaml --data-dir data/n2
  stegcluster serve --config cluster.yaml --print-config")]
pub struct ServeArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Run a cluster of N supervised nodes on this machine, until Ctrl-C. Their data is deleted
    /// afterwards, unless --data-dir is given. Only flags configure them, and no environment
    /// variable
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    #[arg(conflicts_with_all = [
        "id", "peers", "listen", "raft_listen", "init", "join", "invitation", "config", "tokens",
        "tls_dir", "tls_ca", "tls_cert", "tls_key", "supervise", "print_config",
    ])]
    local: Option<u8>,
    /// Begin a cluster that other machines join by invitation (see `stegcluster members invite`)
    #[arg(long)]
    init: bool,
    /// The addresses of any members. A new node also needs --invitation. A member needs this flag
    /// only after all addresses have changed
    #[arg(long, value_name = "HOST[:PORT][/RAFT_PORT],...")]
    join: Option<String>,
    /// The invitation that `stegcluster members invite` printed
    #[arg(long, value_name = "CODE")]
    invitation: Option<String>,
    /// A cluster.yaml with any of these settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Default cover, for requests that include none [default: a built-in photo]
    #[arg(long, value_name = "FILE")]
    cover: Option<String>,
    /// Time without a quorum before the node enters solo mode, or `never` [default: 5s]
    #[arg(long, value_name = "TIME")]
    solo_after: Option<String>,
    /// Lower bounds of the timeouts, which follow the network: lan or wan [default: lan]
    #[arg(long, value_name = "PRESET")]
    timings: Option<String>,
    /// Restart the node after a crash
    #[arg(long)]
    supervise: bool,
    /// Without tokens, let anyone who reaches the client port read records, mark and trace. By
    /// default only clients on the node's own machine may
    #[arg(long)]
    open: bool,
    /// Require client tokens. The file has one ROLE NAME TOKEN per line, where ROLE is monitor,
    /// read, embed or admin. TOKEN may be sha256: and its hash. The file is reloaded when it
    /// changes
    #[arg(long, value_name = "FILE")]
    tokens: Option<String>,
    /// Enable TLS on both ports, with ca.pem, node.pem and node.key from this directory (see
    /// `stegcluster certs`)
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<String>,
    /// The CA of all nodes, instead of ca.pem in --tls-dir
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// This node's certificate, instead of node.pem in --tls-dir
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// This node's key, instead of node.key in --tls-dir
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// File with a random secret of 32 bytes or more, for peer authentication without certificates
    #[arg(long = "cluster-secret-file", value_name = "FILE")]
    secret_file: Option<String>,
    /// Start although a restriction of the last start is missing or looser now: certificates, a secret
    /// file, tokens, --listen or --solo-after never. Later starts no longer have it, so use this flag
    /// only once
    #[arg(long)]
    allow_less_protection: bool,
    /// Number of image processing threads [default: one per core]
    #[arg(long, value_name = "NUMBER")]
    codec_threads: Option<String>,
    /// Memory budget in MiB; requests queue when it is exhausted [default: a quarter of the host's
    /// memory, between 512 and 4096, but at most three quarters of a container's limit]
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<String>,
    /// Cover cache size in MiB, taken from --memory-mib; 0 disables it [default: 512, at most a
    /// quarter of --memory-mib]
    #[arg(long, value_name = "MIB")]
    cover_cache_mib: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Log level, such as info, or per-module levels [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Set any cluster.yaml key, such as timings.probe_misses=4
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the effective configuration as YAML, with each value's source, and exit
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

impl ServeArgs {
    fn layer(&self) -> Result<Layer, ConfigError> {
        let mut layer = self.node.layer()?;
        set_flags(&mut layer, &self.flags())?;
        for assignment in &self.set {
            layer.assignment(assignment)?;
        }
        Ok(layer)
    }

    /// Returns the settings of the first node of `--local`.
    fn local_layer(&self) -> Result<Layer, ConfigError> {
        let mut layer = self.layer()?;
        layer.flag("--local", key::NODES, "n1=127.0.0.1")?;
        Ok(layer)
    }

    /// Returns the settings of `--local`, as arguments for each of its nodes.
    fn shared_args(&self) -> Vec<OsString> {
        let flags = self.flags().into_iter();
        let settings = flags.filter_map(|(_, key, value)| Some(format!("{key}={}", value?)));
        settings.chain(self.set.clone()).map(|it| format!("--set={it}").into()).collect()
    }

    /// Returns the flags that are settings, except for those in [`NodeArgs`].
    fn flags(&self) -> Vec<Flag<'_>> {
        let switch = |is_on: bool| if is_on { Some("true") } else { None };
        vec![
            ("--init", key::INIT, switch(self.init)),
            ("--join", key::JOIN, self.join.as_deref()),
            ("--invitation", key::INVITATION, self.invitation.as_deref()),
            ("--open", key::OPEN, switch(self.open)),
            ("--cover", key::COVER, self.cover.as_deref()),
            ("--solo-after", key::SOLO_AFTER, self.solo_after.as_deref()),
            ("--timings", key::PRESET, self.timings.as_deref()),
            ("--tokens", key::TOKENS, self.tokens.as_deref()),
            ("--tls-dir", key::TLS_DIR, self.tls_dir.as_deref()),
            ("--tls-ca", key::TLS_CA, self.tls_ca.as_deref()),
            ("--tls-cert", key::TLS_CERT, self.tls_cert.as_deref()),
            ("--tls-key", key::TLS_KEY, self.tls_key.as_deref()),
            ("--cluster-secret-file", key::SECRET_FILE, self.secret_file.as_deref()),
            ("--codec-threads", key::CODEC_THREADS, self.codec_threads.as_deref()),
            ("--memory-mib", key::MEMORY_MIB, self.memory_mib.as_deref()),
            ("--cover-cache-mib", key::COVER_CACHE_MIB, self.cover_cache_mib.as_deref()),
            ("--log-format", key::LOG_FORMAT, self.log_format.as_deref()),
            ("--log", key::LOG_FILTER, self.log.as_deref()),
            ("--supervise", key::SUPERVISE, switch(self.supervise)),
            (
                "--allow-less-protection",
                key::ALLOW_LESS_PROTECTION,
                switch(self.allow_less_protection),
            ),
        ]
    }
}

/// Runs the node, or prints its configuration.
///
/// # Errors
/// The configuration is not valid, or the node failed.
pub fn run(args: &ServeArgs) -> anyhow::Result<exit::Code> {
    if init::is_process_1() {
        return init::run();
    }
    if let Some(nodes) = args.local {
        // Report an invalid setting here, and not in the log of each node.
        resolve::resolve(&Layers { flags: args.local_layer()?, ..Layers::default() })?;
        let data_dir = args.node.data_dir.as_ref().map(PathBuf::from);
        return local_cluster::run(nodes.into(), data_dir, args.shared_args());
    }
    if args.exit_with_parent {
        process::exit_with_parent();
    }
    let mut resolved = resolve::load(args.layer()?, args.config.as_deref(), environment())?;
    if args.print_config {
        output::print(&resolved.to_yaml());
        resolved.warnings.iter().for_each(|warning| output::error(warning));
        return Ok(exit::OK);
    }
    resolved.require_data_dir()?;
    let config = &resolved.config;
    let colour = term::use_colour(&std::io::stderr());
    log::init(config.log_format, &config.log_filter, colour).map_err(anyhow::Error::msg)?;
    if !config.security.core_dumps {
        process::disable_core_dumps();
    }
    process::restrict_huge_pages();
    process::restrict_umask();
    process::raise_fd_limit();
    if config.supervise && !args.supervised {
        return process::supervise(config.listen);
    }
    if args.supervised {
        process::exit_with_parent();
    }
    for warning in &resolved.warnings {
        tracing::warn!("{warning}");
    }
    prepare_data_dir(&resolved)?;
    resolved.config.is_temporary = args.temporary;
    if !args.unannounced {
        local_node::announce(&resolved.config);
    }
    Ok(match node::serve(resolved.config)? {
        ExitReason::Stopped => exit::OK,
        ExitReason::Restart => exit::RESTART,
    })
}

/// Checks that the node may use its data directory, and says what it takes over from earlier starts.
fn prepare_data_dir(resolved: &ResolvedConfig) -> Result<(), ServeError> {
    let config = &resolved.config;
    let dir = &config.data_dir;
    let secret_file = config.security.secret_file.as_deref();
    datadir::reject_other_user(dir, secret_file).map_err(NodeError::from)?;
    for flag in resolved.kept_flags() {
        tracing::info!("keeping {flag} from the last start");
    }
    Ok(())
}

/// Returns the environment variables, converted lossily so that errors can show invalid UTF-8.
pub(super) fn environment() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}
