//! Assembles a node: opens its ports and files, starts its tasks, and stops them in reverse order.
//! Begin with [`serve`].

mod admin;
mod announce;
mod forwarded_traces;
mod histories;
mod indexing;
mod links;
mod liveness;
mod machine;
mod non_members;
pub mod old_data;
pub mod preflight;
mod readiness;
mod recent_check;
pub mod recovery;
mod registration;
pub mod restart;
mod rules;
mod runtimes;
mod saved_settings;
mod scrub;
mod security;
mod setup;
pub mod signals;
mod status;
#[cfg(test)]
mod testing;
mod usage;

use std::io::IsTerminal as _;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use announce::announce;
use bytes::Bytes;
use old_data::OldDataError;
use recovery::{missing_files, rejoin};
use registration::Registration;
use restart::{RestartMethod, RestartRequest};
use rules::{CorruptionResponse, Redundancy, Teardown};
use runtimes::Runtimes;
use scrub::Scrubber;
use security::NodeCredentials;
use status::StatusPublisher;
use stegcluster_api::limits;
use stegcluster_api::limits::FILES_BYTES_MAX;
use stegcluster_cluster::ledger::index::Indexer;
use stegcluster_cluster::peer::routes::Routes;
use stegcluster_cluster::replica::{NodeContext, NodeError, Replica};
use stegcluster_cluster::store::{Disk, Store, StoreError, WatchedStore};
use stegcluster_config::datadir::{DataDir, DataDirError, make_private, old_copies};
use stegcluster_config::saved::SavedSettings;
use stegcluster_config::stored::{NodeData, Stored, inspect};
use stegcluster_config::user_dirs::UserDirs;
use stegcluster_config::{Lifetime, ServeConfig};
use stegcluster_imaging::cache::CoverCache;
use stegcluster_platform::auth::access::{AccessControl, local_token};
use stegcluster_platform::clock;
use stegcluster_platform::local_node::{ProcessKind, http_socket};
use stegcluster_platform::net::faults::FaultGate;
use stegcluster_platform::net::handshake::PortSecurity;
use stegcluster_platform::net::serve::{Listeners, ServeLimits};
use stegcluster_platform::net::{self, ListenError, ReservedPort, TcpListener};
use stegcluster_platform::observe::log;
use stegcluster_platform::observe::warnings::Warnings;
use stegcluster_platform::rt::{self, ClientRt};
use stegcluster_platform::step::Step;
use tokio::net::UnixListener;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::http::{Exposure, PauseGate};
use crate::references::{ReferenceStore, References};
use crate::rocks::RocksStore;
use crate::scheduler::{Scheduler, SchedulerLimits};
use crate::service::admin::AdminHandle;
use crate::service::{NodeSettings, RequestStats, Service, ServiceDeps};

/// Capacity of the admin request queue. Further requests are rejected.
const OPERATIONS_MAX: usize = 16;
/// How long shutdown waits for other threads to release the database.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const CLOSE_POLL: Duration = Duration::from_millis(1);
/// How long a starting node waits for a leader before it opens its client port anyway.
const LEADER_TIMEOUT: Duration = Duration::from_millis(300);
const TOKEN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Shutdown timeout for the client runtime. Must exceed `limits::DRAIN_TIMEOUT`.
const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(7);
/// How long shutdown waits for the Raft port and the background tasks, before it stops Raft.
const RAFT_CALLERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node exited without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// The node was stopped, and should stay down.
    Stopped,
    /// A drill stopped the node, and its supervisor should restart it.
    Restart,
}

/// Why [`serve`] failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ServeError {
    /// The default cover of `--cover` cannot be read, or is no image.
    #[error("cover {}: {cause}", file.display())]
    Cover { file: PathBuf, cause: String },
    #[error("cannot install signal handlers: {0}")]
    Signals(String),
    #[error(transparent)]
    OldData(OldDataError),
    #[error(transparent)]
    Node(#[from] NodeError),
}

