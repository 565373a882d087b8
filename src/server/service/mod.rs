//! The client operations: embed, extract, mark, trace and ledger access. Each is a method of
//! [`Service`].
//!
//! This layer is independent of HTTP and Raft. Image processing runs on the [`Pool`], records go
//! through [`LedgerAccess`], and admin requests go to the [`AdminHandle`].

pub mod admin;
mod backup;
mod codecs;
mod copies;
mod covers;
mod embed;
mod erasure;
mod error;
mod extract;
pub mod failover;
mod keys;
mod listing;
mod mark;
mod program;
mod recipients;
mod records;
mod response_memory;
mod seed;
mod stats;
mod status;
mod test_runs;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod trace;
mod upload;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};

pub use self::embed::{EmbedRequest, EmbedResult};
pub use self::error::{ProgramError, Result, ServiceError};
pub use self::extract::ExtractResult;
pub use self::listing::ListRequest;
pub use self::mark::{MarkRequest, MarkResult};
pub use self::stats::{NodeSettings, RequestStats};
pub use self::status::NotReady;
pub use self::trace::TraceRequest;
pub use crate::scheduler::admission::{Permit, WorkKind, body_share};
pub use crate::scheduler::pages::PagePermit;
use crate::scheduler::pages::PageSlots;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::{NodeName, TokenName};
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::observe::events::EventBus;
use stegcluster_cluster::observe::history::HistoryRecorder;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::observe::traffic::TrafficCounters;
use stegcluster_cluster::submit::LedgerAccess;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::cost::JobCost;
use stegcluster_platform::auth::Keyring;
use stegcluster_platform::observe::activity::ActivityFlag;
use stegcluster_platform::rt::ClientRt;
use stegcluster_stego::{Codec, cost};
use stegcluster_types::{CapacityResponse, Digest, Method, RobustCapacity};

use self::admin::{AdminHandle, AdminOp, AdminOutcome};
use self::codecs::WatermarkCodecs;
use crate::scheduler::admission::{AdmissionController, Requester};
use crate::scheduler::fair_share::{ClientId, Ticket};
use crate::scheduler::pool::{Pool, PoolError, Reservation};

/// Files up to this size are hashed and probed on the async thread, which takes about 20 µs.
const INLINE_BYTES_MAX: usize = 32 * 1024;
/// Capacity of the digest cache.
const DIGESTS_MAX: usize = 8;
const PIXEL_DIGESTS_MAX: usize = 1024;

/// The dependencies of a [`Service`], assembled by `node`.
pub struct ServiceDeps {
    /// Runs the service's own tasks. Cancelling its token also ends open event streams.
    pub rt: ClientRt,
    pub node: NodeName,
    /// Access to the ledger. A real node uses `ClusterLedger`.
    pub ledger: Arc<dyn LedgerAccess>,
    /// Has the index of that ledger's images.
    pub indexer: Indexer,
    pub pool: Pool,
    /// The cover for requests without one.
    pub default_cover: Bytes,
    /// The cover cache, which embeds and watermarks share.
    pub covers: CoverCache,
    /// Memory for the bodies of all requests together. The pool has its own memory.
    pub body_bytes: u64,
    /// How long a request may queue before it fails with [`ServiceError::QueueTimeout`].
    pub queue_timeout: Duration,
    pub metrics: Arc<Metrics>,
    /// Request rate and latency. Written by `http`, and read by `node` for the status.
    pub stats: RequestStats,
    /// The last published status. Read it with [`Service::status`], because it expires.
    pub status: watch::Receiver<Arc<ClusterStatus>>,
    /// Tracks status reads. `node` refreshes the status more often while it has readers.
    pub status_reads: ActivityFlag,
    /// Active while the Raft runtime refreshes `status`.
    pub status_refreshes: ActivityFlag,
    /// True while this node is a member that has caught up.
    pub is_caught_up: Arc<AtomicBool>,
    pub admin: AdminHandle,
    pub events: EventBus,
    /// What this node has seen of failovers.
    pub history: HistoryRecorder,
    /// The queue of the task that collects the histories of all members.
    pub histories: mpsc::Sender<failover::HistoryRequest>,
    /// Counts the messages that this node sends to its peers.
    pub traffic: TrafficCounters,
    pub info: NodeSettings,
    /// The cluster secret, which encrypts the watermark keys in backups.
    pub secret: Keyring,
    /// True if the client port serves HTTPS.
    pub has_tls: bool,
}

/// How much a response may reveal to its client, on a route that anybody may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clearance {
    /// The response must not depend on the ledger's records.
    Visitor,
    /// The client may read records.
    Reader,
    /// The client is on this node's machine, or has an admin token.
    Operator,
}

/// The operations that this node offers to clients. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<ServiceState>,
    /// See [`Service::for_request`].
    requester: Requester,
    clearance: Clearance,
}

