//! The consensus part of a node: bootstrap, Raft, the failure detector and the peer routes. Clients
//! reach the ledger through the [`Submitter`]. Begin with [`Replica::open`] and [`Replica::run`].

mod error;
mod leadership;
mod own_address;
mod state;
mod test_runs;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use stegcluster_api::admin::TransferReport;
use stegcluster_api::cluster::{NodeCondition, NodeStatus};
use stegcluster_api::ident::Term;
use stegcluster_api::limits;
use stegcluster_config::ServeConfig;
use stegcluster_config::datadir::DataDir;
use stegcluster_platform::auth::PeerAuth;
use stegcluster_platform::net::callers::Callers;
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::net::handshake::PortSecurity;
use stegcluster_platform::net::serve::ServeLimits;
use stegcluster_platform::net::{self, TcpListener};
use stegcluster_platform::observe::warnings::Warnings;
use stegcluster_platform::rt::RaftRt;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use self::error::NodeError;
pub use self::own_address::LOST_ADDRESS_WARNING;
use crate::bootstrap::{self, Bootstrap, BootstrapError, MemberIdentity};
use crate::detector::health::Health;
use crate::detector::{self, LastContact, Suspicion};
use crate::membership::{self, Members, Reporter};
use crate::observe::events::{EventBus, EventKind};
use crate::observe::metrics::Metrics;
use crate::peer::addresses::Location;
use crate::peer::envelope::LocalPeer;
use crate::peer::link::Links;
use crate::peer::routes::Routes;
use crate::peer_status::PeerStatuses;
use crate::raft::{self, Consensus, ConsensusCell, TransferError};
use crate::state::{Dismissal, PeerRefusal, StateChannel};
use crate::store::{Disk, LogWriter, Store, StoreError};
use crate::submit::{ClusterLedger, CodecBacklog, Submitter};
use crate::view::LeaderView;

/// How long Raft may take to flush its last entries and stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The consensus part of a node. Clones share their state.
#[derive(Clone)]
pub struct Replica {
    /// The settings with which the node started.
    pub config: Arc<ServeConfig>,
    /// The runtime for consensus tasks, which must never block.
    pub rt: RaftRt,
    /// The connections to the peers.
    pub links: Links,
    /// What each peer has last reported about itself.
    pub statuses: PeerStatuses,
    /// Empty until the node has a cluster and Raft has started.
    pub consensus: ConsensusCell,
    /// Changes the membership while this node leads.
    pub members: Members,
    /// Raft publishes the leader and the members here. Until it starts, the view is the default.
    pub views: watch::Sender<Arc<LeaderView>>,
    /// The node's state, which decides what it does with a write.
    pub state: StateChannel,
    /// The local failure detector's opinion of the leader.
    pub suspicion: Suspicion,
    /// The node's own condition, such as a stuck disk or a lost quorum.
    pub health: Health,
    /// The state of the store's disk.
    pub disk: Disk,
    /// The counters and gauges that the node exports.
    pub metrics: Arc<Metrics>,
    /// Broadcasts this node's events to subscribers.
    pub events: EventBus,
    /// The node's current warnings for the operator.
    pub warnings: Warnings,
    /// Whether another node refuses this one.
    pub refusal: PeerRefusal,
    /// Who connects to the Raft port.
    pub callers: Callers,
    /// Forms or joins a cluster, and responds to other nodes that do so.
    pub bootstrap: Bootstrap,
    contact: LastContact,
    submitter: Submitter,
    store: Arc<dyn Store>,
    writer: LogWriter,
    datadir: Arc<DataDir>,
}

/// What a node gives its [`Replica`] besides the store. The default has a disk that is always
/// healthy, accepts every peer, and does no image work.
#[derive(Default)]
pub struct NodeContext {
    /// The disk to which the store reports its errors.
    pub disk: Disk,
    /// How the node authenticates its peers.
    pub trust: PeerAuth,
    /// The server keeps this up to date.
    pub codec_backlog: CodecBacklog,
}