/// Runs a node until it is stopped (SIGINT, SIGTERM) or fails. If its data is corrupt, it
/// restarts itself and rejoins the cluster as a new member.
pub fn serve(config: ServeConfig) -> Result<ExitReason, ServeError> {
    let stop = CancellationToken::new();
    let signalled = stop.clone();
    let on_stop = move || {
        signalled.cancel();
        liveness::enforce_stop();
    };
    signals::on_stop(on_stop, signals::log_sighup)
        .map_err(|error| ServeError::Signals(error.to_string()))?;
    let cover = read_cover(&config)?;
    upgrade_data_dir(&config)?;
    registration::prepare_file(&config);
    let stored = inspect(&config.data_dir);
    if let Some(cause) = check_corruption(&config, &stored).map_err(NodeError::from)?
        && rejoin::rejoin(&config, &cause, &stop)? == rejoin::RejoinOutcome::Stopped
    {
        return Ok(ExitReason::Stopped);
    }
    let restart = RestartRequest::default();
    run_until(config.clone(), cover, &stop, &restart)
        .map_err(|error| respond_to_corruption(&config, error))?;
    match restart.get() {
        None => Ok(ExitReason::Stopped),
        Some(RestartMethod::External) => Ok(ExitReason::Restart),
        Some(RestartMethod::InPlace { downtime }) => {
            let cause = restart::reexec_after(*downtime);
            tracing::error!(%cause, "this node cannot restart");
            Ok(ExitReason::Restart)
        }
    }
}

/// Runs [`old_data::upgrade`], if the data directory is this node's. Blocks on the disk.
pub fn upgrade_data_dir(config: &ServeConfig) -> Result<(), ServeError> {
    if !config.data_dir.is_dir() {
        return Ok(());
    }
    DataDir::check_owner(&config.data_dir, &config.id).map_err(NodeError::from)?;
    let result = old_data::upgrade(&config.data_dir);
    // Such a directory keeps its names, so a later erasure must list it.
    if let Err(OldDataError::BecameBackup { dir, .. }) = &result
        && let Err(cause) = UserDirs::of_this_process().remember_converted(dir)
    {
        tracing::warn!(%cause, "an erasure will not list {}; delete it once it is restored", dir.display());
    }
    result.map_err(ServeError::OldData)
}

/// Returns the error with which a node exits that has failed with `error`. If the node's data is
/// corrupt and it has peers, this restarts the process instead.
fn respond_to_corruption(config: &ServeConfig, error: NodeError) -> NodeError {
    let Some(cause) = error.corruption() else { return error };
    let dir = config.data_dir.clone();
    // The node may have saved new peers since its start.
    let redundancy = rules::redundancy(config, &inspect(&dir).settings);
    let response = rules::corruption_response(&error, redundancy);
    if response != CorruptionResponse::Exit
        && let Err(error) = DataDir::mark_corrupt(&dir, &cause)
    {
        return error.into();
    }
    if response == CorruptionResponse::MarkAndRejoin {
        // Rejoin in a new process, because old threads may still use the directory.
        tracing::error!(%cause, "this node's data is corrupt; restarting to rejoin");
        let cause = restart::reexec();
        tracing::error!(%cause, "this node cannot restart");
    }
    NodeError::Corrupt { dir, cause }
}

/// Returns the cause if the data directory is corrupt.
///
/// # Errors
/// The directory is locked. Failing here saves startup from waiting for the lock a second time.
/// Other errors are ignored, because startup reports them later.
fn check_corruption(config: &ServeConfig, stored: &Stored) -> Result<Option<String>, DataDirError> {
    if stored.data == NodeData::Empty {
        return Ok(None);
    }
    match DataDir::open(&config.data_dir, &config.id) {
        Err(error @ DataDirError::Corrupt { .. }) => Ok(Some(error.to_string())),
        Err(error @ DataDirError::Locked { .. }) => Err(error),
        _ => Ok(None),
    }
}

