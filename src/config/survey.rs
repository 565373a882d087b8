//! Collects everything on this machine on which a start depends, so that `start` can decide without
//! I/O.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::advice::{PACKAGE_HOME, Runner};
use stegcluster_api::ident::NodeName;
use stegcluster_platform::local_node::LocalNode;

use crate::nodes::{Machine, PeerConfig};
use crate::package::{Package, is_in_our_container};
use crate::settings::NodeSettings;
use crate::stored::{NodeData, Stored, inspect, members_at, nodes_in, with_id};
use crate::user_dirs::{FIRST_NODE_DIR, FURTHER_NODE_PREFIX, UserDirs};

/// The nodes of the current user.
pub struct UserNodes {
    /// Where this user's files are.
    pub dirs: UserDirs,
    /// The default data directories. The first one need not exist.
    pub defaults: Vec<Stored>,
    /// The nodes that this machine remembers, the newest first, each with its data directory.
    pub(super) remembered: Vec<(LocalNode, Stored)>,
}

impl UserNodes {
    /// Inspects the data directories of the user with these `dirs`. Blocks on the disk.
    pub fn find(dirs: UserDirs) -> Self {
        let mut defaults = Vec::new();
        if let Some(parent) = &dirs.nodes {
            defaults.push(inspect(&parent.join(FIRST_NODE_DIR)));
            defaults.extend(nodes_in(parent, FURTHER_NODE_PREFIX));
        }
        let with_data = |(_, node): (PathBuf, LocalNode)| {
            let stored = inspect(&node.data_dir);
            (node, stored)
        };
        let remembered = dirs.remembered().into_iter().map(with_data).collect();
        Self { dirs, defaults, remembered }
    }

    /// Returns the default data directories that have a member.
    pub fn members(&self) -> Vec<&Stored> {
        self.defaults.iter().filter(|stored| stored.has_member()).collect()
    }
}

/// Returns how the node of this machine runs, as far as a command can tell. Blocks on the disk.
pub fn runner_of_this_machine() -> Runner {
    if is_in_our_container() {
        return Runner::Container;
    }
    let Some(package) = Package::find() else { return Runner::Terminal };
    // Some people install the package only for its binary.
    let user = UserNodes::find(UserDirs::of_this_process());
    let with_data = user.defaults.iter().filter(|stored| stored.data != NodeData::Empty);
    // A member that has lost its data counts too.
    let remembered = user.remembered.iter();
    let remembered = remembered
        .filter(|(node, stored)| stored.data != NodeData::Empty || node.has_network_peers());
    let mut own = with_data.chain(remembered.map(|(_, stored)| stored));
    let has_own_node = own.any(|stored| !stored.dir.starts_with(PACKAGE_HOME));
    if has_own_node && !package.has_list { Runner::Terminal } else { Runner::Systemd }
}

/// What this machine has, as far as a start with certain settings may need it.
pub(super) struct Survey {
    pub user: UserNodes,
    /// `None` if the package is not installed, or if this start is that of its service.
    pub package: Option<Package>,
    /// The members in the directories that the setting `data_dir` can mean, whatever its `{id}` is.
    pub given: Vec<Stored>,
    /// Each directory in which the node may end up.
    candidates: Vec<Stored>,
    /// The machine of each node in the node list.
    machines: BTreeMap<NodeName, Machine>,
}

impl Survey {
    /// Inspects the directories that `flags` can mean, and the own addresses. Blocks on the disk.
    pub fn take(flags: &NodeSettings, dirs: &UserDirs, package_file: Option<&Path>) -> Self {
        let given = flags.data_dir.as_deref().map(members_at).unwrap_or_default();
        let own_name = flags.name_or(None);
        let candidates = match &flags.data_dir {
            Some(setting) => {
                let names = given.iter().filter_map(Stored::name).chain([&own_name]);
                names.map(|name| with_id(setting, name)).unique().collect()
            }
            None => vec![dirs.first_node_dir(), dirs.further_node_dir(&own_name)],
        };
        let machine = |node: PeerConfig| (node.name, Machine::at(&node.raft_addr));
        Self {
            user: UserNodes::find(dirs.clone()),
            package: package_file.and_then(Package::read),
            candidates: candidates.iter().map(|dir| inspect(dir)).collect(),
            machines: flags.listed().into_iter().map(machine).collect(),
            given,
        }
    }

    /// Returns what `dir` holds. It must be a directory that the settings can mean.
    pub fn at(&self, dir: &Path) -> &Stored {
        let found = self.candidates.iter().find(|stored| stored.dir == dir);
        found.expect("the survey has each directory that its settings can mean")
    }

    /// Returns the other nodes that the list places on the machine of `id`.
    pub fn neighbours(&self, id: &NodeName) -> Vec<&NodeName> {
        let own = self.machines.get(id).unwrap_or(&Machine::This);
        let nodes = self.machines.iter().filter(|(name, machine)| *name != id && *machine == own);
        nodes.map(|(name, _)| name).collect()
    }
}
