//! Cluster bootstrap: a node joins an existing cluster, or forms one with all configured nodes.
//!
//! A node with an empty data directory cannot know whether its cluster already exists: its disk may
//! have been replaced. So it forms a new cluster only after *every* configured node has reported
//! that it has none.
//!
//! 1. Each node greets the listed addresses. If no node there has a cluster, it says in its own
//!    responses that it awaits the node that it has reached under the first name.
//! 2. Once all others await it, that *first founder* saves the [`BootstrapConfig`].
//! 3. The others stop awaiting, and fetch the config from any founder that has it. That node
//!    calls back their listed address before it hands out the secret.
//!
//! A node awaits one data directory at a time, and none while it fetches. So even a first founder
//! that has lost its disk founds no second cluster while the first one can survive. A directory
//! adopts one config, and all founders are voters from the first entry on (`raft::founding`).
//!
//! A node list admits only founders. Any later node needs an invitation or the secret.
//!
//! Begin with [`Bootstrap::run`] in `formation`. `handlers` responds to other nodes, and `join`
//! asks an existing cluster for a Raft id.

mod formation;
mod handlers;
mod join;
pub mod message;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stegcluster_api::ident::{ClusterUuid, NodeName, RaftId};
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::{BOOTSTRAP_FILE, DataDir, DataDirError, SECRET_FILE, load_json};
use stegcluster_platform::auth::SecretText;
use stegcluster_platform::clock;
use stegcluster_platform::observe::warnings::Warnings;
use stegcluster_platform::step::Step;
use stegcluster_types::Digest;

pub use self::formation::BOOTSTRAP_WARNING;
pub(crate) use self::handlers::hand_out_secret;
pub use self::join::request_raft_id;
pub(crate) use self::join::{greet, send_join};
use self::message::instance_digest;
pub use self::message::{BootstrapConfig, Founder, JoinGrant, JoinRequest};
use crate::observe::events::EventBus;
use crate::peer::PeerError;
use crate::peer::link::Links;
use crate::state::{Dismissal, PeerRefusal};
use crate::view::Member;

/// The cluster could not be formed or joined.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BootstrapError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Dismissed(Dismissal),
    /// The cluster does not accept this node's invitation, and a retry would not help.
    #[error("this node cannot join: {0}")]
    Invitation(PeerError),
    /// The listed nodes have a cluster, and this node has neither an invitation nor the secret.
    #[error(
        "{member} is in a cluster that has formed, and a node list admits nobody to it; to join, \
         {}", Step::Invite(Some(name.clone())))]
    NoCredential { name: NodeName, member: NodeName },
}

/// The content of [`BOOTSTRAP_FILE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct FounderState {
    /// `None` unless this node is a founder.
    chosen: Option<BootstrapConfig>,
    /// The founders that have not connected with the secret yet. Only they can fetch it.
    #[serde(default)]
    pending: BTreeSet<RaftId>,
    /// True if the cluster has used the secret in `chosen`. Only the server's `old_data` reads this.
    #[serde(default)]
    uses_secret: bool,
}

/// Finds or forms a cluster: see [`Bootstrap::run`]. Clones share their state.
#[derive(Clone)]
pub struct Bootstrap {
    config: Arc<ServeConfig>,
    datadir: Arc<DataDir>,
    links: Links,
    events: EventBus,
    warnings: Warnings,
    refusal: PeerRefusal,
    /// What is on the disk. The lock is held during a write, which must not block the Raft runtime.
    state: Arc<tokio::sync::Mutex<FounderState>>,
    /// See [`message::HelloResponse::awaits`].
    awaits: Arc<Mutex<Option<Digest>>>,
}

impl Bootstrap {
    /// Loads what the data directory knows of its cluster's formation. Blocks on the disk.
    pub fn open(
        config: Arc<ServeConfig>,
        datadir: Arc<DataDir>,
        links: Links,
        events: EventBus,
        warnings: Warnings,
        refusal: PeerRefusal,
    ) -> Result<Self, DataDirError> {
        let state: FounderState = datadir.load(BOOTSTRAP_FILE)?.unwrap_or_default();
        let state = Arc::new(state.into());
        Ok(Self {
            config,
            datadir,
            links,
            events,
            warnings,
            refusal,
            state,
            awaits: Arc::default(),
        })
    }

