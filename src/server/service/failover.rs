//! Makes the timeline of the cluster's last failover.

use std::sync::Arc;

use stegcluster_analysis::timeline::{elections, of_election};
use stegcluster_api::failover::{AlignedHistory, Timeline};
use tokio::sync::oneshot;

use super::Service;
use super::admin::AdminError;

/// Asks `node` for the histories of all members that respond.
pub type HistoryRequest = oneshot::Sender<Arc<[AlignedHistory]>>;

impl Service {
    /// Returns the term of the last election that a failover led to, and its timeline. Returns
    /// `None` if the running nodes remember none.
    pub async fn last_failover(&self) -> super::Result<Option<(u64, Timeline)>> {
        let (request, response) = oneshot::channel();
        self.deps().histories.try_send(request).map_err(|_| AdminError::Busy)?;
        let histories = response.await.map_err(|_| AdminError::Stopped)?;
        let mut terms = elections(&histories).into_keys().rev();
        Ok(terms.find_map(|term| Some((term, of_election(term, &histories)?))))
    }
}
