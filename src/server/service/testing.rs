//! A service with a ledger in memory, for the tests of this module and of `http`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use stegcluster_api::cluster::{ClusterStatus, NodeMode, NodeStatus};
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::Record;
use stegcluster_cluster::ledger::apply::Applier;
use stegcluster_cluster::ledger::query::Ledger;
use stegcluster_cluster::ledger::state::LedgerState;
use stegcluster_cluster::ledger::{Command, Outcome};
use stegcluster_cluster::observe::events::EventBus;
use stegcluster_cluster::observe::metrics::Metrics;
use stegcluster_cluster::observe::traffic::TrafficCounters;
use stegcluster_cluster::store::{MemoryStore, Store, WriteDurability};
use stegcluster_cluster::submit::{LedgerAccess, LedgerFuture, Receipt, SubmitError};
use stegcluster_imaging::cache::CoverCache;
use stegcluster_platform::auth::{ClusterSecret, Keyring};
use stegcluster_platform::observe::activity::ActivityFlag;
use stegcluster_platform::rt::ClientRt;
use tokio::sync::{mpsc, watch};

use super::admin::{AdminHandle, AdminJob};
use super::{RequestStats, Service, ServiceDeps};
use crate::references::{ReferenceStore, References};
use crate::scheduler::{Scheduler, SchedulerLimits};

/// How long the status of a [`TestService`] is current.
pub(crate) const STATUS_LIFETIME: Duration = Duration::from_secs(3600);

/// A cluster of one node that commits immediately. It uses the real `apply` on a store in memory.
#[derive(Default)]
pub(crate) struct MemoryLedger {
    store: Arc<MemoryStore>,
    write_lock: Mutex<()>,
    /// While true, every commit and every barrier fails.
    pub(crate) without_quorum: AtomicBool,
    /// While true, they fail as in solo mode.
    pub(crate) is_solo: AtomicBool,
    /// If set, each commit waits for a permit of this semaphore.
    pub(crate) permits: Option<tokio::sync::Semaphore>,
}

impl MemoryLedger {
    fn check(&self) -> Result<(), SubmitError> {
        if self.is_solo.load(Ordering::SeqCst) {
            return Err(SubmitError::Solo);
        }
        if self.without_quorum.load(Ordering::SeqCst) {
            return Err(SubmitError::NoQuorum { waited: Duration::ZERO, leader: None });
        }
        Ok(())
    }

    fn apply(&self, command: Command) -> Outcome {
        let _guard = self.write_lock.lock();
        let store = &*self.store;
        let mut applier = Applier::new(store, LedgerState::load(store).unwrap());
        let outcome = applier.apply(command).unwrap();
        store.write(applier.finish().unwrap().0, WriteDurability::Synced).unwrap();
        outcome
    }

    pub(crate) async fn insert(&self, record: Record) {
        LedgerAccess::put(self, record).await.unwrap();
    }

    pub(crate) fn records(&self) -> Vec<Record> {
        Ledger::new(self.store.clone()).page(None, 1000).unwrap().0
    }
}

impl LedgerAccess for MemoryLedger {
    fn put(&self, record: Record) -> LedgerFuture<'_, Receipt> {
        Box::pin(async move {
            self.check()?;
            if let Some(permits) = &self.permits {
                permits.acquire().await.map_err(|_| SubmitError::Stopped)?.forget();
            }
            match self.apply(Command::Put { record }) {
                Outcome::Put { record, replayed } => Ok(Receipt { record, replayed }),
                other => panic!("a put had the outcome {other:?}"),
            }
        })
    }

    fn propose(&self, commands: Vec<Command>) -> LedgerFuture<'_, Vec<Outcome>> {
        Box::pin(async move {
            self.check()?;
            Ok(commands.into_iter().map(|command| self.apply(command)).collect())
        })
    }

    fn barrier(&self) -> LedgerFuture<'_, ()> {
        Box::pin(async move { self.check() })
    }

    fn end_test_run(&self, run: RecordId) -> LedgerFuture<'_, u64> {
        Box::pin(async move {
            self.check()?;
            match self.apply(Command::EndTestRun { run }) {
                Outcome::TestRunEnded { records } => Ok(records),
                other => panic!("ending a run had the outcome {other:?}"),
            }
        })
    }

    fn ledger(&self) -> Option<Ledger> {
        Some(Ledger::new(self.store.clone()))
    }
}

