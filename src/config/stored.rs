//! Reads what a data directory holds, before its node has locked it. Begin with [`inspect`].

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId};
use stegcluster_platform::draft::real_path;
use stegcluster_platform::step::NodeRef;

use crate::datadir::{
    BOOTSTRAP_FILE, DURABLE_SEQ_FILE, DataDir, DataDirError, Identity, SECRET_FILE, load_json,
};
use crate::saved::{SavedMember, SavedSettings};
use crate::serve_config::{ServeConfig, Start};
use crate::user_dirs::{FIRST_NODE_DIR, FURTHER_NODE_PREFIX, UserDirs, entries};

/// The node with this id has begun its cluster.
const FIRST_FOUNDER: RaftId = RaftId(1);

/// What a data directory held when [`inspect`] read it.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The path that was read.
    pub dir: PathBuf,
    /// The same place, as an absolute path without symbolic links.
    pub real_dir: PathBuf,
    /// Whether a node has run there, and what became of it.
    pub data: NodeData,
    /// What that node has saved for its next start.
    pub settings: StoredSettings,
    /// The other nodes that it has known.
    pub history: PeerHistory,
    /// True if the directory has a `cluster.secret`, which an operator may have put there.
    pub has_secret: bool,
    /// The directory of which this one is a copy, if that still has the same member.
    pub original: Option<PathBuf>,
}

/// The state of a data directory. **A damaged directory never counts as an empty one.**
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeData {
    /// No node has run here. The directory may be missing, or have other files.
    Empty,
    /// The path is a symbolic link to this place, which is gone.
    BrokenLink(PathBuf),
    /// A node has run here, but has never belonged to a cluster.
    Unformed(Identity),
    /// The node belongs to a cluster.
    Member(Identity),
    /// A peer has proved that the data is from before it joined. The identity may be damaged too.
    Outdated(Option<Identity>),
    /// A node has run here, but it is unknown which one.
    Damaged(Damage),
}

/// What is wrong with an identity. The node explains that when it opens the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The file is missing, but there is a database.
    Lost,
    /// The file's checksum is wrong.
    Corrupt,
    /// The file has a newer format, or this user may not read it.
    Unreadable,
}

/// The state of `settings.json` and its copy.
#[derive(Debug, Clone)]
pub enum StoredSettings {
    /// These are the defaults if the node has saved nothing.
    Readable(Box<SavedSettings>),
    /// Both files are corrupt, for this reason.
    Corrupt(String),
    /// This user may not read the files, or the disk has failed.
    Unreadable,
}

/// The other nodes that a member has ever known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerHistory {
    /// It has never had a peer.
    Single,
    /// All its peers ran on its own machine, as in a trial.
    OneMachine,
    /// Some peers ran on other machines.
    SeveralMachines,
    /// It has peers, but has not saved their addresses.
    NotSaved,
    /// There is no member, or its files do not tell.
    Unknown,
}

/// The part of `bootstrap.json` that a start depends on. The crate `cluster` writes that file, and
/// tests that it has this shape.
#[derive(Deserialize)]
struct BootstrapFile {
    chosen: Option<Founding>,
}

#[derive(Deserialize)]
struct Founding {
    founders: Vec<IgnoredAny>,
}

/// Reads the data directory `dir`, and neither locks nor changes it. Blocks on the disk.
///
/// Another process may change the directory until the node has its lock, so the node then inspects
/// it again.
pub fn inspect(dir: &Path) -> Stored {
    let data = read_data(dir);
    let settings = match SavedSettings::load(dir) {
        Ok(settings) => StoredSettings::Readable(Box::new(settings)),
        Err(error @ DataDirError::Corrupt { .. }) => StoredSettings::Corrupt(error.to_string()),
        Err(_) => StoredSettings::Unreadable,
    };
    Stored {
        dir: dir.to_owned(),
        real_dir: real_path(dir),
        history: read_history(dir, &data, &settings),
        has_secret: dir.join(SECRET_FILE).exists(),
        original: find_original(dir, &data, &settings),
        data,
        settings,
    }
}

/// Returns the directory that the setting `data_dir` means for the node `id`.
pub(super) fn with_id(data_dir: &Path, id: &NodeName) -> PathBuf {
    data_dir.to_string_lossy().replace("{id}", id.as_str()).into()
}

/// Returns the members in the directories that the setting `data_dir` can mean. Blocks on the disk.
pub(super) fn members_at(data_dir: &Path) -> Vec<Stored> {
    let mut nodes = match data_dir.to_string_lossy().strip_suffix("/{id}") {
        Some(parent) => nodes_in(Path::new(parent), ""),
        None => vec![inspect(data_dir)],
    };
    nodes.retain(Stored::has_member);
    nodes
}

/// Inspects the default data directories. The first one need not exist. Blocks on the disk.
pub fn default_nodes(dirs: &UserDirs) -> Vec<Stored> {
    let Some(parent) = &dirs.nodes else { return Vec::new() };
    [vec![inspect(&parent.join(FIRST_NODE_DIR))], nodes_in(parent, FURTHER_NODE_PREFIX)].concat()
}

/// Inspects the subdirectories of `parent` whose name is `prefix` and the name of their node. That
/// leaves out copies.
fn nodes_in(parent: &Path, prefix: &str) -> Vec<Stored> {
    let node = |dir: PathBuf| {
        let name = dir.file_name()?.to_str()?.strip_prefix(prefix)?;
        let stored = inspect(&dir);
        let is_named_after_node = match stored.data.identity() {
            Some(identity) => identity.node.as_str() == name,
            // The names of the copies that `recover` and `start-over` make have a dot.
            None => dir.is_dir() && !name.contains('.'),
        };
        is_named_after_node.then_some(stored)
    };
    entries(parent).filter_map(node).collect()
}

