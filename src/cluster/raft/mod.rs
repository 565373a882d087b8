//! Connects the node to openraft. No other module uses openraft.
//!
//! Begin with [`Consensus`], which the rest of the node uses to propose commands, read
//! consistently, watch the leader, and change members. Then read `options`, the log (`log_store`,
//! and [`LogWriter`], which writes it), `state_machine`, and the messages between nodes (`network`
//! sends them, `rpc` receives them). `progress` defines the health of the cluster.

mod batches;
mod denials;
mod divergence;
mod election;
mod founding;
mod heartbeat;
mod leader_transfer;
mod log_match;
pub mod log_store;
mod members;
mod monitor;
mod network;
mod options;
mod peer_check;
mod pipeline;
mod progress;
mod purge;
mod reads;
pub mod recover;
mod rollback;
mod rpc;
#[cfg(feature = "simulation")]
mod sim_runtime;
mod snapshot;
pub mod state_machine;
pub mod types;
mod view;

#[cfg(any(test, feature = "simulation"))]
pub mod testing;
#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

pub use denials::{Ballot, DeniedRequest};
pub use election::run_campaigns;
use futures_util::StreamExt;
pub use leader_transfer::TransferError;
pub use members::ConfigChange;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteOption;
pub use rpc::{ConsensusCell, mount, mount_checks};
pub use snapshot::mount as mount_snapshots;
use state_machine::{MembershipCache, SharedHead, StateMachine};
use stegcluster_api::cluster::{Role, VoteDenial};
use stegcluster_api::ident::{ClusterUuid, FORMAT, LogPosition, RaftId};
use stegcluster_api::limits::READS_PER_ROUND_MAX;
use stegcluster_config::{Contact, SnapshotConfig, Timings};
use stegcluster_platform::clock;
use stegcluster_platform::rt::RaftRt;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::observe::metrics::Metrics;

#[cfg(feature = "simulation")]
use stegcluster_platform::sim::mutation::{self, Bug};
use types::TypeConfig;

use crate::detector::Suspicion;
use crate::detector::health::Health;
use crate::ledger::chain::ChainHead;
use crate::ledger::export::discard_unfinished;
use crate::ledger::membership::{IdStatus, MembershipTable};
use crate::ledger::query::Ledger;
use crate::ledger::{Command, Outcome};
use crate::peer::addresses::Location;
use crate::peer::link::Links;
use crate::peer_status::PeerStatuses;
use crate::store::{Disk, LogWriter, Store, StoreError};
use crate::view::{LeaderView, Member};

type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Why a proposal failed. The command may still have been committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node cannot commit the command now. The next leader may still commit it, so a retry
    /// must use the same record id.
    #[error("this node is not the leader")]
    NotLeader,
    /// Raft has stopped on this node permanently.
    #[error("consensus has stopped: {0}")]
    Stopped(String),
}

/// Why Raft failed to start.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the timings contradict each other: {0}")]
    Options(#[from] openraft::ConfigError),
    #[error("the Raft log and the ledger are inconsistent: {0}")]
    State(String),
}

/// The configuration and dependencies of [`Consensus`].
pub struct RaftContext {
    /// This node's Raft id.
    pub me: RaftId,
    /// The cluster that this node has founded or joined.
    pub cluster: ClusterUuid,
    /// The `cluster` setting.
    pub cluster_name: String,
    /// The first voters of the cluster; empty for a node that joined later.
    pub founders: Vec<Member>,
    /// The other nodes according to this node's settings. `None` for a node without a Raft port.
    pub contacts: Option<Vec<Contact>>,
    /// The heartbeat interval, the election timeouts and the disk's time limits.
    pub timings: Timings,
    /// When Raft takes a snapshot, and how much of the log it then keeps.
    pub snapshots: SnapshotConfig,
    /// The database with Raft's log and the ledger.
    pub store: Arc<dyn Store>,
    /// Writes Raft's log and vote to `store`.
    pub writer: LogWriter,
    /// The connections to the peers, and the runtime for Raft's tasks.
    pub links: Links,
    /// Where the peer checks record each member's status.
    pub statuses: PeerStatuses,
    /// The local failure detector's opinion of the leader.
    pub suspicion: Suspicion,
    /// The node's condition, by which it accepts or refuses writes.
    pub health: Health,
    /// The node's metrics, which Raft updates.
    pub metrics: Arc<Metrics>,
    /// The disk that `store` writes to.
    pub disk: Disk,
}

