//! The use cases of clients: embed, extract, mark, trace and so on. Begin with [`Service`]: each
//! use case is one of its methods.
//!
//! The use cases know neither HTTP nor Raft. Picture work runs on the [`Pool`], records go through
//! [`LedgerAccess`], and operators' commands go to the [`Operator`].

pub mod admin;
mod admission;
mod cost;
mod covers;
mod embed;
mod error;
mod extract;
mod mark;
mod records;
mod stats;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod trace;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

pub use self::admission::{Kind, Permit, body_share};
pub use self::embed::{EmbedRequest, Embedded};
pub use self::error::ServiceError;
pub use self::extract::Extracted;
pub use self::mark::{MarkRequest, Marked};
pub use self::records::RecordsPage;
pub use self::stats::{About, RequestStats};

use self::admin::{Done, Operation, Operator};
use self::admission::Admission;
use self::mark::Marks;
use crate::api::cluster::{ClusterStatus, Mode};
use crate::api::codec::CapacityResponse;
use crate::auth::Keyring;
use crate::consensus::submit::LedgerAccess;
use crate::host::rt::ClientRt;
use crate::ident::{NodeName, TokenName};
use crate::imaging::cache::Covers;
use crate::imaging::decode::{self, Appraisal};
use crate::observe::activity::Recent;
use crate::observe::events::Events;
use crate::observe::metrics::Metrics;
use crate::observe::traffic::Traffic;
use crate::pool::{Memory, Need, Pool, PoolError};
use crate::record::{Digest, Method};
use crate::stego::Codec;
use crate::{limits, stego};

/// Files up to this size are hashed and inspected on the async thread, which takes some 20 µs.
const LOOK_BYTES_MAX: usize = 32 * 1024;
/// Most files whose digests are cached.
const DIGESTS_MAX: usize = 8;

/// Everything that [`Service::new`] needs. The module `node` builds it.
pub struct ServiceParts {
    /// Runs the service's own tasks. Cancelling its token also ends open event streams.
    pub rt: ClientRt,
    pub node: NodeName,
    /// Access to the ledger. A real node uses `LedgerOrJournal`.
    pub ledger: Arc<dyn LedgerAccess>,
    pub pool: Pool,
    /// The cover for requests without one.
    pub default_cover: Bytes,
    /// The cover cache, which embeds and watermarks share.
    pub covers: Covers,
    /// Memory for the bodies of all requests together. The pool has its own memory.
    pub body_bytes: u64,
    /// How long a request may wait before its work begins. Beyond it: [`ServiceError::Late`].
    pub patience: Duration,
    pub metrics: Arc<Metrics>,
    /// `http` records each API request here, and `node` reads the figures for its status.
    pub stats: RequestStats,
    pub status: watch::Receiver<Arc<ClusterStatus>>,
    /// Records when somebody reads the status. `node` then updates the status more often.
    pub readers: Recent,
    pub operator: Operator,
    pub events: Events,
    /// Counts the messages that this node sends to its peers.
    pub traffic: Traffic,
    pub about: About,
    /// The cluster's secret. It encrypts the keys of invisible marks in backups.
    pub secret: Keyring,
    /// The file with the nodes' CA certificate; `None` where clients use plain HTTP.
    pub ca: Option<PathBuf>,
}

/// Everything a client may ask of this node. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<Inner>,
}

struct Inner {
    parts: ServiceParts,
    default_cover_sha256: Digest,
    admission: Admission,
    reading: Arc<Semaphore>,
    /// Enlarged copies of the default cover and their digests. The key is the number of doublings.
    own_covers: Mutex<HashMap<u32, (Bytes, Digest)>>,
    /// Recently received images and their digests. The key is the length of the file.
    digests: quick_cache::sync::Cache<usize, (Bytes, Digest)>,
    codec: Arc<Codec>,
    marks: Arc<Marks>,
}

