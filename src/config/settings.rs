//! Declares the settings of `serve`. To add one, add a field to [`Settings`].
//!
//! A field's name, or its `id`, is its key in `cluster.yaml` and for `--set`. With `long` it also
//! has a flag, and with `env` a variable. Its doc comment is its text in the help and in the
//! manual. A flag with a `help_heading` is left out of the short help.
//!
//! A field that is neither an `Option` nor a `bool` needs a `default_value`, or a line in
//! `defaults.rs`.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, Args, Command};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use stegcluster_api::machine::is_loopback_host;
use stegcluster_platform::auth::Invitation;
use stegcluster_platform::observe::log::LogFormat;

use crate::heading::{CLUSTER, PROCESS, SECURITY};
use crate::nodes::{Contacts, NodeList, PeerConfig, parse_contacts};
use crate::timings::TimingPreset;
use crate::tls::TlsSettings;
use crate::values::{self, SoloAfter, UrlOrEmpty, integer, variant};

const ID_DEFAULT: &str = "n1";

/// The settings that say which node this is, and where it and the others are. The data directory
/// supplies what they leave open.
#[derive(Debug, Args)]
#[allow(rustdoc::broken_intra_doc_links, reason = "in a help text, brackets mean optional")]
pub(super) struct NodeSettings {
    /// The cluster's display name
    #[arg(value_parser = values::cluster_name)]
    pub cluster: Option<String>,
    /// This node's name [default: n1]
    #[arg(long, env = "STEGCLUSTER_ID", value_name = "NAME")]
    pub id: Option<NodeName>,
    /// Listen address for clients
    ///
    /// The default is this node's entry in --peers, or where it last listened. Otherwise it is
    /// 127.0.0.1:8081 with --init, and 0.0.0.0:8081 for a node that joins.
    #[arg(long, env = "STEGCLUSTER_LISTEN", value_name = "HOST[:PORT]")]
    pub listen: Option<String>,
    /// Listen address for peers [default: the client port minus 3080]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = CLUSTER)]
    pub raft_listen: Option<String>,
    /// All nodes, as NAME=HOST[:PORT][/RAFT_PORT],...
    ///
    /// The list given with --peers need not include this node itself. PORT defaults to 8081, and
    /// RAFT_PORT to PORT minus 3080.
    #[arg(long = "peers", env = "STEGCLUSTER_PEERS", value_name = "LIST", action = ArgAction::Append)]
    pub nodes: Option<NodeList>,
    /// Begin a ledger, unless you have one
    ///
    /// This starts a new cluster with this node as its only member, and with an empty database of
    /// records. If the directory in --data-dir has a ledger, the node keeps it. Without that flag,
    /// it runs your current ledger, wherever that is. With --listen 0.0.0.0, other
    /// machines can join by invitation.
    #[arg(long)]
    pub init: bool,
    /// Members to contact, as HOST[:PORT][/RAFT_PORT],...
    ///
    /// One running member of the cluster is enough. A new node also needs --invitation. A node that
    /// is already a member needs --join only if the addresses of all members have changed.
    #[arg(long, env = "STEGCLUSTER_JOIN", value_name = "LIST", value_parser = parse_contacts)]
    pub join: Option<Contacts>,
    /// The invitation that `stegcluster members invite` printed
    #[arg(long, env = "STEGCLUSTER_INVITATION", value_name = "CODE", help_heading = CLUSTER)]
    pub invitation: Option<Invitation>,
    /// The node's data directory [default: ~/.local/share/stegcluster/node]
    ///
    /// Without --peers and --join, the default is the directory of your current ledger. If you run a
    /// second node on the same machine, it uses ~/.local/share/stegcluster/node-{id}.
    /// In any path, {id} stands for the node's name.
    #[arg(long, env = "STEGCLUSTER_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

impl NodeSettings {
    /// Returns the node's name. It defaults to that of the `member` in its data directory.
    pub fn name_or(&self, member: Option<&NodeName>) -> NodeName {
        let default = || ID_DEFAULT.parse().expect("the default name is valid");
        self.id.as_ref().or(member).cloned().unwrap_or_else(default)
    }

