//! `serve`: run a node.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::{exit, local_node, process, term};
use crate::config::raw::{ConfigError, Partial, key};
use crate::config::resolve;
use crate::node::{self, Ended};
use crate::observe::log;

/// Which node this is, and where it listens and keeps its data.
#[derive(Debug, Args)]
pub struct PlaceArgs {
    /// This node's name [default: n1]
    #[arg(long, value_name = "NAME")]
    pub id: Option<String>,
    /// All nodes with their client addresses; you may leave this node out. Unless given after a
    /// slash, the Raft port is the client port minus 3080
    #[arg(long, value_name = "NAME=HOST:PORT[/RAFT_PORT],...")]
    peers: Vec<String>,
    /// Where clients connect [default: this node's entry in --peers, else 127.0.0.1:8081]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Where the other nodes connect [default: the client port minus 3080]
    #[arg(long, value_name = "HOST:PORT")]
    raft_listen: Option<String>,
    /// The node's data folder [default: ./data/ID]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

impl PlaceArgs {
    /// Returns true if any of these flags is given.
    pub fn is_given(&self) -> bool {
        let flags = [&self.id, &self.listen, &self.raft_listen, &self.data_dir];
        !self.peers.is_empty() || flags.iter().any(|flag| flag.is_some())
    }

    /// Returns these flags as settings.
    ///
    /// # Errors
    /// The node list is invalid.
    pub fn partial(&self) -> Result<Partial, ConfigError> {
        let mut partial = Partial::default();
        let peers = (!self.peers.is_empty()).then(|| self.peers.join(","));
        let flags = [
            ("--id", key::ID, &self.id),
            ("--listen", key::LISTEN, &self.listen),
            ("--raft-listen", key::RAFT_LISTEN, &self.raft_listen),
            ("--data-dir", key::DATA_DIR, &self.data_dir),
            ("--peers", key::NODES, &peers),
        ];
        put(&mut partial, &flags)?;
        Ok(partial)
    }
}

/// Adds the flags that the user gave. Each entry of `flags` has a flag's name, its key and its
/// value.
fn put(partial: &mut Partial, flags: &[(&str, &str, &Option<String>)]) -> Result<(), ConfigError> {
    for (flag, key, value) in flags {
        if let Some(value) = value {
            partial.flag(flag, key, value)?;
        }
    }
    Ok(())
}

/// Run a node
///
/// A node without other nodes is a cluster of one, and ready at once. With --peers or --config, the
/// node joins the cluster of the nodes named there. If there is no cluster yet, the nodes form one
/// as soon as all of them are up. A node that has no quorum for --solo-after works alone until a
/// quorum is back.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  stegcluster serve
  stegcluster serve --id n1 --peers n1=10.0.0.1:8081,n2=10.0.0.2:8081,n3=10.0.0.3:8081
  stegcluster serve --id n2 --config cluster.yaml --data-dir /var/lib/stegcluster/n2
  stegcluster serve --config cluster.yaml --print-config")]
pub struct ServeArgs {
    #[command(flatten)]
    place: PlaceArgs,
    /// A cluster.yaml with any of these settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The picture to hide secrets in if a request has no picture [default: a built-in photograph]
    #[arg(long, value_name = "FILE")]
    cover: Option<String>,
    /// How long a node without a quorum waits before it works alone, or `never` [default: 5s]
    #[arg(long, value_name = "TIME")]
    solo_after: Option<String>,
    /// Default timings: lan, or wan for nodes far apart [default: lan]
    #[arg(long, value_name = "PRESET")]
    timings: Option<String>,
    /// Restart the node after a crash
    #[arg(long)]
    supervise: bool,
    /// Accept admin commands (kill-leader, failover-drill, members) from other machines too. Then
    /// everybody who can reach the client port can send them: use this only for drills in a network
    /// that you trust
    #[arg(long)]
    remote_admin: bool,
    /// Require tokens from clients: a file with ROLE NAME TOKEN on each line, where ROLE is read,
    /// embed or admin; it is read again when it changes
    #[arg(long, value_name = "FILE")]
    tokens: Option<String>,
    /// Use TLS on both ports, with ca.pem, node.pem and node.key from this folder, which
    /// `stegcluster certs` makes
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
    /// A file with a secret of 16 bytes or more, the same on all nodes. It replaces certificates:
    /// nodes use it to authenticate each other
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// Threads that embed and extract [default: one for each core]
    #[arg(long, value_name = "NUMBER")]
    codec_threads: Option<String>,
    /// Memory for the node, in MiB; when it is used up, requests wait [default: a quarter of the
    /// machine's memory, but at least 512 and at most 2048]
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<String>,
    /// Part of --memory-mib that caches covers, in MiB; 0 turns the cache off [default: 256, but at
    /// most a quarter of --memory-mib]
    #[arg(long, value_name = "MIB")]
    cover_cache_mib: Option<String>,
    /// Format of the log: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Log level, such as info, or levels for single modules [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Any setting of cluster.yaml by its key, such as timings.probe_misses=4
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print the whole configuration as a cluster.yaml, with each value's source, and stop
    #[arg(long)]
    print_config: bool,
    /// Set by `--supervise` for the node that it starts
    #[arg(long, hide = true)]
    supervised: bool,
    /// Set by `--local` for its nodes, so that other commands do not take them for the cluster
    #[arg(long, hide = true)]
    temporary: bool,
}

impl ServeArgs {
    fn partial(&self) -> Result<Partial, ConfigError> {
        let mut partial = self.place.partial()?;
        let switch = |is_on: bool| is_on.then(|| "true".to_owned());
        let flags = [
            ("--cover", key::COVER, &self.cover),
            ("--solo-after", key::SOLO_AFTER, &self.solo_after),
            ("--timings", key::PRESET, &self.timings),
            ("--tokens", key::TOKENS, &self.tokens),
            ("--tls-dir", key::TLS_DIR, &self.tls_dir),
            ("--tls-ca", key::TLS_CA, &self.tls_ca),
            ("--tls-cert", key::TLS_CERT, &self.tls_cert),
            ("--tls-key", key::TLS_KEY, &self.tls_key),
            ("--secret-file", key::SECRET_FILE, &self.secret_file),
            ("--codec-threads", key::CODEC_THREADS, &self.codec_threads),
            ("--memory-mib", key::MEMORY_MIB, &self.memory_mib),
            ("--cover-cache-mib", key::COVER_CACHE_MIB, &self.cover_cache_mib),
            ("--log-format", key::LOG_FORMAT, &self.log_format),
            ("--log", key::LOG_FILTER, &self.log),
            ("--supervise", key::SUPERVISE, &switch(self.supervise)),
            ("--remote-admin", key::REMOTE_ADMIN, &switch(self.remote_admin)),
        ];
        put(&mut partial, &flags)?;
        for assignment in &self.set {
            partial.assignment(assignment)?;
        }
        Ok(partial)
    }
}

/// Runs the node, or prints its configuration.
///
/// # Errors
/// The configuration is not valid, or the node failed.
pub fn run(args: &ServeArgs) -> anyhow::Result<ExitCode> {
    let resolved = resolve::load(args.partial()?, args.config.as_deref(), environment())?;
    if args.print_config {
        std::io::stdout().lock().write_all(resolved.to_yaml().as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    let config = resolved.config;
    let colour = term::takes_colour(&std::io::stderr());
    log::start(config.log_format, &config.log_filter, colour).map_err(anyhow::Error::msg)?;
    if !config.security.core_dumps {
        process::keep_memory_private();
    }
    process::write_for_this_user_only();
    process::open_more_files();
    if config.supervise && !args.supervised {
        return process::supervise(config.listen);
    }
    if args.supervised {
        process::end_with_parent();
    }
    for warning in &resolved.warnings {
        tracing::warn!("{warning}");
    }
    if !args.temporary {
        local_node::announce(&config);
    }
    Ok(match node::serve(config)? {
        Ended::Stopped => ExitCode::SUCCESS,
        Ended::ForRestart => ExitCode::from(exit::RESTART),
    })
}

/// Returns the environment variables as text. Replaces invalid UTF-8, so that errors can still show
/// the value.
pub(super) fn environment() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}
