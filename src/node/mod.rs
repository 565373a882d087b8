//! Puts a node together from all other modules: opens its ports and files, connects the parts,
//! starts their tasks, and stops them in reverse order. Begin with [`serve`].

mod admin;
mod error;
mod leadership;
pub mod recover;
mod rejoin;
mod replica;
pub mod restart;
mod runtimes;
mod security;
pub mod signals;
mod solo;
mod status;
mod usage;
mod version;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use self::error::NodeError;
pub use self::replica::Replica;

use crate::auth::access::Access;
use crate::clock;
use crate::config::ServeConfig;
use crate::consensus::peer::routes::Routes;
use crate::host::datadir::{DataDir, DataDirError};
use crate::host::net::faults::Gate;
use crate::host::net::handshake::Guard;
use crate::host::net::min_rate::Demand;
use crate::host::net::serve::ServeLimits;
use crate::host::net::{self, ListenError, Reserved, TcpListener};
use crate::host::rt::{self, ClientRt};
use crate::host::store::{Disk, Store, WatchedStore};
use crate::http::PauseGate;
use crate::imaging::cache::Covers;
use crate::limits;
use crate::observe::activity::Recent;
use crate::observe::warnings::Warnings;
use crate::pool::Pool;
use crate::service::admin::Operator;
use crate::service::{About, RequestStats, Service, ServiceParts, body_share};
use crate::stego;
use restart::RestartRequest;
use runtimes::Runtimes;
use security::Trusted;
use status::StatusParts;

/// The maximum number of waiting operator commands. If there are more, the operator is told to try
/// again.
const OPERATIONS_MAX: usize = 16;
/// How long to wait at shutdown until no thread uses the database, and how often to check.
const CLOSE_MAX: Duration = Duration::from_secs(2);
const CLOSE_POLL: Duration = Duration::from_millis(1);
/// How long the client port waits for a leader before it opens without one.
const LED_MAX: Duration = Duration::from_millis(300);
/// How often the node checks whether the token file has changed.
const TOKENS_EVERY: Duration = Duration::from_millis(500);
/// How long tasks for clients may take to end when the node stops. Longer than `limits::DRAIN_MAX`,
/// the limit for the port itself.
const CLIENTS_MAX: Duration = Duration::from_secs(7);

/// How a node ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// It stopped, and should not be restarted.
    Stopped,
    /// A failover drill stopped it, and its supervisor should restart it.
    ForRestart,
}

/// Runs a node until it is told to stop (SIGINT, SIGTERM) or fails. If the disk is full, the node
/// stops serving, waits for free space, and then restarts itself. If its data are damaged, it
/// restarts itself and rejoins the cluster as a new member.
///
/// # Errors
/// See [`NodeError`].
pub fn serve(config: ServeConfig) -> Result<Ended, NodeError> {
    let stop = CancellationToken::new();
    let signalled = stop.clone();
    signals::on_stop(move || signalled.cancel(), signals::say_hung_up)
        .map_err(|error| NodeError::Signals(error.to_string()))?;
    let (disk, restart) = (Disk::default(), RestartRequest::default());
    if let Some(cause) = marked(&config)?
        && rejoin::heal(&config, &cause, &stop)? == rejoin::Healed::Stopped
    {
        return Ok(Ended::Stopped);
    }
    let (folder, alone) = (config.data_dir.clone(), config.peers.is_empty());
    match run_until(config, &stop, &disk, &restart) {
        Ok(()) => {
            let Some(downtime) = restart.get() else { return Ok(Ended::Stopped) };
            if let Some(cause) = downtime.map(restart::start_again_after) {
                tracing::error!(%cause, "this node cannot start again");
            }
            Ok(Ended::ForRestart)
        }
        Err(NodeError::DiskFull { folder }) => {
            if restart::await_room(&folder, &disk, &stop) {
                tracing::error!(cause = %restart::start_again(), "this node cannot start again");
                return Err(NodeError::DiskFull { folder });
            }
            Ok(Ended::Stopped)
        }
        Err(error) => {
            let Some(cause) = error.damage() else { return Err(error) };
            DataDir::mark_damaged(&folder, &cause)?;
            if alone {
                return Err(NodeError::Damaged { folder, cause });
            }
            // Heal in a new process, because threads of this one may still use the folder.
            tracing::error!(%cause, "this node is damaged: starting again to heal");
            tracing::error!(cause = %restart::start_again(), "this node cannot start again");
            Err(NodeError::Damaged { folder, cause })
        }
    }
}

