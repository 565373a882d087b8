//! A store in memory, for tests and simulations. A simulated crash loses everything that was not
//! synced.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Batch, Column, Reader, Result, Store, Visitor, WriteDurability, WriteOp};

type KeyMap = BTreeMap<(Column, Vec<u8>), Vec<u8>>;

#[derive(Debug, Default)]
struct MemoryState {
    /// The data that readers see, shared copy-on-write with snapshots.
    current: Arc<KeyMap>,
    /// The data that would survive a crash.
    synced: Arc<KeyMap>,
    /// Writes that are in `current` but not yet in `synced`, in order.
    pending: Vec<WriteOp>,
}

/// An in-memory [`Store`] that tracks which writes are synced.
#[derive(Debug, Default)]
pub struct MemoryStore {
    state: Mutex<MemoryState>,
}

impl MemoryStore {
    /// Drops everything that was not synced, like a power cut.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        state.current = Arc::clone(&state.synced);
        state.pending.clear();
    }

    /// Reads the data that would survive a power cut now.
    pub fn read_stable<T>(&self, read: impl FnOnce(&dyn Reader) -> T) -> T {
        read(&*self.state.lock().synced)
    }

    /// Returns a copy of the data that would survive a power cut now.
    pub fn stable(&self) -> Self {
        let synced = Arc::clone(&self.state.lock().synced);
        let current = Arc::clone(&synced);
        Self { state: Mutex::new(MemoryState { current, synced, pending: Vec::new() }) }
    }
}

fn apply(keys: &mut KeyMap, write: WriteOp) {
    match write {
        WriteOp::Put { column, key, value } => {
            keys.insert((column, key), value);
        }
        WriteOp::Delete { column, key } => {
            keys.remove(&(column, key));
        }
        WriteOp::DeleteRange { column, from, to } => {
            if from < to {
                let in_range: Vec<_> =
                    keys.range((column, from)..(column, to)).map(|(key, _)| key.clone()).collect();
                for key in in_range {
                    keys.remove(&key);
                }
            }
        }
    }
}

impl Reader for KeyMap {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(BTreeMap::get(self, &(column, key.to_vec())).cloned())
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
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
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Reader::get(&*self.state.lock().current, column, key)
    }

    fn scan(&self, column: Column, from: &[u8], to: &[u8], visit: &mut Visitor<'_>) -> Result<()> {
        // Release the lock first, so that `visit` may use the store.
        let current = Arc::clone(&self.state.lock().current);
        current.scan(column, from, to, visit)
    }
}

impl Store for MemoryStore {
    fn write(&self, batch: Batch, durability: WriteDurability) -> Result<()> {
        let state = &mut *self.state.lock();
        let current = Arc::make_mut(&mut state.current);
        for write in batch.writes {
            apply(current, write.clone());
            state.pending.push(write);
        }
        if durability == WriteDurability::Synced {
            let synced = Arc::make_mut(&mut state.synced);
            for write in state.pending.drain(..) {
                apply(synced, write);
            }
        }
        Ok(())
    }

    fn view(&self, read: &mut dyn FnMut(&dyn Reader) -> Result<()>) -> Result<()> {
        let current = Arc::clone(&self.state.lock().current);
        read(&*current)
    }
}