impl RaftContext {
    /// Returns where `member` is: this node, or a peer that has responded since this node started.
    fn location(&self, member: RaftId) -> Option<Location> {
        let addresses = self.links.addresses();
        if member == self.me { Some(addresses.own()) } else { addresses.location(member) }
    }
}

/// A handle to this node's running Raft instance. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    ctx: Arc<RaftContext>,
    raft: Raft,
    view: watch::Receiver<Arc<LeaderView>>,
    /// Held while this node receives and installs a snapshot.
    snapshot_lock: Arc<tokio::sync::Mutex<()>>,
    /// See [`Self::snapshot_bytes`]. Only the holder of `snapshot_lock` changes it.
    snapshot_bytes: Arc<AtomicU64>,
    /// A single permit, held during a leadership transfer.
    transferring: Arc<Semaphore>,
    /// The queue of linearizable reads that need a read index.
    reads: mpsc::Sender<reads::PendingRead>,
    denials: denials::VoteDenials,
    head: SharedHead,
    membership: MembershipCache,
    log: log_store::LogStore,
    rollback: Arc<rollback::RollbackGuard>,
    comparisons: divergence::Comparisons,
    checks: Arc<peer_check::PeerChecks>,
    /// When the leader last renewed its lease. A chunk of a snapshot does not renew it.
    #[cfg(feature = "simulation")]
    last_append: crate::detector::LastContact,
}

fn propose_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
            ProposeError::NotLeader
        }
        other => ProposeError::Stopped(other.to_string()),
    }
}

impl Consensus {
    /// Starts Raft from the stored state, and publishes every new view on `views`.
    pub async fn start(
        ctx: RaftContext,
        views: watch::Sender<Arc<LeaderView>>,
    ) -> Result<Self, StartError> {
        let ctx = Arc::new(ctx);
        let RaftContext { timings, store, links, metrics, .. } = &*ctx;
        let rt = links.rt();
        let options = options::options(&ctx.cluster_name, timings, &ctx.snapshots)?;
        let me = ctx.me;
        let cluster = ctx.cluster;
        let (log, head, (rollback, start_batch)) = {
            let own_rt = rt.clone();
            let store = Arc::clone(store);
            let writer = ctx.writer.clone();
            let metrics = Arc::clone(metrics);
            rt.blocking(move || {
                discard_unfinished(&*store)?;
                state_machine::count_test_records(Arc::clone(&store), &metrics)?;
                let head = Ledger::new(Arc::clone(&store)).head()?;
                let rollback = rollback::RollbackGuard::open(cluster, me, &*store)?;
                let log = log_store::LogStore::open(own_rt, store, writer)?;
                Ok::<_, StoreError>((log, head, rollback))
            })
            .await?
        };
        ctx.writer.write_and_wait(start_batch).await?;
        if let Some(entry) = founding::first_entry(&ctx.founders) {
            log.append_if_new(entry).await?;
        }
        let rollback = Arc::new(rollback);
        let head = SharedHead::new(head.into());
        let machine = StateMachine::new(
            rt.clone(),
            Arc::clone(store),
            Arc::clone(metrics),
            Arc::clone(&head),
        );
        machine.load_membership().await?;
        let membership = machine.membership.clone();
        let denials = denials::VoteDenials::default();
        let network = network::Network {
            links: links.clone(),
            denials: denials.clone(),
            rollback: Arc::clone(&rollback),
            log: log.clone(),
            voter_logs: log_match::VoterLogs::default(),
        };
        let raft = Raft::new(ctx.me.0, Arc::new(options), network, log.clone(), machine)
            .await
            .map_err(|error| StartError::State(error.to_string()))?;
        let view = views.subscribe();
        let (replication, reported) = watch::channel(None);
        let publishing = view::publish(Arc::clone(&ctx), raft.clone(), views, reported);
        rt.spawn_until_stop("leader view", publishing);
        let (reads, waiting) = mpsc::channel(READS_PER_ROUND_MAX);
        let rounds = reads::ReadIndexWorker { ctx: Arc::clone(&ctx), raft: raft.clone() };
        rt.spawn_until_stop("reads", rounds.run(waiting));
        let transferring = Arc::new(Semaphore::new(1));
        let consensus = Self {
            ctx,
            raft,
            view,
            snapshot_lock: Arc::default(),
            snapshot_bytes: Arc::default(),
            transferring,
            reads,
            denials,
            head,
            membership,
            log,
            rollback,
            comparisons: divergence::Comparisons::default(),
            checks: Arc::default(),
            #[cfg(feature = "simulation")]
            last_append: Default::default(),
        };
        let rt = consensus.rt();
        let this = || consensus.clone();
        // A node without a Raft port has nothing to announce. It may also be running on a
        // copy of a live member's data, and contacting that cluster would make the live member
        // appear rolled back.
        if consensus.ctx.contacts.is_some() {
            let checking = consensus.ctx.disk.clone().run_until_failure(this().check_peers());
            rt.spawn_until_stop("peer checks", async { checking.await.unwrap_or_default() });
        }
        rt.spawn_until_stop("replication monitor", this().monitor(replication));
        rt.spawn_until_stop("step down", this().step_down_when_stalled());
        let Self { rollback, ctx, .. } = this();
        // Ignore the error: the node reports a failed write and exits.
        let persisting = async move { drop(rollback.persist(&ctx.writer).await) };
        rt.spawn_until_stop("checkpoints", persisting);
        Ok(consensus)
    }