struct ServiceState {
    deps: ServiceDeps,
    default_cover_sha256: Digest,
    /// By the SHA-256 of the file.
    pixel_digests: quick_cache::sync::Cache<Digest, Digest>,
    /// Held while a name is being erased.
    erasing: tokio::sync::Mutex<()>,
    admission: Arc<AdmissionController>,
    pages: PageSlots,
    /// Recently received images and their digests. The key is the length of the file.
    digests: quick_cache::sync::Cache<usize, (Bytes, Digest)>,
    codec: Arc<Codec>,
    watermarks: Arc<WatermarkCodecs>,
}

impl Service {
    /// Creates the service. Hashing a large default cover blocks for about 100 ms.
    pub fn new(deps: ServiceDeps) -> Self {
        let inner = ServiceState {
            pixel_digests: quick_cache::sync::Cache::new(PIXEL_DIGESTS_MAX),
            default_cover_sha256: Digest::sha256(&deps.default_cover),
            admission: AdmissionController::new(deps.body_bytes, deps.queue_timeout),
            pages: PageSlots::new(),
            digests: quick_cache::sync::Cache::new(DIGESTS_MAX),
            codec: Arc::new(Codec::new(deps.covers.clone())),
            watermarks: Arc::default(),
            erasing: tokio::sync::Mutex::default(),
            deps,
        };
        Self {
            inner: Arc::new(inner),
            requester: Requester::default(),
            clearance: Clearance::Visitor,
        }
    }

    /// Returns the service for one request. Its slots, memory and jobs count for `client`.
    pub fn for_request(&self, client: ClientId, clearance: Clearance) -> Self {
        let requester = Requester { client, ..Requester::default() };
        Self { inner: Arc::clone(&self.inner), requester, clearance }
    }

    /// Returns how much the response to this request may reveal.
    pub fn clearance(&self) -> Clearance {
        self.clearance
    }

