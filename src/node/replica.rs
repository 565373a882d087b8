//! The consensus part of a node: cluster formation, Raft, the failure detector, and the messages of
//! other nodes. The caller provides the store and the port. Clients reach the ledger through the
//! [`Submitter`]. Begin with [`Replica::open`] and [`Replica::run`].

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::{NodeError, leadership, solo, version, watchdog};
use crate::api::cluster::{Condition, Transferred};
use crate::auth::PeerTrust;
use crate::clock;
use crate::config::ServeConfig;
use crate::consensus::bootstrap::{self, Formation, Membership};
use crate::consensus::detector::health::Health;
use crate::consensus::detector::{self, Contact, Verdict};
use crate::consensus::peer::envelope::Sender;
use crate::consensus::peer::link::Links;
use crate::consensus::peer::routes::Routes;
use crate::consensus::raft::{self, Consensus, HandOverError, LateConsensus};
use crate::consensus::solo::{Drain, Journal, Sink, Solo};
use crate::consensus::submit::{FormerCluster, LedgerOrJournal, Submitter};
use crate::consensus::view::LeaderView;
use crate::host::datadir::DataDir;
use crate::host::net::faults::Gate;
use crate::host::net::handshake::Guard;
use crate::host::net::serve::ServeLimits;
use crate::host::net::{self, TcpListener};
use crate::host::rt::RaftRt;
use crate::host::store::{Disk, LogWriter, Store, StoreError};
use crate::ident::Term;
use crate::limits;
use crate::observe::events::{Change, Events};
use crate::observe::metrics::Metrics;
use crate::observe::warnings::Warnings;
#[cfg(sim)]
use crate::sim::mutation::{self, Bug};

/// How long each founder waits for the previous one to initialise the cluster.
const FOUNDER_TURN: Duration = Duration::from_millis(700);
/// How long the founders may take to get ready to vote.
const READY_MAX: Duration = Duration::from_millis(500);
/// How long a removed node tries to pass its journal to the cluster, and the pause between
/// attempts.
const LEAVING_MAX: Duration = Duration::from_secs(10);
const LEAVING_INTERVAL: Duration = Duration::from_millis(200);
/// How long Raft may take to write its last entries and end.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

/// The consensus part of a node. Clones share their state.
#[derive(Clone)]
pub struct Replica {
    pub rt: RaftRt,
    pub links: Links,
    pub late: LateConsensus,
    pub views: watch::Sender<Arc<LeaderView>>,
    pub metrics: Arc<Metrics>,
    pub events: Events,
    pub contact: Contact,
    pub verdict: Verdict,
    pub health: Health,
    pub solo: Solo,
    pub journal: Journal,
    /// The disk below the store. If the caller does not set it, it never reports a problem.
    pub disk: Disk,
    pub warnings: Warnings,
    store: Arc<dyn Store>,
    writer: LogWriter,
    pub(super) datadir: Arc<DataDir>,
    mounts: bootstrap::Mounts,
    pub(super) config: Arc<ServeConfig>,
    /// Shared by all users, so that their records can be sent in one batch.
    submitter: Arc<OnceLock<Submitter>>,
}

