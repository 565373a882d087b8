//! Reads everything on which the choice of a ledger depends, so that `choice` needs no I/O.

use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use stegcluster_api::ident::NodeName;
use stegcluster_platform::draft::real_path;
use stegcluster_platform::local_node::{self, LocalNode, ProcessKind};

use super::current::Current;
use super::known::{DirContent, KnownLedger, LedgerNode};
use crate::datadir::DataDir;
use crate::layer::Layer;
use crate::package::Package;
use crate::stored::{members_at, with_id};
use crate::user_dirs::UserDirs;

/// Where the user has named the servers of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerSource {
    /// In `--servers`.
    Flag,
    /// In a variable, or in a configuration file.
    Settings,
}

/// What the user has named, and what this machine has.
#[derive(Clone, Default)]
pub struct Situation {
    /// `None` if the user has named no servers.
    pub servers: Option<ServerSource>,
    /// What is in the directories that the setting `data_dir` means. Empty without that setting.
    pub named: Vec<KnownLedger>,
    /// The user's current ledger.
    pub current: Current,
    /// `None` if the package is not installed.
    pub package: Option<Package>,
    /// The processes of `serve`. Each `data_dir` is without symbolic links. Another user's process
    /// is in a directory of `named` or `current` only if it has the lock there.
    pub running: Vec<LocalNode>,
}

impl Situation {
    /// Looks at this machine, for a command with the `given` settings. Blocks.
    pub fn read(given: &Layer, user_dirs: &UserDirs, servers: Option<ServerSource>) -> Self {
        let data_dir = given.text("data_dir").map(Path::new);
        if servers.is_some() && data_dir.is_none() {
            return Self { servers, ..Self::default() };
        }
        let package = Package::find();
        let current = Current::load(user_dirs, package.as_ref());
        let mut running = local_node::processes();
        // The supervisor of `serve --local` has no name, and no ledger of its own.
        running.retain(|it| it.kind == ProcessKind::Unidentified || it.name.is_some());
        running.retain(|it| it.kind != ProcessKind::OnDemand);
        running.iter_mut().filter(|process| process.is_trusted).for_each(complete);

        let id = given.text("id").and_then(|id| id.parse().ok());
        let dirs = data_dir.map(|setting| dirs_of(setting, id.as_ref(), &current, &running));
        let named = dirs.iter().flatten().map(|dir| ledger_in(dir, &current, &running));
        let named = KnownLedger::merge(named);
        for node in named.iter().chain(current.ledgers()).flat_map(|ledger| &ledger.nodes) {
            place_by_lock(&mut running, node);
        }
        Self { servers, named, current, package, running }
    }
}

/// Adds what a process does not announce while it starts, or waits for its restart.
fn complete(process: &mut LocalNode) {
    if process.kind == ProcessKind::Unidentified {
        return;
    }
    let stored = LedgerNode::in_dir(&process.data_dir);
    process.data_dir = stored.real_dir;
    process.cluster = process.cluster.or(stored.content.cluster());
    if process.peers.is_empty() {
        process.peers = stored.peers;
    }
}

/// Lets the lock in the directory of `node` say whether a process runs there, if that process is
/// frozen or belongs to another user. Under `sudo -E`, root has the ledger of such a user.
fn place_by_lock(running: &mut [LocalNode], node: &LedgerNode) {
    let is_in_doubt = |it: &&mut LocalNode| it.kind == ProcessKind::Unidentified || !it.is_trusted;
    for process in running.iter_mut().filter(is_in_doubt) {
        let holder = DataDir::lock_holder(&node.dir);
        if process.pid.is_some_and(|pid| Some(pid.to_string()) == holder) {
            process.data_dir.clone_from(&node.real_dir);
        } else if process.data_dir == node.real_dir {
            process.data_dir.clear();
        }
    }
}

/// Returns the data directories that the setting `data_dir` means, for the node `id` or for all.
fn dirs_of(
    setting: &Path,
    id: Option<&NodeName>,
    current: &Current,
    running: &[LocalNode],
) -> Vec<PathBuf> {
    // This user may be unable to list a directory, or its disk may be missing.
    let known = current.ledgers().iter().flat_map(|ledger| &ledger.nodes);
    let known = known.map(|node| (&node.name, &node.real_dir));
    let own = running.iter().filter(|it| it.is_trusted).map(|it| (&it.name, &it.data_dir));
    let known = known.chain(own).collect_vec();
    let find = |setting: &Path| {
        let fits = |(name, real_dir): &(&Option<NodeName>, &PathBuf)| {
            let dir = with_id(setting, name.as_ref()?);
            (real_path(&dir) == **real_dir).then_some(dir)
        };
        let members = members_at(setting).into_iter().map(|stored| stored.dir);
        members.chain(known.iter().filter_map(fits)).unique().collect_vec()
    };
    let setting = id.map_or_else(|| setting.to_owned(), |id| with_id(setting, id));
    // `serve --local` keeps its nodes in subdirectories.
    let mut found = [setting.clone(), setting.join("{id}")].into_iter().map(|it| find(&it));
    found.find(|dirs| !dirs.is_empty()).unwrap_or_else(|| vec![setting])
}

/// Returns the ledger in the named directory `dir`. If that has no readable id, its node or the
/// current ledger may tell it.
fn ledger_in(dir: &Path, current: &Current, running: &[LocalNode]) -> KnownLedger {
    let mut ledger = KnownLedger::from(LedgerNode::in_dir(dir));
    let LedgerNode { real_dir, content, .. } = ledger.nodes[0].clone();
    let mut own = running.iter().filter(|it| it.is_trusted && it.data_dir == real_dir);
    ledger.cluster = own.find_map(|process| process.cluster).or(ledger.cluster);
    for known in current.ledgers() {
        if let Some(node) = known.node_in(&real_dir)
            && (ledger.cluster == known.cluster
                || (ledger.cluster.is_none() && content == DirContent::Empty))
        {
            return KnownLedger { nodes: vec![node.clone()], ..known.clone() };
        }
    }
    ledger
}
