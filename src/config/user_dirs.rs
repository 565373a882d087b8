//! The directories of the current user, by the XDG Base Directory Specification.
//!
//! The user's nodes keep their data in one place, whatever the working directory is.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::draft::real_path;

use crate::datadir::{START_OVER_INFIX, USER_NODES_PARENT};

/// The name of the data directory of a machine's first node.
pub const FIRST_NODE_DIR: &str = "node";
/// The data directory of any further node has this prefix before the node's name.
pub const FURTHER_NODE_PREFIX: &str = "node-";
/// The parent of the default data directories, as the settings show it without a home directory.
const UNKNOWN_PARENT: &str = "~/.local/share/stegcluster";
/// In the usual state directory, this file names the current ledger.
const LEDGER_FILE: &str = "current-ledger.json";
/// In the state directory, this has a symbolic link to each directory that `start-over` has set
/// aside.
const SET_ASIDE_DIR: &str = "set-aside";
/// Likewise, this has a link to each data directory that has become a backup.
const CONVERTED_DIR: &str = "converted";
/// In the state directory, this has the log files of the nodes.
const LOGS_DIR: &str = "logs";

/// Where this user's files are. A path is `None` if the environment has no home directory.
#[derive(Debug, Clone, Default)]
pub struct UserDirs {
    /// The home directory.
    pub home: Option<PathBuf>,
    /// The parent of the default data directories.
    pub nodes: Option<PathBuf>,
    /// The directory with the logs, and with links to old data.
    pub state: Option<PathBuf>,
    /// The directory for files that may be deleted at any time.
    pub cache: Option<PathBuf>,
    /// True under `sudo`, where these are the directories of root, and not of the person who typed.
    pub is_sudo: bool,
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
            home: absolute("HOME"),
            nodes: base("XDG_DATA_HOME", ".local/share").map(|it| it.join(USER_NODES_PARENT)),
            state: base("XDG_STATE_HOME", ".local/state").map(|it| it.join("stegcluster")),
            cache: base("XDG_CACHE_HOME", ".cache").map(|it| it.join("stegcluster")),
            is_sudo: variable("SUDO_USER").is_some(),
        }
    }

    /// Returns the directories that the user has without any XDG variable, and then these.
    pub(super) fn with_usual(&self) -> impl Iterator<Item = Self> {
        let home = |name: &str| if name == "HOME" { self.home.clone() } else { None };
        [Self::from_variables(home), self.clone()].into_iter()
    }

    /// Returns the file that names the current ledger. An editor's terminal may have XDG variables
    /// of its own, so they count only without a home directory.
    pub fn ledger_file(&self) -> Option<PathBuf> {
        Some(self.with_usual().find_map(|dirs| dirs.state)?.join(LEDGER_FILE))
    }

    /// Returns false if `dir` is in the temporary directory, but outside the home directory. A
    /// ledger there does not become current by itself. Blocks on the disk.
    pub fn is_lasting(&self, dir: &Path) -> bool {
        let is_in = |parent: &Path| real_path(dir).starts_with(real_path(parent));
        !is_in(&env::temp_dir()) || self.home.as_deref().is_some_and(is_in)
    }

    /// Returns the default data directory of a machine's first node.
    pub(super) fn first_node_dir(&self) -> PathBuf {
        self.nodes_parent().join(FIRST_NODE_DIR)
    }

    /// Returns the default data directory of `id`, if the machine has another node too.
    pub(super) fn further_node_dir(&self, id: &NodeName) -> PathBuf {
        self.nodes_parent().join(format!("{FURTHER_NODE_PREFIX}{id}"))
    }

    fn nodes_parent(&self) -> &Path {
        self.nodes.as_deref().unwrap_or(Path::new(UNKNOWN_PARENT))
    }

    /// Returns the log file of the node `id`.
    pub fn log_file(&self, id: &NodeName) -> Option<PathBuf> {
        Some(self.state.as_ref()?.join(LOGS_DIR).join(format!("{id}.log")))
    }

    /// Remembers that `start-over` has set `dir` aside. Blocks on the disk.
    pub fn remember_set_aside(&self, dir: &Path) -> std::io::Result<()> {
        self.add_link(SET_ASIDE_DIR, dir)
    }

    /// Remembers that the data directory `dir` has become a backup. Blocks on the disk.
    pub fn remember_converted(&self, dir: &Path) -> std::io::Result<()> {
        let dir = std::path::absolute(dir)?;
        if self.converted().contains(&dir) { Ok(()) } else { self.add_link(CONVERTED_DIR, &dir) }
    }

    /// Returns the directories of [`Self::remember_converted`]. Blocks on the disk.
    pub fn converted(&self) -> Vec<PathBuf> {
        self.link_targets(CONVERTED_DIR).collect()
    }

    fn add_link(&self, subdir: &str, target: &Path) -> std::io::Result<()> {
        let Some(state) = &self.state else { return Ok(()) };
        let links = state.join(subdir);
        fs::create_dir_all(&links)?;
        let name = stegcluster_platform::clock::uuid_v4().to_string();
        std::os::unix::fs::symlink(target, links.join(name))
    }

    fn link_targets(&self, subdir: &str) -> impl Iterator<Item = PathBuf> {
        let links = self.state.iter().flat_map(move |state| entries(&state.join(subdir)));
        links.flat_map(fs::read_link)
    }

    /// Returns the directories of [`Self::remember_set_aside`] that still exist, and all that were
    /// set aside in the default place. Blocks on the disk.
    pub fn set_aside(&self) -> Vec<PathBuf> {
        let is_old = |dir: &PathBuf| {
            dir.file_name().is_some_and(|it| it.to_string_lossy().contains(START_OVER_INFIX))
        };
        let defaults = self.nodes.iter().flat_map(|parent| entries(parent)).filter(is_old);
        self.link_targets(SET_ASIDE_DIR)
            .chain(defaults)
            .filter(|dir| dir.try_exists().unwrap_or(true))
            .collect()
    }
}