    /// Applies `change` to the state, and returns once that is durable. Cancel-safe.
    async fn update(&self, change: impl FnOnce(&mut FounderState)) -> Result<(), DataDirError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        let mut changed = state.clone();
        change(&mut changed);
        if changed == *state {
            return Ok(());
        }
        let datadir = Arc::clone(&self.datadir);
        let save = move || datadir.save(BOOTSTRAP_FILE, &changed).map(|()| *state = changed);
        self.links.rt().blocking(save).await
    }

    /// Erases the generated secret from the bootstrap config, so that it can never come back into
    /// use.
    pub async fn erase_secret(&self) -> Result<(), DataDirError> {
        self.update(|state| {
            if let Some(config) = &mut state.chosen {
                config.secret = SecretText::default();
            }
        })
        .await
    }
}

/// Returns the bootstrap config in a founder's data directory, if it is readable. It contains a
/// copy of the generated secret. Blocks on the disk.
fn stored_config(data_dir: &Path) -> Option<BootstrapConfig> {
    load_json::<FounderState>(&data_dir.join(BOOTSTRAP_FILE)).ok()??.chosen
}

/// Returns the generated secret from its file, or else from the bootstrap config. Blocks on the
/// disk.
pub fn stored_secret(data_dir: &Path) -> Option<SecretText> {
    let secret = SecretText::read(&data_dir.join(SECRET_FILE)).ok();
    let copy = || Some(stored_config(data_dir)?.secret);
    secret.or_else(copy).filter(|secret| !secret.expose().is_empty())
}

/// Makes the node of this data directory the only founder of a new cluster. The node must be
/// stopped. The change is durable when this function returns.
pub fn force_new_cluster(datadir: &DataDir, member: &Member) -> Result<ClusterUuid, DataDirError> {
    let mut identity = datadir.identity();
    let cluster = ClusterUuid(clock::uuid_v4());
    let founder = Founder {
        raft_id: member.raft_id,
        name: member.name.clone(),
        instance_digest: instance_digest(identity.instance),
        http_addr: member.http_addr.clone(),
        raft_addr: member.raft_addr.clone(),
    };
    let secret = stored_secret(datadir.path()).unwrap_or_default();
    let chosen = Some(BootstrapConfig { cluster, founders: vec![founder], secret });
    datadir.save(
        BOOTSTRAP_FILE,
        &FounderState { chosen, pending: BTreeSet::new(), uses_secret: true },
    )?;
    identity.cluster_uuid = Some(cluster);
    datadir.save_identity(&identity)?;
    Ok(cluster)
}

/// This node's cluster and Raft id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The cluster that this node has founded or joined.
    pub cluster: ClusterUuid,
    /// This node's id. It stays the same for the life of the data directory.
    pub raft_id: RaftId,
    /// The first voters of the cluster; empty for a node that joined later.
    pub founders: Arc<[Founder]>,
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use stegcluster_config::stored::{PeerHistory, inspect};

    use super::*;

    /// `inspect` reads the number of founders from this module's file.
    #[test]
    fn only_founder_counts_as_a_single_node() {
        let dir = tempfile::tempdir().unwrap();
        let name: NodeName = "n1".parse().unwrap();
        let datadir = DataDir::open(dir.path(), &name).unwrap();
        let [http_addr, raft_addr] = ["a:1", "a:2"].map(str::to_owned);
        let member = Member { raft_id: RaftId(1), name, http_addr, raft_addr, voter: true };
        assert_eq!(inspect(dir.path()).history, PeerHistory::Unknown);
        force_new_cluster(&datadir, &member).unwrap();
        assert_eq!(inspect(dir.path()).history, PeerHistory::Single);
    }
}