    /// Runs `work`, but drops it if this request must give its memory to another client. Use it for
    /// each long wait between [`Self::admit`] and the submission of a record.
    ///
    /// # Errors
    /// [`ServiceError::Preempted`]
    pub async fn unless_evicted<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        self.requester.evicted.run_until_cancelled(work).await.ok_or(ServiceError::Preempted)
    }

    /// Waits until a request with a body of `bytes` may start. Call this before reading the body,
    /// and keep the permit as long as the body is in memory.
    ///
    /// # Errors
    /// [`ServiceError::QueueTimeout`], [`ServiceError::MemoryLimit`].
    pub async fn admit(&self, kind: WorkKind, bytes: u64) -> Result<Permit> {
        Ok(self.inner.admission.admit(self.requester.clone(), kind, bytes).await?)
    }

    /// Returns the memory of all request bodies, rounded up to whole MiB. The exact number would
    /// reveal the size of an embedded file.
    pub fn held_bytes(&self) -> u64 {
        self.inner.admission.reserved_bytes().next_multiple_of(1 << 20)
    }

    /// Waits until this request may read a page of the ledger. Keep the permit until the page is
    /// sent. A page takes up to a megabyte, so the number of pages in memory is limited.
    ///
    /// # Errors
    /// [`ServiceError::QueueTimeout`]
    pub async fn page_permit(&self) -> Result<PagePermit> {
        let timeout = self.deps().queue_timeout;
        let is_operator = self.clearance == Clearance::Operator;
        let waiting = self.inner.pages.acquire(&self.requester.client, is_operator);
        let permit = tokio::time::timeout(timeout, waiting).await;
        permit
            .map_err(|_| ServiceError::QueueTimeout { timeout })?
            .map_err(|_| ServiceError::Stopping)
    }

    /// Estimates how long a new large job would wait for a codec thread.
    pub fn estimated_wait(&self) -> Duration {
        self.deps().pool.estimated_wait()
    }

    /// Updates the rejection metric if `error` is a queue timeout or an exceeded memory limit.
    pub fn count_rejected(&self, error: &ServiceError) {
        let reason = match error {
            ServiceError::QueueTimeout { .. } => "timeout",
            ServiceError::MemoryLimit { .. } => "size",
            _ => return,
        };
        self.deps().metrics.requests_rejected_total.with_label_values(&[reason]).inc();
    }

    /// Runs `job` on a codec thread, once a thread and the needed memory are free.
    async fn run_job<T: Send + 'static>(
        &self,
        cost: JobCost,
        timeout: Duration,
        job: impl FnOnce(Reservation) -> T + Send + 'static,
    ) -> Result<T> {
        let client = self.requester.client.clone();
        // The other half of the timeout is left for a preempted job to end.
        let ticket = Ticket { client, timeout, grace: self.deps().queue_timeout / 2 };
        let slot = self.requester.hold_slot();
        let job = move |reservation| {
            let _slot = slot;
            job(reservation)
        };
        let result = self.unless_evicted(self.deps().pool.run(cost, ticket, job)).await?;
        result.map_err(|error| match error {
            PoolError::TooSlow { timeout } => ServiceError::TooSlow { timeout },
            PoolError::Preempted => ServiceError::Preempted,
            PoolError::TimedOut => {
                ServiceError::QueueTimeout { timeout: self.deps().queue_timeout }
            }
            PoolError::TooLarge { max_bytes } => {
                ServiceError::MemoryLimit { bytes: cost.bytes, max_bytes }
            }
            PoolError::Panicked => ServiceError::Panicked,
            PoolError::Stopped => ServiceError::Stopping,
        })
    }

    /// Runs `job` inline for a small file, otherwise on a blocking thread. Even parsing a header
    /// can be slow, because megabytes of metadata may precede it.
    async fn offload_if_large<T: Send + 'static>(
        &self,
        file_bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if file_bytes <= INLINE_BYTES_MAX { job() } else { self.blocking(job).await }
    }

    /// Returns the default cover's capacity with each method, without enlargement.
    ///
    /// # Errors
    /// The image cannot be read.
    pub async fn default_capacity(
        &self,
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
    ) -> Result<CapacityResponse> {
        let cover = self.deps().default_cover.clone();
        // The default cover uses the `jpeg` method only on explicit request.
        let method = method.unwrap_or(stegcluster_stego::default_method(encrypted));
        let job = move || stegcluster_stego::capacity(&cover, Some(method), bits, encrypted);
        let mut response = self.offload_if_large(self.deps().default_cover.len(), job).await?;
        stegcluster_stego::report_public_cover(&mut response);
        Ok(response)
    }

    /// Returns a cover's maximum and safe capacity with each method.
    ///
    /// # Errors
    /// The pool rejected the job, or the image cannot be read.
    pub async fn capacity(
        &self,
        cover: Bytes,
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
        mut permit: Permit,
    ) -> Result<CapacityResponse> {
        let is_public = self.is_built_in(&cover, self.digest(&cover).await);
        let cover = self.probe(cover, &mut permit).await?;
        let cost = cost::capacity(cover.info());
        let job = move |_| {
            stegcluster_stego::safe_capacity_of_file(cover.open()?, method, bits, encrypted)
        };
        let mut response = self.run_job(cost, permit.timeout(), job).await??;
        if is_public {
            stegcluster_stego::report_public_cover(&mut response);
        }
        Ok(response)
    }

    /// Tests how large a robust secret in `cover` may be.
    ///
    /// # Errors
    /// The pool rejected the job, or the image cannot be read.
    pub async fn robust_capacity(
        &self,
        cover: Bytes,
        permit: &mut Permit,
    ) -> Result<RobustCapacity> {
        let cover = self.probe(cover, permit).await?;
        let cost = cost::robust_capacity(cover.info());
        let job = move |_| stegcluster_stego::robust_capacity(cover.open()?);
        Ok(self.run_job(cost, permit.timeout(), job).await??)
    }

    /// Like [`Self::robust_capacity`], for the default cover.
    ///
    /// # Errors
    /// The node is busy.
    pub async fn default_robust_capacity(&self) -> Result<RobustCapacity> {
        let mut permit = self.admit(WorkKind::Codec, 0).await?;
        self.robust_capacity(self.deps().default_cover.clone(), &mut permit).await
    }

    /// Returns the URL scheme of this cluster's nodes: `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.deps().has_tls { "https" } else { "http" }
    }

    /// Sends an admin operation to the node and waits for the outcome.
    ///
    /// # Errors
    /// [`ServiceError::Admin`]
    pub async fn execute(&self, operation: AdminOp, by: Option<TokenName>) -> Result<AdminOutcome> {
        // Refresh the status faster, so that the effect is visible promptly.
        self.record_status_read();
        Ok(self.deps().admin.execute(operation, by).await?)
    }

    /// Runs `job` on a blocking thread, for slow work such as encoding megabytes as base64.
    pub async fn blocking<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let slot = self.requester.hold_slot();
        let job = move || {
            let _slot = slot;
            job()
        };
        self.deps().rt.blocking(job).await
    }

    /// Returns the service's dependencies.
    pub fn deps(&self) -> &ServiceDeps {
        &self.inner.deps
    }

    /// Runs `work` to completion even if this future is dropped.
    async fn detached<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        // Joining fails if the task panicked (already logged) or the runtime shut down.
        let joined = self.deps().rt.spawn(name, work).await;
        joined.unwrap_or_else(|error| {
            Err(if error.is_panic() { ServiceError::Panicked } else { ServiceError::Stopping })
        })
    }
}
