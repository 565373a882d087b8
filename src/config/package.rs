//! Finds out how this machine runs its node, and what the Debian package has here.
//!
//! No command starts the package's node, or takes a setting for another node from its file.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::local_node::LocalNode;
use stegcluster_platform::step::{NodeRef, PACKAGE_CONFIG, PACKAGE_HOME, Runner};
use stegcluster_platform::text_file;

use crate::layer::Layer;
use crate::ledger::known::{KnownLedger, LedgerNode};
use crate::nodes::{Machine, NodeList};
use crate::stored::{Stored, members_at, with_id};
use crate::user_dirs::{UserDirs, entries};
use crate::yaml::FILE_BYTES_MAX;

/// `systemctl enable` puts a link to each unit here.
const ENABLED_UNITS_DIR: &str = "/etc/systemd/system/multi-user.target.wants";
/// Where our container image has the binary.
const BINARY_IN_IMAGE: &str = "/stegcluster";

/// What the package's configuration says about this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    /// The nodes that the service has on this machine, as far as this user can see them.
    pub nodes: Vec<NodeRef>,
    /// True if the file has a node list, which the commands then use.
    pub has_list: bool,
    /// The service's ledger. If no node is known, its only directory is the package's home.
    pub ledger: KnownLedger,
    /// True if the service has data, or may have some that this user cannot see.
    pub may_have_data: bool,
}

impl Package {
    /// Returns `None` if the package is not installed. Blocks on the disk.
    pub fn find() -> Option<Self> {
        Self::read(Path::new(PACKAGE_CONFIG))
    }

    pub(super) fn read(file: &Path) -> Option<Self> {
        if !file.exists() {
            return None;
        }
        // The service itself reports what is wrong with its file.
        let layer = Layer::from_file(file).unwrap_or_default();
        let listed = layer.text("nodes").and_then(|list| list.parse::<NodeList>().ok());
        let listed = listed.unwrap_or_default().peers();
        let data_dir = data_dir_variable(file.parent()?)
            .or_else(|| layer.text("data_dir").map(PathBuf::from))
            .unwrap_or_else(home_data_dir);

        // Only root and the service's user can read the data directories.
        let members = members_at(&data_dir);
        let mut names = members.iter().filter_map(|member| member.name().cloned()).collect_vec();
        if names.is_empty() {
            names = enabled_units();
        }
        if names.is_empty() {
            let own = listed.iter().filter(|node| Machine::at(&node.raft_addr) == Machine::This);
            names = own.map(|node| node.name.clone()).collect();
        }
        let node = |name: &NodeName| NodeRef::new(name, &with_id(&data_dir, name));
        let nodes = names.iter().map(node).collect_vec();
        let dirs =
            nodes.iter().flat_map(|node| node.dir.clone()).pad_using(1, |_| PACKAGE_HOME.into());
        let cluster = members.iter().find_map(Stored::cluster);
        let ledger_nodes = dirs.map(|dir| LedgerNode::in_dir(&dir)).collect();
        Some(Self {
            ledger: KnownLedger { cluster, has_copies: None, nodes: ledger_nodes },
            nodes,
            has_list: !listed.is_empty(),
            may_have_data: !members.is_empty() || may_hide_dirs(Path::new(PACKAGE_HOME)),
        })
    }

    /// Returns false if the package may be installed only for its binary.
    pub fn is_in_use(&self) -> bool {
        self.has_list || self.may_have_data || !self.nodes.is_empty()
    }

    /// Returns true if `ledger` is in a data directory of the service.
    pub fn has(&self, ledger: &KnownLedger) -> bool {
        let mut dirs = ledger.nodes.iter().flat_map(|node| [&node.dir, &node.real_dir]);
        dirs.any(|dir| dir.starts_with(PACKAGE_HOME)) || self.ledger.shares_dir_with(ledger)
    }

    /// Returns true if `process` is one of the service.
    pub(super) fn runs(&self, process: &LocalNode) -> bool {
        process.runner == Runner::Systemd || process.data_dir.starts_with(PACKAGE_HOME)
    }

    /// Returns [`Self::nodes`], or else one node whose name the user must fill in.
    pub fn nodes_or_unknown(&self) -> Vec<NodeRef> {
        if self.nodes.is_empty() { vec![NodeRef::default()] } else { self.nodes.clone() }
    }
}

/// Returns true if this user cannot list `dir`, and it may have subdirectories. A directory without
/// any has two links, on the file systems that count them.
fn may_hide_dirs(dir: &Path) -> bool {
    dir.read_dir().is_err() && dir.metadata().is_ok_and(|metadata| metadata.nlink() != 2)
}

/// Returns the data directory that a file `NAME.env` in `dir` gives to its service.
fn data_dir_variable(dir: &Path) -> Option<PathBuf> {
    let files = entries(dir).filter(|file| file.extension().is_some_and(|it| it == "env"));
    files.filter_map(|file| text_file::read_path(&file, FILE_BYTES_MAX).ok()).find_map(|text| {
        text.lines().find_map(|line| line.strip_prefix("STEGCLUSTER_DATA_DIR=")).map(PathBuf::from)
    })
}

/// Returns the data directory of a service whose file names none.
fn home_data_dir() -> PathBuf {
    let home = |name: &str| (name == "HOME").then(|| PACKAGE_HOME.into());
    UserDirs::from_variables(home).first_node_dir()
}

/// Returns the names of the nodes that start when the machine boots.
fn enabled_units() -> Vec<NodeName> {
    let name = |unit: PathBuf| {
        let unit = unit.file_name()?.to_str()?;
        unit.strip_prefix("stegcluster@")?.strip_suffix(".service")?.parse().ok()
    };
    entries(Path::new(ENABLED_UNITS_DIR)).filter_map(name).collect()
}

/// Returns how a node runs whose settings are in `config_file`. Blocks on the disk.
pub(super) fn runner_of_node(config_file: Option<&Path>) -> Runner {
    let package_file = Path::new(PACKAGE_CONFIG).canonicalize().ok();
    if is_in_our_container() {
        Runner::Container
    } else if package_file.is_some()
        && config_file.and_then(|it| it.canonicalize().ok()) == package_file
    {
        Runner::Systemd
    } else {
        Runner::Terminal
    }
}

/// Returns true in a container that runs nothing but stegcluster. A container in which somebody
/// works in a shell counts as a terminal.
pub(super) fn is_in_our_container() -> bool {
    let own_name = env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let command_line = fs::read_to_string("/proc/1/cmdline").unwrap_or_default();
    let process_1 = Path::new(command_line.split('\0').next().unwrap_or_default());
    env::current_exe().is_ok_and(|path| path == Path::new(BINARY_IN_IMAGE))
        || (process_1.file_name().is_some() && process_1.file_name() == own_name.file_name())
}
