//! Finds the ledgers of a user whose file names none yet.
//!
//! Versions up to 0.8.0 kept a file for each node in the state directory, and a link for each
//! cluster of `serve --local`. Only this module reads them. They stay, for the way back.

use std::fs;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use serde::Deserialize;
use stegcluster_api::ident::{ClusterUuid, NodeName};

use super::known::{KnownLedger, LedgerNode};
use crate::package::Package;
use crate::stored::{default_nodes, members_at};
use crate::user_dirs::{UserDirs, entries};

/// At most this many files of a state directory are read.
const FILES_MAX: usize = 256;
const LOCAL_CLUSTERS_DIR: &str = "local-clusters";

/// The file of one node.
#[derive(Deserialize)]
struct RememberedNode {
    advertise: String,
    peers: Vec<String>,
    membership: RememberedMembership,
    data_dir: PathBuf,
    certificate: Option<Vec<u8>>,
    ca: Option<PathBuf>,
}

#[derive(Deserialize)]
struct RememberedMembership {
    id: NodeName,
    cluster: ClusterUuid,
}

/// Returns each ledger that the user may mean.
pub(super) fn without_file(dirs: &UserDirs, package: Option<&Package>) -> Vec<KnownLedger> {
    let remembered = dirs.with_usual().flat_map(|dirs| dirs.state).flat_map(remembered_in);
    let remembered = remembered.filter(|it| dirs.is_lasting(&it.nodes[0].dir));
    let all = remembered.chain(default_members(dirs));
    let all = KnownLedger::merge(all.unique_by(|it| it.nodes[0].real_dir.clone()));

    // A deleted experiment is no reason to ask. But a ledger whose disk is away must not be replaced
    // unnoticed, except by the one in a default directory, which 0.8.0 has also preferred.
    let has_rival = all.iter().any(|it| !it.is_gone()) && default_members(dirs).next().is_none();
    let may_be_meant = |it: &KnownLedger| {
        !it.is_gone() || it.has_network_peers() || (has_rival && !is_deleted(it.dir()))
    };
    let (mut ledgers, gone): (Vec<_>, Vec<_>) = all.into_iter().partition(may_be_meant);
    match package.filter(|package| package.is_in_use()) {
        Some(package) if ledgers.is_empty() || ledgers.iter().any(|it| package.has(it)) => {}
        Some(package) => ledgers.push(package.ledger.clone()),
        None if ledgers.is_empty() => ledgers.extend(gone.into_iter().next()),
        None => {}
    }
    ledgers
}

/// Returns true if `dir` is missing from a disk that is there. A mount point without one is empty.
fn is_deleted(dir: &Path) -> bool {
    !dir.exists() && dir.parent().is_some_and(|parent| entries(parent).next().is_some())
}

/// Returns the ledgers in the default data directories.
pub(super) fn in_default_dirs(dirs: &UserDirs) -> Vec<KnownLedger> {
    KnownLedger::merge(default_members(dirs))
}

fn default_members(dirs: &UserDirs) -> impl Iterator<Item = KnownLedger> {
    let nodes = dirs.with_usual().flat_map(|dirs| default_nodes(&dirs));
    // After `su` or `setpriv`, HOME may be another user's, in which this one sees nothing.
    let members = nodes.filter(|stored| stored.has_member() && stored.dir.exists());
    let members = members.unique_by(|stored| stored.real_dir.clone());
    members.map(|stored| LedgerNode::from(&stored).into())
}

/// Returns a ledger for each node that the `state` directory remembers.
fn remembered_in(state: PathBuf) -> Vec<KnownLedger> {
    let read = |file: PathBuf| serde_json::from_slice::<RememberedNode>(&fs::read(file).ok()?).ok();
    let nodes = entries(&state).take(FILES_MAX).filter_map(read).map(convert);
    let local_clusters = entries(&state.join(LOCAL_CLUSTERS_DIR)).flat_map(fs::read_link);
    let local_nodes = local_clusters.flat_map(|dir| members_at(&dir.join("{id}")));
    nodes.chain(local_nodes.map(|stored| LedgerNode::from(&stored).into())).collect()
}

fn convert(remembered: RememberedNode) -> KnownLedger {
    let RememberedNode { advertise, peers, membership, data_dir, certificate, ca } = remembered;
    let found = LedgerNode::in_dir(&data_dir);
    match found.content.cluster() {
        // `recover` has given the directory another id.
        Some(cluster) if cluster != membership.cluster => found.into(),
        _ => {
            let name = Some(membership.id);
            let node = LedgerNode { name, advertise, peers, certificate, ca, ..found };
            KnownLedger { cluster: Some(membership.cluster), ..node.into() }
        }
    }
}
