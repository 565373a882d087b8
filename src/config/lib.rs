//! A node's settings and its directory. Precedence, from highest to lowest: flags, environment
//! variables, `cluster.yaml`, saved restrictions, defaults.
//!
//! [`settings`] declares each setting, and [`resolve::resolve`] makes a [`ServeConfig`] of them.
//! `layer` and `file` read the sources. `dir_choice` chooses the node's directory, and [`join`] its
//! addresses. [`saved`] is what a node keeps for its next start, and [`datadir`] has its other
//! files. Through [`local_node`], commands find the nodes of this machine.

#![warn(missing_docs)]
#![allow(rustdoc::bare_urls, reason = "some doc comments are also help texts")]

pub mod datadir;
mod defaults;
mod dir_choice;
mod error;
mod file;
pub mod join;
mod layer;
pub mod local_node;
pub mod nodes;
mod phase1;
pub mod resolve;
pub mod saved;
pub mod settings;
mod timings;
mod tls;
pub mod user_dirs;
mod values;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use stegcluster_platform::auth::TlsFiles;

pub use self::dir_choice::{SUDO_ADVICE, member_dirs, start_advice};
pub use self::error::{ConfigError, Source};
pub use self::join::Entry;
pub use self::layer::Layer;
pub use self::nodes::{Contact, PeerConfig};
pub use self::settings::{Settings, SnapshotConfig};
pub use self::timings::{TimingPreset, Timings};

/// The groups of flags in `serve --help`.
mod heading {
    pub const CLUSTER: &str = "Cluster options";
    pub const SECURITY: &str = "Security options";
    pub const PROCESS: &str = "Process options";
}

/// The validated configuration of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct ServeConfig {
    /// The name that all nodes of the cluster share.
    pub cluster_name: String,
    /// This node's name.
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
    pub hints: Vec<Contact>,
    /// How the node gets into its cluster.
    pub entry: Entry,
    /// Where the node keeps its identity, its Raft log and its ledger.
    pub data_dir: PathBuf,
    /// The process that started this node deletes its data directory when it stops.
    pub is_temporary: bool,
    /// The settings that a restart keeps, by their keys: see [`saved`].
    pub restricting_settings: BTreeMap<String, String>,
    /// The files for HTTPS on the client port.
    pub tls: Option<TlsFiles>,
    /// The settings that the node uses as they are.
    pub settings: Settings,
    /// The intervals and timeouts of Raft and of the failure detector.
    pub timings: Timings,
    /// When to take snapshots and to compact the log.
    pub snapshots: SnapshotConfig,
}

impl ServeConfig {
    /// Returns the memory budget that all requests share, in bytes.
    pub fn request_bytes(&self) -> u64 {
        (self.settings.memory_mib - limits::MEMORY_RESERVED_MIB - self.settings.cover_cache_mib)
            << 20
    }

    /// Returns the absolute path of the configured secret, or else of the generated one.
    pub fn secret_file(&self) -> PathBuf {
        let configured = self.settings.secret_file.clone();
        let file = configured.unwrap_or_else(|| self.data_dir.join(datadir::SECRET_FILE));
        std::path::absolute(&file).unwrap_or(file)
    }

    /// Returns true if this node talks to other nodes.
    pub fn has_raft_port(&self) -> bool {
        self.entry != Entry::Isolated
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
}