impl Service {
    /// Hashes the default cover, which takes some 100 ms for a large one.
    pub fn new(parts: ServiceParts) -> Self {
        let inner = Inner {
            default_cover_sha256: Digest::of(&parts.default_cover),
            admission: Admission::new(parts.body_bytes, parts.patience),
            reading: Arc::new(Semaphore::new(limits::PAGES_AT_ONCE_MAX)),
            own_covers: Mutex::default(),
            digests: quick_cache::sync::Cache::new(DIGESTS_MAX),
            codec: Arc::new(Codec::new(parts.covers.clone())),
            marks: Arc::default(),
            parts,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Waits until a request with a body of `bytes` may start. Call this before reading the body,
    /// and keep the permit as long as the body is in memory.
    ///
    /// # Errors
    /// [`ServiceError::Late`], [`ServiceError::TooCostly`].
    pub async fn admit(&self, kind: Kind, bytes: u64) -> Result<Permit, ServiceError> {
        let permit = self.inner.admission.admit(kind, bytes).await;
        self.parts().metrics.requests_held_bytes.set(self.inner.admission.held_bytes() as i64);
        permit
    }

    /// Waits until this request may read a page of the ledger. Keep the permit until the page is
    /// sent. A page takes up to a megabyte, so the number of pages in memory is limited.
    ///
    /// # Errors
    /// [`ServiceError::Late`]
    pub async fn reading_place(&self) -> Result<OwnedSemaphorePermit, ServiceError> {
        let patience = self.parts().patience;
        let waiting = Arc::clone(&self.inner.reading).acquire_owned();
        let place = tokio::time::timeout(patience, waiting).await;
        // The semaphore is never closed.
        place.map_err(|_| ServiceError::Late { patience })?.map_err(|_| ServiceError::Stopping)
    }

    /// Estimates how long a new large job would wait for a codec thread.
    pub fn busy(&self) -> Duration {
        self.parts().pool.wait()
    }

    /// Counts a request that failed with `error`, if it was refused for lack of time or memory.
    pub fn count_refused(&self, error: &ServiceError) {
        let reason = match error {
            ServiceError::Late { .. } => "late",
            ServiceError::TooCostly { .. } => "size",
            _ => return,
        };
        self.parts().metrics.requests_refused_total.with_label_values(&[reason]).inc();
    }

    /// Runs `job` on a codec thread, once a thread and the needed memory are free.
    async fn on_codec<T: Send + 'static>(
        &self,
        need: Need,
        patience: Duration,
        job: impl FnOnce(Memory) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.parts().pool.run(need, patience, job).await.map_err(|error| match error {
            PoolError::Late => ServiceError::Late { patience: self.parts().patience },
            PoolError::TooLarge { max_bytes } => {
                ServiceError::TooCostly { bytes: need.bytes, max_bytes }
            }
            PoolError::Panicked => ServiceError::Panicked,
            PoolError::Stopped => ServiceError::Stopping,
        })
    }

    /// Runs `look`, which reads a picture's header or hashes the file. Large files are handled on a
    /// blocking thread. This includes reading a header, which may follow megabytes of metadata.
    async fn look<T: Send + 'static>(
        &self,
        file_bytes: usize,
        look: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if file_bytes <= LOOK_BYTES_MAX { look() } else { self.blocking(look).await }
    }

    /// Reads a picture's header, which decides the cost of work on the picture.
    async fn appraise(&self, picture: &Bytes) -> Result<Appraisal, ServiceError> {
        let picture = picture.clone();
        Ok(self.look(picture.len(), move || decode::appraise(&picture)).await?)
    }

    /// Returns how much the node's own cover can carry with each method. An embed can carry more,
    /// because it may enlarge this cover.
    ///
    /// # Errors
    /// The picture cannot be read.
    pub async fn own_capacity(
        &self,
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
    ) -> Result<CapacityResponse, ServiceError> {
        let cover = self.parts().default_cover.clone();
        // Only a client that asks for a JPEG gets one from the node's own cover.
        let method = method.unwrap_or(stego::usual_method(encrypted));
        let look = move || stego::capacity(&cover, Some(method), bits, encrypted);
        Ok(self.look(self.parts().default_cover.len(), look).await?)
    }

    /// Returns how much a cover can carry with each method, and how much of it is safe.
    ///
    /// # Errors
    /// The pool refused the job, or the picture cannot be read.
    pub async fn capacity(
        &self,
        cover: Bytes,
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
        permit: Permit,
    ) -> Result<CapacityResponse, ServiceError> {
        let appraisal = self.appraise(&cover).await?;
        let look = move |_| stego::safe_capacity(&cover, method, bits, encrypted);
        Ok(self.on_codec(cost::of_capacity(&appraisal), permit.patience(), look).await??)
    }

    /// Returns the URL scheme of this cluster's nodes: `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.parts().ca.is_some() { "https" } else { "http" }
    }

    /// Returns the cluster as this node sees it now.
    pub fn status(&self) -> Arc<ClusterStatus> {
        Arc::clone(&self.parts().status.borrow())
    }

    /// Notes that somebody reads the status, so that it is updated more often for a while.
    pub fn note_reader(&self) {
        self.parts().readers.note();
    }

    /// Returns whether this node leads a cluster that has a quorum.
    pub fn leads(&self) -> bool {
        let status = self.parts().status.borrow();
        status.quorum && status.leader_id.as_ref() == Some(&self.parts().node)
    }

    /// Returns whether this node reaches no quorum but can acknowledge records alone.
    pub fn serves_alone(&self) -> bool {
        let status = self.parts().status.borrow();
        let own = status.nodes.iter().find(|node| node.id == self.parts().node);
        own.is_some_and(|own| own.mode == Mode::Solo && own.healthy)
    }

    /// Passes an operator's command to the node and waits for the result.
    ///
    /// # Errors
    /// [`ServiceError::Operate`]
    pub async fn operate(
        &self,
        operation: Operation,
        by: Option<TokenName>,
    ) -> Result<Done, ServiceError> {
        // The operator will look at the status to see the effect.
        self.note_reader();
        Ok(self.parts().operator.operate(operation, by).await?)
    }

    /// Runs `job` on a blocking thread, for slow work such as encoding megabytes as base64.
    pub async fn blocking<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        self.parts().rt.blocking(job).await
    }

    /// Returns the parts that the service was built from: metrics, events and so on.
    pub fn parts(&self) -> &ServiceParts {
        &self.inner.parts
    }

    /// Runs `work` to its end, even if this future is dropped.
    async fn detached<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<T, ServiceError>> + Send + 'static,
    ) -> Result<T, ServiceError> {
        // A task returns no value if it panics, which is logged, or if its runtime shuts down.
        let joined = self.parts().rt.spawn(name, work).await;
        joined.unwrap_or_else(|error| {
            Err(if error.is_panic() { ServiceError::Panicked } else { ServiceError::Stopping })
        })
    }
}
