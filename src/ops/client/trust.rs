//! Decides whom a command believes. Begin with [`vouches_for`].
//!
//! Any device can take the address of a member that has left. So a command *trusts* only the user's own
//! nodes, nodes with TLS, and nodes that the user has named. It contacts another peer only while a
//! trusted node *vouches* for the address: the peer has just proven itself there, on the nodes' link.

use std::time::Duration;

use stegcluster_api::cluster::{ClusterStatus, NodeCondition, NodeStatus};
use stegcluster_platform::clock::{self, Instant};
use stegcluster_platform::config::nodes::Endpoint;

use super::{Client, ClientError, ClientResult, Server, TransportError};

/// A client asks the trusted nodes again if their last word is older than this.
pub(super) const VOUCHER_AGE_MAX: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// What the trusted nodes have last reported.
pub(super) struct Vouchers {
    statuses: Vec<ClusterStatus>,
    pub received_at: Instant,
}

/// Returns true if the node that sent `status` vouches for `server`.
pub fn vouches_for(status: &ClusterStatus, server: &Server) -> bool {
    // Until a cluster has formed, its nodes have no secret, and believe the addresses in their list.
    let is_proven = |node: &&NodeStatus| {
        node.responds && (node.raft_id.is_some() || status.cluster_uuid.is_none())
    };
    let address = |node: &NodeStatus| Endpoint { host: node.ip.clone(), port: node.http_port };
    status.own_condition() != Some(NodeCondition::StuckRuntime)
        && status
            .nodes
            .iter()
            .filter(is_proven)
            .any(|it| address(it).to_string() == server.address())
}

impl Client {
    /// Succeeds if a request may go to `server` now.
    pub(super) fn check_vouched(&self, server: &Server) -> ClientResult<()> {
        if self.servers.is_trusted(server) {
            return Ok(());
        }
        // Other threads wait for this one's result.
        let mut vouchers = self.vouchers.lock();
        vouchers.take_if(|it| it.received_at.elapsed() > VOUCHER_AGE_MAX);
        let Vouchers { statuses, .. } = vouchers.get_or_insert_with(|| {
            let results = self.statuses_of(self.servers.trust.trusted.iter(), STATUS_TIMEOUT);
            Vouchers {
                statuses: results.into_iter().flatten().collect(),
                received_at: clock::now(),
            }
        });
        if statuses.iter().any(|status| vouches_for(status, server)) {
            if let Some(pins) = &self.servers.pins {
                pins.0.lock().push(server.clone());
            }
            return Ok(());
        }
        Err(ClientError::NotSent { server: server.to_string(), cause: TransportError::Unverified })
    }

    /// Sends a request with `send` if it may go to `server` now.
    pub(super) fn if_vouched<T>(
        &self,
        server: &Server,
        send: impl FnOnce() -> ClientResult<T>,
    ) -> ClientResult<T> {
        self.check_vouched(server)?;
        let result = send();
        match &result {
            // The node may only be slow. If it has left, the next connection fails.
            Err(ClientError::NoResponse { cause: TransportError::ResponseTimeout, .. }) => {}
            Err(error) if error.is_unreachable() => self.unpin(server),
            _ => {}
        }
        result
    }

    /// Makes a trusted node vouch for `server` again before the next request, because another device may
    /// take its address.
    pub fn unpin(&self, server: &Server) {
        let Some(pins) = &self.servers.pins else { return };
        let was_pinned = pins.0.lock().extract_if(.., |pinned| pinned == server).count() > 0;
        if was_pinned {
            // What the trusted nodes said before does not count.
            self.vouchers.lock().take();
        }
    }

    /// Returns a client of the trusted servers and of the peers that they vouch for now. Those are
    /// [pinned](super::Servers::pinned).
    pub fn pinned(&self) -> Self {
        Self::new(
            self.servers.filter(|server| self.check_vouched(server).is_ok()).pinned(),
            self.policy,
            self.stop.clone(),
        )
    }

    /// Like [`Client::statuses`], but only those of the trusted servers. Only they may say who the
    /// members are, who leads, and whether there is a quorum.
    pub(super) fn trusted_statuses(&self, timeout: Duration) -> Vec<ClientResult<ClusterStatus>> {
        self.statuses_of(self.servers.iter().filter(|it| self.servers.is_trusted(it)), timeout)
    }
}
