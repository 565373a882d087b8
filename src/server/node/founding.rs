//! Keeps a node from founding a second cluster by accident. Begin with [`check`].
//!
//! An empty data directory cannot show that its machine was a member. But the user's state directory
//! remembers the peers, and a peer that runs can confirm the cluster.

use std::fmt;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use stegcluster_api::ident::{ClusterUuid, NodeName};
use stegcluster_cluster::bootstrap::greet_all;
use stegcluster_cluster::peer::envelope::LocalPeer;
use stegcluster_cluster::peer::link::LinkPool;
use stegcluster_cluster::replica::NodeError;
use stegcluster_platform::config::join::{Entry, parse_contact};
use stegcluster_platform::config::raw::key;
use stegcluster_platform::config::resolve::ResolvedConfig;
use stegcluster_platform::datadir::DataDir;
use stegcluster_platform::executable::shell_word;
use stegcluster_platform::local_node::{self, LocalNode};
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::user_dirs::UserDirs;

use super::ServeError;
use super::runtimes::Runtimes;

/// This machine was a member of a cluster, and another member responds at `peer`.
#[derive(Debug, thiserror::Error)]
#[error(
    "this machine is in a cluster that still runs (a node responds at {peer}), so it begins no second \
     ledger. {earlier}. To leave that cluster, run `stegcluster start-over`. To try something beside \
     it, run `stegcluster serve --local 1`"
)]
pub struct SecondLedger {
    peer: String,
    earlier: EarlierNode,
}

/// The node that this machine has run in another cluster. Its text says how to run that node again.
#[derive(Debug)]
enum EarlierNode {
    /// Its data directory still has the ledger.
    Intact(PathBuf),
    /// Version 0.3.0 did not save the name.
    Lost(Option<NodeName>),
}

impl EarlierNode {
    fn of(remembered: &LocalNode) -> Self {
        match (cluster_in(&remembered.data_dir), &remembered.membership) {
            (Some(_), None) => Self::Intact(remembered.data_dir.clone()),
            (Some(cluster), Some(membership)) if cluster == membership.cluster => {
                Self::Intact(remembered.data_dir.clone())
            }
            (_, membership) => Self::Lost(membership.as_ref().map(|it| it.id.clone())),
        }
    }
}

impl fmt::Display for EarlierNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Intact(dir) => {
                let dir = shell_word(&dir.to_string_lossy());
                write!(f, "To run its node, start it as before, with --data-dir {dir}")
            }
            Self::Lost(name) => write!(
                f,
                "To bring its node back, run `stegcluster members invite {}` on a member, and paste \
                 the line here; with a node list or certificates, start it with its usual settings",
                name.as_ref().map_or("NAME", NodeName::as_str)
            ),
        }
    }
}

/// If this node would found a cluster all by itself, asks the peers that this machine remembers.
/// Blocks for one timeout at most.
///
/// # Errors
/// [`ServeError::SecondLedger`] if one of them responds as a member.
pub fn check(resolved: &ResolvedConfig) -> Result<(), ServeError> {
    let config = &resolved.config;
    let identity = DataDir::peek(&config.data_dir);
    let is_new = identity.is_ok_and(|it| it.is_none_or(|it| it.cluster_uuid.is_none()));
    let may_found = match &config.join {
        Some(join) => join.entry == Entry::Init,
        None => config.peers.is_empty() && !is_local_list(resolved),
    };
    if !is_new || !may_found {
        return Ok(());
    }
    let mut remembered = local_node::all_saved();
    // A node with a directory of its own, beside a member that runs, is no accident.
    let is_beside = |node: &LocalNode| {
        !resolved.is_default(key::DATA_DIR) && DataDir::lock_holder(&node.data_dir).is_some()
    };
    remembered.retain(|(_, node)| !node.peers.is_empty() && !is_beside(node));
    if remembered.is_empty() {
        return Ok(());
    }
    let runtimes = Runtimes::start().map_err(NodeError::Runtime)?;
    let sender = LocalPeer::new(config.id.clone());
    let links = LinkPool::new(runtimes.raft.clone(), sender, FaultGate::default());
    let searches = remembered.iter().map(|(_, node)| find_member(&links, node));
    let found = runtimes.block_on(join_all(searches));
    runtimes.stop();
    found.into_iter().flatten().next().map_or(Ok(()), |error| Err(error.into()))
}

/// Returns true for a node list on this machine alone, as with `serve --local`. It is for trying things.
fn is_local_list(resolved: &ResolvedConfig) -> bool {
    resolved.nodes_source.is_some() && resolved.config.raft_listen.ip().is_loopback()
}

/// Returns the error if a member of the cluster of the `remembered` node responds.
async fn find_member(links: &LinkPool, remembered: &LocalNode) -> Option<SecondLedger> {
    let membership = remembered.membership.as_ref();
    let addrs = match membership {
        Some(membership) => membership.raft_addrs.clone(),
        // Version 0.3.0 saved only the client addresses.
        None => remembered
            .peers
            .iter()
            .flat_map(|it| parse_contact(it))
            .map(|it| it.raft_addr)
            .collect(),
    };
    let mut greetings = addrs.iter().zip(greet_all(links, &addrs).await);
    let (peer, _) = greetings.find(|(_, greeting)| match (greeting, membership) {
        (Ok(hello), Some(membership)) => hello.cluster == Some(membership.cluster),
        (Ok(hello), None) => hello.cluster.is_some(),
        // A member with certificates or a secret file tells a stranger nothing more.
        (Err(error), _) => error.is_refusal(),
    })?;
    Some(SecondLedger { peer: peer.clone(), earlier: EarlierNode::of(remembered) })
}

/// Returns a warning if the user may have meant another ledger of this machine. [`check`] misses a
/// cluster whose members are all away, and does not apply to a list with other nodes. Blocks on the disk.
pub fn other_ledger_warning(resolved: &ResolvedConfig) -> Option<String> {
    let config = &resolved.config;
    if !resolved.is_default(key::DATA_DIR) || is_local_list(resolved) {
        return None;
    }
    let own = cluster_in(&config.data_dir);
    let mut others = local_node::all_saved();
    others.retain(|(_, node)| node.membership.as_ref().is_some_and(|it| Some(it.cluster) != own));
    if resolved.nodes_source.is_none() {
        let is_alone = config.contacts().next().is_none();
        let (file, node) = others.iter().find(|(_, node)| is_alone && !node.peers.is_empty())?;
        return Some(format!(
            "this node has a ledger of its own, but this machine is also in another cluster. If you \
             meant that one, stop this node. {}. If that cluster has ended, delete {}",
            EarlierNode::of(node),
            file.display()
        ));
    }
    let dirs = others.into_iter().map(|(_, node)| node.data_dir);
    let is_namesake = |dir: &PathBuf| {
        DataDir::peek_member(dir).is_some_and(|it| it.node == config.id && it.cluster_uuid != own)
    };
    let other = dirs.chain(UserDirs::of_this_process().node).find(is_namesake)?;
    let [own, other] = [&config.data_dir, &other].map(|it| shell_word(&it.to_string_lossy()));
    Some(format!(
        "this node uses {own}, and not the ledger in {other}. To use that ledger, restart the node with \
         --data-dir {other}. To keep this one, restart it with --data-dir {own}"
    ))
}

fn cluster_in(dir: &Path) -> Option<ClusterUuid> {
    DataDir::peek_member(dir)?.cluster_uuid
}