/// Locks the data directory, and runs the node until `stop` is cancelled or the node fails.
fn run_until(
    config: ServeConfig,
    cover: Bytes,
    stop: &CancellationToken,
    restart: &RestartRequest,
) -> Result<(), NodeError> {
    // Check before the directory is created, and again under its lock, because another process may
    // have changed it meanwhile.
    let credentials = NodeCredentials::read(&config)?;
    credentials.check(&config, &inspect(&config.data_dir))?;
    let datadir = Arc::new(DataDir::open(&config.data_dir, &config.id)?);
    let stored = inspect(&config.data_dir);
    credentials.check(&config, &stored)?;
    let redundancy = rules::redundancy(&config, &stored.settings);
    // Hold the directory lock until the database is closed. Otherwise the next process could get
    // the lock and then fail to open the database.
    let locked = Arc::clone(&datadir);
    let runtimes = Runtimes::start().map_err(NodeError::Runtime)?;
    let opening = {
        let config = config.clone();
        let runtimes = runtimes.clone();
        move || Node::open(&config, runtimes, &datadir, redundancy, cover, credentials)
    };
    let (result, store) = match runtimes.block_on(runtimes.raft.blocking(opening)) {
        Ok((node, store)) => (runtimes.block_on(node.run(&config, stop, restart)), Some(store)),
        Err(OpenError::BeforeStore(error)) => (Err(error), None),
        Err(OpenError::AfterStore(error, store)) => (Err(error), Some(store)),
    };
    tear_down(rules::teardown(&result), runtimes, store);
    drop(locked);
    result
}

/// Ends the node's tasks, and its `store` if that was opened.
fn tear_down(teardown: Teardown, runtimes: Runtimes, store: Option<Arc<dyn Store>>) {
    match teardown {
        Teardown::Orderly => {
            runtimes.stop();
            drop(runtimes);
            if let Some(store) = store {
                close(store);
            }
        }
        Teardown::Abandon | Teardown::AbandonAndKill => {
            // Leak the store: its threads still run while the process exits, and closing it then
            // would abort (see `close`).
            Box::leak(Box::new(store));
            runtimes.abandon();
            if teardown == Teardown::AbandonAndKill {
                runtimes::kill_later();
            }
        }
    }
}

/// Logs the data directory's full path, and makes the directory private.
fn prepare_data_dir(config: &ServeConfig, datadir: &DataDir) {
    let path = std::path::absolute(datadir.path()).unwrap_or_else(|_| config.data_dir.clone());
    let dir = path.display();
    if datadir.identity().cluster_uuid.is_none() {
        tracing::info!(name: log::IN_GREETING, %dir, "starting with an empty data directory");
    } else {
        tracing::info!(name: log::IN_GREETING, %dir, "opened the data directory");
    }
    match make_private(&path) {
        Ok(false) => {}
        Ok(true) => tracing::info!(%dir, "removed other users' access to the data directory"),
        Err(cause) => tracing::warn!(
            %dir, %cause,
            "other users may have access to the data directory; as root, run `chmod -R go=` with \
             that directory as its last argument"
        ),
    }
}

/// Closes the database, once all other references to it are gone. Otherwise another thread could
/// close it during process exit, when RocksDB's globals are already destroyed, causing an abort.
fn close(store: Arc<dyn Store>) {
    let deadline = clock::now() + CLOSE_TIMEOUT;
    while Arc::strong_count(&store) > 1 {
        if clock::now() >= deadline {
            tracing::warn!("the database is still in use: exiting without closing it");
            return;
        }
        rt::sleep_blocking(CLOSE_POLL);
    }
    drop(store);
}

