//! The validated configuration of a node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_api::limits;
use stegcluster_platform::auth::{Invitation, TlsFiles};

use crate::datadir;
use crate::nodes::{Contact, PeerConfig};
use crate::settings::{Settings, SnapshotConfig};
use crate::timings::Timings;

/// What a start does. `start::decide` chooses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// The node is a member already. A node list or `--join` only adds addresses.
    Resume,
    /// The directory has no member, and no flag says how to make one. Such a start is refused, but
    /// `--print-config` still works.
    NoNode,
    /// It is a member that runs without its cluster, so that the user can look into its data. It
    /// opens no Raft port, and the machine does not remember this start.
    Isolated,
    /// It forms a cluster of one, which others may join.
    Init,
    /// It forms a cluster with all nodes of its list, or joins theirs with the secret.
    Form,
    /// It joins the cluster that issued this invitation, unless it has done that already.
    Invited(Invitation),
    /// It joins the cluster at the addresses in `--join`, whose secret it has.
    JoinWithSecret,
}

/// How long a node and its data last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// The node runs until it is stopped, and its data stays.
    Lasting,
    /// The process that started the node deletes its data directory when it stops.
    Temporary,
    /// The node runs only while commands need it, and its data stays: see [`crate::on_demand`].
    OnDemand,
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
    /// What this start does.
    pub start: Start,
    /// Where the node keeps its identity, its Raft log and its ledger.
    pub data_dir: PathBuf,
    /// How long this node and its data last.
    pub lifetime: Lifetime,
    /// The settings that a restart keeps, by their keys: see [`crate::saved`].
    pub restricting_settings: BTreeMap<String, String>,
    /// The files for HTTPS on the client port.
    pub tls: Option<TlsFiles>,
    /// The settings that the node uses as they are.
    pub settings: Settings,
    /// The intervals and timeouts of Raft and of the failure detector.
    pub timings: Timings,
    /// The memory beyond `memory_mib` that a request from this machine may take, in MiB. It is 0 if
    /// `memory_mib` was set.
    pub spare_mib: u64,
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
        self.start != Start::Isolated && self.lifetime != Lifetime::OnDemand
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
