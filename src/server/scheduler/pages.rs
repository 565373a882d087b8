//! Limits the pages of the ledger that are in memory, in total and for each client. Begin with
//! [`PageSlots::acquire`].

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use stegcluster_api::limits::CONCURRENT_PAGES_MAX;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::scheduler::fair_share::ClientId;

/// A client that reads slowly leaves the other slots to other clients.
const PAGES_PER_CLIENT_MAX: usize = CONCURRENT_PAGES_MAX / 2;
/// Only operators get the last slots. Each admin command begins with a read.
const OPERATOR_PAGES_RESERVED: usize = CONCURRENT_PAGES_MAX / 8;

/// The slots for pages.
pub(crate) struct PageSlots {
    total: Arc<Semaphore>,
    unreserved: Arc<Semaphore>,
    /// A client's semaphore lives while it holds a slot or waits for one.
    by_client: Mutex<HashMap<ClientId, Weak<Semaphore>>>,
}

/// Frees its slot on drop.
pub struct PagePermit {
    _own: OwnedSemaphorePermit,
    _unreserved: Option<OwnedSemaphorePermit>,
    _total: OwnedSemaphorePermit,
}

impl PageSlots {
    pub fn new() -> Self {
        Self {
            total: Arc::new(Semaphore::new(CONCURRENT_PAGES_MAX)),
            unreserved: Arc::new(Semaphore::new(CONCURRENT_PAGES_MAX - OPERATOR_PAGES_RESERVED)),
            by_client: Mutex::default(),
        }
    }

    /// Waits for a slot. Cancel-safe. Never fails, because no semaphore is ever closed.
    pub async fn acquire(
        &self,
        client: &ClientId,
        is_operator: bool,
    ) -> Result<PagePermit, AcquireError> {
        let own = self.semaphore_of(client).acquire_owned().await?;
        let unreserved = if is_operator {
            None
        } else {
            Some(Arc::clone(&self.unreserved).acquire_owned().await?)
        };
        let total = Arc::clone(&self.total).acquire_owned().await?;
        Ok(PagePermit { _own: own, _unreserved: unreserved, _total: total })
    }

    fn semaphore_of(&self, client: &ClientId) -> Arc<Semaphore> {
        let mut by_client = self.by_client.lock();
        if let Some(semaphore) = by_client.get(client).and_then(Weak::upgrade) {
            return semaphore;
        }
        by_client.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(PAGES_PER_CLIENT_MAX));
        by_client.insert(client.clone(), Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_reader_leaves_slots_to_another_client() {
        let slots = PageSlots::new();
        let wait_max = Duration::from_secs(1);
        let slow = ClientId::Address([10, 0, 0, 1].into());
        let mut held = Vec::new();
        while let Ok(permit) = timeout(wait_max, slots.acquire(&slow, false)).await {
            held.push(permit);
        }
        let other = ClientId::Address([10, 0, 0, 2].into());
        assert!(timeout(wait_max, slots.acquire(&other, false)).await.is_ok());
        held.pop();
        assert!(timeout(wait_max, slots.acquire(&slow, false)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn visitors_with_many_addresses_leave_slots_to_an_operator() {
        let slots = PageSlots::new();
        let wait_max = Duration::from_secs(1);
        let visitor = |host: usize| ClientId::Address([10, 0, 0, host as u8].into());
        let mut held = Vec::new();
        while let Ok(permit) = timeout(wait_max, slots.acquire(&visitor(held.len()), false)).await {
            held.push(permit);
        }
        let operator = ClientId::Operator([127, 0, 0, 1].into());
        assert!(timeout(wait_max, slots.acquire(&operator, true)).await.is_ok());
    }
}