impl Replica {
    /// Opens the journal and creates all parts. Starts nothing yet. May block on the disk.
    ///
    /// # Errors
    /// The data folder or the journal cannot be read.
    pub fn open(
        config: &ServeConfig,
        rt: RaftRt,
        store: Arc<dyn Store>,
        datadir: Arc<DataDir>,
    ) -> Result<Self, NodeError> {
        let config = Arc::new(config.clone());
        let mounts = bootstrap::Mounts::new(rt.clone(), Arc::clone(&datadir), Arc::clone(&config))?;
        let metrics = Arc::new(Metrics::new());
        let writer = LogWriter::start(Arc::clone(&store), Arc::clone(&metrics))
            .map_err(NodeError::Runtime)?;
        let (own_writer, own_metrics) = (writer.clone(), Arc::clone(&metrics));
        let journal = Journal::open(Arc::clone(&store), own_writer, rt.clone(), own_metrics)
            .map_err(|cause| NodeError::Store { folder: datadir.store(), cause })?;
        Ok(Self {
            links: Links::new(rt.clone(), Sender::new(config.id.clone()), Gate::default()),
            late: LateConsensus::default(),
            views: watch::Sender::default(),
            metrics,
            events: Events::new(config.id.clone()),
            contact: Contact::default(),
            verdict: Verdict::default(),
            health: Health::default(),
            solo: Solo::default(),
            journal,
            disk: Disk::default(),
            warnings: Warnings::default(),
            rt,
            store,
            writer,
            datadir,
            mounts,
            config,
            submitter: Arc::default(),
        })
    }

