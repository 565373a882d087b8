//! A host's database. It is in memory, and fails when the host's simulated disk fails.

use std::sync::Arc;

use stegcluster_cluster::store::{
    Batch, Column, MemoryStore, Reader, Store, StoreError, Visitor, WriteDurability,
};
use stegcluster_platform::sim::disk;

/// A database on a simulated disk.
#[derive(Default)]
pub struct SimStore(Arc<MemoryStore>);

impl SimStore {
    /// Returns the underlying store, which bypasses simulated latency and faults.
    pub fn contents(&self) -> &Arc<MemoryStore> {
        &self.0
    }

    /// Returns a copy of the synced data, like a snapshot of a running machine's disk.
    pub fn copy(&self) -> Self {
        Self(Arc::new(self.0.stable()))
    }

    /// Drops everything that was not synced, as a power failure does.
    pub fn power_off(&self) {
        self.0.crash();
    }
}

fn check() -> Result<(), StoreError> {
    disk::check().map_err(|error| StoreError::Io(error.to_string()))
}

impl Reader for SimStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        check()?;
        self.0.get(column, key)
    }

    fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        visit: &mut Visitor<'_>,
    ) -> Result<(), StoreError> {
        check()?;
        self.0.scan(column, from, to, visit)
    }
}

impl Store for SimStore {
    fn write(&self, batch: Batch, durability: WriteDurability) -> Result<(), StoreError> {
        disk::write(durability == WriteDurability::Synced, || {
            check()?;
            self.0.write(batch, durability)
        })
    }

    fn view(
        &self,
        read: &mut dyn FnMut(&dyn Reader) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        check()?;
        self.0.view(read)
    }
}
