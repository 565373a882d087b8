//! Checks that the sender of a request is the node at its configured address. Begin with
//! [`PeerVerifier::verify`].
//!
//! The source address of a connection cannot show this. It has no listening port, all users of a
//! host share it, and routing or NAT may choose another one than the configured address. So the
//! sender includes its instance id, which it sends only to its configured peers. The receiver
//! connects to the configured address, and compares that id with the digest that it gets there.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use stegcluster_api::ident::{InstanceUuid, NodeName};
use stegcluster_config::ServeConfig;
use stegcluster_platform::auth::{Keyring, PeerAuth};

use super::message::{HelloResponse, instance_digest};
use crate::peer::PeerError;
use crate::peer::envelope::{Envelope, LocalPeer};
use crate::peer::link::{Lane, Link, LinkPool};

pub(crate) const HELLO: &str = "/bootstrap/hello";
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks the node at the other end of `link` who it is. This does not send the own instance id,
/// because a founder's id obtains the cluster secret.
pub(crate) async fn hello(link: &Link) -> Result<HelloResponse, PeerError> {
    link.call(HELLO, &None::<InstanceUuid>, HELLO_TIMEOUT).await
}

/// Sends a hello request to each of the Raft addresses `addrs`. All go at once, so that the silent
/// addresses cost one timeout together.
pub async fn greet_all(
    links: &LinkPool,
    addrs: &[String],
) -> Vec<Result<HelloResponse, PeerError>> {
    join_all(addrs.iter().map(async |addr| hello(&links.to(addr, Lane::Service)).await)).await
}

/// Why the sender of a request does not count as a configured node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("{name} is not in its --peers")]
    NotConfigured { name: NodeName },
    #[error("its --peers have {name} at {addr}, where another node runs")]
    OtherNode { name: NodeName, addr: String },
    #[error("it cannot reach {name} at the address in its --peers: {cause}")]
    Unreachable { name: NodeName, cause: PeerError },
}

/// Verifies senders against the configured peers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerVerifier {
    config: Arc<ServeConfig>,
    links: LinkPool,
    /// For senders that lack the cluster secret, and so cannot accept a connection that uses it.
    anonymous_links: LinkPool,
}

impl PeerVerifier {
    pub fn new(config: Arc<ServeConfig>, links: &LinkPool) -> Self {
        let sender = LocalPeer::new(config.id.clone());
        let anonymous_links = LinkPool::new(links.rt().clone(), sender, links.faults().clone())
            .with_trust(PeerAuth::Secret(Keyring::default()));
        Self { config, links: links.clone(), anonymous_links }
    }

    /// Succeeds if `instance` runs at the configured address of the envelope's sender.
    pub async fn verify(
        &self,
        envelope: &Envelope,
        instance: InstanceUuid,
    ) -> Result<(), VerifyError> {
        let name = envelope.from.clone();
        let Some(peer) = self.config.peers.iter().find(|peer| peer.name == name) else {
            return Err(VerifyError::NotConfigured { name });
        };
        let links = if envelope.is_unauthenticated() { &self.anonymous_links } else { &self.links };
        let link = links.to_node(&peer.name, &peer.raft_addr, Lane::Service);
        match hello(&link).await {
            Ok(hello)
                if hello.name == name && hello.instance_digest == instance_digest(instance) =>
            {
                Ok(())
            }
            Ok(_) => Err(VerifyError::OtherNode { name, addr: peer.raft_addr.clone() }),
            Err(cause) => Err(VerifyError::Unreachable { name, cause }),
        }
    }
}