    /// Returns the nodes of the node list.
    pub fn listed(&self) -> Vec<PeerConfig> {
        self.nodes.as_ref().map(NodeList::peers).unwrap_or_default()
    }

    /// Returns how many nodes the list has beside `id`.
    pub fn listed_others(&self, id: &NodeName) -> usize {
        self.listed().iter().filter(|node| node.name != *id).count()
    }

    pub fn lists_only_itself_on_loopback(&self, id: &NodeName) -> bool {
        match &self.listed()[..] {
            [only] => only.name == *id && is_loopback_host(&split_addr(&only.raft_addr).0),
            _ => false,
        }
    }
}

/// The settings that a node uses as they are. `defaults.rs` has the defaults that depend on the
/// machine or on another setting.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct Settings {
    /// Default cover, for requests that include none [default: a built-in photo]
    #[arg(long, value_name = "FILE", help_heading = PROCESS)]
    pub cover: Option<PathBuf>,
    /// Time without a quorum before the node enters solo mode, or `never` [default: 5s, or 25s with
    /// --timings wan]
    #[arg(long, value_name = "TIME", value_parser = values::solo_after, help_heading = CLUSTER)]
    pub solo_after: SoloAfter,
    /// The minimum timeouts: lan, or wan if a round trip between nodes takes over 700 ms. A node
    /// raises its timeouts by itself on a slow network [default: lan]
    #[arg(id = "timings.preset", value_parser = variant::<TimingPreset>)]
    #[arg(long = "timings", value_name = "PRESET", help_heading = CLUSTER)]
    pub timing_preset: TimingPreset,
    /// Restart the node after a crash
    #[arg(long)]
    pub supervise: bool,
    /// Let anyone who reaches the client port read records, mark and trace. By default, that needs
    /// the node's token, which works only on the node's own machine
    ///
    /// This flag is for nodes that run without --tokens. With it, admin commands such as `backup
    /// create` also work from any machine. But they still need the token that the node writes to
    /// admin.token in its data directory.
    #[arg(long, env = "STEGCLUSTER_OPEN", help_heading = SECURITY)]
    pub open: bool,
    /// URL under which a reverse proxy serves the nodes, such as https://example.com/steg/. The
    /// node accepts this host name, and pages from it
    #[arg(default_value = "", value_parser = values::url_or_empty)]
    pub public_url: UrlOrEmpty,
    /// Require clients to send one of the tokens in this file
    ///
    /// Each line is ROLE NAME TOKEN. NAME says whose token it is. TOKEN is a random text, such as
    /// the output of `openssl rand -hex 32`. To keep the token itself out of the file, write
    /// `sha256:` and then the token's SHA-256 hash. The node reloads the file when it changes.
    ///
    /// Each ROLE includes the roles before it: monitor sees the status and the metrics; read also
    /// reads records and traces; embed also embeds, extracts and marks; admin may do everything.
    #[arg(long, env = "STEGCLUSTER_TOKENS", value_name = "FILE", help_heading = SECURITY)]
    pub tokens: Option<PathBuf>,
    #[command(flatten)]
    pub(super) tls: TlsSettings,
    /// File with a random secret of 32 bytes or more, the same on all nodes. Nodes authenticate
    /// each other by it. A copy of a member's cluster.secret works too [default: a random one, in the data directory]
    #[arg(long = "cluster-secret-file", env = "STEGCLUSTER_SECRET_FILE")]
    #[arg(value_name = "FILE", help_heading = SECURITY)]
    pub secret_file: Option<PathBuf>,
    /// Allow the node to start with less protection than it had last time
    ///
    /// A node remembers its listen addresses, --solo-after never, references=false, and the URL
    /// of its proxy (public_url). If it last ran with HTTPS, a secret file or tokens, it refuses to start
    /// without them. With this flag, you can remove or loosen these restrictions, and the change
    /// also holds for later starts. Leave the flag out afterwards, so that the node notices if a
    /// protection is missing by mistake.
    #[arg(long, env = "STEGCLUSTER_ALLOW_LESS_PROTECTION", help_heading = SECURITY)]
    pub allow_less_protection: bool,
    /// Number of images that are processed at once for this machine, and as many for others
    /// [default: one per core]
    #[arg(value_parser = integer(1..=limits::CODEC_THREADS_MAX))]
    pub codec_threads: usize,
    /// Memory budget in MiB; requests queue when it is exhausted. Only if it is unset, a large
    /// image from this machine may exceed it [default: a quarter of the host's memory, between 512
    /// and 4096, but at most three quarters of a container's limit]
    #[arg(long, value_name = "MIB", help_heading = PROCESS)]
    #[arg(value_parser = integer(limits::MEMORY_MIB_MIN..=limits::MEMORY_MIB_MAX))]
    pub memory_mib: u64,
    /// Cover cache size in MiB, taken from memory_mib; 0 disables it [default: 512, at most a
    /// quarter of memory_mib]
    #[arg(value_parser = integer(0..=limits::COVER_CACHE_MIB_MAX))]
    pub cover_cache_mib: u64,
    /// Keep a reference of each marked image in the data directory, and trace with those. With
    /// false, the node keeps none, also after a restart. Other members still keep theirs
    #[arg(default_value_t = true, action = ArgAction::Set, value_parser = values::switch)]
    pub references: bool,
    /// How long a request may wait for memory or a codec thread while no other request makes
    /// progress, in seconds
    #[arg(default_value_t = limits::QUEUE_TIMEOUT.as_secs())]
    #[arg(value_parser = integer(1..=limits::QUEUE_TIMEOUT_S_MAX))]
    pub queue_timeout_s: u64,
    /// Maximum number of client connections. One other machine, such as a proxy, gets half of them
    #[arg(value_parser = integer(1..=limits::CONNECTIONS_CONFIGURED_MAX))]
    pub connections_max: usize,
    /// Log format: text or json
    #[arg(id = "log.format", default_value = "text", value_parser = variant::<LogFormat>)]
    #[arg(long = "log-format", value_name = "FORMAT", help_heading = PROCESS)]
    pub log_format: LogFormat,
    /// Log level, or levels for parts of the log. info,messages=debug shows the messages between
    /// the nodes. If this is not set, the environment variable RUST_LOG can make the log more
    /// detailed
    #[arg(id = "log.filter", default_value = "info", value_parser = values::log_filter)]
    #[arg(long = "log", env = "STEGCLUSTER_LOG_FILTER", value_name = "FILTER", help_heading = PROCESS)]
    pub log_filter: String,
}

