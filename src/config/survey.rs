//! Collects everything on this machine on which a start depends, so that `start` can decide without
//! I/O.

use std::collections::BTreeMap;
use std::path::Path;

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::step::{NodeRef, Runner};

use crate::ledger::KnownLedger;
use crate::ledger::current::Current;
use crate::nodes::{Machine, PeerConfig};
use crate::package::{Package, is_in_our_container};
use crate::settings::NodeSettings;
use crate::stored::{NodeData, Stored, default_nodes, inspect, members_at, with_id};
use crate::user_dirs::UserDirs;

/// Returns how the node of this machine runs, as far as a command can tell. Blocks on the disk.
pub fn runner_of_this_machine() -> Runner {
    if is_in_our_container() {
        return Runner::Container;
    }
    let Some(package) = Package::find() else { return Runner::Terminal };
    let dirs = UserDirs::of_this_process();
    let is_forming = |stored: &Stored| matches!(stored.data, NodeData::Unformed(_));
    let has_own_node = match Current::load(&dirs, Some(&package)) {
        Current::One(ledger) => !package.has(&ledger),
        // Some people install the package only for its binary.
        _ => !package.is_in_use() && default_nodes(&dirs).iter().any(is_forming),
    };
    if has_own_node { Runner::Terminal } else { Runner::Systemd }
}

/// What this machine has, as far as a start with certain settings may need it.
pub(super) struct Survey {
    pub dirs: UserDirs,
    pub current: Current,
    /// The members in the default data directories.
    pub defaults: Vec<Stored>,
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
        let package = package_file.and_then(Package::read);
        let current = Current::load(dirs, package.as_ref());
        let given = flags.data_dir.as_deref().map(members_at).unwrap_or_default();
        let own_name = flags.name_or(None);
        let candidates = match &flags.data_dir {
            Some(setting) => {
                let names = given.iter().filter_map(Stored::name).chain([&own_name]);
                names.map(|name| with_id(setting, name)).unique().collect_vec()
            }
            None => {
                let nodes = current.ledgers().iter().flat_map(|ledger| &ledger.nodes);
                let defaults = [dirs.first_node_dir(), dirs.further_node_dir(&own_name)];
                nodes.map(|node| node.dir.clone()).chain(defaults).unique().collect()
            }
        };
        let machine = |node: PeerConfig| (node.name, Machine::at(&node.raft_addr));
        Self {
            dirs: dirs.clone(),
            defaults: default_nodes(dirs).into_iter().filter(Stored::has_member).collect(),
            candidates: candidates.iter().map(|dir| inspect(dir)).collect(),
            machines: flags.listed().into_iter().map(machine).collect(),
            current,
            package,
            given,
        }
    }

    /// Returns what `dir` holds. It must be a directory that the settings can mean.
    pub fn at(&self, dir: &Path) -> &Stored {
        let found = self.candidates.iter().find(|stored| stored.dir == dir);
        found.expect("the survey has each directory that its settings can mean")
    }

    /// Returns the ledger that the user's file places in the directory of `stored`.
    pub fn ledger_of(&self, stored: &Stored) -> Option<&KnownLedger> {
        self.current.ledgers().iter().find(|ledger| ledger.node_in(&stored.real_dir).is_some())
    }

    /// Returns the node in `stored` for a message. Commands find the current ledger by themselves.
    pub fn node_ref(&self, stored: &Stored) -> NodeRef {
        let is_current =
            matches!(self.current, Current::One(_)) && self.ledger_of(stored).is_some();
        if is_current { NodeRef { dir: None, ..stored.node_ref() } } else { stored.node_ref() }
    }

    /// Returns the other nodes that the list places on the machine of `id`.
    pub fn neighbours(&self, id: &NodeName) -> Vec<&NodeName> {
        let own = self.machines.get(id).unwrap_or(&Machine::This);
        let nodes = self.machines.iter().filter(|(name, machine)| *name != id && *machine == own);
        nodes.map(|(name, _)| name).collect()
    }
}
