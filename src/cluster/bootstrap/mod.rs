//! Cluster bootstrap: a node joins an existing cluster, or forms one with all configured nodes.
//!
//! A node with an empty data directory cannot know whether its cluster already exists: its disk may
//! have been replaced. So it forms a new cluster only after *every* configured node has reported
//! that it has none. Only an operator can exclude a missing node ([`Bootstrap::form_without`]).
//!
//! The nodes choose the [`BootstrapConfig`] by single-decree Paxos (L. Lamport, "Paxos Made
//! Simple", 2001). All participants must accept, and they are always a majority of the configured
//! nodes. Acceptor state is fsynced. So no crash or partition can produce two clusters, and an
//! interrupted bootstrap resumes after a restart.
//!
//! A node list admits only founders. Any later node needs an invitation, the secret or a certificate.
//!
//! Begin with [`Bootstrap::run`]. `proposer` and `acceptor` are the Paxos roles, and `join` asks an
//! existing cluster for a Raft id. `verify` admits only the nodes at the configured addresses.

mod acceptor;
mod join;
pub mod message;
mod proposer;
pub(crate) mod verify;

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use acceptor::{BootstrapError, PaxosAcceptor};
pub use join::request_raft_id;
pub(crate) use join::send_join;
pub use message::{Ballot, BootstrapConfig, Founder, JoinGrant, JoinRequest};
pub use proposer::{BOOTSTRAP_WARNING, Bootstrap, VOTE_WARNING};
pub use verify::greet_all;

use stegcluster_api::ident::{ClusterUuid, FORMAT, RaftId};
use stegcluster_config::datadir::{DataDir, DataDirError, SECRET_FILE, load_json};
use stegcluster_platform::auth::SecretText;
use stegcluster_platform::clock;

use self::message::instance_digest;
use self::verify::PeerVerifier;
use crate::peer::link::LinkPool;
use crate::peer::routes::Routes;
use crate::view::Member;

/// The file in the data directory that contains the [`PaxosState`].
const STATE_FILE: &str = stegcluster_config::datadir::PROMISES_FILE;

/// The durable state of a Paxos acceptor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaxosState {
    pub promised: Option<Ballot>,
    pub accepted: Option<(Ballot, BootstrapConfig)>,
    /// The chosen value, once this node has learned it.
    pub chosen: Option<BootstrapConfig>,
}

/// Mounts the handlers that form a new cluster.
pub fn mount(routes: &mut Routes, acceptor: &PaxosAcceptor, links: &LinkPool) {
    acceptor::mount(routes, acceptor, &PeerVerifier::new(Arc::clone(&acceptor.config), links));
}

/// Returns the bootstrap config in a founder's data directory, if it is readable. It contains a
/// copy of the generated secret. Blocks on the disk.
pub fn stored_config(data_dir: &Path) -> Option<BootstrapConfig> {
    load_json::<PaxosState>(&data_dir.join(STATE_FILE)).ok()??.chosen
}

/// Returns the generated secret from its file, or else from the bootstrap config. Blocks on the disk.
pub fn stored_secret(data_dir: &Path) -> Option<SecretText> {
    let secret = SecretText::read(&data_dir.join(SECRET_FILE)).ok();
    let copy = || Some(stored_config(data_dir)?.secret);
    secret.or_else(copy).filter(|secret| !secret.expose().is_empty())
}

/// Makes the node of this data directory the only founder of a new cluster. The node must be
/// stopped. The change is durable when this function returns.
///
/// # Errors
/// The disk failed.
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
    let secret = stored_secret(datadir.path()).unwrap_or_else(SecretText::generate);
    let chosen = Some(BootstrapConfig { cluster, founders: vec![founder], secret });
    datadir.save(STATE_FILE, &PaxosState { chosen, ..PaxosState::default() })?;
    identity.cluster_uuid = Some(cluster);
    // The recovered ledger has a membership table.
    identity.format = FORMAT;
    datadir.save_identity(&identity)?;
    Ok(cluster)
}

/// This node's cluster and Raft id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    pub cluster: ClusterUuid,
    pub raft_id: RaftId,
    /// The first voters of the cluster; empty for a node that joined later.
    pub founders: Arc<[Founder]>,
}