impl Replica {
    /// Creates all parts. Starts nothing yet. May block on the disk.
    pub fn open(
        config: &ServeConfig,
        rt: RaftRt,
        store: Arc<dyn Store>,
        datadir: Arc<DataDir>,
        NodeContext { disk, trust, codec_backlog }: NodeContext,
    ) -> Result<Self, NodeError> {
        let config = Arc::new(config.clone());
        let sender = LocalPeer::new(config.id.clone());
        let links = Links::new(rt.clone(), sender, FaultGate::default()).with_trust(trust);
        links.move_to(Location::at_start(&config));
        let events = EventBus::new(config.id.clone());
        let warnings = Warnings::default();
        let refusal = PeerRefusal::new(config.id.clone(), warnings.clone());
        let bootstrap = Bootstrap::open(
            Arc::clone(&config),
            Arc::clone(&datadir),
            links.clone(),
            events.clone(),
            warnings.clone(),
            refusal.clone(),
        )?;
        let metrics = Arc::new(Metrics::new());
        let writer = LogWriter::start(Arc::clone(&store), Arc::clone(&metrics))
            .map_err(NodeError::Runtime)?;
        let consensus = ConsensusCell::default();
        let views = watch::Sender::default();
        let health = Health::default();
        let submitter = Submitter::new(
            Arc::clone(&consensus),
            views.subscribe(),
            links.clone(),
            health.clone(),
            codec_backlog,
        );
        Ok(Self {
            links,
            statuses: PeerStatuses::default(),
            members: Members::new(&config, &consensus),
            consensus,
            views,
            metrics,
            events,
            contact: LastContact::default(),
            suspicion: Suspicion::default(),
            health,
            state: StateChannel::default(),
            disk,
            warnings,
            refusal,
            callers: Callers::default(),
            rt,
            store,
            writer,
            datadir,
            bootstrap,
            config,
            submitter,
        })
    }

    /// Returns the node's data directory.
    pub fn datadir(&self) -> &DataDir {
        &self.datadir
    }

