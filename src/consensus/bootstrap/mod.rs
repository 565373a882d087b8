//! How a node becomes part of a cluster: it joins one that exists, or forms one with all
//! configured nodes.
//!
//! A node with an empty data folder cannot know whether its cluster exists already: its disk may
//! have been replaced. So it forms a new cluster only after *every* configured node has said that
//! it belongs to none. If a node is missing, only an operator can say that the missing node never
//! belonged to a cluster ([`Formation::form_without`]).
//!
//! The nodes decide only once, by single-decree Paxos (L. Lamport, "Paxos Made Simple", 2001),
//! which cluster they form and who its founders are. All nodes that take part must agree, and they
//! are always a majority of the configured nodes. Promises and acceptances are fsynced. So no crash
//! or partition can lead to two clusters, and an unfinished decision can be finished after a
//! restart.
//!
//! Begin with [`Formation::run`]. `propose` asks the other nodes, `acceptor` answers them, and
//! `join` is the way into a cluster that exists.

mod acceptor;
mod join;
mod message;
mod proposer;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use acceptor::{FormationError, Mounts, mount};
pub use join::{ask_for_number, keep_joined};
pub use message::{Ballot, Charter, Founder, Join, Number};
pub use proposer::Formation;

use self::message::digest_of;
use crate::auth::SecretText;
use crate::clock;
use crate::consensus::view::Member;
use crate::host::datadir::{DataDir, DataDirError};
use crate::ident::{ClusterUuid, RaftId};

/// The file in the data folder that contains the [`Promises`].
const FILE: &str = crate::host::datadir::PROMISES_FILE;

/// The ballots that a node has promised and accepted in Paxos. The node must never forget them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promises {
    pub promised: Option<Ballot>,
    pub accepted: Option<(Ballot, Charter)>,
    /// The decision, once the node knows it.
    pub charter: Option<Charter>,
}

/// Makes the node of this data folder the only founder of a new cluster. The node must be stopped.
/// The change is durable when this function returns.
///
/// # Errors
/// The disk failed.
pub fn refound(datadir: &DataDir, member: &Member) -> Result<ClusterUuid, DataDirError> {
    let mut identity = datadir.identity();
    let cluster = ClusterUuid(clock::fresh_uuid());
    let founder = Founder {
        raft_id: member.raft_id,
        name: member.name.clone(),
        instance_digest: digest_of(identity.instance),
        http_addr: member.http_addr.clone(),
        raft_addr: member.raft_addr.clone(),
    };
    let secret = SecretText::fresh();
    let charter = Some(Charter { cluster, founders: vec![founder], secret });
    datadir.save(FILE, &Promises { charter, ..Promises::default() })?;
    identity.cluster_uuid = Some(cluster);
    datadir.save_identity(&identity)?;
    Ok(cluster)
}

/// The cluster to which this node belongs, and its number there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    pub cluster: ClusterUuid,
    pub raft_id: RaftId,
    /// The nodes with which Raft is initialised; empty for a node that joined later.
    pub founders: Arc<[Founder]>,
}
