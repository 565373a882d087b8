//! Purges the Raft log on demand, because its entries keep names that the ledger has erased.

use std::sync::Arc;
use std::time::Duration;

use super::state_machine::AppliedState;
use super::{Consensus, ProposeError};
use crate::store::{Batch, StoreError};

/// How long to wait for openraft before asking again. It defers a snapshot while one is being sent,
/// and a purge while a follower is receiving the entries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

fn stopped(cause: impl ToString) -> ProposeError {
    ProposeError::Stopped(cause.to_string())
}

impl Consensus {
    /// Returns the index of the last entry that the stored ledger contains.
    pub async fn applied_index(&self) -> Result<u64, StoreError> {
        let store = Arc::clone(&self.ctx.store);
        let state = self.rt().blocking(move || AppliedState::load(&*store)).await?;
        Ok(state.applied.map_or(0, |id| id.index()))
    }

    /// Deletes all applied entries from the log, and returns the last index. A follower that lacks
    /// them then needs a snapshot. Cancel-safe.
    pub async fn purge_log(&self) -> Result<u64, ProposeError> {
        let index = self.applied_index().await.map_err(stopped)?;
        let trigger = self.raft.trigger();
        let wait = self.raft.wait(Some(RETRY_INTERVAL));
        let covers = |id: Option<super::types::LogId>| id.is_some_and(|id| id.index() >= index);
        loop {
            trigger.snapshot().await.map_err(stopped)?;
            if wait.metrics(|metrics| covers(metrics.snapshot), "snapshot").await.is_ok() {
                break;
            }
        }
        loop {
            trigger.purge_log(index).await.map_err(stopped)?;
            if wait.metrics(|metrics| covers(metrics.purged), "purge").await.is_ok() {
                break;
            }
        }
        // The deletion is only queued so far.
        self.ctx.writer.write_and_wait(Batch::default()).await.map_err(stopped)?;
        Ok(index)
    }
}