fn read_cover(config: &ServeConfig) -> Result<Bytes, ServeError> {
    let Some(file) = &config.settings.cover else {
        return Ok(Bytes::from_static(stegcluster_stego::default_cover()));
    };
    let invalid = |cause: String| ServeError::Cover { file: file.clone(), cause };
    let unreadable = |error: std::io::Error| invalid(error.to_string());
    let too_large = || invalid(format!("it has more than {FILES_BYTES_MAX} bytes"));
    let opened = std::fs::File::open(file).map_err(unreadable)?;
    if opened.metadata().map_err(unreadable)?.len() > FILES_BYTES_MAX {
        return Err(too_large());
    }
    // A pipe has no length.
    let mut cover = Vec::new();
    opened.take(FILES_BYTES_MAX + 1).read_to_end(&mut cover).map_err(unreadable)?;
    if cover.len() as u64 > FILES_BYTES_MAX {
        return Err(too_large());
    }
    stegcluster_stego::capacity(&cover, None, None, false)
        .map_err(|error| invalid(error.to_string()))?;
    Ok(cover.into())
}

/// A node whose files and ports are open, but which does not serve yet.
struct Node {
    replica: Replica,
    registration: Registration,
    runtimes: Runtimes,
    /// `None` for an isolated node.
    raft_listener: Option<TcpListener>,
    /// `None` for an on-demand node.
    client_port: Option<ReservedPort>,
    scheduler: Arc<Scheduler>,
    indexer: Indexer,
    /// An erasure also reaches the files of a node whose references are turned off.
    reference_store: ReferenceStore,
    references: References,
    cover: Bytes,
    access: AccessControl,
    credentials: NodeCredentials,
}

/// Why [`Node::open`] failed, and how far it got.
enum OpenError {
    BeforeStore(NodeError),
    /// The caller must [tear down](tear_down) this store.
    AfterStore(NodeError, Arc<dyn Store>),
}

impl Node {
    /// Opens the ports, the store and the clients' credentials, in that order. Also returns the
    /// store, which the caller must [tear down](tear_down). Blocks on the disk.
    fn open(
        config: &ServeConfig,
        runtimes: Runtimes,
        datadir: &Arc<DataDir>,
        redundancy: Redundancy,
        cover: Bytes,
        credentials: NodeCredentials,
    ) -> Result<(Self, Arc<dyn Store>), OpenError> {
        // Open the ports first: a port in use is the most common mistake. So far, a new
        // directory has only its identity, and an old one has only been upgraded.
        let port_error = |error| OpenError::BeforeStore(NodeError::Listen(error));
        let raft_listener = if config.has_raft_port() {
            let listening = net::listen(config.raft_listen, "Raft port");
            Some(runtimes.block_on(listening).map_err(port_error)?)
        } else {
            None
        };
        let client_port = if config.lifetime == Lifetime::OnDemand {
            None
        } else {
            let reserving = net::reserve(config.listen, "client port");
            Some(runtimes.block_on(reserving).map_err(port_error)?)
        };

        // All that a user may have set wrongly is checked. What follows may take long, and changes
        // the directory.
        log::release();
        log::report_file();
        prepare_data_dir(config, datadir);
        if redundancy == Redundancy::OnlyCopy {
            recent_check::run_if_due(config.lifetime, datadir.path(), || check_tables(datadir))
                .map_err(OpenError::BeforeStore)?;
        }
        let disk = Disk::default();
        let store = open_store(datadir, disk.clone()).map_err(OpenError::BeforeStore)?;
        let after_store = |error: NodeError| OpenError::AfterStore(error, Arc::clone(&store));

        let context =
            NodeContext { disk, trust: credentials.peer_auth(), ..NodeContext::default() };
        let backlog = context.codec_backlog.clone();
        let rt = runtimes.raft.clone();
        let replica = Replica::open(config, rt, Arc::clone(&store), Arc::clone(datadir), context)
            .map_err(after_store)?;
        warn_about_config(config, &replica.warnings);

        let tokens = config.settings.tokens.as_deref();
        let access = AccessControl::open(tokens, &config.data_dir, replica.warnings.clone())
            .map_err(|error| after_store(error.into()))?;
        // All credentials have proved usable, and the node has not used the network yet.
        if config.lifetime != Lifetime::OnDemand {
            rules::member_to_keep(SavedSettings::load(datadir.path()))
                .and_then(|member| SavedSettings::save(datadir, config, member))
                .map_err(|error| after_store(error.into()))?;
        }

        let limits = SchedulerLimits {
            memory_bytes: config.request_bytes(),
            spare_bytes: config.spare_mib << 20,
            threads: config.settings.codec_threads,
            queue_timeout: Duration::from_secs(config.settings.queue_timeout_s),
        };
        let metrics = Arc::clone(&replica.metrics);
        let scheduler = Scheduler::start(limits, &runtimes.client, metrics, backlog)
            .map_err(|error| after_store(NodeError::Runtime(error)))?;
        let indexer = Indexer::default();
        let reference_store =
            ReferenceStore::new(&config.data_dir, limits::REFERENCE_RESERVE_BYTES);
        let client_rt = runtimes.client.clone();
        let node = Self {
            references: References::of(
                &replica,
                reference_store.clone(),
                indexer.clone(),
                client_rt,
            ),
            registration: Registration::new(replica.clone()),
            replica,
            runtimes,
            raft_listener,
            client_port,
            scheduler,
            indexer,
            reference_store,
            cover,
            access,
            credentials,
        };
        Ok((node, store))
    }

