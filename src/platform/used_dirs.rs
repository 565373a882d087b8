//! Remembers the data directories that this user's nodes have used. Begin with [`warning`].
//!
//! The default data directory is relative. The same command in another working directory would
//! create a second ledger, and nothing in that new directory could show the mistake.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use serde::{Deserialize, Serialize};

use crate::config::ServeConfig;
use crate::datadir::{DataDir, SETTINGS_FILE};

/// The list of a node name keeps this many directories.
const DIRS_MAX: usize = 32;

/// A data directory, and the settings that identify the node that used it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct UsedDir {
    /// An absolute path.
    path: PathBuf,
    client_port: u16,
    peers: Vec<String>,
}

impl UsedDir {
    fn new(config: &ServeConfig, dir: &Path) -> Self {
        Self {
            path: std::path::absolute(dir).unwrap_or_default(),
            client_port: config.listen.port(),
            peers: config.peers.iter().map(|peer| peer.name.to_string()).collect(),
        }
    }
}

/// Returns the state directory, as defined by the XDG Base Directory Specification.
pub(crate) fn state_dir() -> Option<PathBuf> {
    let path = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = path("XDG_STATE_HOME").or_else(|| Some(path("HOME")?.join(".local/state")))?;
    Some(base.join("stegcluster"))
}

fn list_file(config: &ServeConfig) -> Option<PathBuf> {
    Some(lists_dir()?.join(format!("{}.json", config.id)))
}

fn lists_dir() -> Option<PathBuf> {
    Some(state_dir()?.join("data-dirs"))
}

fn read_list(file: &Path) -> Vec<UsedDir> {
    serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
}

/// Returns a directory in which this user has run a member without a node list, under any name.
fn member_dir() -> Option<PathBuf> {
    let lists = fs::read_dir(lists_dir()?).ok()?.flatten();
    let dirs = lists.flat_map(|list| read_list(&list.path())).map(|dir| dir.path);
    dirs.filter(|dir| dir.join(SETTINGS_FILE).exists()).min()
}

/// Returns the directories of this node name that hold a ledger, the oldest first.
fn load(config: &ServeConfig) -> Vec<UsedDir> {
    let mut dirs = list_file(config).map(|file| read_list(&file)).unwrap_or_default();
    dirs.retain(|dir| has_ledger(config, &dir.path));
    dirs
}

fn has_ledger(config: &ServeConfig, dir: &Path) -> bool {
    let identity = DataDir::peek(dir).ok().flatten();
    identity.is_some_and(|identity| identity.node == config.id && identity.cluster_uuid.is_some())
}

/// Remembers that the node uses `dir`. Blocks on the disk.
///
/// # Errors
/// The user has no state directory, or cannot write to it.
pub(crate) fn remember(config: &ServeConfig, dir: &Path) -> io::Result<()> {
    let file = list_file(config).ok_or(io::ErrorKind::NotFound)?;
    let own = UsedDir::new(config, dir);
    let mut dirs = load(config);
    match dirs.iter_mut().find(|dir| dir.path == own.path) {
        Some(known) => *known = own,
        None => dirs.push(own),
    }
    fs::create_dir_all(file.parent().unwrap_or(&file))?;
    fs::write(file, serde_json::to_vec(&dirs[dirs.len().saturating_sub(DIRS_MAX)..])?)
}

/// Returns a warning if the node has an older ledger elsewhere, and was probably started in the
/// wrong working directory. Blocks on the disk.
pub fn warning(config: &ServeConfig) -> Option<String> {
    let own = UsedDir::new(config, &config.data_dir);
    let relative = config.data_dir.strip_prefix(".").unwrap_or(&config.data_dir);
    let is_default = relative == Path::new("data").join(config.id.as_str());
    // The same short command starts a member in its own working directory, and a new cluster
    // elsewhere.
    if is_default
        && !config.has_raft_port()
        && let Some(member) = member_dir()
    {
        return Some(format!(
            "this node is a cluster of its own, but this machine has a member of another one. To run \
             that member, start with --data-dir {} and without --id. To keep this node, start it with \
             --data-dir {}",
            member.display(),
            own.path.display()
        ));
    }
    let cluster = |dir: &Path| DataDir::peek(dir).ok().flatten()?.cluster_uuid;
    let is_meant = |old: &UsedDir| {
        // A user who names another directory wants that one.
        (is_default || old.path.ends_with(relative))
            && (old.client_port, &old.peers) == (own.client_port, &own.peers)
            && cluster(&old.path) != cluster(&own.path)
    };
    let old = load(config).into_iter().take_while(|dir| dir.path != own.path).find(is_meant)?;
    Some(format!(
        "this node uses {new}, but its earlier ledger is in {old}. To use that ledger, restart the \
         node with --data-dir {old}. To keep the new one, restart it with --data-dir {new}",
        new = own.path.display(),
        old = old.path.display()
    ))
}
