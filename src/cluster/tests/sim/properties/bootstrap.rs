//! Checks that at most one cluster is bootstrapped.

use stegcluster_api::ident::{ClusterUuid, NodeName};

/// Stores the first cluster id observed. All nodes must report the same id.
#[derive(Default)]
pub struct BootstrapChecker {
    cluster: Option<(ClusterUuid, String)>,
}

impl BootstrapChecker {
    /// Allows only `cluster`, which an operator recovered from one disk.
    pub fn recovered(cluster: ClusterUuid) -> Self {
        Self { cluster: Some((cluster, "the recovered node".into())) }
    }

    pub fn observe(&mut self, node: &NodeName, cluster: ClusterUuid) -> Option<String> {
        let (first, by) = self.cluster.get_or_insert_with(|| (cluster, node.to_string()));
        if *first == cluster {
            return None;
        }

        Some(format!("two clusters were formed: {by} belongs to {first}, {node} to {cluster}"))
    }
}