    /// Returns the node's database.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::clone(&self.store)
    }

    /// Returns the submitter, through which clients reach the ledger.
    pub fn submitter(&self) -> Submitter {
        let submitter = self.submitter.get_or_init(|| {
            Submitter::new(
                Arc::clone(&self.late),
                self.views.subscribe(),
                self.links.clone(),
                self.health.clone(),
                Arc::clone(&self.metrics),
            )
        });
        submitter.clone()
    }

    /// Returns access to the ledger that falls back to the journal while there is no quorum.
    pub fn ledger(&self) -> LedgerOrJournal {
        LedgerOrJournal {
            submitter: self.submitter(),
            solo: self.solo.clone(),
            journal: self.journal.clone(),
            store: Arc::clone(&self.store),
        }
    }

    /// Returns the part that joins or forms a cluster.
    pub fn formation(&self) -> Formation {
        Formation {
            mounts: self.mounts.clone(),
            links: self.links.clone(),
            events: self.events.clone(),
            warnings: self.warnings.clone(),
        }
    }

    /// Adds the routes for messages of other nodes.
    pub fn mount(&self, routes: &mut Routes) {
        let gate = self.links.gate();
        raft::mount(routes, &self.late, &self.contact, &self.verdict, &self.events, gate);
        raft::mount_snapshots(routes, &self.late, &self.contact);
        let (views, timings) = (self.views.subscribe(), &self.config.timings);
        detector::mount(routes, &self.links, &self.verdict, &views, timings);
        bootstrap::mount(routes, &self.mounts, &self.late);
        self.submitter().mount(routes);
    }

    /// Starts the background tasks, such as the failure detector. They run until the runtime stops.
    /// Also serves `routes` to peers, if there is a `listener`.
    pub fn start(&self, listener: Option<TcpListener>, routes: Routes) {
        for peer in &self.config.peers {
            self.links.expect(&peer.raft_addr, &peer.name);
        }
        self.start_detector();
        self.rt.spawn_until_stop("solo", solo::watch(self.clone()));
        self.rt.spawn_until_stop("drain", self.drain(Arc::new(self.submitter())).run());
        self.rt.spawn_until_stop("leadership", leadership::report(self.clone()));
        let Some(listener) = listener else { return };
        let peers = ServeLimits {
            connections_max: limits::PEER_CONNECTIONS_MAX.min(net::connections_room()),
            connections_per_client_max: limits::PEER_CONNECTIONS_PER_ADDRESS_MAX,
            buffer_bytes: limits::PEER_BUFFER_BYTES,
            header_read_max: limits::HEADER_READ_MAX,
            // No minimum rate: the connection to a frozen peer must survive until it wakes up.
            write_pace: None,
            linger: Duration::ZERO,
            drain_max: Duration::ZERO,
        };
        let service = routes.service_for(self.links.sender().clone(), self.links.gate().clone());
        let stop = self.rt.token().clone();
        let gate = self.links.gate().clone();
        let guard = Guard::Peers(self.links.trust().clone());
        if matches!(self.links.trust(), PeerTrust::Tls(_)) {
            let names = know_names(self.links.clone(), self.views.subscribe());
            self.rt.spawn_until_stop("names", names);
        }
        self.rt.spawn("Raft port", async move {
            net::serve::serve(listener, &gate, guard, peers, stop, service).await;
        });
    }

    fn drain(&self, sink: Arc<dyn Sink>) -> Drain {
        Drain {
            journal: self.journal.clone(),
            sink,
            solo: self.solo.clone(),
            rt: self.rt.clone(),
            events: self.events.clone(),
            metrics: Arc::clone(&self.metrics),
        }
    }

    fn start_detector(&self) {
        let (campaigns, campaigning) = mpsc::channel(1);
        self.rt.spawn_until_stop(
            "campaigns",
            raft::run_campaigns(
                campaigning,
                Arc::clone(&self.late),
                self.config.timings,
                self.events.clone(),
                Arc::clone(&self.metrics),
            ),
        );
        self.rt.spawn_until_stop(
            "detector",
            detector::run(detector::Parts {
                timings: self.config.timings,
                links: self.links.clone(),
                views: self.views.subscribe(),
                contact: self.contact.clone(),
                verdict: self.verdict.clone(),
                campaigns,
                events: self.events.clone(),
                metrics: Arc::clone(&self.metrics),
            }),
        );
    }

    /// Forms or joins a cluster, then runs until `stop` is cancelled or an error ends the node.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn run(&self, stop: &CancellationToken) -> Result<(), NodeError> {
        let formation = self.formation();
        let membership = self.rt.spawn("formation", async move { formation.run().await });
        let membership = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            formed = membership => {
                formed.map_err(|error| NodeError::Failed(error.to_string()))??
            }
        };
        let started = self.start_consensus(membership).await;
        let (consensus, stuck, removed) = started.map_err(|error| match error {
            // Handle a corrupt, full or failed disk at the start as at any later time.
            NodeError::Raft(raft::StartError::Store(cause)) => self.in_trouble(&cause),
            error => error,
        })?;
        // Watch in a task on the Raft runtime: otherwise every Raft update would wake this thread.
        let (tell_failed, failed) = oneshot::channel();
        let failing = consensus.clone();
        self.rt.spawn_until_stop("failure watch", async move {
            // Sending fails if the node is already stopping.
            let _ = tell_failed.send(failing.failed().await);
        });
        let end = tokio::select! {
            () = stop.cancelled() => Ok(()),
            trouble = self.disk.failed() => Err(self.in_trouble(&trouble)),
            Ok(cause) = failed => Err(NodeError::Failed(cause)),
            cause = consensus.rolled_back() => {
                Err(NodeError::Damaged { folder: self.config.data_dir.clone(), cause })
            }
            Ok(stalled) = stuck => Err(self.disk_stuck(stalled)),
            Ok(()) = removed => {
                let records = self.journal.size().records;
                Err(NodeError::Removed { folder: self.config.data_dir.clone(), records })
            }
        };
        // Raft may report its failure before the disk does, but without the cause.
        match self.disk.trouble() {
            Some(trouble) if end.is_err() => Err(self.in_trouble(&trouble)),
            _ => end,
        }
    }

    /// Reports the disk's error to clients and peers, and returns the error that ends the node.
    fn in_trouble(&self, cause: &StoreError) -> NodeError {
        let error = NodeError::of_disk(&self.config.data_dir, cause);
        let condition = match error {
            NodeError::DiskFull { .. } => Condition::FullDisk,
            NodeError::Damaged { .. } => Condition::DamagedDisk,
            _ => Condition::FailedDisk,
        };
        // `run` may call this twice for one error, which should be reported once.
        if self.health.set(condition).is_some() {
            let (node, condition) = (self.config.id.clone(), condition.to_string());
            self.tell(Change::ConditionChanged { node, condition });
            tracing::error!(cause = %error, "this node stops serving because of its disk");
        }
        error
    }

    /// Starts Raft and the tasks that depend on it. The first receiver fires if the disk hangs for
    /// too long, the second if an operator removed this node from the cluster.
    async fn start_consensus(
        &self,
        membership: Membership,
    ) -> Result<(Consensus, oneshot::Receiver<Duration>, oneshot::Receiver<()>), NodeError> {
        // From now on, messages from outside the cluster are refused.
        self.links.sender().join(membership.cluster, membership.raft_id);
        let consensus = Consensus::start(
            raft::Parts {
                me: membership.raft_id,
                cluster: membership.cluster,
                cluster_name: self.config.cluster_name.clone(),
                http_addr: self.config.advertise.clone(),
                raft_addr: self.config.raft_advertise.clone(),
                peers: self.config.peers.clone(),
                timings: self.config.timings,
                snapshots: self.config.snapshots,
                store: Arc::clone(&self.store),
                writer: self.writer.clone(),
                links: self.links.clone(),
                metrics: Arc::clone(&self.metrics),
                disk: self.disk.clone(),
            },
            self.views.clone(),
        )
        .await?;
        let stuck = watchdog::start(self.clone(), consensus.clone()).map_err(NodeError::Runtime)?;
        // This cannot fail: only this line sets the value.
        let _ = self.late.set(consensus.clone());
        let founding = found(consensus.clone(), membership);
        self.rt.spawn_until_stop("founding", founding);
        self.rt.spawn_until_stop("version", version::keep(self.clone(), consensus.clone()));
        let (tell_removed, removed) = oneshot::channel();
        if !self.config.peers.is_empty() {
            let (core, consensus) = (self.clone(), consensus.clone());
            self.rt.spawn_until_stop("membership", async move {
                if core.stay_until_removed(&consensus).await {
                    // Sending fails if the node is already stopping.
                    let _ = tell_removed.send(());
                }
            });
        }
        Ok((consensus, stuck, removed))
    }

    /// Keeps this node in the cluster. If an operator removes it, the node gives the leader the
    /// records that it acknowledged alone, and this returns true. Records that the leader does not
    /// accept stay in the journal.
    async fn stay_until_removed(&self, consensus: &Consensus) -> bool {
        let removed = || {
            bootstrap::keep_joined(
                self.links.clone(),
                self.mounts.clone(),
                consensus.clone(),
                self.events.clone(),
                self.contact.clone(),
            )
        };
        let Some(mut leader) = removed().await else { return false };
        #[cfg(sim)]
        if mutation::is(Bug::LeaveWithJournal) {
            return true;
        }
        let until = clock::now() + LEAVING_MAX;
        // Accept no more records: they might not reach the cluster any more.
        self.journal.close();
        loop {
            let sink = Arc::new(FormerCluster { submitter: self.submitter(), leader });
            let Err(error) = self.drain(sink).empty(&mut 0).await else { return true };
            let records = self.journal.size().records;
            tracing::warn!(
                records, cause = %error,
                "this node was removed, and cannot pass on the records that it acknowledged alone"
            );
            tokio::time::sleep(LEAVING_INTERVAL).await;
            // Another node may lead by now.
            match tokio::time::timeout_at(until, removed()).await {
                Ok(Some(successor)) => leader = successor,
                Ok(None) | Err(_) => return true,
            }
        }
    }

    /// Hands leadership over if this node leads other voters. Clients then hardly notice that it
    /// stops or that its disk fails.
    pub async fn hand_over(&self, cause: &str) {
        let Some(consensus) = self.late.get() else { return };
        if consensus.view().voters().count() <= 1 {
            return;
        }
        match consensus.hand_over(None).await {
            Ok(handed) => self.tell_handed_over(&handed, cause),
            Err(HandOverError::NotLeader) => {}
            Err(error) => {
                tracing::warn!(cause = %error, "{cause}, and leadership could not be handed over");
            }
        }
    }

    /// Reports a hand-over to the log and the events.
    pub(super) fn tell_handed_over(&self, handed: &Transferred, cause: &str) {
        let Transferred { old_leader, new_leader, term, took_ms } = handed.clone();
        tracing::info!(
            leader = %new_leader, term, elapsed_ms = took_ms, cause, "handed leadership over"
        );
        let (node, to, cause) = (old_leader, new_leader, cause.to_owned());
        self.events.emit(Term(term), Change::HandedOver { node, to, cause });
    }

    /// Emits an event about a change on this node.
    pub(super) fn tell(&self, change: Change) {
        self.events.emit(self.views.borrow().term, change);
    }

    /// Stops Raft after it has written its queued entries.
    ///
    /// # Errors
    /// The disk did not finish the writes in time.
    pub async fn shutdown(&self) -> Result<(), NodeError> {
        let Some(consensus) = self.late.get() else { return Ok(()) };
        if tokio::time::timeout(SHUTDOWN_MAX, consensus.shutdown()).await.is_ok() {
            return Ok(());
        }
        let age = consensus.writing_since().map(|since| since.elapsed());
        Err(self.disk_stuck(age.unwrap_or(SHUTDOWN_MAX)))
    }

    fn disk_stuck(&self, stalled: Duration) -> NodeError {
        NodeError::DiskStuck {
            folder: self.config.data_dir.clone(),
            stalled,
            limit_ms: self.config.timings.fsync_exit_ms,
        }
    }
}

