//! What this machine knows of one ledger: its cluster's id, and its data directories here.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use stegcluster_api::cluster::split_addr;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_api::machine::is_loopback_host;
use stegcluster_platform::step::NodeRef;

use crate::stored::{Damage, NodeData, Stored, default_nodes, inspect, members_at};
use crate::user_dirs::UserDirs;

/// A ledger, and its nodes on this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownLedger {
    /// `None` if the cluster has not formed, or if its id cannot be read.
    pub cluster: Option<ClusterUuid>,
    /// Whether the ledger has the record of a marked copy. `None` until one of its nodes has said.
    pub has_copies: Option<bool>,
    /// Sorted by name.
    pub nodes: Vec<LedgerNode>,
}

/// A node on this machine. Its addresses are also in its data directory, but commands need them
/// after that is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerNode {
    /// `None` if no file tells it.
    pub name: Option<NodeName>,
    /// The absolute path of the data directory.
    pub dir: PathBuf,
    /// `HOST:PORT` of the client port in the member list.
    pub advertise: String,
    /// The client addresses of the other members.
    pub peers: Vec<String>,
    /// The certificate of the client port in DER form, if it serves HTTPS.
    pub certificate: Option<Vec<u8>>,
    /// The file that may have the CA of the members.
    pub ca: Option<PathBuf>,
    /// `dir` without symbolic links.
    #[serde(skip)]
    pub real_dir: PathBuf,
    /// What `dir` has now.
    #[serde(skip)]
    pub content: DirContent,
}

/// Whose data a directory has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DirContent {
    /// It has no member, or does not exist.
    #[default]
    Empty,
    /// It has a member of this cluster.
    Member(ClusterUuid),
    /// It has a member whose identity is lost or corrupt.
    Damaged,
    /// This user may not read it.
    Unreadable,
}

impl DirContent {
    /// Returns the cluster's id, if it can be read.
    pub fn cluster(self) -> Option<ClusterUuid> {
        match self {
            Self::Member(cluster) => Some(cluster),
            Self::Empty | Self::Damaged | Self::Unreadable => None,
        }
    }
}

impl From<&Stored> for LedgerNode {
    fn from(stored: &Stored) -> Self {
        let content = match stored.cluster() {
            Some(cluster) => DirContent::Member(cluster),
            None if stored.data == NodeData::Damaged(Damage::Unreadable) => DirContent::Unreadable,
            None if stored.has_member() => DirContent::Damaged,
            None => DirContent::Empty,
        };
        let saved = stored.settings.member();
        let peers = saved.iter().flat_map(|saved| &saved.members);
        Self {
            name: stored.name().cloned(),
            dir: std::path::absolute(&stored.dir).unwrap_or_else(|_| stored.dir.clone()),
            advertise: saved.map(|saved| saved.advertise.clone()).unwrap_or_default(),
            peers: peers.map(|peer| peer.http_addr.clone()).collect(),
            certificate: None,
            ca: None,
            real_dir: stored.real_dir.clone(),
            content,
        }
    }
}

impl LedgerNode {
    /// Returns the node that `dir` has, or may get. Blocks on the disk.
    pub fn in_dir(dir: &Path) -> Self {
        Self::from(&inspect(dir))
    }

    /// Fills in what the directory has now. Blocks on the disk.
    pub(super) fn inspect(&mut self) {
        let found = Self::in_dir(&self.dir);
        self.real_dir = found.real_dir;
        self.content = found.content;
    }

    /// Returns true if the node has a peer that is not on loopback.
    pub fn has_network_peers(&self) -> bool {
        !self.peers.iter().all(|peer| is_loopback_host(&split_addr(peer).0))
    }

    /// Returns this node for a message whose commands must name the directory.
    pub fn node_ref(&self) -> NodeRef {
        NodeRef { name: self.name.clone(), dir: Some(self.dir.clone()) }
    }
}

impl From<LedgerNode> for KnownLedger {
    fn from(node: LedgerNode) -> Self {
        Self { cluster: node.content.cluster(), has_copies: None, nodes: vec![node] }
    }
}

impl KnownLedger {
    /// Merges those of the `ledgers` that are different members of one cluster. A copy of a data
    /// directory stays a ledger of its own.
    pub fn merge(ledgers: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for ledger in ledgers {
            let is_other_member = |known: &&mut Self| {
                let mut names = known.nodes.iter().chain(&ledger.nodes).map(|node| &node.name);
                known.cluster.is_some() && known.cluster == ledger.cluster && names.all_unique()
            };
            match merged.iter_mut().find(is_other_member) {
                Some(known) => known.add(ledger.nodes),
                None => merged.push(ledger),
            }
        }
        merged
    }

    /// Adds `nodes`, in the place of those with the same name or directory.
    pub(super) fn add(&mut self, nodes: Vec<LedgerNode>) {
        for node in nodes {
            self.nodes.retain(|it| it.name != node.name && it.real_dir != node.real_dir);
            self.nodes.push(node);
        }
        self.nodes.sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// Adds the other members whose directories are beside the first one, as `serve` names them.
    /// Blocks on the disk.
    pub fn add_local_members(&mut self) {
        let Some(parent) = self.nodes.first().and_then(|node| node.dir.parent()) else { return };
        let defaults =
            default_nodes(&UserDirs { nodes: Some(parent.to_owned()), ..UserDirs::default() });
        let beside = members_at(&parent.join("{id}")).into_iter().chain(defaults);
        let beside = beside.map(|stored| LedgerNode::from(&stored).into());
        *self = Self::merge(std::iter::once(self.clone()).chain(beside)).swap_remove(0);
    }

    /// Returns the node whose directory is `real_dir`, which has no symbolic links.
    pub fn node_in(&self, real_dir: &Path) -> Option<&LedgerNode> {
        self.nodes.iter().find(|node| node.real_dir == real_dir)
    }

    /// Returns true if both ledgers have a node in the same directory.
    pub fn shares_dir_with(&self, other: &Self) -> bool {
        other.nodes.iter().any(|node| self.node_in(&node.real_dir).is_some())
    }

    /// Returns true if the cluster has several members.
    pub fn has_peers(&self) -> bool {
        self.nodes.iter().any(|node| !node.peers.is_empty())
    }

    /// Returns true if a member may be on another machine.
    pub fn has_network_peers(&self) -> bool {
        self.nodes.iter().any(LedgerNode::has_network_peers)
    }

    /// Returns true if none of the directories has a member any more.
    pub fn is_gone(&self) -> bool {
        self.nodes.iter().all(|node| node.content == DirContent::Empty)
    }

    /// Returns the value of `--data-dir` with which `serve --local` runs these nodes, if it can.
    pub(super) fn local_cluster_dir(&self) -> Option<&Path> {
        let parent = self.nodes.first()?.dir.parent()?;
        let is_in_place = |(node, number): (&LedgerNode, usize)| {
            node.dir == parent.join(format!("n{number}"))
                && node.peers.len() + 1 == self.nodes.len()
        };
        let is_local = self.has_peers() && !self.has_network_peers();
        (is_local && self.nodes.iter().zip(1..).all(is_in_place)).then_some(parent)
    }

    /// Returns the directory by which messages and `stegcluster use` name this ledger.
    pub fn dir(&self) -> &Path {
        let first = self.nodes.first().map_or(Path::new(""), |node| &node.dir);
        self.local_cluster_dir().unwrap_or(first)
    }
}
