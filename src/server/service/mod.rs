//! The client operations: embed, extract, mark, trace and ledger access. Each is a method of
//! [`Service`].
//!
//! This layer is independent of HTTP and Raft. Image processing waits in the [`Scheduler`], records
//! go through [`LedgerAccess`], and admin requests go to the [`AdminHandle`].

pub mod admin;
mod analysis;
mod backup;
mod backup_references;
mod codecs;
mod copies;
mod cost;
mod covers;
mod delivery;
mod embed;
mod erasure;
mod error;
mod existing_copy;
mod extract;
pub mod failover;
mod keys;
mod last_backup;
mod listing;
mod mark;
mod originals;
mod program;
mod records;
mod references;
mod seed;
mod stats;
mod status;
mod test_runs;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod trace;
pub mod trace_request;
mod trace_response;
mod upload;
mod visitor_quota;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

pub use self::backup::ExportOptions;
pub use self::cost::ResponseForm;
pub use self::embed::{EmbedRequest, EmbedResult};
pub use self::error::{ProgramError, QuotaError, Result, ServiceError};
pub use self::extract::ExtractResult;
pub use self::listing::ListRequest;
pub use self::mark::{MarkRequest, MarkResult};
pub use self::stats::{NodeSettings, RequestStats};
pub use self::status::NotReady;
pub use self::trace::Tracer;
pub use self::trace_request::TraceRequest;

use stegcluster_api::cluster::ClusterStatus;
use stegcluster_api::ident::{NodeName, TokenName};
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::ledger::namesakes::Namesakes;
use stegcluster_cluster::observe::events::EventBus;
use stegcluster_cluster::observe::history::HistoryRecorder;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::observe::traffic::TrafficCounters;
use stegcluster_cluster::submit::LedgerAccess;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_platform::auth::Keyring;
use stegcluster_platform::observe::activity::ActivityFlag;
use stegcluster_platform::rt::ClientRt;
use stegcluster_stego::Codec;
use stegcluster_types::{CapacityResponse, Digest, Method, RobustCapacity};

use self::admin::{AdminHandle, AdminOp, AdminOutcome};
use self::codecs::WatermarkCodecs;
use self::visitor_quota::VisitorQuota;
use crate::references::References;
use crate::scheduler::{Requester, Reservation, Scheduler, SchedulerError};

/// Files up to this size are hashed and probed on the async thread, which takes about 20 µs.
const INLINE_BYTES_MAX: usize = 32 * 1024;
/// One for each value of a byte.
const COPY_LOCKS: usize = 256;
/// Capacity of the digest cache.
const DIGESTS_MAX: usize = 8;
const PIXEL_DIGESTS_MAX: usize = 1024;
/// The memory of the largest page of the ledger.
const PAGE_BYTES: u64 = 1 << 20;

/// The dependencies of a [`Service`], assembled by `node`.
pub struct ServiceDeps {
    /// Runs the service's own tasks. Cancelling its token also ends open event streams.
    pub rt: ClientRt,
    pub node: NodeName,
    /// Access to the ledger. A real node uses `ClusterLedger`.
    pub ledger: Arc<dyn LedgerAccess>,
    /// Has the index of that ledger's images.
    pub indexer: Indexer,
    pub scheduler: Arc<Scheduler>,
    /// The cover for requests without one.
    pub default_cover: Bytes,
    /// The cover cache, which embeds and watermarks share.
    pub covers: CoverCache,
    pub references: References,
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
    /// The cluster secret, which encrypts the keys in backups if the operator keeps it in a file.
    pub secret: Keyring,
    /// True if the client port serves HTTPS.
    pub has_tls: bool,
    /// Called before the record of a copy is acknowledged. It may block on the disk.
    pub on_copy: Arc<dyn Fn() + Send + Sync>,
}

/// How much a response may reveal to its client, on a route that anybody may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clearance {
    /// The response must not depend on the ledger's records.
    Visitor,
    /// The client may read records.
    Reader,
    /// The client has an admin token.
    Operator,
}

/// The operations that this node offers to clients. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<ServiceState>,
    /// See [`Service::for_request`].
    requester: Requester,
    clearance: Clearance,
    /// The memory of the request's body. Work on another thread holds it too, because that work
    /// keeps the body after the client has left.
    body: Arc<Mutex<Option<Reservation>>>,
}

struct ServiceState {
    deps: ServiceDeps,
    default_cover_sha256: Digest,
    /// By the SHA-256 of the file.
    pixel_digests: quick_cache::sync::Cache<Digest, Digest>,
    namesakes: Arc<Namesakes>,
    /// Held while a name is being erased.
    erasing: tokio::sync::Mutex<()>,
    /// A request for an existing copy holds the lock that its image and its recipient select, so
    /// that two such requests make one copy.
    copy_locks: [tokio::sync::Mutex<()>; COPY_LOCKS],
    /// Recently received images and their digests. The key is the length of the file.
    digests: quick_cache::sync::Cache<usize, (Bytes, Digest)>,
    codec: Arc<Codec>,
    watermarks: Arc<WatermarkCodecs>,
    visitor_quota: Mutex<VisitorQuota>,
}

