//! Fetches the status and the report of each node. Begin with [`probe_all`].

use std::time::Duration;

use stegcluster_api::cluster::{ClusterStatus, NodeReport, NodeStatus};

use crate::client::{Client, ClientError, Server};
use crate::discovery::Cluster;

/// The status and the report of one server.
#[derive(Debug)]
pub struct NodeProbe {
    pub server: Server,
    /// See [`Cluster::is_source`].
    pub is_source: bool,
    pub status: Result<ClusterStatus, ClientError>,
    /// `None` if the server did not respond.
    pub report: Option<NodeReport>,
}

impl NodeProbe {
    pub(super) fn name(&self) -> Option<&str> {
        Some(self.status.as_ref().ok()?.node.as_ref()?.as_str())
    }

    pub(super) fn own(&self) -> Option<&NodeStatus> {
        self.status.as_ref().ok()?.own()
    }
}

/// Probes all servers concurrently. `timeout` applies to each request.
pub fn probe_all(client: &Client, cluster: &Cluster, timeout: Duration) -> Vec<NodeProbe> {
    client.servers().map_concurrently(|server| probe_node(client, cluster, server, timeout))
}

fn probe_node(client: &Client, cluster: &Cluster, server: &Server, timeout: Duration) -> NodeProbe {
    let status = cluster.nodes.iter().find(|(known, _)| known == server);
    let failure = cluster.failures.iter().find(|(known, _)| known == server);
    let status = match (status, failure) {
        (Some((_, status)), _) => Ok(status.clone()),
        (_, Some((_, error))) if !matches!(error, ClientError::Untrusted { .. }) => {
            Err(error.clone())
        }
        // Query again, because discovery discards responses from other services and clusters.
        _ => client.status(server, timeout),
    };
    let report = if status.is_ok() { client.report(server, timeout).ok() } else { None };
    NodeProbe { server: server.clone(), is_source: cluster.is_source(server), status, report }
}
