//! Checks that only one cluster forms: all nodes that belong to a cluster belong to the same one.

use stegcluster::ident::{ClusterUuid, NodeName};

/// The cluster that the first node joined. Every other node must belong to the same one.
#[derive(Default)]
pub struct Formations {
    cluster: Option<(ClusterUuid, String)>,
}

impl Formations {
    /// Allows only `cluster`, which an operator recovered from one disk.
    pub fn recovered(cluster: ClusterUuid) -> Self {
        Self { cluster: Some((cluster, "what was recovered".into())) }
    }

    pub fn saw(&mut self, node: &NodeName, cluster: ClusterUuid) -> Option<String> {
        let (first, by) = self.cluster.get_or_insert_with(|| (cluster, node.to_string()));
        (*first != cluster).then(|| {
            format!("two clusters were formed: {by} belongs to {first}, {node} to {cluster}")
        })
    }
}