    /// Waits until a peer proves that this node's disk was rolled back, and returns the evidence.
    /// The node must then stop, and rejoin as a new member. Cancel-safe.
    pub async fn wait_for_rollback(&self) -> String {
        self.rollback.detected().await
    }

    /// Returns this node's Raft id.
    pub fn me(&self) -> RaftId {
        self.ctx.me
    }

    /// Returns the cluster's id.
    pub fn cluster(&self) -> ClusterUuid {
        self.ctx.cluster
    }

    /// Returns the connections to the peers.
    pub fn links(&self) -> &Links {
        &self.ctx.links
    }

    /// Returns the Raft runtime.
    pub fn rt(&self) -> &RaftRt {
        self.ctx.links.rt()
    }

    /// Subscribes to this node's view of the leader and the members.
    pub fn views(&self) -> watch::Receiver<Arc<LeaderView>> {
        self.view.clone()
    }

    /// Returns this node's newest view.
    pub fn view(&self) -> Arc<LeaderView> {
        Arc::clone(&self.view.borrow())
    }

    /// Returns the local replica of the ledger, which may be stale.
    pub fn ledger(&self) -> Ledger {
        Ledger::new(Arc::clone(&self.ctx.store))
    }

    /// Returns the head of the local hash chain, without disk I/O.
    pub fn head(&self) -> ChainHead {
        *self.head.lock()
    }

    /// Returns the membership table of the local ledger, without disk I/O.
    pub fn table(&self) -> Arc<MembershipTable> {
        Arc::clone(&self.membership.table.borrow())
    }

    /// Subscribes to the membership table of the local ledger.
    pub fn tables(&self) -> watch::Receiver<Arc<MembershipTable>> {
        self.membership.table.subscribe()
    }

    /// Returns true once a leader has stored [`FORMAT`] in the ledger, and with it the membership
    /// table.
    pub fn has_current_format(&self) -> bool {
        *self.membership.format.borrow() >= FORMAT
    }

    /// Returns what the local membership table says about this node.
    pub fn own_status(&self) -> IdStatus {
        self.table().status(self.links().sender().name(), self.me())
    }

    /// Waits until the Raft task has handled a request, or has stopped. Cancel-safe.
    pub async fn ping(&self) {
        // An error only means that Raft has stopped.
        let _ = self.raft.is_initialized().await;
    }