    async fn run(
        self,
        config: &ServeConfig,
        stop: &CancellationToken,
        restart: &RestartRequest,
    ) -> Result<(), NodeError> {
        let replica = self.replica.clone();
        let stats = RequestStats::default();
        let pause = PauseGate::default();
        let credentials = self.credentials.clone();
        let references = self.references.clone();
        let publisher = StatusPublisher::new(
            replica.clone(),
            references.clone(),
            stats.clone(),
            pause.clone(),
            credentials,
        );
        let registration = self.registration.clone();
        let reload = self.credentials.clone().reload_loop(replica.clone(), registration.clone());
        replica.rt.spawn_until_stop("credentials", reload);
        let saving = saved_settings::keep_current(replica.clone(), registration.clone());
        replica.rt.spawn_until_stop("settings", saving);
        replica.rt.spawn_until_stop("old data", old_data::delete_copy_later(replica.clone()));
        replica.metrics.start_time_seconds.set(replica.events.started_ms() as f64 / 1e3);
        let mut routes = Routes::default();
        let (operator, operations) = AdminHandle::channel(OPERATIONS_MAX);
        admin::mount(&mut routes, &replica, &references, &operator);
        references.mount(&mut routes);
        let own_status = publisher.clone();
        replica.mount(&mut routes, move || own_status.own_status());
        publisher.mount(&mut routes);
        replica.rt.spawn_until_stop("status", publisher.clone().publish());

        let scrubber = Scrubber::new(replica.clone(), self.reference_store.clone());
        scrubber.start(&mut routes);
        let executor = admin::AdminExecutor::new(
            replica.clone(),
            scrubber.clone(),
            references.clone(),
            pause.clone(),
            restart.clone(),
        );
        replica.rt.spawn_until_stop("operations", admin::run(executor, operations));
        usage::watch_free_space(&replica).map_err(NodeError::Runtime)?;
        let clients = self.runtimes.client.clone();
        if config.lifetime != Lifetime::OnDemand {
            clients.spawn_until_stop("references", references.converge(replica.clone()));
        }
        let listen_error =
            self.start_tasks_and_ports(routes, operator, &publisher, stats, pause, config);

        // The node now runs, until it is stopped or fails. This calls `Replica::run`, which forms or
        // joins the cluster, and then runs Raft.
        let result = tokio::select! {
            result = missing_files::run_replica(&replica, stop) => result,
            Ok(error) = listen_error => Err(NodeError::Listen(error)),
        };
        if result.as_ref().is_err_and(NodeError::is_disk) {
            // An orderly stop would need the disk.
            publisher.send_last_status().await;
            return result;
        }

        if config.lifetime == Lifetime::OnDemand && result.is_ok() {
            // This node may never run long enough for its background tasks.
            replica.rt.blocking(move || registration.publish()).await;
            // After a timeout, its next stop tries again.
            let scrubbing = tokio::time::timeout(limits::SCRUB_TIMEOUT, scrubber.scrub());
            let _ = liveness::delay_stop(scrubbing).await;
        }

        replica.transfer_leadership("this node stops").await;
        tracing::info!("stopping");
        // This also closes the client port. Stop Raft last, because unfinished client requests must
        // still be forwarded to the new leader.
        if tokio::time::timeout(CLIENT_STOP_TIMEOUT, clients.stop()).await.is_err() {
            tracing::warn!("some requests did not finish in time");
        }
        // Stop Raft's callers before Raft, which logs each late call as an error. Ignore a timeout:
        // a write without a quorum ends only when Raft does.
        let _ = tokio::time::timeout(RAFT_CALLERS_TIMEOUT, replica.rt.stop()).await;
        replica.shutdown().await.and(result)
    }