    /// Returns the node's database.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::clone(&self.store)
    }

    /// Returns the submitter, through which clients reach the ledger.
    pub fn submitter(&self) -> Submitter {
        self.submitter.clone()
    }

    /// Returns the service layer's access to the ledger.
    pub fn ledger(&self) -> ClusterLedger {
        ClusterLedger {
            submitter: self.submitter(),
            state: self.state.clone(),
            store: Arc::clone(&self.store),
        }
    }

    /// Adds the peer routes. `own_status` returns this node's status, for the peer checks.
    pub fn mount(
        &self,
        routes: &mut Routes,
        own_status: impl Fn() -> NodeStatus + Clone + Send + Sync + 'static,
    ) {
        let gate = self.links.faults();
        raft::mount(routes, &self.consensus, &self.contact, &self.suspicion, &self.events, gate);
        raft::mount_checks(routes, &self.consensus, own_status);
        raft::mount_snapshots(routes, &self.consensus, &self.contact);
        let views = self.views.subscribe();
        let timings = &self.config.timings;
        detector::mount(routes, &self.links, &self.suspicion, &views, timings);
        self.bootstrap.mount(routes, &self.consensus);
        membership::mount(routes, &self.members);
        self.submitter().mount(routes);
        let cell = Arc::clone(&self.consensus);
        routes.report_callers_to(self.callers.clone());
        routes.authorize_with(move |sender| membership::authorize(&cell, sender));
    }

    /// Starts the background tasks, such as the failure detector. They run until the runtime stops.
    /// Also serves `routes` to peers, if there is a `listener`.
    pub fn start(&self, listener: Option<TcpListener>, routes: Routes) {
        self.start_detector();
        self.rt.spawn_until_stop("state", state::publish(self.clone()));
        self.rt.spawn_until_stop("test runs", test_runs::expire(self.clone()));
        self.rt.spawn_until_stop("leadership", leadership::report(self.clone()));
        let Some(listener) = listener else { return };
        let affordable =
            (self.config.settings.memory_mib * limits::PEER_CONNECTIONS_PER_MIB) as usize;
        let peers = ServeLimits {
            connections_max: limits::PEER_CONNECTIONS_MAX
                .min(affordable)
                .min(net::connection_budget()),
            buffer_bytes: limits::PEER_BUFFER_BYTES,
            idle_max: limits::PEER_IDLE_TIMEOUT,
            linger: Duration::ZERO,
            drain_max: Duration::ZERO,
            visitor_runtime: None,
        };
        let service = routes.into_service(self.links.sender().clone(), self.links.faults().clone());
        let stop = self.rt.token().clone();
        let gate = self.links.faults().clone();
        let security = PortSecurity::Peers(self.links.trust().clone(), self.callers.clone());
        self.rt.spawn_until_stop("own address", own_address::follow(self.clone()));
        self.rt.spawn("Raft port", async move {
            net::serve::serve(listener, &gate, security, peers, stop, service).await;
        });
    }

    fn start_detector(&self) {
        let (campaigns, campaigning) = mpsc::channel(1);
        self.rt.spawn_until_stop(
            "campaigns",
            raft::run_campaigns(
                campaigning,
                Arc::clone(&self.consensus),
                self.config.timings,
                self.events.clone(),
                Arc::clone(&self.metrics),
            ),
        );
        self.rt.spawn_until_stop(
            "detector",
            detector::run(detector::DetectorContext {
                timings: self.config.timings,
                links: self.links.clone(),
                views: self.views.subscribe(),
                contact: self.contact.clone(),
                suspicion: self.suspicion.clone(),
                campaigns,
                events: self.events.clone(),
                metrics: Arc::clone(&self.metrics),
            }),
        );
    }

    /// Bootstraps or joins a cluster, then runs until `stop` is cancelled or a fatal error occurs.
    pub fn run<'a>(&'a self, stop: &'a CancellationToken) -> BoxFuture<'a, Result<(), NodeError>> {
        // An async fn is compiled in the crate that awaits it, and this one contains all of
        // openraft. The box keeps that code in this crate, so that it is compiled once.
        Box::pin(self.run_unboxed(stop))
    }

    async fn run_unboxed(&self, stop: &CancellationToken) -> Result<(), NodeError> {
        let bootstrap = self.bootstrap.clone();
        // Cancelling is as safe as a crash: each step is stored atomically.
        let bootstrap =
            stop.clone().run_until_cancelled_owned(async move { bootstrap.run().await });
        let formed = self.rt.spawn("bootstrap", bootstrap).await;
        let formed = formed.map_err(|error| NodeError::Failed(error.to_string()))?;
        let membership = match formed {
            None => return Ok(()),
            Some(Err(BootstrapError::Dismissed(cause))) => return Err(self.dismissed(cause)),
            Some(formed) => formed?,
        };
        let started = self.start_consensus(membership).await;
        let (consensus, stuck, dismissed) = started.map_err(|error| match error {
            // Treat a disk error at startup like one at run time.
            NodeError::Raft(raft::StartError::Store(cause)) => self.on_disk_error(&cause),
            error => self.disk.failure().map_or(error, |cause| self.on_disk_error(&cause)),
        })?;
        // Wait for a Raft failure in a separate task. Waiting here would wake this thread on every
        // Raft update.
        let (failed_tx, failed) = oneshot::channel();
        let failing = consensus.clone();
        self.rt.spawn_until_stop("failure watch", async move {
            // Sending fails if the node is already stopping.
            let _ = failed_tx.send(failing.wait_for_failure().await);
        });
        let result = tokio::select! {
            () = stop.cancelled() => Ok(()),
            cause = self.disk.failed() => Err(self.on_disk_error(&cause)),
            Ok(cause) = failed => Err(NodeError::Failed(cause)),
            cause = consensus.wait_for_rollback() => {
                Err(NodeError::Corrupt { dir: self.config.data_dir.clone(), cause })
            }
            () = consensus.wait_until_outdated() => Err(self.on_outdated().await),
            Ok(stalled) = stuck => Err(self.disk_stuck(stalled)),
            Ok(error) = dismissed => Err(error),
        };
        // Prefer the disk's error: Raft may fail first, but does not report the cause.
        match self.disk.failure() {
            Some(cause) if result.is_err() => Err(self.on_disk_error(&cause)),
            _ => result,
        }
    }

    /// Publishes the disk's condition, and returns the matching fatal error.
    pub fn on_disk_error(&self, cause: &StoreError) -> NodeError {
        let error = NodeError::from_store(&self.config.data_dir, cause);
        let condition = match error {
            NodeError::DiskFull { .. } => NodeCondition::FullDisk,
            NodeError::Corrupt { .. } => NodeCondition::CorruptDisk,
            NodeError::MissingFiles { .. } => NodeCondition::MissingFiles,
            _ => NodeCondition::FailedDisk,
        };
        // `run` may call this twice for one error, which should be reported once.
        if self.health.set(condition).is_some() {
            let node = self.config.id.clone();
            let condition = condition.to_string();
            self.emit(EventKind::ConditionChanged { node, condition });
            tracing::error!(cause = %error, "this node stops serving because of its disk");
        }
        error
    }

    /// Starts Raft and the tasks that depend on it. The first receiver fires if the disk hangs for
    /// too long, the second if this node must leave the cluster.
    async fn start_consensus(
        &self,
        membership: MemberIdentity,
    ) -> Result<(Consensus, oneshot::Receiver<Duration>, oneshot::Receiver<NodeError>), NodeError>
    {
        // From now on, messages from outside the cluster are rejected.
        self.links.sender().join(membership.cluster, membership.raft_id);
        let consensus = Consensus::start(
            raft::RaftContext {
                me: membership.raft_id,
                cluster: membership.cluster,
                cluster_name: self.config.cluster_name.clone(),
                founders: membership.founders.iter().map(bootstrap::Founder::to_member).collect(),
                contacts: self.config.has_raft_port().then(|| self.config.contacts().collect()),
                timings: self.config.timings,
                snapshots: self.config.snapshots,
                store: Arc::clone(&self.store),
                writer: self.writer.clone(),
                links: self.links.clone(),
                statuses: self.statuses.clone(),
                suspicion: self.suspicion.clone(),
                health: self.health.clone(),
                metrics: Arc::clone(&self.metrics),
                disk: self.disk.clone(),
            },
            self.views.clone(),
        )
        .await?;
        let stuck = watchdog::start(self.clone(), consensus.clone()).map_err(NodeError::Runtime)?;
        // This cannot fail: only this line sets the value.
        let _ = self.consensus.set(consensus.clone());
        // The state depends on both, and the first views came before Raft was in the cell.
        self.views.send_modify(|_| {});
        self.rt.spawn_until_stop("first election", consensus.clone().start_first_election());
        let watching = self.bootstrap.clone().watch_pending_founders(consensus.clone());
        self.rt.spawn_until_stop("pending founders", watching);
        let converging = membership::converge(self.members.clone(), consensus.clone());
        self.rt.spawn_until_stop("converge", converging);
        let (dismissed_tx, dismissed) = oneshot::channel();
        let following = self.clone().follow_membership(consensus.clone());
        let disk = self.disk.clone();
        self.rt.spawn_until_stop("membership", async move {
            if let Some(error) = disk.run_until_failure(following).await {
                // Sending fails if the node is already stopping.
                let _ = dismissed_tx.send(error);
            }
        });
        Ok((consensus, stuck, dismissed))
    }

    /// Runs until this node must leave its cluster, and returns the error with which it exits.
    async fn follow_membership(self, consensus: Consensus) -> NodeError {
        let reporter = Reporter {
            config: Arc::clone(&self.config),
            instance: self.datadir.identity().instance,
            consensus,
            members: self.members.clone(),
            state: self.state.clone(),
            refusal: self.refusal.clone(),
            events: self.events.clone(),
        };
        self.dismissed(reporter.run().await)
    }

    /// Keeps a supervisor's restart from leading again, and returns the fatal error.
    async fn on_outdated(&self) -> NodeError {
        let replica = self.clone();
        let mark = move || {
            if let Err(cause) = replica.datadir().mark_outdated() {
                tracing::error!(%cause, "cannot mark the data as old; do not start this node again");
            }
        };
        self.rt.blocking(mark).await;
        self.dismissed(Dismissal::Outdated { name: self.config.id.clone() })
    }

    fn dismissed(&self, cause: Dismissal) -> NodeError {
        NodeError::Dismissed { dir: self.config.data_dir.clone(), cause }
    }

    /// Transfers leadership if this node leads other voters. Logs `cause` and any failure.
    pub async fn transfer_leadership(&self, cause: &str) {
        let Some(consensus) = self.consensus.get() else { return };
        if consensus.view().voters().count() <= 1 {
            return;
        }
        match consensus.transfer_leadership(None).await {
            Ok(transfer) => self.report_transfer(&transfer, cause),
            Err(TransferError::NotLeader) => {}
            Err(error) => {
                tracing::warn!(cause = %error, "{cause}, and the leadership transfer failed");
            }
        }
    }

    /// Logs a leadership transfer and emits its event.
    pub fn report_transfer(&self, transfer: &TransferReport, cause: &str) {
        let TransferReport { old_leader, new_leader, term, elapsed_ms } = transfer.clone();
        tracing::info!(
            leader = %new_leader, term, elapsed_ms, cause, "transferred leadership"
        );
        let node = old_leader;
        let to = new_leader;
        let cause = cause.to_owned();
        self.events.emit(Term(term), EventKind::Transferred { node, to, cause });
    }

    /// Emits an event about a change on this node.
    pub fn emit(&self, change: EventKind) {
        self.events.emit(self.views.borrow().term, change);
    }

    /// Stops Raft after it has written its queued entries.
    pub async fn shutdown(&self) -> Result<(), NodeError> {
        let Some(consensus) = self.consensus.get() else { return Ok(()) };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, consensus.shutdown()).await.is_ok() {
            return Ok(());
        }
        let age = consensus.writing_since().map(|since| since.elapsed());
        Err(self.disk_stuck(age.unwrap_or(SHUTDOWN_TIMEOUT)))
    }

    fn disk_stuck(&self, stalled: Duration) -> NodeError {
        NodeError::DiskStuck { dir: self.config.data_dir.clone(), stalled }
    }
}
