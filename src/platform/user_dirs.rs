//! The directories of the current user, by the XDG Base Directory Specification. Begin with
//! [`UserDirs`].
//!
//! A node without a node list keeps its data in one place, whatever the working directory is. Up to
//! version 0.3.0 it used `./data/ID`, so this module also finds the ledgers that are still there.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use itertools::Itertools as _;
use serde::Deserialize;
use serde_json::Value;
use stegcluster_api::ident::NodeName;

use crate::datadir::{
    DURABLE_SEQ_FILE, DataDir, Identity, LIST_PARENT, PROMISES_FILE, SETTINGS_FILE, USER_NODE_DIR,
    load_json,
};

/// Version 0.3.0 listed the data directories that it used in this part of the state directory.
const OLD_LISTS_DIR: &str = "data-dirs";

/// Where this user's files are. A path is `None` if the environment has no home directory.
#[derive(Debug, Clone, Default)]
pub struct UserDirs {
    /// The data directory of the user's node.
    pub node: Option<PathBuf>,
    /// The directory in which nodes remember their peers: see `local_node`.
    pub state: Option<PathBuf>,
    /// The working directory.
    pub working: Option<PathBuf>,
}

impl UserDirs {
    /// Returns the directories that follow from the environment of this process.
    pub fn of_this_process() -> Self {
        Self::from_variables(|name| env::var_os(name).map(PathBuf::from))
    }

    /// Returns the directories that follow from the environment variables that `variable` gives.
    pub fn from_variables(variable: impl Fn(&str) -> Option<PathBuf>) -> Self {
        let absolute = |name| variable(name).filter(|path| path.is_absolute());
        let base = |name, in_home| absolute(name).or_else(|| Some(absolute("HOME")?.join(in_home)));
        Self {
            node: base("XDG_DATA_HOME", ".local/share").map(|it| it.join(USER_NODE_DIR)),
            state: base("XDG_STATE_HOME", ".local/state").map(|it| it.join("stegcluster")),
            working: env::current_dir().ok(),
        }
    }

    /// Returns the ledgers in `./data`. `id` is the name of the node that asks. Blocks on the disk.
    pub fn ledgers_here(&self, id: &str) -> Vec<FoundLedger> {
        self.working.iter().flat_map(|dir| ledgers_in(&dir.join(LIST_PARENT), id)).collect()
    }

    /// Returns the ledgers that version 0.3.0 kept without a node list, in `./data` of any working
    /// directory. Blocks on the disk.
    pub fn earlier_ledgers(&self) -> Vec<FoundLedger> {
        #[derive(Deserialize)]
        struct UsedDir {
            path: PathBuf,
            peers: Vec<String>,
        }
        let lists = self.state.iter().flat_map(|dir| entries(&dir.join(OLD_LISTS_DIR)));
        let read = |list| serde_json::from_slice::<Vec<UsedDir>>(&fs::read(list).ok()?).ok();
        let used = lists.filter_map(read).flatten().filter(|dir| dir.peers.is_empty());
        let is_default = |path: &PathBuf| path.parent().is_some_and(|it| it.ends_with(LIST_PARENT));
        used.map(|dir| dir.path).filter(is_default).filter_map(FoundLedger::at).collect()
    }
}

/// A data directory that has a ledger, and is named after its node. A copy has another name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundLedger {
    /// The canonical path.
    pub dir: PathBuf,
    /// `None` if the identity is corrupt, or this user may not read it.
    pub identity: Option<Identity>,
}

impl FoundLedger {
    fn at(dir: PathBuf) -> Option<Self> {
        let name: NodeName = dir.file_name()?.to_str()?.parse().ok()?;
        let identity = DataDir::peek(&dir).ok().flatten();
        let has_ledger = match &identity {
            Some(identity) => identity.node == name && identity.cluster_uuid.is_some(),
            // The names of copies have a dot.
            None => dir.extension().is_none() && dir.join(DURABLE_SEQ_FILE).exists(),
        };
        has_ledger.then(|| Self { dir: dir.canonicalize().unwrap_or(dir), identity })
    }

    /// Returns true if the node was started with `--init` or `--join`. Blocks on the disk.
    pub fn has_saved_members(&self) -> bool {
        self.json(SETTINGS_FILE).get("members").is_some()
    }

    /// Returns true if the node needs no node list to start. Blocks on the disk.
    pub fn needs_no_list(&self) -> bool {
        let founders = &self.json(PROMISES_FILE)["chosen"]["founders"];
        self.has_saved_members() || founders.as_array().is_some_and(|it| it.len() == 1)
    }

    fn json(&self, file: &str) -> Value {
        load_json(&self.dir.join(file)).ok().flatten().unwrap_or_default()
    }
}

/// Returns the ledgers in the subdirectories of `parent`. The subdirectory `id` counts even if this
/// user may not look into it. Blocks on the disk.
pub fn ledgers_in(parent: &Path, id: &str) -> Vec<FoundLedger> {
    let mut ledgers: Vec<_> = entries(parent).filter_map(FoundLedger::at).collect();
    let own = parent.join(id);
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    if own.is_dir() && own.join(DURABLE_SEQ_FILE).try_exists().is_err_and(is_denied) {
        ledgers.push(FoundLedger { dir: own, identity: None });
    }
    ledgers
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).sorted()
}

/// Makes `node_dir` a symbolic link to `earlier`. The data does not move, so version 0.3.0 still finds
/// it. Blocks on the disk.
///
/// # Errors
/// `node_dir` exists, or cannot be created.
pub fn link(node_dir: &Path, earlier: &Path) -> io::Result<()> {
    fs::create_dir_all(node_dir.parent().unwrap_or(node_dir))?;
    std::os::unix::fs::symlink(earlier, node_dir)
}