/// Returns `path` with the home directory in the place of a leading `~`, as a shell would. A path
/// that exists as it is written, relative to `base`, stays as it is. Blocks on the disk.
pub fn expand_tilde(path: &Path, base: &Path) -> PathBuf {
    let home = env::var_os("HOME").map(PathBuf::from).filter(|home| home.is_absolute());
    let is_literal = || {
        let before_id = path.iter().take_while(|part| !part.to_string_lossy().contains("{id}"));
        base.join(before_id.collect::<PathBuf>()).exists()
    };
    match (path.strip_prefix("~"), home) {
        (Ok(_), Some(home)) if !is_literal() => {
            // `strip_prefix` would drop a trailing slash, which says that a directory is meant.
            let rest = OsStr::from_bytes(&path.as_os_str().as_bytes()[1..]);
            [home.as_os_str(), rest].into_iter().collect::<OsString>().into()
        }
        _ => path.to_owned(),
    }
}

/// Returns the paths in `dir`, sorted. An unreadable directory has none.
pub(super) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).sorted()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_that_was_set_aside_is_listed_until_it_is_deleted() {
        let home = tempfile::tempdir().unwrap();
        let path = |name| home.path().join(name);
        let user = UserDirs {
            nodes: Some(path("nodes")),
            state: Some(path("state")),
            ..UserDirs::default()
        };
        let dirs = ["data/n1.old-1", "nodes/node-n2.old-1", "nodes/node"].map(path);
        dirs.iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        user.remember_set_aside(&dirs[0]).unwrap();
        assert_eq!(user.set_aside(), dirs[..2]);
        fs::remove_dir(&dirs[0]).unwrap();
        assert_eq!(user.set_aside(), dirs[1..2]);
    }
}
