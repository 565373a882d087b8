//! A store in memory, for tests and simulations. A simulated crash loses everything that was not
//! synced.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Batch, Column, Durability, Reader, Store, StoreError, Visit, Write};

type Keys = BTreeMap<(Column, Vec<u8>), Vec<u8>>;

#[derive(Debug, Default)]
struct Contents {
    /// The data that readers see. Snapshots share them until they change.
    current: Arc<Keys>,
    /// The data that would survive a crash.
    synced: Arc<Keys>,
    /// Writes that are in `current` but not yet in `synced`, in order.
    pending: Vec<Write>,
}

#[derive(Debug, Default)]
pub struct MemoryStore {
    contents: Mutex<Contents>,
}

impl MemoryStore {
    /// Drops everything that was not synced, like a power cut.
    pub fn crash(&self) {
        let mut contents = self.lock();
        contents.current = Arc::clone(&contents.synced);
        contents.pending.clear();
    }

    /// Reads the data that would survive a power cut now.
    pub fn read_stable<T>(&self, read: impl FnOnce(&dyn Reader) -> T) -> T {
        read(&*self.lock().synced)
    }

    /// Returns a copy of the data that would survive a power cut now.
    pub fn stable(&self) -> Self {
        let synced = Arc::clone(&self.lock().synced);
        let current = Arc::clone(&synced);
        Self { contents: Mutex::new(Contents { current, synced, pending: Vec::new() }) }
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn change(keys: &mut Keys, write: Write) {
    match write {
        Write::Put { column, key, value } => {
            keys.insert((column, key), value);
        }
        Write::Delete { column, key } => {
            keys.remove(&(column, key));
        }
        Write::DeleteRange { column, from, to } => {
            if from < to {
                let doomed: Vec<_> =
                    keys.range((column, from)..(column, to)).map(|(key, _)| key.clone()).collect();
                for key in doomed {
                    keys.remove(&key);
                }
            }
        }
    }
}

impl Reader for Keys {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(BTreeMap::get(self, &(column, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        if from < to {
            for ((_, key), value) in self.range((column, from.to_vec())..(column, to.to_vec())) {
                if let ControlFlow::Break(()) = visit(key, value) {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Reader for MemoryStore {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Reader::get(&*self.lock().current, column, key)
    }

    fn scan(
        &self,
        column: Column,
        from: &[u8],
        to: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        // Release the lock first, so that `visit` may use the store.
        let current = Arc::clone(&self.lock().current);
        current.scan(column, from, to, visit)
    }
}

impl Store for MemoryStore {
    fn write(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        let contents = &mut *self.lock();
        let current = Arc::make_mut(&mut contents.current);
        for write in batch.writes {
            change(current, write.clone());
            contents.pending.push(write);
        }
        if durability == Durability::Synced {
            let synced = Arc::make_mut(&mut contents.synced);
            for write in contents.pending.drain(..) {
                change(synced, write);
            }
        }
        Ok(())
    }

    fn view(
        &self,
        read: &mut dyn FnMut(&dyn Reader) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let current = Arc::clone(&self.lock().current);
        read(&*current)
    }
}