    /// Starts the failure detector and the other background tasks, and serves both ports. The
    /// returned receiver gets the error if the client port could not be opened.
    fn start_tasks_and_ports(
        self,
        mut routes: Routes,
        admin: AdminHandle,
        publisher: &StatusPublisher,
        stats: RequestStats,
        pause: PauseGate,
        config: &ServeConfig,
    ) -> oneshot::Receiver<ListenError> {
        let (status, status_reads) = publisher.subscribe();
        let mut views = self.replica.views.subscribe();
        let histories = histories::start(&mut routes, &self.replica);
        let client_rt = self.runtimes.client.clone();
        client_rt.spawn_until_stop(
            "indexing",
            indexing::run(
                self.indexer.clone(),
                self.replica.clone(),
                Arc::clone(&self.scheduler),
                self.registration.clone(),
                client_rt.clone(),
            ),
        );
        let registration = self.registration.clone();
        let service = Service::new(ServiceDeps {
            rt: client_rt.clone(),
            node: config.id.clone(),
            ledger: Arc::new(self.replica.ledger()),
            indexer: self.indexer,
            scheduler: self.scheduler,
            default_cover: self.cover,
            covers: CoverCache::new(config.settings.cover_cache_mib << 20),
            references: self.references,
            metrics: Arc::clone(&self.replica.metrics),
            stats,
            status,
            status_reads,
            is_caught_up: Arc::clone(&publisher.is_caught_up),
            status_refreshes: publisher.refreshes.clone(),
            admin,
            events: self.replica.events.clone(),
            history: self.replica.links.history().clone(),
            histories,
            traffic: self.replica.links.traffic().clone(),
            info: NodeSettings {
                secret_file: config.secret_file(),
                start_command: if config.settings.supervise {
                    None
                } else {
                    Some(restart::start_command())
                },
                public_url: config.settings.public_url.as_ref().and_then(|url| url.parse().ok()),
                data_dir: std::path::absolute(&config.data_dir)
                    .unwrap_or_else(|_| config.data_dir.clone()),
            },
            secret: self.credentials.secret.clone(),
            has_tls: config.tls.is_some(),
            on_copy: Arc::new(move || registration.note_copy()),
        });
        forwarded_traces::mount(&mut routes, service.clone());
        self.replica.start(self.raft_listener, routes);
        let clients = client_limits(config, &self.runtimes);
        let stop = client_rt.token().child_token();
        let access = self.access;
        if access.requires_tokens() {
            client_rt.spawn_until_stop("tokens", reload_tokens(access.clone(), client_rt.clone()));
        }
        announce::share_token_with_group(config);
        // The client port is bound already. It begins to accept connections a moment later.
        log_start(config, service.scheme(), &access);
        let (failed, listen_error) = oneshot::channel();
        let port = self.client_port;
        let exposure = Exposure::of(config);
        let security = PortSecurity::Clients(self.credentials.tls);
        let config = config.clone();
        let rt = client_rt.clone();
        client_rt.spawn("client port", async move {
            // Wait for a leader before listening, so that clients use other nodes instead of
            // waiting on this one.
            let has_leader = views.wait_for(|view| view.is_committing());
            let _ = tokio::time::timeout(LEADER_TIMEOUT, has_leader).await;
            // A command that finds the port open must also find the new current ledger.
            rt.blocking(move || self.registration.publish()).await;
            let tcp = match port.map(ReservedPort::listen).transpose() {
                Ok(tcp) => tcp,
                // Sending fails if the node is already stopping.
                Err(error) => return drop(failed.send(error)),
            };
            let listeners = Listeners { tcp, unix: listen_for_commands(&config) };
            if config.lifetime == Lifetime::OnDemand {
                // Its command waits for this, and then sends requests at once.
                rt.blocking(move || announce(ProcessKind::OnDemand, &config)).await;
            }
            let factory = crate::http::make_service(service, pause, access, exposure);
            let gate = FaultGate::default();
            net::serve::serve(listeners, &gate, security, clients, stop, factory).await;
        });
        listen_error
    }
}