/// Returns the damage that an earlier run recorded in the data folder, or that opening the folder
/// reveals. Other errors are ignored here, because the start runs into them again. Only a locked
/// folder is reported at once: opening it has already waited for the lock.
fn marked(config: &ServeConfig) -> Result<Option<String>, DataDirError> {
    if !config.data_dir.join(crate::host::datadir::IDENTITY_FILE).exists() {
        return Ok(None);
    }
    match DataDir::open(&config.data_dir, &config.id) {
        Err(error @ DataDirError::Damaged { .. }) => Ok(Some(error.to_string())),
        Err(error @ DataDirError::Locked { .. }) => Err(error),
        _ => Ok(None),
    }
}

fn run_until(
    config: ServeConfig,
    stop: &CancellationToken,
    disk: &Disk,
    restart: &RestartRequest,
) -> Result<(), NodeError> {
    let trusted = Trusted::read(&config)?;
    let datadir = Arc::new(DataDir::open(&config.data_dir, &config.id)?);
    // Keep the folder locked until its database is closed, so that the next process can open both.
    let locked = Arc::clone(&datadir);
    let cover = read_cover(&config)?;
    let runtimes = Runtimes::start().map_err(NodeError::Runtime)?;
    let mut store = None;
    let result = runtimes.block_on(async {
        let node =
            Node::open(&config, &runtimes, datadir, (cover, trusted), disk, &mut store).await?;
        node.run(&config, stop, restart).await
    });
    let on_disk = result.as_ref().is_err_and(NodeError::is_disk);
    if let (true, Some(store)) = (on_disk, &store) {
        // Leak the store: its threads still run while the process exits, and closing it then would
        // abort (see `close`).
        Box::leak(Box::new(Arc::clone(store)));
    }
    if matches!(result, Err(NodeError::DiskStuck { .. })) {
        // Tasks that wait for this disk would never end.
        runtimes.abandon();
        runtimes::kill_later();
    } else if on_disk {
        // Do not wait: the other nodes should notice at once that this node is gone, and the last
        // writes to this database are useless.
        runtimes.abandon();
    } else {
        runtimes.stop();
        drop(runtimes);
        if let Some(store) = store {
            close(&store);
        }
    }
    drop(locked);
    result
}

/// Waits until no other thread uses the database, so that the caller closes it. If another thread
/// closed it during process exit, RocksDB would use its own destroyed globals, and abort.
fn close(store: &Arc<dyn Store>) {
    let until = clock::now() + CLOSE_MAX;
    while Arc::strong_count(store) > 1 {
        if clock::now() >= until {
            tracing::warn!("the database is still in use: exiting without closing it");
            return;
        }
        rt::pause_thread(CLOSE_POLL);
    }
}

fn read_cover(config: &ServeConfig) -> Result<Bytes, NodeError> {
    let Some(file) = &config.cover else { return Ok(Bytes::from_static(stego::default_cover())) };
    let wrong = |cause: String| NodeError::Cover { file: file.clone(), cause };
    let cover = std::fs::read(file).map_err(|error| wrong(error.to_string()))?;
    stego::capacity(&cover, None, None, false).map_err(|error| wrong(error.to_string()))?;
    Ok(cover.into())
}

/// A node whose files and ports are open, but which does not serve yet.
struct Node {
    core: Replica,
    runtimes: Runtimes,
    /// `None` if no peers are configured.
    raft_listener: Option<TcpListener>,
    client_port: Reserved,
    pool: Pool,
    cover: Bytes,
    access: Access,
    trusted: Trusted,
}

