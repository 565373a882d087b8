//! The reasons why a command cannot use the cluster that it has discovered.

use stegcluster_api::advice::Step;
use stegcluster_api::ident::NodeName;
use stegcluster_config::ledger::choice::NoChoice;

use crate::client::ClientError;
use crate::own_node::OwnNode;

/// The reason why a command cannot use the discovered cluster.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DiscoveryError {
    #[error("{first} and {second} belong to different clusters; choose one with --servers")]
    DifferentClusters { first: String, second: String },
    /// No server responded.
    #[error("cannot reach the cluster; start its nodes, or check the addresses")]
    Unreachable(#[source] ClientError),
    /// The user's own node does not respond, and the other members have no TLS.
    #[error(
        "your own node does not respond. {advice}. Without HTTPS, commands do not use the other \
         members, because a stranger's machine may now have a member's address. If you are sure \
         of a member's address, give it with --servers. That is enough for `bench`. Commands such \
         as `mark` and `trace` also need a token from the nodes' --tokens file, unless the nodes \
         run with --open. If you have no such token, you need your own node"
    )]
    OwnNodeDown { advice: OwnNode },
    /// It is unknown which ledger the user means.
    #[error(transparent)]
    NoChoice(#[from] NoChoice),
    /// A request failed, or there was no server to ask.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(
        "the cluster would lose its quorum without its leader; {advice}, or use --allow-outage"
    )]
    WouldLoseQuorum { advice: String },
    /// The only nodes on this host belong to another user, or run in a container.
    #[error(
        "the node at {server} belongs to another user or runs in a container, so this command \
         sends it no files, recipients' names or tokens. If you trust that node, add --servers \
         {server}"
    )]
    NotOwnNode { server: String },
    /// The user's own node has no socket for HTTP, and no certificate.
    #[error(
        "your node still runs an earlier version, to which this command cannot safely send files, \
         names or tokens. To upgrade the node, {advice}"
    )]
    NoSocket { advice: String },
    /// The command needs all members, which demand a token that they must not get.
    #[error(
        "this command uses all members, and they need your token. Without HTTPS it cannot verify \
         who is at their addresses, so it sends the token only to your own node. Start the nodes \
         with --tls-dir, or, if you trust these addresses, add --servers {servers}"
    )]
    MembersNeedToken { servers: String },
    #[error(
        "this command needs an admin token. Run it on the machine of a running member, {}. If the \
         nodes run with --tokens, give an admin token with --token-file, and their addresses with \
         --servers",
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