/// Opens the socket through which the commands on this host send their requests.
fn listen_for_commands(config: &ServeConfig) -> Option<UnixListener> {
    let warn = |cause: &std::io::Error| {
        tracing::warn!(machine_lacks = "Unix sockets", %cause, "commands need --servers for this node");
    };
    http_socket::listen(announce::socket_key(config)?).inspect_err(warn).ok()
}

fn client_limits(config: &ServeConfig, runtimes: &Runtimes) -> ServeLimits {
    // An on-demand node stops only once its last client has gone.
    let (linger, drain_max) = match config.lifetime {
        Lifetime::OnDemand => (Duration::ZERO, Duration::ZERO),
        Lifetime::Lasting | Lifetime::Temporary => (limits::LINGER, limits::DRAIN_TIMEOUT),
    };
    ServeLimits {
        connections_max: config.settings.connections_max.min(net::connection_budget()),
        buffer_bytes: limits::CLIENT_BUFFER_BYTES,
        idle_max: limits::CLIENT_IDLE_TIMEOUT,
        linger,
        drain_max,
        visitor_runtime: Some(runtimes.visitors()),
    }
}

/// Says where the node runs, and what to try.
fn greeting(config: &ServeConfig, link: &str) -> String {
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    let log_file = log::file().map(|file| format!("The log is also in {}.\n", file.display()));
    let text = format!(
        "{} runs on this machine.\nIts dashboard: {link}\n\n\
         Try this in another terminal:\n  stegcluster status\n\n\
         The data is in {}.\n{}Ctrl-C stops the node, and keeps its data.\n\n",
        config.id,
        dir.display(),
        log_file.unwrap_or_default()
    );
    log::escape_controls(&text, "\n", false)
}

fn log_start(config: &ServeConfig, scheme: &str, access: &AccessControl) {
    if config.lifetime == Lifetime::OnDemand {
        tracing::info!(node = %config.id, "node started for a command");
        return;
    }
    tracing::info!(
        name: log::IN_GREETING, node = %config.id, listen = %config.listen, raft_listen = %config.raft_listen,
        "node started"
    );
    let page = dashboard_link(config, scheme);
    if access.requires_tokens() {
        tracing::info!(name: log::IN_GREETING, "the dashboard is at {page}, and requires a token");
    } else {
        let file = access.local_token_path().display();
        tracing::info!(name: log::IN_GREETING, "the dashboard is at {page}, and its token is in {file}");
    }
    // Only a terminal gets the token, because others may read a log file or the journal.
    if std::io::stderr().is_terminal()
        && let Some(queue) = log::stderr_queue()
    {
        let link =
            if access.requires_tokens() { page } else { format!("{page}#token={}", local_token()) };
        queue.push(greeting(config, &link).as_bytes());
    }
    if !config.raft_listen.ip().is_loopback() && config.contacts().next().is_none() {
        tracing::info!(
            "to add machines, {}; add --install if they lack stegcluster",
            Step::Invite(None)
        );
    }
}

