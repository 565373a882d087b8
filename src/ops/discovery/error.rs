//! The reasons why a command cannot use the cluster that it has discovered.

use stegcluster_api::ident::NodeName;
use stegcluster_config::ledger::choice::NoChoice;
use stegcluster_platform::step::Step;

use crate::client::ClientError;
use crate::own_node::OwnNode;

/// The reason why a command cannot use the discovered cluster.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DiscoveryError {
    #[error("{first} and {second} belong to different clusters; choose one with --servers")]
    DifferentClusters { first: String, second: String },
    /// No server responded.
    #[error("cannot reach the cluster: {0}; start its nodes, or check the addresses")]
    Unreachable(ClientError),
    /// The user's own node does not respond, and the other members have no TLS.
    #[error(
        "{}", advice.after("your own node does not respond"))]
    OwnNodeDown { advice: OwnNode },
    /// No node runs on this host, and the user has named none.
    #[error("{}", .0.not_found())]
    NoNode(OwnNode),
    /// It is unknown which ledger the user means.
    #[error(transparent)]
    NoChoice(#[from] NoChoice),
    /// A request failed, or there was no server to ask.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("the cluster would lose its quorum without its leader; {advice}")]
    WouldLoseQuorum { advice: String },
    /// The only nodes on this host belong to another user, or run in a container.
    #[error(
        "the node at {server} belongs to another user or runs in a container, so this command \
         sends it no files, recipients' names or tokens; if you trust that node, add --servers \
         {server}"
    )]
    NotOwnNode { server: String },
    /// The user's own node has no socket for HTTP, and no certificate.
    #[error(
        "your node has not been restarted since the upgrade, so this command cannot safely send \
         it files, names or tokens; {advice}"
    )]
    NoSocket { advice: String },
    /// The command needs all members, which demand a token that they must not get.
    #[error(
        "this command uses all members, and without HTTPS it sends your token only to your own \
         node; if you trust their addresses, add --servers {servers}"
    )]
    MembersNeedToken { servers: String },
    #[error(
        "this command needs an admin token; run it on the machine of a running member, {}, or \
         give one with --token-file",
        Step::ActAsAdmin
    )]
    NoAdminToken,
    /// This host cannot reach a voter that the cluster considers healthy.
    #[error(
        "this command must watch every node, and cannot reach {node} at {address}{}; run it on a \
         host that can",
        cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default()
    )]
    VoterUnreachable { node: NodeName, address: String, cause: Option<Box<ClientError>> },
}