impl Node {
    async fn open(
        config: &ServeConfig,
        runtimes: &Runtimes,
        datadir: Arc<DataDir>,
        (cover, trusted): (Bytes, Trusted),
        disk: &Disk,
        // The database as soon as it is open: the caller closes it, also after an error.
        database: &mut Option<Arc<dyn Store>>,
    ) -> Result<Self, NodeError> {
        // Open the ports first: a port in use is the most common mistake, and nothing has been
        // written yet.
        let raft_listener = match config.peers.is_empty() {
            true => None,
            false => Some(net::listen(config.raft_listen, "Raft port").await?),
        };
        let client_port = net::reserve(config.listen, "client port").await?;
        let (opened, watched) = (Arc::clone(&datadir), disk.clone());
        let store = runtimes.raft.blocking(move || open_store(&opened, watched)).await?;
        *database = Some(Arc::clone(&store));
        let (known, rt) = (config.clone(), runtimes.raft.clone());
        let opening = move || Replica::open(&known, rt, store, datadir);
        let mut core = runtimes.raft.blocking(opening).await?;
        core.disk = disk.clone();
        warn_of(config, &core.warnings);
        let (known, warned) = (config.clone(), core.warnings.clone());
        let opening = move || Access::open(known.tokens.as_deref(), &known.data_dir, warned);
        let access = runtimes.client.blocking(opening).await?;
        core.links = core.links.clone().trusting(trusted.peers.clone());
        let metrics = Arc::clone(&core.metrics);
        let memory_bytes = config.request_bytes() - body_share(config.request_bytes());
        let pool = Pool::new(config.codec_threads, memory_bytes, metrics);
        let runtimes = runtimes.clone();
        Ok(Self { core, runtimes, raft_listener, client_port, pool, cover, access, trusted })
    }

    async fn run(
        self,
        config: &ServeConfig,
        stop: &CancellationToken,
        restart: &RestartRequest,
    ) -> Result<(), NodeError> {
        let core = self.core.clone();
        let stats = RequestStats::default();
        let pause = PauseGate::default();
        let status_parts =
            StatusParts::new(core.clone(), stats.clone(), pause.clone(), self.trusted.clone());
        let fresh = self.trusted.clone().keep_fresh(core.rt.clone(), Arc::clone(&core.metrics));
        core.rt.spawn_until_stop("certificates", fresh);
        let mut routes = Routes::default();
        let (operator, operations) = Operator::channel(OPERATIONS_MAX);
        core.mount(&mut routes);
        admin::mount(&mut routes, &core, &operator);
        status_parts.mount(&mut routes);
        core.rt.spawn_until_stop("status", status_parts.clone().publish());

        let parts = admin::Parts::new(core.clone(), pause.clone(), restart.clone());
        core.rt.spawn_until_stop("operations", admin::operate(parts, operations));
        watch_room(core.disk.clone(), &config.data_dir, core.rt.token().clone())
            .map_err(NodeError::Runtime)?;
        let clients = self.runtimes.client.clone();
        let (port, not_listening) =
            self.serve_ports(routes, operator, status_parts.for_readers(), stats, pause, config);
        let result = tokio::select! {
            result = core.run(stop) => result,
            Ok(error) = not_listening => Err(NodeError::Listen(error)),
        };
        if !result.as_ref().is_err_and(NodeError::is_disk) {
            core.hand_over("this node stops").await;
            tracing::info!("stopping");
            port.cancel();
            // Stop Raft last: until all clients are served, their requests are still forwarded to
            // the new leader.
            if tokio::time::timeout(CLIENTS_MAX, clients.stop()).await.is_err() {
                tracing::warn!("some requests did not end in time");
            }
            return core.shutdown().await.and(result);
        }
        status_parts.tell_last().await;
        result
    }

