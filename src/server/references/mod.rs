//! Gives this node every reference that the ledger calls for. Begin with [`References`].
//!
//! `wanted` derives from the ledger which references should exist, and `store` has those on this
//! node's disk. `peers` has the messages between the members. `spread` sends a new reference to all
//! members, and `fetch` gets what this node still lacks.
//!
//! **A node stores a reference only while its own ledger wants it.** So nothing undoes an erasure,
//! and no reference stays without a record.

mod checksum;
mod fetch;
mod file;
mod index;
mod offers;
mod peers;
mod spread;
mod store;
pub mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use stegcluster_api::cluster::ReferenceStatus;
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::replica::Replica;
use stegcluster_cluster::store::StoreError;
use stegcluster_cluster::submit::LedgerAccess;
use stegcluster_platform::rt::ClientRt;
use stegcluster_types::Digest;

pub use self::fetch::{Holder, Loss};
pub use self::file::{ReferenceFile, Unusable};
use self::offers::Offers;
pub use self::peers::Peer;
use self::peers::Peers;
pub use self::spread::Shortfall;
use self::spread::Spreading;
pub use self::store::{ReferenceError, ReferenceStore};
use self::wanted::MissingReferences;

/// The ids of some references. See [`stegcluster_api::record::Record::reference_id`].
pub type Ids = Arc<BTreeSet<Digest>>;

/// How many references are written at once. The file system then syncs them together.
pub const WRITES_MAX: usize = 8;

/// The references of one node, and its view of those of the other members. Clones share their state.
#[derive(Clone)]
pub struct References {
    /// `None` if the references are turned off.
    store: Option<ReferenceStore>,
    ledger: Arc<dyn LedgerAccess>,
    indexer: Indexer,
    rt: ClientRt,
    peers: Peers,
    state: Arc<SharedState>,
}

#[derive(Default)]
struct SharedState {
    /// Held while the disk is read.
    missing: Mutex<MissingReferences>,
    /// What the peers have last reported in the background. Every other survey begins with this.
    offers: Mutex<Offers>,
    /// Held while a peer sends references, so that none is fetched twice.
    fetching: tokio::sync::Mutex<()>,
    /// The new references that a majority does not have yet.
    spreading: Mutex<BTreeMap<Digest, Spreading>>,
    /// `None` until the references have been counted.
    counted: Mutex<Option<ReferenceStatus>>,
}

impl References {
    /// Returns the references of a node without peers.
    pub fn new(
        store: Option<ReferenceStore>,
        ledger: Arc<dyn LedgerAccess>,
        indexer: Indexer,
        rt: ClientRt,
    ) -> Self {
        Self { store, ledger, indexer, rt, peers: Peers::default(), state: Arc::default() }
    }

    /// Returns the references of `replica`, which keeps them in `store` unless they are turned off.
    pub fn of(replica: &Replica, store: ReferenceStore, indexer: Indexer, rt: ClientRt) -> Self {
        let store = replica.config.settings.references.then_some(store);
        let alone = Self::new(store, Arc::new(replica.ledger()), indexer, rt);
        Self { peers: Peers::of(replica), ..alone }
    }

    /// Returns `None` if the references are turned off.
    pub fn store(&self) -> Option<&ReferenceStore> {
        self.store.as_ref()
    }

    /// Returns true if another member may keep references.
    pub fn has_keeping_peer(&self) -> bool {
        self.peers.all().iter().any(|peer| peer.revision.is_some() || !peer.has_status)
    }

    /// Returns what the node's status says about its references. Does not block.
    pub fn status(&self) -> Option<ReferenceStatus> {
        let counted = (*self.state.counted.lock())?;
        Some(ReferenceStatus { revision: self.store()?.revision(), ..counted })
    }

    /// Returns the references that this node has.
    pub async fn held(&self) -> Ids {
        let Some(store) = self.store.clone() else { return Ids::default() };
        self.rt.blocking(move || store.ids()).await
    }

    /// Returns the references that this node's ledger wants, and that the node lacks.
    pub async fn missing(&self) -> Result<Ids, StoreError> {
        let Some(ledger) = self.ledger.ledger() else { return Ok(Ids::default()) };
        let this = self.clone();
        let update = move || {
            let mut missing = this.state.missing.lock();
            let index = this.indexer.update(&ledger)?;
            let held = this.store().map(ReferenceStore::ids).unwrap_or_default();
            missing.update(&ledger, &index, &held)
        };
        self.rt.blocking(update).await
    }

    /// Checks that this node could keep another reference.
    async fn check_free_space(&self) -> Result<(), ReferenceError> {
        let store = self.store.clone().ok_or(ReferenceError::TurnedOff)?;
        self.rt.blocking(move || store.check_free_space()).await
    }

    /// Stores `file` durably. Returns false if the ledger does not want it.
    async fn keep(&self, file: &ReferenceFile) -> Result<bool, ReferenceError> {
        if self.keep_if_wanted(file).await? {
            return Ok(true);
        }
        // This node may not have applied the image's copy yet.
        self.ledger.barrier().await.map_err(ReferenceError::ledger)?;
        self.keep_if_wanted(file).await
    }

    /// Like [`Self::keep`], by the ledger as it is now.
    async fn keep_if_wanted(&self, file: &ReferenceFile) -> Result<bool, ReferenceError> {
        let store = self.store.clone().ok_or(ReferenceError::TurnedOff)?;
        let Some(ledger) = self.ledger.ledger() else { return Ok(false) };
        let file = file.clone();
        let is_wanted = move |id| wanted::is_wanted(&ledger, id).map_err(ReferenceError::ledger);
        self.rt.blocking(move || store.add_if(&file, is_wanted)).await
    }
}
