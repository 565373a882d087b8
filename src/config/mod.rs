//! The configuration of a node. Flags override environment variables, which override
//! `cluster.yaml`, which overrides the defaults. All of them are merged once, into checked values.
//!
//! Begin with [`ServeConfig`], then [`resolve::resolve`]. `raw` reads the settings of one source as
//! text, `merge` takes each setting from the first source that has it, `nodes` works out addresses,
//! and `timings` and `security` handle their settings.

mod merge;
pub mod nodes;
pub mod raw;
pub mod resolve;
pub mod security;
mod source;
mod timings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use serde::Serialize;

pub use security::Security;
pub use timings::{Preset, Timings};

use crate::ident::NodeName;
use crate::limits;
use crate::observe::log::LogFormat;

/// Everything `serve` needs, resolved and checked.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ServeConfig {
    pub cluster_name: String,
    pub id: NodeName,
    /// Where clients connect.
    pub listen: SocketAddr,
    /// Where peers connect.
    pub raft_listen: SocketAddr,
    /// `HOST:PORT` under which clients and other nodes reach this node's client port.
    pub advertise: String,
    /// `HOST:PORT` under which other nodes reach this node's Raft port.
    pub raft_advertise: String,
    /// The other configured nodes, sorted by name. Empty for a cluster of one node.
    pub peers: Vec<PeerConfig>,
    pub data_dir: PathBuf,
    /// The picture in which to hide data if a request brings none. `None` means the built-in
    /// photograph.
    pub cover: Option<PathBuf>,
    /// After this time without a quorum, the node serves alone. `None` means never.
    pub solo_after: Option<Duration>,
    /// Restart the node after a crash.
    pub supervise: bool,
    /// Accept admin requests (`/admin/...`) from other machines too.
    pub remote_admin: bool,
    /// The URL under which a reverse proxy serves this node.
    pub public_url: Option<String>,
    /// The file with the clients' tokens and roles. With `None`, everybody may do everything except
    /// admin requests.
    pub tokens: Option<PathBuf>,
    /// How nodes authenticate each other, and whether core dumps are allowed.
    pub security: Security,
    /// Threads for the codec; at least 1.
    pub codec_threads: usize,
    /// Memory that the node may use, in MiB.
    pub memory_mib: u64,
    /// The part of `memory_mib` that caches covers.
    pub cover_cache_mib: u64,
    /// How long a request may wait for memory and a codec thread.
    pub patience: Duration,
    /// Maximum number of client connections.
    pub connections_max: usize,
    /// Maximum number of client connections from one address.
    pub connections_per_client_max: usize,
    pub log_format: LogFormat,
    /// A log level, or levels for single modules.
    pub log_filter: String,
    pub timings: Timings,
    pub snapshots: Snapshots,
}

impl ServeConfig {
    /// Returns how many bytes of memory all requests together may use.
    pub fn request_bytes(&self) -> u64 {
        (self.memory_mib - limits::MEMORY_OWN_MIB - self.cover_cache_mib) << 20
    }

    /// Returns the name, client address and Raft address of every configured node, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = (&NodeName, &String, &String)> {
        let peers = self.peers.iter().map(|peer| (&peer.name, &peer.http_addr, &peer.raft_addr));
        peers.chain([(&self.id, &self.advertise, &self.raft_advertise)]).sorted()
    }

    /// Returns the settings that must be equal on all nodes of a cluster, so that `doctor` can
    /// compare them. `nodes` lists every configured node with both addresses, as
    /// `NAME=CLIENT/RAFT`.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let nodes = self.nodes().map(|(name, client, raft)| format!("{name}={client}/{raft}"));
        let mut settings = BTreeMap::from([
            (raw::key::CLUSTER.to_owned(), self.cluster_name.clone()),
            (raw::key::SOLO_AFTER.to_owned(), merge::show_patience(self.solo_after)),
            ("nodes".to_owned(), nodes.sorted().join(",")),
            ("peer_trust".to_owned(), self.security.peer_trust().to_owned()),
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

/// Another node, as configured.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PeerConfig {
    pub name: NodeName,
    /// `HOST:PORT` of its client port.
    pub http_addr: String,
    /// `HOST:PORT` of its Raft port.
    pub raft_addr: String,
}

/// When the log is compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Snapshots {
    /// A new snapshot is made after this many log entries.
    pub every_entries: u64,
    /// Log entries kept after a snapshot, so that followers that are slightly behind need no
    /// snapshot.
    pub keep_entries: u64,
}

impl Default for Snapshots {
    fn default() -> Self {
        Self {
            // A record has about 500 bytes, so the log stays below 20 MB.
            every_entries: 10_000,
            // A follower that was away for a minute under full load can still catch up from the
            // log.
            keep_entries: 20_000,
        }
    }
}
