//! Fetches the status and the report of each node, and measures its clock. Begin with
//! [`probe_all`].

use std::time::Duration;

use stegcluster_api::cluster::{ClusterStatus, NodeReport, NodeStatus};
use stegcluster_platform::clock;

use crate::client::{Client, ClientError, Server};
use crate::discovery::Cluster;

/// Requests per node for estimating clock skew. The sample with the lowest RTT is used.
const CLOCK_SAMPLES: usize = 3;

/// The status, report and timing measurements of one server.
#[derive(Debug)]
pub struct NodeProbe {
    pub server: Server,
    /// See [`Cluster::is_source`].
    pub is_source: bool,
    pub status: Result<ClusterStatus, ClientError>,
    /// `None` if the server did not respond, or its version does not support reports.
    pub report: Option<NodeReport>,
    pub rtt_ms: Option<f64>,
    /// The server's clock minus ours.
    pub skew_ms: Option<f64>,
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
    std::thread::scope(|scope| {
        let servers = client.servers().iter();
        let threads: Vec<_> = servers
            .map(|server| scope.spawn(move || probe_node(client, cluster, server, timeout)))
            .collect();
        // Skip threads that panicked. The panic message has already been printed.
        threads.into_iter().filter_map(|thread| thread.join().ok()).collect()
    })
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
    let mut probe = NodeProbe {
        server: server.clone(),
        is_source: cluster.is_source(server),
        status,
        report: None,
        rtt_ms: None,
        skew_ms: None,
    };
    if probe.status.is_err() {
        return probe;
    }
    for _ in 0..CLOCK_SAMPLES {
        let sent = clock::now();
        let sent_unix = clock::unix_ms();
        let Ok(report) = client.report(server, timeout) else { break };
        let rtt = clock::millis(sent.elapsed());
        if probe.rtt_ms.is_none_or(|best| rtt < best) {
            // Assume that the server read its clock in the middle of the round trip, as NTP does
            // (RFC 5905, section 8).
            probe.skew_ms = Some(report.time_ms as f64 - sent_unix as f64 - rtt / 2.0);
            probe.rtt_ms = Some(rtt);
        }
        probe.report = Some(report);
    }
    probe
}