impl Service {
    /// Creates the service. Hashing a large default cover blocks for about 100 ms.
    pub fn new(deps: ServiceDeps) -> Self {
        last_backup::update_metric(&deps.info.data_dir, &deps.metrics);
        let inner = ServiceState {
            pixel_digests: quick_cache::sync::Cache::new(PIXEL_DIGESTS_MAX),
            default_cover_sha256: Digest::sha256(&deps.default_cover),
            digests: quick_cache::sync::Cache::new(DIGESTS_MAX),
            codec: Arc::new(Codec::new(deps.covers.clone())),
            watermarks: Arc::default(),
            visitor_quota: Mutex::default(),
            namesakes: Arc::default(),
            erasing: tokio::sync::Mutex::default(),
            copy_locks: std::array::from_fn(|_| tokio::sync::Mutex::default()),
            deps,
        };
        Self {
            inner: Arc::new(inner),
            requester: Requester::Own,
            body: Arc::default(),
            clearance: Clearance::Visitor,
        }
    }

    /// Returns the service for one request.
    pub fn for_request(&self, requester: Requester, clearance: Clearance) -> Self {
        Self { inner: Arc::clone(&self.inner), requester, clearance, body: Arc::default() }
    }

    /// Returns who has sent this request.
    pub fn requester(&self) -> &Requester {
        &self.requester
    }

    /// Returns how much the response to this request may reveal.
    pub fn clearance(&self) -> Clearance {
        self.clearance
    }

    /// Returns the size limit of a body with files.
    pub fn body_bytes_max(&self) -> u64 {
        match self.requester {
            Requester::Own => stegcluster_api::limits::OWN_BODY_BYTES_MAX,
            Requester::Visitor { .. } => stegcluster_api::limits::BODY_BYTES_MAX,
        }
    }

    /// Waits until there are `bytes` of memory for the request's body.
    pub async fn reserve_body(&self, bytes: u64) -> Result<Reservation> {
        Ok(self.deps().scheduler.bodies.reserve(&self.requester, bytes).await?)
    }

    /// Keeps the `memory` of the request's body until the request and its work have ended.
    pub fn keep_body(&self, memory: Reservation) {
        *self.body.lock() = Some(memory);
    }

    /// Returns the memory of all request bodies, rounded up to whole MiB. The exact number would
    /// reveal the size of an embedded file.
    pub fn held_bytes(&self) -> u64 {
        self.deps().scheduler.bodies.reserved_bytes().next_multiple_of(1 << 20)
    }

    /// Waits until there is memory for a page of the ledger. Keep it until the page is sent.
    pub async fn reserve_page(&self) -> Result<Reservation> {
        Ok(self.deps().scheduler.pages.reserve(&self.requester, PAGE_BYTES).await?)
    }

    /// Updates the rejection metric if `error` is a queue timeout or an exceeded memory limit.
    pub fn count_rejected(&self, error: &ServiceError) {
        let reason = match error {
            ServiceError::Scheduler(SchedulerError::Busy { .. }) => "timeout",
            ServiceError::Scheduler(SchedulerError::TooLarge { .. }) => "size",
            _ => return,
        };
        self.deps().metrics.requests_rejected_total.with_label_values(&[reason]).inc();
    }

    /// Runs `job` on a codec thread, once a thread and `bytes` of memory are free.
    async fn run_job<T: Send + 'static>(
        &self,
        bytes: u64,
        job: impl FnOnce(Reservation) -> T + Send + 'static,
    ) -> Result<T> {
        let body = Arc::clone(&self.body);
        let job = move |memory| {
            let _body = body;
            job(memory)
        };
        Ok(self.deps().scheduler.run(&self.requester, bytes, job).await?)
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
    pub async fn capacity(
        &self,
        cover: Bytes,
        method: Option<Method>,
        bits: Option<u8>,
        encrypted: bool,
    ) -> Result<CapacityResponse> {
        let is_public = self.is_built_in(&cover, self.digest(&cover).await);
        let cover = self.probe(cover).await?;
        let cost = cost::capacity(cover.info());
        let job = move |_| {
            stegcluster_stego::safe_capacity_of_file(cover.open()?, method, bits, encrypted)
        };
        let mut response = self.run_job(cost, job).await??;
        if is_public {
            stegcluster_stego::report_public_cover(&mut response);
        }
        Ok(response)
    }

    /// Tests how large a robust secret in `cover` may be.
    pub async fn robust_capacity(&self, cover: Bytes) -> Result<RobustCapacity> {
        let cover = self.probe(cover).await?;
        let cost = cost::robust(cover.info());
        let job = move |_| stegcluster_stego::robust_capacity(cover.open()?);
        Ok(self.run_job(cost, job).await??)
    }

    /// Like [`Self::robust_capacity`], for the default cover.
    pub async fn default_robust_capacity(&self) -> Result<RobustCapacity> {
        self.robust_capacity(self.deps().default_cover.clone()).await
    }

    /// Returns the URL scheme of this cluster's nodes: `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.deps().has_tls { "https" } else { "http" }
    }

    /// Sends an admin operation to the node and waits for the outcome.
    pub async fn execute(&self, operation: AdminOp, by: Option<TokenName>) -> Result<AdminOutcome> {
        // Refresh the status faster, so that the effect is visible promptly.
        self.record_status_read();
        Ok(self.deps().admin.execute(operation, by).await?)
    }

    /// Runs `job` on a blocking thread, for slow work such as encoding megabytes as base64.
    pub async fn blocking<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let body = Arc::clone(&self.body);
        let job = move || {
            let _body = body;
            job()
        };
        self.request_rt().blocking(job).await
    }

    /// Returns the runtime that serves this request's connection. So the work of visitors stays on
    /// their threads.
    fn request_rt(&self) -> ClientRt {
        self.deps().rt.on_current_runtime()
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
        let joined = self.request_rt().spawn(name, work).await;
        joined.unwrap_or_else(|error| {
            Err(if error.is_panic() { ServiceError::Panicked } else { ServiceError::Stopping })
        })
    }
}