fn read_data(dir: &Path) -> NodeData {
    if let (Ok(target), false) = (dir.read_link(), dir.exists()) {
        return NodeData::BrokenLink(target);
    }
    match DataDir::peek(dir) {
        identity if DataDir::is_outdated(dir) => NodeData::Outdated(identity.ok().flatten()),
        Ok(Some(identity)) if identity.cluster_uuid.is_some() => NodeData::Member(identity),
        Ok(Some(identity)) => NodeData::Unformed(identity),
        Ok(None) if dir.join(DURABLE_SEQ_FILE).exists() => NodeData::Damaged(Damage::Lost),
        Ok(None) => NodeData::Empty,
        Err(DataDirError::Corrupt { .. }) => NodeData::Damaged(Damage::Corrupt),
        Err(_) => NodeData::Damaged(Damage::Unreadable),
    }
}

fn read_history(dir: &Path, data: &NodeData, settings: &StoredSettings) -> PeerHistory {
    if let Some(saved) = settings.member() {
        let extent = saved.extent();
        return if saved.members.is_empty() && extent.names.len() == 1 {
            PeerHistory::Single
        } else if extent.spans_machines {
            PeerHistory::SeveralMachines
        } else {
            PeerHistory::OneMachine
        };
    }
    // If a member has saved nothing, only its founding tells.
    let member = data.identity().filter(|identity| identity.cluster_uuid.is_some());
    let has_founded_alone = match load_json::<BootstrapFile>(&dir.join(BOOTSTRAP_FILE)) {
        Ok(Some(file)) => file.chosen.is_some_and(|founding| founding.founders.len() == 1),
        // A node that joined later never had that file. A founder has lost it.
        Ok(None) if member.is_some_and(|member| member.raft_id != Some(FIRST_FOUNDER)) => false,
        Ok(None) | Err(_) => return PeerHistory::Unknown,
    };
    match (has_founded_alone, settings) {
        (true, StoredSettings::Readable(_)) => PeerHistory::Single,
        (false, _) if member.is_some() => PeerHistory::NotSaved,
        // Unreadable settings may list peers that were invited later.
        _ => PeerHistory::Unknown,
    }
}

fn find_original(dir: &Path, data: &NodeData, settings: &StoredSettings) -> Option<PathBuf> {
    let (own, original) = (data.identity()?, &settings.member()?.dir);
    if dir.canonicalize().ok() == original.canonicalize().ok() {
        return None;
    }
    // `recover` gives a copy another cluster.
    let other = DataDir::peek(original).ok()??;
    let is_same = (other.instance, other.cluster_uuid) == (own.instance, own.cluster_uuid);
    is_same.then(|| original.clone())
}

impl NodeData {
    /// Returns the identity, if there is a readable one.
    pub fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Unformed(identity) | Self::Member(identity) => Some(identity),
            Self::Outdated(identity) => identity.as_ref(),
            Self::Empty | Self::BrokenLink(_) | Self::Damaged(_) => None,
        }
    }
}

impl StoredSettings {
    /// Returns what the node has saved as a member, if that is readable.
    pub fn member(&self) -> Option<&SavedMember> {
        match self {
            Self::Readable(saved) => saved.member.as_ref(),
            Self::Corrupt(_) | Self::Unreadable => None,
        }
    }

    /// Returns true if the node has saved the address of another member.
    pub fn has_peers(&self) -> bool {
        self.member().is_some_and(|saved| !saved.members.is_empty())
    }
}

impl Stored {
    /// Returns true if the directory has a member of a cluster, or may have one.
    pub fn has_member(&self) -> bool {
        match self.data {
            NodeData::Member(_) | NodeData::Outdated(_) | NodeData::Damaged(_) => true,
            NodeData::Empty | NodeData::BrokenLink(_) | NodeData::Unformed(_) => false,
        }
    }

    /// Returns the name of the node that has run here, if any file tells it.
    pub fn name(&self) -> Option<&NodeName> {
        let saved = self.settings.member().map(|saved| &saved.id);
        self.data.identity().map(|identity| &identity.node).or(saved)
    }

    /// Returns this node for a message whose commands must name the directory.
    pub fn node_ref(&self) -> NodeRef {
        NodeRef { name: self.name().cloned(), dir: Some(self.dir.clone()) }
    }

    pub(super) fn cluster(&self) -> Option<ClusterUuid> {
        self.data.identity()?.cluster_uuid
    }

    /// Returns the saved settings whose restrictions bind a node that begins with `start`.
    pub(super) fn binding_settings(&self, start: &Start) -> Option<&SavedSettings> {
        // A node that begins or is invited inherits nothing from a cluster that never formed.
        let begins_anew = matches!(self.data, NodeData::Unformed(_))
            && matches!(start, Start::Init | Start::Invited(_));
        match &self.settings {
            StoredSettings::Readable(saved) if !begins_anew => Some(saved),
            _ => None,
        }
    }

    /// Checks that `config` has every restriction that this directory has saved, or allows less
    /// protection.
    pub fn check_restrictions(&self, config: &ServeConfig) -> Result<(), DataDirError> {
        match self.binding_settings(&config.start) {
            Some(saved) if !config.settings.allow_less_protection => saved.check(config),
            _ => Ok(()),
        }
    }
}