/// Tells `links` which node to expect at each address, so that TLS accepts no other node there.
async fn know_names(links: Links, mut views: watch::Receiver<Arc<LeaderView>>) {
    loop {
        let members = views.borrow_and_update().members.clone();
        for member in &members {
            links.expect(&member.raft_addr, &member.name);
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Initialises Raft on a new cluster. The first founder does so at once. If it does not, the others
/// step in one after the other. All founders write the same entry, so it does not matter which one
/// does it.
async fn found(consensus: Consensus, membership: Membership) {
    let founders: Vec<_> = membership.founders.iter().map(bootstrap::Founder::member).collect();
    let Some(turn) = founders.iter().position(|founder| founder.raft_id == consensus.me()) else {
        return;
    };
    let mut views = consensus.views();
    if turn > 0 {
        let led = views.wait_for(|view| view.leader.is_some());
        let wait = FOUNDER_TURN * u32::try_from(turn).unwrap_or(u32::MAX);
        if tokio::time::timeout(wait, led).await.is_ok() {
            return;
        }
    }
    if matches!(consensus.is_initialized().await, Ok(true)) {
        return;
    }
    // Wait until the others can vote: a failed election would cost an election timeout.
    consensus.await_founders(&founders, READY_MAX).await;
    if let Err(error) = consensus.initialize(&founders).await {
        tracing::error!(cause = %error, "the cluster could not be initialised");
    }
}

#[cfg(test)]
#[cfg(not(sim))]
pub(super) mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::PeerConfig;
    use crate::config::resolve::{Layers, resolve};
    use crate::host::store::MemoryStore;

    /// Opens the replica of node n1, which belongs to no cluster yet. Its peer n2 has the address
    /// `raft_addr`.
    pub fn newcomer(folder: &Path, raft_addr: String) -> Replica {
        let mut config = resolve(&Layers::default()).unwrap().config;
        let http_addr = "127.0.0.1:1".to_owned();
        config.peers = vec![PeerConfig { name: "n2".parse().unwrap(), http_addr, raft_addr }];
        let datadir = Arc::new(DataDir::open(folder, &config.id).unwrap());
        let rt = RaftRt::new(tokio::runtime::Handle::current());
        Replica::open(&config, rt, Arc::new(MemoryStore::default()), datadir).unwrap()
    }
}