    /// Starts serving both ports. Cancelling the returned token closes the client port. The
    /// receiver gets the error if the client port could not be opened.
    fn serve_ports(
        self,
        routes: Routes,
        operator: Operator,
        (status, readers): (watch::Receiver<Arc<crate::api::cluster::ClusterStatus>>, Recent),
        stats: RequestStats,
        pause: PauseGate,
        config: &ServeConfig,
    ) -> (CancellationToken, oneshot::Receiver<ListenError>) {
        let mut views = self.core.views.subscribe();
        self.core.start(self.raft_listener, routes);
        let client_rt = self.runtimes.client.clone();
        let hurry = self.pool.short_of_memory();
        let service = Service::new(ServiceParts {
            rt: client_rt.clone(),
            node: config.id.clone(),
            ledger: Arc::new(self.core.ledger()),
            pool: self.pool,
            default_cover: self.cover,
            covers: Covers::new(config.cover_cache_mib << 20),
            body_bytes: body_share(config.request_bytes()),
            patience: config.patience,
            metrics: self.core.metrics,
            stats,
            status,
            readers,
            operator,
            events: self.core.events,
            traffic: self.core.links.traffic().clone(),
            about: About {
                settings: config.shared_settings(),
                public_url: config.public_url.as_ref().and_then(|url| url.parse().ok()),
                data_dir: std::path::absolute(&config.data_dir)
                    .unwrap_or_else(|_| config.data_dir.clone()),
            },
            secret: self.trusted.secret.clone(),
            ca: config.security.tls.as_ref().map(|files| files.ca.clone()),
        });
        let clients = ServeLimits {
            connections_max: config.connections_max.min(net::connections_room()),
            connections_per_client_max: config.connections_per_client_max,
            buffer_bytes: limits::CLIENT_BUFFER_BYTES,
            header_read_max: limits::HEADER_READ_MAX,
            write_pace: Some(Demand { pace: limits::ANSWER_PACE, hurry }),
            linger: limits::LINGER,
            drain_max: limits::DRAIN_MAX,
        };
        let stop = client_rt.token().child_token();
        let access = self.access;
        if access.asks_for_tokens() {
            client_rt.spawn_until_stop("tokens", keep_tokens(access.clone(), client_rt.clone()));
        }
        tracing::info!(
            node = %config.id, listen = %config.listen, raft_listen = %config.raft_listen,
            "node started"
        );
        let page = format!("{}://{}/", service.scheme(), config.advertise);
        if access.asks_for_tokens() {
            tracing::info!("the dashboard is at {page}; it asks for a token");
        } else {
            let file = access.own_path().display();
            tracing::info!(
                "the dashboard is at {page}; to control nodes there, use the token in {file}"
            );
        }
        let (failed, not_listening) = oneshot::channel();
        let (port, stopped, remote_admin) = (self.client_port, stop.clone(), config.remote_admin);
        let guard = Guard::Clients(self.trusted.tls);
        client_rt.spawn("client port", async move {
            // A restarted node does not know the leader yet, so its clients would have to wait,
            // while other nodes could serve them at once.
            let led = views.wait_for(|view| view.commits());
            let _ = tokio::time::timeout(LED_MAX, led).await;
            match port.listen() {
                Ok(listener) => {
                    let service_for =
                        crate::http::service_for(service, pause, access, remote_admin);
                    let gate = Gate::default();
                    net::serve::serve(listener, &gate, guard, clients, stopped, service_for).await;
                }
                // Sending fails if the node is already stopping.
                Err(error) => drop(failed.send(error)),
            }
        });
        (stop, not_listening)
    }
}

/// Reloads the operator's tokens whenever their file changes.
///
/// # Cancel safety
/// Safe: it only waits and reads.
async fn keep_tokens(access: Access, rt: ClientRt) {
    loop {
        tokio::time::sleep(TOKENS_EVERY).await;
        let looking = access.clone();
        rt.blocking(move || looking.look()).await;
    }
}

/// Sets warnings about risky settings.
fn warn_of(config: &ServeConfig, warnings: &Warnings) {
    if config.remote_admin && config.tokens.is_none() {
        let sentence = "any machine that reaches the client port can make this node fail or hand \
                        over leadership (--remote-admin)";
        warnings.set("remote_admin", sentence.to_owned());
    }
}

/// Checks the free disk space in a separate thread, because the system call may hang with the disk.
fn watch_room(
    disk: Disk,
    folder: &std::path::Path,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let folder = folder.to_owned();
    let look = move || {
        while !stop.is_cancelled() {
            let lasts = disk.look(&folder);
            disk.pause(lasts);
        }
    };
    std::thread::Builder::new().name("disk-room".into()).spawn(look).map(drop)
}

/// Opens the database. If it replaces a damaged one, this also copies all readable records of the
/// old journal.
fn open_store(datadir: &DataDir, disk: Disk) -> Result<Arc<dyn Store>, NodeError> {
    let remains = datadir.remains();
    #[cfg(not(sim))]
    let store = {
        use crate::host::store::{Expected, RocksStore};
        // After damage, the node begins with an empty database.
        let was_there = datadir.identity().cluster_uuid.is_some() && remains.is_none();
        RocksStore::open_expected(&datadir.store(), Expected { store: was_there, guard: was_there })
            .map_err(|cause| NodeError::Store { folder: datadir.store(), cause })?
    };
    // Never runs: simulations give `Replica` the stores of their simulated disks.
    #[cfg(sim)]
    let store = crate::host::store::MemoryStore::default();
    let store = Arc::new(WatchedStore::new(store, disk));
    if let Some(remains) = remains {
        rejoin::save_journal(&remains, &*store)
            .map_err(|cause| NodeError::of_disk(datadir.path(), &cause))?;
        datadir.healed()?;
    }
    for folder in datadir.set_aside() {
        tracing::warn!(
            folder = %folder.display(),
            "this folder has old, damaged data; delete it when nobody needs it any more"
        );
    }
    Ok(store)
}