/// A service on node `n1`, with the other ends of its channels.
pub(crate) struct TestService {
    pub(crate) service: Service,
    pub(crate) ledger: Arc<MemoryLedger>,
    pub(crate) status: watch::Sender<Arc<ClusterStatus>>,
    /// Keeps the admin channel open.
    _operations: mpsc::Receiver<AdminJob>,
    pub(crate) rt: ClientRt,
    _data_dir: tempfile::TempDir,
}

impl TestService {
    /// Builds a service that runs on the current runtime.
    pub(crate) fn new() -> Self {
        Self::with_ledger(MemoryLedger::default())
    }

    pub(crate) fn with_ledger(ledger: MemoryLedger) -> Self {
        let ledger = Arc::new(ledger);
        let metrics = Arc::new(Metrics::new());
        let rt = ClientRt::new(tokio::runtime::Handle::current());
        let node: stegcluster_api::ident::NodeName = "n1".parse().unwrap();
        let (status, status_rx) = watch::channel(Arc::new(ClusterStatus {
            node: Some(node.clone()),
            ..ClusterStatus::default()
        }));
        let (admin, operations) = AdminHandle::channel(4);
        let data_dir = tempfile::tempdir().unwrap();
        std::fs::write(data_dir.path().join(stegcluster_config::datadir::IDENTITY_FILE), "")
            .unwrap();
        let store = Some(ReferenceStore::new(data_dir.path(), 0));
        let service = Service::new(ServiceDeps {
            rt: rt.clone(),
            node: node.clone(),
            ledger: ledger.clone(),
            indexer: Default::default(),
            scheduler: scheduler(&rt, &metrics),
            default_cover: default_cover(),
            covers: CoverCache::new(64 * 1024 * 1024),
            references: References::new(store, ledger.clone(), Default::default(), rt.clone()),
            metrics,
            stats: RequestStats::default(),
            status: status_rx,
            status_reads: ActivityFlag::new(Duration::from_secs(3)),
            status_refreshes: ActivityFlag::new(STATUS_LIFETIME),
            is_caught_up: Arc::new(AtomicBool::new(true)),
            admin,
            history: stegcluster_cluster::observe::history::HistoryRecorder::new(node.clone()),
            histories: tokio::sync::mpsc::channel(1).0,
            events: EventBus::new(node),
            traffic: TrafficCounters::default(),
            info: super::NodeSettings::default(),
            secret: Keyring::configured(ClusterSecret::from_bytes(&[b's'; 64]).unwrap()),
            has_tls: false,
            on_copy: Arc::new(|| {}),
        });
        Self { service, ledger, status, _operations: operations, rt, _data_dir: data_dir }
    }

    /// Publishes a status with this leader. `None` means no quorum.
    pub(crate) fn set_leader(&self, leader: Option<&str>) {
        self.status.send_modify(|status| {
            let status = Arc::make_mut(status);
            let own = NodeStatus::unknown("n1".parse().unwrap(), "127.0.0.1:1", "127.0.0.1:2");
            let mode = NodeMode::Normal;
            status.nodes = vec![NodeStatus { mode, healthy: true, voter: true, ..own }];
            status.term = 3;
            status.quorum = leader.is_some();
            status.leader_id = leader.map(|leader| leader.parse().unwrap());
            status.leader_address = leader.map(|_| "127.0.0.1:9999".into());
        });
    }
}

/// Returns a scheduler with 64 MiB for bodies, and 192 MiB for jobs.
pub(crate) fn scheduler(rt: &ClientRt, metrics: &Arc<Metrics>) -> Arc<Scheduler> {
    let queue_timeout = Duration::from_secs(60);
    let limits =
        SchedulerLimits { memory_bytes: 256 << 20, spare_bytes: 0, threads: 1, queue_timeout };
    Scheduler::start(limits, rt, Arc::clone(metrics), Default::default()).unwrap()
}

/// Returns a small cover, to keep the tests fast.
pub(crate) fn default_cover() -> Bytes {
    stegcluster_imaging::synthetic::dataset(0).unwrap()
}