/// Settings for snapshots and log compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct SnapshotConfig {
    /// Number of log entries between two snapshots
    #[arg(id = "snapshots.every_entries", value_parser = integer(1..=u64::MAX))]
    pub every_entries: u64,
    /// Number of log entries to keep after a snapshot, from which lagging followers catch up
    #[arg(id = "snapshots.keep_entries", value_parser = integer(0..=u64::MAX))]
    pub keep_entries: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            // A record has about 500 bytes, so the log stays below 20 MB.
            every_entries: 10_000,
            // Covers one minute of follower downtime at full load.
            keep_entries: 20_000,
        }
    }
}

/// Returns all settings, in the order of the manual. The id of each is its key.
pub fn all() -> impl Iterator<Item = &'static Arg> {
    static DECLARED: LazyLock<Command> = LazyLock::new(|| {
        let command = NodeSettings::augment_args(Command::new("serve"));
        let command = Settings::augment_args(command);
        SnapshotConfig::augment_args(command)
    });
    DECLARED.get_arguments()
}

/// Returns the setting whose environment variable is `name`.
pub fn with_variable(name: &str) -> Option<&'static Arg> {
    all().find(|setting| setting.get_env().is_some_and(|variable| variable == name))
}

/// Returns the setting with this `key`.
pub(super) fn with_key(key: &str) -> Option<&'static Arg> {
    all().find(|setting| setting.get_id() == key)
}

/// Returns the settings that have a flag, for a command line. They take any text there, because the
/// values are parsed only after all sources are merged.
pub fn flags() -> impl Iterator<Item = Arg> {
    all().filter(|setting| setting.get_long().is_some()).map(|setting| {
        let is_in_group = setting.get_help_heading().is_some();
        setting.clone().env(None).required(false).value_parser(None).hide_short_help(is_in_group)
    })
}