    /// Commits a command on a majority of the voters, applies it and returns its outcome. Only the
    /// leader can do this.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        let mut outcomes = self.propose_all([command]).await;
        outcomes.pop().unwrap_or_else(|| Err(ProposeError::Stopped("no outcome".into())))
    }

    /// Like [`Self::propose`], but for several commands, which share writes to the log and messages
    /// to followers. Returns one outcome for each command, in the same order.
    pub async fn propose_all(
        &self,
        commands: impl IntoIterator<Item = Command>,
    ) -> Vec<Result<Outcome, ProposeError>> {
        let commands: Vec<Command> = commands.into_iter().collect();
        let count = commands.len();
        let mut outcomes = Vec::with_capacity(count);
        let fatal = match self.raft.client_write_many(commands, WriteOption::default()).await {
            Err(fatal) => Some(fatal.to_string()),
            Ok(mut written) => loop {
                match written.next().await {
                    None => break None,
                    Some(Err(fatal)) => break Some(fatal.to_string()),
                    Some(Ok(Ok(entry))) => outcomes.push(Ok(entry.response)),
                    Some(Ok(Err(error))) => outcomes.push(Err(propose_error(error))),
                }
            },
        };
        let cause = fatal.unwrap_or_else(|| "the Raft task ended".into());
        outcomes.resize(count, Err(ProposeError::Stopped(cause)));
        outcomes
    }

    /// Returns the log index that a node must apply before it serves a linearizable read. A quorum
    /// first confirms that this node is still the leader: see `reads`.
    pub async fn read_index(&self) -> Result<u64, ProposeError> {
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::ReadWithoutIndex) && self.view().is_leader() {
            return Ok(self.view().committed);
        }
        #[cfg(feature = "simulation")]
        if mutation::is_active(Bug::TrustOldResponses) {
            let read = self.raft.get_read_log_id(openraft::ReadPolicy::LeaseRead).await;
            return match read {
                Ok((index, _)) => Ok(index.index()),
                Err(_) => Err(ProposeError::NotLeader),
            };
        }
        let (read, index) = oneshot::channel();
        // An error means that the runtime is stopping.
        let stopping = || ProposeError::Stopped("the node is stopping".into());
        self.reads.send(read).await.map_err(|_| stopping())?;
        index.await.unwrap_or_else(|_| Err(stopping()))
    }

    /// Waits until this node has applied `index`.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ProposeError> {
        let mut metrics = self.raft.data_metrics();
        loop {
            let applied = metrics.borrow_watched().last_applied.map_or(0, |last| last.index());
            if applied >= index {
                return Ok(());
            }
            if metrics.changed().await.is_err() {
                return Err(ProposeError::Stopped("the Raft task ended".into()));
            }
        }
    }

    /// Returns when the current write to the log began, or `None` if there is none.
    pub fn writing_since(&self) -> Option<clock::Instant> {
        self.ctx.writer.writing_since()
    }

    /// Writes a few bytes to the log's disk if nothing was written for `interval`, so that a stuck
    /// disk is noticed. Never waits.
    pub fn probe_disk(&self, interval: Duration) {
        self.ctx.writer.probe_disk(interval);
    }

    /// Returns the send time of the last message that a quorum acknowledged to this leader.
    pub fn quorum_acked_at(&self) -> Option<clock::Instant> {
        view::quorum_acked_at(&self.raft.metrics().borrow_watched())
    }

    /// Returns this node's role in Raft and, on a leader, the milliseconds since a quorum
    /// acknowledged it.
    pub fn role(&self) -> (Role, Option<f64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let role = match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Unknown,
        };
        (role, view::quorum_acked_at(&metrics).map(|at| clock::millis(at.elapsed())))
    }

    /// Returns the voters that denied this node their vote in the present election, with their
    /// reasons.
    pub fn denials(&self) -> Vec<VoteDenial> {
        // A node without a leader asks again after each election timeout.
        let timeout = Duration::from_millis(self.ctx.timings.election_timeout_max_ms);
        let over_since = clock::now().checked_sub(self.ctx.links.extended(2 * timeout));
        self.denials.of_present_election(over_since, self.view().last_log.term)
    }

    /// Returns the newest request to which the [denials](Self::denials) belong.
    pub fn denied_request(&self) -> Option<DeniedRequest> {
        if self.denials().is_empty() { None } else { self.denials.newest_request() }
    }

    /// Returns the positions of up to `count` of the log's newest entries, oldest first.
    pub fn log_tail(&self, count: usize) -> Vec<LogPosition> {
        self.log.newest_ids(count).iter().map(|id| types::position(Some(id))).collect()
    }

    /// Waits until Raft stops by itself, and returns the cause. Raft stops after a disk error,
    /// because a node that cannot trust its own state must not vote.
    ///
    /// # Cancel safety
    /// Safe: it only waits.
    pub async fn wait_for_failure(&self) -> String {
        // Wait for the channel to close when Raft's task ends. `server_metrics` changes rarely,
        // whereas `metrics` would wake this task on every record and heartbeat.
        let mut server = self.raft.server_metrics();
        while server.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the Raft task ended".into(),
        }
    }

    /// Stops Raft on this node, and then finishes the queued writes to the log.
    pub async fn shutdown(&self) {
        // An error means that Raft had stopped before.
        let _ = self.raft.shutdown().await;
        self.ctx.writer.close().await;
    }
}