/// Returns the dashboard's URL for a browser on this machine.
fn dashboard_link(config: &ServeConfig, scheme: &str) -> String {
    if scheme == "https" {
        // An operator's own certificate may name only this address.
        format!("https://{}/", config.advertise)
    } else if config.listen.ip().is_unspecified() {
        let loopback = if config.listen.is_ipv4() { "127.0.0.1" } else { "localhost" };
        format!("http://{loopback}:{}/", config.listen.port())
    } else {
        format!("http://{}/", config.listen)
    }
}

/// Reloads the operator's tokens whenever their file changes.
///
/// # Cancel safety
/// Safe: it only waits and reads.
async fn reload_tokens(access: AccessControl, rt: ClientRt) {
    loop {
        tokio::time::sleep(TOKEN_POLL_INTERVAL).await;
        let access = access.clone();
        rt.blocking(move || access.reload()).await;
    }
}

/// Sets warnings about risky settings.
fn warn_about_config(config: &ServeConfig, warnings: &Warnings) {
    if Exposure::of(config) == Exposure::Open {
        let message = "anybody who reaches the client port can list the recipients, and mark a copy in any \
             name (--open); outside a trusted network, use --tokens";
        warnings.set("exposure", message.to_owned());
    }
    if config.settings.allow_less_protection {
        let message = "allow_less_protection is on, so this node starts even if you forget a flag that \
             protected it, such as --tokens; turn the setting off before the next start";
        warnings.set("protection", message.to_owned());
    }
}

/// Checks the only copy of a ledger before RocksDB opens it for writing, which rearranges its
/// files.
fn check_tables(datadir: &DataDir) -> Result<(), NodeError> {
    let dir = datadir.store();
    // Keep RocksDB away from a missing directory: only `open_store` may create it.
    if !dir.exists() {
        return Ok(());
    }
    // `open_store` explains why a store cannot be opened.
    let Ok(store) = RocksStore::open_intact_part(&dir) else { return Ok(()) };
    let checked = WatchedStore::new(store, Disk::default());
    recovery::recover::check_entries(&checked).map_err(|cause| NodeError::Store { dir, cause })
}

/// Opens the database, and completes a quarantine.
fn open_store(datadir: &DataDir, disk: Disk) -> Result<Arc<dyn Store>, NodeError> {
    let required = rules::required_files(&datadir.identity(), datadir.quarantine_dir().as_deref());
    let is_new = !datadir.store().exists();
    let store =
        RocksStore::open_requiring(&datadir.store(), required).map_err(|cause| match cause {
            StoreError::Full(_) => NodeError::from_store(datadir.path(), &cause),
            cause => NodeError::Store { dir: datadir.store(), cause },
        })?;
    let store = Arc::new(WatchedStore::new(store, disk));
    if is_new {
        old_data::mark_current(datadir.path());
    }
    datadir.clear_marker()?;
    // Ignore errors: the list is informational, and other code reports an unreadable disk.
    let copies = old_copies(datadir.path()).unwrap_or_default();
    for dir in copies.iter().filter(|dir| !old_data::is_kept_copy(dir)) {
        tracing::warn!(
            dir = %dir.display(),
            "this directory has an old copy of the node's data; before you delete it, see \
             \"Delete a data directory\" in repair.md"
        );
    }
    Ok(store)
}
