//! Node configuration. Precedence, from highest to lowest: flags, environment variables,
//! `cluster.yaml`, saved restrictions, defaults.
//!
//! Start at [`ServeConfig`], then [`resolve::resolve`]. `raw` reads each source into a layer of
//! strings, and `merge` applies the precedence. `data_dir`, `nodes`, `join`, `timings` and `security`
//! validate their settings. `saved` is what a node keeps for its next start. `phase1`
//! translates the files of the old system.

mod data_dir;
pub mod join;
mod merge;
pub mod nodes;
mod phase1;
pub mod raw;
pub mod resolve;
pub mod saved;
pub mod security;
mod source;
mod timings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

pub use data_dir::{has_known_node, member_dirs, start_advice};
pub use join::Entry;
pub use security::SecurityConfig;
pub use source::Source;
pub use timings::{TimingPreset, Timings};

use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;

use crate::observe::log::LogFormat;

/// The validated configuration of a node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServeConfig {
    pub cluster_name: String,
    pub id: NodeName,
    /// Listen address for clients.
    pub listen: SocketAddr,
    /// Listen address for peers.
    pub raft_listen: SocketAddr,
    /// The advertised `HOST:PORT` of the client port.
    pub advertise: String,
    /// The advertised `HOST:PORT` of the Raft port.
    pub raft_advertise: String,
    /// The other nodes of the node list, sorted by name. Empty without a list.
    pub peers: Vec<PeerConfig>,
    /// The addresses in `--join`, and the other members as this node last knew them.
    #[serde(skip)]
    pub hints: Vec<Contact>,
    #[serde(skip)]
    pub entry: Entry,
    pub data_dir: PathBuf,
    /// The process that started this node deletes its data directory when it stops.
    #[serde(skip)]
    pub is_temporary: bool,
    /// The settings that a restart keeps, by their keys: see [`saved`].
    #[serde(skip)]
    pub restricting_settings: BTreeMap<String, String>,
    /// The default cover image. `None` selects the built-in photo.
    pub cover: Option<PathBuf>,
    /// Time without a quorum before the node enters solo mode. `None` disables solo mode.
    pub solo_after: Option<Duration>,
    /// Restart the node after a crash.
    pub supervise: bool,
    /// Without tokens, serve records and watermarks to every address.
    pub open: bool,
    /// The URL under which a reverse proxy serves this node.
    pub public_url: Option<String>,
    /// The file with client tokens and roles. If `None`, a client's address decides its rights.
    pub tokens: Option<PathBuf>,
    /// How nodes authenticate each other, and whether core dumps are allowed.
    pub security: SecurityConfig,
    /// Threads for the codec; at least 1.
    pub codec_threads: usize,
    /// Memory that the node may use, in MiB.
    pub memory_mib: u64,
    /// Cover cache size, included in `memory_mib`.
    pub cover_cache_mib: u64,
    /// How long a request may wait for memory and a codec thread.
    pub queue_timeout: Duration,
    /// Maximum number of client connections.
    pub connections_max: usize,
    /// Maximum number of client connections from one address.
    pub connections_per_client_max: usize,
    pub log_format: LogFormat,
    /// A log level, or per-module levels.
    pub log_filter: String,
    pub timings: Timings,
    pub snapshots: SnapshotConfig,
}

impl ServeConfig {
    /// Returns the memory budget that all requests share, in bytes.
    pub fn request_bytes(&self) -> u64 {
        (self.memory_mib - limits::MEMORY_RESERVED_MIB - self.cover_cache_mib) << 20
    }

    /// Returns true if this node talks to other nodes.
    pub fn has_raft_port(&self) -> bool {
        !matches!(self.entry, Entry::Alone | Entry::Isolated)
    }

    /// Returns the addresses at which this node expects other nodes before its ledger names any.
    pub fn contacts(&self) -> impl Iterator<Item = Contact> {
        self.hints.iter().cloned().chain(self.peers.iter().map(Contact::from)).unique()
    }

    /// Returns the name, client address and Raft address of every configured node, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = (&NodeName, &String, &String)> {
        let peers = self.peers.iter().map(|peer| (&peer.name, &peer.http_addr, &peer.raft_addr));
        peers.chain([(&self.id, &self.advertise, &self.raft_advertise)]).sorted()
    }

    /// Returns the settings that must be equal on all nodes of a cluster, so that `doctor` can
    /// compare them.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let mut settings = BTreeMap::from([
            (raw::key::CLUSTER.to_owned(), self.cluster_name.clone()),
            (raw::key::SOLO_AFTER.to_owned(), merge::format_solo_after(self.solo_after)),
            ("peer_auth".to_owned(), self.security.peer_auth().to_owned()),
        ]);
        let groups = [
            ("timings", serde_json::to_value(self.timings)),
            ("snapshots", serde_json::to_value(self.snapshots)),
        ];
        for (group, value) in groups {
            let value = value.expect("timings and snapshots are plain values");
            for (key, value) in value.as_object().into_iter().flatten() {
                settings.insert(format!("{group}.{key}"), value.to_string().replace('"', ""));
            }
        }
        settings
    }
}

/// A configured peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PeerConfig {
    pub name: NodeName,
    /// `HOST:PORT` of the peer's client port.
    pub http_addr: String,
    /// `HOST:PORT` of the peer's Raft port.
    pub raft_addr: String,
}

impl PeerConfig {
    /// Returns true if the Raft address is the one that follows from the client address.
    pub fn has_default_raft_addr(&self) -> bool {
        nodes::is_default_raft_addr(&self.http_addr, &self.raft_addr)
    }
}

/// The addresses at which another node may run, each as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Contact {
    /// `None` for an address in `--join`, which may be that of any member.
    pub name: Option<NodeName>,
    pub http_addr: String,
    pub raft_addr: String,
}

impl From<&PeerConfig> for Contact {
    fn from(peer: &PeerConfig) -> Self {
        let PeerConfig { name, http_addr, raft_addr } = peer.clone();
        Self { name: Some(name), http_addr, raft_addr }
    }
}

/// Settings for snapshots and log compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SnapshotConfig {
    /// Number of log entries between snapshots.
    pub every_entries: u64,
    /// Log entries to retain after a snapshot, so that lagging followers can catch up from the log.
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
